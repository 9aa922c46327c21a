//! `quorate new`: creates a project for a module, from a template.
//!
//! The project contains the sources of the SDK, in `sdk/`, and depends on them by a relative path.
//! So a crate builds on any machine, even without `quorate`. The SDK is in no registry, and a path into the user's
//! cache would break when the cache is deleted.

mod typescript;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use clap::Args;
use clap::builder::PossibleValuesParser;

use crate::error::{CliError, Result, Slug};
use crate::options::GlobalArgs;
use crate::terminal::output::print_result;

pub(crate) const HELP: &str = "\
The project builds, and its tests pass, without any change. Its directory sdk/ contains the sources
of the library for modules. Not every template exists in both languages.

Examples:
  quorate new counter
  quorate new bank --language ts
  quorate new tickets --language ts --template shop
  quorate new ./services/orders --template kv
  quorate new mine --template empty";

const README: &str = include_str!("../../templates/README.md");
const GITATTRIBUTES: &str = include_str!("../../templates/gitattributes");
const GITIGNORE: &str = include_str!("../../templates/gitignore");

/// Maximum length of the name of a module.
const NAME_BYTES_MAX: usize = 64;
/// Keywords and crates of Rust, and directory names of cargo. No crate can have these names.
const RESERVED_NAMES: &str = "abstract alloc as async await become box break build const \
    continue core crate deps do dyn else enum examples extern false final fn for gen if impl in \
    incremental let loop macro match mod move mut override priv proc-macro pub ref return self \
    static std struct super test trait true try type typeof unsafe use virtual where yield";

#[derive(Debug, Args)]
pub(crate) struct NewArgs {
    /// Directory of the new project; it must be empty or not exist yet
    dir: PathBuf,
    /// Module to start from
    #[arg(long, default_value = "counter")]
    #[arg(value_parser = PossibleValuesParser::new(all_templates()))]
    template: String,
    /// Language of the module
    #[arg(long, value_enum, default_value = "rust")]
    language: Language,
    /// Name of the project and the module; by default the name of the directory
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Language {
    // Do not document the variants: clap would then show the long help of every command.
    #[value(alias = "rs")]
    Rust,
    #[value(alias = "typescript")]
    Ts,
}

/// Path of a file, with slashes, and its text.
type File = (&'static str, &'static str);

/// A template in Rust. `typescript.rs` has those in TypeScript.
#[derive(Debug)]
struct Template {
    /// Name of the template and of its module.
    name: &'static str,
    /// Description for the manifest of the new crate.
    description: &'static str,
    /// Example of a command, as JSON.
    call: &'static str,
    /// Example of a query, as JSON.
    query: &'static str,
    /// Dependencies that are not part of the SDK.
    dependencies: &'static [&'static str],
    /// [`fill`] replaces `@name@` and other placeholders.
    files: &'static [File],
}

// The build script creates four constants: `TEMPLATES` has the templates in Rust, `SDK` the files of their library, and
// `LOCK` their `Cargo.lock`. `TYPESCRIPT` has the files for projects in TypeScript.
include!(concat!(env!("OUT_DIR"), "/embedded.rs"));

pub(crate) fn run(args: &NewArgs, options: &GlobalArgs) -> Result {
    check_template_exists(args)?;
    // This is `None` for a project in TypeScript.
    let crate_template = crate_template(args);
    let dir = &args.dir;
    let name = module_name(args, crate_template)?;
    ensure_empty_directory(dir)?;
    let files = match crate_template {
        Some(template) => crate_files(template, &name),
        None => typescript::files(&args.template, &name),
    };
    for (path, text) in &files {
        write(dir, path, text)?;
    }
    let output = serde_json::json!({ "path": dir, "name": name, "template": args.template });
    let has_web_page = files.contains_key("web/package.json");
    print_result(&output, |_| next_steps(args, &name, has_web_page), options)
}

/// Creates the directory if it is missing. Fails if it is not empty.
fn ensure_empty_directory(dir: &Path) -> Result<()> {
    fs::create_dir_all(dir).map_err(|error| file_error("create", dir, &error))?;
    let mut entries = fs::read_dir(dir).map_err(|error| file_error("read", dir, &error))?;
    if entries.next().is_some() {
        let text = format!("{} is not empty", dir.display());
        return Err(CliError::refused(Slug::DirectoryNotEmpty, text)
            .hint("nothing was written; name another directory"));
    }
    Ok(())
}

/// Returns the text of each file of a project's library, by its path in `sdk/`.
pub(super) fn library_files(language: Language) -> BTreeMap<&'static str, &'static str> {
    let in_sdk = |(path, text): &File| Some((path.strip_prefix("sdk/")?, *text));
    match language {
        Language::Rust => SDK.iter().copied().collect(),
        Language::Ts => TYPESCRIPT.iter().filter_map(in_sdk).collect(),
    }
}

