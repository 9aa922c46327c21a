//! Finds or builds the `quorate` binary that tests run: that of the current code, or that of a release.
//!
//! Cargo gives a test the path of a binary only if both are in one package. So the environment
//! variable `QUORATE_BINARY` names the program, as `cargo xtask` sets it. Without this variable,
//! the harness lets cargo build the program, once in each process.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::{env, fs};

use anyhow::{Context, Result, bail, ensure};
use tempfile::TempDir;

/// Build profile of `quorate`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Profile {
    /// With debug assertions.
    Dev,
    /// With the optimisations of a release.
    Release,
}

impl Profile {
    /// Returns the profile of this build.
    #[must_use]
    pub const fn current() -> Self {
        if cfg!(debug_assertions) { Self::Dev } else { Self::Release }
    }
}

/// Returns the path of `quorate`. If necessary, builds it first, which blocks this thread.
///
/// # Errors
/// Returns an error if the build fails.
pub fn quorate_binary(profile: Profile) -> Result<PathBuf> {
    static BUILT: Mutex<Vec<(Profile, PathBuf)>> = Mutex::new(Vec::new());
    if profile == Profile::current()
        && let Some(binary) = env::var_os("QUORATE_BINARY")
    {
        return Ok(binary.into());
    }
    // Other threads wait for the build.
    let mut built = BUILT.lock().map_err(|_| anyhow::anyhow!("the build of quorate panicked"))?;
    if let Some((_, path)) = built.iter().find(|(built_with, _)| *built_with == profile) {
        return Ok(path.clone());
    }
    let path = build(profile)?;
    built.push((profile, path.clone()));
    Ok(path)
}

/// Returns the path of `quorate` as of a released commit. The first call builds it from the git history of
/// this repository, which blocks this thread for minutes. Returns `None` if the history lacks the commit.
///
/// # Errors
/// Returns an error if the build fails.
pub fn released_binary(commit: &str) -> Result<Option<PathBuf>> {
    let directory = quorate_binary(Profile::current())?.with_file_name("releases");
    let binary = directory.join(format!("quorate-{commit}"));
    if binary.exists() {
        return Ok(Some(binary));
    }
    let Some(sources) = released_sources(commit)? else { return Ok(None) };
    let mut cargo = cargo_build(&sources);
    cargo.args(["--locked", "--target-dir", "target"]);
    fs::rename(run(cargo)?, &binary)?;
    Ok(Some(binary))
}

/// Returns a directory with the files of a commit, or `None` if the history lacks the commit.
///
/// # Errors
/// Returns an error if the files cannot be written.
pub fn released_sources(commit: &str) -> Result<Option<PathBuf>> {
    let directory = quorate_binary(Profile::current())?.with_file_name("releases");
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

fn build(profile: Profile) -> Result<PathBuf> {
    let mut cargo = cargo_build(workspace()?);
    if profile == Profile::Release {
        cargo.arg("--release");
    }
    run(cargo)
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
