//! Finds the values in the rows of one collection that a deployment would lose or change. The *old* module is the
//! active one, and the *new* module would replace it. Each loss is a *finding* at a *path*, such as `people.age`.
//!
//! Both modules *rewrite* each row: they decode it and encode it again. Suppose that the old module's result is
//! `{"name":"Ann","age":30}`. The new module's result decides what is checked:
//!
//! | result of the new module | the row is | check |
//! |---|---|---|
//! | the same bytes | unchanged | fields that the row omits must keep their defaults |
//! | `{"name":"Ann"}` | *differing* | every value must survive, so `age` is reported |
//! | `v2 {"name":"Ann","years":30}` | *upgraded* | the upgrade must forget no field |
//!
//! An upgrade is a function of the module that converts an old row whenever it is read. It raises the *version* in
//! front of the row, here from 1 to 2. In a rollback, the row is *downgraded* from 2 to 1 instead. The check is then
//! that the old module upgrades the result to the same row again.
//!
//! A *migration* changes the stored rows at once, at the activation. The rows here come from a copy of the data on
//! which it has already run. So a migrated row is first compared with its value before the migration. `round_trip.rs`
//! does that for a migration back.
//!
//! The order of the rows matters, because a finding names its first row, and each field gets only one experiment. But
//! most batches add nothing to the [`Knowledge`]. So each thread compares its batch *ahead*, on a copy. Its result
//! counts unless an earlier batch has changed the knowledge meanwhile. Otherwise the batch is compared again, in order.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_core::memory::InMemoryState;
use quorate_core::overlay::Writes;
use quorate_core::state::{Fault, StateView, Value as StoredValue};
use serde_json::Value;

use crate::change::{Cause, DataPath, Finding};
use crate::conversion::SmallCopy;
use crate::description::Collection;
use crate::entries::{self, Batches, Entry};
use crate::json::{parse, version_of};
use crate::moved_values::MovedValues;
use crate::omitted_fields::OmittedFields;
use crate::pair::Pair;
use crate::rounded_values::{ConvertedRow, RoundedValues};
use crate::trial::WrittenCollections;
use crate::undescribed::FieldProbe;
use crate::unused_fields::{UnusedFields, UpgradedRow};
use crate::values::{ValueComparison, VanishedFields};
use crate::version::{Rewritten, Side};
use crate::views::BatchView;

/// The search ends once it has findings for this many paths.
const FINDINGS_MAX: usize = 100;
/// At most this many fields of a collection count as replaced. Further ones count as the collection, because in untyped
/// JSON each row may have names of its own.
const REPLACED_PATHS_MAX: usize = 20;

#[derive(Debug)]
pub(crate) struct RowFindings {
    pub(crate) found: Vec<Finding>,
    /// False if the search ended before the last row.
    pub(crate) is_finished: bool,
}

/// The key of a row, and its value in three forms.
#[derive(Clone, Copy)]
struct Row<'r> {
    key: &'r [u8],
    /// The value in the state after the activation.
    stored: &'r [u8],
    /// The value as the old module rewrites it. The same as `stored` if a migration has changed the row.
    by_old: &'r [u8],
    /// The value as the new module rewrites it.
    by_new: &'r [u8],
}

/// The rows of a batch that need further checks, by what the new module does to them. Calls of a module are expensive,
/// so each group is checked as a whole.
#[derive(Default)]
struct RowGroups<'r> {
    differing: Vec<Row<'r>>,
    upgraded: Vec<Row<'r>>,
    downgraded: Vec<Row<'r>>,
}

/// A batch of rows, as both modules rewrite them.
struct RewrittenBatch {
    /// The values before the migration. A row that the migration has added has its current value.
    originals: Vec<StoredValue>,
    by_old: Rewritten,
    /// `None` if the module has failed.
    by_new: Option<Rewritten>,
}

impl RewrittenBatch {
    fn new(
        pair: &Pair<'_>,
        old: Option<&Collection>,
        new: &Collection,
        rows: &[Entry],
    ) -> Result<Self, Fault> {
        // The migration may have renamed the collection.
        let old_prefix = old.filter(|old| old.name != new.name).unwrap_or(new).rows_prefix();
        let mut originals = Vec::with_capacity(rows.len());
        for (key, value) in rows {
            let mut original = None;
            if (pair.deployment.is_written)(key) {
                original = pair.deployment.before.get(&[&old_prefix, new.row_key(key)].concat())?;
            }
            originals.push(original.unwrap_or_else(|| value.clone()));
        }
        let by_old = match old {
            Some(old) => pair.old.rewrite(old, originals.iter().map(|value| &**value))?,
            None => None,
        };
        let by_new = pair.new.rewrite(new, rows.iter().map(|(_, value)| &**value))?;
        Ok(Self { originals, by_old: by_old.unwrap_or_default(), by_new })
    }

