//! Tests the metrics that count and time each command and query of the module, with real processes.
//!
//! A series has the kind of the call, the name of the function, and its outcome. Only names from the module's
//! schema get a series. All others count as `(other)`, so that clients cannot create series.

use std::collections::BTreeMap;
use std::fs;

use quorate_protocol::NodeId;
use quorate_tests::till::{public_till, till};
use quorate_tests::{Cluster, Settings, kv, wait_for};

use crate::clients::client;
use crate::health::succeeds;
use crate::http::call;
use crate::live::open;

const CALLS: &str = "quorate_function_calls_total";

/// Returns each series of a metric for commands and queries, summed over all nodes. The key has the values of the
/// labels, such as `command set success`.
async fn totals(cluster: &Cluster, metric: &str) -> BTreeMap<String, f64> {
    let mut totals = BTreeMap::new();
    for node in cluster.ids() {
        let (_, text) = cluster.get(node, "/metrics").await.unwrap();
        for line in text.lines().filter_map(|line| line.strip_prefix(metric)) {
            let (labels, value) = line.rsplit_once(' ').unwrap();
            // The values are the parts between quotation marks.
            let labels: Vec<_> = labels.split('"').skip(1).step_by(2).collect();
            *totals.entry(labels.join(" ")).or_default() += value.parse::<f64>().unwrap();
        }
    }
    totals.retain(|labels, _| labels.starts_with("command") || labels.starts_with("query"));
    totals
}

/// Returns a line for each counter of calls that is not zero, such as `command set success 3`.
pub(crate) async fn calls(cluster: &Cluster) -> Vec<String> {
    let counted = totals(cluster, CALLS).await.into_iter().filter(|(_, count)| *count > 0.0);
    counted.map(|(labels, count)| format!("{labels} {count}")).collect()
}

/// Sends an HTTP request, and returns its status.
async fn post(cluster: &Cluster, node: NodeId, path: &str, body: &str) -> u16 {
    cluster.post(node, path, "", body).await.unwrap().0
}

#[tokio::test]
async fn binary_call_counts_once_whichever_way_it_comes_in() {
    let settings = Settings { http: true, ..Settings::default() };
    let mut cluster = Cluster::start_with(settings).await.unwrap();
    let follower = cluster.follower().await.unwrap();
    let key = r#"{"key":"a"}"#;
    let pair = r#"{"key":"a","value":"1"}"#;

    // Over ZeroMQ: a command that succeeds, one that fails, one that names no function, and a query.
    let client = client(cluster.endpoints()).connect().await.unwrap();
    client.call_bytes(kv::set("a", "1")).await.unwrap();
    client.call_bytes(kv::set(&"long".repeat(100), "1")).await.unwrap_err();
    client.call_bytes(b"nonsense".to_vec()).await.unwrap_err();
    client.query_bytes(kv::get("a")).await.unwrap();

    // Over HTTP: one command that is repeated at each node, single and batched calls, a stream, and a live query.
    for first in 0..3 {
        call(&cluster, first, "/v1/call/set", "the-same-key", pair).await;
    }
    let batch =
        r#"[{"path":"/v1/call/delete","body":{"key":"b"}},{"path":"/v1/query/range","body":{}}]"#;
    for (path, body) in [("/v1/call/set", pair), ("/v1/calls", batch), ("/v1/query/get?stale", key)]
    {
        assert_eq!(post(&cluster, follower, path, body).await, 200, "{path}");
    }
    assert_eq!(open(&cluster, follower, "/v1/stream/watch", "", key).await.status, 200);
    open(&cluster, follower, "/v1/live/range", "", "{}").await.next().await.unwrap();

    // Each call counts once in the whole cluster, although all nodes apply the commands.
    let expected = [
        "command (other) application-error 1",
        "command delete success 1",
        "command set application-error 1",
        "command set success 3",
        "command watch success 1",
        "query get success 2",
        "query range success 2",
    ];
    assert_eq!(calls(&cluster).await, expected);
    let times = totals(&cluster, "quorate_function_duration_seconds_sum").await;
    assert!(times["command set"] > 0.0 && times["query range"] > 0.0, "{times:?}");
    // A function that nobody has called has a series too, without any time.
    assert!(times["command unwatch"] <= 0.0, "{times:?}");

    // A node that applies the log again after a crash does not count those commands.
    cluster.kill_node(follower).unwrap();
    cluster.restart_node(follower).unwrap();
    cluster.wait_until_ready(follower).await.unwrap();
    cluster.equal_hash().await.unwrap();
    // Compare only the five lines for commands. Only the leader counts commands, so the crash of a follower loses none
    // of these counts. But the follower has lost its counts of queries.
    assert_eq!(calls(&cluster).await[..5], expected[..5], "the replay has counted");
}

#[tokio::test]
async fn series_are_those_of_the_active_module_and_a_dry_run_counts_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let write = |name: &str, code: Vec<u8>| {
        fs::write(directory.path().join(name), code).unwrap();
        directory.path().join(name).display().to_string()
    };
    // Three versions of till, a small module whose functions are single letters. The first two have a schema, and
    // differ only in the length of one answer.
    let module = write("1.wasm", public_till(100));
    let next = write("2.wasm", public_till(200));
    let without_schema = write("3.wasm", till(true));
    let settings = Settings { nodes: 1, module, http: true, ..Settings::default() };
    let cluster = &Cluster::start_with(settings).await.unwrap();
    let node = NodeId(1);

    // Waits until the node has `count` series, and returns them.
    let series = async |count: usize| {
        let probe =
            async || Some(totals(cluster, CALLS).await).filter(|found| found.len() == count);
        wait_for("the node has the series of its module", probe).await.unwrap()
    };
    // Five commands, five queries, and `(other)` for both kinds, each with three outcomes.
    let before = series(36).await;

    // In the module till, `c` succeeds and `p` traps. Made-up names succeed too, because till reads only the first
    // letter of a name. They count as `(other)`, and add no series.
    for name in ["c", "c", "p", "made-up-1", "made-up-2"] {
        post(cluster, node, &format!("/v1/call/{name}"), "").await;
        post(cluster, node, &format!("/v1/query/{name}"), "").await;
    }
    let expected = ["command", "query"].map(|kind| {
        ["(other) success 2", "c success 2", "p trapped 1"].map(|rest| format!("{kind} {rest}"))
    });
    assert_eq!(calls(cluster).await, expected.concat());
    assert!(series(36).await.keys().eq(before.keys()));

    // A dry run and a deployment leave the counts alone.
    let deploy = |arguments: &[&str]| {
        let mut command = cluster.quorate_command(&["module", "deploy", "--accept=unchecked-data"]);
        succeeds(command.args(arguments));
    };
    deploy(&[&next, "--dry-run"]);
    deploy(&[&next]);
    assert_eq!(calls(cluster).await, expected.concat());
    // A module without a schema has only `(other)`, for two kinds with three outcomes each.
    deploy(&[&without_schema, "--break-clients", "--accept=lower-version"]);
    assert!(series(6).await.keys().all(|labels| labels.contains("(other)")));
}
