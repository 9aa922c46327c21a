//! `cargo xtask coverage`: shows which lines the tests run. The figures are for reading, so no threshold exists.

use anyhow::{Context as _, Result};
use quorate_toolchain::process;

use crate::workspace;

#[derive(Debug, clap::Args)]
pub(crate) struct CoverageArgs {
    /// Options of `cargo test` that choose the tests, such as `--test nodes simulation::`
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    tests: Vec<String>,
}

pub(crate) fn run(arguments: &CoverageArgs) -> Result<()> {
    process::read(workspace::cargo().args(["llvm-cov", "--version"])).context(
        "coverage needs two tools: \
         run `cargo install --locked cargo-llvm-cov` and `rustup component add llvm-tools`",
    )?;
    Ok(process::run(workspace::cargo().args(["llvm-cov", "--html"]).args(&arguments.tests))?)
}
