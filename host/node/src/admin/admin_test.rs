//! Sends HTTP requests to the admin API of a node that is still starting, so that no Raft group is needed.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use quorate_admin_api::{ApiError, HashAt, Status};
use quorate_core::access::{AccessList, ClientKey, Rights};
use quorate_deployment::ModuleLog;
use quorate_gateway::client_socket::{ClientSocket, ConnectionId};
use quorate_network::identity::CurveKeys;
use quorate_network::tls::{ANY_NODE, Tls};
use quorate_raft::machine::ApplyStatus;
use quorate_runtime::drive::Driver;
use quorate_runtime::metrics::Metrics;
use quorate_tests::authority::Authority;
use quorate_zmtp::curve::SecretKey;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::watch;

use super::server::CONNECTIONS_MAX;
use super::*;
use crate::config::Config;
use crate::identity::{CurveAccess, NodeIdentity};

/// A client port without connections.
#[derive(Debug)]
struct NoClients;

impl ClientSocket for NoClients {
    fn send(&self, _: ConnectionId, _: Bytes) {}

    fn close(&self, _: ConnectionId) {}

    fn shut_down(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }
}

async fn serve(router: Router) -> HttpServer {
    let address = "127.0.0.1:0".parse().unwrap();
    super::serve(address, "node", router, None, Driver::node().unwrap()).await.unwrap()
}

/// Starts the API of a node that has not opened its files yet.
async fn starting_node() -> HttpServer {
    serve(router_of_starting_node()).await
}

fn router_of_starting_node() -> Router {
    let driver = Driver::node().unwrap();
    let node_id = 1;
    let state = AdminState::new(
        node_id,
        &Config::default(),
        Metrics::new(),
        Arc::default(),
        ModuleLog::new(driver.clone()),
        Arc::new(NoClients),
        driver,
    );
    router(Arc::new(state))
}

/// Sends `request` and returns the status line and the body of the response.
async fn exchange(server: &HttpServer, request: &str) -> (String, String) {
    exchange_over(TcpStream::connect(server.address()).await.unwrap(), request).await
}

async fn exchange_over(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    request: &str,
) -> (String, String) {
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    let status = head.lines().next().unwrap().strip_prefix("HTTP/1.1 ").unwrap();
    (status.to_owned(), body.to_owned())
}

async fn get(server: &HttpServer, path: &str) -> (String, String) {
    let request = format!("GET {path} HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n");
    exchange(server, &request).await
}

async fn post(server: &HttpServer, path: &str, body: &str) -> (String, String) {
    let length = body.len();
    let head = format!("POST {path} HTTP/1.1\r\nHost: node\r\nConnection: close\r\n");
    exchange(server, &format!("{head}Content-Length: {length}\r\n\r\n{body}")).await
}

/// Returns the error code in the body of a response.
fn code(body: &str) -> String {
    serde_json::from_str::<ApiError>(body).unwrap().error.code
}

#[tokio::test]
async fn connection_from_another_port_is_served_until_the_server_stops() {
    let server = starting_node().await;
    let inbox = server.inbox();
    let other_port = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let connect = async || {
        let client = TcpStream::connect(other_port.local_addr().unwrap()).await.unwrap();
        let (accepted, remote) = other_port.accept().await.unwrap();
        inbox.send(accepted, remote).await;
        client
    };
    let request = "GET /livez HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n";
    assert_eq!(exchange_over(connect().await, request).await.1, "ok\n");

    server.shutdown().await;
    assert_eq!(connect().await.read(&mut [0]).await.unwrap(), 0);
}

