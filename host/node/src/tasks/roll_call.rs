//! A *roll call* finds the members on which the leader can rely right now.
//!
//! Raft knows only who has answered lately, and such a member may have died since. So every decision that can cost the
//! majority, or hold up commands, begins with a roll call: a removal, a change of the voters, a transfer of leadership.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_raft::types::NodeId;

use crate::context::NodeContext;

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Returns this leader, and the members that are *present*. Such a member has answered a heartbeat that was sent after
/// this call, and has stored every entry that was committed before it. A member whose disk hangs may still answer
/// heartbeats, but it can neither commit an entry nor win an election.
///
/// Returns as soon as those present `are_enough`, and at the latest after an election timeout.
pub(crate) async fn roll_call(
    node: &NodeContext,
    are_enough: impl Fn(&BTreeSet<NodeId>) -> bool,
) -> BTreeSet<NodeId> {
    let NodeContext { consensus, driver, settings, .. } = node;
    let called_at = driver.now();
    let committed = consensus.status().committed_index;
    let mut present = BTreeSet::from([node.id()]);
    if consensus.send_heartbeats().await.is_err() {
        return present;
    }
    while !are_enough(&present) && driver.now() < called_at + settings.timing.election_max {
        driver.sleep(POLL_INTERVAL).await;
        let replicated = consensus.status().replicated;
        let is_current =
            |member: &NodeId| replicated.get(member).is_some_and(|last| *last >= committed);
        let answered = consensus.answering(driver.now().saturating_duration_since(called_at));
        present.extend(answered.into_iter().filter(is_current));
    }
    present
}
