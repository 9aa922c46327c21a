//! A cluster of the last release is upgraded node by node, while clients increment a counter: in a session, over HTTP,
//! and with the old CLI.
//!
//! A *feature level* is a version of the replicated behaviour. The leader raises it once all nodes support the new one.

use std::path::Path;
use std::process::Output;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use quorate_client::Client;
use quorate_client::protocol::NodeId;
use quorate_core::levels;
use quorate_tests::{Cluster, Settings, quorate_binary, release, wait_until};

use crate::http;

const ADD: &str = r#"{"add":1}"#;
/// [`levels::COMMON`] is the level of the last release.
const HAS_NEW_LEVEL: bool = levels::NEWEST > levels::COMMON;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn cluster_of_the_last_release_is_upgraded_node_by_node_under_load() {
    let old = release::last_binary();
    let new = quorate_binary();
    let (module, binary) = ("counter".to_owned(), Some(old.clone()));
    let settings = Settings { module, binary, http: true, ..Settings::default() };
    let mut cluster = Cluster::start_with(settings).await.unwrap();
    let client = Client::builder(cluster.endpoints()).connect().await.unwrap();
    let session_commands = AtomicU64::new(0);
    let is_done = AtomicBool::new(false);
    let count = async {
        while !is_done.load(Ordering::Relaxed) {
            client.call_bytes(ADD.into()).await.unwrap();
            session_commands.fetch_add(1, Ordering::Relaxed);
        }
    };
    let mut upgrade = Upgrade {
        cluster: &mut cluster,
        session_commands: &session_commands,
        http_responses: Vec::new(),
        cli_commands: 0,
    };
    let upgrade_all = async {
        upgrade.use_leader(NodeId(1)).await;
        // The first node also goes back once.
        for (node, binary) in [(1, &new), (1, &old), (1, &new), (2, &new), (3, &new)] {
            assert!(
                !upgrade.has_reached_new_level(),
                "node {node} has the old release, or returns to it"
            );
            upgrade.restart(NodeId(node), binary).await;
            // While the releases are mixed, these two nodes have different ones.
            upgrade.use_leader(NodeId(node)).await;
            upgrade.use_leader(NodeId(node % 3 + 1)).await;
        }
        if HAS_NEW_LEVEL {
            wait_until("the level is raised", async || upgrade.has_reached_new_level()).await;
        }
        is_done.store(true, Ordering::Relaxed);
    };
    tokio::join!(count, upgrade_all);

    // A repeat of each HTTP command still gets its first response.
    for (number, first) in upgrade.http_responses.iter().enumerate() {
        let key = format!("key-{number}");
        let repeated = http::call(upgrade.cluster, number, "/v1/call", &key, ADD).await;
        assert_eq!(&repeated, first, "{key}");
    }
    let other_commands = upgrade.http_responses.len() as u64 + upgrade.cli_commands;
    let expected = session_commands.load(Ordering::Relaxed) + other_commands;
    let counted = client.query_bytes("null".into()).await.unwrap().answer;
    assert_eq!(String::from_utf8(counted).unwrap(), expected.to_string());
}

struct Upgrade<'a> {
    cluster: &'a mut Cluster,
    /// Number of commands that the client with a session has completed.
    session_commands: &'a AtomicU64,
    /// Responses to the commands over HTTP. The one at position N has the idempotency key `key-N`.
    http_responses: Vec<String>,
    /// Number of commands that the old CLI has sent.
    cli_commands: u64,
}

impl Upgrade<'_> {
    /// Returns true if the cluster has a core level that the last release lacks.
    fn has_reached_new_level(&self) -> bool {
        let level = format!("core: {}", levels::NEWEST);
        let is_raise =
            |line: &str| line.contains("raised the feature levels") && line.contains(&level);
        let has_raised = |node| self.cluster.log(node).lines().any(is_raise);
        HAS_NEW_LEVEL && self.cluster.ids().into_iter().any(has_raised)
    }

    async fn restart(&mut self, node: NodeId, binary: &Path) {
        assert!(self.cluster.stop_node(node).await.unwrap().success());
        self.wait_for_commands().await;
        self.cluster.set_binary(node, binary);
        self.cluster.restart_node(node).unwrap();
        self.cluster.wait_until_ready(node).await.unwrap();
    }

    /// Lets a node lead, and sends commands in every way: in the session, over HTTP to each node, and
    /// with the CLI of the old release.
    async fn use_leader(&mut self, leader: NodeId) {
        wait_until("the node leads", async || {
            self.old_cli(&["cluster", "lead", &leader.to_string()]).await.status.success()
        })
        .await;
        self.wait_for_commands().await;
        for node in 0..self.cluster.ids().len() {
            let key = format!("key-{}", self.http_responses.len());
            let response = http::call(self.cluster, node, "/v1/call", &key, ADD).await;
            self.http_responses.push(response);
        }
        let called = self.old_cli(&["call", ADD, "--timeout", "1m"]).await;
        assert!(called.status.success(), "{called:?}");
        self.cli_commands += 1;
        self.cluster.equal_hash().await.unwrap();
    }

    /// Runs the CLI of the old release, with which the cluster was started.
    async fn old_cli(&self, arguments: &[&str]) -> Output {
        let mut command = tokio::process::Command::from(self.cluster.quorate_command(arguments));
        command.output().await.unwrap()
    }

    /// Waits until the client with a session has completed 20 more commands.
    async fn wait_for_commands(&self) {
        let done = || self.session_commands.load(Ordering::Relaxed);
        let goal = done() + 20;
        wait_until("the client goes on", async || done() >= goal).await;
    }
}
