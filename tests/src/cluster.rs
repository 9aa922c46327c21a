//! A cluster of real `quorate serve` processes on this machine, for tests and benchmarks.
//!
//! [`Cluster`] dereferences to [`Processes`], which starts and kills the nodes, as it does for the tests of modules.
//! This file adds what only Quorate's own tests need, such as encryption, older releases, pauses and failpoints.
//! Methods that wait fail after *the deadline*, which is [`crate::DEADLINE`].

use std::fs;
use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Output};

use anyhow::{Context, Result};
use quorate_cluster::processes::http::{HttpClient, Request};
use quorate_cluster::processes::{Processes, Scope};
use quorate_protocol::NodeId;
use rustix::process::Signal;

use crate::tls::operator_client;
use crate::usage::is_paused;
use crate::{Usage, quorate_binary, wait_for};

mod keys;
mod settings;

use keys::create_keys;
pub use keys::generate_identity;
pub use settings::Settings;
use settings::configure;

/// Exit code of a node that would fail in the same way at every start, until an operator acts.
pub const NEEDS_OPERATOR: i32 = 78;
const FAILPOINT: &str = "QUORATE_FAILPOINT";

/// A cluster on this machine. Dropping it kills the nodes and deletes their data. During a panic,
/// it keeps the data instead, and prints the ends of the logs.
///
/// Methods with a node id panic if the cluster has no such node.
#[derive(Debug)]
pub struct Cluster {
    processes: Processes,
    binary: PathBuf,
    /// Directory with all keys, if connections are encrypted.
    keys: Option<PathBuf>,
}

impl Deref for Cluster {
    type Target = Processes;

    fn deref(&self) -> &Processes {
        &self.processes
    }
}

