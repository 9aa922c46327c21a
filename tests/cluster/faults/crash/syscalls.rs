//! Runs a node under strace, to kill it during an `fdatasync`, to make that call fail, or to watch its syncs.
//!
//! [`Load`] increments a counter, and checks that no acknowledged command is lost. [`Votes`] checks that the vote and
//! the commit index on disk never go back. `load.continues(20)` waits until 20 more commands are acknowledged.

use std::os::unix::process::ExitStatusExt;
use std::path::Path;

use quorate_protocol::NodeId;

use super::load::{Load, cluster};
use super::votes::Votes;

/// The only node of its cluster.
const NODE: NodeId = NodeId(1);
const SIGKILL: i32 = 9;

/// Returns the start of a command line that runs a program under strace. Because of `-D`, the
/// started process becomes the program, and strace is its grandchild.
fn strace(arguments: &[&str]) -> Vec<String> {
    let all = ["strace", "-D", "-f", "-qq", "-o", "/dev/null"];
    all.iter().chain(arguments).map(|part| (*part).to_owned()).collect()
}

/// Returns a command line that injects `fault` into the `n`th fdatasync of each thread. It also traces `fadvise64`, the
/// call that drops a file from the page cache.
fn at_nth_sync(n: u32, fault: &str) -> Vec<String> {
    let inject = format!("inject=fdatasync:{fault}:when={n}");
    strace(&["-e", "trace=fdatasync,fadvise64", "-e", &inject])
}

/// Changes a command line from [`strace`], so that it writes the calls to `file` instead of `/dev/null`.
fn with_trace(mut wrapper: Vec<String>, file: &Path) -> Vec<String> {
    let output = wrapper.iter().position(|part| part == "/dev/null").unwrap();
    wrapper[output] = file.display().to_string();
    wrapper
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn node_killed_during_a_sync_loses_no_acknowledged_command() {
    let mut cluster = cluster(1).await;
    let mut votes = Votes::default();
    let load = Load::start(&cluster).await;
    cluster.kill_node(NODE).unwrap();
    for n in 1..=50 {
        cluster.restart_node_under(NODE, &at_nth_sync(n, "signal=SIGKILL")).unwrap();
        let status = cluster.wait_until_ended(NODE).await.unwrap();
        assert_eq!(status.signal(), Some(SIGKILL), "{}", cluster.output(NODE));
        votes.check(&cluster, NODE).await;
    }
    cluster.restart_node(NODE).unwrap();
    load.continues(20).await;
    load.finish(&cluster).await;
}

/// A node does not repeat a failed sync, but ends. The page cache may then hold data that never reached the disk. So
/// the node also drops the file from that cache, and its next start reads what is really on the disk.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn node_whose_sync_fails_ends_and_loses_no_acknowledged_command() {
    let mut cluster = cluster(1).await;
    let mut votes = Votes::default();
    let load = Load::start(&cluster).await;
    cluster.kill_node(NODE).unwrap();
    let trace = cluster.folder().join("trace");
    for n in [1, 2, 3, 4, 5, 6, 8, 10, 15, 20, 30] {
        let wrapper = with_trace(at_nth_sync(n, "error=EIO"), &trace);
        cluster.restart_node_under(NODE, &wrapper).unwrap();
        let status = cluster.wait_until_ended(NODE).await.unwrap();
        let output = cluster.output(NODE);
        assert_eq!(status.code(), Some(1), "sync {n}: {status}: {output}");
        assert!(!output.contains("panicked"), "sync {n}: {output}");
        assert!(
            output.lines().any(|line| line.starts_with("error") && line.contains(".redb")),
            "sync {n}: {output}"
        );
        // After a failed sync, a running node must drop the file from the page cache. This is not required of a node
        // that is still starting.
        let may_be_starting = n < 10;
        let calls = std::fs::read_to_string(&trace).unwrap();
        assert!(may_be_starting || calls.contains("POSIX_FADV_DONTNEED"), "sync {n}: {calls}");
        votes.check(&cluster, NODE).await;
    }
    cluster.restart_node(NODE).unwrap();
    load.continues(20).await;
    load.finish(&cluster).await;
}

/// A renamed file survives a power loss only after a sync of its directory. Disks in memory cannot
/// show this.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn directory_is_synced_after_each_rename() {
    let mut cluster = cluster(1).await;
    let directory = cluster.data_dir(NODE);
    let trace = cluster.folder().join("trace");
    cluster.stop_node(NODE).await.unwrap();
    // A node without data creates `raft.redb` and `state.redb` under temporary names, and then renames them.
    std::fs::remove_dir_all(&directory).unwrap();
    let filter = "trace=rename,renameat,renameat2,fsync";
    let wrapper = with_trace(strace(&["-y", "-e", filter]), &trace);
    cluster.restart_node_under(NODE, &wrapper).unwrap();
    cluster.wait_for_leader().await.unwrap();
    cluster.kill_node(NODE).unwrap();

    let trace = std::fs::read_to_string(trace).unwrap();
    let renamed = check_renames(&trace, &directory);
    assert_eq!(renamed, 2, "two files are renamed: {trace}");
}

/// Checks that a thread that renames a `.redb` file syncs `directory` with its next call. Counts the renames.
fn check_renames(trace: &str, directory: &Path) -> usize {
    // A line has the id of a thread, and its call.
    let calls: Vec<(&str, &str)> = trace.lines().filter_map(|line| line.split_once(' ')).collect();
    let mut renamed = 0;
    for (at, (thread, call)) in calls.iter().enumerate() {
        let call = call.trim_start();
        if !call.starts_with("rename") || !call.contains(".redb\"") {
            continue;
        }
        renamed += 1;
        let next = calls[at + 1..].iter().find(|(other, _)| other == thread);
        let next = next.map_or("", |(_, call)| call.trim_start());
        // With `-y`, strace shows the path of each file descriptor in angle brackets.
        let synced = format!("<{}>", directory.display());
        assert!(
            next.starts_with("fsync(") && next.contains(&synced),
            "{call} is followed by {next}\n{trace}"
        );
    }
    renamed
}
