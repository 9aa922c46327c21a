//! The voters and members of the Raft group, and how the leader changes them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::pin::pin;

use futures::TryStreamExt as _;
use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, InitializeError, RaftError};
use openraft::raft::Precondition;
use quorate_storage::log::LogStore;
use quorate_storage::state::{ReceivedSnapshot, StateStore};

use super::encoding::{decode_stored_membership, membership_of};
use super::handle::Consensus;
use super::machine;
use super::types::{LogId, Member, NodeId, StoredMembership, TypeConfig};

/// The voters. While they change there are two sets, and a decision needs a majority of both (Raft
/// dissertation, section 4.3).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Voters(Vec<BTreeSet<NodeId>>);

impl Voters {
    pub fn new(sets: Vec<BTreeSet<NodeId>>) -> Self {
        Self(sets)
    }

    /// Returns true if `agrees` is true for a majority of each set.
    pub fn is_quorum(&self, agrees: impl Fn(&NodeId) -> bool) -> bool {
        let agree = |set: &BTreeSet<NodeId>| set.iter().filter(|node| agrees(node)).count();
        !self.0.is_empty() && self.0.iter().all(|set| agree(set) > set.len() / 2)
    }

    /// Returns the nodes of all sets.
    pub fn all(&self) -> BTreeSet<NodeId> {
        self.0.iter().flatten().copied().collect()
    }

    pub fn contains(&self, node: NodeId) -> bool {
        self.0.iter().any(|set| set.contains(&node))
    }

    /// Returns the voters after the current change. Only they should become leader.
    pub fn newest(&self) -> BTreeSet<NodeId> {
        self.0.last().cloned().unwrap_or_default()
    }

    /// Returns true while the voters change.
    pub fn is_joint(&self) -> bool {
        self.0.len() > 1
    }

    /// Returns true if no node has a vote, so that no cluster was formed.
    pub fn is_empty(&self) -> bool {
        self.0.iter().all(BTreeSet::is_empty)
    }
}

/// The membership at one moment.
#[derive(Debug, Clone)]
pub struct Membership {
    pub voters: Voters,
    /// All members. Those that are no voters are learners.
    pub members: BTreeMap<NodeId, Member>,
    /// True if a majority has stored the membership. Before that, it cannot be changed.
    pub is_committed: bool,
    /// The current term, and the entry that set the membership. A change is refused if one of them is out of date.
    term: u64,
    log_id: Option<LogId>,
}

/// The membership in a file. It has no members if no cluster has written the file.
#[derive(Debug)]
pub struct SavedMembership {
    pub voters: Voters,
    pub members: BTreeMap<NodeId, Member>,
}

impl SavedMembership {
    pub fn of_state(state: &StateStore) -> io::Result<Self> {
        Ok(Self::new(&machine::membership(state)?))
    }

    /// Returns the membership that a node with these files would use: the newest one in its log, or else that of its
    /// state. After a crash, the state lacks the last entries.
    pub async fn newest(log: &LogStore, state: &StateStore) -> io::Result<Self> {
        let mut newest = machine::membership(state)?;
        let first_unapplied = state.applied().map_or(0, |applied| applied.index + 1);
        let mut entries = pin!(log.stream(first_unapplied..log.bounds().end));
        while let Some(entry) = entries.try_next().await? {
            if let Some(membership) = membership_of(entry)? {
                newest = decode_stored_membership(&membership.encoded)?;
            }
        }
        Ok(Self::new(&newest))
    }

    pub fn of_snapshot(snapshot: &ReceivedSnapshot) -> io::Result<Self> {
        Ok(Self::new(&machine::received_meta(snapshot)?.last_membership))
    }

    fn new(stored: &StoredMembership) -> Self {
        Self {
            voters: Voters::new(stored.membership().get_joint_config().clone()),
            members: stored.nodes().map(|(id, member)| (*id, member.clone())).collect(),
        }
    }
}

/// Raft has refused or not completed a change of its members.
#[derive(Debug, thiserror::Error)]
pub enum MembershipError {
    /// For example, this node has a log or a vote already.
    #[error(transparent)]
    Initialize(#[from] Box<RaftError<TypeConfig, InitializeError<TypeConfig>>>),
    /// The next leader can finish a change that has begun.
    #[error(transparent)]
    Change(#[from] Box<RaftError<TypeConfig, ClientWriteError<TypeConfig>>>),
}

/// One step of a change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MembershipChange {
    /// Ends a change of the voters that an earlier leader began.
    FinishVoters,
    /// Replaces the voters. Those that leave become learners.
    SetVoters(BTreeSet<NodeId>),
    /// Adds learners, or changes the addresses of members.
    SetMembers(BTreeMap<NodeId, Member>),
    /// Removes learners.
    RemoveLearners(BTreeSet<NodeId>),
}

impl Consensus {
    pub fn membership(&self) -> Membership {
        let metrics = self.raft().metrics();
        let metrics = metrics.borrow_watched();
        let stored = &metrics.membership_config;
        let log_id = *stored.log_id();
        Membership {
            voters: Voters::new(stored.membership().get_joint_config().clone()),
            members: stored.nodes().map(|(id, member)| (*id, member.clone())).collect(),
            is_committed: log_id <= metrics.local_committed,
            term: metrics.current_term,
            log_id,
        }
    }

    /// Changes the membership, and waits until the change is applied here. Does nothing if the
    /// membership or the leader has changed since `from`.
    pub async fn change_membership(
        &self,
        from: &Membership,
        change: MembershipChange,
    ) -> Result<(), MembershipError> {
        let change = match change {
            // Adding no voter asks for the newest set alone, which ends the joint membership.
            MembershipChange::FinishVoters => ChangeMembers::AddVoterIds(BTreeSet::new()),
            MembershipChange::SetVoters(voters) => ChangeMembers::ReplaceAllVoters(voters),
            MembershipChange::SetMembers(members) => ChangeMembers::SetNodes(members),
            MembershipChange::RemoveLearners(nodes) => ChangeMembers::RemoveNodes(nodes),
        };
        let unchanged = [
            Precondition::LastMembershipLogId { last_membership_log_id: from.log_id },
            Precondition::CommittedLeaderId {
                committed_leader_id: LogId::new_term_index(from.term, 0).leader_id,
            },
        ];
        // A voter that leaves must stay as a learner, or it would never hear that it has no vote.
        let keep_as_learners = true;
        let changed = self.raft().change_membership_if(change, keep_as_learners, unchanged).await;
        changed.map_err(Box::new)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quorum_is_a_majority_of_each_set() {
        let voters = Voters::new(vec![[1, 2, 3].into(), [3, 4, 5].into()]);
        let is_quorum = |nodes: &[NodeId]| voters.is_quorum(|node| nodes.contains(node));
        assert!(is_quorum(&[1, 3, 4]));
        assert!(is_quorum(&[1, 2, 4, 5]));
        // These are majorities of all five nodes, but not of both sets.
        assert!(!is_quorum(&[1, 2, 3]));
        assert!(!is_quorum(&[3, 4, 5]));
        assert!(!Voters::default().is_quorum(|_| true));
    }
}
