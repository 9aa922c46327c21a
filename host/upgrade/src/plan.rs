//! Decides which data a check reads.
//!
//! Rows are read only if the code that interprets them has changed. Only equal fingerprints prove that it has not. If
//! the new module has accepted an earlier state, it reads just the rows written since.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_core::keys;
use quorate_core::state::{Fault, KeyRange, StateView, key_after};

use crate::check::{Check, DataChanges, Scope};
use crate::description::{Collection, Namespace};
use crate::entries::{self, Entry};
use crate::indexes::{Rebuild, is_previous_module};
use crate::version::{Fuel, Version};

pub(crate) struct Plan<'a> {
    check: &'a Check<'a>,
    /// The collections and indexes whose code stays the same.
    unchanged: BTreeSet<String>,
    /// The collections and indexes that the active module lacks.
    added: BTreeSet<String>,
    /// The key prefixes of the tables that gain an index or a row upgrade. Empty in a rollback.
    with_new_functions: Vec<Vec<u8>>,
    /// The changes since a state that the new module has accepted.
    since: Option<&'a DataChanges>,
    changes_state_version: bool,
    pub(crate) replaces_module: bool,
}

#[derive(Clone, Copy)]
enum Selection<'a> {
    Nothing,
    Changed(&'a DataChanges),
    All,
}

/// A range of keys, and the work for each key that `view` shows in it.
pub(crate) struct Section<'m> {
    pub(crate) view: Arc<dyn StateView>,
    pub(crate) range: KeyRange,
    pub(crate) task: Task<'m>,
    pub(crate) rows: RowState,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RowState {
    /// The rows stay as they are. The module must read them, and their entries must be in the index.
    Current,
    /// The module must read the rows, but their indexes are rebuilt anyway.
    Migrated,
    /// The rows await a migration, so the module need not read them. Their entries show if it may read an index.
    Unmigrated,
    /// The rows have changed since, so their entries must have left the index.
    Earlier,
}

#[derive(Clone, Copy)]
pub(crate) enum Task<'m> {
    /// `has_indexes` is false if the data lacks index entries that the trial has written.
    Decode { has_indexes: bool },
    /// Decode the rows of this table, and compute their index entries.
    ListEntries(&'m str),
    /// Read the stored entries of an index.
    ReadIndex,
}

impl<'a> Plan<'a> {
    pub(crate) fn new(
        check: &'a Check<'a>,
        old: Option<&Version<'_>>,
        new: &Version<'_>,
    ) -> Result<Self, Fault> {
        let since = match check.scope {
            Scope::LaterWrites(since) | Scope::BeforeMigration(since) => Some(since),
            // The libraries up to 0.1.4 may have been active with a wrong index.
            Scope::Rollback { since, .. } if new.description.lists_entries => Some(since),
            _ => None,
        };
        let is_added = |name: &String| {
            old.is_some_and(|old| {
                old.is_described && old.description.find(name, Namespace::Data).is_none()
            })
        };
        let names = new.description.collections.iter().map(|collection| collection.name.clone());
        let mut with_new_functions = Vec::new();
        if new.description.lists_entries && !is_previous_module(&**check.before, new.hash)? {
            for table in &new.description.collections {
                let earlier =
                    old.and_then(|old| old.description.find(&table.name, table.namespace()));
                let is_upgraded =
                    earlier.is_some_and(|earlier| earlier.version() < table.version());
                if is_upgraded || new.indexes_of(&table.name).any(|index| is_added(&index.name)) {
                    with_new_functions.push(table.rows_prefix());
                }
            }
        }
        Ok(Self {
            check,
            with_new_functions,
            added: names.filter(is_added).collect(),
            unchanged: new.collections_equal_to(old.unwrap_or(new)),
            since,
            changes_state_version: check.changes_state_version()?,
            replaces_module: old.is_some(),
        })
    }

    /// A new function must handle each row with the fuel of a command, or no command could change that row again.
    /// All other code gets plenty, so that a row near the limit cannot block a deployment.
    pub(crate) fn fuel_for(&self, batch: &[Entry]) -> Fuel {
        let (first_key, _) = &batch[0];
        if self.with_new_functions.iter().any(|prefix| first_key.starts_with(prefix)) {
            Fuel::OfCommand { rows: batch.len() }
        } else {
            Fuel::ForRows(batch.len())
        }
    }

