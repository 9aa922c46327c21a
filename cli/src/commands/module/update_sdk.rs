//! `quorate module update-sdk`: replaces a project's copy of the library.
//!
//! The author may have edited the copy, so each file is saved before it is replaced or deleted. The
//! command can be repeated after an interruption.

use std::fs;
use std::path::{Path, PathBuf};

use cargo_metadata::semver::Version;
use clap::Args;
use serde::Serialize;

use crate::commands::new::{Language, file_error, library_files};
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::library::FIRST_TYPESCRIPT;
use crate::options::GlobalArgs;
use crate::terminal::output::print_result;

pub(crate) const HELP: &str = "\
Works for Rust and TypeScript, and changes nothing outside of sdk/. Files that it replaces or
deletes are kept in target/. The module keeps its data: build and deploy it as usual.

Examples:
  quorate module update-sdk
  quorate module update-sdk ./mine";

const VERSION: &str = env!("CARGO_PKG_VERSION");

#[derive(Debug, Args)]
pub(crate) struct UpdateSdkArgs {
    /// Directory of the project
    #[arg(default_value = ".", value_name = "DIR")]
    dir: PathBuf,
}

#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
struct UpdateOutput {
    version: &'static str,
    changed_files: usize,
    /// The directory with the files that were replaced or deleted.
    old_files: Option<PathBuf>,
}

pub(crate) fn run(args: &UpdateSdkArgs, options: &GlobalArgs) -> Result {
    let sdk = args.dir.join("sdk");
    let (language, release) = identify(&sdk)?;
    if VERSION.parse().is_ok_and(|own: Version| own < release) {
        let text = format!("the library is of release {release}, and this quorate of {VERSION}");
        return Err(CliError::new(Exit::REFUSED, Slug::NotApplied, text).hint("upgrade quorate"));
    }
    let files = library_files(language);
    let is_current = |path: &Path| {
        let text = path.to_str().and_then(|path| files.get(path));
        text.is_some_and(|text| fs::read(sdk.join(path)).is_ok_and(|old| old == text.as_bytes()))
    };
    let mut outdated = list_files(&sdk, Path::new(""))?;
    outdated.retain(|path| !is_current(path));
    let old_files = (!outdated.is_empty()).then(|| save(&args.dir, &outdated)).transpose()?;

    let mut changed_files = 0;
    for (path, text) in files.iter().filter(|(path, _)| !is_current(Path::new(path))) {
        let path = sdk.join(path);
        create_parent(&path)?;
        fs::write(&path, text).map_err(|error| file_error("write", &path, &error))?;
        changed_files += 1;
    }
    for path in outdated.iter().filter(|path| !is_current(path)).map(|path| sdk.join(path)) {
        fs::remove_file(&path).map_err(|error| file_error("delete", &path, &error))?;
        changed_files += 1;
    }
    let text = |output: &UpdateOutput| {
        let state = if changed_files == 0 { "is already" } else { "is now" };
        let kept = output.old_files.iter().map(|it| format!("\nold files: {}", it.display()));
        format!("{} {state} the library of {VERSION}{}", sdk.display(), kept.collect::<String>())
    };
    print_result(&UpdateOutput { version: VERSION, changed_files, old_files }, text, options)
}

/// Returns the language and the release of a library. Refuses any other directory of that name.
fn identify(sdk: &Path) -> Result<(Language, Version)> {
    let read = |file| fs::read_to_string(sdk.join(file)).unwrap_or_default();
    let has = |file| sdk.join(file).is_file();
    if has("guest-sdk/Cargo.toml") {
        let release = read("Cargo.toml").parse::<toml::Table>().ok().and_then(|manifest| {
            manifest.get("workspace")?.get("package")?.get("version")?.as_str()?.parse().ok()
        });
        Ok((Language::Rust, release.unwrap_or(Version::new(0, 1, 0))))
    } else if has("start.ts") && has("host.d.ts") {
        let release = read("version.ts").lines().find_map(|line| {
            line.strip_prefix("export const VERSION =")?.split('"').nth(1)?.parse().ok()
        });
        Ok((Language::Ts, release.unwrap_or(FIRST_TYPESCRIPT)))
    } else {
        let text = format!("there is no library of Quorate in {}", sdk.display());
        Err(CliError::new(Exit::USAGE, Slug::NoModuleCrate, text)
            .hint("use the directory in which `quorate new` has created sdk/"))
    }
}

/// Lists the files below `directory`, relative to `sdk`. Leaves out those of other tools.
fn list_files(sdk: &Path, directory: &Path) -> Result<Vec<PathBuf>> {
    let failed = |error| file_error("list", &sdk.join(directory), &error);
    let mut files = Vec::new();
    for entry in fs::read_dir(sdk.join(directory)).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        let name = entry.file_name();
        if name == "target" || name == "node_modules" || name.as_encoded_bytes().starts_with(b".") {
            continue;
        }
        if entry.file_type().map_err(failed)?.is_dir() {
            files.extend(list_files(sdk, &directory.join(name))?);
        } else {
            files.push(directory.join(name));
        }
    }
    Ok(files)
}

/// Copies files of the library to a new directory, and returns it.
fn save(project: &Path, files: &[PathBuf]) -> Result<PathBuf> {
    let target = project.join("target");
    let created = fs::create_dir_all(&target)
        .and_then(|()| tempfile::Builder::new().prefix("old-sdk-").tempdir_in(&target));
    let saved = created.map_err(|error| file_error("create", &target, &error))?.keep();
    for file in files {
        let (from, to) = (project.join("sdk").join(file), saved.join(file));
        create_parent(&to)?;
        fs::copy(&from, to).map_err(|error| file_error("copy", &from, &error))?;
    }
    Ok(saved)
}

fn create_parent(file: &Path) -> Result<()> {
    let parent = file.parent().unwrap_or(file);
    fs::create_dir_all(parent).map_err(|error| file_error("create", parent, &error))
}
