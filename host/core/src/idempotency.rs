//! Storage and expiry of the responses to commands with an idempotency key, or with a number in a sequence.
//!
//! A response is kept at least for its *lifetime*, which is five minutes or an hour. A *sequence* is the numbered
//! commands of a client without a session.
//!
//! Time is divided into *periods*. A response is stored under the period in which its command ran, and all responses of
//! a period expire together. The length of a period depends on the cluster's [core level](crate::levels):
//!
//! - From [`SEQUENCES`](crate::levels::SEQUENCES) on, a period is a minute. Idempotency keys are random, so each flush
//!   rewrites most disk pages of the current period, and a short period has few pages. In return, a key must be looked
//!   up in many periods. [`KeyFilters`] avoid most of these lookups.
//! - Below this level, a period is as long as the lifetime of its keys. They expire when the next period has ended.
//!
//! Periods do not follow replicated time, because one jump of it would expire all keys, and their commands
//! would run again. They follow the *key clock*, which counts minutes. A leader advances it when a minute
//! has passed on its monotonic clock. So the key clock can be slow, but it is never fast. Below
//! [`KEY_CLOCK`](crate::levels::KEY_CLOCK), it is the replicated time.

use quorate_protocol::v2::KeyLifetime;

use crate::codec::struct_records;
use crate::records::read;
use crate::split::{self, Split};
use crate::state::{Fault, KeyRange, Order, StateView, Visit};
use crate::{keys, levels, query};

mod filters;

pub use filters::KeyFilters;

/// Commands with a new key are refused while the responses of its lifetime take this many bytes.
pub const STORED_BYTES_MAX: u64 = 2 << 30;
/// Larger responses are not kept.
pub const KEPT_BYTES_MAX: u64 = 16 << 10;

pub(crate) const LIFETIMES: [KeyLifetime; 2] = [KeyLifetime::Minutes, KeyLifetime::Hours];

/// A *shelf* is a separate range of the state, for the records with one lifetime and one length of period:
///
/// | shelf | lifetime | period |
/// |---|---|---|
/// | `Minutes` | 5 minutes | 5 minutes |
/// | `Hours` | 60 minutes | 60 minutes |
/// | `MinutesByMinute` | 5 minutes | 1 minute |
/// | `HoursByMinute` | 60 minutes | 1 minute |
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
        let shelves = match lifetime {
            KeyLifetime::Minutes => &[Self::MinutesByMinute, Self::Minutes],
            _ => &[Self::HoursByMinute, Self::Hours],
        };
        // Lower levels lack the first shelf, whose periods are a minute long.
        if level >= levels::SEQUENCES { shelves } else { &shelves[1..] }
    }

    pub(crate) fn is_by_minute(self) -> bool {
        matches!(self, Self::MinutesByMinute | Self::HoursByMinute)
    }

    /// `minute` is the time of the key clock. A key stays valid for one minute more than its lifetime. So a repeat that
    /// the client sent in time has a minute to reach the log.
    fn valid_periods(self, minute: u64, level: u32) -> ValidPeriods {
        let lifetime = if matches!(self, Self::Minutes | Self::MinutesByMinute) { 5 } else { 60 };
        if self.is_by_minute() {
            return ValidPeriods { oldest: minute.saturating_sub(lifetime + 1), newest: minute };
        }
        // With long periods, a key from the last minute of a period goes into the next period. That gives it the extra
        // minute.
        let grace_minutes = if level >= levels::KEY_CLOCK { 1 } else { 0 };
        ValidPeriods {
            oldest: (minute / lifetime).saturating_sub(1),
            newest: minute.saturating_add(grace_minutes) / lifetime,
        }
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
    /// Responses from before this log index are not in `bytes`. A ledger begins when the cluster raises its level to
    /// [`KEY_CLOCK`](crate::levels::KEY_CLOCK), and counting the existing responses then could take minutes.
    pub counted_from: u64,
}

/// State of a sequence of commands. It is filed like a response with the short lifetime, and moves to the current
/// period with each command.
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

pub(crate) fn minute(time_us: u64) -> u64 {
    time_us / 60_000_000
}

/// Tells the leader if [`ExpireKeys`](crate::entry::Operation::ExpireKeys) has something to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum StoredKeys {
    /// No key is stored, or the cluster would refuse the operation: its level is too low, or it is *closed*. The target
    /// of a split is closed until its switch, and so is a source once it is sealed.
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
        let mut found = Self::None;
        if level < levels::KEY_CLOCK
            || split::current(state)?.as_ref().is_some_and(Split::is_closed)
        {
            return Ok(found);
        }
        for lifetime in LIFETIMES {
            let minute = KeyLedger::read(state, lifetime)?.minute;
            for &shelf in KeyShelf::all(lifetime, level) {
                let first_valid = shelf.oldest(minute, level).start();
                // Look only at the oldest record of the whole shelf.
                let (start, end) = KeyPeriod { shelf, number: u64::MAX }.records_before(state)?;
                state.scan(&start, Some(&end), Order::Ascending, &mut |key, _| {
                    let oldest = if *key < *first_valid { Self::Expired } else { Self::Valid };
                    found = found.max(oldest);
                    Visit::Stop
                })?;
            }
        }
        Ok(found)
    }
}
