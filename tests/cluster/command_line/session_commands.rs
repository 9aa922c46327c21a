//! Tests `quorate session`, and commands with the options `--session` and `--stale`. The module is kv.
//!
//! The exit code is 1 if the cluster refuses a command, 2 for wrong usage, and 3 if no node serves it.

use std::fs;

use quorate_client::{CallError, SessionEndReason};
use quorate_tests::{Cluster, kv, wait_for};
use serde_json::json;
use tempfile::TempDir;

use crate::clients::client;
use crate::command_line::{assert_fails, command, examples, json, run, shell, stdout};

const SET: &str = r#"{"set":{"key":"a","value":"1"}}"#;
const GET: &str = r#"{"get":{"key":"a"}}"#;
/// The session in the examples of the help.
const EXAMPLE_ID: &str = "0b1c2d3e-4f50-4162-8374-8596a7b8c9da";

#[tokio::test]
#[ignore = "soak"]
async fn session_is_listed_shown_and_closed() {
    let mut cluster = Cluster::start(3).await.unwrap();
    let client = client(cluster.endpoints()).connect().await.unwrap();
    client.call_bytes(kv::set("a", "1")).await.unwrap();
    let id = client.session_id().unwrap().to_string();

    let list = json(&cluster, &["session", "list"]);
    let sessions = list["sessions"].as_array().unwrap();
    assert_eq!(sessions.len(), 1, "{list}");
    assert_eq!(sessions[0]["id"], json!(id));
    // The helper `client` gives each session this name and value.
    assert_eq!(sessions[0]["capabilities"], json!({ "test-worker": "v1.0" }));
    let shown = json(&cluster, &["session", "show", &id]);
    assert_eq!(shown["last-executed"], json!("1"));
    assert_eq!(shown["protocol-version"], json!(2));
    assert!(shown["live"]["connection"].is_string(), "{shown}");
    let remote = shown["live"]["remote"].as_str().unwrap();
    assert!(remote.contains("127.0.0.1"), "{shown}");
    let text = stdout(&run(&cluster, &["session", "list"]));
    assert!(text.contains(&id) && text.contains("test-worker=v1.0"), "{text}");

    // Without a terminal, nobody can confirm the close.
    assert_fails(&run(&cluster, &["session", "close", &id]), 2, "invalid-input");
    client.call_bytes(kv::set("a", "2")).await.unwrap();

    // The CLI knows only a follower, which tells it the leader.
    let follower = cluster.follower().await.unwrap();
    let follower = cluster.endpoint(follower);
    let close = ["session", "close", &id, "--yes", "--endpoints", &follower];
    assert_eq!(json(&cluster, &close), json!({ "id": id, "outcome": "closed" }));
    let error = wait_for("the client notices the close", async || {
        client.call_bytes(kv::set("a", "3")).await.err()
    })
    .await
    .unwrap();
    let by_administrator = matches!(
        error,
        CallError::SessionEnded { end: SessionEndReason::ClosedByAdministrator, .. }
    );
    assert!(by_administrator, "{error:?}");
    assert_fails(&run(&cluster, &["session", "close", &id, "--yes"]), 1, "no-session");
    assert_fails(&run(&cluster, &["session", "show", &id]), 1, "no-session");
    cluster.equal_hash().await.unwrap();
}

