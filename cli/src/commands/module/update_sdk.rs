//! `quorate module update-sdk`: replaces a project's copy of the library.
//!
//! `quorate new` copies the sources of the library into the directory `sdk/` of a project. The author may have edited
//! that copy, so each file is backed up before it is replaced or deleted. The command can be repeated after an
//! interruption.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use cargo_metadata::semver::Version;
use clap::Args;
use serde::Serialize;
use walkdir::{DirEntry, WalkDir};

use crate::commands::new::{Language, file_error, library_files};
use crate::error::{CliError, ErrorKind, Result, Slug};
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
/// The release that is assumed for a library in Rust which does not name its own.
const FIRST_RUST: Version = Version::new(0, 1, 0);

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

/// The copy of the library that a project has.
struct InstalledLibrary {
    language: Language,
    release: Version,
}

/// The text of each file of the library of this release, by its path in `sdk/`.
type NewFiles = BTreeMap<&'static str, &'static str>;

pub(crate) fn run(args: &UpdateSdkArgs, options: &GlobalArgs) -> Result {
    let sdk = args.dir.join("sdk");
    let InstalledLibrary { language, release } = identify(&sdk)?;
    let is_downgrade = Version::parse(VERSION).is_ok_and(|own| own < release);
    if is_downgrade {
        let text = format!("the library is from release {release}, but this quorate is {VERSION}");
        return Err(CliError::refused(Slug::NotApplied, text).hint("upgrade quorate"));
    }
    let new_files = library_files(language);
    // `outdated` has the existing files that will be replaced or deleted.
    let mut outdated = list_files(&sdk)?;
    outdated.retain(|path| !is_current(&sdk, path, &new_files));
    let old_files = if outdated.is_empty() { None } else { Some(back_up(&args.dir, &outdated)?) };

    let written = write_new_files(&sdk, &new_files)?;
    let deleted = delete_leftovers(&sdk, &outdated, &new_files)?;
    let output = UpdateOutput { version: VERSION, changed_files: written + deleted, old_files };
    print_result(&output, |output| output.text(&sdk), options)
}

impl UpdateOutput {
    fn text(&self, sdk: &Path) -> String {
        let state = if self.changed_files == 0 { "is already" } else { "is now" };
        let mut text = format!("{} {state} the library of {VERSION}", sdk.display());
        if let Some(old_files) = &self.old_files {
            text += &format!("\nold files: {}", old_files.display());
        }
        text
    }
}

/// Returns true if the file at `path` in `sdk` has exactly the text of this release.
fn is_current(sdk: &Path, path: &Path, new_files: &NewFiles) -> bool {
    let Some(new_text) = path.to_str().and_then(|path| new_files.get(path)) else { return false };
    fs::read(sdk.join(path)).is_ok_and(|bytes| bytes == new_text.as_bytes())
}

/// Writes the files that are missing or different. Returns their number.
fn write_new_files(sdk: &Path, new_files: &NewFiles) -> Result<usize> {
    let mut written = 0;
    for (path, text) in new_files {
        if is_current(sdk, Path::new(path), new_files) {
            continue;
        }
        let file = sdk.join(path);
        create_parent(&file)?;
        fs::write(&file, text).map_err(|error| file_error("write", &file, &error))?;
        written += 1;
    }
    Ok(written)
}

/// Deletes the files that the new library no longer has. Returns their number.
///
/// Call this after [`write_new_files`]. A file of `outdated` that is still not current by then is such a leftover.
fn delete_leftovers(sdk: &Path, outdated: &[PathBuf], new_files: &NewFiles) -> Result<usize> {
    let mut deleted = 0;
    for path in outdated {
        if is_current(sdk, path, new_files) {
            continue;
        }
        let file = sdk.join(path);
        fs::remove_file(&file).map_err(|error| file_error("delete", &file, &error))?;
        deleted += 1;
    }
    Ok(deleted)
}

/// Finds the language and the release of the library in `sdk`. Fails if that directory is not a library of Quorate.
fn identify(sdk: &Path) -> Result<InstalledLibrary> {
    let has = |file| sdk.join(file).is_file();
    if has("guest-sdk/Cargo.toml") {
        let release = rust_release(sdk).unwrap_or(FIRST_RUST);
        Ok(InstalledLibrary { language: Language::Rust, release })
    } else if has("start.ts") && has("host.d.ts") {
        let release = typescript_release(sdk).unwrap_or(FIRST_TYPESCRIPT);
        Ok(InstalledLibrary { language: Language::Ts, release })
    } else {
        let text = format!("there is no library of Quorate in {}", sdk.display());
        Err(CliError::new(ErrorKind::Usage, Slug::NoModuleCrate, text)
            .hint("use the directory in which `quorate new` has created sdk/"))
    }
}

/// Reads `workspace.package.version` from the library's manifest.
fn rust_release(sdk: &Path) -> Option<Version> {
    let manifest: toml::Table = fs::read_to_string(sdk.join("Cargo.toml")).ok()?.parse().ok()?;
    let version = manifest.get("workspace")?.get("package")?.get("version")?;
    version.as_str()?.parse().ok()
}

/// Reads the line `export const VERSION = "0.1.3";` of the library.
fn typescript_release(sdk: &Path) -> Option<Version> {
    let source = fs::read_to_string(sdk.join("version.ts")).ok()?;
    source.lines().find_map(|line| {
        let value = line.strip_prefix("export const VERSION =")?;
        let between_quotes = value.split('"').nth(1)?;
        between_quotes.parse().ok()
    })
}

/// Lists the files below `sdk`, relative to it. Leaves out those of other tools.
fn list_files(sdk: &Path) -> Result<Vec<PathBuf>> {
    let is_own = |entry: &DirEntry| {
        let name = entry.file_name();
        name != "target" && name != "node_modules" && !name.as_encoded_bytes().starts_with(b".")
    };
    let mut files = Vec::new();
    for entry in WalkDir::new(sdk).min_depth(1).into_iter().filter_entry(is_own) {
        let entry = entry.map_err(|error| file_error("list", sdk, &error.into()))?;
        if !entry.file_type().is_dir() {
            files.push(entry.path().strip_prefix(sdk).expect("the walk begins there").to_owned());
        }
    }
    Ok(files)
}

/// Copies files of the library to a new directory in `target/`. Returns that directory.
fn back_up(project: &Path, files: &[PathBuf]) -> Result<PathBuf> {
    let target = project.join("target");
    let created = fs::create_dir_all(&target)
        .and_then(|()| tempfile::Builder::new().prefix("old-sdk-").tempdir_in(&target));
    let backup = created.map_err(|error| file_error("create", &target, &error))?.keep();
    for file in files {
        let from = project.join("sdk").join(file);
        let to = backup.join(file);
        create_parent(&to)?;
        fs::copy(&from, to).map_err(|error| file_error("copy", &from, &error))?;
    }
    Ok(backup)
}

fn create_parent(file: &Path) -> Result<()> {
    let parent = file.parent().unwrap_or(file);
    fs::create_dir_all(parent).map_err(|error| file_error("create", parent, &error))
}
