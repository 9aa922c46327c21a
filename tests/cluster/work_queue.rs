//! Helpers for tests that use the built-in module work-queue, which hands jobs to workers.

use quorate_client::Client;
use quorate_tests::Cluster;
use serde_json::{Value, json};

/// Starts three nodes with this module.
pub(crate) async fn start() -> Cluster {
    Cluster::start_module("work-queue").await.unwrap()
}

pub(crate) async fn call(client: &Client, command: Value) -> Value {
    let applied = client.call_bytes(command.to_string().into_bytes()).await;
    serde_json::from_slice(&applied.unwrap().response).unwrap()
}

async fn query(client: &Client, query: Value) -> Value {
    let answer = client.query_bytes(query.to_string().into_bytes()).await;
    serde_json::from_slice(&answer.unwrap().answer).unwrap()
}

/// Returns a job, or its result if the job is done.
pub(crate) async fn job(client: &Client, id: u64) -> Value {
    let answer = query(client, json!({ "job": { "job": id } })).await;
    let status = answer["job"].as_object().expect("the queue knows the job");
    // The only field is named after the state of the job.
    status.values().next().unwrap().clone()
}

/// Returns the queue's counts of jobs, such as `finished` and `failed`.
pub(crate) async fn totals(client: &Client) -> Value {
    query(client, json!("totals")).await["totals"].clone()
}

/// Submits a job for workers with the capability `data-processor=v1.0`, and returns its id. `lease_seconds` is the time
/// that a worker has for it.
pub(crate) async fn submit(client: &Client, payload: &str, lease_seconds: u32) -> u64 {
    let submit = json!({
        "capability": "data-processor=v1.0",
        "payload": payload, "lease-seconds": lease_seconds,
    });
    let submitted = call(client, json!({ "submit": submit })).await;
    submitted["submitted"]["job"].as_u64().unwrap()
}
