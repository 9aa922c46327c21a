//! Tests `quorate snapshot save`, and `quorate module run --snapshot`, which tries a module on the saved data.
//!
//! The module is tally, which counts the names that it gets as commands. `counted(2, 3)` is the response of its version
//! 2 for a count of 3. The exit code 2 means wrong usage.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use quorate_tests::Cluster;
use quorate_tests::tally::{Tally, counted};
use serde_json::json;

use crate::clients::client;
use crate::command_line::module_deploy::{Files, tally_cluster};
use crate::command_line::{assert_fails, json, run};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn module_can_be_tried_with_a_snapshot_of_a_cluster() {
    let files = Files::new();
    let cluster = tally_cluster(&files).await;
    let client = client(cluster.endpoints()).connect().await.unwrap();
    for name in ["a", "a", "b"] {
        client.call_bytes(name.as_bytes().to_vec()).await.unwrap();
    }
    // An existing file is replaced only with `--yes`.
    let file = files.write("old.snapshot", b"something else");
    let unconfirmed = run(&cluster, &["snapshot", "save", &file]);
    assert_fails(&unconfirmed, 2, "invalid-input");
    let saved = json(&cluster, &["snapshot", "save", &file, "--yes"]);
    // `equal_hash` checks that all nodes have the same data, and returns its hash and its log index.
    let applied = cluster.equal_hash().await.unwrap();
    let index: u64 = saved["index"].as_str().unwrap().parse().unwrap();
    assert!(index <= applied.index && index > 0, "{saved}");
    let length = fs::metadata(&file).unwrap().len();
    assert_eq!(saved["bytes"], json!(length));

    check_saving_to_directory(&cluster, &files);

    // A script of two steps tries version 2, which must continue with the counts of the cluster. The payload `61` is
    // the name `a`.
    let open_session = json!({ "session": { "name": "s" } });
    let count_a = json!({ "command": {
        "by": "s",
        "payload": { "hex": "61" },
        "expect": { "hex": hex::encode(counted(2, 3)) },
    } });
    let script = files.write("script.jsonl", format!("{open_session}\n{count_a}\n").as_bytes());
    let second = files.write("two.wasm", &Tally::second().wasm());
    let unchecked = "--accept=unchecked-data";
    let try_module =
        ["module", "run", &second, "--script", &script, "--snapshot", &file, unchecked];
    let tried = run(&cluster, &try_module);
    let errors = String::from_utf8_lossy(&tried.stderr);
    assert!(tried.status.success(), "{errors}");

    // A damaged snapshot is refused.
    let mut bytes = fs::read(&file).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&file, bytes).unwrap();
    let refused = run(&cluster, &try_module);
    assert!(!refused.status.success());

    // The trial did not change the cluster.
    let answer = client.call_bytes(b"a".to_vec()).await.unwrap();
    assert_eq!(answer.response, counted(1, 3));
    client.close().await.unwrap();
}

fn check_saving_to_directory(cluster: &Cluster, files: &Files) {
    // A directory is refused as the target. `Files::write` only serves to get a path for this directory.
    let folder = files.write("folder", b"");
    fs::remove_file(&folder).unwrap();
    fs::create_dir(&folder).unwrap();
    let refused = run(cluster, &["snapshot", "save", &folder, "--yes"]);
    assert_fails(&refused, 2, "invalid-input");

    // Saving into the directory leaves only the snapshot there, and no temporary file.
    let inside = format!("{folder}/again.snapshot");
    let again = json(cluster, &["snapshot", "save", &inside]);
    assert_eq!(again["bytes"], json!(fs::metadata(&inside).unwrap().len()));
    assert_eq!(fs::read_dir(&folder).unwrap().count(), 1);
    // The snapshot contains data of sessions, so only its owner may read it.
    let mode = fs::metadata(&inside).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
}
