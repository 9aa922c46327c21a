//! The `quorate serve` processes of a cluster on this machine. This module is not part of the public API.
//!
//! [`Processes`] writes the configurations, starts and kills the nodes, and reads their admin API.
//! [`Cluster`](crate::Cluster) is built on it, and so are Quorate's own tests. Those also run older releases, so this
//! module uses nothing that a release lacks. Methods that wait fail after [`DEADLINE`].

#![allow(missing_docs, reason = "the module is internal")]

pub mod http;
mod node;
mod ports;
mod scope;
pub(crate) mod status;
mod wait;

use std::fs;
use std::path::Path;
use std::process::ExitStatus;

use rustix::process::Signal;
use serde::de::DeserializeOwned;

use self::http::{HttpClient, Request};
pub use self::node::Node;
pub use self::ports::Ports;
pub use self::scope::Scope;
pub use self::wait::{DEADLINE, Wait};
use crate::{Error, HashAt, Metrics, NodeId, NodeStatus, Result};

const NODES_MAX: u16 = 9;
/// Number of lines that are shown from each node's log after a failure.
const LOG_LINES: usize = 60;

/// Dropping this value kills the nodes, and deletes their data. Methods panic if the cluster has no such node.
#[derive(Debug)]
pub struct Processes {
    // The fields are dropped in this order, so the directory and the ports outlive the nodes.
    nodes: Vec<Node>,
    pub scope: Scope,
    _ports: Ports,
    /// The client for the admin API.
    pub admin: HttpClient,
}

/// The parts of a node's configuration that differ between clusters.
#[derive(Debug)]
pub struct NodeConfig<'a> {
    /// The directory in which the node creates its data directory.
    pub data: &'a Path,
    /// More lines for the table `[listen]`.
    pub listen: &'a str,
    /// More lines for the table `[cluster]`.
    pub cluster: &'a str,
    /// More tables.
    pub tables: &'a str,
}

impl Processes {
    /// Reserves the ports of nodes with the ids 1 to `count`. Starts no node.
    pub fn new(scope: Scope, program: &Path, count: u16) -> Result<Self> {
        if !(1..=NODES_MAX).contains(&count) {
            return Err(Error::input(format!("a cluster has 1 to {NODES_MAX} nodes, not {count}")));
        }
        let ports = Ports::take()?;
        let node = |position| Node::new(position, &ports, scope.directory(), program);
        let nodes = (0..count).map(node).collect();
        Ok(Self { nodes, scope, _ports: ports, admin: HttpClient::default() })
    }

    /// Writes the configuration file of a node. Set the relays of all nodes first.
    pub fn configure(&self, id: NodeId, config: &NodeConfig<'_>) -> Result<()> {
        let NodeConfig { data, listen, cluster, tables } = config;
        let Node { client, raft, admin, relay, config: file, .. } = self.node(id);
        let data = toml_string(&data.join(format!("node-{id}")));
        let relay = relay.map(|relay| format!("advertise-raft = \"tcp://{relay}\""));
        let relay = relay.unwrap_or_default();
        let peer =
            |peer: &Node| format!("{} = \"tcp://{}\"\n", peer.id, peer.relay.unwrap_or(peer.raft));
        let peers: String = self.nodes.iter().map(peer).collect();
        let text = format!(
            r#"[node]
id = {id}
data-dir = {data}

[listen]
client = "tcp://{client}"
raft = "tcp://{raft}"
admin = "{admin}"
{relay}
{listen}

[cluster]
name = "test"
{cluster}

[cluster.peers]
{peers}
{tables}
"#
        );
        fs::write(file, text)
            .map_err(|error| Error::host(format!("write {}", file.display()), error))
    }

    pub fn node(&self, id: NodeId) -> &Node {
        &self.nodes[self.position(id)]
    }

    pub fn node_mut(&mut self, id: NodeId) -> &mut Node {
        let position = self.position(id);
        &mut self.nodes[position]
    }

