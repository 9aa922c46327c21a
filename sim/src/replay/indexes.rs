//! Finds the indexes of a saved call that a module computes differently, for example after a row upgrade.
//!
//! A deployment would rebuild these indexes. A replay can do that only if it has all rows. Otherwise it forgets their
//! entries, so that a call which needs them ends with an error instead of a wrong result.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_core::context::{Access, CallContext};
use quorate_core::memory::InMemoryState;
use quorate_core::module::{Export, ModuleReturn};
use quorate_core::state::{Fault, KeyRange, StateView as _, Value};
use quorate_core::{data_check, keys, step};
use quorate_layout::names::TOTALS;
use quorate_schema::KeyType;
use quorate_upgrade::declared::{self, Declared};

use super::data::{SavedData, SavedView};
use super::runner::Runner;

/// The number of rows whose index entries the module lists in a single call.
const BATCH_ROWS: usize = 64;

/// Returns the ranges of `data` with outdated entries or totals. `state_version` is that of the saved rows.
pub(super) fn outdated(
    data: &SavedData,
    state_version: u32,
    module: &Runner,
) -> Result<Vec<KeyRange>, Fault> {
    let declared = declared::collections(&module.records(), &*module.library)?.unwrap_or_default();
    let known = SavedView::new(data.clone(), module.keys.clone());
    let mut outdated = Vec::new();
    for table in declared.iter().filter(|table| table.lists_entries && table.has_rows()) {
        // A staged index may lack entries, and no call reads it.
        let is_readable = |index: &&Declared| {
            index.index.as_ref().is_some_and(|of| of.table == table.name && !of.staged)
        };
        let indexes: Vec<_> = declared.iter().filter(is_readable).collect();
        if indexes.is_empty() {
            continue;
        }
        let computed = ComputedEntries::new(data, &table.name, module)?;
        for index in indexes {
            let entries = keys::module_collection(&index.name);
            let totals = keys::module_collection(&format!("{TOTALS}\0{}", index.name));
            if computed.differ(index, data, &known) {
                outdated.extend([entries, totals]);
                continue;
            }
            // A row upgrade may change the unit of an amount. Only the entry of a saved row shows that it has not.
            let is_confirmed =
                data.rows_in(&entries).any(|(key, _)| computed.entries.contains_key(key));
            let has_sums = data.rows_in(&totals).any(|(_, total)| has_sum(total));
            if table.version > state_version && has_sums && !is_confirmed {
                outdated.push(totals);
            }
        }
    }
    Ok(outdated)
}

/// A total is stored as `{"count":3,"sum":1250}`.
fn has_sum(total: &Value) -> bool {
    serde_json::from_slice::<serde_json::Value>(total).is_ok_and(|total| total["sum"] != 0)
}

/// The index entries that a module computes for the saved rows of one table.
#[derive(Default)]
struct ComputedEntries {
    /// The keys of the rows, without the table's name.
    rows: BTreeSet<Vec<u8>>,
    /// By their state keys.
    entries: BTreeMap<Vec<u8>, Value>,
}

impl ComputedEntries {
    fn new(data: &SavedData, table: &str, module: &Runner) -> Result<Self, Fault> {
        let range = keys::module_collection(table);
        let rows: Vec<_> = data.rows_in(&range).collect();
        let mut computed = Self::default();
        for batch in rows.chunks(BATCH_ROWS) {
            let stored = batch.iter().map(|(key, value)| (&key[1..], &value[..]));
            let input = data_check::rows_input(table, stored);
            let empty = Arc::new(InMemoryState::default());
            let limits = step::limits(&module.limits);
            let mut context = CallContext::new(empty, Access::Reads, limits);
            // The replay itself reports a row that the module cannot read.
            let listed = module.call_in(Export::CheckData, &input, &mut context)?.outcome;
            let Ok(ModuleReturn::Success(response)) = listed else { continue };
            let add = |key: &[u8], value: &[u8]| {
                computed.entries.insert(keys::module_entry(key), value.into());
            };
            if data_check::visit_entries(&response, add).is_ok() {
                computed.rows.extend(batch.iter().map(|(key, _)| key[range.0.len()..].to_vec()));
            }
        }
        Ok(computed)
    }

    /// Returns true if `data` contradicts these entries in one index. `known` is a view of `data`.
    fn differ(&self, index: &Declared, data: &SavedData, known: &SavedView) -> bool {
        let range = keys::module_collection(&index.name);
        let mut computed = self.entries.range(range.0.clone()..range.1.clone());
        let is_different = |(key, value): (&Vec<u8>, &Value)| {
            known.get(key).is_ok_and(|saved| saved.as_ref() != Some(value))
        };
        let is_surplus = |(key, _): (&Vec<u8>, &Value)| {
            let row = row_key(index, &key[range.0.len()..]);
            !self.entries.contains_key(key) && row.is_some_and(|row| self.rows.contains(row))
        };
        computed.any(is_different) || data.rows_in(&range).any(is_surplus)
    }
}

/// Returns the key of the row to which an entry points. It follows the entry's field.
fn row_key<'a>(index: &Declared, mut entry: &'a [u8]) -> Option<&'a [u8]> {
    for part in index.key.as_ref()? {
        KeyType::named(part)?.decode(&mut entry)?;
    }
    Some(entry)
}
