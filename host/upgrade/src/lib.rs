//! Finds the stored data that another version of a module would lose, or read with another meaning. Nodes and
//! the simulator ask this crate, for modules in any language.
//!
//! Both modules describe what they store. Their collections, keys and `types` show a changed meaning, however
//! large the data is. Then both decode the `rows` and encode them again. That shows whether a removed field has
//! values, and covers what a module cannot describe. Entries that a migration has written have the new types, so
//! they are only searched for fields that it has forgotten. So are the rows that an upgrade converts.
//!
//! This crate is internal: its API may change in any release.

pub mod background;
mod change;
mod description;
mod entries;
mod json;
mod moved_values;
mod omitted_fields;
mod rows;
mod types;
mod unused_fields;
mod values;
mod version;

use std::collections::BTreeSet;

use quorate_core::context::MODULE_DATA;
use quorate_core::module::{Manifest, ModuleHash, ModuleLimits, Modules};
use quorate_core::state::{Fault, StateView};
use quorate_core::{query, stored_modules};

use change::{Cause, Finding};
pub use change::{DataChange, unreadable_hint};
use description::Collection;
use entries::Entry;
pub use json::split_row_version;
use rows::{RowComparison, RowFindings};
use version::Version;

/// An activation that keeps the data, and has run on a copy of the state.
#[derive(Clone, Copy)]
#[expect(missing_debug_implementations, reason = "it consists of closures and whole states")]
pub struct Upgrade<'a> {
    /// Has loaded the new module.
    pub modules: &'a dyn Modules,
    pub limits: &'a ModuleLimits,
    pub new: ModuleHash,
    pub before: &'a dyn StateView,
    pub after: &'a dyn StateView,
    /// Returns true for the keys of the state that the activation has written.
    pub is_written: &'a dyn Fn(&[u8]) -> bool,
    /// If set, only the rows that a scan of this view shows are compared. The types are compared anyway.
    pub changed: Option<&'a dyn StateView>,
    /// Gets the number of rows that were just compared. Once it returns false, only the first rows of each remaining
    /// collection are compared.
    pub goes_on: &'a dyn Fn(usize) -> bool,
}

#[derive(Debug, Default)]
pub struct Comparison {
    /// Reasons to refuse the new module.
    pub changes: Vec<DataChange>,
    /// Says what was not compared.
    pub warnings: Vec<String>,
    /// True if rows were left out that may have lost values.
    pub is_unfinished: bool,
    /// True if a migration of the author runs. Otherwise the activation leaves all rows as they are.
    pub migrates: bool,
}

