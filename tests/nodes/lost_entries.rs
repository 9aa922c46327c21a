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
use quorate_runtime::drive::Driver;
use quorate_storage::memory_disk::MemoryDisk;

use crate::memory::{Cluster, done, get, set, value};

/// The term in which the lost entries are written.
#[derive(Clone, Copy, PartialEq)]
enum LostTerm {
    /// The term in which the disk was copied.
    Same,
    /// A later term. Neither the copied disk nor node 3 has seen it, so nodes 2 and 3 can use its number again, for a
    /// different leader.
    Next,
}

/// Lets nodes 1 and 2 acknowledge commands. Then nodes 2 and 3 continue without these commands, and commit
/// `later_commands` new ones.
///
/// Returns the cluster of nodes 2 and 3, and the disk of node 1, which has all acknowledged commands.
async fn lose_entries(lost_term: LostTerm, later_commands: u64) -> (Cluster, MemoryDisk) {
    let mut cluster = Cluster::start().await;
    // Node 1 will write the lost entries. If node 2 leads until the copy, node 1 needs an election and a new term.
    cluster.make_leader(if lost_term == LostTerm::Same { 1 } else { 2 }).await;
    // Wait for a flush, which comes every 5 s. The repair in the second test reads the members from the flushed state.
    tokio::time::sleep(Duration::from_secs(6)).await;
    cluster.wait_until_equal().await;

    // Node 3 stops, and the disk of node 2 is copied.
    let disk_of_node_3 = cluster.stop_node(3).await;
    let older_copy = cluster.hosts[&2].disk.copy();

    // Nodes 1 and 2 acknowledge commands, and are killed.
    cluster.make_leader(1).await;
    let (mut client, _) = cluster.create_session().await;
    for number in 1..=5 {
        assert_eq!(client.call(number, set("a", "acknowledged")).await, done());
    }
    let complete = cluster.kill_node(1).await;
    cluster.kill_node(2).await;

    // Node 2 returns with the copy. Together with node 3, it is a majority that lacks these commands.
    cluster.start_node(2, older_copy).await;
    cluster.start_node(3, disk_of_node_3).await;
    let (mut client, _) = cluster.create_session().await;
    for number in 1..=later_commands {
        assert_eq!(client.call(number, set("b", "later")).await, done());
    }
    (cluster, complete)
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
