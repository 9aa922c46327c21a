//! Tests the examples in the help of `quorate module`, `limits` and `snapshot save`, and the logs and progress that
//! `quorate module` prints.
//!
//! The clusters start with version 1 of tally, a small module that counts names. `Tally::new(3, 2)` is its version
//! 3.0.0, with state version 2, the number of the format of its data. `Tally::second()` is version 2.0.0, which
//! migrates the data of version 1.

use std::fs;
use std::io::Read as _;
use std::process::Stdio;

use quorate_tests::tally::Tally;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::clients::client;
use crate::command_line::module_deploy::{Files, tally_cluster};
use crate::command_line::{examples, json, run, shell};
use crate::terminal::terminal;

/// Creates a directory with the files that the examples name. `second` is the module that they deploy.
fn example_files(second: &[u8]) -> TempDir {
    let folder = TempDir::new().unwrap();
    let target = folder.path().join("target");
    fs::create_dir(&target).unwrap();
    fs::write(target.join("kv.wasm"), second).unwrap();
    let other = Tally { name: "other", ..Tally::new(9, 1) };
    fs::write(target.join("other.wasm"), other.wasm()).unwrap();
    fs::write(folder.path().join("prices.json"), "{}").unwrap();
    folder
}

/// Adapts an example of the help to the test: it gets the versions of tally and this hash, an earlier snapshot is
/// removed first, and `logs --follow` is interrupted after ten seconds. Tally cannot check its data, so its migrations
/// need consent.
fn runnable(example: &str, hash: &str) -> String {
    let follow = "quorate module logs --follow";
    example
        .replace("0.1.0", "1.0.0")
        .replace("0.2.0", "2.0.0")
        .replace("3f2a09c1", &hash[..8])
        .replace("deploy target/kv.wasm", "deploy target/kv.wasm --accept unchecked-data")
        .replace("module rollback", "module rollback --accept unchecked-data")
        .replace("quorate snapshot", "rm -f today.snapshot; quorate snapshot")
        .replace(follow, &format!("timeout --preserve-status -s INT 10 {follow}"))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn examples_in_the_help_of_module_commands_work() {
    let files = Files::new();
    let cluster = tally_cluster(&files).await;
    let second = Tally::second().wasm();
    let folder = example_files(&second);
    let hash = quorate_core::stored_modules::hash_of(&second).to_string();
    let mut ran = 0;
    let mut try_examples = |verb: &[&str], is_wanted: fn(&str) -> bool| {
        for example in examples(&cluster, verb) {
            if is_wanted(&example) {
                shell(&cluster, &folder, &runnable(&example, &hash));
                ran += 1;
            }
        }
    };
    let all = |_: &str| true;
    // A reinstallation replaces tally with a different module, so that example comes after the rollback.
    try_examples(&["module", "deploy"], |example| !example.contains("reinstall"));
    for verb in ["list", "show", "logs", "rollback"] {
        try_examples(&["module", verb], all);
    }
    try_examples(&["module", "deploy"], |example| example.contains("reinstall"));
    try_examples(&["limits", "show"], all);
    try_examples(&["limits", "set"], all);
    try_examples(&["snapshot", "save"], all);
    // The number of examples in the help. It shows that none was missed.
    assert_eq!(ran, 22);
    let list = json(&cluster, &["module", "list"]);
    let history = list["history"].as_array().unwrap();
    let versions: Vec<&str> =
        history.iter().map(|activation| activation["version"].as_str().unwrap()).collect();
    assert_eq!(versions, ["1.0.0", "2.0.0", "1.0.0", "9.0.0"]);
}

/// Returns the lines of `quorate module logs`.
fn log_lines(cluster: &quorate_tests::Cluster, arguments: &[&str]) -> Vec<Value> {
    let output = run(cluster, &[&["module", "logs", "-o", "json"], arguments].concat());
    assert!(output.status.success(), "{output:?}");
    let printed = String::from_utf8(output.stdout).unwrap();
    let lines = printed.lines();
    lines.map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn log_lines_are_selected_by_node_and_age() {
    let files = Files::new();
    let cluster = tally_cluster(&files).await;
    let client = client(cluster.endpoints()).connect().await.unwrap();
    client.call_bytes(b"a".to_vec()).await.unwrap();
    let two = files.write("two.wasm", &Tally::second().wasm());
    json(&cluster, &["module", "deploy", &two, "--accept=unchecked-data"]);
    // The migration has logged a line on each node.
    let all = log_lines(&cluster, &[]);
    let nodes: Vec<&str> = all.iter().map(|line| line["node"].as_str().unwrap()).collect();
    for node in ["1", "2", "3"] {
        assert!(nodes.contains(&node), "{nodes:?}");
    }
    let of_two = log_lines(&cluster, &["--node", "2"]);
    assert!(!of_two.is_empty() && of_two.iter().all(|line| line["node"] == json!("2")));
    // The lines are older than a millisecond, and younger than an hour.
    assert_eq!(log_lines(&cluster, &["--since", "1h"]).len(), all.len());
    assert_eq!(log_lines(&cluster, &["--since", "1ms"]), Vec::<Value>::new());
    // An unknown node is wrong usage, which has the exit code 2.
    let unknown = run(&cluster, &["module", "logs", "--node", "9"]);
    assert_eq!(unknown.status.code(), Some(2));
    client.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn progress_of_a_deployment_is_shown_only_on_a_terminal() {
    let files = Files::new();
    let cluster = tally_cluster(&files).await;
    let (program_end, mut test_end) = terminal();
    let reading = std::thread::spawn(move || {
        let mut shown = Vec::new();
        // Reading ends with an error once all programs have closed the terminal.
        let _ = test_end.read_to_end(&mut shown);
        String::from_utf8_lossy(&shown).into_owned()
    });
    let two = files.write("two.wasm", &Tally::second().wasm());
    let mut deploy =
        cluster.quorate_command(&["module", "deploy", &two, "--accept=unchecked-data"]);
    let deployed =
        deploy.env("TERM", "xterm").stdin(Stdio::null()).stderr(program_end).output().unwrap();
    // `deploy` still owns the program's end of the terminal. Close it, so that the reading ends.
    drop(deploy);
    assert!(deployed.status.success(), "{deployed:?}");
    let shown = reading.join().unwrap();
    assert!(shown.contains("waiting for the nodes to compile it"), "{shown:?}");
    let printed = String::from_utf8(deployed.stdout).unwrap();
    assert!(!printed.contains("waiting"), "{printed}");

    // Without a terminal, no progress bar is shown. On a slow machine, a line may name a wait.
    // This version can check its data, so it causes no warning.
    let three =
        files.write("three.wasm", &Tally { value_bytes: Some(8), ..Tally::new(3, 2) }.wasm());
    let silent = run(&cluster, &["module", "deploy", &three]);
    assert!(silent.status.success(), "{silent:?}");
    let remarks = String::from_utf8_lossy(&silent.stderr);
    assert!(remarks.lines().all(|line| line.starts_with("waiting for ")), "{remarks}");
}