    fn has_migrated_row(&self, rows: &[Entry]) -> bool {
        self.originals.iter().zip(rows).any(|(original, (_, stored))| original != stored)
    }
}

/// Compares the rows of one collection.
#[derive(Clone)]
pub(crate) struct RowComparison<'a> {
    pair: &'a Pair<'a>,
    /// `None` unless the old module has a collection of the same kind, with the same codec.
    old: Option<&'a Collection>,
    new: &'a Collection,
    values: ValueComparison<'a>,
    /// True if a stored `null` may stand for `undefined`, and the new type tells the two apart. The TypeScript library
    /// of release 0.1.2 stored both as `null`.
    may_have_undefined: bool,
    known: Knowledge<'a>,
}

/// The findings and experiments of the rows so far.
#[derive(Clone, PartialEq)]
struct Knowledge<'a> {
    /// Finds changed defaults of the fields that rows leave out. `None` without `old`.
    omitted: Option<OmittedFields<'a>>,
    /// Finds the fields that an upgrade of rows ignores.
    unused: UnusedFields<'a>,
    /// The first finding for each path.
    found: BTreeMap<DataPath, Finding>,
    /// See [`VanishedFields::replaced`].
    replaced: BTreeSet<DataPath>,
    rounded: RoundedValues,
}

impl<'a> RowComparison<'a> {
    pub(crate) fn new(
        pair: &'a Pair<'a>,
        old: Option<&'a Collection>,
        new: &'a Collection,
    ) -> Self {
        // An *undescribed* module cannot report its types. Assume that its collection has the same kind and codec.
        let old = old.filter(|old| {
            !pair.new.is_described || (old.kind == new.kind && old.codec == new.codec)
        });
        // `a.type_for(b)` is the type as which `a` decodes the rows that `b` writes. This is the type of `a`, unless
        // `a` upgrades these rows: then it is the input type of that upgrade. In a rollback, `old` has the upgrade.
        let writer = old.unwrap_or(new);
        let old_type = writer.type_for(new);
        let upgrade_input_type = new.type_for(writer);
        let values = ValueComparison::new(&new.name, old_type, &new.value);
        let may_have_undefined = !pair.old.is_described
            && pair.new.description.language == "typescript"
            && values.has_optional_fields();
        let new_side = Side { module: pair.new, collection: new };
        let old_side = old.map(|collection| Side { module: pair.old, collection });
        let known = Knowledge {
            omitted: old_side.map(|old_side| OmittedFields::new(old_side, new_side)),
            unused: UnusedFields::new(new_side, upgrade_input_type),
            found: BTreeMap::new(),
            replaced: BTreeSet::new(),
            rounded: RoundedValues::default(),
        };
        Self { pair, old, new, values, may_have_undefined, known }
    }

    /// Goes through the rows in batches, until the caller stops it or there are enough findings.
    pub(crate) fn run(mut self, rows: &dyn StateView) -> Result<RowFindings, Fault> {
        let has_covered_all_rows = self.search_batches(rows)?;
        let is_finished = has_covered_all_rows && !self.has_enough_findings();
        let mut found: Vec<Finding> = self.known.found.into_values().collect();
        found.extend(self.known.replaced.iter().map(|path| Cause::Replaced.at(path)));
        found.extend(self.known.rounded.found.iter().map(|path| Cause::Rounded.at(path)));
        let unknown_defaults = self.known.omitted.iter().flat_map(|omitted| &omitted.unknown);
        found.extend(unknown_defaults.map(|path| Cause::UnknownDefault.at(path)));
        Ok(RowFindings { found, is_finished })
    }