    fn position(&self, id: NodeId) -> usize {
        let position = self.nodes.iter().position(|node| node.id == id);
        position.unwrap_or_else(|| panic!("the cluster has no node {id}"))
    }

    pub fn ids(&self) -> Vec<NodeId> {
        self.nodes.iter().map(|node| node.id).collect()
    }

    /// Returns the client endpoints of all nodes.
    pub fn endpoints(&self) -> Vec<String> {
        self.nodes.iter().map(|node| self.endpoint(node.id)).collect()
    }

    /// Returns the client endpoint of a node.
    pub fn endpoint(&self, id: NodeId) -> String {
        format!("tcp://{}", self.node(id).client)
    }

    /// Starts all nodes, and waits until there is a leader and all nodes are ready.
    pub async fn start_all(&mut self) -> Result<()> {
        for id in self.ids() {
            self.restart_node(id)?;
        }
        self.wait_for_leader().await?;
        for id in self.ids() {
            self.wait_until_ready(id).await?;
        }
        Ok(())
    }

    /// Starts a node that does not run. Does not wait until the node answers.
    pub fn restart_node(&mut self, id: NodeId) -> Result<()> {
        self.restart_node_under(id, &[])
    }

    /// Starts a node with the words of `wrapper` before its command line, such as those for strace. Signals go
    /// to the started process, so the wrapper must replace itself with the node.
    pub fn restart_node_under(&mut self, id: NodeId, wrapper: &[String]) -> Result<()> {
        let position = self.position(id);
        self.nodes[position].start(&self.scope, wrapper)
    }

    /// Kills a node with SIGKILL, and waits until its process has ended.
    pub fn kill_node(&mut self, id: NodeId) -> Result<()> {
        self.node_mut(id).kill()
    }

    /// Stops a node with SIGTERM, and waits until its process has ended.
    pub async fn stop_node(&mut self, id: NodeId) -> Result<ExitStatus> {
        self.node(id).signal(Signal::TERM)?;
        self.wait_until_ended(id).await
    }

    pub async fn wait_until_ended(&mut self, id: NodeId) -> Result<ExitStatus> {
        let wait = Wait::until(format!("node {id} ends"));
        loop {
            if let Some(status) = self.node_mut(id).ended()? {
                return Ok(status);
            }
            wait.pause().await?;
        }
    }

    pub fn is_running(&mut self, id: NodeId) -> bool {
        self.node_mut(id).is_running()
    }

    /// Fails if a node has ended by itself with an error. Nodes that a test has stopped or killed do not count.
    pub(crate) fn check_no_node_failed(&mut self) -> Result<()> {
        for node in &mut self.nodes {
            if let Ok(Some(status)) = node.ended()
                && !status.success()
            {
                let message = format!("node {} ended by itself: {status}", node.id);
                return Err(Error::new("node-stopped", message));
            }
        }
        Ok(())
    }

    /// Waits until a node is ready, as `/readyz` reports it. Followers become ready too.
    pub async fn wait_until_ready(&mut self, id: NodeId) -> Result<()> {
        self.wait_for_probe(id, "/readyz").await
    }

    /// Waits until a node answers a probe with the status 200. Fails with the node's output if it ends.
    pub(crate) async fn wait_for_probe(&mut self, id: NodeId, path: &str) -> Result<()> {
        let wait = Wait::until(format!("node {id} passes the probe {path}"));
        while self.is_running(id) {
            if self.read(id, path).await.is_ok() {
                return Ok(());
            }
            wait.pause().await?;
        }
        let error = Error::new("node-stopped", format!("node {id} does not run"));
        Err(error.details(&self.node(id).output()))
    }

    /// Waits for a leader that is ready. Fails at once if a node has failed.
    pub async fn wait_for_leader(&mut self) -> Result<NodeId> {
        self.wait_for_leader_among(&self.ids()).await
    }

