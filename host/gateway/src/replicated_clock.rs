//! Replicated time: the clock from which the leader gives each log entry its time.
//!
//! The clock starts at the time of the replicated state. It runs with the monotonic clock of the
//! leader, and is slewed by at most 10 % toward the lower median of the wall clocks of a quorum. So
//! one wrong wall clock neither fires timers early nor stops time.
//!
//! The clock jumps forward to the median in two cases: at the first comparison after an election,
//! and when the median was more than 10 s ahead for 10 s. The second case occurs after the server
//! was suspended, because its monotonic clock stood still.
//!
//! The clock never goes back, so a jump with wrong wall clocks would be final. A server may start with
//! a wrong clock, and corrects it once it has a network. So a jump of more than a day needs a minute.

use std::time::Duration;

use quorate_runtime::drive::Instant;

/// Slewing changes time by at most this fraction (1/10) of the time that passed.
const SLEW_PARTS: u64 = 10;
/// The clock jumps if the median was further ahead than this, for this long.
const FAR_AHEAD: Duration = Duration::from_secs(10);
/// A larger jump must be right for longer.
const LARGE_JUMP: Duration = Duration::from_secs(24 * 3600);
const LARGE_JUMP_WAIT: Duration = Duration::from_secs(60);
/// The time of a cluster that has just begun is less than this. Its first jump is no surprise.
const BEGUN_US: u64 = 1_000_000_000_000;
/// Larger differences are logged.
const LOGGED_DIFFERENCE: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct ReplicatedClock {
    /// Replicated time at `at`, in microseconds since the Unix epoch.
    time_us: u64,
    at: Instant,
    /// The time to lose from `at` on, by running slower. A step back could undo a time at which a timer was found due.
    excess_us: u64,
    /// The last time that an operation has got.
    used_us: u64,
    /// The clock was compared with the wall clocks since the election.
    has_compared: bool,
    far_ahead_since: Option<Instant>,
    /// The time is far ahead of the wall clocks, which was logged.
    is_ahead: bool,
}

impl ReplicatedClock {
    /// Starts at the time of the replicated state.
    pub(super) fn new(time_us: u64, now: Instant) -> Self {
        Self {
            time_us,
            at: now,
            excess_us: 0,
            used_us: time_us,
            has_compared: false,
            far_ahead_since: None,
            is_ahead: false,
        }
    }

    /// Returns the time for an entry that is proposed now, and reserves `duration_us` for its operations.
    ///
    /// `core` would move an entry behind its predecessor by itself. But a backup finds an entry by the time that the
    /// leader has given it, so the two should agree.
    pub(super) fn time_for_entry(&mut self, now: Instant, duration_us: u64) -> u64 {
        let time_us = self.now_us(now).max(self.used_us + 1);
        self.used_us = time_us + duration_us.saturating_sub(1);
        time_us
    }

    /// Returns the current time, in microseconds since the Unix epoch.
    pub(super) fn now_us(&self, now: Instant) -> u64 {
        let elapsed_us = micros(now.saturating_duration_since(self.at));
        self.time_us + elapsed_us - self.excess_us.min(elapsed_us / SLEW_PARTS)
    }

    /// Follows the wall clocks of a quorum. They are `None` while too few are known.
    pub(super) fn adjust(&mut self, now: Instant, quorum_clocks_us: Option<Vec<u64>>) {
        let elapsed = now.saturating_duration_since(self.at);
        let time_us = self.now_us(now);
        self.at = now;
        self.time_us = time_us;
        self.excess_us = 0;
        let Some(median_us) = quorum_clocks_us.and_then(lower_median) else {
            return;
        };
        let behind = median_us as i64 - time_us as i64;
        let is_first = !std::mem::replace(&mut self.has_compared, true);
        let is_ahead = -behind > micros(LOGGED_DIFFERENCE) as i64;
        if is_ahead && !std::mem::replace(&mut self.is_ahead, is_ahead) {
            tracing::warn!(
                seconds = -behind / 1_000_000,
                "replicated time is ahead of the wall clocks, and runs slower until they catch up"
            );
        }
        let is_far = behind > micros(FAR_AHEAD) as i64;
        let since = self.far_ahead_since.filter(|_| is_far);
        self.far_ahead_since = is_far.then_some(since.unwrap_or(now));
        let has_begun = time_us >= BEGUN_US;
        let is_large = has_begun && behind > micros(LARGE_JUMP) as i64;
        let wait = if is_large { LARGE_JUMP_WAIT } else { FAR_AHEAD };
        let is_far_for_long =
            since.is_some_and(|since| now.saturating_duration_since(since) >= wait);
        if (is_first && behind > 0 && !is_large) || is_far_for_long {
            if has_begun && behind > micros(LOGGED_DIFFERENCE) as i64 {
                tracing::warn!(
                    seconds = behind / 1_000_000,
                    "replicated time jumps forward to the wall clocks"
                );
            }
            self.time_us = median_us;
            self.far_ahead_since = None;
            return;
        }
        self.time_us += median_us.saturating_sub(time_us).min(micros(elapsed) / SLEW_PARTS);
        self.excess_us = time_us.saturating_sub(median_us);
    }
}

