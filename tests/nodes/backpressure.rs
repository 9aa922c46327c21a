//! Nodes refuse data that they cannot process or store. A follower takes no more entries if it
//! applies them too slowly, or cannot flush them. A leader then takes no more commands.
//!
//! The nodes run in memory, with the module kv. The first argument of `call` and `command` is the number of the command
//! in its session. `create_with` takes an arbitrary creation key, and the session timeout in milliseconds.
//!
//! The last tests fill a disk. A node then refuses commands that grow the data, and a leader transfers its leadership.
#![allow(clippy::disallowed_methods, reason = "some tests read the virtual time of the runtime")]

use crate::memory;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use memory::{
    ClientConnection, Cluster, Host, ModuleFaults, NODES, NodeSetup, delete, done, get, set, value,
    wait_until,
};
use openraft::raft::AppendEntriesRequest;
use quorate_protocol::v2::{Outcome, Revision, ServerMessage};
use quorate_raft::encoding::{to_raft_entry, to_raft_vote};
use quorate_raft::network::Caller;
use quorate_raft::rpc::{self, Envelope, Kind};
use quorate_runtime::drive::Driver;
use quorate_storage::disk::Disk;
use quorate_storage::memory_disk::MemoryDisk;
use quorate_storage::reserve::FILE as RESERVE;

/// A limit on the number of unapplied entries, which entries of [`VALUE_BYTES`] do not reach.
const HIGH_LAG_MAX: u64 = 256;
/// With values of this size, few entries reach [`BACKLOG_BYTES_MAX`].
const VALUE_BYTES: usize = 1_000_000;
/// Maximum total size of the committed entries that a follower has not applied.
const BACKLOG_BYTES_MAX: usize = 64 << 20;
/// The backlog may exceed [`BACKLOG_BYTES_MAX`] by this much, because the follower still accepts the entries that are
/// already on their way.
const SLACK_BYTES: usize = 16 << 20;

fn log_end(host: &Host) -> u64 {
    host.group.log().bounds().end
}

/// The committed entries that a node has not applied.
struct Backlog {
    entries: u64,
    bytes: usize,
}

fn backlog(host: &Host) -> Backlog {
    let status = host.group.consensus().status();
    let committed = status.committed_index.unwrap_or(0);
    let applied = status.applied_index.unwrap_or(0);
    let bytes = host.group.log().bytes_of(applied + 1..committed + 1);
    Backlog { entries: committed.saturating_sub(applied), bytes }
}

/// A cluster with real threads, and a follower whose modules can be blocked. Without threads, a blocked module would
/// block the whole test.
struct ThreadedCluster {
    cluster: Cluster,
    /// Blocks the module of the follower `slow`.
    faults: Arc<ModuleFaults>,
    leader: u64,
    slow: u64,
    client: ClientConnection,
}

impl ThreadedCluster {
    /// `apply_lag_max` is the number of unapplied entries above which a follower takes no more.
    async fn start(apply_lag_max: u64) -> Self {
        let faults: BTreeMap<u64, Arc<ModuleFaults>> =
            (1..=NODES).map(|node| (node, Arc::default())).collect();
        let injected = faults.clone();
        let cluster = Cluster::start_with(move |node, setup| {
            setup.environment.driver = Driver::node().unwrap();
            setup.settings.tuning.apply_lag_max = apply_lag_max;
            setup.inject(&injected[&node]);
        })
        .await;
        let leader = cluster.leader().await;
        let slow = cluster.follower(leader);
        let (client, _) = cluster.create_session().await;
        cluster.wait_until_equal().await;
        Self { cluster, faults: Arc::clone(&faults[&slow]), leader, slow, client }
    }

    fn slow(&self) -> &Host {
        &self.cluster.hosts[&self.slow]
    }

    /// Returns the number of entries that the follower does not have.
    fn missing_entries(&self) -> u64 {
        log_end(&self.cluster.hosts[&self.leader]) - log_end(self.slow())
    }

