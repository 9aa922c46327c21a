//! Decides where the response to a command with an idempotency key is stored, and when it expires. A repeat of the
//! command gets this response, and does not run again. In this file, *key* alone means an idempotency key.
//!
//! Suppose that a command runs in minute 100, and that its key has a *lifetime* of five minutes (the other choice is an
//! hour). The key and the response are stored as a *record* in *period* 100, with the other records of that minute. A
//! repeat finds the record up to minute 106: for the lifetime, and for one more minute of grace. Then the whole period
//! expires.
//!
//! These minutes are those of the *key clock*, a replicated counter. The leader advances it whenever a minute has
//! passed on its monotonic clock. With a wall clock, one jump ahead would expire all keys.
//!
//! The parameter `level` is the [version of the cluster's replicated behaviour](crate::levels). A cluster below the
//! level [`SEQUENCES`](crate::levels::SEQUENCES) has longer periods, as long as the lifetime. Below
//! [`KEY_CLOCK`](crate::levels::KEY_CLOCK), it also takes its minutes from the timestamps of log entries.

use quorate_protocol::v2::KeyLifetime;

use crate::codec::struct_records;
use crate::records::read;
use crate::split::{self, Split};
use crate::state::{Fault, KeyRange, Order, StateView, Visit};
use crate::{keys, levels, query};

mod filters;

pub use filters::KeyFilters;

/// Maximum size of the stored responses, for each of the two lifetimes. At this size, new keys are refused.
pub const STORED_BYTES_MAX: u64 = 2 << 30;
/// Larger responses and payloads are not kept.
pub const KEPT_BYTES_MAX: u64 = 16 << 10;
/// Payloads are kept only while the records of their lifetime take less than this, so that they displace few responses.
pub const PAYLOADS_UP_TO_BYTES: u64 = STORED_BYTES_MAX / 8;

pub(crate) const LIFETIMES: [KeyLifetime; 2] = [KeyLifetime::Minutes, KeyLifetime::Hours];

/// A *shelf* is a separate range of the state, for the records with one lifetime and one length of period:
///
/// | shelf | lifetime | period | gets new records |
/// |---|---|---|---|
/// | `MinutesByMinute` | 5 minutes | 1 minute | from the level `SEQUENCES` on |
/// | `HoursByMinute` | 60 minutes | 1 minute | from the level `SEQUENCES` on |
/// | `Minutes` | 5 minutes | 5 minutes | below that level |
/// | `Hours` | 60 minutes | 60 minutes | below that level |
///
/// Short periods keep flushes small: keys are random, so each flush rewrites most disk pages of the current period.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum KeyShelf {
    Minutes = 1,
    Hours = 2,
    MinutesByMinute = 3,
    HoursByMinute = 4,
}

/// The numbers of the periods of a shelf whose keys are valid.
struct ValidPeriods {
    oldest: u64,
    /// The period for new keys.
    newest: u64,
}

impl KeyShelf {
    /// Returns the shelves of a lifetime at a level. New records go to the first one.
    pub(crate) fn all(lifetime: KeyLifetime, level: u32) -> &'static [Self] {
        if level >= levels::SEQUENCES {
            match lifetime {
                KeyLifetime::Minutes => &[Self::MinutesByMinute, Self::Minutes],
                _ => &[Self::HoursByMinute, Self::Hours],
            }
        } else {
            match lifetime {
                KeyLifetime::Minutes => &[Self::Minutes],
                _ => &[Self::Hours],
            }
        }
    }

    pub(crate) fn is_by_minute(self) -> bool {
        matches!(self, Self::MinutesByMinute | Self::HoursByMinute)
    }

    fn lifetime_minutes(self) -> u64 {
        match self {
            Self::Minutes | Self::MinutesByMinute => 5,
            Self::Hours | Self::HoursByMinute => 60,
        }
    }

    /// Returns the periods that are valid when the key clock shows `minute`. A key stays valid for an extra minute
    /// after its lifetime, so that a repeat which the client sent in time can still reach the log.
    fn valid_periods(self, minute: u64, level: u32) -> ValidPeriods {
        let lifetime = self.lifetime_minutes();
        if self.is_by_minute() {
            return ValidPeriods { oldest: minute.saturating_sub(lifetime + 1), newest: minute };
        }
        // A long period stays valid until the next one has ended. For example, period 0 covers the minutes 0 to 4, and
        // expires when minute 10 begins. A key from the end of minute 4 would then miss its extra minute. So new keys
        // go into the next period one minute early.
        let grace_minutes = if level >= levels::KEY_CLOCK { 1 } else { 0 };
        ValidPeriods {
            oldest: (minute / lifetime).saturating_sub(1),
            newest: minute.saturating_add(grace_minutes) / lifetime,
        }
    }

    /// Returns the range of all records on this shelf that were not deleted yet.
    fn records(self, state: &dyn StateView) -> Result<KeyRange, Fault> {
        let after_all_periods = KeyPeriod { shelf: self, number: u64::MAX };
        after_all_periods.records_before(state)
    }

    /// Returns the oldest period whose keys are valid.
    pub(crate) fn oldest(self, minute: u64, level: u32) -> KeyPeriod {
        KeyPeriod { shelf: self, number: self.valid_periods(minute, level).oldest }
    }
}

/// The records that were written at about the same time, and that expire together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyPeriod {
    pub shelf: KeyShelf,
    /// The time of the key clock, divided by the length of a period.
    pub number: u64,
}

