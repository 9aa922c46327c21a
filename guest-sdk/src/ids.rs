//! Generates ids that stay in the partition of their key, however often the service doubles its partitions.
//!
//! A command with the key `ann` stores an order under a new id. A later call with this id as its key must reach the
//! partition of `ann`, also after the partitions have been split. So the id comes from the same *bucket* as `ann`.
//! The buckets are the partitions that the service would have after its last possible doubling. A service has at most
//! 64 partitions, so 3 can grow to 48, which gives 48 buckets. A key's bucket is its hash modulo the number of buckets.
//!
//! The *current key* is the partition key of the running call, `ann` in the example. Only a module with the feature
//! `strict-keys` has one.
//!
//! # The rules
//!
//! Without a current key, a new id only has to belong to this partition. A sequence (a counter for ids) skips the
//! numbers of other partitions, and a UUID is generated again until it belongs to this partition.
//!
//! With a current key that this partition owns, a new id must be in the bucket of that key:
//!
//! - A sequence gives the smallest number above its last one that is in the bucket of the current key.
//! - A UUID is generated once. Its last six bytes then count up, and wrap around, until it is in that bucket.
//!
//! The random id of a message, and the idempotency key of a job, only record the bucket. They get a *stamp*: their last
//! two hexadecimal digits are replaced with the number of the bucket. [`stamped`] says why.

use std::str::FromStr;

use quorate_layout::place::{PARTITIONS_MAX, hash_bytes, key_hash};
use serde::Serialize;

use crate::context::Context;
use crate::error::Result;
use crate::isolation::keep_fields;
use crate::module::Module;
use crate::place;
use crate::random::OwnPartition;
use crate::store::Key;

const DIGITS: &[u8; 16] = b"0123456789abcdef";
/// The length of a stamp, in hexadecimal digits.
const STAMP_DIGITS: usize = 2;

/// The keys whose hash, divided by `divisor`, leaves `remainder`. `divisor` is the number of buckets.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Bucket {
    divisor: u32,
    remainder: u32,
}

keep_fields!(Bucket { divisor, remainder });

impl Bucket {
    /// Returns the bucket of the key with this hash, or `None` if the key belongs to another partition.
    pub(crate) fn of(hash: u32, partition: OwnPartition) -> Option<Self> {
        if hash % partition.count + 1 != partition.number {
            return None;
        }
        let divisor = Self::count(partition.count);
        Some(Self { divisor, remainder: hash % divisor })
    }

    /// Returns the number of partitions after the last possible doubling.
    pub(crate) fn count(partitions: u32) -> u32 {
        let mut count = partitions;
        while 2 * count <= PARTITIONS_MAX {
            count *= 2;
        }
        count
    }

    /// Returns the smallest number in the bucket that is larger than `last`, if a `u64` has one.
    pub(crate) fn number_after(self, last: u64) -> Option<u64> {
        let first = last.checked_add(1)?;
        self.first_id_from(first.to_string(), 10).parse().ok()
    }

    /// Counts up the end of a random UUID until it is in the bucket.
    #[cfg(feature = "uuid")]
    pub(crate) fn uuid_from(self, random: crate::Uuid) -> crate::Uuid {
        let text = self.first_id_from(random.to_string(), 16);
        crate::Uuid::try_parse(&text).expect("counting changes only digits")
    }

    /// Counts up from `start`, which is a decimal number or a UUID, and returns the first id that is in the bucket.
    fn first_id_from(self, start: String, radix: usize) -> String {
        let mut id = start.into_bytes();
        while hash_bytes(&id) % self.divisor != self.remainder {
            increment(&mut id, radix);
        }
        String::from_utf8(id).expect("an id is ASCII")
    }
}

