//! The first step of the check: compares the collections that the two modules describe, with their kinds, keys and
//! types. A difference counts only if the collection has data that it affects. No value is decoded here.
//!
//! A [`Pair`] has the old (active) and the new module, and the states `before` and `after` a trial activation of the
//! new one. The *entries* of a collection are all its keys in the state, and its *rows* are those with the module's
//! own data. A *derived* collection, such as an index, can be rebuilt from other data.
//!
//! The pair's field `upgrade` has the two states. Its function `is_written` tells if the activation has written a key.

use quorate_core::state::{Fault, StateView};

use crate::change::{Cause, Finding};
use crate::description::{Collection, Namespace};
use crate::entries::{self, Entry};
use crate::pair::Pair;
use crate::types;

/// Finds the collections and kinds of timers that have data, and that the new module lacks.
pub(crate) fn find_removed(pair: &Pair<'_>) -> Result<Vec<Finding>, Fault> {
    let may_leave_collections = may_leave_collections_behind(pair)?;
    let mut found = Vec::new();
    for old in &pair.old.description.collections {
        let is_kept = pair.new.description.find(&old.name, old.namespace()).is_some();
        let may_be_left = may_leave_collections && !old.is_timers();
        if is_kept || old.is_derived() || may_be_left {
            continue;
        }
        if has_entries(pair.upgrade.after, old)? {
            let cause =
                if old.is_timers() { Cause::RemovedTimers } else { Cause::RemovedCollection };
            found.push(cause.at(&old.name));
        }
    }
    Ok(found)
}

/// Returns true if the new module may lack collections that have data. Only a rollback may do that.
///
/// Say that version 2 has added the collection `tags`, and the operator goes back to version 1. The data of `tags`
/// stays for the next deployment, so nothing is lost.
///
/// But version 2 may also have renamed `labels` to `tags`. Version 1 would then miss its data. The sign of this is a
/// collection that only version 1 has, and that is empty. In that case, the result is false.
fn may_leave_collections_behind(pair: &Pair<'_>) -> Result<bool, Fault> {
    let mut may_leave = pair.is_rollback;
    for new in &pair.new.description.collections {
        let is_shared = pair.old.description.find(&new.name, Namespace::Data).is_some();
        if new.is_timers() || new.is_derived() || is_shared {
            continue;
        }
        if !has_entries(pair.upgrade.after, new)? {
            may_leave = false;
        }
    }
    Ok(may_leave)
}

/// Returns the old module's collection that had the data of `new`. This is the one with the same name, unless
/// a migration has renamed a collection by moving its entries unchanged.
pub(crate) fn source_of<'a>(
    pair: &Pair<'a>,
    new: &Collection,
) -> Result<Option<&'a Collection>, Fault> {
    let before = pair.upgrade.before;
    let after = pair.upgrade.after;
    let namesake = pair.old.description.find(&new.name, new.namespace());
    let row = first_row(after, new)?;
    let may_be_renamed = pair.are_both_described() && !new.is_derived() && row.is_some();
    if !may_be_renamed || has_entries(before, new)? {
        return Ok(namesake);
    }
    // A renamed collection had the same first row before the migration, and has no row after it.
    let mut sources = Vec::new();
    for old in pair.old.description.collections.iter().filter(|old| old.kind == new.kind) {
        if first_row(before, old)? == row && first_row(after, old)?.is_none() {
            sources.push(old);
        }
    }
    Ok(if let [only] = sources[..] { Some(only) } else { namesake })
}

/// Compares the kind, key and type of a collection with those of its [source](source_of). Entries that a migration has
/// converted do not count, because they have the new types.
pub(crate) fn compare(
    pair: &Pair<'_>,
    old: Option<&Collection>,
    new: &Collection,
) -> Result<Vec<Finding>, Fault> {
    // If a module cannot describe its types, its collections were guessed from the stored data (`undescribed.rs`).
    // They then have no types to compare.
    if !pair.are_both_described() {
        return Ok(Vec::new());
    }
    let Some(old) = old else { return find_leftover(pair, new) };
    if !has_entries(pair.upgrade.before, old)? {
        return Ok(Vec::new());
    }
    if old.name != new.name {
        return compare_renamed(pair, old, new);
    }
    if old.kind != new.kind {
        // If the collection becomes an index, filling that index has already deleted the old entries. They are lost,
        // although none is left to find.
        if new.is_index() || has_unconverted_entry(pair, &new.prefix())? {
            let cause = Cause::Kind { old: old.kind.clone(), new: new.kind.clone() };
            return Ok(vec![cause.at(&new.name)]);
        }
        return Ok(Vec::new());
    }
    // A derived collection can be rebuilt, so its types may change.
    if new.is_derived() {
        return Ok(Vec::new());
    }
    compare_rows_in_use(pair, old, new)
}

