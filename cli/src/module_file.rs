//! Compiled modules on this machine.

pub(crate) mod admission;
pub(crate) mod schema;

use std::fs;
use std::path::{Path, PathBuf};

use crate::error::{CliError, Result};
use crate::terminal::input::read_file;

/// Twice the length that any cluster accepts.
const MODULE_BYTES_MAX: u64 = 64 << 20;

pub(crate) fn read_module(file: &Path) -> Result<Vec<u8>> {
    read_file(file, MODULE_BYTES_MAX)
}

pub(crate) fn write_atomically(file: &Path, code: &[u8]) -> Result<()> {
    let incoming = file.with_extension("wasm.incoming");
    file.parent()
        .map_or(Ok(()), fs::create_dir_all)
        .and_then(|()| fs::write(&incoming, code))
        .and_then(|()| fs::rename(&incoming, file))
        .map_err(|error| CliError::host(format!("cannot write {}: {error}", file.display())))
}

/// Returns the path relative to the current directory, if the file is below it.
pub(crate) fn relative(file: &Path) -> PathBuf {
    let current = std::env::current_dir().and_then(|current| current.canonicalize());
    let below = current.and_then(|current| {
        let absolute = file.canonicalize()?;
        Ok(absolute.strip_prefix(current).map(Path::to_path_buf).ok())
    });
    below.ok().flatten().unwrap_or_else(|| file.to_path_buf())
}
