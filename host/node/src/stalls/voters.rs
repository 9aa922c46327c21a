//! Asks the other voters, on behalf of the leader.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use quorate_raft::network::announced::AnnouncedAddresses;
use quorate_raft::network::peer_client::ask_progress;
use quorate_raft::network::{LinkError, PeerError};
use quorate_raft::rpc::ProgressReport;
use quorate_raft::types::{Member, NodeId};
use tokio::time::timeout;

use crate::context::NodeContext;

/// Time for the report of a voter.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(1);

/// Returns true if the voters that pass `test` form a majority without this node. Tests all of them at once.
pub(super) async fn is_majority_of_others<Test: Future<Output = bool>>(
    node: &NodeContext,
    announced: &AnnouncedAddresses,
    test: impl Fn(NodeId, Member) -> Test,
) -> bool {
    let membership = node.consensus.membership();
    let mut tests = Vec::new();
    for (&id, member) in &membership.members {
        if id != node.id() && membership.voters.contains(id) {
            let passes = test(id, announced.newest(id, member));
            tests.push(async move { if passes.await { Some(id) } else { None } });
        }
    }
    let passed: BTreeSet<NodeId> = join_all(tests).await.into_iter().flatten().collect();
    membership.voters.is_quorum(|voter| passed.contains(voter))
}

/// The result of asking a voter for its progress.
#[derive(Debug, Clone, Copy)]
pub(super) enum Answer {
    Report(ProgressReport),
    /// The call was refused or lost, or its answer was lost.
    NoReport,
    /// No process accepts the connection.
    Down,
}

pub(super) async fn ask_voter(node: &NodeContext, id: NodeId, member: &Member) -> Answer {
    let asking = ask_progress(&node.local_node, &*node.transport, id, member);
    match timeout(ANSWER_TIME_MAX, asking).await {
        Ok(Ok(report)) => Answer::Report(report),
        Ok(Err(PeerError::Link(LinkError::Unreachable { .. } | LinkError::Broken { .. }))) => {
            Answer::Down
        }
        _ => Answer::NoReport,
    }
}
