//! Tests of nodes that fail. A failed node transfers its leadership and stops. After a restart, it takes part again.
//!
//! A log entry holds several *operations*, such as commands. If applying one makes a node panic, the node's fault names
//! it in a [`Poison`]. An operator must then skip that operation on the stopped node.
//!
//! The nodes run in memory with the key-value module, and time is virtual. Some helpers need a word:
//!
//! - `fail_node` and `fail` cause no failure. They wait for one, and then stop the node.
//! - `call(1, ..)` sends a command with the request id 1.
//! - `create_with(key, timeout_ms)` creates a session. A repeat with the same key would get the same session.
//!
//! The last tests cover nodes that cannot compile the module in a snapshot, or do not support the engine level of their
//! cluster.
#![allow(clippy::disallowed_methods, reason = "the clock of these tests is paused")]

use crate::memory;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use memory::{Cluster, Host, ModuleFaults, NODES, done, get, set, value, wait_until};
use quorate_core::apply::{Skip, SkipScope};
use quorate_core::module::Trap;
use quorate_core::query;
use quorate_core::state::Poison;
use quorate_node::StartError;
use quorate_node::repair::skip::{SkipError, SkippableOperation};
use quorate_protocol::v2::Outcome;
use quorate_runtime::drive::Driver;
use quorate_storage::memory_disk::{Fault, MemoryDisk};
use quorate_storage::skips::Skips;

/// A value of `log_keep_bytes` that no test reaches.
const KEEP_WHOLE_LOG: u64 = 1 << 30;

/// The module faults of each node. They survive a restart.
type FaultsByNode = BTreeMap<u64, Arc<ModuleFaults>>;

async fn start(log_keep_bytes: u64) -> (Cluster, FaultsByNode) {
    let faults: FaultsByNode = (1..=NODES).map(|node| (node, Arc::default())).collect();
    let injected = faults.clone();
    let cluster = Cluster::start_with(move |node, setup| {
        setup.settings.log_keep_bytes = log_keep_bytes;
        setup.inject(&injected[&node]);
    });
    (cluster.await, faults)
}

/// Starts a cluster of one node.
async fn start_single(disk: &MemoryDisk, faults: &Arc<ModuleFaults>) -> Result<Host, StartError> {
    Host::start_with(disk.clone(), |setup| setup.inject(faults)).await
}

/// Returns the error of a node that does not start.
async fn start_error(disk: &MemoryDisk, faults: &Arc<ModuleFaults>) -> StartError {
    let error = start_single(disk, faults).await.err().expect("the node does not start");
    close_files(disk);
    error
}

/// Closes the files of a killed node. All writes are kept.
fn close_files(disk: &MemoryDisk) {
    // A simulated loss of power closes all files. It asks the closure about each write that was not synced, and the
    // answer 1 keeps that write.
    disk.lose_power(&mut |_| 1);
}

/// Makes all nodes panic at commands with the text `poison`.
fn panic_at_poison(faults: &FaultsByNode) {
    for faults in faults.values() {
        *faults.panic_text.lock().unwrap() = Some(b"poison");
    }
}

/// Makes a node fail at its next command, as if it had no memory for an instance of the module.
fn fail_at_next_command(faults: &ModuleFaults) {
    faults.call_faults.store(1, Ordering::Relaxed);
}

/// Returns the node that comes `steps` after `node` in the circle 1, 2, 3.
fn node_after(node: u64, steps: u64) -> u64 {
    1 + (node - 1 + steps) % NODES
}

fn skipped() -> Outcome {
    Outcome::Trapped { code: Trap::Skipped as u8 }
}

