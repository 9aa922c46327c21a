//! `/v1/members`, `/v1/seats`, `/v1/form` and `/v1/drain`: lists the members of the cluster, and changes them.
//!
//! A request changes only the *membership plan*, a record in the replicated state. The leader then moves Raft's
//! membership towards that plan (`tasks/members.rs`).
//!
//! A new node takes a *seat*, a stable position such as "pod 2", whose node gets a new id with each new data directory.
//!
//! `/v1/form` starts a new cluster. `/v1/drain` keeps this node from leading, for example before maintenance.
//! `/v1/members/ID/lead` transfers leadership.

use std::collections::BTreeSet;

use axum::Json;
use axum::extract::Path;
use quorate_admin_api::{
    Done, Drain, ErrorCode, Formed, Founders, LAG_MAX, MemberStatus, OpenSeat, rfc3339,
};
use quorate_core::query;
use quorate_core::records::MembershipPlan;
use quorate_core::seat::{SEAT_MAX, reserve, seat_of};
use quorate_raft::ProposeError;
use quorate_raft::types::NodeId;

use super::error::{HttpError, Reply};
use super::request::JsonBody;
use super::state::Admin;
use crate::tasks::formation::Obstacle;
use crate::tasks::leadership::wait_for_successors;
use crate::tasks::members::{Members, NOBODY, seats};
use crate::tasks::roll_call::roll_call;

/// Maximum number of nodes in a plan.
const NODES_MAX: usize = 64;

pub(super) async fn list(admin: Admin) -> Reply<Vec<MemberStatus>> {
    let mut members = admin.group()?.members().list().await?;
    // The leader's note also names the pauses, which hold on all nodes.
    let status = admin.status();
    if let Some(leader) = members.iter_mut().find(|member| member.id == status.node_id) {
        let pauses = status.paused.iter().map(|pause| format!("on all nodes, {pause}"));
        leader.note =
            leader.note.take().into_iter().chain(pauses).reduce(|all, next| all + "; " + &next);
    }
    Ok(Json(members))
}

pub(super) async fn open_seat(admin: Admin, Path(seat): Path<u64>) -> Reply<OpenSeat> {
    Ok(Json(admin.group()?.members().open_seat(seat).await?))
}

pub(super) async fn founders(admin: Admin) -> Reply<Founders> {
    let founders = admin.group()?.formation().founders().await.map_err(not_formed)?;
    let incarnations = founders
        .into_iter()
        .map(|(id, member)| (id.to_string(), hex::encode(member.incarnation)))
        .collect();
    Ok(Json(Founders { incarnations }))
}

pub(super) async fn form(admin: Admin) -> Reply<Formed> {
    // `command` makes one attempt to form the cluster. It returns false if this node belongs to a cluster already.
    let formed = admin.group()?.formation().command().await.map_err(not_formed)?;
    Ok(Json(Formed { formed }))
}

fn not_formed(obstacle: Obstacle) -> HttpError {
    let message = format!("no cluster was formed: {obstacle}");
    match obstacle {
        Obstacle::Unanswered { .. }
        | Obstacle::NotFirst
        | Obstacle::NotSaved(_)
        | Obstacle::Raft(_) => HttpError::unavailable(ErrorCode::NotFormed, message)
            .hint("start all nodes of [cluster.peers], and try again"),
        Obstacle::Cluster(_) | Obstacle::Configuration(_) => {
            HttpError::conflict(ErrorCode::NotFormed, message)
        }
        Obstacle::Unconfirmed { .. } => {
            HttpError::unavailable(ErrorCode::OutcomeUnknown, obstacle.to_string())
                .hint("run the command again")
        }
    }
}

pub(super) async fn remove(admin: Admin, Path(node): Path<NodeId>) -> Reply<Done> {
    admin.group()?.members().remove(node).await.map(|()| Json(Done {}))
}

pub(super) async fn lead(admin: Admin, Path(node): Path<NodeId>) -> Reply<Done> {
    admin.group()?.members().make_leader(node).await.map(|()| Json(Done {}))
}