impl Upgrade<'_> {
    /// Returns the remedy for a value that the new module cannot decode, in its language.
    pub fn unreadable_hint(&self) -> Result<&'static str, Fault> {
        let new = Version::new(self.modules, self.new, self.limits)?;
        Ok(unreadable_hint(&new.description.language))
    }

    /// Returns the row at which the new module's check of the data traps, among the first from the key `start` on.
    pub fn trapping_row(&self, start: &[u8]) -> Result<Option<String>, Fault> {
        let new = Version::new(self.modules, self.new, self.limits)?;
        let start = [&[MODULE_DATA], start].concat();
        for (key, value) in entries::batch_from(self.after, &[MODULE_DATA], &start)? {
            let mut collections = new.description.collections.iter();
            let Some(collection) = collections.find(|it| key.starts_with(&it.rows_prefix())) else {
                continue;
            };
            if !collection.is_derived() && new.rewrite(collection, [&*value].into_iter())?.is_none()
            {
                let shown = new.show_key(collection, &key[collection.rows_prefix().len()..])?;
                return Ok(
                    shown.map(|shown| format!("in {}, at the key {}", collection.name, shown.text))
                );
            }
        }
        Ok(None)
    }

    /// Compares the active module of `before` with the new one.
    pub fn compare(&self) -> Result<Comparison, Fault> {
        let Some(active) = query::active_module(self.before)?.filter(|it| it.hash != self.new)
        else {
            return Ok(Comparison::default());
        };
        if !self.modules.is_loaded(active.hash) {
            query::load_module(self.before, self.modules, active.hash)?;
        }
        let next = match query::migration(self.after)? {
            Some(migration) => Some(migration.next),
            None => query::active_module(self.after)?,
        };
        let next = next.map_or_else(|| active.manifest.clone(), |next| next.manifest);
        let direction = next.state_version.cmp(&active.manifest.state_version);
        // Without a migration, the writes are those of a module that has read the data with its own types.
        let upgrade = if direction.is_ne() {
            *self
        } else {
            Upgrade { after: self.before, is_written: &|_| false, ..*self }
        };
        let mut old = Version::new(self.modules, active.hash, self.limits)?;
        let mut new = Version::new(self.modules, self.new, self.limits)?;
        let is_upgraded = new.description.upgrades_from.is_some_and(|oldest| {
            (oldest..next.state_version).contains(&active.manifest.state_version)
        });
        let migrates = direction.is_ne() && !is_upgraded;
        let migrating =
            if next.migrates_from.contains(&active.manifest.state_version) { &new } else { &old };
        let jump =
            jump_warning(&active.manifest, &next).filter(|_| !migrating.description.refuses_jumps);
        let warnings = Vec::from_iter(jump);
        match (old.is_described, new.is_described) {
            (false, false) => {
                return Ok(Comparison { warnings, migrates, ..Comparison::default() });
            }
            (false, true) => upgrade.guess_collections(&mut old, &new)?,
            (true, false) => upgrade.guess_collections(&mut new, &old)?,
            (true, true) => {}
        }
        let history = stored_modules::activations(self.before)?;
        let activations = |hash| history.iter().filter(|(_, it)| it.hash == hash).count();
        let pair = Pair {
            upgrade: &upgrade,
            old: &old,
            new: &new,
            is_rollback: activations(self.new) > 0,
            follows_rollback: activations(active.hash) > 1,
            migrates_up: direction.is_gt(),
            old_state_version: active.manifest.state_version,
        };
        let mut comparison = Comparison { migrates, ..pair.compare()? };
        comparison.warnings.extend(warnings);
        Ok(comparison)
    }

    /// Lists the collections with data that a module without a description knows.
    fn guess_collections(
        &self,
        module: &mut Version<'_>,
        other: &Version<'_>,
    ) -> Result<(), Fault> {
        for name in entries::names(self.after, false)? {
            let mut collection = Collection::guessed(name, "");
            let Some(entry) = entries::first(self.after, &collection.prefix())? else { continue };
            let is_new = module.hash == self.new;
            // A module without the check may use any collection, so nothing counts as removed.
            if module.check_entry(entry)?.map_or(is_new, |check| check.unknown.is_empty()) {
                if module.has_index(&collection.name)? {
                    collection.kind = "index".to_owned();
                }
                module.description.collections.push(collection);
            }
        }
        // Only its code knows its timers, so assume that it handles all.
        for name in entries::names(self.after, true)? {
            let is_of_jobs =
                other.description.find(&name, false).is_some_and(|it| it.kind == "jobs");
            if !is_of_jobs && (other.description.lists_timers || module.hash == self.new) {
                module.description.collections.push(Collection::guessed(name, "timers"));
            }
        }
        Ok(())
    }
}

/// Only one migration runs. An older library cannot say whether it does the work of the others.
fn jump_warning(active: &Manifest, next: &Manifest) -> Option<String> {
    let from = active.state_version;
    let to = next.state_version;
    let others = if next.migrates_from.contains(&from) {
        &next.migrates_from
    } else {
        &active.migrates_down_to
    };
    let skipped =
        others.iter().find(|version| from.min(to) < **version && **version < from.max(to))?;
    Some(format!(
        "the migration of state version {skipped} does not run: one migration must take the data from version {from} to {to}"
    ))
}

/// The two versions of an [`Upgrade`].
struct Pair<'a> {
    upgrade: &'a Upgrade<'a>,
    old: &'a Version<'a>,
    new: &'a Version<'a>,
    is_rollback: bool,
    /// The active module came back by a rollback, which left the data of its successor.
    follows_rollback: bool,
    migrates_up: bool,
    old_state_version: u32,
}

