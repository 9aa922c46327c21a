//! Views that show the *staying half* of a split as the module's data. This is the half that the source keeps. It is
//! built in a hidden range of the state, next to the usual range, which still has all of the old data.
//!
//! - While the half is built, the module writes rows into it. For these calls, all its keys come from the hidden range.
//! - After the switch, the half *settles*: it moves to the usual range step by step, in ascending order. Keys below the
//!   split's cursor have moved, and come from the usual range. The others still come from the hidden range.

use std::sync::Arc;

use super::Split;
use crate::context::MODULE_DATA;
use crate::idempotency::KeyFilters;
use crate::keys;
use crate::state::{Fault, Order, StateView, Value, Visit};

/// Returns a view in which the staying half is all data of the module.
pub(crate) fn staying_half(state: Arc<dyn StateView>) -> Arc<dyn StateView> {
    Arc::new(HalfView { state, boundary: keys::module_entry(&[]) })
}

/// Returns the state as the module sees it. That differs from `state` only while the staying half settles.
pub(crate) fn for_module(state: Arc<dyn StateView>, split: Option<&Split>) -> Arc<dyn StateView> {
    match split {
        Some(split) if split.is_switched() => {
            Arc::new(HalfView { state, boundary: keys::module_entry(&split.cursor) })
        }
        _ => state,
    }
}

#[derive(Debug)]
struct HalfView {
    state: Arc<dyn StateView>,
    /// From this state key on, the module's data comes from the hidden range.
    boundary: Vec<u8>,
}

/// A part of a scan that lies in one range of the state.
struct ScanPart<'a> {
    start: &'a [u8],
    end: Option<&'a [u8]>,
    is_hidden: bool,
}

/// The first key after the module's data.
const DATA_END: &[u8] = &[MODULE_DATA + 1];

/// Translates a state key of the module's data, or [`DATA_END`], to the hidden range.
fn to_hidden(key: &[u8]) -> Vec<u8> {
    match keys::module_key_of(key) {
        Some(module_key) => keys::staying(module_key),
        // `DATA_END` becomes the end of the hidden range.
        None => keys::staying_half().1,
    }
}

/// Returns the lower of two ends of a range. An `end` of `None` is unbounded.
fn lower_end<'a>(end: Option<&'a [u8]>, bound: &'a [u8]) -> &'a [u8] {
    end.map_or(bound, |end| end.min(bound))
}

impl HalfView {
    fn scan_part(
        &self,
        part: &ScanPart<'_>,
        order: Order,
        visit: &mut dyn FnMut(&[u8], &Value) -> Visit,
    ) -> Result<(), Fault> {
        if !part.is_hidden {
            return self.state.scan(part.start, part.end, order, visit);
        }
        let end = part.end.map(to_hidden);
        self.state.scan(&to_hidden(part.start), end.as_deref(), order, &mut |key, value| {
            // Replace the hidden range's prefix, which is one byte, by that of the module's data.
            visit(&keys::module_entry(&key[1..]), value)
        })
    }
}

impl StateView for HalfView {
    fn get(&self, key: &[u8]) -> Result<Option<Value>, Fault> {
        let is_hidden = self.boundary.as_slice() <= key && key < DATA_END;
        if is_hidden { self.state.get(&to_hidden(key)) } else { self.state.get(key) }
    }

    fn scan(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        order: Order,
        visit: &mut dyn FnMut(&[u8], &Value) -> Visit,
    ) -> Result<(), Fault> {
        let boundary = self.boundary.as_slice();
        // Cut the scan into three parts: the keys below the boundary, the module's data from the boundary on, and the
        // keys after the module's data. Only the second part is hidden.
        let mut parts = [
            ScanPart { start, end: Some(lower_end(end, boundary)), is_hidden: false },
            ScanPart {
                start: start.max(boundary),
                end: Some(lower_end(end, DATA_END)),
                is_hidden: true,
            },
            ScanPart { start: start.max(DATA_END), end, is_hidden: false },
        ];
        if order == Order::Descending {
            parts.reverse();
        }
        let mut last_answer = Visit::More;
        for part in &parts {
            let is_empty = part.end.is_some_and(|end| end <= part.start);
            if last_answer == Visit::More && !is_empty {
                self.scan_part(part, order, &mut |key, value| {
                    last_answer = visit(key, value);
                    last_answer
                })?;
            }
        }
        Ok(())
    }

    fn key_filters(&self) -> Option<&KeyFilters> {
        self.state.key_filters()
    }
}
