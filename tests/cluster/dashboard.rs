//! Tests the Grafana dashboard in packaging/. Grafana does not run: the queries go directly to a real Prometheus.
//!
//! Several clusters can share a Prometheus, so each query must select its own with the variable `$cluster`.

use std::collections::BTreeSet;
use std::process::{Command, Stdio};

use quorate_protocol::NodeId;
use quorate_tests::{Cluster, Process, Settings, free_ports, wait_for};
use serde_json::{Value, json};

use crate::alerts::{Prometheus, job};
use crate::health::{succeeds, tiny};
use crate::http::call;
use crate::live::open;

fn dashboard() -> Value {
    serde_json::from_str(include_str!("../../packaging/grafana/quorate.json")).unwrap()
}

/// Returns the title of the panel and the query, for each query of the dashboard.
fn queries() -> Vec<(String, String)> {
    let dashboard = dashboard();
    let panels = dashboard["panels"].as_array().unwrap();
    let mut queries = Vec::new();
    // A row only groups other panels.
    for panel in panels.iter().filter(|panel| panel["type"] != "row") {
        for target in panel["targets"].as_array().unwrap() {
            let text = |value: &Value| value.as_str().unwrap().to_owned();
            queries.push((text(&panel["title"]), text(&target["expr"])));
        }
    }
    queries
}

#[test]
fn every_selector_of_the_dashboard_names_the_cluster() {
    let queries = queries();
    assert!(!queries.is_empty());
    for (title, query) in queries {
        // A query must use the variable as often as it names a metric. Each metric begins with one of these texts.
        let metrics = ["quorate_", "process_", "up{"].map(|name| query.matches(name).count());
        let selectors = query.matches(r#"$cluster""#).count();
        assert_eq!(metrics.iter().sum::<usize>(), selectors, "{title}: {query}");
    }
}

/// Runs a query as Grafana would for this cluster. Returns the values that are numbers, and panics if the query is
/// invalid.
fn values(prometheus: &Prometheus, query: &str, cluster: &str) -> Vec<f64> {
    let query = query.replace("$cluster", cluster).replace("$__rate_interval", "1m");
    let query = query.replace("$__range", "1h");
    let mut command = Command::new("promtool");
    let output =
        succeeds(command.args(["query", "instant", "-o", "json", &prometheus.url, &query]));
    let samples: Vec<Value> = serde_json::from_slice(&output).unwrap();
    let values = samples.iter().map(|sample| sample["value"][1].as_str().unwrap().parse().unwrap());
    values.filter(|value: &f64| value.is_finite()).collect()
}

/// Sends commands and queries that succeed and that fail, so that the panels have data.
async fn add_load(cluster: &Cluster, round: u32) {
    let body = json!({ "key": "a", "value": round.to_string() }).to_string();
    call(cluster, 0, "/v1/call/set", &format!("round-{round}"), &body).await;
    // The module refuses the long key.
    for key in ["a".to_owned(), "too long".repeat(100)] {
        let body = json!({ "key": key }).to_string();
        for path in ["/v1/query/get", "/v1/call/get"] {
            cluster.post(NodeId(2), path, "", &body).await.unwrap();
        }
    }
}

#[tokio::test]
#[ignore = "soak"]
async fn every_query_of_the_dashboard_has_data_of_its_own_cluster() {
    // Prometheus scrapes two clusters and a backup of the first. The first also has a live query.
    // The first cluster has three nodes, and the other has one.
    let (cluster, other) = tokio::join!(
        Cluster::start_with(Settings { http: true, ..Settings::default() }),
        Cluster::start_with(tiny(1)),
    );
    let (cluster, other) = (cluster.unwrap(), other.unwrap());
    let archive = tempfile::tempdir().unwrap();
    let address = format!("127.0.0.1:{}", free_ports());
    let mut backup = cluster.quorate_command(&["backup", "run", "--metrics", &address, "--to"]);
    let _backup = Process::spawn(backup.arg(archive.path()).stderr(Stdio::null()));
    let backup_job =
        json!({ "job_name": "backup-quorate-a", "static_configs": [{ "targets": [address] }] });
    let prometheus =
        Prometheus::start(&[job("quorate-a", &cluster), job("quorate-b", &other), backup_job]);
    let _live = open(&cluster, NodeId(1), "/v1/live/get", "", r#"{"key":"a"}"#).await;

    // Grafana offers the values for `$cluster` in a menu, and gets them with `label_values(SELECTOR, job)`.
    let variable = dashboard()["templating"]["list"][1]["query"].as_str().unwrap().to_owned();
    let selector = variable.strip_prefix("label_values(").unwrap().strip_suffix(", job)").unwrap();
    let clusters = BTreeSet::from(["quorate-a", "quorate-b"].map(str::to_owned));
    let offered = async || prometheus.query(selector, "job").await.filter(|jobs| *jobs == clusters);
    wait_for("the variable offers both clusters", offered).await.unwrap();

    // Under load, each query returns data sooner or later.
    let mut without_data = queries();
    let mut round = 0;
    let waited = wait_for("each query has data", async || {
        round += 1;
        add_load(&cluster, round).await;
        without_data.retain(|(_, query)| values(&prometheus, query, "quorate-a").is_empty());
        without_data.is_empty().then_some(())
    });
    let waited = waited.await;
    assert!(waited.is_ok(), "no data: {without_data:#?}");

    // No query shows the data of another cluster: `quorate-c` does not exist.
    for (title, query) in queries() {
        assert!(values(&prometheus, &query, "quorate-c").is_empty(), "{title}: {query}");
        if title == "Healthy nodes" {
            let healthy = ["quorate-a", "quorate-b"].map(|job| values(&prometheus, &query, job));
            assert_eq!(healthy, [[3.0], [1.0]]);
        }
    }
}
