//! The nodes of `quorate dev`, and the orders that stop and start them.

use std::future::pending;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use futures::future::{join_all, select_all};
use quorate_core::state::Fault;
use quorate_engine::CompilerProcess;
use quorate_node::Node;
use quorate_storage::file_disk::FileDisk;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::input::Input;
use super::layout::ClusterPlan;
use super::{config, history, node_directory};
use crate::error::{CliError, Result};
use crate::local_node::errors::{node_error, start_error};
use crate::local_node::runtime::driver;
use crate::options::GlobalArgs;
use crate::terminal::escape::one_line;
use crate::terminal::output::print;
use crate::terminal::signals::Signals;

/// Time for an election, and for the last tasks of a stopped node to release its data directory.
const WAIT_MAX: Duration = Duration::from_secs(20);
const POLL_PAUSE: Duration = Duration::from_millis(20);

#[derive(Clone, Copy)]
pub(super) struct Addresses {
    pub(super) id: u16,
    pub(super) http: SocketAddr,
    pub(super) admin: SocketAddr,
}

/// The running nodes, in the order of their starts. Empty until the cluster is ready for the first time.
#[derive(Clone)]
pub(super) struct Running(watch::Receiver<Vec<Addresses>>);

impl Running {
    /// Waits until `find` returns something.
    pub(super) async fn wait_for<T>(&self, find: impl Fn(&[Addresses]) -> Option<T>) -> T {
        let (mut nodes, mut found) = (self.0.clone(), None);
        let is_found = |nodes: &Vec<Addresses>| {
            found = find(nodes);
            found.is_some()
        };
        // Fails only if the command is ending.
        drop(nodes.wait_for(is_found).await);
        match found {
            Some(found) => found,
            None => pending().await,
        }
    }

    /// Waits for the node that has run the longest.
    pub(super) async fn first(&self) -> Addresses {
        self.wait_for(|nodes| nodes.first().copied()).await
    }
}

pub(super) struct Cluster<'a> {
    pub(super) plan: &'a ClusterPlan,
    compiler: CompilerProcess,
    /// In the order of their starts.
    nodes: Vec<(u16, Node)>,
    running: watch::Sender<Vec<Addresses>>,
}

impl<'a> Cluster<'a> {
    /// Returns a cluster in which no node runs.
    pub(super) fn new(plan: &'a ClusterPlan, compiler: CompilerProcess) -> Self {
        Self { plan, compiler, nodes: Vec::new(), running: watch::Sender::default() }
    }

    pub(super) fn running(&self) -> Running {
        Running(self.running.subscribe())
    }

    pub(super) fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().map(|(_, node)| node)
    }

    pub(super) async fn start(&mut self, id: u16) -> Result<()> {
        let archive = history::directory(&self.plan.data)?;
        let config = config(&self.plan.args, id, &self.plan.data);
        let node = Node::start(config, driver()?, Some(self.compiler.clone())).await;
        let node = node.map_err(|error| start_error(&error, self.kept_data(id).as_deref()))?;
        node.announce_archive(archive.display().to_string());
        self.nodes.push((id, node));
        Ok(())
    }

    /// Stops all nodes. Returns the error of the first one that has failed.
    pub(super) async fn shut_down(mut self) -> Result<()> {
        let nodes = std::mem::take(&mut self.nodes);
        let stopped = join_all(nodes.into_iter().map(|(id, node)| self.stop(id, node))).await;
        stopped.into_iter().collect()
    }

    async fn stop(&self, id: u16, node: Node) -> Result<()> {
        node.shutdown().await.map_err(|fault| {
            let fault =
                Fault { message: format!("{}node {id}: {fault}", self.plan.prefix), ..fault };
            node_error(&fault, self.kept_data(id).as_deref())
        })
    }

    fn kept_data(&self, id: u16) -> Option<PathBuf> {
        self.plan.args.data_dir.as_ref().map(|data| node_directory(data, id))
    }

    /// Returns what has happened.
    async fn execute(&mut self, verb: &str, node: &str) -> Result<String> {
        let id = match (verb, node) {
            ("stop", "leader") => self.leader().await.map_err(CliError::input)?,
            _ => self.parse_id(node)?,
        };
        match (verb, self.nodes.iter().position(|(running, _)| *running == id)) {
            ("stop", Some(at)) => {
                let (_, node) = self.nodes.remove(at);
                self.publish();
                self.stop(id, node).await?;
                if let (1, Some(other)) = (id, self.nodes().next())
                    && self.plan.prefix.is_empty()
                {
                    let other = other.client_address();
                    eprintln!("without node 1, other commands need --endpoints tcp://{other}");
                }
                Ok(format!("stopped node {id}"))
            }
            ("stop", None) => Err(CliError::input(format!("node {id} is stopped already"))),
            (_, Some(_)) => Err(CliError::input(format!("node {id} runs already"))),
            (_, None) => {
                let opened = || FileDisk::open(node_directory(&self.plan.data, id));
                let is_locked = || opened().is_err_and(|it| it.kind() == ErrorKind::WouldBlock);
                poll(|| (!is_locked()).then_some(())).await;
                self.start(id).await?;
                self.publish();
                Ok(format!("started node {id}"))
            }
        }
    }

    fn parse_id(&self, text: &str) -> Result<u16> {
        let last = self.plan.args.nodes;
        text.parse().ok().filter(|id| (1..=last).contains(id)).ok_or_else(|| {
            let text = one_line(text);
            CliError::input(format!("there is no node `{text}`: the ids are 1 to {last}"))
        })
    }

    async fn describe(&self) -> String {
        self.leader().await.map_or_else(|why| why, |id| format!("node {id} leads"))
    }

    /// Waits for a leader. The error says why there is none.
    async fn leader(&self) -> Result<u16, String> {
        let (running, all) = (self.nodes.len(), usize::from(self.plan.args.nodes));
        if running <= all / 2 {
            return Err(format!("no node leads, because {running} of {all} nodes are no majority"));
        }
        // Until a node has noticed the majority, it refuses requests.
        let _ = timeout(WAIT_MAX, join_all(self.nodes().map(Node::ready))).await;
        let leader = poll(|| self.nodes.iter().find(|(_, node)| node.is_serving())).await;
        leader.map(|(id, _)| *id).ok_or_else(|| "no node leads yet".to_owned())
    }

    fn publish(&self) {
        let addresses = self.nodes.iter().filter_map(|(id, node)| {
            Some(Addresses { id: *id, http: node.http_address()?, admin: node.admin_address() })
        });
        self.running.send_replace(addresses.collect());
    }
}