#[tokio::test]
async fn a_starting_node_answers_operators() {
    let server = starting_node().await;
    assert_eq!(get(&server, "/livez").await, ("200 OK".into(), "ok\n".into()));
    let (status, text) = get(&server, "/readyz").await;
    assert_eq!(status, "503 Service Unavailable");
    assert_eq!(text, "[-]leader failed: the node is still starting\nnot ready\n");
    // The check `leader` cannot be excluded, or a starting node would count as ready.
    assert_eq!(get(&server, "/readyz?exclude=leader&exclude=vote").await.1, text);
    let (_, text) = get(&server, "/metrics").await;
    assert!(text.contains("quorate_server_is_leader 0\n") && text.ends_with("# EOF\n"));

    let (_, text) = get(&server, "/v1/status").await;
    let json: serde_json::Value = serde_json::from_str(&text).unwrap();
    assert_eq!((&json["role"], &json["sessions"]), (&"stopped".into(), &0.into()));
    // Ids, terms and log indexes are strings in the JSON.
    for key in ["node-id", "term", "last-log-index", "committed-index", "applied-index"] {
        assert!(json[key].is_string(), "{key}");
    }
    for path in ["/v1/sessions", "/v1/limits", "/v1/modules", "/v1/snapshots/x"] {
        let (status, body) = get(&server, path).await;
        assert_eq!((&*status, &*code(&body)), ("503 Service Unavailable", "not-running"));
    }
}

