//! Compares the collections of an old (active) and a new module by their kinds, keys and types. This is the first step
//! of the check that a deployment loses no data. It decodes no values, and returns a [`Finding`] for each problem.
//!
//! Suppose that the new module stores the values of the map `prices` as strings instead of numbers. That is harmless if
//! its migration converts every price. So the two types are compared only if the trial has left some price unwritten.

use std::ptr;

use quorate_core::state::{Fault, StateView};

use crate::change::{Cause, Finding};
use crate::description::{Collection, Namespace};
use crate::entries::{self, Entry};
use crate::pair::Pair;
use crate::types;

/// Finds the collections and kinds of timers that have data, and that the new module lacks.
pub(crate) fn find_removed(pair: &Pair<'_>) -> Result<Vec<Finding>, Fault> {
    // A rollback may leave a collection such as `tags` stored for the next deployment. But if the earlier module has an
    // empty collection `labels` of its own, the later one may have renamed that, and the earlier one would miss its data.
    let may_leave_collections = pair.is_rollback && !adds_empty_collection(pair)?;
    let mut found = Vec::new();
    for old in &pair.old.description.collections {
        let is_kept = pair.new.description.find(&old.name, old.namespace()).is_some();
        let may_be_left = may_leave_collections && !old.is_timers();
        if is_kept || old.is_derived() || may_be_left {
            continue;
        }
        if has_entries(pair.deployment.after, old)? {
            let cause =
                if old.is_timers() { Cause::RemovedTimers } else { Cause::RemovedCollection };
            found.push(Finding { namespace: old.namespace(), ..cause.at(&old.name) });
        }
    }
    Ok(found)
}

/// Returns true if a collection that only the new module has is empty, and the trial does not fill it. Timers and derived
/// collections do not count.
fn adds_empty_collection(pair: &Pair<'_>) -> Result<bool, Fault> {
    let check = pair.check();
    for new in &pair.new.description.collections {
        let is_shared = pair.old.description.find(&new.name, Namespace::Data).is_some();
        if new.is_timers() || new.is_derived() || is_shared || check.written.contains(&new.name) {
            continue;
        }
        if !has_entries(&**check.before, new)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// A collection of the new module, and its *source*: the old module's collection that had its data.
pub(crate) struct Succession<'a> {
    pub(crate) old: Option<&'a Collection>,
    pub(crate) new: &'a Collection,
}

/// Returns each collection of the new module with its source. This is the one with the same name, unless a migration has
/// renamed a collection by moving its entries unchanged.
pub(crate) fn successions<'a>(pair: &Pair<'a>) -> Result<Vec<Succession<'a>>, Fault> {
    let mut successions = Vec::new();
    for new in &pair.new.description.collections {
        successions.push(Succession { old: renamed_source_of(pair, new)?, new });
    }
    let renamed: Vec<&'a Collection> = successions.iter().filter_map(|one| one.old).collect();
    for Succession { old, new } in &mut successions {
        let namesake = pair.old.description.find(&new.name, new.namespace());
        let is_left = |namesake: &&Collection| !renamed.iter().any(|old| ptr::eq(*old, *namesake));
        *old = old.or_else(|| namesake.filter(is_left));
    }
    Ok(successions)
}

/// Returns the old collection whose entries the migration has moved to `new`, if exactly one fits.
fn renamed_source_of<'a>(
    pair: &Pair<'a>,
    new: &Collection,
) -> Result<Option<&'a Collection>, Fault> {
    let before = pair.deployment.before;
    let after = pair.deployment.after;
    if !pair.are_both_described() || new.is_derived() || new.is_timers() {
        return Ok(None);
    }
    // Only a collection that was empty can be the result of a renaming.
    let row = first_row(after, new)?;
    if row.is_none() || has_entries(before, new)? {
        return Ok(None);
    }
    // A renamed collection had the same first row before the migration, and has no row after it.
    let mut sources = Vec::new();
    for old in pair.old.description.collections.iter().filter(|old| old.kind == new.kind) {
        if first_row(before, old)? == row && first_row(after, old)?.is_none() {
            sources.push(old);
        }
    }
    Ok(if let [only] = sources[..] { Some(only) } else { None })
}

