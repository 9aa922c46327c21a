//! Tests `--via`, with which the CLI reaches a whole cluster through the admin port of one node.
//!
//! That node opens tunnels to the other members. It is meant for operators who can forward only a single port.

use std::net::TcpListener;
use std::process::Output;
use std::thread;
use std::time::Duration;

use quorate_tests::{Cluster, Settings};

use crate::faults::proxy::proxy;

/// Runs a command line through the admin address `via`. Its endpoint never answers, so only the tunnel can work.
///
/// `identity` is a directory among the cluster's keys, or empty for a cluster without keys.
fn run(cluster: &Cluster, via: &str, identity: &str, line: &str) -> Output {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut command = cluster.quorate_command(&["--via", via]);
    command.env("QUORATE_ENDPOINTS", format!("tcp://{}", silent.local_addr().unwrap()));
    if !identity.is_empty() {
        command.env("QUORATE_IDENTITY", cluster.keys().join(identity));
    }
    command.args(line.split(' ')).current_dir(cluster.folder()).output().unwrap()
}

/// Checks that a command has succeeded, and returns its standard output.
#[track_caller]
fn succeeded(output: Output) -> String {
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Checks that a command has failed, and that its output contains all `words`.
#[track_caller]
fn assert_fails(output: &Output, words: &[&str]) {
    let text = String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned();
    assert!(!output.status.success() && words.iter().all(|word| text.contains(word)), "{text}");
}

#[tokio::test]
async fn commands_work_through_a_follower_with_the_rights_of_the_operator() {
    let settings = Settings { secure: true, ..Settings::default() };
    let mut cluster = Cluster::start_with(settings).await.unwrap();
    let follower = cluster.follower().await.unwrap();
    let via = cluster.admin_address(follower).to_string();
    let run = |identity, line| run(&cluster, &via, identity, line);

    // An administrator can do everything.
    succeeded(run("admin", "call set key=a value=tunnelled"));
    for line in ["query get key=a", "data get values a"] {
        assert!(succeeded(run("admin", line)).contains("tunnelled"), "{line}");
    }
    for line in ["cluster hash", "limits set sessions-max=99", "snapshot save via.snapshot"] {
        succeeded(run("admin", line));
    }

    // A viewer can only look. Neither a viewer nor a client, here `billing`, gets a tunnel to the client port. The
    // hint of that error points to the HTTP API instead.
    succeeded(run("viewer", "cluster status"));
    assert_fails(&run("viewer", "limits set sessions-max=1"), &["not-allowed", "viewer may look"]);
    assert_fails(&run("viewer", "data retry mails 1"), &["not-allowed", "viewer may look"]);
    assert_fails(&run("viewer", "query get key=a"), &["not-allowed", "HTTP"]);
    assert_fails(&run("billing", "query get key=a"), &["not-allowed", "HTTP"]);

    // The leader's audit log names the operator, and not the follower in between.
    let logs: String =
        cluster.ids().into_iter().filter(|id| *id != follower).map(|id| cluster.log(id)).collect();
    for (name, result) in [("viewer", "not-allowed"), ("admin", "ok")] {
        let words = ["audit", "/v1/limits", name, result];
        assert!(logs.lines().any(|line| words.iter().all(|word| line.contains(word))), "{logs}");
    }
}

#[tokio::test]
async fn commands_follow_a_new_leader_and_name_the_lost_node() {
    let mut cluster = Cluster::start(3).await.unwrap();
    let leader = cluster.wait_for_leader().await.unwrap();
    let follower = cluster.follower().await.unwrap();
    let via = cluster.admin_address(follower).to_string();

    // The tunnel leads to the new leader, and the status names the node that is down.
    cluster.kill_node(leader).unwrap();
    succeeded(run(&cluster, &via, "", "call set key=a value=1 --timeout 60s"));
    assert_fails(&run(&cluster, &via, "", "cluster status"), &["cannot connect to it"]);

    // If the node of `--via` itself is down, the error says so.
    let dead = cluster.admin_address(leader).to_string();
    assert_fails(&run(&cluster, &dead, "", "cluster status"), &["unreachable", "--via"]);
}

#[tokio::test]
async fn commands_work_through_a_distant_port() {
    for (secure, identity) in [(false, ""), (true, "admin")] {
        let settings = Settings { nodes: 1, secure, ..Settings::default() };
        let cluster = Cluster::start_with(settings).await.unwrap();
        // The proxy adds the latency of a distant link, which makes each handshake slow.
        let port = proxy(cluster.admin_address(cluster.ids()[0]), || {
            thread::sleep(Duration::from_millis(50));
            true
        });
        let via = port.unwrap().to_string();

        succeeded(run(&cluster, &via, identity, "call set key=a value=distant --timeout 60s"));
        let value = succeeded(run(&cluster, &via, identity, "query get key=a --timeout 60s"));
        assert!(value.contains("distant"), "{value}");
    }
}

#[tokio::test]
async fn tunnel_leads_only_to_members() {
    let cluster = Cluster::start(1).await.unwrap();
    let node = cluster.ids()[0];
    let stranger = TcpListener::bind("127.0.0.1:0").unwrap();
    let addresses = [stranger.local_addr().unwrap(), cluster.raft_address(node)];

    // GET opens tunnels only to the admin ports of members, so it refuses a foreign address, a Raft port and a client
    // port. The last matters because a viewer, who may only look, may send GET.
    for address in addresses.iter().map(ToString::to_string).chain([cluster.endpoint(node)]) {
        let (status, body) = cluster.get(node, &format!("/v1/tunnel?to={address}")).await.unwrap();
        assert!(status == 400 && body.contains("knows no member"), "{address}: {status} {body}");
    }
    // The node has not even tried the foreign address: no connection waits there.
    stranger.set_nonblocking(true).unwrap();
    assert!(stranger.accept().is_err(), "the node has connected");
}
