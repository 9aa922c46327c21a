//! Brings a node without data into a cluster, usually by forming a new one from the configured peers.
//!
//! The peers are the *founders*. Each one asks the others, until all have answered, all have the same configuration,
//! and none belongs to a cluster. Then the *first* founder, the one with the lowest id, initialises Raft with all of
//! them as members. The others join when the new leader calls them.
//!
//! A node without data may also be a member that has lost its disk, and that must not form a second cluster. So:
//!
//! - A node can be configured with a *seat*: a position in the cluster that stays the same if the node loses its data.
//!   Such a node first looks for an existing cluster, and asks it for a new id in that seat (`formation/seat.rs`).
//! - With `cluster.form = false`, a node forms a cluster only when an operator runs `quorate cluster form`.
//! - So does a node that a cluster has ever called as its member. It remembers the call in its data directory.
//! - A node that is alone in its configuration has nobody to ask, although its cluster may have grown. So it first
//!   listens for calls from such a cluster. If one arrives, even after it has formed its own, the node stops.

mod seat;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::state::Fault;
use quorate_gateway::genesis::Genesis;
use quorate_raft::membership::MembershipError;
use quorate_raft::network::PeerError;
use quorate_raft::network::other_cluster::Sighting;
use quorate_raft::network::peer_client::{ask_to_form, introduce, introduce_to_form};
use quorate_raft::rpc::Introduction;
use quorate_raft::types::{Member, NodeId};
use quorate_runtime::drive::Instant;
use quorate_storage::marker_file;
use tokio::sync::watch;

use self::seat::Search;
use crate::context::{NO_CLUSTER, NodeContext};
use crate::data_dir::{DATA_MISSING_FILE, SECOND_CLUSTER, SECOND_CLUSTER_FILE, findings};

/// Pause between two rounds of questions.
const ROUND_PAUSE: Duration = Duration::from_millis(200);
/// Interval at which `quorate cluster form` looks if this node has joined the new cluster.
const JOIN_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Time beyond the election timeout for which a single node listens before it forms a cluster.
const LISTENING_MARGIN: Duration = Duration::from_millis(500);
/// The reason why there is no cluster is logged at this interval, in rounds.
const ROUNDS_PER_LOG_LINE: u32 = 25;
/// Pause of a node that waits for its seat, or for an operator.
const WAITING_PAUSE: Duration = Duration::from_secs(1);

/// The reason that a node shows while it waits for `quorate cluster form`.
const AWAITS_COMMAND: &str = "it has no data, and cluster.form is false. `quorate cluster form` starts a new, \
    empty cluster. If there was a cluster, see \"Recovery\" in the manual";
/// The second reason of such a node, if it has no seat.
const NEEDS_SEAT: &str =
    "To join a running cluster, it needs node.seat; see \"Move to seats\" in the manual";

/// Brings a node without data into a cluster. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Formation {
    node: NodeContext,
    genesis: Arc<Genesis>,
    /// Hash of this node's table `[genesis]`. It must be the same on all nodes.
    pub(crate) genesis_hash: [u8; 32],
    /// The earliest time at which a node without peers, or `quorate cluster form`, may form a cluster. If an existing
    /// cluster has a member at this node's address, it has called by then.
    listens_until: Instant,
    /// Set when a leader has given this node a new id for its seat.
    is_admitted: Arc<watch::Sender<bool>>,
}

/// The reason why a node tries to form a cluster.
#[derive(Debug, Clone, Copy)]
enum Cause {
    /// `cluster.form` is true.
    Configuration,
    /// An operator runs `quorate cluster form`.
    Command,
}

/// The action of one round of [`Formation::form`].
enum Round {
    /// An existing cluster has given this node a new id for its seat.
    Admitted,
    /// The node waits for its seat or for an operator, and shows this reason.
    Wait(String),
    TryToForm,
}

