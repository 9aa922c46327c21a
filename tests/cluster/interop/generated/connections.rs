//! Tests how generated clients use their connections: TLS, sessions, batching, failures, and the limits of a
//! browser.
//!
//! Each test starts the servers, and runs a program in TypeScript or Python, which has most of the checks.

use std::fs;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::process::Command;

use quorate_tests::{Cluster, Settings, succeed};

use super::super::environment::Environment;
use super::project::{Project, prebuilt, source};
use super::urls;

#[tokio::test]
#[ignore = "soak"]
async fn generated_clients_use_the_tls_of_a_node_and_close_their_sessions() {
    let project = Project::new();
    let settings = Settings { nodes: 1, secure: true, http: true, ..Settings::default() };
    let mut cluster = Cluster::start_with(settings).await.unwrap();
    let node = cluster.ids()[0];
    let keys = cluster.keys().display().to_string();
    // A renewed certificate must still be valid for the node's address.
    project.quorate(&["identity", "renew", &keys]);

    // At a loopback address, a node uses no TLS. So let it listen on all addresses.
    let address = cluster.http_address(node);
    let file = cluster.folder().join(format!("node-{node}.toml"));
    let any = format!("0.0.0.0:{}", address.port());
    fs::write(&file, fs::read_to_string(&file).unwrap().replace(&address.to_string(), &any))
        .unwrap();
    cluster.stop_node(node).await.unwrap();
    cluster.restart_node(node).unwrap();
    cluster.wait_until_ready(node).await.unwrap();

    project.generate("client", &prebuilt("kv"), &[]);
    project.copy(&["sessions.ts", "sessions.py"]);
    let token = fs::read_to_string(format!("{keys}/billing/token")).unwrap();
    project.check_and_run(
        "sessions",
        &[format!("https://{address}"), token, format!("{keys}/ca.crt")],
    );

    // The programs have closed all their sessions: five in TypeScript, and eight in Python.
    let metrics = cluster.metrics(node).await.unwrap();
    assert_eq!(metrics.get("quorate_sessions_closed_total{reason=\"closed-by-client\"}"), 5 + 8);
    assert_eq!(cluster.sessions().await.unwrap(), 0);
}

#[tokio::test]
#[ignore = "soak"]
async fn concurrent_calls_share_requests() {
    let project = Project::new();
    project.generate("client", &prebuilt("counter"), &[]);
    project.copy(&["gathering.ts", "gathering.py"]);
    let module = "counter".to_owned();
    let settings = Settings { nodes: 1, http: true, module, ..Settings::default() };
    let cluster = Cluster::start_with(settings).await.unwrap();
    project.check_and_run("gathering", &urls(&cluster));
    let metrics = cluster.metrics(cluster.ids()[0]).await.unwrap();
    let batches = metrics.get("quorate_http_requests_total{route=\"calls\",status=\"200\"}");
    // The programs make thousands of calls. The exact number of their batches depends on timing.
    assert!((50..150).contains(&batches), "{batches}");
}

#[tokio::test]
#[ignore = "soak"]
async fn concurrent_queries_reach_all_nodes() {
    let project = Project::new();
    project.generate("client", &prebuilt("kv"), &[]);
    project.copy(&["pages.ts", "pages.py"]);
    project.compile("pages.ts");
    let settings = Settings { nodes: 3, http: true, ..Settings::default() };
    let mut cluster = Cluster::start_with(settings).await.unwrap();
    for node in cluster.ids() {
        cluster.wait_until_ready(node).await.unwrap();
    }
    for program in ["pages.js", "pages.py"] {
        let before = single_queries(&cluster).await;
        succeed(project.command(program).args(urls(&cluster)));
        let after = single_queries(&cluster).await;
        // A client's first query to a node has a request of its own.
        let has_reached_all = before.iter().zip(&after).all(|(before, after)| after > before);
        assert!(has_reached_all, "{program}: {before:?}, then {after:?}");
    }
}

/// Returns how many queries each node has answered outside of batches.
async fn single_queries(cluster: &Cluster) -> Vec<u64> {
    let mut counts = Vec::new();
    for node in cluster.ids() {
        let metrics = cluster.metrics(node).await.unwrap();
        counts.push(metrics.get("quorate_http_requests_total{route=\"query\",status=\"200\"}"));
    }
    counts
}