    /// Adds the findings of one batch after another. Returns false if it stops while rows are left to check.
    fn search_batches(&mut self, state: &dyn StateView) -> Result<bool, Fault> {
        let supervisor = self.pair.deployment.supervisor;
        let prefix = self.described_side().collection.rows_prefix();
        // An undescribed module cannot rewrite rows. A probe finds out by experiment which fields it reads.
        let mut probe = None;
        if !self.pair.new.is_described {
            probe = Some(FieldProbe::new(self.pair.new, &self.new.name, self.old));
        }
        let mut remaining = Batches::new(state, entries::range_of(&prefix));
        let mut moved = None;
        // The first rows usually cause experiments, so comparing them ahead would be wasted.
        let mut is_settled = false;
        let mut goes_on = true;
        while let Some(batches) = remaining.take(supervisor.batches_at_once())? {
            if !goes_on || self.has_enough_findings() {
                return Ok(false);
            }
            match &mut probe {
                None => is_settled = self.compare_batches(&batches, is_settled, &mut moved)?,
                // The remaining rows cannot show anything new.
                Some(probe) if probe.is_finished() => break,
                Some(probe) => self.probe_batch(probe, &batches.concat())?,
            }
            goes_on = supervisor.goes_on(batches.iter().map(|rows| rows.len() as u64).sum());
        }
        Ok(true)
    }

    /// Has the same result as comparing one batch after another. Returns true if the knowledge stays the same.
    fn compare_batches(
        &mut self,
        batches: &[Vec<Entry>],
        compares_ahead: bool,
        moved: &mut Option<MovedValues>,
    ) -> Result<bool, Fault> {
        let before = self.clone();
        let results = self.pair.deployment.supervisor.map(batches, |rows| {
            let batch = RewrittenBatch::new(before.pair, before.old, before.new, rows)?;
            // Migrated rows claim the moved values, each only once.
            if !compares_ahead || batch.has_migrated_row(rows) {
                return Ok((batch, None));
            }
            let mut ahead = before.clone();
            ahead.compare_batch(rows, &batch, &mut None)?;
            Ok((batch, Some(ahead.known)))
        })?;
        for (rows, (batch, known_ahead)) in batches.iter().zip(results) {
            match known_ahead {
                Some(known) if self.known == before.known => self.known = known,
                _ => self.compare_batch(rows, &batch, moved)?,
            }
        }
        Ok(self.known == before.known)
    }

    fn probe_batch(&mut self, probe: &mut FieldProbe<'_>, rows: &[Entry]) -> Result<(), Fault> {
        for (key, stored) in rows {
            let found = probe.probe_row(&self.values, key, stored)?;
            self.add_all(found, key)?;
        }
        Ok(())
    }

    /// Sorts the rows into groups, and checks each group.
    ///
    /// `moved` has the values that a migration has moved to other collections. They are expensive, and so collected
    /// only when a migration first seems to have forgotten a field.
    fn compare_batch(
        &mut self,
        rows: &[Entry],
        batch: &RewrittenBatch,
        moved: &mut Option<MovedValues>,
    ) -> Result<(), Fault> {
        let Some(rewritten_by_new) = &batch.by_new else {
            // The new module has failed at the whole batch. The finding names its first row.
            let (first_key, _) = &rows[0];
            return self.add(Cause::Uncompared.at(&self.new.name), first_key);
        };

        let mut groups = RowGroups::default();
        for (index, (key, stored)) in rows.iter().enumerate() {
            let stored: &[u8] = stored;
            let original: &[u8] = &batch.originals[index];
            // If the old module cannot rewrite the row, its stored bytes stand in for the result.
            let original_by_old = batch.by_old.get(index).unwrap_or(original);
            let is_migrated = original != stored;
            if is_migrated && !self.pair.is_way_back() {
                self.check_migration(key, original_by_old, stored, moved)?;
            }
            self.check_undefined(key, stored)?;

            // After a migration, the new module must only preserve what that migration has written.
            let by_old = if is_migrated { stored } else { original_by_old };
            match rewritten_by_new.get(index) {
                Some(by_new) if self.can_compare(by_old, by_new) => {
                    self.sort_row(Row { key, stored, by_old, by_new }, is_migrated, &mut groups)?;
                }
                _ => self.add(Cause::Bytes.at(&self.new.name), key)?,
            }
        }
        self.check_groups(&groups)
    }

    /// Only JSON can be compared field by field. With any other codec, the bytes must be equal.
    fn can_compare(&self, by_old: &[u8], by_new: &[u8]) -> bool {
        self.new.is_json() || by_new == by_old
    }

