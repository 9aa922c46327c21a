//! Keeps a migration from reading an index that it has *bypassed*, by changing the table without the module's own handle.
//! Such an index is stale until the table's own `migrate`, or the preparation, rebuilds it.

use crate::context::{Context, ReadContext};
use crate::module::Module;
use crate::store::declaration::{Declaration, is_listed};
use crate::store::migration::activation::PreviousIndexes;

/// Begins the name of a bypassed index in the list that a migration passes from step to step.
const MARKER: u8 = 2;

/// Starts to guard the indexes. Takes those that earlier steps have bypassed out of `saved`.
pub(super) fn resume<M: Module>(cx: &mut Context<'_, M>, saved: &mut Vec<u8>) {
    let indexes = indexes_of(cx, None);
    *cx.bypassed_indexes_mut() = Some(take_marked(indexes, saved));
}

/// Returns the `indexes` that have a marker in `saved`, and removes all markers.
fn take_marked(mut indexes: Vec<Declaration>, saved: &mut Vec<u8>) -> Vec<Declaration> {
    let elements = || saved.split_inclusive(|byte| *byte == 0);
    indexes.retain(|index| elements().any(|element| *element == *marker(index)));
    *saved = elements().filter(|element| element[0] != MARKER).flatten().copied().collect();
    indexes
}

pub(super) fn save(cx: &ReadContext<'_>, saved: &mut Vec<u8>) {
    saved.extend(cx.bypassed_indexes.iter().flatten().flat_map(marker));
}

pub(crate) fn note_write<M: Module>(cx: &mut Context<'_, M>, handle: &Declaration) {
    if cx.bypassed_indexes.is_some() && !is_listed::<M>(handle) {
        set_bypassed(cx, handle.name(), true);
    }
}

pub(in crate::store) fn set_bypassed<M: Module>(
    cx: &mut Context<'_, M>,
    table: &str,
    is_bypassed: bool,
) {
    let indexes = indexes_of(cx, Some(table));
    let Some(bypassed) = cx.bypassed_indexes_mut() else { return };
    bypassed.retain(|index| !indexes.contains(index));
    if is_bypassed {
        bypassed.extend(indexes);
    }
}

/// Returns the readable indexes of the chosen tables.
/// Returns the indexes of one table, or of all.
fn indexes_of<M: Module>(cx: &Context<'_, M>, only: Option<&str>) -> Vec<Declaration> {
    let none_valid = PreviousIndexes::default();
    let mut indexes = Vec::new();
    for table in M::COLLECTIONS {
        if only.is_none_or(|name| name == table.name()) {
            indexes.extend(table.invalid_indexes(cx.store(), &none_valid));
        }
    }
    indexes
}

fn marker(index: &Declaration) -> Vec<u8> {
    [&[MARKER], index.name().as_bytes(), &[0]].concat()
}
