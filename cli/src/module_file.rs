//! Compiled modules on this machine.

pub(crate) mod admission;
pub(crate) mod schema;

use std::fs;
use std::path::Path;

use crate::error::{CliError, Result};
use crate::terminal::input::read_file;

/// Twice the length that any cluster accepts.
const MODULE_BYTES_MAX: u64 = 64 << 20;

pub(crate) fn read_module(file: &Path) -> Result<Vec<u8>> {
    read_file(file, MODULE_BYTES_MAX)
}

pub(crate) fn write_atomically(file: &Path, code: &[u8]) -> Result<()> {
    let incoming = file.with_extension("wasm.incoming");
    fs::write(&incoming, code)
        .and_then(|()| fs::rename(&incoming, file))
        .map_err(|error| CliError::host(format!("cannot write {}: {error}", file.display())))
}
