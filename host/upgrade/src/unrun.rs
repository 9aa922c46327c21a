//! Finds the code of a new module that will not run: a migration or a row upgrade for a state version that the data has
//! passed, a migration that it skips, and an `init` that does more than the one which has run.

mod old_rows;
mod results;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_core::context::Effect;
use quorate_core::keys::{self, TimerEvent};
use quorate_core::memory::InMemoryState;
use quorate_core::module::{Export, Manifest, ModuleHash, ModuleReturn, Modules, Trap};
use quorate_core::module_input::tag;
use quorate_core::state::{Fault, StateView, Value};
use quorate_core::{query, stored_modules};
use quorate_layout::key::collection_in;

use self::results::Results;
use crate::check::Check;
use crate::description::{DeclaredMigration, Namespace, RowUpgrade};
use crate::objection::{Objection, ObjectionKind};
use crate::version::{Side, Version, WritingCall};

const IS_NEW: &str = "is new";
const HAS_CHANGED: &str = "has changed";

/// Returns an objection for each state version whose conversions in `new` its activation leaves out. Reads only a few
/// rows. Blocks.
pub fn unrun_migrations(
    state: &dyn StateView,
    modules: &dyn Modules,
    new: ModuleHash,
    manifest: &Manifest,
) -> Result<Vec<Objection>, Fault> {
    let Some(active) = query::active_module(state)? else { return Ok(Vec::new()) };
    let has_migrations =
        !manifest.migrates_from.is_empty() || !active.manifest.migrates_down_to.is_empty();
    if !has_migrations && manifest.state_version == 1 {
        return Ok(Vec::new());
    }
    let old = Version::load(state, modules, active.hash)?;
    let is_returning = was_active(state, new)?;
    let new = Version::load(state, modules, new)?;

    let mut objections = Vec::new();
    // A module that was active before has the migrations of its own time.
    if !is_returning {
        objections.extend(late(state, &active.manifest, &old, &new)?);
    }
    // A migration up is code of the new module, and a migration down is code of the old one.
    let goes_up = manifest.migrates_from.contains(&active.manifest.state_version);
    let migrator = if goes_up { &new } else { &old };
    if !migrator.description.refuses_jumps {
        let migratable =
            if goes_up { &manifest.migrates_from } else { &active.manifest.migrates_down_to };
        objections.extend(skipped(
            migratable,
            active.manifest.state_version,
            manifest.state_version,
        ));
    }
    Ok(objections)
}

fn was_active(state: &dyn StateView, hash: ModuleHash) -> Result<bool, Fault> {
    Ok(stored_modules::activations(state)?.iter().any(|(_, activation)| activation.hash == hash))
}

fn of_migration(version: u32, text: String, remedy: &str) -> Objection {
    Objection::new(ObjectionKind::Unrun, format!("unrun-migration-{version}"), text, remedy)
}

/// Finds the migrations and row upgrades that lead to a state version which the data has already, and that are new or
/// have changed. Those from the same version share an objection.
///
/// For example, two branches each add a migration from version 1 to 2. The first is deployed, and the merge puts both
/// steps into one function. The second step then never runs.
fn late(
    state: &dyn StateView,
    active: &Manifest,
    old: &Version<'_>,
    new: &Version<'_>,
) -> Result<Vec<Objection>, Fault> {
    let reached = active.state_version;
    let mut findings = BTreeMap::<u32, Vec<String>>::new();
    for migration in new.description.migrations.iter().flatten() {
        if migration.to <= reached
            && let Some(novelty) = novelty_of_migration(state, active, old, new, migration)?
        {
            let from = migration.from;
            let finding = format!("the migration from state version {from} {novelty}");
            findings.entry(from).or_default().push(finding);
        }
    }
    for collection in &new.description.collections {
        let name = &collection.name;
        let Some(namesake) = old.description.find(name, collection.namespace()) else { continue };
        if collection.fingerprint.is_some() && collection.fingerprint == namesake.fingerprint {
            continue;
        }
        let old = Side { module: old, collection: namesake };
        let new = Side { module: new, collection };
        // A changed upgrade also changes the rows that have come through earlier ones, so only the last one is named.
        for upgrade in collection.upgrades.iter().rev() {
            let version = upgrade.version;
            if version <= namesake.version()
                && let Some(novelty) = novelty_of_upgrade(state, old, new, upgrade)?
            {
                let finding =
                    format!("the row upgrade of {name} to state version {version} {novelty}");
                findings.entry(version.saturating_sub(1)).or_default().push(finding);
                break;
            }
        }
    }
    let objection = |(from, findings): (u32, Vec<String>)| {
        let findings = findings.join(", and ");
        let text =
            format!("{findings}, but will not run, because the data has version {reached} already");
        of_migration(from, text, "give new steps a new state version")
    };
    Ok(findings.into_iter().map(objection).collect())
}

