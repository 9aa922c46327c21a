//! Tests nodes whose files another program deletes or moves while they run.

use std::fs;

use quorate_protocol::NodeId;
use quorate_tests::{Cluster, wait_until};

use crate::health::{fails, succeeds, tiny};

const LOST: &str = "raft.redb was deleted, moved or replaced";

#[tokio::test(flavor = "multi_thread")]
async fn nodes_without_files_acknowledge_nothing_and_keep_the_data_for_a_snapshot() {
    let mut cluster = Cluster::start(3).await.unwrap();
    succeeds(&mut cluster.quorate_command(&["cluster", "status", "--wait", "1m"]));
    succeeds(&mut cluster.quorate_command(&["call", "set", "key=a", "value=kept"]));
    for node in cluster.ids() {
        fs::remove_dir_all(cluster.data_dir(node)).unwrap();
    }
    let late = cluster.quorate(&["call", "set", "key=b", "value=lost", "--timeout", "2s"]).unwrap();
    assert!(!late.status.success(), "{late:?}");
    let errors = fails(&mut cluster.quorate_command(&["cluster", "status"]), 5);
    assert_eq!(errors.matches(LOST).count(), 3, "{errors}");

    let folder = cluster.folder().to_owned();
    let mut save = cluster.quorate_command(&["snapshot", "save", "last.snapshot", "--stale"]);
    succeeds(save.current_dir(&folder));
    for node in cluster.ids() {
        cluster.kill_node(node).unwrap();
    }
    let first = NodeId(1);
    if cluster.data_dir(first).exists() {
        fs::remove_dir_all(cluster.data_dir(first)).unwrap();
    }
    let restore = ["snapshot", "restore", "last.snapshot", "--yes", "--config", "node-1.toml"];
    succeeds(cluster.quorate_command(&restore).current_dir(&folder));
    cluster.restart_node(first).unwrap();
    cluster.wait_until_ready(first).await.unwrap();
    let value = succeeds(&mut cluster.quorate_command(&["query", "get", "key=a"]));
    assert!(String::from_utf8(value).unwrap().contains("kept"));
}

#[tokio::test(flavor = "multi_thread")]
async fn others_go_on_and_the_node_ends_once_its_files_are_back() {
    let mut cluster = Cluster::start_with(tiny(3)).await.unwrap();
    let leader = cluster.wait_for_leader().await.unwrap();
    let directory = cluster.data_dir(leader);
    let moved = directory.with_extension("moved");
    fs::rename(&directory, &moved).unwrap();
    cluster.wait_for_new_leader(leader).await.unwrap();
    let (code, readiness) = cluster.get(leader, "/readyz").await.unwrap();
    assert_eq!(code, 503, "{readiness}");
    let errors = fails(&mut cluster.quorate_command(&["cluster", "status", "--wait", "1s"]), 5);
    assert!(errors.contains(LOST), "{errors}");

    fs::rename(&moved, &directory).unwrap();
    wait_until("the node exits", async || cluster.ended(leader).unwrap().is_some()).await;
    cluster.restart_node(leader).unwrap();
    succeeds(&mut cluster.quorate_command(&["cluster", "status", "--wait", "1m"]));
}
