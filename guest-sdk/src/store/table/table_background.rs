//! Converts the old rows of a table and fills its new indexes in the background, while commands run.
//!
//! For example, a deployment raises the rows of `users` from version 1 to 2. It also adds the index `users-by-email` as
//! a *staged* index, which the module writes but cannot read yet. The activation stores the work that is left in the
//! table's *record* ([`TableRecord`]), and sets a timer.
//!
//! Each run of the timer is a *step*, which does a limited amount of work, and sets the timer again. The work has four
//! parts, each of which can take many steps:
//!
//! 1. Clear the index, in which an earlier module may have left entries (`leftovers.rs`).
//! 2. Count the rows, so that operators see the progress. This is stage 0.
//! 3. Convert each row, and add it to the index. This is stage 1.
//! 4. Clear the indexes that the module no longer has (`removed_indexes.rs`).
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
//! `table_rebuild.rs` returns this error for an index, and [`still_converting`] for rows.
//!
//! To show the progress, the host calls the export `quorate_apply` with the tag (call number) 19 and no further input.
//! The module may read its data. It responds with this JSON, where `work` is the record, or `null` if no work is left:
//!
//! ```text
//! [{"table":"users","work":null,"duplicates":[{"index":"users-by-email","rows":["7","12"]}],"more-duplicates":false},
//!  {"table":"users-by-city","work":null,"duplicates":[],"removed-index":true}]
//! ```

use std::time::Duration;

use quorate_layout::names::{BACKGROUND_TIMER, REPAIR_TIMER};
use quorate_layout::tables::{TableRecord, split_version, with_version};

use crate::codec::Codec;
use crate::context::{Context, ReadContext};
use crate::error::{Error, Result};
use crate::host::{Entry, KeyRange, Level, Order, Parts};
use crate::log;
use crate::module::{Module, Timer};
use crate::store::cursor::{after, past};
use crate::store::migration::activation::{PreviousIndexes, resumable};
use crate::store::migration::stored_type::quoted;
use crate::store::table::table_record;
use crate::store::table::{duplicates, leftovers, removed_indexes};
use crate::store::{Key, Name, Store, Table, TableIndex};

/// The shortest time between two steps. While clients send commands, the leader waits longer, so that they go first.
const STEP_PAUSE: Duration = Duration::from_millis(1);
/// Limits of one scan. Counting the rows of a scan is one unit of work.
const SCAN_ENTRIES: u32 = 64;
const SCAN_BYTES: usize = 16 << 10;
/// Maximum number of duplicates that the report shows for one index.
const DUPLICATES_MAX: usize = 10;

const COUNTING: u32 = 0;
const UPDATING: u32 = 1;

/// Says where the next step continues.
#[derive(Default)]
struct Position {
    /// [`COUNTING`] or [`UPDATING`].
    stage: u32,
    /// The keys that the stage has not visited are in `[next, end)`. Both are empty before the counting begins.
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

    /// Returns the next rows that the stage has to visit.
    fn scan(&self, store: Store<'_>, parts: Parts) -> Vec<Entry> {
        let range = KeyRange { start: &self.next, end: &self.end };
        store.host().scan(range, Order::Ascending, parts, SCAN_ENTRIES, SCAN_BYTES)
    }
}

/// Sets the timer for the first step.
pub(super) fn begin_later<M: Module>(cx: &mut Context<'_, M>, table: &[u8]) {
    continue_later(cx, table, &Position::default());
}

fn continue_later<M: Module>(cx: &mut Context<'_, M>, table: &[u8], position: &Position) {
    let due = cx.time().after(STEP_PAUSE);
    cx.set_timer([BACKGROUND_TIMER, table].concat(), due, &position.encode());
}

/// Runs a step. Returns false for any other timer.
pub(in crate::store) fn timer<M: Module>(
    cx: &mut Context<'_, M>,
    timer: &Timer<'_>,
) -> Result<bool> {
    let Some(table) = timer.key.strip_prefix(BACKGROUND_TIMER) else {
        return Ok(timer.key.starts_with(REPAIR_TIMER));
    };
    if let Err(error) = step(cx, table, timer.payload) {
        // The cluster repeats a timer that fails. Log the cause, so that an operator can fix it.
        log!(cx, Level::Error, "{}", error.message());
        return Err(error);
    }
    Ok(true)
}

