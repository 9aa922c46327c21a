//! Sequences: the numbered commands of a client without a session. Their responses have adjacent keys in the state, and
//! are deleted when the client has them. An *ordered* command names its predecessor in `after`, and runs only after it.
//!
//! A command's *position* has the id of its sequence, its number, `after`, and `lowest_pending`. With the last of
//! these, the client *acknowledges* the responses to all lower numbers.
//!
//! A numbered command takes three steps. `check_position` refuses it if it is too early, or if its client has already
//! acknowledged it. If it has no stored response, `check_not_late` refuses it if it is too late. Once it has a
//! response, `advance_sequence` updates the sequence's [`SequenceProgress`].
//!
//! Like the responses to idempotency keys, these records are stored under a *period* of time, and expire with it (see
//! [`crate::idempotency`]).

use quorate_protocol::RequestId;
use quorate_protocol::v2::{KeyLifetime, SequencePosition};

use super::sequence_memory::SequenceMemory;
use super::{EarlyExit, EntryExecutor};
use crate::idempotency::{KeyPeriod, SequenceProgress};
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
    position: SequencePosition,
    progress: SequenceProgress,
    /// The period in which `progress` is stored. `None` for a new sequence.
    period: Option<KeyPeriod>,
    /// Knows which responses may have expired. `None` below [`levels::SEQUENCE_MEMORY`].
    memory: Option<SequenceMemory>,
}

impl SequenceStep {
    /// Returns true if the command cannot have a stored response, because its number is higher than all before. That
    /// proves nothing for a command that is identified by an idempotency key instead of its number.
    pub(super) fn is_known_new(&self) -> bool {
        !self.position.has_key && self.position.number > self.progress.highest
    }

    /// Refuses a command without a response if it may have run long ago, or would run after a later one.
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

/// The client compares `expected` with the number of its command. If `expected` is higher, the command came too late.
/// If it is lower, the command came too early.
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
        let sequence = &position.sequence;
        // The progress of a sequence is always kept for the short lifetime. The *ledger* of a lifetime has the clock by
        // which its periods expire, and the total size of their records.
        let ledger = self.key_ledger(KeyLifetime::Minutes)?;
        let key_in = |period| keys::in_sequence(period, sequence, PROGRESS_NUMBER);
        let (period, progress) =
            self.find_record(KeyLifetime::Minutes, &ledger, sequence, key_in)?.unzip();
        let progress: SequenceProgress = progress.unwrap_or_default();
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

    /// Records that a command has its response, and deletes the responses that its client no longer needs.
    pub(super) fn advance_sequence(&mut self, step: SequenceStep) -> Result<(), Fault> {
        let SequenceStep { position, progress: old, period: old_period, memory } = step;
        if let Some(memory) = memory {
            self.remember_command(&position, memory)?;
        }
        let SequencePosition { sequence, number, lowest_pending, after, .. } = position;
        // `None` is less than any `Some`, so a command without a predecessor passes.
        debug_assert!(
            after <= Some(old.last_ordered),
            "a command runs after the one that it names"
        );
        debug_assert!(number >= old.lowest_pending, "a command with a deleted response never runs");
        let last_ordered =
            if after.is_some() { old.last_ordered.max(number) } else { old.last_ordered };
        let new = SequenceProgress {
            highest: old.highest.max(number),
            last_ordered,
            // A client cannot evict the response to the command that it sends.
            lowest_pending: old.lowest_pending.max(lowest_pending.min(number)),
        };
        let mut ledger = self.key_ledger(KeyLifetime::Minutes)?;
        let ledger_before = ledger;
        let current = KeyPeriod::current(KeyLifetime::Minutes, ledger.minute, self.level);
        let key = keys::in_sequence(current, &sequence, PROGRESS_NUMBER);
        let value = new.to_bytes();
        match old_period {
            // The ledger counts the stored bytes. A progress record has a fixed size, so only a new one adds to them.
            None => ledger.bytes += (key.len() + value.len()) as u64,
            Some(period) => {
                let key_of = |number| keys::in_sequence(period, &sequence, number);
                if new.lowest_pending > old.lowest_pending {
                    // Delete the responses that the client has newly acknowledged. At first, `old.lowest_pending` is 0,
                    // which is the number of the progress record. So start after that record.
                    let start = key_of(old.lowest_pending).max(key_after(&key_of(PROGRESS_NUMBER)));
                    let range = (start, key_of(new.lowest_pending));
                    // A *shelf* is the range of the state for all records with one lifetime and length of period.
                    self.delete_records(period.shelf, range, DELETED_MAX, &mut ledger)?;
                }
                // The progress moves to the current period, so that it does not expire.
                if period != current {
                    self.records.delete(key_of(PROGRESS_NUMBER));
                }
            }
        }
        self.records.put_bytes(key, value);
        if ledger != ledger_before {
            self.records.put(keys::key_ledger(KeyLifetime::Minutes), &ledger);
        }
        Ok(())
    }
}
