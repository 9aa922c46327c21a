//! `quorate new`: creates a project for a module, from a template.
//!
//! The project depends on the SDK by its version, and gets its packages (`sdk.rs`). Inside a Cargo workspace, a crate
//! becomes a member, and shares the packages of that workspace. After an error, all files are as before.

mod typescript;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{fs, io};

use clap::Args;
use clap::builder::PossibleValuesParser;

use crate::error::{CliError, Result, Slug};
use crate::options::GlobalArgs;
use crate::sdk::{self, CargoWorkspace, Edits, file_error, real_path};
use crate::terminal::output::print_result;

pub(crate) const HELP: &str = "\
The project builds, and its tests pass, without any change. Its directory quorate-sdk/ has the
packages of the library. Inside a Cargo workspace, the crate becomes a member, and all members
share that directory. Not every template exists in both languages.

Examples:
  quorate new counter
  quorate new bank --language ts
  quorate new tickets --language ts --template shop
  quorate new ./services/orders --template kv
  quorate new mine --template empty";

const README: &str = include_str!("../../templates/README.md");
const GITATTRIBUTES: &str = include_str!("../../templates/gitattributes");
const GITIGNORE: &str = include_str!("../../templates/gitignore");

/// The directory of the crate with the example client.
const CLIENT: &str = "client";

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
enum Language {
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

// The build script creates three constants: `TEMPLATES` has the templates in Rust, and `LOCK` their `Cargo.lock`.
// `TYPESCRIPT` has the files of the templates in TypeScript.
include!(concat!(env!("OUT_DIR"), "/embedded.rs"));

pub(crate) fn run(args: &NewArgs, options: &GlobalArgs) -> Result {
    check_template_exists(args)?;
    // This is `None` for a project in TypeScript.
    let crate_template = crate_template(args);
    let name = module_name(args, crate_template)?;
    check_empty(&args.dir)?;
    let dir = real_path(&args.dir)?;
    let mut workspace = None;
    match crate_template {
        Some(template) => workspace = create_crate(&dir, template, &name)?,
        None => typescript::create(&dir, &args.template, &name)?,
    }
    let mut output =
        serde_json::json!({ "path": args.dir, "name": name, "template": args.template });
    if let Some(workspace) = &workspace {
        output["workspace"] = workspace.to_string_lossy().into();
    }
    print_result(&output, |_| next_steps(args, &name, workspace.as_deref()), options)
}

/// Fails if the directory exists, and is not empty.
fn check_empty(dir: &Path) -> Result<()> {
    let mut entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries.map_err(|error| file_error("read", dir, &error))?,
    };
    if entries.next().is_some() {
        let text = format!("{} is not empty", dir.display());
        return Err(CliError::refused(Slug::DirectoryNotEmpty, text)
            .hint("nothing was written; name another directory"));
    }
    Ok(())
}

/// Creates a project in Rust. Returns the root of the workspace that it has joined, if there was one.
fn create_crate(dir: &Path, template: &Template, name: &str) -> Result<Option<PathBuf>> {
    let Some(workspace) = CargoWorkspace::enclosing(dir)? else {
        let mut edits = Edits::default();
        write_files(dir, &crate_files(template, name, ""), &mut edits)?;
        edits.write(&dir.join(".gitignore"), GITIGNORE)?;
        complete_workspace(&CargoWorkspace::at(dir)?, &[&dir.join(CLIENT)], &mut edits)?;
        edits.keep();
        return Ok(None);
    };
    let root = workspace.root();
    check_same_release(root)?;
    let has_own_lock = root.join("Cargo.lock").exists();
    let mut edits = Edits::default();
    let to_root = "../".repeat(dir.components().count() - root.components().count());
    write_files(dir, &crate_files(template, name, &to_root), &mut edits)?;
    complete_workspace(&workspace, &[dir, &dir.join(CLIENT)], &mut edits)?;
    workspace.check()?;
    edits.keep();
    if has_own_lock {
        sdk::cargo_lock::update(root);
    }
    Ok(Some(root.to_owned()))
}

