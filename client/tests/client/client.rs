//! Tests [`Client`] and its builder against the fake nodes of `support.rs`, with a paused clock.
//!
//! `connected()` returns a client, the node at the other end of its connection, and a channel with the nodes of later
//! connections. `node.serve()` echoes each payload, and gives the command with the id `n` the log index `10 + n`.
//! `node.grant()` gives the client its session, with `SESSION` and `SECRET`. `member()` is the cluster's only member.
//! A *request* is a message from the module to the client, which the cluster repeats until it is acknowledged.

use std::time::Duration;

use futures::StreamExt;
use quorate_client::{
    CallError, Client, ConnectError, ConnectionState, SessionEndReason, StaleQueryError,
    protocol::{
        LogIndex, NodeId, RequestId,
        v2::{ClientMessage, Member, Outcome, ServerMessage, SessionCloseReason},
    },
};

use crate::support::{SECRET, SESSION, builder, connect, connected, member};

#[tokio::test(start_paused = true)]
async fn commands_queries_and_topology_requests_are_answered() {
    let (client, node, _nodes) = connected().await;
    assert_eq!(client.session_id(), Some(SESSION));
    assert_eq!(client.session(), Some((SESSION, SECRET)));
    let serving = tokio::spawn(node.serve());
    let clone = client.clone();
    let (first, second) = tokio::join!(client.call_bytes(vec![1]), clone.call_bytes(vec![2]));
    let first = first.unwrap();
    let second = second.unwrap();
    assert_eq!((first.request_id, first.response), (RequestId(1), vec![1]));
    assert_eq!((second.request_id, second.commit_index), (RequestId(2), LogIndex(12)));
    assert_eq!(client.query_bytes(vec![3]).await.unwrap().answer, [3]);
    assert_eq!(client.topology().await.unwrap().members, [member()]);
    client.close().await.unwrap();
    let end = SessionEndReason::Closed;
    assert_eq!(
        client.call_bytes(vec![]).await,
        Err(CallError::SessionEnded { end: end.clone(), request_id: None })
    );
    assert_eq!(client.connect().await, Err(ConnectError::NoSession { end }));
    serving.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn call_fails_after_its_timeout() {
    // The node stays connected, but never answers.
    let (client, _node, _nodes) = connected().await;
    let client = client.with_call_timeout(Duration::from_secs(1));
    let unknown = CallError::OutcomeUnknown { request_id: RequestId(1) };
    assert_eq!(client.call_bytes(vec![1]).await, Err(unknown));
}

#[tokio::test(start_paused = true)]
async fn only_dropped_requests_are_delivered_again() {
    let (client, mut node, _nodes) = connected().await;
    let mut requests = client.requests().unwrap();
    // Only one receiver can have the requests.
    assert!(client.requests().is_none());
    let request = |id: u8| ServerMessage::ServerRequest {
        request: RequestId(id.into()),
        created_at: 5,
        payload: vec![id],
    };
    // The repeat of request 1 is not delivered.
    for id in [1, 1, 2] {
        node.send(request(id)).await;
    }
    let first = requests.next().await.unwrap();
    assert_eq!((first.id, first.payload.as_slice()), (RequestId(1), [1].as_slice()));
    // `requests` is also a `Stream`. Its own method `next` hides that of `StreamExt`, so this call names the trait.
    let second = StreamExt::next(&mut requests).await.unwrap();
    assert_eq!(second.id, RequestId(2));
    // Request 2 is dropped without an acknowledgement, so its repeat is delivered.
    drop(second);
    first.ack();
    let up_to = RequestId(1);
    assert_eq!(node.receive().await, Some(ClientMessage::Acknowledge { up_to }));
    node.send(request(2)).await;
    requests.next().await.unwrap().ack();
    let up_to = RequestId(2);
    assert_eq!(node.receive().await, Some(ClientMessage::Acknowledge { up_to }));
    drop(client);
    assert!(requests.next().await.is_none());
}

/// If the stream of requests stayed open, a task that holds the client to answer them would wait forever.
#[tokio::test(start_paused = true)]
async fn requests_end_with_the_session() {
    let (client, node, _nodes) = connected().await;
    let mut requests = client.requests().unwrap();
    node.send(ServerMessage::ServerRequest {
        request: RequestId(1),
        created_at: 5,
        payload: vec![1],
    })
    .await;
    node.send(ServerMessage::SessionClosed { reason: SessionCloseReason::Expired, leader: None })
        .await;
    // A request from before the end is still delivered, and acknowledging it afterwards does no harm.
    let last = requests.next().await.unwrap();
    assert!(requests.next().await.is_none());
    last.ack();
    let refused = client.call_bytes(Vec::new()).await.unwrap_err();
    assert!(matches!(refused, CallError::SessionEnded { .. }));
}

#[tokio::test(start_paused = true)]
async fn idle_client_sends_keep_alives_and_leaves_a_silent_node() {
    let (client, mut node, mut nodes) = connected().await;
    for timestamp in 1..=5 {
        assert_eq!(node.receive().await, Some(ClientMessage::KeepAlive { timestamp }));
        node.send(ServerMessage::KeepAliveResponse { timestamp }).await;
    }
    assert_eq!(*client.state().borrow(), ConnectionState::Connected);
    // So far, the client has opened no second connection.
    assert!(nodes.try_recv().is_err());
    // The node answers no more keep-alives, so the client connects to the second of its endpoints, `a:1` and `b:1`.
    let mut next = nodes.recv().await.unwrap();
    assert_eq!(next.endpoint, "tcp://b:1");
    next.grant().await;
    client.state().wait_for(|state| *state == ConnectionState::Connected).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn calls_survive_a_node_that_stops_reading() {
    let (client, node, mut nodes) = connected().await;
    let calls: Vec<_> = (0..100_u8)
        .map(|n| {
            let client = client.clone();
            tokio::spawn(async move {
                tokio::join!(client.call_bytes(vec![n]), client.query_bytes(vec![n]))
            })
        })
        .collect();
    // `node` reads nothing, so its connection is full after 4 frames, and it answers no keep-alive. The client
    // therefore connects to the next node, and sends all calls there.
    let mut next = nodes.recv().await.unwrap();
    drop(node);
    next.grant().await;
    let serving = tokio::spawn(next.serve());
    for (n, call) in (0..100_u8).zip(calls) {
        let (applied, answer) = call.await.unwrap();
        let applied = applied.unwrap();
        assert_eq!((applied.request_id.0, applied.response), (u64::from(n) + 1, vec![n]));
        assert_eq!(answer.unwrap().answer, [n]);
    }
    drop(client);
    serving.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn connection_closes_with_the_last_clone() {
    let (client, mut node, _nodes) = connected().await;
    let clone = client.clone();
    drop(client);
    let (query, ()) = tokio::join!(clone.query_bytes(vec![1]), async {
        let Some(ClientMessage::Query { correlation, payload, .. }) = node.receive().await else {
            panic!("no query")
        };
        let outcome = Outcome::Success { payload };
        let applied_index = LogIndex(1);
        node.send(ServerMessage::QueryResponse { correlation, applied_index, outcome }).await;
    });
    query.unwrap();
    drop(clone);
    assert_eq!(node.receive().await, None);
}

#[tokio::test(start_paused = true)]
async fn invalid_settings_are_refused() {
    let none: [&str; 0] = [];
    assert_eq!(Client::builder(none).build().unwrap_err(), ConnectError::NoEndpoints);
    // This endpoint lacks `tcp://`.
    let endpoint = "10.0.0.1:7001".to_owned();
    assert_eq!(
        Client::builder([endpoint.clone()]).build().unwrap_err(),
        ConnectError::InvalidEndpoint { endpoint }
    );
    // The value of a capability has at most 1024 bytes.
    let long = Client::builder(["tcp://a:1"]).capability("key", "x".repeat(1025)).build();
    assert!(matches!(long.unwrap_err(), ConnectError::InvalidCapabilities(_)));
    for timeout in [Duration::ZERO, Duration::MAX] {
        let error = Client::builder(["tcp://a:1"]).session_timeout(timeout).build().unwrap_err();
        assert_eq!(error, ConnectError::InvalidTimeout { timeout });
    }
}

#[tokio::test(start_paused = true)]
async fn client_connects_to_members_that_it_learned() {
    let (client, node, mut nodes) = connect(builder(&["tcp://a:1"])).await;
    let mut topology = client.watch_topology();
    let learned = Member { client: "tcp://learned:1".into(), ..member() };
    node.send(ServerMessage::TopologyChanged {
        leader: Some(NodeId(1)),
        members: vec![member(), learned.clone()],
    })
    .await;
    let published = topology.wait_for(Option::is_some).await.unwrap().clone();
    assert_eq!(published.unwrap().members, [member(), learned]);
    // Break the connection. The client then tries the new member, which was not among its endpoints.
    drop(node);
    assert_eq!(nodes.recv().await.unwrap().endpoint, "tcp://learned:1");
}

#[tokio::test(start_paused = true)]
async fn stale_query_without_a_session_tries_the_next_node() {
    let (builder, mut nodes) = builder(&["tcp://a:1", "tcp://b:1"]);
    let query = tokio::spawn(builder.query_stale_bytes(vec![3]));
    let _silent = nodes.recv().await.unwrap();
    let node = nodes.recv().await.unwrap();
    assert_eq!(node.endpoint, "tcp://b:1");
    node.serve().await;
    let answer = query.await.unwrap().unwrap();
    // `serve` answers every query at the log index 10.
    assert_eq!((answer.applied_index, answer.answer), (LogIndex(10), vec![3]));
    let invalid = Client::builder(["nowhere"]).query_stale_bytes(vec![]);
    assert!(matches!(invalid.await, Err(StaleQueryError::Settings(_))));
}

#[tokio::test(start_paused = true)]
async fn topology_request_needs_no_session() {
    let (builder, mut nodes) = builder(&["tcp://a:1"]);
    let request = tokio::spawn(builder.topology());
    nodes.recv().await.unwrap().serve().await;
    assert_eq!(request.await.unwrap().unwrap().members, [member()]);
}
