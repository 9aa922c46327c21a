//! Skips an operation at which the code of a stopped node panics: `quorate repair skip`.

use std::io;
use std::sync::Arc;

use quorate_core::apply::Skip;
use quorate_core::entry::{Entry, Operation};

use quorate_runtime::drive::Driver;
use quorate_storage::disk::Disk;
use quorate_storage::log::{self, EntryKind, ExpectedIdentity, LogStore};
use quorate_storage::skips::{Skipped, Skips};
use quorate_storage::state::{self, StateStore};

/// An operation in the log of a stopped node, which the node does not skip yet.
#[derive(Debug)]
pub struct SkippableOperation {
    pub operation: Operation,
    /// BLAKE3 hash of the entry. It must be the same on all nodes.
    pub entry_hash: [u8; 32],
    disk: Arc<dyn Disk>,
    skips: Skips,
    skipped: Skipped,
    log_begin: u64,
}

/// The reason why an operation cannot be skipped. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum SkipError {
    /// The state contains the effects of the entry.
    #[error("this node has applied entry {index} already")]
    Applied { index: u64 },
    #[error("the log of this node has no entry {index}")]
    NoEntry { index: u64 },
    #[error("entry {index} has {operations} operations, counted from 0")]
    NoOperation { index: u64, operations: usize },
    #[error(transparent)]
    Log(#[from] log::Error),
    #[error(transparent)]
    State(#[from] state::OpenError),
    /// The log cannot be read, or the list of skips cannot be read or written.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl SkippableOperation {
    /// Reads the operation at `skip.position` of the entry `index` from the files on `disk`. The
    /// node must be stopped.
    ///
    /// # Errors
    /// See [`SkipError`].
    pub async fn find(
        disk: Arc<dyn Disk>,
        driver: &Driver,
        index: u64,
        skip: Skip,
    ) -> Result<Self, SkipError> {
        let skips = Skips::open(&*disk)?;
        let expected = ExpectedIdentity::Existing;
        let log = LogStore::open(driver, &*disk, &expected, log::Config::default(), None)?;
        let durability = Arc::new(log.clone());
        let state = StateStore::open(
            Arc::clone(&disk),
            driver.clone(),
            durability,
            log.identity(),
            state::Options::default(),
        )?;
        let applied = state.applied();
        state.close().await;
        let entries = log.read(index..index.saturating_add(1)).await;
        let log_begin = log.bounds().first;
        // Nothing was written to the log.
        let _ = log.close().await;
        if applied.is_some_and(|applied| applied.index >= index) {
            return Err(SkipError::Applied { index });
        }
        let entries = entries?;
        let entry = entries.first().ok_or(SkipError::NoEntry { index })?;
        if entry.kind != EntryKind::Normal {
            return Err(SkipError::NoOperation { index, operations: 0 });
        }
        let entry_hash = *blake3::hash(&entry.content).as_bytes();
        let mut operations = decode(&entry.content)?;
        let position = skip.position as usize;
        if position >= operations.len() {
            return Err(SkipError::NoOperation { index, operations: operations.len() });
        }
        Ok(Self {
            operation: operations.swap_remove(position),
            entry_hash,
            disk,
            skips,
            skipped: Skipped { index, entry: entry_hash, skip },
            log_begin,
        })
    }

    /// Makes the node skip the operation from its next start on. Returns once this is durable.
    ///
    /// # Errors
    /// [`SkipError::Io`].
    pub fn skip(mut self) -> Result<(), SkipError> {
        Ok(self.skips.add(&*self.disk, self.skipped, self.log_begin)?)
    }
}

fn decode(entry: &[u8]) -> io::Result<Vec<Operation>> {
    let entry = Entry::decode(entry);
    let entry = entry.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    Ok(entry.operations)
}
