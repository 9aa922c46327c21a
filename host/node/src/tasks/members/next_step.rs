//! The next step towards the membership plan. A pure function, so that tests can try many cases.
//!
//! The *plan* lists the members that operators want. A planned member that `replaces` another one is its *successor*.
//! If it replaces none, that field is [`NOBODY`]. A planned node that has not joined yet is a *reservation*, which
//! expires at `join_until_us`.
//!
//! `tasks/members.rs` calls [`next_step`] on the leader, and carries the step out.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use quorate_core::records::{MembershipPlan, PlannedMember};
use quorate_core::seat::{SEAT_KEY, seat_of};
use quorate_raft::membership::{MembershipChange, Voters};
use quorate_raft::types::{Member, NodeId};

use super::NOBODY;
use super::seats::occupants;

/// The cluster as the leader sees it.
#[derive(Debug, Clone)]
pub(crate) struct Seen<'a> {
    /// The leader.
    pub(crate) own: NodeId,
    pub(crate) plan: &'a MembershipPlan,
    pub(crate) voters: &'a Voters,
    pub(crate) members: &'a BTreeMap<NodeId, Member>,
    /// Members that answered lately, and the leader.
    pub(crate) answering: BTreeSet<NodeId>,
    /// Members that have not answered for so long that a new node may replace them without an operator (`seats.rs`).
    pub(crate) silent: BTreeSet<NodeId>,
    /// Members that have all entries that were committed half a second ago. A limit on the number of
    /// missing entries would not do, because entries differ in size.
    pub(crate) caught_up: BTreeSet<NodeId>,
    /// Number of entries that each member lacks.
    pub(crate) behind: BTreeMap<NodeId, u64>,
    /// A time that most voters' clocks have passed, in microseconds since the Unix epoch. 0 if it is unknown.
    pub(crate) now_us: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    ChangeMembership(MembershipChange),
    /// Removes finished replacements and expired reservations from the plan.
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

    /// Returns the node that can replace `node` now, if there is one. Other successors of the same
    /// node may have died since they joined.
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

    /// Returns true for a learner that will never come back.
    ///
    /// This happens in a *seat*: a fixed position in the cluster, whose node gets a new id with each data directory.
    /// For example, the node in seat 2 starts with an empty directory, and joins as learner 1002. Then an operator puts
    /// the old directory back. Node 2 answers again, and no process will ever use the id 1002.
    fn is_abandoned(&self, node: NodeId, planned: &PlannedMember) -> bool {
        // This constant marks a node that has taken a seat.
        planned.join_key == SEAT_KEY
            && self.silent.contains(&node)
            && !self.voters.contains(node)
            && self.answering.contains(&planned.replaces)
    }

    /// Returns true for an id that was reserved for the successor of a node that answers again.
    fn is_void_claim(&self, node: NodeId, planned: &PlannedMember) -> bool {
        let occupants = occupants(self.plan, self.members, seat_of(node));
        planned.join_key == SEAT_KEY
            && !self.members.contains_key(&node)
            && occupants.iter().any(|occupant| self.answering.contains(occupant))
    }

    /// Returns the voters that the cluster should have now.
    fn wanted_voters(&self) -> BTreeSet<NodeId> {
        // Raft has two sets of voters while they change, but here no change is under way, so this is the only set.
        let current = self.voters.newest();
        // The leader leaves last, after another node has taken over.
        let stays = |node: &NodeId| *node == self.own || !self.must_leave(*node);
        let mut wanted: BTreeSet<NodeId> = current.iter().copied().filter(stays).collect();
        let mut additional = Vec::new();
        for (&node, planned) in &self.plan.members {
            let is_ready_learner = !current.contains(&node) && self.is_ready(node);
            if !is_ready_learner || self.must_leave(node) {
                continue;
            }
            // A successor takes over the vote of the node that it replaces. Any other learner would add a vote.
            let replaced = planned.replaces;
            if current.contains(&replaced) && self.successor(replaced) == Some(node) {
                wanted.insert(node);
            } else {
                additional.push(node);
            }
        }
        // An even number of voters survives no more failures than the odd number below it. So in that case, the last
        // additional node stays a learner.
        if (wanted.len() + additional.len()).is_multiple_of(2) {
            additional.pop();
        }
        wanted.extend(additional);
        wanted
    }

    /// Returns the other `voters` that answer, and that stay in the cluster.
    fn possible_leaders(&self, voters: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let can_lead = |node: &NodeId| {
            self.answering.contains(node) && !self.must_leave(*node) && *node != self.own
        };
        voters.iter().copied().filter(can_lead).collect()
    }

    /// Returns the members that are neither in the plan nor among `voters`.
    fn unplanned_learners(&self, voters: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let members = self.members.keys().copied();
        let unplanned = members.filter(|node| !self.plan.members.contains_key(node));
        unplanned.filter(|node| !voters.contains(node)).collect()
    }

    /// Returns true if the voters that answer are a majority before and after the change.
    fn is_safe(&self, next: &BTreeSet<NodeId>) -> bool {
        let old_and_new = Voters::new(vec![self.voters.newest(), next.clone()]);
        old_and_new.is_quorum(|node| self.answering.contains(node))
    }
}

