//! Forms a new cluster from the configured nodes.
//!
//! Each node asks the others, until all of them have answered and none belongs to a cluster. Then
//! the node with the lowest id initialises Raft with all of them as members.
//!
//! A node that is alone in its configuration has nobody to ask. Its cluster may have grown since, and the
//! node may have lost its data. So it first listens for calls of such a cluster, and stops at any later one.
//!
//! With `cluster.form = false`, the nodes ask only for `quorate cluster form`. A node in a seat first looks for a
//! cluster that exists.

mod seat;

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::state::Fault;
use quorate_gateway::genesis::Genesis;
use quorate_raft::network::peer_client::{ask_to_form, introduce, introduce_to_form};
use quorate_raft::rpc::Introduction;
use quorate_raft::types::{Member, NodeId};
use quorate_runtime::drive::Instant;
use quorate_storage::marker_file;
use tokio::sync::watch;

use self::seat::Search;
use crate::context::NodeContext;
use crate::data_dir::{SECOND_CLUSTER, SECOND_CLUSTER_FILE};

/// Pause between two rounds of questions.
const ROUND_PAUSE: Duration = Duration::from_millis(200);
/// Time beyond the election timeout for which a single node listens before it forms a cluster.
const LISTENING_MARGIN: Duration = Duration::from_millis(500);
/// The log says once in so many rounds why there is no cluster.
const ROUNDS_PER_LOG_LINE: u32 = 25;
/// Pause of a node that waits for its seat, or for an operator.
const WAITING_PAUSE: Duration = Duration::from_secs(1);

const AWAITS_COMMAND: &str = "it has no data, and cluster.form is false. `quorate cluster form` starts a new, \
    empty cluster. If there was a cluster, see docs/recovery.md";

/// Brings a node without data into a cluster. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Formation {
    node: NodeContext,
    genesis: Arc<Genesis>,
    /// Hash of this node's table `[genesis]`. It must be the same on all nodes.
    pub(crate) genesis_hash: [u8; 32],
    /// Members that are not among the peers have called by this time. A command, or a node without peers, forms no
    /// cluster earlier.
    listens_until: Instant,
    is_admitted: Arc<watch::Sender<bool>>,
}

/// The reason why a node tries to form a cluster.
#[derive(Debug, Clone, Copy)]
enum Cause {
    Configuration,
    Command,
}

/// The reason why the cluster is not formed yet.
#[derive(Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// May disappear by itself.
    Waiting(String),
    /// The configuration of a node must be corrected.
    Configuration(String),
    /// A node belongs to a cluster.
    Cluster(String),
    /// The node with the lowest id has not confirmed the command.
    Unconfirmed(String),
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Waiting(reason)
            | Self::Configuration(reason)
            | Self::Cluster(reason)
            | Self::Unconfirmed(reason) => f.write_str(reason),
        }
    }
}

impl Formation {
    pub(crate) fn new(node: NodeContext, genesis: Arc<Genesis>) -> Self {
        // A cluster calls all its members within one election timeout, with or without a leader.
        let listens_until =
            node.driver.now() + node.settings.timing.election_max + LISTENING_MARGIN;
        let genesis_hash = genesis.hash();
        Self { node, genesis, genesis_hash, listens_until, is_admitted: Arc::default() }
    }

    pub(crate) async fn run(self) {
        let NodeContext { settings, driver, local_node, other_cluster, .. } = &self.node;
        if !self.is_alone() || local_node.cluster() != [0; 16] {
            return self.form().await;
        }
        self.explain((!settings.may_form).then(|| AWAITS_COMMAND.to_owned()));
        // Once others have joined, this cluster is no accident.
        while self.node.consensus.members().len() <= 1 {
            let has_formed = local_node.cluster() != [0; 16];
            if other_cluster.ever().is_some() {
                return self.give_up(has_formed).await;
            }
            // A command may have been interrupted after it saved the id of the cluster.
            if has_formed || settings.may_form && driver.now() >= self.listens_until {
                self.form().await;
            }
            driver.sleep(ROUND_PAUSE).await;
        }
    }

