//! Tests the HTTP API on real nodes: calls, tokens, idempotency keys, and streams.
//!
//! A *stream* is a response with server-sent events. It holds a session, and carries the module's requests to it. For
//! example, `/v1/stream/watch` of the module kv has an event for each change of a key.

use std::io::{BufReader, Lines};
use std::net::SocketAddr;
use std::process::{ChildStdout, Command};

use futures::future::join_all;
use quorate_client::protocol::NodeId;
use quorate_tests::{Cluster, Process, Settings, wait_for};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::watch;

/// The arguments with which the module kv gets or watches the key `a`.
const KEY_A: &str = r#"{"key":"a"}"#;

async fn start(module: &str, secure: bool) -> Cluster {
    let module = module.to_owned();
    let settings = Settings { module, secure, http: true, ..Settings::default() };
    Cluster::start_with(settings).await.unwrap()
}

/// Sends a request with the idempotency key `key` to one node after the other, until it succeeds. Returns the body of
/// the response. `first` is the position of the first node to try, from 0.
pub(crate) async fn call(
    cluster: &Cluster,
    first: usize,
    path: &str,
    key: &str,
    body: &str,
) -> String {
    let nodes = cluster.ids();
    let headers = format!("Idempotency-Key: {key}\r\n");
    let mut attempt = first;
    let called = wait_for("a node answers", async || {
        let node = nodes[attempt % nodes.len()];
        attempt += 1;
        match cluster.post(node, path, &headers, body).await {
            Ok((200, answer)) => Some(answer.trim_end().to_owned()),
            Ok((503 | 504, _)) | Err(_) => None,
            Ok((status, answer)) => panic!("status {status}: {answer}"),
        }
    });
    called.await.unwrap()
}

/// A stream that is read with `curl -N`.
struct CurlStream {
    _curl: Process,
    lines: Lines<BufReader<ChildStdout>>,
}

impl CurlStream {
    fn open(cluster: &Cluster, node: NodeId, path: &str, arguments: &[&str]) -> Self {
        let mut curl = Command::new("curl");
        curl.args(["-sN", "-X", "POST", "--max-time", "60"]).args(arguments);
        curl.arg(format!("http://{}{path}", cluster.http_address(node)));
        let (curl, lines) = Process::with_output(&mut curl);
        Self { _curl: curl, lines }
    }

    /// Returns the id and the data of the next event.
    fn event(&mut self) -> (String, String) {
        let mut id = String::new();
        loop {
            let line = self.lines.next().expect("the stream goes on").unwrap();
            if let Some(value) = line.strip_prefix("id: ") {
                id = value.to_owned();
            } else if let Some(data) = line.strip_prefix("data: ") {
                return (id, data.to_owned());
            }
        }
    }
}

