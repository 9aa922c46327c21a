//! The data directory of a node, as a trait, so that a simulation can lose power.

use std::fmt;
use std::io;

use redb::StorageBackend;

use crate::lost_file::OpenDatabases;

/// A directory of files, without subdirectories. A node uses `FileDisk`, and tests use
/// `MemoryDisk`.
///
/// All calls block.
pub trait Disk: fmt::Debug + Send + Sync {
    /// Opens a database file, or creates it, and locks it against other processes.
    ///
    /// # Errors
    /// `WouldBlock` if another process has the file open, or any I/O error.
    fn open_database(&self, name: &str) -> io::Result<Box<dyn StorageBackend>>;

    /// Returns the record of the opened databases. It stays empty for a disk that no other program can change.
    fn open_databases(&self) -> OpenDatabases {
        OpenDatabases::default()
    }

    /// Creates the directory again, if another program has removed it.
    fn ensure_directory(&self) -> io::Result<()> {
        Ok(())
    }

    /// Creates an empty file for writing. Replaces an existing file.
    fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>>;

    /// Opens an existing file for reading.
    ///
    /// # Errors
    /// `NotFound`, or any I/O error.
    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>>;

    fn exists(&self, name: &str) -> io::Result<bool>;

    /// Like [`DiskFile::allocated_bytes`]. A real disk needs no file descriptor for this.
    fn allocated_bytes(&self, name: &str) -> io::Result<u64> {
        self.open(name)?.allocated_bytes()
    }

    /// Returns the names of all files in order.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Renames a file atomically, and syncs the directory. Replaces an existing file `to`.
    ///
    /// # Errors
    /// Any I/O error. The directory is then in the old or the new state.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file. Succeeds if the file does not exist.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Creates a file that takes up `bytes` on the disk, with any content, and syncs it.
    ///
    /// # Errors
    /// Any I/O error. Part of the file may then exist.
    fn allocate(&self, name: &str, bytes: u64) -> io::Result<()> {
        static PIECE: [u8; 64 << 10] = [0; 64 << 10];
        let mut file = self.create(name)?;
        let mut left = bytes;
        while left > 0 {
            let length = left.min(PIECE.len() as u64);
            file.append(&PIECE[..length as usize])?;
            left -= length;
        }
        file.sync()
    }

    /// Makes later processes read a file from the disk, and not from memory. After a failed sync,
    /// Linux keeps the data in memory as if it was written.
    ///
    /// # Errors
    /// Any I/O error.
    fn drop_cache(&self, _name: &str) -> io::Result<()> {
        Ok(())
    }

    /// Returns the free disk space in bytes.
    fn free_bytes(&self) -> io::Result<u64>;
}

/// An open file. Writes append, and reads have an offset.
pub trait DiskFile: fmt::Debug + Send + Sync {
    /// Appends `bytes`.
    ///
    /// # Errors
    /// Any I/O error. Part of the bytes may then be written.
    fn append(&mut self, bytes: &[u8]) -> io::Result<()>;

    /// Fills `out` from `offset`.
    ///
    /// # Errors
    /// `UnexpectedEof` if the file ends before, or any I/O error.
    fn read_exact_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()>;

    /// Returns the length in bytes.
    fn length(&self) -> io::Result<u64>;

    /// Returns the bytes that the file takes up on the disk, but at most its length. redb grows a file by
    /// setting its length, which leaves a hole without any blocks.
    fn allocated_bytes(&self) -> io::Result<u64>;

    /// Returns when all appended bytes are durable.
    ///
    /// # Errors
    /// Any I/O error. Never repeat a failed sync.
    fn sync(&mut self) -> io::Result<()>;
}
