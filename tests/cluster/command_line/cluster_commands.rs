//! Tests that `quorate cluster drain` and `remove` end only when their change has happened.

use quorate_protocol::NodeId;
use quorate_tests::{Cluster, wait_until};

use super::{json, run, stdout};
use crate::health::tiny;

#[tokio::test(flavor = "multi_thread")]
async fn drain_says_whether_the_node_still_leads() {
    let mut cluster = Cluster::start_with(tiny(3)).await.unwrap();
    let leader = cluster.wait_for_leader().await.unwrap();
    let drained = stdout(&run(&cluster, &["cluster", "drain", &leader.to_string()]));
    assert!(drained.contains("does not lead"), "{drained}");
    assert_ne!(cluster.leader().await, Some(leader));

    let mut single = Cluster::start_with(tiny(1)).await.unwrap();
    single.wait_for_leader().await.unwrap();
    let drained = stdout(&run(&single, &["cluster", "drain", "1"]));
    assert!(drained.contains("but still leads"), "{drained}");
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_nodes_can_be_switched_off_at_once() {
    let mut cluster = Cluster::start_with(tiny(3)).await.unwrap();
    // A new cluster refuses changes of its members for a moment.
    let can_lead = async || run(&cluster, &["cluster", "lead", "2"]).status.success();
    wait_until("node 2 leads", can_lead).await;
    for node in [2, 3] {
        json(&cluster, &["cluster", "remove", &node.to_string(), "--yes"]);
        cluster.kill_node(NodeId(node)).unwrap();
    }
    json(&cluster, &["limits", "set", "sessions-max=4321"]);
}
