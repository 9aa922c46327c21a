//! Tests *requests*, the messages that a module sends to a client's session, and linearizable queries.
//!
//! The single node is in memory. Its module kv sends requests to each client that watches a key: one with the current
//! value, and one for each change. The node repeats a request until the client acknowledges it. Requests and commands
//! are numbered separately, both from 1.

use crate::memory;

use std::time::Duration;

use memory::{Host, done, get, linearizable_query, notification, rejection, set, value, watch};
use quorate_protocol::RequestId;
use quorate_protocol::v2::{ClientMessage, ReceivedRequest, RejectReason, ServerMessage};

/// The id by which the node recognises a repeated attempt to create a session.
const CREATION_KEY: [u8; 16] = [1; 16];
const SESSION_TIMEOUT_MS: u32 = 60_000;

/// Sets and watches the key `k` with commands 1 and 2, and acknowledges request 1. Then sends `changes` more commands
/// that change the key, without waiting.
async fn watch_changes(client: &mut memory::ClientConnection, changes: u64) {
    assert_eq!(client.call(1, set("k", "0")).await, done());
    client.command(2, watch("k")).await;
    // The response, and a request with the current value.
    for _ in 0..2 {
        match client.next().await {
            ServerMessage::CommandResponse { outcome, .. } => assert_eq!(outcome, done()),
            ServerMessage::ServerRequest { request, .. } => assert_eq!(request, RequestId(1)),
            other => panic!("unexpected: {other:?}"),
        }
    }
    client.send(ClientMessage::Acknowledge { up_to: RequestId(1) }).await;
    for change in 1..=changes {
        client.command(2 + change, set("k", &change.to_string())).await;
    }
}

#[tokio::test(start_paused = true)]
async fn requests_arrive_in_order_and_are_acknowledged_together() {
    let (host, mut client) = Host::with_client().await;
    client.create().await;
    watch_changes(&mut client, 30).await;
    // The id of the newest request. Request n + 1 reports change n.
    let mut last = 1;
    let mut answered = 0;
    while last < 31 || answered < 30 {
        match client.next().await {
            ServerMessage::CommandResponse { .. } => answered += 1,
            ServerMessage::ServerRequest { request, payload, .. } => {
                assert_eq!(request.0, last + 1);
                assert_eq!(payload, notification("k", &last.to_string()));
                last += 1;
                if last % 10 == 0 {
                    let up_to = RequestId(last);
                    client.send(ClientMessage::Acknowledge { up_to }).await;
                }
            }
            other => panic!("unexpected: {other:?}"),
        }
    }
    let before = host.last_entry();
    // The first acknowledgement covers request 31, the only open one. The others change nothing, and need no log entry.
    for up_to in [u64::MAX, 5, 0, u64::MAX, 31] {
        let up_to = RequestId(up_to);
        client.send(ClientMessage::Acknowledge { up_to }).await;
    }
    client.settle().await;
    assert_eq!(client.call(33, get("k")).await, value("30"));
    // At most one entry for the acknowledgements, and one for command 33.
    assert!(host.last_entry() <= before + 2);
}

#[tokio::test(start_paused = true)]
async fn unacknowledged_requests_are_repeated() {
    let (host, mut client) = Host::with_client().await;
    let credentials = client.create_with(CREATION_KEY, SESSION_TIMEOUT_MS).await;
    watch_changes(&mut client, 1).await;
    // Receive request 2, which reports the change, and do not acknowledge it.
    while !matches!(client.next().await, ServerMessage::ServerRequest { .. }) {}
    client.disconnect().await;
    let mut client = host.resume(&credentials).await;
    for _ in 0..3 {
        // The first repeat arrives at once, and the others after the retry interval.
        match client.next().await {
            ServerMessage::ServerRequest { request, .. } => assert_eq!(request, RequestId(2)),
            other => panic!("unexpected: {other:?}"),
        }
    }
}

/// A client receives request 2. Then the node restarts with an old copy of its data, which lacks that request. When the
/// client continues its session, it names the last request that it has received. The node must refuse the client, even
/// after it has sent a different request with the id 2.
#[tokio::test(start_paused = true)]
async fn client_learns_that_the_cluster_has_older_data() {
    let (host, mut client) = Host::with_client().await;
    let credentials = client.create_with(CREATION_KEY, SESSION_TIMEOUT_MS).await;
    watch_changes(&mut client, 0).await;
    // Copy the disk after command 3. Command 4 then causes the request that will be lost.
    assert_eq!(client.call(3, get("k")).await, value("0"));
    let disk = host.stop().await;
    let old_disk = disk.copy();
    let host = Host::start(disk).await;
    let mut client = host.resume(&credentials).await;
    let lost = change(&mut client, 4, "old").await;
    host.stop().await;

    let host = Host::start(old_disk).await;
    let mut client = host.connect().await;
    // The restored node has not sent any request 2 yet, so it refuses a client that has received one.
    client.send(credentials.continuation(Some(lost))).await;
    assert_eq!(rejection(client.next().await), RejectReason::HistoryLost);
    // Continue the session without naming a received request, and make the node send a different request 2.
    let mut other = host.resume(&credentials).await;
    // The node tells the lost request from the new one only by `created_at`, so let time pass.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let new = change(&mut other, 4, "new").await;
    assert_eq!(new.request, lost.request);
    for (last_received, is_known) in [(lost, false), (new, true)] {
        let mut client = host.connect().await;
        client.send(credentials.continuation(Some(last_received))).await;
        match client.next().await {
            ServerMessage::SessionContinued { .. } if is_known => {}
            answer => assert_eq!(rejection(answer), RejectReason::HistoryLost),
        }
    }
}

/// Changes the watched key with the command number `command`. Returns the request that reports the change.
async fn change(
    client: &mut memory::ClientConnection,
    command: u64,
    value: &str,
) -> ReceivedRequest {
    client.command(command, set("k", value)).await;
    loop {
        if let ServerMessage::ServerRequest { request, created_at, .. } = client.next().await {
            return ReceivedRequest { request, created_at };
        }
    }
}

#[tokio::test(start_paused = true)]
async fn queries_see_all_acknowledged_commands() {
    let (host, mut client) = Host::with_client().await;
    client.create().await;
    let before = host.last_entry();
    for round in 1..=20 {
        let text = round.to_string();
        assert_eq!(client.call(round, set("a", &text)).await, done());
        client.send(linearizable_query(round, get("a"))).await;
        assert_eq!(client.answer().await, (round, value(&text)));
    }
    assert_eq!(host.last_entry(), before + 20, "queries need no log entries");
}
