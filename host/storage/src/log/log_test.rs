//! Tests of [`LogStore`], most of them on a disk in memory and with a paused clock.
//!
//! `entry(term, index, content_bytes)` builds an entry, and `id(term, index)` its position.
//! `Fault::Sync(n)` lets `n` syncs succeed, and fails the next one.
//!
//! To *purge* the log is to delete its oldest entries, and the *floor* is the index up to which that is allowed. The
//! *tail* is a copy of the newest entries in memory.

use std::pin::pin;
use std::sync::atomic::Ordering;

use futures::{FutureExt, StreamExt, TryStreamExt};

use super::*;
use crate::memory_disk::{Fault, MemoryDisk};

/// Node 1. Its *incarnation*, the random id of its data directory, becomes `[7; 16]` when the file is created.
pub(super) const NODE: ExpectedIdentity =
    ExpectedIdentity::Node { node: 1, new_incarnation: [7; 16] };

pub(super) fn id(term: u64, index: u64) -> LogPosition {
    LogPosition { term, index }
}

pub(super) fn vote(term: u64) -> Vote {
    Vote { term, node: 1, is_committed: false }
}

/// Returns an entry whose content of `bytes` depends on its position.
pub(super) fn entry(term: u64, index: u64, bytes: usize) -> LogEntry {
    let content = vec![(term * 31 + index) as u8; bytes];
    LogEntry { position: id(term, index), kind: EntryKind::Normal, content: content.into() }
}

/// Returns limits of 1 MiB for the queue and the cache. With `tail_bytes` 0, durable entries are read
/// from the file.
pub(super) fn small(tail_bytes: usize) -> Config {
    Config { tail_bytes, unsynced_bytes_max: 1 << 20, cache_bytes: 1 << 20 }
}

fn open_with(disk: &MemoryDisk, config: Config) -> LogStore {
    LogStore::open(&Driver::simulation(1, 0), disk, &NODE, config, None).unwrap()
}

fn open(disk: &MemoryDisk) -> LogStore {
    open_with(disk, Config::default())
}

/// Queues an append. The receiver gets the result when the entries are durable.
async fn append(log: &LogStore, entries: Vec<LogEntry>) -> oneshot::Receiver<io::Result<()>> {
    let (sender, receiver) = oneshot::channel();
    // Some tests wait only for the last append.
    let done = move |result| drop(sender.send(result));
    log.append(entries, done).await.unwrap();
    receiver
}

/// The first `await` queues the append, and the second waits until it is durable.
async fn append_and_wait(log: &LogStore, entries: Vec<LogEntry>) {
    append(log, entries).await.await.unwrap().unwrap();
}

/// Returns the number of transactions that the log thread has written.
fn commits(log: &LogStore) -> u64 {
    log.stats().commits.load(Ordering::Relaxed)
}

#[tokio::test(start_paused = true)]
async fn an_append_is_readable_before_it_is_durable() {
    let log = open(&MemoryDisk::new());
    let done = append(&log, vec![entry(1, 0, 10), entry(1, 1, 10)]).await;
    assert_eq!(log.read(0..9).await.unwrap().len(), 2);
    assert_eq!(commits(&log), 0);
    done.await.unwrap().unwrap();
    assert_eq!(commits(&log), 1);
}

#[tokio::test(start_paused = true)]
async fn queued_writes_share_a_transaction_and_complete_in_order() {
    let log = open(&MemoryDisk::new());
    let order = Arc::new(Mutex::new(Vec::new()));
    for index in 0..5 {
        let order = order.clone();
        let done = move |result: io::Result<()>| {
            result.unwrap();
            order.lock().push(index);
        };
        log.append(vec![entry(1, index, 10)], done).await.unwrap();
    }
    log.save_vote(vote(1)).await.unwrap();
    assert_eq!(*order.lock(), [0, 1, 2, 3, 4]);
    assert_eq!(commits(&log), 1);
    assert_eq!(log.stats().entries.load(Ordering::Relaxed), 5);
}

