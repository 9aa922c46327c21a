//! The verdict on one cluster, from the answers of its nodes. This file has no I/O.
//!
//! A *problem* makes the cluster unhealthy. A *note* only informs. The *survey* has the status of each node.

use quorate_admin_api::{MemberStatus, Role, SplitOffPartition, Status};
use quorate_protocol::v2::Member;
use serde::Serialize;

use super::backup::BackupVerdict;
use super::members::{member_note, unsurveyed_member_problem};
use super::nodes::{NodeReport, node_notes};
use crate::discovery::EndpointAnswer;
use crate::survey::Survey;
use crate::{CliError, ErrorKind, Result, Slug};

/// The JSON of `quorate cluster status`. The console shows it, too.
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct ClusterReport {
    /// True if `problems` is empty.
    pub healthy: bool,
    /// The id of the leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// The problems of the whole cluster, and then those of each node.
    pub problems: Vec<String>,
    /// Stuck messages to other clusters, a split that has stalled, or a cluster that is a different partition from the
    /// one that the services file lists. Null if the leader could not be asked.
    ///
    /// These problems leave `healthy` true. Scripts wait for `healthy` before they restart a node, and a problem of
    /// the service must not hold them up.
    pub service_problems: Option<Vec<String>>,
    /// A sentence on the split that is in progress.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub split: Option<String>,
    /// The partitions that were split off this cluster, with the URLs that it names to clients.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub split_off: Vec<SplitOffPartition>,
    /// Settings of operators, changes under way and warnings.
    pub notes: Vec<String>,
    pub nodes: Vec<NodeReport>,
    /// The members and the reserved ids, as the leader sees them. Empty if the leader does not answer.
    pub members: Vec<MemberStatus>,
    /// A cluster can be healthy without a backup.
    pub backup: BackupVerdict,
}

impl ClusterReport {
    /// `members` is the leader's list of the members, or the reason why the leader did not give it.
    pub(super) fn new(survey: Survey, members: Result<Vec<MemberStatus>, String>) -> Self {
        let mut problems = Vec::new();
        if let Some(problem) = survey.different_clusters() {
            problems.push(problem);
        }

        let leader = working_leader(&survey, &members);
        if leader.is_none() {
            problems.push("no node leads".to_owned());
            if let Some(problem) = lost_majority(&survey) {
                problems.push(problem);
            }
        } else if let Err(why) = &members {
            problems.push(format!("the leader does not list the members: {why}"));
        }
        problems.extend(access_problems(&survey));
        problems.extend(survey.statuses().filter_map(busy_problem));
        // The warning comes from the replicated data, so one node's is enough.
        problems.extend(survey.statuses().find_map(|status| status.failing_hook.clone()));

        let members = members.unwrap_or_default();
        let backup = BackupVerdict::new(survey.statuses());
        let mut notes: Vec<String> = survey.statuses().flat_map(node_notes).collect();
        notes.extend(members.iter().filter_map(member_note));
        notes.extend(survey.statuses().filter_map(load_note));
        let failures = survey.statuses().flat_map(|status| &status.failures);
        notes.extend(failures.map(|failure| format!("{failure}: see `quorate module logs`")));
        if let Some(newest) = survey.statuses().max_by_key(|status| status.applied_index) {
            // The leader's note has the pauses too, if the leader has answered.
            for pause in newest.paused.iter().map(ToString::to_string) {
                if !notes.iter().any(|note| note.contains(&pause)) {
                    notes.push(pause);
                }
            }
        }
        for EndpointAnswer { endpoint, result } in &survey.stray_endpoints {
            match result {
                Ok(topology) if topology.members.is_empty() => {
                    problems.push(format!("the node at {endpoint} belongs to no cluster"));
                }
                Ok(_) => {}
                // The node may have been removed.
                Err(error) => {
                    notes.push(format!("the endpoint {endpoint} does not answer: {error}"))
                }
            }
        }

        let nodes: Vec<NodeReport> =
            survey.nodes.into_iter().map(|node| NodeReport::new(node, &members)).collect();
        for node in &nodes {
            problems.extend_from_slice(&node.problems);
        }
        // The leader also lists members without an address of their own, such as an open seat. The survey lacks
        // them.
        for member in &members {
            let is_surveyed = nodes.iter().any(|node| node.member.node.0 == member.id);
            if !is_surveyed && let Some(problem) = unsurveyed_member_problem(member, &members) {
                problems.push(problem);
            }
        }

        Self {
            healthy: problems.is_empty(),
            leader: leader.map(|id| id.to_string()),
            problems,
            service_problems: None,
            split: None,
            split_off: Vec::new(),
            notes,
            nodes,
            members,
            backup,
        }
    }

