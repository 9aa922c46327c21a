//! Purges entries when the log exceeds the setting `raft.log-keep`, or when they are old (`old_entries.rs`). The
//! maintenance task calls this twice a second.
//!
//! A leader keeps the entries that a slow follower needs, but only up to a limit. Beyond it, the leader *refuses* the
//! follower: it stops sending old entries, because openraft purges no entries that it is still sending. After the
//! purge, the follower gets a snapshot.

use std::sync::atomic::Ordering;

use quorate_core::state::Fault;
use quorate_raft::RaftRole;
use quorate_raft::network::peer_client::KeptLog;

use super::old_entries::OldEntries;
use crate::context::NodeContext;

/// A follower can keep the log from being purged, up to this many times `log-keep`.
const FOLLOWER_LOG_FACTOR: u64 = 4;
/// Assumed size of an entry until the node has written one.
const DEFAULT_ENTRY_BYTES: u64 = 512;
/// No follower needs entries before this index, so a log that is said to begin here refuses none.
const REFUSE_NONE: u64 = 0;

/// Purges the log, if it is too long or too old. `kept_log` tells the network which followers to refuse.
pub(super) async fn purge_log(
    node: &NodeContext,
    kept_log: &KeptLog,
    old_entries: &mut OldEntries,
) {
    let status = node.consensus.status();
    // Only flushed entries may be purged, so nothing is purged before the first flush. `set_purge_floor` tells the log
    // the last entry that it may purge.
    let Some(flushed) = node.state.durable_applied().map(|flushed| flushed.index) else {
        return;
    };
    if let Err(error) = node.log.set_purge_floor(flushed).await {
        return node.failure.set(Fault::new(error.to_string()));
    }
    old_entries.search(node, flushed).await;
    let bounds = node.log.bounds();
    let stats = node.log.stats();
    let entries_written = stats.entries.load(Ordering::Relaxed);
    let bytes_written = stats.bytes.load(Ordering::Relaxed);
    let matched = status.replicated.values().map(|matched| matched.unwrap_or(0));
    let facts = LogFacts {
        first: bounds.first,
        end: bounds.end,
        entry_bytes: bytes_written.checked_div(entries_written).unwrap_or(DEFAULT_ENTRY_BYTES),
        bytes_max: node.settings.log_keep_bytes.min(node.reserve.log_bytes_max()),
        entries_min: node.settings.tuning.log_entries_kept_min,
        flushed,
        skipped: node.skips.newest(flushed),
        old: old_entries.last_to_purge(),
        slowest_follower: matched.min().filter(|_| status.role == RaftRole::Leader),
        sent_snapshot: node.state.held_snapshot().map(|snapshot| snapshot.index),
        has_committed: status.has_committed,
    };
    if let Some(purge) = facts.purge() {
        kept_log.begins_at(purge.refuse_before);
        ask_consensus_to_purge(node, bounds.first, purge.up_to).await;
    } else {
        // End any earlier refusal. A refused follower gets a snapshot only once its entries are purged, so it would be
        // stuck.
        kept_log.begins_at(REFUSE_NONE);
    }
}

/// Purges the entries from `first` to `up_to`, as far as the newest snapshot contains them, because openraft purges no
/// others. If that snapshot is too old, requests another one, so that a later round can purge the rest.
async fn ask_consensus_to_purge(node: &NodeContext, first: u64, up_to: u64) {
    let snapshot = node.consensus.snapshot_index();
    // An error of either request means that consensus has stopped.
    if let Some(index) = snapshot.filter(|index| *index >= first) {
        let purged = node.consensus.purge_log(up_to.min(index)).await;
        if purged.is_err() {
            return;
        }
    }
    if snapshot.is_none_or(|index| index < up_to) {
        let _ = node.consensus.build_snapshot().await;
    }
}