/// The reason why the cluster is not formed yet.
#[derive(Debug, thiserror::Error)]
pub enum Obstacle {
    #[error("node {node}: {error}")]
    Unanswered { node: NodeId, error: PeerError },
    #[error("waiting for the node with the lowest id")]
    NotFirst,
    /// The id of the cluster could not be saved.
    #[error(transparent)]
    NotSaved(std::io::Error),
    #[error(transparent)]
    Raft(MembershipError),
    /// The configuration of a node must be corrected.
    #[error("{0}")]
    Configuration(String),
    /// A node belongs to a cluster.
    #[error("{0}")]
    Cluster(String),
    /// The first founder has refused `quorate cluster form`, or has not answered it.
    #[error("node {node}: {error}")]
    Unconfirmed { node: NodeId, error: PeerError },
}

/// Logs a new mistake in the configuration at once, and any other obstacle only now and then.
#[derive(Debug, Default)]
struct ObstacleLog {
    rounds: u32,
    last: Option<Obstacle>,
}

impl ObstacleLog {
    /// Takes the obstacle of one round.
    fn add(&mut self, obstacle: Obstacle) {
        self.rounds += 1;
        let is_new_mistake = match (&obstacle, &self.last) {
            (Obstacle::Configuration(new), Some(Obstacle::Configuration(last))) => new != last,
            _ => matches!(obstacle, Obstacle::Configuration(_)),
        };
        if is_new_mistake || self.rounds.is_multiple_of(ROUNDS_PER_LOG_LINE) {
            tracing::warn!("the cluster is not formed yet: {obstacle}");
        }
        self.last = Some(obstacle);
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
        if self.is_alone() && !self.node.has_cluster() {
            self.form_alone().await;
        } else {
            self.form().await;
        }
    }

    /// Forms a cluster of one node, and stops the node if another cluster turns out to have a member at its address.
    async fn form_alone(&self) {
        let NodeContext { settings, driver, other_cluster, .. } = &self.node;
        if !settings.may_form {
            self.show_obstacle(Some(self.reason_to_await_command()));
        }
        // The loop goes on after the cluster is formed, because the other cluster may call late. It ends once other
        // nodes have joined, which shows that the operator wants this cluster.
        while self.node.consensus.members().len() <= 1 {
            if other_cluster.ever().is_some() {
                return self.stop_for_other_cluster().await;
            }
            let may_form_now = settings.may_form && driver.now() >= self.listens_until;
            // Also finish a formation that is half done, even with `cluster.form = false`: the cluster id is saved, so
            // `has_cluster` is true, but Raft is not initialised yet. For a complete cluster, `form` returns at once.
            if may_form_now || self.node.has_cluster() {
                self.form().await;
            }
            driver.sleep(ROUND_PAUSE).await;
        }
    }

    /// Stops this node. If it has formed a second cluster already, keeps it from starting again, and otherwise from forming
    /// one after a restart.
    async fn stop_for_other_cluster(&self) {
        if self.node.has_cluster() {
            let disk = Arc::clone(&self.node.disk);
            let mark = move || marker_file::write(&*disk, SECOND_CLUSTER_FILE, "");
            if let Err(error) = self.node.driver.blocking(mark).await {
                tracing::error!(%error, "cannot mark the data directory");
            }
        } else {
            self.remember_call().await;
        }
        self.node.failure.set(Fault::for_operator(SECOND_CLUSTER));
    }

    /// Marks the data directory if a cluster has called this node as a member. Returns false if none has.
    async fn remember_call(&self) -> bool {
        let NodeContext { driver, disk, log, other_cluster, .. } = &self.node;
        let Some(Sighting::CalledWithoutData { node }) = other_cluster.ever() else { return false };
        findings::save(driver, disk, log, DATA_MISSING_FILE, node).await;
        true
    }

