//! Exponential backoff, for connections, commands and queries.

use std::time::Duration;

use crate::randomness::{Randomness, delay};

/// Pause between retries. Doubles with each use, and has a jitter of 25 % in both directions.
#[derive(Debug)]
pub(super) struct Backoff {
    pause: Duration,
    pause_max: Duration,
}

impl Backoff {
    pub(super) const PAUSE_MIN: Duration = Duration::from_millis(100);

    pub(super) fn new(pause_max: Duration) -> Self {
        Self { pause: Self::PAUSE_MIN, pause_max }
    }

    /// Sets the longest pause, without the jitter.
    pub(super) fn set_pause_max(&mut self, pause_max: Duration) {
        self.pause_max = pause_max.max(Self::PAUSE_MIN);
        self.pause = self.pause.min(self.pause_max);
    }

    pub(super) fn next(&mut self, randomness: &mut dyn Randomness) -> Duration {
        let pause = with_jitter(self.pause, randomness);
        self.pause = (self.pause * 2).min(self.pause_max);
        pause
    }

    /// Returns the longest pause, without a change of the next one.
    pub(super) fn longest(&self, randomness: &mut dyn Randomness) -> Duration {
        with_jitter(self.pause_max, randomness)
    }

    pub(super) fn reset(&mut self) {
        self.pause = Self::PAUSE_MIN;
    }
}

/// Returns 75 to 125 % of `pause`.
fn with_jitter(pause: Duration, randomness: &mut dyn Randomness) -> Duration {
    pause.mul_f64(0.75) + delay(randomness, pause / 2)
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
            let pause = backoff.next(&mut randomness);
            let expected = Duration::from_millis(expected);
            assert!(
                pause >= expected.mul_f64(0.75) && pause <= expected.mul_f64(1.25),
                "{pause:?}"
            );
        }
        backoff.reset();
        assert!(backoff.next(&mut randomness) <= Duration::from_millis(125));
    }
}
