//! Clears an index, so that it can be filled again, or because the module no longer has it.
//!
//! An index has three ranges of stored keys, which are deleted in this order: its entries, its notes about duplicates
//! (`duplicates.rs`), and its totals (`totals.rs`). This takes many steps, so a *marker* stores the next key to delete.
//! The marker's own key is the prefix of the totals, with nothing appended.
//!
//! A *staged* index is cleared and filled in the background, while commands run. If it has totals, commands do not
//! update it for as long as the marker exists.

use crate::context::Context;
use crate::error::{Error, Result};
use crate::host::{KeyRange, Order, Parts};
use crate::module::Module;
use crate::store::Store;
use crate::store::cursor::past;
use crate::store::migration::budget::visit_prefix;
use crate::store::table::duplicates::prefix_of_notes;
use crate::store::table::totals::{TOTALS, is_value_of_entry};

pub(in crate::store) fn prefix_of(name: &str) -> Vec<u8> {
    [name.as_bytes(), &[0]].concat()
}

pub(super) fn marker_of(index: &str) -> Vec<u8> {
    TOTALS.key(index)
}

fn ranges_of(index: &str) -> [Vec<u8>; 3] {
    [prefix_of(index), prefix_of_notes(index), marker_of(index)]
}

/// Stores the marker, unless the index has no keys.
pub(super) fn begin_clearing<M: Module>(cx: &mut Context<'_, M>, index: &str) -> Result<()> {
    match ranges_of(index).iter().find_map(|prefix| first_key(cx.store(), prefix, prefix)) {
        Some(first) => cx.store_mut().put(&marker_of(index), &first),
        None => Ok(()),
    }
}

pub(in crate::store) fn is_clearing(store: Store<'_>, index: &str) -> bool {
    matches!(store.get(&marker_of(index)), Ok(Some(_)))
}

/// Deletes keys until the budget is spent. Returns true if none are left.
pub(super) fn continue_clearing<M: Module>(cx: &mut Context<'_, M>, index: &str) -> Result<bool> {
    let marker = marker_of(index);
    let Some(from) = cx.store().get(&marker)? else { return Ok(true) };
    let next = delete_with_totals(cx, index, &from, is_value_of_entry)?;
    match &next {
        Some(next) => cx.store_mut().put(&marker, next)?,
        None => cx.store_mut().delete(&marker)?,
    }
    Ok(next.is_none())
}

/// Deletes the entries of a collection or index, and then its notes and totals, from the stored key `from` on. Returns
/// the key at which to continue, if the budget ends first. Fails at an entry whose value `may_delete` refuses.
pub(in crate::store) fn delete_with_totals<M: Module>(
    cx: &mut Context<'_, M>,
    name: &str,
    from: &[u8],
    may_delete: fn(&[u8]) -> bool,
) -> Result<Option<Vec<u8>>> {
    let ranges = ranges_of(name);
    let current = ranges.iter().position(|prefix| from.starts_with(prefix)).unwrap_or(0);
    for (at, prefix) in ranges.iter().enumerate().skip(current) {
        let next = visit_prefix(cx, prefix, from, |cx, stored, value| {
            let is_entry = at == 0;
            if is_entry && !may_delete(value) {
                let message = format!(
                    "the index {name} has the name of another collection: rename the index"
                );
                return Err(Error::reserved(Error::MALFORMED_STATE, message));
            }
            cx.store_mut().delete(stored)
        })?;
        if next.is_some() {
            return Ok(next);
        }
    }
    Ok(None)
}

/// Returns the first stored key with this prefix, from `start` on.
pub(in crate::store) fn first_key(
    store: Store<'_>,
    prefix: &[u8],
    start: &[u8],
) -> Option<Vec<u8>> {
    let range = KeyRange { start, end: &past(prefix.to_vec()) };
    // A scan returns its first entry even if that exceeds `max_bytes`.
    let max_bytes = 0;
    store.host().scan(range, Order::Ascending, Parts::Keys, 1, max_bytes).pop().map(|(key, _)| key)
}
