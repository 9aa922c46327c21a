//! Tests the rule that a node does not serve beside a member of a release that is too old.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::entry::Operation;
use quorate_core::records::FeatureLevels;
use quorate_core::{levels, query};
use quorate_raft::rpc::Kind;
use quorate_raft::types::NodeId;
use quorate_storage::memory_disk::MemoryDisk;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::sleep;

use crate::live::NoNetwork;
use crate::memory::{Cluster, Host, NODES, done, set, wait_until};

/// The core level of release 0.1.6.
const OLD_LEVEL: u32 = 10;
/// Much longer than a new leader waits for the members.
const LONG: Duration = Duration::from_secs(10);

/// Returns a cluster that node 1 leads, with data of this level. Each node takes the others for older releases.
pub(crate) async fn cluster_at(core: u32) -> Cluster {
    let mut cluster = Cluster::new(|_, _| ());
    for node in 1..=NODES {
        cluster.network.claim_level(node, core);
        cluster.start_node(node, MemoryDisk::new()).await;
    }
    sleep(LONG).await;
    let raise = Operation::RaiseLevels(FeatureLevels { core, ..FeatureLevels::default() });
    cluster.hosts[&1].group.consensus().propose_operation(raise).await.unwrap();
    cluster.wait_until_equal().await;
    cluster
}

fn upgrade(cluster: &Cluster, node: NodeId) {
    cluster.network.claim_level(node, levels::NEWEST);
}

fn level(cluster: &Cluster) -> u32 {
    query::levels(&*cluster.hosts[&1].group.state().view()).unwrap().core
}

/// Returns the response to a command over HTTP.
async fn call_over_http(host: &Host) -> String {
    let (api, _stop) = host.http_api(Arc::new(NoNetwork), |_| ());
    let (mut client, server) = tokio::io::duplex(16 << 10);
    tokio::spawn(api.serve(Box::new(server)));
    client.write_all(b"POST /v1/call/set HTTP/1.0\r\nhost: localhost\r\n\r\n").await.unwrap();
    let mut response = String::new();
    client.read_to_string(&mut response).await.unwrap();
    response
}

async fn assert_serves(cluster: &Cluster) {
    let (mut client, _) = cluster.create_session().await;
    assert_eq!(client.call(1, set("a", "1")).await, done());
    wait_until("all nodes are healthy", || {
        cluster.hosts.values().all(|host| {
            host.group.health().problem.is_none() && host.group.old_members().borrow().is_none()
        })
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn nodes_name_a_member_that_is_too_old_and_serve_once_it_is_upgraded() {
    let cluster = cluster_at(OLD_LEVEL).await;
    upgrade(&cluster, 1);
    upgrade(&cluster, 2);
    sleep(LONG).await;
    assert!(!cluster.hosts[&1].is_serving());
    assert_eq!(level(&cluster), OLD_LEVEL);
    for node in [1, 2] {
        let group = &cluster.hosts[&node].group;
        let health = group.health();
        assert_eq!(health.leader, None);
        let problem = health.problem.unwrap();
        assert!(problem.contains("beside a release before 0.2.0: node 3. Upgrade"), "{problem}");
        let response = call_over_http(&cluster.hosts[&node]).await;
        assert!(response.contains(" 503 ") && response.contains(&problem), "{response}");
    }

    upgrade(&cluster, 3);
    assert_serves(&cluster).await;
    assert_eq!(level(&cluster), levels::NEWEST);
}

#[tokio::test(start_paused = true)]
async fn member_of_the_last_release_is_not_too_old() {
    let cluster = cluster_at(OLD_LEVEL).await;
    cluster.network.claim_level(3, levels::COMMON);
    upgrade(&cluster, 1);
    upgrade(&cluster, 2);
    assert_serves(&cluster).await;
    sleep(LONG).await;
    assert_eq!(level(&cluster), levels::COMMON);
}

#[tokio::test(start_paused = true)]
async fn module_that_relies_on_isolation_is_refused_until_all_members_are_upgraded() {
    let cluster = cluster_at(levels::COMMON).await;
    upgrade(&cluster, 1);
    upgrade(&cluster, 2);
    let group = &cluster.hosts[&1].group;
    let module = |items: &str| wat::parse_str(format!("(module {items})")).unwrap();
    let isolated =
        [r#"(func (export "quorate_isolated"))"#, r#"(import "quorate" "checkpoint" (func))"#];
    group.require_level_for(module("")).await.unwrap();
    for items in isolated {
        let refused = group.require_level_for(module(items)).await.unwrap_err();
        assert_eq!(refused.code(), "node-too-old");
    }

    upgrade(&cluster, 3);
    wait_until("the level is the newest", || level(&cluster) == levels::NEWEST).await;
    group.require_level_for(module(isolated[0])).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn old_data_is_served_after_a_restart_although_a_member_stays_down() {
    for old_level in [3, OLD_LEVEL] {
        let mut cluster = cluster_at(old_level).await;
        let mut disks = Vec::new();
        for node in 1..=NODES {
            disks.push(cluster.kill_node(node).await);
        }
        for node in [1, 2] {
            upgrade(&cluster, node);
            cluster.start_node(node, disks.remove(0)).await;
        }
        assert_serves(&cluster).await;
        // The missing member may have the last release.
        assert_eq!(level(&cluster), levels::COMMON);

        upgrade(&cluster, 3);
        cluster.start_node(3, disks.remove(0)).await;
        wait_until("the level is the newest", || level(&cluster) == levels::NEWEST).await;
    }
}

/// The higher level would stop both old members, and so leave the cluster without a majority.
#[tokio::test(start_paused = true)]
async fn level_stays_while_a_majority_does_not_tell_its_release() {
    let cluster = cluster_at(OLD_LEVEL).await;
    cluster.network.lose_calls(Some(Kind::Levels));
    sleep(LONG).await;
    assert!(!cluster.hosts[&1].is_serving());
    assert_eq!(level(&cluster), OLD_LEVEL);

    cluster.network.lose_calls(None);
    sleep(LONG).await;
    let problem = cluster.hosts[&1].group.health().problem.unwrap();
    assert!(problem.contains(": node 2, node 3. "), "{problem}");
}