/// Returns the event that kv sends when the key `a` gets this value.
fn change_event(value: usize) -> String {
    format!(r#"{{"value":{{"key":"a","value":"{value}"}}}}"#)
}

/// Sets the key `a`.
async fn set(cluster: &Cluster, node: NodeId, value: usize) {
    let body = format!(r#"{{"key":"a","value":"{value}"}}"#);
    let (status, answer) = cluster.post(node, "/v1/call/set", "", &body).await.unwrap();
    assert_eq!((status, answer.as_str()), (200, "\"done\"\n"));
}

#[tokio::test]
#[ignore = "tools"]
async fn stream_continues_through_another_node() {
    let mut cluster = start("kv", false).await;
    let leader = cluster.wait_for_leader().await.unwrap();
    let follower = cluster.follower().await.unwrap();
    // With `ack=client`, the cluster keeps each event until the client acknowledges it at `/v1/ack`.
    let arguments = ["--data", r#"{"key":"a"}"#];
    let mut stream =
        CurlStream::open(&cluster, follower, "/v1/stream/watch?ack=client", &arguments);
    // Wait until the stream is open, so that the watch begins before the first change.
    wait_for("the session exists", async || {
        (cluster.status(leader).await.ok()?.sessions == 1).then_some(())
    })
    .await
    .unwrap();
    let mut last = String::new();
    for value in 1..=3 {
        set(&cluster, leader, value).await;
        let (id, data) = stream.event();
        assert_eq!(data, change_event(value));
        last = id;
    }
    let body = format!(r#"{{"id":"{last}"}}"#);
    let (status, answer) = cluster.post(follower, "/v1/ack", "", &body).await.unwrap();
    assert_eq!((status, answer.as_str()), (204, ""));

    // The stream's node dies. With the id of the last event, the leader continues the same stream.
    cluster.kill_node(follower).unwrap();
    drop(stream);
    let header = format!("Last-Event-ID: {last}");
    let arguments = [&arguments[..], &["-H", &header]].concat();
    let mut stream = CurlStream::open(&cluster, leader, "/v1/stream/watch?ack=client", &arguments);
    for value in 4..=5 {
        set(&cluster, leader, value).await;
        assert_eq!(stream.event().1, change_event(value));
    }

    // A reader may leave without acknowledging its events. It gets them again, and the node does not warn.
    drop(stream);
    let mut stream = CurlStream::open(&cluster, leader, "/v1/stream/watch?ack=client", &arguments);
    assert_eq!(stream.event().1, change_event(4));
    assert!(!cluster.log(leader).contains("quorate_client::requests"), "{}", cluster.log(leader));
}

#[tokio::test]
async fn stream_beyond_sessions_max_is_refused_at_its_first_attempt() {
    let genesis = "sessions-max = 1".to_owned();
    let settings = Settings { nodes: 1, http: true, genesis, ..Settings::default() };
    let mut cluster = Cluster::start_with(settings).await.unwrap();
    let node = cluster.wait_for_leader().await.unwrap();
    let _only = crate::clients::client(cluster.endpoints()).connect().await.unwrap();
    let (status, problem) = post(&cluster, node, "/v1/stream", "", "").await;
    assert!(status == 503 && problem.to_string().contains("sessions-max"), "{problem}");
    let rejected = r#"quorate_sessions_rejected_total{reason="too-many-sessions"}"#;
    assert_eq!(cluster.metrics(node).await.unwrap().get(rejected), 1);
}

#[tokio::test]
async fn plain_stream_does_not_continue_after_a_gap() {
    let mut cluster = start("kv", false).await;
    let leader = cluster.wait_for_leader().await.unwrap();
    let follower = cluster.follower().await.unwrap();
    let path = "/v1/stream/watch";
    let mut stream = RawStream::open(cluster.http_address(leader), path, "", KEY_A).await;
    // The node sends at most ten events ahead, so the arrival of the last one shows that the second is acknowledged.
    for value in 1..=12 {
        set(&cluster, leader, value).await;
    }
    stream.read_until(&change_event(12)).await;
    let session = stream.session_header();
    let claim = session.trim().strip_prefix("quorate-session: ").unwrap().replace(':', ".");
    let after = |number: u64| format!("Last-Event-ID: {claim}.{number}\r\n");

    for (headers, body) in [(after(1), KEY_A), (session, "")] {
        let path = if body.is_empty() { "/v1/stream" } else { path };
        let (status, problem) = post(&cluster, follower, path, &headers, body).await;
        assert_eq!((status, problem["type"].as_str()), (410, Some("urn:quorate:events-lost")));
    }
    let mut stream = RawStream::open(cluster.http_address(follower), path, &after(12), KEY_A).await;
    set(&cluster, leader, 13).await;
    stream.read_until(&change_event(13)).await;
}

/// A worker needs no library. It opens a stream without a command, and names a *capability*: the kind of job that it
/// takes. The module work-queue sends it such jobs as events, and accepts a result only from the worker's session.
#[tokio::test]
#[ignore = "tools"]
async fn worker_reports_in_the_session_of_its_stream() {
    let cluster = start("work-queue", false).await;
    let node = cluster.ids()[0];
    let capability = ["-H", "Quorate-Capability: resize=v1"];
    let mut worker = CurlStream::open(&cluster, node, "/v1/stream", &capability);
    let job = r#"{"capability":"resize=v1","payload":"cat.png"}"#;
    let (status, submitted) = cluster.post(node, "/v1/call/submit", "", job).await.unwrap();
    assert_eq!(status, 200, "{submitted}");
    let (id, request) = worker.event();
    assert!(request.contains("cat.png"), "{request}");
    // The id of an event is `SESSION.SECRET.NUMBER`.
    let (session_and_secret, _number) = id.rsplit_once('.').unwrap();
    let (session, secret) = session_and_secret.split_once('.').unwrap();
    let header = format!("Quorate-Session: {session}:{secret}\r\n");
    let report = r#"{"job":1,"result":"done"}"#;
    let (status, refused) = cluster.post(node, "/v1/call/done", "", report).await.unwrap();
    assert_eq!(status, 422, "without a session: {refused}");
    let (status, done) = cluster.post(node, "/v1/call/done", &header, report).await.unwrap();
    assert_eq!(status, 200, "{done}");
}

#[tokio::test]
async fn clients_need_the_token_of_a_key() {
    let cluster = start("kv", true).await;
    let node = cluster.ids()[0];
    let body = r#"{"key":"a","value":"1"}"#;
    let (status, problem) = cluster.post(node, "/v1/call/set", "", body).await.unwrap();
    assert_eq!(status, 401, "{problem}");
    // The CURVE key of an identity serves as its token. `billing` is a client, and `viewer` may only read.
    let header_with_curve_key = |name: &str| {
        let key = std::fs::read_to_string(cluster.keys().join(name).join("curve.key")).unwrap();
        format!("Authorization: Bearer {}\r\n", key.trim())
    };
    for (name, path, expected) in [
        ("billing", "/v1/call/set", 200),
        ("viewer", "/v1/call/set", 403),
        ("viewer", "/v1/query/get", 200),
    ] {
        let body = if path.ends_with("get") { r#"{"key":"a"}"# } else { body };
        let header = header_with_curve_key(name);
        let (status, answer) = cluster.post(node, path, &header, body).await.unwrap();
        assert_eq!(status, expected, "{name} {path}: {answer}");
    }
    // The file `token` works too. Unlike the CURVE key, it has only characters that RFC 6750 allows in a token.
    let token = std::fs::read_to_string(cluster.keys().join("billing/token")).unwrap();
    assert!(token.trim().bytes().all(|byte| byte.is_ascii_alphanumeric()));
    let header = format!("Authorization: Bearer {}\r\n", token.trim());
    let mut stream =
        RawStream::open(cluster.http_address(node), "/v1/stream/watch", &header, KEY_A).await;
    let (status, answer) = cluster.post(node, "/v1/call/set", &header, body).await.unwrap();
    assert_eq!(status, 200, "{answer}");
    stream.read_until(&change_event(1)).await;
}

/// The leader's HTTP API reaches its own gateway in memory, while a follower's uses a socket. Idempotency keys belong
/// to a client, so both ways must pass on the client's name.
#[tokio::test]
async fn leader_reaches_itself_in_memory_and_acts_for_the_same_client() {
    let mut cluster = start("counter", true).await;
    let leader = cluster.wait_for_leader().await.unwrap();
    let follower = cluster.follower().await.unwrap();
    let token = std::fs::read_to_string(cluster.keys().join("billing/token")).unwrap();
    let headers = format!("Authorization: Bearer {}\r\nIdempotency-Key: k\r\n", token.trim());
    let connections = async || {
        cluster.metrics(leader).await.unwrap().get("quorate_client_connections_accepted_total")
    };
    let before = connections().await;
    // The second call repeats the first, so the counter stays at 5. Only the call through the follower makes the leader
    // accept a connection.
    for (node, new_connections) in [(leader, 0), (follower, 1)] {
        assert_eq!(post(&cluster, node, "/v1/call/add", &headers, "5").await, (200, json!(5)));
        assert_eq!(connections().await - before, new_connections);
    }
}

/// A stream that is read directly from a socket, without curl.
struct RawStream {
    socket: TcpStream,
    received: String,
}

impl RawStream {
    async fn send(address: SocketAddr, path: &str, headers: &str, body: &str) -> Self {
        let mut socket = TcpStream::connect(address).await.unwrap();
        let request = format!(
            "POST {path} HTTP/1.1\r\nHost: localhost\r\n{headers}Content-Length: {}\r\n\r\n{body}",
            body.len()
        );
        socket.write_all(request.as_bytes()).await.unwrap();
        Self { socket, received: String::new() }
    }

    /// Sends the request, repeats it while the status is 503, and checks that the stream has opened.
    async fn open(address: SocketAddr, path: &str, headers: &str, body: &str) -> Self {
        let open = async || {
            let mut stream = Self::send(address, path, headers, body).await;
            stream.read_until("\r\n\r\n").await;
            (!stream.received.starts_with("HTTP/1.1 503")).then_some(stream)
        };
        let stream = wait_for("the node opens the stream", open).await.unwrap();
        assert!(stream.received.starts_with("HTTP/1.1 200"), "{}", stream.received);
        stream
    }

    async fn read_until(&mut self, text: &str) {
        let read = async {
            while !self.received.contains(text) {
                let mut bytes = [0; 1024];
                let length = self.socket.read(&mut bytes).await.unwrap();
                assert!(length > 0, "no {text:?} in {}", self.received);
                self.received.push_str(&String::from_utf8_lossy(&bytes[..length]));
            }
        };
        tokio::time::timeout(quorate_tests::DEADLINE, read).await.expect(text);
    }

    /// Reads until the empty chunk with which the node ends the response.
    async fn read_to_the_last_chunk(&mut self) {
        self.read_until("\n0\r\n\r\n").await;
    }

    /// Returns the header line with which other requests can use the session of this stream.
    fn session_header(&self) -> String {
        let line = self.received.lines().find(|line| line.starts_with("quorate-session"));
        format!("{}\r\n", line.unwrap())
    }
}

/// Sends one POST request. Returns the status, and the JSON of the response, or null if it has none.
async fn post(
    cluster: &Cluster,
    node: NodeId,
    path: &str,
    headers: &str,
    body: &str,
) -> (u16, Value) {
    let (status, answer) = cluster.post(node, path, headers, body).await.unwrap();
    (status, serde_json::from_str(&answer).unwrap_or(Value::Null))
}

async fn wait_for_metric(cluster: &Cluster, node: NodeId, series: &str, value: u64) {
    let has_value = async || (cluster.metrics(node).await.ok()?.get(series) == value).then_some(());
    wait_for(&format!("{series} is {value}"), has_value).await.unwrap();
}

async fn single_node(module: &str, streams_max: Option<usize>) -> (Cluster, NodeId) {
    let module = module.to_owned();
    let settings = Settings { nodes: 1, module, http: true, streams_max, ..Settings::default() };
    let cluster = Cluster::start_with(settings).await.unwrap();
    let node = cluster.ids()[0];
    (cluster, node)
}

#[tokio::test]
async fn each_spelling_of_a_request_has_the_same_effect() {
    let (cluster, node) = single_node("counter", None).await;
    let post = async |path, headers, body| post(&cluster, node, path, headers, body).await;
    // The key is the same with and without quotes. So the second call is a repeat, and the total stays at 5.
    for key in ["Idempotency-Key: k\r\n", "Idempotency-Key: \"k\"\r\n"] {
        assert_eq!(post("/v1/call/add", key, "5").await, (200, json!(5)));
    }
    // The idempotency key cannot be reused for another command. `applied` says if a command may have taken effect.
    let (status, problem) = post("/v1/call/add", "Idempotency-Key: k\r\n", "6").await;
    assert_eq!((status, &problem["applied"]), (422, &json!("no")), "{problem}");
    // The counter has no command `subtract`. The node refuses it without asking the cluster about the key, so it cannot
    // rule out that an earlier request with this key was applied.
    let (status, problem) = post("/v1/call/subtract", "Idempotency-Key: k\r\n", "5").await;
    assert_eq!((status, &problem["applied"]), (404, &json!("unknown")), "{problem}");
    // The command of a stream cannot have an idempotency key. None of the refused commands has changed the total.
    assert_eq!(post("/v1/stream/add", "Idempotency-Key: s\r\n", "100").await.0, 400);
    assert_eq!(post("/v1/query", "", "{}").await, (200, json!(5)));
    // A command without arguments takes any empty body.
    for body in ["", "{}", "{ }"] {
        assert_eq!(post("/v1/call/reset", "", body).await, (200, json!(0)), "{body}");
    }
    // A number in quotes is not another spelling of that number.
    let (_, problem) = post("/v1/call", "", r#"{"add":"5"}"#).await;
    assert!(problem["detail"].as_str().unwrap().ends_with("expected u64"), "{problem}");
}

#[tokio::test]
async fn streams_have_a_limit_of_their_own() {
    let (cluster, node) = single_node("kv", Some(2)).await;
    let address = cluster.http_address(node);
    // The limit is two streams. The first counts although its client has closed the sending side.
    let mut half_closed = RawStream::send(address, "/v1/stream/watch", "", KEY_A).await;
    half_closed.socket.shutdown().await.unwrap();
    // This header shows that the stream has opened.
    half_closed.read_until("x-accel-buffering: no").await;
    let other = RawStream::open(address, "/v1/stream", "", "").await;
    let (status, problem) = post(&cluster, node, "/v1/stream", "", "").await;
    assert_eq!((status, &problem["type"]), (503, &json!("urn:quorate:too-many-streams")));
    set(&cluster, node, 1).await;
    half_closed.read_until(&change_event(1)).await;
    for (series, value) in [
        ("quorate_http_streams", 2),
        (r#"quorate_http_requests_refused_total{reason="too-many-streams"}"#, 1),
        (r#"quorate_http_requests_total{route="call",status="200"}"#, 1),
    ] {
        wait_for_metric(&cluster, node, series, value).await;
    }
    assert!(cluster.log(node).contains("http.streams-max"));
    // Closing a stream makes room for a new one.
    drop(other);
    wait_for_metric(&cluster, node, "quorate_http_streams", 1).await;
    RawStream::open(address, "/v1/stream", "", "").await;
}

#[tokio::test]
async fn any_node_closes_a_session_with_all_its_subscriptions() {
    let mut cluster = start("kv", false).await;
    let leader = cluster.wait_for_leader().await.unwrap();
    let follower = cluster.follower().await.unwrap();
    let mut stream = RawStream::open(cluster.http_address(follower), "/v1/stream", "", "").await;
    // Watch two keys in the session of this stream. The changes of both keys arrive there.
    let session = stream.session_header();
    for key in [KEY_A, r#"{"key":"b"}"#] {
        assert_eq!(post(&cluster, leader, "/v1/call/watch", &session, key).await.0, 200);
    }
    post(&cluster, leader, "/v1/call/set", "", r#"{"key":"b","value":"2"}"#).await;
    set(&cluster, leader, 1).await;
    stream.read_until(r#""key":"b","value":"2""#).await;
    stream.read_until(&change_event(1)).await;

    // The header ends with `SESSION:SECRET`. Closing needs the right secret, and can be repeated.
    let (id, _) = session.rsplit_once(':').unwrap();
    let wrong_secret = format!("{id}:{}\r\n", "1".repeat(64));
    post(&cluster, leader, "/v1/close", &wrong_secret, "").await;
    assert_eq!(cluster.status(leader).await.unwrap().sessions, 1);
    for _ in 0..2 {
        assert_eq!(post(&cluster, leader, "/v1/close", &session, "").await.0, 204);
        assert_eq!(cluster.status(leader).await.unwrap().sessions, 0);
    }
    // The end of the session ends its stream, and no new stream can use the session.
    stream.read_to_the_last_chunk().await;
    assert_eq!(post(&cluster, follower, "/v1/stream", &session, "").await.0, 404);
}

#[tokio::test]
async fn deadline_needs_a_live_session_and_a_majority() {
    let mut cluster = start("kv", false).await;
    let leader = cluster.wait_for_leader().await.unwrap();
    let follower = cluster.follower().await.unwrap();
    let ask = async |session: &str| {
        let answered = wait_for("a leader answers", async || {
            let (status, body) = post(&cluster, follower, "/v1/deadline", session, "").await;
            (status != 503).then_some(body)
        });
        answered.await.unwrap()
    };
    let address = cluster.http_address(leader);
    let agent = RawStream::open(address, "/v1/stream", "", "").await;
    let time = ask(&agent.session_header()).await["milliseconds"].as_u64().unwrap();
    assert!((4_001..=90_000).contains(&time), "{time}");

    // A worker's session expires 4 s after its connection has closed.
    let worker =
        RawStream::open(address, "/v1/stream", "Quorate-Capability: work-on=a\r\n", "").await;
    let session = worker.session_header();
    assert!(ask(&session).await["milliseconds"].as_u64().unwrap() <= 4_000);
    assert_eq!(post(&cluster, leader, "/v1/close", &session, "").await.0, 204);
    assert_eq!(ask(&session).await["type"], "urn:quorate:session-ended");

    for node in cluster.ids().into_iter().filter(|node| *node != leader) {
        cluster.kill_node(node).unwrap();
    }
    assert_eq!(post(&cluster, leader, "/v1/deadline", &agent.session_header(), "").await.0, 503);
}

#[tokio::test]
async fn waiting_request_keeps_its_meaning_through_an_upgrade() {
    let directory = tempfile::tempdir().unwrap();
    // The new module refuses the old JSON, and would misread the old binary payload as 8.
    for (codec, new_conversion) in [("json", r"\01\01\00\00\00?"), ("raw", r"\008    ")] {
        let write = |name: &str, conversion: &str| {
            let text = include_str!("greeter.wat")
                .replace("CODEC", codec)
                .replace("CONVERTED", conversion);
            let file = directory.path().join(name);
            std::fs::write(&file, wat::parse_str(text).unwrap()).unwrap();
            file.display().to_string()
        };
        let module = write("old.wasm", r"\007    ");
        let settings = Settings { nodes: 1, module, http: true, ..Settings::default() };
        let cluster = Cluster::start_with(settings).await.unwrap();
        let address = cluster.http_address(cluster.ids()[0]);
        let path = "/v1/stream?ack=client";
        let session = RawStream::open(address, path, "", "").await.session_header();

        let new = write("new.wasm", new_conversion);
        let deployed = cluster
            .quorate_command(&["module", "deploy", &new, "--accept=unchecked-data"])
            .output()
            .unwrap();
        assert!(deployed.status.success(), "{deployed:?}");
        RawStream::open(address, path, &session, "").await.read_until(".1\ndata: 7").await;
    }
}

/// A proxy may have sent the same request before, while the old module still accepted it.
#[tokio::test]
async fn refusal_just_after_a_deployment_proves_nothing_behind_a_proxy() {
    let (cluster, node) = single_node("kv", None).await;
    let attempt = async |proxy: &str| {
        let headers = format!("{proxy}Idempotency-Key: k\r\n");
        let (status, problem) = post(&cluster, node, "/v1/call/other", &headers, "").await;
        assert_eq!(status, 404, "{problem}");
        problem["attempt"].clone()
    };
    assert_eq!(attempt("Via: 1.1 proxy\r\n").await, "not-applied");
    let counter = concat!(env!("CARGO_MANIFEST_DIR"), "/../modules/prebuilt/counter.wasm");
    let deploy = ["module", "deploy", counter, "--mode=reinstall", "--break-clients", "--yes"];
    quorate_tests::succeed(cluster.quorate_command(&deploy).args(["--wait", "3m"]));
    assert_eq!(attempt("Via: 1.1 proxy\r\n").await, Value::Null);
    assert_eq!(attempt("").await, "not-applied");
}

/// Adds 1 until `stop`, at one node after the other, from the position `first` on. Returns the number of successes, and
/// the idempotency keys that the nodes have generated for commands whose outcome is unknown.
async fn add_until(
    addresses: Vec<SocketAddr>,
    first: usize,
    stop: watch::Receiver<bool>,
) -> (usize, Vec<String>) {
    let mut added = 0;
    let mut unknown = Vec::new();
    for address in addresses.iter().cycle().skip(first).take_while(|_| !*stop.borrow()) {
        // A node that is restarting refuses the connection.
        let Ok(mut socket) = TcpStream::connect(address).await else { continue };
        let request = "POST /v1/call/add HTTP/1.0\r\nContent-Length: 1\r\n\r\n1";
        let mut response = String::new();
        // The kernel resets a connection that arrives just as the port closes. The node has not read its command then.
        let sent = socket.write_all(request.as_bytes()).await;
        if sent.is_err() || socket.read_to_string(&mut response).await.is_err() {
            continue;
        }
        match response.split(' ').nth(1) {
            Some("200") => added += 1,
            Some("503") => assert!(response.contains(r#""applied":"no""#), "{response}"),
            Some("504") => {
                let (_, problem) = response.split_once("\r\n\r\n").unwrap();
                let problem: Value = serde_json::from_str(problem).unwrap();
                unknown.push(problem["key"].as_str().expect("the problem has a key").to_owned());
            }
            _ => panic!("the response is {response:?}"),
        }
    }
    (added, unknown)
}

#[tokio::test]
#[ignore = "soak"]
async fn rolling_restart_answers_every_accepted_command() {
    let mut cluster = start("counter", false).await;
    let addresses: Vec<_> = cluster.ids().into_iter().map(|id| cluster.http_address(id)).collect();
    let (stop, stopping) = watch::channel(false);
    let writers =
        (0..6).map(|first| tokio::spawn(add_until(addresses.clone(), first, stopping.clone())));
    let writers: Vec<_> = writers.collect();
    for node in cluster.ids() {
        let mut stream = RawStream::open(cluster.http_address(node), "/v1/stream", "", "").await;
        assert!(cluster.stop_node(node).await.unwrap().success());
        stream.read_to_the_last_chunk().await;
        cluster.restart_node(node).unwrap();
        cluster.wait_until_ready(node).await.unwrap();
    }
    stop.send_replace(true);

    // Repeat each command whose outcome is unknown. Afterwards, it has taken effect exactly once.
    let mut added = 0;
    for (answered, unknown) in join_all(writers).await.into_iter().map(Result::unwrap) {
        added += answered + unknown.len();
        for key in unknown {
            call(&cluster, 0, "/v1/call/add", &key, "1").await;
        }
    }
    assert!(added > 0);
    assert_eq!(post(&cluster, cluster.ids()[0], "/v1/query", "", "").await, (200, json!(added)));
}

#[tokio::test]
#[ignore = "soak"]
async fn node_that_missed_a_deployment_uses_the_new_module() {
    let mut cluster = start("kv", false).await;
    let leader = cluster.wait_for_leader().await.unwrap();
    let follower = cluster.follower().await.unwrap();
    cluster.stop_node(follower).await.unwrap();
    let counter = concat!(env!("CARGO_MANIFEST_DIR"), "/../modules/prebuilt/counter.wasm");
    let deploy = ["module", "deploy", counter, "--mode", "reinstall", "--yes"];
    let flags = ["--break-clients", "--wait", "3m"];
    let deployed = cluster.quorate_command(&deploy).args(flags).output().unwrap();
    assert!(deployed.status.success(), "{deployed:?}");
    assert_eq!(post(&cluster, leader, "/v1/call/add", "", "5").await, (200, json!(5)));
    cluster.restart_node(follower).unwrap();
    let answer = async |path: &str, body: &str| {
        let attempt = async || {
            cluster.post(follower, path, "", body).await.ok().filter(|(status, _)| *status != 503)
        };
        wait_for("the node answers", attempt).await.unwrap()
    };
    // The follower starts with kv, which would refuse the first two requests and accept the third. It must answer as
    // the counter does, which is the opposite.
    let (query, command, old) = tokio::join!(
        answer("/v1/query", ""),
        answer("/v1/call/add", "0"),
        answer("/v1/query/get", KEY_A)
    );
    assert_eq!((query, command), ((200, "5\n".to_owned()), (200, "5\n".to_owned())));
    assert_eq!(old.0, 400, "{}", old.1);
}

#[tokio::test]
#[ignore = "soak"]
async fn follower_serves_ten_thousand_streams_beside_calls() {
    const STREAMS: usize = 10_000;
    let maximum = getrlimit(Resource::Nofile).maximum;
    assert!(
        maximum.is_none_or(|limit| limit >= 18_000),
        "the hard limit of file descriptors is too low"
    );
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).unwrap();
    // In a debug build, a batch of streams delays heartbeats for longer than the usual timeout of tests.
    let election_timeout = [2, 4].map(std::time::Duration::from_secs);
    let streams_max = Some(STREAMS);
    let settings = Settings { http: true, streams_max, election_timeout, ..Settings::default() };
    let mut cluster = Cluster::start_with(settings).await.unwrap();
    let leader = cluster.wait_for_leader().await.unwrap();
    let follower = cluster.follower().await.unwrap();
    let address = cluster.http_address(follower);
    let before = cluster.usage(follower).unwrap();

    // Each key gets 100 streams. The follower refuses one more, and needs few connections to the leader for them all.
    let mut streams = Vec::new();
    while streams.len() < STREAMS {
        let body = format!(r#"{{"key":"{}"}}"#, streams.len() / 100);
        let open = |_| RawStream::open(address, "/v1/stream/watch", "", &body);
        streams.extend(join_all((0..100).map(open)).await);
    }
    let (status, problem) = post(&cluster, follower, "/v1/stream", "", "").await;
    assert_eq!(status, 503, "{problem}");
    let connections = cluster.metrics(leader).await.unwrap().get("quorate_client_connections");
    assert!(connections < 500, "the leader has {connections} connections");

    // Each stream sees a change of its key, before and after the leader is killed.
    for value in ["first", "second"] {
        for key in 0..STREAMS / 100 {
            let body = format!(r#"{{"key":"{key}","value":"{value}"}}"#);
            let first = cluster.ids().iter().position(|node| *node == follower).unwrap();
            call(&cluster, first, "/v1/call/set", &format!("{key}-{value}"), &body).await;
        }
        for stream in &mut streams {
            stream.read_until(value).await;
        }
        if value == "first" {
            cluster.kill_node(leader).unwrap();
        }
    }
    let bytes =
        (cluster.usage(follower).unwrap().peak_bytes - before.resident_bytes) / STREAMS as u64;
    println!("{bytes} bytes for each stream, {connections} connections at the leader");
    assert!(bytes < 150_000, "{bytes} bytes for each stream");
}