/// Returns `None` if the active module has the same migration, or may have it.
fn novelty_of_migration(
    state: &dyn StateView,
    active: &Manifest,
    old: &Version<'_>,
    new: &Version<'_>,
    migration: &DeclaredMigration,
) -> Result<Option<&'static str>, Fault> {
    let from = migration.from;
    let Some(migrations) = &old.description.migrations else {
        // The manifest also lists the versions that need only upgrades of rows.
        let is_upgraded = old.description.upgrades_from.is_some_and(|oldest| oldest <= from);
        let is_known = active.migrates_from.contains(&from) && !is_upgraded;
        return Ok(if is_known { None } else { Some(IS_NEW) });
    };
    let Some(earlier) = migrations.iter().find(|earlier| earlier.from == from) else {
        return Ok(Some(IS_NEW));
    };
    let has_changed = differ(earlier.fingerprint.as_ref(), migration.fingerprint.as_ref())
        && results::of_migration(state, old, new, migration)? != Results::Equal;
    Ok(if has_changed { Some(HAS_CHANGED) } else { None })
}

/// Returns `None` if the active module has the same upgrade, or may have it.
fn novelty_of_upgrade(
    state: &dyn StateView,
    old: Side<'_>,
    new: Side<'_>,
    upgrade: &RowUpgrade,
) -> Result<Option<&'static str>, Fault> {
    let mut upgrades = old.collection.upgrades.iter();
    let Some(earlier) = upgrades.find(|earlier| earlier.version == upgrade.version) else {
        return Ok(Some(IS_NEW));
    };
    // The results go first, because most upgrades have no fingerprint.
    let has_changed = match results::of_upgrade(state, old, new, earlier)? {
        Results::Equal => false,
        Results::Different => true,
        Results::Unknown => differ(earlier.fingerprint.as_ref(), upgrade.fingerprint.as_ref()),
    };
    Ok(if has_changed { Some(HAS_CHANGED) } else { None })
}

/// Returns true if both fingerprints are known, and differ.
fn differ(earlier: Option<&String>, later: Option<&String>) -> bool {
    earlier.zip(later).is_some_and(|(earlier, later)| earlier != later)
}

/// Finds the state versions with a migration of their own, over which the activation jumps.
///
/// For example, an activation from version 1 to 3 runs only the migration from 1, and not the one from 2. That is right
/// only if the first migration does the work of both, which this check cannot know.
fn skipped(migratable: &[u32], from: u32, to: u32) -> impl Iterator<Item = Objection> {
    let is_between = move |version: &&u32| from.min(to) < **version && **version < from.max(to);
    migratable.iter().filter(is_between).map(move |version| {
        let text = format!(
            "the migration of state version {version} does not run: one migration must take the data from version {from} to {to}"
        );
        of_migration(*version, text, "deploy each state version in turn")
    })
}

