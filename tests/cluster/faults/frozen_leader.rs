//! Tests that the CLI and the console leave a leader that accepts connections, and never answers.

use quorate_protocol::NodeId;
use quorate_tests::{Cluster, request};

use crate::console::Console;
use crate::health::{fails, succeeds, tiny};

/// Freezes the leader once all nodes are healthy. The others still name it for more than a second.
async fn freeze_leader(cluster: &mut Cluster) -> NodeId {
    succeeds(&mut cluster.quorate_command(&["cluster", "status", "--wait", "1m"]));
    let leader = cluster.wait_for_leader().await.unwrap();
    cluster.pause_node(leader).await.unwrap();
    leader
}

#[tokio::test(flavor = "multi_thread")]
async fn cli_reaches_the_successor_of_a_frozen_leader() {
    let mut cluster = Cluster::start_with(tiny(3)).await.unwrap();
    let frozen = freeze_leader(&mut cluster).await;
    succeeds(&mut cluster.quorate_command(&[
        "limits",
        "set",
        "sessions-max=77",
        "--timeout",
        "30s",
    ]));
    cluster.resume_node(frozen).unwrap();

    // A removal is never repeated, so it must not go to the frozen node at all.
    freeze_leader(&mut cluster).await;
    let remove = ["cluster", "remove", "9", "--yes", "--timeout", "30s"];
    let errors = fails(&mut cluster.quorate_command(&remove), 1);
    assert!(errors.contains("the cluster has no node 9"), "{errors}");
}

#[tokio::test(flavor = "multi_thread")]
async fn console_reaches_the_successor_of_a_frozen_leader() {
    let mut cluster = Cluster::start_with(tiny(3)).await.unwrap();
    let console = Console::start(&mut Console::command(&cluster));
    let (address, key) =
        console.address.strip_prefix("http://").unwrap().split_once("/?key=").unwrap();
    let address = address.to_owned();
    let headers = format!("Authorization: Bearer {key}\r\n");

    freeze_leader(&mut cluster).await;
    let post = move || request(&address, "POST /nodes/leader/v1/members/9/lead", &headers, "{}");
    let answer = tokio::task::spawn_blocking(post).await.unwrap();
    assert!(answer.contains("node 9 has no vote"), "{answer}");
}
