//! Tests when a leader sends an *append* (Raft's `AppendEntries`) to a follower. The clock is paused.
//!
//! While entries follow each other within `QUIET_TIME`, the leader delays two things for about `BATCH_TIME`: a new
//! commit index, and the entries for a *spare* follower, which the majority does not need.
//!
//! A follower counts as spare if its last entries were committed before it acknowledged them. So a test makes it spare
//! by calling `commit_all` before `follower_answers`. An *empty* append has no entries, and only a commit index.

use futures::FutureExt;
use futures::channel::mpsc;
use futures::stream::BoxStream;
use quorate_storage::LogPosition;
use quorate_storage::log::{Config, EntryKind, ExpectedIdentity, LogEntry};
use quorate_storage::memory_disk::MemoryDisk;
use tokio::time::{sleep, timeout};

use super::*;
use crate::encoding::{to_log_id, to_raft_entry};
use crate::network::hurry::HURRY_TIME;
use crate::types::Vote;

const FOLLOWER: NodeId = 2;

fn position(index: u64) -> LogPosition {
    LogPosition { term: 1, index }
}

fn entry(index: u64) -> LogEntry {
    LogEntry { position: position(index), kind: EntryKind::Normal, content: "command".into() }
}

/// A leader's stream to one follower. The test plays the parts of openraft and of the follower.
struct Leader {
    pacing: Pacing,
    /// The input of `pacing`: the appends that openraft would make.
    made: mpsc::UnboundedSender<Append>,
    /// The output of `pacing`: the appends that go to the follower.
    sent: BoxStream<'static, Append>,
    last_index: u64,
}

impl Leader {
    /// Returns a leader that has sent entry 1.
    async fn new() -> Self {
        let node = ExpectedIdentity::Node { node: 1, new_incarnation: [1; 16] };
        let driver = Driver::simulation(1, 0);
        let log = LogStore::open(&driver, &MemoryDisk::new(), &node, Config::default(), None);
        let log = log.unwrap();
        log.append(vec![entry(0)], drop).await.unwrap();
        let pacing = Pacing::new(FOLLOWER, log, driver, HurriedPeers::default());
        let (made, appends) = mpsc::unbounded();
        let sent = pacing.clone().pace(appends).boxed();
        let mut leader = Self { pacing, made, sent, last_index: 0 };
        leader.propose().await;
        leader.sent_at_once().unwrap();
        leader
    }

    /// Adds an entry to the log, and makes an append with it.
    async fn propose(&mut self) {
        let next = entry(self.last_index + 1);
        self.pacing.log.append(vec![next.clone()], drop).await.unwrap();
        self.make_append(&[next]);
        self.last_index += 1;
    }

    fn make_append(&self, entries: &[LogEntry]) {
        let append = Append {
            vote: Vote::new_committed(1, 1),
            prev_log_id: Some(to_log_id(position(self.last_index))),
            leader_commit: self.pacing.log.committed().map(to_log_id),
            entries: entries.iter().map(|entry| to_raft_entry(entry.clone()).unwrap()).collect(),
        };
        self.made.unbounded_send(append).unwrap();
    }

    fn commit_all(&self) {
        self.pacing.log.save_committed(position(self.last_index)).unwrap();
    }

    fn follower_answers(&self) {
        // The argument is the index after the last entry that the follower has.
        self.pacing.record_answer(self.last_index + 1);
    }

    fn follower_asks_to_hurry(&self) {
        self.pacing.hurried.record_request(FOLLOWER, self.pacing.driver.now());
    }

    fn sent_at_once(&mut self) -> Option<Append> {
        self.sent.next().now_or_never().flatten()
    }

    /// Commits the last entry with the follower's help, proposes the next one, and returns the commit index in its append.
    async fn commit_in_next_append(&mut self) -> Option<u64> {
        self.follower_answers();
        self.commit_all();
        self.propose().await;
        self.sent_at_once().unwrap().leader_commit.map(|id| id.index)
    }
}

