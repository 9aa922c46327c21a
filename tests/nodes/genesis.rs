//! Tests a cluster whose first module cannot be activated.
//!
//! The *genesis* is the first entries of a cluster, with its limits and its first module. The nodes are in memory, and
//! time is virtual.

use crate::memory;

use std::sync::Arc;
use std::time::Duration;

use memory::{Cluster, Host, KV, NODES, NodeSetup, done, limits, set, wait_until};
use quorate_core::limits::Limits;
use quorate_core::module::ModuleLimits;
use quorate_gateway::genesis::Genesis;
use quorate_storage::memory_disk::MemoryDisk;

/// The error with which the activation fails after [`remove_fuel`].
const ERROR: &str = "quorate_init trapped: out-of-fuel";

/// Lowers the fuel, the budget of WebAssembly instructions, to 1. That is too little for the module's init function.
fn remove_fuel(setup: &mut NodeSetup) {
    let module = ModuleLimits { fuel_per_command: 1, ..ModuleLimits::default() };
    let limits = Limits { module, ..limits() };
    setup.environment.genesis = Arc::new(Genesis::new(limits, KV.to_vec()));
}

/// The last log index and the current term of a node.
#[derive(Debug, PartialEq)]
struct Progress {
    last_index: u64,
    term: u64,
}

/// Waits until all nodes have applied a failed activation in a term after `term`.
async fn wait_for_failure(cluster: &Cluster, term: u64) -> Progress {
    let has_error = |host: &Host| {
        let status = host.group.consensus().status();
        let error = host.group.apply_status().first_module_refused();
        status.term > term
            && status.applied_index == status.last_log_index
            && error.as_deref() == Some(ERROR)
    };
    wait_until("all nodes report the error", || cluster.hosts.values().all(has_error)).await;
    // Wait for the remaining entries of the genesis.
    tokio::time::sleep(Duration::from_secs(2)).await;
    common_progress(cluster)
}

/// Checks that all nodes have the same progress and state, and that they neither serve nor have failed.
#[track_caller]
fn common_progress(cluster: &Cluster) -> Progress {
    let mut entries = cluster.hosts.values().map(|host| {
        let term = host.group.consensus().status().term;
        assert!(!host.has_failed() && !host.is_serving());
        (host.last_entry(), term, host.state())
    });
    let first = entries.next().unwrap();
    assert!(entries.all(|other| other == first));
    let (last_index, term, _) = first;
    Progress { last_index, term }
}

#[tokio::test(start_paused = true)]
async fn each_leader_tries_once_to_activate_the_first_module() {
    let mut cluster = Cluster::new(|_, _| ());
    for node in 1..=NODES {
        cluster.try_start_node(node, MemoryDisk::new(), remove_fuel).await.unwrap();
    }
    let first = wait_for_failure(&cluster, 0).await;
    tokio::time::sleep(Duration::from_secs(100)).await;
    assert_eq!(common_progress(&cluster), first, "the leader tried again");

    // Another leader may have a different configuration, so it tries too.
    let mut hosts = cluster.hosts.values();
    let leader = hosts.find(|host| host.group.consensus().leadership().is_leader).unwrap();
    leader.group.transfer_leadership(Duration::from_secs(5)).await;
    let second = wait_for_failure(&cluster, first.term).await;
    assert!(second.last_index > first.last_index);
    tokio::time::sleep(Duration::from_secs(100)).await;
    assert_eq!(common_progress(&cluster), second, "the leader tried again");

    // A restart without `remove_fuel` gives all nodes enough fuel, and the cluster starts.
    for node in 1..=NODES {
        let disk = cluster.stop_node(node).await;
        cluster.start_node(node, disk).await;
    }
    let (mut client, _) = cluster.create_session().await;
    assert_eq!(client.call(1, set("a", "1")).await, done());
    for host in cluster.hosts.values() {
        host.ready().await;
        assert_eq!(host.group.apply_status().first_module_refused(), None);
    }
}
