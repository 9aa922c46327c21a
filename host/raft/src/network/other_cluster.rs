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
#[derive(Debug, Clone)]
pub struct OtherCluster {
    last: Arc<Mutex<Option<(Sighting, Instant)>>>,
    /// A contact from before this node started.
    remembered: Option<Sighting>,
    /// This node has a [seat](crate::seat), and so replaces a member whose data is lost.
    has_seat: bool,
}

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
    pub fn new(has_seat: bool) -> Self {
        Self { last: Arc::default(), remembered: None, has_seat }
    }

    /// Adds a contact from before this node started. It never counts as recent.
    #[must_use]
    pub fn remembering(self, remembered: Option<Sighting>) -> Self {
        Self { remembered, ..self }
    }

    /// Returns false if a sighting is normal. A node that has lost its data returns to its seat under a new id, and
    /// until then its own cluster keeps calling the old id.
    pub fn is_alarming(&self, sighting: &Sighting) -> bool {
        !(self.has_seat && matches!(sighting, Sighting::CalledWithoutData { .. }))
    }

    /// Records a contact. Logs an alarming one, if there was none recently.
    pub fn seen(&self, sighting: Sighting, at: Instant) {
        let is_known = self.recent(at).is_some_and(|recent| self.is_alarming(&recent));
        if self.is_alarming(&sighting) && !is_known {
            tracing::error!("{sighting}");
        }
        *self.last() = Some((sighting, at));
    }

    /// Returns the last contact, if it was recent.
    pub fn recent(&self, now: Instant) -> Option<Sighting> {
        let (sighting, at) = self.last().clone()?;
        (now.saturating_duration_since(at) <= RECENT).then_some(sighting)
    }

    /// Returns the last contact, however old it is.
    pub fn ever(&self) -> Option<Sighting> {
        self.last().clone().map(|(sighting, _)| sighting).or_else(|| self.remembered.clone())
    }

    fn last(&self) -> MutexGuard<'_, Option<(Sighting, Instant)>> {
        self.last.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_with_a_seat_expects_calls_without_data() {
        let without_data = Sighting::CalledWithoutData { node: 1 };
        assert!(OtherCluster::new(false).is_alarming(&without_data));
        assert!(!OtherCluster::new(true).is_alarming(&without_data));
        assert!(OtherCluster::new(true).is_alarming(&Sighting::Called { node: 1 }));
    }
}
