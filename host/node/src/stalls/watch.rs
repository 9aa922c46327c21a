//! The task that measures how long work waits at each part of this node, and keeps an ill node out of elections.
//!
//! A node is *ill* during a holdup, and for some time after it has given way.

use std::time::Duration;

use quorate_gateway::GatewayHandle;
use quorate_raft::network::giving_way::Fitness;

use super::parts::{Activity, waiting_parts};
use super::rule::{ROUND, Waits, patience, short_wait};
use crate::context::NodeContext;

/// An ill node starts elections only after this many election timeouts without a leader. It may be the only node that
/// can win.
const HEAD_START_OF_OTHERS: u32 = 3;

/// Runs until the node fails.
pub(crate) async fn watch_progress(node: NodeContext, gateway: GatewayHandle) {
    let NodeContext { stalls, metrics, consensus, driver, .. } = &node;
    let timing = &node.settings.timing;
    let mut waits = Waits::new(patience(timing));
    let mut without_leader = Duration::ZERO;
    let mut last_activity = None;
    while node.failure.get().is_none() {
        waits.add_round(&waiting_parts(&node, gateway.progress()));
        let stall = waits.stall();
        *stalls.current.lock() = stall;
        let holdup = waits.holdup();
        *stalls.holdup.lock() = holdup;
        let is_ill = holdup.is_some_and(|holdup| holdup.is_own_fault())
            || stalls.gave_way(driver.now()).is_some();
        let longest_wait = waits.longest_recent();
        let can_elect = is_quick(&node, longest_wait) && reaches_majority_without_leader(&node);
        stalls.fitness.send_replace(Fitness { longest_wait, is_ill, can_elect });

        let leader = consensus.recent_leader(timing.election_max);
        without_leader = if leader.is_none() { without_leader + ROUND } else { Duration::ZERO };
        let is_needed = without_leader >= HEAD_START_OF_OTHERS * timing.election_max;
        consensus.set_campaigning(!is_ill || is_needed);

        let activity = super::activity(&node);
        if let Some(begun) = activity.filter(|_| activity != last_activity) {
            tracing::info!("{begun}");
        }
        last_activity = activity;
        metrics.compiling.set((activity == Some(Activity::Compiling)).into());
        metrics.receiving_snapshot.set((activity == Some(Activity::ReceivingSnapshot)).into());
        metrics.stalled.set(stall.is_some().into());
        let is_leader = leader == Some(node.id());
        let commands_waited = if is_leader { waits.of_commands() } else { Duration::ZERO };
        metrics.commands_waiting.set(commands_waited.as_secs() as i64);
        driver.sleep(ROUND).await;
    }
}

/// Also looks at the last write of the log, because an idle node has no recent waits.
fn is_quick(node: &NodeContext, longest_wait: Duration) -> bool {
    let last_write = node.log.write_times().map_or(Duration::ZERO, |times| times.last);
    longest_wait.max(last_write) <= short_wait(&node.settings.timing)
}

fn reaches_majority_without_leader(node: &NodeContext) -> bool {
    let raft = node.consensus.status();
    let reached = node.health_signs.reached.lock();
    raft.voters.is_quorum(|voter| {
        Some(*voter) != raft.leader && (*voter == node.id() || reached.contains(voter))
    })
}
