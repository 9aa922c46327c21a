//! Tests that SIGTERM stops a node even if the thread that applies its log entries hangs.

use std::time::Duration;

use quorate_client::Client;
use quorate_tests::{Cluster, DEADLINE, Settings, kv, wait_for, wait_until};

/// A node with the failpoint `hang:never-comes-back` hangs when it applies a command that contains this text.
const HANG: &str = "never-comes-back";

#[tokio::test]
#[ignore = "soak"]
async fn node_with_a_hanging_apply_thread_can_be_stopped() {
    let settings =
        Settings { nodes: 1, failpoint: Some(format!("hang:{HANG}")), ..Settings::default() };
    let mut cluster = Cluster::start_with(settings).await.unwrap();
    let node = cluster.ids()[0];
    let client = Client::builder(cluster.endpoints())
        .session_timeout(Duration::from_secs(3600))
        .call_timeout(DEADLINE)
        .connect()
        .await
        .unwrap();
    client.call_bytes(kv::set("a", "1")).await.unwrap();
    let hanging = tokio::spawn({
        let client = client.clone();
        async move { client.call_bytes(kv::set("b", HANG)).await }
    });
    wait_until("the apply thread hangs", async || cluster.logs().contains("the failpoint hangs"))
        .await;
    // The exit code tells that the stop was not clean.
    let status = cluster.stop_node(node).await.unwrap();
    assert_eq!(status.code(), Some(1));
    hanging.abort();

    // The node hangs again while it applies its log at the start.
    cluster.restart_node(node).unwrap();
    wait_for("the node reports that it is starting", async || {
        let (code, text) = cluster.get(node, "/readyz").await.ok()?;
        (code == 503 && text.contains("the node is still starting")).then_some(())
    })
    .await
    .unwrap();
    // Unlike above, a stop during the start counts as clean.
    let status = cluster.stop_node(node).await.unwrap();
    assert_eq!(status.code(), Some(0));

    // Without the failpoint, the node applies the command.
    cluster.set_failpoint(node, None);
    cluster.restart_node(node).unwrap();
    let query = async |key: &str| client.query_bytes(kv::get(key)).await.unwrap().answer;
    assert_eq!(query("a").await, kv::value(Some("1")));
    assert_eq!(query("b").await, kv::value(Some(HANG)));
    client.close().await.unwrap();
}
