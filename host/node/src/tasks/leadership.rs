//! Transfers leadership to another node: when this one stops, leaves the cluster, or is not fit to lead.
//!
//! A node is *fit* if it has enough disk space, and is not *drained*: no operator has told it to avoid leading.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_raft::types::NodeId;

use super::roll_call::roll_call;
use crate::context::NodeContext;
use crate::health;

/// Transfers leadership to a fit node, if this one has too little disk space or is drained.
pub(super) async fn lead_only_if_fit(node: &NodeContext, is_drained: bool) {
    let is_unfit = node.reserve.is_low() || is_drained;
    if !is_unfit || !node.consensus.leadership().is_leader {
        return;
    }
    let mut fit_voters = node.consensus.voter_reports();
    let answering = node.consensus.status().answering;
    fit_voters
        .retain(|peer, report| report.has_room && !report.is_drained && answering.contains(peer));
    // A transfer without a majority would fail. `catch_up` checks that a majority still confirms this leader.
    if fit_voters.is_empty() || health::catch_up(node).await.is_err() {
        return;
    }
    let ready = wait_for_successors(node, &fit_voters.into_keys().collect()).await;
    // If no successor has caught up, keep leading. The next round of maintenance tries again.
    if ready.is_empty() {
        return;
    }
    let may_lead = |peer| ready.contains(&peer);
    if transfer(node, transfer_time(node), may_lead).await {
        tracing::info!("transferred leadership, because this node is drained or lacks disk space");
    } else {
        tracing::warn!("this node should not lead, but no other node took over leadership");
    }
}

/// Waits until some of the `peers` are present at a [`roll_call`], and returns these peers. Returns an empty set if
/// none is.
///
/// A transfer to any other node would only hold up all commands until it expires.
pub(crate) async fn wait_for_successors(
    node: &NodeContext,
    peers: &BTreeSet<NodeId>,
) -> BTreeSet<NodeId> {
    let present = roll_call(node, |present| !present.is_disjoint(peers)).await;
    present.intersection(peers).copied().collect()
}

/// Returns the usual time for a [`transfer`].
pub(super) fn transfer_time(node: &NodeContext) -> Duration {
    node.settings.timing.election_max * 2
}

/// Transfers leadership to the best of the voters that `may_lead`. Returns true if this node does not lead, or if a
/// different one leads within `time_max`.
pub(crate) async fn transfer(
    node: &NodeContext,
    time_max: Duration,
    may_lead: impl Fn(NodeId) -> bool,
) -> bool {
    if !node.consensus.leadership().is_leader {
        return true;
    }
    let status = node.consensus.status();
    // During a change of the voters, only those that remain after it may lead.
    let voters = status.voters.newest();
    let others = status
        .replicated
        .iter()
        .filter(|(peer, _)| **peer != node.id() && voters.contains(peer) && may_lead(**peer));
    let reports = node.consensus.voter_reports();
    let is_drained = |peer| reports.get(peer).is_some_and(|report| report.is_drained);
    // Best is a voter that answers, then one that is not drained, then the one with the longest log.
    let best = others.max_by_key(|(peer, matched)| {
        (status.answering.contains(peer), !is_drained(*peer), **matched)
    });
    let Some((target, _)) = best else {
        return false;
    };
    if node.consensus.transfer_leadership(*target).await.is_err() {
        return false;
    }
    let mut leadership = node.consensus.watch_leadership();
    let transferred = leadership
        .wait_for(|now| !now.is_leader && now.leader.is_some_and(|leader| leader != node.id()));
    tokio::select! {
        transferred = transferred => transferred.is_ok(),
        () = node.driver.sleep(time_max) => false,
    }
}