#[tokio::test]
#[ignore = "soak"]
async fn script_uses_one_session_for_several_commands() {
    let cluster = Cluster::start(3).await.unwrap();
    let new = ["session", "new", "--capability", "role=script"];
    let credentials = stdout(&run(&cluster, &new)).trim().to_owned();
    let (id, secret) = credentials.split_once(':').unwrap();
    let run_in_session = |arguments: &[&str], session: &str| {
        let mut command = command(&cluster, arguments);
        command.env("QUORATE_SESSION", session).output().unwrap()
    };

    // A command does not end the session.
    for _ in 0..2 {
        stdout(&run_in_session(&["call", SET], &credentials));
    }
    // `--session @FILE` reads the id and the secret from a file.
    let folder = TempDir::new().unwrap();
    let file = folder.path().join("my.session");
    fs::write(&file, format!("{credentials}\n")).unwrap();
    let named = format!("@{}", file.display());
    stdout(&run(&cluster, &["call", SET, "--session", &named]));
    let answer = stdout(&run_in_session(&["query", GET], &credentials));
    assert_eq!(answer.trim(), r#"{"value":"1"}"#);
    let shown = json(&cluster, &["session", "show", id]);
    // The commands have idempotency keys instead of the session's ids.
    assert_eq!(shown["last-executed"], json!("0"));
    assert_eq!(shown["capabilities"], json!({ "role": "script" }));
    // `session new` asks for a timeout of five minutes by default.
    assert_eq!(shown["timeout-ms"], json!(300_000));

    // The module keeps a watch until the session ends.
    let watch = r#"{"watch":{"key":"a"}}"#;
    stdout(&run_in_session(&["call", watch], &credentials));
    let change = SET.replace('1', "2");
    stdout(&run(&cluster, &["call", &change]));
    let shown = json(&cluster, &["session", "show", id]);
    // The module has sent the session two requests: one with the first value, and one with the change.
    assert_eq!(shown["pending-requests"], json!(2));
    assert_eq!(json(&cluster, &["session", "list"])["sessions"].as_array().unwrap().len(), 1);

    // A wrong secret is refused, and the error shows neither secret. `0001` is the end of the wrong one.
    let wrong = format!("{id}:{}", "00".repeat(31) + "01");
    let refused = run_in_session(&["call", SET], &wrong);
    assert_fails(&refused, 1, "session-ended");
    let errors = String::from_utf8(refused.stderr).unwrap();
    assert!(!errors.contains(secret) && !errors.contains("0001"), "{errors}");
    stdout(&run(&cluster, &["session", "close", id, "--yes"]));
    assert_fails(&run_in_session(&["call", SET], &credentials), 1, "session-ended");
    assert_fails(&run_in_session(&["query", GET], &credentials), 1, "session-ended");
}

#[tokio::test]
#[ignore = "soak"]
async fn single_node_answers_stale_queries() {
    let mut cluster = Cluster::start(3).await.unwrap();
    let client = client(cluster.endpoints()).connect().await.unwrap();
    let applied = client.call_bytes(kv::set("a", "1")).await.unwrap();
    let id = client.session_id().unwrap().to_string();
    cluster.equal_hash().await.unwrap();
    let remaining = cluster.follower().await.unwrap();
    for other in cluster.ids().into_iter().filter(|other| *other != remaining) {
        cluster.kill_node(other).unwrap();
    }

    // The command tries all endpoints.
    let answer = json(&cluster, &["query", GET, "--stale"]);
    assert_eq!(answer["response"], json!({ "value": "1" }));
    let index: u64 = answer["applied-index"].as_str().unwrap().parse().unwrap();
    assert!(index >= applied.commit_index.0, "{answer}");
    let text = run(&cluster, &["query", GET, "--stale"]);
    assert_eq!(stdout(&text).trim(), r#"{"value":"1"}"#);
    let errors = String::from_utf8(text.stderr).unwrap();
    assert!(errors.contains("as of log index "), "{errors}");

    // The node still shows the stored session, but without `live`, the leader's facts about its connection. Closing
    // the session needs a leader.
    let shown = json(&cluster, &["session", "show", &id]);
    assert_eq!(shown["last-executed"], json!("1"));
    assert!(shown.get("live").is_none(), "{shown}");
    let close = ["session", "close", &id, "--yes", "--timeout", "2s"];
    let output = cluster.quorate(&close).unwrap();
    assert_eq!(output.status.code(), Some(3), "{output:?}");
}

#[tokio::test]
#[ignore = "soak"]
async fn examples_in_the_help_of_session_commands_work() {
    let cluster = Cluster::start(1).await.unwrap();
    let new = stdout(&run(&cluster, &["session", "new"]));
    let (id, _) = new.split_once(':').unwrap();
    let folder = TempDir::new().unwrap();
    let mut ran = 0;
    for verb in ["list", "show", "new", "close"] {
        for example in examples(&cluster, &["session", verb]) {
            shell(&cluster, &folder, &example.replace(EXAMPLE_ID, id));
            ran += 1;
        }
    }
    for verb in ["call", "query"] {
        for example in examples(&cluster, &[verb]) {
            let uses_sessions = example.contains("--session") || example.contains("--stale");
            if uses_sessions {
                shell(&cluster, &folder, &example);
                ran += 1;
            }
        }
    }
    // The number of these examples in the help. It shows that none was missed.
    assert_eq!(ran, 10);
}