fn all_templates() -> Vec<&'static str> {
    let mut names: Vec<_> = TEMPLATES.iter().map(|template| template.name).collect();
    for name in typescript::templates() {
        if !names.contains(&name) {
            names.push(name);
        }
    }
    names
}

/// Fails if the chosen template exists only in the other language.
fn check_template_exists(args: &NewArgs) -> Result<()> {
    let names: BTreeSet<&str> = match args.language {
        Language::Rust => TEMPLATES.iter().map(|template| template.name).collect(),
        Language::Ts => typescript::templates(),
    };
    let name = args.template.as_str();
    if names.contains(name) {
        return Ok(());
    }
    let language = match args.language {
        Language::Rust => "Rust",
        Language::Ts => "TypeScript",
    };
    let names = Vec::from_iter(names).join(", ");
    Err(CliError::input(format!("there is no template {name} in {language}"))
        .hint(format!("choose another --language, or one of these templates: {names}")))
}

/// Returns the chosen template in Rust, or `None` for TypeScript.
fn crate_template(args: &NewArgs) -> Option<&'static Template> {
    match args.language {
        Language::Rust => TEMPLATES.iter().find(|template| template.name == args.template),
        Language::Ts => None,
    }
}

/// Returns the name of the project and its module: the option `--name`, or the directory's name.
fn module_name(args: &NewArgs, crate_template: Option<&Template>) -> Result<String> {
    let name = args.name.clone().or_else(|| directory_name(&args.dir));
    let name = name.ok_or_else(|| {
        CliError::input(format!("{} has no name", args.dir.display()))
            .hint("add --name with a name for the module")
    })?;
    check_name(&name, crate_template).map_err(|why| {
        CliError::input(format!("{name:?} cannot be the name of a module: {why}"))
            .hint("add --name with another name")
    })?;
    Ok(name)
}

fn directory_name(dir: &Path) -> Option<String> {
    let absolute = std::path::absolute(dir).ok()?;
    // Resolves `..`, if the directory exists.
    let absolute = absolute.canonicalize().unwrap_or(absolute);
    Some(absolute.file_name()?.to_string_lossy().into_owned())
}

/// Fails with the reason why a module cannot have this name. `crate_template` is `None` for a project in TypeScript.
fn check_name(name: &str, crate_template: Option<&Template>) -> Result<(), &'static str> {
    let is_allowed = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
    if name.is_empty() || name.len() > NAME_BYTES_MAX {
        Err("it must have 1 to 64 characters")
    } else if !name.bytes().all(is_allowed) {
        Err("it can only have the characters a-z, 0-9 and -")
    } else if !name.starts_with(|first: char| first.is_ascii_lowercase()) {
        Err("it must begin with a letter")
    } else if name.ends_with('-') || name.contains("--") {
        Err("each hyphen must be between letters or digits")
    } else if let Some(template) = crate_template {
        check_crate_name(name, template)
    } else {
        Ok(())
    }
}

/// Checks the additional rules for the name of a Rust crate.
fn check_crate_name(name: &str, template: &Template) -> Result<(), &'static str> {
    // The example client, in `client/`, depends on tokio.
    let is_dependency = name == "tokio"
        || template.dependencies.iter().any(|dependency| dependency.replace('_', "-") == name);
    if RESERVED_NAMES.split(' ').any(|reserved| reserved == name) {
        Err("Rust or cargo reserves this name")
    } else if name == "quorate" || name.starts_with("quorate-") {
        Err("the crates of Quorate have such names")
    } else if is_dependency {
        Err("it depends on a crate with this name")
    } else {
        Ok(())
    }
}

/// Returns the text of each file, by its path in the crate.
fn crate_files(template: &Template, name: &str) -> BTreeMap<String, String> {
    let mut files = BTreeMap::new();
    for (path, text) in template.files {
        files.insert((*path).to_owned(), fill(text, template, name));
    }
    files.insert("README.md".to_owned(), fill(README, template, name));
    files.insert(".gitattributes".to_owned(), GITATTRIBUTES.to_owned());
    files.insert(".gitignore".to_owned(), GITIGNORE.to_owned());
    files.insert("Cargo.lock".to_owned(), LOCK.to_owned());
    for (path, text) in SDK {
        files.insert(format!("sdk/{path}"), (*text).to_owned());
    }
    files
}

/// Replaces the placeholders.
fn fill(text: &str, template: &Template, name: &str) -> String {
    text.replace("@crate@", &name.replace('-', "_"))
        .replace("@name@", name)
        .replace("@description@", template.description)
        .replace("@call@", template.call)
        .replace("@query@", template.query)
}

