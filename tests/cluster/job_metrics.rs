//! Tests the metrics of jobs on a real node.

use quorate_protocol::NodeId;
use quorate_tests::{Cluster, Settings, wait_for, wait_until};
use serde_json::json;

use crate::clients::client;
use crate::work_queue::{call, submit, totals};

const NODE: NodeId = NodeId(1);
const OLDEST: &str = r#"quorate_jobs_oldest_seconds{queue="jobs"}"#;

/// Returns the numbers of waiting, running and failed jobs, unless the node does not answer.
async fn counts(cluster: &Cluster) -> Option<[u64; 3]> {
    let metrics = cluster.metrics(NODE).await.ok()?;
    let count = |state| metrics.get(&format!(r#"quorate_jobs{{queue="jobs",state="{state}"}}"#));
    Some(["waiting", "running", "failed"].map(count))
}

#[tokio::test]
#[ignore = "soak"]
async fn metrics_show_the_jobs_and_keep_their_age_across_a_restart() {
    let settings = Settings { module: "work-queue".to_owned(), nodes: 1, ..Settings::default() };
    let mut cluster = Cluster::start_with(settings).await.unwrap();
    let worker = client(cluster.endpoints()).capability("data-processor", "v1.0");
    let worker = worker.connect().await.unwrap();
    for job in 1..=2 {
        let once = json!({ "capability": "data-processor=v1.0", "payload": "", "attempts": 1 });
        call(&worker, json!({ "submit": once })).await;
        call(&worker, json!({ "failed": { "job": job, "error": "down" } })).await;
    }
    let hanging = submit(&worker, "hangs", 600).await;
    let waiting = submit(&worker, "waits", 600).await;
    wait_until("the jobs are counted", async || counts(&cluster).await == Some([1, 1, 2])).await;
    let age = async || Some(cluster.metrics(NODE).await.ok()?.get(OLDEST)).filter(|age| *age >= 5);
    let age_before = wait_for("the jobs age", age).await.unwrap();

    cluster.kill_node(NODE).unwrap();
    cluster.restart_node(NODE).unwrap();
    wait_until("the jobs are counted again", async || counts(&cluster).await == Some([1, 1, 2]))
        .await;
    assert!(cluster.metrics(NODE).await.unwrap().get(OLDEST) >= age_before);

    // Failed jobs have no age.
    for job in [hanging, waiting] {
        call(&worker, json!({ "done": { "job": job, "result": "" } })).await;
    }
    wait_until("no job is open", async || counts(&cluster).await == Some([0, 0, 2])).await;
    assert_eq!(cluster.metrics(NODE).await.unwrap().get(OLDEST), 0);

    let retried = cluster.quorate(&["data", "retry", "jobs", "--all"]).unwrap();
    assert!(retried.status.success(), "{retried:?}");
    assert_eq!(totals(&worker).await["failed"], 0);
}