impl Pair<'_> {
    fn compare(&self) -> Result<Comparison, Fault> {
        let mut found = self.removed()?;
        let mut unsettled = Vec::new();
        for new in &self.new.description.collections {
            let old = self.source_of(new)?;
            let (suspects, changed): (Vec<_>, Vec<_>) = self
                .compare_types(old, new)?
                .into_iter()
                .filter(|finding| !self.is_dropped(finding))
                .partition(|finding| finding.cause == Cause::Unchecked);
            // Bytes without names cannot show more than their types have shown.
            let may_show_more = changed.is_empty() || new.codec == "json";
            if may_show_more && !new.is_timers() && !new.is_derived() {
                unsettled.push((old, new, suspects));
            }
            found.extend(changed);
        }
        unsettled.sort_by_key(|(.., suspects)| suspects.is_empty());
        let mut unfinished = Vec::new();
        let mut warnings = Vec::new();
        for (old, new, suspects) in unsettled {
            let RowFindings { found: changed, is_finished, unknown_defaults } =
                RowComparison::new(self, old, new).run()?;
            found.extend(changed);
            let warn =
                |place| format!("rows leave out {place}, and its default could not be compared");
            warnings.extend(unknown_defaults.iter().map(warn));
            if !is_finished {
                found.extend(suspects);
                unfinished.push(new.name.as_str());
            }
        }

        let mut places = BTreeSet::new();
        found.retain(|finding| !self.is_dropped(finding) && places.insert(finding.place.clone()));
        let explain = |it: &Finding| it.explain(&self.new.description.language, self.is_rollback);
        let is_expected = |it: &mut Finding| it.cause == Cause::Leftover && self.follows_rollback;
        let expected = found.extract_if(.., is_expected).map(|it| explain(&it).to_string());
        warnings.extend(expected);
        if !unfinished.is_empty() {
            let names = unfinished.join(", ");
            warnings.push(format!("only some rows were searched for lost values in: {names}"));
        }
        if !self.new.is_described && !stored_modules::is_data_empty(self.upgrade.after)? {
            let text = "the new module does not describe its types, so keys, units and timers were not compared";
            warnings.push(text.to_owned());
        }
        Ok(Comparison {
            changes: found.iter().map(explain).collect(),
            warnings,
            is_unfinished: !unfinished.is_empty(),
            migrates: false,
        })
    }

    fn is_dropped(&self, Finding { place, cause, .. }: &Finding) -> bool {
        cause.is_drop() && self.new.description.dropped.contains(place)
    }

    /// Finds the collections and timers that the new module lacks.
    fn removed(&self) -> Result<Vec<Finding>, Fault> {
        let [old, new] = [self.old, self.new].map(|version| &version.description);
        // A rollback leaves a later collection as it is, for the next deployment. But if the earlier module has
        // an empty collection of its own, this may be the same one under another name.
        let mut may_leave = self.is_rollback;
        for own in new.collections.iter().filter(|it| !it.is_timers() && !it.is_derived()) {
            may_leave &= old.find(&own.name, false).is_some()
                || entries::first(self.upgrade.after, &own.prefix())?.is_some();
        }
        let mut found = Vec::new();
        for old in &old.collections {
            let is_kept = new.find(&old.name, old.is_timers()).is_some();
            if is_kept || old.is_derived() || (may_leave && !old.is_timers()) {
                continue;
            }
            if entries::first(self.upgrade.after, &old.prefix())?.is_some() {
                let cause = if old.is_timers() { Cause::Timers } else { Cause::Collection };
                found.push(cause.at(&old.name));
            }
        }
        Ok(found)
    }

    /// Compares the kinds, keys and types of a collection, unless all its entries have the new ones.
    fn compare_types(
        &self,
        old: Option<&Collection>,
        new: &Collection,
    ) -> Result<Vec<Finding>, Fault> {
        let Upgrade { before, after, is_written, .. } = *self.upgrade;
        let kept = |prefix: Vec<u8>| entries::find(after, &prefix, |key| !is_written(key));
        if !self.old.is_described || !self.new.is_described {
            return Ok(Vec::new());
        }
        let Some(old) = old else {
            let is_own = !self.is_rollback && !new.is_derived() && !new.is_timers();
            let leftover = if is_own { kept(new.prefix())? } else { None };
            return Ok(Vec::from_iter(leftover.map(|_| Cause::Leftover.at(&new.name))));
        };
        if entries::first(before, &old.prefix())?.is_none() {
            return Ok(Vec::new());
        }
        if old.name != new.name {
            let key = first_row(after, new)?.map(|(key, _)| key).unwrap_or_default();
            let key = self.compare_key(old, new, &key)?;
            return Ok(key.into_iter().chain(compare_value(old, new)).collect());
        }
        // The preparation of an index has removed the entries that it found under its name.
        if old.kind != new.kind && (new.kind == "index" || kept(new.prefix())?.is_some()) {
            let cause = Cause::Kind { was: old.kind.clone(), is: new.kind.clone() };
            return Ok(vec![cause.at(&new.name)]);
        }
        if old.kind != new.kind || new.is_derived() {
            return Ok(Vec::new());
        }
        // A migration that converts the values leaves their keys as they are.
        let prefix = new.rows_prefix();
        let is_old = |key: &[u8]| !is_written(key) || matches!(before.get(key), Ok(Some(_)));
        let mut found = Vec::new();
        if let Some((key, _)) = entries::find(after, &prefix, is_old)? {
            found.extend(self.compare_key(old, new, &key[prefix.len()..])?);
        }
        if kept(prefix)?.is_some() {
            found.extend(compare_value(old, new));
            // The active module has written its rows after that version.
            let late =
                new.upgrade_for(old).filter(|upgrade| upgrade.version <= self.old_state_version);
            found.extend(late.map(|upgrade| Cause::LateUpgrade(upgrade.version).at(&new.name)));
        }
        Ok(found)
    }

    /// Returns the collection of the active module that has the data of `new`: the one of the same name, or the one
    /// whose entries a migration has moved there unchanged.
    fn source_of(&self, new: &Collection) -> Result<Option<&Collection>, Fault> {
        let Upgrade { before, after, .. } = *self.upgrade;
        let namesake = self.old.description.find(&new.name, new.is_timers());
        let may_be_renamed = self.old.is_described && self.new.is_described && !new.is_derived();
        let row = first_row(after, new)?.filter(|_| may_be_renamed);
        if row.is_none() || entries::first(before, &new.prefix())?.is_some() {
            return Ok(namesake);
        }
        let mut sources = Vec::new();
        for old in self.old.description.collections.iter().filter(|old| old.kind == new.kind) {
            if first_row(before, old)? == row && first_row(after, old)?.is_none() {
                sources.push(old);
            }
        }
        Ok(if let [old] = sources[..] { Some(old) } else { namesake })
    }

    fn compare_key(
        &self,
        old: &Collection,
        new: &Collection,
        key: &[u8],
    ) -> Result<Option<Finding>, Fault> {
        let Some(was) = self.old.show_key(old, key)? else { return Ok(None) };
        let is = self.new.show_key(new, key)?.map(|is| is.types);
        if is.as_ref() == Some(&was.types) {
            return Ok(None);
        }
        let (row, was) = (Some(was.text), was.types);
        let is = is.unwrap_or_else(|| "another type".to_owned());
        let cause =
            if new.is_timers() { Cause::TimerKey { was, is } } else { Cause::Key { was, is } };
        Ok(Some(Finding { row, ..cause.at(&new.name) }))
    }
}

/// Returns the first row of a collection, with its key after the prefix.
fn first_row(state: &dyn StateView, of: &Collection) -> Result<Option<Entry>, Fault> {
    let prefix = of.rows_prefix();
    let first = entries::first(state, &prefix)?;
    Ok(first.map(|(key, value)| (key[prefix.len()..].to_vec(), value)))
}

fn compare_value(old: &Collection, new: &Collection) -> Vec<Finding> {
    if old.codec != new.codec {
        return vec![
            Cause::Meaning { was: old.codec.clone(), is: new.codec.clone() }.at(&new.name),
        ];
    }
    types::compare(&new.codec, old.type_for(new), new.type_for(old), &new.name)
}
