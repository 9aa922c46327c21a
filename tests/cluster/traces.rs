//! Tests the spans that real nodes export. The module is till, whose `c` counts, `f` returns an error, and `p` traps.

mod collector;

use std::fs;
use std::time::{Duration, Instant};

use opentelemetry::Context;
use opentelemetry::trace::{
    FutureExt as _, SpanContext, SpanId, TraceContextExt as _, TraceFlags, TraceId, TraceState,
};
use quorate_client::Idempotent;
use quorate_protocol::NodeId;
use quorate_tests::till::till_with_schema;
use quorate_tests::{Cluster, Settings, free_port, wait_for, wait_until};
use tempfile::NamedTempFile;
use tokio::net::TcpListener;

use self::collector::{Collector, ReceivedSpan};
use crate::clients::client;

/// The caller's span in each trace.
const CALLER: &str = "00000000000000b7";
const ONLY_NODE: NodeId = NodeId(1);
/// With this variable, a node exports each span almost at once.
const AT_ONCE: (&str, &str) = ("OTEL_BSP_SCHEDULE_DELAY", "20");

/// Starts nodes whose collector has this port of loopback.
async fn start(nodes: u16, port: u16, variables: &[(&str, &str)]) -> Cluster {
    let module = NamedTempFile::with_suffix(".wasm").unwrap();
    fs::write(module.path(), till_with_schema(&["c", "f", "p"], 100)).unwrap();
    let endpoint = format!("http://127.0.0.1:{port}");
    // The empty variable hides that of the user, which would take precedence.
    let collector = [
        ("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint.as_str()),
        ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", ""),
    ];
    let variables = collector.iter().chain(variables);
    let settings = Settings {
        nodes,
        module: module.path().display().to_string(),
        http: true,
        variables: variables.map(|&(name, value)| (name.to_owned(), value.to_owned())).collect(),
        ..Settings::default()
    };
    Cluster::start_with(settings).await.unwrap()
}

fn trace_id(number: u128) -> String {
    format!("{number:032x}")
}

fn sampled_header(trace: u128) -> String {
    format!("traceparent: 00-{}-{CALLER}-01\r\n", trace_id(trace))
}

fn context(trace: u128, flags: TraceFlags) -> Context {
    let caller = SpanId::from_hex(CALLER).unwrap();
    let span = SpanContext::new(TraceId::from(trace), caller, flags, false, TraceState::NONE);
    Context::new().with_remote_span_context(span)
}

fn named<'a>(spans: &'a [ReceivedSpan], name: &str) -> &'a ReceivedSpan {
    spans.iter().find(|span| span.name == name).unwrap_or_else(|| panic!("no {name}: {spans:#?}"))
}

/// Returns the names from the child of [`CALLER`] down to `span`, such as `command c > run`.
fn path_of(span: &ReceivedSpan, spans: &[ReceivedSpan]) -> String {
    if span.parent == CALLER {
        return span.name.clone();
    }
    let parent = spans.iter().find(|parent| parent.id == span.parent);
    let parent = parent.unwrap_or_else(|| panic!("{} has no parent: {spans:#?}", span.name));
    format!("{} > {}", path_of(parent, spans), span.name)
}

/// Checks that a trace has exactly the nested spans `call`, and `stages` below the innermost one. Returns the spans.
async fn assert_trace(
    collector: &Collector,
    trace: u128,
    call: &[&str],
    stages: &[&str],
) -> Vec<ReceivedSpan> {
    let ancestors = (1..=call.len()).map(|depth| call[..depth].join(" > "));
    let children = stages.iter().map(|stage| format!("{} > {stage}", call.join(" > ")));
    let mut expected = Vec::from_iter(ancestors.chain(children));
    let spans = collector.trace(&trace_id(trace), expected.len()).await;
    let mut paths = Vec::from_iter(spans.iter().map(|span| path_of(span, &spans)));
    paths.sort();
    expected.sort();
    assert_eq!(paths, expected);
    spans
}

const OF_COMMAND: &[&str] = &["wait", "commit", "run"];
const OF_QUERY: &[&str] = &["wait", "run"];

