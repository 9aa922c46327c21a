//! The current replicated time, as far as this node knows it.
//!
//! The time in the state stands still between two entries, and the node's wall clock may be wrong. So the leader's
//! gateway publishes its clock here, and a follower that needs the time [asks](crate::rpc::Kind::TimedRead) the leader.

use parking_lot::Mutex;
use quorate_runtime::drive::{Driver, Instant};

#[derive(Debug, Default)]
pub struct ClusterTime(Mutex<Option<Reading>>);

#[derive(Debug, Clone, Copy)]
struct Reading {
    /// In microseconds since the Unix epoch.
    time_us: u64,
    at: Instant,
}

impl ClusterTime {
    /// Records that the leader's clock has shown at least `time_us` at the instant `at`.
    pub fn set(&self, time_us: u64, at: Instant) {
        *self.0.lock() = Some(Reading { time_us, at });
    }

    /// Records the answer to a question that was asked at `asked_at`. If a different answer has arrived meanwhile, keeps
    /// the later time, because the answers may have overtaken each other.
    pub fn learn(&self, time_us: u64, asked_at: Instant, driver: &Driver) {
        let is_overtaken = self.read_at().is_some_and(|at| at >= asked_at);
        if !is_overtaken || time_us > self.now_us(driver) {
            self.set(time_us, driver.now());
        }
    }

    /// Returns the instant of the last reading of the leader's clock.
    pub fn read_at(&self) -> Option<Instant> {
        self.0.lock().map(|reading| reading.at)
    }

    /// Returns the time in microseconds since the Unix epoch. Until a leader has told it, this is the wall clock.
    pub fn now_us(&self, driver: &Driver) -> u64 {
        self.known_us(driver).unwrap_or_else(|| driver.wall_us())
    }

    /// Like [`Self::now_us`], but returns `None` until a leader has told the time.
    pub fn known_us(&self, driver: &Driver) -> Option<u64> {
        let Reading { time_us, at } = (*self.0.lock())?;
        Some(time_us + driver.now().saturating_duration_since(at).as_micros() as u64)
    }
}
