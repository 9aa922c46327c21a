//! Converts the old rows of a table and fills its new indexes in the background, while commands run.
//!
//! For example, a deployment raises the rows of `users` from version 1 to 2. It also adds the index `users-by-email` as
//! a *staged* index, which the module writes but cannot read yet. The activation stores the work that is left in the
//! table's *record* ([`TableRecord`]), and sets a timer.
//!
//! Each run of the timer is a *step*, which does a limited amount of work, and sets the timer again. The work has two
//! parts, each of which can take many steps:
//!
//! 1. If the index has or had *totals*, the count and sum of its entries, it is emptied (`leftovers.rs`).
//! 2. The [`Stage`]s remove outdated entries from an index that was not emptied, count the rows, and finally convert
//!    each row and add it to the index.
//!
//! While a unique index is staged, it accepts a second user with the same email address, and stores a *note* about this
//! duplicate. The write fails only if the note's key would be too long.
//!
//! # Stored data
//!
//! The library for TypeScript stores the same bytes. In the keys, `0` is a zero byte:
//!
//! ```text
//!        key                                   value
//! record quorate.tables 0 TABLE                {"oldest":1,"newest":2,"filling":["users-by-email"],"done":0,"total":0}
//! note   quorate.duplicates 0 INDEX 0 FIELD    empty
//! timer  0 background 0 TABLE                  stage u32 | length of next key u32 | next key | end of the stage
//! ```
//!
//! Rows may have any version from `oldest` to `newest`. `done` and `total` are the numbers of visited and of counted
//! rows. A table has no record if `newest` is 1 and no index is being filled.
//!
//! # Progress
//!
//! Suppose that a second deployment wants to read `users-by-email` before the index is filled. It can then fail with
//! `Error::WORK_PENDING` (`0xffff0013`), which tells the check before that deployment to wait and try again.
//! `table_repair.rs` returns this error for an index, and [`still_converting`] for rows.
//!
//! To show the progress, the host calls the export `quorate_apply` with the tag (call number) 19 and no further input.
//! The module may read its data. It responds with this JSON, where `work` is the record, or `null` if no work is left:
//!
//! ```text
//! [{"table":"users","work":null,"duplicates":[{"index":"users-by-email","rows":["7","12"]}]}]
//! ```

use std::time::Duration;

use crate::codec::Codec;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::host::{KeyRange, Order, Parts};
use crate::module::Module;
use crate::store::activation::PreviousIndexes;
use crate::store::budget::Budget;
use crate::store::cursor::{after, past};
use crate::store::row_versions::{split_version, with_version};
use crate::store::stored_type::quoted;
use crate::store::table_record::TableRecord;
use crate::store::{Key, Name, Store, Table, TableIndex, duplicates, leftovers};

/// Prefix of the timer's key. The name of the table follows. The payload is a [`Position`]. By this prefix, the leader
/// recognises background work. It runs one such timer at a time, and none if a disk is almost full.
pub(super) const BACKGROUND_TIMER: &[u8] = b"\0background\0";
/// The shortest time between two steps. While clients send commands, the leader waits longer, so that they go first.
const STEP_PAUSE: Duration = Duration::from_millis(1);
/// The cost of counting a row. Each step has a [`Budget`] for its work, which is measured in decoded bytes.
const COUNTED_ROW_BYTES: usize = 8;
/// Limits of one scan.
const SCAN_ENTRIES: u32 = 256;
const SCAN_BYTES: usize = 16 << 10;

/// The parts of the work, in the order in which they run.
enum Stage<K: 'static, V: 'static> {
    /// Removes the entries of this index that match no row. Another version of the module has left them.
    StaleEntries(&'static dyn TableIndex<K, V>),
    /// Removes the notes of this index about duplicates that no longer exist.
    StaleNotes(&'static dyn TableIndex<K, V>),
    /// Counts the rows, so that operators see the progress.
    Count,
    /// Converts the rows, and adds their entries to the indexes.
    Rows,
}

/// The result of running a part of the work within one step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StageProgress {
    Finished,
    /// The step has reached its limit.
    Paused,
}

/// Says where the next step continues.
#[derive(Default)]
struct Position {
    /// The index in the list of stages.
    stage: u32,
    /// The keys that the stage has not visited are in `[next, end)`. Both are empty before it begins.
    next: Vec<u8>,
    end: Vec<u8>,
}

impl Position {
    fn decode(payload: &[u8]) -> Option<Self> {
        let (stage, rest) = payload.split_first_chunk()?;
        let (length, rest) = rest.split_first_chunk()?;
        let (next, end) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        Some(Self { stage: u32::from_le_bytes(*stage), next: next.to_vec(), end: end.to_vec() })
    }