/// The file keeps the newest entries in a separate table until they fill a page. After each append, this
/// reads the log in two parts, split at every index.
#[tokio::test(start_paused = true)]
async fn small_entries_are_read_from_the_file_before_and_after_they_fill_a_page() {
    let disk = MemoryDisk::new();
    let entries: Vec<_> = (0..30).map(|index| entry(1, index, 300)).collect();
    for end in 1..=entries.len() {
        let log = open_with(&disk, small(0));
        append_and_wait(&log, entries[end - 1..end].to_vec()).await;
        for split in 0..end {
            assert_eq!(log.read(0..split as u64).await.unwrap(), entries[..split]);
            assert_eq!(log.read(split as u64..u64::MAX).await.unwrap(), entries[split..end]);
        }
        log.close().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn committed_position_is_saved_with_the_next_write_or_the_close() {
    let disk = MemoryDisk::new();
    let log = open(&disk);
    append_and_wait(&log, vec![entry(1, 0, 10), entry(1, 1, 10)]).await;
    log.save_committed(id(1, 0)).unwrap();
    assert_eq!(log.committed(), Some(id(1, 0)));
    // The log thread has had enough time for any write.
    tokio::time::advance(std::time::Duration::from_secs(60)).await;
    tokio::task::yield_now().await;
    assert_eq!(commits(&log), 1);
    append_and_wait(&log, vec![entry(1, 2, 10)]).await;
    assert_eq!(commits(&log), 2);
    // The closure decides the fate of each write that was not synced. 0 drops it.
    disk.lose_power(&mut |_| 0);
    let log = open(&disk);
    assert_eq!(log.committed(), Some(id(1, 0)));
    log.save_committed(id(1, 2)).unwrap();
    log.close().await.unwrap();
    assert_eq!(open(&disk).committed(), Some(id(1, 2)));
}

#[tokio::test(start_paused = true)]
async fn failed_sync_fails_all_later_calls() {
    let disk = MemoryDisk::new();
    let log = open(&disk);
    append_and_wait(&log, vec![entry(1, 0, 10)]).await;
    // Each queued write has a sequence number, with which `wait_durable` waits for it.
    let newest = log.newest_sequence();
    disk.arm(Some(Fault::Sync(0)));
    let done = append(&log, vec![entry(1, 1, 10)]).await;
    assert!(done.await.unwrap().is_err());
    let failure = log.failed().await;
    assert_eq!(failure.to_string(), "raft.redb failed");
    disk.arm(None);
    assert!(log.save_vote(vote(9)).await.is_err());
    assert!(log.append(vec![entry(1, 2, 1)], drop).await.is_err());
    assert!(log.truncate_after(None).is_err());
    assert!(log.save_committed(id(1, 0)).is_err());
    assert!(log.purge(id(1, 0)).await.is_err());
    assert!(log.read(0..1).await.is_err());
    // The write before the failure still counts as durable. The next one is the append that has failed.
    log.wait_durable(newest).await.unwrap();
    assert!(log.wait_durable(newest + 1).await.is_err());
    assert!(log.close().await.is_err());
}

#[tokio::test(start_paused = true)]
async fn only_a_failure_wakes_the_task_that_waits_for_one() {
    use std::task::{Context, Wake, Waker};

    #[derive(Default)]
    struct WakeCount(AtomicU64);

    impl Wake for WakeCount {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    let disk = MemoryDisk::new();
    let log = open(&disk);
    let wakes = Arc::new(WakeCount::default());
    let waker = Waker::from(Arc::clone(&wakes));
    let mut failed = pin!(log.failed());
    assert!(failed.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
    append_and_wait(&log, vec![entry(1, 0, 10)]).await;
    assert_eq!(wakes.0.load(Ordering::Relaxed), 0);

    disk.arm(Some(Fault::Sync(0)));
    let done = append(&log, vec![entry(1, 1, 10)]).await;
    assert!(done.await.unwrap().is_err());
    assert_eq!(wakes.0.load(Ordering::Relaxed), 1);
    assert_eq!(failed.await.to_string(), "raft.redb failed");
}

/// A new vote must survive every crash, or the node could vote twice in one term. So it is written with redb's
/// two-phase commit, which syncs the file twice.
#[tokio::test(start_paused = true)]
async fn a_vote_is_committed_in_two_phases_and_an_append_in_one() {
    let disk = MemoryDisk::new();
    let log = open(&disk);
    // The append succeeds, so it needs only one sync.
    disk.arm(Some(Fault::Sync(1)));
    append_and_wait(&log, vec![entry(1, 0, 10)]).await;
    // The vote fails, so it needs a second sync.
    disk.arm(Some(Fault::Sync(1)));
    assert!(log.save_vote(vote(1)).await.is_err());
    assert_eq!(log.vote(), None);
}

#[tokio::test(start_paused = true)]
async fn only_a_vote_for_another_term_or_node_needs_two_syncs() {
    // openraft saves the same vote again, as committed, when its candidate has won.
    let won = Vote { is_committed: true, ..vote(1) };
    for (next, syncs) in [(won, 1), (Vote { term: 2, ..won }, 2), (Vote { node: 2, ..won }, 2)] {
        let disk = MemoryDisk::new();
        let log = open(&disk);
        log.save_vote(vote(1)).await.unwrap();
        // The second sync fails.
        disk.arm(Some(Fault::Sync(1)));
        assert_eq!(log.save_vote(next).await.is_ok(), syncs == 1, "{next:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_full_disk_stops_the_log_and_loses_nothing_acknowledged() {
    let disk = MemoryDisk::new();
    let log = open_with(&disk, small(0));
    let free = 1 << 20;
    disk.limit_bytes(Some(disk.contents(FILE).unwrap().len() as u64 + free));
    // Append until the disk is full, and count the entries that became durable.
    let mut acknowledged = 0;
    loop {
        let done = append(&log, vec![entry(1, acknowledged, 100_000)]).await;
        if done.await.unwrap().is_err() {
            break;
        }
        acknowledged += 1;
    }
    let failure = io::Error::from(log.failed().await.as_ref().kind());
    assert_eq!(failure.kind(), io::ErrorKind::StorageFull);
    drop(log);
    // Let the log thread end, so that the file can be opened again.
    tokio::task::yield_now().await;
    disk.limit_bytes(None);
    let log = open(&disk);
    assert!(log.bounds().end >= acknowledged, "{acknowledged} acknowledged, {log:?}");
    append_and_wait(&log, vec![entry(1, log.bounds().end, 10)]).await;
}

#[tokio::test(start_paused = true)]
async fn committed_entries_are_not_truncated() {
    let log = open(&MemoryDisk::new());
    append_and_wait(&log, (0..4).map(|index| entry(1, index, 10)).collect()).await;
    log.save_committed(id(1, 2)).unwrap();
    let error = log.truncate_after(Some(id(1, 1))).unwrap_err();
    assert!(error.to_string().contains("entries up to 2 are committed"), "{error}");
    assert_eq!(log.bounds().end, 4);
    log.truncate_after(Some(id(1, 2))).unwrap();
    assert_eq!(log.bounds().end, 3);
}

#[tokio::test(start_paused = true)]
async fn appends_with_a_gap_are_refused() {
    let log = open(&MemoryDisk::new());
    append_and_wait(&log, vec![entry(1, 0, 1), entry(1, 1, 1)]).await;
    for entries in
        [vec![entry(1, 3, 1)], vec![entry(1, 1, 1)], vec![entry(1, 2, 1), entry(1, 4, 1)]]
    {
        let error = log.append(entries, |_| panic!("refused")).await;
        assert_eq!(error.unwrap_err().kind(), io::ErrorKind::InvalidInput);
    }
    assert_eq!(log.bounds().end, 2);
    append_and_wait(&log, vec![entry(1, 2, 1)]).await;
}

#[tokio::test(start_paused = true)]
async fn appends_wait_while_the_disk_is_behind() {
    let log = open_with(&MemoryDisk::new(), small(0));
    // These 2 MiB exceed the limit of the queue.
    log.append(vec![entry(1, 0, 2 << 20)], drop).await.unwrap();
    let mut second = pin!(log.append(vec![entry(1, 1, 10)], drop));
    assert!(second.as_mut().now_or_never().is_none());
    assert_eq!(log.bounds().end, 1);
    second.await.unwrap();
    assert_eq!(log.bounds().end, 2);
}

#[tokio::test(start_paused = true)]
async fn nothing_above_the_floor_is_purged() {
    let disk = MemoryDisk::new();
    let log = open(&disk);
    // The term rises with every fourth entry.
    let entries = (0..10).map(|index| entry(index / 4, index, 10)).collect();
    append_and_wait(&log, entries).await;
    // Without a floor, `purge` deletes nothing yet. The log remembers the request, and follows it as the floor rises.
    log.purge(id(1, 7)).await.unwrap();
    assert_eq!(log.bounds().purged, None);
    log.set_purge_floor(3).await.unwrap();
    assert_eq!(log.bounds().purged, Some(id(0, 3)));
    assert!(log.purge(id(5, 30)).await.is_err(), "the log would lose 4 to 9");
    // The floor never goes down, so this changes nothing.
    log.set_purge_floor(2).await.unwrap();
    log.close().await.unwrap();

    let log = open(&disk);
    assert_eq!(log.bounds().first, 4);
    log.set_purge_floor(8).await.unwrap();
    log.purge(id(2, 9)).await.unwrap();
    assert_eq!(log.bounds().purged, Some(id(2, 8)));
    log.set_purge_floor(40).await.unwrap();
    assert_eq!(log.bounds().purged, Some(id(2, 9)));
    // A purge beyond the end of the log is allowed up to the floor, as after the install of a snapshot at 40.
    log.purge(id(5, 40)).await.unwrap();
    append_and_wait(&log, vec![entry(6, 41, 1)]).await;
    log.close().await.unwrap();
    let bounds = open(&disk).bounds();
    assert_eq!((bounds.first, bounds.end), (41, 42));
    assert_eq!(bounds.purged, Some(id(5, 40)));
}

/// Writes 60 MiB in total. In the end, the file must be smaller than 20 MiB.
#[tokio::test(start_paused = true)]
async fn purge_frees_space_in_the_file() {
    let disk = MemoryDisk::new();
    let log = open_with(&disk, small(0));
    for index in 0..60 {
        append_and_wait(&log, vec![entry(1, index, 1 << 20)]).await;
        log.set_purge_floor(index).await.unwrap();
        log.purge(id(1, index)).await.unwrap();
    }
    log.close().await.unwrap();
    let bytes = disk.contents(FILE).unwrap().len();
    assert!(bytes < 20 << 20, "{bytes} bytes for an empty log");
}

#[tokio::test(start_paused = true)]
async fn durable_entries_leave_the_tail_above_its_limit() {
    let log = open_with(&MemoryDisk::new(), small(1000));
    for index in 0..10 {
        append_and_wait(&log, vec![entry(1, index, 300)]).await;
    }
    // At most three entries fit into the tail's 1,000 bytes, so it begins at entry 7 or later.
    let first = log.shared().in_memory().tail.first();
    assert!((7..10).contains(&first), "{first}");
    assert_eq!(log.read(0..10).await.unwrap().len(), 10);
}

#[tokio::test(start_paused = true)]
async fn pieces_are_limited_but_never_empty() {
    // A *piece* is the run of entries for one message to a peer. It is read first from the file, and then from memory.
    for tail_bytes in [0, 64 << 20] {
        let log = open_with(&MemoryDisk::new(), small(tail_bytes));
        // A piece has at most 1 MiB, unless its first entry is larger.
        let sizes = [2 << 20, 10, 600_000, 600_000, 10];
        for (index, bytes) in (0..).zip(sizes) {
            append_and_wait(&log, vec![entry(1, index, bytes)]).await;
        }
        // Returns the number of entries in the first piece of a range.
        let piece = async |range| log.read_piece(range).await.unwrap().len();
        assert_eq!(piece(0..5).await, 1);
        assert_eq!(piece(1..5).await, 2);
        assert_eq!(piece(3..5).await, 2);
        assert_eq!(piece(3..4).await, 1);
        assert_eq!(piece(5..9).await, 0);
        let all: Vec<LogEntry> = log.stream(0..9).try_collect().await.unwrap();
        assert_eq!(all, log.read(0..9).await.unwrap());
        assert_eq!(all.len(), 5);
        log.set_purge_floor(1).await.unwrap();
        log.purge(id(1, 1)).await.unwrap();
        assert_eq!(piece(1..5).await, 0, "entry 1 is purged: entry 2 must not be sent instead");
        assert_eq!(log.read(0..5).await.unwrap().len(), 3);
    }
}

#[tokio::test(start_paused = true)]
async fn purge_during_a_stream_is_an_error() {
    let log = open(&MemoryDisk::new());
    // A stream reads at most 1 MiB at a time, so it fetches these entries one by one.
    let entries = (0..4).map(|index| entry(1, index, 700_000)).collect();
    append_and_wait(&log, entries).await;
    let mut stream = pin!(log.stream(0..4));
    stream.next().await.unwrap().unwrap();
    log.set_purge_floor(3).await.unwrap();
    log.purge(id(1, 2)).await.unwrap();
    let error = stream.next().await.unwrap().unwrap_err();
    assert!(error.to_string().contains("begins at index 3"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn replay_covers_entries_between_applied_and_committed() {
    let log = open(&MemoryDisk::new());
    // The argument is the index of the last applied entry.
    assert_eq!(log.replay_range(None).unwrap(), 0..0);
    let entries = (0..10).map(|index| entry(1, index, 10)).collect();
    append_and_wait(&log, entries).await;
    log.save_committed(id(1, 6)).unwrap();
    assert_eq!(log.replay_range(None).unwrap(), 0..7);
    assert_eq!(log.replay_range(Some(3)).unwrap(), 4..7);
    assert_eq!(log.replay_range(Some(8)).unwrap(), 9..9);
    log.set_purge_floor(5).await.unwrap();
    log.purge(id(1, 5)).await.unwrap();
    assert_eq!(log.replay_range(Some(5)).unwrap(), 6..7);
    let error = log.replay_range(Some(4)).unwrap_err();
    assert!(matches!(error, Error::Gap { needed: 5, first: 6 }), "{error}");
}

/// A frame is a run of entries that the file stores as one value.
#[tokio::test(start_paused = true)]
async fn a_truncation_inside_a_frame_keeps_what_is_before() {
    let disk = MemoryDisk::new();
    let log = open_with(&disk, small(0));
    let entries = (0..10).map(|index| entry(1, index, 10)).collect();
    append_and_wait(&log, entries).await;
    log.truncate_after(Some(id(1, 4))).unwrap();
    append_and_wait(&log, vec![entry(2, 5, 20)]).await;
    let terms = async |log: &LogStore| -> Vec<u64> {
        log.read(0..99).await.unwrap().iter().map(term).collect()
    };
    assert_eq!(terms(&log).await, [1, 1, 1, 1, 1, 2]);
    log.close().await.unwrap();
    assert_eq!(terms(&open(&disk)).await, [1, 1, 1, 1, 1, 2]);
}

fn term(entry: &LogEntry) -> u64 {
    entry.position.term
}

#[tokio::test(start_paused = true)]
async fn file_of_another_node_is_refused() {
    let disk = MemoryDisk::new();
    let log = open(&disk);
    let identity = log.identity();
    assert_eq!((identity.node, identity.incarnation, identity.cluster), (1, [7; 16], [0; 16]));
    log.set_cluster([3; 16]).await.unwrap();
    assert!(log.set_cluster([4; 16]).await.is_err());
    log.close().await.unwrap();

    let refused = |expected| {
        let driver = Driver::simulation(1, 0);
        let opened = LogStore::open(&driver, &disk, &expected, Config::default(), None);
        opened.expect_err("another's").to_string()
    };
    let new_incarnation = [1; 16];
    assert_eq!(
        refused(ExpectedIdentity::Node { node: 2, new_incarnation }),
        "raft.redb belongs to node 1, the configured node is 2"
    );
    let mine = Identity { cluster: [3; 16], ..identity };
    assert_eq!(
        refused(ExpectedIdentity::Identity(Identity { incarnation: [8; 16], ..mine })),
        "raft.redb belongs to the data directory 07070707070707070707070707070707, \
         the rest of this directory to 08080808080808080808080808080808"
    );
    assert_eq!(
        refused(ExpectedIdentity::Identity(Identity { cluster: [5; 16], ..mine })),
        "raft.redb belongs to cluster 03030303030303030303030303030303, \
         expected is 05050505050505050505050505050505"
    );
    let driver = Driver::simulation(1, 0);
    // The expected cluster id may also be all zeros, which matches every cluster.
    for cluster in [[0; 16], [3; 16]] {
        let expected = ExpectedIdentity::Identity(Identity { cluster, ..mine });
        let log = LogStore::open(&driver, &disk, &expected, Config::default(), None).unwrap();
        assert_eq!(log.identity().cluster, [3; 16]);
        log.close().await.unwrap();
    }
}

/// A reader must see entries without a gap, and terms that never fall, while entries are added and
/// removed.
#[tokio::test]
async fn concurrent_reads_see_one_consistent_log() {
    let disk = MemoryDisk::new();
    let driver = Driver::node().unwrap();
    let log = LogStore::open(&driver, &disk, &NODE, small(3000), None).unwrap();
    let is_over = std::cell::Cell::new(false);
    let reads = async {
        while !is_over.get() {
            let bounds = log.bounds();
            let entries = log.read(bounds.first..bounds.end).await.unwrap();
            for pair in entries.windows(2) {
                assert_eq!(pair[0].position.index + 1, pair[1].position.index);
                assert!(term(&pair[0]) <= term(&pair[1]), "{pair:?}");
            }
            tokio::task::yield_now().await;
        }
    };
    let writes = async {
        // Each round appends 40 entries in a new term. Every third round truncates all but five of them, and
        // every fiftieth purges all but the last 59 of the earlier entries.
        for round in 1..=300 {
            let end = log.bounds().end;
            let entries = (end..end + 40).map(|index| entry(round, index, 100));
            append(&log, entries.collect()).await;
            if round % 3 == 0 {
                let last_kept = log.read(end + 4..end + 5).await.unwrap();
                log.truncate_after(Some(last_kept[0].position)).unwrap();
            }
            if round % 50 == 0 {
                let last_purged = log.read(end - 60..end - 59).await.unwrap();
                log.set_purge_floor(end).await.unwrap();
                log.purge(last_purged[0].position).await.unwrap();
            }
            // Leave the last writes in the queue, so that the reader sees entries in memory and in the file.
            let earlier = log.newest_sequence().saturating_sub(3);
            log.wait_durable(earlier).await.unwrap();
        }
        is_over.set(true);
    };
    futures::join!(reads, writes);
}

#[tokio::test]
async fn log_works_with_real_files_and_a_thread() {
    let directory = tempfile::tempdir().unwrap();
    let disk = crate::file_disk::FileDisk::open(directory.path()).unwrap();
    let driver = Driver::node().unwrap();
    let open = || LogStore::open(&driver, &disk, &NODE, small(0), None).unwrap();
    let log = open();
    let mut last = None;
    for index in 0..100 {
        last = Some(append(&log, vec![entry(1, index, 1000)]).await);
    }
    last.unwrap().await.unwrap().unwrap();
    log.save_vote(Vote { is_committed: true, ..vote(4) }).await.unwrap();
    assert_eq!(log.read(0..200).await.unwrap().len(), 100);
    log.close().await.unwrap();
    let error = log.save_vote(vote(5)).await.unwrap_err();
    assert_eq!(error.to_string(), "raft.redb is closed");
    let log = open();
    assert_eq!(log.vote(), Some(Vote { is_committed: true, ..vote(4) }));
    let expected: Vec<LogEntry> = (0..100).map(|index| entry(1, index, 1000)).collect();
    assert_eq!(log.read(0..200).await.unwrap(), expected);
}

#[test]
fn each_cause_of_an_error_is_shown_once() {
    let error = super::Error::Open { source: std::io::Error::other("the cable is out") };
    let shown = quorate_runtime::error_chain::ErrorChain(&error).to_string();
    assert_eq!(shown, "raft.redb cannot be opened: the cable is out");
}

#[tokio::test(start_paused = true)]
async fn used_bytes_follow_appends_truncations_and_purges() {
    let disk = MemoryDisk::new();
    let log = open(&disk);
    for index in [0, 2, 4, 6] {
        append_and_wait(&log, vec![entry(1, index, 10_000), entry(1, index + 1, 10_000)]).await;
    }
    assert_eq!(log.used_bytes() / 10_000, 8);
    // The entries 2 to 4 stay, so the truncation cuts a frame.
    log.truncate_after(Some(id(1, 4))).unwrap();
    log.set_purge_floor(1).await.unwrap();
    log.purge(id(1, 1)).await.unwrap();
    log.close().await.unwrap();
    assert_eq!(log.used_bytes() / 10_000, 3);
    assert_eq!(open(&disk).used_bytes(), log.used_bytes());
}
