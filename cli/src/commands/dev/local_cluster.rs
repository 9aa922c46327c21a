//! The nodes of one cluster, which run as tasks of this process.
//!
//! The user can stop and start single nodes (`orders.rs`). Other tasks follow these changes through [`RunningNodes`].

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use futures::future::join_all;
use quorate_core::state::Fault;
use quorate_engine::CompilerProcess;
use quorate_node::Node;
use quorate_storage::file_disk::FileDisk;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::history;
use super::node_config::node_config;
use super::plan::{ClusterPlan, node_directory};
use super::running::{NodeAddresses, RunningNodes};
use super::shared_ports::SharedPort;
use crate::error::{CliError, Result};
use crate::local_node::errors::{node_error, start_error};
use crate::local_node::runtime::driver;

/// Time for an election, and for the last tasks of a stopped node to release its data directory.
const WAIT_MAX: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(super) struct LocalCluster {
    /// A split changes `plan.place`, the position of the cluster in its service, for example from 1 of 1 to 1 of 2.
    pub(super) plan: ClusterPlan,
    compiler: CompilerProcess,
    /// The running nodes, in the order in which they were started.
    nodes: Vec<StartedNode>,
    /// The list that other tasks see. [`Self::publish_nodes`] updates it.
    published: watch::Sender<Vec<NodeAddresses>>,
    /// The address to which the shared client port leads.
    shared_client: watch::Sender<Option<SocketAddr>>,
}

struct StartedNode {
    id: u16,
    node: Node,
}

impl LocalCluster {
    /// Returns a cluster in which no node runs yet.
    pub(super) fn new(plan: ClusterPlan, compiler: CompilerProcess) -> Self {
        Self {
            plan,
            compiler,
            nodes: Vec::new(),
            published: watch::Sender::default(),
            shared_client: watch::Sender::default(),
        }
    }

    /// Returns true if `plan` is for this cluster, before or after a split. A cluster is recognised by its data
    /// directory.
    pub(super) fn runs(&self, plan: &ClusterPlan) -> bool {
        self.plan.data == plan.data
    }

    pub(super) fn has_stopped_nodes(&self) -> bool {
        self.nodes.len() < usize::from(self.plan.args.nodes)
    }

    pub(super) fn running(&self) -> RunningNodes {
        RunningNodes::new(self.published.subscribe())
    }

    pub(super) fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().map(|started| &started.node)
    }

    /// Starts all nodes, and opens the shared ports. Call [`Self::publish_nodes`] once they are ready.
    pub(super) async fn start_all(&mut self) -> Result<()> {
        for id in 1..=self.plan.args.nodes {
            self.start(id).await?;
        }
        let ports = self.plan.ports;
        SharedPort::Http(self.running()).listen(ports.shared_http()).await?;
        if let Some(address) = ports.shared_client() {
            SharedPort::Client(self.shared_client.subscribe()).listen(address).await?;
        }
        Ok(())
    }

    /// Nodes name the shared client port when node 1 leads, so it must lead to that node whenever it runs. The node need
    /// not be ready, because an operator may want to ask why it is not.
    fn redirect_shared_client(&self) {
        let first = self.nodes.iter().min_by_key(|started| started.id);
        self.shared_client.send_replace(first.map(|started| started.node.client_address()));
    }

    /// Tells the other tasks which nodes are running.
    pub(super) fn publish_nodes(&self) {
        let mut addresses = Vec::new();
        for StartedNode { id, node } in &self.nodes {
            if let Some(http) = node.http_inbox() {
                addresses.push(NodeAddresses { id: *id, http, admin: node.admin_address() });
            }
        }
        self.published.send_replace(addresses);
    }

    pub(super) async fn stop_node(&mut self, id: u16) -> Result<()> {
        let Some(position) = self.nodes.iter().position(|started| started.id == id) else {
            return Err(CliError::input(format!("node {id} is already stopped")));
        };
        let started = self.nodes.remove(position);
        self.redirect_shared_client();
        self.publish_nodes();
        self.stop(started).await
    }

    /// Starts a node that was stopped.
    pub(super) async fn restart_node(&mut self, id: u16) -> Result<()> {
        if self.nodes.iter().any(|started| started.id == id) {
            return Err(CliError::input(format!("node {id} is already running")));
        }
        // If the directory is still locked after the wait, the start fails with that reason.
        let deadline = Instant::now() + WAIT_MAX;
        while self.is_directory_locked(id) && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }
        self.start(id).await?;
        self.publish_nodes();
        Ok(())
    }

    /// Waits for a leader, and returns its id. The error says why there is none.
    pub(super) async fn wait_for_leader(&self) -> Result<u16, String> {
        let running = self.nodes.len();
        let all = usize::from(self.plan.args.nodes);
        if running <= all / 2 {
            return Err(format!(
                "no node leads, because there is no majority: {running} of {all} nodes are running"
            ));
        }
        // Until a node has noticed the majority, it refuses requests. So wait for all nodes first. After a timeout, the
        // loop below may still find a leader.
        let _ = timeout(WAIT_MAX, join_all(self.nodes().map(Node::ready))).await;
        let deadline = Instant::now() + WAIT_MAX;
        loop {
            if let Some(leader) = self.nodes.iter().find(|started| started.node.is_serving()) {
                return Ok(leader.id);
            }
            if Instant::now() >= deadline {
                return Err("no node leads yet".to_owned());
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Stops all nodes. Returns the error of the first one that has failed.
    pub(super) async fn shut_down(mut self) -> Result<()> {
        let nodes = std::mem::take(&mut self.nodes);
        let results = join_all(nodes.into_iter().map(|started| self.stop(started))).await;
        results.into_iter().collect()
    }

    async fn start(&mut self, id: u16) -> Result<()> {
        let archive = history::directory(&self.plan.data)?;
        let config = node_config(&self.plan, id);
        let started = Node::start(config, driver()?, Some(self.compiler.clone())).await;
        let node = started.map_err(|error| start_error(&error, self.kept_data(id).as_deref()))?;
        // Commands such as `quorate backup history` ask the node where the backup archive is.
        node.announce_archive(archive.display().to_string());
        self.nodes.push(StartedNode { id, node });
        self.redirect_shared_client();
        Ok(())
    }

    /// Fails with the fault of the node, if it has had one.
    async fn stop(&self, StartedNode { id, node }: StartedNode) -> Result<()> {
        node.shutdown().await.map_err(|fault| {
            let message = format!("{}node {id}: {fault}", self.plan.prefix);
            node_error(&Fault { message, ..fault }, self.kept_data(id).as_deref())
        })
    }

    /// Returns the data directory of a node for the hints of errors, or `None` if it is temporary.
    fn kept_data(&self, id: u16) -> Option<PathBuf> {
        let is_kept = self.plan.args.data_dir.is_some();
        if is_kept { Some(node_directory(&self.plan.data, id)) } else { None }
    }

    /// Returns true while a stopped node has not yet released its data directory.
    fn is_directory_locked(&self, id: u16) -> bool {
        let opened = FileDisk::open(node_directory(&self.plan.data, id));
        opened.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    }
}
