//! Damages the data directory of a stopped node in several ways. Each time, the node must refuse to start, and name the
//! damaged file.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use quorate_protocol::NodeId;
use quorate_tests::{Cluster, NEEDS_OPERATOR, wait_for};

use super::load::{Load, cluster};

/// The only node of its cluster.
const NODE: NodeId = NodeId(1);

/// Returns the path of the undamaged copy of the data directory.
fn saved(cluster: &Cluster) -> PathBuf {
    cluster.folder().join("saved")
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).unwrap();
        }
    }
}

/// Replaces the data directory by the saved copy.
fn restore(cluster: &Cluster) {
    let directory = cluster.data_dir(NODE);
    // One case replaces the directory by a file.
    let removed = if directory.is_dir() {
        fs::remove_dir_all(&directory)
    } else {
        fs::remove_file(&directory)
    };
    removed.unwrap();
    copy(&saved(cluster), &directory);
}

#[derive(Debug, PartialEq)]
enum Start {
    Serves,
    Refuses { output: String },
}

/// Starts the node, and waits until it serves or ends.
async fn try_start(cluster: &mut Cluster) -> Start {
    cluster.restart_node(NODE).unwrap();
    wait_for("the node serves or ends", async || {
        if cluster.is_running(NODE) {
            return cluster.leader().await.map(|_| Start::Serves);
        }
        let status = cluster.wait_until_ended(NODE).await.unwrap();
        let output = cluster.output(NODE);
        // The node must end with an orderly error. `NEEDS_OPERATOR` is the exit code if every start would fail alike.
        assert!(matches!(status.code(), Some(1 | NEEDS_OPERATOR)), "{status}: {output}");
        assert!(!output.contains("panicked"), "{output}");
        Some(Start::Refuses { output })
    })
    .await
    .unwrap()
}

/// Starts the node, which must refuse with an error that contains `expected`. Then repairs its
/// directory.
async fn assert_refuses(cluster: &mut Cluster, expected: &str) {
    let Start::Refuses { output } = try_start(cluster).await else {
        panic!("the node serves, although {expected} is damaged");
    };
    let error = output.lines().find(|line| line.starts_with("error"));
    assert!(error.is_some_and(|line| line.contains(expected)), "{expected}: {output}");
    restore(cluster);
}

/// Shortens a file. `length` computes the new length from the old one.
fn truncate(file: &Path, length: impl FnOnce(u64) -> u64) {
    let file = File::options().write(true).open(file).unwrap();
    let before = file.metadata().unwrap().len();
    file.set_len(length(before)).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn unusable_data_directory_is_refused_by_name() {
    let mut cluster = cluster(1).await;
    // Write at least 200 commands, stop the node, and save its directory.
    let load = Load::start(&cluster).await;
    load.continues(200).await;
    load.finish(&cluster).await;
    cluster.stop_node(NODE).await.unwrap();
    let directory = cluster.data_dir(NODE);
    copy(&directory, &saved(&cluster));

    // Each database is empty, cut in half, or replaced by a directory.
    for name in ["raft.redb", "state.redb"] {
        let file = directory.join(name);
        truncate(&file, |_| 0);
        assert_refuses(&mut cluster, name).await;
        truncate(&file, |length| length / 2);
        assert_refuses(&mut cluster, name).await;
        fs::remove_file(&file).unwrap();
        fs::create_dir(&file).unwrap();
        assert_refuses(&mut cluster, name).await;
    }
    fs::remove_file(directory.join("raft.redb")).unwrap();
    assert_refuses(&mut cluster, "raft.redb is missing").await;

    // A file replaces `code`, the directory with the compiled modules.
    fs::remove_dir_all(directory.join("code")).unwrap();
    File::create(directory.join("code")).unwrap();
    assert_refuses(&mut cluster, "code").await;

    // The test holds the lock of the data directory, as a second node would.
    let lock = File::options().write(true).open(directory.join("lock")).unwrap();
    lock.lock().unwrap();
    assert_refuses(&mut cluster, "in use by another process").await;
    drop(lock);

    // A file replaces the whole directory. At last, the node starts with the undamaged copy.
    fs::remove_dir_all(&directory).unwrap();
    File::create(&directory).unwrap();
    assert_refuses(&mut cluster, &directory.display().to_string()).await;
    assert_eq!(try_start(&mut cluster).await, Start::Serves);
}
