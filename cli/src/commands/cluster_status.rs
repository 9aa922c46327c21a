//! `quorate cluster status`: shows the status of every node.

use std::time::Duration;

use futures::future::join_all;
use quorate_node::admin::{LAG_MAX, MemberStatus, Role, Status};
use quorate_protocol::v2::Member;
use serde::Serialize;
use tokio::time::Instant;

use crate::args::GlobalArgs;
use crate::error::{CliError, Slug};
use crate::http;
use crate::leader::{LeaderClient, UnconfirmedPolicy};
use crate::output::{Exit, format_table, print_result};
use crate::topology::discover;

/// Time for the leader to list the members.
const MEMBERS_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
struct ClusterReport {
    healthy: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    leader: Option<String>,
    problems: Vec<String>,
    nodes: Vec<NodeStatus>,
    /// The members and the invited nodes, as the leader sees them. Empty if the leader does not
    /// answer.
    members: Vec<MemberStatus>,
}

#[derive(Debug, Serialize)]
#[serde(untagged)]
enum NodeStatus {
    Answered(Box<Status>),
    #[serde(rename_all = "kebab-case")]
    Silent {
        node_id: String,
        client: String,
        error: String,
    },
}

pub(crate) async fn run(options: &GlobalArgs) -> Result<Exit, Box<CliError>> {
    let deadline = Instant::now() + options.timeout;
    let members = discover(options, deadline).await?.topology.members;
    let nodes = members.iter().map(|member| get_status(member, deadline));
    let nodes = join_all(nodes).await;
    let mut leader = LeaderClient::new(options, Instant::now() + MEMBERS_TIMEOUT);
    let get = async |admin: String, deadline| http::get(&admin, "/v1/members", deadline).await;
    let members = match leader.request(UnconfirmedPolicy::Retry, get).await {
        Err(error) if error.slug() == Slug::NodeTooOld => Ok(Vec::new()),
        members => members,
    };
    let report = ClusterReport::new(nodes, members.map_err(|error| error.message()));
    print_result(&report, ClusterReport::text, options)?;
    if report.healthy {
        return Ok(Exit::OK);
    }
    let text = report.problems.join("\n  ");
    Err(CliError::new(Exit::UNHEALTHY, Slug::ClusterUnhealthy, text))
}

async fn get_status(member: &Member, deadline: Instant) -> NodeStatus {
    match http::get::<Status>(&member.admin, "/v1/status", deadline).await {
        Ok(status) => NodeStatus::Answered(Box::new(status)),
        Err(error) => NodeStatus::Silent {
            node_id: member.node.to_string(),
            client: member.client.clone(),
            error: error.to_string(),
        },
    }
}

impl ClusterReport {
    /// `members` is the answer of the leader. Only the leader notices a node that runs, but takes no part
    /// in the cluster.
    fn new(nodes: Vec<NodeStatus>, members: Result<Vec<MemberStatus>, String>) -> Self {
        let mut problems = Vec::new();
        // If two nodes believe that they lead, the one with the newer term is right.
        let leaders = nodes.iter().filter_map(|node| match node {
            NodeStatus::Answered(status) if status.role == Role::Leader => Some(status),
            _ => None,
        });
        let leader = leaders.max_by_key(|status| status.term).map(|status| status.node_id);
        if leader.is_none() {
            problems.push("no node leads".to_owned());
        } else if let Err(error) = &members {
            problems.push(format!("the leader does not list the members: {error}"));
        }
        for node in &nodes {
            match node {
                NodeStatus::Silent { node_id, error, .. } => {
                    problems.push(format!("node {node_id} does not answer: {error}"));
                }
                NodeStatus::Answered(status) => {
                    let id = status.node_id;
                    if status.role == Role::Stopped {
                        problems.push(format!("node {id} is starting or stopping"));
                    }
                    if let Some(disk) = &status.disk {
                        problems.push(format!("node {id}: {disk}"));
                    }
                    if status.module.is_none() {
                        problems.push(format!("node {id} has no active module"));
                    }
                    let seen = members.iter().flatten().find(|member| member.id == id);
                    problems.extend(seen.and_then(voter_problem));
                }
            }
        }
        let leader = leader.map(|leader| leader.to_string());
        let members = members.unwrap_or_default();
        Self { healthy: problems.is_empty(), leader, problems, nodes, members }
    }

    fn text(&self) -> String {
        let header = [
            "NODE",
            "NAME",
            "ROLE",
            "TERM",
            "LAST LOG",
            "COMMITTED",
            "APPLIED",
            "SESSIONS",
            "MODULE",
            "UPTIME",
        ];
        let rows = self.nodes.iter().map(|node| match node {
            NodeStatus::Answered(status) => status_row(status),
            NodeStatus::Silent { node_id, client, .. } => {
                vec![node_id.clone(), client.clone(), "unreachable".to_owned()]
            }
        });
        let table = format_table(&header, rows);
        let warnings = self.nodes.iter().filter_map(|node| match node {
            NodeStatus::Answered(status) => {
                Some(format!("\nnode {}: {}", status.node_id, status.certificate.as_ref()?))
            }
            NodeStatus::Silent { .. } => None,
        });
        let notes = self.members.iter().filter_map(|member| {
            let note = member.note.as_ref()?;
            Some(format!("\nnode {}: {note}", member.id))
        });
        warnings.chain(notes).fold(table, |text, note| text + &note)
    }
}

