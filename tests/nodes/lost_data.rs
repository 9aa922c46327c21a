//! Tests nodes whose data directory is empty, half filled, or in use twice.
//!
//! The nodes are in memory with the module kv, and time is virtual. A *repaired* node is one that `quorate repair
//! quorum` has turned into a cluster of its own. The tests do this through [`Survivor`].

use std::sync::Arc;
use std::time::Duration;

use quorate_node::repair::new_cluster::{Survivor, restore};
use quorate_node::{Exclusion, StartError};
use quorate_raft::network::other_cluster::Sighting;
use quorate_runtime::drive::Driver;
use quorate_storage::disk::Disk as _;
use quorate_storage::memory_disk::{Fault, MemoryDisk};
use tokio::time::timeout;

use crate::forks::save_snapshot;
use crate::memory::{Cluster, Host, NodeSetup, done, get, set, value, wait_until};
use crate::restored::{exclusion_without_witness, lasting_exclusion};

/// Returns a cluster that began with node 1 alone, and has grown to three voters.
async fn grown_cluster() -> Cluster {
    let mut cluster = Cluster::start_alone().await;
    cluster.join(2).await;
    cluster.join(3).await;
    cluster.wait_for_members(&[1, 2, 3]).await;
    cluster
}

/// Configures node 1 as the only founding member.
fn alone(setup: &mut NodeSetup) {
    setup.settings.peers.retain(|node, _| *node == 1);
}

#[tokio::test(start_paused = true)]
async fn first_node_with_an_empty_directory_forms_no_second_cluster() {
    let mut cluster = grown_cluster().await;
    cluster.kill_node(1).await;
    cluster.try_start_node(1, MemoryDisk::new(), alone).await.unwrap();
    let local_node = cluster.hosts[&1].group.local_node().clone();
    // `fail_node` causes no failure. It waits until the node fails by itself, and then stops it.
    let (fault, disk) = cluster.fail_node(1).await;
    assert!(fault.needs_operator && fault.message.contains("empty data directory"), "{fault}");
    // All zeros means no cluster.
    assert_eq!(local_node.cluster(), [0; 16]);

    // The node remembers the call.
    cluster.network.isolate(1);
    cluster.try_start_node(1, disk.copy(), alone).await.unwrap();
    assert_eq!(cluster.fail_node(1).await.0.message, fault.message);
}

#[tokio::test(start_paused = true)]
async fn empty_founders_form_no_cluster_if_one_of_them_was_ever_called() {
    // Node 1 would form the cluster, and node 2 would only agree to it.
    for called in [1, 2] {
        let mut cluster = Cluster::start().await;
        cluster.wait_until_equal().await;
        cluster.kill_node(called).await;
        let disk = MemoryDisk::new();
        cluster.start_node(called, disk.clone()).await;
        wait_until("the node remembers a call", || disk.exists("data-missing").unwrap()).await;

        let disk = cluster.stop_node(called).await;
        let others = [3 - called, 3];
        for node in others {
            cluster.kill_node(node).await;
        }
        cluster.start_node(called, disk).await;
        for node in others {
            cluster.start_node(node, MemoryDisk::new()).await;
        }
        // Only the operator can say that the old cluster is gone.
        let has_cluster = || cluster.hosts[&1].has_cluster();
        let formed = timeout(Duration::from_secs(10), wait_until("a cluster", has_cluster));
        assert!(formed.await.is_err(), "node {called} has forgotten the call");
        assert!(cluster.hosts[&1].group.formation().command().await.unwrap());
        cluster.leader().await;
    }
}

#[tokio::test(start_paused = true)]
async fn second_cluster_stops_for_good_when_the_first_one_returns() {
    let mut cluster = grown_cluster().await;
    cluster.kill_node(1).await;
    // Node 1 returns with an empty disk, hears from nobody, and so forms a second cluster.
    cluster.network.isolate(1);
    cluster.try_start_node(1, MemoryDisk::new(), alone).await.unwrap();
    cluster.hosts[&1].ready().await;
    cluster.network.heal();
    let (_, disk) = cluster.fail_node(1).await;
    // The failed node has left a marker file, which forbids the use of its directory.
    let error = cluster.try_start_node(1, disk, alone).await.unwrap_err();
    assert!(matches!(error, StartError::Marked(_)), "{error}");
}

#[tokio::test(start_paused = true)]
async fn interrupted_restore_is_refused_until_it_is_repeated() {
    let old = Host::start(MemoryDisk::new()).await;
    let mut client = old.connect().await;
    client.create().await;
    assert_eq!(client.call(1, set("a", "1")).await, done());
    let snapshot = save_snapshot(&old).await;
    let try_restore = async |disk: &MemoryDisk| {
        // The seed and the time of the wall clock are arbitrary.
        let driver = Driver::simulation(1002, 0);
        let restored = restore(Arc::new(disk.clone()), &driver, 1, snapshot.as_slice()).await;
        driver.switch_off().await;
        restored.is_ok()
    };
    let mut refused = 0;
    // Let the disk fail later and later, until a restore succeeds. The first few changes of the disk write a marker
    // file, which says that a restore is running. A node that finds the marker must refuse to start.
    for changes in (5..).step_by(7) {
        let disk = MemoryDisk::new();
        // The disk fails after this many writes, syncs and changes of a length.
        disk.arm(Some(Fault::Change(changes)));
        if try_restore(&disk).await {
            break;
        }
        // The closure decides about each write that was not synced. Its answer 1 keeps the write.
        disk.lose_power(&mut |_| 1);
        let host = match Host::start_with(disk.clone(), |_| ()).await {
            Ok(host) => host,
            Err(error) => {
                assert!(matches!(error, StartError::Marked(_)), "{error}");
                refused += 1;
                assert!(try_restore(&disk).await);
                Host::start(disk).await
            }
        };
        let mut client = host.connect().await;
        client.create().await;
        assert_eq!(client.call(1, get("a")).await, value("1"), "after {changes} changes");
    }
    assert!(refused > 1, "{refused}");
}

