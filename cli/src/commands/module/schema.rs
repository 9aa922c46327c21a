//! `quorate module schema`: shows the schema of a module, or adds one.
//!
//! The *schema* describes the types of the module's commands and queries, and is stored in the module's file.

use std::path::{Path, PathBuf};

use clap::Args;

use crate::error::{CliError, Result};
use crate::module_file::admission::reusing_engine;
use crate::module_file::schema::{append, ask_module, read_schema};
use crate::module_file::{read_module, write_atomically};
use crate::options::GlobalArgs;
use crate::terminal::input::read_file;
use crate::terminal::output::print_result;

pub(crate) const HELP: &str = "\
`quorate module build` adds the schema to the module. For a module in another language, write the
schema yourself as JSON Schema, and add it with --from.

Examples:
  quorate module schema target/mine.wasm
  quorate module schema counter.wasm --from schema.json";

const SCHEMA_BYTES_MAX: u64 = 64 << 20;

#[derive(Debug, Args)]
pub(crate) struct ModuleSchemaArgs {
    /// Compiled module
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Add this schema to the module: JSON, or a module that was built with the feature `schema` of
    /// quorate-guest
    #[arg(long, value_name = "SCHEMA")]
    from: Option<PathBuf>,
}

pub(crate) fn run(args: &ModuleSchemaArgs, options: &GlobalArgs) -> Result {
    let file = &args.file;
    if args.from.is_some() && file == Path::new("-") {
        return Err(CliError::input("--from changes the module, so it must be a file"));
    }
    let mut code = read_module(file)?;
    if let Some(source) = &args.from {
        let source_bytes = read_file(source, SCHEMA_BYTES_MAX)?;
        let is_webassembly = source_bytes.starts_with(b"\0asm");
        // The source is either a build that returns its schema when it is run, or a text file with the JSON.
        let schema = if is_webassembly {
            ask_module(&reusing_engine()?, source, &source_bytes)?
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
