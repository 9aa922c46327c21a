//! Scenario 2 of zio-raft's quickstart: commands reach the leader, even if the client knows only a follower.
//! zio-raft is the Scala library whose client protocol Quorate continues.
//!
//! The module counter responds to `{"add":N}` with the new total, and its query `null` reads the total.

use quorate_client::protocol::limits::COMMAND_BYTES_MAX;
use quorate_client::{CallError, CallRejection};
use quorate_cluster::Code;
use quorate_tests::{connections, kv};

use crate::clients::{TestTransport, client};
use crate::module_tests::{builder, start};

#[tokio::test]
async fn submit_command_to_leader_and_receive_response() {
    let mut cluster = start("counter").await;
    let leader = cluster.wait_for_leader().await.unwrap();
    let client = client(vec![cluster.endpoint(leader)]).connect().await.unwrap();

    let before = cluster.status(leader).await.unwrap().applied_index;
    let applied = client.call_bytes(br#"{"add":42}"#.to_vec()).await.unwrap();
    assert_eq!(applied.response, b"42");
    assert!(applied.commit_index.get() > before, "{applied:?}");

    let next = client.call_bytes(br#"{"add":1}"#.to_vec()).await.unwrap();
    assert_eq!(next.response, b"43");
    assert!(next.commit_index > applied.commit_index);

    let answer = client.query_bytes(b"null".to_vec()).await.unwrap();
    assert_eq!(answer.answer, b"43");
    assert!(answer.applied_index >= next.commit_index);

    client.close().await.unwrap();
    cluster.hash().await.unwrap();
}

#[tokio::test]
async fn command_redirection_from_follower() {
    let mut cluster = start("counter").await;
    let follower = cluster.follower().await.unwrap();
    let leader = cluster.wait_for_leader().await.unwrap();
    let transport = TestTransport::default();
    let client = client(vec![cluster.endpoint(follower)])
        .transport(transport.clone())
        .connect()
        .await
        .unwrap();

    // The client knew only the follower, which named the leader.
    assert!(transport.count(|traffic| &traffic.rejected_by_followers) >= 1);
    assert_eq!(connections(&cluster.endpoint(leader)).unwrap().len(), 1);

    let applied = client.call_bytes(br#"{"add":99}"#.to_vec()).await.unwrap();
    assert_eq!(applied.response, b"99");
    assert!(applied.commit_index.get() > 0);

    let topology = client.topology().await.unwrap();
    assert_eq!(topology.leader, Some(leader));
    assert_eq!(topology.members.len(), 3);
    client.close().await.unwrap();
}

/// The limits of the connection must leave room for the largest command.
#[tokio::test]
async fn largest_command_reaches_the_module() {
    let cluster = builder().nodes(1).wasm(Code::built_in("kv")).await.unwrap();
    let client = client(cluster.endpoints()).connect().await.unwrap();
    let value = "v".repeat(COMMAND_BYTES_MAX - kv::set("large", "").len());
    let outcome = client.call_bytes(kv::set("large", &value)).await;
    // The module kv refuses such a long value. Its refusal proves that the command has reached it.
    let is_answered = matches!(
        outcome,
        Err(CallError::Rejected { rejection: CallRejection::Application { .. }, .. })
    );
    assert!(is_answered, "{outcome:?}");
    client.close().await.unwrap();
}
