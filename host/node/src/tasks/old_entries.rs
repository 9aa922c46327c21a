//! Finds the log entries that are old enough to be purged, so that a quiet cluster does not keep deleted data forever.
//!
//! Once an hour, a *pass* reads on from where the last one has stopped, up to the first entry that is too young. A
//! backup recognises the log by its newest entry, so an old entry stays until another one has followed it for an hour.
//! If none follows, the leader appends an empty one.

use std::time::Duration;

use quorate_core::entry::Entry;
use quorate_storage::log::{EntryKind, LogEntry};

use crate::context::NodeContext;

/// Entries are kept for this long, unless the log is too large.
const AGE_MAX: Duration = Duration::from_secs(7 * 24 * 3600);
const PASS_INTERVAL: Duration = Duration::from_secs(3600);
/// Without a majority, an append never ends, and the node's other maintenance must go on.
const APPEND_TIME_MAX: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct OldEntries {
    /// Index of the first entry that no pass has judged.
    next: u64,
    newest: Option<OldEntry>,
    last_to_purge: Option<u64>,
    /// The wall clock at the end of the last pass. `None` while a pass runs.
    ended_us: Option<u64>,
}

#[derive(Debug, Clone, Copy)]
struct OldEntry {
    time_us: u64,
    has_operations: bool,
}

impl OldEntries {
    /// Returns the last entry that may be purged for its age.
    pub(super) fn last_to_purge(&self) -> Option<u64> {
        self.last_to_purge
    }

    /// Continues the pass with a few entries, if one is due. `flushed` is the last entry that may be purged at all.
    pub(super) async fn search(&mut self, node: &NodeContext, flushed: u64) {
        let now_us = node.driver.wall_us();
        let since = |ended_us| Duration::from_micros(now_us.abs_diff(ended_us));
        if self.ended_us.is_some_and(|ended_us| since(ended_us) < PASS_INTERVAL) {
            return;
        }
        self.next = self.next.max(node.log.bounds().first);
        let is_over = if self.next <= flushed {
            // An error of the log stops the node by itself.
            let entries = node.log.read_piece(self.next..flushed + 1).await.unwrap_or_default();
            entries.is_empty() || !entries.iter().all(|entry| self.accept(entry, now_us))
        } else if let Some(newest) = self.newest.filter(|newest| newest.has_operations) {
            // This fails on a follower. The entry has the time of its predecessor, so it sets no clock.
            let appended = node.consensus.propose_operations(newest.time_us, Vec::new());
            let _ = tokio::time::timeout(APPEND_TIME_MAX, appended).await;
            true
        } else {
            true
        };
        self.ended_us = if is_over { Some(now_us) } else { None };
    }

    /// Steps over an entry, and returns true, unless it is too young.
    fn accept(&mut self, entry: &LogEntry, now_us: u64) -> bool {
        let index = entry.position.index;
        // Raft's own entries have no time, and neither have those that a node proposes for itself.
        if entry.kind == EntryKind::Normal
            && let Ok(Entry { time_us, operations, .. }) = Entry::decode(&entry.content)
            && time_us > 0
        {
            let age = Duration::from_micros(now_us.saturating_sub(time_us));
            if self.newest.is_some() && age >= PASS_INTERVAL {
                self.last_to_purge = Some(index - 1);
            }
            if age < AGE_MAX {
                return false;
            }
            self.newest = Some(OldEntry { time_us, has_operations: !operations.is_empty() });
        }
        self.next = index + 1;
        true
    }
}
