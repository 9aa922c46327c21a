//! Tests new clusters that start with the data of an old one: from the disk of a surviving node (`quorate repair
//! quorum`), or from a snapshot.
//!
//! The nodes are in memory with the module kv, and time is virtual. `call(1, ..)` sends the command with request id 1.
//! `Driver::simulation` takes a seed and the time of the wall clock. Both are arbitrary here.

use crate::memory;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use memory::{Cluster, Host, NODES, SessionCredentials, done, get, set, value, wait_until};
use quorate_core::query;
use quorate_core::records::MembershipPlan;
use quorate_node::repair::new_cluster::{Survivor, restore};
use quorate_protocol::v2::{RejectReason, ServerMessage};
use quorate_runtime::drive::Driver;
use quorate_storage::memory_disk::MemoryDisk;

/// More than the 256 sessions that one log entry can end.
const SESSIONS: u16 = 300;

/// Returns the membership plan, which has the id of the cluster, its members, and the next free node id.
fn plan(host: &Host) -> Option<MembershipPlan> {
    query::membership_plan(&*host.group.state().view()).unwrap()
}

/// Checks that node 1 serves alone, with the data of the old cluster and without its sessions.
async fn check_new_cluster(host: &Host, old: &MembershipPlan, session: &SessionCredentials) {
    host.ready().await;
    assert!(host.is_serving());
    assert!(host.sessions().await.is_empty());
    let refused = host.connect().await.try_resume(session).await;
    let ServerMessage::SessionRejected { reason, .. } = refused else {
        panic!("the session continues: {refused:?}");
    };
    assert_eq!(reason, RejectReason::SessionExpired);
    let mut client = host.connect().await;
    client.create().await;
    assert_eq!(client.call(1, get("a")).await, value("1"));

    let new = plan(host).unwrap();
    assert_eq!(new.cluster, host.group.local_node().cluster());
    assert_ne!(new.cluster, old.cluster);
    assert!(new.next_node >= old.next_node, "{new:?} {old:?}");
    assert!(new.members.into_keys().eq([1]));
    assert!(host.group.consensus().members().into_keys().eq([1]));
}

#[tokio::test(start_paused = true)]
async fn survivor_serves_alone_and_refuses_the_old_cluster() {
    let mut cluster = Cluster::start().await;
    let (mut client, session) = cluster.create_session().await;
    assert_eq!(client.call(1, set("a", "1")).await, done());
    wait_until("all nodes have the membership plan", || {
        cluster.hosts.values().all(|host| plan(host).is_some())
    })
    .await;
    let old = plan(&cluster.hosts[&1]).unwrap();

    // Stop all nodes, and make node 1 a cluster of its own.
    let mut disks = Vec::new();
    for node in 1..=NODES {
        disks.push(cluster.stop_node(node).await);
    }
    let disk = Arc::new(disks[0].clone());
    let survivor = Survivor::inspect(disk, Driver::simulation(1000, 0)).await.unwrap();
    assert_eq!(survivor.voters, BTreeSet::from([1, 2, 3]));
    assert_eq!(survivor.sessions, 1);
    survivor.begin_cluster().await.unwrap();

    // Node 2 returns with its old data. Nodes 1 and 2 would be a majority of the old cluster. But node 1 has a new
    // cluster id now, so node 2 must neither serve nor get entries.
    for node in [2, 1] {
        cluster.start_node(node, disks[node as usize - 1].clone()).await;
    }
    check_new_cluster(&cluster.hosts[&1], &old, &session).await;
    let last = cluster.hosts[&2].last_entry();
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(cluster.hosts[&1].is_serving() && !cluster.hosts[&2].is_serving());
    assert_eq!(cluster.hosts[&2].last_entry(), last);
}

/// Returns the content of a snapshot file of this node.
pub(crate) async fn save_snapshot(host: &Host) -> Vec<u8> {
    let snapshot = host.group.state().build_export_snapshot().await.unwrap().unwrap();
    let reader = snapshot.open().await.unwrap();
    let mut bytes = Vec::new();
    for number in 0..reader.chunks() {
        bytes.extend_from_slice(&reader.chunk(number).await.unwrap().unwrap());
    }
    bytes
}

#[tokio::test(start_paused = true)]
async fn snapshot_is_restored_while_the_old_cluster_runs() {
    let old = Host::start(MemoryDisk::new()).await;
    wait_until("the node has the membership plan", || plan(&old).is_some()).await;
    let mut client = old.connect().await;
    // The arguments are a creation key, which must differ for each session, and a timeout of one hour.
    let session = client.create_with([1; 16], 3_600_000).await;
    assert_eq!(client.call(1, set("a", "1")).await, done());
    for number in 1..SESSIONS {
        let mut key = [2; 16];
        key[..2].copy_from_slice(&number.to_be_bytes());
        old.connect().await.create_with(key, 3_600_000).await;
    }

    let snapshot = save_snapshot(&old).await;
    let disk = MemoryDisk::new();
    let driver = Driver::simulation(1001, 0);
    // The new cluster consists of node 1.
    let restored = restore(Arc::new(disk.clone()), &driver, 1, snapshot.as_slice()).await.unwrap();
    assert_eq!(restored.sessions, u64::from(SESSIONS));
    let new = Host::start(disk).await;
    check_new_cluster(&new, &plan(&old).unwrap(), &session).await;
    // The old cluster and its session are not affected.
    assert_eq!(client.call(2, set("a", "2")).await, done());
}