#[tokio::test(start_paused = true)]
async fn old_nodes_do_not_return_beside_a_repaired_one() {
    let mut cluster = Cluster::start().await;
    // Give node 1 time to call the other members. Then stop them, and repair node 3.
    tokio::time::sleep(Duration::from_secs(5)).await;
    let survivor = cluster.stop_node(3).await;
    let lost = cluster.stop_node(2).await;
    let inspected = Survivor::inspect(Arc::new(survivor.clone()), Driver::simulation(1003, 0));
    inspected.await.unwrap().begin_cluster().await.unwrap();
    cluster.start_node(3, survivor).await;
    let exclusion = lasting_exclusion(&mut cluster, 2, &lost).await;
    assert!(matches!(exclusion, Exclusion::Superseded { node: 3 }), "{exclusion}");

    // Node 1 has run all the time, and still calls node 3. Each of the two reports a *sighting* of the other cluster.
    let sighting = |cluster: &Cluster, node| cluster.hosts[&node].group.other_cluster();
    wait_until("both clusters report it", || {
        matches!(sighting(&cluster, 1), Some(Sighting::Answered { member: 3, .. }))
            && sighting(&cluster, 3) == Some(Sighting::Called { node: 1 })
    })
    .await;
    cluster.stop_node(1).await;
    wait_until("the report ends", || sighting(&cluster, 3).is_none()).await;
    assert!(cluster.hosts[&3].is_serving());
}

#[tokio::test(start_paused = true)]
async fn copy_that_starts_together_with_its_original_stops() {
    let mut cluster = Cluster::start().await;
    let original = cluster.stop_node(3).await;
    let elsewhere = |setup: &mut NodeSetup| {
        setup.settings.member.raft = "10.0.9.3:7100".to_owned();
        setup.settings.member.client = "tcp://10.0.9.3:7001".to_owned();
    };
    // Start a copy of node 3 at another address, and then the original. They are isolated, so neither finds the other
    // one at its start.
    cluster.network.isolate(3);
    cluster.try_start_node(3, original.copy(), elsewhere).await.unwrap();
    let copy = cluster.hosts.remove(&3).unwrap();
    cluster.start_node(3, original).await;
    cluster.network.heal();
    let (fault, _) = copy.fail().await;
    assert!(fault.needs_operator && fault.message.contains("another process"), "{fault}");
}

#[tokio::test(start_paused = true)]
async fn old_nodes_stop_if_the_repaired_one_starts_after_them() {
    let mut cluster = Cluster::start().await;
    let survivor = cluster.stop_node(3).await;
    let inspected = Survivor::inspect(Arc::new(survivor.clone()), Driver::simulation(1003, 0));
    inspected.await.unwrap().begin_cluster().await.unwrap();
    for node in [1, 2] {
        let disk = cluster.stop_node(node).await;
        cluster.start_node(node, disk).await;
    }
    cluster.start_node(3, survivor).await;
    let mut disks = Vec::new();
    for node in [1, 2] {
        let (fault, disk) = cluster.fail_node(node).await;
        assert!(fault.needs_operator && fault.message.contains("has made node 3"), "{fault}");
        disks.push(disk.copy());
    }
    wait_until("the repaired node serves", || cluster.hosts[&3].is_serving()).await;

    // The old cluster returns only if the operator takes the repair back.
    cluster.stop_node(3).await;
    for (node, disk) in (1..).zip(disks) {
        let exclusion = exclusion_without_witness(&mut cluster, node, &disk).await;
        assert!(matches!(exclusion, Exclusion::Superseded { node: 3 }), "{exclusion}");
        disk.remove("excluded").unwrap();
        cluster.start_node(node, disk).await;
    }
    cluster.leader().await;
}

#[tokio::test(start_paused = true)]
async fn excluded_node_can_begin_a_new_cluster() {
    let mut cluster = Cluster::start().await;
    let disk = cluster.stop_node(3).await;
    let copy = disk.copy();
    cluster.start_node(3, disk).await;
    lasting_exclusion(&mut cluster, 3, &copy).await;
    for node in 1..=3 {
        cluster.kill_node(node).await;
    }
    let survivor = copy.copy();
    let inspected = Survivor::inspect(Arc::new(survivor.clone()), Driver::simulation(1003, 0));
    inspected.await.unwrap().begin_cluster().await.unwrap();
    cluster.start_node(3, survivor).await;
    assert_eq!(cluster.leader().await, 3);
}
