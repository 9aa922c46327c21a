//! The leader's side of seats: admits a node with an empty data directory to its seat.
//!
//! A *seat* is a stable position in the cluster, such as "pod 2". Raft must not see a node that has lost its disk as
//! the same node, so each new data directory gets a new id: seat 2 has the ids 2, 1002, 2002 and so on.
//!
//! The *plan* is the replicated record of the wanted members. A seat goes through these states:
//!
//! - *Closed*: the plan has no id of the seat. A node that asks must wait until an operator opens it.
//! - *Open*: the plan has reserved an id, and the node that asks gets it. It joins as a learner.
//! - *Occupied*: a member has the seat, and no other data directory gets it while that member answers.
//! - *Claimed*: the member does not answer, and a different data directory has asked, so the plan has reserved an id for
//!   it. Once the member has been silent for long enough, the new node replaces it, and takes over its vote. If the
//!   member answers, the claim is dropped. The claim is replicated, so elections and restarts do not prolong the wait.
//!
//! The leader first reserves the id in the plan, and then adds the node to Raft's membership. If it fails between the
//! two steps, the next leader finds the reservation.
//!
//! The plan marks a node that has taken a seat with [`SEAT_KEY`] as its `join_key`. The other members have formed the
//! cluster, or have joined with a token of an earlier release. Each of them occupies the seat of its id.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::query;
use quorate_core::records::{MembershipPlan, PlannedMember};
use quorate_core::seat::{RESERVATION_TIME, SEAT_KEY, reserve, seat_of};
use quorate_raft::membership::{Membership, MembershipChange};
use quorate_raft::network::acknowledged::DurableLogEnd;
use quorate_raft::rpc::{NodeName, SeatAnswer, SeatRequest};
use quorate_raft::types::{Member, NodeId};

use super::{Members, MembersError, NOBODY};
use crate::health::{self, Problem, Verdict};

/// A node that waits for its seat asks again within this time.
const REQUEST_INTERVAL_MAX: Duration = Duration::from_secs(10);

impl Members {
    /// Answers a node that wants to take its seat. If the answer gets lost, the node can ask again.
    pub(crate) async fn seat(&self, request: SeatRequest) -> SeatAnswer {
        if !self.node.has_cluster() {
            return SeatAnswer::NoCluster;
        }
        let Verdict { leader, problem, .. } = health::verdict(&self.node);
        if leader == Some(self.node.id()) {
            return match self.admit(request).await {
                Ok(node) => SeatAnswer::Seated { cluster: self.node.local_node.cluster(), node },
                Err(error) => SeatAnswer::Refused { reason: error.to_string() },
            };
        }
        if let Some(leader) = leader
            && let Some(member) = self.node.consensus.members().remove(&leader)
        {
            return SeatAnswer::NotLeader { leader: member.raft };
        }
        let reason = match problem {
            Some(problem @ Problem::NoMajority(_)) => format!(
                "{problem}. Start the nodes that have their data. If most have lost it for good, run \
                 `quorate repair quorum` on a node that is left"
            ),
            _ => "the cluster has no leader".to_owned(),
        };
        SeatAnswer::NoLeader { reason }
    }

    /// Returns the seats in which a node waits for `quorate cluster seat open`.
    pub fn closed_seats(&self) -> Vec<u64> {
        let now = self.node.driver.now();
        let last_requests = self.node.health_signs.closed_seats.lock();
        last_requests
            .iter()
            .filter(|(_, asked_at)| {
                now.saturating_duration_since(**asked_at) < REQUEST_INTERVAL_MAX
            })
            .map(|(seat, _)| *seat)
            .collect()
    }

    /// Adds the asking node as a learner, and returns its id.
    async fn admit(&self, request: SeatRequest) -> Result<NodeId, MembersError> {
        let SeatRequest { seat, member, cluster_name } = request;
        let settings = &self.node.settings;
        let consensus = &self.node.consensus;
        if cluster_name != settings.cluster_name {
            return Err(MembersError::OtherClusterName { name: settings.cluster_name.clone() });
        }

        // Confirm the leadership and apply all committed entries, so that the plan below is the newest one.
        consensus.read_index().await?;
        let silence = settings.tuning.seat_silence;
        let absent = self.silence.silent_members(&self.node, settings.timing.silence_max());
        let silent = self.silence.silent_members(&self.node, silence);
        let mut plan = self.plan_of_this_cluster()?;
        let membership = consensus.membership();
        // A membership that is not committed could still be lost with this leader. A joint one is in the middle of a
        // change of voters.
        if !membership.is_committed || membership.voters.is_joint() {
            return Err(MembersError::Changing);
        }

        let occupants = occupants(&plan, &membership.members, seat);
        // The node was admitted before, and the answer got lost.
        if let Some(&newest) = occupants.last()
            && self.is_same_directory(&membership, newest, &member)
        {
            return Ok(newest);
        }
        if let Some(&node) = occupants.iter().find(|occupant| !absent.contains(occupant)) {
            return Err(MembersError::SeatOccupied { node, silence });
        }

        let node = match self.unexpired_reservation(&plan, &membership, seat) {
            Some(node) => node,
            None if occupants.is_empty() => return Err(self.refuse_closed_seat(seat)),
            None => self.claim(&mut plan, &membership, seat).await?,
        };
        // Either this leader has seen the whole silence, or earlier leaders have left the claim in place. A recent answer
        // outweighs the claim's age, which wall clocks can overstate.
        let is_old_claim = self.age_of_reservation(&plan.members[&node]) >= silence;
        let answering = consensus.answering(silence);
        let is_gone =
            |id: &NodeId| silent.contains(id) || (is_old_claim && !answering.contains(id));
        if let Some(&occupant) = occupants.iter().find(|occupant| !is_gone(occupant)) {
            return Err(MembersError::SeatOccupied { node: occupant, silence });
        }
        // A learner has no vote to pass on, so it leaves at once.
        let is_learner = |node: &NodeId| !membership.voters.contains(*node);
        if occupants.iter().any(is_learner) {
            plan.members.retain(|node, _| !(occupants.contains(node) && is_learner(node)));
            self.propose_next_version(&mut plan).await?;
        }
        self.node.health_signs.closed_seats.lock().remove(&seat);
        tracing::info!(seat, node, address = member.raft, "a new node takes its seat");
        let add = MembershipChange::SetMembers(BTreeMap::from([(node, member)]));
        consensus.change_membership(&membership, add).await?;
        Ok(node)
    }