/// Returns the next step, or `None` if the members match the plan, or nothing can be done now.
///
/// The first of these steps that is possible wins:
///
/// 1. Finish a change of the voters that is under way (joint consensus).
/// 2. Change the voters.
/// 3. Transfer leadership, if the leader must leave.
/// 4. Remove from the plan the members that have left, or that will never join.
/// 5. Remove the learners that are not in the plan.
pub(super) fn next_step(seen: &Seen<'_>) -> Option<Step> {
    if seen.voters.is_joint() {
        return Some(Step::ChangeMembership(MembershipChange::FinishVoters));
    }
    let current = seen.voters.newest();
    let wanted = seen.wanted_voters();
    if wanted != current && seen.is_safe(&wanted) {
        return Some(Step::ChangeMembership(MembershipChange::SetVoters(wanted)));
    }
    if current.contains(&seen.own) && seen.must_leave(seen.own) {
        let candidates = seen.possible_leaders(&current);
        if !candidates.is_empty() {
            return Some(Step::TransferLeadership(candidates));
        }
    }
    if let Some(plan) = without_finished(seen) {
        return Some(Step::ChangePlan(plan));
    }
    let removed = seen.unplanned_learners(&current);
    if removed.is_empty() {
        return None;
    }
    Some(Step::ChangeMembership(MembershipChange::RemoveLearners(removed)))
}

/// Returns the plan without finished or abandoned replacements and expired or void reservations, or `None` if it has none.
fn without_finished(seen: &Seen<'_>) -> Option<MembershipPlan> {
    let mut next = seen.plan.clone();
    next.members.retain(|node, planned| {
        let has_left = !seen.voters.contains(*node) && seen.must_leave(*node);
        let is_expired = planned.join_until_us < seen.now_us && !seen.members.contains_key(node);
        let is_void = seen.is_abandoned(*node, planned) || seen.is_void_claim(*node, planned);
        !has_left && !is_expired && !is_void
    });
    let remaining: BTreeSet<NodeId> = next.members.keys().copied().collect();
    for planned in next.members.values_mut() {
        planned.replaces = first_remaining(planned.replaces, seen.plan, &remaining);
    }
    if next == *seen.plan {
        return None;
    }
    next.version += 1;
    Some(next)
}

/// Follows `replaces` in the old `plan`, from `node` to the first member that remains, or else to [`NOBODY`]. So if C
/// replaces B, and B was to replace A but is gone, then C replaces A.
fn first_remaining(
    mut node: NodeId,
    plan: &MembershipPlan,
    remaining: &BTreeSet<NodeId>,
) -> NodeId {
    while node != NOBODY && !remaining.contains(&node) {
        node = plan.members.get(&node).map_or(NOBODY, |gone| gone.replaces);
    }
    node
}

#[cfg(test)]
mod next_step_test;
