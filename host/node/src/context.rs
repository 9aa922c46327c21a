//! The parts of a node that its background tasks use.

use std::sync::Arc;

use quorate_core::module::Modules;
use quorate_gateway::client_socket::ClientSocket;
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
use quorate_storage::lost_file::LostFile;
use quorate_storage::reserve::Reserve;
use quorate_storage::skips::Skips;
use quorate_storage::state::StateStore;

use crate::health::HealthSigns;
use crate::settings::Settings;
use crate::stalls::Stalls;

/// The cluster id of a node that has neither formed nor joined a cluster.
pub(crate) const NO_CLUSTER: [u8; 16] = [0; 16];

/// The parts of a running node. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct NodeContext {
    pub(crate) settings: Arc<Settings>,
    /// The clock, random numbers, tasks and threads, real or simulated.
    pub(crate) driver: Driver,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) log: LogStore,
    pub(crate) state: StateStore,
    /// Tells whether the disk is low on space.
    pub(crate) reserve: Reserve,
    /// The operations that `quorate repair skip` has told this node to skip.
    pub(crate) skips: Skips,
    pub(crate) consensus: Consensus,
    /// Compiles and instantiates modules.
    pub(crate) modules: Arc<dyn Modules>,
    /// The ids of this node and of its cluster.
    pub(crate) local_node: LocalNode,
    /// Records contacts with a different cluster that uses the addresses of this one.
    pub(crate) other_cluster: OtherCluster,
    /// Observations of the background tasks, from which `health.rs` judges the node.
    pub(crate) health_signs: Arc<HealthSigns>,
    pub(crate) stalls: Arc<Stalls>,
    pub(crate) client_socket: Arc<dyn ClientSocket>,
    /// Connects to the other nodes.
    pub(crate) transport: Arc<dyn Transport>,
    /// The progress of the apply thread, and the hashes of the data.
    pub(crate) apply_status: Arc<ApplyStatus>,
    pub(crate) metrics: Arc<Metrics>,
    /// Setting a fault here stops the node.
    pub(crate) failure: Arc<NodeFailure>,
}

impl NodeContext {
    /// Returns the id of this node.
    pub(crate) fn id(&self) -> NodeId {
        self.local_node.name().node
    }

    /// Returns the lost file because of which this process may have the only copy of the data. The data of a node that
    /// must not start again, such as a removed one, does not count.
    pub(crate) fn lost_file(&self) -> Option<LostFile> {
        let must_not_start = self.failure.get().is_some_and(|fault| fault.needs_operator);
        self.disk.open_databases().lost().filter(|_| !must_not_start)
    }

    /// Returns true if this node has formed or joined a cluster.
    pub(crate) fn has_cluster(&self) -> bool {
        self.local_node.cluster() != NO_CLUSTER
    }
}
