//! Tells whether a finished migration or row upgrade has changed, by running both versions of it on the same old rows.
//!
//! The old rows have the types that the active module expects. The new module's types may have gained fields that no such
//! row ever had.
//!
//! The new module reads both results before they are compared. So a new field with a default is no difference, and
//! neither is a field that it has renamed or dropped. A row on which either version fails does not count.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_core::context::Effect;
use quorate_core::memory::InMemoryState;
use quorate_core::module::{Export, ModuleReturn};
use quorate_core::module_input::migration_body;
use quorate_core::state::{Fault, StateView, Value};
use quorate_layout::names::RESERVED_PREFIX;

use super::Namespace;
use super::old_rows::{self, Model, ROUNDS};
use crate::description::{Collection, DeclaredMigration, RowUpgrade};
use crate::json::{parse, to_row};
use crate::samples;
use crate::version::{Side, Version};
use crate::watched_state::{WatchedState, name_of};

/// The tag that asks for the inputs of a migration (`description.rs`).
const DESCRIBE_INPUTS: u8 = 27;
/// A migration of a few rows needs far fewer steps.
const STEPS_MAX: u32 = 100;
/// A description does not give the version of the rows before the first upgrade, so this many are tried, and then 1.
const VERSIONS_TRIED: usize = 16;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Results {
    Equal,
    Different,
    /// The rows could not be made up, or the functions fail on all of them.
    Unknown,
}

/// Compares `earlier`, an upgrade of `old`, with the upgrade of `new` to the same version. The rows also pass
/// through the upgrades that follow.
pub(super) fn of_upgrade(
    state: &dyn StateView,
    old: Side<'_>,
    new: Side<'_>,
    earlier: &RowUpgrade,
) -> Result<Results, Fault> {
    let models = old_rows::models(state, old.collection)?;
    let mut values = Vec::new();
    for round in 0..ROUNDS + models.len() {
        let model = model_for(&models, round).map(|model| &model.value);
        values.push(old_rows::row(old.collection, &earlier.old, round, model));
    }
    for version in versions_before(old.collection, earlier.version) {
        let rows: Vec<_> = values.iter().map(|value| Some(to_row(version, value))).collect();
        let expected = rewrite_each(new, &rewrite_each(old, &rows)?)?;
        if expected.iter().all(Option::is_none) {
            continue;
        }
        let actual = rewrite_each(new, &rows)?;
        let pairs = expected.into_iter().zip(actual);
        let pairs: Vec<_> = pairs.filter_map(|(expected, actual)| expected.zip(actual)).collect();
        let is_equal =
            !pairs.is_empty() && pairs.iter().all(|(expected, actual)| is_same(expected, actual));
        return Ok(if is_equal { Results::Equal } else { Results::Different });
    }
    Ok(Results::Unknown)
}

/// Returns the versions that a row may have had before its upgrade to `version`, the likeliest first.
fn versions_before(collection: &Collection, version: u32) -> Vec<u32> {
    if let Some(previous) = collection.upgrades.iter().rfind(|upgrade| upgrade.version < version) {
        return vec![previous.version];
    }
    (2..version).rev().take(VERSIONS_TRIED).chain([1]).collect()
}

/// The rounds after the first [`ROUNDS`] have a model.
fn model_for(models: &[Model], round: usize) -> Option<&Model> {
    models.get(round.checked_sub(ROUNDS)?)
}

/// Like [`Version::rewrite`], but a row at which the module traps only becomes `None`.
fn rewrite_each(side: Side<'_>, rows: &[Option<Vec<u8>>]) -> Result<Vec<Option<Vec<u8>>>, Fault> {
    let batch = side.module.rewrite(side.collection, rows.iter().flatten().map(Vec::as_slice))?;
    let mut results = vec![None; rows.len()];
    let present =
        rows.iter().zip(&mut results).filter_map(|(row, result)| Some((row.as_ref()?, result)));
    for (at, (row, result)) in present.enumerate() {
        *result = match &batch {
            Some(batch) => batch.get(at).map(<[u8]>::to_vec),
            None => side.rewrite_one(row)?,
        };
    }
    Ok(results)
}

