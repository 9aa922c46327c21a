//! Raft's ReadIndex on any node: proves that the node's data is current, whether it leads or follows.

use std::time::Duration;

use quorate_raft::NotLeader;
use quorate_raft::network::peer_client::{ask_read_index, ask_time};
use quorate_raft::network::{LinkError, PeerError};
use quorate_raft::types::NodeId;
use tokio::time::timeout_at;

use super::verdict;
use crate::context::NodeContext;

/// Time for a majority to confirm the leader, and for this node to apply what the leader had committed.
const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(3);
/// A follower counts the time by itself for this long, before it asks the leader again.
const TIME_AGE_MAX: Duration = Duration::from_secs(1);

/// The reason why a node cannot show that its data is current.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NotCurrent {
    #[error("no majority confirms the leader")]
    Unconfirmed,
    #[error("the node cannot ask its leader, node {leader}, for the newest commit: {error}")]
    Unanswered { leader: NodeId, error: PeerError },
    #[error("the node has not caught up with its leader")]
    Behind,
}

/// Waits until this node has applied every command that was acknowledged before the call, as a query does.
///
/// # Errors
/// If no majority confirms a leader, or this node is too far behind. Names the leader if it is another node.
pub(crate) async fn catch_up(node: &NodeContext) -> Result<(), NotLeader> {
    if verdict(node).leader.is_none() {
        return Err(NotLeader { leader: None, admin: None });
    }
    prove_current(node).await.map_err(|_| node.consensus.not_leader())
}

/// Like [`catch_up`], but returns the cause of a failure.
pub(crate) async fn prove_current(node: &NodeContext) -> Result<(), NotCurrent> {
    let NodeContext { consensus, apply_status, local_node, transport, driver, .. } = node;
    let leader = verdict(node).leader.ok_or(NotCurrent::Unconfirmed)?;
    let deadline = driver.now() + CATCH_UP_TIME_MAX;
    if leader == node.id() {
        return match timeout_at(deadline, consensus.read_index()).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(NotCurrent::Unconfirmed),
        };
    }
    let member = consensus.members().remove(&leader).ok_or(NotCurrent::Unconfirmed)?;
    let asked =
        timeout_at(deadline, ask_read_index(local_node, &**transport, leader, &member)).await;
    let asked = asked.unwrap_or_else(|_| Err(LinkError::Timeout { address: member.raft }.into()));
    let read_index = asked.map_err(|error| NotCurrent::Unanswered { leader, error })?;
    timeout_at(deadline, apply_status.wait_for(read_index)).await.map_err(|_| NotCurrent::Behind)
}

/// Asks the leader for the replicated time, unless this node leads, or has learned the time a moment ago.
pub(crate) async fn learn_time(node: &NodeContext) {
    let NodeContext { consensus, apply_status, local_node, transport, driver, .. } = node;
    let time = apply_status.time();
    if time.read_at().is_some_and(|at| driver.now() < at + TIME_AGE_MAX) {
        return;
    }
    let Some(leader) = verdict(node).leader.filter(|leader| *leader != node.id()) else { return };
    let Some(member) = consensus.members().remove(&leader) else { return };
    let asked = ask_time(local_node, &**transport, leader, &member);
    if let Ok(Some(time_us)) = timeout_at(driver.now() + TIME_AGE_MAX, asked).await {
        time.set(time_us, driver.now());
    }
}
