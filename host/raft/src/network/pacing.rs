//! Lets a new commit index travel with the next entries.
//!
//! After each commit, openraft makes an *empty append*, which has only the new commit index. With a single
//! client, empty appends would double the number of messages.
//!
//! The cost: followers learn of a commit a little later, so their stale queries see data that is that much older.

use std::time::Duration;

use futures::{Stream, StreamExt, stream};
use openraft::LogIdOptionExt as _;
use openraft::raft::AppendEntriesRequest;
use quorate_storage::log::LogStore;
use tokio::sync::watch;

use super::super::types::TypeConfig;

type Append = AppendEntriesRequest<TypeConfig>;

/// A new commit index waits this long for entries that it can travel with.
const COMMIT_DELAY: Duration = Duration::from_millis(5);

/// Decides when the leader's stream to one follower sends its next append. Clones share their state.
#[derive(Debug, Clone, Default)]
pub(super) struct Pacing {
    /// Number of appends that were sent, and not answered yet.
    unanswered: watch::Sender<usize>,
}

impl Pacing {
    /// Passes on the appends of openraft, and counts them.
    ///
    /// openraft makes an append only when `appends` is polled. So this delays the next poll until `log` has a new
    /// entry, and one append then carries both that entry and the commit index. If no entry comes, it polls once the
    /// stream has been idle for [`COMMIT_DELAY`], and gets the empty append.
    pub(super) fn pace(
        self,
        appends: impl Stream<Item = Append> + Unpin,
        log: LogStore,
    ) -> impl Stream<Item = Append> {
        // `sent_end` is the index after the last entry that was sent, or `None` before the first append.
        stream::unfold(
            (self, appends, log, None),
            |(pacing, mut appends, log, sent_end)| async move {
                if let Some(sent_end) = sent_end {
                    tokio::select! {
                        biased;
                        () = log.wait_for_entry(sent_end) => {}
                        () = pacing.wait_until_idle() => {}
                    }
                }
                let append = appends.next().await?;
                let end = append.prev_log_id.next_index() + append.entries.len() as u64;
                pacing.unanswered.send_modify(|count| *count += 1);
                Some((append, (pacing, appends, log, Some(end))))
            },
        )
    }

    /// Waits until all appends are answered, and then for [`COMMIT_DELAY`].
    async fn wait_until_idle(&self) {
        // The sender cannot be gone: `self` owns it.
        let _ = self.unanswered.subscribe().wait_for(|count| *count == 0).await;
        tokio::time::sleep(COMMIT_DELAY).await;
    }

    /// Records the answer to an append.
    pub(super) fn answered(&self) {
        // Wake `wait_until_idle` only when the count reaches 0.
        self.unanswered.send_if_modified(|count| {
            *count = count.saturating_sub(1);
            *count == 0
        });
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::FutureExt;
    use quorate_runtime::drive::Driver;
    use quorate_storage::LogPosition;
    use quorate_storage::log::{Config, EntryKind, ExpectedIdentity, LogEntry};
    use quorate_storage::memory_disk::MemoryDisk;
    use tokio::time::timeout;

    use super::*;
    use crate::encoding::{to_log_id, to_raft_entry};
    use crate::types::Vote;

    fn entry(index: u64) -> LogEntry {
        let position = LogPosition { term: 1, index };
        LogEntry { position, kind: EntryKind::Normal, content: "command".into() }
    }

    /// Returns an empty log, and two appends: entry 1, and then an empty one.
    fn log_and_appends() -> (LogStore, impl Stream<Item = Append>) {
        let node = ExpectedIdentity::Node { node: 1, new_incarnation: [1; 16] };
        let driver = Driver::simulation(1, 0);
        let disk = MemoryDisk::new();
        let log = LogStore::open(&driver, &disk, &node, Config::default(), None).unwrap();
        // An append that follows entry `index`, from node 1 as the leader of term 1.
        let after = |index, entries| Append {
            vote: Vote::new_committed(1, 1),
            prev_log_id: Some(to_log_id(entry(index).position)),
            leader_commit: None,
            entries,
        };
        (log, stream::iter([after(0, vec![to_raft_entry(entry(1)).unwrap()]), after(1, vec![])]))
    }

    #[tokio::test(start_paused = true)]
    async fn empty_append_waits_until_the_stream_is_idle() {
        let pacing = Pacing::default();
        let (log, appends) = log_and_appends();
        let mut appends = pin!(pacing.clone().pace(appends, log));
        appends.next().await.unwrap();
        assert!(timeout(100 * COMMIT_DELAY, appends.next()).await.is_err());
        pacing.answered();
        assert!(appends.next().now_or_never().is_none());
        assert!(appends.next().await.unwrap().entries.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn new_entry_waits_for_no_answer() {
        let (log, appends) = log_and_appends();
        let mut appends = pin!(Pacing::default().pace(appends, log.clone()));
        appends.next().await.unwrap();
        assert!(appends.next().now_or_never().is_none());
        log.append(vec![entry(2)], drop).await.unwrap();
        assert!(appends.next().now_or_never().is_some());
    }
}
