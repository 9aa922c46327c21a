//! Opens the data directories and snapshots that releases 0.1.0 (commit ed451dc) and 0.1.1 (386b63d) have written.
//!
//! Each archive has the directories of three nodes that were killed or stopped, and a snapshot
//! of their cluster. Their logs have entries that the state does not contain yet.

use std::fs;
use std::process::Command;

use quorate_client::Client;
use quorate_client::protocol::SessionSecret;
use quorate_tests::{Cluster, Settings, kv, quorate_binary, release, succeed, wait_for};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::command_line::stdout;

fn unpack(archive: &str) -> TempDir {
    let data = tempfile::tempdir().unwrap();
    release::unpack(&release::directory(&format!("{archive}.tar.xz")), data.path()).unwrap();
    data
}

/// Starts three nodes on the unpacked directories.
async fn open(data: &TempDir) -> Cluster {
    let settings = Settings { data: Some(data.path().to_owned()), ..Settings::default() };
    Cluster::start_with(settings).await.unwrap()
}

/// Runs the CLI with `arguments`, such as `repair quorum`, which must make node 1 the only member of a new cluster.
/// Then starts this cluster.
async fn fork(data: &TempDir, arguments: &[&str]) -> Cluster {
    fs::write(data.path().join("fork.toml"), "[node]\nid = 1\ndata-dir = 'node-1'\n").unwrap();
    let options = ["--yes", "--config", "fork.toml"];
    succeed(quorate_tests::quorate().args(arguments).args(options).current_dir(data));
    let settings = Settings { nodes: 1, data: Some(data.path().to_owned()), ..Settings::default() };
    let mut cluster = Cluster::start_with(settings).await.unwrap();
    assert_eq!(cluster.sessions().await.unwrap(), 0, "the old sessions have ended");
    cluster
}

/// Starts a new cluster from the unpacked snapshot.
async fn restore(data: &TempDir) -> Cluster {
    fs::remove_dir_all(data.path().join("node-1")).unwrap();
    fork(data, &["snapshot", "restore", "saved.snapshot"]).await
}

async fn connect(cluster: &Cluster) -> Client {
    Client::builder(cluster.endpoints()).connect().await.unwrap()
}

/// Continues a session, which is given as `quorate session new` prints it.
async fn resume(cluster: &Cluster, session: &str) -> Client {
    let (id, secret) = session.trim().split_once(':').unwrap();
    // The secret is in hexadecimal.
    let byte = |at: usize| u8::from_str_radix(&secret[2 * at..2 * at + 2], 16).unwrap();
    let secret = SessionSecret(std::array::from_fn(byte));
    let builder = Client::builder(cluster.endpoints()).resume(id.parse().unwrap(), secret);
    builder.connect().await.unwrap()
}

async fn assert_value(client: &Client, key: &str, value: &str) {
    let found = client.query_bytes(kv::get(key)).await.unwrap();
    assert_eq!(found.answer, kv::value(Some(value)), "{key}");
}

/// Returns a job of the module work-queue, as JSON text.
async fn job(client: &Client, id: Value) -> String {
    let query = json!({"job": {"job": id}}).to_string();
    String::from_utf8(client.query_bytes(query.into()).await.unwrap().answer).unwrap()
}

async fn assert_job(client: &Client, id: Value, text: &str) {
    let job = job(client, id).await;
    assert!(job.contains(text), "{text} is not in {job}");
}

async fn assert_keys_of_386b63d(client: &Client) {
    for number in 0..200 {
        let value = format!("välue {number} ").repeat(1 + number % 40);
        assert_value(client, &format!("key-{number}"), &value).await;
    }
}

#[tokio::test]
#[ignore = "tools"]
async fn directories_of_386b63d_have_their_keys_and_sessions() {
    let data = unpack("0.1.1/kv");
    let cluster = open(&data).await;
    let session = "0260826f-3e70-4cca-acf3-de832c088138:\
                   ab9892e54e218124f45234e7eabc1cd595f381bd9e564511ff7b7b45df6f49a2";
    let client = resume(&cluster, session).await;
    assert_keys_of_386b63d(&client).await;
    // The session watches this key, and has not acknowledged the last changes.
    let mut requests = client.requests().unwrap();
    let first = requests.next().await.unwrap();
    assert_eq!(first.payload, kv::notification("watched-1", "a"));
    client.call_bytes(kv::set("watched-1", "c")).await.unwrap();
    cluster.equal_hash().await.unwrap();
}

#[tokio::test]
#[ignore = "tools"]
async fn snapshot_of_386b63d_is_restored() {
    let data = unpack("0.1.1/kv");
    let cluster = restore(&data).await;
    assert_keys_of_386b63d(&connect(&cluster).await).await;
}

