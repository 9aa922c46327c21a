//! Views in which a scan shows only some keys, while a lookup finds any key. And a view with writes of its own.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use quorate_core::overlay::{Overlay, get_through, scan_through};
use quorate_core::state::{Fault, Order, StateView, Value, Visit};

use crate::entries::Entry;

/// Returns a view that shows only the entries of `batch`, without reading them again.
pub(crate) fn batch_view(whole: Arc<dyn StateView>, batch: &[Entry]) -> Arc<dyn StateView> {
    let mut writes = Overlay::default();
    batch.iter().for_each(|(key, value)| writes.put(key.as_slice(), Arc::clone(value)));
    Arc::new(WrittenView { base: Arc::new(ChangedView { whole, keys: Arc::default() }), writes })
}

/// Shows only these keys.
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

#[cfg(test)]
mod tests {
    use quorate_core::memory::InMemoryState;

    use super::*;
    use crate::DataChanges;

    #[test]
    fn changes_show_each_changed_key_once_in_any_scan() {
        let whole: Arc<dyn StateView> =
            Arc::new(InMemoryState((0..12).map(|key| (vec![key], [key].into())).collect()));
        let changes = DataChanges {
            earlier: Arc::new(InMemoryState::default()),
            keys: Arc::new([0, 3, 7, 11].map(|key| vec![key]).into()),
            filled: vec![(vec![2], vec![4]), (vec![4], vec![6]), (vec![9], vec![10])],
        };
        let view = changes.view_of(&whole);
        for start in 0..13 {
            for end in (0..13).map(Some).chain([None]) {
                let mut expected = vec![0, 2, 3, 4, 5, 7, 9, 11];
                expected.retain(|key| *key >= start && end.is_none_or(|end| *key < end));
                let end = end.as_ref().map(std::slice::from_ref);
                for order in [Order::Ascending, Order::Descending] {
                    let mut seen = Vec::new();
                    let mut visit = |key: &[u8], _: &Value| {
                        seen.push(key[0]);
                        if seen.len() == 5 { Visit::Stop } else { Visit::More }
                    };
                    view.scan(&[start], end, order, &mut visit).unwrap();
                    assert_eq!(seen, expected[..expected.len().min(5)], "{start} {end:?}");
                    expected.reverse();
                }
            }
        }
        assert_eq!(view.get(&[1]), whole.get(&[1]));
    }
}
