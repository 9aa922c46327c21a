//! Finds the `quorate` binary that tests run: that of the current code, or that of a release.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs};

use anyhow::{Context, Result, bail, ensure};
use tempfile::TempDir;

/// Variables for cargo in the sources of a release, which nobody edits or debugs.
pub const QUICK_BUILD: [(&str, &str); 2] =
    [("CARGO_INCREMENTAL", "0"), ("CARGO_PROFILE_DEV_DEBUG", "false")];

/// Returns the path of `quorate`. The variable `QUORATE_BINARY` can name a different program, such as one for another
/// CPU.
///
/// # Panics
/// Panics outside the package `quorate`, because cargo builds a program only for the tests of its own package.
#[must_use]
pub fn quorate_binary() -> PathBuf {
    let named = env::var_os("QUORATE_BINARY").or_else(|| env::var_os("CARGO_BIN_EXE_quorate"));
    named
        .expect("cargo runs this as a test of the package quorate, or QUORATE_BINARY is set")
        .into()
}

/// Builds the current code with the profile `release`, and returns the path of `quorate`. This is for measurements.
///
/// # Errors
/// Returns an error if the build fails.
pub fn build_optimised_binary() -> Result<PathBuf> {
    let mut cargo = cargo_build(workspace()?);
    cargo.arg("--release");
    run(cargo)
}

/// Returns the path of `quorate` as of a released commit. The first call builds it from the git history of
/// this repository, which blocks this thread for minutes. Returns `None` if the history lacks the commit.
///
/// # Errors
/// Returns an error if the build fails.
pub fn released_binary(commit: &str) -> Result<Option<PathBuf>> {
    let directory = releases_directory()?;
    let binary = directory.join(format!("quorate-{commit}"));
    if binary.exists() {
        return Ok(Some(binary));
    }
    let Some(sources) = released_sources(commit)? else { return Ok(None) };
    let mut cargo = cargo_build(&sources);
    cargo.args(["--locked", "--target-dir", "target"]).envs(QUICK_BUILD);
    fs::rename(run(cargo)?, &binary)?;
    Ok(Some(binary))
}

/// Returns a directory with the files of a commit, or `None` if the history lacks the commit.
///
/// # Errors
/// Returns an error if the files cannot be written.
pub fn released_sources(commit: &str) -> Result<Option<PathBuf>> {
    let directory = releases_directory()?;
    let sources = directory.join(commit);
    if sources.exists() {
        return Ok(Some(sources));
    }
    fs::create_dir_all(&directory)?;
    let unfinished = TempDir::new_in(&directory)?;
    let archive = unfinished.path().join("sources.tar");
    let mut git = Command::new("git");
    git.current_dir(workspace()?).args(["archive", commit, "--output"]).arg(&archive);
    if !git.status().is_ok_and(|status| status.success()) {
        return Ok(None);
    }
    let unpacked = Command::new("tar").arg("-xf").arg(archive).current_dir(&unfinished).status()?;
    ensure!(unpacked.success(), "tar cannot unpack commit {commit}: {unpacked}");
    fs::rename(unfinished.keep(), &sources)?;
    Ok(Some(sources))
}

fn workspace() -> Result<&'static Path> {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    tests.parent().context("the tests are in a directory of the workspace")
}

/// A release takes minutes to build and never changes, so it is kept outside `target/`.
fn releases_directory() -> Result<PathBuf> {
    Ok(quorate_toolchain::cache_dir()?.join("releases"))
}

fn cargo_build(workspace: &Path) -> Command {
    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo
        .current_dir(workspace)
        .args(["build", "--package", "quorate", "--bin", "quorate"])
        .arg("--message-format=json-render-diagnostics")
        .stdin(Stdio::null())
        .stderr(Stdio::inherit());
    cargo
}

/// Runs a build, and returns the path of `quorate`.
fn run(mut cargo: Command) -> Result<PathBuf> {
    let output = cargo.output().with_context(|| format!("run {cargo:?}"))?;
    if !output.status.success() {
        bail!("cargo cannot build quorate: {}", output.status);
    }
    // Cargo prints a line of JSON for each thing that it has built.
    let executable = |line: &str| {
        let message: serde_json::Value = serde_json::from_str(line).ok()?;
        if message["target"]["name"] != "quorate" {
            return None;
        }
        message["executable"].as_str().map(PathBuf::from)
    };
    String::from_utf8_lossy(&output.stdout)
        .lines()
        .find_map(executable)
        .context("cargo returned no executable")
}
