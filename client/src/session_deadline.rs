//! The time until which a session cannot expire.
//!
//! A leader restarts the timeout when it grants the session or answers a keep-alive. The answer may take long to
//! arrive, so the client counts from sending its message. A deposed leader's answer is as good: it answers only within
//! its lease, and the next leader restarts the timeout and adds that lease.

use std::time::{Duration, SystemTime};

use tokio::{sync::watch, time::Instant};

/// Timers stand still while the machine is suspended. So a waiting program reads the clocks at this interval.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// A smaller difference between two clocks comes from reading one after the other.
const SUSPENSION_MIN: Duration = Duration::from_millis(50);

/// The time after which the cluster may let a session expire. From
/// [`Client::session_deadline`](crate::Client::session_deadline).
///
/// The deadline lies nine tenths of the session timeout after the client sent the last keep-alive that the cluster has
/// confirmed. The last tenth is for stopping your work, and for clocks that run at different speeds. The time in which
/// the process is stopped or the machine is suspended counts too.
///
/// The deadline counts as passed before the first connection, and once the session has ended or the client was dropped.
/// If the client reconnects and finds the session alive, the deadline moves into the future again.
///
/// The deadline is only about expiry. An operator, the module or a split can end a session at any time, and a process
/// can be paused right after a check. So a shared resource should also check a fencing number.
#[derive(Debug, Clone)]
pub struct SessionDeadline {
    pub(crate) confirmation: watch::Receiver<Option<Confirmation>>,
}

impl SessionDeadline {
    /// Waits until the deadline has passed. Never returns while the cluster confirms the session in time. Cancel-safe.
    pub async fn passed(mut self) {
        while !self.has_passed() {
            let pause = self.remaining().min(CHECK_INTERVAL);
            let _ = tokio::time::timeout(pause, self.confirmation.changed()).await;
        }
    }

    /// Returns true if the session may have ended.
    #[must_use]
    pub fn has_passed(&self) -> bool {
        self.remaining().is_zero()
    }

    /// Returns the time until the deadline, or zero if it has passed.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        let is_client_running = self.confirmation.has_changed().is_ok();
        match *self.confirmation.borrow() {
            Some(confirmation) if is_client_running => {
                confirmation.remaining(ClockReading::new(Instant::now()))
            }
            _ => Duration::ZERO,
        }
    }
}

/// The cluster's promise not to let the session expire within `timeout` after `asked`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Confirmation {
    pub(crate) asked: ClockReading,
    pub(crate) timeout: Duration,
}

impl Confirmation {
    fn remaining(self, now: ClockReading) -> Duration {
        (self.timeout * 9 / 10).saturating_sub(now.since(self.asked))
    }
}

/// A moment on three clocks. Tests can pause the runtime's clock, so the other two measure a suspension.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ClockReading {
    runtime: Instant,
    monotonic: std::time::Instant,
    wall: SystemTime,
}

impl ClockReading {
    pub(crate) fn new(now: Instant) -> Self {
        Self { runtime: now, monotonic: std::time::Instant::now(), wall: SystemTime::now() }
    }

    /// Only the wall clock runs while the machine is suspended. A jump forward looks the same, and errs on the safe side.
    fn since(self, earlier: Self) -> Duration {
        let awake = self.runtime - earlier.runtime;
        let wall = self.wall.duration_since(earlier.wall).unwrap_or_default();
        let suspended = wall.saturating_sub(self.monotonic - earlier.monotonic);
        if suspended < SUSPENSION_MIN { awake } else { awake.saturating_add(suspended) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wall_clock_only_brings_the_deadline_closer() {
        let seconds = Duration::from_secs;
        let asked = ClockReading::new(Instant::now());
        let confirmation = Confirmation { asked, timeout: seconds(10) };
        let after_a_second = |wall| {
            let runtime = asked.runtime + seconds(1);
            let monotonic = asked.monotonic + seconds(1);
            confirmation.remaining(ClockReading { runtime, monotonic, wall })
        };
        assert_eq!(after_a_second(asked.wall + seconds(1)), seconds(8));
        assert_eq!(after_a_second(asked.wall + seconds(6)), seconds(3));
        assert_eq!(after_a_second(asked.wall + seconds(3600)), seconds(0));
        assert_eq!(after_a_second(asked.wall - seconds(3600)), seconds(8));
    }
}