/// Everything that decides how far the log is purged.
#[derive(Debug, Clone, Copy)]
struct LogFacts {
    /// Index of the first entry.
    first: u64,
    /// Index after the last entry.
    end: u64,
    /// Average size of an entry.
    entry_bytes: u64,
    /// `log-keep`, or less if the disk is low on space.
    bytes_max: u64,
    /// A purge for size leaves at least this many entries.
    entries_min: u64,
    /// Last entry whose effects are in `state.redb`.
    flushed: u64,
    /// Newest flushed entry with an operation that has made the nodes panic, and that they now skip at the request of
    /// an operator (`quorate repair skip`).
    skipped: Option<u64>,
    /// Last flushed entry that is too old to be kept.
    old: Option<u64>,
    /// Last entry that all followers have. `None` unless this node leads.
    slowest_follower: Option<u64>,
    /// Index of a snapshot that is being sent. Its receiver needs the entries after it.
    sent_snapshot: Option<u64>,
    /// False while a new leader does not know what is committed.
    has_committed: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Purge {
    /// The last entry to purge.
    up_to: u64,
    /// Followers that need entries before this index are refused, so that they do not delay the purge.
    refuse_before: u64,
}

impl LogFacts {
    /// Decides how far to purge. Returns `None` if nothing should be purged.
    fn purge(&self) -> Option<Purge> {
        // Purge a skipped entry at once. Followers then get a snapshot, and do not have to skip the operation, too.
        let skipped = self.skipped.filter(|index| *index >= self.first);
        let old = self.old.filter(|index| *index >= self.first);
        let mut up_to = skipped.or(old).or_else(|| self.last_to_purge_for_size())?;
        if let Some(snapshot) = self.sent_snapshot {
            up_to = up_to.min(snapshot);
        }
        if up_to < self.first {
            return None;
        }
        // A new leader cannot purge before its first commit, for which it needs its followers. So it refuses none.
        let refuses_followers =
            self.has_committed && (old == Some(up_to) || !self.waits_for_followers());
        let refuse_before = if refuses_followers { up_to + 1 } else { REFUSE_NONE };
        Some(Purge { up_to, refuse_before })
    }

    /// Cuts a log that exceeds `log-keep` to half of that size, but entries that are not flushed stay. Returns `None`
    /// if the log is short enough.
    fn last_to_purge_for_size(&self) -> Option<u64> {
        let is_too_long = self.bytes() > self.bytes_max && self.entries() > self.entries_min;
        if !is_too_long {
            return None;
        }
        let entries_in_half = self.bytes_max / 2 / self.entry_bytes.max(1);
        let entries_kept = self.entries_min.max(entries_in_half);
        let up_to = self.flushed.min(self.end.saturating_sub(entries_kept));
        match self.slowest_follower {
            Some(slowest) if self.waits_for_followers() => Some(up_to.min(slowest)),
            _ => Some(up_to),
        }
    }

    /// A leader keeps the entries that a follower needs, until the log exceeds [`FOLLOWER_LOG_FACTOR`] times
    /// `log-keep`.
    fn waits_for_followers(&self) -> bool {
        self.bytes() <= self.bytes_max.saturating_mul(FOLLOWER_LOG_FACTOR)
    }

    fn entries(&self) -> u64 {
        self.end - self.first
    }

    fn bytes(&self) -> u64 {
        self.entries().saturating_mul(self.entry_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A leader whose log has ten times `log-keep`, with a follower that has nothing.
    const LONG: LogFacts = LogFacts {
        first: 700,
        end: 900,
        entry_bytes: 100,
        bytes_max: 2000,
        entries_min: 0,
        flushed: 810,
        skipped: None,
        old: None,
        slowest_follower: Some(0),
        sent_snapshot: None,
        has_committed: true,
    };

    #[test]
    fn very_long_log_does_not_wait_for_a_follower() {
        // The size alone would allow a purge up to 890, but only the entries up to 810 are flushed.
        assert_eq!(LONG.purge(), Some(Purge { up_to: 810, refuse_before: 811 }));
    }

    #[test]
    fn old_entries_leave_a_short_log_although_a_follower_lacks_them() {
        let short = LogFacts { bytes_max: u64::MAX, entries_min: 1024, ..LONG };
        assert_eq!(short.purge(), None);
        let purge = LogFacts { old: Some(750), ..short }.purge();
        assert_eq!(purge, Some(Purge { up_to: 750, refuse_before: 751 }));
    }

    #[test]
    fn follower_is_not_refused_once_a_partial_purge_has_made_the_log_short_enough() {
        // The log has 3.5 times `log-keep`, so it is kept for the follower.
        assert_eq!(LogFacts { first: 800, end: 870, ..LONG }.purge(), None);
    }

    #[test]
    fn follower_is_not_refused_while_a_snapshot_keeps_the_log() {
        // The receiver of this snapshot needs all entries from 700 on, which is the whole log.
        assert_eq!(LogFacts { sent_snapshot: Some(699), ..LONG }.purge(), None);
    }

    #[test]
    fn new_leader_refuses_no_follower() {
        let purge = LogFacts { has_committed: false, ..LONG }.purge();
        assert_eq!(purge.map(|purge| purge.refuse_before), Some(0));
    }
}
