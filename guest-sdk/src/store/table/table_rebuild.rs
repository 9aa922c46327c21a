//! Rebuilds the indexes of a table when a new version of the module is deployed.
//!
//! A valid index (`activation.rs`) is left alone. Every other index is *rebuilt*: it is cleared (`leftovers.rs`), and
//! then filled from the rows. This file rebuilds the *readable* indexes, while commands wait. The others are *staged*,
//! and `table_background.rs` rebuilds them while commands run.
//!
//! A rebuild takes steps, and its *position* says where the next step continues. A position has a byte for each index
//! of the table, which is 1 if the index is rebuilt. Once these are cleared, the stored key of the next row follows.
//!
//! The end of this file implements [`Collection`] for tables.

use crate::codec::Codec;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::module::Module;
use crate::store::correction::Correctable;
use crate::store::declaration::Declaration;
use crate::store::division::Division;
use crate::store::migration::activation::{
    IndexDescription, PreviousIndexes, resumable, unfinished,
};
use crate::store::migration::budget::visit;
use crate::store::migration::check::with_key;
use crate::store::migration::current_row::at_row;
use crate::store::migration::each_entry;
use crate::store::migration::stored::Stored;
use crate::store::table::index_entry::IndexEntry;
use crate::store::table::table_record::{self, was_rebuilt_by_migration};
use crate::store::table::{duplicates, leftovers};
use crate::store::{Collection, Key, Name, Store, Table, TableIndex};
use crate::wire::push_bytes;

