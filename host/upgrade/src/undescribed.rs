//! Learns what it can about a module that does not describe its types: one from release 0.1.2 or earlier, or one that
//! uses neither the Rust nor the TypeScript library. An upgrade needs this to find the data that it would lose.
//!
//! Such a module may still have the export that checks its data. Running that check on single entries shows which
//! collections the module knows, and which fields it reads.

use std::collections::BTreeMap;

use quorate_core::state::Fault;
use serde_json::{Value, json};

use crate::change::{Cause, DataPath};
use crate::comparison::Comparison;
use crate::description::{Collection, Namespace};
use crate::entries::{self, Batches, Entry};
use crate::json::{is_empty, member_pointer, parse, to_row, version_of};
use crate::objection::{Objection, ObjectionKind};
use crate::pair::{Deployment, Pair};
use crate::rows::{Examples, RowFindings, RowSource};
use crate::values::ValueComparison;
use crate::version::Version;

/// Without a type, the names in a row may be data. So only this many fields of a collection are tried.
const UNDECLARED_FIELDS_MAX: usize = 100;

/// Says what the check cannot compare, unless both modules describe their types. `converts` is true if the state version
/// changes.
pub(crate) fn limits(old: &Version<'_>, new: &Version<'_>, converts: bool) -> Comparison {
    let text = match (old.is_described, new.is_described, converts) {
        (true, true, _) => return Comparison::default(),
        (true, false, _) => {
            "the new module does not describe its types, so keys, units and timers were not compared"
        }
        (false, true, true) => {
            "the active module does not describe its types, so keys, units and removed rows were not compared"
        }
        (false, true, false) => {
            "the active module does not describe its types, so keys and units were not compared"
        }
        (false, false, true) => {
            "neither module describes its types, so the converted data was not searched for lost values"
        }
        (false, false, false) => {
            "neither module describes its types, so only the collections and fields that they read were compared"
        }
    };
    // A project needs no consent to go on without a description, or to add one.
    if !old.is_described && !converts {
        return Comparison { warnings: vec![text.to_owned()], ..Comparison::default() };
    }
    let remedy = "a module that is built after `quorate module update-sdk` describes its types";
    let objection = Objection::new(ObjectionKind::Unchecked, "unchecked-types", text, remedy);
    Comparison { objections: vec![objection], ..Comparison::default() }
}

/// Adds the stored collections and timers that `module` seems to know, unless it describes them itself. `other` is the
/// other module of the deployment.
pub(crate) fn guess_collections(
    deployment: &Deployment<'_>,
    module: &mut Version<'_>,
    other: &Version<'_>,
) -> Result<(), Fault> {
    if module.is_described {
        return Ok(());
    }
    guess_data_collections(deployment, module)?;
    guess_timers(deployment, module, other)
}

/// Lets the module check the first entry of each stored collection. It knows the collection unless it reports that
/// entry as unknown.
fn guess_data_collections(
    deployment: &Deployment<'_>,
    module: &mut Version<'_>,
) -> Result<(), Fault> {
    let is_new_module = module.hash == deployment.check.new;
    // `deployment.after` is the state after the activation and its migration.
    for name in entries::names(deployment.after, Namespace::Data)? {
        let unknown_kind = "";
        let mut collection = Collection::guessed(name, unknown_kind);
        let Some(entry) = entries::first(deployment.after, &collection.prefix())? else { continue };
        let is_known = match module.check_entry(entry)? {
            Some(check) => check.unknown.is_empty(),
            // The module has no check, or it has trapped. A collection is reported as removed if only the old module
            // knows it. To avoid a false report, assume that a new module knows it, and that an old module does not.
            None => is_new_module,
        };
        if is_known {
            if module.has_index(&collection.name)? {
                collection.kind = "index".to_owned();
            }
            module.description.collections.push(collection);
        }
    }
    Ok(())
}