async fn assert_calls_continue_their_traces(collector: Collector) {
    let mut cluster = start(3, collector.port, &[AT_ONCE]).await;
    let leader = cluster.wait_for_leader().await.unwrap();
    let follower = cluster.follower().await.unwrap();
    let is_from = |span: &ReceivedSpan, node: NodeId| {
        span.resource["service.instance.id"].ends_with(&format!("/{node}"))
    };

    for (trace, node) in [(1, leader), (2, follower)] {
        cluster.post(node, "/v1/call/c", &sampled_header(trace), "").await.unwrap();
        let call = ["POST /v1/call", "command c"];
        let spans = assert_trace(&collector, trace, &call, OF_COMMAND).await;
        assert!(is_from(named(&spans, "POST /v1/call"), node), "{spans:#?}");
        assert!(is_from(named(&spans, "command c"), leader), "{spans:#?}");
    }
    for (trace, path) in [(3, "/v1/query/c"), (4, "/v1/query/c?stale")] {
        cluster.post(follower, path, &sampled_header(trace), "").await.unwrap();
        assert_trace(&collector, trace, &["POST /v1/query", "query c"], OF_QUERY).await;
    }
    let batch = r#"[{"path":"/v1/call/c"}]"#;
    cluster.post(follower, "/v1/calls", &sampled_header(5), batch).await.unwrap();
    assert_trace(&collector, 5, &["POST /v1/calls", "command c"], OF_COMMAND).await;

    let sampled = |trace| context(trace, TraceFlags::SAMPLED);
    let payload = || br#""c""#.to_vec();
    let session = client(cluster.endpoints()).connect().await.unwrap();
    session.call_bytes(payload()).with_context(sampled(6)).await.unwrap();
    assert_trace(&collector, 6, &["command c"], OF_COMMAND).await;
    Idempotent(&session, "key").call_bytes(payload()).with_context(sampled(7)).await.unwrap();
    assert_trace(&collector, 7, &["command c"], OF_COMMAND).await;
    session.query_bytes(payload()).with_context(sampled(8)).await.unwrap();
    assert_trace(&collector, 8, &["query c"], OF_QUERY).await;
    let without_session = client(cluster.endpoints()).query_stale_bytes(payload());
    without_session.with_context(sampled(9)).await.unwrap();
    // A slow node makes the client ask a second one.
    let spans = collector.trace(&trace_id(9), 3).await;
    assert_eq!(named(&spans, "query c").parent, CALLER);
}

#[tokio::test]
async fn calls_continue_their_traces() {
    Box::pin(assert_calls_continue_their_traces(Collector::start().await)).await;
}

#[tokio::test]
#[ignore = "tools"]
async fn collector_in_python_decodes_the_spans_with_their_parents() {
    Box::pin(assert_calls_continue_their_traces(Collector::in_python())).await;
}

#[tokio::test]
async fn span_of_a_trap_names_the_entry_to_replay() {
    let collector = Collector::start().await;
    let cluster = start(1, collector.port, &[AT_ONCE]).await;
    let (_, problem) = cluster.post(ONLY_NODE, "/v1/call/p", &sampled_header(1), "").await.unwrap();
    let spans = assert_trace(&collector, 1, &["POST /v1/call", "command p"], OF_COMMAND).await;

    let [request, call, wait, commit, run] =
        ["POST /v1/call", "command p", "wait", "commit", "run"].map(|name| named(&spans, name));
    assert!(request.has_failed && call.has_failed, "{spans:#?}");
    assert_eq!(request.attributes["http.response.status_code"], "500");
    assert_eq!(call.resource["service.name"], "quorate");
    assert_eq!(call.attributes["quorate.function"], "p");
    assert_eq!(call.attributes["quorate.outcome"], "trapped");
    assert_eq!(call.attributes["quorate.operation"], "0");
    assert_ne!(call.attributes["quorate.fuel"], "0");
    let replay = format!("`quorate replay save {}`", call.attributes["quorate.entry"]);
    assert!(problem.contains(&replay), "{problem}");
    let times =
        [call.start, wait.start, wait.end, commit.start, run.start, run.end, commit.end, call.end];
    assert!(times.is_sorted(), "{spans:#?}");
}

#[tokio::test]
async fn span_of_a_repeat_names_the_entry_that_ran() {
    let collector = Collector::start().await;
    let cluster = start(1, collector.port, &[AT_ONCE]).await;
    for trace in [1, 2] {
        let headers = sampled_header(trace) + "Idempotency-Key: same\r\n";
        cluster.post(ONLY_NODE, "/v1/call/c", &headers, "").await.unwrap();
    }
    let call = ["POST /v1/call", "command c"];
    let first = assert_trace(&collector, 1, &call, OF_COMMAND).await;
    let repeat = assert_trace(&collector, 2, &call, &["wait", "commit"]).await;
    let [first, repeat] = [&first, &repeat].map(|spans| named(spans, "command c"));
    assert_eq!(repeat.attributes["quorate.outcome"], "repeat");
    assert_eq!(repeat.attributes["quorate.entry"], first.attributes["quorate.entry"]);
    assert!(!repeat.has_failed);
}

