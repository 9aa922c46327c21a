//! Tests that a node logs the same hashes for an HTTP command as release 0.1.1 (commit 386b63d): the hash of the
//! idempotency key, and the *fingerprint*, which is the hash of the request.
//!
//! With a different hash of the key, an upgraded node would apply a repeated command a second time. With a different
//! fingerprint, it would refuse the repeat.

use std::fs;

use quorate_tests::{Cluster, Settings, release};
use serde_json::{Value, json};

/// Sends the recorded commands of `client`, and looks for their hashes in the log file. `None` is an anonymous client.
async fn check_hashes(client: Option<&str>) {
    let secure = client.is_some();
    let settings = Settings { nodes: 1, http: true, secure, ..Settings::default() };
    let cluster = Cluster::start_with(settings).await.unwrap();
    let node = cluster.ids()[0];
    let authorization = client.map_or_else(String::new, |client| {
        let token = fs::read_to_string(cluster.keys().join(client).join("curve.key")).unwrap();
        format!("Authorization: Bearer {}\r\n", token.trim())
    });
    let cases = fs::read_to_string(release::directory("0.1.1").join("idempotency.jsonl")).unwrap();
    let cases = cases.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let cases: Vec<Value> = cases.filter(|case| case["client"] == json!(client)).collect();
    assert_eq!(cases.len(), 3);
    for case in cases {
        let text = |name| case[name].as_str().unwrap();
        let headers = format!("{authorization}Idempotency-Key: {}\r\n", text("key"));
        let (code, answer) =
            cluster.post(node, text("path"), &headers, text("body")).await.unwrap();
        assert_eq!(code, 200, "{answer}");
        let log = fs::read(cluster.data_dir(node).join(quorate_storage::log::FILE)).unwrap();
        for name in ["key-hash", "fingerprint"] {
            let hash = hex::decode(text(name)).unwrap();
            assert!(log.windows(hash.len()).any(|bytes| bytes == hash), "another {name}: {case}");
        }
    }
}

#[tokio::test]
async fn keys_and_commands_have_their_released_hashes() {
    check_hashes(None).await;
}

#[tokio::test]
async fn keys_of_an_authenticated_client_have_their_released_hashes() {
    check_hashes(Some("billing")).await;
}