impl KeyPeriod {
    /// Returns the period for new keys.
    pub(crate) fn current(lifetime: KeyLifetime, minute: u64, level: u32) -> Self {
        let shelf = KeyShelf::all(lifetime, level)[0];
        Self { shelf, number: shelf.valid_periods(minute, level).newest }
    }

    /// Returns the periods whose keys are valid, but that get no new ones. The newest comes first.
    pub(crate) fn past(
        lifetime: KeyLifetime,
        minute: u64,
        level: u32,
    ) -> impl Iterator<Item = Self> {
        let valid = KeyShelf::all(lifetime, level).iter().flat_map(move |&shelf| {
            let ValidPeriods { oldest, newest } = shelf.valid_periods(minute, level);
            (oldest..=newest).rev().map(move |number| Self { shelf, number })
        });
        // The first one is the current period.
        valid.skip(1)
    }

    /// Returns the range of the shelf's records that are older than this period. The range starts where the deletion of
    /// expired records has stopped. Otherwise a scan would walk over all their tombstones.
    pub(crate) fn records_before(self, state: &dyn StateView) -> Result<KeyRange, Fault> {
        let start = match state.get(&keys::keyed_responses_begin(self.shelf))? {
            Some(start) => start.to_vec(),
            None => Self { number: 0, ..self }.start(),
        };
        // The key clock never goes back, so `start` is at most the end.
        Ok((start, self.start()))
    }

    /// Returns the smallest state key of this period.
    fn start(self) -> Vec<u8> {
        keys::keyed_response(self, &[0; 16])
    }
}

/// Key clock and size of the records of one lifetime.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct KeyLedger {
    /// Time of the key clock.
    pub minute: u64,
    /// Bytes of the stored keys and responses.
    pub bytes: u64,
    /// The log index at which the cluster reached the level [`KEY_CLOCK`](crate::levels::KEY_CLOCK), and began to count
    /// `bytes`. Older responses are not counted, because adding them up could have taken minutes.
    pub counted_from: u64,
}

/// State of a *sequence*: the commands of a client that numbers them instead of giving each a key. The state is stored
/// under a period, and expires like a response with a lifetime of five minutes. Each command of the sequence moves it
/// to the current period.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SequenceProgress {
    /// Highest number that was executed.
    pub highest: u64,
    /// Highest number of an executed command that was *ordered*: it named a predecessor to wait for.
    pub last_ordered: u64,
    /// The client has acknowledged the responses to all lower numbers. A command with such a number is refused.
    pub lowest_pending: u64,
}

struct_records! {
    KeyLedger { minute, bytes, counted_from }
    SequenceProgress { highest, last_ordered, lowest_pending }
}

impl KeyLedger {
    pub(crate) fn read(state: &dyn StateView, lifetime: KeyLifetime) -> Result<Self, Fault> {
        Ok(read(state, &keys::key_ledger(lifetime))?.unwrap_or_default())
    }
}

/// Returns true if a response is stored for `key` with this lifetime, and has not expired.
///
/// # Errors
/// If the state cannot be read.
pub fn is_stored(
    state: &dyn StateView,
    key: &[u8; 16],
    lifetime: KeyLifetime,
) -> Result<bool, Fault> {
    let level = query::levels(state)?.core;
    let minute = KeyLedger::read(state, lifetime)?.minute;
    let current = KeyPeriod::current(lifetime, minute, level);
    for period in KeyPeriod::past(lifetime, minute, level).chain([current]) {
        if state.get(&keys::keyed_response(period, key))?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

pub(crate) fn minute(time_us: u64) -> u64 {
    time_us / 60_000_000
}

/// Tells the leader if [`ExpireKeys`](crate::entry::Operation::ExpireKeys) has something to do. The variants are in
/// the order of their urgency.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum StoredKeys {
    /// No key is stored, or the cluster would refuse the operation: its level is too low, or a split has closed it to
    /// commands with a key.
    None,
    /// All stored keys are valid. The key clock must go on.
    Valid,
    /// Some keys have expired, and must be deleted.
    Expired,
}

impl StoredKeys {
    /// # Errors
    /// If the state cannot be read, or if a record is damaged.
    pub fn of(state: &dyn StateView) -> Result<Self, Fault> {
        let level = query::levels(state)?.core;
        if level < levels::KEY_CLOCK
            || split::current(state)?.as_ref().is_some_and(Split::is_closed)
        {
            return Ok(Self::None);
        }
        let mut most_urgent = Self::None;
        for lifetime in LIFETIMES {
            let minute = KeyLedger::read(state, lifetime)?.minute;
            for &shelf in KeyShelf::all(lifetime, level) {
                let on_shelf = Self::on_shelf(state, shelf.oldest(minute, level))?;
                most_urgent = most_urgent.max(on_shelf);
            }
        }
        Ok(most_urgent)
    }

    /// Judges the shelf of the period `oldest_valid` by its first record, which is the oldest.
    fn on_shelf(state: &dyn StateView, oldest_valid: KeyPeriod) -> Result<Self, Fault> {
        let first_valid = oldest_valid.start();
        let (start, end) = oldest_valid.shelf.records(state)?;
        let mut found = Self::None;
        state.scan(&start, Some(&end), Order::Ascending, &mut |key, _| {
            found = if *key < *first_valid { Self::Expired } else { Self::Valid };
            Visit::Stop
        })?;
        Ok(found)
    }
}
