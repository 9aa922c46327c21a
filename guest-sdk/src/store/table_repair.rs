//! Makes the indexes of a table match its rows when a new version of the module is deployed.
//!
//! For example, the new version indexes `users` by the email address in lower case, and the previous one did not
//! convert it. The *repair* first removes the *stale* index entries, which match no row, such as `Ann@x.org`. Then it
//! adds the missing ones, such as `ann@x.org`. It works in steps, and a [`Budget`] limits the work of each.
//!
//! The repair normally runs during the deployment, in `prepare`, while commands wait. A large table whose indexes seem
//! unchanged is spared that pause: `activate` sets a timer instead, which runs the same repair between commands. Both
//! are methods of [`Collection`], which the end of this file implements for tables.
//!
//! The repair covers only the *readable* indexes. The others are *staged*: the module cannot read them yet, and
//! `table_background.rs` fills them. An index may also keep *totals*, the count and sum of its entries.

use std::time::Duration;

use crate::codec::Codec;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::host::{Level, Order, Parts};
use crate::log;
use crate::module::{Module, Timer};
use crate::store::activation::{IndexDescription, PreviousIndexes, unfinished};
use crate::store::budget::{Budget, visit};
use crate::store::correction::Correctable;
use crate::store::cursor::{Bounds, Cursor};
use crate::store::declaration::Declaration;
use crate::store::division::Division;
use crate::store::index_entry::{IndexEntry, delete_entry, position_of_entry};
use crate::store::migration::each_entry;
use crate::store::stored::Stored;
use crate::store::table_background::BACKGROUND_TIMER;
use crate::store::table_record::TableRecord;
use crate::store::totals::{TOTALS, TotalsKind};
use crate::store::{Collection, Key, Name, Store, Table, TableIndex, duplicates, leftovers};

/// A table is large if reading its rows uses up this budget. A budget counts decoded bytes, plus a fixed amount for
/// each entry, so this takes at most 4096 rows or 1 MiB.
const SMALL_TABLE: Budget = Budget::new(1 << 20);
/// The budget for the sample from each end of a large table, and of each index. It allows at most 128 entries.
const SAMPLE: Budget = Budget::new(32 << 10);
/// An index made with `Index::each` can have several entries for one row. Computing each of them costs this many bytes
/// of the budget.
const FIELD_BYTES: usize = 64;
/// Prefix of the timer that repairs a large table while commands run. The name of the table follows. The
/// payload is the next stored key.
const REPAIR_TIMER: &[u8] = b"\0repair\0";
/// Minimum pause between two steps of that repair, so that commands can run.
const REPAIR_PAUSE: Duration = Duration::from_millis(10);

