//! Learns what it can about a module that does not describe its types: one from release 0.1.2 or earlier, or one that
//! uses neither the Rust nor the TypeScript library. An upgrade needs this to find the data that it would lose.
//!
//! Such a module may still have the export that checks its data. Running that check on single entries shows which
//! collections the module knows, and which fields it reads.

use std::collections::BTreeSet;

use quorate_core::state::Fault;
use quorate_schema::Type;
use serde_json::{Value, json};

use crate::change::{Cause, DataPath, Finding};
use crate::comparison::Comparison;
use crate::description::{Collection, Namespace};
use crate::entries::{self, Batches, Entry};
use crate::indexes::is_previous_module;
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
pub(crate) fn limits(
    deployment: &Deployment<'_>,
    old: &Version<'_>,
    new: &Version<'_>,
    converts: bool,
) -> Result<Comparison, Fault> {
    let mut comparison = Comparison::default();
    let text = match (old.is_described, new.is_described) {
        (true, true) => return Ok(comparison),
        (true, false) => {
            "the new module does not describe its types, so keys, units and timers were not compared"
        }
        (false, true) if converts => {
            "the active module does not describe its types, so keys, units and removed rows were not compared"
        }
        // This is the deployment with which a project begins to describe its types.
        (false, true) => {
            let text = "the active module does not describe its types, so keys and units were not compared";
            comparison.warnings.push(text.to_owned());
            return Ok(comparison);
        }
        (false, false) if converts => {
            "neither module describes its types, so the converted data was not searched for lost values"
        }
        (false, false) => {
            find_ignored_data(deployment, old, new, &mut comparison)?;
            let text = "neither module describes its types, so only the collections and fields that they read were compared";
            comparison.warnings.push(text.to_owned());
            return Ok(comparison);
        }
    };
    let remedy = "a module that is built after `quorate module update-sdk` describes its types";
    comparison.object(Objection::new(ObjectionKind::Unchecked, "unchecked-types", text, remedy));
    Ok(comparison)
}

/// Finds the collections and the fields of JSON that `old` reads, and that `new` ignores.
fn find_ignored_data(
    deployment: &Deployment<'_>,
    old: &Version<'_>,
    new: &Version<'_>,
    comparison: &mut Comparison,
) -> Result<(), Fault> {
    let mut object = |finding: Finding| {
        let remedy = "keep this data in the new module";
        let objection = Objection::new(ObjectionKind::Loss, &finding.path, finding.text(), remedy);
        comparison.object(objection.within(Namespace::Data));
    };
    let values = ValueComparison::default();
    for name in entries::names(deployment.before, Namespace::Data)? {
        let Some(state) = (deployment.rows_of)(&name, Namespace::Data) else { continue };
        let Some(first) = entries::first(&*state, &entries::data_prefix(&name))? else { continue };
        let knows = |module: &Version<'_>| {
            let check = module.check_entry(first.clone())?;
            Ok::<_, Fault>(check.is_some_and(|check| check.unknown.is_empty()))
        };
        if !knows(old)? || old.has_index(&name)? {
            continue;
        }
        if !knows(new)? {
            // As with described modules, a rollback leaves a collection for the next deployment.
            if !is_previous_module(deployment.before, new.hash)? {
                object(Cause::RemovedCollection.at(&name));
            }
            continue;
        }
        let mut tried = BTreeSet::new();
        let mut rows = Batches::new(&*state, entries::data_range(&name));
        while let Some(batch) = rows.take_one()?
            && deployment.check.supervisor.goes_on(0)
        {
            for (key, stored) in &batch {
                let Some(row) = parse(stored) else { continue };
                let mut parts =
                    vec![Part { value: &row, path: name.clone(), pointer: String::new() }];
                while let Some(part) = parts.pop() {
                    let ignores = |module| ignores_field(module, key, stored, &row, &part.pointer);
                    let is_untried = tried.len() < UNDECLARED_FIELDS_MAX && !is_empty(part.value);
                    if is_untried
                        && tried.insert(part.path.clone())
                        && ignores(new)?
                        && !ignores(old)?
                    {
                        object(Cause::RemovedField.at(&part.path));
                        continue;
                    }
                    part.push_children(&values, &mut parts);
                }
            }
        }
    }
    Ok(())
}