impl DerefMut for Cluster {
    fn deref_mut(&mut self) -> &mut Processes {
        &mut self.processes
    }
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
        cluster.start_all().await.with_context(|| cluster.logs())?;
        Ok(cluster)
    }

    /// Creates the cluster's directory with the configurations and keys, and reserves ports. Starts no node. `built` is
    /// the `quorate` that the nodes will run.
    fn prepare(settings: &Settings, built: &Path) -> Result<Self> {
        // Use a directory beside the binary, because the system's temporary directory may be in memory.
        let temporary = built.parent().context("the binary is in a folder")?.join("clusters");
        fs::create_dir_all(&temporary)?;
        let scope = Scope::new_in(&temporary)?;
        // The cluster gets its own link to the binary, so that a build during the test does not replace it.
        let binary = scope.directory().join("quorate");
        fs::hard_link(built, &binary).or_else(|_| fs::copy(built, &binary).map(drop))?;
        let processes = Processes::new(scope, &binary, settings.nodes)?;
        let mut cluster = Self { processes, binary, keys: None };
        for id in cluster.ids() {
            cluster.set_failpoint(id, settings.failpoint.as_deref());
            let node = cluster.node_mut(id);
            node.variables.extend(settings.variables.iter().cloned());
            node.relay = settings.relay.map(|start_relay| start_relay(node.raft)).transpose()?;
        }
        for id in cluster.ids() {
            configure(settings, &cluster, id)?;
        }
        if settings.secure {
            create_keys(&cluster.binary, cluster.folder(), settings.nodes)?;
            let keys = cluster.folder().join("keys");
            cluster.admin = operator_client(&keys.join("admin"))?;
            cluster.keys = Some(keys);
        }
        Ok(cluster)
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

    /// Waits for a leader other than `old`.
    ///
    /// # Errors
    /// Returns an error if a node has failed, or if there is no leader before the deadline.
    pub async fn wait_for_new_leader(&mut self, old: NodeId) -> Result<NodeId> {
        let mut others = self.ids();
        others.retain(|id| *id != old);
        Ok(self.wait_for_leader_among(&others).await?)
    }

    /// Returns the leader, if it is ready.
    pub async fn leader(&self) -> Option<NodeId> {
        self.leader_among(&self.ids()).await
    }

    /// Returns a running follower.
    ///
    /// # Errors
    /// Returns an error if there is no leader before the deadline, or no follower runs.
    pub async fn follower(&mut self) -> Result<NodeId> {
        let leader = self.wait_for_leader().await?;
        let follower = self.ids().into_iter().find(|id| *id != leader && self.is_running(*id));
        follower.context("no follower runs")
    }

    /// Pauses a node with SIGSTOP. Waits until all its threads are paused, so that no disk write is
    /// running.
    ///
    /// # Errors
    /// Returns an error if the node does not run, or is not paused before the deadline.
    pub async fn pause_node(&mut self, id: NodeId) -> Result<()> {
        self.node(id).signal(Signal::STOP)?;
        let process = self.process_id(id)?;
        wait_for("the node is paused", async || {
            matches!(is_paused(process), Ok(true)).then_some(())
        })
        .await
    }

    /// Resumes a paused node.
    ///
    /// # Errors
    /// Returns an error if the node does not run.
    pub fn resume_node(&mut self, id: NodeId) -> Result<()> {
        Ok(self.node(id).signal(Signal::CONT)?)
    }

    /// Returns the exit status of a node that ended by itself, or `None` if it runs.
    ///
    /// # Errors
    /// Returns an error if the node was killed.
    pub fn ended(&mut self, id: NodeId) -> Result<Option<ExitStatus>> {
        Ok(self.node_mut(id).ended()?)
    }

    /// Sets the program for the next start of a node.
    pub fn set_binary(&mut self, id: NodeId, binary: &Path) {
        binary.clone_into(&mut self.node_mut(id).program);
    }

    /// Makes a node fail at a chosen point in its code after its next start, as in [`Settings::failpoint`].
    pub fn set_failpoint(&mut self, id: NodeId, failpoint: Option<&str>) {
        let variables = &mut self.node_mut(id).variables;
        match failpoint {
            Some(failpoint) => variables.insert(FAILPOINT.to_owned(), failpoint.to_owned()),
            None => variables.remove(FAILPOINT),
        };
    }

    /// Returns the data directory of a node. Ignores [`Settings::data`].
    #[must_use]
    pub fn data_dir(&self, id: NodeId) -> PathBuf {
        self.folder().join(format!("node-{id}"))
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

    /// Sends a GET request to the admin API of a node. Returns the status code and the body.
    ///
    /// # Errors
    /// Returns an error if the node does not answer.
    pub async fn get(&self, id: NodeId, path: &str) -> Result<(u16, String)> {
        Ok(self.send(id, Request::get(path)).await?)
    }

    /// Sends JSON to the admin API of a node. Returns the status code and the body.
    ///
    /// # Errors
    /// Returns an error if the node does not answer.
    pub async fn post_admin(&self, id: NodeId, path: &str, json: &str) -> Result<(u16, String)> {
        Ok(self.send(id, Request::post(path, json)).await?)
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
        let request = Request { headers, ..Request::post(path, body) };
        Ok(HttpClient::default().send(self.node(id).http, request).await?)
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

    /// Returns the number of sessions, according to the leader.
    ///
    /// # Errors
    /// Returns an error if there is no leader before the deadline.
    pub async fn sessions(&mut self) -> Result<u64> {
        let leader = self.wait_for_leader().await?;
        Ok(self.status(leader).await?.sessions)
    }

    /// Returns the memory and CPU time of a node.
    ///
    /// # Errors
    /// Returns an error if the node does not run, or `/proc` cannot be read.
    pub fn usage(&self, id: NodeId) -> Result<Usage> {
        Usage::of(self.process_id(id)?)
    }

    fn process_id(&self, id: NodeId) -> Result<u32> {
        Ok(self.node(id).pid()?.as_raw_nonzero().get().unsigned_abs())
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
        self.scope.directory()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}--- data was kept in {}", self.logs(), self.folder().display());
            self.scope.keep_directory();
        }
    }
}
