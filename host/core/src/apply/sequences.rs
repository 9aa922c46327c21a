//! Runs the commands of a *sequence* in order, and deletes the responses that are no longer needed. A sequence is the
//! numbered commands of one client that has no session. The response to each is stored, so that a repeat can get it.
//!
//! Suppose that a command has the *position* `number: 7, after: Some(6), lowest_pending: 5`. It is command 7, and it is
//! *ordered*: it may run only after command 6. Its client *acknowledges* that it has the responses below 5. A command
//! with `after: None` is not ordered, and may run before or after any other.
//!
//! 1. `check_position` reads the sequence's *progress*, a record of how far its commands have come. It refuses the
//!    command if command 6 has not run yet, or if the client has already acknowledged response 7.
//! 2. If response 7 is not stored, `check_not_late` decides whether the command may still run.
//! 3. Once the command has run, `advance_sequence` updates the progress, and deletes the responses below 5.
//!
//! Response 7 is stored under the key (period, sequence, 7), and the progress under (period, sequence, 0). The *period*
//! is the minute of the write. All records of a period expire together, so a client that vanishes leaves none behind.

use std::ops::Range;

use quorate_protocol::RequestId;
use quorate_protocol::v2::{KeyLifetime, SequencePosition};

use super::sequence_memory::SequenceMemory;
use super::{EarlyExit, EntryExecutor};
use crate::idempotency::{KeyLedger, KeyPeriod, SequenceProgress};
use crate::records::Record as _;
use crate::result::{OperationResult, Refusal};
use crate::state::{Fault, key_after};
use crate::{keys, levels};

/// Maximum number of acknowledged responses that one command deletes. Further ones expire with their period.
const DELETED_MAX: usize = 4096;
/// The number under which the progress of a sequence is stored. Its commands count from 1.
const PROGRESS_NUMBER: u64 = 0;

/// A command that has passed `check_position`, and the state of its sequence.
pub(super) struct SequenceStep {
    pub(super) position: SequencePosition,
    progress: SequenceProgress,
    /// The period in which `progress` is stored. `None` for a new sequence.
    period: Option<KeyPeriod>,
    /// A longer-lived record, which tells whether a response may have expired. `None` if the cluster's feature level is
    /// below [`levels::SEQUENCE_MEMORY`].
    memory: Option<SequenceMemory>,
}

impl SequenceStep {
    /// Returns true if the command cannot have a stored response, because its number is higher than all before.
    /// A command that also has an idempotency key is never known to be new: that key may have been used before.
    pub(super) fn is_known_new(&self) -> bool {
        !self.position.has_key && self.has_new_number()
    }

    pub(super) fn has_new_number(&self) -> bool {
        self.position.number > self.progress.highest
    }

    /// Decides whether a command that has no stored response may run. It must not if it may have run before and its
    /// response has expired, or if it would break the order of the sequence.
    pub(super) fn check_not_late(&self) -> Result<(), EarlyExit> {
        let number = self.position.number;
        if self.memory.as_ref().is_some_and(|memory| memory.may_have_forgotten(number)) {
            return Err(EarlyExit::Result(OperationResult::Forgotten));
        }
        // An ordered command must not run after a later one. This happens only if the client has abandoned the command,
        // and has sent the later one with a different predecessor.
        let last = self.progress.last_ordered;
        if self.position.after.is_some() && number <= last {
            return Err(out_of_order(last.saturating_add(1)).into());
        }
        Ok(())
    }
}

/// Returns the progress of a sequence after the command at `position` has run.
fn progress_after(old: SequenceProgress, position: &SequencePosition) -> SequenceProgress {
    let mut new = old;
    new.highest = old.highest.max(position.number);
    let is_ordered = position.after.is_some();
    if is_ordered {
        new.last_ordered = old.last_ordered.max(position.number);
    }
    // A command cannot acknowledge its own response, which the client cannot have yet.
    let acknowledged_below = position.lowest_pending.min(position.number);
    new.lowest_pending = old.lowest_pending.max(acknowledged_below);
    new
}

/// Returns the refusal of a command that is out of order. `expected` is the number that the cluster waits for.
/// If the command's own number is lower, it came too late. If its number is higher, it came too early.
fn out_of_order(expected: u64) -> Refusal {
    Refusal::OutOfOrder { expected: RequestId(expected) }
}

