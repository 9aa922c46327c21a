//! Makes the leader send fewer and larger *appends* (Raft's `AppendEntries` requests), where no client waits for them.
//! Each append has a fixed cost for the follower, far above that of one more entry in it. There are three rules:
//!
//! - After each commit, openraft would send an append with only the new commit index. Instead, the leader waits briefly
//!   for new entries, and sends the index with them.
//! - A busy leader sends a new commit index only once per [`BATCH_TIME`]. Followers then apply several entries at once.
//! - A follower is *spare* if the other nodes form a majority before it answers. A busy leader sends it only one append
//!   per [`BATCH_TIME`]. If one of the faster followers fails, the commits stop. The leader notices that within twice
//!   [`QUIET_TIME`], and then sends to the spare follower at once.
//!
//! The cost: stale queries on a follower see data that is older by these delays. A follower whose clients wait for an
//! entry [turns all of this off](super::hurry).

use std::time::Duration;

use futures::{Stream, StreamExt, stream};
use openraft::LogIdOptionExt as _;
use openraft::raft::AppendEntriesRequest;
use quorate_runtime::drive::{Driver, Instant};
use quorate_storage::log::LogStore;
use tokio::sync::watch;

use super::hurry::HurriedPeers;
use crate::types::{LogId, NodeId, TypeConfig};

type Append = AppendEntriesRequest<TypeConfig>;

/// A leader is *busy* while its entries follow each other within this time.
const QUIET_TIME: Duration = Duration::from_millis(5);
/// A busy leader collects entries and commits for this long.
const BATCH_TIME: Duration = Duration::from_millis(25);

/// Decides when the leader's stream to one follower sends its next append. Clones share their state.
#[derive(Debug, Clone)]
pub(super) struct Pacing {
    follower: NodeId,
    log: LogStore,
    driver: Driver,
    hurried: HurriedPeers,
    answers: watch::Sender<Answers>,
}

/// The progress of the follower, according to its answers.
#[derive(Debug, Default)]
struct Answers {
    /// Number of appends that were sent, and not answered yet.
    missing: usize,
    /// The index after the last acknowledged entry.
    acknowledged_end: u64,
    is_spare: bool,
}

/// A summary of the appends that a stream has sent so far.
#[derive(Debug)]
struct Sent {
    /// The index after the last entry.
    end: u64,
    /// The time of the last append, if it had entries and reached the end of the leader's log. Otherwise `None`.
    caught_up_at: Option<Instant>,
    commit: Option<LogId>,
    /// The time at which `commit` was first sent.
    commit_at: Instant,
}

impl Pacing {
    pub(super) fn new(
        follower: NodeId,
        log: LogStore,
        driver: Driver,
        hurried: HurriedPeers,
    ) -> Self {
        Self { follower, log, driver, hurried, answers: watch::Sender::default() }
    }

    /// Passes on the appends of openraft, each when it is due. openraft makes an append only when `appends` is polled,
    /// with all entries that the follower lacks and the newest commit index. So a later poll gets a larger append.
    pub(super) fn pace(
        self,
        appends: impl Stream<Item = Append> + Unpin,
    ) -> impl Stream<Item = Append> {
        stream::unfold((self, appends, None), |(pacing, mut appends, sent)| async move {
            if let Some(sent) = &sent {
                tokio::select! {
                    biased;
                    () = pacing.hurried.wait_for(pacing.follower, &pacing.driver) => {}
                    () = pacing.wait_until_due(sent) => {}
                }
            }
            let Some(mut append) = appends.next().await else {
                // The end of the appends closes one direction of the connection. A proxy such as nginx then closes the
                // other one too, and the last answers would be lost in each attempt.
                pacing.wait_for_answers().await;
                return None;
            };
            if let Some(sent) = &sent {
                pacing.hold_back_commit(&mut append, sent);
            }
            let sent = pacing.record_append(&append, sent);
            Some((append, (pacing, appends, Some(sent))))
        })
    }

    /// Waits until the next append should be sent. That append has new entries, or only the newest commit index if no
    /// entry arrives in time.
    async fn wait_until_due(&self, sent: &Sent) {
        tokio::select! {
            biased;
            () = self.log.wait_for_entry(sent.end) => {}
            // No new entry has come, so send the commit index alone.
            () = self.wait_until_idle() => return,
        }
        let is_spare = self.answers.borrow().is_spare;
        // Send at once if the last append had no entries, or left the follower behind the leader's log.
        let Some(caught_up_at) = sent.caught_up_at else { return };
        let is_busy = self.driver.now() < caught_up_at + QUIET_TIME;
        if is_spare && is_busy {
            self.wait_while_others_commit(caught_up_at + BATCH_TIME).await;
        }
    }

    /// Waits until `deadline`, or until nothing was committed for [`QUIET_TIME`]. The majority may then need this
    /// follower.
    async fn wait_while_others_commit(&self, deadline: Instant) {
        while self.driver.now() < deadline {
            let committed = self.log.committed();
            self.driver.sleep(QUIET_TIME).await;
            if self.log.committed() == committed {
                return;
            }
        }
    }

    /// Waits until all appends are answered, and then for [`QUIET_TIME`].
    async fn wait_until_idle(&self) {
        self.wait_for_answers().await;
        self.driver.sleep(QUIET_TIME).await;
    }

    async fn wait_for_answers(&self) {
        // The sender cannot be gone: `self` owns it.
        let _ = self.answers.subscribe().wait_for(|answers| answers.missing == 0).await;
    }

    /// Replaces the commit index in `append` with the one that was sent last, if that index is less than [`BATCH_TIME`]
    /// old.
    ///
    /// openraft believes that the follower gets the new index, and will not send it again. So this is safe only if
    /// `append` has an uncommitted entry. The commit of that entry will cause another append, with a newer index.
    fn hold_back_commit(&self, append: &mut Append, sent: &Sent) {
        let now = self.driver.now();
        let last_entry = append.entries.last().map(|entry| entry.log_id);
        let is_followed_by_commit = last_entry > append.leader_commit;
        let is_recent = now < sent.commit_at + BATCH_TIME;
        if is_followed_by_commit && is_recent && !self.hurried.includes(self.follower, now) {
            append.leader_commit = sent.commit;
        }
    }

    fn record_append(&self, append: &Append, earlier: Option<Sent>) -> Sent {
        self.answers.send_modify(|answers| answers.missing += 1);
        let now = self.driver.now();
        let end = append.prev_log_id.next_index() + append.entries.len() as u64;
        let has_caught_up = !append.entries.is_empty() && end >= self.log.bounds().end;
        let same_commit = earlier.filter(|earlier| earlier.commit == append.leader_commit);
        Sent {
            end,
            caught_up_at: if has_caught_up { Some(now) } else { None },
            commit: append.leader_commit,
            commit_at: same_commit.map_or(now, |earlier| earlier.commit_at),
        }
    }

    /// Records the answer to an append. The follower has the leader's entries before `acknowledged_end`.
    pub(super) fn record_answer(&self, acknowledged_end: u64) {
        let committed_end = self.log.committed().map_or(0, |position| position.index + 1);
        self.answers.send_if_modified(|answers| {
            if acknowledged_end > answers.acknowledged_end {
                answers.acknowledged_end = acknowledged_end;
                // If these entries are already committed, the other nodes have formed a majority without this answer.
                answers.is_spare = committed_end >= acknowledged_end;
            }
            answers.missing = answers.missing.saturating_sub(1);
            // Only `wait_for_answers` needs to be woken.
            answers.missing == 0
        });
    }
}

#[cfg(test)]
mod pacing_test;