pub(super) async fn drain(admin: Admin, JsonBody(drain): JsonBody<Drain>) -> Reply<Drain> {
    admin.group()?.members().set_drained(drain.drained);
    Ok(Json(drain))
}

impl Members {
    /// Lists the members and the reserved ids.
    pub async fn list(&self) -> Result<Vec<MemberStatus>, HttpError> {
        let plan = self.plan().await?;
        let membership = self.node.consensus.membership();
        // The leader's view says which nodes answer, and how far each is behind.
        let leader_view = self.seen(&plan, &membership);
        let nodes: BTreeSet<NodeId> =
            plan.members.keys().chain(membership.members.keys()).copied().collect();
        let mut list = Vec::new();
        for id in nodes {
            let has_joined = membership.members.contains_key(&id);
            // Says how the node differs from the plan, for example that it has not joined yet, or is leaving.
            let deviation = leader_view.note(id);
            list.push(MemberStatus {
                id,
                voter: membership.voters.contains(id),
                answers: leader_view.answering.contains(&id),
                behind: if has_joined { leader_view.behind.get(&id).copied() } else { None },
                state: deviation.as_ref().map(|note| note.state.clone()),
                note: deviation.map(|note| note.text),
            });
        }
        Ok(list)
    }

    /// Reserves an id in a seat that has no node. Until the reservation expires, a node with an empty data directory
    /// can take the seat.
    pub async fn open_seat(&self, seat: u64) -> Result<OpenSeat, HttpError> {
        if !(1..=SEAT_MAX).contains(&seat) {
            return Err(HttpError::invalid(format!("a seat is a number from 1 to {SEAT_MAX}")));
        }
        let until_us = self.reservation_expiry_us();
        let plan = self.change_plan(|plan| self.add_reservation(plan, seat, until_us)).await?;
        // Report the newest id of the seat, which is its highest. It is reserved, or a node has just joined with it.
        let node_id = plan.members.into_keys().rfind(|node| seat_of(*node) == seat);
        let node_id = node_id.expect("the plan has the reservation");
        Ok(OpenSeat { node_id, valid_until: rfc3339(until_us) })
    }

    /// Reserves an id of `seat` in the plan until `until_us`, unless the seat has a node.
    fn add_reservation(
        &self,
        plan: &mut MembershipPlan,
        seat: u64,
        until_us: u64,
    ) -> Result<(), HttpError> {
        let members = self.node.consensus.members();
        // A seat has two nodes while one replaces the other. The last is the newer one.
        if let Some(node) = seats::occupants(plan, &members, seat).last() {
            return self.check_just_taken(plan, seat, *node);
        }
        let reserved = seats::reservation(plan, &members, seat);
        if let Some(planned) = reserved.and_then(|node| plan.members.get_mut(&node)) {
            // The seat is open already, and stays open for longer.
            planned.join_until_us = until_us;
            return Ok(());
        }
        check_room(plan)?;
        let replaces = NOBODY;
        reserve(plan, seat, replaces, until_us);
        Ok(())
    }

    /// Handles a request to open a seat that `node` already occupies. Such a request fails, with one exception.
    ///
    /// With `cluster.seats-only`, a restore or repair opens the seats by itself. So a node may take its seat just
    /// before the operator asks to open it. The request then succeeds, because the operator wanted a node in that seat.
    fn check_just_taken(
        &self,
        plan: &MembershipPlan,
        seat: u64,
        node: NodeId,
    ) -> Result<(), HttpError> {
        if self.node.settings.has_only_seats && self.has_just_taken_open_seat(plan, node) {
            return Ok(());
        }
        let message = format!("node {node} has seat {seat}");
        Err(HttpError::conflict(ErrorCode::SeatTaken, message)
            .hint("a node that has lost its data takes its seat again by itself"))
    }

