//! Random numbers that are equal on every node.

use crate::ids::Bucket;
use crate::isolation::keep_fields;

/// Random number generator of an operation; see [`Context::random`](crate::Context::random).
///
/// All nodes get the same numbers, because the seed comes with the log entry. The algorithm is
/// xoroshiro128++. Do not use it for secrets: anyone who can read the log can compute the numbers.
///
/// ```
/// # use quorate_guest::prelude::*;
/// # use quorate_sim::Sim;
/// struct Dice;
///
/// #[module]
/// impl Dice {
///     /// Rolls up to 100 dice.
///     #[command]
///     fn roll(cx: &mut Context<Self>, dice: u32) -> Result<Vec<u64>> {
///         let random = cx.random();
///         Ok((0..dice.min(100)).map(|_| 1 + random.below(6)).collect())
///     }
/// }
///
/// let mut sim = Sim::native::<Dice>();
/// let rolled = sim.roll(50)?;
/// assert!(rolled.iter().all(|dice| (1..=6).contains(dice)));
/// assert_ne!(rolled, sim.roll(50)?);
/// # Ok::<(), quorate_sim::Failure>(())
/// ```
#[derive(Debug, Clone)]
pub struct Random {
    /// The two halves of the generator's state.
    low: u64,
    high: u64,
    /// Set by the context, in a module that can have partitions.
    pub(crate) partition: Option<OwnPartition>,
    /// Set by the context, if a new id must select the same partition as the call's partition key, even after later
    /// splits. The id is then taken from that key's *bucket*: a set of keys that no split separates (`ids.rs`).
    pub(crate) bucket: Option<Bucket>,
}

keep_fields!(Random { low, high, partition, bucket });

/// The partition to which new ids must belong.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OwnPartition {
    /// From 1 to `count`.
    pub(crate) number: u32,
    /// The number of partitions of the service.
    pub(crate) count: u32,
}

keep_fields!(OwnPartition { number, count });

impl Random {
    pub(crate) fn new(seed: [u8; 16]) -> Self {
        let seed = u128::from_le_bytes(seed);
        // A state of zero would produce only zeros, so an arbitrary constant replaces it.
        let state = if seed == 0 { 0x9e37_79b9_7f4a_7c15 } else { seed };
        Self { low: state as u64, high: (state >> 64) as u64, partition: None, bucket: None }
    }

    /// Returns a uniformly distributed number.
    pub fn next_u64(&mut self) -> u64 {
        let (low, mut high) = (self.low, self.high);
        let result = low.wrapping_add(high).rotate_left(17).wrapping_add(low);
        high ^= low;
        self.low = low.rotate_left(49) ^ high ^ (high << 21);
        self.high = high.rotate_left(28);
        result
    }

    /// Returns a uniformly distributed number less than `bound`.
    ///
    /// # Panics
    /// If `bound` is 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        assert!(bound > 0, "there is no number below 0");
        // Draw again for a number in the last, incomplete range of `bound` numbers. Such numbers would make small
        // results more likely.
        let unbiased = u64::MAX - u64::MAX % bound;
        loop {
            let number = self.next_u64();
            if number < unbiased {
                return number % bound;
            }
        }
    }

    /// Returns a random UUID (version 4). It is unique, but not secret. If the service has partitions, the UUID is
    /// chosen so that, as a partition key, it selects this one.
    #[cfg(feature = "uuid")]
    pub fn uuid(&mut self) -> crate::Uuid {
        self.own_uuid(uuid::Builder::from_random_bytes)
    }

    /// Returns a random UUID that, as a partition key, selects this partition. `build` makes a UUID of random bytes.
    #[cfg(feature = "uuid")]
    pub(crate) fn own_uuid<const N: usize>(
        &mut self,
        build: impl Fn([u8; N]) -> uuid::Builder,
    ) -> crate::Uuid {
        loop {
            let mut bytes = [0; N];
            self.fill(&mut bytes);
            let id = build(bytes).into_uuid();
            if let Some(bucket) = self.bucket {
                // Increment the last digits of the UUID until it is in the bucket.
                return bucket.uuid_from(id);
            }
            let own = match self.partition {
                Some(own) if own.count > 1 => own,
                // Without several partitions, any UUID will do.
                _ => return id,
            };
            // Draw again unless the text of the UUID selects this partition.
            let mut buffer = [0; 36];
            let key = id.hyphenated().encode_lower(&mut buffer);
            if crate::partition_of(key, own.count) == own.number {
                return id;
            }
        }
    }

    /// Fills `bytes` with random bytes.
    pub fn fill(&mut self, bytes: &mut [u8]) {
        for chunk in bytes.chunks_mut(8) {
            chunk.copy_from_slice(&self.next_u64().to_le_bytes()[..chunk.len()]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_depend_on_the_seed() {
        let numbers = |seed| {
            let mut random = Random::new([seed; 16]);
            [(); 4].map(|()| random.next_u64())
        };
        assert_eq!(numbers(1), numbers(1));
        assert_ne!(numbers(1), numbers(2));
        // Even the seed of all zeros gives varying numbers.
        assert_ne!(numbers(0)[0], numbers(0)[1]);
    }

    #[test]
    fn numbers_are_less_than_the_bound() {
        let mut random = Random::new([7; 16]);
        let mut seen = [false; 3];
        for _ in 0..200 {
            seen[random.below(3) as usize] = true;
        }
        assert_eq!(seen, [true; 3]);
        assert_eq!(random.below(1), 0);
    }
}
