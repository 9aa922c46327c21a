//! Finds the ways in which a deployment can close the way back: data that the new module may write, and to which the
//! check of a rollback would object.
//!
//! Those rows do not exist yet. So this compares what both modules declare, and tries their functions with made-up rows
//! (`samples.rs`): the conversion back, and the unique indexes.

mod conversion_back;

use std::sync::Arc;

use quorate_core::data_check;
use quorate_core::memory::InMemoryState;
use quorate_core::module::{Manifest, ModuleHash, ModuleReturn, Modules};
use quorate_core::query;
use quorate_core::state::{Fault, StateView};

use self::conversion_back::TriedConversion;
use crate::conversion::{Conversion, Release, runs_migration};
use crate::description::{Collection, Description, Namespace};
use crate::entries::Entry;
use crate::new_values::NewValue;
use crate::version::{Fuel, Side, Version};
use crate::{entries, new_values, samples, types};

/// Returns the obstacles to a rollback from the module `new` to the active one. Each continues the sentence "this
/// closes the way back". Blocks.
pub fn obstacles_to_rollback(
    state: &dyn StateView,
    modules: &dyn Modules,
    new: ModuleHash,
    new_manifest: &Manifest,
) -> Result<Vec<String>, Fault> {
    let Some(active) = query::active_module(state)? else { return Ok(Vec::new()) };
    let from = active.manifest.state_version;
    let to = new_manifest.state_version;
    let old = Version::load(state, modules, active.hash)?;
    let new = Version::load(state, modules, new)?;
    let earlier = Release { module: &old, manifest: &active.manifest };
    let later = Release { module: &new, manifest: new_manifest };
    if Conversion::between(later, earlier, &[]).is_none() {
        return Ok(vec![format!(
            "at once, because nothing converts the data from state version {to} back to {from}"
        )]);
    }
    if !old.is_described || !new.is_described {
        let doubt = "at once, because the check cannot follow the conversion back";
        return Ok(if from == to { Vec::new() } else { vec![doubt.to_owned()] });
    }
    let way_back = WayBack {
        old: &old,
        new: &new,
        migrates: runs_migration(&new, from, to),
        tried: if from == to { None } else { TriedConversion::run(earlier, later)? },
    };
    let mut obstacles = Vec::new();
    for collection in &new.description.collections {
        obstacles.extend(way_back.of_collection(collection));
    }
    for index in old.description.collections.iter().filter(|index| is_unique(index)) {
        obstacles.extend(way_back.of_unique_index(index)?);
    }
    obstacles.extend(way_back.of_replaced_collections(state)?);
    Ok(obstacles)
}

struct WayBack<'a> {
    old: &'a Version<'a>,
    new: &'a Version<'a>,
    /// True if a migration leads back, which may convert any collection.
    migrates: bool,
    /// `None` if nothing is converted, or if the conversion fails with made-up rows.
    tried: Option<TriedConversion>,
}