    /// Stops this node, because another cluster has a member at its address.
    async fn give_up(&self, has_formed: bool) {
        if has_formed {
            let disk = Arc::clone(&self.node.disk);
            let mark = move || marker_file::write(&*disk, SECOND_CLUSTER_FILE, "");
            if let Err(error) = self.node.driver.blocking(mark).await {
                tracing::error!(%error, "cannot mark the data directory");
            }
        }
        self.node.failure.set(Fault::for_operator(SECOND_CLUSTER));
    }

    /// Returns when this node belongs to a cluster, or has got another id.
    async fn form(&self) {
        let NodeContext { settings, local_node, driver, .. } = &self.node;
        let mut rounds = 0;
        let mut last = None;
        while !self.is_formed().await {
            let has_cluster = local_node.cluster() != [0; 16];
            let mut errors = Vec::new();
            if let Some(seat) = settings.seat.filter(|_| !has_cluster) {
                match seat::search(&self.node, seat).await {
                    Search::Admitted => {
                        self.is_admitted.send_replace(true);
                        return;
                    }
                    Search::Waiting(reason) => {
                        self.wait(format!("it waits for seat {seat}: {reason}")).await;
                        continue;
                    }
                    Search::NoCluster(found) => errors = found,
                }
            }
            if !settings.may_form && !has_cluster {
                errors.push(AWAITS_COMMAND.to_owned());
                self.wait(errors.join("; ")).await;
                continue;
            }
            let Err(obstacle) = self.round(Cause::Configuration).await else {
                break;
            };
            rounds += 1;
            let is_new =
                matches!(obstacle, Obstacle::Configuration(_)) && last.as_ref() != Some(&obstacle);
            if is_new || rounds % ROUNDS_PER_LOG_LINE == 0 {
                tracing::warn!("the cluster is not formed yet: {obstacle}");
            }
            last = Some(obstacle);
            self.explain(None);
            driver.sleep(ROUND_PAUSE).await;
        }
        self.explain(None);
    }

    /// Shows a reason in the health of this node, and so in its log and status.
    fn explain(&self, reason: Option<String>) {
        *self.node.health_signs.obstacle.lock() = reason;
    }

    async fn wait(&self, reason: String) {
        self.explain(Some(reason));
        self.node.driver.sleep(WAITING_PAUSE).await;
    }

    /// Waits until the leader has given this node another id. The node must then stop and start again.
    /// Cancel-safe.
    pub async fn admitted(&self) {
        // The sender cannot be gone: `self` owns it.
        let _ = self.is_admitted.subscribe().wait_for(|is_admitted| *is_admitted).await;
    }

    /// Makes one attempt to form the cluster, for `quorate cluster form`. No permission outlasts it. Returns
    /// false if this node belongs to a cluster already.
    ///
    /// # Errors
    /// The reason why there is no cluster.
    pub async fn command(&self) -> Result<bool, Obstacle> {
        let NodeContext { settings, local_node, transport, driver, .. } = &self.node;
        if local_node.cluster() != [0; 16] {
            return Ok(false);
        }
        let Some((first, address)) = settings.peers.first_key_value().filter(|_| !self.is_first())
        else {
            return self.obey().await.map(|()| true);
        };
        self.founders(Cause::Command).await?;
        let formed = ask_to_form(local_node, &**transport, *first, address).await;
        formed.map_err(|error| Obstacle::Unconfirmed(format!("node {first}: {error}")))?;
        // A repeated command must find this node in the cluster.
        let deadline = driver.now() + settings.timing.election_max;
        while local_node.cluster() == [0; 16] && driver.now() < deadline {
            driver.sleep(ROUND_PAUSE / 10).await;
        }
        Ok(true)
    }

