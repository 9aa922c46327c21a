//! Views in which a scan shows only some keys, while a lookup finds any key. And a view with writes of its own.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use quorate_core::memory::InMemoryState;
use quorate_core::overlay::{Overlay, get_through, scan_through};
use quorate_core::state::{Fault, Order, StateView, Value, Visit};

/// Shows entries that have been read already.
#[derive(Debug)]
pub(crate) struct BatchView {
    pub(crate) whole: Arc<dyn StateView>,
    pub(crate) batch: InMemoryState,
}

impl StateView for BatchView {
    fn get(&self, key: &[u8]) -> Result<Option<Value>, Fault> {
        match self.batch.get(key)? {
            Some(value) => Ok(Some(value)),
            None => self.whole.get(key),
        }
    }

    fn scan(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        order: Order,
        visit: &mut dyn FnMut(&[u8], &Value) -> Visit,
    ) -> Result<(), Fault> {
        self.batch.scan(start, end, order, visit)
    }
}

/// Shows the keys in which two states differ.
#[derive(Debug)]
pub(crate) struct ChangedView {
    pub(crate) whole: Arc<dyn StateView>,
    pub(crate) keys: Arc<BTreeSet<Vec<u8>>>,
}

impl StateView for ChangedView {
    fn get(&self, key: &[u8]) -> Result<Option<Value>, Fault> {
        self.whole.get(key)
    }

    fn scan(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        order: Order,
        visit: &mut dyn FnMut(&[u8], &Value) -> Visit,
    ) -> Result<(), Fault> {
        // `BTreeSet::range` panics if the range is reversed.
        if end.is_some_and(|end| end <= start) {
            return Ok(());
        }
        let end = end.map_or(Bound::Unbounded, Bound::Excluded);
        let mut keys = self.keys.range::<[u8], _>((Bound::Included(start), end));
        loop {
            let next = match order {
                Order::Ascending => keys.next(),
                Order::Descending => keys.next_back(),
            };
            let Some(key) = next else { return Ok(()) };
            // The change may have been a deletion.
            let Some(value) = self.whole.get(key)? else { continue };
            if visit(key, &value) == Visit::Stop {
                return Ok(());
            }
        }
    }
}

/// Shows `base` after some writes.
#[derive(Debug, Clone)]
pub struct WrittenView {
    pub base: Arc<dyn StateView>,
    pub writes: Overlay,
}

impl StateView for WrittenView {
    fn get(&self, key: &[u8]) -> Result<Option<Value>, Fault> {
        get_through(&[&self.writes], &*self.base, key)
    }

    fn scan(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        order: Order,
        visit: &mut dyn FnMut(&[u8], &Value) -> Visit,
    ) -> Result<(), Fault> {
        scan_through(&[&self.writes], &*self.base, start, end, order, visit).map(drop)
    }
}