/// Adds to the description of `module` the stored collections and timers that it seems to know. `other` is the other
/// module of the upgrade, which does describe its types.
pub(crate) fn guess_collections(
    deployment: &Deployment<'_>,
    module: &mut Version<'_>,
    other: &Version<'_>,
) -> Result<(), Fault> {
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
    let old = source.stored.collection;
    let values = ValueComparison::new(&old.name, &old.value, &old.value);
    let mut probe =
        FieldProbe { module: pair.new, collection_name: &old.name, untried: typed_fields(old) };
    let mut examples = Examples::new(pair, source);
    let mut batches = Batches::new(&*source.rows, entries::range_of(&old.rows_prefix()));
    let mut is_finished = true;
    while is_finished
        && !probe.untried.is_empty()
        && let Some(rows) = batches.take_one()?
    {
        for (key, stored) in rows.iter().filter(|(key, _)| !(pair.deployment.is_written)(key)) {
            for finding in probe.probe_row(&values, key, stored)? {
                examples.add(finding, key);
            }
        }
        is_finished = pair.supervisor().goes_on(rows.len() as u64);
    }
    Ok(RowFindings { found: examples.into_findings()?, is_finished, needs_way_back: false })
}

/// The probe replaces a field with a value of the wrong type. If the module still accepts the row, it does not read
/// that field. Each field is tried once, in the first row that has a value in it.
struct FieldProbe<'a> {
    module: &'a Version<'a>,
    collection_name: &'a str,
    untried: BTreeSet<DataPath>,
}

/// A part of a row that is still to be visited.
struct Part<'v> {
    value: &'v Value,
    path: DataPath,
    /// The JSON pointer to `value` in its row.
    pointer: String,
}

impl Part<'_> {
    /// Adds the items of a list, or the members of an object, to `parts`.
    fn push_children(self, values: &ValueComparison, parts: &mut Vec<Self>) {
        let Self { value, path, pointer } = self;
        for (index, item) in value.as_array().into_iter().flatten().enumerate() {
            let pointer = format!("{pointer}/{index}");
            parts.push(Self { value: item, path: path.clone(), pointer });
        }
        for (name, field) in value.as_object().into_iter().flatten() {
            let path = values.member_path(&path, name);
            parts.push(Self { value: field, path, pointer: member_pointer(&pointer, name) });
        }
    }
}

impl FieldProbe<'_> {
    /// Tries the untried fields that have a value in this row. Returns those that the module ignores.
    ///
    /// `values` is needed to build paths, because it knows which objects are maps. All members of a map share one path.
    fn probe_row(
        &mut self,
        values: &ValueComparison,
        key: &[u8],
        stored: &[u8],
    ) -> Result<Vec<Finding>, Fault> {
        let Some(row) = parse(stored) else { return Ok(Vec::new()) };
        let mut found = Vec::new();
        let mut parts = vec![Part {
            value: &row,
            path: self.collection_name.to_owned(),
            pointer: String::new(),
        }];
        while let Some(part) = parts.pop() {
            if !is_empty(part.value) && self.untried.contains(&part.path) {
                self.untried.remove(&part.path);
                if ignores_field(self.module, key, stored, &row, &part.pointer)? {
                    found.push(Cause::RemovedField.at(&part.path));
                    self.skip_fields_inside(&part.path);
                }
            }
            part.push_children(values, &mut parts);
        }
        Ok(found)
    }

    /// The fields inside an ignored field need no report of their own.
    fn skip_fields_inside(&mut self, path: &str) {
        let inside = format!("{path}.");
        self.untried.retain(|other| !other.starts_with(&inside));
    }
}

/// Returns true if the module can decode a row with a wrong type at `pointer`. `row` is the parsed `stored`.
fn ignores_field(
    module: &Version<'_>,
    key: &[u8],
    stored: &[u8],
    row: &Value,
    pointer: &str,
) -> Result<bool, Fault> {
    // A stored row can begin with the version of its type, which the spoiled copy must keep.
    let spoiled = to_row(version_of(stored), &with_wrong_type(row, pointer));
    let entry: Entry = (key.to_vec(), spoiled.into());
    let check = module.check_entry(entry)?;
    // `check.values` counts the decoded values.
    Ok(check.is_some_and(|check| check.values > 0))
}

/// Returns the paths of all fields that can be probed: those whose type refuses at least some values.
fn typed_fields(collection: &Collection) -> BTreeSet<DataPath> {
    let mut paths = BTreeSet::new();
    collection.value.walk(&collection.name, &mut |path, part| {
        let Type::Object(fields) = part else { return };
        for field in fields.iter().filter(|field| !takes_anything(&field.ty)) {
            paths.extend(field.names().map(|name| format!("{path}.{name}")));
        }
    });
    paths
}

fn takes_anything(value_type: &Type) -> bool {
    value_type.alternatives().contains(&&Type::Any)
}

/// Returns a copy of `row` in which the field at `pointer` has a value that its type cannot read.
fn with_wrong_type(row: &Value, pointer: &str) -> Value {
    let mut spoiled = row.clone();
    if let Some(field) = spoiled.pointer_mut(pointer) {
        // A number does not fit a list or an object, and a nested list does not fit a scalar.
        let is_container = field.is_array() || field.is_object();
        *field = if is_container { json!(0.5) } else { json!([[0.5]]) };
    }
    spoiled
}
