//! Finds the frozen releases, for the compatibility tests.
//!
//! `cargo xtask freeze` records what a release writes and offers in `tests/releases/VERSION/`
//! (docs/internals/releasing.md). [`Replay`] repeats the recorded commands and requests with this build, and
//! [`missing`] compares the answers. [`withdrawn`] lists the names that may be missing.
//!
//! Tests of data read all [`versions`]. Tests of programs read only the [`last`] release.

mod comparison;
mod corrections;
mod replay;
pub mod withdrawn;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};

pub use self::comparison::{families, missing};
pub use self::replay::Replay;
use crate::released_binary;

/// The archive with the modules of a release and their scripts. Older releases have the directory `modules` instead.
pub const MODULES: &str = "modules.tar.xz";

/// Returns the directory of a release.
#[must_use]
pub fn directory(version: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("releases").join(version)
}

/// Returns the versions of all frozen releases, oldest first.
///
/// # Panics
/// Panics if there is none, so that a test cannot pass by checking nothing.
#[must_use]
pub fn versions() -> Vec<String> {
    let entries = fs::read_dir(directory("")).into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    let mut versions: Vec<_> = names.filter(|name| directory(name).is_dir()).collect();
    // Sort by the numbers, so that 0.1.10 comes after 0.1.9.
    versions.sort_by_key(|version| {
        version.split('.').map(|number| number.parse::<u32>().ok()).collect::<Vec<_>>()
    });
    assert!(!versions.is_empty(), "{} has no release", directory("").display());
    versions
}

/// Returns the versions of the releases that have this file, oldest first.
///
/// # Panics
/// Panics if there is none, so that a test cannot pass by checking nothing.
#[must_use]
pub fn versions_with(file: &str) -> Vec<String> {
    let mut versions = versions();
    versions.retain(|version| directory(version).join(file).exists());
    assert!(!versions.is_empty(), "no release has {file}");
    versions
}

/// Returns the version of the last release.
///
/// # Panics
/// Panics if there is none.
#[must_use]
pub fn last() -> String {
    versions().pop().expect("there is a release")
}

/// Returns the `quorate` of the last release. The first call builds it, as [`released_binary`] does.
///
/// # Panics
/// Panics if the git history lacks its commit, or if the build fails.
#[must_use]
pub fn last_binary() -> PathBuf {
    let binary =
        released_binary(last_text("commit").trim()).expect("the last release can be built");
    binary.expect("the history has the last release")
}

/// Returns the text of a file of the last release.
///
/// # Panics
/// Panics if the release lacks the file.
#[must_use]
pub fn last_text(file: &str) -> String {
    fs::read_to_string(directory(&last()).join(file)).expect("the last release has the file")
}

/// Unpacks a `.tar.xz` file into a directory.
///
/// # Errors
/// Returns an error if `tar` fails.
pub fn unpack(archive: &Path, directory: &Path) -> Result<()> {
    let status = Command::new("tar").arg("-xJmf").arg(archive).current_dir(directory).status()?;
    ensure!(status.success(), "tar cannot unpack {}: {status}", archive.display());
    Ok(())
}
