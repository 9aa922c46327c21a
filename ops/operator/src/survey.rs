//! A *survey* asks all *endpoints* (the client addresses that the user has given) and all members of a cluster for
//! their status. No single node is trusted: it may be cut off, have an old list of members, or belong to a different
//! cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use quorate_admin_api::Status;
use quorate_protocol::NodeId;
use quorate_protocol::v2::Member;
use tokio::time::Instant;

use crate::discovery::EndpointAnswer;
use crate::{Cluster, RequestError, Result};

/// Each member gets at least this long to answer. A member may be found only in a later round of the survey, when
/// waiting for a silent node has already used up the time until the deadline.
const STATUS_TIME_MIN: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct Survey {
    /// Sorted by id.
    pub nodes: Vec<SurveyedNode>,
    /// The answers of the endpoints that are not the address of a member.
    pub(crate) stray_endpoints: Vec<EndpointAnswer>,
}

#[derive(Debug)]
pub struct SurveyedNode {
    /// The member that is expected at the address. Another node may have answered.
    pub member: Member,
    pub status: Result<Status, RequestError>,
}

impl Cluster {
    /// Asks the endpoints for their lists of members. Then asks these members for their status, which has such a list
    /// too, and repeats that until no new member appears.
    pub async fn survey(&self, deadline: Instant) -> Result<Survey> {
        let answers = self.discover_all(deadline).await?.answers;
        let topologies = answers.iter().filter_map(|answer| answer.result.as_ref().ok());
        let mut unasked: Vec<Member> =
            topologies.flat_map(|topology| topology.members.clone()).collect();
        let mut nodes: Vec<SurveyedNode> = Vec::new();
        while !unasked.is_empty() {
            unasked.sort_by(|one, other| one.admin.cmp(&other.admin));
            unasked.dedup_by(|one, other| one.admin == other.admin);
            let deadline = deadline.max(Instant::now() + STATUS_TIME_MIN);
            let requests = unasked.into_iter().map(async |member| {
                let status = self.node(&member.admin, deadline).status().await;
                SurveyedNode { member, status }
            });
            nodes.extend(join_all(requests).await);
            unasked = unasked_members(&nodes);
        }
        let mut survey = Survey::new(nodes);
        let is_stray = |answer: &EndpointAnswer| {
            survey.nodes.iter().all(|node| node.member.client != answer.endpoint)
        };
        survey.stray_endpoints = answers.into_iter().filter(is_stray).collect();
        Ok(survey)
    }
}

impl Survey {
    /// Builds the survey from all nodes that were asked. Some of their addresses may come from outdated lists of
    /// members, and silence there is no failure. So a silent node is kept only if the newest list has its address.
    pub(crate) fn new(nodes: Vec<SurveyedNode>) -> Self {
        let current = current_members(&nodes);
        let mut kept = Vec::new();
        let mut unlisted = Vec::new();
        for mut node in nodes {
            match member_at_address(&current, &node) {
                Some(member) => {
                    node.member = member.clone();
                    kept.push(node);
                }
                // No node has named any members, so none can be ruled out.
                None if current.is_empty() => kept.push(node),
                None => unlisted.push(node),
            }
        }
        // Keep the unlisted nodes that have answered. But a member may also answer at an old address, and must not
        // appear twice.
        unlisted.retain(|node| node.status.as_ref().is_ok_and(|status| !has_node(&kept, status)));
        kept.extend(unlisted);
        kept.sort_by_key(|node| node.member.node);
        Self { nodes: kept, stray_endpoints: Vec::new() }
    }

    /// Returns the status of each node that has answered.
    pub fn statuses(&self) -> impl Iterator<Item = &Status> {
        statuses(&self.nodes)
    }

    /// Returns a message if the nodes do not all belong to one cluster.
    pub fn different_clusters(&self) -> Option<String> {
        let groups = self.groups(|status| status.cluster_id.as_deref())?;
        Some(format!("these nodes belong to different clusters: {groups}"))
    }

    /// Describes how the nodes disagree about a hexadecimal field of their status, such as the cluster id. An example
    /// is `1a2b3c4d on node 1 (…); 5e6f7a8b on node 2 (…)`. Returns `None` if they all agree.
    pub(crate) fn groups(&self, field: fn(&Status) -> Option<&str>) -> Option<String> {
        let mut groups = BTreeMap::<&str, Vec<String>>::new();
        for SurveyedNode { member, status } in &self.nodes {
            if let Ok(status) = status
                && let Some(value) = field(status)
            {
                let node = format!("node {} ({})", status.node_id, member.admin);
                groups.entry(value).or_default().push(node);
            }
        }
        if groups.len() <= 1 {
            return None;
        }
        let lines =
            groups.iter().map(|(value, nodes)| format!("{value:.8} on {}", nodes.join(", ")));
        Some(lines.collect::<Vec<_>>().join("; "))
    }
}

/// Returns the members that the nodes have named, and at whose address no node has been asked yet.
fn unasked_members(nodes: &[SurveyedNode]) -> Vec<Member> {
    let is_unasked = |member: &Member| nodes.iter().all(|node| node.member.admin != member.admin);
    statuses(nodes).flat_map(members_in).filter(is_unasked).collect()
}

/// Finds the member at the address at which `node` was asked. There can be two: a node and its replacement. Then this
/// prefers the one that has answered, and otherwise the last one.
fn member_at_address<'a>(members: &'a [Member], node: &SurveyedNode) -> Option<&'a Member> {
    let answering_id = node.status.as_ref().ok().map(|status| status.node_id);
    let at_address = || members.iter().filter(|member| member.admin == node.member.admin);
    let answering = at_address().rfind(|member| Some(member.node.0) == answering_id);
    answering.or_else(|| at_address().next_back())
}

/// Returns true if the node with this status is among those `nodes` that have answered.
fn has_node(nodes: &[SurveyedNode], status: &Status) -> bool {
    statuses(nodes)
        .any(|other| other.cluster_id == status.cluster_id && other.node_id == status.node_id)
}

/// Returns the members in the newest list of each cluster. The newest list is that of the node with the most committed
/// entries. In a tie, the leader's list wins.
fn current_members(nodes: &[SurveyedNode]) -> Vec<Member> {
    let mut lists: Vec<&Status> =
        statuses(nodes).filter(|status| !status.members.is_empty()).collect();
    lists.sort_by_key(|status| (status.committed_index, status.leader == Some(status.node_id)));
    // The best list comes last, and so replaces the others of its cluster.
    let mut newest = BTreeMap::new();
    for status in lists {
        newest.insert(&status.cluster_id, status);
    }
    newest.into_values().flat_map(members_in).collect()
}

fn statuses(nodes: &[SurveyedNode]) -> impl Iterator<Item = &Status> {
    nodes.iter().filter_map(|node| node.status.as_ref().ok())
}

pub(crate) fn members_in(status: &Status) -> impl Iterator<Item = Member> {
    status.members.iter().map(|member| Member {
        node: NodeId(member.id),
        client: member.client.clone(),
        admin: member.admin.clone(),
    })
}
