//! The parts of the node that the HTTP API uses, and the questions that it asks about the state of the cluster.
//!
//! The node may be a follower, and may lag behind. That matters for the active module, which converts between JSON and
//! payloads: after a deployment, a lagging node would still encode for the old module.

use std::fmt;
use std::sync::Arc;

use quorate_client::Transport;
use quorate_client::curve::SecretKey;
use quorate_core::records::ActivationKind;
use quorate_core::stored_modules;
use quorate_gateway::GatewayHandle;
use quorate_gateway::converter::Converter;
use quorate_gateway::live_queries::LiveQueries;
use quorate_gateway::local_connections::LocalConnections;
use quorate_gateway::module_queries::Queries;
use quorate_gateway::read_index::ReadIndex;
use quorate_raft::local_node::LocalNode;
use quorate_raft::machine::ApplyStatus;
use quorate_raft::types::NodeId;
use quorate_raft::{Consensus, NodeFailure};
use quorate_runtime::drive::Driver;
use quorate_storage::state::{AppliedView, StateStore};
use tokio::sync::watch;

use crate::problem::{NEW_REASON_US, Problem};
use crate::schema::SchemaCache;

pub(crate) const FAILED: &str = "this node has failed; use another node";

/// Returns the CURVE key that all nodes share, which changes when an operator replaces it.
pub type ClusterKey = Arc<dyn Fn() -> Option<SecretKey> + Send + Sync>;

/// The node that serves the API, and its means to reach the other nodes. Cheap to clone.
#[derive(Clone)]
pub struct Cluster {
    pub driver: Driver,
    pub local_node: LocalNode,
    pub consensus: Consensus,
    pub converter: Converter,
    /// Knows the functions of the module, and counts their calls.
    pub queries: Queries,
    /// Runs the queries.
    pub gateway: GatewayHandle,
    pub read_index: ReadIndex,
    pub live_queries: LiveQueries,
    pub schemas: SchemaCache,
    pub state: StateStore,
    pub apply_status: Arc<ApplyStatus>,
    pub failure: Arc<NodeFailure>,
    /// Has an explanation while this node has been without a majority for longer than an election takes.
    pub lost_majority: watch::Receiver<Option<String>>,
    /// Has an explanation while this node does not serve, because other members are too old.
    pub old_members: watch::Receiver<Option<String>>,
    /// `None` if connections are not encrypted.
    pub key: Option<ClusterKey>,
    /// Connections to the gateway of this node. `None` in tests without sockets, which use `transport`.
    pub local_connections: Option<Arc<LocalConnections>>,
    /// Replaces the network in a simulation.
    pub transport: Option<Arc<dyn Transport>>,
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cluster").field("consensus", &self.consensus).finish_non_exhaustive()
    }
}

impl Cluster {
    /// Returns a view of the data. If this node has received the activation of a module, but not applied it yet, waits
    /// briefly for that first. A node that is far behind may still return a view with the old module.
    pub(crate) async fn view_with_newest_module(&self) -> Arc<AppliedView> {
        self.apply_status.wait_for_activation().await;
        self.state.view()
    }

    /// Waits until this node has applied the entry at `index`. Cancel-safe.
    pub(crate) async fn wait_until_applied(&self, index: u64) {
        self.apply_status.wait_for(index).await;
    }

    /// Waits until this node has the same active module as the leader. Cancel-safe.
    ///
    /// Returns false if this node cannot be sure of that. This happens on a leader that no majority confirms, and on a
    /// follower that has not heard from a leader lately.
    pub(crate) async fn catch_up(&self) -> bool {
        if self.consensus.leadership().is_leader {
            return self.consensus.read_index().await.is_ok();
        }
        let Some((index, heard_at)) = self.apply_status.index_with_leaders_module() else {
            return false;
        };
        // A follower that has not heard from its leader lately may have missed the activation of a module.
        if self.driver.now() >= heard_at + self.consensus.timing().silence_max() {
            return false;
        }
        self.wait_until_applied(index).await;
        true
    }

    /// Returns true if a different module may have been active a moment ago.
    pub(crate) fn has_new_module(&self) -> bool {
        let Ok(activations) = stored_modules::activations(&*self.state.view()) else { return true };
        activations.last().is_some_and(|(_, last)| {
            last.kind != ActivationKind::Install
                && self.driver.wall_us() < last.time_us + NEW_REASON_US
        })
    }

    /// Waits until this node knows a leader that is different from `old_leader`. Cancel-safe.
    pub(crate) async fn wait_for_new_leader(&self, old_leader: Option<NodeId>) {
        let mut leadership = self.consensus.watch_leadership();
        let changed = leadership.wait_for(|now| now.leader.is_some() && now.leader != old_leader);
        // An error means that the node stops. No new leader will be known then, so never return.
        if changed.await.is_err() {
            std::future::pending().await
        }
    }

    /// Fails if this node applies no more entries.
    pub(crate) fn check_not_failed(&self) -> Result<(), Problem> {
        match self.failure.get() {
            Some(_) => Err(Problem::unavailable(FAILED)),
            None => Ok(()),
        }
    }

    /// Returns an explanation if this node has lost the majority, so that a request should not wait for a leader.
    pub(crate) fn lost_majority(&self) -> Option<String> {
        self.lost_majority.borrow().clone()
    }

    /// Returns the client address of the leader, if this node knows it.
    pub(crate) fn leader(&self) -> Option<String> {
        let leader = self.consensus.leadership().leader?;
        self.consensus.client_address(leader)
    }

    /// Returns the client addresses of all nodes.
    pub(crate) fn endpoints(&self) -> Vec<String> {
        self.consensus.members_for_clients().into_values().map(|member| member.client).collect()
    }
}
