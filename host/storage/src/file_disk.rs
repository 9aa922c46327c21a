//! A node's data directory in the file system.
//!
//! A lock file keeps other processes out while the [`FileDisk`], or a file that was opened from it,
//! exists. Creating, renaming or removing a file also syncs the directory.

use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, Read as _, Write};
use std::os::unix::fs::{DirBuilderExt as _, FileExt, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use redb::StorageBackend;
use redb::backends::FileBackend;
use rustix::io::Errno;

use super::disk::{Disk, DiskFile};
use super::lost_file::OpenDatabases;

/// A process that uses the directory locks this file.
pub const LOCK_FILE: &str = "lock";

/// A data directory that this process has locked. Cheap to clone.
#[derive(Debug, Clone)]
pub struct FileDisk {
    inner: Arc<FileDiskInner>,
}

#[derive(Debug)]
struct FileDiskInner {
    path: PathBuf,
    databases: OpenDatabases,
    /// Closing the file releases the lock.
    _lock: File,
}

impl FileDisk {
    /// Opens and locks the directory. Creates it and its parents if they do not exist.
    ///
    /// # Errors
    /// `WouldBlock` if another process uses the directory, or any I/O error. The message names the
    /// path.
    pub fn open(path: impl Into<PathBuf>) -> io::Result<Self> {
        let path = path.into();
        let lock = lock_directory(&path).map_err(|error| {
            let text = format!("data directory {}: {error}", path.display());
            io::Error::new(error.kind(), text)
        })?;
        let inner =
            Arc::new(FileDiskInner { path, databases: OpenDatabases::default(), _lock: lock });
        Ok(Self { inner })
    }

    pub fn path(&self) -> &Path {
        &self.inner.path
    }

    fn file(&self, name: &str) -> io::Result<PathBuf> {
        let flat = !name.is_empty() && !name.starts_with('.') && !name.contains(['/', '\0']);
        if !flat || name == LOCK_FILE {
            let text = format!("{name:?} is no name for a file of a data directory");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
        }
        Ok(self.inner.path.join(name))
    }

    fn sync_directory(&self) -> io::Result<()> {
        File::open(&self.inner.path)?.sync_all()
    }
}

/// Adds the name of the file to an error, because the operating system does not.
fn named<T>(name: &str, result: io::Result<T>) -> io::Result<T> {
    result.map_err(|error| io::Error::new(error.kind(), format!("{name}: {error}")))
}

fn ensure_directory(path: &Path) -> io::Result<()> {
    if !path.is_dir() {
        // Only the user of the node may read the data.
        DirBuilder::new().recursive(true).mode(0o700).create(path)?;
        // The name of the new directory is in its parent, and must survive a power loss.
        let parent = path.parent().filter(|parent| *parent != Path::new(""));
        File::open(parent.unwrap_or_else(|| Path::new(".")))?.sync_all()?;
    }
    Ok(())
}

fn lock_directory(path: &Path) -> io::Result<File> {
    ensure_directory(path)?;
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(false);
    let lock = options.open(path.join(LOCK_FILE))?;
    match lock.try_lock() {
        Ok(()) => Ok(lock),
        Err(TryLockError::WouldBlock) => {
            Err(io::Error::new(io::ErrorKind::WouldBlock, "in use by another process"))
        }
        Err(TryLockError::Error(error)) => Err(error),
    }
}

impl Disk for FileDisk {
    fn open_database(&self, name: &str) -> io::Result<Box<dyn StorageBackend>> {
        let path = self.file(name)?;
        let is_new = !path.try_exists()?;
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false);
        let file = named(name, options.open(&path))?;
        named(name, self.inner.databases.add(&path))?;
        if is_new {
            self.sync_directory()?;
        }
        Ok(Box::new(FileBackend::new(file)))
    }

    fn open_databases(&self) -> OpenDatabases {
        self.inner.databases.clone()
    }

    fn ensure_directory(&self) -> io::Result<()> {
        ensure_directory(&self.inner.path)
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(true);
        let file = named(name, options.open(self.file(name)?))?;
        self.sync_directory()?;
        Ok(Box::new(OpenFile { file }))
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let file = named(name, File::open(self.file(name)?))?;
        Ok(Box::new(OpenFile { file }))
    }

    fn exists(&self, name: &str) -> io::Result<bool> {
        named(name, self.file(name)?.try_exists())
    }

    fn allocated_bytes(&self, name: &str) -> io::Result<u64> {
        Ok(allocated_bytes(&named(name, self.file(name)?.metadata())?))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.inner.path)? {
            let entry = entry?;
            if !entry.file_type()?.is_file() {
                continue;
            }
            // The node creates no files whose names are not UTF-8.
            if let Ok(name) = entry.file_name().into_string()
                && self.file(&name).is_ok()
            {
                names.push(name);
            }
        }
        names.sort();
        Ok(names)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        named(to, self.inner.databases.rename(&self.file(from)?, &self.file(to)?))?;
        self.sync_directory()
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let path = self.file(name)?;
        self.inner.databases.forget(&path);
        match fs::remove_file(path) {
            Ok(()) => self.sync_directory(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => named(name, Err(error)),
        }
    }

    fn allocate(&self, name: &str, bytes: u64) -> io::Result<()> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(true);
        let file = named(name, options.open(self.file(name)?))?;
        let flags = rustix::fs::FallocateFlags::empty();
        match rustix::fs::fallocate(&file, flags, 0, bytes) {
            Ok(()) => {}
            // NFS before 4.2, ext2, ext3 and many FUSE file systems do not support this.
            Err(Errno::OPNOTSUPP | Errno::NOSYS) => {
                named(name, io::copy(&mut io::repeat(0).take(bytes), &mut &file).map(drop))?;
            }
            Err(error) => return named(name, Err(error.into())),
        }
        named(name, file.sync_all())?;
        self.sync_directory()
    }

    #[cfg(target_os = "linux")]
    fn drop_cache(&self, name: &str) -> io::Result<()> {
        let file = named(name, File::open(self.file(name)?))?;
        let dropped = rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed);
        named(name, dropped.map_err(io::Error::from))
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let stat = rustix::fs::statvfs(&self.inner.path)?;
        match stat.f_blocks {
            // A file system in memory, such as ramfs, does not know its size.
            0 => Ok(u64::MAX),
            _ => Ok(stat.f_bavail.saturating_mul(stat.f_frsize)),
        }
    }
}

fn allocated_bytes(metadata: &std::fs::Metadata) -> u64 {
    metadata.len().min(metadata.blocks().saturating_mul(512))
}

#[derive(Debug)]
struct OpenFile {
    file: File,
}

impl DiskFile for OpenFile {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes)
    }

    fn read_exact_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.file.read_exact_at(out, offset)
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn allocated_bytes(&self) -> io::Result<u64> {
        Ok(allocated_bytes(&self.file.metadata()?))
    }

    fn sync(&mut self) -> io::Result<()> {
        self.file.sync_all()
    }
}

#[cfg(test)]
mod file_disk_test;
