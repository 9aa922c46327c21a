//! Random numbers: nonces, creation keys and the jitter of backoffs.
//!
//! A *nonce* matches a node's answer to its request. A *creation key* lets a client repeat the creation of a session,
//! and get the same session.

use std::time::Duration;

use quorate_protocol::{CreationKey, Nonce};

/// Source of random bytes for a client.
///
/// ```
/// use quorate_client::{Client, SeededRandomness};
///
/// let builder = Client::builder(["tcp://10.0.0.1:7400"]).randomness(SeededRandomness(1));
/// ```
pub trait Randomness: Send + 'static {
    /// Fills `bytes` with random bytes.
    fn fill(&mut self, bytes: &mut [u8]);
}

/// Random bytes from the operating system. The default.
#[derive(Debug, Default, Clone, Copy)]
pub struct OsRandomness;

impl Randomness for OsRandomness {
    fn fill(&mut self, bytes: &mut [u8]) {
        getrandom::fill(bytes).expect("the operating system has random numbers");
    }
}

/// Reproducible bytes from a seed, for simulations only (splitmix64).
///
/// Do not use it in production: anyone who guesses the creation key of a session can take it over.
#[derive(Debug, Clone)]
pub struct SeededRandomness(pub u64);

impl Randomness for SeededRandomness {
    fn fill(&mut self, bytes: &mut [u8]) {
        for chunk in bytes.chunks_mut(8) {
            self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
            let mut word = self.0;
            word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
            word ^= word >> 31;
            chunk.copy_from_slice(&word.to_le_bytes()[..chunk.len()]);
        }
    }
}

/// Returns the number of a client's first query. It is random, so that a search in the log of a node finds only this
/// query. It is also too large to be the id of a command.
pub(crate) fn first_correlation(randomness: &mut dyn Randomness) -> u64 {
    const LOWEST: u64 = 1 << 52;
    LOWEST + nonce(randomness).get().cast_unsigned() % LOWEST
}

pub(crate) fn nonce(randomness: &mut dyn Randomness) -> Nonce {
    loop {
        let mut bytes = [0; 8];
        randomness.fill(&mut bytes);
        // A nonce cannot be 0.
        if let Some(nonce) = Nonce::new(i64::from_be_bytes(bytes)) {
            return nonce;
        }
    }
}

pub(crate) fn creation_key(randomness: &mut dyn Randomness) -> CreationKey {
    let mut key = CreationKey([0; 16]);
    randomness.fill(&mut key.0);
    key
}

/// Returns a random time of at most `max`.
pub(crate) fn delay(randomness: &mut dyn Randomness, max: Duration) -> Duration {
    let mut bytes = [0; 2];
    randomness.fill(&mut bytes);
    max.mul_f64(f64::from(u16::from_be_bytes(bytes)) / f64::from(u16::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn same_seed_gives_the_same_bytes() {
        let keys = |seed| {
            let mut randomness = SeededRandomness(seed);
            (creation_key(&mut randomness), nonce(&mut randomness))
        };
        assert_eq!(keys(7), keys(7));
        assert_ne!(keys(7), keys(8));
    }
}
