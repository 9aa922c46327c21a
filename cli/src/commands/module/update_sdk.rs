//! `quorate module update-sdk`: gives a project the SDK of this release.
//!
//! A TypeScript project of up to 0.1.6 has a copy of the SDK's sources. Its author may have edited them, so they are
//! backed up before they are deleted. The command can be repeated after an interruption.

use std::path::{Path, PathBuf};
use std::{fs, io};

use cargo_metadata::semver::Version;
use clap::Args;
use serde::Serialize;
use walkdir::{DirEntry, WalkDir};

use crate::error::{CliError, ErrorKind, Result, Slug};
use crate::options::GlobalArgs;
use crate::sdk::{self, CargoWorkspace, Edits, file_error, real_path};
use crate::terminal::output::print_result;

pub(crate) const HELP: &str = "\
Writes the packages in quorate-sdk/, and sets their version in Cargo.toml or package.json. In a
Cargo workspace, all members get them. Any other crate gets them too, for example a program that
calls a module. The module keeps its data: build and deploy it as usual.

If a TypeScript project has the library's sources in sdk/, they move to target/.

Examples:
  quorate module update-sdk
  quorate module update-sdk ./mine";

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
    /// The directory with the packages.
    path: PathBuf,
    changed_files: usize,
    /// The directory with the sources that were deleted.
    old_files: Option<PathBuf>,
}

/// A project after its update.
struct Updated {
    /// The project, or its workspace.
    root: PathBuf,
    changed_files: usize,
    source_copy: Option<PathBuf>,
    /// The last line of the report, if anything has changed.
    next_step: &'static str,
}

pub(crate) fn run(args: &UpdateSdkArgs, options: &GlobalArgs) -> Result {
    let dir = real_path(&args.dir)?;
    let updated = if dir.join("Cargo.toml").is_file() {
        update_rust(&dir)?
    } else if sdk::typescript::is_project(&dir) {
        update_typescript(dir)?
    } else {
        let text = format!("{} has no crate, and no module in TypeScript", args.dir.display());
        return Err(CliError::new(ErrorKind::Usage, Slug::NoModuleCrate, text)
            .hint("use the directory that `quorate new` has created"));
    };
    let old_files = updated.source_copy.map(|copy| move_to_target(&updated.root, &copy));
    let output = UpdateOutput {
        version: sdk::VERSION,
        path: updated.root.join(sdk::DIRECTORY),
        changed_files: updated.changed_files,
        old_files: old_files.transpose()?,
    };
    print_result(&output, |output| output.text(updated.next_step), options)
}

fn update_rust(dir: &Path) -> Result<Updated> {
    let workspace = match CargoWorkspace::enclosing(dir)? {
        Some(workspace) => workspace,
        None => CargoWorkspace::at(dir)?,
    };
    refuse_downgrade(sdk::rust::installed_release(workspace.root()))?;
    let mut edits = Edits::default();
    sdk::rust::update(&workspace, &mut edits)?;
    workspace.check()?;
    let changed_files = edits.keep();
    sdk::cargo_lock::update(workspace.root());
    Ok(Updated {
        root: workspace.root().to_owned(),
        changed_files,
        source_copy: None,
        next_step: "commit the changes",
    })
}

fn update_typescript(dir: PathBuf) -> Result<Updated> {
    refuse_downgrade(sdk::typescript::installed_release(&dir))?;
    let mut edits = Edits::default();
    let source_copy = sdk::typescript::install(&dir, &mut edits)?;
    Ok(Updated {
        root: dir,
        changed_files: edits.keep(),
        source_copy,
        next_step: "run `npm install` to update the lock file, and commit the changes",
    })
}

fn refuse_downgrade(installed: Option<Version>) -> Result<()> {
    let Some(release) = installed.filter(|release| *release > sdk::own_release()) else {
        return Ok(());
    };
    let text =
        format!("the library is from release {release}, but this quorate is {}", sdk::VERSION);
    Err(CliError::refused(Slug::NotApplied, text).hint("upgrade quorate"))
}

impl UpdateOutput {
    fn text(&self, next_step: &str) -> String {
        let state = if self.changed_files == 0 { "already" } else { "now" };
        let mut text =
            format!("{} {state} has the library of {}", self.path.display(), self.version);
        if let Some(old_files) = &self.old_files {
            text += &format!("\nold files: {}", old_files.display());
        }
        if self.changed_files > 0 {
            text += &format!("\n{next_step}");
        }
        text
    }
}

/// Moves `directory` of the project `root` to a new directory in its `target/`, and returns that directory.
/// The move is a copy, because `target/` may be on another file system.
fn move_to_target(root: &Path, directory: &Path) -> Result<PathBuf> {
    let target = root.join("target");
    let created = fs::create_dir_all(&target)
        .and_then(|()| tempfile::Builder::new().prefix("old-sdk-").tempdir_in(&target));
    let backup = created.map_err(|error| file_error("create", &target, &error))?.keep();
    let copy = backup.join(directory.strip_prefix(root).expect("it is in the project"));
    copy_sources(directory, &copy).map_err(|error| file_error("copy", directory, &error))?;
    fs::remove_dir_all(directory).map_err(|error| file_error("delete", directory, &error))?;
    Ok(backup)
}

fn copy_sources(from: &Path, to: &Path) -> io::Result<()> {
    let is_source =
        |entry: &DirEntry| entry.file_name() != "target" && entry.file_name() != "node_modules";
    for entry in WalkDir::new(from).into_iter().filter_entry(is_source) {
        let entry = entry?;
        let copy = to.join(entry.path().strip_prefix(from).expect("the walk begins there"));
        if entry.path().is_dir() {
            fs::create_dir_all(copy)?;
        } else {
            fs::copy(entry.path(), copy)?;
        }
    }
    Ok(())
}
