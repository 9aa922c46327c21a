//! Refuses a repeat whose response has expired. Otherwise it would run as a new command.
//!
//! The response to a numbered command lasts for minutes, and a client can be suspended for much longer. So the cluster
//! knows for each sequence up to which number it may have forgotten responses:
//!
//! - A small record of the sequence has this number. It stays for three days after the last command.
//! - After that, the *horizon* stands in for the record. It is the highest number of all deleted records. This works
//!   for a client whose numbers are dates, because its new numbers are above the horizon. Small numbers have no horizon.
//!
//! Neither rule asks the client how long it has slept.

use quorate_protocol::v2::SequencePosition;

use super::EntryExecutor;
use crate::codec::struct_records;
use crate::keys;
use crate::records::decode;
use crate::state::{Fault, Order, StateView as _, Visit};

/// A number from here on is a date: microseconds since 1970.
const FIRST_DATE: u64 = 1_000_000_000_000_000;
const DAY_US: u64 = 24 * 3600 * 1_000_000;
/// Time for which a record outlasts the last command of its sequence, in minutes of the key clock.
const KEPT_MINUTES: u64 = 3 * 24 * 60;
/// A response outlasts the interval of its command, and the next one.
const INTERVAL_MINUTES: u64 = 3;
/// Number of records that a new one examines for deletion. Ids are random, so these are a fair sample.
const EXAMINED_RECORDS: usize = 4;

/// The numbers of a sequence that were executed, by their age.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct SequenceRecord {
    /// Time of the key clock at the last command.
    minute: u64,
    highest: u64,
    /// Highest number before the interval of `minute`.
    earlier: u64,
    /// Highest number before the previous interval. Its response may have expired.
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
    is_stored: bool,
}

impl SequenceMemory {
    /// Returns true if a command with this number may have been executed, even if it has no response.
    pub(super) fn may_have_forgotten(&self, number: u64) -> bool {
        number <= self.record.forgotten
    }
}

impl EntryExecutor<'_> {
    /// `minute` is the time of the key clock.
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
        let floor = if position.number >= FIRST_DATE { self.horizon()?.date } else { 0 };
        let record = SequenceRecord { minute, highest: floor, earlier: floor, forgotten: floor };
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

    /// Deletes expired records beside that of a new sequence, so that their number follows the rate of new ones.
    ///
    /// The horizon stays a day behind the cluster's time, and behind the date of this command. So one wrong clock
    /// cannot move it past the commands of others.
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
            if past_dates.contains(&record.highest) {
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
