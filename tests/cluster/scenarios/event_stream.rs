//! Tests the two streams of the Rust client. `events()` reports what the client does, each time with the state of its
//! connection. `requests()` has the requests that the module sends to the client.
//!
//! The tests follow scenario 7 in the quickstart of zio-raft, a Raft library for Scala whose clients can also talk to
//! Quorate. The events have different names there:
//!
//! | event in zio-raft | event here |
//! |---|---|
//! | `UserClientRequestAction` | `CallRequested` |
//! | `NetworkMessageAction` | `Received` |
//! | `SendKeepAliveAction` | `Sent("KeepAlive")` |
//! | `TimeoutCheckAction` | `TimeoutsChecked` |

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_client::{ClientEventKind as Kind, ClientEvents, ConnectionState as State};
use quorate_tests::{DEADLINE, kv, wait_until};

use crate::clients::{TestTransport, client};
use crate::module_tests::start;

/// Reads events until all expected ones have arrived.
async fn wait_for_events(events: &mut ClientEvents, expected: &[(State, Kind)]) {
    let mut left: Vec<_> = expected.to_vec();
    let seeing = async {
        while !left.is_empty() {
            let event = events.next().await.expect("the client lives").unwrap();
            left.retain(|(state, kind)| (*state, kind) != (event.state, &event.kind));
        }
    };
    let seen = tokio::time::timeout(DEADLINE, seeing).await;
    assert!(seen.is_ok(), "missing events: {left:?}");
}

#[tokio::test]
async fn client_processes_multiple_event_streams() {
    let cluster = start("kv").await;
    let watcher = client(cluster.endpoints()).connect().await.unwrap();
    let mut events = watcher.events();
    let mut requests = watcher.requests().unwrap();
    watcher.call_bytes(kv::watch("key")).await.unwrap();

    // While the watcher sends two commands, another client sets the watched key. The module then notifies the watcher.
    let writer = client(cluster.endpoints()).connect().await.unwrap();
    let (first, second, written) = tokio::join!(
        watcher.call_bytes(kv::set("one", "1")),
        watcher.call_bytes(kv::set("two", "2")),
        writer.call_bytes(kv::set("key", "work")),
    );
    let request = requests.next().await.unwrap();
    assert_eq!(request.payload, kv::notification("key", "work"));
    request.ack();
    // A session numbers its commands. `watch` was number 1, so these two are 2 and 3, in any order.
    let ids = [first.unwrap(), second.unwrap()].map(|applied| applied.request_id.0);
    assert_eq!(BTreeSet::from(ids), BTreeSet::from([2, 3]));
    written.unwrap();
    let expected = [
        (State::Connected, Kind::CallRequested),
        (State::Connected, Kind::Received("CommandResponse")),
        (State::Connected, Kind::Received("ServerRequest")),
        (State::Connected, Kind::Sent("Acknowledge")),
    ];
    wait_for_events(&mut events, &expected).await;

    // The client continues when nobody reads its events.
    drop(events);
    watcher.call_bytes(kv::set("three", "3")).await.unwrap();
    watcher.close().await.unwrap();
    writer.close().await.unwrap();
}

#[tokio::test]
async fn client_handles_timer_based_actions() {
    let cluster = start("kv").await;
    let client =
        client(cluster.endpoints()).session_timeout(Duration::from_secs(3)).build().unwrap();
    let mut events = client.events();
    client.connect().await.unwrap();
    let expected = [
        (State::Connecting, Kind::Received("SessionCreated")),
        (State::Connected, Kind::TimeoutsChecked),
        (State::Connected, Kind::Sent("KeepAlive")),
        (State::Connected, Kind::Received("KeepAliveResponse")),
    ];
    wait_for_events(&mut events, &expected).await;
    client.close().await.unwrap();
}

#[tokio::test]
async fn client_action_processing_respects_connection_state() {
    let cluster = start("kv").await;
    let transport = TestTransport::default();
    // A blocked transport makes no connection, so the client stays in each state until the test lets it go on.
    transport.block();
    let client = client(cluster.endpoints()).transport(transport.clone()).build().unwrap();
    let mut events = client.events();
    let call = |key: &'static str| {
        let client = client.clone();
        tokio::spawn(async move { client.call_bytes(kv::set(key, "1")).await })
    };
    let first = call("a");
    wait_for_events(&mut events, &[(State::Disconnected, Kind::CallRequested)]).await;
    let connecting = tokio::spawn({
        let client = client.clone();
        async move { client.connect().await }
    });
    wait_until("the client tries to connect", async || {
        *client.state().borrow() == State::Connecting
    })
    .await;
    let second = call("b");
    wait_for_events(&mut events, &[(State::Connecting, Kind::CallRequested)]).await;
    assert!(!first.is_finished() && !second.is_finished());

    transport.unblock();
    connecting.await.unwrap().unwrap();
    first.await.unwrap().unwrap();
    second.await.unwrap().unwrap();
    let answered = (State::Connected, Kind::Received("CommandResponse"));
    wait_for_events(&mut events, &[answered]).await;
    client.close().await.unwrap();
}
