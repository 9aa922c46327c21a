//! `quorate module schema`: shows the schema of a module, or adds one.

use std::path::Path;

use quorate_core::context::CallContext;
use quorate_core::module::{Export, ModuleLimits, ModuleReturn, Modules as _};
use quorate_core::state::Fault;
use quorate_core::stored_modules::hash_of;
use quorate_engine::{Config, Engine};
use quorate_schema::Schema;

use super::build::write_atomically;
use crate::args::GlobalArgs;
use crate::args::module::ModuleSchemaArgs;
use crate::error::{CliError, Slug};
use crate::module_file::admission::{read_module, rejected};
use crate::terminal::input::read_file;
use crate::terminal::output::{Exit, print_result};

const SCHEMA_BYTES_MAX: u64 = 64 << 20;
/// Kind of payload for which a module with the feature `schema` returns its schema
/// (`guest-sdk/src/entry.rs`).
const SCHEMA_KIND: u8 = 7;

pub(crate) fn run(args: &ModuleSchemaArgs, options: &GlobalArgs) -> Result<Exit, Box<CliError>> {
    let file = &args.file;
    if args.from.is_some() && file == Path::new("-") {
        return Err(CliError::input("--from changes the module, so it must be a file"));
    }
    let mut code = read_module(file)?;
    if let Some(source) = &args.from {
        let source_bytes = read_file(source, SCHEMA_BYTES_MAX)?;
        let schema = if source_bytes.starts_with(b"\0asm") {
            ask_module(source, &source_bytes)?
        } else {
            crate::terminal::input::decode(source, &source_bytes)?.into_bytes()
        };
        code = append(file, &code, &schema)?;
        write_atomically(file, &code)?;
    }
    let schema = read_schema(file, &code)?;
    let text = |_: &_| serde_json::to_string_pretty(schema.document()).expect("it is JSON");
    print_result(schema.document(), text, options)
}

/// Reads the schema of a compiled module.
pub(crate) fn read_schema(file: &Path, code: &[u8]) -> Result<Schema, Box<CliError>> {
    match Schema::of_module(code) {
        Ok(Some(schema)) => Ok(schema),
        Ok(None) => Err(no_schema(&format!("{} has no schema", file.display()))),
        Err(error) => Err(CliError::input(format!("{}: {error}", file.display()))),
    }
}

pub(crate) fn no_schema(text: &str) -> Box<CliError> {
    CliError::new(Exit::REFUSED, Slug::NoSchema, text).hint(
        "`quorate module build` adds it to modules in Rust, and `quorate module schema FILE --from`\n\
         to others",
    )
}

/// Returns the module with a schema.
pub(crate) fn append(file: &Path, code: &[u8], schema: &[u8]) -> Result<Vec<u8>, Box<CliError>> {
    quorate_schema::append(code, schema)
        .map_err(|error| CliError::input(format!("{}: {error}", file.display())))
}

/// Returns the schema from a module that was built with the feature `schema` of quorate-guest.
pub(crate) fn ask_module(file: &Path, code: &[u8]) -> Result<Vec<u8>, Box<CliError>> {
    let failed = |fault: Fault| CliError::host(format!("cannot read the schema: {fault}"));
    let limits = ModuleLimits::default();
    let hash = hash_of(code);
    let engine = Engine::new(Config::default()).map_err(failed)?;
    if let Err(why) = engine.load(hash, code, &limits).map_err(failed)? {
        return Err(rejected(why.code, format!("{}: {}", file.display(), why.detail)));
    }
    let mut instance = engine.instantiate(hash, &limits).map_err(failed)?;
    let mut context = CallContext::default();
    let called = instance
        .call(Export::PayloadToJson, &[SCHEMA_KIND], limits.fuel_per_command, &mut context)
        .map_err(failed)?;
    match called.outcome {
        Ok(ModuleReturn::Success(schema)) => Ok(schema),
        outcome => {
            let text = format!("{} does not return its schema: {outcome:?}", file.display());
            Err(CliError::input(text).hint("build it with `--features quorate-guest/schema`"))
        }
    }
}