fn step<M: Module>(cx: &mut Context<'_, M>, table: &[u8], payload: &[u8]) -> Result<()> {
    for collection in M::COLLECTIONS {
        if collection.name().as_bytes() == table && !collection.background_step(cx, payload)? {
            return Ok(());
        }
    }
    for index in removed_indexes::list::<M>(cx.store()) {
        if !leftovers::continue_clearing(cx, &index)? {
            begin_later(cx, table);
            break;
        }
    }
    Ok(())
}

impl<K: Key, V, C: Codec<V>> Table<K, V, C> {
    /// Fails if the previous module has left rows that are too new or too old for this table to read.
    pub(super) fn check_row_versions(&self, store: Store<'_>) -> Result<()> {
        let table = self.entries.name();
        let versions = self.entries.versions;
        let Some(record) = table_record::read(store, table)? else { return Ok(()) };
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

    /// Records what is left to do after an activation, and sets the timer.
    pub(super) fn begin_background_work<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        previous: &PreviousIndexes,
    ) -> Result<()> {
        let table = self.entries.name();
        let newest = self.entries.versions.newest();
        let oldest = self.oldest_stored_version(cx.store())?;
        let unfilled = self
            .staged_indexes()
            .filter(|index| !previous.is_valid(cx.store(), &self.describe(*index)));
        let filling = unfilled.map(|index| index.name().to_owned()).collect();
        let record = TableRecord { oldest, newest, filling, done: 0, total: 0 };
        if self.can_resume::<M>(cx.store(), &record, previous)? {
            return Ok(());
        }
        table_record::write(cx, table, &record)?;
        for index in &record.filling {
            leftovers::begin_clearing(cx, index)?;
        }
        if record.has_work() {
            begin_later(cx, table.0.as_bytes());
        }
        Ok(())
    }

    /// Returns true if the previous module has begun exactly this work, so that its record and timer can stay.
    fn can_resume<M: Module>(
        &self,
        store: Store<'_>,
        work: &TableRecord,
        previous: &PreviousIndexes,
    ) -> Result<bool> {
        if work.filling.is_empty() {
            return Ok(false);
        }
        let is_same = table_record::read(store, self.entries.name())?.is_some_and(|begun| {
            begun.oldest == work.oldest
                && begun.newest == work.newest
                && begun.filling == work.filling
        });
        let has_valid_entries = self
            .filling_indexes(work)
            .all(|index| previous.is_valid(store, &resumable(&self.describe(index))));
        // The activation may have replaced the timer in order to clear a removed index.
        Ok(is_same && has_valid_entries && removed_indexes::list::<M>(store).is_empty())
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
        let recorded = table_record::read(store, table)?.map_or(1, |record| record.oldest);
        Ok(recorded.clamp(versions.oldest(), newest))
    }