/// Follows the orders of the user, until a signal arrives or a node fails. Both wait until a node has
/// stopped or started.
pub(super) async fn obey(
    clusters: &mut [Cluster<'_>],
    input: &Input,
    signals: &mut Signals,
    options: &GlobalArgs,
) -> Result<()> {
    let ready = async {
        join_all(clusters.iter().flat_map(Cluster::nodes).map(Node::ready)).await;
        clusters.iter().for_each(Cluster::publish);
        input.ready().await;
    };
    if unless_ended(clusters, signals, ready).await.is_none() {
        return Ok(());
    }
    while let Some(order) = unless_ended(clusters, signals, input.next_order()).await {
        let executed = async {
            let (verb, at, node) = parse_order(order.trim(), clusters).ok_or_else(|| {
                let text = format!("`{}` is not an order", one_line(order.trim()));
                CliError::input(text).hint(format!("type {}", input.examples()))
            })?;
            Ok::<_, CliError>((at, clusters[at].execute(verb, node).await?))
        };
        let executed = Box::pin(executed).await;
        match executed {
            Ok((at, done)) => {
                match unless_ended(clusters, signals, clusters[at].describe()).await {
                    Some(state) => print(&format!("{}{done}; {state}", clusters[at].plan.prefix))?,
                    None => break,
                }
            }
            Err(error) => error.report(options.output, options.is_colored()),
        }
    }
    Ok(())
}

/// Returns the verb, the index of the cluster, and the node. A cluster of a service is `billing` or `bank/2`.
fn parse_order<'a>(order: &'a str, clusters: &[Cluster<'_>]) -> Option<(&'a str, usize, &'a str)> {
    let (verb, name, node) = match order.split_whitespace().collect::<Vec<_>>()[..] {
        [verb @ ("stop" | "start"), node] if !clusters[0].plan.args.runs_services() => {
            return Some((verb, 0, node));
        }
        [verb @ ("stop" | "start"), name] => (verb, name, "1"),
        [verb @ ("stop" | "start"), name, node] => (verb, name, node),
        _ => return None,
    };
    let at = clusters.iter().map(|cluster| &cluster.plan.place).position(|place| {
        name == format!("{}/{}", place.service, place.partition)
            || (place.count == 1 && name == place.service)
    });
    Some((verb, at?, node))
}

async fn unless_ended<T>(
    clusters: &[Cluster<'_>],
    signals: &mut Signals,
    work: impl Future<Output = T>,
) -> Option<T> {
    let nodes: Vec<&Node> = clusters.iter().flat_map(Cluster::nodes).collect();
    let failed = async { select_all(nodes.iter().map(|node| node.failed())).await };
    tokio::select! {
        biased;
        _ = signals.next() => None,
        _ = failed, if !nodes.is_empty() => None,
        result = work => Some(result),
    }
}

/// Calls `find` until it returns something, for at most [`WAIT_MAX`].
async fn poll<T>(find: impl Fn() -> Option<T>) -> Option<T> {
    let deadline = Instant::now() + WAIT_MAX;
    loop {
        match find() {
            None if Instant::now() < deadline => sleep(POLL_PAUSE).await,
            found => return found,
        }
    }
}
