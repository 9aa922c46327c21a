//! `/v1/members`, `/v1/seats`, `/v1/form` and `/v1/drain`: the members of the cluster, and changes of them.

use std::collections::BTreeSet;

use axum::Json;
use axum::extract::Path;
use quorate_admin_api::{
    Done, Drain, ErrorCode, Formed, Invitation, MemberStatus, NewMember, OpenSeat, rfc3339,
};
use quorate_core::query;
use quorate_core::records::{MembershipPlan, PlannedMember};
use quorate_raft::ProposeError;
use quorate_raft::seat::{SEAT_MAX, seat_of};
use quorate_raft::types::NodeId;

use super::error::{HttpError, Reply};
use super::request::JsonBody;
use super::state::Admin;
use crate::config::JoinToken;
use crate::tasks::formation::Obstacle;
use crate::tasks::leadership::wait_for_successors;
use crate::tasks::members::{INVITATION_TIME, LAG_MAX, Members, seats};

/// Largest number of nodes in a plan.
const NODES_MAX: usize = 64;

pub(super) async fn list(admin: Admin) -> Reply<Vec<MemberStatus>> {
    Ok(Json(admin.group()?.members().list().await?))
}

pub(super) async fn invite(admin: Admin, JsonBody(new): JsonBody<NewMember>) -> Reply<Invitation> {
    Ok(Json(admin.group()?.members().invite(new.replaces).await?))
}

pub(super) async fn open_seat(admin: Admin, Path(seat): Path<u64>) -> Reply<OpenSeat> {
    Ok(Json(admin.group()?.members().open_seat(seat).await?))
}

