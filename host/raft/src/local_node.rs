//! The identity that this node shows to its peers.

use std::fmt;
use std::io;
use std::sync::Arc;

use super::rpc::{Envelope, Kind, NodeName};
use parking_lot::Mutex;
use quorate_storage::log::LogStore;
use quorate_storage::state::StateStore;

/// Name and cluster of this node. Cheap to clone.
#[derive(Clone)]
pub struct LocalNode {
    name: NodeName,
    cluster: Arc<Mutex<[u8; 16]>>,
}

impl fmt::Debug for LocalNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LocalNode").field("name", &self.name).finish_non_exhaustive()
    }
}

impl LocalNode {
    /// `cluster` is zeros if the node has not joined one.
    pub fn new(name: NodeName, cluster: [u8; 16]) -> Self {
        Self { name, cluster: Arc::new(Mutex::new(cluster)) }
    }

    pub fn name(&self) -> NodeName {
        self.name
    }

    /// Returns the id of the cluster, or zeros if the node has not joined one.
    pub fn cluster(&self) -> [u8; 16] {
        *self.cluster.lock()
    }

    /// Joins a cluster, and saves its id in both files.
    ///
    /// # Errors
    /// If the node belongs to another cluster, or the log cannot be written.
    pub async fn join(
        &self,
        cluster: [u8; 16],
        log: &LogStore,
        state: &StateStore,
    ) -> io::Result<()> {
        log.set_cluster(cluster).await?;
        state.adopt_cluster(cluster);
        *self.cluster.lock() = cluster;
        Ok(())
    }

    /// Returns the envelope for a call to `to`.
    pub fn envelope(&self, to: NodeName, kind: Kind) -> Envelope {
        Envelope { cluster: self.cluster(), from: self.name, to, kind }
    }
}
