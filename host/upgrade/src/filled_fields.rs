//! Tells whether a long migration must be tried again, for the rows that commands have written since its trial.
//!
//! For example, a migration forgets the field `note`. No row has a note, so the trial loses nothing. A command then
//! stores the first note, and the migration must be tried again.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::state::{Fault, StateView};
use serde_json::Value;

use crate::change::DataPath;
use crate::description::Collection;
use crate::entries::{self, Batches};
use crate::json::{is_empty, is_zero, parse};
use crate::supervisor::Supervisor;
use crate::values::ValueComparison;

/// A collection with this many fields probably has untyped JSON whose names are data. Each command may add such a
/// name, so the trials would never end.
const FIELDS_MAX: usize = 200;

/// For each collection, the fields that have a value in at least one row.
#[derive(Debug, Default)]
pub struct FilledFields(BTreeMap<String, BTreeSet<FilledField>>);

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct FilledField {
    path: DataPath,
    /// A migration may leave out a zero without a loss, so a zero says nothing about other values.
    is_zero: bool,
}

impl FilledFields {
    /// Adds the fields of the rows that `state` shows in `collection`.
    pub(crate) fn read(
        &mut self,
        collection: &Collection,
        state: &dyn StateView,
        supervisor: &dyn Supervisor,
    ) -> Result<(), Fault> {
        let values = ValueComparison::new(&collection.name, &collection.value, &collection.value);
        let fields = self.0.entry(collection.name.clone()).or_default();
        let mut batches = Batches::new(state, entries::range_of(&collection.rows_prefix()));
        while let Some(rows) = batches.take_one()? {
            for row in rows.iter().filter_map(|(_, stored)| parse(stored)) {
                add_fields(fields, &values, &row, &collection.name);
            }
            if fields.len() >= FIELDS_MAX || !supervisor.goes_on(0) {
                break;
            }
        }
        Ok(())
    }

    /// Returns false if `later` has a field that these rows have never filled, unless they have reached `FIELDS_MAX`.
    pub fn cover(&self, later: &Self) -> bool {
        later.0.iter().all(|(collection, later_fields)| {
            let fields = self.0.get(collection);
            fields
                .is_some_and(|fields| fields.len() >= FIELDS_MAX || later_fields.is_subset(fields))
        })
    }
}

fn add_fields(
    fields: &mut BTreeSet<FilledField>,
    values: &ValueComparison<'_>,
    part: &Value,
    path: &str,
) {
    for item in part.as_array().into_iter().flatten() {
        add_fields(fields, values, item, path);
    }
    for (name, field) in part.as_object().into_iter().flatten() {
        if !is_empty(field) {
            let path = values.member_path(path, name);
            add_fields(fields, values, field, &path);
            fields.insert(FilledField { path, is_zero: is_zero(field) });
        }
    }
}
