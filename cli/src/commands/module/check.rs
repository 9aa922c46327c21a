//! `quorate module check`: checks modules as a node does, without a cluster.

use std::path::{Path, PathBuf};

use clap::Args;
use quorate_core::module::ModuleLimits;

use crate::error::{CliError, Exit, Result};
use crate::module_file::admission::{admit, check_rules, engine, print_module};
use crate::module_file::read_module;
use crate::options::GlobalArgs;

pub(crate) const HELP: &str = "\
Examples:
  quorate module check target/mine.wasm
  quorate module check old.wasm new.wasm -o json";

#[derive(Debug, Args)]
pub(crate) struct ModuleCheckArgs {
    /// Compiled modules
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
}

pub(crate) fn run(args: &ModuleCheckArgs, options: &GlobalArgs) -> Result {
    let engine = engine()?;
    let check = |file: &Path| {
        let code = read_module(file)?;
        // `admit` would allow more bytes and memory than a new cluster does.
        check_rules(&engine, file, &code, &ModuleLimits::default())?;
        admit(file, &code)
    };
    let mut errors = Vec::new();
    for file in &args.files {
        match check(file) {
            Ok(module) => {
                print_module(file, &module, options)?;
            }
            Err(error) => errors.push(error),
        }
    }
    match errors.into_iter().reduce(CliError::and) {
        Some(errors) => Err(errors),
        None => Ok(Exit::OK),
    }
}