impl<K: Key, V, C: Codec<V>> Table<K, V, C> {
    fn readable_indexes(&self) -> impl Iterator<Item = &'static dyn TableIndex<K, V>> {
        self.indexes.iter().copied().filter(|index| !index.is_staged())
    }

    pub(super) fn staged_indexes(&self) -> impl Iterator<Item = &'static dyn TableIndex<K, V>> {
        self.indexes.iter().copied().filter(|index| index.is_staged())
    }

    /// Returns the description by which two versions of the module recognise the same index.
    pub(super) fn describe(&self, index: &dyn TableIndex<K, V>) -> IndexDescription {
        // The kind of totals is appended to the table's name, so an index whose totals change counts as a new one.
        let mut table = self.entries.name().0.to_owned();
        if let Some(kind) = index.totals_kind() {
            table.push('\0');
            table.push_str(kind.label());
        }
        (table, index.name().into(), index.is_unique())
    }

    /// Shows the stored key of a row in a message.
    pub(in crate::store) fn row_text(&self, stored: &[u8]) -> String {
        // The kind of the collection does not matter for its keys.
        Stored::of_keys::<K>(self.entries.name().0, "").row_text(stored).unwrap_or_default()
    }

    /// Shows the key of the row to which an index entry points.
    pub(super) fn row_text_of_entry(&self, index: &dyn TableIndex<K, V>, entry: &[u8]) -> String {
        let key = index.row_key(entry).unwrap_or_default();
        self.row_text(&[&self.entries.name().prefix(), key].concat())
    }

    /// Adds the key of a row to an error from reading that row.
    pub(super) fn at_row(&self, stored: &[u8], error: &Error) -> Error {
        with_key(error, stored, &[Stored::of_keys::<K>(self.entries.name().0, "")])
    }

    fn decode_row(&self, stored: &[u8], value: &[u8]) -> Result<V> {
        self.entries.name().decode_key::<K>(stored)?;
        self.entries.decode(value)
    }

    /// Runs a step of rebuilding the readable indexes that are not valid. Returns the position for the next step, if
    /// the budget ends first. In the first step, `position` is empty.
    pub(super) fn rebuild<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        previous: &PreviousIndexes,
        position: &[u8],
    ) -> Result<Option<Vec<u8>>> {
        let mut position = position.to_vec();
        if position.is_empty() {
            for index in self.indexes {
                let is_rebuilt =
                    !index.is_staged() && !previous.is_valid(cx.store(), &self.describe(*index));
                if is_rebuilt {
                    leftovers::begin_clearing(cx, index.name())?;
                }
                position.push(u8::from(is_rebuilt));
            }
        }
        let (choice, from) = position.split_at(self.indexes.len());
        if !choice.contains(&1) {
            return Ok(None);
        }
        let chosen = self.indexes.iter().zip(choice).filter(|(_, flag)| **flag == 1);
        let chosen = chosen.map(|(index, _)| *index);
        for index in chosen.clone() {
            if !leftovers::continue_clearing(cx, index.name())? {
                return Ok(Some(choice.to_vec()));
            }
        }
        let next = visit(cx, self.entries.name(), from, |cx, stored, value| {
            // The check of the data reports an unreadable row. An error here would prevent a rollback in an emergency.
            let Ok(row) = self.decode_row(stored, value) else { return Ok(()) };
            chosen.clone().try_for_each(|index| self.fill(cx, index, stored, &row))
        })?;
        Ok(next.map(|key| [choice, &key].concat()))
    }

    /// Adds the entries of an existing row to an index.
    pub(super) fn fill<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        index: &dyn TableIndex<K, V>,
        stored: &[u8],
        row: &V,
    ) -> Result<()> {
        for entry in self.checked_entries(index, stored, row)? {
            if let Some(other) = entry.refused_duplicate(cx.store())? {
                return Err(self.duplicate_error(index, &other, &entry.stored));
            }
            entry.write(cx.store_mut().host);
            entry.update_note(cx)?;
        }
        Ok(())
    }

    /// Returns the entries of a row, if they pass all tests of a write except that of uniqueness.
    fn checked_entries(
        &self,
        index: &dyn TableIndex<K, V>,
        stored: &[u8],
        row: &V,
    ) -> Result<Vec<IndexEntry>> {
        let key = self.entries.name().strip(stored).unwrap_or_default();
        let refusal = |error: Error, cause| {
            self.cannot_fill(index, error.code(), cause, &self.row_text(stored))
        };
        let entries = index.entries(key, row);
        for entry in &entries {
            if let Err(error) = entry.check_limits() {
                let cause = match error.code() {
                    Error::NOT_ENCODABLE => "the amount of a row is not an integer of 64 bits",
                    Error::VALUE_TOO_LARGE => "a row has too many fields",
                    _ => "the field of a row is too long",
                };
                return Err(refusal(error, cause));
            }
            if index.row_key(&entry.stored) != Some(key) {
                let error = Name(index.name()).unreadable_key();
                return Err(refusal(error, "the field of a row could not be read again"));
            }
        }
        Ok(entries)
    }

    /// Returns the error for two entries with the same field.
    fn duplicate_error(&self, index: &dyn TableIndex<K, V>, one: &[u8], other: &[u8]) -> Error {
        let rows = [one, other].map(|entry| self.row_text_of_entry(index, entry)).join(" or ");
        self.cannot_fill(index, Error::NOT_UNIQUE, "two rows have the same field", &rows)
    }

    fn cannot_fill(
        &self,
        index: &dyn TableIndex<K, V>,
        code: u32,
        cause: &str,
        rows: &str,
    ) -> Error {
        let index = index.name();
        let table = self.entries.name().0;
        // Operators see only the first 200 characters, so the keys come last.
        let message = format!(
            "cannot fill the index {index}: {cause}. Change the index, or first fix the row {rows} of {table}"
        );
        Error::reserved(code, message)
    }

    /// Fails if the index cannot follow the previous module's index of the same name.
    fn check_change(
        &self,
        store: Store<'_>,
        index: &dyn TableIndex<K, V>,
        previous: &PreviousIndexes,
    ) -> Result<()> {
        let name = index.name();
        if index.totals_kind().is_some() && previous.prevents_totals(name) {
            let message = format!(
                "the index {name} gains totals, which the library of the active module cannot read after a rollback: give the index a new name"
            );
            return Err(Error::reserved(Error::MALFORMED_STATE, message));
        }
        if !index.is_unique() || index.is_staged() {
            return Ok(());
        }
        // A rebuild would find the duplicates of a formerly staged index too, but only after a pause.
        match duplicates::first_duplicates(store, name, 1)?.first() {
            Some([one, other])
                if self.computes(store, index, one) && self.computes(store, index, other) =>
            {
                Err(self.duplicate_error(index, one, other))
            }
            _ => Ok(()),
        }
    }

    /// Returns true if a stored entry also results from this module's function, which the author may have changed.
    fn computes(&self, store: Store<'_>, index: &dyn TableIndex<K, V>, entry: &[u8]) -> bool {
        let key = index.row_key(entry).unwrap_or_default();
        let stored = [&self.entries.name().prefix(), key].concat();
        let Ok(Some(value)) = store.get(&stored) else { return false };
        let Ok(row) = self.entries.decode(&value) else { return false };
        index.entries(key, &row).iter().any(|computed| computed.stored == entry)
    }
}

