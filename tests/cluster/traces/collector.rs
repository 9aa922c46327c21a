//! Collectors on loopback, which receive the spans of the nodes.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::body::Bytes;
use axum::routing::post;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use prost::Message as _;
use quorate_tests::{Process, wait_for};
use serde::Deserialize;
use tokio::net::TcpListener;

use crate::interop::environment::Environment;

/// The ids are hexadecimal, and the times are in nanoseconds.
#[derive(Debug, Clone, Deserialize)]
pub(super) struct ReceivedSpan {
    pub(super) name: String,
    pub(super) trace: String,
    pub(super) id: String,
    /// Empty for the root of a trace.
    pub(super) parent: String,
    pub(super) start: u64,
    pub(super) end: u64,
    pub(super) has_failed: bool,
    pub(super) attributes: BTreeMap<String, String>,
    pub(super) resource: BTreeMap<String, String>,
}

#[derive(Default)]
struct Received {
    spans: Vec<ReceivedSpan>,
    /// The bodies of all requests. The collector in Python leaves this empty.
    bytes: Vec<u8>,
}

pub(super) struct Collector {
    pub(super) port: u16,
    received: Arc<Mutex<Received>>,
    _process: Option<Process>,
}

impl Collector {
    pub(super) async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let received = Arc::new(Mutex::new(Received::default()));
        let shared = Arc::clone(&received);
        let receive = move |body: Bytes| {
            let mut received = shared.lock().unwrap();
            received.spans.extend(decode(&body));
            received.bytes.extend_from_slice(&body);
            std::future::ready(())
        };
        let router = Router::new().route("/v1/traces", post(receive));
        tokio::spawn(async move { axum::serve(listener, router).await.unwrap() });
        Self { port, received, _process: None }
    }

    /// Starts a collector that shares no code with the nodes.
    pub(super) fn in_python() -> Self {
        let script =
            Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/cluster/traces/collector.py");
        let (process, mut lines) =
            Process::with_output(Environment::opentelemetry().command().arg(script));
        let port = lines.next().unwrap().unwrap().parse().unwrap();
        let received = Arc::new(Mutex::new(Received::default()));
        let shared = Arc::clone(&received);
        std::thread::spawn(move || {
            for line in lines.map_while(Result::ok) {
                shared.lock().unwrap().spans.push(serde_json::from_str(&line).unwrap());
            }
        });
        Self { port, received, _process: Some(process) }
    }

    pub(super) fn spans(&self) -> Vec<ReceivedSpan> {
        self.received.lock().unwrap().spans.clone()
    }

    /// Returns true if any request has had these bytes.
    pub(super) fn has_seen(&self, text: &str) -> bool {
        String::from_utf8_lossy(&self.received.lock().unwrap().bytes).contains(text)
    }

    /// Waits until a trace has at least `count` spans, and returns them.
    pub(super) async fn trace(&self, trace: &str, count: usize) -> Vec<ReceivedSpan> {
        let spans = wait_for("the spans arrive", async || {
            let mut spans = self.spans();
            spans.retain(|span| span.trace == trace);
            if spans.len() >= count { Some(spans) } else { None }
        });
        spans.await.unwrap_or_else(|error| panic!("{error}: {trace} in {:#?}", self.spans()))
    }
}

fn decode(body: &[u8]) -> Vec<ReceivedSpan> {
    let mut spans = Vec::new();
    for of_resource in ExportTraceServiceRequest::decode(body).unwrap().resource_spans {
        let resource = as_strings(of_resource.resource.unwrap().attributes);
        for span in of_resource.scope_spans.into_iter().flat_map(|of_scope| of_scope.spans) {
            spans.push(ReceivedSpan {
                name: span.name,
                trace: hex::encode(span.trace_id),
                id: hex::encode(span.span_id),
                parent: hex::encode(span.parent_span_id),
                start: span.start_time_unix_nano,
                end: span.end_time_unix_nano,
                has_failed: span.status.is_some_and(|status| status.code() == StatusCode::Error),
                attributes: as_strings(span.attributes),
                resource: resource.clone(),
            });
        }
    }
    spans
}

fn as_strings(attributes: Vec<KeyValue>) -> BTreeMap<String, String> {
    let as_string = |pair: KeyValue| match pair.value.and_then(|value| value.value) {
        Some(Value::StringValue(text)) => (pair.key, text),
        Some(Value::IntValue(number)) => (pair.key, number.to_string()),
        other => panic!("{} is {other:?}", pair.key),
    };
    attributes.into_iter().map(as_string).collect()
}