/// Compares the kind, key and type of a collection with those of its [source](Succession). Entries that a migration has
/// converted do not count, because they have the new types.
pub(crate) fn compare(
    pair: &Pair<'_>,
    old: Option<&Collection>,
    new: &Collection,
) -> Result<Vec<Finding>, Fault> {
    // A guessed collection has no types to compare.
    if !pair.are_both_described() {
        return Ok(Vec::new());
    }
    let Some(old) = old else {
        // After a rollback, the module is expected to find the data that it has left under this name itself.
        let should_be_empty = !pair.is_rollback && !new.is_derived() && !new.is_timers();
        let has_leftover = should_be_empty && has_unconverted_entry(pair, &new.prefix())?;
        return Ok(if has_leftover { vec![Cause::Leftover.at(&new.name)] } else { Vec::new() });
    };
    if !has_entries(pair.deployment.before, old)? {
        return Ok(Vec::new());
    }
    // A renamed collection has moved unchanged, so both its keys and its values have the old types.
    if old.name != new.name {
        let (key, _) = first_row(pair.deployment.after, new)?.unwrap_or_default();
        return Ok(
            [compare_key_types(pair, old, new, &key)?, compare_value_types(old, new)].concat()
        );
    }
    // If the collection becomes an index, filling that index has already deleted the old entries.
    if old.kind != new.kind && (new.is_index() || has_unconverted_entry(pair, &new.prefix())?) {
        let cause = Cause::Kind { old: old.kind.clone(), new: new.kind.clone() };
        return Ok(vec![cause.at(&new.name)]);
    }
    if old.kind != new.kind || new.is_derived() {
        return Ok(Vec::new());
    }
    compare_types_of_old_rows(pair, old, new)
}

/// Compares the types of keys and values, each only if a row still has the old type.
fn compare_types_of_old_rows(
    pair: &Pair<'_>,
    old: &Collection,
    new: &Collection,
) -> Result<Vec<Finding>, Fault> {
    let deployment = pair.deployment;
    let mut found = Vec::new();
    // A key has the old type unless the migration has created it. So a written key still counts as old if it existed
    // before: the migration has then replaced only its value.
    let is_old_key = |key: &[u8]| {
        !(deployment.is_written)(key) || matches!(deployment.before.get(key), Ok(Some(_)))
    };
    if let Some((key, _)) = entries::find(deployment.after, &new.rows_range(), is_old_key)? {
        found.extend(compare_key_types(pair, old, new, new.row_key(&key))?);
    }
    if has_unconverted_entry(pair, &new.rows_prefix())? {
        found.extend(compare_value_types(old, new));
        // A row upgrade to version 2 comes too late if the old module has the state version 2 already.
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
    let cause = Cause::Key { old: old_key.types, new: new_types };
    Ok(vec![Finding { namespace: new.namespace(), row: Some(old_key.text), ..cause.at(&new.name) }])
}

/// Compares the encodings and the types of the values.
fn compare_value_types(old: &Collection, new: &Collection) -> Vec<Finding> {
    if old.codec != new.codec {
        let cause = Cause::Meaning { old: old.codec.clone(), new: new.codec.clone() };
        return vec![cause.at(&new.name)];
    }
    // `a.type_for(b)` is the type as which `a` decodes the rows that `b` writes. This is the type of `a`, unless `a`
    // upgrades these rows: then it is the input type of that upgrade. In a rollback, `old` has the upgrade.
    let old_type = old.type_for(new);
    let new_type = new.type_for(old);
    let mut found = types::compare(&new.codec, old_type, new_type, &new.name);
    // A removed variant matters only if a row has it, and that row fails to decode.
    found.retain(|finding| finding.cause != Cause::RemovedField);
    found
}

pub(crate) fn has_entries(state: &dyn StateView, collection: &Collection) -> Result<bool, Fault> {
    Ok(entries::first(state, &collection.prefix())?.is_some())
}

/// Returns true if an entry with this prefix remains that the activation has not written.
fn has_unconverted_entry(pair: &Pair<'_>, prefix: &[u8]) -> Result<bool, Fault> {
    let is_unconverted = |key: &[u8]| !(pair.deployment.is_written)(key);
    Ok(entries::find(pair.deployment.after, &entries::range_of(prefix), is_unconverted)?.is_some())
}

/// Returns the first row of a collection. Its key lacks the collection's prefix.
fn first_row(state: &dyn StateView, collection: &Collection) -> Result<Option<Entry>, Fault> {
    let first = entries::first(state, &collection.rows_prefix())?;
    Ok(first.map(|(key, value)| (collection.row_key(&key).to_vec(), value)))
}
