//! The SDK as a project has it: packages in the directory `quorate-sdk/`, which is checked in with the project.
//!
//! The SDK is in no public registry. With its own packages, a project builds offline and on any machine, even without
//! `quorate`. `cli/build/packages.rs` packs them. `quorate new` and `quorate module update-sdk` write them.

pub(crate) mod cargo_lock;
mod cargo_workspace;
mod edits;
pub(crate) mod rust;
mod toml_file;
pub(crate) mod typescript;

use std::fs;
use std::path::{Path, PathBuf};

use cargo_metadata::semver::{BuildMetadata, Version};

pub(crate) use self::cargo_workspace::{CargoWorkspace, real_path};
pub(crate) use self::edits::{Edits, file_error};
use crate::error::Result;

/// The directory with the packages, in a project or in the root of its Cargo workspace.
pub(crate) const DIRECTORY: &str = "quorate-sdk";
/// Up to 0.1.6, a project had the sources of the SDK in this directory.
const SOURCE_COPY: &str = "sdk";
pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The usual `.gitignore` of a repository for Node.js would leave out the archive.
const GITIGNORE: &str =
    "# Check in all of these files. `quorate module update-sdk` writes them.\n!*\n";

#[derive(Debug)]
struct PackedFile {
    /// The path in [`DIRECTORY`].
    path: &'static str,
    bytes: &'static [u8],
}

#[derive(Debug)]
struct PackedCrate {
    name: &'static str,
    archive: PackedFile,
    index: PackedFile,
}

// The build script creates the constants `CRATES`, `NPM_PACKAGE`, `REGISTRY` and `REGISTRY_INDEX`.
include!(concat!(env!("OUT_DIR"), "/packages.rs"));

/// Returns the release of this program.
pub(crate) fn own_release() -> Version {
    VERSION.parse().expect("cargo has checked the version")
}

/// Parses a version, and drops the hash of the sources.
fn parse_release(version: &str) -> Option<Version> {
    Some(Version { build: BuildMetadata::EMPTY, ..version.parse().ok()? })
}

/// Lists the archives with this extension in the [`DIRECTORY`] of `root`.
fn archives(root: &Path, extension: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(root.join(DIRECTORY)).into_iter().flatten().flatten();
    let paths = entries.map(|entry| entry.path());
    paths.filter(|path| path.extension().is_some_and(|own| own == extension)).collect()
}

/// Writes `files` to the [`DIRECTORY`] of `root`, and deletes each of the `installed` files that is not among them.
fn replace_packages(
    root: &Path,
    installed: &[PathBuf],
    files: &[&PackedFile],
    edits: &mut Edits,
) -> Result<()> {
    let directory = root.join(DIRECTORY);
    edits.write(&directory.join(".gitignore"), GITIGNORE)?;
    for file in files {
        edits.write(&directory.join(file.path), file.bytes)?;
    }
    for path in installed {
        if !files.iter().any(|file| directory.join(file.path) == *path) {
            edits.delete(path)?;
        }
    }
    Ok(())
}