#[tokio::test(start_paused = true)]
async fn empty_append_waits_until_the_stream_is_idle() {
    let mut leader = Leader::new().await;
    leader.make_append(&[]);
    assert!(timeout(100 * QUIET_TIME, leader.sent.next()).await.is_err());
    leader.follower_answers();
    assert!(leader.sent_at_once().is_none());
    assert!(leader.sent.next().await.unwrap().entries.is_empty());
}

#[tokio::test(start_paused = true)]
async fn new_entry_waits_for_no_answer() {
    let mut leader = Leader::new().await;
    leader.propose().await;
    assert!(leader.sent_at_once().is_some());
}

#[tokio::test(start_paused = true)]
async fn spare_follower_waits_until_the_commits_stop() {
    let mut leader = Leader::new().await;
    leader.commit_all();
    leader.follower_answers();
    leader.propose().await;
    assert!(leader.sent_at_once().is_none());
    assert_eq!(leader.sent.next().await.unwrap().entries.len(), 1);

    // This time the follower answers before the commit, so it is no longer spare.
    leader.follower_answers();
    leader.propose().await;
    assert!(leader.sent_at_once().is_some());
}

#[tokio::test(start_paused = true)]
async fn spare_follower_gets_entries_although_the_others_keep_committing() {
    let mut leader = Leader::new().await;
    leader.commit_all();
    leader.follower_answers();
    let mut proposed = 0;
    loop {
        leader.propose().await;
        proposed += 1;
        if leader.sent_at_once().is_some() {
            break;
        }
        assert!(proposed < 100, "the follower gets nothing");
        leader.commit_all();
        sleep(QUIET_TIME).await;
    }
    assert!(proposed > 2, "the entries were not batched");
}

#[tokio::test(start_paused = true)]
async fn spare_follower_gets_rare_entries_at_once() {
    let mut leader = Leader::new().await;
    leader.commit_all();
    leader.follower_answers();
    sleep(QUIET_TIME).await;
    leader.propose().await;
    assert!(leader.sent_at_once().is_some());
}

#[tokio::test(start_paused = true)]
async fn answer_to_an_empty_append_makes_no_follower_spare() {
    let mut leader = Leader::new().await;
    leader.follower_answers();
    leader.commit_all();
    leader.make_append(&[]);
    leader.sent.next().await.unwrap();
    leader.follower_answers();
    assert!(!leader.pacing.answers.borrow().is_spare);
}

#[tokio::test(start_paused = true)]
async fn commit_index_advances_once_for_each_batch() {
    let mut leader = Leader::new().await;
    // The calls commit the entries 1, 2 and 3. Only the second append comes `BATCH_TIME` after the last change of the
    // commit index. The other two repeat the index that was sent before.
    assert_eq!(leader.commit_in_next_append().await, None);
    sleep(BATCH_TIME).await;
    assert_eq!(leader.commit_in_next_append().await, Some(2));
    assert_eq!(leader.commit_in_next_append().await, Some(2));

    // An empty append always has the newest commit index, because it might be the last append.
    leader.follower_answers();
    leader.commit_all();
    leader.make_append(&[]);
    let empty = leader.sent.next().await.unwrap();
    assert_eq!(empty.leader_commit.map(|id| id.index), Some(4));
}

#[tokio::test(start_paused = true)]
async fn request_to_hurry_turns_pacing_off_for_a_while() {
    let mut leader = Leader::new().await;
    leader.make_append(&[]);
    assert!(leader.sent_at_once().is_none());
    leader.follower_asks_to_hurry();
    assert!(leader.sent_at_once().is_some());
    assert_eq!(leader.commit_in_next_append().await, Some(1));

    sleep(HURRY_TIME).await;
    leader.make_append(&[]);
    assert!(leader.sent_at_once().is_none());
}
