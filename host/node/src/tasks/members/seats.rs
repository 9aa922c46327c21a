//! Admits a node with an empty data directory to its seat, as a learner with a new id.
//!
//! The leader first reserves the id in the plan, and then adds the data directory to the membership. If it fails
//! between the two steps, the next leader finds the reservation. The vote moves as in any other replacement.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_admin_api::Health;
use quorate_core::records::{MembershipPlan, PlannedMember};
use quorate_core::{levels, query};
use quorate_raft::membership::{Membership, MembershipChange};
use quorate_raft::network::acknowledged::DurableLogEnd;
use quorate_raft::rpc::{NodeName, SeatAnswer, SeatRequest};
use quorate_raft::seat::{next_id, seat_of};
use quorate_raft::types::{Member, NodeId};
use quorate_runtime::drive::Instant;

use super::{INVITATION_TIME, Members};
use crate::context::NodeContext;
use crate::health::{self, NO_MAJORITY};
use crate::tasks::level_upgrade::LevelUpgrader;

/// The key of a planned member that needs no token. Its certificate proves the seat.
pub(super) const SEAT_KEY: [u8; 32] = [0xff; 32];

/// A waiting node asks for its seat again within this time.
const ASKS_AGAIN: Duration = Duration::from_secs(10);

const CHANGING: &str = "the members of the cluster are being changed";

/// The time since which this leader has called each member, by term and id. A member that has never answered
/// is silent only since then. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Watched(Arc<Mutex<BTreeMap<(u64, NodeId), Instant>>>);

impl Watched {
    pub(super) fn update(&self, node: &NodeContext) {
        let (leadership, now) = (node.consensus.leadership(), node.driver.now());
        let members = node.consensus.members().into_keys().filter(|_| leadership.is_leader);
        let keys = members.map(|member| (leadership.term, member));
        let mut since = self.0.lock();
        *since = keys.map(|key| (key, since.get(&key).copied().unwrap_or(now))).collect();
    }

    /// Returns the members that have not answered this leader for so long that they can lose their seat.
    pub(super) fn silent(&self, node: &NodeContext) -> BTreeSet<NodeId> {
        let (silence, now) = (node.settings.tuning.seat_silence, node.driver.now());
        let (term, answering) =
            (node.consensus.leadership().term, node.consensus.answering(silence));
        let since = self.0.lock();
        let watched_long = since.iter().filter_map(|((in_term, member), at)| {
            (*in_term == term && now.saturating_duration_since(*at) >= silence).then_some(*member)
        });
        watched_long.filter(|member| *member != node.id() && !answering.contains(member)).collect()
    }
}

impl Members {
    /// Answers a node that wants to take its seat. If the answer gets lost, the node can ask again.
    pub(crate) async fn seat(&self, request: SeatRequest) -> SeatAnswer {
        let cluster = self.node.local_node.cluster();
        if cluster == [0; 16] {
            return SeatAnswer::NoCluster;
        }
        let Health { leader, problem, .. } = health::verdict(&self.node);
        if leader == Some(self.node.id()) {
            return match self.admit(request).await {
                Ok(node) => SeatAnswer::Seated { cluster, node },
                Err(reason) => SeatAnswer::Refused { reason },
            };
        }
        if let Some(leader) = leader.and_then(|it| self.node.consensus.members().remove(&it)) {
            return SeatAnswer::NotLeader { leader: leader.raft };
        }
        let reason = match problem {
            Some(problem) if problem.starts_with(NO_MAJORITY) => format!(
                "{problem}. Start the nodes that have their data. If most have lost it for good, run \
                 `quorate repair quorum` on a node that is left"
            ),
            _ => "the cluster has no leader".to_owned(),
        };
        SeatAnswer::NoLeader { reason }
    }

    /// Returns the seats in which a node waits for `quorate cluster seat open`.
    pub fn closed_seats(&self) -> Vec<u64> {
        let (now, asked) = (self.node.driver.now(), self.node.health_signs.closed_seats.lock());
        let recent =
            asked.iter().filter(|(_, at)| now.saturating_duration_since(**at) < ASKS_AGAIN);
        recent.map(|(seat, _)| *seat).collect()
    }

