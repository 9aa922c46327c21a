//! Tests of `PartitionedClient`. It calls a *service*: several clusters that each have one partition of the data.
//! A *place* is a partition together with the number of partitions, such as `1 of 2`. A *growing* client or worker
//! follows the service when a split doubles its partitions. tests/nodes/splits.rs has the tests with a real split.
//!
//! `builder` returns a client's builder, and a channel with a fake node for each of its connections. `node.grant()`
//! accepts the client's request for a session.

use quorate_client::protocol::v2::{
    ClientMessage, Outcome, RejectReason, ServerMessage, SessionCloseReason,
};
use quorate_client::protocol::{LogIndex, RequestId};
use quorate_client::{Client, ConnectError, PartitionedClient, TypedCallError, Worker};
use quorate_guest::{Error, TypedJobs, partition_of};
use serde_json::{Value, json};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::support::{TestNode, builder, session_grant};

/// Returns a client of `count` partitions. It never connects.
fn client(count: usize) -> Result<PartitionedClient, ConnectError> {
    PartitionedClient::new((0..count).map(|_| Client::builder(["tcp://127.0.0.1:1"])))
}

/// The client must choose the same partition for a key as the module's SDK does.
#[tokio::test]
async fn keys_go_to_the_partitions_of_the_golden_cases() {
    let cases = include_str!("../../../guest-sdk/tests/golden/partitions.json");
    let cases: Vec<Value> = serde_json::from_str(cases).unwrap();
    assert!(!cases.is_empty());
    for case in cases {
        let key = case["key"].as_str().unwrap();
        // For each number of partitions, the case names the partition of the key, counted from 1.
        for (count, partition) in case["partitions"].as_object().unwrap() {
            let client = client(count.parse().unwrap()).unwrap();
            let index = partition.as_u64().unwrap() as usize - 1;
            let expected = &client.partitions()[index];
            assert!(std::ptr::eq(client.for_key(key), expected), "{case}");
        }
    }
}

#[tokio::test]
async fn service_has_1_to_64_partitions() {
    for count in [0, 65] {
        assert_eq!(client(count).unwrap_err(), ConnectError::InvalidPartitionCount { count });
    }
}

/// Plays a partition that answers each command with `outcome`.
async fn answer_commands(mut nodes: UnboundedReceiver<TestNode>, outcome: Outcome) {
    let mut node = nodes.recv().await.unwrap();
    node.grant().await;
    while let Some(message) = node.receive().await {
        if let ClientMessage::Command { request, .. } = message {
            let commit_index = Some(LogIndex(10));
            let outcome = outcome.clone();
            node.send(ServerMessage::CommandResponse { request, commit_index, outcome }).await;
        }
    }
}

/// Returns a redirection to the partition that owns `hash`. A call that names a row by its id goes to the partition of
/// this id. If a split has moved the row elsewhere, that partition answers with this error.
fn moved_to(hash: u32) -> Outcome {
    let payload = json!({ "error": "moved", "message": "moved", "fields": { "hash": hash } });
    Outcome::ApplicationError { code: Error::MOVED, payload: payload.to_string().into_bytes() }
}

#[tokio::test(start_paused = true)]
async fn call_follows_a_moved_id_once() {
    let key_of_first =
        (0..100).map(|id| id.to_string()).find(|id| partition_of(id, 2) == 1).unwrap();
    let found = Outcome::Success { payload: b"found".to_vec() };
    // Of two partitions, the hash 0 belongs to the first, and the hash 1 to the second.
    let back_to_first = moved_to(0);
    // The first partition always points to the second. The second has the row, or points back, which ends the call.
    for (answer_of_second, is_found) in [(found, true), (back_to_first, false)] {
        let builders = [moved_to(1), answer_of_second].map(|outcome| {
            let (builder, nodes) = builder(&["tcp://a:1"]);
            tokio::spawn(answer_commands(nodes, outcome));
            builder
        });
        let client = PartitionedClient::new(builders).unwrap();
        client.connect().await.unwrap();
        let result = client.call_bytes(&key_of_first, b"cancel".to_vec()).await;
        assert_eq!(result.is_ok(), is_found, "{result:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn growing_client_never_repeats_a_command_whose_outcome_is_unknown() {
    let (builder, mut nodes) = builder(&["tcp://a:1"]);
    let client = PartitionedClient::growing([builder]).unwrap();
    // The first session expires after its command has arrived, but before the response. The next session works.
    tokio::spawn(async move {
        let mut node = nodes.recv().await.unwrap();
        node.grant().await;
        while !matches!(node.receive().await.unwrap(), ClientMessage::Command { .. }) {}
        let reason = SessionCloseReason::Expired;
        node.send(ServerMessage::SessionClosed { reason, leader: None }).await;

        let mut next_node = nodes.recv().await.unwrap();
        next_node.grant().await;
        next_node.serve().await;
    });

    let lost = client.call_bytes("ann", b"first".to_vec()).await.unwrap_err();
    assert!(matches!(&lost, TypedCallError::Call(error) if error.is_outcome_unknown()), "{lost}");
    let applied = client.call_bytes("ann", b"second".to_vec()).await.unwrap();
    assert_eq!(applied.request_id, RequestId(1), "the new session has no earlier command");
}

/// Plays a cluster of a service that has been split in two. It refuses a session for the old place, 1 of 1. It grants
/// one for 1 of 2 or 2 of 2, and sends that place to `granted`.
async fn grant_only_halves(
    mut nodes: UnboundedReceiver<TestNode>,
    granted: UnboundedSender<String>,
) {
    let mut node = nodes.recv().await.unwrap();
    let asked = node.receive().await.unwrap();
    let ClientMessage::CreateSession { nonce, capabilities, .. } = asked.clone() else {
        panic!("unexpected message: {asked:?}")
    };
    let place = &capabilities.0["quorate.place"];
    if place.ends_with(" of 2") {
        node.send(session_grant(asked, RequestId(0))).await;
        granted.send(place.clone()).unwrap();
    } else {
        let reason = RejectReason::InvalidCapabilities;
        let message = "wrong-place: it has been split".to_owned();
        node.send(ServerMessage::SessionRejected { nonce, reason, leader: None, message }).await;
    }
    node.serve().await;
}

#[tokio::test(start_paused = true)]
async fn growing_worker_runs_on_both_halves_of_a_refused_place() {
    let (granted, mut places) = unbounded_channel();
    // 4 is the largest number of partitions that the service may get.
    let worker = Worker::growing(4, move |_number| {
        let (builder, nodes) = builder(&["tcp://a:1"]);
        tokio::spawn(grant_only_halves(nodes, granted.clone()));
        builder
    });
    // The worker begins at 1 of 1, and is refused. It is stopped once both halves have granted a session.
    let has_two_sessions = async move {
        let mut both = [places.recv().await.unwrap(), places.recv().await.unwrap()];
        both.sort();
        assert_eq!(both, ["1 of 2", "2 of 2"]);
    };
    let jobs: TypedJobs<u64, String> = TypedJobs::new("jobs");
    let handler = |_, _| async { Ok(String::new()) };
    worker.until(has_two_sessions).run(&jobs, handler).await.unwrap();
}