/// Finds data that an earlier module has left under the name of a collection that the new module adds.
fn find_leftover(pair: &Pair<'_>, new: &Collection) -> Result<Vec<Finding>, Fault> {
    let should_be_empty = !pair.is_rollback && !new.is_derived() && !new.is_timers();
    if should_be_empty && has_unconverted_entry(pair, &new.prefix())? {
        return Ok(vec![Cause::Leftover.at(&new.name)]);
    }
    Ok(Vec::new())
}

/// The migration has moved all entries unchanged, so both their keys and their values have the old types.
fn compare_renamed(
    pair: &Pair<'_>,
    old: &Collection,
    new: &Collection,
) -> Result<Vec<Finding>, Fault> {
    let (key, _) = first_row(pair.upgrade.after, new)?.unwrap_or_default();
    let mut found = compare_key_types(pair, old, new, &key)?;
    found.extend(compare_value_types(old, new));
    Ok(found)
}

/// Compares the types of keys and values, each only if a row still has the old type.
fn compare_rows_in_use(
    pair: &Pair<'_>,
    old: &Collection,
    new: &Collection,
) -> Result<Vec<Finding>, Fault> {
    let upgrade = pair.upgrade;
    let prefix = new.rows_prefix();
    let mut found = Vec::new();
    // A key has the old type unless the migration has created it. A migration may rewrite a value under its old key.
    let is_old_key =
        |key: &[u8]| !(upgrade.is_written)(key) || matches!(upgrade.before.get(key), Ok(Some(_)));
    if let Some((key, _)) = entries::find(upgrade.after, &prefix, is_old_key)? {
        found.extend(compare_key_types(pair, old, new, new.row_key(&key))?);
    }
    if has_unconverted_entry(pair, &prefix)? {
        found.extend(compare_value_types(old, new));
        // A row upgrade converts the rows from before its version. If the old module already has that state version
        // (the number of its data's layout) or a later one, its rows are not that old, but would be converted anyway.
        if let Some(row_upgrade) = new.upgrade_for(old)
            && row_upgrade.version <= pair.old_state_version
        {
            found.push(Cause::LateUpgrade(row_upgrade.version).at(&new.name));
        }
    }
    Ok(found)
}

/// Lets both modules decode the key of one row, and compares the types that they report.
fn compare_key_types(
    pair: &Pair<'_>,
    old: &Collection,
    new: &Collection,
    row_key: &[u8],
) -> Result<Vec<Finding>, Fault> {
    let Some(old_key) = pair.old.show_key(old, row_key)? else { return Ok(Vec::new()) };
    let new_types = match pair.new.show_key(new, row_key)? {
        Some(new_key) if new_key.types == old_key.types => return Ok(Vec::new()),
        Some(new_key) => new_key.types,
        None => "another type".to_owned(),
    };
    let cause = if new.is_timers() {
        Cause::TimerKey { old: old_key.types, new: new_types }
    } else {
        Cause::Key { old: old_key.types, new: new_types }
    };
    Ok(vec![Finding { row: Some(old_key.text), ..cause.at(&new.name) }])
}

/// `a.type_for(b)` is the type with which `a` reads the rows of `b`. For older rows, that is the input of an upgrade.
fn compare_value_types(old: &Collection, new: &Collection) -> Vec<Finding> {
    if old.codec != new.codec {
        let cause = Cause::Meaning { old: old.codec.clone(), new: new.codec.clone() };
        return vec![cause.at(&new.name)];
    }
    types::compare(&new.codec, old.type_for(new), new.type_for(old), &new.name)
}

fn has_entries(state: &dyn StateView, collection: &Collection) -> Result<bool, Fault> {
    Ok(entries::first(state, &collection.prefix())?.is_some())
}

/// Returns true if an entry with this prefix remains that the activation has not written.
fn has_unconverted_entry(pair: &Pair<'_>, prefix: &[u8]) -> Result<bool, Fault> {
    let upgrade = pair.upgrade;
    let entry = entries::find(upgrade.after, prefix, |key| !(upgrade.is_written)(key))?;
    Ok(entry.is_some())
}

/// Returns the first row of a collection. Its key lacks the collection's prefix.
fn first_row(state: &dyn StateView, collection: &Collection) -> Result<Option<Entry>, Fault> {
    let first = entries::first(state, &collection.rows_prefix())?;
    Ok(first.map(|(key, value)| (collection.row_key(&key).to_vec(), value)))
}