impl EntryExecutor<'_> {
    /// Reads the state of the command's sequence. Refuses the command if its client no longer waits for it, or if its
    /// predecessor has not run yet.
    pub(super) fn check_position(
        &self,
        position: SequencePosition,
    ) -> Result<SequenceStep, EarlyExit> {
        // `Superseded` is also the refusal for an operation that needs a higher feature level than the cluster has.
        if self.level < levels::SEQUENCES {
            return Err(Refusal::Superseded.into());
        }
        // The *ledger* has the current minute, and the total size of all records that live for five minutes.
        let ledger = self.key_ledger(KeyLifetime::Minutes)?;
        let (period, progress) = match self.find_progress(&position.sequence, &ledger)? {
            Some((period, progress)) => (Some(period), progress),
            None => (None, SequenceProgress::default()),
        };
        let lowest = progress.lowest_pending.max(PROGRESS_NUMBER + 1);
        if position.number < lowest {
            return Err(out_of_order(lowest).into());
        }
        if position.after.is_some_and(|after| after > progress.last_ordered) {
            return Err(out_of_order(progress.last_ordered + 1).into());
        }
        let mut memory = None;
        if self.level >= levels::SEQUENCE_MEMORY {
            memory = Some(self.recall_sequence(&position, ledger.minute)?);
        }
        Ok(SequenceStep { position, progress, period, memory })
    }

    /// Searches the periods of the last five minutes for the progress of a sequence. A new sequence has none.
    fn find_progress(
        &self,
        sequence: &[u8; 16],
        ledger: &KeyLedger,
    ) -> Result<Option<(KeyPeriod, SequenceProgress)>, Fault> {
        let key_in = |period| keys::in_sequence(period, sequence, PROGRESS_NUMBER);
        self.find_record(KeyLifetime::Minutes, ledger, sequence, key_in)
    }

    /// Records that a command has its response, and deletes the responses that its client no longer needs.
    pub(super) fn advance_sequence(&mut self, step: SequenceStep) -> Result<(), Fault> {
        let SequenceStep { position, progress: old, period: old_period, memory } = step;
        if let Some(memory) = memory {
            self.remember_command(&position, memory)?;
        }
        let SequencePosition { sequence, number, after, .. } = position;
        assert!(
            after.is_none_or(|predecessor| predecessor <= old.last_ordered),
            "a command runs after the one that it names"
        );
        assert!(number >= old.lowest_pending, "a command with a deleted response never runs");
        let new = progress_after(old, &position);

        let mut ledger = self.key_ledger(KeyLifetime::Minutes)?;
        let ledger_before = ledger;
        if let Some(period) = old_period {
            let acknowledged = old.lowest_pending..new.lowest_pending;
            self.delete_responses(period, &sequence, acknowledged, &mut ledger)?;
        }
        self.store_progress(&sequence, new, old_period, &mut ledger);
        if ledger != ledger_before {
            self.records.put(keys::key_ledger(KeyLifetime::Minutes), &ledger);
        }
        Ok(())
    }

    /// Stores the progress in the current period, so that it does not expire. Until now it was in `old_period`.
    fn store_progress(
        &mut self,
        sequence: &[u8; 16],
        progress: SequenceProgress,
        old_period: Option<KeyPeriod>,
        ledger: &mut KeyLedger,
    ) {
        let current = KeyPeriod::current(KeyLifetime::Minutes, ledger.minute, self.level);
        let key = keys::in_sequence(current, sequence, PROGRESS_NUMBER);
        let value = progress.to_bytes();
        if let Some(period) = old_period
            && period != current
        {
            self.records.delete(keys::in_sequence(period, sequence, PROGRESS_NUMBER));
        }
        // The ledger counts the stored bytes. A progress record has a fixed size, so only a new one adds to them.
        if old_period.is_none() {
            ledger.bytes += (key.len() + value.len()) as u64;
        }
        self.records.put_bytes(key, value);
    }

    /// Deletes the responses with these numbers in one period. Those in older periods just expire.
    fn delete_responses(
        &mut self,
        period: KeyPeriod,
        sequence: &[u8; 16],
        numbers: Range<u64>,
        ledger: &mut KeyLedger,
    ) -> Result<(), Fault> {
        if numbers.is_empty() {
            return Ok(());
        }
        let key_of = |number| keys::in_sequence(period, sequence, number);
        // `numbers` may start at 0, but the progress under that number must stay.
        let after_progress = key_after(&key_of(PROGRESS_NUMBER));
        let start = key_of(numbers.start).max(after_progress);
        // A *shelf* is the range of the state that has all periods of one lifetime and length.
        self.delete_records(period.shelf, (start, key_of(numbers.end)), DELETED_MAX, ledger)?;
        Ok(())
    }
}