    /// Writes the stage, the length of `next`, `next` and `end`.
    fn encode(&self) -> Vec<u8> {
        let length = self.next.len() as u32;
        [&self.stage.to_le_bytes(), &length.to_le_bytes(), &*self.next, &self.end].concat()
    }
}

/// The state of one step.
struct Step {
    record: TableRecord,
    position: Position,
    budget: Budget,
    /// Counts down from [`Table::rows_per_step`].
    rows_left: u32,
}

impl Step {
    fn is_over(&self) -> bool {
        self.budget.is_spent() || self.rows_left == 0
    }
}

impl<K: Key, V, C: Codec<V>> Table<K, V, C> {
    /// Fails if the previous module has left rows that are too new or too old for this table to read.
    pub(super) fn check_row_versions(&self, store: Store<'_>) -> Result<()> {
        let table = self.entries.name();
        let versions = self.entries.versions;
        let Some(record) = TableRecord::read(store, table)? else { return Ok(()) };
        // The versions in the record do not matter if no row is left.
        let is_empty = last_key(store, &table.prefix()).is_none();
        if is_empty {
            return Ok(());
        }
        if record.newest > versions.newest() {
            let name = table.0;
            let newest = record.newest;
            let text = format!(
                "the rows of {name} have version {newest}: keep the upgrade, or replace it with .version({newest})"
            );
            return Err(Error::reserved(Error::MALFORMED_STATE, text));
        }
        if record.is_converting() && record.oldest < versions.oldest() {
            return Err(still_converting(table));
        }
        Ok(())
    }

    /// Records what is left to do after an activation, and sets the timer. Returns false if there is
    /// nothing to do.
    pub(super) fn begin_background_work<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        previous: &PreviousIndexes,
    ) -> Result<bool> {
        let table = self.entries.name();
        let newest = self.entries.versions.newest();
        let oldest = self.oldest_stored_version(cx.store())?;
        // A staged index needs filling, unless the previous module has kept it complete.
        let unfilled = self.staged_indexes().filter(|index| !previous.kept(&self.describe(*index)));
        let filling = unfilled.map(|index| index.name().to_owned()).collect();
        let record = TableRecord { oldest, newest, filling, done: 0, total: 0 };
        record.write(cx, table)?;
        // Totals from an earlier module may be wrong. `begin_clearing` marks an index for `empty_marked_indexes` only
        // if the index has or had totals.
        for index in self.filling_indexes(&record) {
            leftovers::begin_clearing(cx, index)?;
        }
        if record.has_work() {
            self.continue_later(cx, &Position::default());
        }
        Ok(record.has_work())
    }

    /// Returns the oldest version that a stored row may have.
    fn oldest_stored_version(&self, store: Store<'_>) -> Result<u32> {
        let table = self.entries.name();
        let versions = self.entries.versions;
        let newest = versions.newest();
        let may_have_old_rows = newest > 1 && last_key(store, &table.prefix()).is_some();
        if !may_have_old_rows {
            return Ok(newest);
        }
        // A table without a record has rows of version 1.
        let recorded = TableRecord::read(store, table)?.map_or(1, |record| record.oldest);
        Ok(recorded.clamp(versions.oldest(), newest))
    }