    /// Fails with all problems if the cluster is unhealthy.
    pub fn verdict(&self) -> Result<()> {
        if self.healthy {
            return Ok(());
        }
        let text = self.problems.join("\n  ");
        let is_only_busy = self.statuses().filter_map(busy_problem).count() == self.problems.len();
        if is_only_busy {
            return Err(CliError::new(ErrorKind::Unhealthy, Slug::ClusterBusy, text)
                .hint("`quorate explain cluster-busy` says what to do"));
        }
        Err(CliError::new(ErrorKind::Unhealthy, Slug::ClusterUnhealthy, text)
            .hint("`quorate explain cluster-unhealthy` says what to do"))
    }

    /// Returns the id and the addresses of each node, whether or not it has answered.
    pub fn addresses(&self) -> Vec<Member> {
        self.nodes.iter().map(|node| node.member.clone()).collect()
    }

    /// Returns the status of each node that has answered.
    pub fn statuses(&self) -> impl Iterator<Item = &Status> {
        self.nodes.iter().filter_map(NodeReport::answer)
    }

    /// Returns the problems of the cluster, and those of its service.
    pub(super) fn all_problems(&self) -> Vec<String> {
        let service_problems = self.service_problems.iter().flatten();
        self.problems.iter().chain(service_problems).cloned().collect()
    }

    /// Returns the status of the node that has applied the most entries, if any node has answered.
    pub(super) fn newest_status(&self) -> Option<&Status> {
        self.statuses().max_by_key(|status| status.applied_index)
    }
}

fn load_note(status: &Status) -> Option<String> {
    Some(format!("node {} has much to do: {}", status.node_id, status.load.as_ref()?))
}

fn busy_problem(status: &Status) -> Option<String> {
    Some(format!("node {} is busy: {}", status.node_id, status.busy.as_ref()?.message))
}

/// A node that says that it leads.
pub(super) struct Leader<'a> {
    pub(super) member: &'a Member,
    pub(super) status: &'a Status,
}

/// Returns the node that says that it leads. Of two such nodes, the one with the newer term is right.
pub(super) fn find_leader(survey: &Survey) -> Option<Leader<'_>> {
    let leaders = survey.nodes.iter().filter_map(|node| match &node.status {
        Ok(status) if status.role == Role::Leader && status.leader == Some(status.node_id) => {
            Some(Leader { member: &node.member, status })
        }
        _ => None,
    });
    leaders.max_by_key(|leader| leader.status.term)
}

/// Returns the id of the leader, unless it has evidently lost its majority.
fn working_leader(survey: &Survey, members: &Result<Vec<MemberStatus>, String>) -> Option<u64> {
    let leader = find_leader(survey)?;
    // The leader may have lost its majority since it gave its status. It then fails to list the members.
    if members.is_err() && lost_majority(survey).is_some() {
        return None;
    }
    Some(leader.status.node_id)
}

/// Returns a problem if no majority of the voters answers this process.
fn lost_majority(survey: &Survey) -> Option<String> {
    let newest = survey.statuses().max_by_key(|status| status.committed_index)?;
    let voter_ids: Vec<u64> =
        newest.members.iter().filter(|member| member.voter).map(|member| member.id).collect();
    let answering = survey
        .statuses()
        .filter(|status| status.cluster_id == newest.cluster_id)
        .filter(|status| voter_ids.contains(&status.node_id))
        .count();
    let voters = voter_ids.len();
    if voters == 0 || answering > voters / 2 {
        return None;
    }
    Some(format!("no majority: {answering} of {voters} voters answer"))
}

/// Returns the reasons why the nodes may not all admit the same clients.
fn access_problems(survey: &Survey) -> Vec<String> {
    let mut problems = Vec::new();
    // If the nodes report different hashes, `groups` is a text that names the nodes with each hash.
    if let Some(groups) = survey.groups(|status| status.clients_hash.as_deref()) {
        problems.push(format!("the nodes have different lists of clients: {groups}"));
    }
    for status in survey.statuses().filter(|status| status.file_only) {
        let id = status.node_id;
        problems.push(format!("node {id} ignores the list of clients: it has security.file-only"));
    }
    problems
}