    /// Returns when this node belongs to a cluster, or has got a new id for its seat.
    async fn form(&self) {
        let mut obstacle_log = ObstacleLog::default();
        // With `cluster.form = false`, the node waits for an operator in any case.
        let mut needs_marker = self.node.settings.may_form;
        while !self.is_formed().await {
            if needs_marker && self.remember_call().await {
                needs_marker = false;
            }
            match self.plan_round().await {
                Round::Admitted => {
                    // This wakes `admitted`. The node then restarts under its new id, so nothing is left to do here.
                    self.is_admitted.send_replace(true);
                    return;
                }
                Round::Wait(reason) => self.show_and_pause(reason).await,
                Round::TryToForm => {
                    let Err(obstacle) = self.try_to_form(Cause::Configuration).await else {
                        break;
                    };
                    obstacle_log.add(obstacle);
                    // The node no longer waits for a seat or an operator, so clear the reason of an earlier round.
                    self.show_obstacle(None);
                    self.node.driver.sleep(ROUND_PAUSE).await;
                }
            }
        }
        self.show_obstacle(None);
    }

    /// A node in a seat first looks for an existing cluster. If there is none, the node tries to form one, unless it
    /// must wait for an operator.
    async fn plan_round(&self) -> Round {
        let settings = &self.node.settings;
        if self.node.has_cluster() {
            // The formation is half done; see `is_formed`.
            return Round::TryToForm;
        }
        // Says why there is no cluster. It begins with the errors of the peers that have not answered.
        let mut reasons = Vec::new();
        if let Some(seat) = settings.seat {
            match seat::search(&self.node, seat).await {
                Search::Admitted => return Round::Admitted,
                Search::Waiting(reason) => {
                    return Round::Wait(format!("it waits for seat {seat}: {reason}"));
                }
                Search::NoCluster { errors } => {
                    reasons.extend(errors.iter().map(ToString::to_string))
                }
            }
        }
        if settings.may_form {
            return Round::TryToForm;
        }
        reasons.push(self.reason_to_await_command());
        Round::Wait(reasons.join("; "))
    }

    fn reason_to_await_command(&self) -> String {
        match self.node.settings.seat {
            Some(_) => AWAITS_COMMAND.to_owned(),
            None => format!("{AWAITS_COMMAND}. {NEEDS_SEAT}"),
        }
    }

    /// Shows the reason why there is no cluster in the health of this node, and so in its log and status.
    fn show_obstacle(&self, reason: Option<String>) {
        *self.node.health_signs.obstacle.lock() = reason;
    }

    async fn show_and_pause(&self, reason: String) {
        self.show_obstacle(Some(reason));
        self.node.driver.sleep(WAITING_PAUSE).await;
    }

    /// Waits until the leader has given this node another id. The node must then stop and start again.
    /// Cancel-safe.
    pub async fn admitted(&self) {
        // The sender cannot be gone: `self` owns it.
        let _ = self.is_admitted.subscribe().wait_for(|is_admitted| *is_admitted).await;
    }

    /// Makes one attempt to form the cluster, for `quorate cluster form`. If it fails, no node tries again by itself.
    /// Returns false if this node belongs to a cluster already.
    ///
    /// # Errors
    /// The reason why there is no cluster.
    pub async fn command(&self) -> Result<bool, Obstacle> {
        let NodeContext { settings, local_node, transport, driver, .. } = &self.node;
        if self.node.has_cluster() {
            return Ok(false);
        }
        let Some((first, address)) = self.remote_first_founder() else {
            self.form_on_command().await?;
            return Ok(true);
        };
        // Only the first founder can form the cluster. This node checks the founders too, to report a precise obstacle.
        self.ask_founders(Cause::Command).await?;
        let formed = ask_to_form(local_node, &**transport, *first, address).await;
        formed.map_err(|error| Obstacle::Unconfirmed { node: *first, error })?;
        // Wait until the new leader has called, so that a repeated command finds this node in the cluster.
        let deadline = driver.now() + settings.timing.election_max;
        while !self.node.has_cluster() && driver.now() < deadline {
            driver.sleep(JOIN_POLL_INTERVAL).await;
        }
        Ok(true)
    }

    /// Returns the nodes that [`Formation::command`] would make members, and none if this node belongs to a cluster.
    ///
    /// # Errors
    /// The reason why the command would fail.
    pub async fn founders(&self) -> Result<BTreeMap<NodeId, Member>, Obstacle> {
        if self.node.has_cluster() {
            return Ok(BTreeMap::new());
        }
        self.ask_founders(Cause::Command).await
    }

