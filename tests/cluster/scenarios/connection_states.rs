//! Scenario 6 of zio-raft's quickstart: commands wait while their client is not connected.
//! zio-raft is the Scala library whose client protocol Quorate continues.
//!
//! The tests add 1, 10 and 100 to a counter, so each digit of the total shows how often one command took effect.
//! While a `TestTransport` is blocked, it passes no messages and makes no connections, like a failed network.

use std::time::Duration;

use quorate_client::protocol::RequestId;
use quorate_client::{AppliedCommand, CallError, Client, ConnectionState};
use quorate_tests::{DEADLINE, wait_until};
use tokio::task::JoinHandle;

use crate::clients::{TestTransport, client, watched_client};
use crate::module_tests::start;

type Call = JoinHandle<Result<AppliedCommand, CallError>>;

fn state(client: &Client) -> ConnectionState {
    *client.state().borrow()
}

async fn wait_for_state(client: &Client, expected: ConnectionState) {
    let mut state = client.state();
    let reached = state.wait_for(|state| *state == expected);
    let reached = tokio::time::timeout(DEADLINE, reached).await;
    reached.expect("the state is reached").unwrap();
}

/// Submits a command that adds `number`, and waits until the client has queued it. `pending` is the number of commands
/// that then wait for a response, including this one.
async fn add(client: &Client, number: u32, pending: usize) -> Call {
    let caller = client.clone();
    let command = format!(r#"{{"add":{number}}}"#).into_bytes();
    let call = tokio::spawn(async move { caller.call_bytes(command).await });
    wait_until("the command is pending", async || client.pending().await == pending).await;
    assert!(!call.is_finished());
    call
}

async fn response(call: Call) -> (RequestId, Vec<u8>) {
    let applied = call.await.unwrap().unwrap();
    (applied.request_id, applied.response)
}

#[tokio::test]
async fn client_queues_requests_across_connection_states() {
    let cluster = start("counter").await;
    let transport = TestTransport::default();
    transport.block();
    let client = client(cluster.endpoints()).transport(transport.clone()).build().unwrap();
    assert_eq!(state(&client), ConnectionState::Disconnected);
    let first = add(&client, 1, 1).await;
    assert_eq!(state(&client), ConnectionState::Disconnected);

    let connecting = tokio::spawn({
        let client = client.clone();
        async move { client.connect().await }
    });
    wait_for_state(&client, ConnectionState::Connecting).await;
    let second = add(&client, 10, 2).await;
    assert!(!first.is_finished());

    // The client sends both commands in order.
    transport.unblock();
    connecting.await.unwrap().unwrap();
    assert_eq!(response(first).await, (RequestId(1), b"1".to_vec()));
    assert_eq!(response(second).await, (RequestId(2), b"11".to_vec()));
    assert_eq!(state(&client), ConnectionState::Connected);

    let third = client.call_bytes(br#"{"add":100}"#.to_vec()).await.unwrap();
    assert_eq!(third.response, b"111");
    client.close().await.unwrap();
}

#[tokio::test]
async fn client_handles_state_transitions() {
    let cluster = start("counter").await;
    let (client, transport) = watched_client(cluster.endpoints(), Duration::from_secs(20)).await;
    // The client sends two commands, but they are lost.
    transport.block();
    let first = add(&client, 1, 1).await;
    let second = add(&client, 10, 2).await;
    wait_for_state(&client, ConnectionState::Connecting).await;
    assert_eq!(client.pending().await, 2);
    let third = add(&client, 100, 3).await;
    assert!(!first.is_finished() && !second.is_finished());

    transport.unblock();
    wait_for_state(&client, ConnectionState::Connected).await;
    assert_eq!(response(first).await, (RequestId(1), b"1".to_vec()));
    assert_eq!(response(second).await, (RequestId(2), b"11".to_vec()));
    assert_eq!(response(third).await, (RequestId(3), b"111".to_vec()));
    let answer = client.query_bytes(b"null".to_vec()).await.unwrap();
    assert_eq!(answer.answer, b"111", "each command takes effect once");
    client.close().await.unwrap();
}

#[tokio::test]
async fn client_errors_pending_requests_on_user_disconnection() {
    let mut cluster = start("counter").await;
    let transport = TestTransport::default();
    let client = client(cluster.endpoints()).transport(transport.clone()).connect().await.unwrap();
    let session = client.session_id().unwrap();
    transport.block();
    let first = add(&client, 1, 1).await;
    let second = add(&client, 10, 2).await;
    client.disconnect().await;
    assert_eq!(state(&client), ConnectionState::Disconnected);
    for (call, id) in [(first, 1), (second, 2)] {
        let request_id = Some(RequestId(id));
        let error = CallError::Disconnected { request_id };
        assert!(error.is_outcome_unknown(), "the command was sent before");
        assert_eq!(call.await.unwrap(), Err(error));
    }

    // A new command waits for the next connection.
    let third = add(&client, 100, 1).await;
    assert_eq!(state(&client), ConnectionState::Disconnected);
    transport.unblock();
    client.connect().await.unwrap();
    let (id, third) = response(third).await;
    assert_eq!(id, RequestId(3));
    // The client also sent the first two commands again, so the total includes them. Their calls have failed, but
    // `Client::outcome` can still fetch their results.
    assert_eq!(third, b"111");
    assert_eq!(client.session_id(), Some(session));
    assert_eq!(cluster.sessions().await.unwrap().len(), 1);
    client.disconnect().await;
}