#[tokio::test(start_paused = true)]
async fn failed_leader_transfers_leadership_and_takes_part_after_a_restart() {
    let (mut cluster, faults) = start(KEEP_WHOLE_LOG).await;
    let leader = cluster.leader().await;
    let (mut client, credentials) = cluster.create_session().await;
    assert_eq!(client.call(1, set("a", "1")).await, done());

    fail_at_next_command(&faults[&leader]);
    client.command(2, set("a", "2")).await;
    let (fault, disk) = cluster.fail_node(leader).await;
    assert!(fault.message.contains("out of memory"), "{fault}");

    // The client got no error, and the command succeeds at the new leader.
    let mut client = cluster.resume(&credentials).await;
    assert_eq!(client.call(2, set("a", "2")).await, done());

    cluster.start_node(leader, disk).await;
    cluster.wait_until_equal().await;
    cluster.make_leader(leader).await;
    let mut client = cluster.resume(&credentials).await;
    assert_eq!(client.call(3, get("a")).await, value("2"));
    cluster.wait_until_equal().await;
}

#[tokio::test(start_paused = true)]
async fn node_that_cannot_compile_its_module_starts_once_it_can() {
    let faults = Arc::new(ModuleFaults::default());
    let host = start_single(&MemoryDisk::new(), &faults).await.unwrap();
    let mut client = host.connect().await;
    let credentials = client.create_with([1; 16], 600_000).await;
    assert_eq!(client.call(1, set("a", "1")).await, done());
    let disk = host.stop().await;

    faults.compile_faults.store(1, Ordering::Relaxed);
    let error = start_error(&disk, &faults).await;
    assert!(error.to_string().contains("the compiler"), "{error}");
    assert!(!error.needs_operator());

    let host = start_single(&disk, &faults).await.unwrap();
    let mut client = host.resume(&credentials).await;
    assert_eq!(client.call(2, get("a")).await, value("1"));
}