#[tokio::test]
async fn spans_have_nothing_that_the_caller_has_written() {
    let collector = Collector::start().await;
    let mut cluster = start(1, collector.port, &[]).await;
    let headers = sampled_header(1)
        + "Idempotency-Key: secret\r\nX-Request-Id: secret\r\ntracestate: a=secret\r\n";
    for path in ["/v1/call/f", "/v1/call/secret", "/v1/query/c?secret"] {
        cluster.post(ONLY_NODE, path, &headers, "").await.unwrap();
    }
    let client = client(cluster.endpoints()).connect().await.unwrap();
    client.call_bytes(br#""f secret""#.to_vec()).await.unwrap_err();

    cluster.stop_node(ONLY_NODE).await.unwrap();
    assert!(collector.has_seen("application-error") && collector.has_seen("invalid-request"));
    assert!(!collector.has_seen("secret"), "{:#?}", collector.spans());
}

#[tokio::test]
async fn leader_follows_the_decision_not_to_sample() {
    let collector = Collector::start().await;
    let mut cluster = start(3, collector.port, &[AT_ONCE]).await;
    let follower = cluster.follower().await.unwrap();
    let unsampled = format!("traceparent: 00-{}-{CALLER}-00\r\n", trace_id(1));
    assert_eq!(cluster.post(follower, "/v1/call/c", &unsampled, "").await.unwrap().0, 200);
    let client = client(cluster.endpoints()).connect().await.unwrap();
    let call = client.call_bytes(br#""c""#.to_vec());
    call.with_context(context(2, TraceFlags::NOT_SAMPLED)).await.unwrap();

    // A call without a trace begins one. Each node exports in order, so any earlier span arrives before these.
    cluster.post(follower, "/v1/call/f", "", "").await.unwrap();
    let root = wait_for("the root arrives", async || {
        collector.spans().into_iter().find(|span| span.name == "POST /v1/call")
    });
    let root = root.await.unwrap();
    let spans = collector.trace(&root.trace, 5).await;
    assert_eq!(root.parent, "");
    assert_eq!(named(&spans, "command f").parent, root.id);
    assert_eq!(collector.spans().len(), spans.len(), "{:#?}", collector.spans());
}

#[tokio::test]
async fn silent_collector_delays_neither_calls_nor_a_stop() {
    const EXPORT_TIMEOUT: Duration = Duration::from_secs(600);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let timeout_ms = EXPORT_TIMEOUT.as_millis().to_string();
    let variables =
        [AT_ONCE, ("OTEL_BSP_MAX_QUEUE_SIZE", "4"), ("OTEL_EXPORTER_OTLP_TIMEOUT", &timeout_ms)];
    let mut cluster = start(1, listener.local_addr().unwrap().port(), &variables).await;
    cluster.post(ONLY_NODE, "/v1/call/c", "", "").await.unwrap();
    let accepted = tokio::time::timeout(quorate_tests::DEADLINE, listener.accept()).await;
    let _unanswered = accepted.unwrap().unwrap();

    let began = Instant::now();
    for _ in 0..20 {
        assert_eq!(cluster.post(ONLY_NODE, "/v1/call/c", "", "").await.unwrap().0, 200);
    }
    assert!(cluster.stop_node(ONLY_NODE).await.unwrap().success());
    assert!(began.elapsed() < EXPORT_TIMEOUT / 20, "{:?}", began.elapsed());
}

#[tokio::test]
async fn absent_collector_is_logged_once() {
    let mut cluster = start(1, free_port(), &[AT_ONCE]).await;
    let warnings =
        |cluster: &Cluster| cluster.log(ONLY_NODE).matches("cannot export spans").count();
    cluster.post(ONLY_NODE, "/v1/call/c", "", "").await.unwrap();
    wait_until("the node warns", async || warnings(&cluster) > 0).await;
    cluster.post(ONLY_NODE, "/v1/call/c", "", "").await.unwrap();
    assert!(cluster.stop_node(ONLY_NODE).await.unwrap().success());
    assert_eq!(warnings(&cluster), 1, "{}", cluster.log(ONLY_NODE));
}
