//! Tests the *corrections* of `quorate data`, with which an operator changes stored data. The module is counter. Its
//! only collection is `value`, a single `u64` without a key.
//!
//! `assert_fails` takes the exit code and the name of the error.

use quorate_tests::{Cluster, Settings, wait_for};
use serde_json::json;

use crate::command_line::{assert_fails, run, stdout};

/// The route of the admin API for corrections.
const PATH: &str = "/v1/data/corrections";

#[tokio::test(flavor = "multi_thread")]
async fn operator_corrects_a_value_from_the_terminal() {
    let settings = Settings { nodes: 1, module: "counter".to_owned(), ..Settings::default() };
    let cluster = Cluster::start_with(settings).await.unwrap();
    let data = |arguments: &[&str]| run(&cluster, &[&["data"], arguments].concat());
    let largest = u64::MAX.to_string();

    // Without a terminal, a correction needs --yes.
    assert_fails(&data(&["set", "value", "1"]), 2, "invalid-input");
    assert!(stdout(&data(&["set", "value", &largest, "--yes"])).starts_with("created value"));
    assert_eq!(stdout(&data(&["get", "value"])).trim(), largest);

    let refusal = assert_fails(&data(&["set", "value", "-1", "--yes"]), 1, "correction-refused");
    assert!(refusal.contains("expected u64"), "{refusal}");
    // With `--expect`, a correction applies only to this value. After the deletion, there is nothing left to patch.
    assert_fails(&data(&["delete", "value", "--expect", "7", "--yes"]), 1, "value-changed");
    stdout(&data(&["delete", "value", "--expect", &largest, "--yes"]));
    assert_fails(&data(&["patch", "value", "a=1", "--yes"]), 1, "no-key");
}

#[tokio::test(flavor = "multi_thread")]
async fn key_is_shown_and_taken_by_its_declared_type() {
    // The hotel's rooms are `u32`.
    let module = concat!(env!("CARGO_MANIFEST_DIR"), "/../modules/prebuilt/hotel.wasm");
    let settings = Settings { nodes: 1, module: module.to_owned(), ..Settings::default() };
    let cluster = Cluster::start_with(settings).await.unwrap();
    let data = |arguments: &[&str]| stdout(&run(&cluster, &[&["data"], arguments].concat()));
    data(&["set", "guests", "7", r#""ann""#, "--yes"]);
    data(&["set", "guests", "8u32", r#""bob""#, "--yes"]);

    assert_eq!(data(&["list", "guests"]), "KEY  VALUE\n7    \"ann\"\n8    \"bob\"\n");
    assert_eq!(data(&["list", "guests", "--after", "7"]), "KEY  VALUE\n8    \"bob\"\n");
    assert!(data(&["list", "guests", "--limit", "1"]).contains("--after '7'"));
    let export = data(&["export", "guests"]);
    assert!(export.contains(r#""key":"7u32","typed-key":"7","json":"ann""#), "{export}");
}

/// The library of release 0.1.0 traps at a call that it does not know, so the node must not pass the correction on.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn module_of_the_first_release_gets_no_correction() {
    let module =
        concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/releases/0.1.0/modules/counter.wasm");
    let settings = Settings { nodes: 1, module: module.to_owned(), ..Settings::default() };
    let cluster = Cluster::start_with(settings).await.unwrap();
    let output = run(&cluster, &["data", "set", "value", "1", "--yes"]);
    assert!(assert_fails(&output, 1, "not-applied").contains("does not know corrections"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn repeated_correction_gets_its_first_result_from_a_new_leader() {
    let mut cluster = Cluster::start_module("counter").await.unwrap();
    let request =
        json!({"idempotency-key": "k", "action": "set", "collection": "value", "value": "1"});
    let request = request.to_string();
    let old_leader = cluster.wait_for_leader().await.unwrap();
    let (status, first_result) = cluster.post_admin(old_leader, PATH, &request).await.unwrap();
    assert_eq!(status, 200, "{first_result}");
    // Change the value, so that the end of the test would show if the first correction ran again.
    stdout(&run(&cluster, &["data", "set", "value", "2", "--yes"]));

    cluster.kill_node(old_leader).unwrap();
    let new_leader = cluster.wait_for_new_leader(old_leader).await.unwrap();
    let repeat = async || match cluster.post_admin(new_leader, PATH, &request).await {
        Ok((200, result)) => Some(result),
        _ => None,
    };
    assert_eq!(wait_for("the new leader answers", repeat).await.unwrap(), first_result);
    assert_eq!(stdout(&run(&cluster, &["data", "get", "value"])), "2\n");
}
