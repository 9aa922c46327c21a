//! Records signs that a second cluster uses addresses of this one.
//!
//! That happens, for example, if a member has lost its data and formed a new cluster. The node reports such a
//! *sighting* in its status, and a node without data then forms no cluster.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use quorate_runtime::drive::Instant;

use super::super::types::NodeId;

/// A sighting counts for this long. Nodes call each member several times within this time.
const RECENT: Duration = Duration::from_secs(15);

/// The last contact with a node of another cluster. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct OtherCluster(Arc<Mutex<Option<(Sighting, Instant)>>>);

/// A contact with a node of another cluster.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Sighting {
    /// The other cluster has a member at the address of this node.
    #[error("node {node} of another cluster calls this node as one of its members")]
    Called { node: NodeId },
    /// A cluster has a member at the address of this node, which belongs to no cluster.
    #[error(
        "the data of this node is missing: node {node} calls it as a member of a running cluster. Unless \
         this node has a seat, put the data directory back, or replace the node"
    )]
    CalledWithoutData { node: NodeId },
    /// A node of the other cluster has the address of a member of this one.
    #[error("a node of another cluster answers at {address}, the address of node {member}")]
    Answered { member: NodeId, address: String },
}

impl OtherCluster {
    /// Records a contact, and logs it if there was none recently.
    pub fn seen(&self, sighting: Sighting, at: Instant) {
        if self.recent(at).is_none() {
            tracing::error!("{sighting}");
        }
        *self.last() = Some((sighting, at));
    }

    /// Returns the last contact, if it was recent.
    pub fn recent(&self, now: Instant) -> Option<Sighting> {
        let (sighting, at) = self.last().clone()?;
        (now.saturating_duration_since(at) <= RECENT).then_some(sighting)
    }

    /// Returns the last contact since this node started.
    pub fn ever(&self) -> Option<Sighting> {
        self.last().clone().map(|(sighting, _)| sighting)
    }

    fn last(&self) -> MutexGuard<'_, Option<(Sighting, Instant)>> {
        self.0.lock()
    }
}
