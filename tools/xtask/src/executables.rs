//! Builds the test executables of the workspace, which `cargo xtask test` and `cargo xtask soak` then run themselves.

use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};

use crate::workspace;

#[derive(Debug, Clone)]
pub(crate) struct TestExecutable {
    pub(crate) path: PathBuf,
    crate_dir: PathBuf,
}

impl TestExecutable {
    /// Creates a command that runs the tests in the directory of their crate, as cargo does.
    pub(crate) fn command(&self) -> Command {
        self.configure(Command::new(&self.path))
    }

    /// Like [`Self::command`], but with a lower priority. A `niceness` of 19 gives the lowest one.
    pub(crate) fn command_with_nice(&self, niceness: u8) -> Command {
        let mut nice = Command::new("nice");
        nice.args(["-n", &niceness.to_string()]).arg(&self.path);
        self.configure(nice)
    }

    /// Sets the directory and the variables. `QUORATE_BINARY` tells the tests which program `quorate` to run.
    fn configure(&self, mut command: Command) -> Command {
        command
            .current_dir(&self.crate_dir)
            .env("CARGO_MANIFEST_DIR", &self.crate_dir)
            .env("QUORATE_BINARY", workspace::quorate())
            .stdin(Stdio::null());
        command
    }
}

/// Creates a command such as `cargo test` for the whole workspace, with clippy as its compiler.
///
/// So one build gives both the lints and the tests. `cargo clippy` would check all dependencies
/// once more, which takes minutes.
pub(crate) fn cargo_with_clippy(subcommand: &str) -> Command {
    let mut cargo = workspace::cargo();
    cargo
        .args([subcommand, "--workspace"])
        .env("RUSTC_WORKSPACE_WRAPPER", "clippy-driver")
        .env("QUORATE_BINARY", workspace::quorate());
    cargo
}

/// Builds the tests that the flags in `targets` select. Prints the messages of the compiler and of clippy, and fails if
/// there are any.
pub(crate) fn build(targets: &[&str]) -> Result<Vec<TestExecutable>> {
    let mut cargo = cargo_with_clippy("test");
    cargo.args(["--no-run", "--message-format=json"]).args(targets).stderr(Stdio::inherit());
    let output = cargo.output().with_context(|| format!("run {cargo:?}"))?;
    let mut executables = Vec::new();
    let mut is_clean = true;
    for message in String::from_utf8(output.stdout)?.lines() {
        let message: serde_json::Value = serde_json::from_str(message)?;
        if let Some(text) = message["message"]["rendered"].as_str() {
            eprint!("{text}");
            is_clean = false;
        }
        if let Some(path) = message["executable"].as_str()
            && message["profile"]["test"] == true
        {
            let manifest = message["manifest_path"].as_str().context("a test has a manifest")?;
            let crate_dir = PathBuf::from(manifest).with_file_name("");
            executables.push(TestExecutable { path: path.into(), crate_dir });
        }
    }
    ensure!(output.status.success(), "cargo cannot build the tests: {}", output.status);
    ensure!(is_clean, "the compiler or clippy has warnings");
    // Cargo lists them in no fixed order.
    executables.sort_by(|a, b| a.path.cmp(&b.path));
    Ok(executables)
}
