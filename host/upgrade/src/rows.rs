//! Finds the values of one collection that a deployment does not leave in their place. The *old* module is the active
//! one, and the *new* module would replace it. Each result is a *finding* at a *path*, such as `people.age`.
//!
//! Both modules *rewrite* each row: they decode it and encode it again. The old module gets the row from before the
//! trial, and the new one the row with the same key after it. Suppose that the old module's result is
//! `{"name":"Ann","age":30}`:
//!
//! | result of the new module | the row is | `age` is |
//! |---|---|---|
//! | the same bytes | unchanged | in its place |
//! | `{"name":"Ann"}`, from the same stored bytes | read differently | lost, unless 30 is its default |
//! | `v2 {"name":"Ann","years":30}`, by an upgrade or a migration | *converted* | in doubt |
//! | none, because a migration has removed the key | converted | in doubt, with its whole row |
//!
//! Only the way back can remove a doubt (`round_trip.rs`). It must then return all rows of the collection, so the search
//! ends at the first converted value if there is a way back.

use std::mem::discriminant;
use std::ops::ControlFlow;
use std::sync::Arc;

use quorate_core::state::{Fault, StateView, Value as StoredValue};
use serde_json::Value;

use crate::change::{Cause, Finding};
use crate::description::Collection;
use crate::entries::{Entry, visit_batches};
use crate::json::{parse, shown, version_of};
use crate::omitted_fields::Defaults;
use crate::pair::Pair;
use crate::values::{Change, ValueComparison};
use crate::version::{Rewritten, Side};

/// Further paths in a collection count as the collection. In untyped JSON, each row may have names of its own.
const PATHS_MAX: usize = 100;

/// The stored rows of one collection, and the two modules' declarations of them.
pub(crate) struct RowSource<'a> {
    /// The old module's collection, or the new one's if the old module does not describe these rows.
    pub(crate) stored: Side<'a>,
    /// `None` if the new module has no collection of this kind for the rows.
    pub(crate) new: Option<Side<'a>>,
    /// Shows the rows to compare, as they are before the trial.
    pub(crate) rows: Arc<dyn StateView>,
    pub(crate) count: u64,
    /// True if a rollback leaves the rows stored for the next deployment, whose migration may overwrite them.
    pub(crate) is_left_behind: bool,
    /// False if the types already show all that a row without a conversion could.
    pub(crate) compares_unconverted: bool,
}

impl<'a> RowSource<'a> {
    /// Returns the name with which paths begin. A renamed collection has its new name.
    pub(crate) fn name(&self) -> &'a str {
        &self.new.unwrap_or(self.stored).collection.name
    }
}

/// The first row with each cause at each path of one collection.
pub(crate) struct Examples<'a> {
    pair: &'a Pair<'a>,
    /// The collection that has the keys.
    stored: Side<'a>,
    name: &'a str,
    found: Vec<(Finding, Vec<u8>)>,
}

impl<'a> Examples<'a> {
    pub(crate) fn new(pair: &'a Pair<'a>, source: &RowSource<'a>) -> Self {
        Self { pair, stored: source.stored, name: source.name(), found: Vec::new() }
    }

    /// `key` is the row's key in the state.
    pub(crate) fn add(&mut self, mut finding: Finding, key: &[u8]) {
        if let Some(dropped) = self.pair.dropped_path(&finding) {
            dropped.clone_into(&mut finding.path);
        } else if self.found.len() >= PATHS_MAX && self.position(&finding).is_none() {
            self.name.clone_into(&mut finding.path);
        }
        // As an example, a null would suggest that no other value is affected.
        let is_null = |finding: &Finding| matches!(&finding.cause, Cause::Converted { old, .. } if old == "null");
        match self.position(&finding) {
            None => self.found.push((finding, key.to_vec())),
            Some(known) if is_null(&self.found[known].0) && !is_null(&finding) => {
                self.found[known] = (finding, key.to_vec());
            }
            Some(_) => {}
        }
    }

    fn position(&self, finding: &Finding) -> Option<usize> {
        self.found.iter().position(|(known, _)| {
            known.path == finding.path && discriminant(&known.cause) == discriminant(&finding.cause)
        })
    }

