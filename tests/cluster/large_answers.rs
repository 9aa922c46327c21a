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

/// Sends a batch of calls for the large value, and reads nothing.
async fn send_batch(cluster: &Cluster, node: NodeId, path: &str) -> TcpStream {
    let body = json!(vec![json!({ "path": path, "body": { "key": "large" } }); CALLS]).to_string();
    // HTTP/1.0 has no chunks, so the lines of the response arrive as they are.
    let request =
        format!("POST /v1/calls HTTP/1.0\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    let mut stream = TcpStream::connect(cluster.http_address(node)).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    stream
}

/// Waits until a reader has filled most of its room, and checks that the node still serves others.
async fn assert_only_the_reader_waits(cluster: &Cluster, node: NodeId) {
    let full = wait_for("answers wait for the reader", async || {
        let unsent = cluster.metrics(node).await.unwrap().get(UNSENT);
        (unsent > 3 << 20).then_some(())
    });
    full.await.unwrap();
    for path in ["/v1/call/get", "/v1/query/get"] {
        let (status, value) = cluster.post(node, path, "", r#"{"key":"large"}"#).await.unwrap();
        assert!(status == 200 && value.len() > VALUE_BYTES, "{path}: {status}");
    }
    let unsent = cluster.metrics(node).await.unwrap().get(UNSENT) as usize;
    assert!(unsent < CALLS * VALUE_BYTES / 2, "{unsent} bytes wait");
}

/// A follower gets a batch whose client reads late. Returns the calls that the module has run.
async fn read_batch_late(path: &str) -> Vec<String> {
    let mut cluster = start(3).await;
    let follower = cluster.follower().await.unwrap();
    let mut stream = send_batch(&cluster, follower, path).await;
    assert_only_the_reader_waits(&cluster, follower).await;
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    let lines = response.lines().filter(|line| line.starts_with('{'));
    let results: Vec<Value> = lines.map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(results.len(), CALLS);
    for result in results {
        let body = &result["body"];
        assert_eq!(body["value"].as_str().map(str::len), Some(VALUE_BYTES), "{}", body["detail"]);
    }
    calls(&cluster).await
}

#[tokio::test]
#[ignore = "soak"]
async fn late_reader_gets_each_answer_through_a_follower_and_each_query_runs_once() {
    for path in ["/v1/query/get", "/v1/query/get?stale"] {
        let calls = read_batch_late(path).await;
        assert!(calls.contains(&format!("query get success {}", CALLS + 1)), "{path}: {calls:?}");
    }
}

#[tokio::test]
#[ignore = "soak"]
async fn late_reader_gets_each_response_of_its_commands_through_a_follower() {
    let calls = read_batch_late("/v1/call/get").await;
    assert!(calls.contains(&format!("command get success {}", CALLS + 1)), "{calls:?}");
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
    assert_only_the_reader_waits(&cluster, node).await;
    while !unanswered.is_empty() {
        let frame = connection.incoming.recv().await.expect("the connection stays open");
        if let ServerMessage::QueryResponse { correlation, outcome, .. } =
            ServerMessage::decode(&frame).unwrap()
        {
            assert!(matches!(outcome, Outcome::Success { .. }), "{outcome:?}");
            assert!(unanswered.remove(&correlation));
        }
    }
}
