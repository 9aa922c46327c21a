//! Clears the *leftovers* of an index with *totals*, which count and sum its entries. The leftovers are the entries and
//! totals that an earlier version of the module has stored under its name. For example, version 1 has totals, version 2
//! has none, and version 3 has them again. Version 2 changes the entries without updating the old totals. So version 3
//! cannot trust them: it deletes the entries and the totals, and fills the index from nothing.
//!
//! Clearing takes many steps. Meanwhile a *marker* is stored, whose value is the next key to delete. The key of the
//! marker is the prefix of the index's totals. While it exists, writing a row does not update a *staged* index
//! with totals, which is one that is filled in the background.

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
    // If the index neither has nor had totals, its old entries can stay. The usual repair fixes them.
    let has_old_entries = index.totals_kind().is_some() && has_keys(cx.store(), &name.prefix())?;
    if has_old_totals || has_old_entries {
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
    visit_prefix(cx, &totals, from, budget, |cx, stored, _, _| cx.store_mut().delete(stored))
}

/// Fails if a value under the name of an index belongs to another collection of the same name.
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
