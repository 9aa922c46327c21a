//! Changes several files of a project, and takes all changes back after an error.

use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::error::{CliError, Result};

/// The changes so far. Dropping this value takes them back, unless [`Self::keep`] was called.
#[derive(Debug, Default)]
pub(crate) struct Edits {
    undo: Vec<Undo>,
}

#[derive(Debug)]
enum Undo {
    Restore { path: PathBuf, bytes: Vec<u8> },
    DeleteFile(PathBuf),
    DeleteDirectory(PathBuf),
}

impl Edits {
    /// Creates or replaces a file. A file that has these bytes already stays untouched.
    pub(crate) fn write(&mut self, path: &Path, bytes: impl AsRef<[u8]>) -> Result<()> {
        match fs::read(path) {
            Ok(old) if old == bytes.as_ref() => return Ok(()),
            Ok(old) => self.undo.push(Undo::Restore { path: path.to_owned(), bytes: old }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                self.create_parent(path)?;
                self.undo.push(Undo::DeleteFile(path.to_owned()));
            }
            Err(error) => return Err(file_error("read", path, &error)),
        }
        fs::write(path, bytes).map_err(|error| file_error("write", path, &error))
    }

    pub(super) fn delete(&mut self, path: &Path) -> Result<()> {
        let bytes = fs::read(path).map_err(|error| file_error("read", path, &error))?;
        self.undo.push(Undo::Restore { path: path.to_owned(), bytes });
        fs::remove_file(path).map_err(|error| file_error("delete", path, &error))
    }

    fn create_parent(&mut self, path: &Path) -> Result<()> {
        let is_missing = |parent: &&Path| !parent.as_os_str().is_empty() && !parent.exists();
        let Some(parent) = path.parent().filter(is_missing) else { return Ok(()) };
        self.create_parent(parent)?;
        fs::create_dir(parent).map_err(|error| file_error("create", parent, &error))?;
        self.undo.push(Undo::DeleteDirectory(parent.to_owned()));
        Ok(())
    }

    /// Makes the changes final. Returns their number, without the new directories.
    pub(crate) fn keep(mut self) -> usize {
        self.undo.drain(..).filter(|undo| !matches!(undo, Undo::DeleteDirectory(_))).count()
    }
}

impl Drop for Edits {
    fn drop(&mut self) {
        for undo in self.undo.iter().rev() {
            // The caller is reporting the error that has led here. Its cause can also prevent this step.
            let _ = match undo {
                Undo::Restore { path, bytes } => fs::write(path, bytes),
                Undo::DeleteFile(path) => fs::remove_file(path),
                Undo::DeleteDirectory(path) => fs::remove_dir(path),
            };
        }
    }
}

pub(crate) fn file_error(action: &str, path: &Path, error: &io::Error) -> CliError {
    CliError::host(format!("cannot {action} {}: {error}", path.display()))
}
