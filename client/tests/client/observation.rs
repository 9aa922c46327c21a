//! Events of a client, and handlers for requests.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_client::protocol::RequestId;
use quorate_client::protocol::v2::{ClientMessage, ServerMessage};
use quorate_client::{
    ClientEvent, ClientEventKind as Kind, ClientEvents, ConnectionState as State, MissedEvents,
    RequestHandlers, ServerRequest, UnhandledRequest,
};

use crate::support::{TestNode, builder, connected};

/// Returns all events up to the first `last`.
async fn until(events: &mut ClientEvents, last: Kind) -> Vec<ClientEvent> {
    let mut seen = Vec::new();
    while seen.last().is_none_or(|event: &ClientEvent| event.kind != last) {
        seen.push(events.next().await.expect("the session has not ended").unwrap());
    }
    seen
}

#[tokio::test(start_paused = true)]
async fn events_show_calls_messages_and_timers_in_order() {
    let (builder, mut nodes) = builder(&["tcp://a:1"]);
    let client = builder.build().unwrap();
    let mut events = client.events();
    let call = tokio::spawn({
        let client = client.clone();
        async move { client.call_bytes(vec![1]).await }
    });
    let seen = until(&mut events, Kind::CallRequested).await;
    assert_eq!(seen[0].state, State::Disconnected);

    let (connected, ()) = tokio::join!(client.connect(), async {
        let mut node = nodes.recv().await.unwrap();
        node.grant().await;
        tokio::spawn(node.serve());
    });
    connected.unwrap();
    call.await.unwrap().unwrap();
    let seen = until(&mut events, Kind::Received("CommandResponse")).await;
    let expected = [
        (State::Disconnected, Kind::ConnectRequested),
        (State::Connecting, Kind::Connecting { endpoint: "tcp://a:1".into() }),
        (State::Connecting, Kind::ConnectionOpened),
        (State::Connecting, Kind::Sent("CreateSession")),
        (State::Connecting, Kind::Received("SessionCreated")),
        (State::Connected, Kind::Sent("Command")),
        (State::Connected, Kind::Received("CommandResponse")),
    ];
    let seen: Vec<_> = seen.into_iter().map(|event| (event.state, event.kind)).collect();
    assert_eq!(seen, expected);

    // Without calls, only timers cause events.
    let seen = until(&mut events, Kind::Received("KeepAliveResponse")).await;
    let kinds: Vec<_> = seen.into_iter().map(|event| event.kind).collect();
    assert!(kinds.contains(&Kind::TimeoutsChecked), "{kinds:?}");
    assert!(kinds.contains(&Kind::Sent("KeepAlive")), "{kinds:?}");

    client.close().await.unwrap();
    until(&mut events, Kind::Received("SessionClosed")).await;
    assert!(events.next().await.is_none(), "the session has ended");
    assert!(client.events().next().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn slow_reader_misses_events_and_does_not_block_the_client() {
    let (client, node, _nodes) = connected().await;
    tokio::spawn(node.serve());
    let mut events = client.events();
    for _ in 0..1_000 {
        client.call_bytes(vec![1]).await.unwrap();
    }
    let Some(Err(MissedEvents { events: missed })) = events.next().await else {
        panic!("1000 commands cause more events than the stream keeps");
    };
    assert!(missed > 1_000, "{missed}");
    assert!(matches!(events.next().await, Some(Ok(_))));
}

pub(crate) async fn request(node: &TestNode, id: u64, payload: &str) {
    node.send(ServerMessage::ServerRequest {
        request: RequestId(id),
        created_at: 0,
        payload: payload.as_bytes().to_vec(),
    })
    .await;
}

/// Returns the text before the first space.
fn capability(request: &ServerRequest) -> Option<String> {
    let text = std::str::from_utf8(&request.payload).ok()?;
    Some(text.split_once(' ')?.0.to_owned())
}

#[tokio::test(start_paused = true)]
async fn handlers_run_concurrently_and_each_keeps_the_order() {
    let (client, mut node, _nodes) = connected().await;
    let done = Arc::new(Mutex::new(Vec::new()));
    let handler = |pause: Duration| {
        let done = Arc::clone(&done);
        move |request: ServerRequest| {
            let done = Arc::clone(&done);
            async move {
                tokio::time::sleep(pause).await;
                done.lock().unwrap().push(request.id.0);
                request.ack();
            }
        }
    };
    let handlers = RequestHandlers::new(capability)
        .on("slow", handler(Duration::from_secs(5)))
        .on("fast", handler(Duration::ZERO));
    let serving = tokio::spawn(handlers.serve(client.requests().unwrap()));
    for (id, payload) in [(1, "slow a"), (2, "slow b"), (3, "fast c"), (4, "fast d")] {
        request(&node, id, payload).await;
    }
    // The acknowledgement of the last request waits for the slow ones.
    loop {
        match node.receive().await.unwrap() {
            ClientMessage::Acknowledge { up_to: RequestId(4) } => break,
            ClientMessage::KeepAlive { timestamp } => {
                node.send(ServerMessage::KeepAliveResponse { timestamp }).await;
            }
            _ => {}
        }
    }
    assert_eq!(*done.lock().unwrap(), [3, 4, 1, 2]);
    assert!(!serving.is_finished());
    tokio::spawn(node.serve());
    client.close().await.unwrap();
    assert_eq!(serving.await.unwrap(), Ok(()));
}

#[tokio::test(start_paused = true)]
async fn no_request_overtakes_a_dropped_request() {
    let (client, node, _nodes) = connected().await;
    let mut requests = client.requests().unwrap();
    request(&node, 1, "assign").await;
    request(&node, 2, "revoke").await;
    // The paused clock advances only once both requests wait in the stream.
    tokio::time::sleep(Duration::from_secs(1)).await;
    drop(requests.next().await);
    for id in [3, 1, 2, 3] {
        request(&node, id, "").await;
    }
    for id in 1..=3 {
        let request = requests.next().await.unwrap();
        assert_eq!(request.id, RequestId(id));
        request.ack();
    }
}

#[tokio::test(start_paused = true)]
async fn handler_keeps_the_order_after_a_failure() {
    let (client, node, _nodes) = connected().await;
    let (done, mut handled) = tokio::sync::mpsc::unbounded_channel();
    let handlers = RequestHandlers::new(capability).on("shard", move |request| {
        let done = done.clone();
        async move {
            tokio::time::sleep(Duration::from_secs(1)).await;
            if request.payload != b"shard fails" {
                done.send(request.id.0).unwrap();
                request.ack();
            }
        }
    });
    tokio::spawn(handlers.serve(client.requests().unwrap()));
    for first in ["shard fails", "shard works"] {
        request(&node, 1, first).await;
        request(&node, 2, "shard works").await;
        tokio::time::sleep(Duration::from_secs(3)).await;
    }
    assert_eq!([handled.try_recv(), handled.try_recv()], [Ok(1), Ok(2)]);
}

#[tokio::test(start_paused = true)]
async fn failure_repeats_no_request_of_another_capability() {
    let (client, node, _nodes) = connected().await;
    let (done, mut handled) = tokio::sync::mpsc::unbounded_channel();
    let handlers = RequestHandlers::new(capability)
        .on("failing", |request| async move {
            tokio::time::sleep(Duration::from_secs(1)).await;
            drop(request);
        })
        .on("shard", move |request| {
            done.send(request.id.0).unwrap();
            async { request.ack() }
        });
    tokio::spawn(handlers.serve(client.requests().unwrap()));
    for last in [2, 3] {
        request(&node, 1, "failing job").await;
        for id in 2..=last {
            request(&node, id, "shard order").await;
        }
        tokio::time::sleep(Duration::from_secs(3)).await;
    }
    assert_eq!([handled.try_recv(), handled.try_recv()], [Ok(2), Ok(3)]);
}

#[tokio::test(start_paused = true)]
async fn request_without_a_handler_stops_serving() {
    let (client, node, _nodes) = connected().await;
    let handlers =
        RequestHandlers::new(capability).on("known", async |request: ServerRequest| request.ack());
    let serving = tokio::spawn(handlers.serve(client.requests().unwrap()));
    request(&node, 1, "known a").await;
    request(&node, 2, "other b").await;
    let unhandled = UnhandledRequest { request: RequestId(2), capability: Some("other".into()) };
    assert_eq!(serving.await.unwrap(), Err(unhandled));
}

#[tokio::test(start_paused = true)]
async fn fallback_handles_all_other_requests() {
    let (client, mut node, _nodes) = connected().await;
    let handlers =
        RequestHandlers::new(capability).fallback(async |request: ServerRequest| request.ack());
    tokio::spawn(handlers.serve(client.requests().unwrap()));
    request(&node, 1, "other b").await;
    request(&node, 2, "unreadable").await;
    let mut acknowledged = RequestId(0);
    while acknowledged < RequestId(2) {
        if let ClientMessage::Acknowledge { up_to } = node.receive().await.unwrap() {
            acknowledged = up_to;
        }
    }
}
