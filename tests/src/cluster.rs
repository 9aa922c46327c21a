//! A cluster of real `quorate serve` processes on this machine, for tests and benchmarks.
//!
//! [`Cluster`] writes the configurations, starts, pauses and kills the nodes, and reads their admin API. Methods that
//! wait fail after *the deadline*, which is [`crate::DEADLINE`].

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Output};

use anyhow::{Context, Result, anyhow, bail, ensure};
use quorate_protocol::NodeId;
use tempfile::TempDir;

use crate::http::{self, AdminClient};
use crate::node::Node;
use crate::ports::Ports;
use crate::{HashAt, Metrics, NodeStatus, Usage, quorate_binary, wait_for};

mod settings;

pub use settings::Settings;
use settings::configuration;

/// Number of lines that are printed from each node's log after a failure.
const LOG_LINES: usize = 60;
/// Ports of a node: for clients, Raft, the admin API, the proxy that forwards clients to the leader, and the HTTP API.
const PORTS_PER_NODE: u16 = 5;

/// A cluster on this machine. Dropping it kills the nodes and deletes their data. During a panic,
/// it keeps the data instead, and prints the ends of the logs.
///
/// Methods with a node id panic if the cluster has no such node.
#[derive(Debug)]
pub struct Cluster {
    nodes: Vec<Node>,
    binary: PathBuf,
    folder: TempDir,
    /// Directory with all keys, if connections are encrypted.
    keys: Option<PathBuf>,
    admin: AdminClient,
    _ports: Ports,
}

impl Cluster {
    /// Starts a cluster with the module kv.
    ///
    /// # Errors
    /// Same as [`Cluster::start_with`].
    pub async fn start(nodes: u16) -> Result<Self> {
        Self::start_with(Settings { nodes, ..Settings::default() }).await
    }

    /// Starts three nodes with a module, such as `counter`.
    ///
    /// # Errors
    /// Same as [`Cluster::start_with`].
    pub async fn start_module(module: &str) -> Result<Self> {
        Self::start_with(Settings { module: module.to_owned(), ..Settings::default() }).await
    }

    /// Starts the nodes, and waits until there is a leader and all nodes are ready.
    ///
    /// # Errors
    /// Returns an error if `quorate` cannot be started. Returns an error with the logs of
    /// the nodes if they are not ready before the deadline.
    pub async fn start_with(settings: Settings) -> Result<Self> {
        let binary = settings.binary.clone().unwrap_or_else(quorate_binary);
        let mut cluster = Self::prepare(&settings, &binary)?;
        for id in cluster.ids() {
            cluster.node_mut(id).start(&[])?;
        }
        cluster.wait_until_serving().await.with_context(|| cluster.logs())?;
        Ok(cluster)
    }

    /// Creates the cluster's directory with the configurations and keys, and reserves ports. Starts no node. `built` is
    /// the `quorate` that the nodes will run.
    fn prepare(settings: &Settings, built: &Path) -> Result<Self> {
        let nodes_max = Ports::COUNT / PORTS_PER_NODE;
        ensure!(
            (1..=nodes_max).contains(&settings.nodes),
            "a cluster has 1 to {nodes_max} nodes, not {}",
            settings.nodes
        );
        // Use a directory beside the binary, because the system's temporary directory may be in memory.
        let temporary = built.parent().context("the binary is in a folder")?.join("clusters");
        fs::create_dir_all(&temporary)?;
        let folder = TempDir::with_prefix_in("cluster-", temporary)?;
        // The cluster gets its own link to the binary, so that a build during the test does not replace it.
        let binary = folder.path().join("quorate");
        fs::hard_link(built, &binary).or_else(|_| fs::copy(built, &binary).map(drop))?;
        let ports = Ports::take()?;
        let mut nodes = Vec::new();
        for position in 0..settings.nodes {
            nodes.push(prepare_node(position, settings, &ports, folder.path(), &binary)?);
        }
        let data = settings.data.as_deref().unwrap_or_else(|| folder.path());
        for node in &nodes {
            node.configure(&configuration(settings, node, &nodes, data))?;
        }
        let mut keys = None;
        let mut admin = AdminClient::default();
        if settings.secure {
            create_keys(&binary, folder.path(), settings.nodes)?;
            let path = folder.path().join("keys");
            admin = AdminClient::with_identity(&path.join("admin"))?;
            keys = Some(path);
        }
        Ok(Self { nodes, binary, folder, keys, admin, _ports: ports })
    }

