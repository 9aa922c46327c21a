//! Tests nodes with `cluster.form = false`, which form a new cluster only when an operator runs `quorate cluster form`.
//!
//! The setting keeps nodes that have lost their disks from starting a second, empty cluster. The nodes are in memory,
//! and time is virtual. A *founder* is a node that the configuration lists as one of the first members.
//!
//! `cluster.join(4)` opens seat 4, and starts a node in it. `fail_node` waits until a node fails by itself, and then
//! stops it.

use std::sync::Arc;
use std::time::Duration;

use quorate_node::Obstacle;
use quorate_node::repair::new_cluster::restore;
use quorate_raft::types::NodeId;
use quorate_runtime::drive::Driver;
use quorate_storage::memory_disk::MemoryDisk;

use crate::forks::save_snapshot;
use crate::memory::{Cluster, Host, NodeSetup, done, get, set, value};

/// Starts nodes without data. Those in `may_form` have `cluster.form = true`.
async fn start(nodes: &[NodeId], may_form: &'static [NodeId]) -> Cluster {
    let mut cluster =
        Cluster::new(move |node, setup| setup.settings.may_form = may_form.contains(&node));
    for node in nodes {
        cluster.start_node(*node, MemoryDisk::new()).await;
    }
    cluster
}

/// Sends `quorate cluster form` to a node. Returns false if the node belongs to a cluster already.
async fn form(cluster: &Cluster, node: NodeId) -> Result<bool, Obstacle> {
    cluster.hosts[&node].group.formation().command().await
}

/// Waits for a minute, and checks that no node has a cluster id. All zeros means none.
async fn assert_no_cluster(cluster: &Cluster) {
    tokio::time::sleep(Duration::from_secs(60)).await;
    for (node, host) in &cluster.hosts {
        assert_eq!(host.group.local_node().cluster(), [0; 16], "node {node}");
    }
}

/// Configures node 1 as the only founder.
fn alone(setup: &mut NodeSetup) {
    setup.settings.peers.retain(|node, _| *node == 1);
}

#[tokio::test(start_paused = true)]
async fn any_one_node_passes_the_command_on_and_a_repeat_changes_nothing() {
    for asked in [1, 3] {
        let cluster = start(&[1, 2, 3], &[]).await;
        assert_no_cluster(&cluster).await;
        let problem = cluster.hosts[&2].group.health().problem.unwrap();
        assert!(problem.contains("`quorate cluster form`"), "{problem}");
        let formation = cluster.hosts[&asked].group.formation();
        assert!(formation.founders().await.unwrap().into_keys().eq(1..=3));
        assert!(form(&cluster, asked).await.unwrap());
        assert!(!form(&cluster, asked).await.unwrap());
        assert!(formation.founders().await.unwrap().is_empty());
        cluster.wait_for_members(&[1, 2, 3]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn refused_command_leaves_no_permission() {
    let mut cluster = start(&[1, 2], &[]).await;

    // Node 3 is not running yet.
    for asked in [1, 2] {
        let refusal = form(&cluster, asked).await.unwrap_err();
        assert!(matches!(refusal, Obstacle::Unanswered { node: 3, .. }), "{refusal}");
    }

    // When it starts, the refused commands have no effect.
    cluster.start_node(3, MemoryDisk::new()).await;
    assert_no_cluster(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn one_waiting_node_keeps_the_others_from_forming() {
    let cluster = start(&[1, 2, 3], &[1, 2]).await;
    assert_no_cluster(&cluster).await;
    assert!(form(&cluster, 2).await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn lost_disks_give_no_second_cluster() {
    let mut cluster = start(&[1, 2, 3], &[]).await;
    form(&cluster, 1).await.unwrap();
    cluster.wait_for_members(&[1, 2, 3]).await;
    cluster.wait_until_equal().await;

    // Two nodes lose their disks. Node 3 still has the cluster, so the command is refused.
    for node in [1, 2] {
        cluster.kill_node(node).await;
        cluster.start_node(node, MemoryDisk::new()).await;
    }
    for asked in [1, 2] {
        assert!(matches!(form(&cluster, asked).await, Err(Obstacle::Cluster(_))));
    }

    // When all data is gone, the nodes wait, and the command works again.
    cluster.kill_node(3).await;
    cluster.start_node(3, MemoryDisk::new()).await;
    assert_no_cluster(&cluster).await;
    assert!(form(&cluster, 2).await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn founders_without_data_listen_for_the_members_that_joined_later() {
    for asked in [1, 3] {
        let mut cluster = start(&[1, 2, 3], &[]).await;
        form(&cluster, 1).await.unwrap();
        cluster.wait_for_members(&[1, 2, 3]).await;
        cluster.join(4).await;
        cluster.join(5).await;
        cluster.wait_for_members(&[1, 2, 3, 4, 5]).await;

        // All three founders lose their disks. Nodes 4 and 5 are not in their configuration, but keep calling them.
        for node in [1, 2, 3] {
            cluster.kill_node(node).await;
        }
        tokio::time::sleep(Duration::from_secs(60)).await;
        for node in [1, 2, 3] {
            cluster.start_node(node, MemoryDisk::new()).await;
        }
        let refusal = form(&cluster, asked).await.unwrap_err();
        assert!(refusal.to_string().contains("as a member of a running cluster"), "{refusal}");
    }
}

#[tokio::test(start_paused = true)]
async fn single_node_waits_too_and_listens_for_its_old_cluster() {
    let mut cluster = start(&[], &[]).await;
    cluster.try_start_node(1, MemoryDisk::new(), alone).await.unwrap();
    assert_no_cluster(&cluster).await;
    assert!(form(&cluster, 1).await.unwrap());
    cluster.join(2).await;
    cluster.join(3).await;
    cluster.wait_for_members(&[1, 2, 3]).await;

    // The founder loses its disk, and hears from the two members that have joined it.
    cluster.kill_node(1).await;
    cluster.try_start_node(1, MemoryDisk::new(), alone).await.unwrap();
    assert!(form(&cluster, 1).await.is_err());
    let (fault, _) = cluster.fail_node(1).await;
    assert!(fault.needs_operator, "{fault}");
}

#[tokio::test(start_paused = true)]
async fn directory_in_which_a_node_has_waited_counts_as_empty() {
    let old = Host::start(MemoryDisk::new()).await;
    let mut client = old.connect().await;
    client.create().await;
    assert_eq!(client.call(1, set("a", "1")).await, done());
    let snapshot = save_snapshot(&old).await;

    // Two nodes wait for the command, and leave their files behind.
    let mut cluster = start(&[1, 2], &[]).await;
    let first = cluster.stop_node(1).await;
    let second = cluster.kill_node(2).await;

    // The first directory accepts a restore as node 1, but only once. The arguments of the driver, a seed and a time,
    // are arbitrary.
    let driver = Driver::simulation(1001, 0);
    restore(Arc::new(first.clone()), &driver, 1, snapshot.as_slice()).await.unwrap();
    assert!(restore(Arc::new(first.clone()), &driver, 1, snapshot.as_slice()).await.is_err());
    cluster.start_node(1, first).await;

    // The second directory accepts a new id. Seat 3 is opened first, so that the id 2 is used up.
    cluster.open_seat(3).await;
    cluster.open_seat(2).await;
    assert_eq!(cluster.take_seat(2, second).await, 1002);
    cluster.wait_until_equal().await;
    let (mut client, _) = cluster.create_session().await;
    assert_eq!(client.call(1, get("a")).await, value("1"));
}
