//! The parts of a node that its background tasks use.

use std::sync::Arc;

use quorate_core::module::Modules;
use quorate_raft::local_node::LocalNode;
use quorate_raft::machine::ApplyStatus;
use quorate_raft::network::Transport;
use quorate_raft::network::other_cluster::OtherCluster;
use quorate_raft::types::NodeId;
use quorate_raft::{Consensus, NodeFailure};
use quorate_runtime::drive::Driver;
use quorate_runtime::metrics::Metrics;
use quorate_storage::disk::Disk;
use quorate_storage::log::LogStore;
use quorate_storage::reserve::Reserve;
use quorate_storage::skips::Skips;
use quorate_storage::state::StateStore;

use super::health::ReachedMembers;
use super::raft_group::Settings;

/// The parts of a running node. Cheap to clone.
#[derive(Debug, Clone)]
pub(super) struct NodeContext {
    pub(super) settings: Arc<Settings>,
    pub(super) driver: Driver,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) log: LogStore,
    pub(super) state: StateStore,
    pub(super) reserve: Reserve,
    pub(super) skips: Skips,
    pub(super) consensus: Consensus,
    pub(super) modules: Arc<dyn Modules>,
    pub(super) local_node: LocalNode,
    pub(super) other_cluster: OtherCluster,
    pub(super) reached: ReachedMembers,
    pub(super) transport: Arc<dyn Transport>,
    pub(super) apply_status: Arc<ApplyStatus>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) failure: Arc<NodeFailure>,
}

impl NodeContext {
    /// Returns the id of this node.
    pub(super) fn id(&self) -> NodeId {
        self.local_node.name().node
    }
}
