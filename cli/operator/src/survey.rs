//! Asks all endpoints and all members for their status. No single node is trusted: it may be cut off,
//! have an old list of members, or belong to another cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use quorate_admin_api::Status;
use quorate_protocol::NodeId;
use quorate_protocol::v2::Member;
use tokio::time::Instant;

use super::admin_api::AdminClient;
use super::http::RequestError;
use super::topology::discover_all;
use crate::error::Result;
use crate::options::GlobalArgs;

/// Time for a member that is found late, because another node was silent until the deadline.
const STATUS_TIME_MIN: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Survey {
    /// Sorted by id.
    pub(crate) nodes: Vec<SurveyedNode>,
    /// Endpoints that do not answer, or know no cluster, and are no members.
    pub(crate) stray_endpoints: Vec<String>,
}

#[derive(Debug)]
pub(crate) struct SurveyedNode {
    /// The member that is expected at the address. Another node may have answered.
    pub(crate) member: Member,
    pub(crate) status: Result<Status, RequestError>,
}

impl Survey {
    pub(crate) async fn take(options: &GlobalArgs, deadline: Instant) -> Result<Self> {
        let answers = discover_all(options, deadline).await?.answers;
        let topologies = answers.iter().filter_map(|(_, answer)| answer.as_ref().ok());
        let mut found: Vec<Member> = topologies.flat_map(|it| it.members.clone()).collect();
        let mut nodes: Vec<SurveyedNode> = Vec::new();
        while !found.is_empty() {
            found.sort_by(|one, other| one.admin.cmp(&other.admin));
            found.dedup_by(|one, other| one.admin == other.admin);
            let deadline = deadline.max(Instant::now() + STATUS_TIME_MIN);
            let asked = found.into_iter().map(async |member| {
                let status = AdminClient::new(&member.admin, deadline).status().await;
                SurveyedNode { member, status }
            });
            nodes.extend(join_all(asked).await);
            found = statuses(&nodes).flat_map(members).collect();
            found.retain(|member| nodes.iter().all(|node| node.member.admin != member.admin));
        }
        let mut survey = Self::new(nodes);
        for (endpoint, answer) in answers {
            let why = match answer {
                _ if survey.nodes.iter().any(|node| node.member.client == endpoint) => continue,
                Ok(topology) if topology.members.is_empty() => "knows no cluster yet".to_owned(),
                Ok(_) => continue,
                Err(error) => format!("does not answer: {error}"),
            };
            survey.stray_endpoints.push(format!("the endpoint {endpoint} {why}"));
        }
        Ok(survey)
    }

    /// Keeps the members in the newest list of each cluster, and other nodes that answer.
    pub(crate) fn new(nodes: Vec<SurveyedNode>) -> Self {
        let mut newest: Vec<&Status> =
            statuses(&nodes).filter(|it| !it.members.is_empty()).collect();
        newest.sort_by_key(|it| (it.committed_index, it.leader == Some(it.node_id)));
        let newest: BTreeMap<_, _> = newest.into_iter().map(|it| (&it.cluster_id, it)).collect();
        let listed: Vec<Member> = newest.into_values().flat_map(members).collect();
        let (mut kept, mut others) = (Vec::new(), Vec::new());
        for SurveyedNode { member, status } in nodes {
            let at_address = listed.iter().filter(|it| it.admin == member.admin);
            let is_itself =
                |it: &&Member| status.as_ref().is_ok_and(|own| own.node_id == it.node.0);
            match at_address.max_by_key(is_itself) {
                Some(member) => kept.push(SurveyedNode { member: member.clone(), status }),
                None if listed.is_empty() => kept.push(SurveyedNode { member, status }),
                None => others.push(SurveyedNode { member, status }),
            }
        }
        // A node may also answer at an old address.
        let is_kept = |status: &Status| {
            statuses(&kept)
                .any(|it| (&it.cluster_id, it.node_id) == (&status.cluster_id, status.node_id))
        };
        others.retain(|node| node.status.as_ref().is_ok_and(|status| !is_kept(status)));
        kept.extend(others);
        kept.sort_by_key(|node| node.member.node);
        Self { nodes: kept, stray_endpoints: Vec::new() }
    }

    pub(crate) fn statuses(&self) -> impl Iterator<Item = &Status> {
        statuses(&self.nodes)
    }

    /// Returns a message if the nodes do not all belong to one cluster.
    pub(crate) fn different_clusters(&self) -> Option<String> {
        let groups = self.groups(|status| status.cluster_id.as_deref())?;
        Some(format!("these nodes belong to different clusters: {groups}"))
    }

    /// Lists the nodes by the value of a hexadecimal field, if they have different values.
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
        let line =
            |(value, nodes): (&&str, &Vec<String>)| format!("{value:.8} on {}", nodes.join(", "));
        (groups.len() > 1).then(|| groups.iter().map(line).collect::<Vec<_>>().join("; "))
    }
}

fn statuses(nodes: &[SurveyedNode]) -> impl Iterator<Item = &Status> {
    nodes.iter().filter_map(|node| node.status.as_ref().ok())
}

pub(super) fn members(status: &Status) -> impl Iterator<Item = Member> {
    status.members.iter().map(|member| Member {
        node: NodeId(member.id),
        client: member.client.clone(),
        admin: member.admin.clone(),
    })
}
