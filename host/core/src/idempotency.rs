//! Storage and expiry of the responses to commands with an idempotency key.
//!
//! A response is filed under a period, which is as long as the lifetime of its key. It expires when the
//! next period has ended.
//!
//! Periods do not follow replicated time, because one jump of it would expire all keys, and their commands
//! would run again. They follow the *key clock*, which counts minutes. A leader advances it when a minute
//! has passed on its monotonic clock. So the key clock can be slow, but it is never fast. Below
//! [`KEY_CLOCK`](crate::levels::KEY_CLOCK), it is the replicated time.

use std::ops::RangeInclusive;

use quorate_protocol::v2::KeyLifetime;

use crate::codec::struct_records;
use crate::records::read;
use crate::state::{Fault, KeyRange, Order, StateView, Visit};
use crate::{keys, levels, query};

/// Commands with a new key are refused while the responses of its lifetime take this many bytes.
pub const STORED_BYTES_MAX: u64 = 2 << 30;
/// Larger responses are not kept.
pub const KEPT_BYTES_MAX: u64 = 16 << 10;

pub(crate) const LIFETIMES: [KeyLifetime; 2] = [KeyLifetime::Minutes, KeyLifetime::Hours];

/// Key clock and size of the responses of one lifetime.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct KeyLedger {
    /// Time of the key clock.
    pub minute: u64,
    /// Bytes of the stored keys and responses.
    pub bytes: u64,
    /// Responses from before this log index are not in `bytes`. Counting them when the level is raised
    /// could take minutes.
    pub counted_from: u64,
}

struct_records! {
    KeyLedger { minute, bytes, counted_from }
}

impl KeyLedger {
    pub(crate) fn read(state: &dyn StateView, lifetime: KeyLifetime) -> Result<Self, Fault> {
        Ok(read(state, &keys::key_ledger(lifetime))?.unwrap_or_default())
    }

    /// Returns the periods whose keys are valid. New keys belong to the last one.
    ///
    /// A key counts as a minute younger than it is. So a repeat that the client sent in time has a
    /// minute to reach the log.
    pub(crate) fn periods(&self, lifetime: KeyLifetime) -> RangeInclusive<u64> {
        period(lifetime, self.minute).saturating_sub(1)
            ..=period(lifetime, self.minute.saturating_add(1))
    }
}

pub(crate) fn minute(time_us: u64) -> u64 {
    time_us / 60_000_000
}

pub(crate) fn period(lifetime: KeyLifetime, minute: u64) -> u64 {
    match lifetime {
        KeyLifetime::Minutes => minute / 5,
        _ => minute / 60,
    }
}

/// Returns the range of the responses from before `period`. It leaves out those that were deleted, because
/// a scan would walk over all their keys.
pub(crate) fn responses_before(
    state: &dyn StateView,
    lifetime: KeyLifetime,
    period: u64,
) -> Result<KeyRange, Fault> {
    let start = match state.get(&keys::keyed_responses_begin(lifetime))? {
        Some(start) => start.to_vec(),
        None => keys::keyed_response(lifetime, 0, &[0; 16]),
    };
    // The key clock never goes back, so `start` is at most the end.
    Ok((start, keys::keyed_response(lifetime, period, &[0; 16])))
}

/// Tells the leader if [`ExpireKeys`](crate::entry::Operation::ExpireKeys) has something to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum StoredKeys {
    /// No key is stored, or the cluster's level is too low for the operation.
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
        let mut found = Self::None;
        if query::levels(state)?.core < levels::KEY_CLOCK {
            return Ok(found);
        }
        for lifetime in LIFETIMES {
            let oldest = *KeyLedger::read(state, lifetime)?.periods(lifetime).start();
            let first_valid = keys::keyed_response(lifetime, oldest, &[0; 16]);
            let (start, end) = responses_before(state, lifetime, u64::MAX)?;
            state.scan(&start, Some(&end), Order::Ascending, &mut |key, _| {
                found = found.max(if *key < *first_valid { Self::Expired } else { Self::Valid });
                Visit::Stop
            })?;
        }
        Ok(found)
    }
}