    /// Returns the directory with all keys. It has the operators `admin` and `viewer`, and the client
    /// `billing`.
    ///
    /// # Panics
    /// Panics without [`Settings::secure`].
    #[must_use]
    pub fn keys(&self) -> &Path {
        self.keys.as_deref().expect("the cluster is secure")
    }

    async fn wait_until_serving(&mut self) -> Result<()> {
        self.wait_for_leader().await?;
        for id in self.ids() {
            self.wait_until_ready(id).await?;
        }
        Ok(())
    }

    /// Waits until a node is ready, as `/readyz` reports it. Followers become ready too.
    ///
    /// # Errors
    /// Returns an error if the node does not run, or is not ready before the deadline.
    pub async fn wait_until_ready(&mut self, id: NodeId) -> Result<()> {
        let admin = self.admin.clone();
        let node = self.node_mut(id);
        // `None` keeps waiting. An error has the output of a node that has ended.
        let outcome = wait_for("the node is ready", async || {
            if !node.is_running() {
                return Some(Err(node.output()));
            }
            let response = admin.get(node.admin, "/readyz").await;
            matches!(response, Ok((200, _))).then_some(Ok(()))
        });
        outcome.await?.map_err(|output| anyhow!("node {id} does not run: {output}"))
    }

    #[must_use]
    pub fn ids(&self) -> Vec<NodeId> {
        self.nodes.iter().map(|node| node.id).collect()
    }

    /// Returns the client endpoints of all nodes.
    #[must_use]
    pub fn endpoints(&self) -> Vec<String> {
        let ids = self.ids();
        ids.into_iter().map(|id| self.endpoint(id)).collect()
    }

    /// Returns the client endpoint of a node.
    #[must_use]
    pub fn endpoint(&self, id: NodeId) -> String {
        format!("tcp://{}", self.client_address(id))
    }

    #[must_use]
    pub fn client_address(&self, id: NodeId) -> SocketAddr {
        self.node(id).client
    }

    /// Returns the endpoint at which a node forwards connections to the leader. It exists only with
    /// [`Settings::accept_version_1`].
    #[must_use]
    pub fn leader_proxy(&self, id: NodeId) -> String {
        format!("tcp://{}", self.node(id).leader_proxy)
    }

    /// Waits for a leader that is ready.
    ///
    /// # Errors
    /// Returns an error if a node has failed, or if there is no leader before the deadline.
    pub async fn wait_for_leader(&mut self) -> Result<NodeId> {
        self.wait_for_leader_other_than(None).await
    }

    /// Waits for a leader other than `old`.
    ///
    /// # Errors
    /// Same as [`Cluster::wait_for_leader`].
    pub async fn wait_for_new_leader(&mut self, old: NodeId) -> Result<NodeId> {
        self.wait_for_leader_other_than(Some(old)).await
    }

    async fn wait_for_leader_other_than(&mut self, old: Option<NodeId>) -> Result<NodeId> {
        wait_for("there is a leader", async || {
            if let Err(error) = self.check_no_node_failed() {
                return Some(Err(error));
            }
            self.leader().await.filter(|id| Some(*id) != old).map(Ok)
        })
        .await?
    }

    /// Returns the leader, if it is ready. A deposed leader is never returned, because `/readyz` includes a
    /// linearizable read.
    pub async fn leader(&self) -> Option<NodeId> {
        for node in &self.nodes {
            let leads = self.status(node.id).await.is_ok_and(|status| status.is_leader);
            if leads && matches!(self.admin.get(node.admin, "/readyz").await, Ok((200, _))) {
                return Some(node.id);
            }
        }
        None
    }

    /// Returns a running follower.
    ///
    /// # Errors
    /// Returns an error if there is no leader before the deadline, or no follower runs.
    pub async fn follower(&mut self) -> Result<NodeId> {
        let leader = self.wait_for_leader().await?;
        let mut others = self.nodes.iter_mut().filter(|node| node.id != leader);
        let follower = others.find_map(|node| node.is_running().then_some(node.id));
        follower.context("no follower runs")
    }

