//! Tests `quorate data` and `quorate snapshot inspect`, mostly with the module kv and its collection `values`.
//!
//! `assert_fails` takes the exit code and the name of the error.

use std::process::Stdio;

use quorate_tests::{Cluster, Settings, kv, wait_for};
use serde_json::json;

use crate::clients::client;
use crate::command_line::{assert_fails, command, examples, json, run, shell, stdout};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn cluster_and_its_snapshot_show_the_same_data() {
    let cluster = Cluster::start(1).await.unwrap();
    let client = client(cluster.endpoints()).connect().await.unwrap();
    let long = "long ".repeat(40_000);
    // These rows are hard to print: a key that looks like a number, special characters, a terminal escape, a line
    // break, and a long value.
    let rows = [("42", "[1]"), ("a&b =ü", "\x1b[2J"), ("greeting", "two\nlines"), ("long", &long)];
    for (key, value) in rows {
        client.call_bytes(kv::set(key, value)).await.unwrap();
    }
    let folder = tempfile::tempdir().unwrap();
    shell(&cluster, &folder, "quorate snapshot save today.snapshot; gzip -k today.snapshot");
    let file = folder.path().join("today.snapshot").display().to_string();

    // The cluster and the snapshot give the same output.
    check_data(&cluster, &[], &long);
    check_data(&cluster, &["--snapshot", &file], &long);

    // A closed pipe, as with `| head`, is not an error.
    let mut export = command(&cluster, &["data", "export"]);
    let mut export = export.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    drop(export.stdout.take());
    let closed = export.wait_with_output().unwrap();
    assert!(closed.status.success(), "{closed:?}");
    let remarks = String::from_utf8_lossy(&closed.stderr);
    assert!(remarks.lines().all(|line| line.starts_with("waiting for ")), "{remarks}");

    // The examples in the help work, and the admin API refuses invalid parameters.
    for verb in [["data", "list"], ["data", "get"], ["data", "export"], ["snapshot", "inspect"]] {
        examples(&cluster, &verb).iter().for_each(|example| shell(&cluster, &folder, example));
    }
    for query in ["", "collection=a&limit=0", "collection=a&key=b&after=c", "collection=a&kye=b"] {
        let path = format!("/v1/data/entries?{query}");
        assert_eq!(cluster.get(cluster.ids()[0], &path).await.unwrap().0, 400, "{query}");
    }
}