    /// Like [`reservation`], but only until the time to join has ended.
    fn unexpired_reservation(
        &self,
        plan: &MembershipPlan,
        membership: &Membership,
        seat: u64,
    ) -> Option<NodeId> {
        let node = reservation(plan, &membership.members, seat)?;
        // `passed_us` is the current time, taken as the median of the voters' clocks.
        let has_expired = plan.members[&node].join_until_us < self.passed_us();
        if has_expired { None } else { Some(node) }
    }

    /// Records the request, so that [`Self::closed_seats`] can tell operators about it. Returns the refusal.
    fn refuse_closed_seat(&self, seat: u64) -> MembersError {
        self.node.health_signs.closed_seats.lock().insert(seat, self.node.driver.now());
        MembersError::SeatClosed { seat }
    }

    /// Fails in a new cluster that has no plan yet, and in a restored one that still has the plan of its origin.
    fn plan_of_this_cluster(&self) -> Result<MembershipPlan, MembersError> {
        match query::membership_plan(&*self.node.state.view())? {
            Some(plan) if plan.cluster == self.node.local_node.cluster() => Ok(plan),
            _ => Err(MembersError::Changing),
        }
    }

    /// Returns true if the member `node` has the same data directory as the `asking` node, and that directory has lost
    /// nothing.
    fn is_same_directory(&self, membership: &Membership, node: NodeId, asking: &Member) -> bool {
        // The incarnation is the random id of a data directory.
        if membership.members[&node].incarnation != asking.incarnation {
            return false;
        }
        // The nodes that have formed the cluster have the first id of their seat, such as 2 in seat 2. Such a node
        // asks only because the new leader has not called it yet.
        let has_first_id = node == seat_of(node);
        if has_first_id {
            return true;
        }
        // A node with a later id, such as 1002, asks only while it has no log. That is harmless if the answer to its
        // last request got lost. But a node that has a vote, or has acknowledged entries, had a log and has lost it.
        let name = NodeName { node, incarnation: asking.incarnation };
        let had_log = membership.voters.contains(node)
            || self.acknowledged.by(name) != DurableLogEnd::default();
        !had_log
    }

    /// Reserves the next id of a seat, as the replacement of the seat's absent nodes.
    async fn claim(
        &self,
        plan: &mut MembershipPlan,
        membership: &Membership,
        seat: u64,
    ) -> Result<NodeId, MembersError> {
        let (voters, learners): (Vec<NodeId>, Vec<NodeId>) =
            occupants(plan, &membership.members, seat)
                .into_iter()
                .partition(|node| membership.voters.contains(*node));
        let replaces = match (voters.last(), learners.last()) {
            (Some(voter), _) => *voter,
            // The learner was to replace a node, but never got its vote. The new node replaces that node instead.
            (None, Some(learner)) => plan.members[learner].replaces,
            (None, None) => NOBODY,
        };
        let node = reserve(plan, seat, replaces, self.reservation_expiry_us());
        self.propose_next_version(plan).await?;
        Ok(node)
    }

    async fn propose_next_version(&self, plan: &mut MembershipPlan) -> Result<(), MembersError> {
        plan.version += 1;
        let is_changed = self.propose(plan.clone()).await?;
        if is_changed { Ok(()) } else { Err(MembersError::Changing) }
    }

    /// Returns the time since an id was reserved, by the clocks of most voters.
    fn age_of_reservation(&self, planned: &PlannedMember) -> Duration {
        let time_left = planned.join_until_us.saturating_sub(self.passed_us());
        RESERVATION_TIME.saturating_sub(Duration::from_micros(time_left))
    }

    /// Returns true if `node` has joined in a seat without replacing another node, and the time for which that seat was
    /// opened has not ended yet.
    pub(crate) fn has_just_taken_open_seat(&self, plan: &MembershipPlan, node: NodeId) -> bool {
        plan.members.get(&node).is_some_and(|planned| {
            planned.join_key == SEAT_KEY
                && planned.replaces == NOBODY
                && planned.join_until_us >= self.passed_us()
        })
    }
}

/// Returns the planned members in a seat, oldest first. There are two while one replaces the other.
pub(crate) fn occupants(
    plan: &MembershipPlan,
    members: &BTreeMap<NodeId, Member>,
    seat: u64,
) -> Vec<NodeId> {
    let planned = plan.members.keys().copied();
    planned.filter(|node| seat_of(*node) == seat && members.contains_key(node)).collect()
}

/// Returns the id that the plan has reserved for the next node of a seat, if no node has joined with it yet.
pub(crate) fn reservation(
    plan: &MembershipPlan,
    members: &BTreeMap<NodeId, Member>,
    seat: u64,
) -> Option<NodeId> {
    let (node, planned) = plan.members.iter().rfind(|(node, _)| seat_of(**node) == seat)?;
    let is_reserved = planned.join_key == SEAT_KEY && !members.contains_key(node);
    if is_reserved { Some(*node) } else { None }
}
