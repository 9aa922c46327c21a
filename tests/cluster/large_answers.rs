//! Tests the back pressure for large answers, with real sockets. The rules themselves have their tests in
//! `host/gateway/src/answer_budget/`.
//!
//! The module is kv, whose `get` is both a command and a query. The value of the key `large` has [`VALUE_BYTES`].

use std::collections::BTreeSet;

use quorate_client::{PlainTransport, Transport as _};
use quorate_protocol::NodeId;
use quorate_protocol::v2::{ClientMessage, Consistency, Outcome, ServerMessage};
use quorate_tests::{Cluster, Settings, kv, wait_for};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::function_metrics::calls;
use crate::http::call;

const VALUE_BYTES: usize = 200_000;
/// The answers of this many calls exceed the buffers of the kernel, and the room of a reader several times.
const CALLS: usize = 200;
const UNSENT: &str = "quorate_client_queued_bytes";

async fn start(nodes: u16) -> Cluster {
    let settings = Settings { nodes, http: true, ..Settings::default() };
    let cluster = Cluster::start_with(settings).await.unwrap();
    let pair = json!({ "key": "large", "value": "x".repeat(VALUE_BYTES) });
    call(&cluster, 0, "/v1/call/set", "large", &pair.to_string()).await;
    cluster.equal_hash().await.unwrap();
    cluster
}

/// A request to `/v1/calls`, in which each call asks for the large value.
#[derive(Clone)]
struct Batch {
    params: String,
    calls: Vec<Value>,
}

impl Batch {
    fn of(path: &str) -> Self {
        let call = json!({ "path": path, "body": { "key": "large" } });
        Self { params: String::new(), calls: vec![call; CALLS] }
    }

    /// Returns commands that must run in their order, as those of a generated client do.
    fn in_order(sequence: u8) -> Self {
        let mut calls = Self::of("/v1/call/get").calls;
        for (position, call) in calls.iter_mut().enumerate() {
            call["after"] = json!(position);
            call["number"] = json!(position + 1);
        }
        Self { params: format!("?sequence={sequence:032x}&pending=1"), calls }
    }
}

/// Sends a batch, and reads nothing.
async fn send_batch(cluster: &Cluster, node: NodeId, batch: Batch) -> TcpStream {
    let Batch { params, calls } = batch;
    let body = json!(calls).to_string();
    // HTTP/1.0 has no chunks, so the lines of the response arrive as they are.
    let request =
        format!("POST /v1/calls{params} HTTP/1.0\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    let mut stream = TcpStream::connect(cluster.http_address(node)).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    stream
}

/// Waits until a reader has filled most of its room, and checks that the node still serves others. Returns the unsent
/// bytes.
async fn assert_only_the_reader_waits(cluster: &Cluster, node: NodeId) -> usize {
    let full = wait_for("answers wait for the reader", async || {
        let unsent = cluster.metrics(node).await.unwrap().get(UNSENT);
        (unsent > 3 << 20).then_some(())
    });
    full.await.unwrap();
    for path in ["/v1/call/get", "/v1/query/get"] {
        let (status, value) = cluster.post(node, path, "", r#"{"key":"large"}"#).await.unwrap();
        assert!(status == 200 && value.len() > VALUE_BYTES, "{path}: {status}");
    }
    cluster.metrics(node).await.unwrap().get(UNSENT) as usize
}

/// Returns the bytes that have waited for the reader.
async fn read_batch_late(cluster: &Cluster, node: NodeId, mut batch: Batch) -> usize {
    let mut stream = send_batch(cluster, node, batch.clone()).await;
    let unsent = assert_only_the_reader_waits(cluster, node).await;
    loop {
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        let lines = response.lines().filter(|line| line.starts_with('{'));
        let mut bodies: Vec<Value> =
            lines.map(|line| serde_json::from_str::<Value>(line).unwrap()["body"].take()).collect();
        assert_eq!(bodies.len(), batch.calls.len());
        // A node repeats a command that has overtaken its predecessor only a few times. Then the client must send it
        // again, with all later ones.
        bodies.retain(|body| !body["type"].as_str().is_some_and(|ty| ty.ends_with("out-of-order")));
        assert!(!bodies.is_empty(), "the first command has nothing to overtake");
        for body in &bodies {
            assert_eq!(body["value"].as_str().map(str::len), Some(VALUE_BYTES), "{body}");
        }
        batch.calls.drain(..bodies.len());
        if batch.calls.is_empty() {
            return unsent;
        }
        stream = send_batch(cluster, node, batch.clone()).await;
    }
}

/// Followers get three batches whose clients read late. `kind` says whether they have commands or queries.
async fn assert_each_call_runs_once(kind: &str, batch: impl Fn(u8) -> Batch) {
    let mut cluster = start(3).await;
    let leader = cluster.wait_for_leader().await.unwrap();
    let followers: Vec<_> = cluster.ids().into_iter().filter(|node| *node != leader).collect();

    // These answers are larger than expected: first for all nodes, and then only for the follower. How many of them wait
    // depends on how soon the nodes learn their size.
    read_batch_late(&cluster, followers[0], batch(1)).await;
    read_batch_late(&cluster, followers[1], batch(2)).await;

    let unsent = read_batch_late(&cluster, followers[1], batch(3)).await;
    assert!(unsent < 5 << 20, "{unsent} bytes wait");

    // Beside each batch, another client has made one call.
    let calls = calls(&cluster).await;
    assert!(calls.contains(&format!("{kind} get success {}", 3 * (CALLS + 1))), "{calls:?}");
}

#[tokio::test]
#[ignore = "soak"]
async fn late_reader_gets_each_answer_through_a_follower_and_each_query_runs_once() {
    for path in ["/v1/query/get", "/v1/query/get?stale"] {
        assert_each_call_runs_once("query", |_| Batch::of(path)).await;
    }
}

#[tokio::test]
#[ignore = "soak"]
async fn late_reader_gets_each_response_of_its_commands_through_a_follower() {
    assert_each_call_runs_once("command", |_| Batch::of("/v1/call/get")).await;
}

#[tokio::test]
#[ignore = "soak"]
async fn late_reader_gets_each_response_of_its_ordered_commands_through_a_follower() {
    assert_each_call_runs_once("command", Batch::in_order).await;
}

#[tokio::test]
async fn zeromq_client_that_reads_late_keeps_its_connection() {
    let cluster = start(1).await;
    let node = cluster.ids()[0];
    // The transport stops reading once its queue of 64 frames is full.
    let mut connection = PlainTransport.connect(cluster.endpoint(node)).await.unwrap();
    let mut unanswered: BTreeSet<u64> = (1..=CALLS as u64).collect();
    for &correlation in &unanswered {
        let consistency = Consistency::Linearizable;
        let query = ClientMessage::Query { correlation, consistency, payload: kv::get("large") };
        connection.outgoing.send(query.encode().unwrap()).await.unwrap();
    }
    let unsent = assert_only_the_reader_waits(&cluster, node).await;
    assert!(unsent < CALLS * VALUE_BYTES / 2, "{unsent} bytes wait");
    while !unanswered.is_empty() {
        let frame = connection.incoming.recv().await.expect("the connection stays open");
        if !frame.is_empty()
            && let ServerMessage::QueryResponse { correlation, outcome, .. } =
                ServerMessage::decode(&frame).unwrap()
        {
            assert!(matches!(outcome, Outcome::Success { .. }), "{outcome:?}");
            assert!(unanswered.remove(&correlation));
        }
    }
}
