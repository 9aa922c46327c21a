//! An archive in a directory. Only its owner can read it.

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
/// An older incoming file was left by a process that was killed.
const INCOMING_AGE_MAX: Duration = Duration::from_secs(3600);
/// Levels of directories above an object.
const DEPTH: usize = 2;

#[derive(Debug)]
pub struct Directory(PathBuf);

impl Directory {
    /// # Errors
    /// If the directory cannot be read.
    pub fn open(root: &Path) -> io::Result<Self> {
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
        NamedTempFile::new_in(&incoming)?;
        for file in fs::read_dir(incoming)?.flatten() {
            let modified = file.metadata().and_then(|metadata| metadata.modified());
            if modified.is_ok_and(|at| at.elapsed().is_ok_and(|age| age > INCOMING_AGE_MAX)) {
                if_present(fs::remove_file(file.path()))?;
            }
        }
        Ok(Self(root))
    }
}

#[async_trait(?Send)]
impl Store for Directory {
    async fn put(&self, path: &str, bytes: Bytes) -> io::Result<()> {
        let (root, path) = (self.0.clone(), self.0.join(path));
        let write = move || {
            // If the disk of the archive is gone, do not begin another archive below its mount point.
            let mut file = NamedTempFile::new_in(root.join(INCOMING))?;
            // The service must be able to read what root has written. Other users cannot give a file away.
            let _ = fchown(&file, Some(fs::metadata(&root)?.uid()), None);
            file.write_all(&bytes)?;
            file.as_file().sync_all()?;
            let directory = path.parent().unwrap_or(&root);
            create_durably(directory)?;
            file.persist(&path)?;
            File::open(directory)?.sync_all()
        };
        spawn_blocking(write).await?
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
            // Deletions must not change their order in a power failure.
            path.parent().map_or(Ok(()), |directory| File::open(directory)?.sync_all())
        };
        if_present(spawn_blocking(delete).await?).map(drop)
    }

    async fn list(&self, visit: &mut dyn for<'p> FnMut(&'p str, u64)) -> io::Result<()> {
        list(&self.0, "", DEPTH, visit)
    }
}

fn list(
    directory: &Path,
    prefix: &str,
    depth: usize,
    visit: &mut dyn FnMut(&str, u64),
) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let path = format!("{prefix}{}", entry.file_name().display());
        // Only root can read the directory lost+found of a disk.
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
    let Some(parent) = directory.parent().filter(|_| !directory.is_dir()) else { return Ok(()) };
    create_durably(parent)?;
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    File::open(parent)?.sync_all()
}

/// Another process may delete a file at any time.
fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