    /// Adds the examples of later rows.
    pub(crate) fn append(&mut self, later: Self) {
        later.found.into_iter().for_each(|(finding, key)| self.add(finding, &key));
    }

    /// Returns the findings in the order of their paths, with the decoded keys of their rows.
    pub(crate) fn into_findings(mut self) -> Result<Vec<Finding>, Fault> {
        let Side { module, collection } = self.stored;
        self.found.sort_by(|(one, _), (other, _)| one.path.cmp(&other.path));
        let with_row = |(finding, key): (Finding, Vec<u8>)| {
            let row = module.show_key(collection, collection.row_key(&key))?.map(|key| key.text);
            Ok(Finding { row, namespace: collection.namespace(), ..finding })
        };
        self.found.into_iter().map(with_row).collect()
    }
}

pub(crate) struct RowFindings {
    pub(crate) found: Vec<Finding>,
    /// False if the supervisor has ended the search before the last row.
    pub(crate) is_finished: bool,
    /// True if the way back must decide the doubts in `found`, and those in the rows that were not searched.
    pub(crate) needs_way_back: bool,
}

/// A row that has the same key after the trial.
struct Row<'r> {
    key: &'r [u8],
    stored: &'r [u8],
    is_migrated: bool,
    /// True if the row is migrated or upgraded.
    is_converted: bool,
    /// The row as the old module rewrites it, or `stored` if that module cannot.
    by_old: &'r [u8],
    by_new: &'r [u8],
}

/// A row as each module reads it, with the fields that the module leaves out.
struct ParsedRow {
    old: Value,
    new: Value,
}

/// Compares the rows of one collection.
pub(crate) struct RowComparison<'a> {
    pair: &'a Pair<'a>,
    source: &'a RowSource<'a>,
    name: &'a str,
    /// `None` unless the old module describes the rows.
    old: Option<Side<'a>>,
    is_json: bool,
    values: ValueComparison,
    old_defaults: Option<Defaults<'a>>,
    new_defaults: Option<Defaults<'a>>,
}

impl<'a> RowComparison<'a> {
    pub(crate) fn new(pair: &'a Pair<'a>, source: &'a RowSource<'a>) -> Self {
        let name = source.name();
        let old = Some(source.stored).filter(|stored| stored.module.hash == pair.old.hash);
        let old_type = source.stored.collection;
        let new_type = source.new.unwrap_or(source.stored).collection;
        Self {
            pair,
            source,
            name,
            old,
            is_json: old_type.is_json() && new_type.is_json(),
            values: ValueComparison::new(name, &old_type.value, &new_type.value),
            old_defaults: old.and_then(Defaults::new),
            new_defaults: source.new.and_then(Defaults::new),
        }
    }