/// Adds 1. A number may get one more digit. In a UUID, only the part after the last hyphen counts, and wraps around.
fn increment(id: &mut Vec<u8>, radix: usize) {
    for digit in id.iter_mut().rev() {
        // A character that is no digit is the hyphen of a UUID. The carry is dropped there.
        let Some(value) = DIGITS.iter().position(|known| *known == *digit) else { return };
        if value + 1 < radix {
            *digit = DIGITS[value + 1];
            return;
        }
        *digit = b'0';
    }
    id.insert(0, b'1');
}

/// Returns true if the new ids of a module depend on the current key.
pub(crate) const fn follow_keys<M: Module>() -> bool {
    // `__MESSAGING` is `None` in a module without partition keys or messages. Such a module cannot have partitions.
    M::__HAS_STRICT_KEYS && M::__MESSAGING.is_some()
}

/// Returns the bucket of the current key. `None` without a current key, and for a key of another partition.
pub(crate) fn current_bucket<M: Module>(cx: &mut Context<'_, M>) -> Option<Bucket> {
    // The bucket is a field of the random number generator, which needs it for UUIDs. `cx.random()` computes it.
    if const { follow_keys::<M>() } { cx.random().bucket } else { None }
}

/// Returns the [`current_bucket`], and true if this is one of several partitions of a module that can be split.
pub(crate) fn bucket_and_is_partitioned<M: Module>(
    cx: &mut Context<'_, M>,
) -> (Option<Bucket>, bool) {
    if const { !follow_keys::<M>() } {
        return (None, false);
    }
    let random = cx.random();
    (random.bucket, random.partition.is_some_and(|partition| partition.count > 1))
}

/// Makes the key with this hash the current key for the rest of the operation.
pub(crate) fn set_key<M: Module>(cx: &mut Context<'_, M>, hash: Option<u32>) {
    if const { follow_keys::<M>() } {
        cx.key_hash = hash;
    }
}

/// Runs `work` with the current key that has this hash, or without one.
pub(crate) fn with_key<'a, M: Module, T>(
    cx: &mut Context<'a, M>,
    hash: Option<u32>,
    work: impl FnOnce(&mut Context<'a, M>) -> T,
) -> T {
    let outer = std::mem::replace(&mut cx.key_hash, hash);
    let result = work(cx);
    cx.key_hash = outer;
    result
}

/// Replaces the end of the random id of a message or job with a stamp of the current bucket.
///
/// The function that handles the message's refusal or the job's result runs in a later operation, which has no current
/// key. It takes the bucket from the stamp.
pub(crate) fn stamped<M: Module>(cx: &mut Context<'_, M>, mut digits: String) -> String {
    if let Some(Bucket { remainder, .. }) = current_bucket(cx) {
        digits.truncate(digits.len() - STAMP_DIGITS);
        digits.push_str(&format!("{remainder:0STAMP_DIGITS$x}"));
    }
    digits
}

/// Returns the number of the bucket in a stamp. This number can stand in for the hash of the original key, because both
/// leave the same remainder. Digits that were never stamped give a random number.
pub(crate) fn hash_in_stamp(digits: &str) -> Option<u32> {
    let start = digits.len().checked_sub(STAMP_DIGITS)?;
    u32::from_str_radix(digits.get(start..)?, 16).ok()
}

/// Returns the first part of a collection's encoded key, as the text that is hashed for a partition key. `None` unless
/// that part is a string, an integer or a UUID.
pub(crate) fn partition_key_in<K: Key>(mut encoded: &[u8]) -> Option<String> {
    fn text<T: Key + ToString>(encoded: &mut &[u8]) -> Option<String> {
        T::decode(encoded).map(|part| part.to_string())
    }
    let decode: fn(&mut &[u8]) -> Option<String> = match K::__types().first()?.as_str() {
        "string" => text::<String>,
        #[cfg(feature = "uuid")]
        "uuid" => text::<crate::Uuid>,
        "u8" => text::<u8>,
        "u16" => text::<u16>,
        "u32" => text::<u32>,
        "u64" => text::<u64>,
        "u128" => text::<u128>,
        "i8" => text::<i8>,
        "i16" => text::<i16>,
        "i32" => text::<i32>,
        "i64" => text::<i64>,
        "i128" => text::<i128>,
        _ => return None,
    };
    decode(&mut encoded)
}

