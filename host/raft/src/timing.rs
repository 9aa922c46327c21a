//! The timeouts of Raft.

use std::time::Duration;

/// The configured timeouts of Raft. openraft needs them in another form: it waits for a lease and
/// then for a random time, where operators configure the sum.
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
    /// candidates for this long, unless leadership was transferred. Half of the longest election
    /// timeout, so that the random wait can be as long.
    pub fn lease(&self) -> Duration {
        self.election_max / 2
    }

    /// Returns the time for which a leader waits for the answer to a heartbeat. It sends one after the other, so two
    /// round trips must fit into a lease.
    pub(crate) fn round_trip_max(&self) -> Duration {
        self.heartbeat.max(self.lease() / 2)
    }

    /// Returns the shortest and the longest random wait after the lease.
    ///
    /// openraft also uses the longest wait as the lease, and the shortest as the time limit of a
    /// vote request. A voter syncs its vote to disk twice before it answers, so the shortest wait
    /// is at least three quarters of the lease. openraft requires it to be longer than a heartbeat
    /// interval.
    pub(crate) fn random_wait(&self) -> (Duration, Duration) {
        const STEP: Duration = Duration::from_millis(1);
        let shortest = self
            .election_min
            .saturating_sub(self.lease())
            .max(self.lease() * 3 / 4)
            .max(self.heartbeat + STEP);
        (shortest, self.lease().max(shortest + STEP))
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
