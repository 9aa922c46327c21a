//! Code that `raft.redb` and `state.redb` share.
//!
//! redb trusts its file, and may panic if the file is damaged. So all calls into redb go through
//! [`catch_panic`], and all values carry a [`checksum`].

use std::any::Any;
use std::fmt;
use std::io;
use std::ops::{Bound, Deref, DerefMut};
use std::panic::{AssertUnwindSafe, catch_unwind};

use parking_lot::Mutex;
use redb::{BackendError, CompactionMode, DatabaseError, StorageBackend};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::disk::Disk;

/// After a crash, redb repairs the file, and reports its progress to a callback. It reports exactly this value only
/// before it drops the last commit.
const PROGRESS_AT_DROPPED_COMMIT: f64 = 0.3;

/// Opens a database, or creates it if `backend` is empty. `check_integrity` reads the whole file.
pub(super) fn open(
    name: &str,
    backend: Box<dyn StorageBackend>,
    cache_bytes: usize,
    check_integrity: bool,
) -> Result<Guarded<redb::Database>, DatabaseError> {
    let name = name.to_owned();
    let database = redb::Builder::new()
        .set_repair_callback(move |repair| {
            if repair.progress() == PROGRESS_AT_DROPPED_COMMIT {
                tracing::warn!(
                    "the last commit of {name} is incomplete or damaged, and is dropped"
                );
            }
        })
        .set_cache_size(cache_bytes)
        .set_check_integrity_on_open(check_integrity)
        .create_with_backend(OwnFile { backend, header: Mutex::default() })?;
    Ok(Guarded(Some(database)))
}

/// Gives the unused pages of a database back to the file system. An interruption loses nothing. Blocks.
///
/// # Errors
/// If the file is missing or damaged, or the disk fails.
pub fn compact(disk: &dyn Disk, name: &str) -> io::Result<()> {
    const CACHE_BYTES: usize = 32 << 20;
    // Fail if the file is missing. `open_database` would create the file.
    disk.open(name)?;
    let backend = disk.open_database(name)?;
    let compacted = catch_panic(|| -> Result<(), redb::Error> {
        // The check comes first, because a damaged page that is moved gets a correct checksum.
        let check_integrity = true;
        let mut database = open(name, backend, CACHE_BYTES, check_integrity)?;
        // The first pass moves pages, which frees the space that the second pass needs to pack them.
        database.compact(CompactionMode::Balanced)?;
        database.compact(CompactionMode::Maximum)?;
        Ok(())
    });
    let failed = |cause: &dyn fmt::Display| io::Error::other(format!("{name}: {cause}"));
    compacted.map_err(|panic| failed(&panic))?.map_err(|error| failed(&error))
}

/// Checksum of a value under its key. A value that moved to another key does not match.
pub(super) fn checksum(key: &[u8], value: &[u8]) -> u64 {
    xxh3_64_with_seed(value, xxh3_64(key))
}

/// Returns true if the file's content is wrong, and false if the disk failed.
pub(super) fn is_damage(error: &redb::Error) -> bool {
    match error {
        redb::Error::Corrupted(_) => true,
        // redb reports a foreign or truncated file this way.
        redb::Error::Io(error) => {
            matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof)
        }
        _ => false,
    }
}

/// redb has panicked, which it does on some damaged files.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(super) struct DatabasePanic {
    pub(super) message: String,
}

/// Runs `work`, and returns a panic as an error. The database must not be used after
/// a panic, because redb's memory may be inconsistent.
pub(super) fn catch_panic<T>(work: impl FnOnce() -> T) -> Result<T, DatabasePanic> {
    catch_unwind(AssertUnwindSafe(work))
        .map_err(|panic| DatabasePanic { message: panic_text(&*panic).to_owned() })
}

fn panic_text(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    text.or_else(|| panic.downcast_ref::<String>().map(String::as_str))
        .unwrap_or("the database panicked")
}

/// A value of redb that may panic when it is dropped. Such a panic is ignored, because everything
/// committed is durable by then.
pub(super) struct Guarded<T>(Option<T>);

impl<T> Guarded<T> {
    pub(super) fn new(inner: T) -> Self {
        Self(Some(inner))
    }
}

impl<T> Deref for Guarded<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_ref().expect("only drop takes the value")
    }
}

impl<T> DerefMut for Guarded<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.0.as_mut().expect("only drop takes the value")
    }
}

impl<T> Drop for Guarded<T> {
    fn drop(&mut self) {
        let inner = self.0.take();
        drop(catch_panic(|| drop(inner)));
    }
}

impl<T> fmt::Debug for Guarded<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Guarded")
    }
}

/// A file that only this process may write. Each commit of redb rewrites the header at offset 0. If that header has
/// changed since the last commit, for example because `cp` has put an old copy back, the commit fails.
#[derive(Debug)]
struct OwnFile {
    backend: Box<dyn StorageBackend>,
    /// The bytes that this process has last written at offset 0.
    header: Mutex<Vec<u8>>,
}

impl OwnFile {
    fn write_header(&self, bytes: &[u8]) -> Result<(), BackendError> {
        let mut header = self.header.lock();
        let mut found = vec![0; header.len()];
        self.backend.read(0, &mut found)?;
        if found != *header {
            let text = "the disk or another program has overwritten the open file";
            return Err(io::Error::new(io::ErrorKind::InvalidData, text).into());
        }
        self.backend.write(0, bytes)?;
        bytes.clone_into(&mut header);
        Ok(())
    }
}

impl StorageBackend for OwnFile {
    fn len(&self) -> Result<u64, BackendError> {
        self.backend.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.backend.read(offset, out)
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        self.backend.set_len(length)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.backend.sync_data()
    }

    fn write(&self, offset: u64, bytes: &[u8]) -> Result<(), BackendError> {
        if offset == 0 { self.write_header(bytes) } else { self.backend.write(offset, bytes) }
    }

    fn close(&self) -> Result<(), BackendError> {
        self.backend.close()
    }

    fn try_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.backend.try_lock_range(start, end)
    }

    fn try_lock_shared_range(
        &self,
        start: Bound<u64>,
        end: Bound<u64>,
    ) -> Result<bool, BackendError> {
        self.backend.try_lock_shared_range(start, end)
    }

    fn lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.backend.lock_range(start, end)
    }

    fn lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.backend.lock_shared_range(start, end)
    }

    fn unlock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.backend.unlock_range(start, end)
    }

    fn query_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.backend.query_lock_range(start, end)
    }
}
