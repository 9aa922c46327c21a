//! A view of the state that notes which collections a module reads.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_core::keys;
use quorate_core::state::{Fault, Order, StateView, Value, Visit};
use quorate_layout::key::collection_in;
use quorate_layout::names::RESERVED_PREFIX;

#[derive(Debug)]
pub(crate) struct WatchedState {
    base: Arc<dyn StateView>,
    notes_only_scans: bool,
    read: Mutex<BTreeSet<String>>,
}

impl WatchedState {
    pub(crate) fn for_all_reads(base: Arc<dyn StateView>) -> Arc<Self> {
        Arc::new(Self { base, notes_only_scans: false, read: Mutex::default() })
    }

    pub(crate) fn for_scans(base: Arc<dyn StateView>) -> Arc<Self> {
        Arc::new(Self { base, notes_only_scans: true, read: Mutex::default() })
    }

    /// Returns the names of the collections that were read, and forgets them.
    pub(crate) fn take_read(&self) -> BTreeSet<String> {
        std::mem::take(&mut *self.read())
    }

    fn read(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.read.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl StateView for WatchedState {
    fn get(&self, key: &[u8]) -> Result<Option<Value>, Fault> {
        if !self.notes_only_scans {
            self.read().insert(name_of(key));
        }
        self.base.get(key)
    }

    fn scan(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        order: Order,
        visit: &mut dyn FnMut(&[u8], &Value) -> Visit,
    ) -> Result<(), Fault> {
        self.read().insert(name_of(start));
        self.base.scan(start, end, order, visit)
    }
}

/// Returns the name of the collection to which a key of the state belongs. The host's own keys get a reserved name.
pub(crate) fn name_of(state_key: &[u8]) -> String {
    let key = keys::module_key_of(state_key).unwrap_or(RESERVED_PREFIX.as_bytes());
    String::from_utf8_lossy(collection_in(key)).into_owned()
}
