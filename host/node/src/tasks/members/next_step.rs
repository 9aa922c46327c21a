//! The next step towards the membership plan. A pure function, so that tests can try many cases.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use quorate_core::records::{MembershipPlan, PlannedMember};
use quorate_raft::membership::{MembershipChange, Voters};
use quorate_raft::types::{Member, NodeId};

use super::NOBODY;
use super::seats::SEAT_KEY;

/// A voter that lacks more entries than this is far behind.
pub const LAG_MAX: u64 = 1024;

/// The cluster as the leader sees it.
#[derive(Debug, Clone)]
pub(crate) struct Seen<'a> {
    /// The leader.
    pub(crate) own: NodeId,
    pub(crate) plan: &'a MembershipPlan,
    pub(crate) voters: &'a Voters,
    pub(crate) members: &'a BTreeMap<NodeId, Member>,
    /// Members that answered in the last second, and the leader.
    pub(crate) answering: BTreeSet<NodeId>,
    /// Members that have not answered for so long that they can lose their seat.
    pub(crate) silent: BTreeSet<NodeId>,
    /// Members that have all entries that were committed half a second ago. A number of entries would
    /// say nothing about their size.
    pub(crate) caught_up: BTreeSet<NodeId>,
    /// Number of entries that each member lacks.
    pub(crate) behind: BTreeMap<NodeId, u64>,
    /// Wall clock in microseconds since the Unix epoch.
    pub(crate) now_us: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    ChangeMembership(MembershipChange),
    /// Removes finished replacements and expired invitations from the plan.
    ChangePlan(MembershipPlan),
    /// Makes one of these nodes the leader, because this node leaves the cluster.
    TransferLeadership(BTreeSet<NodeId>),
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (what, nodes): (_, Vec<&NodeId>) = match self {
            Self::ChangeMembership(MembershipChange::FinishVoters) => {
                return f.write_str("finishing a change of the voters");
            }
            Self::ChangeMembership(MembershipChange::SetVoters(nodes)) => {
                ("the voters become", nodes.iter().collect())
            }
            Self::ChangeMembership(MembershipChange::SetMembers(members)) => {
                ("new addresses for", members.keys().collect())
            }
            Self::ChangeMembership(MembershipChange::RemoveLearners(nodes)) => {
                ("removing", nodes.iter().collect())
            }
            Self::ChangePlan(plan) => ("the planned members are", plan.members.keys().collect()),
            Self::TransferLeadership(nodes) => {
                ("leadership goes to one of", nodes.iter().collect())
            }
        };
        let nodes: Vec<String> = nodes.into_iter().map(NodeId::to_string).collect();
        write!(f, "{what} {}", nodes.join(", "))
    }
}

