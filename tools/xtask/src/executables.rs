//! Builds the test executables of the workspace, which `cargo xtask soak` then runs itself.

use std::env;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result};
use quorate_toolchain::process;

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

    /// Sets the directory and the variables. `QUORATE_BINARY` tells the tests which program `quorate` to run: the
    /// debug build, unless the caller has named another.
    fn configure(&self, mut command: Command) -> Command {
        let binary = env::var_os("QUORATE_BINARY").unwrap_or_else(|| workspace::quorate().into());
        command
            .current_dir(&self.crate_dir)
            .env("CARGO_MANIFEST_DIR", &self.crate_dir)
            .env("QUORATE_BINARY", binary)
            .stdin(Stdio::null());
        command
    }
}

/// Builds the tests that the flags in `targets` select. They share their build with `cargo test`.
pub(crate) fn build(targets: &[&str]) -> Result<Vec<TestExecutable>> {
    let mut cargo = workspace::cargo();
    cargo.args(["test", "--no-run", "--message-format=json-render-diagnostics"]).args(targets);
    let messages = process::read(cargo.stderr(Stdio::inherit()))?;
    let mut executables = Vec::new();
    for message in messages.lines() {
        let message: serde_json::Value = serde_json::from_str(message)?;
        if let Some(path) = message["executable"].as_str()
            && message["profile"]["test"] == true
        {
            let manifest = message["manifest_path"].as_str().context("a test has a manifest")?;
            let crate_dir = PathBuf::from(manifest).with_file_name("");
            executables.push(TestExecutable { path: path.into(), crate_dir });
        }
    }
    // Cargo lists them in no fixed order.
    executables.sort_by(|a, b| a.path.cmp(&b.path));
    Ok(executables)
}
