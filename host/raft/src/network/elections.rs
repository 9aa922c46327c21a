//! Gives an election the time that the disks need.
//!
//! The candidate writes its vote, then the voters write theirs, and then the winner writes that it has won. openraft
//! starts the next election after a fixed time, so with slow disks each election would interrupt the one before.
//!
//! So a node that has voted *sits out* the next election for twice the time that its disk has needed: it neither asks
//! for a pre-vote nor grants one. The slowest node that an election needs is thereby waited for, because each majority
//! has a node that is at least as slow. Quick disks sit out less than the election timeout, however many elections have
//! failed.

use std::time::Duration;

use quorate_runtime::drive::Instant;
use quorate_storage::log::{LogStore, WriteTimes};

/// A longer write counts in full only if the write before was as slow. A disk that has hung once may be quick again.
const SINGLE_WRITE_MAX: Duration = Duration::from_secs(15);

#[derive(Debug, thiserror::Error)]
#[error("this node gives the running election more time, because its disk is slow")]
pub(super) struct SitsOut;

/// Returns true while this node must neither start nor support another election.
pub(super) fn sits_out(log: &LogStore, now: Instant) -> bool {
    // A vote is committed once the node has heard of the winner.
    let is_undecided = log.vote().is_some_and(|vote| !vote.is_committed);
    is_undecided && log.write_times().is_some_and(|writes| now < sits_out_until(writes))
}

fn sits_out_until(writes: WriteTimes) -> Instant {
    let steady = writes.last.min(writes.previous.max(SINGLE_WRITE_MAX));
    writes.ended_at + 2 * steady
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[allow(clippy::disallowed_methods, reason = "any instant will do")]
    fn time_follows_the_disk_but_not_a_single_hang() {
        let ended_at = Instant::now();
        // In milliseconds: the write before the last, the last write, and the time that the node sits out.
        let cases = [
            (2, 3, 6),
            (2, 5_000, 10_000),
            (2, 600_000, 30_000),
            (600_000, 3, 6),
            (60_000, 60_000, 120_000),
        ];
        for (previous, last, expected) in cases {
            let previous = Duration::from_millis(previous);
            let last = Duration::from_millis(last);
            let until = sits_out_until(WriteTimes { previous, last, ended_at });
            assert_eq!(until - ended_at, Duration::from_millis(expected), "{previous:?}, {last:?}");
        }
    }
}