/// The order of fields does not count.
fn is_same(one: &[u8], other: &[u8]) -> bool {
    one == other || parse(one).is_some_and(|one| Some(one) == parse(other))
}

/// Compares the migration that `new` declares as `migration` with the one of `old` from the same state version.
pub(super) fn of_migration(
    state: &dyn StateView,
    old: &Version<'_>,
    new: &Version<'_>,
    migration: &DeclaredMigration,
) -> Result<Results, Fault> {
    // A library before release 0.3.0 does not list its inputs.
    let lister = if old.description.repeatable.from.contains(&migration.from) { old } else { new };
    let Some(inputs) = inputs_of(state, lister, migration)? else { return Ok(Results::Unknown) };
    let pair = MigrationPair { old, new, migration, inputs };
    let models = pair.inputs.iter().map(|input| input.models.len()).max().unwrap_or(0);
    let mut read_by_old = BTreeSet::<String>::new();
    let mut read_by_new = BTreeSet::<String>::new();
    let mut filled = BTreeSet::<String>::new();
    let mut has_run = false;
    for round in 0..ROUNDS + models {
        let data = pair.data(round);
        let Some(of_old) = pair.run(old, &data)? else { continue };
        let Some(of_new) = pair.run(new, &data)? else { continue };
        if of_old.effects != of_new.effects || !pair.is_same_data(&of_old.data, &of_new.data)? {
            return Ok(Results::Different);
        }
        has_run = true;
        read_by_old.extend(of_old.read);
        read_by_new.extend(of_new.read);
        filled.extend(data.0.keys().chain(of_new.data.0.keys()).map(|key| name_of(key)));
    }
    // For example, only one of the two deletes a collection.
    if read_by_old.symmetric_difference(&read_by_new).any(|name| pair.is_compared(name)) {
        return Ok(Results::Different);
    }
    // The code for the rows of an empty collection has not run, and may differ.
    let is_complete = has_run && read_by_new.iter().all(|name| pair.is_covered(name, &filled));
    Ok(if is_complete { Results::Equal } else { Results::Unknown })
}

/// A collection that a migration converts, with the types that the migration expects.
struct Input {
    collection: Collection,
    models: Vec<Model>,
}

/// Returns `None` if the module does not say.
fn inputs_of(
    state: &dyn StateView,
    module: &Version<'_>,
    migration: &DeclaredMigration,
) -> Result<Option<Vec<Input>>, Fault> {
    if !module.description.repeatable.from.contains(&migration.from) {
        return Ok(None);
    }
    let (_, body) = migration_body(migration.from, migration.to, 0, &[]);
    let no_data = Arc::new(InMemoryState::default());
    let call = module.call_writing(Export::Migrate, DESCRIBE_INPUTS, &body, 1, no_data)?;
    let Ok(ModuleReturn::Success(json)) = call.outcome else { return Ok(None) };
    let Ok(collections) = serde_json::from_slice::<Vec<Collection>>(&json) else { return Ok(None) };
    let mut inputs = Vec::<Input>::new();
    for collection in collections {
        // A second conversion of a collection reads the result of the first.
        if inputs.iter().all(|input| input.collection.name != collection.name) {
            inputs.push(Input { models: old_rows::models(state, &collection)?, collection });
        }
    }
    Ok(Some(inputs))
}

struct MigrationPair<'a> {
    old: &'a Version<'a>,
    new: &'a Version<'a>,
    migration: &'a DeclaredMigration,
    inputs: Vec<Input>,
}

/// The result of a migration that has succeeded.
struct Run {
    data: InMemoryState,
    effects: Vec<Effect>,
    /// The names of the collections that it has read.
    read: BTreeSet<String>,
}

