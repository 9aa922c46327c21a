//! The task that lets the other voters replace this node, if it leads and is stalled.

use quorate_raft::network::announced::AnnouncedAddresses;
use quorate_raft::network::giving_way::Silence;
use quorate_raft::types::{Member, NodeId};

use super::rule::{ROUND, Stall, patience};
use super::voters::{Answer, ask_voter, is_majority_of_others};
use crate::context::NodeContext;

/// The leader is silent for at most this many election timeouts, which is enough for a split vote.
const SILENT_TIMEOUTS: u32 = 3;
/// If nobody was elected, the leader tries again after this many times the patience.
const RETRY_FACTOR: u32 = 3;

pub(crate) async fn give_way_when_stalled(
    node: NodeContext,
    announced: AnnouncedAddresses,
    silence: Silence,
) {
    loop {
        node.driver.sleep(ROUND).await;
        let leadership = node.consensus.leadership();
        let Some(stall) = node.stalls.current().filter(|_| leadership.is_leader) else { continue };
        let test = |id, member| would_do_better(&node, id, member, stall);
        if !is_majority_of_others(&node, &announced, test).await {
            continue;
        }
        // The stall or the term may have ended while the voters were asked.
        if node.stalls.current().is_none() || node.consensus.leadership() != leadership {
            continue;
        }
        if !give_way(&node, &silence, leadership.term, stall).await {
            node.driver.sleep(RETRY_FACTOR * patience(&node.settings.timing)).await;
        }
    }
}

async fn would_do_better(node: &NodeContext, id: NodeId, member: Member, stall: Stall) -> bool {
    let patience = patience(&node.settings.timing);
    match ask_voter(node, id, &member).await {
        Answer::Report(report) => stall.is_outdone_by(Some(report), patience),
        Answer::NoReport => stall.is_outdone_by(None, patience),
        Answer::Down => false,
    }
}

/// Falls silent until a later term begins. Returns false if none does in time, so that this node goes on leading.
async fn give_way(node: &NodeContext, silence: &Silence, term: u64, stall: Stall) -> bool {
    let seconds = stall.waited.as_secs();
    tracing::warn!(term, seconds, "this leader has stalled, and gives way: {stall}");
    node.metrics.gave_way.inc();
    *node.stalls.gave_way.lock() = Some((stall, node.driver.now()));
    silence.begin(term);
    let mut leadership = node.consensus.watch_leadership();
    let is_replaced = tokio::select! {
        biased;
        _ = leadership.wait_for(|now| !now.is_leader || now.term != term) => true,
        () = node.driver.sleep(SILENT_TIMEOUTS * node.settings.timing.election_max) => false,
    };
    silence.end();
    if !is_replaced {
        tracing::warn!(term, "this node has heard of no new leader, and sends heartbeats again");
        node.stalls.forget_giving_way();
    }
    is_replaced
}
