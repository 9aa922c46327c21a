//! Exponential backoff, for connections, commands and queries.

use std::time::Duration;

use crate::randomness::{self, Randomness};

const DELAY_MIN: Duration = Duration::from_millis(100);

/// The delay between retries. It doubles with each use, up to a limit, and has a jitter of 25 % in
/// both directions.
#[derive(Debug)]
pub(super) struct Backoff {
    /// The next delay, without the jitter.
    delay: Duration,
    delay_max: Duration,
}

impl Backoff {
    pub(super) fn new(delay_max: Duration) -> Self {
        Self { delay: DELAY_MIN, delay_max }
    }

    /// Sets the longest delay, without the jitter.
    pub(super) fn set_delay_max(&mut self, delay_max: Duration) {
        self.delay_max = delay_max.max(DELAY_MIN);
        self.delay = self.delay.min(self.delay_max);
    }

    /// Returns the delay before the next retry, and doubles the following one.
    pub(super) fn next(&mut self, randomness: &mut dyn Randomness) -> Duration {
        let delay = with_jitter(self.delay, randomness);
        self.delay = (self.delay * 2).min(self.delay_max);
        delay
    }

    /// Returns `delay_max` with jitter. Does not change the next delay.
    pub(super) fn longest(&self, randomness: &mut dyn Randomness) -> Duration {
        with_jitter(self.delay_max, randomness)
    }

    pub(super) fn reset(&mut self) {
        self.delay = DELAY_MIN;
    }
}

/// Returns 75 to 125 % of `delay`.
fn with_jitter(delay: Duration, randomness: &mut dyn Randomness) -> Duration {
    delay.mul_f64(0.75) + randomness::delay(randomness, delay / 2)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SeededRandomness;

    #[test]
    fn backoff_doubles_up_to_its_limit() {
        let mut randomness = SeededRandomness(1);
        let mut backoff = Backoff::new(Duration::from_secs(30));
        for expected in [100, 200, 400, 800, 1600, 3200, 6400, 12_800, 25_600, 30_000, 30_000] {
            let delay = backoff.next(&mut randomness);
            let expected = Duration::from_millis(expected);
            assert!(
                delay >= expected.mul_f64(0.75) && delay <= expected.mul_f64(1.25),
                "{delay:?}"
            );
        }
        backoff.reset();
        assert!(backoff.next(&mut randomness) <= Duration::from_millis(125));
    }
}
