//! A writable copy of the state in memory, for dry runs.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;
use quorate_core::context::MODULE_DATA;
use quorate_core::overlay::{Overlay, get_through, scan_through};
use quorate_core::state::{Fault, Order, StateView, Value, Visit};
use quorate_trial::TrialState;

/// Writes stay in memory, on top of a state that does not change. Counts what a module reads and
/// writes. A clone is the same state.
#[derive(Debug, Clone)]
pub(super) struct ScratchState {
    pub(super) base: Arc<dyn StateView>,
    writes: Arc<RwLock<Overlay>>,
    /// Bytes of all keys and values written, including those that were overwritten since.
    bytes_written: Arc<AtomicU64>,
    /// Reads of the module's keys, by lookups and scans.
    keys_read: Arc<AtomicU64>,
}

impl TrialState for ScratchState {
    fn view(&self) -> Arc<dyn StateView> {
        Arc::new(self.clone())
    }

    fn write(&self, writes: impl IntoIterator<Item = (Vec<u8>, Option<Value>)>) {
        let mut overlay = self.writes.write();
        let mut bytes = 0;
        for (key, value) in writes {
            bytes += key.len() + value.as_ref().map_or(0, |value| value.len());
            match value {
                Some(value) => overlay.put(key, value),
                None => overlay.delete(key),
            }
        }
        self.bytes_written.fetch_add(bytes as u64, Ordering::Relaxed);
    }
}

impl ScratchState {
    pub(super) fn new(base: Arc<dyn StateView>) -> Self {
        let (writes, bytes_written, keys_read) = Default::default();
        Self { base, writes, bytes_written, keys_read }
    }

    /// Returns an upper bound for the memory that the writes take.
    pub(super) fn bytes_written(&self) -> u64 {
        self.bytes_written.load(Ordering::Relaxed)
    }

    /// Returns the newest write to each of the module's keys. `None` is a deletion.
    pub(super) fn module_writes(&self) -> Vec<(Vec<u8>, Option<Value>)> {
        let writes = self.writes.read();
        let writes = writes.iter().filter(|(key, _)| key.first() == Some(&MODULE_DATA));
        writes.map(|(key, value)| (key.to_vec(), value.cloned())).collect()
    }

    /// Returns the keys of all writes, including those to timers.
    pub(super) fn written_keys(&self) -> BTreeSet<Vec<u8>> {
        self.writes.read().iter().map(|(key, _)| key.to_vec()).collect()
    }

    pub(super) fn keys_read(&self) -> u64 {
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
        get_through(&[&*self.writes.read()], &*self.base, key)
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
        scan_through(&[&*writes], &*self.base, start, end, order, &mut counted).map(drop)
    }
}
