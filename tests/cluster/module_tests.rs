//! Tests the crate `quorate-cluster`, with which authors test their modules on real nodes.
//!
//! `cli/tests/cli/templates/cluster.rs` has the tests that build a module, and `cli/tests/cli/dev_test.rs` those that
//! kill the cluster's owner. The module tally counts names, and answers with its version and the count.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Command;

use quorate_client::{ConnectError, ConnectionState, SessionEndReason, StaleQueries};
use quorate_cluster::{Builder, Cluster, Code, Level, NodeId, Result};
use quorate_module_counter::CounterCalls;
use quorate_tests::tally::{REFUSES, TRAPS_AT_SESSION_END, Tally, counted};
use quorate_tests::{quorate_binary, wait_until};
use tempfile::TempDir;

pub(crate) fn builder() -> Builder {
    Cluster::builder().program(quorate_binary())
}

/// Starts three nodes with a built-in module.
pub(crate) async fn start(module: &str) -> Cluster {
    builder().wasm(Code::built_in(module)).await.unwrap()
}

fn file_of(module: &Tally, directory: &TempDir) -> PathBuf {
    let file = directory.path().join(format!("tally {}.wasm", module.version));
    fs::write(&file, module.wasm()).unwrap();
    file
}

#[track_caller]
fn assert_fails<T: std::fmt::Debug>(result: Result<T>, code: &str, words: &str) {
    let error = result.unwrap_err();
    assert!(error.code() == code && error.to_string().contains(words), "{error:?}");
}

#[tokio::test]
async fn data_survives_killed_and_stopped_nodes() {
    let mut cluster = start("counter").await;
    let client = cluster.session(&[]).await.unwrap();
    client.add(1).await.unwrap();

    let killed = cluster.kill_leader().await.unwrap();
    assert_eq!(client.add(10).await.unwrap().response, 11);
    assert!(!cluster.node_logs().contains("stopping"), "{}", cluster.node_logs());
    assert_fails(cluster.kill(killed).await, "invalid-input", "is not running");
    assert_fails(cluster.hash().await, "hash-incomplete", &format!("node {killed}"));

    let stopped = cluster.follower().await.unwrap();
    cluster.stop(stopped).await.unwrap();
    assert!(cluster.node_logs().contains("stopping"));
    assert_fails(cluster.wait_for_leader().await, "no-leader", "only 1 of 3 nodes");

    cluster.start(killed).await.unwrap();
    cluster.start(stopped).await.unwrap();
    assert_fails(cluster.start(stopped).await, "invalid-input", "already running");
    assert_fails(cluster.start(NodeId(4)).await, "invalid-input", "the ids are 1 to 3");
    let applied = client.add(100).await.unwrap();
    assert_eq!(applied.response, 111);
    assert!(cluster.hash().await.unwrap().index >= applied.commit_index.get());
    assert_fails(cluster.check_invariants().await, "invariants-unchecked", "invariant");
}

#[tokio::test]
async fn cut_off_leader_is_replaced_and_catches_up() {
    let mut cluster = start("counter").await;
    let client = cluster.session(&[]).await.unwrap();
    client.add(1).await.unwrap();
    cluster.hash().await.unwrap();
    let old = cluster.wait_for_leader().await.unwrap();
    let endpoint = cluster.endpoint(old);
    let value_at_old = async || {
        let client = quorate_client::Client::builder([&endpoint]);
        StaleQueries(client).value().await.unwrap().answer
    };

    cluster.cut_off(old).await.unwrap();
    assert_ne!(cluster.wait_for_leader().await.unwrap(), old);
    assert_eq!(client.add(10).await.unwrap().response, 11);
    assert_eq!(value_at_old().await, 1, "the node runs, but hears nothing");
    assert_fails(cluster.cut_off(old).await, "invalid-input", "already cut off");

    cluster.rejoin(old).await.unwrap();
    assert_fails(cluster.rejoin(old).await, "invalid-input", "is not cut off");
    cluster.hash().await.unwrap();
    assert_eq!(value_at_old().await, 11);
}