    pub(crate) fn run(&self) -> Result<RowFindings, Fault> {
        let has_way_back = self.has_way_back();
        let mut examples = Examples::new(self.pair, self.source);
        let mut needs_way_back = false;
        let collect = |batch: Examples<'a>| {
            needs_way_back =
                has_way_back && batch.found.iter().any(|(finding, _)| self.pair.is_doubt(finding));
            examples.append(batch);
            Ok(if needs_way_back { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        };
        let rows = &*self.source.rows;
        let collection = self.source.stored.collection;
        let process = |rows: &[Entry]| self.compare_batch(rows);
        let is_finished =
            visit_batches(rows, collection, self.pair.supervisor(), process, collect)?;
        let found = examples.into_findings()?;
        // A migration may have copied a removed field to another collection, without writing its row.
        let may_be_copied = |finding: &Finding| {
            finding.cause == Cause::RemovedField && self.pair.dropped_path(finding).is_none()
        };
        let was_needed = self.pair.check().reversed.contains(&collection.prefix());
        let may_be_moved = self.pair.migrates && found.iter().any(may_be_copied);
        needs_way_back |=
            has_way_back && (was_needed || may_be_moved || self.source.is_left_behind);
        Ok(RowFindings { found, is_finished, needs_way_back })
    }

    fn has_way_back(&self) -> bool {
        let is_upgraded = self
            .old
            .zip(self.source.new)
            .is_some_and(|(old, new)| old.collection.version() != new.collection.version());
        self.pair.way_back.is_some() && self.old.is_some() && (self.pair.migrates || is_upgraded)
    }

    fn compare_batch(&self, rows: &[Entry]) -> Result<Examples<'a>, Fault> {
        let mut found = Examples::new(self.pair, self.source);
        let remaining = self.remaining_rows(rows, &mut found)?;
        let Some(new) = self.source.new.filter(|_| !remaining.is_empty()) else { return Ok(found) };
        let by_new = new.rewrite(remaining.iter().map(|(_, after)| &**after))?;
        let by_old = self.rewrite_by_old(remaining.iter().map(|((_, stored), _)| &**stored))?;

        let mut differing = Vec::new();
        for (index, ((key, stored), after)) in remaining.iter().enumerate() {
            let Some(by_new) = by_new.get(index) else {
                found.add(Cause::Bytes.at(self.name), key);
                continue;
            };
            let by_old = by_old.get(index).unwrap_or(stored);
            let is_migrated = stored != after;
            let is_converted =
                is_migrated || (self.is_json && version_of(by_old) != version_of(by_new));
            let row = Row { key, stored, is_migrated, is_converted, by_old, by_new };
            // If the migration has lowered the row's version, the upgrade would convert the row a second time.
            let newest = new.collection.version();
            if self.is_json && is_migrated && version_of(after) < version_of(by_old).min(newest) {
                found.add(Cause::LateUpgrade(newest).at(self.name), key);
            }
            if is_converted {
                self.check_converted(&row, &mut found)?;
            } else if self.source.compares_unconverted {
                self.check_undefined(&row, &mut found);
                differing
                    .extend(self.parse_if_different(&row, &mut found)?.map(|json| (row, json)));
            }
        }
        self.check_unconverted(&differing, &mut found)?;
        Ok(found)
    }

