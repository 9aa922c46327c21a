//! The timeouts of Raft.

use std::time::Duration;

/// The configured timeouts of Raft. openraft needs them in a different form: before an election, it waits
/// for a [lease](Timing::lease) and then for a random time. Operators configure the election timeout, and
/// this type divides it into these two parts.
#[derive(Debug, Clone, Copy)]
pub struct Timing {
    /// Interval of heartbeats.
    pub heartbeat: Duration,
    /// Shortest election timeout.
    pub election_min: Duration,
    /// Longest election timeout.
    pub election_max: Duration,
}

impl Timing {
    /// Returns the lease of a leader: after a message from the leader, a voter rejects other
    /// candidates for this long, unless leadership was transferred. The lease is half of the longest
    /// election timeout, which leaves the other half for the random wait.
    pub fn lease(&self) -> Duration {
        self.election_max / 2
    }

    /// Returns the time after which a member counts as silent. It covers more than two heartbeats, and is at least a
    /// second, so that a busy machine does not look silent.
    pub fn silence_max(&self) -> Duration {
        self.election_min.max(Duration::from_secs(1))
    }

    /// Returns the time for which a leader waits for the answer to a heartbeat. If a heartbeat is lost, the leader
    /// sends the next one only after this wait. That one must still arrive within the lease, so the wait is half a
    /// lease, but at least one heartbeat interval.
    pub(crate) fn round_trip_max(&self) -> Duration {
        self.heartbeat.max(self.lease() / 2)
    }

    /// Returns the shortest and the longest random wait after the lease.
    ///
    /// openraft has no setting for the lease, and uses the longest wait as the lease. So the longest wait is
    /// [`Timing::lease`], unless it must be raised to exceed the shortest wait.
    ///
    /// The shortest wait is `election_min` minus the lease, but it has two lower limits:
    ///
    /// - Three quarters of the lease. openraft also starts the next election after this wait, and a voter needs
    ///   time to sync its vote to disk twice. `network/elections.rs` adds time for a slow disk.
    /// - More than a heartbeat interval, because openraft requires that.
    ///
    /// For example, an election timeout of 1 to 2 s gives a lease of 1 s, and a wait of 0.75 to 1 s. The first
    /// limit has raised the shortest wait from 0, so the effective timeout is 1.75 to 2 s.
    pub(crate) fn random_wait(&self) -> (Duration, Duration) {
        const MARGIN: Duration = Duration::from_millis(1);
        let shortest = self
            .election_min
            .saturating_sub(self.lease())
            .max(self.lease() * 3 / 4)
            .max(self.heartbeat + MARGIN);
        (shortest, self.lease().max(shortest + MARGIN))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn timing(heartbeat: u64, election: [u64; 2]) -> Timing {
        let [election_min, election_max] = election.map(Duration::from_millis);
        Timing { heartbeat: Duration::from_millis(heartbeat), election_min, election_max }
    }

    #[test]
    fn election_timeout_is_the_lease_and_a_random_wait() {
        // In milliseconds: the heartbeat, the configured election timeout, and the effective one.
        let cases = [
            (200, [1000, 2000], [1750, 2000]),
            (200, [1900, 2000], [1900, 2000]),
            (50, [1000, 1600], [1400, 1600]),
            (800, [1700, 2000], [1801, 2000]),
            (10, [21, 22], [22, 23]),
        ];
        for (heartbeat, election, expected) in cases {
            let timing = timing(heartbeat, election);
            let (shortest, longest) = timing.random_wait();
            assert!(timing.heartbeat < shortest && shortest < longest);
            let sum = [timing.lease() + shortest, timing.lease() + longest];
            assert_eq!(sum, expected.map(Duration::from_millis), "{timing:?}");
        }
    }
}