#[test]
#[ignore = "tools"]
fn generated_clients_spread_queries_and_avoid_faulty_nodes() {
    let project = Project::new();
    project.generate("client", &prebuilt("kv"), &[]);
    project.compile("client.ts");
    for file in ["spreading.js", "spreading.py"] {
        project.copy(&[file]);
        succeed(&mut project.command(file));
    }
}

#[test]
#[ignore = "tools"]
fn typescript_client_speaks_http_and_keeps_users_apart() {
    let project = Project::new();
    project.generate("client", &prebuilt("counter"), &[]);
    project.compile("client.ts");
    for file in ["http.js", "users.js"] {
        project.copy(&[file]);
        succeed(&mut project.command(file));
    }
}

#[test]
#[ignore = "tools"]
fn live_query_in_python_never_outlives_its_user() {
    let project = Project::new();
    project.generate("client", &prebuilt("kv"), &[]);
    project.copy(&["users.py"]);
    succeed(&mut project.command("users.py"));
}

#[test]
#[ignore = "tools"]
fn generated_clients_check_their_options_and_wait_while_bytes_arrive() {
    let project = Project::new();
    project.generate("client", &prebuilt("kv"), &[]);
    project.compile("client.ts");
    for file in ["options.js", "options.py", "slow-network.js", "slow_network.py"] {
        project.copy(&[file]);
        succeed(&mut project.command(file));
    }
}

#[test]
#[ignore = "tools"]
fn agents_get_requests_in_order_and_learn_their_deadline() {
    let project = Project::new();
    project.generate("client", &prebuilt("kv"), &[]);
    project.compile("client.ts");
    project.copy(&["agents/node.js", "agents/agent.py"]);
    let python = project.command("agent.py");
    succeed(project.command("node.js").arg(python.get_program()).args(python.get_args()));
}

/// Starts a server that gives the same response to all requests. Returns its URL.
fn serve(status: u16, body: &'static str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let head = format!("HTTP/1.1 {status} \r\nconnection: close\r\ncontent-length: {}", body.len());
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let response = format!("{head}\r\n\r\n{body}");
            // The thread's result is ignored, because it fails only if the client has given up.
            std::thread::spawn(move || {
                let mut reader = BufReader::new(&stream);
                // Skip the head of the request, up to its empty line.
                (&mut reader).lines().map_while(Result::ok).find(String::is_empty);
                (&stream).write_all(response.as_bytes())?;
                // Read until the client closes. Closing with unread bytes would reset the connection.
                io::copy(&mut reader, &mut io::sink())
            });
        }
    });
    url
}

#[test]
#[ignore = "soak"]
fn generated_clients_say_not_applied_only_if_it_is_certain() {
    let project = Project::new();
    let url = |listener: &TcpListener| format!("http://{}", listener.local_addr().unwrap());
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    // This is the client's end of a connection. Its port refuses connections, and no other server can take it.
    let closed = std::net::TcpStream::connect(silent.local_addr().unwrap()).unwrap();
    let urls = [
        format!("http://{}", closed.local_addr().unwrap()),
        // An error of a proxy, and not of a node.
        serve(504, r#"{"message":"timeout","applied":"no"}"#),
        // A node has not applied this attempt, but knows nothing about earlier ones.
        serve(
            503,
            r#"{"type":"urn:quorate:unavailable","applied":"unknown","attempt":"not-applied"}"#,
        ),
        // A node refuses the command.
        serve(400, r#"{"type":"urn:quorate:invalid-payload","applied":"no"}"#),
        // A server that never answers.
        url(&silent),
    ];
    project.generate("client", &prebuilt("counter"), &[]);
    project.copy(&["failures.ts", "failures.py"]);
    project.check_and_run("failures", &urls);
}

#[tokio::test]
#[ignore = "soak"]
async fn page_with_too_many_streams_fails_at_once_and_goes_on() {
    let browser = Environment::browser();
    let project = Project::new();
    let settings = Settings { nodes: 1, http: true, ..Settings::default() };
    let cluster = Cluster::start_with(settings).await.unwrap();
    project.generate("client", &prebuilt("kv"), &[]);
    project.compile("client.ts");
    let chromium = succeed(Command::new("sh").args(["-c", "command -v chromium"]));
    let arguments = [&urls(&cluster)[0], chromium.trim()];
    succeed(browser.command().arg(source("page.js")).args(arguments).current_dir(project.path("")));
}
