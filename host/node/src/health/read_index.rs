//! Raft's ReadIndex on any node: proves that the node's data is current, whether it leads or follows.

use std::time::Duration;

use quorate_raft::NotLeader;
use quorate_raft::network::peer_client::ask_read_index;
use quorate_raft::types::NodeId;

use super::verdict;
use crate::context::NodeContext;

/// Time for a majority to confirm the leader, and for this node to apply what the leader had committed.
const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(3);

/// Waits until this node has applied every command that was acknowledged before the call, as a query does.
///
/// # Errors
/// If no majority confirms a leader, or this node is too far behind. Names the leader if it is another node.
pub(crate) async fn catch_up(node: &NodeContext) -> Result<(), NotLeader> {
    let Some(leader) = verdict(node).leader else {
        return Err(NotLeader { leader: None, admin: None });
    };
    let has_caught_up = tokio::select! {
        has_caught_up = apply_up_to_read_index(node, leader) => has_caught_up,
        () = node.driver.sleep(CATCH_UP_TIME_MAX) => false,
    };
    if has_caught_up { Ok(()) } else { Err(node.consensus.not_leader()) }
}

/// Returns false if `leader` gives no read index.
async fn apply_up_to_read_index(node: &NodeContext, leader: NodeId) -> bool {
    let NodeContext { consensus, apply_status, local_node, transport, .. } = node;
    if leader == node.id() {
        return consensus.read_index().await.is_ok();
    }
    let Some(member) = consensus.members().remove(&leader) else {
        return false;
    };
    let Ok(read_index) = ask_read_index(local_node, &**transport, leader, &member).await else {
        return false;
    };
    apply_status.wait_for(read_index).await;
    true
}