    /// The part of [`Formation::command`] that runs on the first founder.
    pub(crate) async fn form_on_command(&self) -> Result<(), Obstacle> {
        let driver = &self.node.driver;
        driver.sleep(self.listens_until.saturating_duration_since(driver.now())).await;
        if self.is_formed().await { Ok(()) } else { self.try_to_form(Cause::Command).await }
    }

    /// Returns true if this node has no other node to ask.
    fn is_alone(&self) -> bool {
        let settings = &self.node.settings;
        // A node with a seat need not be listed in `peers`, so the only peer may be another node, which it can ask.
        // With one peer, `is_first` is true only if that peer is this node.
        settings.peers.len() <= 1 && (settings.seat.is_none() || self.is_first())
    }

    /// Returns true if this node belongs to a cluster, and has nothing left to do for it.
    ///
    /// The first founder saves the cluster id, and then initialises Raft. If it has stopped in between, this is false.
    async fn is_formed(&self) -> bool {
        self.node.has_cluster() && (!self.is_first() || self.node.consensus.is_initialized().await)
    }

    /// Returns true if this node is the first founder: the one with the lowest id in `cluster.peers`.
    fn is_first(&self) -> bool {
        let lowest = self.node.settings.peers.keys().next();
        lowest.is_some_and(|lowest| *lowest == self.node.id())
    }

    /// Returns the id and address of the first founder. `None` if that is this node, or if there are no peers.
    fn remote_first_founder(&self) -> Option<(&NodeId, &String)> {
        if self.is_first() { None } else { self.node.settings.peers.first_key_value() }
    }

    /// Returns true if `cluster` is the id of a cluster that another node has formed. A cluster's id is the
    /// *incarnation* of its first founder: the random id of that node's data directory.
    fn is_other_cluster(&self, cluster: [u8; 16]) -> bool {
        cluster != NO_CLUSTER && cluster != self.node.local_node.name().incarnation
    }