    /// Returns the rows that both modules must read, each with its value after the trial. Judges all other rows.
    fn remaining_rows<'r>(
        &self,
        rows: &'r [Entry],
        found: &mut Examples<'_>,
    ) -> Result<Vec<(&'r Entry, StoredValue)>, Fault> {
        let deployment = self.pair.deployment;
        let stored = self.source.stored.collection;
        let old_prefix_bytes = stored.rows_prefix().len();
        let new_prefix = self.source.new.map_or(stored, |new| new.collection).rows_prefix();
        let is_readable = self.source.new.is_some() && stored.has_values();
        let what = if stored.is_timers() { "a timer" } else { "a row" };
        let mut remaining = Vec::new();
        for row @ (key, before) in rows {
            let after = if !(deployment.is_written)(key) {
                Some(Arc::clone(before))
            } else if self.old.is_some() {
                deployment.after.get(&[&new_prefix, &key[old_prefix_bytes..]].concat())?
            } else {
                // Either the old module does not use this row, or there is an objection to its missing description.
                continue;
            };
            match after {
                Some(after) if is_readable => remaining.push((row, after)),
                Some(after) if after == *before => {}
                after => {
                    let new = after.map(|_| "another one".to_owned());
                    let cause = Cause::Converted { old: what.to_owned(), new };
                    found.add(cause.at(self.name), key);
                }
            }
        }
        Ok(remaining)
    }

    /// Returns `None` if both modules read the same values, or if their results cannot be compared field by field.
    fn parse_if_different(
        &self,
        row: &Row<'_>,
        found: &mut Examples<'_>,
    ) -> Result<Option<ParsedRow>, Fault> {
        let is_same = row.by_old == row.by_new;
        let omits = |defaults: &Defaults<'_>| defaults.omits(&self.values, row.by_old);
        if is_same && !self.old_defaults.as_ref().is_some_and(omits) {
            return Ok(None);
        }
        let parse_json = |row: &[u8]| if self.is_json { parse(row) } else { None };
        let Some((mut old, mut new)) = parse_json(row.by_old).zip(parse_json(row.by_new)) else {
            let cause = if row.is_converted {
                Cause::Converted { old: "a row".into(), new: Some("other bytes".into()) }
            } else {
                Cause::Bytes
            };
            found.add(cause.at(self.name), row.key);
            return Ok(None);
        };
        if let Some(defaults) = &self.old_defaults {
            for path in defaults.fill(&self.values, row.by_old, &mut old)? {
                found.add(Cause::UnknownDefault.at(&path), row.key);
            }
        }
        if let Some(defaults) = &self.new_defaults {
            defaults.fill(&self.values, row.by_new, &mut new)?;
        }
        if old == new {
            return Ok(None);
        }
        // A rollback is meant to bring back the fields of the earlier module.
        let may_revive = self.old.is_some() && !self.pair.is_rollback && !row.is_migrated;
        if may_revive
            && row.stored != row.by_old
            && version_of(row.stored) == version_of(row.by_old)
            && let Some(stored) = parse(row.stored)
        {
            for leftover in self.values.leftovers(&stored, &old, &new, self.name) {
                found.add(leftover, row.key);
            }
        }
        Ok(Some(ParsedRow { old, new }))
    }

    fn check_converted(&self, row: &Row<'_>, found: &mut Examples<'_>) -> Result<(), Fault> {
        // A conversion of undescribed rows has an objection of its own.
        if !self.pair.are_both_described() {
            return Ok(());
        }
        let Some(ParsedRow { old, new }) = self.parse_if_different(row, found)? else {
            return Ok(());
        };
        for change in self.values.changes(&old, &new, None, self.name) {
            if concerns_stored_value(self.source.stored.collection, self.name, &change) {
                let cause =
                    Cause::Converted { old: text_of(change.old), new: change.new.map(shown) };
                found.add(cause.at(&change.path), row.key);
            }
        }
        Ok(())
    }

    /// Finds the values that the new module drops or reads differently.
    fn check_unconverted(
        &self,
        differing: &[(Row<'_>, ParsedRow)],
        found: &mut Examples<'_>,
    ) -> Result<(), Fault> {
        let echoes = self.rewrite_by_old(differing.iter().map(|(row, _)| row.by_new))?;
        for (index, (row, ParsedRow { old, new })) in differing.iter().enumerate() {
            let echo = echoes.get(index).and_then(parse).unwrap_or_default();
            for change in self.values.changes(old, new, Some(&echo), self.name) {
                let cause = match change.new {
                    Some(new) => Cause::Value { old: text_of(change.old), new: shown(new) },
                    None => Cause::RemovedField,
                };
                found.add(cause.at(&change.path), row.key);
            }
        }
        Ok(())
    }

    /// Finds the nulls that may have been `undefined` when they were stored. The TypeScript library of release 0.1.2
    /// stored both as `null`.
    fn check_undefined(&self, row: &Row<'_>, found: &mut Examples<'_>) {
        let may_have_undefined =
            !self.pair.old.is_described && self.pair.new.description.language == "typescript";
        if may_have_undefined && let Some(stored) = parse(row.stored) {
            for finding in self.values.undefined(&stored, self.name) {
                found.add(finding, row.key);
            }
        }
    }

    /// The result has no values if the old module does not describe the rows, or fails.
    fn rewrite_by_old<'v>(
        &self,
        values: impl Iterator<Item = &'v [u8]>,
    ) -> Result<Rewritten, Fault> {
        self.old.map_or_else(|| Ok(Rewritten::default()), |old| old.rewrite(values))
    }
}

/// Returns false for a change of the library's bookkeeping: a sequence that has advanced, or a job that has got a worker.
/// `name` begins the path of the change.
pub(crate) fn concerns_stored_value(
    collection: &Collection,
    name: &str,
    change: &Change<'_>,
) -> bool {
    match collection.kind.as_str() {
        "sequence" => {
            let numbers =
                change.old.and_then(Value::as_u64).zip(change.new.and_then(Value::as_u64));
            numbers.is_none_or(|(old, new)| new < old)
        }
        "jobs" => change.path[name.len()..].starts_with(".payload"),
        _ => true,
    }
}

pub(crate) fn text_of(value: Option<&Value>) -> String {
    value.map_or_else(|| "a missing value".to_owned(), shown)
}
