//! A writable copy of the state, for dry runs and checks.
//!
//! Nothing is really copied. A read looks through up to three layers: the recent writes in memory, earlier writes that
//! were moved to a temporary file, and the unchanged base.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;
use quorate_core::context::MODULE_DATA;
use quorate_core::key::Key;
use quorate_core::overlay::{Overlay, get_through, scan_through};
use quorate_core::state::{Fault, Order, StateView, Value, Visit};
use quorate_storage::disk::Disk;
use quorate_storage::scratch_file::ScratchFile;
use quorate_upgrade::TrialState;

/// Beyond this many bytes of keys and values, the writes in memory should move to the disk.
const MEMORY_BYTES_MAX: usize = 32 << 20;

/// The copy. It also counts what a module reads and writes. Clones share their writes and counters.
#[derive(Debug, Clone)]
pub struct ScratchState {
    pub(crate) base: Arc<dyn StateView>,
    writes: Arc<RwLock<ScratchWrites>>,
    /// Bytes of all keys and values written, including those that were overwritten since.
    bytes_written: Arc<AtomicU64>,
    /// Reads of the module's keys, by lookups and scans.
    keys_read: Arc<AtomicU64>,
}

#[derive(Debug, Default)]
struct ScratchWrites {
    recent: Overlay,
    recent_bytes: usize,
    /// The earlier writes.
    file: Option<ScratchFile>,
}

impl TrialState for ScratchState {
    fn view(&self) -> Arc<dyn StateView> {
        Arc::new(self.clone())
    }

    fn write(&self, writes: impl IntoIterator<Item = (impl Into<Key>, Option<Value>)>) {
        let mut stored = self.writes.write();
        let mut bytes = 0;
        for (key, value) in writes {
            let key: Key = key.into();
            bytes += key.len();
            match value {
                Some(value) => {
                    bytes += value.len();
                    stored.recent.put(key, value);
                }
                None => stored.recent.delete(key),
            }
        }
        stored.recent_bytes += bytes;
        self.bytes_written.fetch_add(bytes as u64, Ordering::Relaxed);
    }
}

impl ScratchState {
    pub fn new(base: Arc<dyn StateView>) -> Self {
        Self {
            base,
            writes: Arc::default(),
            bytes_written: Arc::default(),
            keys_read: Arc::default(),
        }
    }

    /// Returns true if the writes in memory should [move to the disk](ScratchState::move_to_disk).
    pub fn is_large(&self) -> bool {
        self.writes.read().recent_bytes > MEMORY_BYTES_MAX
    }

    /// Moves the writes in memory to the temporary file. Blocks. Only one copy at a time can have such a file,
    /// because its name in the data directory is fixed.
    pub fn move_to_disk(&self, disk: &Arc<dyn Disk>) -> Result<(), Fault> {
        let mut writes = self.writes.write();
        let file = match writes.file.take() {
            Some(file) => file,
            None => ScratchFile::create(Arc::clone(disk), Arc::clone(&self.base))?,
        };
        file.write(&writes.recent)?;
        *writes = ScratchWrites { file: Some(file), ..ScratchWrites::default() };
        Ok(())
    }

    /// Returns an upper bound for the memory that the writes take.
    pub(crate) fn bytes_written(&self) -> u64 {
        self.bytes_written.load(Ordering::Relaxed)
    }

    /// Returns the module's keys that have a write in memory, each with its newest value. `None` is a deletion.
    pub(crate) fn module_writes(&self) -> Vec<(Vec<u8>, Option<Value>)> {
        let writes = self.writes.read();
        let of_module = writes.recent.iter().filter(|(key, _)| key.first() == Some(&MODULE_DATA));
        of_module.map(|(key, value)| (key.to_vec(), value.cloned())).collect()
    }

    /// Returns true if this copy has written or deleted `key`. If the temporary file cannot be read, returns true as
    /// well. The error is not lost: the next read of the key reports it.
    pub(crate) fn is_written(&self, key: &[u8]) -> bool {
        let writes = self.writes.read();
        let is_in_file = |file: &ScratchFile| !matches!(file.written(key), Ok(None));
        writes.recent.get(key).is_some() || writes.file.as_ref().is_some_and(is_in_file)
    }

    /// Returns the layers below the writes in memory.
    fn below<'a>(&'a self, writes: &'a ScratchWrites) -> &'a dyn StateView {
        match &writes.file {
            Some(file) => file,
            None => &*self.base,
        }
    }

    pub fn keys_read(&self) -> u64 {
        self.keys_read.load(Ordering::Relaxed)
    }

    fn count_read(&self, key: &[u8]) {
        if key.first() == Some(&MODULE_DATA) {
            self.keys_read.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl StateView for ScratchState {
    fn get(&self, key: &[u8]) -> Result<Option<Value>, Fault> {
        self.count_read(key);
        let writes = self.writes.read();
        get_through(&[&writes.recent], self.below(&writes), key)
    }

    fn scan(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        order: Order,
        visit: &mut dyn FnMut(&[u8], &Value) -> Visit,
    ) -> Result<(), Fault> {
        let writes = self.writes.read();
        let mut counted = |key: &[u8], value: &Value| {
            self.count_read(key);
            visit(key, value)
        };
        scan_through(&[&writes.recent], self.below(&writes), start, end, order, &mut counted)
            .map(drop)
    }
}
