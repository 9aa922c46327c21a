//! Stores an archive in a directory, with a file for each object. Only the directory's owner can read it.
//!
//! A file is written in `incoming/`, synced, and then renamed. So a crash never leaves a partial object.

#![allow(clippy::disallowed_methods, reason = "simulations keep their archive in memory")]

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, fchown};
use std::path::{Path, PathBuf};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use tempfile::NamedTempFile;
use tokio::task::spawn_blocking;

use super::{Store, check_length};

/// Directory for files that are being written.
const INCOMING: &str = "incoming";
/// An incoming file that is older than this was left behind by a process that was killed.
const INCOMING_AGE_MAX: Duration = Duration::from_secs(3600);
/// The number of directories between the root and the deepest object, as in `TIMELINE/log/SEGMENT`.
const DEPTH: usize = 2;

#[derive(Debug)]
pub struct Directory(PathBuf);

impl Directory {
    /// # Errors
    /// If the directory cannot be read.
    pub fn open(root: &Path) -> io::Result<Self> {
        // Fail early if the directory is missing or not readable.
        fs::read_dir(root)?;
        Ok(Self(root.to_owned()))
    }

    /// Opens the directory for writing, and creates it if necessary.
    ///
    /// # Errors
    /// If no file can be written there.
    pub fn create(root: &Path) -> io::Result<Self> {
        let root = std::path::absolute(root)?;
        if root.is_file() {
            return Err(ErrorKind::NotADirectory.into());
        }
        let incoming = root.join(INCOMING);
        create_durably(&incoming)?;
        // Fail early if the directory is not writable.
        NamedTempFile::new_in(&incoming)?;
        remove_abandoned_files(&incoming)?;
        Ok(Self(root))
    }
}

#[async_trait(?Send)]
impl Store for Directory {
    async fn put(&self, path: &str, bytes: Bytes) -> io::Result<()> {
        let root = self.0.clone();
        let path = self.0.join(path);
        spawn_blocking(move || write_durably(&root, &path, &bytes)).await?
    }

    async fn get(&self, path: &str) -> io::Result<Option<Bytes>> {
        let path = self.0.join(path);
        let read = move || {
            check_length(fs::metadata(&path)?.len())?;
            fs::read(path).map(Bytes::from)
        };
        if_present(spawn_blocking(read).await?)
    }

    async fn delete(&self, path: &str) -> io::Result<()> {
        let path = self.0.join(path);
        let delete = move || {
            fs::remove_file(&path)?;
            // Sync each deletion, so that a power failure cannot undo it while it keeps a later one.
            match path.parent() {
                Some(directory) => sync_directory(directory),
                None => Ok(()),
            }
        };
        if_present(spawn_blocking(delete).await?).map(drop)
    }

    async fn list(&self, visit: &mut dyn for<'p> FnMut(&'p str, u64)) -> io::Result<()> {
        list(&self.0, "", DEPTH, visit)
    }
}

fn write_durably(root: &Path, path: &Path, bytes: &[u8]) -> io::Result<()> {
    // This does not create `incoming/`. If the archive's disk is unmounted, the write must fail, and not begin
    // a second archive below the mount point.
    let mut file = NamedTempFile::new_in(root.join(INCOMING)).map_err(explain_missing_directory)?;
    // If the superuser writes the file, the archive's owner must still be able to read it. If any other user writes it,
    // `fchown` may fail, which is ignored.
    let owner = fs::metadata(root)?.uid();
    let _ = fchown(&file, Some(owner), None);
    file.write_all(bytes)?;
    file.as_file().sync_all()?;
    let directory = path.parent().unwrap_or(root);
    create_durably(directory)?;
    file.persist(path)?;
    sync_directory(directory)
}

fn explain_missing_directory(error: io::Error) -> io::Error {
    if error.kind() != ErrorKind::NotFound {
        return error;
    }
    let advice = "Mount the archive's disk, or restart the backup to begin an empty archive";
    io::Error::new(ErrorKind::NotFound, format!("the directory {INCOMING} is gone. {advice}"))
}

fn remove_abandoned_files(incoming: &Path) -> io::Result<()> {
    for file in fs::read_dir(incoming)?.flatten() {
        // The user may have named a directory that has an `incoming/` of its own.
        if !is_temporary(&file.file_name().to_string_lossy()) {
            continue;
        }
        let Ok(modified) = file.metadata().and_then(|metadata| metadata.modified()) else {
            continue;
        };
        if modified.elapsed().is_ok_and(|age| age > INCOMING_AGE_MAX) {
            if_present(fs::remove_file(file.path()))?;
        }
    }
    Ok(())
}

/// Returns true for the name of a [`NamedTempFile`].
fn is_temporary(name: &str) -> bool {
    let is_random =
        |rest: &str| rest.len() == 6 && rest.bytes().all(|byte| byte.is_ascii_alphanumeric());
    name.strip_prefix(".tmp").is_some_and(is_random)
}

/// Visits the files in `directory`, and in up to `depth` levels below it. `prefix` is its path in the archive.
fn list(
    directory: &Path,
    prefix: &str,
    depth: usize,
    visit: &mut dyn FnMut(&str, u64),
) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let path = format!("{prefix}{}", entry.file_name().display());
        // The archive may be the root of a disk, whose directory lost+found only the superuser can read.
        if path == "lost+found" {
            continue;
        }
        match if_present(fs::metadata(entry.path()))? {
            Some(found) if found.is_file() => visit(&path, found.len()),
            Some(found) if found.is_dir() && depth > 0 => {
                list(&entry.path(), &format!("{path}/"), depth - 1, visit)?;
            }
            _ => {}
        }
    }
    Ok(())
}

/// Creates a directory and its parents, so that they survive a power failure.
fn create_durably(directory: &Path) -> io::Result<()> {
    if directory.is_dir() {
        return Ok(());
    }
    let Some(parent) = directory.parent() else { return Ok(()) };
    create_durably(parent)?;
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    sync_directory(parent)
}

fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

/// Turns "not found" into `None`. Another process may delete a file at any time.
fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn only_abandoned_files_of_a_backup_are_removed() {
        let root = tempfile::tempdir().unwrap();
        let incoming = root.path().join(INCOMING);
        fs::create_dir(&incoming).unwrap();
        let (_, abandoned) = NamedTempFile::new_in(&incoming).unwrap().keep().unwrap();
        let of_user = incoming.join("invoice.pdf");
        for file in [&abandoned, &of_user] {
            File::create(file).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        }
        Directory::create(root.path()).unwrap();
        assert!(!abandoned.exists() && of_user.exists());
    }
}
