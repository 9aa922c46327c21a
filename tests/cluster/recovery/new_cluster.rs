//! New clusters that begin with a snapshot, or with the only disk that is left.

use std::fs;

use quorate_client::{CallError, Client, SessionEndReason};
use quorate_tests::{Cluster, DEADLINE, Settings, kv, wait_for};

use super::load;

/// Returns the value of the key `a`.
async fn answer(client: &Client) -> Vec<u8> {
    client.query_bytes(kv::get("a")).await.unwrap().answer
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn data_outlives_its_cluster() {
    let mut cluster = Cluster::start(3).await.unwrap();
    let client = load::client(&cluster, DEADLINE).await;
    client.call_bytes(kv::set("a", "1")).await.unwrap();

    // A snapshot is restored while the old cluster runs.
    let folder = tempfile::tempdir().unwrap();
    let snapshot = folder.path().join("snapshot").display().to_string();
    // A restore needs the membership plan, the replicated list of members. The leader writes it soon after the start.
    wait_for("a snapshot with a membership plan is restored", async || {
        let saved = cluster.quorate(&["snapshot", "save", &snapshot, "--yes"]).unwrap();
        assert!(saved.status.success(), "{saved:?}");
        let mut restore = cluster.quorate_command(&["snapshot", "restore", &snapshot]);
        restore.env("QUORATE_NODE__DATA_DIR", folder.path().join("node-1"));
        restore.output().unwrap().status.success().then_some(())
    })
    .await
    .unwrap();
    let settings =
        Settings { nodes: 1, data: Some(folder.path().to_owned()), ..Settings::default() };
    let restored = Cluster::start_with(settings).await.unwrap();
    // The two clusters are independent: a write to the old one does not reach the restored one.
    client.call_bytes(kv::set("a", "2")).await.unwrap();
    let restored_client = load::client(&restored, DEADLINE).await;
    assert_eq!(answer(&restored_client).await, kv::value(Some("1")));

    // Two of three disks are lost.
    // First wait until all nodes have the same data, so that the one that is left has the last write.
    cluster.equal_hash().await.unwrap();
    let ids = cluster.ids();
    for lost in &ids[1..] {
        cluster.kill_node(*lost).unwrap();
        fs::remove_dir_all(cluster.data_dir(*lost)).unwrap();
    }
    cluster.stop_node(ids[0]).await.unwrap();
    let config = cluster.folder().join("node-1.toml").display().to_string();
    // `repair quorum` makes the last node a new cluster. Without `--yes`, it fails with the exit code for wrong usage.
    let unconfirmed = cluster.quorate(&["repair", "quorum", "--config", &config]).unwrap();
    assert_eq!(unconfirmed.status.code(), Some(2), "{unconfirmed:?}");
    let repaired = cluster.quorate(&["repair", "quorum", "--config", &config, "--yes"]).unwrap();
    assert!(repaired.status.success(), "{repaired:?}");
    cluster.restart_node(ids[0]).unwrap();
    cluster.wait_until_ready(ids[0]).await.unwrap();

    // The new cluster has the data, but not the old sessions.
    let ended = client.call_bytes(kv::set("a", "3")).await.unwrap_err();
    let CallError::SessionEnded { end, .. } = &ended else { panic!("{ended}") };
    assert_eq!(*end, SessionEndReason::Expired);
    let client = load::client(&cluster, DEADLINE).await;
    assert_eq!(answer(&client).await, kv::value(Some("2")));
}
