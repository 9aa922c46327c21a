//! Finds the values that a conversion back does not return.
//!
//! Suppose that version 2 stores cents, and its way back rounds them down to euros. Comparing 1999 with 19 shows only that
//! the value was converted. So the check converts the data forward again, and compares 1999 with 1900.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_core::query;
use quorate_core::state::{Fault, StateView};
use serde_json::Value;

use crate::change::{Cause, DataPath, Finding};
use crate::check::{Check, Findings, Scope};
use crate::conversion::{Conversion, Release, SmallCopy};
use crate::description::Collection;
use crate::entries::{self, Batches, Entry};
use crate::json::parse;
use crate::objection::{Objection, ObjectionKind};
use crate::supervisor::Supervisor;
use crate::trial::{TrialState, WrittenCollections};
use crate::values::ValueComparison;
use crate::version::Version;

/// Further paths in a collection count as the collection. In untyped JSON, each row may have names of its own.
const PATHS_MAX: usize = 100;

const REMEDY: &str = "correct such rows, or deploy a corrected module instead of the rollback";

impl Check<'_> {
    /// Adds the values that a conversion back loses to `findings`. Does nothing unless the state version falls.
    ///
    /// `copy` is the state of the trial. This changes it, so nothing may read it afterwards. `make_room` is called after
    /// each step that has written to it.
    pub fn check_way_back(
        &self,
        copy: &impl TrialState,
        make_room: &dyn Fn() -> Result<(), Fault>,
        findings: &mut Findings,
    ) -> Result<(), Fault> {
        let Some(active) = query::active_module(&**self.before)? else { return Ok(()) };
        let is_way_back = self.new_manifest.state_version < active.manifest.state_version;
        if !is_way_back || findings.unreadable.is_some() || !findings.is_complete {
            return Ok(());
        }
        let later = Version::load(&**self.before, self.modules, active.hash)?;
        let earlier = Version::load(&**self.after, self.modules, self.new)?;
        // The comparison has an objection to a conversion of undescribed types.
        if !later.is_described || !earlier.is_described {
            return Ok(());
        }
        let later = Release { module: &later, manifest: &active.manifest };
        let earlier = Release { module: &earlier, manifest: self.new_manifest };
        let objections = match self.scope {
            Scope::BeforeMigration(changes) => {
                self.of_newest_rows(later, earlier, changes.view_of(self.before))?
            }
            _ => self.of_all_rows(later, earlier, copy, make_room)?,
        };
        findings.is_complete = self.supervisor.goes_on(0);
        for objection in objections {
            findings.comparison.object(objection);
        }
        Ok(())
    }

    fn of_all_rows(
        &self,
        later: Release<'_>,
        earlier: Release<'_>,
        copy: &impl TrialState,
        make_room: &dyn Fn() -> Result<(), Fault>,
    ) -> Result<Vec<Objection>, Fault> {
        let mut written = self.written.clone();
        let mut goes_on = || make_room().map(|()| self.supervisor.goes_on(0));
        let is_converted = match Conversion::between(earlier, later, &[]) {
            Some(forward) => forward.run(copy, &mut written, &mut goes_on)?,
            None => false,
        };
        if !is_converted {
            let converted = collections_in(later.module, self.written);
            return Ok(converted.map(unconfirmed).collect());
        }
        let trip = RoundTrip { module: later.module, before: &**self.before, after: &*copy.view() };
        Ok(trip.losses(&written, Some(&**self.supervisor))?.iter().map(lost).collect())
    }

    /// Converts only the rows that were written after the trial. If that fails, the activation fails too, or the
    /// conversion needs the other rows.
    fn of_newest_rows(
        &self,
        later: Release<'_>,
        earlier: Release<'_>,
        rows: Arc<dyn StateView>,
    ) -> Result<Vec<Objection>, Fault> {
        let copy = SmallCopy::new(Arc::clone(&rows));
        let mut written = WrittenCollections::default();
        let back = Conversion::between(later, earlier, self.argument);
        for conversion in [back, Conversion::between(earlier, later, &[])] {
            let Some(conversion) = conversion else { return Ok(Vec::new()) };
            if !conversion.run(&copy, &mut written, &mut || Ok(self.supervisor.goes_on(0)))? {
                return Ok(Vec::new());
            }
        }
        let trip = RoundTrip { module: later.module, before: &*rows, after: &*copy.view() };
        Ok(trip.losses(&written, None)?.iter().map(lost).collect())
    }
}

