//! Reads the files that a command line names. The path `-` is standard input.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use quorate_node::config::Size;

use crate::error::{CliError, Result};

/// Reads a file of at most `bytes_max` bytes, or standard input if `path` is `-`.
pub(crate) fn read_file(path: &Path, bytes_max: u64) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    // One extra byte shows whether the file is too long.
    let read = open(path).and_then(|file| file.take(bytes_max + 1).read_to_end(&mut bytes));
    let name = name(path);
    read.map_err(|error| CliError::input(format!("cannot read {name}: {error}")))?;
    if bytes.len() as u64 > bytes_max {
        let max = Size::bytes(bytes_max);
        return Err(CliError::input(format!("{name} is longer than {max}")));
    }
    Ok(bytes)
}

/// Like [`read_file`], for a text file. Refuses bytes that are not text.
pub(crate) fn read_text(path: &Path, bytes_max: u64) -> Result<String> {
    decode(path, &read_file(path, bytes_max)?)
}

/// Decodes the bytes of the text file at `path`.
pub(crate) fn decode(path: &Path, bytes: &[u8]) -> Result<String> {
    quorate_runtime::text::decode(bytes).map_err(|problem| {
        CliError::input(format!("{} is {problem}", name(path))).hint("save the file as UTF-8")
    })
}

/// Opens a file, or standard input if `path` is `-`. The file may be a pipe.
pub(crate) fn open(path: &Path) -> io::Result<Box<dyn Read>> {
    if path == Path::new("-") { Ok(Box::new(io::stdin())) } else { Ok(Box::new(File::open(path)?)) }
}

/// Names a file in error messages.
pub(crate) fn name(path: &Path) -> String {
    match path.to_str() {
        Some("-") => "standard input".to_owned(),
        _ => path.display().to_string(),
    }
}
