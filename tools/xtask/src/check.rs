//! `cargo xtask check`: checks formatting, lints, spellings and dependencies.

use std::process::Command;

use anyhow::Result;
use quorate_toolchain::process;

use crate::{dependencies, scripts, spellings, workspace};

pub(crate) fn run() -> Result<()> {
    without_compiling()?;
    process::run(
        workspace::cargo()
            .args(["clippy", "--workspace", "--all-targets"])
            .args(["--", "-D", "warnings"]),
    )?;
    Ok(())
}

/// Runs the checks that take seconds. `check-tools` comes first, and names all tools that are not installed.
pub(crate) fn without_compiling() -> Result<()> {
    process::run(&mut Command::new(workspace::root().join("tools/check-tools")))?;
    process::run(workspace::cargo().args(["fmt", "--all", "--check"]))?;
    spellings::check()?;
    dependencies::check()?;
    scripts::lint()
}
