//! Moves a cluster of 0.1.6 to seats. Its nodes 2 and 3 have joined with tokens, and its plan has an unused invitation.
//!
//! The steps have the format of a recording (`tests/src/release/replay.rs`).

use std::fs;

use quorate_tests::release::{self, Replay};
use serde_json::{Value, json};

/// Returns a step that writes `seat-N.toml`, with this data directory.
fn write_config(seat: u64, data_dir: &str) -> Value {
    let peers: String =
        (1..=3).map(|peer| format!("{peer} = 'tcp://127.0.0.1:$RAFT{peer}'\n")).collect();
    let text = format!(
        "[node]\nseat = {seat}\ndata-dir = '{data_dir}'\n\
         [listen]\nclient = 'tcp://127.0.0.1:$CLIENT{seat}'\nraft = 'tcp://127.0.0.1:$RAFT{seat}'\n\
         admin = '127.0.0.1:$ADMIN{seat}'\n\
         [cluster]\nname = 'joined'\nseats-only = true\n[cluster.peers]\n{peers}"
    );
    json!({ "write": format!("seat-{seat}.toml"), "text": text })
}

/// Returns a step that repeats a command of the CLI until it succeeds.
fn wait_for(command: &str) -> Value {
    json!({ "run": format!("{command} --service joined"), "waits": true, "code": 0, "answer": {} })
}

#[tokio::test]
#[ignore = "soak"]
async fn cluster_that_grew_by_tokens_moves_to_seats_and_replaces_a_node() {
    let recording = release::directory("0.1.6").join("joined.jsonl");
    let text = fs::read_to_string(&recording).unwrap();
    let mut lines = text.lines();
    let setup: Value = lines.next().unwrap().parse().unwrap();
    let mut replay = Replay::start(&setup, &recording, None).await;
    // The recording first writes the configurations, and starts the nodes without seats.
    for line in lines.take_while(|line| !line.contains("\"run\":")) {
        replay.check(line, &recording).await;
    }
    let mut run = async |step: Value| replay.check(&step.to_string(), &recording).await;

    // A removal that would leave no majority names the way on.
    run(wait_for("cluster lead 2")).await;
    run(json!({ "stop": "serve --config moved-3.toml" })).await;
    let removal = json!({ "run": "cluster remove 1 --service joined", "code": 1, "answer": {} });
    let refusal = run(removal).await.unwrap().to_string();
    assert!(refusal.contains("Move to seats"), "{refusal}");
    run(json!({ "start": "serve --config moved-3.toml" })).await;
    run(wait_for("cluster status")).await;

    for seat in 1..=3 {
        run(write_config(seat, &format!("joined-{seat}"))).await;
        run(json!({ "stop": format!("serve --config moved-{seat}.toml") })).await;
        run(json!({ "start": format!("serve --config seat-{seat}.toml") })).await;
        run(wait_for("cluster status")).await;
    }

    // Node 3 loses its disk, and is replaced after 30 s of silence.
    run(json!({ "stop": "serve --config seat-3.toml" })).await;
    run(write_config(3, "empty")).await;
    run(json!({ "start": "serve --config seat-3.toml" })).await;
    tokio::time::sleep(std::time::Duration::from_secs(30)).await;
    run(wait_for("cluster lead 1003")).await;
    let exported = run(wait_for("data export")).await.unwrap();
    assert_eq!(exported["json"], 7);
}
