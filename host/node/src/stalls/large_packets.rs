//! The task that finds out whether large packets reach this leader.
//!
//! If they are lost, commands wait in the network, where no counter of the leader sees them. So the leader asks the
//! other voters for a large answer.

use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_raft::network::announced::AnnouncedAddresses;
use quorate_raft::network::peer_client::ask_large_answer;
use quorate_raft::types::{Member, NodeId};
use tokio::time::timeout;

use super::rule::short_wait;
use super::voters::{Poll, ask_voter};
use crate::context::NodeContext;

const PAUSE: Duration = Duration::from_secs(2);

pub(crate) async fn probe_large_packets(node: NodeContext, announced: AnnouncedAddresses) {
    loop {
        node.driver.sleep(PAUSE).await;
        let test = |id, member| loses_large_packets(&node, id, member);
        let are_lost = node.consensus.leadership().is_leader
            && Poll::take(&node, &announced, test).await.is_majority_of_others(|loses| *loses);
        node.stalls.misses_large_packets.store(are_lost, Ordering::Relaxed);
    }
}

/// Returns true if a large answer of this voter does not arrive, although a small one does.
async fn loses_large_packets(node: &NodeContext, id: NodeId, member: Member) -> bool {
    let asking = ask_large_answer(&node.local_node, &*node.transport, id, &member);
    let time_max = 2 * short_wait(&node.settings.timing);
    let has_arrived = matches!(timeout(time_max, asking).await, Ok(Ok(())));
    !has_arrived && ask_voter(node, id, member).await.report().is_some()
}