/// Returns why a voter does not help the cluster.
fn voter_problem(member: &MemberStatus) -> Option<String> {
    let id = member.id;
    let behind = member.behind.filter(|behind| *behind > LAG_MAX);
    match (member.voter, member.answers, behind) {
        (true, false, _) => Some(format!("node {id} does not answer the leader")),
        (true, true, Some(behind)) => Some(format!("node {id} lacks {behind} log entries")),
        _ => None,
    }
}

fn status_row(status: &Status) -> Vec<String> {
    let module = status.module.as_ref().map(|module| {
        let hash = module.hash.get(..8).unwrap_or(&module.hash);
        format!("{} {} ({hash})", module.name, module.version)
    });
    vec![
        status.node_id.to_string(),
        status.name.clone(),
        status.role.to_string(),
        status.term.to_string(),
        status.last_log_index.to_string(),
        status.committed_index.to_string(),
        status.applied_index.to_string(),
        status.sessions.to_string(),
        module.unwrap_or_else(|| "-".to_owned()),
        format!("{:.0}s", status.uptime_seconds),
    ]
}

#[cfg(test)]
mod tests {
    use quorate_node::admin::ModuleStatus;

    use super::*;

    fn status(node_id: u64, role: Role) -> Status {
        let module = ModuleStatus {
            name: "kv".to_owned(),
            version: "0.1.0".to_owned(),
            hash: "0123456789abcdef".to_owned(),
            state_version: 1,
        };
        Status {
            node_id,
            name: format!("node-{node_id}"),
            cluster_name: "dev".to_owned(),
            cluster_id: Some("ab".to_owned()),
            role,
            leader: Some(1),
            term: 3,
            last_log_index: 1200,
            committed_index: 1200,
            applied_index: 1199,
            module: Some(module),
            sessions: 2,
            members: Vec::new(),
            hash: "cd".to_owned(),
            uptime_seconds: 61.7,
            version: "0.1.0".to_owned(),
            disk: None,
            certificate: None,
            consistency_check: None,
        }
    }

    fn answered(status: Status) -> NodeStatus {
        NodeStatus::Answered(Box::new(status))
    }

    #[test]
    fn table_has_a_row_for_each_node() {
        let silent = NodeStatus::Silent {
            node_id: "3".to_owned(),
            client: "tcp://127.0.0.1:7420".to_owned(),
            error: "refused".to_owned(),
        };
        let nodes =
            vec![answered(status(1, Role::Leader)), answered(status(2, Role::Follower)), silent];
        let report = ClusterReport::new(nodes, Ok(Vec::new()));
        assert_eq!(report.problems, ["node 3 does not answer: refused"]);
        let text = report.text();
        insta::with_settings!({ omit_expression => true }, { insta::assert_snapshot!(text) });
    }

    fn problems(nodes: &[(u64, Role)], members: Result<Vec<MemberStatus>, String>) -> Vec<String> {
        let nodes = nodes.iter().map(|(id, role)| answered(status(*id, *role)));
        let report = ClusterReport::new(nodes.collect(), members);
        assert_eq!(report.healthy, report.problems.is_empty());
        report.problems
    }

    #[test]
    fn healthy_cluster_has_a_leader_and_all_nodes() {
        let with = |role| problems(&[(1, Role::Leader), (2, role)], Ok(Vec::new()));
        assert_eq!(with(Role::Follower), Vec::<String>::new());
        assert_eq!(with(Role::Stopped), ["node 2 is starting or stopping"]);
        let error = || Err("it does not answer".to_owned());
        assert_eq!(problems(&[(2, Role::Candidate)], error()), ["no node leads"]);
        let unlisted = "the leader does not list the members: it does not answer";
        assert_eq!(problems(&[(1, Role::Leader)], error()), [unlisted]);
    }

    #[test]
    fn leader_tells_which_voters_do_not_help() {
        let with = |voter, answers, behind| {
            let member = MemberStatus { id: 2, voter, answers, behind: Some(behind), note: None };
            problems(&[(1, Role::Leader), (2, Role::Follower)], Ok(vec![member]))
        };
        assert_eq!(with(true, true, LAG_MAX), Vec::<String>::new());
        assert_eq!(with(true, true, 5000), ["node 2 lacks 5000 log entries"]);
        assert_eq!(with(true, false, 0), ["node 2 does not answer the leader"]);
        // A new node copies the data first.
        assert_eq!(with(false, true, 5000), Vec::<String>::new());
    }

    #[test]
    fn leader_has_the_newer_term() {
        let mut newer = status(2, Role::Leader);
        newer.term = 4;
        let nodes = vec![answered(newer), answered(status(1, Role::Leader))];
        let report = ClusterReport::new(nodes, Ok(Vec::new()));
        assert_eq!(report.leader.as_deref(), Some("2"));
    }
}