    /// Kills a node with SIGKILL, and waits until its process has ended.
    ///
    /// # Errors
    /// Returns an error if the node does not run.
    pub fn kill_node(&mut self, id: NodeId) -> Result<()> {
        self.node_mut(id).kill()
    }

    /// Pauses a node with SIGSTOP. Waits until all its threads are paused, so that no disk write is
    /// running.
    ///
    /// # Errors
    /// Returns an error if the node does not run, or is not paused before the deadline.
    pub async fn pause_node(&mut self, id: NodeId) -> Result<()> {
        let node = self.node_mut(id);
        node.pause()?;
        wait_for("the node is paused", async || matches!(node.is_paused(), Ok(true)).then_some(()))
            .await
    }

    /// Resumes a paused node.
    ///
    /// # Errors
    /// Returns an error if the node does not run.
    pub fn resume_node(&mut self, id: NodeId) -> Result<()> {
        self.node_mut(id).resume()
    }

    /// Stops a node with SIGTERM, and waits until its process has ended.
    ///
    /// # Errors
    /// Returns an error if the node does not run, or does not end before the deadline.
    pub async fn stop_node(&mut self, id: NodeId) -> Result<ExitStatus> {
        let node = self.node_mut(id);
        node.terminate()?;
        wait_for("the node ends after SIGTERM", async || node.ended().transpose()).await?
    }

    /// Starts a killed or stopped node again. Does not wait until the node answers.
    ///
    /// # Errors
    /// Returns an error if the node runs, or cannot be started.
    pub fn restart_node(&mut self, id: NodeId) -> Result<()> {
        self.node_mut(id).start(&[])
    }

    /// Starts a node again, with the words of `wrapper` before its command line, such as those for strace. Signals go
    /// to the started process, so the wrapper must replace itself with the node.
    ///
    /// # Errors
    /// Same as [`Cluster::restart_node`].
    pub fn restart_node_under(&mut self, id: NodeId, wrapper: &[String]) -> Result<()> {
        self.node_mut(id).start(wrapper)
    }

    /// Waits until a node ends without a signal from this harness.
    ///
    /// # Errors
    /// Returns an error if the node does not end before the deadline.
    pub async fn wait_until_ended(&mut self, id: NodeId) -> Result<ExitStatus> {
        let node = self.node_mut(id);
        wait_for("the node ends by itself", async || node.ended().transpose()).await?
    }

    /// Returns the exit status of a node that ended by itself, or `None` if it runs.
    ///
    /// # Errors
    /// Returns an error if the node was killed.
    pub fn ended(&mut self, id: NodeId) -> Result<Option<ExitStatus>> {
        self.node_mut(id).ended()
    }

    pub fn is_running(&mut self, id: NodeId) -> bool {
        self.node_mut(id).is_running()
    }

    /// Fails if a node has ended by itself with an error. Nodes that a test has stopped or killed do not count.
    fn check_no_node_failed(&mut self) -> Result<()> {
        for node in &mut self.nodes {
            if let Ok(Some(status)) = node.ended()
                && !status.success()
            {
                bail!("node {} ended by itself: {status}", node.id);
            }
        }
        Ok(())
    }

    /// Sets the program for the next start of a node.
    pub fn set_binary(&mut self, id: NodeId, binary: &Path) {
        binary.clone_into(&mut self.node_mut(id).binary);
    }

    /// Makes a node fail at a chosen point in its code after its next start, as in [`Settings::failpoint`].
    pub fn set_failpoint(&mut self, id: NodeId, failpoint: Option<&str>) {
        self.node_mut(id).failpoint = failpoint.map(str::to_owned);
    }

    /// Returns the data directory of a node. Ignores [`Settings::data`].
    #[must_use]
    pub fn data_dir(&self, id: NodeId) -> PathBuf {
        self.folder.path().join(format!("node-{id}"))
    }

    /// Returns the output of a node since its last start.
    #[must_use]
    pub fn output(&self, id: NodeId) -> String {
        self.node(id).output()
    }