    /// Like [`Self::wait_for_leader`], but asks only the `candidates`.
    pub async fn wait_for_leader_among(&mut self, candidates: &[NodeId]) -> Result<NodeId> {
        let wait = Wait::until("there is a leader");
        loop {
            self.check_no_node_failed()?;
            if let Some(leader) = self.leader_among(candidates).await {
                return Ok(leader);
            }
            wait.pause().await?;
        }
    }

    /// Returns the leader, if it is ready. A deposed leader is never returned, because `/readyz` includes a
    /// linearizable read.
    pub async fn leader_among(&self, candidates: &[NodeId]) -> Option<NodeId> {
        for &id in candidates {
            let leads = self.status(id).await.is_ok_and(|status| status.is_leader);
            if leads && self.read(id, "/readyz").await.is_ok() {
                return Some(id);
            }
        }
        None
    }

    /// Returns the last lines of all logs.
    pub fn logs(&self) -> String {
        let end = |node: &Node| {
            format!("--- end of the log of node {}\n{}\n", node.id, node.log_end(LOG_LINES))
        };
        self.nodes.iter().map(end).collect()
    }

    /// Sends a request to the admin API of a node. Returns the status code and the body.
    pub async fn send(&self, id: NodeId, request: Request<'_>) -> Result<(u16, String)> {
        self.admin.send(self.node(id).admin, request).await
    }

    /// Returns the body of a successful GET request to the admin API.
    async fn read(&self, id: NodeId, path: &str) -> Result<String> {
        match self.send(id, Request::get(path)).await? {
            (200, body) => Ok(body),
            (status, body) => Err(node_error(id, path, format!("{status} {body}"))),
        }
    }

    pub(crate) async fn read_json<T: DeserializeOwned>(&self, id: NodeId, path: &str) -> Result<T> {
        let body = self.read(id, path).await?;
        serde_json::from_str(&body).map_err(|error| node_error(id, path, error))
    }

    pub async fn status(&self, id: NodeId) -> Result<NodeStatus> {
        self.read_json(id, "/v1/status").await
    }

    pub async fn metrics(&self, id: NodeId) -> Result<Metrics> {
        self.read(id, "/metrics").await.map(Metrics)
    }

    /// Returns the state hash of each node at the same log index. Waits for nodes that are behind.
    pub async fn hashes(&self) -> Result<Vec<(NodeId, HashAt)>> {
        // Compare at the highest index that any node has applied.
        let mut index = 0;
        for id in self.ids() {
            let status: NodeStatus = self.wait_for_json(id, "/v1/status").await?;
            index = index.max(status.applied_index);
        }
        let path = format!("/v1/hash?index={index}&wait-ms=1000");
        let mut hashes = Vec::new();
        for id in self.ids() {
            hashes.push((id, self.wait_for_json(id, &path).await?));
        }
        Ok(hashes)
    }

    async fn wait_for_json<T: DeserializeOwned>(&self, id: NodeId, path: &str) -> Result<T> {
        let wait = Wait::until(format!("node {id} answers {path}"));
        loop {
            let failure = match self.read_json(id, path).await {
                Ok(answer) => return Ok(answer),
                Err(failure) => failure,
            };
            wait.pause().await.map_err(|late| late.details(&failure.to_string()))?;
        }
    }

    /// Checks that all nodes have the same data, and returns its hash.
    pub async fn equal_hash(&self) -> Result<HashAt> {
        let hashes = self.hashes().await?;
        let (_, first) = &hashes[0];
        if hashes.iter().any(|(_, hash)| hash != first) {
            return Err(Error::new("state-hash-mismatch", format!("data differs: {hashes:?}")));
        }
        Ok(first.clone())
    }
}

pub(crate) fn node_error(id: NodeId, path: &str, cause: impl std::fmt::Display) -> Error {
    Error::new("node-error", format!("{path} of node {id}: {cause}"))
}

/// Quotes a path for TOML, whose strings have the escapes of JSON.
pub(crate) fn toml_string(path: &Path) -> String {
    serde_json::Value::from(path.to_string_lossy()).to_string()
}
