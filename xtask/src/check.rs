//! `cargo xtask check`: checks formatting and lints.

use anyhow::Result;
use quorate_toolchain::process;

use crate::workspace;

pub(crate) fn run() -> Result<()> {
    formatting()?;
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