/// No call shows which timers the module handles, so assume that it handles all that are set.
fn guess_timers(
    deployment: &Deployment<'_>,
    module: &mut Version<'_>,
    other: &Version<'_>,
) -> Result<(), Fault> {
    let is_new_module = module.hash == deployment.check.new;
    // Guess timers for the old module only if the new one lists every timer that it handles. Otherwise a timer that the
    // new module handles but does not list would be reported as removed.
    let may_add_timers = is_new_module || other.description.lists_timers;
    for name in entries::names(deployment.after, Namespace::Timers)? {
        // A job queue sets timers under its own name. They are part of that queue, so they get no description here.
        let namesake = other.description.find(&name, Namespace::Data);
        let belongs_to_jobs = namesake.is_some_and(|collection| collection.kind == "jobs");
        if may_add_timers && !belongs_to_jobs {
            module.description.collections.push(Collection::guessed(name, "timers"));
        }
    }
    Ok(())
}

/// Finds the fields of one collection that an undescribed new module ignores, and would therefore erase. The rows that a
/// migration has written are left out.
pub(crate) fn find_ignored_fields(
    pair: &Pair<'_>,
    source: &RowSource<'_>,
) -> Result<RowFindings, Fault> {
    let Collection { name, value, .. } = source.stored.collection;
    let mut probe = FieldProbe {
        pair,
        values: ValueComparison::new(name, value, value),
        is_lost: BTreeMap::new(),
        examples: Examples::new(pair, source),
    };
    let mut batches = Batches::new(&*source.rows, source.stored.collection.rows_range());
    let is_used = pair.old.description.find(name, Namespace::Data).is_some();
    let mut is_finished = true;
    while is_used
        && is_finished
        && let Some(rows) = batches.take_one()?
    {
        for entry in rows.iter().filter(|(key, _)| !(pair.deployment.is_written)(key)) {
            if let Some(row) = parse(&entry.1) {
                probe.visit(entry, &row, name, "")?;
            }
        }
        is_finished = pair.supervisor().goes_on(rows.len() as u64);
    }
    Ok(RowFindings { found: probe.examples.into_findings()?, is_finished, needs_way_back: false })
}

/// The probe replaces a field with a value of the wrong type. A module that still accepts the row does not read that
/// field. Each field is tried once, in the first row that has a value in it.
struct FieldProbe<'a> {
    pair: &'a Pair<'a>,
    values: ValueComparison,
    /// The result for each field that was tried.
    is_lost: BTreeMap<DataPath, bool>,
    examples: Examples<'a>,
}

impl FieldProbe<'_> {
    /// Tries the fields inside a `part` of a row. `path` locates that part in the type, and `pointer` in the row.
    fn visit(&mut self, row: &Entry, part: &Value, path: &str, pointer: &str) -> Result<(), Fault> {
        for (index, item) in part.as_array().into_iter().flatten().enumerate() {
            self.visit(row, item, path, &format!("{pointer}/{index}"))?;
        }
        for (name, field) in part.as_object().into_iter().flatten() {
            let path = self.values.member_path(path, name);
            let pointer = member_pointer(pointer, name);
            if !is_empty(field) && self.is_untried(&path) {
                let is_lost = ignores_field(self.pair.new, row, &pointer)?
                    && !ignores_field(self.pair.old, row, &pointer)?;
                self.is_lost.insert(path.clone(), is_lost);
                if is_lost {
                    self.examples.add(Cause::RemovedField.at(&path), &row.0);
                }
            }
            // The fields inside a lost field need no report of their own.
            if self.is_lost.get(&path) == Some(&false) {
                self.visit(row, field, &path, &pointer)?;
            }
        }
        Ok(())
    }

    fn is_untried(&self, path: &str) -> bool {
        let is_field = if self.pair.old.is_described {
            self.values.is_in_both_types(path)
        } else {
            self.is_lost.len() < UNDECLARED_FIELDS_MAX
        };
        is_field && !self.is_lost.contains_key(path)
    }
}

/// Returns true if the module can decode a row that has a value of the wrong type at `pointer`.
fn ignores_field(
    module: &Version<'_>,
    (key, stored): &Entry,
    pointer: &str,
) -> Result<bool, Fault> {
    let mut spoiled = parse(stored).unwrap_or_default();
    if let Some(field) = spoiled.pointer_mut(pointer) {
        // A number does not fit a list or an object, and a nested list does not fit a scalar.
        let is_container = field.is_array() || field.is_object();
        *field = if is_container { json!(0.5) } else { json!([[0.5]]) };
    }
    let check = module.check_entry((key.clone(), to_row(version_of(stored), &spoiled).into()))?;
    Ok(check.is_some_and(|check| check.values > 0))
}