#[tokio::test(start_paused = true)]
async fn failed_leader_transfers_leadership_to_the_follower_with_the_whole_log() {
    for offset in [1, 2] {
        let (cluster, faults) = start(KEEP_WHOLE_LOG).await;
        let leader = cluster.leader().await;
        let behind = node_after(leader, offset);
        let up_to_date = (1..=NODES).find(|node| *node != leader && *node != behind).unwrap();
        let successor = cluster.hosts[&up_to_date].group.consensus();
        let (mut client, _) = cluster.create_session().await;
        cluster.network.isolate(behind);
        for request in 1..=5 {
            assert_eq!(client.call(request, set("a", "1")).await, done());
        }
        fail_at_next_command(&faults[&leader]);
        client.command(6, set("a", "2")).await;
        cluster.hosts[&leader].group.failure().wait().await;
        let failed_at = tokio::time::Instant::now();
        wait_until("the other node leads", || successor.leadership().is_leader).await;
        let took = failed_at.elapsed();
        assert!(took < Duration::from_secs(1), "an election timeout passed: {took:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn node_whose_disk_failed_continues_with_a_repaired_disk() {
    let (host, mut client) = Host::with_client().await;
    let credentials = client.create_with([1; 16], 600_000).await;
    assert_eq!(client.call(1, set("a", "1")).await, done());
    // The next write fails.
    host.disk.arm(Some(Fault::Change(0)));
    client.command(2, set("a", "2")).await;
    let (fault, disk) = host.fail().await;
    assert!(fault.message.contains("raft.redb"), "{fault}");

    disk.arm(None);
    let host = Host::start(disk).await;
    let mut client = host.resume(&credentials).await;
    assert_eq!(client.call(2, set("a", "2")).await, done());
    assert_eq!(client.call(3, get("a")).await, value("2"));
}

/// The two followers are a majority, so commands are still committed. Only the leader can notice its hanging write.
#[tokio::test(start_paused = true)]
async fn leader_whose_disk_hangs_gives_way() {
    let (mut cluster, _) = start(KEEP_WHOLE_LOG).await;
    let leader = cluster.leader().await;
    let (client, credentials) = cluster.create_session().await;
    let hour = Duration::from_secs(3600);
    cluster.hosts[&leader].driver.slow_disk(hour..=hour);
    client.command(1, set("a", "1")).await;
    cluster.new_leader(leader).await;
    let stalled = cluster.hosts.remove(&leader).unwrap();
    assert!(!stalled.has_failed());
    let mut client = cluster.resume(&credentials).await;
    assert_eq!(client.call(1, set("a", "1")).await, done());
}

#[tokio::test(start_paused = true)]
async fn failed_node_can_be_stopped_at_any_moment() {
    // Each round stops the node this many milliseconds after it has failed.
    for moment_ms in [0, 20, 500, 1_500, 4_100] {
        let (mut cluster, faults) = start(KEEP_WHOLE_LOG).await;
        let leader = cluster.leader().await;
        let (client, _) = cluster.create_session().await;
        fail_at_next_command(&faults[&leader]);
        client.command(1, set("a", "1")).await;
        let failed = cluster.hosts.remove(&leader).unwrap();
        failed.group.failure().wait().await;
        tokio::time::sleep(Duration::from_millis(moment_ms)).await;
        cluster.network.remove(&failed.address);
        let stopped = tokio::time::timeout(Duration::from_secs(40), failed.group.stop()).await;
        // The stop of a failed node returns its fault as an error.
        stopped.expect("the node stops within 40 s").unwrap_err();
        let disk = failed.disk.clone();
        drop(failed);

        cluster.start_node(leader, disk).await;
        cluster.leader().await;
        cluster.wait_until_equal().await;
    }
}

/// Waits until all nodes have panicked at the same operation, and stops them. Returns it, and their disks.
async fn stop_after_panics(cluster: &mut Cluster) -> (Poison, BTreeMap<u64, MemoryDisk>) {
    // Stop no node before all have failed. The last one needs the others to learn that the operation is committed.
    wait_until("all nodes fail", || cluster.hosts.values().all(Host::has_failed)).await;
    let mut poisons = Vec::new();
    let mut disks = BTreeMap::new();
    let nodes: Vec<u64> = cluster.hosts.keys().copied().collect();
    for node in nodes {
        let (fault, disk) = cluster.fail_node(node).await;
        let poison = fault.poison.expect("the node panicked at an operation");
        let expected =
            format!("applying {poison} (entry:operation) panicked: the engine is broken");
        assert_eq!(fault.message, expected);
        poisons.push(poison);
        disks.insert(node, disk);
    }
    assert!(poisons.iter().all(|poison| *poison == poisons[0]));
    (poisons[0], disks)
}

/// Finds the operation at `position` in the log entry `index`, on the disk of a stopped node.
async fn find(
    disk: &MemoryDisk,
    index: u64,
    position: u32,
) -> Result<SkippableOperation, SkipError> {
    let driver = Driver::simulation(1, 0);
    let skip = Skip { position, scope: SkipScope::Module };
    SkippableOperation::find(Arc::new(disk.clone()), &driver, index, skip).await
}

/// Skips an operation on a stopped node, like `quorate repair skip`.
async fn skip(disk: &MemoryDisk, poison: Poison) {
    let operation = find(disk, poison.index, poison.position).await.unwrap();
    assert_eq!(operation.entry_hash, poison.entry);
    operation.skip().unwrap();
}

#[tokio::test(start_paused = true)]
async fn operation_at_which_all_nodes_panic_can_be_skipped() {
    let (mut cluster, faults) = start(KEEP_WHOLE_LOG).await;
    panic_at_poison(&faults);
    let (mut client, credentials) = cluster.create_session().await;
    assert_eq!(client.call(1, set("a", "1")).await, done());
    client.command(2, set("a", "poison")).await;
    let (poison, disks) = stop_after_panics(&mut cluster).await;
    for (node, disk) in disks {
        skip(&disk, poison).await;
        cluster.start_node(node, disk).await;
    }

    let mut client = cluster.resume(&credentials).await;
    // A repeated command gets the stored outcome, and does not run.
    assert_eq!(client.call(2, set("a", "poison")).await, skipped());
    assert_eq!(client.call(3, get("a")).await, value("1"));
    assert_eq!(client.call(4, set("a", "2")).await, done());
    cluster.wait_until_equal().await;
}

#[tokio::test(start_paused = true)]
async fn node_that_panics_during_replay_starts_after_the_skip() {
    let faults = Arc::new(ModuleFaults::default());
    *faults.panic_text.lock().unwrap() = Some(b"poison");
    let host = start_single(&MemoryDisk::new(), &faults).await.unwrap();
    let mut client = host.connect().await;
    let credentials = client.create_with([1; 16], 3_600_000).await;
    client.command(1, set("a", "poison")).await;
    let (fault, disk) = host.fail().await;
    let poison = fault.poison.expect("the node panicked at an operation");

    let error = start_error(&disk, &faults).await;
    assert!(error.needs_operator());
    assert!(matches!(&error, StartError::Replay(fault) if fault.poison == Some(poison)), "{error}");

    skip(&disk, poison).await;
    let host = start_single(&disk, &faults).await.unwrap();
    let mut client = host.resume(&credentials).await;
    assert_eq!(client.call(1, set("a", "poison")).await, skipped());
    assert_eq!(client.call(2, set("a", "2")).await, done());

    // An applied operation cannot be skipped again. The skip survives a restart.
    let disk = host.stop().await;
    let error = find(&disk, poison.index, poison.position).await.unwrap_err();
    assert!(matches!(error, SkipError::Applied { .. }), "{error}");
    let host = start_single(&disk, &faults).await.unwrap();
    let mut client = host.resume(&credentials).await;
    assert_eq!(client.call(1, set("a", "poison")).await, skipped());
}

#[tokio::test(start_paused = true)]
async fn unknown_operation_cannot_be_skipped() {
    let (host, mut client) = Host::with_client().await;
    client.create_with([1; 16], 600_000).await;
    // The node is killed before it flushes this entry. Otherwise the entry would count as applied on its disk.
    assert_eq!(client.call(1, set("a", "1")).await, done());
    let last = host.last_entry();
    let disk = host.switch_off().await;
    close_files(&disk);
    // The entry has no operation at position 7.
    let error = find(&disk, last, 7).await.unwrap_err();
    assert!(matches!(error, SkipError::NoOperation { .. }), "{error}");
    let error = find(&disk, last + 100, 0).await.unwrap_err();
    assert!(matches!(error, SkipError::NoEntry { .. }), "{error}");
}

#[tokio::test(start_paused = true)]
async fn node_that_gets_a_snapshot_needs_no_skip() {
    let (mut cluster, faults) = start(KEEP_WHOLE_LOG).await;
    panic_at_poison(&faults);
    let (mut client, credentials) = cluster.create_session().await;
    assert_eq!(client.call(1, set("a", "1")).await, done());
    let behind = cluster.follower(cluster.leader().await);
    let old_disk = cluster.stop_node(behind).await;
    client.command(2, set("a", "poison")).await;

    // Skip the operation on the two running nodes.
    let mut skipped_index = 0;
    for _ in 0..2 {
        // The second node may reach the operation only when the first one runs again.
        let failed = || cluster.hosts.iter().find(|(_, host)| host.has_failed());
        wait_until("a node fails", || failed().is_some()).await;
        let node = *failed().unwrap().0;
        let (fault, disk) = cluster.fail_node(node).await;
        let poison = fault.poison.expect("the node panicked at an operation");
        skipped_index = poison.index;
        skip(&disk, poison).await;
        cluster.start_node(node, disk).await;
    }
    let mut client = cluster.resume(&credentials).await;
    assert_eq!(client.call(3, set("a", "2")).await, done());
    // Nodes purge a skipped entry even if the log is short, so that no other node gets it.
    wait_until("the skipped entry is purged", || {
        cluster.hosts.values().all(|host| host.first_entry() > skipped_index)
    })
    .await;

    cluster.start_node(behind, old_disk).await;
    cluster.wait_until_equal().await;
    let host = &cluster.hosts[&behind];
    // The node has no skip at any index, because it has received a snapshot instead of the entry.
    assert_eq!(Skips::open(&host.disk).unwrap().newest(u64::MAX), None);
    assert!(host.metrics.snapshot_bytes.get() > 0);
}

/// openraft stops a node that cannot install a snapshot. So the node first compiles the module in the snapshot, and
/// refuses the snapshot if that fails. Here it fails twice, and the third attempt succeeds.
#[tokio::test(start_paused = true)]
#[ignore = "soak"]
async fn node_refuses_a_snapshot_with_a_module_that_it_cannot_compile() {
    // The nodes keep as little log as they may, so the stopped node will need a snapshot.
    let (mut cluster, faults) = start(1).await;
    let (mut client, _) = cluster.create_session().await;
    let leader = cluster.leader().await;
    let behind = cluster.follower(leader);
    // Let the node apply its whole log before it stops. Otherwise it would meet the compile fault
    // while it applies the rest, and not at the snapshot.
    cluster.wait_until_equal().await;
    let disk = cluster.stop_node(behind).await;
    for request in 1..=1_400 {
        let outcome = client.call(request, set("a", &request.to_string())).await;
        assert_eq!(outcome, done());
    }
    wait_until("the leader purges its log", || cluster.hosts[&leader].first_entry() > 200).await;

    cluster.start_node(behind, disk).await;
    let compile_faults = &faults[&behind].compile_faults;
    compile_faults.store(2, Ordering::Relaxed);
    cluster.wait_until_equal().await;
    assert_eq!(compile_faults.load(Ordering::Relaxed), 0);
    let host = &cluster.hosts[&behind];
    assert!(!host.has_failed());
    assert!(host.metrics.snapshot_bytes.get() > 0);
}

/// Returns the active engine level of each node. A level is a version of the engine's behaviour that all nodes share.
fn engine_levels(cluster: &Cluster) -> Vec<u32> {
    let level = |host: &Host| query::levels(&*host.group.state().view()).unwrap().engine;
    cluster.hosts.values().map(level).collect()
}

#[tokio::test(start_paused = true)]
#[ignore = "soak"]
async fn level_is_raised_once_all_nodes_know_it() {
    let (mut cluster, faults) = start(KEEP_WHOLE_LOG).await;
    let next = quorate_engine::LEVEL + 1;
    // Upgrade one node after the other.
    for node in 1..=NODES {
        tokio::time::sleep(Duration::from_secs(60)).await;
        cluster.wait_until_equal().await;
        assert_eq!(engine_levels(&cluster), [next - 1; 3], "before node {node}");
        // The level has stayed for a minute, because this node still lacks the next one. Upgrade
        // it.
        let disk = cluster.stop_node(node).await;
        faults[&node].level_max.store(next, Ordering::Relaxed);
        if node == NODES {
            // Both running nodes support the next level. But the stopped one may be old, so the level stays.
            tokio::time::sleep(Duration::from_secs(60)).await;
            assert_eq!(engine_levels(&cluster), [next - 1; 2]);
        }
        cluster.start_node(node, disk).await;
    }
    wait_until("the level is raised on all nodes", || engine_levels(&cluster) == [next; 3]).await;

    // The level is raised only once.
    cluster.wait_until_equal().await;
    let raised = cluster.hosts[&1].state();
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(cluster.hosts[&1].state(), raised);

    // A follower with an old release refuses to start. A `level_max` of 0 ends the pretended upgrade, so the node
    // supports only the level of this build again.
    let old = node_after(cluster.leader().await, 1);
    let disk = cluster.stop_node(old).await;
    faults[&old].level_max.store(0, Ordering::Relaxed);
    let started = cluster.try_start_node(old, disk.clone(), |_| ()).await;
    let error = started.unwrap_err().to_string();
    assert!(error.contains("it needs a newer one"), "{error}");
    close_files(&disk);
    let (mut client, _) = cluster.create_session().await;
    assert_eq!(client.call(1, set("a", "1")).await, done());

    // The node continues with the new release.
    faults[&old].level_max.store(next, Ordering::Relaxed);
    cluster.start_node(old, disk).await;
    cluster.wait_until_equal().await;
}
