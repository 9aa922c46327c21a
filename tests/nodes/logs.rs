//! Tests how a node replays its log at the start, and when it purges entries.
//!
//! The nodes are in memory with the module kv, and time is virtual. With a `log_keep_bytes` of 1, a node purges each
//! entry as soon as it may. `create_with` takes a creation key, which makes a repeat return the same session, and a
//! timeout in milliseconds. `first_entry` and `last_entry` return log indexes. Once all entries are purged, the first
//! is higher than the last.

use crate::memory;

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use memory::{ClientConnection, Cluster, Host, done, set, wait_until};
use quorate_node::StartError;
use quorate_runtime::drive::Driver;
use quorate_storage::LogPosition;
use quorate_storage::log::{Config, EntryKind, ExpectedIdentity, LogEntry, LogStore};
use quorate_storage::memory_disk::MemoryDisk;

/// Longer than the interval at which a leader purges its log.
const PURGE_TIME: Duration = Duration::from_secs(10);

/// Sends a command for each of these request ids, one after the other.
async fn set_many(client: &mut ClientConnection, requests: std::ops::Range<u64>) {
    for request in requests {
        assert_eq!(client.call(request, set("a", &request.to_string())).await, done());
    }
}

/// The log gets a committed entry that cannot be applied. The start fails, which shows that it includes the replay.
#[tokio::test(start_paused = true)]
async fn committed_entries_are_applied_before_the_node_takes_part() {
    let disk = MemoryDisk::new();
    // The incarnation, the random id of a data directory, is arbitrary. So are the seed and the time of the driver.
    let expected = ExpectedIdentity::Node { node: 1, new_incarnation: [1; 16] };
    let driver = Driver::simulation(1, 0);
    let log = LogStore::open(&driver, &disk, &expected, Config::default(), None).unwrap();
    let position = LogPosition { term: 1, index: 0 };
    // This content cannot be decoded.
    let content = vec![0xee; 40].into();
    let entry = LogEntry { position, kind: EntryKind::Normal, content };
    log.append(vec![entry], drop).await.unwrap();
    log.save_committed(position).unwrap();
    log.close().await.unwrap();
    let started = Host::start_with(disk, |_| ()).await;
    assert!(matches!(started, Err(StartError::Replay(_))));
}

#[tokio::test(start_paused = true)]
#[ignore = "soak"]
async fn log_is_purged_after_a_snapshot_transfer() {
    let host = Host::start_with(MemoryDisk::new(), |setup| setup.settings.log_keep_bytes = 1);
    let host = host.await.unwrap();
    let mut client = host.connect().await;
    client.create_with([1; 16], 600_000).await;
    set_many(&mut client, 1..50).await;
    let snapshot = host.group.state().build_snapshot().await.unwrap().unwrap();
    // A follower that receives this snapshot needs the entries after it. The open reader stands for such a transfer.
    let needed = snapshot.position().index + 1;
    let reader = snapshot.open().await.unwrap();
    // Write more entries than a node always keeps, so that only the transfer holds the purge back.
    set_many(&mut client, 50..1_400).await;
    tokio::time::sleep(PURGE_TIME).await;
    assert!(host.first_entry() <= needed, "{} of {needed}", host.first_entry());
    reader.finish();
    wait_until("the log is purged", || host.first_entry() > needed).await;
}

/// Starts nodes that keep `log_keep_bytes` of their log, and no minimum number of entries.
async fn start(log_keep_bytes: u64) -> Cluster {
    let cluster = Cluster::start_with(move |_, setup| {
        setup.settings.log_keep_bytes = log_keep_bytes;
        setup.settings.tuning.log_entries_kept_min = 0;
    })
    .await;
    // A node may have received a snapshot at its start, which keeps the later entries from being purged. Wait until
    // that snapshot has expired.
    tokio::time::sleep(Duration::from_secs(120)).await;
    cluster
}

/// Commits an entry that the node `behind` does not get. Returns true if the leader purges the
/// entry.
async fn is_missing_entry_purged(
    cluster: &Cluster,
    behind: u64,
    client: &mut ClientConnection,
    request: u64,
) -> bool {
    let leader = &cluster.hosts[&cluster.leader().await];
    cluster.network.isolate(behind);
    set_many(client, request..request + 1).await;
    let last = leader.last_entry();
    assert_eq!(cluster.hosts[&behind].last_entry() + 1, last, "one entry is missing");
    tokio::time::sleep(PURGE_TIME).await;
    assert_eq!(leader.last_entry(), last, "the leader is idle");
    leader.first_entry() > last
}

#[tokio::test(start_paused = true)]
async fn follower_of_an_empty_log_gets_a_snapshot() {
    let mut cluster = start(1).await;
    let leader = cluster.leader().await;
    let behind = cluster.follower(leader);
    let host = &cluster.hosts[&leader];
    let (mut client, credentials) = cluster.create_session().await;
    set_many(&mut client, 1..20).await;
    wait_until("the log is empty", || host.first_entry() > host.last_entry()).await;
    // Followers with the whole log need no snapshot.
    set_many(&mut client, 20..21).await;
    cluster.wait_until_equal().await;
    let snapshot_bytes = |cluster: &Cluster| cluster.hosts[&behind].metrics.snapshot_bytes.get();
    assert_eq!(snapshot_bytes(&cluster), 0);

    assert!(is_missing_entry_purged(&cluster, behind, &mut client, 21).await);
    cluster.network.heal();
    cluster.wait_until_equal().await;
    assert!(snapshot_bytes(&cluster) > 0);
    // `cluster hash` can compare the nodes at the index of the snapshot.
    let newest = |node| cluster.hosts[&node].group.apply_status().hashes().pop();
    assert_eq!(newest(behind), newest(leader));

    // A node with an empty log can restart.
    let disk = cluster.stop_node(leader).await;
    cluster.start_node(leader, disk).await;
    cluster.wait_until_equal().await;
    let mut client = cluster.resume(&credentials).await;
    set_many(&mut client, 22..30).await;
    cluster.wait_until_equal().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "soak"]
async fn leader_keeps_an_entry_until_the_last_follower_has_it() {
    // A first cluster only measures the size of an entry.
    let cluster = start(1).await;
    let stats = cluster.hosts[&cluster.leader().await].group.log().stats();
    let entry_bytes = stats.bytes.load(Relaxed) / stats.entries.load(Relaxed);
    // With a limit of half an entry, the leader normally purges everything. For a follower that is behind, it may keep
    // four times the limit, which is enough for one entry.
    let cluster = start(entry_bytes / 2).await;
    let leader = cluster.leader().await;
    let behind = cluster.follower(leader);
    let (mut client, _) = cluster.create_session().await;
    let host = &cluster.hosts[&leader];
    wait_until("the log is empty", || host.first_entry() > host.last_entry()).await;
    for request in 1..=3 {
        assert!(!is_missing_entry_purged(&cluster, behind, &mut client, request).await);
        assert_eq!(host.first_entry(), host.last_entry(), "the log has one entry");
        cluster.network.heal();
        cluster.wait_until_equal().await;
        wait_until("the entry is purged", || host.first_entry() > host.last_entry()).await;
    }
    let snapshot_bytes = cluster.hosts[&behind].metrics.snapshot_bytes.get();
    assert_eq!(snapshot_bytes, 0);
}
