//! Bloom filters that speed up the search for an idempotency key.
//!
//! A response is stored under the *period* in which its command ran, which is usually a minute long. If keys are kept
//! for an hour, a new key would have to be looked up in more than 60 periods. With a filter for each past period, most
//! of these lookups are skipped.
//!
//! The filters change no result, and are not replicated. They exist only in memory, and are built on the side: while
//! filters are missing, as after a restart, each lookup reads a few more records into one of them. A filter is used
//! only when it is complete, and then stays correct, because a past period gets no more records.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use quorate_protocol::v2::KeyLifetime;

use super::{KeyLedger, KeyPeriod};
use crate::keys;
use crate::state::{Fault, Order, StateView, Visit, key_after};

/// Sets the pace at which filters are built: a lookup reads this many records for each period that has no filter yet.
/// That takes about twice as long as looking up the key in one period.
const READ_PER_PERIOD: usize = 32;
/// Number of keys for each 64-bit word of a filter. With these 16 bits for each key, about one in 200 lookups is a
/// false positive.
const KEYS_PER_WORD: usize = 4;

/// The filters of one replicated state, in memory.
#[derive(Debug, Default)]
pub struct KeyFilters(Mutex<Filters>);

#[derive(Debug, Default)]
struct Filters {
    complete: BTreeMap<KeyPeriod, BloomFilter>,
    partial: BTreeMap<KeyPeriod, PartialFilter>,
}

#[derive(Debug)]
struct PartialFilter {
    /// First key that was not read.
    next: Vec<u8>,
    hashes: Vec<u64>,
}

/// All bits of a key are in one word, so that a lookup reads one cache line.
#[derive(Debug)]
struct BloomFilter(Vec<u64>);

/// The result of asking the filters of several periods for one key.
struct Search {
    /// The periods that may have the key.
    candidates: Vec<KeyPeriod>,
    /// The candidates that have no complete filter yet.
    unfiltered: Vec<KeyPeriod>,
}

impl KeyFilters {
    /// Returns the past periods that may have `key`, and builds a piece of the newest missing filter.
    ///
    /// `state` is the state before the log entry that is being applied. `minute` is the current value of the *key
    /// clock*, a replicated counter that the leader advances once a minute. `level` is the version of the cluster's
    /// replicated behaviour, which decides the length of a period.
    pub(crate) fn periods_of(
        &self,
        state: &dyn StateView,
        key: &[u8; 16],
        lifetime: KeyLifetime,
        minute: u64,
        level: u32,
    ) -> Result<Vec<KeyPeriod>, Fault> {
        let mut filters = self.lock();
        let Search { candidates, unfiltered } =
            filters.search(KeyPeriod::past(lifetime, minute, level), hash_of(key));
        // A log entry can have several operations. Suppose that it has these three, in this order:
        //
        // 1. A command stores its response in the current period.
        // 2. The key clock advances, so that period becomes a past one.
        // 3. Another command causes this lookup.
        //
        // `state` is from before the entry, and lacks the response of 1. A filter that is built now would miss its
        // key. So build only if the key clock still has the minute that is stored in `state`.
        if let Some(&newest) = unfiltered.first()
            && KeyLedger::read(state, lifetime)?.minute == minute
        {
            filters.continue_building(state, newest, READ_PER_PERIOD * unfiltered.len())?;
        }
        Ok(candidates)
    }

    /// Frees the filters of the periods before `oldest` on its *shelf*. A shelf groups the periods that have the same
    /// length, and whose keys have the same lifetime.
    pub(crate) fn forget_before(&self, oldest: KeyPeriod) {
        let is_kept = |period: &KeyPeriod| period.shelf != oldest.shelf || *period >= oldest;
        let mut filters = self.lock();
        filters.complete.retain(|period, _| is_kept(period));
        filters.partial.retain(|period, _| is_kept(period));
    }

    pub(crate) fn forget_all(&self) {
        *self.lock() = Filters::default();
    }

    fn lock(&self) -> MutexGuard<'_, Filters> {
        // A poisoned lock is harmless: the panic has at most lost a partial filter, which is built again.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Filters {
    /// Asks the filters of `periods` for the key with this hash. The result keeps the order of `periods`.
    fn search(&self, periods: impl Iterator<Item = KeyPeriod>, hash: u64) -> Search {
        let mut search = Search { candidates: Vec::new(), unfiltered: Vec::new() };
        for period in periods {
            if let Some(filter) = self.complete.get(&period) {
                if filter.may_contain(hash) {
                    search.candidates.push(period);
                }
            } else {
                search.candidates.push(period);
                search.unfiltered.push(period);
            }
        }
        search
    }

    /// Reads at most `count` further records of `period`. Completes its filter if that was the last of them.
    fn continue_building(
        &mut self,
        state: &dyn StateView,
        period: KeyPeriod,
        count: usize,
    ) -> Result<(), Fault> {
        let begun = self.partial.remove(&period);
        let PartialFilter { next, mut hashes } =
            begun.unwrap_or_else(|| PartialFilter { next: period.start(), hashes: Vec::new() });
        let end = KeyPeriod { number: period.number + 1, ..period }.start();
        let enough = hashes.len() + count;
        let mut first_unread = None;
        state.scan(&next, Some(&end), Order::Ascending, &mut |key, _| {
            if let Some(idempotency_key) = keys::key_of_keyed_response(key) {
                hashes.push(hash_of(idempotency_key));
            }
            if hashes.len() < enough {
                return Visit::More;
            }
            first_unread = Some(key_after(key));
            Visit::Stop
        })?;
        if let Some(next) = first_unread {
            self.partial.insert(period, PartialFilter { next, hashes });
        } else {
            self.complete.insert(period, BloomFilter::new(&hashes));
        }
        Ok(())
    }
}

/// The keys are hashes already, so it is enough to combine their two halves.
fn hash_of(key: &[u8; 16]) -> u64 {
    let key = u128::from_be_bytes(*key);
    (key >> 64) as u64 ^ key as u64
}

impl BloomFilter {
    fn new(hashes: &[u64]) -> Self {
        let mut filter = Self(vec![0; hashes.len() / KEYS_PER_WORD + 1]);
        for &hash in hashes {
            let word = filter.word_of(hash);
            filter.0[word] |= bits_of(hash);
        }
        filter
    }

    fn may_contain(&self, hash: u64) -> bool {
        let bits = bits_of(hash);
        self.0[self.word_of(hash)] & bits == bits
    }

    /// Scales the hash to an index: `hash / 2^64 * len`. So the highest bits of the hash select the word.
    fn word_of(&self, hash: u64) -> usize {
        ((u128::from(hash) * self.0.len() as u128) >> 64) as usize
    }
}

/// Returns a mask with up to six bits set. Each group of six bits at the low end of the hash is the number of one bit.
fn bits_of(hash: u64) -> u64 {
    let mut bits: u64 = 0;
    for part in 0..6 {
        let bit_number = (hash >> (6 * part)) & 63;
        bits |= 1 << bit_number;
    }
    bits
}
