//! Reads and writes the `.wasm` files of compiled modules.

pub(crate) mod admission;
pub(crate) mod schema;

use std::fs::{self, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use crate::error::{CliError, Result};
use crate::own_file::check_replaceable;
use crate::terminal::input::read_file;

/// 64 MiB: twice the size of the largest module that any cluster accepts.
const MODULE_BYTES_MAX: u64 = 64 << 20;

pub(crate) fn read_module(file: &Path) -> Result<Vec<u8>> {
    read_file(file, MODULE_BYTES_MAX)
}

/// Fails if [`write_atomically`] would replace anything but a module.
pub(crate) fn check_module_path(file: &Path) -> Result<()> {
    // The rename would replace even a device, such as /dev/null.
    if file.exists() && !file.is_file() {
        return Err(CliError::input(format!("{} is not a regular file", file.display())));
    }
    check_replaceable(file, "a compiled module", |old| {
        // The name of each function that a module exports to the host begins like this.
        const EXPORT: &[u8] = b"quorate_";
        old.starts_with(b"\0asm") && old.windows(EXPORT.len()).any(|name| name == EXPORT)
    })
}

/// If `file` is a symbolic link, replaces its target.
pub(crate) fn write_atomically(file: &Path, code: &[u8]) -> Result<()> {
    let write = || -> io::Result<()> {
        let file = file.canonicalize().unwrap_or_else(|_| file.to_owned());
        let directory = file.with_file_name("");
        fs::create_dir_all(&directory)?;
        // The umask decides who may read the module, as for any new file.
        let permissions = Permissions::from_mode(0o666);
        let mut incoming =
            tempfile::Builder::new().permissions(permissions).tempfile_in(directory)?;
        incoming.write_all(code)?;
        incoming.persist(file)?;
        Ok(())
    };
    write().map_err(|error| CliError::host(format!("cannot write {}: {error}", file.display())))
}

/// Returns the path relative to the current directory if the file is below it, and otherwise the path as it is.
pub(crate) fn relative(file: &Path) -> PathBuf {
    below_current_directory(file).unwrap_or_else(|| file.to_path_buf())
}

fn below_current_directory(file: &Path) -> Option<PathBuf> {
    let current = std::env::current_dir().ok()?.canonicalize().ok()?;
    let absolute = file.canonicalize().ok()?;
    absolute.strip_prefix(current).ok().map(Path::to_path_buf)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn module_replaces_only_a_module() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("out");
        assert_eq!(check_module_path(&file), Ok(()));
        assert!(check_module_path(directory.path()).is_err());
        for (content, is_replaceable) in [
            (&include_bytes!("../../modules/prebuilt/counter.wasm")[..], true),
            (&b""[..], true),
            (&b"use quorate_guest::prelude::*;"[..], false),
            (&b"\0asm\x01\0\0\0"[..], false),
        ] {
            fs::write(&file, content).unwrap();
            assert_eq!(check_module_path(&file).is_ok(), is_replaceable);
        }
    }
}
