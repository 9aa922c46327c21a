//! Tests that commands say only what is known, while the members change or the majority is gone.

use std::fs;
use std::process::Stdio;
use std::time::Duration;

use quorate_protocol::NodeId;
use quorate_tests::{Cluster, Settings, wait_until};

use super::{json, run, stdout};
use crate::health::tiny;

#[tokio::test(flavor = "multi_thread")]
async fn drain_says_whether_the_node_still_leads() {
    let mut cluster = Cluster::start_with(tiny(3)).await.unwrap();
    let leader = cluster.wait_for_leader().await.unwrap();
    let drained = stdout(&run(&cluster, &["cluster", "drain", &leader.to_string()]));
    assert!(drained.contains("does not lead"), "{drained}");
    assert_ne!(cluster.leader().await, Some(leader));

    let mut single = Cluster::start_with(tiny(1)).await.unwrap();
    single.wait_for_leader().await.unwrap();
    let drained = stdout(&run(&single, &["cluster", "drain", "1"]));
    assert!(drained.contains("but still leads"), "{drained}");
    assert_eq!(json(&single, &["cluster", "drain", "1"])["may-still-lead"], true);
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_nodes_can_be_switched_off_at_once() {
    let mut cluster = Cluster::start_with(tiny(3)).await.unwrap();
    // A new cluster refuses changes of its members for a moment.
    let can_lead = async || run(&cluster, &["cluster", "lead", "2"]).status.success();
    wait_until("node 2 leads", can_lead).await;
    for node in [2, 3] {
        json(&cluster, &["cluster", "remove", &node.to_string(), "--yes"]);
        cluster.kill_node(NodeId(node)).unwrap();
    }
    json(&cluster, &["limits", "set", "sessions-max=4321"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn node_without_a_majority_does_not_pass_its_data_off_as_current() {
    let mut cluster = Cluster::start(3).await.unwrap();
    let leader = cluster.wait_for_leader().await.unwrap();
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("input"), "{\"delete\":{\"key\":\"a\"}}\n").unwrap();
    let quorate = |cluster: &Cluster, line: &str| {
        let mut command = cluster.quorate_command(&Vec::from_iter(line.split(' ')));
        command.current_dir(&directory).env("XDG_STATE_HOME", directory.path()).output().unwrap()
    };
    stdout(&quorate(&cluster, "call --lines input --timeout 60s"));
    stdout(&quorate(&cluster, "generate ts --out kv.ts --timeout 60s"));

    // The former leader runs alone. The others may have gone on without it.
    for node in cluster.ids() {
        cluster.kill_node(node).unwrap();
    }
    cluster.restart_node(leader).unwrap();
    let answers = async || quorate(&cluster, "limits show").status.success();
    wait_until("the node answers", answers).await;
    for line in ["limits show", "module list", "session list", "query newer key=a"] {
        let errors = String::from_utf8(quorate(&cluster, line).stderr).unwrap();
        assert!(errors.contains("may come from old data"), "{line}: {errors}");
    }
    for line in ["call --lines input --timeout 2s", "generate ts --out kv.ts --check --timeout 2s"]
    {
        let output = quorate(&cluster, line);
        assert_eq!(output.status.code(), Some(3), "{line}: {output:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cut_off_leader_does_not_pass_its_data_off_as_current() {
    // A leader notices the loss of its majority only after an election timeout.
    let election_timeout = [Duration::from_secs(4), Duration::from_secs(5)];
    let settings = Settings { secure: true, election_timeout, ..Settings::default() };
    let mut cluster = Cluster::start_with(settings).await.unwrap();
    let start = |cluster: &Cluster, identity: &str, line: &str, timeout: &str| {
        let mut command = cluster.quorate_command(&Vec::from_iter(line.split(' ')));
        command.args(["--timeout", timeout]).current_dir(cluster.folder());
        command.env("QUORATE_IDENTITY", cluster.keys().join(identity));
        command.env("XDG_STATE_HOME", cluster.folder().join(identity));
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    };
    fs::write(cluster.folder().join("input"), "{\"delete\":{\"key\":\"a\"}}\n").unwrap();
    let generate = start(&cluster, "admin", "generate ts --out kv.ts", "60s");
    stdout(&generate.wait_with_output().unwrap());

    const WARNING: &str = "may come from old data";
    // The client `billing` has no admin API. Each row ends with the exit code without a majority.
    let cases = [
        ("viewer", "limits show", 0),
        ("viewer", "module list", 0),
        ("viewer", "session list", 0),
        ("viewer", "generate ts --out kv.ts --check", 3),
        ("billing", "generate ts --out kv.ts --check", 3),
        ("admin", "call --lines input --continue", 3),
        ("billing", "call --lines input --continue", 3),
    ];
    for (identity, line, _) in cases {
        let output = start(&cluster, identity, line, "60s").wait_with_output().unwrap();
        stdout(&output);
        assert!(!String::from_utf8_lossy(&output.stderr).contains(WARNING), "{line}: {output:?}");
    }

    let leader = cluster.wait_for_leader().await.unwrap();
    for follower in cluster.ids().into_iter().filter(|node| *node != leader) {
        cluster.pause_node(follower).await.unwrap();
    }
    let running = cases.map(|(identity, line, exit_code)| {
        start(&cluster, identity, line, if exit_code == 0 { "60s" } else { "3s" })
    });
    for ((identity, line, exit_code), command) in cases.into_iter().zip(running) {
        let output = command.wait_with_output().unwrap();
        assert_eq!(output.status.code(), Some(exit_code), "{identity}, {line}: {output:?}");
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(exit_code != 0 || errors.contains(WARNING), "{line}: {errors}");
    }
}