fn lost(finding: &Finding) -> Objection {
    Objection::new(ObjectionKind::Loss, &finding.path, finding.text(), REMEDY)
}

fn unconfirmed(collection: &Collection) -> Objection {
    let text = "the check cannot tell whether the way back keeps all values, because it cannot convert them forward again";
    let remedy = "deploy a corrected module instead of the rollback";
    Objection::new(ObjectionKind::PossibleLoss, &collection.name, text, remedy)
}

/// Returns the written collections that hold values. A sequence only counts how often a conversion has drawn an id.
fn collections_in<'a>(
    module: &'a Version<'_>,
    written: &'a WrittenCollections,
) -> impl Iterator<Item = &'a Collection> {
    module.description.collections.iter().filter(|collection| {
        let has_values =
            !collection.is_timers() && !collection.is_derived() && collection.kind != "sequence";
        has_values && written.contains(&collection.name)
    })
}

/// The data of `module`, before and after it was converted back and forward again.
pub(crate) struct RoundTrip<'a> {
    pub(crate) module: &'a Version<'a>,
    pub(crate) before: &'a dyn StateView,
    pub(crate) after: &'a dyn StateView,
}

impl RoundTrip<'_> {
    /// Returns the first loss at each path. Ends early if the supervisor says so.
    pub(crate) fn losses(
        &self,
        written: &WrittenCollections,
        supervisor: Option<&dyn Supervisor>,
    ) -> Result<Vec<Finding>, Fault> {
        let mut losses = Vec::new();
        for collection in collections_in(self.module, written) {
            let mut found = BTreeMap::new();
            let mut rows = Batches::new(self.before, entries::range_of(&collection.rows_prefix()));
            while let Some(batch) = rows.take_one()?
                && supervisor.is_none_or(|supervisor| supervisor.goes_on(0))
            {
                self.compare(collection, batch, &mut found)?;
            }
            losses.extend(found.into_values());
        }
        Ok(losses)
    }

    fn compare(
        &self,
        collection: &Collection,
        batch: Vec<Entry>,
        found: &mut BTreeMap<DataPath, Finding>,
    ) -> Result<(), Fault> {
        let mut differing = Vec::new();
        for (key, original) in batch {
            match self.after.get(&key)? {
                Some(returned) if returned == original => {}
                Some(returned) => differing.push((key, [original, returned])),
                None => {
                    self.add(collection, Cause::NotReturned.at(&collection.name), &key, found)?
                }
            }
        }
        if differing.is_empty() {
            return Ok(());
        }
        // Different bytes can have the same meaning, as in two versions of a row.
        let stored = differing.iter().flat_map(|(_, both)| both).map(|value| &**value);
        let read = self.module.rewrite(collection, stored)?.unwrap_or_default();
        let values = ValueComparison::new(&collection.name, &collection.value, &collection.value);
        for (index, (key, _)) in differing.iter().enumerate() {
            let original = read.get(2 * index);
            let returned = read.get(2 * index + 1);
            if original.is_some() && original == returned {
                continue;
            }
            let differences = match original.and_then(parse).zip(returned.and_then(parse)) {
                Some((original, returned)) if collection.is_json() => {
                    values.compare(&original, &returned, &Value::Null, &collection.name)
                }
                _ => vec![Cause::Bytes.at(&collection.name)],
            };
            for Finding { path, cause, .. } in differences {
                let cause = match cause {
                    Cause::Value { old, new } => Cause::Returned { original: old, returned: new },
                    _ => Cause::NotReturned,
                };
                self.add(collection, cause.at(&path), key, found)?;
            }
        }
        Ok(())
    }

    fn add(
        &self,
        collection: &Collection,
        mut finding: Finding,
        key: &[u8],
        found: &mut BTreeMap<DataPath, Finding>,
    ) -> Result<(), Fault> {
        if found.len() >= PATHS_MAX && !found.contains_key(&finding.path) {
            finding.path.clone_from(&collection.name);
        }
        if !found.contains_key(&finding.path) {
            let shown = self.module.show_key(collection, collection.row_key(key))?;
            finding.row = shown.map(|shown| shown.text);
            found.insert(finding.path.clone(), finding);
        }
        Ok(())
    }
}