#[tokio::test]
#[ignore = "tools"]
async fn directories_of_386b63d_have_their_jobs() {
    let data = unpack("0.1.1/work-queue");
    let cluster = open(&data).await;
    let session = "2a72e0bf-4643-46cd-873f-06f87d88657e:\
                   d959f3d2a7ccbfe89e95c1fa1f7a3b395e2bea83c32f2b0b358bab5369225853";
    let worker = resume(&cluster, session).await;
    for (id, state) in (1..).zip(["waiting", "done", "failed", "running"]) {
        assert_job(&worker, json!(id), &format!("\"{state}\"")).await;
    }
    worker
        .call_bytes(json!({"done": {"job": 4, "result": "later"}}).to_string().into())
        .await
        .unwrap();
    assert_job(&worker, json!(4), "later").await;
    cluster.equal_hash().await.unwrap();
}

/// Node 1 was killed before it flushed the entries that set and fired timers. Node 2 has flushed them,
/// and node 3 never got them.
#[tokio::test]
#[ignore = "soak"]
async fn directories_of_ed451dc_have_their_jobs_sessions_and_timers() {
    let data = unpack("0.1.0/work-queue");
    let cluster = open(&data).await;
    let session = fs::read_to_string(data.path().join("worker")).unwrap();
    let worker = resume(&cluster, &session).await;
    for (id, state) in [("1", "waiting"), ("4", "failed")] {
        assert_job(&worker, json!(id), &format!("\"state\":\"{state}\"")).await;
    }
    // These jobs were running when the archive was written, and their leases have long expired.
    for id in ["2", "3"] {
        let has_ended = async || job(&worker, json!(id)).await.contains("ran out").then_some(());
        wait_for("the timer of the lease fires", has_ended).await.unwrap();
    }
    // The old session is still a worker. It gets jobs again after it reports any result, even a late one.
    let late = json!({"done": {"job": "2", "attempt": 1, "result": "late"}});
    let _ = worker.call_bytes(late.to_string().into()).await;
    let submit = json!({"submit": {"capability": "running", "version": "v1", "payload": "new"}});
    worker.call_bytes(submit.to_string().into()).await.unwrap();
    assert_job(&worker, json!("5"), "\"state\":\"in-hand\"").await;
    let done = json!({"done": {"job": "5", "attempt": 1, "result": "later"}});
    worker.call_bytes(done.to_string().into()).await.unwrap();
    assert_job(&worker, json!("5"), "later").await;
    cluster.equal_hash().await.unwrap();
}

#[tokio::test]
#[ignore = "tools"]
async fn snapshot_of_ed451dc_is_restored() {
    let data = unpack("0.1.0/work-queue");
    let cluster = restore(&data).await;
    assert_job(&connect(&cluster).await, json!("1"), "\"state\":\"waiting\"").await;
}

#[tokio::test]
#[ignore = "tools"]
async fn last_node_of_ed451dc_becomes_a_cluster_without_the_old_sessions() {
    let data = unpack("0.1.0/work-queue");
    let cluster = fork(&data, &["repair", "quorum"]).await;
    assert_job(&connect(&cluster).await, json!("4"), "\"state\":\"failed\"").await;
}

#[tokio::test]
#[ignore = "tools"]
async fn restored_archive_of_0_1_4_has_no_address_of_its_split() {
    let data = unpack("0.1.4/split");
    let cluster = fork(&data, &["backup", "restore", "--from", "archive/shop-1"]).await;
    let (_, service) = cluster.get(cluster.ids()[0], "/v1/service").await.unwrap();
    let service: Value = serde_json::from_str(&service).unwrap();
    assert_eq!(service["split-off"], json!([{ "partition": 2, "http": [] }]));
}

#[test]
#[ignore = "tools"]
fn snapshots_of_all_releases_are_inspected_and_exported() {
    for (archive, module, content) in [
        ("0.1.1/kv", "kv ", r#"{"collection":"values","key":"key-0","text":"välue 0 "}"#),
        ("0.1.1/work-queue", "work-queue ", r#""key":"0u8,1","json":{"#),
        ("0.1.0/work-queue", "work-queue ", r#""key":"1","json":{"#),
    ] {
        let data = unpack(archive);
        let run = |arguments: &[&str]| {
            let mut command = Command::new(quorate_binary());
            stdout(&command.args(arguments).current_dir(&data).output().unwrap())
        };
        let inspected: Value =
            run(&["snapshot", "inspect", "saved.snapshot", "-o", "json"]).parse().unwrap();
        assert!(inspected["module"].as_str().unwrap().starts_with(module), "{inspected}");
        let collections = inspected["collections"].as_array().unwrap().iter();
        let keys: u64 = collections.map(|collection| collection["keys"].as_u64().unwrap()).sum();
        let lines = run(&["data", "export", "--snapshot", "saved.snapshot"]);
        assert_eq!(lines.lines().count() as u64, keys);
        assert!(lines.contains(content), "{archive}: {lines}");
    }
}
