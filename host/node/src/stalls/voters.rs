//! Asks the other voters, on behalf of the leader.

use std::collections::BTreeMap;

use futures::future::join_all;
use quorate_raft::membership::Voters;
use quorate_raft::network::announced::AnnouncedAddresses;
use quorate_raft::network::peer_client::{ask_can_elect, ask_progress};
use quorate_raft::network::{LinkError, PeerError};
use quorate_raft::rpc::ProgressReport;
use quorate_raft::types::{Member, NodeId};
use tokio::time::timeout;

use super::rule::short_wait;
use crate::context::NodeContext;

/// The answers of all voters but this node.
pub(super) struct Poll<T> {
    voters: Voters,
    answers: BTreeMap<NodeId, T>,
}

impl<T> Poll<T> {
    /// Asks all other voters at once.
    pub(super) async fn take<Asking: Future<Output = T>>(
        node: &NodeContext,
        announced: &AnnouncedAddresses,
        ask: impl Fn(NodeId, Member) -> Asking,
    ) -> Self {
        let membership = node.consensus.membership();
        let mut questions = Vec::new();
        for (&id, member) in &membership.members {
            if id != node.id() && membership.voters.contains(id) {
                let asking = ask(id, announced.newest(id, member));
                questions.push(async move { (id, asking.await) });
            }
        }
        let answers = join_all(questions).await.into_iter().collect();
        Self { voters: membership.voters, answers }
    }

    /// Returns true if the voters whose answers pass `test` form a majority without this node.
    pub(super) fn is_majority_of_others(&self, test: impl Fn(&T) -> bool) -> bool {
        self.voters.is_quorum(|voter| self.answers.get(voter).is_some_and(&test))
    }
}

impl Poll<Answer> {
    /// Returns true if the voters that have reported form a majority with this node.
    pub(super) fn reaches_majority(&self) -> bool {
        // This node is the only voter without an answer.
        let has_reported = |answer: &Answer| answer.report().is_some();
        self.voters.is_quorum(|voter| self.answers.get(voter).is_none_or(has_reported))
    }

    pub(super) fn reports(&self) -> impl Iterator<Item = ProgressReport> {
        self.answers.values().filter_map(Answer::report)
    }
}

/// The result of asking a voter for its progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Answer {
    Report(ProgressReport),
    /// The call was refused or lost, or its answer was lost.
    NoReport,
    /// No process accepts the connection.
    Down,
}

impl Answer {
    pub(super) fn report(&self) -> Option<ProgressReport> {
        match self {
            Self::Report(report) => Some(*report),
            Self::NoReport | Self::Down => None,
        }
    }
}

pub(super) async fn ask_voter(node: &NodeContext, id: NodeId, member: Member) -> Answer {
    let asking = ask_progress(&node.local_node, &*node.transport, id, &member);
    match timeout(short_wait(&node.settings.timing), asking).await {
        Ok(Ok(report)) => Answer::Report(report),
        Ok(Err(PeerError::Link(LinkError::Unreachable { .. } | LinkError::Broken { .. }))) => {
            Answer::Down
        }
        _ => Answer::NoReport,
    }
}

/// Returns true if this voter says that it can elect a successor at once.
pub(super) async fn can_elect(node: &NodeContext, id: NodeId, member: Member) -> bool {
    let asking = ask_can_elect(&node.local_node, &*node.transport, id, &member);
    matches!(timeout(short_wait(&node.settings.timing), asking).await, Ok(Ok(true)))
}
