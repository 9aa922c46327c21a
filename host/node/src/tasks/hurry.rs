//! Asks the leader to [hurry](quorate_raft::network::hurry) while clients wait for this follower.
//!
//! A busy leader batches the entries and commits that it sends. To *hurry* is to send each one at once, for the next
//! [`HURRY_TIME`]. That shortens the wait of this follower's HTTP calls and live queries.

use quorate_raft::network::hurry::{HURRY_TIME, ask_to_hurry};

use crate::context::NodeContext;

pub(crate) async fn ask_while_clients_wait(node: NodeContext) {
    let NodeContext { consensus, apply_status, local_node, transport, driver, .. } = node;
    loop {
        apply_status.wait_for_waiting_client().await;
        let leadership = consensus.leadership();
        if let Some(leader) = leadership.leader.filter(|_| !leadership.is_leader)
            && let Some(member) = consensus.members().remove(&leader)
        {
            // If the call fails, clients wait a few milliseconds longer.
            let _ = ask_to_hurry(&local_node, &*transport, leader, &member).await;
        }
        // The next request arrives before this one expires.
        driver.sleep(HURRY_TIME / 2).await;
    }
}
