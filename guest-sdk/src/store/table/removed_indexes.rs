//! Clears the indexes that the module no longer declares, while commands run.
//!
//! The activation stores a marker (`leftovers.rs`) for each index of the previous module whose name this module does
//! not use. The background timer (`table_background.rs`) then deletes its keys. The markers are the only state, so the
//! work survives further deployments:
//!
//! - If the index comes back, its rebuild replaces the marker. Release 0.1.4 does that too.
//! - A different collection with the name must wait until the entries are gone. A split waits for all the work.
//! - A module with an older library drops the timer, and the next activation of this library sets it again.
//!
//! A table that the module no longer declares keeps its indexes as long as it has rows, because it may still be read.

use crate::context::Context;
use crate::error::{Error, Result};
use crate::module::Module;
use crate::store::migration::activation::PreviousIndexes;
use crate::store::migration::stored;
use crate::store::table::duplicates::{NOTES, first_duplicates, prefix_of_notes};
use crate::store::table::leftovers::{
    begin_clearing, first_key, is_clearing, marker_of, prefix_of,
};
use crate::store::table::table_background::begin_later;
use crate::store::table::totals::TOTALS;
use crate::store::{Name, Store};

/// Returns the removed indexes that are not cleared yet.
pub(crate) fn list<M: Module>(store: Store<'_>) -> Vec<String> {
    let mut names = names_under(store, TOTALS);
    names.retain(|name| !is_declared_index::<M>(name) && is_clearing(store, name));
    names
}

/// Takes over the unfinished clearing of earlier modules. Fails if a collection of this module has to wait for it.
pub(in crate::store) fn take_over<M: Module>(cx: &mut Context<'_, M>) -> Result<()> {
    for name in list::<M>(cx.store()) {
        let marker = marker_of(&name);
        let next = cx.store().get(&marker)?.unwrap_or_default();
        if !next.starts_with(&prefix_of(&name)) {
            continue;
        }
        if cx.store().get(&next)?.is_none() {
            // A module that ignores the marker has changed the keys, so they may be its data now. Go on with the notes.
            cx.store_mut().put(&marker, &prefix_of_notes(&name))?;
        } else if is_declared::<M>(&name) {
            return Err(still_clearing(&name));
        }
    }
    Ok(())
}

/// Begins to clear the previous module's indexes whose names this module does not use.
pub(in crate::store) fn begin<M: Module>(
    cx: &mut Context<'_, M>,
    previous: &PreviousIndexes,
) -> Result<()> {
    // The timer of any table does the work. Choose a table of the previous module, which knows it after a rollback.
    let mut table_of_timer = "";
    for (table, name, _) in previous.all() {
        let table = table.split('\0').next().unwrap_or_default();
        if table_of_timer.is_empty() {
            table_of_timer = table;
        }
        let rows = prefix_of(table);
        let has_dropped_table = !table.is_empty()
            && !is_declared::<M>(table)
            && first_key(cx.store(), &rows, &rows).is_some();
        if !is_declared::<M>(name) && !has_dropped_table {
            begin_clearing(cx, name)?;
        }
    }
    // The previous module does not describe a staged index with duplicates.
    for name in names_under(cx.store(), NOTES) {
        if !is_declared::<M>(&name) && !first_duplicates(cx.store(), &name, 1)?.is_empty() {
            begin_clearing(cx, &name)?;
        }
    }
    if !list::<M>(cx.store()).is_empty() {
        begin_later(cx, table_of_timer.as_bytes());
    }
    Ok(())
}

pub(crate) fn still_clearing(index: &str) -> Error {
    let message = format!(
        "the removed index {index} is not cleared yet: wait for that, or delete it in a migration"
    );
    Error::reserved(Error::WORK_PENDING, message)
}

pub(in crate::store) fn is_declared_index<M: Module>(name: &str) -> bool {
    M::COLLECTIONS.iter().any(|collection| collection.has_index(name))
}

fn is_declared<M: Module>(name: &str) -> bool {
    stored::all::<M>().iter().any(|stored| stored.name() == name && stored.has_entries())
}

/// Returns the names of the indexes that have totals or notes among these records.
fn names_under(store: Store<'_>, records: Name) -> Vec<String> {
    let prefix = records.prefix();
    let mut names = Vec::new();
    let mut start = prefix.clone();
    while let Some(key) = first_key(store, &prefix, &start) {
        let name = key[prefix.len()..].split(|byte| *byte == 0).next().unwrap_or_default();
        names.push(String::from_utf8_lossy(name).into_owned());
        start = [&prefix, name, &[1]].concat();
    }
    names
}
