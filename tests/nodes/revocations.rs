//! Tests which list of clients a node uses after a restart. This replicated list has the keys that may connect, and
//! those that were revoked.
//!
//! The node has version 0 of the list. While it is down, the cluster revokes a key, which gives version 1. Its
//! old list would admit that key, so the node first tries to catch up. Without a leader, it falls back on the old list.
//!
//! The nodes are in memory, and time is virtual.

use std::time::Duration;

use quorate_core::access::{AccessChange, RevokedKey};
use quorate_raft::rpc::Kind;
use quorate_raft::types::NodeId;
use quorate_storage::memory_disk::MemoryDisk;
use tokio::time::sleep;

use crate::memory::{Cluster, wait_until};

const STOPPED: NodeId = 3;

/// Starts a cluster, stops the node [`STOPPED`], and revokes a key. Also returns the disk of that node.
async fn revoke_without_one_node() -> (Cluster, MemoryDisk) {
    let mut cluster = Cluster::start().await;
    cluster.make_leader(1).await;
    cluster.wait_until_equal().await;
    let disk = cluster.stop_node(STOPPED).await;
    let revoke = vec![RevokedKey { name: "billing".to_owned(), key: [1; 32] }];
    // The change replaces version 0. The key of the cluster does not matter here.
    let change = AccessChange { replaces: 0, cluster_key: [0; 32], add: Vec::new(), revoke };
    Box::pin(cluster.hosts[&1].group.change_access(change)).await.unwrap();
    (cluster, disk)
}

/// Returns the version of the list that the node [`STOPPED`] uses, or `None` if it uses no list yet.
fn version_in_use(cluster: &Cluster) -> Option<u64> {
    let list = cluster.hosts[&STOPPED].group.access().list.borrow();
    list.as_ref().map(|list| list.version)
}

#[tokio::test(start_paused = true)]
async fn restarted_node_uses_no_list_until_it_has_caught_up() {
    let (mut cluster, disk) = revoke_without_one_node().await;
    // Keep the leader's entries from the node, so that it cannot catch up.
    cluster.network.lose_calls(Some(Kind::AppendStream));
    cluster.start_node(STOPPED, disk).await;
    sleep(Duration::from_millis(300)).await;
    assert_ne!(version_in_use(&cluster), Some(0));

    cluster.network.lose_calls(None);
    wait_until("the node has a list", || version_in_use(&cluster).is_some()).await;
    assert_eq!(version_in_use(&cluster), Some(1));
}

#[tokio::test(start_paused = true)]
async fn restarted_node_without_a_leader_uses_its_own_list() {
    let (mut cluster, disk) = revoke_without_one_node().await;
    cluster.kill_node(1).await;
    cluster.kill_node(2).await;
    cluster.start_node(STOPPED, disk).await;
    wait_until("the node has a list", || version_in_use(&cluster).is_some()).await;
    assert_eq!(version_in_use(&cluster), Some(0));
}
