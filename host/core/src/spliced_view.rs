//! A view that is made of two others.

use std::sync::Arc;

use crate::state::{Fault, KeyRange, Order, StateView, Value, Visit};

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
