//! Empties an index whose *totals*, the count and sum of its entries, may be wrong, so that it can be filled again.
//!
//! For example, version 1 of a module has totals, version 2 has none, and version 3 has them again. Version 2 changes
//! the entries without updating the totals. So version 3 deletes these *leftovers*: first the entries, then the totals.
//!
//! An index has two ranges of stored keys: its entries under `name.prefix()`, and its totals under
//! `prefix_of_totals(name)`. Clearing them takes many steps, so a *marker* stores the next key to delete. The marker's
//! own key is `prefix_of_totals(name)`, with nothing appended.
//!
//! A *staged* index is cleared and filled in the background, while commands run. If it has totals, commands do not
//! update it for as long as the marker exists.

use crate::context::Context;
use crate::error::{Error, Result};
use crate::host::Order;
use crate::module::Module;
use crate::store::budget::{Budget, visit, visit_prefix};
use crate::store::cursor::past;
use crate::store::totals::{is_value_of_entry, prefix_of_totals};
use crate::store::{Name, Store, TableIndex};

/// Stores the marker if there are leftovers. Call this for an index that the previous version has not kept up to date.
pub(super) fn begin_clearing<M: Module, K, V>(
    cx: &mut Context<'_, M>,
    index: &dyn TableIndex<K, V>,
) -> Result<()> {
    let name = Name(index.name());
    let marker = prefix_of_totals(name);
    let has_old_totals = has_keys(cx.store(), &marker)?;
    // An index that keeps totals must be filled from nothing, so that they count every entry. If an index neither has
    // nor had totals, its old entries can stay: `Table::remove_if_stale` deletes the wrong ones later.
    let has_old_entries = index.totals_kind().is_some() && has_keys(cx.store(), &name.prefix())?;
    if has_old_totals || has_old_entries {
        // Clearing starts at the first entry.
        cx.store_mut().put(&marker, &name.prefix())?;
    }
    Ok(())
}

pub(super) fn is_clearing(store: Store<'_>, index: Name) -> Result<bool> {
    Ok(store.get(&prefix_of_totals(index))?.is_some())
}

/// Deletes leftovers until the budget, the limit on the work of this step, is spent. Returns true if none are left.
pub(super) fn continue_clearing<M: Module>(
    cx: &mut Context<'_, M>,
    index: Name,
    budget: &mut Budget,
) -> Result<bool> {
    let marker = prefix_of_totals(index);
    // Without a marker, there is nothing to clear.
    let Some(from) = cx.store().get(&marker)? else { return Ok(true) };
    let check_value = |value: &[u8]| check_value_of_entry(index, value);
    let next = delete_with_totals(cx, index, &from, budget, check_value)?;
    match &next {
        Some(next) => cx.store_mut().put(&marker, next)?,
        None => cx.store_mut().delete(&marker)?,
    }
    Ok(next.is_none())
}

/// Deletes the entries of a collection or index, and then its totals, from the stored key `from` on. Returns the key
/// at which to continue, if the budget ends first. `check_value` can refuse to delete an entry.
pub(super) fn delete_with_totals<M: Module>(
    cx: &mut Context<'_, M>,
    name: Name,
    from: &[u8],
    budget: &mut Budget,
    check_value: impl Fn(&[u8]) -> Result<()>,
) -> Result<Option<Vec<u8>>> {
    let totals = prefix_of_totals(name);
    let are_entries_deleted = from.starts_with(&totals);
    if !are_entries_deleted {
        let next = visit(cx, name, from, budget, |cx, stored, value, _| {
            check_value(value)?;
            cx.store_mut().delete(stored)
        })?;
        if next.is_some() {
            return Ok(next);
        }
    }
    // Delete the totals: from `from` on if it is one of their keys, and otherwise from the first. The marker is the
    // first key of this range, so it is deleted too. `continue_clearing` stores it again if work is left.
    visit_prefix(cx, &totals, from, budget, |cx, stored, _, _| cx.store_mut().delete(stored))
}

/// Fails if `value` cannot be that of an index entry. It then belongs to another collection with the index's name, and
/// must not be deleted.
pub(super) fn check_value_of_entry(index: Name, value: &[u8]) -> Result<()> {
    if is_value_of_entry(value) {
        return Ok(());
    }
    let name = index.0;
    let message = format!("the index {name} has the name of another collection: rename the index");
    Err(Error::reserved(Error::MALFORMED_STATE, message))
}

fn has_keys(store: Store<'_>, prefix: &[u8]) -> Result<bool> {
    // A scan returns its first entry even if that exceeds `max_bytes`.
    let max_bytes = 0;
    let found = store.scan(prefix, &past(prefix.to_vec()), Order::Ascending, 1, max_bytes)?;
    Ok(!found.is_empty())
}