    /// Removes a node from the plan. Refuses if too few of the other voters are present at a roll call.
    pub async fn remove(&self, node: NodeId) -> Result<(), HttpError> {
        let remove_from = |plan: &mut MembershipPlan, present: &BTreeSet<NodeId>| {
            if plan.members.remove(&node).is_none() {
                return Err(unknown_node(node));
            }
            // An empty node may have claimed the seat. That reservation would leave the seat open.
            let members = self.node.consensus.members();
            if let Some(claim) = seats::reservation(plan, &members, seat_of(node)) {
                plan.members.remove(&claim);
            }
            self.check_majority_without(node, plan, present)
        };
        let plan = self.plan().await?;
        // Refuse at once if it would not help that everybody is present.
        remove_from(&mut plan.clone(), &plan.members.keys().copied().collect())?;
        let allows = |present: &BTreeSet<NodeId>| remove_from(&mut plan.clone(), present).is_ok();
        let present = roll_call(&self.node, allows).await;
        self.change_plan(|plan| remove_from(plan, &present)).await?;
        Ok(())
    }

    /// Fails if `node` is a voter, and no majority of the voters that remain in `plan` is `present`.
    fn check_majority_without(
        &self,
        node: NodeId,
        plan: &MembershipPlan,
        present: &BTreeSet<NodeId>,
    ) -> Result<(), HttpError> {
        let membership = self.node.consensus.membership();
        // During a joint consensus there are two sets of voters. Use the one that will stay.
        let mut remaining_voters = membership.voters.newest();
        remaining_voters.retain(|voter| plan.members.contains_key(voter));
        let silent: Vec<NodeId> = remaining_voters.difference(present).copied().collect();
        let answering = remaining_voters.len() - silent.len();
        let keeps_majority = answering > remaining_voters.len() / 2;
        if membership.voters.contains(node) && !keeps_majority {
            let advice = self.seat_advice(silent.first().copied());
            return Err(majority_lost(node, answering, &silent, &advice));
        }
        Ok(())
    }

    /// Says how to replace the node `replaces`, or else to add a node.
    fn seat_advice(&self, replaces: Option<NodeId>) -> String {
        if self.node.settings.seat.is_none() {
            return "this cluster has no seats, so see \"Move to seats\" in the manual".to_owned();
        }
        match replaces {
            Some(node) => {
                let seat = seat_of(node);
                format!("start a node with the files of seat {seat} and an empty data directory")
            }
            None => "run `quorate identity seat` and `quorate cluster seat open`".to_owned(),
        }
    }

    /// Makes a voter the leader.
    pub async fn make_leader(&self, node: NodeId) -> Result<(), HttpError> {
        let consensus = &self.node.consensus;
        // Confirm that this node leads.
        consensus.read_index().await.map_err(|_| consensus.not_leader())?;
        if node == self.node.id() {
            return Ok(());
        }
        let status = consensus.status();
        let refuse = |problem: &str| {
            Err(HttpError::conflict(ErrorCode::CannotLead, format!("node {node} {problem}")))
        };
        if !status.voters.newest().contains(&node) {
            return refuse("has no vote, so it cannot lead");
        }
        if consensus.voter_reports().get(&node).is_some_and(|report| report.is_drained) {
            return refuse(
                "is drained, or has stalled: `quorate cluster status` says how to end that",
            );
        }
        let successor = BTreeSet::from([node]);
        let is_far_behind = status.missing_entries(node) > LAG_MAX;
        // A node that is only a little behind gets a moment to catch up.
        let has_caught_up =
            !is_far_behind && !wait_for_successors(&self.node, &successor).await.is_empty();
        if !consensus.status().answering.contains(&node) {
            return refuse("does not answer");
        }
        if !has_caught_up {
            return refuse("lacks too many log entries: try again when it has copied them");
        }
        self.transfer_to(&successor).await.map_err(|problem| {
            HttpError::unavailable(ErrorCode::OutcomeUnknown, problem.to_string())
                .hint("see `quorate cluster status`")
        })?;
        // Another node with a longer log can win the election.
        if consensus.leadership().leader != Some(node) {
            return refuse("was not elected: try again");
        }
        Ok(())
    }

    /// While this node is drained, it transfers leadership whenever another voter can lead. Either call also ends
    /// the time in which a node avoids leading after a stall.
    pub fn set_drained(&self, is_drained: bool) {
        tracing::info!(is_drained, "an operator has drained this node, or ended that");
        self.is_drained.send_replace(is_drained);
        self.node.stalls.forget_giving_way();
    }