/// The reverse of [`partition_key_in`]: encodes the first part of a key. `None` if the text does not fit its type.
pub(crate) fn encode_partition_key<K: Key>(text: &str) -> Option<Vec<u8>> {
    fn encoded<T: Key + FromStr>(text: &str) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        text.parse::<T>().ok()?.encode(&mut bytes);
        Some(bytes)
    }
    match K::__types().first()?.as_str() {
        "string" => encoded::<String>(text),
        #[cfg(feature = "uuid")]
        "uuid" => encoded::<crate::Uuid>(text),
        "u8" => encoded::<u8>(text),
        "u16" => encoded::<u16>(text),
        "u32" => encoded::<u32>(text),
        "u64" => encoded::<u64>(text),
        "u128" => encoded::<u128>(text),
        "i8" => encoded::<i8>(text),
        "i16" => encoded::<i16>(text),
        "i32" => encoded::<i32>(text),
        "i64" => encoded::<i64>(text),
        "i128" => encoded::<i128>(text),
        _ => None,
    }
}

impl<M: Module> Context<'_, M> {
    /// Runs `work` for another partition key than that of the call, so that its new ids stay in the partition of `key`:
    /// `cx.for_key(&customer, |cx| INVOICES.insert_next(cx, &IDS, &invoice))`.
    ///
    /// # Errors
    /// [`Error::WRONG_PARTITION`](crate::Error::WRONG_PARTITION) unless this partition owns the key. Also the errors of
    /// [`owns`](crate::ReadContext::owns) and of `work`.
    pub fn for_key<T>(
        &mut self,
        key: impl Serialize,
        work: impl FnOnce(&mut Self) -> Result<T>,
    ) -> Result<T> {
        let key = place::key_text(&key)?;
        place::check_key(self.place()?.as_ref(), &key)?;
        with_key(self, Some(key_hash(&key)), work)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition_of;

    fn bucket_of(key: &str, count: u32) -> Bucket {
        let partition = OwnPartition { number: partition_of(key, count), count };
        Bucket::of(key_hash(key), partition).unwrap()
    }

    #[test]
    fn number_is_the_first_that_survives_every_doubling() {
        // Each case has a number of partitions, and the largest number that doubling can reach from there.
        for (count, largest_count) in [(1, 64), (3, 48), (4, 64), (10, 40), (33, 33)] {
            for last in [0, 98, 999_999, u64::MAX - 10_000] {
                let stays_with_ann = |number: &u64| {
                    let partition = partition_of(&number.to_string(), largest_count);
                    partition == partition_of("ann", largest_count)
                };
                let expected = (last + 1..=u64::MAX).find(stays_with_ann);
                assert_eq!(bucket_of("ann", count).number_after(last), expected);
            }
        }
    }

    #[test]
    fn no_number_follows_the_largest() {
        // `u64::MAX` is in its own bucket, but not in that of "ann".
        let largest = u64::MAX.to_string();
        assert_eq!(bucket_of(&largest, 1).number_after(u64::MAX - 1), Some(u64::MAX));
        assert_eq!(bucket_of(&largest, 1).number_after(u64::MAX), None);
        assert_eq!(bucket_of("ann", 1).number_after(u64::MAX - 1), None);
    }

    /// `guest-sdk/typescript/runtime/runtime.test.mjs` has the same cases.
    #[test]
    fn ids_are_those_of_typescript() {
        let bucket = Bucket { divisor: 64, remainder: 5 };
        let first = |start: &str, radix| bucket.first_id_from(start.to_owned(), radix);
        assert_eq!(first("9999", 10), "10056");
        assert_eq!(
            first("30313233-3435-4637-b839-ffffffffffff", 16),
            "30313233-3435-4637-b839-000000000073"
        );
    }
}
