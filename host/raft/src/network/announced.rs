//! The addresses that members announce to each other about once a second.
//!
//! After a member has moved, these are newer than the addresses in Raft's membership.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use quorate_runtime::drive::Instant;

use super::super::types::{Member, NodeId};

/// A running member repeats its announcement several times within this time.
const RECENT: Duration = Duration::from_secs(10);

/// The last announcement of each member since this node started. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct AnnouncedAddresses(Arc<Mutex<BTreeMap<NodeId, (Member, Instant)>>>);

impl AnnouncedAddresses {
    /// Stores the addresses of a node.
    pub fn heard(&self, node: NodeId, member: Member, at: Instant) {
        self.members().insert(node, (member, at));
    }

    /// Returns the newest addresses of a node. `known` has those of the membership.
    pub fn newest(&self, node: NodeId, known: &Member) -> Member {
        self.last(node, known).map_or_else(|| known.clone(), |(member, _)| member)
    }

    /// Returns the addresses that a node has announced recently. An older announcement must not change
    /// the membership, because this node may have missed a later one.
    pub fn recent(&self, node: NodeId, known: &Member, now: Instant) -> Option<Member> {
        let (member, at) = self.last(node, known)?;
        (now.saturating_duration_since(at) <= RECENT).then_some(member)
    }

    /// Ignores an announcement from a different data directory (`incarnation`) than the member's.
    fn last(&self, node: NodeId, known: &Member) -> Option<(Member, Instant)> {
        self.members()
            .get(&node)
            .filter(|(member, _)| member.incarnation == known.incarnation)
            .cloned()
    }

    fn members(&self) -> MutexGuard<'_, BTreeMap<NodeId, (Member, Instant)>> {
        self.0.lock()
    }
}