    /// Does the part of the node with the lowest id in [`Formation::command`].
    pub(crate) async fn obey(&self) -> Result<(), Obstacle> {
        let driver = &self.node.driver;
        driver.sleep(self.listens_until.saturating_duration_since(driver.now())).await;
        if self.is_formed().await { Ok(()) } else { self.round(Cause::Command).await }
    }

    /// Returns true if this node has nobody to ask.
    fn is_alone(&self) -> bool {
        let settings = &self.node.settings;
        settings.peers.len() <= 1 && (settings.seat.is_none() || self.is_first())
    }

    /// Returns true if this node belongs to a cluster. The first node may have stopped after it had
    /// saved the id of the cluster, and before it initialised Raft. Then it must do that now.
    async fn is_formed(&self) -> bool {
        let has_joined = self.node.local_node.cluster() != [0; 16];
        has_joined && (!self.is_first() || self.node.consensus.is_initialized().await)
    }

    /// Returns true if this node has the lowest id.
    fn is_first(&self) -> bool {
        let lowest = self.node.settings.peers.keys().next();
        lowest.is_some_and(|lowest| *lowest == self.node.id())
    }

    /// Returns true if `cluster` is the id of a cluster that another node has formed.
    fn is_other_cluster(&self, cluster: [u8; 16]) -> bool {
        cluster != [0; 16] && cluster != self.node.local_node.name().incarnation
    }

    /// Asks all nodes once. Returns them if they agree, and none belongs to a cluster.
    async fn founders(&self, cause: Cause) -> Result<BTreeMap<NodeId, Member>, Obstacle> {
        let NodeContext { settings, local_node, transport, other_cluster, driver, .. } = &self.node;
        let incarnation = local_node.name().incarnation;
        if self.is_other_cluster(local_node.cluster()) {
            let reason = "this node has joined another cluster, and waits for its leader";
            return Err(Obstacle::Cluster(reason.to_owned()));
        }
        let mut members = BTreeMap::new();
        members.insert(self.node.id(), Member { incarnation, ..settings.member.clone() });
        for (peer, address) in settings.peers.iter().filter(|(peer, _)| **peer != self.node.id()) {
            let answer = match cause {
                Cause::Configuration => introduce(local_node, &**transport, *peer, address).await,
                Cause::Command => introduce_to_form(local_node, &**transport, *peer, address).await,
            };
            let answer =
                answer.map_err(|error| Obstacle::Waiting(format!("node {peer}: {error}")))?;
            if self.is_other_cluster(answer.cluster) {
                // This node may join that cluster in a moment.
                let advice = match settings.seat {
                    Some(_) => "This node asks it for its seat",
                    None => {
                        "If this node was a member, its data is missing: put the data directory back, or \
                         replace the node"
                    }
                };
                let reason = format!("node {} belongs to a cluster. {advice}", answer.name.node);
                return Err(Obstacle::Cluster(reason));
            }
            let member = self.check(*peer, address, answer);
            members.insert(*peer, member.map_err(Obstacle::Configuration)?);
        }
        let sighting = match cause {
            Cause::Configuration => other_cluster.ever(),
            Cause::Command => other_cluster.recent(driver.now()),
        };
        if let Some(sighting) = sighting {
            return Err(Obstacle::Configuration(sighting.to_string()));
        }
        self.genesis.check().map_err(|unusable| Obstacle::Configuration(unusable.to_string()))?;
        Ok(members)
    }

    /// Forms the cluster if all nodes agree, and this node is the first one.
    async fn round(&self, cause: Cause) -> Result<(), Obstacle> {
        let members = self.founders(cause).await?;
        let local_node = &self.node.local_node;
        let incarnation = local_node.name().incarnation;
        if !self.is_first() {
            let reason = "waiting for the node with the lowest id";
            return Err(Obstacle::Waiting(reason.to_owned()));
        }
        // The random id of this data directory becomes the id of the cluster.
        let joined = local_node.join(incarnation, &self.node.log, &self.node.state).await;
        joined.map_err(|error| Obstacle::Waiting(error.to_string()))?;
        match self.node.consensus.initialize(members).await {
            Ok(()) => {
                tracing::info!("formed the cluster");
                Ok(())
            }
            Err(_) if self.node.consensus.is_initialized().await => Ok(()),
            Err(reason) => Err(Obstacle::Waiting(reason)),
        }
    }

