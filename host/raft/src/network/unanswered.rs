//! The appends of a stream that the follower has not answered yet.
//!
//! After each commit, openraft makes an *empty append*, which has only the new commit index. Empty appends
//! cause two problems, and this file solves both:
//!
//! - An empty append gets the same answer as the append before it, and openraft 0.10.0-alpha.37 counts the
//!   first answer for both. So it believes that the follower has confirmed the leader later than the follower
//!   did. A leader that was replaced in between would answer queries with old data.
//! - With a single client, empty appends double the number of messages.

use std::collections::VecDeque;
use std::time::Duration;

use futures::{Stream, StreamExt, stream};
use openraft::LogIdOptionExt as _;
use openraft::raft::{AppendEntriesRequest, StreamAppendResult};
use quorate_storage::log::LogStore;
use tokio::sync::watch;

use super::super::types::TypeConfig;

type Append = AppendEntriesRequest<TypeConfig>;

/// A new commit index waits this long for entries that it can travel with.
const COMMIT_DELAY: Duration = Duration::from_millis(5);

/// The index after the last entry of each unanswered append, oldest first. Clones share the list.
#[derive(Debug, Clone, Default)]
pub(super) struct UnansweredAppends(watch::Sender<VecDeque<u64>>);

impl UnansweredAppends {
    /// Passes on the appends of openraft, and records them.
    ///
    /// openraft makes an append only when it is asked for one. So this asks only if `log` has new entries,
    /// or if the stream has been idle for [`COMMIT_DELAY`].
    pub(super) fn record(
        self,
        appends: impl Stream<Item = Append> + Unpin,
        log: LogStore,
    ) -> impl Stream<Item = Append> {
        stream::unfold(
            (self, appends, log, None),
            |(unanswered, mut appends, log, sent_end)| async move {
                if let Some(sent_end) = sent_end {
                    tokio::select! {
                        biased;
                        () = log.wait_for_entry(sent_end) => {}
                        () = unanswered.wait_until_idle() => {}
                    }
                }
                let append = appends.next().await?;
                let end = append.prev_log_id.next_index() + append.entries.len() as u64;
                unanswered.0.send_modify(|ends| ends.push_back(end));
                Some((append, (unanswered, appends, log, Some(end))))
            },
        )
    }

    async fn wait_until_idle(&self) {
        // The sender cannot be gone: `self` owns it.
        let _ = self.0.subscribe().wait_for(VecDeque::is_empty).await;
        tokio::time::sleep(COMMIT_DELAY).await;
    }

    /// Removes the oldest append, which got `answer`. Returns the answer, unless openraft would also count it
    /// for an empty append. No progress is lost then, because the empty append gets the same answer.
    pub(super) fn answered(
        &self,
        answer: StreamAppendResult<TypeConfig>,
    ) -> Option<StreamAppendResult<TypeConfig>> {
        self.0.send_if_modified(|ends| ends.pop_front().is_some() && ends.is_empty());
        match (&answer, self.0.borrow().front()) {
            (Ok(matched), Some(next_end)) if matched.next_index() >= *next_end => None,
            _ => Some(answer),
        }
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

    fn matched(index: u64) -> StreamAppendResult<TypeConfig> {
        Ok(Some(to_log_id(entry(index).position)))
    }

    /// Returns an empty log, and two appends: entry 1, and then an empty one.
    fn log_and_appends() -> (LogStore, impl Stream<Item = Append>) {
        let node = ExpectedIdentity::Node { node: 1, new_incarnation: [1; 16] };
        let (driver, disk) = (Driver::simulation(1, 0), MemoryDisk::new());
        let log = LogStore::open(&driver, &disk, &node, Config::default(), None).unwrap();
        let after = |index, entries| Append {
            vote: Vote::new_committed(1, 1),
            prev_log_id: matched(index).unwrap(),
            leader_commit: None,
            entries,
        };
        (log, stream::iter([after(0, vec![to_raft_entry(entry(1)).unwrap()]), after(1, vec![])]))
    }

    #[tokio::test(start_paused = true)]
    async fn empty_append_waits_until_the_stream_is_idle() {
        let (unanswered, (log, appends)) = (UnansweredAppends::default(), log_and_appends());
        let mut appends = pin!(unanswered.clone().record(appends, log));
        appends.next().await.unwrap();
        assert!(timeout(100 * COMMIT_DELAY, appends.next()).await.is_err());
        assert_eq!(unanswered.answered(matched(1)), Some(matched(1)));
        assert!(appends.next().now_or_never().is_none());
        assert!(appends.next().await.unwrap().entries.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn answer_does_not_count_for_a_later_empty_append() {
        let (unanswered, (log, appends)) = (UnansweredAppends::default(), log_and_appends());
        let mut appends = pin!(unanswered.clone().record(appends, log.clone()));
        appends.next().await.unwrap();
        assert!(appends.next().now_or_never().is_none());
        // The log has a new entry a moment before openraft can send it.
        log.append(vec![entry(2)], drop).await.unwrap();
        appends.next().now_or_never().unwrap().unwrap();
        assert_eq!(unanswered.answered(matched(1)), None);
        assert_eq!(unanswered.answered(matched(1)), Some(matched(1)));
    }
}