/// Checks how `quorate data` shows the four keys of the test above. `source` has the flags that say where to read, and
/// `long` is the value of the last key.
fn check_data(cluster: &Cluster, source: &[&str], long: &str) {
    let data = |arguments: &[&str]| run(cluster, &[&["data"], arguments, source].concat());
    assert_eq!(stdout(&data(&["list"])), "COLLECTION  KEYS  BYTES\nvalues      4     200073\n");
    // The table quotes the key that looks like a number, shows the terminal escape in hexadecimal, and writes the line
    // break as `\n`.
    let first = data(&["list", "values", "--limit", "3"]);
    assert_eq!(
        stdout(&first),
        "KEY       VALUE\n\"42\"      [1]\na&b =ü    0x1b5b324a\ngreeting  two\\nlines\n\
         there are more: add --after 'greeting'\n"
    );
    assert!(first.stderr.starts_with(b"as of entry "));
    let rest = stdout(&data(&["list", "values", "--after", "greeting"]));
    assert!(rest.ends_with("long ... (200000 bytes)\n"), "{rest}");

    assert_eq!(stdout(&data(&["get", "values", "42"])), "[1]\n");
    assert_eq!(stdout(&data(&["get", "values", "a&b =ü", "--raw"])), "\x1b[2J");
    assert_eq!(stdout(&data(&["get", "values", "long", "--raw"])), long);
    assert_fails(&data(&["get", "values", "4"]), 1, "no-key");

    let lines = stdout(&data(&["export"]));
    let lines: Vec<serde_json::Value> = lines.lines().map(|line| line.parse().unwrap()).collect();
    assert_eq!(lines.len(), 4);
    assert_eq!(lines[1], json!({"collection": "values", "key": "a&b =ü", "hex": "1b5b324a"}));
    assert_eq!(lines[3]["text"], json!(long));
    // There is no collection `value`.
    assert_fails(&data(&["export", "value"]), 1, "no-key");
    assert_fails(&data(&["list", "value"]), 1, "no-key");
    assert_eq!(stdout(&data(&["list", "values", "--prefix", "x"])), "no such keys\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn declared_collection_may_be_empty() {
    let cluster = Cluster::start(1).await.unwrap();
    assert_eq!(stdout(&run(&cluster, &["data", "list", "values"])), "no such keys\n");
    assert_eq!(stdout(&run(&cluster, &["data", "export", "values"])), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_are_searched_and_counted_in_the_cluster_and_in_a_snapshot() {
    let settings = Settings { nodes: 1, module: "work-queue".to_owned(), ..Settings::default() };
    let cluster = Cluster::start_with(settings).await.unwrap();
    let data =
        |line: &str| run(&cluster, &Vec::from_iter(["data"].into_iter().chain(line.split(' '))));
    let rows = [
        r#"{"job":9,"attempt":1,"result":"ok"}"#,
        r#"{"job":7,"attempt":10,"result":"ok"}"#,
        r#"{"job":7,"attempt":2,"result":"late"}"#,
    ];
    for (key, row) in (1..).zip(rows) {
        stdout(&data(&format!("set results {key} {row} --yes")));
    }

    let search = "results --index results-by-job --where result=ok";
    let first = stdout(&data(&format!("list {search} --limit 1")));
    let expected = format!("KEY  VALUE\n2    {}\nthere may be more: add --after '7,2'\n", rows[1]);
    assert_eq!(first, expected);
    let rest = stdout(&data(&format!("list {search} --after 7,2")));
    assert_eq!(rest, format!("KEY  VALUE\n1    {}\n", rows[0]));
    assert_eq!(stdout(&data("list results --where attempt>=2 --where job=7 --count")), "2\n");
    let refusal = assert_fails(&data("list results --where tries=1"), 2, "invalid-input");
    assert!(refusal.contains("the fields are: attempt, job, result"), "{refusal}");

    let lines = stdout(&data(&format!("export {search} --eq 7")));
    assert_eq!(
        lines,
        format!("{{\"collection\":\"results\",\"key\":\"2\",\"json\":{}}}\n", rows[1])
    );
    let folder = tempfile::tempdir().unwrap();
    shell(&cluster, &folder, "quorate snapshot save today.snapshot");
    let file = folder.path().join("today.snapshot").display().to_string();
    let count = ["data", "list", "results", "--from", "2", "--count", "--snapshot", &file];
    assert_eq!(json(&cluster, &count)["count"], 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn node_without_a_majority_shows_its_data_only_on_request() {
    let mut cluster = Cluster::start(3).await.unwrap();
    stdout(&run(&cluster, &["call", "set", "key=a", "value=old"]));
    let leader = cluster.wait_for_leader().await.unwrap();
    for follower in cluster.ids().into_iter().filter(|id| *id != leader) {
        cluster.kill_node(follower).unwrap();
    }
    // The node refuses: with 421 if it no longer leads, or with 503 if no majority confirms it.
    let (status, body) = cluster.get(leader, "/v1/data").await.unwrap();
    assert!([421, 503].contains(&status), "{status} {body}");
    let get = ["data", "get", "values", "a"];
    let hints_at_stale = async || {
        let refused = cluster.quorate(&[&get[..], &["--timeout", "1s"]].concat()).unwrap();
        assert!(!refused.status.success());
        String::from_utf8_lossy(&refused.stderr).contains("--stale").then_some(())
    };
    wait_for("the error names --stale", hints_at_stale).await.unwrap();
    let found = json(&cluster, &[&get[..], &["--stale"]].concat());
    assert_eq!((&found["value"], &found["stale"]), (&json!("old"), &json!(true)));
}
