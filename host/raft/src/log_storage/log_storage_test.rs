//! Runs openraft's own test suite on a `LogStore` in memory, and checks what that suite leaves out.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures::FutureExt;
use openraft::StorageError;
use openraft::entry::EntryPayload;
use openraft::storage::{
    EntryResponder, RaftSnapshotBuilder, RaftStateMachine, Snapshot, SnapshotMeta,
};
use openraft::testing::log::{StoreBuilder, Suite};
use quorate_runtime::drive::Driver;
use quorate_storage::LogPosition;
use quorate_storage::log::{Config, EntryKind, ExpectedIdentity};
use quorate_storage::memory_disk::MemoryDisk;
use tokio::sync::Mutex;

use super::*;
use crate::types::{ApplyResponse, CommittedLeaderId, Membership, StoredMembership};

type Meta = SnapshotMeta<CommittedLeaderId, Membership>;

/// A minimal state machine for openraft's test suite.
#[derive(Debug, Clone, Default)]
struct TestStateMachine {
    applied: Option<LogId>,
    membership: StoredMembership,
    snapshot: Arc<std::sync::Mutex<Option<Meta>>>,
}

impl TestStateMachine {
    fn take_snapshot(&self) -> Snapshot<CommittedLeaderId, Membership, ()> {
        let meta = Meta { last_log_id: self.applied, last_membership: self.membership.clone() };
        *self.snapshot.lock().unwrap() = Some(meta.clone());
        Snapshot { meta, snapshot: () }
    }
}

impl RaftSnapshotBuilder<TypeConfig> for TestStateMachine {
    type SnapshotData = ();

    async fn build_snapshot(&mut self) -> io::Result<Snapshot<CommittedLeaderId, Membership, ()>> {
        Ok(self.take_snapshot())
    }
}

impl RaftStateMachine<TypeConfig> for TestStateMachine {
    type SnapshotData = ();
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        while let Some(item) = entries.next().await {
            let (entry, responder) = item?;
            self.applied = Some(entry.log_id);
            if let EntryPayload::Membership(membership) = entry.payload {
                self.membership = StoredMembership::new(Some(entry.log_id), membership);
            }
            if let Some(responder) = responder {
                responder.send(ApplyResponse::default());
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &Meta, _snapshot: ()) -> io::Result<()> {
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        *self.snapshot.lock().unwrap() = Some(meta.clone());
        Ok(())
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> io::Result<Option<Snapshot<CommittedLeaderId, Membership, ()>>> {
        let meta = self.snapshot.lock().unwrap().clone();
        Ok(meta.map(|meta| Snapshot { meta, snapshot: () }))
    }
}

async fn open(disk: &MemoryDisk) -> LogStore {
    let driver = Driver::simulation(1, 0);
    let expected = ExpectedIdentity::Node { node: 1, new_incarnation: [1; 16] };
    let log = LogStore::open(&driver, disk, &expected, Config::default(), None).unwrap();
    // The log purges only up to its *purge floor*, normally the last flushed entry. Allow any purge, because the suite
    // purges entries that a real state would still need.
    log.set_purge_floor(u64::MAX).await.unwrap();
    log
}

/// Gives the suite a log that stays open.
struct OpenLogBuilder;

impl StoreBuilder<TypeConfig, LogStore, TestStateMachine> for OpenLogBuilder {
    async fn build(&self) -> Result<((), LogStore, TestStateMachine), StorageError<TypeConfig>> {
        Ok(((), open(&MemoryDisk::new()).await, TestStateMachine::default()))
    }
}

#[tokio::test(start_paused = true)]
async fn openraft_accepts_the_log() {
    Suite::test_all(OpenLogBuilder).await.unwrap();
}

/// A log that is closed and opened again before each call, so that the suite sees only what is on the disk.
#[derive(Clone)]
struct ReopenedLog {
    disk: MemoryDisk,
    log: Arc<Mutex<LogStore>>,
}

impl ReopenedLog {
    /// Closes the log, and returns it opened again.
    async fn reopen(&self) -> LogStore {
        let mut log = self.log.lock().await;
        log.close().await.unwrap();
        *log = open(&self.disk).await;
        log.clone()
    }
}

impl RaftLogReader<TypeConfig> for ReopenedLog {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        self.reopen().await.try_get_log_entries(range).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        self.reopen().await.read_vote().await
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let mut log = self.reopen().await;
        log.limited_get_log_entries(start, end).await
    }

    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<Entry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let entries = self.reopen().await.stream(half_open(&range));
        entries.map(|entry| to_raft_entry(entry?).map_err(io::Error::from))
    }
}

