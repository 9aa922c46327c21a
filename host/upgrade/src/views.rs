//! Views in which a scan shows only some keys, while a lookup finds any key. A view that is made of two others, and a
//! view with writes of its own.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use quorate_core::memory::InMemoryState;
use quorate_core::overlay::{Overlay, get_through, scan_through};
use quorate_core::state::{Fault, KeyRange, Order, StateView, Value, Visit};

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

/// Shows one state inside some ranges of keys, and another state outside them.
#[derive(Debug)]
pub struct SplicedView {
    /// In order, and without overlaps.
    pub ranges: Vec<KeyRange>,
    pub inside: Arc<dyn StateView>,
    pub outside: Arc<dyn StateView>,
}

/// The part of a scan that one of the states of a [`SplicedView`] answers.
struct Piece<'a> {
    state: &'a dyn StateView,
    start: &'a [u8],
    end: Option<&'a [u8]>,
}

impl SplicedView {
    pub fn is_inside(&self, key: &[u8]) -> bool {
        let next = self.ranges.partition_point(|(_, end)| end.as_slice() <= key);
        self.ranges.get(next).is_some_and(|(start, _)| start.as_slice() <= key)
    }

    /// Divides `[start, end)` at the borders of the ranges.
    fn pieces<'a>(&'a self, mut start: &'a [u8], end: Option<&'a [u8]>) -> Vec<Piece<'a>> {
        let borders = self.ranges.iter().flat_map(|(first, after_last)| {
            [(&*self.outside, first.as_slice()), (&*self.inside, after_last.as_slice())]
        });
        let mut pieces = Vec::new();
        for (state, border) in borders {
            let border = end.map_or(border, |end| border.min(end));
            if start < border {
                pieces.push(Piece { state, start, end: Some(border) });
                start = border;
            }
        }
        if end.is_none_or(|end| start < end) {
            pieces.push(Piece { state: &*self.outside, start, end });
        }
        pieces
    }
}

impl StateView for SplicedView {
    fn get(&self, key: &[u8]) -> Result<Option<Value>, Fault> {
        if self.is_inside(key) { self.inside.get(key) } else { self.outside.get(key) }
    }

    fn scan(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        order: Order,
        visit: &mut dyn FnMut(&[u8], &Value) -> Visit,
    ) -> Result<(), Fault> {
        let mut pieces = self.pieces(start, end);
        if order == Order::Descending {
            pieces.reverse();
        }
        for Piece { state, start, end } in pieces {
            let mut has_stopped = false;
            state.scan(start, end, order, &mut |key, value| {
                has_stopped = visit(key, value) == Visit::Stop;
                if has_stopped { Visit::Stop } else { Visit::More }
            })?;
            if has_stopped {
                break;
            }
        }
        Ok(())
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
