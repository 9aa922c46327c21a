//! Judges one node by the status that it reports, or by its silence.

use quorate_admin_api::{BusyStatus, ConsistencyOutcome, MemberStatus, ModuleStatus, Role, Status};
use quorate_protocol::v2::Member;
use serde::Serialize;

use super::members::member_problem;
use crate::RequestError;
use crate::survey::SurveyedNode;

#[derive(Debug, Serialize)]
pub struct NodeReport {
    #[serde(flatten)]
    pub status: NodeStatus,
    pub problems: Vec<String>,
    /// The member that is expected at the address. A different node may have answered.
    #[serde(skip)]
    pub member: Member,
}

#[derive(Debug, Serialize)]
#[serde(untagged)]
pub enum NodeStatus {
    Answered(Box<Status>),
    /// The node did not answer, or refused the request.
    #[serde(rename_all = "kebab-case")]
    Silent {
        node_id: String,
        /// The client endpoint.
        client: String,
        error: String,
    },
}

impl NodeReport {
    /// `members` is the leader's list of the members.
    pub(super) fn new(node: SurveyedNode, members: &[MemberStatus]) -> Self {
        match node.status {
            Ok(status) => Self::answered(node.member, status, members),
            Err(error) => Self::silent(node.member, &error),
        }
    }

    fn answered(member: Member, status: Status, members: &[MemberStatus]) -> Self {
        let expected_id = member.node.0;
        let mut problems = node_problems(&status);
        if status.node_id != expected_id {
            let id = status.node_id;
            problems.push(format!("node {id} answers at the address of node {expected_id}"));
        } else if let Some(problem) = member_problem(expected_id, members) {
            problems.push(problem);
        }
        Self { status: NodeStatus::Answered(Box::new(status)), problems, member }
    }

    fn silent(member: Member, error: &RequestError) -> Self {
        let id = member.node;
        let problem = match error {
            RequestError::Refused(..) => format!("node {id} refuses the request: {error}"),
            _ => format!("node {id} does not answer: {error}"),
        };
        let status = NodeStatus::Silent {
            node_id: id.to_string(),
            client: member.client.clone(),
            error: error.to_string(),
        };
        Self { status, problems: vec![problem], member }
    }

    pub(super) fn answer(&self) -> Option<&Status> {
        match &self.status {
            NodeStatus::Answered(status) => Some(&**status),
            NodeStatus::Silent { .. } => None,
        }
    }
}

/// Returns the problems that a node reports about itself.
fn node_problems(status: &Status) -> Vec<String> {
    let id = status.node_id;
    let health = status.health.as_ref();
    // The other checks mean nothing for a node that cannot form or join a cluster. One with an activity is joining.
    if let Some(obstacle) = health.and_then(|health| health.obstacle.as_ref())
        && status.activity.is_none()
    {
        return vec![format!("node {id} is not part of a cluster: {obstacle}")];
    }

    let mut problems = Vec::new();
    // "Busy" is a verdict of its own, which the node repeats as its problem.
    let busy = status.busy.as_ref().map(BusyStatus::to_problem);
    let own_problem =
        health.filter(|health| health.problem != busy).and_then(|health| health.problem.as_ref());
    let check = status.consistency_check.as_ref();
    // A node with a lost file has left Raft, but must not be stopped. It repeats that problem as its disk warning.
    let has_lost_file = own_problem.is_some() && own_problem == status.disk.as_ref();
    if status.role == Role::Stopped && !has_lost_file {
        problems.push(format!("node {id} is starting or stopping"));
    } else if let Some(problem) = own_problem {
        problems.push(format!("node {id}: {problem}"));
    } else if check.is_some_and(|check| check.outcome != ConsistencyOutcome::Agrees) {
        problems.push(format!("node {id}: the data of the nodes differs"));
    }
    // A stall or an activity may be the cause of the node's own problem, such as a lost majority.
    for cause in [&status.stall, &status.activity].into_iter().flatten() {
        if Some(cause) != own_problem {
            problems.push(format!("node {id}: {cause}"));
        }
    }
    if status.module.is_none() {
        problems.push(format!("node {id} has no active module"));
    }
    // Each of these fields is a sentence: another cluster has used one of our addresses, the disk is nearly full or
    // has lost a file, the identity files cannot be loaded, or the keys of the users' login provider are missing.
    let warnings = [&status.other_cluster, &status.disk, &status.identity, &status.users];
    for warning in warnings.into_iter().flatten() {
        let problem = format!("node {id}: {warning}");
        if !problems.contains(&problem) {
            problems.push(problem);
        }
    }
    problems
}

/// Returns the facts about a node that operators should know, but that do not make it unhealthy.
pub(super) fn node_notes(status: &Status) -> Vec<String> {
    let id = status.node_id;
    let mut notes = Vec::new();
    if status.drained {
        notes.push(format!("node {id}: drained, until `quorate cluster drain --off` or a restart"));
    }
    if let Some(stall) = &status.gave_way {
        notes.push(format!(
            "node {id}: gave way as the leader ({stall}), and avoids leading for 10 minutes, \
             or until `quorate cluster drain --off`"
        ));
    }
    if let Some(expiry) = &status.certificate {
        notes.push(format!("node {id}: {expiry}"));
    }
    // A seat is a stable position in the cluster. An operator must open it before an additional node can take it.
    for seat in &status.closed_seats {
        notes.push(format!("seat {seat}: a node waits for `quorate cluster seat open {seat}`"));
    }
    notes
}

/// Returns the name, the version and the start of the hash, such as `kv 0.1.0 (01234567)`.
pub fn describe_module(module: &ModuleStatus) -> String {
    format!("{} {} ({:.8})", module.name, module.version, module.hash)
}