    /// Asks all founders once. Returns them if their configurations agree, and none belongs to a cluster.
    async fn ask_founders(&self, cause: Cause) -> Result<BTreeMap<NodeId, Member>, Obstacle> {
        let NodeContext { settings, local_node, other_cluster, driver, .. } = &self.node;
        let incarnation = local_node.name().incarnation;
        if self.is_other_cluster(local_node.cluster()) {
            let reason = "this node has joined another cluster, and waits for its leader";
            return Err(Obstacle::Cluster(reason.to_owned()));
        }
        let mut members = BTreeMap::new();
        members.insert(self.node.id(), Member { incarnation, ..settings.member.clone() });
        for (peer, address) in settings.peers.iter().filter(|(peer, _)| **peer != self.node.id()) {
            let member = self.ask_founder(*peer, address, cause).await?;
            members.insert(*peer, member);
        }
        // If another cluster has ever called this node, the node never forms one by itself. An operator's command is
        // refused only if that call was recent.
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

    /// Asks one other founder. Returns it as a member if it has the same configuration, and belongs to no cluster.
    async fn ask_founder(
        &self,
        peer: NodeId,
        address: &str,
        cause: Cause,
    ) -> Result<Member, Obstacle> {
        let NodeContext { settings, local_node, transport, .. } = &self.node;
        // A peer that waits for `quorate cluster form` answers only `introduce_to_form`.
        let answer = match cause {
            Cause::Configuration => introduce(local_node, &**transport, peer, address).await,
            Cause::Command => introduce_to_form(local_node, &**transport, peer, address).await,
        };
        let answer = answer.map_err(|error| Obstacle::Unanswered { node: peer, error })?;
        if self.is_other_cluster(answer.cluster) {
            // This need not be a mistake: the first founder may just have formed that cluster with this node as a
            // member, and then its call arrives in a moment.
            let advice = match settings.seat {
                Some(_) => "This node asks it for its seat",
                None => {
                    "If this node was a member, its data is missing: put the data directory back, or \
                     replace the node. A new node joins only with node.seat; see \"Move to seats\" in the manual"
                }
            };
            let reason = format!("node {} belongs to a cluster. {advice}", answer.name.node);
            return Err(Obstacle::Cluster(reason));
        }
        self.check_founder(peer, address, answer)
    }

    /// Forms the cluster if all nodes agree, and this node is the first one.
    async fn try_to_form(&self, cause: Cause) -> Result<(), Obstacle> {
        let members = self.ask_founders(cause).await?;
        let local_node = &self.node.local_node;
        let incarnation = local_node.name().incarnation;
        if !self.is_first() {
            return Err(Obstacle::NotFirst);
        }
        // The random id of this data directory becomes the id of the cluster.
        let joined = local_node.join(incarnation, &self.node.log, &self.node.state).await;
        joined.map_err(Obstacle::NotSaved)?;
        match self.node.consensus.initialize(members).await {
            Ok(()) => {
                tracing::info!("formed the cluster");
                Ok(())
            }
            // Raft refuses to be initialised twice, so an earlier or concurrent attempt has succeeded.
            Err(_) if self.node.consensus.is_initialized().await => Ok(()),
            Err(error) => Err(Obstacle::Raft(error)),
        }
    }

    /// Checks that a peer would form the same cluster, and returns it as a member.
    fn check_founder(
        &self,
        peer: u64,
        address: &str,
        answer: Introduction,
    ) -> Result<Member, Obstacle> {
        let mistake = |text| Err(Obstacle::Configuration(text));
        if answer.name.node != peer {
            return mistake(format!("{address} is node {}, not node {peer}", answer.name.node));
        }
        if answer.cluster_name != self.node.settings.cluster_name {
            return mistake(format!("cluster.name is {:?} on node {peer}", answer.cluster_name));
        }
        if answer.genesis != self.genesis_hash {
            return mistake(format!("the table [genesis] is different on node {peer}"));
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
) -> Result<(), Obstacle> {
    let mistake = |text| Err(Obstacle::Configuration(text));
    let ids = |peers: &BTreeMap<NodeId, String>| {
        let ids: Vec<String> = peers.keys().map(NodeId::to_string).collect();
        ids.join(", ")
    };
    if !own.keys().eq(other.keys()) {
        return mistake(format!(
            "cluster.peers lists different nodes on node {peer} ({}) and here ({})",
            ids(other),
            ids(own)
        ));
    }
    // With port 0, the operating system chooses the port, so such an address cannot be compared.
    let numeric =
        |address: &String| address.parse::<SocketAddr>().ok().filter(|address| address.port() != 0);
    for ((node, here), there) in own.iter().zip(other.values()) {
        if let Some(numeric_here) = numeric(here)
            && let Some(numeric_there) = numeric(there)
            && numeric_here != numeric_there
        {
            return mistake(format!(
                "cluster.peers.{node} is {there} on node {peer} and {here} here"
            ));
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
        check_peers(&own, 2, &own.clone()).unwrap();
        let fewer = peers([(1, "a:1"), (2, "b:1")]);
        assert_eq!(
            check_peers(&own, 2, &fewer).unwrap_err().to_string(),
            "cluster.peers lists different nodes on node 2 (1, 2) and here (1, 2, 3)"
        );
        let others = peers([(1, "a:1"), (2, "b:1"), (4, "c:1")]);
        assert!(check_peers(&own, 2, &others).is_err());
    }

    #[test]
    fn numeric_addresses_must_be_equal_but_names_may_differ() {
        let own = peers([(1, "10.0.0.1:7401"), (2, "10.0.0.2:7401")]);
        let typo = peers([(1, "10.0.0.1:7401"), (2, "10.0.0.22:7401")]);
        assert_eq!(
            check_peers(&own, 2, &typo).unwrap_err().to_string(),
            "cluster.peers.2 is 10.0.0.22:7401 on node 2 and 10.0.0.2:7401 here"
        );
        let named = peers([(1, "one.example:7401"), (2, "two:7401")]);
        check_peers(&own, 2, &named).unwrap();
        let elsewhere = peers([(1, "uno.example:7401"), (2, "two:7401")]);
        check_peers(&named, 2, &elsewhere).unwrap();
    }
}