    /// Runs a step. Returns true if this step has finished the work.
    pub(super) fn background_step<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        payload: &[u8],
    ) -> Result<bool> {
        let table = self.entries.name();
        // A different version of the module may have set the timer, so there may be no work. This step has then
        // finished nothing, and sets no further timer.
        let record = TableRecord::read(cx.store(), table)?.filter(TableRecord::has_work);
        let Some(record) = record else { return Ok(false) };
        let position = Position::decode(payload).unwrap_or_default();
        let mut step =
            Step { record, position, budget: Budget::BACKGROUND, rows_left: self.rows_per_step };
        if self.empty_marked_indexes(cx, &mut step)? == StageProgress::Paused {
            self.continue_later(cx, &step.position);
            return Ok(false);
        }
        if self.run_stages(cx, &mut step)? == StageProgress::Paused {
            step.record.write(cx, table)?;
            self.continue_later(cx, &step.position);
            return Ok(false);
        }
        let newest = step.record.newest;
        let finished =
            TableRecord { oldest: newest, newest, filling: Vec::new(), done: 0, total: 0 };
        finished.write(cx, table)?;
        Ok(true)
    }

    /// Empties the indexes that `begin_background_work` has marked, until the step reaches its limit.
    fn empty_marked_indexes<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        step: &mut Step,
    ) -> Result<StageProgress> {
        for index in self.filling_indexes(&step.record) {
            let is_done = leftovers::continue_clearing(cx, Name(index.name()), &mut step.budget)?;
            if !is_done {
                return Ok(StageProgress::Paused);
            }
        }
        Ok(StageProgress::Finished)
    }

    /// Runs the stages from the step's position on, until they end or the step reaches its limit.
    fn run_stages<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        step: &mut Step,
    ) -> Result<StageProgress> {
        let stages = self.stages(&step.record);
        while let Some(stage) = stages.get(step.position.stage as usize) {
            if self.run_stage(cx, stage, step)? == StageProgress::Paused {
                return Ok(StageProgress::Paused);
            }
            step.position = Position { stage: step.position.stage + 1, ..Position::default() };
        }
        Ok(StageProgress::Finished)
    }

    fn stages(&self, record: &TableRecord) -> Vec<Stage<K, V>> {
        let mut stages = Vec::new();
        for index in self.filling_indexes(record) {
            stages.push(Stage::StaleEntries(index));
            stages.push(Stage::StaleNotes(index));
        }
        stages.push(Stage::Count);
        stages.push(Stage::Rows);
        stages
    }

    fn filling_indexes(
        &self,
        record: &TableRecord,
    ) -> impl Iterator<Item = &'static dyn TableIndex<K, V>> {
        self.staged_indexes().filter(|index| record.filling.iter().any(|name| name == index.name()))
    }

    /// Visits the keys of a stage, until they end or the step reaches its limit.
    fn run_stage<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        stage: &Stage<K, V>,
        step: &mut Step,
    ) -> Result<StageProgress> {
        let has_begun = !step.position.end.is_empty();
        if !has_begun {
            let prefix = match stage {
                Stage::StaleEntries(index) => Name(index.name()).prefix(),
                Stage::StaleNotes(index) => duplicates::prefix_of_notes(index.name()),
                Stage::Count | Stage::Rows => self.entries.name().prefix(),
            };
            let Some(last) = last_key(cx.store(), &prefix) else {
                return Ok(StageProgress::Finished);
            };
            // Stop at the last key that exists now, because commands write new rows in their final form.
            step.position.next = prefix;
            step.position.end = after(last);
        }
        let parts = if matches!(stage, Stage::Count) { Parts::Keys } else { Parts::KeysAndValues };
        while step.position.next < step.position.end {
            let range = KeyRange { start: &step.position.next, end: &step.position.end };
            let batch = cx.host().scan(range, Order::Ascending, parts, SCAN_ENTRIES, SCAN_BYTES);
            if batch.is_empty() {
                break;
            }
            for (key, value) in batch {
                if step.is_over() {
                    return Ok(StageProgress::Paused);
                }
                self.visit_entry(cx, stage, &key, &value, step)?;
                step.position.next = after(key);
            }
        }
        Ok(StageProgress::Finished)
    }

    /// Does the work of a stage for one stored key, and charges it to the step.
    fn visit_entry<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        stage: &Stage<K, V>,
        key: &[u8],
        value: &[u8],
        step: &mut Step,
    ) -> Result<()> {
        // Counting decodes nothing, so it has a smaller charge, and does not count towards `rows_per_step`.
        if !matches!(stage, Stage::Count) {
            step.budget.spend(key.len() + value.len());
            step.rows_left -= 1;
        }
        match stage {
            Stage::StaleEntries(index) => {
                self.remove_if_stale(cx, *index, key, value, &mut step.budget)
            }
            Stage::StaleNotes(_) => duplicates::update_note(cx, key),
            Stage::Count => {
                step.budget.spend_exactly(COUNTED_ROW_BYTES);
                step.record.total += 1;
                Ok(())
            }
            Stage::Rows => {
                step.record.done += 1;
                self.update_row(cx, key, value, &step.record, &mut step.budget)
            }
        }
    }

    /// Stores a row in the newest version, and adds its entries to the indexes that are being filled.
    ///
    /// After an error, the work stays at this row. The cluster repeats the step until the cause is fixed.
    fn update_row<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        key: &[u8],
        value: &[u8],
        record: &TableRecord,
        budget: &mut Budget,
    ) -> Result<()> {
        let table = self.entries.name();
        let is_old = record.is_converting() && split_version(value).version != record.newest;
        if !is_old && record.filling.is_empty() {
            return Ok(());
        }
        let with_key = |error: Error| {
            let text = format!("{}, at the key {}", error.message(), self.row_text(key));
            Error::reserved(error.code(), text)
        };
        let json = self.entries.versions.upgraded(table, value).map_err(with_key)?;
        let row = table.decode_value::<V, C>(&json).map_err(with_key)?;
        if is_old {
            cx.store_mut().put(key, &with_version(record.newest, json.into_owned()))?;
        }
        for index in self.filling_indexes(record) {
            // The stored key begins with the name of the table and a zero byte.
            let row_key = &key[table.0.len() + 1..];
            let entries = index.entries(row_key, &row);
            // The first index entry is included in what `visit_entry` has charged for the row. Each further entry costs
            // extra, and so does each total that an entry changes.
            budget.spend_entries(entries.len().saturating_sub(1));
            for entry in entries {
                budget.spend_entries(entry.changed_totals());
                entry.fill(cx, || self.row_text(key))?;
            }
        }
        Ok(())
    }

    /// Sets the timer for the next step, which begins at `position`. `on_background_timer` in `table_repair.rs` handles
    /// the timer, and calls `background_step`.
    fn continue_later<M: Module>(&self, cx: &mut Context<'_, M>, position: &Position) {
        let due = cx.time().after(STEP_PAUSE);
        let key = [BACKGROUND_TIMER, self.entries.name().0.as_bytes()].concat();
        cx.set_timer(key, due, &position.encode());
    }

    /// Returns JSON for operators, if work is left or a staged index has duplicates. An example without work:
    /// `{"table":"users","work":null,"duplicates":[{"index":"by-email","rows":["7","9"]}]}`.
    pub(super) fn describe_background_work(&self, store: Store<'_>) -> Result<Option<String>> {
        let table = self.entries.name();
        let mut duplicates = Vec::new();
        for index in self.staged_indexes() {
            for [one, other] in self.duplicate_rows(store, index)? {
                let index = quoted(index.name());
                let one = quoted(&one);
                let other = quoted(&other);
                duplicates.push(format!(r#"{{"index":{index},"rows":[{one},{other}]}}"#));
            }
        }
        let record = TableRecord::read(store, table)?.filter(TableRecord::has_work);
        if record.is_none() && duplicates.is_empty() {
            return Ok(None);
        }
        let work = record.map(|record| crate::codec::to_json(&record)).transpose()?;
        let work = String::from_utf8_lossy(work.as_deref().unwrap_or(b"null"));
        let table = quoted(table.0);
        let duplicates = duplicates.join(",");
        Ok(Some(format!(r#"{{"table":{table},"work":{work},"duplicates":[{duplicates}]}}"#)))
    }
}

/// Returns the error for a deployment that must wait until the active module has converted all rows.
pub(super) fn still_converting(table: Name) -> Error {
    let text = format!("the active module is still converting the rows of {}", table.0);
    Error::reserved(Error::WORK_PENDING, text)
}

/// Returns the largest stored key with this prefix.
fn last_key(store: Store<'_>, prefix: &[u8]) -> Option<Vec<u8>> {
    let range = KeyRange { start: prefix, end: &past(prefix.to_vec()) };
    // A scan returns its first entry even if that exceeds `max_bytes`.
    let max_bytes = 0;
    let mut found = store.host().scan(range, Order::Descending, Parts::Keys, 1, max_bytes);
    found.pop().map(|(key, _)| key)
}