fn write(dir: &Path, path: &str, text: &str) -> Result<()> {
    let path = dir.join(path);
    let parent = path.parent().unwrap_or(dir);
    fs::create_dir_all(parent).map_err(|error| file_error("create", parent, &error))?;
    // Fails instead of replacing a file that someone has created in the meantime.
    let mut file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .open(&path)
        .map_err(|error| file_error("create", &path, &error))?;
    file.write_all(text.as_bytes()).map_err(|error| file_error("write", &path, &error))
}

pub(super) fn file_error(action: &str, path: &Path, error: &std::io::Error) -> CliError {
    CliError::host(format!("cannot {action} {}: {error}", path.display()))
}

fn next_steps(args: &NewArgs, name: &str, has_web_page: bool) -> String {
    let dir = args.dir.display();
    let template = &args.template;
    let test = match args.language {
        Language::Rust => "cargo test",
        Language::Ts => "npm install\n  npm test",
    };
    let page = if has_web_page {
        "\n  cd web && npm install && npm run dev   # in a second shell"
    } else {
        ""
    };
    format!(
        "created the module {name} in {dir}, from the template {template}\n\
         next steps:\n  \
         cd {dir}\n  \
         {test}\n  \
         quorate dev --watch{page}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn templates_have_a_manifest_code_and_tests() {
        for template in TEMPLATES {
            let paths: BTreeSet<_> = template.files.iter().map(|(path, _)| *path).collect();
            for path in ["Cargo.toml", "build.rs", "clippy.toml", "src/lib.rs", "tests/cluster.rs"]
            {
                assert!(paths.contains(path), "{} has no {path}", template.name);
            }
            assert!(paths.iter().any(|path| path.starts_with("tests/")));
        }
    }

    #[test]
    fn each_template_can_get_another_query() {
        let rust = TEMPLATES.iter().flat_map(|template| template.files);
        let typescript = TYPESCRIPT.iter().filter(|(path, _)| path.starts_with("templates/"));
        for (path, text) in rust.chain(typescript).filter(|(path, _)| !path.contains("web/")) {
            assert!(!text.contains("unnamed") && !text.contains(r#""json":null"#), "{path}");
        }
    }

    #[test]
    fn ledger_has_its_web_page_in_both_languages() {
        let ledger =
            TEMPLATES.iter().find(|template| template.name == "ledger").expect("it exists");
        let rust = crate_files(ledger, "bank");
        let typescript = typescript::files("ledger", "bank");
        for (files, manifest) in [(rust, "Cargo.toml"), (typescript, "package.json")] {
            assert!(files.contains_key("web/index.html") && files.contains_key("web/src/main.ts"));
            assert!(files[manifest].contains("\"web/src/client.ts\""), "{}", files[manifest]);
        }
    }

    #[test]
    fn no_placeholder_or_name_of_the_template_is_left() {
        for template in TEMPLATES {
            for (path, text) in template.files {
                let filled = fill(text, template, "my-own");
                // The list has the prefixes of the templates' crate names in this repository, two placeholders, and the
                // key with which a manifest inherits from this workspace.
                for left in
                    ["quorate-module-", "quorate_module_", "@name@", "@crate@", ".workspace"]
                {
                    assert!(!filled.contains(left), "{} {path}: {left}", template.name);
                }
            }
        }
    }

    /// In this repository, a path out of the crate could exist by accident. In a new project, it does not.
    #[test]
    fn templates_use_no_files_outside_of_the_crate() {
        for template in TEMPLATES {
            for (path, text) in template.files {
                assert!(!text.contains("\"../.."), "{} {path}", template.name);
            }
        }
    }

    #[test]
    fn names_must_be_valid_for_cargo_and_the_manifest() {
        for good in ["a", "counter", "my-kv2", &"x".repeat(64)] {
            assert_eq!(check_name(good, TEMPLATES.first()), Ok(()), "{good}");
        }
        for bad in ["", "My", "my_kv", "2kv", "-a", "a-", "a--b", "fn", "core", "build", "über"] {
            assert!(check_name(bad, TEMPLATES.first()).is_err(), "{bad}");
        }
        for bad in ["serde", "tokio", "quorate", "quorate-guest", &"x".repeat(65)] {
            assert!(check_name(bad, TEMPLATES.first()).is_err(), "{bad}");
        }
    }

    #[test]
    fn directory_name_is_found_through_dots() {
        assert_eq!(directory_name(Path::new("a/mine/")).as_deref(), Some("mine"));
        let current = std::env::current_dir().expect("tests run in the crate's directory");
        let current = current.file_name().map(|name| name.to_string_lossy().into_owned());
        assert_eq!(directory_name(Path::new(".")), current);
        assert_eq!(directory_name(Path::new("/")), None);
    }
}
