//! `cargo xtask check`: checks formatting, lints and dependencies.

use anyhow::Result;
use quorate_toolchain::process;

use crate::{dependencies, workspace};

pub(crate) fn run() -> Result<()> {
    formatting()?;
    dependencies::check()?;
    process::run(
        workspace::cargo()
            .args(["clippy", "--workspace", "--all-targets"])
            .args(["--", "-D", "warnings"]),
    )?;
    Ok(())
}

pub(crate) fn formatting() -> Result<()> {
    Ok(process::run(workspace::cargo().args(["fmt", "--all", "--check"]))?)
}
