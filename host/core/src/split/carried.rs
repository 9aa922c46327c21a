//! Chooses the keys that the next step of a split copies. This runs in the source, the cluster that is being split.
//!
//! A split copies, or *carries*, three ranges of the state: the *records* about idempotency keys and sequences, the
//! module's timers, and the module's data. The module names prefixes of its data that are *skipped*, such as those of
//! indexes. A *state key* is the full key in the state. The module's own keys lack the prefix that `core` adds.
//!
//! The first steps make one *pass* over the carried keys, in ascending order. Commands keep running meanwhile. If one
//! writes a key that the pass has already left behind, that key gets a *mark*. After the pass, the steps take the
//! marked keys. In both phases, the split's *cursor* is the state key at which the next step continues.

use super::calls::Description;
use super::{STEP_KEYS_MAX, Split};
use crate::keys;
use crate::state::{Fault, KeyRange, Order, StateView, Value, Visit, is_range_empty, key_after};

/// A step stops before the key that would bring it above this size.
const STEP_BYTES_MAX: usize = 256 << 10;
/// A record is cheap to copy, because it needs no call of the module. So this many records count as one key of a step.
const RECORDS_PER_KEY: u32 = 8;

/// The meaning of a carried state key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CarriedKey<'a> {
    /// Has the whole state key of a record about idempotency keys or sequences.
    Record(&'a [u8]),
    /// Has the module's key of a timer.
    Timer(&'a [u8]),
    /// Has the module's key of an entry of its data.
    Entry(&'a [u8]),
}

impl<'a> CarriedKey<'a> {
    /// Returns `None` for a key outside of the carried ranges.
    pub(crate) fn of(state_key: &'a [u8]) -> Option<Self> {
        if keys::is_idempotency_record(state_key) {
            return Some(Self::Record(state_key));
        }
        if let Some(key) = keys::module_key_of_timer(state_key) {
            return Some(Self::Timer(key));
        }
        keys::module_key_of(state_key).map(Self::Entry)
    }

    pub(crate) fn bytes(self) -> &'a [u8] {
        match self {
            Self::Record(key) | Self::Timer(key) | Self::Entry(key) => key,
        }
    }
}

/// The prefixes of the module's keys that the split does not carry.
pub(crate) struct SkippedPrefixes(Vec<Vec<u8>>);

impl SkippedPrefixes {
    pub(crate) fn read(state: &dyn StateView) -> Result<Self, Fault> {
        Ok(Self(Description::stored(state)?.skipped_prefixes))
    }

    /// Returns true if a write of this state key must leave a mark.
    pub(crate) fn needs_mark(&self, split: &Split, state_key: &[u8]) -> bool {
        let is_left_behind = split.is_pass_complete || state_key < split.cursor.as_slice();
        is_left_behind && CarriedKey::of(state_key).is_some() && self.prefix_of(state_key).is_none()
    }

    /// Returns the skipped prefix that this key has, if any.
    fn prefix_of(&self, state_key: &[u8]) -> Option<&[u8]> {
        let key = keys::module_key_of(state_key)?;
        self.0.iter().map(Vec::as_slice).find(|prefix| key.starts_with(prefix))
    }
}

/// Returns the first state key after all entries of the module that have this prefix. It increments the last byte that
/// is not 255, and drops the bytes after it: `[7, 3, 255]` becomes `[7, 4]`.
fn end_of_prefix(prefix: &[u8]) -> Vec<u8> {
    let mut end = keys::module_entry(prefix);
    while end.last() == Some(&u8::MAX) {
        end.pop();
    }
    // `end` is never empty, because it begins with the prefix of the module's data, which is not 255.
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    end
}

/// A state key that a step takes.
pub(crate) struct TakenKey {
    pub(crate) state_key: Vec<u8>,
    /// `None` if the key has been deleted.
    pub(crate) value: Option<Value>,
}

/// The keys of one step, in ascending order.
pub(crate) struct StepKeys {
    pub(crate) taken: Vec<TakenKey>,
    /// Set if the keys have marks, and do not come from the pass.
    pub(crate) are_marked: bool,
    /// Set if further keys follow that did not fit.
    pub(crate) is_full: bool,
    /// The room that is left in the step. A record takes 1 of it, and any other key [`RECORDS_PER_KEY`].
    room: u32,
    /// Total size of the taken keys and their values.
    bytes: usize,
}

impl StepKeys {
    /// Chooses keys from the split's cursor on: at most `count`, or more if some of them are records.
    pub(crate) fn choose(state: &dyn StateView, split: &Split, count: u32) -> Result<Self, Fault> {
        let mut step = Self {
            taken: Vec::new(),
            are_marked: split.is_pass_complete,
            is_full: false,
            room: count.clamp(1, STEP_KEYS_MAX) * RECORDS_PER_KEY,
            bytes: 0,
        };
        if split.is_pass_complete {
            step.take_marked(state, &split.cursor)?;
            if step.taken.is_empty() {
                // No mark follows the cursor, so wrap around to the first one.
                step.take_marked(state, &[])?;
            }
        } else {
            step.continue_pass(state, &split.cursor)?;
        }
        Ok(step)
    }

    /// Returns the cursor for the next step. If this step is full, the next one continues after its last key. Otherwise
    /// this step has reached the end of the pass or of the marks, and an empty cursor leads back to the first mark.
    ///
    /// If every step began at the first mark, a few low keys that change all the time could starve the others.
    pub(crate) fn next_cursor(&self) -> Vec<u8> {
        match self.taken.last() {
            Some(last) if self.is_full => key_after(&last.state_key),
            _ => Vec::new(),
        }
    }

    /// Returns true if no key is left to copy after this step. `state` is the state before the step.
    pub(crate) fn leaves_nothing(&self, state: &dyn StateView) -> Result<bool, Fault> {
        if self.is_full {
            return Ok(false);
        }
        let (marks_start, marks_end) = keys::changed_keys();
        let untaken_end = match self.taken.first() {
            // The step is not full, so it has taken every mark from its first one on. Only earlier marks can be left.
            Some(first) if self.are_marked => keys::changed_key(&first.state_key),
            _ => marks_end,
        };
        is_range_empty(state, (marks_start, untaken_end))
    }

    /// Takes the carried keys from `cursor` on, until the step is full.
    fn continue_pass(&mut self, state: &dyn StateView, cursor: &[u8]) -> Result<(), Fault> {
        let skipped = SkippedPrefixes::read(state)?;
        let ranges = [keys::idempotency_records(), keys::module_timers(), keys::module_data()];
        for (start, end) in ranges {
            // A range that ends at the cursor or earlier becomes empty.
            let rest = (start.max(cursor.to_vec()), end);
            self.take_range(state, rest, &skipped)?;
        }
        Ok(())
    }

    /// Takes the keys of a range until the step is full. At a skipped prefix, a new scan begins after that prefix.
    fn take_range(
        &mut self,
        state: &dyn StateView,
        (mut start, end): KeyRange,
        skipped: &SkippedPrefixes,
    ) -> Result<(), Fault> {
        while !self.is_full && start < end {
            let Some(prefix) = self.take_until_skipped(state, &start, &end, skipped)? else {
                break;
            };
            start = end_of_prefix(prefix);
        }
        Ok(())
    }

    /// Takes keys in one scan. Returns the skipped prefix at which the scan has stopped, or `None` if it has filled the
    /// step or reached `end`.
    fn take_until_skipped<'s>(
        &mut self,
        state: &dyn StateView,
        start: &[u8],
        end: &[u8],
        skipped: &'s SkippedPrefixes,
    ) -> Result<Option<&'s [u8]>, Fault> {
        let mut stopped_at = None;
        state.scan(start, Some(end), Order::Ascending, &mut |key, value| {
            if let Some(prefix) = skipped.prefix_of(key) {
                stopped_at = Some(prefix);
                return Visit::Stop;
            }
            self.offer(key, Some(value.clone()))
        })?;
        Ok(stopped_at)
    }

    /// Takes the marked keys from `cursor` on, with their current values, until the step is full.
    fn take_marked(&mut self, state: &dyn StateView, cursor: &[u8]) -> Result<(), Fault> {
        // Collect the marks first, because the callback of a scan must not read the state. Collect one more than can
        // fit, so that `offer` notices if marks are left over.
        let marks_max = self.room as usize + 1;
        let mut marked = Vec::new();
        let (_, end) = keys::changed_keys();
        state.scan(&keys::changed_key(cursor), Some(&end), Order::Ascending, &mut |mark, _| {
            // A mark is one byte of prefix, followed by the state key.
            marked.push(mark[1..].to_vec());
            if marked.len() < marks_max { Visit::More } else { Visit::Stop }
        })?;
        for state_key in marked {
            if self.offer(&state_key, state.get(&state_key)?) == Visit::Stop {
                break;
            }
        }
        Ok(())
    }

    /// Takes a key if it fits. The first key of a step always does.
    fn offer(&mut self, state_key: &[u8], value: Option<Value>) -> Visit {
        let needed = if keys::is_idempotency_record(state_key) { 1 } else { RECORDS_PER_KEY };
        let bytes = self.bytes + state_key.len() + value.as_ref().map_or(0, |value| value.len());
        let fits = needed <= self.room && bytes <= STEP_BYTES_MAX;
        if !fits && !self.taken.is_empty() {
            self.is_full = true;
            return Visit::Stop;
        }
        self.room -= needed;
        self.bytes = bytes;
        self.taken.push(TakenKey { state_key: state_key.to_vec(), value });
        Visit::More
    }
}