    fn check_groups(&mut self, groups: &RowGroups<'_>) -> Result<(), Fault> {
        self.check_upgrade_input(&groups.upgraded)?;
        self.check_upgrade_output(&groups.upgraded)?;
        self.check_declared_old_type(&groups.upgraded)?;
        self.check_downgraded(&groups.downgraded)?;
        self.check_differing(&groups.differing)
    }

    /// Puts a row into its group, if it needs one, and checks the fields that it omits.
    fn sort_row<'r>(
        &mut self,
        row: Row<'r>,
        is_migrated: bool,
        groups: &mut RowGroups<'r>,
    ) -> Result<(), Fault> {
        let version_change = version_of(row.by_new).cmp(&version_of(row.by_old));
        // Defaults are compared only if no migration has changed the row, and the new module does not downgrade it.
        if version_change.is_ge() && !is_migrated {
            self.check_omitted_fields(row)?;
        }
        match version_change {
            Ordering::Equal if row.by_new == row.by_old => {}
            Ordering::Equal => groups.differing.push(row),
            Ordering::Greater => groups.upgraded.push(row),
            // The old module upgrades this row when it reads it, but has never stored the result. So the stored row
            // still has the new module's version, and there is nothing to downgrade.
            Ordering::Less if row.by_new == row.stored => {}
            Ordering::Less => groups.downgraded.push(row),
        }
        Ok(())
    }

    /// Finds the values that a migration has carried neither into the row nor into another collection.
    fn check_migration(
        &mut self,
        key: &[u8],
        before: &[u8],
        after: &[u8],
        moved: &mut Option<MovedValues>,
    ) -> Result<(), Fault> {
        // If the migration has lowered the row's version, the upgrade would convert the row a second time.
        let newest_version = self.new.version();
        let old_version = version_of(before);
        if version_of(after) < old_version && version_of(after) < newest_version {
            self.add(Cause::LateUpgrade(newest_version).at(&self.new.name), key)?;
        }
        let (Some(before), Some(after)) = (parse(before), parse(after)) else { return Ok(()) };
        let mut vanished = self.vanished_in_migration(&before, &after, moved.as_ref());
        if !vanished.is_empty() && moved.is_none() {
            // The values may have moved to other collections. Collect those, and look again.
            *moved = Some(MovedValues::collect(self.pair, self.new)?);
            vanished = self.vanished_in_migration(&before, &after, moved.as_ref());
        }
        // In a renamed collection, the row had another key.
        if self.old.is_some_and(|old| old.name == self.new.name) {
            let row =
                ConvertedRow { collection: &self.new.name, old_version, old: &before, new: &after };
            self.known
                .rounded
                .try_row(&self.values, &row, |stored| migrate_row(self.pair, key, stored))?;
        }
        self.add_vanished(vanished, key)
    }

    fn vanished_in_migration(
        &self,
        before: &Value,
        after: &Value,
        moved: Option<&MovedValues>,
    ) -> VanishedFields {
        // A value may vanish if the module declares that it drops the field, or if another collection has gained it.
        // `claim` looks for the value among those that the other collections have gained.
        let is_excused = |path: &str, value: &Value| {
            self.pair.is_dropped(&Cause::Forgotten.at(path))
                || moved.is_some_and(|moved| moved.claim(value))
        };
        self.values.vanished(before, after, &self.new.name, &is_excused)
    }

    /// Finds the nulls that may have been `undefined` when they were stored.
    fn check_undefined(&mut self, key: &[u8], stored: &[u8]) -> Result<(), Fault> {
        // A row that the activation has written comes from the new library, whose nulls are real.
        if !self.may_have_undefined || (self.pair.deployment.is_written)(key) {
            return Ok(());
        }
        let Some(stored) = parse(stored) else { return Ok(()) };
        let found = self.values.undefined(&stored, &self.new.name);
        self.add_all(found, key)
    }

    fn check_omitted_fields(&mut self, row: Row<'_>) -> Result<(), Fault> {
        let Some(omitted) = &mut self.known.omitted else { return Ok(()) };
        let found = omitted.compare(&self.values, row.by_old)?;
        self.add_all(found, row.key)
    }

    /// Checks that the upgrade has the same result for the stored row, and for the row as the old module rewrites it.
    /// The two differ, for example, if the stored row lacks a field for which the old module has a default.
    fn check_upgrade_input(&mut self, upgraded: &[Row<'_>]) -> Result<(), Fault> {
        let rows: Vec<&Row<'_>> = upgraded.iter().filter(|row| row.stored != row.by_old).collect();
        if rows.is_empty() {
            return Ok(());
        }
        let rows_by_old = rows.iter().map(|row| row.by_old);
        let expected = self.pair.new.rewrite(self.new, rows_by_old)?.unwrap_or_default();
        for (index, row) in rows.iter().enumerate() {
            self.check_same_values(row.key, expected.get(index), Some(row.by_new))?;
        }
        Ok(())
    }

    /// Finds the values that an upgrade loses.
    fn check_upgrade_output(&mut self, upgraded: &[Row<'_>]) -> Result<(), Fault> {
        for row in upgraded {
            let (Some(old), Some(new)) = (parse(row.by_old), parse(row.by_new)) else { continue };
            let upgraded_row = UpgradedRow {
                old_version: version_of(row.by_old),
                old: &old,
                new: &new,
                new_bytes: row.by_new,
            };
            // Change each field of the old row. If the upgrade's result stays the same, the upgrade ignores that field.
            let ignored_paths = self.known.unused.find(&self.values, &upgraded_row)?;
            // For the fields that this experiment has not decided, guess by comparing the values of the two rows.
            let is_excused = |path: &str, _: &Value| {
                self.pair.is_dropped(&Cause::Forgotten.at(path))
                    || self.known.unused.is_decided(path)
            };
            let mut vanished = self.values.vanished(&old, &new, &self.new.name, &is_excused);
            vanished.forgotten.extend(ignored_paths.iter().map(|path| Cause::Forgotten.at(path)));
            self.add_vanished(vanished, row.key)?;

            let old_version = upgraded_row.old_version;
            let converted =
                ConvertedRow { collection: &self.new.name, old_version, old: &old, new: &new };
            let upgrade = Side { module: self.pair.new, collection: self.new };
            self.known
                .rounded
                .try_row(&self.values, &converted, |stored| upgrade.rewrite_one(stored))?;
        }
        Ok(())
    }

    /// An upgrade declares the type of the rows that it reads. Finds the values that this type reads differently
    /// from the old module.
    fn check_declared_old_type(&mut self, upgraded: &[Row<'_>]) -> Result<(), Fault> {
        let is_same_type = |old: &Collection| old.value.is_known_to_equal(self.new.type_for(old));
        if upgraded.is_empty() || self.old.is_some_and(is_same_type) {
            return Ok(());
        }
        // Let the new module rewrite the rows without running its upgrades. That shows what an upgrade gets as input.
        let written = upgraded.iter().map(|row| row.by_old);
        let Some(read) = self.pair.new.rewrite_in_own_version(self.new, written)? else {
            return self.add(Cause::Uncompared.at(&self.new.name), upgraded[0].key);
        };
        let mut differing = Vec::new();
        for (index, row) in upgraded.iter().enumerate() {
            if let Some(by_new) = read.get(index)
                && by_new != row.by_old
            {
                differing.push(Row {
                    key: row.key,
                    stored: row.stored,
                    by_old: row.by_old,
                    by_new,
                });
            }
        }
        self.check_differing(&differing)
    }

    /// The new module writes these rows in an earlier version. Checks that the old module would upgrade them to
    /// the rows that it has now.
    fn check_downgraded(&mut self, downgraded: &[Row<'_>]) -> Result<(), Fault> {
        if downgraded.is_empty() || self.old.is_none() {
            return Ok(());
        }
        let upgraded_again = self.rewrite_by_old(downgraded.iter().map(|row| row.by_new))?;
        for (index, row) in downgraded.iter().enumerate() {
            self.check_same_values(row.key, Some(row.by_old), upgraded_again.get(index))?;
        }
        Ok(())
    }

    /// Compares two forms of a row that have the same version. `None` stands for a row that a module cannot read.
    fn check_same_values(
        &mut self,
        key: &[u8],
        expected: Option<&[u8]>,
        actual: Option<&[u8]>,
    ) -> Result<(), Fault> {
        let (Some(expected), Some(actual)) = (expected.and_then(parse), actual.and_then(parse))
        else {
            return self.add(Cause::Bytes.at(&self.new.name), key);
        };
        // The third argument of `compare` is the row as the old module would read it back. A missing field is accepted
        // if it reappears there. Pass null, so that no missing field is accepted in this way.
        let no_round_trip = Value::Null;
        let found = self.values.compare(&expected, &actual, &no_round_trip, &self.new.name);
        self.add_all(found, key)
    }

    /// Finds the values that the new module drops or reads differently. Also finds the leftovers that it revives:
    /// fields of an earlier module that are still stored, and that the old module ignores.
    fn check_differing(&mut self, differing: &[Row<'_>]) -> Result<(), Fault> {
        if differing.is_empty() {
            return Ok(());
        }
        // A field that the new module leaves out is not lost if the old module fills in the same value again.
        let round_trips = self.rewrite_by_old(differing.iter().map(|row| row.by_new))?;
        let knows_old_type = self.pair.old.is_described && self.old.is_some();
        // A rollback is meant to bring back the fields of the earlier module.
        let may_revive_leftovers = knows_old_type && !self.pair.is_rollback;
        for (index, row) in differing.iter().enumerate() {
            let (Some(old), Some(new)) = (parse(row.by_old), parse(row.by_new)) else {
                self.add(Cause::Bytes.at(&self.new.name), row.key)?;
                continue;
            };
            let round_trip = round_trips.get(index).and_then(parse).unwrap_or_default();
            let mut found = self.values.compare(&old, &new, &round_trip, &self.new.name);
            if may_revive_leftovers
                && version_of(row.stored) == version_of(row.by_old)
                && let Some(stored) = parse(row.stored)
            {
                found.extend(self.values.leftovers(&stored, &old, &new, &self.new.name));
            }
            self.add_all(found, row.key)?;
        }
        Ok(())
    }

    /// The result has no values if the old module lacks the collection, or fails.
    fn rewrite_by_old<'v>(
        &self,
        values: impl Iterator<Item = &'v [u8]>,
    ) -> Result<Rewritten, Fault> {
        let Some(old) = self.old else { return Ok(Rewritten::default()) };
        Ok(self.pair.old.rewrite(old, values)?.unwrap_or_default())
    }

    /// Returns a module that describes the collection, if possible the new one.
    fn described_side(&self) -> Side<'a> {
        match self.old {
            Some(old) if !self.pair.new.is_described => {
                Side { module: self.pair.old, collection: old }
            }
            _ => Side { module: self.pair.new, collection: self.new },
        }
    }

    fn has_enough_findings(&self) -> bool {
        self.known.found.len() >= FINDINGS_MAX
    }

    fn add_vanished(&mut self, vanished: VanishedFields, key: &[u8]) -> Result<(), Fault> {
        for path in vanished.replaced {
            let has_room = self.known.replaced.len() < REPLACED_PATHS_MAX
                || self.known.replaced.contains(&path);
            self.known.replaced.insert(if has_room { path } else { self.new.name.clone() });
        }
        self.add_all(vanished.forgotten, key)
    }

    fn add_all(&mut self, findings: Vec<Finding>, key: &[u8]) -> Result<(), Fault> {
        findings.into_iter().try_for_each(|finding| self.add(finding, key))
    }

    /// Keeps the first finding for each path, with the decoded key of its row.
    fn add(&mut self, finding: Finding, key: &[u8]) -> Result<(), Fault> {
        let is_known = self.known.found.contains_key(&finding.path);
        if is_known || self.has_enough_findings() || self.pair.is_dropped(&finding) {
            return Ok(());
        }
        let Side { module, collection } = self.described_side();
        let shown = module.show_key(collection, collection.row_key(key))?;
        let row = shown.map(|shown| shown.text);
        self.known.found.insert(finding.path.clone(), Finding { row, ..finding });
        Ok(())
    }
}

/// Runs the migration with only this row in its scans. Returns all its writes, or `None` if it does not convert the row.
fn migrate_row(pair: &Pair<'_>, key: &[u8], stored: &[u8]) -> Result<Option<Writes>, Fault> {
    let Some(conversion) = pair.conversion else { return Ok(None) };
    let whole = Arc::clone(pair.deployment.shared_before);
    let row = InMemoryState([(key.to_vec(), stored.into())].into());
    let copy = SmallCopy::new(Arc::new(BatchView { whole, batch: row }));
    let has_succeeded = conversion.run_small(&copy, &mut WrittenCollections::default())?;
    Ok(Some(copy.writes()).filter(|writes| has_succeeded && writes.contains_key(key)))
}