impl WayBack<'_> {
    fn of_collection(&self, new: &Collection) -> Vec<String> {
        let name = &new.name;
        let old = self.old.description.find(name, new.namespace());
        if new.is_timers() && old.is_none_or(|old| has_other_keys(old, new)) {
            return vec![format!(
                "once a timer of {name} is set, which the old module cannot fire"
            )];
        }
        if new.is_timers() || new.is_derived() {
            return Vec::new();
        }
        // A rollback leaves a new collection stored.
        let found = old.map(|old| values_beyond(old, new)).unwrap_or_default();
        let is_upgraded = old.is_some_and(|old| old.version() != new.version());
        match self.tried.as_ref().filter(|tried| tried.has_rows_of(name)) {
            Some(tried) if tried.converts(name) => tried.obstacles_in(name),
            None if is_upgraded || self.migrates => self.doubts(old, new, &found),
            _ => found.iter().map(NewValue::to_string).collect(),
        }
    }

    /// Returns the obstacles in a collection whose conversion back could not be tried.
    fn doubts(
        &self,
        old: Option<&Collection>,
        new: &Collection,
        found: &[NewValue],
    ) -> Vec<String> {
        let doubt = |value: &NewValue| {
            if !value.is_absence() {
                Some(unless_converted(&value.path))
            } else if self.migrates {
                Some(format!("unless the conversion back restores {}", value.path))
            } else {
                // The way back of a row upgrade returns whole rows of the old type.
                None
            }
        };
        let mut doubts: Vec<String> = found.iter().filter_map(doubt).collect();
        if doubts.is_empty() && old.is_none_or(|old| old.version() != new.version()) {
            doubts.push(unless_converted(&new.name));
        }
        doubts
    }

    fn of_unique_index(&self, old: &Collection) -> Result<Option<String>, Fault> {
        let name = &old.name;
        let new = self.new.description.find(name, old.namespace());
        let Some(new) = new.filter(|new| is_unique(new)) else {
            return Ok(Some(format!(
                "once two rows have the same field in the unique index {name}"
            )));
        };
        let is_unchanged = old.fingerprint.is_some() && old.fingerprint == new.fingerprint;
        if is_unchanged || !self.computes_other_entries(old)? {
            return Ok(None);
        }
        Ok(Some(format!(
            "once two rows have the same field in the unique index {name}, as the old module computes it"
        )))
    }

    /// Returns true if the modules give a made-up row different entries in `index`.
    fn computes_other_entries(&self, index: &Collection) -> Result<bool, Fault> {
        let table = index.index.as_ref().map_or("", |options| &options.table);
        let [old, new] = [self.old, self.new].map(|module| {
            module
                .description
                .find(table, Namespace::Data)
                .filter(|_| module.description.lists_entries)
        });
        // The entries of an upgraded row differ because the row does.
        let is_comparable =
            |old: &&Collection| new.is_some_and(|new| new.version() == old.version());
        let Some(collection) = old.filter(is_comparable) else { return Ok(false) };
        for round in 0..samples::rounds(collection) {
            let side = Side { module: self.old, collection };
            let Some(row) = samples::row(side, round, &[])? else { continue };
            let old = entries_of(self.old, table, index, &row)?;
            let new = entries_of(self.new, table, index, &row)?;
            if old.zip(new).is_some_and(|(old, new)| old != new) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// A rollback takes an empty collection that only the old module has for one that the new module has renamed
    /// (`collections.rs`). It then leaves no new collection behind.
    fn of_replaced_collections(&self, state: &dyn StateView) -> Result<Vec<String>, Fault> {
        if self.migrates {
            return Ok(Vec::new());
        }
        let old = &self.old.description;
        let new = &self.new.description;
        for removed in only_in(old, new) {
            if entries::first(state, &removed.prefix())?.is_none() {
                let obstacle = |added: &Collection| {
                    format!(
                        "once {} has data, which the old module may expect in {}",
                        added.name, removed.name
                    )
                };
                return Ok(only_in(new, old).map(obstacle).collect());
            }
        }
        Ok(Vec::new())
    }
}

/// Returns the kinds of values that `new` can store, and that `old` would refuse or drop.
fn values_beyond(old: &Collection, new: &Collection) -> Vec<NewValue> {
    let name = &new.name;
    if old.kind != new.kind || old.codec != new.codec || has_other_keys(old, new) {
        return vec![NewValue::unreadable(name)];
    }
    if !new.is_json() {
        let findings = types::compare(&new.codec, &new.value, &old.value, name);
        return findings.iter().map(|finding| NewValue::unreadable(&finding.path)).collect();
    }
    let mut found = new_values::find(&new.value, &old.value, name);
    found.extend(new_values::beyond_limits(new, old, &found));
    found
}

/// Returns the keys that `row` of `table` has in `index`, or `None` if the module fails at the row.
fn entries_of(
    module: &Version<'_>,
    table: &str,
    index: &Collection,
    (key, value): &Entry,
) -> Result<Option<Vec<Vec<u8>>>, Fault> {
    // A key of the state begins with a byte that the module does not see.
    let input = data_check::rows_input(table, [(&key[1..], &**value)].into_iter());
    let no_data = Arc::new(InMemoryState::default());
    let Ok(ModuleReturn::Success(response)) =
        module.check_data(&input, no_data, Fuel::ForRows(1))?
    else {
        return Ok(None);
    };
    let prefix = index.prefix();
    let mut keys = Vec::new();
    let listed = data_check::visit_entries(&response, |key, _| {
        if key.starts_with(&prefix[1..]) {
            keys.push(key.to_vec());
        }
    });
    keys.sort();
    Ok(listed.ok().map(|()| keys))
}

fn is_unique(index: &Collection) -> bool {
    index.index.as_ref().is_some_and(|options| options.unique && !options.staged)
}

fn unless_converted(path: &str) -> String {
    format!("unless the conversion back keeps the values of {path}")
}

fn has_other_keys(old: &Collection, new: &Collection) -> bool {
    old.key.is_some() && new.key.is_some() && old.key != new.key
}

/// Returns the collections with rows that `one` has, and `other` lacks.
fn only_in<'a>(
    one: &'a Description,
    other: &'a Description,
) -> impl Iterator<Item = &'a Collection> {
    one.collections.iter().filter(|own| {
        !own.is_timers() && !own.is_derived() && other.find(&own.name, own.namespace()).is_none()
    })
}
