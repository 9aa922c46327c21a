//! Tests nodes that start with a copy of a data directory, such as a restored image of a disk.
//!
//! The nodes are in memory with the module kv, and time is virtual. `call(1, ..)` sends the command with request id 1.

use crate::memory;

use std::time::Duration;

use memory::{ClientConnection, Cluster, NODES, done, set, wait_until};
use quorate_node::{Exclusion, StartError};
use quorate_storage::disk::Disk as _;
use quorate_storage::memory_disk::MemoryDisk;

/// If the copy started, it and another node could elect a leader without the vote of the original.
#[tokio::test(start_paused = true)]
async fn copy_does_not_start_while_its_node_runs() {
    let mut cluster = Cluster::start().await;
    let disk = cluster.stop_node(3).await;
    let copy = disk.copy();
    cluster.start_node(3, disk).await;
    let exclusion = lasting_exclusion(&mut cluster, 3, &copy).await;
    assert!(matches!(exclusion, Exclusion::RunsElsewhere { node: 3, .. }), "{exclusion}");
}

/// Checks that a node is refused with this disk, and again for the same reason while it reaches no other node.
pub(crate) async fn lasting_exclusion(
    cluster: &mut Cluster,
    node: u64,
    disk: &MemoryDisk,
) -> Exclusion {
    let first = cluster.try_start_node(node, disk.clone(), |_| ()).await.unwrap_err();
    let again = exclusion_without_witness(cluster, node, disk).await;
    assert_eq!(again.to_string(), first.to_string());
    again
}

pub(crate) async fn exclusion_without_witness(
    cluster: &mut Cluster,
    node: u64,
    disk: &MemoryDisk,
) -> Exclusion {
    cluster.network.isolate(node);
    let error = cluster.try_start_node(node, disk.copy(), |_| ()).await.unwrap_err();
    cluster.network.heal();
    match error {
        StartError::Excluded(exclusion) => exclusion,
        other => panic!("{other}"),
    }
}

/// A stopped node with an old copy of its disk. The node acknowledged more entries after the copy.
struct OldCopy {
    cluster: Cluster,
    client: ClientConnection,
    node: u64,
    /// The copy.
    old: MemoryDisk,
    /// The original disk, with all acknowledged entries.
    newest: MemoryDisk,
}

impl OldCopy {
    async fn create() -> Self {
        let mut cluster = Cluster::start().await;
        let leader = cluster.leader().await;
        // The node after the leader is a follower.
        let node = 1 + leader % NODES;
        let (mut client, _) = cluster.create_session().await;
        assert_eq!(client.call(1, set("a", "1")).await, done());
        cluster.wait_until_equal().await;
        let disk = cluster.stop_node(node).await;
        let old = disk.copy();
        cluster.start_node(node, disk).await;
        assert_eq!(client.call(2, set("a", "2")).await, done());
        cluster.wait_until_equal().await;
        // The node may have applied the entry before its acknowledgement arrives.
        wait_until("the leader gets the acknowledgement", || {
            let status = cluster.hosts[&leader].group.consensus().status();
            status.replicated.get(&node) == Some(&status.last_log_index)
        })
        .await;
        let newest = cluster.stop_node(node).await;
        Self { cluster, client, node, old, newest }
    }
}

#[tokio::test(start_paused = true)]
async fn old_copy_is_refused_if_another_node_knows_the_missing_entries() {
    let OldCopy { mut cluster, mut client, node, old, newest } = OldCopy::create().await;
    let exclusion = lasting_exclusion(&mut cluster, node, &old).await;
    assert!(matches!(exclusion, Exclusion::OlderCopy { .. }), "{exclusion}");
    assert!(exclusion.to_string().contains("its file `excluded`"), "{exclusion}");
    assert_eq!(client.call(3, set("a", "3")).await, done());

    // The operator copies the newest files over the old ones, so the marker stays.
    newest.place("excluded", old.contents("excluded").unwrap());
    cluster.start_node(node, newest.clone()).await;
    assert!(!newest.exists("excluded").unwrap());
    cluster.wait_until_equal().await;
}

#[tokio::test(start_paused = true)]
async fn old_copy_that_started_alone_gets_no_entries() {
    let OldCopy { mut cluster, mut client, node, old, .. } = OldCopy::create().await;
    // In isolation, the copy cannot learn at its start that it is old.
    cluster.network.isolate(node);
    cluster.start_node(node, old).await;
    let before = cluster.hosts[&node].state();
    cluster.network.heal();
    for request in 3..20 {
        assert_eq!(client.call(request, set("a", "3")).await, done());
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    // The leader remembers that this node has acknowledged more than the copy has. So the copy must not catch up, and
    // the other nodes must go on unharmed.
    assert_eq!(cluster.hosts[&node].state(), before);
    let mut others = cluster.hosts.iter().filter(|(id, _)| **id != node);
    assert!(others.all(|(_, host)| !host.has_failed()));

    let (_, disk) = cluster.fail_node(node).await;
    let exclusion = exclusion_without_witness(&mut cluster, node, &disk).await;
    assert!(matches!(exclusion, Exclusion::OlderCopy { .. }), "{exclusion}");
}

/// Two errors fit here: the copy is old, and its node runs. `OlderCopy` would be the wrong choice. It tells the
/// operator to start the newest data directory, which already runs.
#[tokio::test(start_paused = true)]
async fn older_copy_learns_that_its_node_runs() {
    let OldCopy { mut cluster, node, old, newest, .. } = OldCopy::create().await;
    cluster.start_node(node, newest).await;
    let error = cluster.try_start_node(node, old, |_| ()).await.unwrap_err();
    assert!(matches!(error, StartError::Excluded(Exclusion::RunsElsewhere { .. })), "{error}");
}
