//! `quorate module build`: compiles a module, and checks it as a node does.
//!
//! That check is called *admission*. Only an admitted module is copied to `target/NAME.wasm`.

use std::path::Path;

use crate::error::Result;
use crate::module_crate::{CrateArgs, CrateBuild, ModuleCrate, Profile};
use crate::module_file::admission::{AdmittedModule, admit, engine, print_module};
use crate::module_file::{relative, write_atomically};
use crate::options::GlobalArgs;
use crate::typescript::{self, BuildScope, BuildScript};

pub(crate) const HELP: &str = "\
The module is written to target/NAME.wasm. If a node would reject it, the exit code is 6.

A module in Rust needs cargo. If rustc cannot compile for wasm32-unknown-unknown, rustup adds that
target. If rustup fails, Debian's compiler is downloaded to the cache directory.

A module in TypeScript needs Node.js 20 or later, and the packages of `npm install`.

Examples:
  quorate module build
  quorate module build ./mine --offline
  quorate module build -o json";

pub(crate) fn run(args: &CrateArgs, options: &GlobalArgs) -> Result {
    if typescript::is_project(args) {
        build_typescript(&args.dir, options)
    } else {
        build_rust(args, options)
    }
}

fn build_typescript(directory: &Path, options: &GlobalArgs) -> Result {
    let project = BuildScript::run(directory, BuildScope::Module)?;
    let module = project.main.ok_or_else(typescript::no_module)?;
    let file = directory.join(&module.target);
    let admitted = admit_and_write(&file, &module.code)?;
    print_module(&relative(&file), &admitted, options)
}

fn build_rust(args: &CrateArgs, options: &GlobalArgs) -> Result {
    let module = ModuleCrate::open(args)?;
    let build = CrateBuild {
        module: &module,
        engine: &engine()?,
        is_colored: options.is_colored(),
        stop: None,
    };
    let code = build.run(&Profile::FOR_RELEASE)?.code;
    let file = module.target().join(format!("{}.wasm", module.package.name));
    let admitted = admit_and_write(&file, &code)?;
    print_module(&relative(&file), &admitted, options)
}

pub(super) fn admit_and_write(file: &Path, code: &[u8]) -> Result<AdmittedModule> {
    let admitted = admit(file, code)?;
    write_atomically(file, code)?;
    Ok(admitted)
}
