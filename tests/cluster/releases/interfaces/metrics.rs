//! Tests that each released metric keeps its name, type and labels, even if a node shows it only after a rare event.

use quorate_runtime::metrics::{
    ClientName, Entry, File, Function, HttpOutcome, HttpRoute, InStage, JobQueue, JobsInState,
    LineClass, Metrics, ModuleInfo, Peer, Reason, RequestKind, RequestOutcome, Slug, TrapCode,
    UpgradeOutcome,
};
use quorate_tests::release::{self, families, missing};
use serde_json::{Value, json};

#[test]
fn released_metrics_keep_their_names_types_and_labels() {
    let (metrics, slug) = (Metrics::new(), Slug("any"));
    let (peer, reason) = (Peer { peer: 1 }, Reason { reason: slug });
    // A metric with labels appears only once it has a series, so create one for each, with arbitrary values.
    macro_rules! show {
        ($($($family:ident),+: $labels:expr;)+) => {
            $($(drop(metrics.$family.get_or_create(&$labels));)+)+
        };
    }
    let (name, version, hash) = Default::default();
    metrics.set_module(&ModuleInfo { name, version, hash, state_version: 1 });
    metrics.function("command", "any");
    show! {
        certificate_expires, disk_free, user_keys: [];
        http_requests: HttpOutcome { route: slug, status: 200 };
        http_request_duration: HttpRoute { route: slug };
        http_requests_refused: reason;
        raft_replication_lag, peer_round_trip_time, peer_sent_bytes, peer_received_bytes: peer;
        sessions_closed, sessions_rejected, client_messages_refused: reason;
        client_connections_refused, client_connections_closed: reason;
        db_size, db_used: File { file: slug };
        function_paused: Function { kind: slug, function: "any".to_owned() };
        client_module_time: ClientName { client: "any".to_owned() };
        jobs: JobsInState { queue: "any".to_owned(), state: slug };
        jobs_oldest: JobQueue { queue: "any".to_owned() };
        module_log_dropped: LineClass { level: slug };
        client_requests: RequestOutcome { kind: slug, outcome: slug };
        client_request_duration: RequestKind { kind: slug };
        module_apply_duration: Entry { entry: slug };
        stage_duration: InStage { stage: slug };
        module_activations: UpgradeOutcome { outcome: slug };
        module_traps: TrapCode { code: slug };
    }
    let current = families(&metrics.encode());
    let mut released = json!({});
    // A line has the name, the type and the labels.
    for line in release::last_text("metrics.txt").lines() {
        let mut words = line.split(' ');
        let (name, kind) = (words.next().unwrap(), words.next().unwrap());
        let labels: Value = words.map(|label| (label, true)).collect();
        released[name] = json!({ "type": kind, "labels": labels });
    }
    // `missing` lists what the current metrics lack. That list must be empty.
    assert_eq!(missing(&released, &current, ""), [""; 0]);
}