impl RaftLogStorage<TypeConfig> for ReopenedLog {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        self.reopen().await.get_log_state().await
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        RaftLogStorage::save_vote(&mut self.reopen().await, vote).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        RaftLogStorage::save_committed(&mut self.reopen().await, committed).await
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        self.reopen().await.read_committed().await
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut log = self.reopen().await;
        RaftLogStorage::append(&mut log, entries, callback).await
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        RaftLogStorage::truncate_after(&mut self.reopen().await, last).await
    }

    async fn purge(&mut self, id: LogId) -> io::Result<()> {
        RaftLogStorage::purge(&mut self.reopen().await, id).await
    }
}

/// Gives the suite a [`ReopenedLog`].
struct ReopenedLogBuilder;

impl StoreBuilder<TypeConfig, ReopenedLog, TestStateMachine> for ReopenedLogBuilder {
    async fn build(&self) -> Result<((), ReopenedLog, TestStateMachine), StorageError<TypeConfig>> {
        let disk = MemoryDisk::new();
        let log = Arc::new(Mutex::new(open(&disk).await));
        Ok(((), ReopenedLog { disk, log }, TestStateMachine::default()))
    }
}

#[tokio::test(start_paused = true)]
async fn openraft_accepts_the_log_closed_and_opened_before_every_call() {
    Suite::test_all(ReopenedLogBuilder).await.unwrap();
}

/// Returns entries of term 1 at the indexes `range`, each with `bytes` of content.
fn entries(range: Range<u64>, bytes: usize) -> Vec<LogEntry> {
    let position = |index| LogPosition { term: 1, index };
    let content = Bytes::from(vec![7; bytes]);
    let entry = |index| LogEntry {
        position: position(index),
        kind: EntryKind::Normal,
        content: content.clone(),
    };
    range.map(entry).collect()
}

/// openraft calls `limited_get_log_entries` to fill a message to a peer, whose size is limited. From
/// `try_get_log_entries`, it expects the whole range.
#[tokio::test(start_paused = true)]
async fn only_reads_for_a_peer_are_limited_in_size() {
    let mut log = open(&MemoryDisk::new()).await;
    // One entry of 3 MiB, and then five of 300 kB. `drop` ignores the callback of an append.
    let large = entries(0..1, 3 << 20);
    let appended = LogStore::append(&log, large, drop).await;
    appended.unwrap();
    let appended = LogStore::append(&log, entries(1..6, 300_000), drop).await;
    appended.unwrap();
    let mut limited_count =
        async |start| log.limited_get_log_entries(start, 6).await.unwrap().len();
    assert_eq!(limited_count(0).await, 1, "at least one, however large");
    assert_eq!(limited_count(1).await, 3, "as many as fit in 1 MiB");
    assert_eq!(log.try_get_log_entries(0..6).await.unwrap().len(), 6);
}

/// openraft's main task awaits each call of the log, so a call that waits for the disk blocks everything else. Only a
/// vote must be durable when its call returns.
#[tokio::test(start_paused = true)]
async fn only_votes_wait_for_the_disk() {
    let disk = MemoryDisk::new();
    let mut log = open(&disk).await;
    // A vote in term 1 for node 1. This is the first write transaction.
    RaftLogStorage::save_vote(&mut log, &Vote::new(1, 1)).await.unwrap();
    let transactions = |log: &LogStore| log.stats().commits.load(Ordering::Relaxed);
    let id = |index| LogId::new_term_index(1, index);
    let at_once = "it returns at once";

    // These four calls only queue their writes. `now_or_never` returns `None` for a call that waits.
    let new_entries = to_raft_entries(entries(0..9, 10)).unwrap();
    let appended = RaftLogStorage::append(&mut log, new_entries, IOFlushed::noop());
    appended.now_or_never().expect(at_once).unwrap();
    let truncated = RaftLogStorage::truncate_after(&mut log, Some(id(6)));
    truncated.now_or_never().expect(at_once).unwrap();
    let saved = RaftLogStorage::save_committed(&mut log, Some(id(4)));
    saved.now_or_never().expect(at_once).unwrap();
    let purged = RaftLogStorage::purge(&mut log, id(3));
    purged.now_or_never().expect(at_once).unwrap();
    // The only transaction so far is still that of the first vote.
    assert_eq!(transactions(&log), 1);

    // The next vote waits for a transaction, which also has all queued writes.
    let vote = Vote::new(2, 1);
    let mut saved = Box::pin(RaftLogStorage::save_vote(&mut log, &vote));
    assert!(saved.as_mut().now_or_never().is_none(), "it waits");
    saved.await.unwrap();
    assert_eq!(transactions(&log), 2, "the rest was queued before it");

    // Cut the power. The closure chooses the fate of each write that was not synced, and 0 drops it. The four queued
    // writes survive, because they were synced together with the second vote.
    disk.lose_power(&mut |_| 0);
    let mut log = open(&disk).await;
    assert_eq!(log.read_vote().await.unwrap(), Some(vote));
    assert_eq!(log.read_committed().await.unwrap(), Some(id(4)));
    let state = log.get_log_state().await.unwrap();
    assert_eq!((state.last_purged_log_id, state.last_log_id), (Some(id(3)), Some(id(6))));
}
