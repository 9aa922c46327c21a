//! Refuses a repeated command whose response has expired. Otherwise it would run a second time.
//!
//! A *sequence* is the numbered commands of a client without a session. Suppose that a laptop sends command 7, goes to
//! sleep, and repeats the command when it wakes up. The stored response has expired by then. Two things stop a rerun:
//!
//! 1. For at least three days, the sequence has a [`SequenceRecord`]. It says that the responses up to number 7 may
//!    have expired, so the repeat is refused.
//! 2. After that, the record may be deleted. This leaves no trace of a small number like 7. So a client can use the
//!    time of its clock as the number, which is then called a *date*. The cluster keeps the highest date of all deleted
//!    records, the *horizon*. If that is last Monday, a sequence without a record cannot run a command from Monday or
//!    before. A new client is not affected, because its commands have today's date.
//!
//! Clients take dates from their own clocks, because asking the cluster would cost each new client a round trip. So a
//! client whose clock is more than two days ahead is protected only for the three days.

use quorate_protocol::v2::SequencePosition;

use super::EntryExecutor;
use crate::codec::struct_records;
use crate::keys;
use crate::records::decode;
use crate::state::{Fault, Order, StateView as _, Value, Visit};

/// A command's number counts as a date, in microseconds since 1970, if it is at least this large (September 2001).
const FIRST_DATE: u64 = 1_000_000_000_000_000;
const DAY_US: u64 = 24 * 3600 * 1_000_000;
/// Time for which a record outlasts the last command of its sequence, in minutes of the
/// [key clock](crate::idempotency). That clock counts the minutes that leaders have measured on their monotonic clocks,
/// so a jump of the wall clock does not move it.
const KEPT_MINUTES: u64 = 3 * 24 * 60;
/// A record tracks the age of its numbers in intervals of this length. The response to a command is sure to be stored
/// during the command's own interval and the next one. After that, it may have expired.
const INTERVAL_MINUTES: u64 = 3;
/// Number of existing records that are examined for deletion when a sequence begins. Ids are random, so these are a
/// fair sample.
const EXAMINED_RECORDS: usize = 4;

/// Tells which numbers of a sequence are old, without storing a time for each command. If command 7 runs in minute 1,
/// the 7 is `highest` at once, `earlier` from minute 3, and `forgotten` from minute 6.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct SequenceRecord {
    /// Time of the key clock at the last command.
    minute: u64,
    /// Highest number so far.
    highest: u64,
    /// Highest number before the interval of `minute`.
    earlier: u64,
    /// Highest number before the previous interval. The responses up to this number may have expired.
    forgotten: u64,
}

/// The highest date among the deleted records.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Horizon {
    date: u64,
}

struct_records! {
    SequenceRecord { minute, highest, earlier, forgotten }
    Horizon { date }
}

impl SequenceRecord {
    /// Advances the record to `minute`. With each new interval, `highest` becomes `earlier`, and `earlier` becomes
    /// `forgotten`.
    fn aged_to(self, minute: u64) -> Self {
        let Self { highest, earlier, .. } = self;
        match (minute / INTERVAL_MINUTES).saturating_sub(self.minute / INTERVAL_MINUTES) {
            0 => Self { minute, ..self },
            1 => Self { minute, highest, earlier: highest, forgotten: earlier },
            _ => Self { minute, highest, earlier: highest, forgotten: highest },
        }
    }
}

/// The cluster's knowledge of a sequence, at one of its commands.
pub(super) struct SequenceMemory {
    record: SequenceRecord,
    /// False if the state has no record of the sequence yet.
    is_stored: bool,
}

impl SequenceMemory {
    /// Returns true if a command with this number may have been executed, even if it has no response.
    pub(super) fn may_have_forgotten(&self, number: u64) -> bool {
        number <= self.record.forgotten
    }
}

impl EntryExecutor<'_> {
    /// Reads the record of a sequence, or derives one from the horizon. `minute` is the time of the key clock.
    pub(super) fn recall_sequence(
        &self,
        position: &SequencePosition,
        minute: u64,
    ) -> Result<SequenceMemory, Fault> {
        let stored: Option<SequenceRecord> =
            self.records.read(&keys::sequence_record(&position.sequence))?;
        if let Some(record) = stored {
            return Ok(SequenceMemory { record: record.aged_to(minute), is_stored: true });
        }
        // Without a record, any date up to the horizon may have run. The horizon says nothing about other numbers.
        let horizon = if position.number >= FIRST_DATE { self.horizon()?.date } else { 0 };
        let record =
            SequenceRecord { minute, highest: horizon, earlier: horizon, forgotten: horizon };
        Ok(SequenceMemory { record, is_stored: false })
    }

    /// Records that a command has its response.
    pub(super) fn remember_command(
        &mut self,
        position: &SequencePosition,
        SequenceMemory { mut record, is_stored }: SequenceMemory,
    ) -> Result<(), Fault> {
        if !is_stored {
            self.delete_idle_neighbours(position, record.minute)?;
        }
        record.highest = record.highest.max(position.number);
        self.records.put(keys::sequence_record(&position.sequence), &record);
        Ok(())
    }

    fn horizon(&self) -> Result<Horizon, Fault> {
        Ok(self.records.read(keys::SEQUENCE_HORIZON)?.unwrap_or_default())
    }

    /// Cleans up when a new sequence begins: examines the next few records after its own key, and deletes the expired
    /// ones. So records are deleted as fast as new ones appear.
    ///
    /// Deleting a record raises the horizon to the record's highest date. But a horizon that reached the present would
    /// refuse the new commands of all new sequences. So the date must be a day old, both by the cluster's clock and by
    /// that of the new client. One wrong clock is then harmless.
    fn delete_idle_neighbours(
        &mut self,
        position: &SequencePosition,
        minute: u64,
    ) -> Result<(), Fault> {
        let dates_a_day_old = FIRST_DATE..self.meta.time_us.saturating_sub(DAY_US);
        // If the new client uses dates, the number of its command is the time of its clock.
        let day_ago_for_client = position.number.saturating_sub(DAY_US);
        for (key, value) in self.following_records(position)? {
            let record: SequenceRecord = decode(&key, &value)?;
            if minute.saturating_sub(record.minute) < KEPT_MINUTES {
                continue;
            }
            // Only an old date raises the horizon. Other records are just deleted, so a repeat would run again. They
            // have a small number, or a date from a client whose clock was days ahead.
            if dates_a_day_old.contains(&record.highest) {
                // The new client does not confirm that the date is a day old. Leave the record to a later cleanup.
                if record.highest > day_ago_for_client {
                    continue;
                }
                self.raise_horizon(record.highest)?;
            }
            self.records.delete(key);
        }
        Ok(())
    }

    /// Returns the keys and values of up to [`EXAMINED_RECORDS`] records, from the key of this sequence on.
    fn following_records(
        &self,
        position: &SequencePosition,
    ) -> Result<Vec<(Vec<u8>, Value)>, Fault> {
        let start = keys::sequence_record(&position.sequence);
        let (_, end) = keys::sequence_records();
        let mut found = Vec::new();
        self.records.scan(&start, Some(&end), Order::Ascending, &mut |key, value| {
            found.push((key.to_vec(), value.clone()));
            if found.len() < EXAMINED_RECORDS { Visit::More } else { Visit::Stop }
        })?;
        Ok(found)
    }

    fn raise_horizon(&mut self, deleted_date: u64) -> Result<(), Fault> {
        let date = self.horizon()?.date.max(deleted_date);
        self.records.put(keys::SEQUENCE_HORIZON.to_vec(), &Horizon { date });
        Ok(())
    }
}