impl MigrationPair<'_> {
    fn input(&self, name: &str) -> Option<&Collection> {
        self.inputs.iter().map(|input| &input.collection).find(|input| input.name == name)
    }

    /// Makes up the data for a round. Every other round also has rows in the collections that are not converted.
    fn data(&self, round: usize) -> InMemoryState {
        let mut data = InMemoryState::default();
        for Input { collection, models } in &self.inputs {
            add_rows(&mut data, collection, round, model_for(models, round));
        }
        if round.is_multiple_of(2) {
            for collection in &self.old.description.collections {
                if self.input(&collection.name).is_none() {
                    add_rows(&mut data, collection, round, None);
                }
            }
        }
        data
    }

    /// Returns `None` if the migration fails.
    fn run(&self, module: &Version<'_>, data: &InMemoryState) -> Result<Option<Run>, Fault> {
        let DeclaredMigration { from, to, .. } = *self.migration;
        let mut run = Run { data: data.clone(), effects: Vec::new(), read: BTreeSet::new() };
        let mut cursor = Vec::new();
        for number in 0..STEPS_MAX {
            let (tag, body) = migration_body(from, to, number, &cursor);
            let state = WatchedState::for_all_reads(Arc::new(run.data.clone()));
            let call =
                module.call_writing(Export::Migrate, tag, &body, number + 1, state.clone())?;
            run.read.extend(state.take_read());
            run.data.write(call.writes);
            run.effects.extend(call.effects);
            match call.outcome {
                Ok(ModuleReturn::NextStep(next)) => cursor = next,
                Ok(ModuleReturn::Success(_)) => return Ok(Some(run)),
                Ok(ModuleReturn::ApplicationError { .. }) | Err(_) => break,
            }
        }
        Ok(None)
    }

    /// Returns false for the libraries' own records, for indexes, and for a collection that the new module has removed.
    fn is_compared(&self, name: &str) -> bool {
        let old = self.old.description.find(name, Namespace::Data);
        match self.new.description.find(name, Namespace::Data) {
            Some(new) => !new.is_derived(),
            None => old.is_none() && !name.starts_with(RESERVED_PREFIX),
        }
    }

    /// Returns true if a read of this collection has met rows, or runs none of the author's code.
    fn is_covered(&self, name: &str, filled: &BTreeSet<String>) -> bool {
        let declared = self.new.description.find(name, Namespace::Data);
        // The conversion of a table rebuilds its indexes.
        let index = declared.and_then(|declared| declared.index.as_ref());
        filled.contains(name)
            || name.starts_with(RESERVED_PREFIX)
            || self.input(name).is_some_and(|input| input.kind == "unread")
            || index.is_some_and(|index| self.input(&index.table).is_some())
    }

    fn is_same_data(&self, of_old: &InMemoryState, of_new: &InMemoryState) -> Result<bool, Fault> {
        for key in of_old.0.keys().chain(of_new.0.keys()).collect::<BTreeSet<_>>() {
            let name = name_of(key);
            let values = [of_old.0.get(key), of_new.0.get(key)];
            if values[0] == values[1] || !self.is_compared(&name) {
                continue;
            }
            let declared = self.new.description.find(&name, Namespace::Data);
            let (Some(collection), [Some(expected), Some(actual)]) = (declared, values) else {
                return Ok(false);
            };
            let side = Side { module: self.new, collection };
            let read = side.rewrite_one(expected)?.zip(side.rewrite_one(actual)?);
            if !read.is_some_and(|(expected, actual)| is_same(&expected, &actual)) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Adds the row for `model`, or else up to three rows. Adds none unless the collection is a set, or has plain JSON.
fn add_rows(
    data: &mut InMemoryState,
    collection: &Collection,
    round: usize,
    model: Option<&Model>,
) {
    let value = |round, model| -> Value {
        if collection.kind == "set" {
            return Value::default();
        }
        let row = old_rows::row(collection, &collection.value, round, model);
        to_row(collection.version(), &row).into()
    };
    let is_plain = match collection.kind.as_str() {
        "map" | "item" | "sequence" => collection.is_json(),
        kind => kind == "set",
    };
    let Some(key_types) = collection.key.as_deref().filter(|_| is_plain) else { return };
    if let Some(model) = model {
        data.0.insert(model.key.clone(), value(round, Some(&model.value)));
        return;
    }
    for (number, round) in (1..).zip(round..=round + round % 3) {
        let Some(key) = samples::key(key_types, number) else { return };
        data.0.insert([collection.rows_prefix(), key].concat(), value(round, None));
    }
}
