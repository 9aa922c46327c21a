//! Lets a follower whose clients wait for it turn off *pacing*, in which a busy leader holds back entries and commit
//! indexes to send them in batches (`pacing.rs`).
//!
//! A follower answers a call over HTTP only after it has applied the call's entry, and its live queries wait for
//! each commit. So it asks its leader to *hurry*: to send each entry and each commit index at once, for the next second.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_runtime::drive::{Driver, Instant};
use tokio::sync::watch;

use super::{Lane, LinkError, Transport};
use crate::local_node::LocalNode;
use crate::rpc::{Kind, NodeName};
use crate::types::{Member, NodeId};

/// The leader hurries for this long after each request.
pub const HURRY_TIME: Duration = Duration::from_secs(1);

/// The time until which the leader hurries for each follower. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct HurriedPeers(watch::Sender<BTreeMap<NodeId, Instant>>);

impl HurriedPeers {
    pub(super) fn record_request(&self, node: NodeId, now: Instant) {
        self.0.send_modify(|ends| {
            ends.insert(node, now + HURRY_TIME);
        });
    }

    pub(super) fn includes(&self, node: NodeId, now: Instant) -> bool {
        self.0.borrow().get(&node).is_some_and(|end| now < *end)
    }

    /// Waits until `node` is hurried. Cancel-safe.
    pub(super) async fn wait_for(&self, node: NodeId, driver: &Driver) {
        let mut requests = self.0.subscribe();
        while !self.includes(node, driver.now()) {
            // The sender cannot be gone: `self` owns it.
            let _ = requests.changed().await;
        }
    }
}

/// Asks the leader to hurry for this node.
///
/// # Errors
/// If the leader does not answer.
pub async fn ask_to_hurry(
    local_node: &LocalNode,
    transport: &dyn Transport,
    leader: NodeId,
    member: &Member,
) -> Result<(), LinkError> {
    let to = NodeName { node: leader, incarnation: member.incarnation };
    let frame = local_node.envelope(to, Kind::Hurry).encode(&[]);
    transport.link(leader, member).call(Lane::Control, frame).await.map(drop)
}
