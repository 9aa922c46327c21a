//! Real nodes whose log is not read, whose ports get idle connections, or which cannot call their leader.

use std::fs::File;
use std::io::Read as _;
use std::net::SocketAddr;
use std::process::Command;
use std::sync::atomic::{AtomicU16, Ordering};
use std::thread;

use quorate_protocol::NodeId;
use quorate_tests::{Cluster, Settings, raise_descriptor_limit, wait_until};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use super::crash::load::{client, cluster};
use super::proxy::proxy;
use crate::health::{succeeds, tiny};

const NODE: NodeId = NodeId(1);

/// Restarts the node in a shell, which first runs `script`.
async fn restart_after(cluster: &mut Cluster, script: &str) {
    cluster.stop_node(NODE).await.unwrap();
    let wrapper = ["sh", "-c", &format!(r#"{script}; exec "$@""#), "sh"].map(str::to_owned);
    cluster.restart_node_under(NODE, &wrapper).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn node_serves_while_nobody_reads_its_log_and_its_last_lines_arrive() {
    let mut cluster = cluster(1).await;
    let path = cluster.folder().join("pipe");
    succeeds(Command::new("mkfifo").arg(&path));
    let script = format!("export QUORATE_LOG__FILTER=trace; exec 2>'{}'", path.display());
    restart_after(&mut cluster, &script).await;
    let mut pipe = File::open(path).unwrap();

    let client = client(&cluster).await;
    wait_until("the node drops lines", async || {
        for _ in 0..20 {
            client.call_bytes(br#"{"add":1}"#.to_vec()).await.unwrap();
        }
        cluster.metrics(NODE).await.unwrap().get("quorate_server_log_lines_dropped_total") > 0
    })
    .await;

    let reading = thread::spawn(move || {
        let mut log = String::new();
        pipe.read_to_string(&mut log).unwrap();
        log
    });
    assert!(cluster.stop_node(NODE).await.unwrap().success());
    assert!(reading.join().unwrap().contains("quorate::commands::serve: stopping"));
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_connections_leave_descriptors_for_files_and_operators() {
    const DESCRIPTORS: u64 = 512;
    raise_descriptor_limit().unwrap();
    let mut cluster = Cluster::start_with(Settings { http: true, ..tiny(1) }).await.unwrap();
    restart_after(&mut cluster, &format!("ulimit -n {DESCRIPTORS}")).await;
    cluster.wait_until_ready(NODE).await.unwrap();

    // The set keeps the result of each task, and so the connection.
    let mut idle = JoinSet::new();
    for port in [Cluster::client_address, Cluster::http_address, Cluster::raft_address] {
        for _ in 0..DESCRIPTORS {
            idle.spawn(TcpStream::connect(port(&cluster, NODE)));
        }
    }
    wait_until("the raft port is full", async || cluster.output(NODE).contains("it was idle"))
        .await;

    cluster.wait_until_ready(NODE).await.unwrap();
    let open = cluster.metrics(NODE).await.unwrap().get("process_open_fds");
    assert!(open < DESCRIPTORS - 64, "{open} descriptors are open");
    assert!(!cluster.output(NODE).contains("Too many open files"));
}

#[tokio::test(flavor = "multi_thread")]
async fn status_names_the_followers_that_cannot_call_their_leader() {
    /// The raft port that no connection reaches.
    static BLOCKED: AtomicU16 = AtomicU16::new(0);
    let relay =
        |node: SocketAddr| proxy(node, move || node.port() != BLOCKED.load(Ordering::Relaxed));
    let mut cluster =
        Cluster::start_with(Settings { relay: Some(relay), ..tiny(3) }).await.unwrap();

    wait_until("the status has the cause", async || {
        let Some(leader) = cluster.leader().await else { return false };
        BLOCKED.store(cluster.raft_address(leader).port(), Ordering::Relaxed);
        let status = cluster.quorate(&["cluster", "status"]).unwrap();
        let cause = format!("is not ready: the node cannot ask its leader, node {leader}, for the");
        String::from_utf8_lossy(&status.stderr).matches(&cause).count() == 2
    })
    .await;

    BLOCKED.store(0, Ordering::Relaxed);
    cluster.wait_for_leader().await.unwrap();
    wait_until("the status passes", async || {
        cluster.quorate(&["cluster", "status"]).unwrap().status.success()
    })
    .await;
}
