//! Tests that a node opens the data directories of earlier versions, which are archived in `upgrades/`.
//!
//! A change of a format on disk needs a new archive in `upgrades/`, made by the version before the
//! change. To make one, start a node with the module kv, the cluster name `test` and the id 1:
//!
//! ```text
//! quorate call '{"set":{"key":"a","value":"1"}}'
//! quorate limits set sessions-max=50000
//! sleep 7            # until everything so far is flushed
//! quorate call '{"set":{"key":"b","value":"2"}}'
//! kill -9 PID
//! tar -czf 2026-12.tar.gz node-1/raft.redb node-1/state.redb
//! ```

use std::path::Path;
use std::process::Command;

use quorate_client::Client;
use quorate_tests::{Cluster, Settings, kv};

#[tokio::test]
#[ignore = "tools"]
async fn data_of_an_earlier_version_is_opened() {
    let archives = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/cluster/upgrades");
    for archive in archives.read_dir().unwrap() {
        let data = tempfile::tempdir().unwrap();
        let mut tar = Command::new("tar");
        tar.arg("-xzf").arg(archive.unwrap().path()).arg("-C").arg(data.path());
        assert!(tar.status().unwrap().success());
        let settings =
            Settings { nodes: 1, data: Some(data.path().to_owned()), ..Settings::default() };
        let cluster = Cluster::start_with(settings).await.unwrap();
        let client = Client::builder(cluster.endpoints()).connect().await.unwrap();
        // `a` was flushed to `state.redb`, while `b` was written just before the kill, and must come from the log.
        for (key, value) in [("a", "1"), ("b", "2")] {
            let found = client.query_bytes(kv::get(key)).await.unwrap();
            assert_eq!(found.answer, kv::value(Some(value)));
        }
        client.call_bytes(kv::set("a", "3")).await.unwrap();
    }
}