/// Runs the `init` of both modules on empty data. Objects if the new one leaves rows or timers that the old one does not,
/// and that neither the data nor the migration has.
pub(crate) fn init(
    check: &Check<'_>,
    old: &Version<'_>,
    new: &Version<'_>,
) -> Result<Option<Objection>, Fault> {
    if !old.is_described || !new.is_described || was_active(&**check.before, new.hash)? {
        return Ok(None);
    }
    let run = |module: &Version<'_>| {
        module.call_writing(Export::Init, tag::INIT, &[], 1, Arc::new(InMemoryState::default()))
    };
    let succeeds = |call: &WritingCall| {
        matches!(call.outcome, Ok(ModuleReturn::Success(_)) | Err(Trap::NoSuchExport))
    };
    let inits = Inits { check, module: new, old: run(old)?, new: run(new)? };
    let difference = match (succeeds(&inits.old), succeeds(&inits.new)) {
        // The old `init` needs an argument, so its effects are unknown.
        (false, _) => return Ok(None),
        (true, false) => "fails without an argument".to_owned(),
        (true, true) => {
            let mut missed = inits.missed_collections()?;
            missed.extend(inits.missed_timers()?);
            if missed.is_empty() {
                return Ok(None);
            }
            format!("sets {}", Vec::from_iter(missed).join(", "))
        }
    };
    Ok(Some(Objection::new(
        ObjectionKind::Unrun,
        "unrun-init",
        format!(
            "the new init {difference}, but will not run, because only an installation runs it"
        ),
        "increase the state version, and do the same in a migration",
    )))
}

/// The results of both modules' `init`.
struct Inits<'a> {
    check: &'a Check<'a>,
    /// The new module.
    module: &'a Version<'a>,
    old: WritingCall,
    new: WritingCall,
}

impl Inits<'_> {
    fn missed_collections(&self) -> Result<BTreeSet<String>, Fault> {
        let mut missed = BTreeSet::new();
        for (key, value) in &self.new.writes {
            let name = name_in(keys::module_key_of(key).unwrap_or_default());
            let declared = self.module.description.find(&name, Namespace::Data);
            let (Some(collection), Some(value)) = (declared, value) else { continue };
            if collection.is_derived()
                || missed.contains(&name)
                || self.check.written.contains(&name)
            {
                continue;
            }
            // A row of an earlier type may mean the same.
            let means_the_same = |other: Option<&Value>| match other {
                None => Ok(false),
                Some(other) if other == value => Ok(true),
                Some(other) => self
                    .module
                    .rewrite(collection, [&**other].into_iter())
                    .map(|read| read.is_some_and(|read| read.get(0) == Some(&**value))),
            };
            if !means_the_same(self.old.writes.get(key).and_then(Option::as_ref))?
                && !means_the_same(self.check.after.get(key)?.as_ref())?
            {
                missed.insert(name);
            }
        }
        Ok(missed)
    }

    fn missed_timers(&self) -> Result<BTreeSet<String>, Fault> {
        let mut missed = BTreeSet::new();
        for effect in self.new.effects.iter().filter(|effect| !self.old.effects.contains(effect)) {
            let Effect::SetTimer { key, .. } = effect else { continue };
            let name = name_in(key);
            // The library sets its own timers, such as those of schedules, at each activation.
            if self.module.description.find(&name, Namespace::Timers).is_none() {
                continue;
            }
            let stored = keys::timer(&TimerEvent::Module(key).name());
            let is_earlier = |earlier: &Effect| matches!(earlier, Effect::SetTimer { key: other, .. } if other == key);
            let is_changed = self.old.effects.iter().any(is_earlier);
            let is_set = !is_changed && self.check.after.get(&stored)?.is_some();
            if !is_set && !(self.check.is_written)(&stored) {
                missed.insert(name);
            }
        }
        Ok(missed)
    }
}

/// Returns the name of the collection or the timers with which a key of the module begins.
fn name_in(key: &[u8]) -> String {
    String::from_utf8_lossy(collection_in(key)).into_owned()
}