    /// Checks that a peer would form the same cluster, and returns it as a member.
    fn check(&self, peer: u64, address: &str, answer: Introduction) -> Result<Member, String> {
        if answer.name.node != peer {
            return Err(format!("{address} is node {}, not node {peer}", answer.name.node));
        }
        if answer.cluster_name != self.node.settings.cluster_name {
            return Err(format!("cluster.name is {:?} on node {peer}", answer.cluster_name));
        }
        if answer.genesis != self.genesis_hash {
            return Err(format!("the table [genesis] is different on node {peer}"));
        }
        check_peers(&self.node.settings.peers, peer, &answer.peers)?;
        Ok(Member {
            incarnation: answer.name.incarnation,
            raft: address.to_owned(),
            client: answer.client,
            admin: answer.admin,
            name: answer.node_name,
        })
    }
}

/// Checks that `peer` has the same list of peers as this node. Host names may differ, because they
/// can stand for the same address. Numeric addresses must be equal.
fn check_peers(
    own: &BTreeMap<NodeId, String>,
    peer: NodeId,
    other: &BTreeMap<NodeId, String>,
) -> Result<(), String> {
    let ids = |peers: &BTreeMap<NodeId, String>| {
        let ids: Vec<String> = peers.keys().map(NodeId::to_string).collect();
        ids.join(", ")
    };
    if !own.keys().eq(other.keys()) {
        return Err(format!(
            "cluster.peers has other nodes on node {peer} ({}) than here ({})",
            ids(other),
            ids(own)
        ));
    }
    let numeric = |address: &String| address.parse::<SocketAddr>().ok().filter(|a| a.port() != 0);
    for ((node, here), there) in own.iter().zip(other.values()) {
        if let (Some(a), Some(b)) = (numeric(here), numeric(there))
            && a != b
        {
            return Err(format!("cluster.peers.{node} is {there} on node {peer} and {here} here"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peers<const N: usize>(peers: [(NodeId, &str); N]) -> BTreeMap<NodeId, String> {
        let owned = |(node, address): (NodeId, &str)| (node, address.to_owned());
        peers.map(owned).into()
    }

    #[test]
    fn peers_must_be_the_same_nodes() {
        let own = peers([(1, "a:1"), (2, "b:1"), (3, "c:1")]);
        assert_eq!(check_peers(&own, 2, &own.clone()), Ok(()));
        let fewer = peers([(1, "a:1"), (2, "b:1")]);
        assert_eq!(
            check_peers(&own, 2, &fewer).unwrap_err(),
            "cluster.peers has other nodes on node 2 (1, 2) than here (1, 2, 3)"
        );
        let others = peers([(1, "a:1"), (2, "b:1"), (4, "c:1")]);
        assert!(check_peers(&own, 2, &others).is_err());
    }

    #[test]
    fn numeric_addresses_must_be_equal_but_names_may_differ() {
        let own = peers([(1, "10.0.0.1:7401"), (2, "10.0.0.2:7401")]);
        let typo = peers([(1, "10.0.0.1:7401"), (2, "10.0.0.22:7401")]);
        assert_eq!(
            check_peers(&own, 2, &typo).unwrap_err(),
            "cluster.peers.2 is 10.0.0.22:7401 on node 2 and 10.0.0.2:7401 here"
        );
        let named = peers([(1, "one.example:7401"), (2, "two:7401")]);
        assert_eq!(check_peers(&own, 2, &named), Ok(()));
        let elsewhere = peers([(1, "uno.example:7401"), (2, "two:7401")]);
        assert_eq!(check_peers(&named, 2, &elsewhere), Ok(()));
    }
}