    /// Runs a step. Returns true if no work is left, and otherwise sets the timer again.
    pub(super) fn continue_background_work<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        payload: &[u8],
    ) -> Result<bool> {
        let table = self.entries.name();
        let record = table_record::read(cx.store(), table)?.filter(TableRecord::has_work);
        let Some(mut record) = record else { return Ok(true) };
        let mut position = Position::decode(payload).unwrap_or_default();
        let mut is_cleared = true;
        for index in self.filling_indexes(&record) {
            is_cleared = is_cleared && leftovers::continue_clearing(cx, index.name())?;
        }
        let is_done = is_cleared
            && self.count_rows(cx, &mut record, &mut position)
            && self.update_rows(cx, &mut record, &mut position)?;
        if is_done {
            let newest = record.newest;
            record = TableRecord { oldest: newest, newest, filling: Vec::new(), done: 0, total: 0 };
        } else {
            continue_later(cx, table.0.as_bytes(), &position);
        }
        table_record::write(cx, table, &record)?;
        Ok(is_done)
    }

    fn filling_indexes(
        &self,
        record: &TableRecord,
    ) -> impl Iterator<Item = &'static dyn TableIndex<K, V>> {
        self.staged_indexes().filter(|index| record.filling.iter().any(|name| name == index.name()))
    }

    /// Returns true if all rows are counted.
    fn count_rows(
        &self,
        cx: &ReadContext<'_>,
        record: &mut TableRecord,
        position: &mut Position,
    ) -> bool {
        if position.stage != COUNTING {
            return true;
        }
        let prefix = self.entries.name().prefix();
        if position.end.is_empty() {
            position.next.clone_from(&prefix);
            // Stop after the last key that exists now, because commands write new rows in their final form.
            position.end = after(last_key(cx.store(), &prefix).unwrap_or_else(|| prefix.clone()));
        }
        while position.next < position.end {
            if cx.is_step_spent() {
                return false;
            }
            let mut batch = position.scan(cx.store(), Parts::Keys);
            record.total += batch.len() as u64;
            let Some((last, _)) = batch.pop() else { break };
            position.next = after(last);
        }
        position.stage = UPDATING;
        position.next = prefix;
        true
    }

    /// Returns true if all rows are updated.
    fn update_rows<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        record: &mut TableRecord,
        position: &mut Position,
    ) -> Result<bool> {
        let done_max = record.done + u64::from(self.rows_per_step);
        while position.next < position.end {
            let batch = position.scan(cx.store(), Parts::KeysAndValues);
            if batch.is_empty() {
                break;
            }
            for (key, value) in batch {
                if record.done == done_max || cx.is_step_spent() {
                    position.next = key;
                    return Ok(false);
                }
                record.done += 1;
                self.update_row(cx, &key, &value, record)?;
                position.next = after(key);
            }
        }
        Ok(true)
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
    ) -> Result<()> {
        let table = self.entries.name();
        let is_old = record.is_converting() && split_version(value).version != record.newest;
        if !is_old && record.filling.is_empty() {
            return Ok(());
        }
        let with_key = |error: Error| self.at_row(key, &error);
        let json = self.entries.versions.upgraded(table, value).map_err(with_key)?;
        let row = table.decode_value::<V, C>(&json).map_err(with_key)?;
        if is_old {
            cx.store_mut().put(key, &with_version(record.newest, json.into_owned()))?;
        }
        self.filling_indexes(record).try_for_each(|index| self.fill(cx, index, key, &row))
    }

    /// Returns JSON for operators, if work is left or a staged index has duplicates.
    pub(super) fn describe_background_work(&self, store: Store<'_>) -> Result<Option<String>> {
        let table = self.entries.name();
        let mut duplicates = Vec::new();
        let mut has_more = false;
        for index in self.staged_indexes() {
            if !index.is_unique() || leftovers::is_clearing(store, index.name()) {
                continue;
            }
            let pairs =
                duplicates::first_duplicates(store, index.name(), DUPLICATES_MAX as u32 + 1)?;
            has_more |= pairs.len() > DUPLICATES_MAX;
            for pair in pairs.into_iter().take(DUPLICATES_MAX) {
                let [one, other] = pair.map(|entry| quoted(&self.row_text_of_entry(index, &entry)));
                let index = quoted(index.name());
                duplicates.push(format!(r#"{{"index":{index},"rows":[{one},{other}]}}"#));
            }
        }
        let record = table_record::read(store, table)?.filter(TableRecord::has_work);
        if record.is_none() && duplicates.is_empty() {
            return Ok(None);
        }
        let work = record.map(|record| crate::codec::to_json(&record)).transpose()?;
        let work = String::from_utf8_lossy(work.as_deref().unwrap_or(b"null"));
        let table = quoted(table.0);
        let duplicates = duplicates.join(",");
        Ok(Some(format!(
            r#"{{"table":{table},"work":{work},"duplicates":[{duplicates}],"more-duplicates":{has_more}}}"#
        )))
    }
}

/// Returns the error for a deployment that must wait until the active module has converted all rows.
pub(in crate::store) fn still_converting(table: Name) -> Error {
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
