//! Tests a cluster that has lost committed entries, because a voter has returned with an older copy of its disk.
//!
//! Raft cannot prevent that loss. But a node that still has the entries must notice it, and must stop instead of
//! overwriting them. The three nodes are in memory, with the module kv.
//!
//! The first argument of `call` is the number of the command in its session. `fail_node` waits until a node fails by
//! itself, and then stops it. A *repair* makes one stopped node a cluster of its own.

use std::sync::Arc;
use std::time::Duration;

use quorate_node::StartError;
use quorate_node::repair::new_cluster::Survivor;
use quorate_raft::rpc::Kind;
use quorate_runtime::drive::Driver;
use quorate_storage::memory_disk::MemoryDisk;

use crate::memory::{Cluster, done, get, set, value, wait_until};

/// The term in which the lost entries are written.
#[derive(Clone, Copy, PartialEq)]
enum LostTerm {
    /// The term in which the disk was copied.
    Same,
    /// A later term. Neither the copied disk nor node 3 has seen it, so nodes 2 and 3 can use its number again, for a
    /// different leader.
    Next,
}

/// The disks of nodes 2 and 3, from before the lost entries.
type OldDisks = [MemoryDisk; 2];

/// Lets nodes 1 and 2 acknowledge commands. Then nodes 2 and 3 continue without these commands, and commit
/// `later_commands` new ones.
///
/// Returns the cluster of nodes 2 and 3, and the disk of node 1, which has all acknowledged commands.
async fn lose_entries(lost_term: LostTerm, later_commands: u64) -> (Cluster, MemoryDisk) {
    let (mut cluster, old_disks) = acknowledge_commands(lost_term, 5).await;
    let complete = cluster.kill_node(1).await;
    continue_with(&mut cluster, old_disks, later_commands).await;
    (cluster, complete)
}

async fn acknowledge_commands(lost_term: LostTerm, commands: u64) -> (Cluster, OldDisks) {
    let mut cluster = Cluster::start().await;
    // Node 1 will write the lost entries. If node 2 leads until the copy, node 1 needs an election and a new term.
    cluster.make_leader(if lost_term == LostTerm::Same { 1 } else { 2 }).await;
    // Wait for a flush, which comes every 5 s. The repair in the last test reads the members from the flushed state.
    tokio::time::sleep(Duration::from_secs(6)).await;
    cluster.wait_until_equal().await;

    // Node 3 stops, and the disk of node 2 is copied.
    let disk_of_node_3 = cluster.stop_node(3).await;
    let older_copy = cluster.hosts[&2].disk.copy();

    cluster.make_leader(1).await;
    let (mut client, _) = cluster.create_session().await;
    for number in 1..=commands {
        assert_eq!(client.call(number, set("a", "acknowledged")).await, done());
    }
    (cluster, [older_copy, disk_of_node_3])
}

/// Node 2 returns with the copy. Together with node 3, it is a majority that lacks the acknowledged commands.
async fn continue_with(cluster: &mut Cluster, old_disks: OldDisks, later_commands: u64) {
    cluster.kill_node(2).await;
    for (node, disk) in [2, 3].into_iter().zip(old_disks) {
        cluster.start_node(node, disk).await;
    }
    let (mut client, _) = cluster.create_session().await;
    for number in 1..=later_commands {
        assert_eq!(client.call(number, set("b", "later")).await, done());
    }
}

/// Lets nodes 2 and 3 begin a further term.
async fn change_leader(cluster: &Cluster) {
    cluster.make_leader(cluster.follower(cluster.leader().await)).await;
}

#[tokio::test(start_paused = true)]
async fn node_stops_if_its_leader_lacks_a_committed_entry() {
    for lost_term in [LostTerm::Same, LostTerm::Next] {
        // The log of the new leader ends before the lost entries, among them, or after them.
        for later_commands in [0, 2, 40] {
            let (mut cluster, complete) = lose_entries(lost_term, later_commands).await;
            cluster.start_node(1, complete).await;
            let (fault, _) = cluster.fail_node(1).await;
            assert!(fault.needs_operator, "{fault}");
            assert!(fault.message.contains("the cluster has lost committed entries"), "{fault}");
        }
    }
}

/// After another election, the terms and indexes of the two logs agree. Only the content of the entries differs.
#[tokio::test(start_paused = true)]
async fn node_stops_if_its_leader_has_other_entries_with_the_same_ids() {
    // With these lengths, the leader begins to send at the end of node 1's log, or before the lost entries.
    for (lost_commands, later_commands) in [(3, 24), (5, 40)] {
        let (mut cluster, old_disks) = acknowledge_commands(LostTerm::Next, lost_commands).await;
        let complete = cluster.kill_node(1).await;
        continue_with(&mut cluster, old_disks, later_commands).await;
        change_leader(&cluster).await;
        cluster.start_node(1, complete).await;
        let (fault, _) = cluster.fail_node(1).await;
        assert!(fault.needs_operator, "{fault}");
        assert!(fault.message.contains("has a different entry"), "{lost_commands}: {fault}");
    }
}

#[tokio::test(start_paused = true)]
async fn former_leader_with_other_entries_does_not_stop_the_majority() {
    let (mut cluster, old_disks) = acknowledge_commands(LostTerm::Next, 5).await;
    cluster.network.isolate(1);
    // This gives node 1 an entry that it keeps trying to send.
    let mut client = cluster.connect().await;
    tokio::time::timeout(Duration::from_millis(100), client.create()).await.unwrap_err();
    // Node 1 keeps running, but the clients of this test do not see it.
    let former_leader = cluster.hosts.remove(&1).unwrap();
    continue_with(&mut cluster, old_disks, 40).await;
    change_leader(&cluster).await;
    cluster.hosts.insert(1, former_leader);

    // At first, only the stream from node 1 to node 2 arrives. Any other answer would end the leadership before it.
    cluster.network.heal();
    cluster.network.lose_calls(Some(Kind::Append));
    for (from, to) in [(1, 3), (2, 1), (3, 1)] {
        cluster.network.refuse(from, to);
    }
    wait_until("node 1 learns of the later term", || {
        !cluster.hosts[&1].group.consensus().leadership().is_leader
    })
    .await;
    cluster.network.lose_calls(None);
    cluster.network.heal();

    cluster.fail_node(1).await;
    let mut client = cluster.connect().await;
    client.create().await;
    assert_eq!(client.call(1, get("b")).await, value("later"));
}

#[tokio::test(start_paused = true)]
async fn node_keeps_lost_entries_until_a_repair_begins_a_cluster_with_them() {
    let (mut cluster, complete) = lose_entries(LostTerm::Same, 40).await;
    cluster.start_node(1, complete).await;
    let (_, complete) = cluster.fail_node(1).await;
    let error = cluster.try_start_node(1, complete.clone(), |_| ()).await.unwrap_err();
    assert!(matches!(error, StartError::EntriesLost(_)) && error.needs_operator(), "{error}");

    // The operator stops the others, and makes node 1 a new cluster, as `quorate repair quorum` does.
    cluster.stop_node(2).await;
    cluster.stop_node(3).await;
    // The driver gives the repair its clock and its random numbers. Its arguments are a seed and the start time.
    let survivor = Survivor::inspect(Arc::new(complete.clone()), Driver::simulation(1001, 0));
    survivor.await.unwrap().begin_cluster().await.unwrap();
    cluster.start_node(1, complete).await;
    let (mut client, _) = cluster.create_session().await;
    assert_eq!(client.call(1, get("a")).await, value("acknowledged"));
}
