//! Tests what an operator sees of a bad module, and the means to stop it, with real processes.

use std::fs;
use std::process::Output;

use futures::future::join_all;
use quorate_client::{CallError, CallRejection};
use quorate_core::pauses::PAUSED;
use quorate_protocol::NodeId;
use quorate_tests::tally::{TRAPS_AT_SESSION_END, Tally};
use quorate_tests::till::till_with_schema;
use quorate_tests::{Cluster, Settings, kv, wait_for};
use serde_json::Value;
use tempfile::NamedTempFile;

use crate::clients::client;
use crate::health::{fails, succeeds};
use crate::live::open;

fn run(cluster: &Cluster, arguments: &[&str]) -> String {
    String::from_utf8(succeeds(&mut cluster.quorate_command(arguments))).unwrap()
}

/// Each `long_bytes` gives a different version of the module.
fn till_file(long_bytes: usize) -> NamedTempFile {
    let file = NamedTempFile::with_suffix(".wasm").unwrap();
    fs::write(file.path(), till_with_schema(&["c", "f", "p", "s"], long_bytes)).unwrap();
    file
}

const VISITOR: &str = "Authorization: Bearer visitor\r\n";

async fn single_node(module: &NamedTempFile) -> Cluster {
    Cluster::start_with(Settings { nodes: 1, ..settings(module) }).await.unwrap()
}

async fn node_with_visitors(module: &NamedTempFile) -> Cluster {
    let tables = "[http]\nvisitors = true".to_owned();
    Cluster::start_with(Settings { nodes: 1, secure: true, tables, ..settings(module) })
        .await
        .unwrap()
}

/// Checks that the search for `id` finds one line with it, and that this line has `expected`.
fn assert_logged(cluster: &Cluster, id: &str, expected: &str) {
    let log = run(cluster, &["module", "logs", "--search", id]);
    let lines: Vec<_> = log.lines().filter(|line| line.contains(id)).collect();
    assert!(lines.len() == 1 && lines[0].contains(expected), "{id}, {expected}: {log}");
}

fn settings(module: &NamedTempFile) -> Settings {
    Settings { module: module.path().display().to_string(), http: true, ..Settings::default() }
}

#[tokio::test]
async fn failed_call_is_found_by_the_id_in_its_response() {
    let module = till_file(100);
    let mut cluster = Cluster::start_with(settings(&module)).await.unwrap();
    let follower = cluster.follower().await.unwrap();
    for (path, headers, expected) in [
        ("/v1/call/p", "X-Request-Id: mine-1\r\n", "command p failed: outcome=wasm"),
        ("/v1/call/f", "", "command f failed: outcome=application-error"),
        ("/v1/query/p", "", "query p failed: outcome=wasm"),
        ("/v1/query/p?stale", "", "query p failed: outcome=wasm"),
        ("/v1/query/c?nonsense", "", "query c failed: outcome=invalid-request"),
    ] {
        let (_, problem) = cluster.post(follower, path, headers, "").await.unwrap();
        let problem: Value = serde_json::from_str(&problem).unwrap();
        let id = problem["request"].as_str().unwrap();
        assert_eq!(id == "mine-1", !headers.is_empty());
        let log = run(&cluster, &["module", "logs", "--search", id]);
        let lines: Vec<_> = log.lines().filter(|line| line.contains(id)).collect();
        assert!(lines.len() == 1 && lines[0].contains(expected), "{path}: {log}");
        assert!(lines[0].contains("client=(anonymous)"), "{log}");
    }
}

