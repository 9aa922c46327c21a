//! A cluster of the last release is upgraded node by node, while clients increment a counter: in a session, over HTTP,
//! and with the old CLI.
//!
//! A *feature level* is a version of the replicated behaviour. The leader raises it once all nodes support the new one.

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use quorate_client::Client;
use quorate_client::protocol::NodeId;
use quorate_tests::{Cluster, Settings, quorate_binary, release, wait_for, wait_until};

use crate::http;

const ADD: &str = r#"{"add":1}"#;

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
    };
    let upgrade_all = async {
        upgrade.use_each_leader().await;
        // The first node also goes back once.
        for (node, binary) in [(1, &new), (1, &old), (1, &new), (2, &new), (3, &new)] {
            assert!(
                !upgrade.has_raised_levels(),
                "node {node} has the old release, or returns to it"
            );
            upgrade.restart(NodeId(node), binary).await;
            upgrade.use_each_leader().await;
        }
        let is_raised = async || upgrade.has_raised_levels().then_some(());
        wait_for("the levels are raised", is_raised).await.unwrap();
        is_done.store(true, Ordering::Relaxed);
    };
    tokio::join!(count, upgrade_all);

    // A repeat of each HTTP command still gets its first response.
    for (number, first) in upgrade.http_responses.iter().enumerate() {
        let key = format!("key-{number}");
        let repeated = http::call(upgrade.cluster, number, "/v1/call", &key, ADD).await;
        assert_eq!(&repeated, first, "{key}");
    }
    // For each command over HTTP, the old CLI has sent one more.
    let expected =
        session_commands.load(Ordering::Relaxed) + 2 * upgrade.http_responses.len() as u64;
    let counted = client.query_bytes("null".into()).await.unwrap().answer;
    assert_eq!(String::from_utf8(counted).unwrap(), expected.to_string());
}

struct Upgrade<'a> {
    cluster: &'a mut Cluster,
    /// Number of commands that the client with a session has completed.
    session_commands: &'a AtomicU64,
    /// Responses to the commands over HTTP. The one at position N has the idempotency key `key-N`.
    http_responses: Vec<String>,
}

impl Upgrade<'_> {
    fn has_raised_levels(&self) -> bool {
        let level = format!("core: {}", quorate_core::levels::NEWEST);
        let is_raise =
            |line: &str| line.contains("raised the feature levels") && line.contains(&level);
        self.cluster.ids().into_iter().any(|node| self.cluster.log(node).lines().any(is_raise))
    }

    async fn restart(&mut self, node: NodeId, binary: &Path) {
        assert!(self.cluster.stop_node(node).await.unwrap().success());
        self.wait_for_commands().await;
        self.cluster.set_binary(node, binary);
        self.cluster.restart_node(node).unwrap();
        self.cluster.wait_until_ready(node).await.unwrap();
    }

    /// Lets each node lead, and sends commands in every way: in the session, over HTTP to each node, and
    /// with the CLI of the old release.
    async fn use_each_leader(&mut self) {
        for leader in self.cluster.ids() {
            wait_until("the node leads", async || {
                self.old_cli(&["cluster", "lead", &leader.to_string()]).await
            })
            .await;
            self.wait_for_commands().await;
            for node in 0..self.cluster.ids().len() {
                let key = format!("key-{}", self.http_responses.len());
                let response = http::call(self.cluster, node, "/v1/call", &key, ADD).await;
                self.http_responses.push(response);
                assert!(self.old_cli(&["call", ADD]).await);
            }
            self.cluster.equal_hash().await.unwrap();
        }
    }

    /// Runs the CLI of the old release, with which the cluster was started. Returns true if it succeeds.
    async fn old_cli(&self, arguments: &[&str]) -> bool {
        let mut command = tokio::process::Command::from(self.cluster.quorate_command(arguments));
        command.output().await.unwrap().status.success()
    }

    /// Waits until the client with a session has completed 50 more commands.
    async fn wait_for_commands(&self) {
        let done = || self.session_commands.load(Ordering::Relaxed);
        let goal = done() + 50;
        wait_until("the client goes on", async || done() >= goal).await;
    }
}
