//! Refuses a repeat whose response has expired. Otherwise it would run as a new command.
//!
//! A *sequence* is the numbered commands of a client without a session. Suppose that a client sends command 7, is
//! suspended for an hour, and then repeats it. The response has expired after some minutes, so the repeat looks new.
//! To refuse it, the cluster remembers up to which number it may have forgotten the responses of each sequence:
//!
//! - Each sequence has a small record with this number. The record stays for three days after the last command.
//! - After that, the record is deleted, and one number for all sequences replaces it: the *horizon*. This protects only
//!   clients that use *dates* (timestamps) as their numbers. The horizon is the highest date in any deleted record. A
//!   repeat from such a record is at or below the horizon, and is refused. A new command has a later date, and runs.
//!   A client that counts 1, 2, 3 is not protected once its record is deleted.
//!
//! Neither rule asks the client how long it has slept.
//!
//! Clients take their dates from their own clocks, because asking the cluster would cost each new client a round
//! trip. So a client whose clock is more than two days ahead is protected only for the three days.

use quorate_protocol::v2::SequencePosition;

use super::EntryExecutor;
use crate::codec::struct_records;
use crate::keys;
use crate::records::decode;
use crate::state::{Fault, Order, StateView as _, Visit};

/// A command's number counts as a date, in microseconds since 1970, if it is at least this large (September 2001).
const FIRST_DATE: u64 = 1_000_000_000_000_000;
const DAY_US: u64 = 24 * 3600 * 1_000_000;
/// Time for which a record outlasts the last command of its sequence, in minutes of the
/// [key clock](crate::idempotency). That clock counts the minutes that leaders have measured on their monotonic clocks,
/// so a jump of the wall clock does not move it.
const KEPT_MINUTES: u64 = 3 * 24 * 60;
/// The key clock is divided into intervals of this length. A response is still stored during the interval of its
/// command, and during the next one.
const INTERVAL_MINUTES: u64 = 3;
/// Number of existing records that are examined for deletion when a sequence begins. Ids are random, so these are a
/// fair sample.
const EXAMINED_RECORDS: usize = 4;

/// The numbers of a sequence that were executed, by their age.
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

    /// Deletes expired records whose keys follow that of a new sequence. So records are deleted as fast as new ones
    /// appear.
    ///
    /// Deleting a record raises the horizon to the record's highest date. If the horizon reached the present, it would
    /// refuse the new commands of all clients. So it only rises to a date that is a day old by two clocks: the
    /// cluster's time, and the number of this command. One wrong clock is then harmless.
    fn delete_idle_neighbours(
        &mut self,
        position: &SequencePosition,
        minute: u64,
    ) -> Result<(), Fault> {
        let start = keys::sequence_record(&position.sequence);
        let (_, end) = keys::sequence_records();
        let mut neighbours = Vec::new();
        self.records.scan(&start, Some(&end), Order::Ascending, &mut |key, value| {
            neighbours.push((key.to_vec(), value.clone()));
            if neighbours.len() < EXAMINED_RECORDS { Visit::More } else { Visit::Stop }
        })?;
        let past_dates = FIRST_DATE..self.meta.time_us.saturating_sub(DAY_US);
        for (key, value) in neighbours {
            let record: SequenceRecord = decode(&key, &value)?;
            if minute.saturating_sub(record.minute) < KEPT_MINUTES {
                continue;
            }
            // Any other number is no date, or is too recent by the cluster's time. Its record is simply deleted.
            if past_dates.contains(&record.highest) {
                // The date is not a day old by this client's clock, so keep the record for now.
                if record.highest > position.number.saturating_sub(DAY_US) {
                    continue;
                }
                let date = self.horizon()?.date.max(record.highest);
                self.records.put(keys::SEQUENCE_HORIZON.to_vec(), &Horizon { date });
            }
            self.records.delete(key);
        }
        Ok(())
    }
}