#[tokio::test]
async fn session_expires_at_once_and_its_failed_hook_is_never_forgotten() {
    let directory = TempDir::new().unwrap();
    let module = Tally { hook: TRAPS_AT_SESSION_END, ..Tally::new(1, 1) };
    let mut cluster = builder().nodes(1).wasm(file_of(&module, &directory)).await.unwrap();
    let client = cluster.session(&[("role", "worker")]).await.unwrap();
    assert_eq!(cluster.sessions().await.unwrap(), [client.session_id().unwrap()]);
    assert!(cluster.run(&["session", "list"]).await.unwrap().contains(r#""role":"worker""#));
    assert!(cluster.failed_hooks().await.unwrap().is_empty());

    let session = client.session_id().unwrap();
    cluster.expire(&client).await.unwrap();
    assert!(cluster.sessions().await.unwrap().is_empty());
    assert_fails(cluster.expire_session(session).await, "no-session", "there is no session");
    wait_until("the client is told", async || {
        *client.state().borrow() != ConnectionState::Connected
    })
    .await;
    let end = SessionEndReason::Expired;
    assert_eq!(client.connect().await, Err(ConnectError::NoSession { end }));
    let failed = cluster.failed_hooks().await.unwrap();
    assert!(failed[0].starts_with("the hook for the end of a session failed"), "{failed:?}");

    cluster.stop(NodeId(1)).await.unwrap();
    cluster.start(NodeId(1)).await.unwrap();
    assert!(cluster.failed_hooks().await.unwrap().len() >= failed.len());
}

#[tokio::test]
async fn module_is_upgraded_and_rolled_back_while_a_node_is_down() {
    let directory = TempDir::new().unwrap();
    let mut cluster = builder().wasm(file_of(&Tally::new(1, 1), &directory)).await.unwrap();
    let client = cluster.session(&[]).await.unwrap();
    let count = async || client.call_bytes(b"ann".to_vec()).await.unwrap().response;
    assert_eq!(count().await, counted(1, 1));

    let refusing = Tally { version: 3, migrate: REFUSES, ..Tally::second() };
    let refused = cluster.upgrade(file_of(&refusing, &directory)).await;
    assert_fails(refused, "module-migration-failed", "cannot be moved");
    assert_fails(
        cluster.upgrade("missing.wasm").await,
        "invalid-input",
        "cannot read missing.wasm",
    );

    let node = cluster.kill_leader().await.unwrap();
    let unchecked = cluster.upgrade(file_of(&Tally::second(), &directory)).await;
    assert_fails(unchecked, "module-loses-data", "--accept unchecked-data");
    cluster.accept_change("unchecked-data");
    cluster.upgrade(file_of(&Tally::second(), &directory)).await.unwrap();
    assert_eq!(count().await, counted(2, 2));
    let logged = cluster.logged().await.unwrap();
    assert!(logged.contains(&(Level::Info, "moving".to_owned())), "{logged:?}");

    cluster.start(node).await.unwrap();
    cluster.rollback().await.unwrap();
    assert_eq!(count().await, counted(1, 3));
    cluster.hash().await.unwrap();
}

#[tokio::test]
async fn settings_and_limits_reach_the_nodes() {
    let one_session = builder().nodes(1).config("genesis.sessions-max", "1");
    let mut cluster = one_session.wasm(Code::built_in("kv")).await.unwrap();
    let _first = cluster.session(&[]).await.unwrap();
    let limits = cluster.run(&["limits", "show"]).await.unwrap();
    assert!(limits.contains(r#""name":"sessions-max","value":1,"#), "{limits}");

    cluster.set_limits(&[("sessions-max", "2")]).await.unwrap();
    let _second = cluster.session(&[]).await.unwrap();
    assert_fails(cluster.set_limits(&[("nonsense", "2")]).await, "invalid-input", "nonsense");

    let unknown = builder().config("raft.nonsense", "1").wasm(Code::built_in("kv")).await;
    assert_fails(unknown, "node-stopped", "raft.nonsense");
    assert_fails(builder().nodes(0).wasm(Code::built_in("kv")).await, "invalid-input", "1 to 9");
}

#[tokio::test]
async fn missing_or_older_program_is_named() {
    let directory = TempDir::new().unwrap();
    let program = directory.path().join("quorate");
    let start = async || Cluster::builder().program(&program).wasm(Code::built_in("kv")).await;
    assert_fails(start().await, "toolchain-missing", "set QUORATE_BINARY");

    // A shell writes the script. An open file of this process could reach a child of another test, and be busy.
    let script = r#"printf '#!/bin/sh\necho %s\n' "'$1'" > "$0""#;
    let mut write = Command::new("sh");
    quorate_tests::succeed(write.args(["-c", script]).arg(&program).arg(r#"{"version":"0.1.5"}"#));
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
    assert_fails(start().await, "node-too-old", "is release 0.1.5");
}

/// The test runner hides this output unless the test fails. `failed_test_shows_the_logs` runs it to see that.
#[tokio::test]
async fn test_that_can_be_made_to_fail() -> Result<()> {
    let directory = TempDir::new().unwrap();
    let mut cluster = builder().nodes(1).wasm(file_of(&Tally::new(1, 1), &directory)).await?;
    cluster.upgrade(file_of(&Tally::second(), &directory)).await?;
    assert!(cluster.node_logs().contains("moving"));
    match std::env::var("FAIL_WITH").as_deref() {
        Ok("panic") => panic!("on purpose"),
        Ok(_) => cluster.kill(NodeId(7)).await,
        Err(_) => Ok(()),
    }
}

#[test]
fn failed_test_shows_the_logs_and_leaves_nothing() {
    for failure in ["panic", "error"] {
        let temporary = TempDir::new().unwrap();
        let mut test = Command::new(std::env::current_exe().unwrap());
        test.arg("test_that_can_be_made_to_fail").env_remove("RUST_TEST_NOCAPTURE");
        let output =
            test.env("FAIL_WITH", failure).env("TMPDIR", temporary.path()).output().unwrap();
        let report = String::from_utf8(output.stdout).unwrap();
        assert!(!output.status.success());
        assert!(
            report.contains("end of the log of node 1") && report.contains("moving"),
            "{report}"
        );
        assert_eq!(fs::read_dir(temporary.path()).unwrap().count(), 0);
    }
}