#[tokio::test]
async fn errors_of_the_cli_and_the_rust_client_lead_to_their_lines() {
    let module = till_file(100);
    let cluster = single_node(&module).await;
    for (arguments, expected) in [
        (&["call", r#""p""#][..], "command p failed"),
        (&["call", r#""f""#], "command f failed"),
        (&["query", r#""p""#], "query p failed"),
        (&["query", "--stale", r#""f""#], "query f failed"),
    ] {
        let error = cluster.quorate_command(arguments).output().unwrap().stderr;
        let error = String::from_utf8(error).unwrap();
        let (_, search) = error.split_once("quorate module logs --search ").expect(&error);
        assert_logged(&cluster, search.trim().trim_matches('"'), expected);
    }

    let client = client(cluster.endpoints()).report_query_ids().connect().await.unwrap();
    let error = client.query_bytes(br#""p""#.to_vec()).await.unwrap_err();
    let CallError::Rejected { request_id: Some(id), .. } = error else { panic!("{error}") };
    assert_logged(&cluster, &id.to_string(), "query p failed");
}

#[tokio::test]
async fn streams_that_share_a_failing_query_get_their_own_request_ids() {
    let module = till_file(100);
    let cluster = node_with_visitors(&module).await;
    let mut streams = Vec::new();
    for id in ["mine-1", "mine-2"] {
        let headers = format!("{VISITOR}X-Request-Id: {id}\r\n");
        let mut events = open(&cluster, NodeId(1), "/v1/live", &headers, r#"{"a":"p"}"#).await;
        assert_eq!(events.next().await.unwrap().data["a"]["problem"]["request"], id);
        assert_logged(&cluster, id, "query p failed");
        streams.push(events);
    }
    let mut events = open(&cluster, NodeId(1), "/v1/live/f", VISITOR, "").await;
    let problem = events.next().await.unwrap().data;
    assert_logged(&cluster, problem["request"].as_str().unwrap(), "query f failed");
}

/// Returns the number of queries that have reached their deadline.
fn deadlines(cluster: &Cluster) -> usize {
    run(cluster, &["module", "logs", "--search", "outcome=deadline"])
        .matches("outcome=deadline")
        .count()
}

#[tokio::test]
async fn endless_live_queries_let_others_through() {
    const CHANGES: usize = 20;
    let module = till_file(100);
    let cluster = single_node(&module).await;
    let node = NodeId(1);
    let mut endless = Vec::new();
    for number in 0..CHANGES {
        endless.push(open(&cluster, node, &format!("/v1/live/s{number}"), "", "").await);
        assert_eq!(endless[number].status, 200);
    }
    let mut quick = open(&cluster, node, "/v1/live/c", "", "").await;
    for count in 0..CHANGES {
        assert_eq!(quick.next().await.unwrap().data, count);
        cluster.post(node, "/v1/call/c", "", "").await.unwrap();
    }
    assert!(deadlines(&cluster) < CHANGES, "each change has waited for an endless query");
}

#[tokio::test]
async fn endless_queries_of_visitors_let_their_other_queries_through() {
    const QUERIES: usize = 20;
    let module = till_file(100);
    let cluster = node_with_visitors(&module).await;
    let ask = |path| cluster.post(NodeId(1), path, VISITOR, "");
    let quick = async {
        for _ in 0..QUERIES {
            assert_eq!(ask("/v1/query/c").await.unwrap().0, 200);
        }
    };
    tokio::select! {
        biased;
        flood = join_all((0..QUERIES).map(|_| ask("/v1/query/s"))) => panic!("ended first: {flood:?}"),
        () = quick => assert!(deadlines(&cluster) < QUERIES - 2),
    }
}

#[tokio::test]
async fn paused_command_is_refused_on_each_way_in_also_by_the_next_leader() {
    let mut cluster =
        Cluster::start_with(Settings { http: true, ..Settings::default() }).await.unwrap();
    let follower = cluster.follower().await.unwrap();
    let set = async |cluster: &Cluster, key: &str| {
        let header = format!("Idempotency-Key: {key}\r\n");
        cluster
            .post(follower, "/v1/call/set", &header, r#"{"key":"a","value":"1"}"#)
            .await
            .unwrap()
            .0
    };
    assert_eq!(set(&cluster, "before").await, 200);
    let typo = cluster.quorate_command(&["module", "pause", "ste"]).output().unwrap();
    assert!(
        !typo.status.success() && String::from_utf8_lossy(&typo.stderr).contains("set (command)")
    );
    run(&cluster, &["module", "pause", "set"]);
    let status = run(&cluster, &["cluster", "status", "-o", "json"]);
    assert!(status.contains("the command set is paused"), "{status}");
    // A CLI of 0.1.4 prints only the notes of the members.
    let status: Value = serde_json::from_str(&status).unwrap();
    for field in ["members", "notes"] {
        assert_eq!(status[field].to_string().matches("set is paused").count(), 1, "{status}");
    }
    assert_eq!(set(&cluster, "during").await, 423);

    let leader = cluster.wait_for_leader().await.unwrap();
    cluster.kill_node(leader).unwrap();
    let client = client(cluster.endpoints()).connect().await.unwrap();
    let refused = client.call_bytes(kv::set("a", "2")).await.unwrap_err();
    assert!(matches!(
        refused,
        CallError::Rejected { rejection: CallRejection::Application { code: PAUSED, .. }, .. }
    ));
    assert_eq!(set(&cluster, "before").await, 200);
    assert_eq!(
        cluster.post(follower, "/v1/call/delete", "", r#"{"key":"a"}"#).await.unwrap().0,
        200
    );
    let (_, metrics) = cluster.get(follower, "/metrics").await.unwrap();
    assert!(metrics.contains(r#"quorate_function_paused{kind="command",function="set"} 1"#));

    run(&cluster, &["module", "resume", "set"]);
    assert_eq!(set(&cluster, "during").await, 200);
    client.call_bytes(kv::set("a", "2")).await.unwrap();
}

#[tokio::test]
async fn status_names_a_failure_that_no_caller_sees() {
    let module = NamedTempFile::with_suffix(".wasm").unwrap();
    fs::write(module.path(), Tally { hook: "(unreachable)", ..Tally::new(1, 1) }.wasm()).unwrap();
    let cluster = single_node(&module).await;
    let _ = client(cluster.endpoints()).connect().await;
    let Output { stdout, stderr, .. } =
        cluster.quorate_command(&["cluster", "status"]).output().unwrap();
    let status = String::from_utf8([stdout, stderr].concat()).unwrap();
    assert!(status.contains("the hook session-start failed"), "{status}");
}

#[tokio::test]
async fn status_fails_while_the_hook_for_an_ended_session_traps() {
    let module = NamedTempFile::with_suffix(".wasm").unwrap();
    let tally = Tally { hook: TRAPS_AT_SESSION_END, ..Tally::new(1, 1) };
    fs::write(module.path(), tally.wasm()).unwrap();
    let cluster = single_node(&module).await;
    let client = client(cluster.endpoints()).connect().await.unwrap();
    run(&cluster, &["cluster", "status", "--wait", "1m"]);
    client.close().await.unwrap();
    let errors = fails(&mut cluster.quorate_command(&["cluster", "status"]), 5);
    assert!(errors.contains("the hook session-end fails for session"), "{errors}");
}

#[tokio::test]
async fn endless_queries_let_others_through_and_are_named_until_they_are_paused() {
    let module = till_file(100);
    let cluster = Cluster::start_with(Settings { nodes: 1, ..settings(&module) }).await.unwrap();
    let node = NodeId(1);
    let greedy = client(cluster.endpoints()).connect().await.unwrap();
    // These would occupy all threads for several minutes.
    let flood = join_all((0..1000).map(|_| greedy.query_bytes(br#""s""#.to_vec())));
    let operator = async {
        let is_busy = async || {
            let (_, metrics) = cluster.get(node, "/metrics").await.ok()?;
            metrics.find("\nquorate_server_busy 1")
        };
        wait_for("the node is busy", is_busy).await.unwrap();
        for path in ["/v1/query/c", "/v1/call/c"] {
            assert_eq!(cluster.post(node, path, "", "").await.unwrap().0, 200);
        }
        let Output { stderr, .. } =
            cluster.quorate_command(&["cluster", "status"]).output().unwrap();
        let error = String::from_utf8_lossy(&stderr);
        assert!(
            error.contains("error[cluster-busy]") && error.contains("the query s takes"),
            "{error}"
        );
        // A CLI of 0.1.4 judges a node by this field.
        let status: Value = cluster.get(node, "/v1/status").await.unwrap().1.parse().unwrap();
        assert!(status["health"]["problem"].to_string().contains("the query s takes"), "{status}");
        assert_eq!(cluster.get(node, "/readyz").await.unwrap().0, 200);
        run(&cluster, &["module", "pause", "s", "--kind", "query"]);
    };
    tokio::join!(flood, operator);
    assert_eq!(cluster.post(node, "/v1/query/s?stale", "", "").await.unwrap().0, 423);
    let log = run(&cluster, &["module", "logs", "--search", "outcome=deadline"]);
    assert!(log.contains("query s failed"), "{log}");
}

#[tokio::test]
async fn secure_cluster_names_who_has_deployed_paused_and_called() {
    let first = till_file(100);
    let second = till_file(200);
    let cluster =
        Cluster::start_with(Settings { nodes: 1, secure: true, ..settings(&first) }).await.unwrap();
    run(&cluster, &["--yes", "module", "deploy", second.path().to_str().unwrap()]);
    let overview: Value =
        serde_json::from_str(&run(&cluster, &["module", "list", "-o", "json"])).unwrap();
    assert_eq!(overview["history"][0]["by"], Value::Null);
    assert_eq!(overview["history"][1]["by"], "admin");
    assert!(run(&cluster, &["module", "pause", "p", "--kind", "command"]).contains("by admin"));
    run(&cluster, &["call", r#""c""#]);
    let (_, metrics) = cluster.get(NodeId(1), "/metrics").await.unwrap();
    assert!(
        metrics.contains(r#"quorate_client_module_seconds_total{client="admin"}"#),
        "{metrics}"
    );
}