/// Adds `members` to a workspace, and the SDK and a `Cargo.lock` if it lacks them.
fn complete_workspace(
    workspace: &CargoWorkspace,
    members: &[&Path],
    edits: &mut Edits,
) -> Result<()> {
    for member in members {
        workspace.add_member(member, edits)?;
    }
    if sdk::rust::installed_release(workspace.root()).is_none() {
        sdk::rust::add_packages(workspace, edits)?;
    }
    let lock = workspace.root().join("Cargo.lock");
    if lock.exists() { Ok(()) } else { edits.write(&lock, LOCK) }
}

/// A template needs the SDK of its own release. An update of the SDK changes the other modules, so the user must ask for it.
fn check_same_release(root: &Path) -> Result<()> {
    let own = sdk::own_release();
    let Some(release) = sdk::rust::installed_release(root).filter(|release| *release != own) else {
        return Ok(());
    };
    let root = root.display();
    let text =
        format!("the workspace {root} has the library of {release}, but this quorate is {own}");
    Err(CliError::refused(Slug::NotApplied, text).hint(if release < own {
        format!("first run `quorate module update-sdk {root}`")
    } else {
        "upgrade quorate".to_owned()
    }))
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

/// Returns the text of each file, by its path in the crate. `to_root` leads from there to the root of the workspace,
/// such as `../../`.
fn crate_files(template: &Template, name: &str, to_root: &str) -> BTreeMap<String, String> {
    let common = [("README.md", README), (".gitattributes", GITATTRIBUTES)];
    let filled = |text| fill(text, template, name).replace("@root@", to_root);
    let files = template.files.iter().copied().chain(common);
    files.map(|(path, text)| (path.to_owned(), filled(text))).collect()
}

/// Replaces the placeholders.
fn fill(text: &str, template: &Template, name: &str) -> String {
    text.replace("@crate@", &name.replace('-', "_"))
        .replace("@name@", name)
        .replace("@description@", template.description)
        .replace("@call@", template.call)
        .replace("@query@", template.query)
}

fn write_files(dir: &Path, files: &BTreeMap<String, String>, edits: &mut Edits) -> Result<()> {
    files.iter().try_for_each(|(path, text)| edits.write(&dir.join(path), text))
}

fn next_steps(args: &NewArgs, name: &str, workspace: Option<&Path>) -> String {
    let dir = args.dir.display();
    let template = &args.template;
    let test = match args.language {
        Language::Rust => "cargo test",
        Language::Ts => "npm install\n  npm test",
    };
    let joined =
        workspace.map(|root| format!("it is a member of the workspace {}\n", root.display()));
    let joined = joined.unwrap_or_default();
    let page = if args.dir.join("web/package.json").exists() {
        "\n  cd web && npm install && npm run dev   # in a second shell"
    } else {
        ""
    };
    format!(
        "created the module {name} in {dir}, from the template {template}\n\
         {joined}next steps:\n  \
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
    fn new_crates_require_the_rust_version_of_the_cli() {
        let line = format!("\nrust-version = \"{}\"\n", env!("CARGO_PKG_RUST_VERSION"));
        for template in TEMPLATES {
            let files = crate_files(template, "my-own", "");
            for path in ["Cargo.toml", "client/Cargo.toml"] {
                assert!(files[path].contains(&line), "{} {path}", template.name);
            }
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
        let rust = crate_files(ledger, "bank", "");
        let typescript = typescript::files("ledger", "bank");
        for (files, manifest) in [(rust, "Cargo.toml"), (typescript, "package.json")] {
            assert!(files.contains_key("web/index.html") && files.contains_key("web/src/main.ts"));
            assert!(files[manifest].contains("\"web/src/client.ts\""), "{}", files[manifest]);
        }
    }

    #[test]
    fn no_placeholder_or_name_of_the_template_is_left() {
        for template in TEMPLATES {
            for (path, filled) in crate_files(template, "my-own", "") {
                // The list has the prefixes of the templates' crate names in this repository, the placeholders, and the
                // key with which a manifest inherits from this workspace.
                for left in [
                    "quorate-module-",
                    "quorate_module_",
                    "@name@",
                    "@crate@",
                    "@root@",
                    "@sdk@",
                    ".workspace",
                ] {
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