    /// Returns the output of a node since its first start.
    #[must_use]
    pub fn log(&self, id: NodeId) -> String {
        self.node(id).log_end(usize::MAX)
    }

    /// Returns the last lines of all logs.
    #[must_use]
    pub fn logs(&self) -> String {
        let mut text = String::new();
        for node in &self.nodes {
            let end = node.log_end(LOG_LINES);
            writeln!(text, "--- end of the log of node {}\n{end}", node.id)
                .expect("writing to a string cannot fail");
        }
        text
    }

    /// Sends a GET request to the admin API of a node. Returns the status code and the body.
    ///
    /// # Errors
    /// Returns an error if the node does not answer.
    pub async fn get(&self, id: NodeId, path: &str) -> Result<(u16, String)> {
        self.admin.get(self.node(id).admin, path).await
    }

    /// Sends JSON to the admin API of a node. Returns the status code and the body.
    ///
    /// # Errors
    /// Returns an error if the node does not answer.
    pub async fn post_admin(&self, id: NodeId, path: &str, json: &str) -> Result<(u16, String)> {
        self.admin.send(self.node(id).admin, "POST", path, json).await
    }

    /// Sends a request to the HTTP API of a node, which exists only with [`Settings::http`]. Each line of
    /// `headers` ends with `\r\n`. Returns the status code and the body.
    ///
    /// # Errors
    /// Returns an error if the node does not answer.
    pub async fn post(
        &self,
        id: NodeId,
        path: &str,
        headers: &str,
        body: &str,
    ) -> Result<(u16, String)> {
        http::post(self.node(id).http, path, headers, body).await
    }

    /// Returns the address of a node's HTTP API.
    #[must_use]
    pub fn http_address(&self, id: NodeId) -> SocketAddr {
        self.node(id).http
    }

    /// Returns the address of a node for other nodes.
    #[must_use]
    pub fn raft_address(&self, id: NodeId) -> SocketAddr {
        self.node(id).raft
    }

    /// Returns the address of a node's admin API.
    #[must_use]
    pub fn admin_address(&self, id: NodeId) -> SocketAddr {
        self.node(id).admin
    }

    /// Returns the status of a node.
    ///
    /// # Errors
    /// Returns an error if the node does not answer.
    pub async fn status(&self, id: NodeId) -> Result<NodeStatus> {
        let (code, body) = self.get(id, "/v1/status").await?;
        ensure!(code == 200, "status of node {id}: {code} {body}");
        NodeStatus::parse(&body)
    }

    /// Returns the metrics of a node.
    ///
    /// # Errors
    /// Returns an error if the node does not answer.
    pub async fn metrics(&self, id: NodeId) -> Result<Metrics> {
        let (code, body) = self.get(id, "/metrics").await?;
        ensure!(code == 200, "metrics of node {id}: {code} {body}");
        Ok(Metrics(body))
    }

    /// Returns the number of sessions, according to the leader.
    ///
    /// # Errors
    /// Returns an error if there is no leader before the deadline.
    pub async fn sessions(&mut self) -> Result<u64> {
        let leader = self.wait_for_leader().await?;
        Ok(self.status(leader).await?.sessions)
    }

    /// Returns the state hash of each node at the same log index. Waits for nodes that are behind.
    ///
    /// # Errors
    /// Returns an error if a node does not reach the index before the deadline.
    pub async fn hashes(&self) -> Result<Vec<(NodeId, HashAt)>> {
        // Compare at the highest index that any node has applied.
        let mut index = 0;
        for node in &self.nodes {
            let applied = wait_for("the node returns its applied index", async || {
                self.status(node.id).await.ok().map(|status| status.applied_index)
            })
            .await?;
            index = index.max(applied);
        }
        let path = format!("/v1/hash?index={index}&wait-ms=1000");
        let mut hashes = Vec::new();
        for node in &self.nodes {
            let why = format!("node {} applies entry {index}", node.id);
            let body = wait_for(&why, async || match self.admin.get(node.admin, &path).await {
                Ok((200, body)) => Some(body),
                _ => None,
            })
            .await?;
            hashes.push((node.id, HashAt::parse(&body)?));
        }
        Ok(hashes)
    }