    /// Returns the newest plan. Fails on a follower, and in a new or restored cluster that has no plan of its own yet.
    async fn plan(&self) -> Result<MembershipPlan, HttpError> {
        let consensus = &self.node.consensus;
        consensus.read_index().await.map_err(|_| consensus.not_leader())?;
        let plan = query::membership_plan(&*self.node.state.view())?;
        // Restored data still has the plan of the old cluster.
        plan.filter(|plan| plan.cluster == self.node.local_node.cluster()).ok_or_else(|| {
            HttpError::unavailable(ErrorCode::Busy, "the cluster has just begun").hint("try again")
        })
    }

    /// Changes the plan, and returns the new one. `change` runs again if the plan changed meanwhile.
    async fn change_plan(
        &self,
        change: impl Fn(&mut MembershipPlan) -> Result<(), HttpError>,
    ) -> Result<MembershipPlan, HttpError> {
        loop {
            let mut plan = self.plan().await?;
            change(&mut plan)?;
            // `core` accepts a plan only if its version directly follows the stored one. So `propose` returns false if
            // another change came first.
            plan.version += 1;
            let is_changed = self.propose(plan.clone()).await.map_err(|error| match error {
                ProposeError::Discarded => {
                    let message = "the leader changed, so the members may or may not change";
                    HttpError::unavailable(ErrorCode::OutcomeUnknown, message)
                        .hint("see `quorate cluster status`")
                }
                ProposeError::NotLeader | ProposeError::Level { .. } | ProposeError::Stopped(_) => {
                    self.node.consensus.not_leader().into()
                }
            })?;
            if is_changed {
                return Ok(plan);
            }
        }
    }
}

/// Fails if the plan has no room for one more node.
fn check_room(plan: &MembershipPlan) -> Result<(), HttpError> {
    if plan.members.len() < NODES_MAX {
        return Ok(());
    }
    let message = format!("the cluster has {NODES_MAX} nodes already");
    Err(HttpError::conflict(ErrorCode::TooManyNodes, message))
}

fn unknown_node(node: NodeId) -> HttpError {
    HttpError::conflict(ErrorCode::NodeUnknown, format!("the cluster has no node {node}"))
        .hint("`quorate cluster status` lists the nodes")
}

/// Returns the error for removing `node`, if too few of the other voters answer. `silent` are those that do not.
/// `advice` says how to replace the first of them, or how to add a node if there is none.
fn majority_lost(node: NodeId, answering: usize, silent: &[NodeId], advice: &str) -> HttpError {
    // If no voter is silent, the majority is missing only because no voter would remain.
    let Some(first_silent) = silent.first() else {
        let message = format!("node {node} is the only voter, so the cluster would end");
        return HttpError::conflict(ErrorCode::MajorityLost, message)
            .hint(&format!("add another node first: {advice}"));
    };
    let voters = answering + silent.len();
    let message = format!(
        "without node {node} only {answering} of {voters} voters would answer, and nothing could be \
         written: {}",
        are_silent(silent),
    );
    let hint = format!("start node {first_silent}, or replace it first: {advice}");
    HttpError::conflict(ErrorCode::MajorityLost, message).hint(&hint)
}

/// Returns a clause such as "node 2 is silent", or "nodes 2, 3 and 4 are silent".
fn are_silent(nodes: &[NodeId]) -> String {
    let mut ids: Vec<String> = nodes.iter().map(NodeId::to_string).collect();
    let last = ids.pop().unwrap_or_default();
    if ids.is_empty() {
        return format!("node {last} is silent");
    }
    format!("nodes {} and {last} are silent", ids.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verb_agrees_with_the_number_of_silent_nodes() {
        assert_eq!(are_silent(&[2]), "node 2 is silent");
        assert_eq!(are_silent(&[2, 3]), "nodes 2 and 3 are silent");
        assert_eq!(are_silent(&[2, 3, 1004]), "nodes 2, 3 and 1004 are silent");
    }
}