impl<K: Key, V, C: Codec<V>> Table<K, V, C> {
    fn readable_indexes(&self) -> impl Iterator<Item = &'static dyn TableIndex<K, V>> {
        self.indexes.iter().copied().filter(|index| !index.is_staged())
    }

    pub(super) fn staged_indexes(&self) -> impl Iterator<Item = &'static dyn TableIndex<K, V>> {
        self.indexes.iter().copied().filter(|index| index.is_staged())
    }

    fn has_readable_indexes(&self) -> bool {
        self.readable_indexes().next().is_some()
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

    /// Returns true if the previous version has kept all readable indexes up to date.
    fn had_same_indexes(&self, previous: &PreviousIndexes) -> bool {
        self.readable_indexes().all(|index| previous.kept(&self.describe(index)))
    }

    /// Shows the stored key of a row in a message.
    pub(super) fn row_text(&self, stored: &[u8]) -> String {
        // The kind of the collection does not matter for its keys.
        Stored::of_keys::<K>(self.entries.name().0, "").row_text(stored).unwrap_or_default()
    }

    /// Makes the indexes match the rows, from the stored key `from` on. Returns the key at which to
    /// continue, if the budget ends first.
    pub(super) fn repair<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        from: &[u8],
        budget: &mut Budget,
    ) -> Result<Option<Vec<u8>>> {
        if !self.has_readable_indexes() {
            return Ok(None);
        }
        let table = self.entries.name();
        // The repair visits each index, and then the table. `from` begins with the name of the index or table in which
        // the last step has stopped. `visit` continues at `from` there, and reads each later one from its start.
        let stopped_in = self.names().position(|name| name.strip(from).is_some());
        let indexes_done = stopped_in.unwrap_or(0);
        // Stale entries go first, because they would make a unique field look taken.
        for index in self.readable_indexes().skip(indexes_done) {
            let next = visit(cx, Name(index.name()), from, budget, |cx, stored, value, budget| {
                self.remove_if_stale(cx, index, stored, value, budget)
            })?;
            if next.is_some() {
                return Ok(next);
            }
        }
        // Then add the missing entries of each row.
        visit(cx, table, from, budget, |cx, stored, value, budget| {
            for entry in self.index_entries(stored, value) {
                budget.spend(entry.stored.len());
                budget.spend_entries(entry.changed_totals());
                entry.fill(cx, || self.row_text(stored))?;
            }
            Ok(())
        })
    }

    /// Deletes an index entry if it matches no row.
    pub(super) fn remove_if_stale<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        index: &dyn TableIndex<K, V>,
        stored: &[u8],
        value: &[u8],
        budget: &mut Budget,
    ) -> Result<()> {
        let name = Name(index.name());
        // Fail instead of deleting the data of another collection that has had this name.
        leftovers::check_value_of_entry(name, value)?;
        if self.is_stale(cx.store(), index, stored, budget) {
            let totals = index.totals_kind();
            // The totals are stored in levels, and the deletion may write to each of them.
            budget.spend_entries(totals.map_or(0, TotalsKind::levels));
            delete_entry(cx.store_mut().host, name, totals, stored);
        }
        Ok(())
    }

    /// Returns up to ten pairs of rows that got the same field while this unique index was staged. Each row is given by
    /// its key, as text.
    pub(super) fn duplicate_rows(
        &self,
        store: Store<'_>,
        index: &dyn TableIndex<K, V>,
    ) -> Result<Vec<[String; 2]>> {
        if !index.is_unique() {
            return Ok(Vec::new());
        }
        let mut budget = Budget::STEP;
        let mut pairs = duplicates::first_duplicates(store, index.name())?;
        // A stale entry belongs to no row, so it is not a duplicate.
        pairs.retain(|pair| {
            pair.iter().all(|entry| !self.is_stale(store, index, entry, &mut budget))
        });
        let show_row_key = |entry: Vec<u8>| {
            let key = index.row_key(&entry).unwrap_or_default();
            self.row_text(&[&self.entries.name().prefix(), key].concat())
        };
        Ok(pairs.into_iter().map(|pair| pair.map(show_row_key)).collect())
    }

    /// Fails if an index that was staged cannot become readable: it has duplicates, or is still being
    /// filled for a large table.
    fn check_staging(&self, store: Store<'_>, previous: &PreviousIndexes) -> Result<()> {
        for index in self.readable_indexes() {
            let name = index.name();
            if let Some([one, other]) = self.duplicate_rows(store, index)?.first() {
                let message = format!(
                    "cannot fill the index {name}: two rows have the same field. Change the index, or first fix the row {one} or {other}"
                );
                return Err(Error::reserved(Error::NOT_UNIQUE, message));
            }
            // A small table need not wait, because the repair fills its index during the deployment.
            if previous.is_filling(name) && self.is_large(store)? {
                let message = format!("the active module is still filling the index {name}");
                return Err(Error::reserved(Error::WORK_PENDING, message));
            }
        }
        Ok(())
    }

    /// Fails if an existing index gains totals, but the previous version was built with a library that does not know
    /// totals. After a rollback, that version could not read the index.
    fn check_new_totals(&self, previous: &PreviousIndexes) -> Result<()> {
        for index in self.indexes {
            let name = index.name();
            if index.totals_kind().is_some() && previous.prevents_totals(name) {
                let message = format!(
                    "the index {name} gains totals, which the library of the active module cannot read after a rollback: give the index a new name"
                );
                return Err(Error::reserved(Error::MALFORMED_STATE, message));
            }
        }
        Ok(())
    }

    /// Returns true if `prepare` may skip this table, and leave its repair to the timer that `activate` sets.
    ///
    /// An index that the previous version has kept complete can be wrong only if the function for its field has
    /// changed. Only a full repair can tell, and commands must not wait for that at each deployment.
    fn can_repair_later(&self, store: Store<'_>, previous: &PreviousIndexes) -> Result<bool> {
        Ok(self.had_same_indexes(previous) && self.is_large(store)? && self.samples_match(store)?)
    }

    /// An index that the previous version has not kept up to date may have outdated totals. Begins to clear them,
    /// together with the index's entries (`leftovers.rs`).
    fn begin_clearing_outdated_indexes<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        previous: &PreviousIndexes,
    ) -> Result<()> {
        for index in self.readable_indexes() {
            if !previous.kept(&self.describe(index)) {
                leftovers::begin_clearing(cx, index)?;
            }
        }
        Ok(())
    }

    /// Runs a step of that clearing. Returns true if nothing is left to clear.
    fn continue_clearing_indexes<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        budget: &mut Budget,
    ) -> Result<bool> {
        for index in self.readable_indexes() {
            if !leftovers::continue_clearing(cx, Name(index.name()), budget)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns true if the table has indexes, and repairing them would keep commands waiting too long.
    fn is_large(&self, store: Store<'_>) -> Result<bool> {
        if !self.has_readable_indexes() {
            return Ok(false);
        }
        let mut rows = Cursor::new(store, Bounds::all(self.entries.name()), Parts::KeysAndValues);
        let mut budget = SMALL_TABLE;
        while !budget.is_spent()
            && let Some((key, value)) = rows.next()?
        {
            budget.spend(key.len() + value.len());
        }
        Ok(budget.is_spent())
    }

    /// Returns true if the indexes match the rows, judging by a [`SAMPLE`] from both ends of the table and each index.
    fn samples_match(&self, store: Store<'_>) -> Result<bool> {
        for name in self.names() {
            for order in [Order::Ascending, Order::Descending] {
                let mut entries = Cursor::new(store, Bounds::all(name), Parts::KeysAndValues);
                entries.order = order;
                let mut budget = SAMPLE;
                while !budget.is_spent()
                    && let Some((key, value)) = entries.next()?
                {
                    budget.spend(key.len() + value.len());
                    if self.find_mismatched_index(store, &key, &value, &mut budget).is_some() {
                        return Ok(false);
                    }
                }
            }
        }
        Ok(true)
    }

    /// Returns the names of the indexes, and then that of the table.
    fn names(&self) -> impl Iterator<Item = Name> {
        self.readable_indexes().map(|index| Name(index.name())).chain([self.entries.name()])
    }

    /// Checks a stored key, which is an index entry or a row. For a stale entry, returns the name of its index. For a
    /// row, returns the name of an index that lacks an entry for it.
    fn find_mismatched_index(
        &self,
        store: Store<'_>,
        key: &[u8],
        value: &[u8],
        budget: &mut Budget,
    ) -> Option<&'static str> {
        let key_index = self.indexes.iter().find(|index| Name(index.name()).strip(key).is_some());
        if let Some(index) = key_index {
            let is_wrong = !index.is_staged() && self.is_stale(store, *index, key, budget);
            return if is_wrong { Some(index.name()) } else { None };
        }
        if !self.has_readable_indexes() {
            return None;
        }
        let entries = self.index_entries(key, value);
        let missing = entries.iter().find(|entry| !entry.is_stored(store))?;
        Some(missing.index)
    }

    /// Runs a step of the repair from its timer.
    fn on_repair_timer<M: Module>(&self, cx: &mut Context<'_, M>, from: &[u8]) -> Result<()> {
        let mut budget = Budget::BACKGROUND;
        if let Some(next) = self.repair(cx, from, &mut budget)? {
            self.repair_later(cx, &next);
        }
        Ok(())
    }

    /// Runs a step of upgrading rows and filling staged indexes. After the last step, starts the repair if the
    /// table is large, because `prepare` may have skipped it then.
    fn on_background_timer<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        payload: &[u8],
    ) -> Result<()> {
        let is_finished = self.background_step(cx, payload)?;
        if is_finished && self.is_large(cx.store())? {
            self.repair_later(cx, &[]);
        }
        Ok(())
    }

    /// Sets the timer for the next step of the repair. An empty `from` starts at the beginning.
    fn repair_later<M: Module>(&self, cx: &mut Context<'_, M>, from: &[u8]) {
        let due = cx.time().after(REPAIR_PAUSE);
        cx.set_timer([REPAIR_TIMER, self.entries.name().0.as_bytes()].concat(), due, from);
    }

    /// Returns the entries that the indexes must have for a stored row.
    ///
    /// A row that cannot be decoded has none, and the check of the data reports it. An error here would
    /// prevent a rollback in an emergency.
    fn index_entries(&self, stored: &[u8], value: &[u8]) -> Vec<IndexEntry> {
        let name = self.entries.name();
        let (Ok(_), Ok(value)) = (name.decode_key::<K>(stored), self.entries.decode(value)) else {
            return Vec::new();
        };
        // A stored key begins with the table's name and a zero byte.
        let key = &stored[name.0.len() + 1..];
        self.readable_indexes().flat_map(|index| index.entries(key, &value)).collect()
    }

    /// Returns true if this index entry matches no row. A row that cannot be decoded keeps its entries.
    fn is_stale(
        &self,
        store: Store<'_>,
        index: &dyn TableIndex<K, V>,
        stored: &[u8],
        budget: &mut Budget,
    ) -> bool {
        // An entry is stale if its field has another type, or if its row does not exist.
        let Some(key) = index.row_key(stored) else { return true };
        let Ok(Some(row)) = store.get(&[&self.entries.name().prefix(), key].concat()) else {
            return true;
        };
        budget.spend(row.len());
        let Ok(row) = self.entries.decode(&row) else { return false };
        let entries = index.entries(key, &row);
        if index.is_each() {
            budget.spend_exactly(entries.len() * FIELD_BYTES);
        }
        position_of_entry(&entries, stored).is_none()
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
            let record = TableRecord::read(store, self.entries.name())?;
            if record.is_some_and(|record| record.filling.iter().any(|name| name == index.name())) {
                described.push(unfinished(index.name()));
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
        each_entry(cx, table, |cx, stored, value, budget| {
            let Some(undone) = versions.undone(table, value, target)? else { return Ok(()) };
            budget.spend(undone.len());
            cx.store_mut().put(stored, &undone)
        })
    }

    fn has_index(&self, name: &str) -> bool {
        self.indexes.iter().any(|index| index.name() == name)
    }

    fn check_entry(&self, key: &[u8], value: &[u8]) -> Option<Result<()>> {
        let mut indexes = self.indexes.iter();
        let checked = self.entries.check_entry(key, value);
        checked.or_else(|| indexes.find_map(|index| index.check_entry(key, value)))
    }

    fn check_indexes(
        &self,
        store: Store<'_>,
        key: &[u8],
        value: &[u8],
        budget: &mut Budget,
    ) -> Result<()> {
        let mismatched = self.find_mismatched_index(store, key, value, budget);
        let Some(index) = mismatched else { return Ok(()) };
        let message = format!(
            "the index {index} does not match its table: give the index a new name, or call migrate \
             on the table in a new state version"
        );
        Err(Error::reserved(Error::MALFORMED_STATE, message))
    }

    /// Runs a step of the repair during a deployment.
    fn prepare(
        &self,
        cx: &mut Context<'_, M>,
        previous: &PreviousIndexes,
        from: &[u8],
        budget: &mut Budget,
    ) -> Result<Option<Vec<u8>>> {
        let is_first_step = from.is_empty();
        if is_first_step {
            self.check_row_versions(cx.store())?;
            self.check_staging(cx.store(), previous)?;
            self.check_new_totals(previous)?;
            if self.can_repair_later(cx.store(), previous)? {
                return Ok(None);
            }
            self.begin_clearing_outdated_indexes(cx, previous)?;
        }
        let is_cleared = self.continue_clearing_indexes(cx, budget)?;
        if !is_cleared {
            // The clearing stores its own position, so the next `from` is only a placeholder. It must not be empty, and
            // must be outside the table and its indexes, so that `repair` starts at the beginning.
            let key_outside_table = TOTALS.prefix();
            return Ok(Some(key_outside_table));
        }
        self.repair(cx, from, budget)
    }

    fn activate(&self, cx: &mut Context<'_, M>, previous: &PreviousIndexes) -> Result<()> {
        // A readable index refuses duplicates, so it drops the notes with which it tracked them while it was staged.
        for index in self.readable_indexes().filter(|index| index.is_unique()) {
            duplicates::delete_notes(cx, index.name())?;
        }
        // `prepare` may have skipped a large table with the same indexes, so repair such a table by timer. If rows must
        // first be upgraded or staged indexes filled, `on_background_timer` sets that timer afterwards.
        let has_background_work = self.begin_background_work(cx, previous)?;
        if !has_background_work && self.had_same_indexes(previous) && self.is_large(cx.store())? {
            self.repair_later(cx, &[]);
        }
        Ok(())
    }

    fn timer(&self, cx: &mut Context<'_, M>, timer: &Timer<'_>) -> Result<bool> {
        let is_own =
            |prefix| timer.key.strip_prefix(prefix) == Some(self.entries.name().0.as_bytes());
        let result = if is_own(REPAIR_TIMER) {
            self.on_repair_timer(cx, timer.payload)
        } else if is_own(BACKGROUND_TIMER) {
            self.on_background_timer(cx, timer.payload)
        } else {
            return Ok(false);
        };
        // The cluster repeats a timer that fails. Log the cause, so that an operator can fix it.
        if let Err(error) = result {
            log!(cx, Level::Error, "{}", error.message());
            return Err(error);
        }
        Ok(true)
    }
}