    /// Checks that all nodes have the same data, and returns its hash.
    ///
    /// # Errors
    /// Returns an error if the data differs. Otherwise the same as [`Cluster::hashes`].
    pub async fn equal_hash(&self) -> Result<HashAt> {
        let hashes = self.hashes().await?;
        let (_, first) = hashes.first().context("a cluster has nodes")?;
        ensure!(hashes.iter().all(|(_, hash)| hash == first), "data differs: {hashes:?}");
        Ok(first.clone())
    }

    /// Returns the client's port of each connection to a node. A test can see from it whether a client has reconnected.
    ///
    /// # Errors
    /// Returns an error if `/proc` cannot be read.
    pub fn connections(&self, id: NodeId) -> Result<BTreeSet<u16>> {
        crate::sockets::connections(self.client_address(id))
    }

    /// Returns the memory and CPU time of a node.
    ///
    /// # Errors
    /// Returns an error if the node does not run, or `/proc` cannot be read.
    pub fn usage(&self, id: NodeId) -> Result<Usage> {
        Usage::of(self.node(id).process_id()?)
    }

    /// Runs `quorate` with the endpoints of all nodes, and waits until it ends.
    ///
    /// # Errors
    /// Returns an error if `quorate` cannot be started. Does not check its exit status.
    pub fn quorate(&self, arguments: &[&str]) -> Result<Output> {
        let mut command = self.quorate_command(arguments);
        command.output().with_context(|| format!("run {command:?}"))
    }

    /// Returns a command that runs `quorate` with the endpoints of all nodes.
    #[must_use]
    pub fn quorate_command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.binary);
        command.args(arguments).env("QUORATE_ENDPOINTS", self.endpoints().join(","));
        if let Some(keys) = &self.keys {
            command.env("QUORATE_IDENTITY", keys.join("admin"));
        }
        command
    }

    /// Returns the directory with `quorate`, and the configurations, logs and data of the nodes.
    #[must_use]
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    fn node(&self, id: NodeId) -> &Node {
        let node = self.nodes.iter().find(|node| node.id == id);
        node.expect("the cluster has this node")
    }

    fn node_mut(&mut self, id: NodeId) -> &mut Node {
        let node = self.nodes.iter_mut().find(|node| node.id == id);
        node.expect("the cluster has this node")
    }
}

/// Returns the node at this position of a cluster, from 0, without starting it. With [`Settings::relay`], starts the
/// TCP proxy through which the other nodes call this one.
fn prepare_node(
    position: u16,
    settings: &Settings,
    ports: &Ports,
    folder: &Path,
    binary: &Path,
) -> Result<Node> {
    let id = NodeId(u64::from(position) + 1);
    let address = |offset: u16| ports.address(position * PORTS_PER_NODE + offset);
    // For clients, Raft, the admin API, the leader proxy and the HTTP API.
    let addresses = [0, 1, 2, 3, 4].map(address);
    let mut node = Node::new(id, folder, binary, addresses);
    node.failpoint.clone_from(&settings.failpoint);
    node.relay = settings.relay.map(|start_relay| start_relay(node.raft)).transpose()?;
    Ok(node)
}

/// Generates the keys of the nodes, of the operators `admin` and `viewer`, and of the client `billing`.
fn create_keys(binary: &Path, folder: &Path, nodes: u16) -> Result<()> {
    let run = |arguments: &[&str], node_flags: &[String]| {
        let mut command = Command::new(binary);
        command.arg("identity").args(arguments).args(node_flags).current_dir(folder);
        let output = command.output()?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{command:?}: {errors}");
        Ok(())
    };
    // The command wants a different host for each node, although all of them listen on 127.0.0.1.
    let node_flags: Vec<String> =
        (1..=nodes).map(|node| format!("--node=127.0.0.{node}")).collect();
    run(&["new", "keys"], &node_flags)?;
    run(&["operator", "keys", "viewer", "--viewer"], &[])?;
    run(&["client", "keys", "billing"], &[])
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}--- data was kept in {}", self.logs(), self.folder.path().display());
            self.folder.disable_cleanup(true);
        }
    }
}
