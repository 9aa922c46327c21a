//! `quorate module build`: compiles a module, and checks it as a node does.
//!
//! That check is called *admission*. Only an admitted module is copied to `target/NAME.wasm`.

use std::path::{Path, PathBuf};

use clap::Args;

use crate::error::{CliError, Result};
use crate::module_crate::{CrateArgs, CrateBuild, ModuleCrate, Profile};
use crate::module_file::admission::{AdmittedModule, admit, print_module, reusing_engine};
use crate::module_file::{check_module_path, relative, write_atomically};
use crate::options::GlobalArgs;
use crate::typescript::{self, BuildScope, BuildScript};

pub(crate) const HELP: &str = "\
The module is written to target/NAME.wasm. If a node would reject it, the exit code is 6.

A module in Rust needs cargo. If rustc cannot compile for wasm32-unknown-unknown, rustup adds that
target.

A module in TypeScript needs Node.js 26 or later, and the packages of `npm install`.

Examples:
  quorate module build
  quorate module build ./mine --offline
  quorate module build --features v2 --out v2.wasm
  quorate module build -o json";

#[derive(Debug, Args)]
pub(crate) struct ModuleBuildArgs {
    #[command(flatten)]
    project: CrateArgs,
    /// Cargo features to turn on, separated by commas
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    features: Vec<String>,
    /// File to write instead of target/NAME.wasm
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

pub(crate) fn run(args: &ModuleBuildArgs, options: &GlobalArgs) -> Result {
    if let Some(out) = &args.out {
        check_module_path(out)?;
    }
    if typescript::is_project(&args.project) {
        build_typescript(args, options)
    } else {
        build_rust(args, options)
    }
}

fn build_typescript(args: &ModuleBuildArgs, options: &GlobalArgs) -> Result {
    if !args.features.is_empty() {
        return Err(CliError::input("--features needs a module in Rust"));
    }
    let directory = &args.project.dir;
    let project = BuildScript::run(directory, BuildScope::Module)?;
    let module = project.main.ok_or_else(typescript::no_module)?;
    let file = args.out.clone().unwrap_or_else(|| directory.join(&module.target));
    let admitted = admit_and_write(&file, &module.code)?;
    print_module(&relative(&file), &admitted, options)
}

fn build_rust(args: &ModuleBuildArgs, options: &GlobalArgs) -> Result {
    let mut module = ModuleCrate::open(&args.project)?;
    module.features.clone_from(&args.features);
    let build = CrateBuild {
        module: &module,
        engine: &reusing_engine()?,
        is_colored: options.is_colored(),
        stop: None,
    };
    let lock = module.lock()?;
    let code = build.run(&Profile::FOR_RELEASE)?.code;
    drop(lock);
    let default_file = || module.target().join(format!("{}.wasm", module.package.name));
    let file = args.out.clone().unwrap_or_else(default_file);
    let admitted = admit_and_write(&file, &code)?;
    print_module(&relative(&file), &admitted, options)
}

pub(super) fn admit_and_write(file: &Path, code: &[u8]) -> Result<AdmittedModule> {
    let admitted = admit(file, code)?;
    write_atomically(file, code)?;
    Ok(admitted)
}