    pub(crate) fn is_unchanged(&self, name: &str) -> bool {
        self.unchanged.contains(name)
    }

    fn is_migrated(&self, name: &str) -> bool {
        self.changes_state_version && self.check.written.contains(name)
    }

    /// Returns true if the rows that the check sees may still be converted.
    fn awaits_migration(&self, name: &str) -> bool {
        matches!(self.check.scope, Scope::BeforeMigration(_))
            && self.check.written.may_contain(name)
    }

    fn select(&self, is_migrated: bool, is_unchanged: bool) -> Selection<'a> {
        if is_migrated || matches!(self.check.scope, Scope::Everything) {
            Selection::All
        } else if is_unchanged {
            Selection::Nothing
        } else {
            self.since.map_or(Selection::All, Selection::Changed)
        }
    }

    /// Returns a view with the rows of a collection that both modules must read, as they are before the trial.
    pub(crate) fn rows_to_compare(
        &self,
        name: &str,
        namespace: Namespace,
    ) -> Option<Arc<dyn StateView>> {
        if namespace == Namespace::Timers {
            return Some(Arc::clone(self.check.before));
        }
        self.select(self.is_migrated(name), self.is_unchanged(name)).view_of(self.check.before)
    }

    /// Returns a view with the rows of a collection whose ids must be checked. `were_checked` is true if the active
    /// module has checked each id that it has stored.
    pub(crate) fn ids_to_check(
        &self,
        name: &str,
        were_checked: bool,
    ) -> Option<Arc<dyn StateView>> {
        if self.awaits_migration(name) {
            return None;
        }
        self.select(self.is_migrated(name), were_checked).view_of(self.check.after)
    }

    /// Returns a view with the keys to read outside of any known collection.
    pub(crate) fn other_keys(&self) -> Option<Arc<dyn StateView>> {
        if matches!(self.check.scope, Scope::BeforeMigration(_)) {
            return None;
        }
        self.select(self.changes_state_version, false).view_of(self.check.after)
    }

    /// Returns true if the check compares the stored entries of `index` with its rows.
    pub(crate) fn compares(&self, index: &Collection) -> bool {
        let Check { written, rebuild, scope, .. } = self.check;
        let (Some(options), Rebuild::Named(rebuilt)) = (&index.index, rebuild) else {
            return false;
        };
        // The library has rebuilt such an index by itself, so the copy says nothing about the real one.
        let is_filled = written.contains(&index.name) && !written.contains(&options.table);
        if is_filled || (written.contains(&index.name) && self.added.contains(&index.name)) {
            return false;
        }
        let has_unknown_past =
            options.staged && matches!(scope, Scope::Rollback { had_background_work: true, .. });
        let is_in_doubt = matches!(scope, Scope::Everything) || !self.is_unchanged(&index.name);
        is_in_doubt && !has_unknown_past && !rebuilt.contains(&index.name)
    }

    /// Divides the data into the sections that `new` must read.
    pub(crate) fn sections<'m>(&self, new: &'m Version<'_>) -> Result<Vec<Section<'m>>, Fault> {
        let declared =
            new.description.collections.iter().filter(|collection| !collection.is_timers());
        let mut names: BTreeSet<String> =
            declared.map(|collection| collection.name.clone()).collect();
        names.extend(entries::names(&**self.check.after, Namespace::Data)?);

        let mut sections = Vec::new();
        let (mut gap_start, data_end) = keys::module_data();
        for name in &names {
            let (start, end) = entries::data_range(name);
            sections.extend(decoding(self.other_keys(), false, (gap_start, start)));
            sections.extend(self.sections_of(name, new)?);
            gap_start = end;
        }
        sections.extend(decoding(self.other_keys(), false, (gap_start, data_end)));
        Ok(sections)
    }

    fn sections_of<'m>(&self, name: &str, new: &'m Version<'_>) -> Result<Vec<Section<'m>>, Fault> {
        let declared = new.description.find(name, Namespace::Data);
        if let Some(collection) = declared.filter(|_| new.description.lists_entries) {
            let indexes: Vec<_> = new.indexes_of(name).collect();
            if !indexes.is_empty() {
                return Ok(self.sections_of_table(&collection.name, &indexes));
            }
            if collection.is_index() {
                return Ok(Vec::new());
            }
        }
        // An entry of an index, or a key without a declaration, may belong to a row that awaits its migration.
        let has_rows = declared.is_some_and(|collection| !collection.is_derived());
        if self.awaits_migration(name)
            || (!has_rows && matches!(self.check.scope, Scope::BeforeMigration(_)))
        {
            return Ok(Vec::new());
        }
        let view =
            self.select(self.is_migrated(name), self.is_unchanged(name)).view_of(self.check.after);
        let (start, mut end) = entries::data_range(name);
        // Totals and abandoned collections can be large. If the module skips their first key, it skips all.
        if declared.is_none()
            && let Some(view) = &view
            && let Some(first) = entries::first(&**view, &start)?
            && new.check_entry(first.clone())?.is_some_and(|check| check.values == 0)
        {
            end = key_after(&first.0);
        }
        Ok(decoding(view, self.has_indexes(name, new), (start, end)).into_iter().collect())
    }

    /// Returns false if a check of later writes would miss entries that the trial has written for the table or index
    /// `name`. The library of 0.1.3 does not say to which table an index belongs.
    fn has_indexes(&self, name: &str, new: &Version<'_>) -> bool {
        let options =
            new.description.find(name, Namespace::Data).and_then(|own| own.index.as_ref());
        let table = options.map_or(name, |options| &options.table);
        let is_missing = |index: &Collection| {
            let may_belong = index.is_index()
                && index.index.as_ref().is_none_or(|options| options.table == table);
            may_belong && self.check.written.contains(&index.name)
        };
        !self.check.scope.follows_a_check() || !new.description.collections.iter().any(is_missing)
    }

    fn sections_of_table<'m>(&self, table: &'m str, indexes: &[&Collection]) -> Vec<Section<'m>> {
        let compared: Vec<_> = indexes.iter().filter(|index| self.compares(index)).collect();
        if compared.is_empty() && self.awaits_migration(table) {
            return Vec::new();
        }
        let is_unchanged =
            self.is_unchanged(table) && indexes.iter().all(|index| self.is_unchanged(&index.name));
        let selection = self.select(self.is_migrated(table), is_unchanged);

        let mut sections = Vec::new();
        let mut add_sections = |state, rows| {
            let Some(view) = selection.view_of(state) else { return };
            let section = |name: &str, task| Section {
                view: Arc::clone(&view),
                range: entries::data_range(name),
                task,
                rows,
            };
            sections.push(section(table, Task::ListEntries(table)));
            if rows != RowState::Migrated {
                sections.extend(compared.iter().map(|index| section(&index.name, Task::ReadIndex)));
            }
        };
        let rows = if self.awaits_migration(table) {
            RowState::Unmigrated
        } else if self.is_migrated(table) {
            RowState::Migrated
        } else {
            RowState::Current
        };
        add_sections(self.check.after, rows);
        match selection {
            _ if compared.is_empty() => {}
            Selection::Changed(since) => add_sections(&since.earlier, RowState::Earlier),
            _ if rows == RowState::Migrated => {
                add_sections(self.check.before, RowState::Unmigrated)
            }
            _ => {}
        }
        sections
    }
}

impl Selection<'_> {
    fn view_of(self, state: &Arc<dyn StateView>) -> Option<Arc<dyn StateView>> {
        match self {
            Self::Nothing => None,
            Self::Changed(since) => Some(since.view_of(state)),
            Self::All => Some(Arc::clone(state)),
        }
    }
}

fn decoding<'m>(
    view: Option<Arc<dyn StateView>>,
    has_indexes: bool,
    range: KeyRange,
) -> Option<Section<'m>> {
    Some(Section {
        view: view?,
        range,
        task: Task::Decode { has_indexes },
        rows: RowState::Current,
    })
}

pub(crate) fn is_staged(index: &Collection) -> bool {
    index.index.as_ref().is_some_and(|options| options.staged)
}
