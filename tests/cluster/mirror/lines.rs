//! Tests the changes as lines of JSON, which need no database.

use std::fs;

use quorate_tests::{Cluster, wait_for};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::{Mirror, prebuilt, quorate, start_node};

/// The output of a mirror, up to its last commit.
struct Output {
    /// All lines except the commits.
    changes: Vec<Value>,
    cursor: String,
}

/// Waits until the mirror has committed `count` lines.
async fn output(mirror: &Mirror, count: usize) -> Output {
    let committed = wait_for("the mirror commits", async || {
        let text = fs::read_to_string(mirror.path("output")).unwrap();
        let lines: Vec<Value> = text.lines().map_while(|line| line.parse().ok()).collect();
        let cursor = lines.last()?["cursor"].as_str()?.to_owned();
        let changes: Vec<_> = lines.into_iter().filter(|line| line["type"] != "commit").collect();
        if changes.len() >= count { Some(Output { changes, cursor }) } else { None }
    });
    committed.await.unwrap()
}

/// Books a room, and returns the line that the mirror must print.
fn book(cluster: &Cluster, room: &str, guest: &str) -> Value {
    quorate(cluster, &["call", "book", &format!("room={room}"), &format!("guest={guest}")]);
    json!({ "type": "put", "collection": "guests", "partition": 1, "key": [room], "value": guest })
}

#[tokio::test]
async fn changes_continue_after_a_cursor_or_else_begin_with_a_reset() {
    let hotel = start_node(&prebuilt("hotel")).await;
    let reset = json!({ "type": "reset" });
    let ann = book(&hotel, "7", "ann");
    let mut mirror = Mirror::new();
    mirror.start(&mut hotel.quorate_command(&["mirror"]));
    let first = output(&mirror, 2).await;
    assert_eq!(first.changes, [reset.clone(), ann.clone()]);
    let bob = book(&hotel, "8", "Боб\n\u{9b}");
    assert_eq!(output(&mirror, 3).await.changes[2], bob);

    // The mirror is killed, and its reader has stored only the first cursor.
    mirror.start(&mut hotel.quorate_command(&["mirror", "--after", &first.cursor]));
    let eve = book(&hotel, "9", "eve");
    let second = output(&mirror, 2).await;
    assert_eq!(second.changes, [bob.clone(), eve.clone()]);
    let mut process = mirror.process.take().unwrap();
    process.signal(Signal::TERM);
    assert!(process.wait().unwrap().success());

    // The cursor does not fit a different choice of collections, and an empty directory cannot go back to it.
    let all = [reset, ann, bob, eve];
    let after = ["mirror", "--after", &second.cursor];
    mirror.start(hotel.quorate_command(&after).args(["--collections", "guests"]));
    assert_eq!(output(&mirror, 4).await.changes, all);
    let mut mirror = Mirror::new();
    mirror.start(&mut hotel.quorate_command(&after));
    assert_eq!(output(&mirror, 4).await.changes, all);

    mirror.start(&mut hotel.quorate_command(&["mirror", "--collections", "guest"]));
    mirror.wait_for_refusal("no collection \"guest\"").await;
}

#[tokio::test]
async fn module_that_declares_nothing_has_all_its_keys_in_one_collection() {
    let old_kv = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/releases/0.1.0/modules/kv.wasm");
    let cluster = start_node(old_kv).await;
    quorate(&cluster, &["call", r#"{"set":{"key":"color","value":"red"}}"#]);
    let mut mirror = Mirror::new();
    mirror.start(&mut cluster.quorate_command(&["mirror"]));
    let put = output(&mirror, 2).await.changes.pop().unwrap();
    assert_eq!(put["collection"], "_undeclared");
    assert_eq!(put["key"], json!(["values", "color"]));
    assert_eq!(put["hex"], "726564");

    quorate(&cluster, &["call", r#"{"delete":{"key":"color"}}"#]);
    let delete = output(&mirror, 3).await.changes.pop().unwrap();
    assert_eq!((&delete["type"], &delete["key"]), (&json!("delete"), &put["key"]));
}