impl Seen<'_> {
    /// Returns true if a learner could vote now.
    pub(super) fn is_ready(&self, node: NodeId) -> bool {
        self.plan.members.contains_key(&node)
            && self.members.contains_key(&node)
            && self.answering.contains(&node)
            && self.caught_up.contains(&node)
    }

    /// Returns the node that can replace `node` now, if there is one. Others with the same
    /// task may have died since they joined.
    fn successor(&self, node: NodeId) -> Option<NodeId> {
        let mut planned = self.successors(node);
        planned.find(|successor| {
            let votes = self.voters.contains(*successor) && self.answering.contains(successor);
            votes || self.is_ready(*successor)
        })
    }

    /// Returns the planned nodes that replace `node`.
    pub(super) fn successors(&self, node: NodeId) -> impl Iterator<Item = NodeId> {
        let members = self.plan.members.iter();
        members
            .filter(move |(_, planned)| planned.replaces == node)
            .map(|(successor, _)| *successor)
    }

    /// Returns true if a member must leave now: it is not in the plan, or its successor is ready.
    fn must_leave(&self, node: NodeId) -> bool {
        !self.plan.members.contains_key(&node) || self.successor(node).is_some()
    }

    /// Returns true for a silent learner in a seat, if the node that it should replace is back. The seat has its old
    /// data directory again, so no process will ever use the id of the learner.
    fn is_abandoned(&self, node: NodeId, planned: &PlannedMember) -> bool {
        planned.join_key == SEAT_KEY
            && self.silent.contains(&node)
            && !self.voters.contains(node)
            && self.answering.contains(&planned.replaces)
    }

    /// Returns the voters that the cluster should have now.
    fn wanted_voters(&self) -> BTreeSet<NodeId> {
        let current = self.voters.newest();
        // The leader leaves last, after another node has taken over.
        let stays = |node: &NodeId| *node == self.own || !self.must_leave(*node);
        let mut wanted: BTreeSet<NodeId> = current.iter().copied().filter(stays).collect();
        let ready = self.plan.members.iter().filter(|(node, _)| {
            !current.contains(*node) && self.is_ready(**node) && !self.must_leave(**node)
        });
        let (successors, others): (Vec<_>, Vec<_>) = ready.partition(|(node, planned)| {
            current.contains(&planned.replaces) && self.successor(planned.replaces) == Some(**node)
        });
        wanted.extend(successors.into_iter().map(|(node, _)| *node));
        // An even number of voters survives no more failures than the odd number below it. So new
        // voters come only in such numbers that the result is odd.
        let surplus = (wanted.len() + others.len() + 1) % 2;
        let count = others.len().saturating_sub(surplus);
        wanted.extend(others.into_iter().take(count).map(|(node, _)| *node));
        wanted
    }

    /// Returns true if the voters that answer are a majority before and after the change.
    fn is_safe(&self, next: &BTreeSet<NodeId>) -> bool {
        let both = Voters::new(vec![self.voters.newest(), next.clone()]);
        both.is_quorum(|node| self.answering.contains(node))
    }
}

/// Returns the next step, or `None` if the members match the plan, or nothing can be done now.
pub(super) fn next_step(seen: &Seen<'_>) -> Option<Step> {
    let Seen { own, plan, voters, members, .. } = seen;
    if voters.is_joint() {
        return Some(Step::ChangeMembership(MembershipChange::FinishVoters));
    }
    let current = voters.newest();
    let wanted = seen.wanted_voters();
    if wanted != current && seen.is_safe(&wanted) {
        return Some(Step::ChangeMembership(MembershipChange::SetVoters(wanted)));
    }
    if current.contains(own) && seen.must_leave(*own) {
        let can_lead =
            |node: &NodeId| seen.answering.contains(node) && !seen.must_leave(*node) && node != own;
        let successors: BTreeSet<NodeId> = current.iter().copied().filter(can_lead).collect();
        if !successors.is_empty() {
            return Some(Step::TransferLeadership(successors));
        }
    }
    if let Some(plan) = without_finished(seen) {
        return Some(Step::ChangePlan(plan));
    }
    let is_removed = |node: &&NodeId| !plan.members.contains_key(*node) && !current.contains(*node);
    let removed: BTreeSet<NodeId> = members.keys().filter(is_removed).copied().collect();
    if removed.is_empty() {
        return None;
    }
    Some(Step::ChangeMembership(MembershipChange::RemoveLearners(removed)))
}

/// Returns the plan without finished or abandoned replacements and expired invitations, or `None` if it has none.
fn without_finished(seen: &Seen<'_>) -> Option<MembershipPlan> {
    let mut next = seen.plan.clone();
    next.members.retain(|node, planned| {
        let has_left = !seen.voters.contains(*node) && seen.must_leave(*node);
        let is_expired = planned.join_until_us < seen.now_us && !seen.members.contains_key(node);
        !has_left && !is_expired && !seen.is_abandoned(*node, planned)
    });
    let left: BTreeSet<NodeId> = next.members.keys().copied().collect();
    for planned in next.members.values_mut() {
        // A node that replaces a failed replacement takes over its task.
        while planned.replaces != NOBODY && !left.contains(&planned.replaces) {
            let gone = seen.plan.members.get(&planned.replaces);
            planned.replaces = gone.map_or(NOBODY, |gone| gone.replaces);
        }
    }
    if next == *seen.plan {
        return None;
    }
    next.version += 1;
    Some(next)
}

#[cfg(test)]
mod next_step_test;
