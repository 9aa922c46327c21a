//! `quorate module build`: compiles a module, and checks it as a node does.
//!
//! That check is called *admission*. Only an admitted module is copied to `target/NAME.wasm`.
//!
//! A crate is compiled twice. The first build is the module to deploy. The second one has the feature `schema` of
//! quorate-guest, and runs only to return the schema of the payloads. That schema is appended to the first build as a
//! custom section. So the deployed module has its schema, but not the code that generates it.
//!
//! If only the second build fails, the module has no schema.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use cargo_metadata::Message;

use crate::error::{CliError, Result, Slug};
use crate::library;
use crate::module_crate::{CrateArgs, ModuleCrate, NO_SCHEMA, Profile};
use crate::module_file::admission::{AdmittedModule, admit, check_rules, engine, print_module};
use crate::module_file::{read_module, relative, schema, write_atomically};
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
    let compiled = compile(&module, None)?;
    let mut code = read_module(&compiled)?;
    let engine = engine()?;
    // This part of the admission takes milliseconds, and may spare the user the second build.
    check_rules(&engine, &compiled, &code)?;
    library::warn_if_outdated(&code);
    if let Some(feature) = module.schema_feature() {
        match compile(&module, Some(&feature)) {
            Ok(second_file) => {
                let second_code = read_module(&second_file)?;
                let schema = schema::ask_module(&engine, &second_file, &second_code)?;
                code = schema::append(&compiled, &code, &schema)?;
            }
            Err(error) if error.slug() == Slug::BuildFailed => eprintln!("{NO_SCHEMA}"),
            Err(error) => return Err(error),
        }
    }
    let admitted = admit(&compiled, &code)?;
    let file = module.target().join(format!("{}.wasm", module.package.name));
    write_atomically(&file, &code)?;
    print_module(&relative(&file), &admitted, options)
}

pub(super) fn admit_and_write(file: &Path, code: &[u8]) -> Result<AdmittedModule> {
    let admitted = admit(file, code)?;
    write_atomically(file, code)?;
    Ok(admitted)
}

/// Runs cargo, which prints its messages to standard error. Returns the compiled file.
fn compile(module: &ModuleCrate, feature: Option<&str>) -> Result<PathBuf> {
    let mut cargo = module.cargo(Profile::Release, feature);
    cargo.args(["--message-format", "json-render-diagnostics"]).stderr(Stdio::inherit());
    let output =
        cargo.output().map_err(|error| CliError::host(format!("cannot run cargo: {error}")))?;
    if !output.status.success() {
        return Err(module.build_failed());
    }
    let mut messages = Message::parse_stream(&output.stdout[..]).map_while(Result::ok);
    let file = messages.find_map(|message| module.compiled_file(message));
    file.ok_or_else(|| module.build_failed())
}