    /// Returns the id of the data directory, or the reason why its node must ask again later.
    async fn admit(&self, request: SeatRequest) -> Result<NodeId, String> {
        let SeatRequest { seat, member, cluster_name } = request;
        let NodeContext { consensus, settings, state, local_node, .. } = &self.node;
        if cluster_name != settings.cluster_name {
            return Err(format!("cluster.name is {:?} on the leader", settings.cluster_name));
        }
        consensus.read_index().await.map_err(|error| error.to_string())?;
        let silent = self.watched.silent(&self.node);
        if self.check_seat_level().is_err() {
            // Founders that were lost at once have never told their levels. All nodes in seats support them.
            let upgrader =
                LevelUpgrader { node: self.node.clone(), announced: self.announced.clone() };
            let is_lost = |node| settings.seat.is_some() && silent.contains(&node);
            upgrader.raise_levels(is_lost).await.map_err(|fault| fault.to_string())?;
            self.check_seat_level()?;
        }
        let plan = query::membership_plan(&*state.view()).map_err(|fault| fault.to_string())?;
        let plan = plan.filter(|plan| plan.cluster == local_node.cluster()).ok_or(CHANGING)?;
        let membership = consensus.membership();
        // A new leader might not know a membership that is not committed.
        if !membership.is_committed || membership.voters.is_joint() {
            return Err(CHANGING.to_owned());
        }
        let occupants = occupants(&plan, &membership.members, seat);
        let same = |node: &&NodeId| self.is_same_directory(&membership, **node, &member);
        if let Some(node) = occupants.last().filter(same) {
            return Ok(*node);
        }
        if let Some(node) = occupants.iter().find(|it| !silent.contains(it)) {
            let seconds = settings.tuning.seat_silence.as_secs();
            return Err(format!("node {node} is replaced when it has been silent for {seconds} s"));
        }
        let is_valid = |node: &NodeId| plan.members[node].join_until_us >= self.passed_us();
        let node = match reservation(&plan, &membership.members, seat).filter(is_valid) {
            Some(node) => node,
            None if occupants.is_empty() => {
                self.node.health_signs.closed_seats.lock().insert(seat, self.node.driver.now());
                return Err(format!(
                    "the seat is not open. `quorate cluster seat open {seat}` admits this node"
                ));
            }
            None => self.plan_replacement(plan, &membership, seat).await?,
        };
        self.node.health_signs.closed_seats.lock().remove(&seat);
        tracing::info!(seat, node, address = member.raft, "a new node takes its seat");
        let add = MembershipChange::SetMembers(BTreeMap::from([(node, member)]));
        consensus.change_membership(&membership, add).await?;
        Ok(node)
    }

    /// Returns true if `node` is the asking data directory, and has forgotten nothing.
    fn is_same_directory(&self, membership: &Membership, node: NodeId, asking: &Member) -> bool {
        let name = NodeName { node, incarnation: asking.incarnation };
        // A node asks under the first id of its seat. With a later id, it asks only before it has a log.
        let had_log = node != seat_of(node)
            && (membership.voters.contains(node)
                || self.acknowledged.by(name) != DurableLogEnd::default());
        membership.members[&node].incarnation == asking.incarnation && !had_log
    }

    /// Reserves the next id of a seat, in place of its silent nodes.
    async fn plan_replacement(
        &self,
        mut plan: MembershipPlan,
        membership: &Membership,
        seat: u64,
    ) -> Result<NodeId, String> {
        let (voters, learners): (Vec<_>, Vec<_>) = occupants(&plan, &membership.members, seat)
            .into_iter()
            .partition(|node| membership.voters.contains(*node));
        // A learner has no vote to pass on, so it leaves at once. The new node takes over its task.
        let task = learners.last().map_or(0, |node| plan.members[node].replaces);
        plan.members.retain(|node, _| !learners.contains(node));
        let replaces = voters.last().copied().unwrap_or(task);
        let until_us = self.token_start_us() + INVITATION_TIME.as_micros() as u64;
        let node = reserve(&mut plan, seat, replaces, until_us);
        plan.version += 1;
        let is_changed = self.propose(plan).await.map_err(|error| error.to_string())?;
        is_changed.then_some(node).ok_or_else(|| CHANGING.to_owned())
    }

    pub(crate) fn check_seat_level(&self) -> Result<(), String> {
        let levels = query::levels(&*self.node.state.view()).map_err(|fault| fault.to_string())?;
        if levels.core >= levels::SEATS {
            return Ok(());
        }
        Err("the cluster has just begun, or some nodes run a release without seats".to_owned())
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

/// Returns the id that waits for the next node of a seat.
pub(crate) fn reservation(
    plan: &MembershipPlan,
    members: &BTreeMap<NodeId, Member>,
    seat: u64,
) -> Option<NodeId> {
    let (node, planned) = plan.members.iter().rfind(|(node, _)| seat_of(**node) == seat)?;
    (planned.join_key == SEAT_KEY && !members.contains_key(node)).then_some(*node)
}

/// Adds the next id of a seat to the plan, and returns it.
pub(crate) fn reserve(
    plan: &mut MembershipPlan,
    seat: u64,
    replaces: NodeId,
    until_us: u64,
) -> NodeId {
    let node = next_id(seat, plan.next_node);
    plan.members
        .insert(node, PlannedMember { join_key: SEAT_KEY, join_until_us: until_us, replaces });
    plan.next_node = node + 1;
    node
}