fn micros(duration: Duration) -> u64 {
    duration.as_micros() as u64
}

/// Returns the smaller one of two values, so that a single clock that is ahead changes nothing.
fn lower_median(mut clocks_us: Vec<u64>) -> Option<u64> {
    clocks_us.sort_unstable();
    clocks_us.get(clocks_us.len().checked_sub(1)? / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(start: Instant, ms: u64) -> Instant {
        start + Duration::from_millis(ms)
    }

    fn start() -> Instant {
        quorate_runtime::drive::Driver::simulation(0, 0).now()
    }

    #[test]
    fn entry_begins_after_the_operations_of_the_previous_one() {
        let start = start();
        let mut clock = ReplicatedClock::new(1_000_000, start);
        assert_eq!(clock.time_for_entry(at(start, 1), 200), 1_001_000);
        assert_eq!(clock.time_for_entry(at(start, 1), 1), 1_001_200);
        assert_eq!(clock.time_for_entry(at(start, 2), 1), 1_002_000);
    }

    #[test]
    fn one_clock_ahead_moves_nothing() {
        let start = start();
        let mut clock = ReplicatedClock::new(1_000_000, start);
        clock.adjust(at(start, 100), Some(vec![1_100_000, 9_000_000_000]));
        assert_eq!(clock.now_us(at(start, 100)), 1_100_000);
    }

    #[test]
    fn jumps_forward_when_a_leadership_begins() {
        let start = start();
        let mut clock = ReplicatedClock::new(1_000_000, start);
        clock.adjust(at(start, 100), None);
        assert_eq!(clock.now_us(at(start, 100)), 1_100_000);
        clock.adjust(at(start, 200), Some(vec![5_000_000, 5_000_001, 1]));
        assert_eq!(clock.now_us(at(start, 200)), 5_000_000);
        clock.adjust(at(start, 300), Some(vec![9_000_000; 3]));
        assert_eq!(clock.now_us(at(start, 300)), 5_110_000);
    }

    #[test]
    fn jumps_after_a_suspended_machine_and_not_at_a_glitch() {
        let start = start();
        let mut clock = ReplicatedClock::new(1_000_000, start);
        clock.adjust(start, Some(vec![1_000_000]));
        let hour_us = 3_600_000_000;
        for second in 1..=30 {
            let is_wrong = second <= 5 || second > 10;
            let wall_us = second * 1_000_000 + if is_wrong { hour_us } else { 0 };
            clock.adjust(at(start, second * 1000), Some(vec![wall_us]));
            let has_jumped = clock.now_us(at(start, second * 1000)) >= hour_us;
            assert_eq!(has_jumped, second > 20, "{second}");
        }
    }

    /// The server starts with a clock that is a year ahead, and corrects it after half a minute.
    #[test]
    fn wrong_clock_after_a_start_moves_nothing() {
        let start = start();
        let (begin_us, year_us) = (2 * BEGUN_US, 365 * micros(LARGE_JUMP));
        for (wrong_seconds, jumps) in [(30, false), (90, true)] {
            let mut clock = ReplicatedClock::new(begin_us, start);
            for second in 0..120 {
                let is_wrong = second < wrong_seconds;
                let wall_us = begin_us + second * 1_000_000 + if is_wrong { year_us } else { 0 };
                clock.adjust(at(start, second * 1000), Some(vec![wall_us]));
            }
            let has_jumped = clock.now_us(at(start, 120_000)) > begin_us + year_us;
            assert_eq!(has_jumped, jumps, "{wrong_seconds} s");
        }
    }

    #[test]
    fn slows_down_but_never_goes_back_when_ahead() {
        let start = start();
        let mut clock = ReplicatedClock::new(10_000_000, start);
        clock.adjust(at(start, 100), Some(vec![1, 2, 3]));
        assert_eq!(clock.now_us(at(start, 100)), 10_100_000);
        assert_eq!(clock.now_us(at(start, 200)), 10_190_000);
    }

    /// A timer is proposed once the clock shows its time, and its entry gets a time only afterwards.
    #[test]
    fn entry_is_never_earlier_than_a_time_that_the_clock_has_shown() {
        let start = start();
        let mut clock = ReplicatedClock::new(10_000_000, start);
        for (tick, wall_us) in (1..).zip([1, 10_150_000, 20_000_000, 1, 1]) {
            let now = at(start, 100 * tick);
            let shown_us = clock.now_us(now);
            clock.adjust(now, Some(vec![wall_us]));
            assert!(clock.time_for_entry(now, 1) >= shown_us, "{tick}");
        }
    }
}
