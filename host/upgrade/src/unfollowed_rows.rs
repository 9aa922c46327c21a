//! Searches the rows that `rows.rs` cannot follow through a migration, because they are removed or are not JSON.
//!
//! For example, a migration gives the patients new keys, and forgets their histories. No row is left to compare with a
//! removed one, so this file looks for its values in all rows that the migration has written.
//!
//! A removed row may have moved onto another, as when `Ann` becomes `ann`, who exists already. So if a collection has
//! removed rows, the replaced values of its other rows are looked for too.
//!
//! A missing value is only a possible loss: the migration may have converted it, or deleted it on purpose.

use std::collections::BTreeSet;

use quorate_core::state::Fault;
use serde_json::Value;

use crate::change::{Cause, DataPath, Finding};
use crate::collections;
use crate::description::Collection;
use crate::entries::{self, Batches};
use crate::json::{is_zero, parse};
use crate::moved_values::MovedValues;
use crate::pair::Pair;
use crate::values::ValueComparison;

/// The kinds of collections whose rows have values of the module.
const KINDS_WITH_VALUES: [&str; 4] = ["map", "item", "jobs", "session-map"];

/// The rows whose values one pass over the collection looks for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    Removed,
    Overwritten,
}

/// Searches the rows that one collection had before the migration.
pub(crate) struct UnfollowedRows<'a> {
    pair: &'a Pair<'a>,
    old: &'a Collection,
    /// The collection in which the new module has these rows, perhaps under another name.
    successor: Option<&'a Collection>,
    types: ValueComparison<'a>,
    /// Collected at the first removed row, because that is expensive.
    moved: Option<MovedValues>,
    /// The fields with a value that no other row has got.
    missing: BTreeSet<DataPath>,
    has_changed_binary_row: bool,
    has_overwritten_row: bool,
}

impl<'a> UnfollowedRows<'a> {
    /// Returns `None` if `old` needs no search, or if one of the modules does not describe its types.
    pub(crate) fn new(pair: &'a Pair<'a>, old: &'a Collection) -> Result<Option<Self>, Fault> {
        let is_migrated = pair.new_state_version > pair.old_state_version
            && pair.deployment.written.contains(&old.name)
            && (pair.deployment.rows_of)(&old.name).is_some();
        if !is_migrated
            || !pair.are_both_described()
            || !KINDS_WITH_VALUES.contains(&old.kind.as_str())
            || pair.is_dropped(&Cause::Forgotten.at(&old.name))
        {
            return Ok(None);
        }
        Ok(Some(Self {
            pair,
            old,
            successor: successor_of(pair, old)?,
            types: ValueComparison::new(&old.name, &old.value, &old.value),
            moved: None,
            missing: BTreeSet::new(),
            has_changed_binary_row: false,
            has_overwritten_row: false,
        }))
    }

    /// Returns false if the supervisor has cut the search short.
    pub(crate) fn search(&mut self) -> Result<bool, Fault> {
        let mut is_finished = self.scan(Pass::Removed)?;
        let has_removed_row = self.moved.is_some();
        if is_finished && has_removed_row && self.has_overwritten_row {
            is_finished = self.scan(Pass::Overwritten)?;
        }
        Ok(is_finished)
    }

    fn scan(&mut self, pass: Pass) -> Result<bool, Fault> {
        let deployment = self.pair.deployment;
        let is_json = self.old.is_json() && self.successor.is_none_or(Collection::is_json);
        let new_prefix = self.successor.unwrap_or(self.old).rows_prefix();
        let mut batches =
            Batches::new(deployment.before, entries::range_of(&self.old.rows_prefix()));
        let mut goes_on = true;
        while let Some(rows) = batches.take_one()? {
            if !goes_on {
                return Ok(false);
            }
            for (key, before) in rows {
                let after =
                    deployment.after.get(&[&new_prefix, self.old.row_key(&key)].concat())?;
                if after.as_ref() == Some(&before) {
                    continue;
                }
                if !is_json {
                    self.has_changed_binary_row = true;
                    return Ok(true);
                }
                self.has_overwritten_row |= after.is_some();
                let pass_of_row = if after.is_some() { Pass::Overwritten } else { Pass::Removed };
                if pass_of_row == pass {
                    self.add_row(&before, after.as_deref())?;
                }
            }
            goes_on = deployment.supervisor.goes_on(0);
        }
        Ok(true)
    }

    pub(crate) fn findings(&self) -> Vec<Finding> {
        if self.has_changed_binary_row {
            return vec![Cause::NotJson.at(&self.old.name)];
        }
        self.missing.iter().map(|path| Cause::Unfollowed.at(path)).collect()
    }

    fn add_row(&mut self, before: &[u8], after: Option<&[u8]>) -> Result<(), Fault> {
        if self.moved.is_none() {
            self.moved = Some(MovedValues::collect_for_removed_rows(self.pair, self.old)?);
        }
        if let Some(row) = parse(before) {
            self.add_missing(&row, &after.and_then(parse).unwrap_or_default(), &self.old.name);
        }
        Ok(())
    }

    /// `kept` is the value that the migration has left in the place of `part`.
    ///
    /// A field that the type does not declare counts as part of `path`, so that names which are data add no paths.
    fn add_missing(&mut self, part: &Value, kept: &Value, path: &str) {
        if part == kept || self.pair.is_dropped(&Cause::Forgotten.at(path)) {
            return;
        }
        match part {
            Value::Null => {}
            Value::Array(items) => {
                for (index, item) in items.iter().enumerate() {
                    self.add_missing(item, &kept[index], path);
                }
            }
            Value::Object(fields) => {
                for (name, field) in fields {
                    let member = self.types.member_path(path, name);
                    let is_declared = self.types.is_in_new_type(&member);
                    self.add_missing(field, &kept[name], if is_declared { &member } else { path });
                }
            }
            scalar => {
                let has_moved = || self.moved.as_ref().is_some_and(|moved| moved.claim(scalar));
                if !is_zero(scalar) && !self.missing.contains(path) && !has_moved() {
                    self.missing.insert(path.to_owned());
                }
            }
        }
    }
}

fn successor_of<'a>(pair: &Pair<'a>, old: &Collection) -> Result<Option<&'a Collection>, Fault> {
    for new in pair.new.description.collections.iter().filter(|new| new.name != old.name) {
        if collections::source_of(pair, new)?.is_some_and(|source| source.name == old.name) {
            return Ok(Some(new));
        }
    }
    Ok(pair.new.description.find(&old.name, old.namespace()))
}
