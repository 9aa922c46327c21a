//! The work that follows the switch or the cancellation of a [split](crate::split). The leader proposes it in parts,
//! while commands run.
//!
//! After a switch, the source does three tasks in order:
//!
//! 1. It cancels the timers that have moved to the target. They are listed under [`keys::sent_timers`].
//! 2. It deletes [`keys::followed_rows`], a range of notes that were needed only while the data was copied.
//! 3. Its staying half *settles*: it moves from the hidden range to the usual one, and replaces the unsplit data there.
//!
//! After a cancellation, a cluster deletes its half.

use std::collections::BTreeMap;

use super::split_phases::require;
use super::split_steps::TIMER_MOVED;
use super::{EarlyExit, EntryExecutor};
use crate::keys::{self, TimerEvent};
use crate::split::{Role, Split};
use crate::state::{Fault, KeyRange, Order, StateView, Value, Visit};

/// Maximum number of keys that one entry reads from a range.
const PAGE_KEYS_MAX: usize = 2048;
/// Maximum bytes that one entry reads from a range. The last value may exceed the limit.
const PAGE_BYTES_MAX: usize = 2 << 20;

/// The first keys of a range, with their values: as many as one log entry may read.
#[derive(Default)]
struct Page {
    values: BTreeMap<Vec<u8>, Value>,
    /// The first key that did not fit.
    next: Option<Vec<u8>>,
}

impl Page {
    fn read(state: &dyn StateView, (start, end): KeyRange) -> Result<Self, Fault> {
        let mut page = Self::default();
        let mut bytes = 0;
        state.scan(&start, Some(&end), Order::Ascending, &mut |key, value| {
            if page.values.len() == PAGE_KEYS_MAX || bytes >= PAGE_BYTES_MAX {
                page.next = Some(key.to_vec());
                return Visit::Stop;
            }
            bytes += key.len() + value.len();
            page.values.insert(key.to_vec(), value.clone());
            Visit::More
        })?;
        Ok(page)
    }
}

/// Removes the first byte of a state key, which names its range.
fn without_range(state_key: &[u8]) -> &[u8] {
    &state_key[1..]
}

impl EntryExecutor<'_> {
    /// Does one page of the first task that has work left. The last call deletes the split.
    pub(super) fn tidy(&mut self, split: Split) -> Result<(), EarlyExit> {
        require(split.is_tidying())?;
        if !split.is_switched() {
            self.discard_half(split)?;
            return Ok(());
        }
        let had_timers = self.cancel_moved_timers()?;
        if had_timers {
            self.store_split(split);
            return Ok(());
        }
        let had_notes = self.delete_some(keys::followed_rows())?;
        if had_notes {
            self.store_split(split);
            return Ok(());
        }
        self.settle(split)?;
        Ok(())
    }

    /// Deletes one page of the data that a cancelled split has built. Deletes the split itself once nothing is left.
    fn discard_half(&mut self, split: Split) -> Result<(), Fault> {
        let ranges = match split.role {
            Role::Source => vec![
                keys::staying_half(),
                keys::changed_keys(),
                keys::sent_timers(),
                keys::followed_rows(),
            ],
            Role::Target => vec![keys::module_data(), keys::timers(), keys::idempotency_records()],
        };
        for range in ranges {
            if self.delete_some(range)? {
                self.store_split(split);
                return Ok(());
            }
        }
        self.delete_split();
        Ok(())
    }

    /// Deletes the first keys of a range. Returns false if it had none.
    pub(super) fn delete_some(&mut self, range: KeyRange) -> Result<bool, Fault> {
        let page = Page::read(&**self.stored, range)?;
        for key in page.values.keys() {
            self.records.delete(key.clone());
        }
        Ok(!page.values.is_empty())
    }

    /// Deletes the first page of the list of sent timers, and cancels those that only the target keeps. Returns false
    /// if the list was empty.
    fn cancel_moved_timers(&mut self) -> Result<bool, Fault> {
        let page = Page::read(&**self.stored, keys::sent_timers())?;
        for (note_key, note) in &page.values {
            if **note == *TIMER_MOVED {
                self.cancel_timer(TimerEvent::Module(without_range(note_key)))?;
            }
            self.records.delete(note_key.clone());
        }
        Ok(!page.values.is_empty())
    }

    /// Makes the next part of the usual range equal to the hidden range, and deletes that part of the hidden range.
    fn settle(&mut self, split: Split) -> Result<(), Fault> {
        let state = &**self.stored;
        let (_, usual_end) = keys::module_data();
        let (_, hidden_end) = keys::staying_half();
        // The cursor is the first key of the module that has not moved yet. Read both ranges from there to their ends.
        // `module_entry` gives the state key in the usual range, and `staying` the one in the hidden range.
        let usual = Page::read(state, (keys::module_entry(&split.cursor), usual_end))?;
        let hidden = Page::read(state, (keys::staying(&split.cursor), hidden_end))?;
        // The two pages may stop at different keys, and can be compared only up to the earlier one. So this part ends
        // there. `None` if both pages have reached the end of their range.
        let end = usual.next.iter().chain(&hidden.next).map(|key| without_range(key)).min();
        let is_in_part = |state_key: &[u8]| end.is_none_or(|end| without_range(state_key) < end);
        for key in usual.values.keys().filter(|key| is_in_part(key)) {
            if !hidden.values.contains_key(&keys::staying(without_range(key))) {
                self.records.delete(key.clone());
            }
        }
        for (hidden_key, value) in hidden.values.iter().filter(|(key, _)| is_in_part(key)) {
            let key = keys::module_entry(without_range(hidden_key));
            if usual.values.get(&key) != Some(value) {
                self.records.put_bytes(key, value.clone());
            }
            self.records.delete(hidden_key.clone());
        }
        match end {
            Some(end) => self.store_split(Split { cursor: end.to_vec(), ..split }),
            None => self.delete_split(),
        }
        Ok(())
    }
}
