//! Tests that SIGTERM stops a node without harm to its clients.
//!
//! [`Load`] increments a counter on three nodes. `continues(50)` waits for 50 more responses, and `finish` checks that
//! each command took effect exactly once.

use crate::faults::crash::load::{Load, cluster};

#[tokio::test]
#[ignore = "soak"]
async fn stopped_leader_transfers_its_leadership_and_exits_with_0() {
    let mut cluster = cluster(3).await;
    let leader = cluster.wait_for_leader().await.unwrap();
    let load = Load::start(&cluster).await;
    load.continues(50).await;
    let status = cluster.stop_node(leader).await.unwrap();
    assert_eq!(status.code(), Some(0));
    cluster.wait_for_new_leader(leader).await.unwrap();
    load.continues(50).await;

    cluster.restart_node(leader).unwrap();
    load.continues(50).await;
    load.finish(&cluster).await;
}
