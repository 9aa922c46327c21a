//! `quorate module build`: compiles a module, and checks it as a node does.
//!
//! That check is called *admission*. Only an admitted module is copied to `target/NAME.wasm`.
//!
//! A crate is compiled with the feature `schema` of quorate-guest. The module then runs once to return the schema of its
//! payloads, which is appended as a custom section. If only that feature keeps the crate from compiling, the module has
//! no schema.

use std::io::{BufRead as _, BufReader};
use std::path::Path;

use crate::error::{CliError, Result};
use crate::library;
use crate::module_crate::{CargoOutcome, CargoRun, CrateArgs, ModuleCrate, NO_SCHEMA, Profile};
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
    let mut feature = module.schema_feature();
    let mut outcome = compile(&module, feature.as_deref(), options)?;
    let lacks_schema = feature.is_some() && matches!(outcome, CargoOutcome::MayLackSchema);
    if lacks_schema {
        feature = None;
        outcome = compile(&module, None, options)?;
    }
    let CargoOutcome::Compiled(compiled) = outcome else { return Err(module.build_failed()) };
    if lacks_schema {
        eprintln!("{NO_SCHEMA}");
    }

    let mut code = read_module(&compiled)?;
    let engine = engine()?;
    check_rules(&engine, &compiled, &code)?;
    library::warn_if_outdated(&code);
    if feature.is_some() {
        let schema = schema::ask_module(&engine, &compiled, &code)?;
        code = schema::append(&compiled, &code, &schema)?;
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

/// Runs cargo, and prints its messages to standard error.
fn compile(
    module: &ModuleCrate,
    feature: Option<&str>,
    options: &GlobalArgs,
) -> Result<CargoOutcome> {
    let failed = |error| CliError::host(format!("cannot run cargo: {error}"));
    let mut cargo = module.cargo(Profile::Release, feature);
    let mut child =
        cargo.arg(CargoRun::message_format(options.is_colored())).spawn().map_err(failed)?;
    let mut run = CargoRun::default();
    for line in BufReader::new(child.stdout.take().expect("the output is piped")).lines() {
        run.read_line(module, &line.map_err(failed)?);
    }
    Ok(run.end(child.wait().map_err(failed)?))
}