impl<K: Key, V, C: Codec<V>, M: Module> Collection<M> for Table<K, V, C> {
    fn name(&self) -> &'static str {
        self.entries.name().0
    }

    fn declares(&self, handle: &Declaration) -> bool {
        self.entries.declaration == *handle
            || self.indexes.iter().any(|index| index.declaration() == *handle)
    }

    fn correctable(&self) -> Option<&dyn Correctable<M>> {
        Correctable::<M>::if_allowed(self)
    }

    fn division(&self) -> Division<'_, M> {
        Division::of_rows(self)
    }

    fn stored(&self) -> Vec<Stored> {
        let table = self.entries.name().0;
        let indexes = self.indexes.iter().map(|index| Stored::of_index(table, *index));
        // A table stores its rows in a map, so they are described as one.
        let rows = Stored::new::<K, V, C>(table, "map");
        [rows.with_versions(self.entries.versions)].into_iter().chain(indexes).collect()
    }

    /// Tells the next version of the module which indexes it need not fill: the readable ones, and the staged ones that
    /// are complete and have no duplicates. A staged index that is still being filled is listed as unfinished.
    ///
    /// Duplicates arise because a staged unique index accepts rows with the same field. It stores a *note* about each.
    fn indexes(&self, store: Store<'_>) -> Result<Vec<IndexDescription>> {
        let mut described: Vec<_> =
            self.readable_indexes().map(|index| self.describe(index)).collect();
        for index in self.staged_indexes() {
            let record = table_record::read(store, self.entries.name())?;
            if record.is_some_and(|record| record.filling.iter().any(|name| name == index.name())) {
                described.push(unfinished(index.name()));
                described.push(resumable(&self.describe(index)));
            } else if !index.is_unique() || !duplicates::has_notes(store, index.name())? {
                described.push(self.describe(index));
            }
        }
        Ok(described)
    }

    fn background_work(&self, store: Store<'_>) -> Result<Option<String>> {
        self.describe_background_work(store)
    }

    fn undo_upgrades(&self, cx: &mut Context<'_, M>, target: u32) -> Result<()> {
        let table = self.entries.name();
        let versions = self.entries.versions;
        if !versions.goes_back_to(target) {
            return Ok(());
        }
        each_entry(cx, table, |cx, stored, value| {
            let undo = || versions.undone(table, value, target);
            let undone = at_row::<K, _>(table.0, stored, undo).map_err(|error| {
                let message = format!("`back` of {} fails with {}", table.0, error.message());
                self.at_row(stored, &Error::reserved(error.code(), message))
            })?;
            let Some(undone) = undone else { return Ok(()) };
            cx.store_mut().put(stored, &undone)
        })
    }

    fn invalid_indexes(&self, store: Store<'_>, previous: &PreviousIndexes) -> Vec<Declaration> {
        let mut invalid = Vec::new();
        for index in self.readable_indexes() {
            if !previous.is_valid(store, &self.describe(index)) {
                invalid.push(index.declaration());
            }
        }
        invalid
    }

    fn has_index(&self, name: &str) -> bool {
        self.indexes.iter().any(|index| index.name() == name)
    }

    fn check_entry(&self, key: &[u8], value: &[u8]) -> Option<Result<()>> {
        self.entries.check_entry(key, value)
    }

    fn list_entries(&self, stored: &[u8], value: &[u8], response: &mut Vec<u8>) -> Result<()> {
        let row = self.decode_row(stored, value).map_err(|error| self.at_row(stored, &error))?;
        for index in self.indexes {
            for entry in self.checked_entries(*index, stored, &row)? {
                push_bytes(response, &entry.stored);
                push_bytes(response, &entry.value());
            }
        }
        Ok(())
    }

    fn prepare(
        &self,
        cx: &mut Context<'_, M>,
        previous: &PreviousIndexes,
        from: &[u8],
    ) -> Result<Option<Vec<u8>>> {
        if from.is_empty() {
            self.check_row_versions(cx.store())?;
            for index in self.indexes {
                self.check_change(cx.store(), *index, previous)?;
            }
            if was_rebuilt_by_migration(cx.store(), self.entries.name())? {
                return Ok(None);
            }
        }
        let Some(next) = self.rebuild(cx, previous, from)? else { return Ok(None) };
        // The author has staged an index to avoid a pause, so commands wait for at most this one step.
        if let Some(index) = self.readable_indexes().find(|index| previous.is_filling(index.name()))
        {
            let message = format!("the active module is still filling the index {}", index.name());
            return Err(Error::reserved(Error::WORK_PENDING, message));
        }
        Ok(Some(next))
    }

    fn activate(&self, cx: &mut Context<'_, M>, previous: &PreviousIndexes) -> Result<()> {
        self.begin_background_work(cx, previous)
    }

    fn background_step(&self, cx: &mut Context<'_, M>, payload: &[u8]) -> Result<bool> {
        self.continue_background_work(cx, payload)
    }
}