#[tokio::test]
async fn bad_requests_are_refused_in_json() {
    let server = starting_node().await;
    for (path, expected) in [
        ("/nothing", "not-found"),
        ("/v1/payloads/convert", "method-not-allowed"),
        ("/v1/sessions/01010101-0101-0101-0101-010101010101/close", "method-not-allowed"),
        ("/v1/sessions?limit=0", "invalid-request"),
        ("/v1/sessions?limit=1001", "invalid-request"),
        ("/v1/sessions?after=x", "invalid-request"),
        ("/v1/sessions?before=x", "invalid-request"),
        ("/v1/sessions/x", "invalid-request"),
        ("/v1/modules/log?limit=0", "invalid-request"),
        ("/v1/snapshots/x/y", "invalid-request"),
    ] {
        assert_eq!(code(&get(&server, path).await.1), expected, "{path}");
    }
    for (path, body, expected) in [
        ("/v1/limits", r#"{"set":{}}"#, "invalid-request"),
        ("/v1/limits", r#"{"set":{"sessions-max":-1}}"#, "invalid-request"),
        ("/v1/limits", r#"{"limits":{}}"#, "invalid-request"),
        ("/v1/limits", "", "invalid-request"),
        ("/v1/payloads/convert", "{", "invalid-request"),
        ("/v1/payloads/convert", r#"{"kind":"query","payload":"00"}"#, "no-module"),
        // 5 MiB are more than `BODY_BYTES_MAX`.
        ("/v1/payloads/convert", &"x".repeat(5 << 20), "too-large"),
    ] {
        assert_eq!(code(&post(&server, path, body).await.1), expected, "{path}");
    }
}

/// A backup process reports on each copy and verification of an archive. Here, `problem` only identifies the report.
#[tokio::test]
async fn status_has_the_newest_report_of_each_archive_and_kind() {
    let server = starting_node().await;
    let send = async |kind: &str, archive: &str, problem: &str| {
        let report = serde_json::json!({
            "kind": kind, "archive": archive, "cluster-id": "ab", "problem": problem,
        });
        post(&server, "/v1/backup", &report.to_string()).await.0
    };
    let reports = async || {
        let status: Status = serde_json::from_str(&get(&server, "/v1/status").await.1).unwrap();
        status
            .backup
            .into_iter()
            .map(|received| received.report.problem.unwrap())
            .collect::<Vec<_>>()
    };
    assert!(reports().await.is_empty());
    for (kind, archive, problem) in
        [("copy", "/a", "1"), ("verification", "/a", "2"), ("copy", "/b", "3"), ("copy", "/a", "4")]
    {
        assert_eq!(send(kind, archive, problem).await, "204 No Content");
    }
    assert_eq!(send("guess", "/a", "5").await, "400 Bad Request");
    // This verification of `/a` has found no problem, but it has skipped the replay. So it does not prove that the
    // problem of report 2 is gone, and must not replace that report.
    let weaker =
        r#"{"kind":"verification","archive":"/a","cluster-id":"ab","left-out":["a replay"]}"#;
    assert_eq!(post(&server, "/v1/backup", weaker).await.0, "204 No Content");
    // Report 1 is gone, because report 4 has the same kind and archive.
    assert_eq!(reports().await, ["2", "3", "4"]);
    // The node keeps only the newest 16 reports, and cuts their strings to 500 characters.
    for archive in 0..20 {
        send("copy", &format!("/{archive}"), &"ä".repeat(600)).await;
    }
    assert_eq!(reports().await, vec!["ä".repeat(500); 16]);
}

/// A page in an operator's browser can send requests to any address. The page's owner can also make a name
/// resolve to the address of a node (DNS rebinding).
#[tokio::test]
async fn a_web_page_neither_reads_nor_changes_anything() {
    let router = Router::new().fallback(async || "ok");
    let server = serve(router).await;
    let send = async |method: &str, path: &str, headers: &str| {
        let head = format!("{method} {path} HTTP/1.1\r\n{headers}Connection: close\r\n\r\n");
        exchange(&server, &head).await.0
    };
    let (ok, forbidden) = ("200 OK", "403 Forbidden");
    for (headers, expected) in [
        ("Host: node:7402\r\n", ok),
        ("Host: 127.0.0.1:7402\r\n", ok),
        ("Host: [::1]:7402\r\n", ok),
        ("Host: localhost:7402\r\n", ok),
        ("Host: node:7402\r\nOrigin: http://node:7402\r\n", ok),
        ("Host: 127.0.0.1:7402\r\nOrigin: http://evil.example\r\n", forbidden),
        ("Host: 127.0.0.1:7402\r\nOrigin: null\r\n", forbidden),
        ("Host: evil.example:7402\r\n", forbidden),
        ("Host: evil.example:7402\r\nOrigin: http://evil.example:7402\r\n", forbidden),
    ] {
        assert_eq!(send("GET", "/v1/status", headers).await, expected, "{headers}");
        assert_eq!(send("POST", "/v1/modules", headers).await, expected, "{headers}");
    }
    // Monitoring and load balancers may know a node by any name.
    for path in ["/livez", "/readyz", "/metrics"] {
        assert_eq!(send("GET", path, "Host: monitored.example\r\n").await, ok, "{path}");
    }
}

/// A node that has applied 8 entries. Entries 5 and 7 have changed the state hash, to bytes equal to their index.
fn hashes() -> Arc<ApplyStatus> {
    let apply_status = Arc::new(ApplyStatus::default());
    apply_status.add_hash(5, [5; 32]);
    apply_status.add_hash(7, [7; 32]);
    apply_status.set_applied(8);
    apply_status
}

#[tokio::test]
async fn hash_is_that_of_the_last_change_up_to_the_index() {
    let server = serve(hash_router(hashes(), Driver::node().unwrap())).await;
    for (params, index, byte) in
        [("?index=5", 5, 5), ("?index=6", 6, 5), ("?index=7", 7, 7), ("", 8, 7)]
    {
        let (_, body) = get(&server, &format!("/v1/hash{params}")).await;
        let expected = HashAt { index, hash: hex::encode([byte; 32]) };
        assert_eq!(serde_json::from_str::<HashAt>(&body).unwrap(), expected, "{params}");
    }
    for (params, status, expected) in [
        // The oldest known hash is that of entry 5, and the last applied entry is 8.
        ("?index=4", "410 Gone", "hash-forgotten"),
        ("?index=9", "504 Gateway Timeout", "not-applied-yet"),
        ("?index=0", "400 Bad Request", "invalid-request"),
        ("?index=x", "400 Bad Request", "invalid-request"),
        ("?indx=1", "400 Bad Request", "invalid-request"),
    ] {
        let (found, body) = get(&server, &format!("/v1/hash{params}")).await;
        assert_eq!((&*found, &*code(&body)), (status, expected), "{params}");
    }
}

#[tokio::test]
async fn hash_waits_for_an_index_to_be_applied() {
    let apply_status = hashes();
    let server = serve(hash_router(Arc::clone(&apply_status), Driver::node().unwrap())).await;
    let request = get(&server, "/v1/hash?index=9&wait-ms=30000");
    tokio::pin!(request);
    let early = tokio::time::timeout(Duration::from_millis(100), &mut request).await;
    assert!(early.is_err(), "the node did not wait for entry 9");
    apply_status.add_hash(9, [9; 32]);
    apply_status.set_applied(9);
    let (_, body) = request.await;
    let expected = HashAt { index: 9, hash: hex::encode([9; 32]) };
    assert_eq!(serde_json::from_str::<HashAt>(&body).unwrap(), expected);
}

#[tokio::test]
async fn new_connection_at_the_limit_ends_the_oldest_idle_one() {
    let server = starting_node().await;
    let mut idle = Vec::new();
    for _ in 0..CONNECTIONS_MAX {
        let mut stream = TcpStream::connect(server.address()).await.unwrap();
        // A response shows that the connection was accepted, and not only queued by the kernel.
        stream.write_all(b"GET /livez HTTP/1.1\r\nHost: node\r\n\r\n").await.unwrap();
        let mut first = [0; 1];
        stream.read_exact(&mut first).await.unwrap();
        idle.push(stream);
    }
    assert_eq!(get(&server, "/livez").await.1, "ok\n");
    // The oldest connection was closed for that request. The newest one still works.
    idle[0].read_to_end(&mut Vec::new()).await.unwrap();
    let request = "GET /livez HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n";
    let mut newest = idle.pop().unwrap();
    newest.write_all(request.as_bytes()).await.unwrap();
    let mut responses = String::new();
    newest.read_to_string(&mut responses).await.unwrap();
    // The first response counts too: the loop above has read only one byte of it.
    assert_eq!(responses.matches("200 OK").count(), 2, "{responses}");
}

#[tokio::test]
async fn shutdown_frees_the_address() {
    let server = starting_node().await;
    let address = server.address();
    let idle = TcpStream::connect(address).await.unwrap();
    assert_eq!(get(&server, "/livez").await.1, "ok\n");
    server.shutdown().await;
    drop(idle);
    assert!(TcpStream::connect(address).await.is_err());
}

/// Collects the log output of a test.
#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Log {
    fn text(&self) -> String {
        String::from_utf8(self.0.lock().clone()).unwrap()
    }
}

/// Returns a certificate that `issuer` has issued for `names`, and whose holder trusts `trusted`.
fn certificate(trusted: &Authority, issuer: &Authority, names: &[&str]) -> Tls {
    // `with` returns the authority's own certificate, the issued certificate, and its key. The second call serves only
    // to get the certificate of `trusted`.
    let (_, certificates, key) = issuer.with(&issuer.issue(names));
    let (authorities, ..) = trusted.with(&trusted.issue(&[]));
    Tls::new(authorities, certificates, key).unwrap()
}

/// Returns the identity of node 1, with its list of clients. Only alice has a key that may send commands. The name
/// `removed` has no key at all.
fn node_identity(authority: &Authority) -> NodeIdentity {
    let client = |name: &str| {
        let rights = if name == "alice" { Rights::FileCommandQuery } else { Rights::FileQuery };
        let key = *SecretKey::generate().public_key().as_bytes();
        ClientKey { name: name.to_owned(), key, rights, added_by: String::new() }
    };
    // These keys are the file `clients`. The replicated list is empty.
    let clients = ["alice", "bob", "carol", "vault"].map(client).into();
    let files = CurveKeys { cluster_keys: Vec::new(), clients };
    let curve = CurveAccess::new(&files, Some(&AccessList::default()));
    NodeIdentity {
        errors: Vec::new(),
        tls: watch::channel(certificate(authority, authority, &[ANY_NODE, "node-1"])).1,
        curve: watch::channel(Arc::new(curve)).1,
        files: watch::channel(Arc::new(files)).1,
        list: watch::Sender::new(None),
        is_file_only: false,
    }
}

/// The certificate of an operator names `NAME.ROLE`, as in `bob.viewer`. The list of clients must have the name too.
#[tokio::test]
async fn operators_have_the_rights_of_their_certificate() {
    let log = Log::default();
    let writer = log.clone();
    let subscriber = tracing_subscriber::fmt().with_ansi(false).with_writer(move || writer.clone());
    // While there is only one subscriber, `tracing` caches for each log line whether the first thread to reach it wants
    // it. That may be the thread of another test, which wants none. A second subscriber prevents this.
    let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::new());
    let _logging = tracing::subscriber::set_default(subscriber.finish());

    let authority = Authority::new();
    // Every allowed request gets this response. `check_audit_lines` expects its index in an audit line.
    let router = Router::new().fallback(async || r#"{"index":"7"}"#);
    let identity = node_identity(&authority);
    let address = "127.0.0.1:0".parse().unwrap();
    let driver = Driver::node().unwrap();
    let server = super::serve(address, "node", router, Some(identity), driver);
    let server = server.await.unwrap();
    check_rights(&server, &authority).await;
    check_audit_lines(&log.text());
    check_strangers_are_refused(&server, &authority, &log).await;
}

#[tokio::test]
async fn status_says_whether_the_operator_may_change_anything() {
    let authority = Authority::new();
    let identity = Some(node_identity(&authority));
    let address = "127.0.0.1:0".parse().unwrap();
    let driver = Driver::node().unwrap();
    let server = super::serve(address, "node", router_of_starting_node(), identity, driver);
    let server = server.await.unwrap();
    for (name, is_read_only) in [
        ("alice.admin", false),
        ("bob.viewer", true),
        ("carol.admin", true),
        ("vault.backup", true),
    ] {
        let stream = connect(&server, certificate(&authority, &authority, &[name])).await;
        let request = "GET /v1/status HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n";
        let (_, body) = exchange_over(stream, request).await;
        let status: Status = serde_json::from_str(&body).unwrap();
        assert_eq!(status.read_only, is_read_only, "{name}");
    }
}

async fn connect(server: &HttpServer, tls: Tls) -> impl AsyncRead + AsyncWrite + Unpin {
    let socket = TcpStream::connect(server.address()).await.unwrap();
    tls.connect(ANY_NODE, socket).await.unwrap()
}

async fn check_rights(server: &HttpServer, authority: &Authority) {
    let (ok, forbidden) = ("200 OK", "403 Forbidden");
    for (name, method, path, expected) in [
        ("alice.admin", "GET", "/v1/status", ok),
        ("alice.admin", "POST", "/v1/modules", ok),
        ("bob.viewer", "GET", "/v1/status", ok),
        ("bob.viewer", "POST", "/v1/payloads/convert", ok),
        ("bob.viewer", "POST", "/v1/hash/disks", ok),
        ("bob.viewer", "POST", "/v1/modules", forbidden),
        ("bob.viewer", "DELETE", "/v1/snapshots/x", forbidden),
        // This path downloads chunk 1 of the snapshot `x`.
        ("bob.viewer", "GET", "/v1/snapshots/x/1", forbidden),
        ("alice.admin", "GET", "/v1/log?from=1", ok),
        ("bob.viewer", "GET", "/v1/log?from=1", forbidden),
        ("bob.viewer", "GET", "/v1/data/entries", forbidden),
        ("bob.viewer", "GET", "/v1/data/timers", forbidden),
        ("bob.viewer", "GET", "/v1/data/search?collection=a&count=true", forbidden),
        ("bob.viewer", "GET", "/v1/split", ok),
        ("bob.viewer", "POST", "/v1/split", forbidden),
        ("bob.viewer", "GET", "/v1/split/parcel", forbidden),
        ("bob.viewer", "GET", "/v1/modules/00/code", forbidden),
        ("vault.backup", "GET", "/v1/status", ok),
        ("vault.backup", "GET", "/v1/log?from=1", ok),
        ("vault.backup", "POST", "/v1/snapshots", ok),
        ("vault.backup", "GET", "/v1/snapshots/x", ok),
        ("vault.backup", "GET", "/v1/snapshots/x/0", ok),
        ("vault.backup", "GET", "/v1/snapshots/x/1", ok),
        ("vault.backup", "POST", "/v1/backup", ok),
        ("bob.viewer", "POST", "/v1/backup", forbidden),
        ("vault.backup", "GET", "/v1/members", ok),
        ("vault.backup", "POST", "/v1/members", forbidden),
        ("vault.backup", "GET", "/v1/sessions", forbidden),
        ("vault.backup", "GET", "/v1/data", forbidden),
        ("vault.backup", "POST", "/v1/modules", forbidden),
        ("removed.backup", "GET", "/v1/status", forbidden),
        // Carol's certificate says `admin`, but the list of clients lets her only query.
        ("carol.admin", "GET", "/v1/status", ok),
        ("carol.admin", "POST", "/v1/modules", forbidden),
        ("carol.admin", "GET", "/v1/log?from=1", forbidden),
        ("node-2", "GET", "/v1/status", forbidden),
        ("removed.admin", "GET", "/v1/status", forbidden),
    ] {
        let stream = connect(server, certificate(authority, authority, &[name])).await;
        let request =
            format!("{method} {path} HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n");
        let (status, body) = exchange_over(stream, &request).await;
        assert_eq!(status, expected, "{name} {method} {path}");
        if status == forbidden {
            assert_eq!(code(&body), "not-allowed");
        }
    }
}

/// Checks the log lines for the requests of [`check_rights`].
fn check_audit_lines(text: &str) {
    for (name, path, result) in [
        ("alice", "/v1/modules", "result=\"ok\" index=\"7\""),
        ("bob", "/v1/modules", "result=\"not-allowed\""),
        ("bob", "/v1/snapshots/x", "result=\"not-allowed\""),
        ("bob", "/v1/snapshots/x/1", "result=\"not-allowed\""),
        ("vault", "/v1/snapshots/x/0", "result=\"ok\""),
        ("bob", "/v1/log", "result=\"not-allowed\""),
        ("vault", "/v1/log", "result=\"ok\""),
        ("carol", "/v1/modules", "result=\"not-allowed\""),
    ] {
        let is_line = |line: &str| {
            let words = [" audit: ", &format!("name=\"{name}\""), path, result];
            words.iter().all(|word| line.contains(word))
        };
        assert!(text.lines().any(is_line), "{name} {path} is missing in {text}");
    }
    // The log has one audit line for each of the 21 requests that would change something, or read the data or the log,
    // whether or not it was allowed. An allowed download of a snapshot has a line only for its chunk 0.
    assert_eq!(text.lines().count(), 21, "{text}");
}

/// Connects with the certificate of a different authority, and then without TLS.
async fn check_strangers_are_refused(server: &HttpServer, authority: &Authority, log: &Log) {
    let foreign = Authority::new();
    let mut stream = connect(server, certificate(authority, &foreign, &["eve.admin"])).await;
    assert!(stream.read_u8().await.is_err());
    let mut stream = TcpStream::connect(server.address()).await.unwrap();
    stream.write_all(b"GET /livez HTTP/1.1\r\nHost: node\r\n\r\n").await.unwrap();
    let mut response = Vec::new();
    // The node may reset the connection.
    let _ = stream.read_to_end(&mut response).await;
    assert!(!response.starts_with(b"HTTP"));
    let text = log.text();
    assert_eq!(text.matches("refused an admin connection").count(), 2, "{text}");
    assert!(text.contains("the other side does not use TLS"), "{text}");
}