    /// Unblocks the follower, and stops all nodes.
    async fn finish(mut self) {
        self.faults.block_calls(false);
        self.cluster.wait_until_equal().await;
        for (_, host) in std::mem::take(&mut self.cluster.hosts) {
            host.stop().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "soak"]
async fn unapplied_entries_of_a_follower_are_limited_in_bytes() {
    let mut threaded = ThreadedCluster::start(HIGH_LAG_MAX).await;
    threaded.faults.block_calls(true);
    // The slow follower still stores entries, but can no longer apply them.
    let value = "v".repeat(VALUE_BYTES);
    // Send 100 commands. The first 68 are enough to exceed the limit. The leader needs only the
    // other follower to commit all of them.
    let commands = (BACKLOG_BYTES_MAX + 2 * SLACK_BYTES) / VALUE_BYTES;
    for request in 1..=commands as u64 {
        assert_eq!(threaded.client.call(request, set("a", &value)).await, done());
    }
    wait_until("the limit is reached", || backlog(threaded.slow()).bytes > BACKLOG_BYTES_MAX).await;
    let Backlog { entries, bytes } = backlog(threaded.slow());
    assert!(entries < HIGH_LAG_MAX, "{entries} entries");
    assert!(bytes < BACKLOG_BYTES_MAX + SLACK_BYTES, "{bytes} bytes");
    let missing = threaded.missing_entries();
    assert!(missing > 20, "{missing} entries are missing");
    threaded.finish().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unapplied_entries_of_a_follower_are_limited_in_number() {
    const ENTRIES_MAX: u64 = 8;
    let mut threaded = ThreadedCluster::start(ENTRIES_MAX).await;
    threaded.faults.block_calls(true);
    for request in 1..=100 {
        assert_eq!(threaded.client.call(request, set("a", "v")).await, done());
    }
    wait_until("the limit is reached", || backlog(threaded.slow()).entries > ENTRIES_MAX).await;
    let missing = threaded.missing_entries();
    assert!(missing > 50, "{missing} entries are missing");
    threaded.finish().await;
}

/// Makes a node flush only on request, and limits its memtables to 1 MiB.
fn disable_flush(setup: &mut NodeSetup) {
    let state = &mut setup.settings.tuning.state;
    state.unflushed_bytes_max = 1 << 20;
    state.flush_interval = Duration::from_secs(1_000_000);
}

/// Flushes the data of a node repeatedly until `condition` is true.
async fn flush_until(host: &Host, why: &str, mut condition: impl FnMut() -> bool) {
    let flushing = async {
        while !condition() {
            host.group.state().flush_memtable().await.unwrap();
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(240), flushing).await.expect(why);
}

/// Restarts a follower with [`disable_flush`]. Returns its id, and then that of the leader.
async fn restart_without_flush(cluster: &mut Cluster) -> (u64, u64) {
    cluster.wait_until_equal().await;
    let leader = cluster.leader().await;
    let slow = cluster.follower(leader);
    let disk = cluster.stop_node(slow).await;
    cluster.try_start_node(slow, disk, disable_flush).await.unwrap();
    (slow, leader)
}

/// Returns the frames that begin a stream of appends: the header, and an append of the leader's first entry.
async fn append_frames(leader: &Host, follower: &Host) -> [Bytes; 2] {
    let header = Envelope {
        cluster: follower.group.local_node().cluster(),
        from: leader.group.local_node().name(),
        to: follower.group.local_node().name(),
        kind: Kind::AppendStream,
    };
    let first =
        leader.group.log().read_piece(leader.first_entry()..u64::MAX).await.unwrap().remove(0);
    let append = rpc::encode_append(&AppendEntriesRequest {
        vote: to_raft_vote(leader.group.log().vote().unwrap()),
        prev_log_id: None,
        leader_commit: None,
        entries: vec![to_raft_entry(first).unwrap()],
    });
    [header.encode(&[]), append]
}

#[tokio::test(start_paused = true)]
#[ignore = "soak"]
async fn follower_with_full_memtables_takes_no_entries_but_votes() {
    let mut cluster = Cluster::start().await;
    let (mut client, _) = cluster.create_session().await;
    let (slow_id, leader_id) = restart_without_flush(&mut cluster).await;
    let (slow, leader) = (&cluster.hosts[&slow_id], &cluster.hosts[&leader_id]);

    let value = "v".repeat(100_000);
    for key in 1..=60 {
        assert_eq!(client.call(key, set(&key.to_string(), &value)).await, done());
        if key == 1 {
            // Otherwise the follower gets all entries at once, before it has applied the first one.
            wait_until("the leader reaches the follower", || log_end(slow) == log_end(leader))
                .await;
        }
    }
    let state = slow.group.state();
    wait_until("the memtables are full", || state.is_at_capacity()).await;
    tokio::time::sleep(Duration::from_secs(120)).await;
    // The follower has had two minutes to take more. It may exceed its limit of 1 MiB, but must not
    // have taken all 6 MB.
    assert!(state.unflushed_bytes() < 3 << 20, "{state:?}");
    let missing = log_end(leader) - log_end(slow);
    assert!(missing > 20, "{missing} entries are missing");
    let status = leader.group.consensus().status();
    assert!(status.answering.contains(&slow_id), "the follower answers heartbeats");

    // The follower holds a new stream of appends for 30 s without an answer, and then ends it.
    let frames = futures::stream::iter(append_frames(leader, slow).await);
    let frames = frames.chain(futures::stream::pending());
    let began = tokio::time::Instant::now();
    let mut responses =
        slow.group.service().stream(Caller::Unproven, frames.boxed()).await.unwrap();
    let ended = tokio::time::timeout(Duration::from_secs(120), responses.next()).await;
    assert!(ended.expect("the stream ends").is_none());
    assert!(began.elapsed() >= Duration::from_secs(30));

    // With the leader cut off, the third node can be elected only if the slow one still votes.
    cluster.network.isolate(leader_id);
    let third = (1..=NODES).find(|node| *node != leader_id && *node != slow_id).unwrap();
    let third = &cluster.hosts[&third];
    wait_until("another node leads", || third.group.consensus().leadership().is_leader).await;
    cluster.network.heal();
    flush_until(slow, "the follower catches up", || slow.state() == third.state()).await;
}

/// The new leader does not know where the follower's log ends, and probes at the start of its own.
#[tokio::test(start_paused = true)]
async fn former_leader_catches_up_while_the_start_of_the_log_keeps_moving() {
    const KEPT: u64 = 200;
    let mut cluster = Cluster::start_with(|_, setup| {
        setup.settings.log_keep_bytes = 1;
        setup.settings.tuning.log_entries_kept_min = KEPT;
        setup.settings.tuning.state.flush_interval = Duration::from_millis(500);
    })
    .await;
    let (mut client, credentials) = cluster.create_session().await;
    let mut requests = 1..;
    let mut write = async |client: &mut ClientConnection, commands: u64| {
        for request in requests.by_ref().take(commands as usize) {
            assert_eq!(client.call(request, set("a", "1")).await, done());
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    write(&mut client, 3 * KEPT).await;
    let former = cluster.leader().await;
    let disk = cluster.stop_node(former).await;
    let mut client = cluster.resume(&credentials).await;
    write(&mut client, KEPT / 5).await;

    cluster.start_node(former, disk).await;
    let missing_from = log_end(&cluster.hosts[&former]);
    write(&mut client, KEPT / 2).await;
    assert!(log_end(&cluster.hosts[&former]) > missing_from + KEPT / 2);
}

/// The leader must not keep its log for such a follower, or its disk would become full. The follower gets a snapshot
/// later.
#[tokio::test(start_paused = true)]
#[ignore = "soak"]
async fn leader_purges_its_log_although_a_follower_takes_no_entries() {
    let mut cluster = Cluster::start_with(|_, setup| {
        setup.settings.log_keep_bytes = 64 << 10;
        setup.settings.tuning.log_entries_kept_min = 8;
    })
    .await;
    let (mut client, _) = cluster.create_session().await;
    let (slow, leader) = restart_without_flush(&mut cluster).await;
    let (slow, leader) = (&cluster.hosts[&slow], &cluster.hosts[&leader]);

    // The follower's memtables have space for about 100 of these values. So once the leader has
    // purged 300 entries, it has purged some that the follower lacks.
    let value = "v".repeat(10_000);
    let begin = log_end(slow);
    let mut request = 0;
    while leader.first_entry() < begin + 300 {
        request += 1;
        assert!(request < 1000, "the leader does not purge its log");
        assert_eq!(client.call(request, set(&request.to_string(), &value)).await, done());
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    flush_until(slow, "the follower catches up", || slow.state() == leader.state()).await;
}

#[tokio::test(start_paused = true)]
async fn leader_with_full_memtables_applies_no_commands() {
    const SESSIONS: u8 = 3;
    const COMMANDS: u64 = 38;
    let host = Host::start_with(MemoryDisk::new(), disable_flush).await.unwrap();
    let mut clients = Vec::new();
    for n in 1..=SESSIONS {
        let mut client = host.connect().await;
        client.create_with([n; 16], 36_000_000).await;
        clients.push(client);
    }
    let state = host.group.state();
    state.flush_memtable().await.unwrap();
    // Each session fills its queue. Together, the commands are larger than the memtables.
    let value = "v".repeat(100_000);
    for (n, client) in clients.iter().enumerate() {
        for request in 1..=COMMANDS {
            client.command(request, set(&format!("{n} {request}"), &value)).await;
        }
    }
    wait_until("the memtables are full", || state.is_at_capacity()).await;
    tokio::time::sleep(Duration::from_secs(120)).await;
    // The node has had two minutes to apply more. It may exceed its limit of 1 MiB, but must not
    // have applied all 11 MB.
    assert!(state.unflushed_bytes() < 7 << 20, "{state:?}");
    let mut answered = 0;
    let mut answered_so_far = || {
        answered += clients.iter_mut().map(|client| client.arrived().len()).sum::<usize>();
        answered
    };
    let all = usize::from(SESSIONS) * COMMANDS as usize;
    let early = answered_so_far();
    assert!(early < all - 20, "{early} commands are answered");
    flush_until(&host, "all commands are answered", || answered_so_far() == all).await;
}

/// The size of the *reserve*, a file that a node deletes to gain space when its disk is almost full. It is larger than
/// the unused space in the node's other files.
const RESERVE_BYTES: u64 = 16 << 20;

/// Limits the free space of a disk.
fn set_free_bytes(disk: &MemoryDisk, bytes: u64) {
    // The disk does not tell its used bytes, but they are the difference between a limit and the free space.
    disk.limit_bytes(Some(u64::MAX));
    let used = u64::MAX - disk.free_bytes().unwrap();
    disk.limit_bytes(Some(used + bytes));
}

fn is_overloaded(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Overloaded { .. })
}

#[tokio::test(start_paused = true)]
async fn almost_full_disk_accepts_sessions_reads_and_deletions() {
    let disk = MemoryDisk::new();
    let host = Host::start_with(disk.clone(), |setup| setup.settings.reserve_bytes = RESERVE_BYTES);
    let host = host.await.unwrap();
    let mut client = host.connect().await;
    client.create_with([1; 16], 36_000_000).await;
    assert_eq!(client.call(1, set("a", "1")).await, done());
    wait_until("the reserve is created", || disk.exists(RESERVE).unwrap()).await;
    let reserve = host.group.reserve();
    assert_eq!(reserve.problem(), None);

    // The disk fills up. With the space of the reserve, the node runs commands that do not grow the data.
    set_free_bytes(&disk, 0);
    wait_until("the reserve is deleted", || !disk.exists(RESERVE).unwrap()).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(reserve.is_low());
    assert!(is_overloaded(&client.call(2, set("a", "longer")).await));
    let mut other = host.connect().await;
    other.create_with([2; 16], 60_000).await;
    assert_eq!(other.call(1, get("a")).await, value("1"));
    assert!(matches!(other.call(2, delete("a")).await, Outcome::Success { .. }));

    // That space is used up too, so even a deletion is refused.
    set_free_bytes(&disk, 0);
    wait_until("the disk is full", || reserve.is_full()).await;
    assert!(is_overloaded(&other.call(3, delete("a")).await));
    // A client that announces the newest revision of the protocol gets `DiskFull` instead of `Overloaded`.
    // The announcement is a request for the topology with a special nonce. The answer's nonce has the node's revision.
    other.send(Revision::NEWEST.announcement()).await;
    let ServerMessage::Topology { nonce, .. } = other.next().await else { panic!("no topology") };
    assert_eq!(Revision::of_node(nonce), Revision::NEWEST);
    assert!(matches!(other.call(3, delete("a")).await, Outcome::DiskFull { .. }));

    disk.limit_bytes(None);
    wait_until("the reserve is created again", || disk.exists(RESERVE).unwrap()).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    // This client's command 2 was refused above, so its number is still free.
    assert_eq!(client.call(2, set("a", "longer")).await, done());
}

#[tokio::test(start_paused = true)]
async fn leader_with_a_full_disk_transfers_its_leadership() {
    let cluster =
        Cluster::start_with(|_, setup| setup.settings.reserve_bytes = RESERVE_BYTES).await;
    let (mut client, credentials) = cluster.create_session().await;
    assert_eq!(client.call(1, set("a", "1")).await, done());
    let leader = cluster.leader().await;
    set_free_bytes(&cluster.hosts[&leader].disk, 0);
    let next = cluster.new_leader(leader).await;
    let mut client = cluster.hosts[&next].resume(&credentials).await;
    assert_eq!(client.call(2, set("a", "longer")).await, done());

    // Fill the disk of the other follower too. The leader is then the only node with room, which is
    // not a majority, so it refuses commands that grow the data.
    let other = (1..=NODES).find(|node| *node != leader && *node != next).unwrap();
    set_free_bytes(&cluster.hosts[&other].disk, 0);
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(is_overloaded(&client.call(3, set("a", "longer still")).await));
    assert!(matches!(client.call(3, delete("a")).await, Outcome::Success { .. }));
}