pub(super) async fn form(admin: Admin) -> Reply<Formed> {
    let formed = admin.group()?.formation().command().await.map_err(|obstacle| {
        let message = format!("no cluster was formed: {obstacle}");
        match obstacle {
            Obstacle::Waiting(_) => HttpError::unavailable(ErrorCode::NotFormed, message)
                .hint("start all nodes of [cluster.peers], and try again"),
            Obstacle::Cluster(_) | Obstacle::Configuration(_) => {
                HttpError::conflict(ErrorCode::NotFormed, message)
            }
            Obstacle::Unconfirmed(reason) => {
                HttpError::unavailable(ErrorCode::OutcomeUnknown, reason)
                    .hint("run the command again")
            }
        }
    })?;
    Ok(Json(Formed { formed }))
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
    /// Lists the members and the invited nodes.
    pub async fn list(&self) -> Result<Vec<MemberStatus>, HttpError> {
        let plan = self.plan().await?;
        let membership = self.node.consensus.membership();
        let seen = self.seen(&plan, &membership);
        let nodes: BTreeSet<NodeId> =
            plan.members.keys().chain(membership.members.keys()).copied().collect();
        let status = |id| MemberStatus {
            id,
            voter: membership.voters.contains(id),
            answers: seen.answering.contains(&id),
            behind: seen.behind.get(&id).copied().filter(|_| membership.members.contains_key(&id)),
            note: seen.note(id),
        };
        Ok(nodes.into_iter().map(status).collect())
    }

    /// Reserves an id for a new node, and makes a token with which the node can join.
    pub async fn invite(&self, replaces: Option<NodeId>) -> Result<Invitation, HttpError> {
        let secret: [u8; 16] = self.node.driver.random();
        let members = self.newest_addresses().into_iter();
        let members = members.filter_map(|member| member.raft.parse().ok()).collect();
        let mut token = JoinToken { node: 0, secret, members };
        let join_until_us = self.token_start_us() + INVITATION_TIME.as_micros() as u64;
        let plan = self
            .change_plan(|plan| {
                let is_planned = |node: &NodeId| plan.members.contains_key(node);
                if let Some(node) = replaces.filter(|node| !is_planned(node)) {
                    return Err(unknown_node(node));
                }
                check_room(plan)?;
                // A new token for the same place replaces an earlier one that nobody has used.
                let joined = self.node.consensus.members();
                plan.members.retain(|node, planned| {
                    replaces.is_none_or(|old| planned.replaces != old) || joined.contains_key(node)
                });
                let invited = PlannedMember {
                    join_key: token.key(),
                    join_until_us,
                    replaces: replaces.unwrap_or(0),
                };
                // The node must not count as the node of another one's seat.
                let settings = &self.node.settings;
                let seats = settings.peers.keys().filter(|_| settings.seat.is_some());
                let taken: Vec<_> =
                    plan.members.keys().chain(seats).map(|it| seat_of(*it)).collect();
                while taken.contains(&seat_of(plan.next_node)) {
                    plan.next_node += 1;
                }
                plan.members.insert(plan.next_node, invited);
                plan.next_node += 1;
                Ok(())
            })
            .await?;
        token.node = plan.next_node - 1;
        Ok(Invitation {
            node_id: token.node,
            join: token.to_string(),
            valid_until: rfc3339(join_until_us),
        })
    }

    /// Lets a node with an empty data directory take a seat that has no node.
    pub async fn open_seat(&self, seat: u64) -> Result<OpenSeat, HttpError> {
        if !(1..=SEAT_MAX).contains(&seat) {
            return Err(HttpError::invalid(format!("a seat is a number from 1 to {SEAT_MAX}")));
        }
        let until_us = self.token_start_us() + INVITATION_TIME.as_micros() as u64;
        let plan = self
            .change_plan(|plan| {
                self.check_seat_level()
                    .map_err(|reason| HttpError::unavailable(ErrorCode::Busy, reason))?;
                let members = self.node.consensus.members();
                if let Some(node) = seats::occupants(plan, &members, seat).last() {
                    let message = format!("node {node} has seat {seat}");
                    return Err(HttpError::conflict(ErrorCode::SeatTaken, message)
                        .hint("a node that has lost its data takes its seat again by itself"));
                }
                let open = seats::reservation(plan, &members, seat);
                match open.and_then(|node| plan.members.get_mut(&node)) {
                    Some(planned) => planned.join_until_us = until_us,
                    None => {
                        check_room(plan)?;
                        seats::reserve(plan, seat, 0, until_us);
                    }
                }
                Ok(())
            })
            .await?;
        let node_id = plan.members.into_keys().rfind(|node| seat_of(*node) == seat);
        let node_id = node_id.expect("the plan has the reservation");
        Ok(OpenSeat { node_id, valid_until: rfc3339(until_us) })
    }

    /// Removes a node from the plan. Refuses if too few of the other voters answer.
    pub async fn remove(&self, node: NodeId) -> Result<(), HttpError> {
        self.change_plan(|plan| {
            if plan.members.remove(&node).is_none() {
                return Err(unknown_node(node));
            }
            let membership = self.node.consensus.membership();
            let seen = self.seen(plan, &membership);
            let voters = membership.voters.newest();
            let left: BTreeSet<NodeId> =
                voters.into_iter().filter(|voter| plan.members.contains_key(voter)).collect();
            let (answering, silent): (Vec<_>, Vec<_>) =
                left.iter().partition(|voter| seen.answering.contains(voter));
            if membership.voters.contains(node) && answering.len() <= left.len() / 2 {
                return Err(would_stop(node, answering.len(), &silent));
            }
            Ok(())
        })
        .await?;
        Ok(())
    }

    /// Makes a voter the leader.
    pub async fn make_leader(&self, node: NodeId) -> Result<(), HttpError> {
        let consensus = &self.node.consensus;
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
        if !status.answering.contains(&node) {
            return refuse("does not answer");
        }
        if consensus.voter_reports().get(&node).is_some_and(|report| report.is_drained) {
            return refuse("is drained: `quorate cluster drain --off` ends that");
        }
        let successor = BTreeSet::from([node]);
        if status.missing_entries(node) > LAG_MAX
            || wait_for_successors(&self.node, &successor).await.is_empty()
        {
            return refuse("lacks too many log entries: try again when it has copied them");
        }
        self.transfer_to(&successor).await.map_err(|problem| {
            HttpError::unavailable(ErrorCode::OutcomeUnknown, problem)
                .hint("see `quorate cluster status`")
        })?;
        // Another node with a longer log can win the election.
        if consensus.leadership().leader != Some(node) {
            return refuse("was not elected: try again");
        }
        Ok(())
    }

    /// Makes the node transfer leadership whenever another voter can lead, or ends that.
    pub fn set_drained(&self, is_drained: bool) {
        tracing::info!(is_drained, "an operator has drained this node, or ended that");
        self.is_drained.send_replace(is_drained);
    }

    /// Returns the newest plan.
    async fn plan(&self) -> Result<MembershipPlan, HttpError> {
        let consensus = &self.node.consensus;
        consensus.read_index().await.map_err(|_| consensus.not_leader())?;
        let plan = query::membership_plan(&*self.node.state.view())?;
        plan.filter(|plan| plan.cluster == self.node.local_node.cluster()).ok_or_else(|| {
            let message = "the cluster has just begun, or some nodes run an older release";
            HttpError::unavailable(ErrorCode::Busy, message)
                .hint("try again when all nodes are upgraded")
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

/// Returns the error if the other voters would have no majority that answers.
fn would_stop(node: NodeId, answering: usize, silent: &[&NodeId]) -> HttpError {
    let names: Vec<String> = silent.iter().map(|silent| format!("node {silent}")).collect();
    let message = match silent.first() {
        None => format!("node {node} is the only voter, so the cluster would end"),
        Some(_) => format!(
            "without node {node} only {answering} of {} voters would answer, and nothing could be \
             written: {} is silent",
            answering + silent.len(),
            names.join(" and "),
        ),
    };
    let hint = match silent.first() {
        None => "add another node first: `quorate cluster token`".to_owned(),
        Some(silent) => {
            format!(
                "start node {silent}, or replace it first: `quorate cluster token --replaces {silent}`"
            )
        }
    };
    HttpError::conflict(ErrorCode::MajorityLost, message).hint(&hint)
}
