//! `quorate cluster status`: shows the status of every node, and judges the cluster.

#[path = "../../../operator/src/health/backup.rs"]
mod backup;
#[path = "../../../operator/src/health/service.rs"]
mod service;

use std::time::Duration;

use quorate_admin_api::{ConsistencyOutcome, Health, MemberInfo, MemberStatus, Role, Status};
use quorate_node::admin::LAG_MAX;
use quorate_protocol::v2::Member;
use quorate_raft::seat::seat_of;
use serde::Serialize;
use tokio::time::Instant;

use self::backup::BackupVerdict;
use crate::client::admin_api::AdminClient;
use crate::client::http::RequestError;
use crate::client::leader::{LeaderClient, UnconfirmedPolicy};
use crate::client::survey::{Survey, SurveyedNode};
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::options::GlobalArgs;
use crate::terminal::output::{format_table, print_result};

pub(crate) const HELP: &str = "\
Asks all endpoints and all members. Exit code 5 if there is a problem, such as no leader, a node
that does not answer or still copies the data, or nodes of different clusters. A role with `?` means
that the node has lost contact.

The last lines say which times the backup can restore, and when that was verified. They do not
change the exit code. Nor do stuck messages, for which `quorate service list` fails.

Examples:
  quorate cluster status
  quorate cluster status -o json";

/// Time for each answer of the leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

/// The verdict on a cluster. The console shows it, too.
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct ClusterReport {
    healthy: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    leader: Option<String>,
    /// The problems of the whole cluster, and then those of each node.
    problems: Vec<String>,
    /// Stuck messages, and a wrong place. They do not make the cluster unhealthy, because scripts wait for its health
    /// before they restart a node. Null if the leader could not be asked.
    service_problems: Option<Vec<String>>,
    /// Settings of operators, changes under way and warnings. They do not make the cluster unhealthy.
    notes: Vec<String>,
    nodes: Vec<NodeReport>,
    /// The members and the invited nodes, as the leader sees them. Empty if the leader does not
    /// answer.
    members: Vec<MemberStatus>,
    /// A cluster can be healthy without a backup.
    backup: BackupVerdict,
}

#[derive(Debug, Serialize)]
struct NodeReport {
    #[serde(flatten)]
    status: NodeStatus,
    problems: Vec<String>,
    #[serde(skip)]
    member: Member,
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

pub(crate) async fn run(options: &GlobalArgs) -> Result {
    let report = ClusterReport::ask(options, Instant::now() + options.timeout).await?;
    print_result(&report, ClusterReport::text, options)?;
    if report.healthy {
        return Ok(Exit::OK);
    }
    let text = report.problems.join("\n  ");
    Err(CliError::new(Exit::UNHEALTHY, Slug::ClusterUnhealthy, text)
        .hint("`quorate explain cluster-unhealthy` says what to do"))
}

impl ClusterReport {
    pub(crate) async fn ask(options: &GlobalArgs, deadline: Instant) -> Result<Self> {
        let survey = Survey::take(options, deadline).await?;
        // If all nodes refuse the operator, nothing is known about the cluster.
        let refusal = survey.nodes.iter().find_map(|node| match &node.status {
            Err(RequestError::Refused(_, refusal)) => Some(refusal),
            _ => None,
        });
        if let Some(refusal) = refusal.filter(|_| survey.statuses().next().is_none()) {
            return Err(refusal.clone().into());
        }
        let Some((leader, _)) = leader(&survey).filter(|_| survey.different_clusters().is_none())
        else {
            return Ok(Self::new(survey, Ok(Vec::new())));
        };
        let deadline = Instant::now() + LEADER_TIMEOUT;
        let mut client = LeaderClient::new(options, deadline).at(leader.admin.clone());
        let get = async |admin: AdminClient| admin.members().await;
        let members = client.request(UnconfirmedPolicy::Retry, get).await;
        let service_problems = match &members {
            Ok(_) => Some(Box::pin(service::problems(options, &leader.admin)).await),
            Err(_) => None,
        };
        let members = match members {
            // Nodes of 0.1.2 do not list the members for the role `backup`.
            Err(error) if matches!(error.slug(), Slug::NodeTooOld | Slug::NotAllowed) => {
                Ok(Vec::new())
            }
            members => members,
        };
        Ok(Self { service_problems, ..Self::new(survey, members.map_err(|error| error.message())) })
    }

    /// `members` is the answer of the leader. Only the leader notices a node that runs, but takes no part
    /// in the cluster.
    fn new(survey: Survey, members: Result<Vec<MemberStatus>, String>) -> Self {
        let mut problems = Vec::from_iter(survey.different_clusters());
        // A node of 0.1.1 has no verdict, but lists the members only if a majority confirms it.
        let lost_majority = lost_majority(&survey);
        let leader = leader(&survey).filter(|_| members.is_ok() || lost_majority.is_none());
        let leader = leader.map(|(_, status)| status.node_id.to_string());
        if leader.is_none() {
            problems.push("no node leads".to_owned());
            problems.extend(lost_majority);
        } else if let Err(error) = &members {
            problems.push(format!("the leader does not list the members: {error}"));
        }
        if let Some(groups) = survey.groups(|status| status.clients_hash.as_deref()) {
            problems.push(format!("the nodes have different lists of clients: {groups}"));
        }
        problems.extend(survey.statuses().filter(|status| status.file_only).map(|status| {
            format!(
                "node {} ignores the list of clients: it has security.file-only",
                status.node_id
            )
        }));
        let members = members.unwrap_or_default();
        let mut notes: Vec<String> = survey.statuses().flat_map(notes).collect();
        notes.extend(members.iter().filter_map(member_note));
        let backup = BackupVerdict::new(survey.statuses());
        notes.extend(survey.stray_endpoints);
        let nodes: Vec<_> =
            survey.nodes.into_iter().map(|node| NodeReport::new(node, &members)).collect();
        problems.extend(nodes.iter().flat_map(|node| node.problems.clone()));
        let unsurveyed = members.iter().filter(|it| nodes.iter().all(|n| n.member.node.0 != it.id));
        problems.extend(unsurveyed.filter_map(|member| missing_member(member, &members)));
        let (healthy, service_problems) = (problems.is_empty(), None);
        Self { healthy, leader, problems, service_problems, notes, nodes, members, backup }
    }

    /// Returns the addresses of the nodes.
    pub(crate) fn addresses(&self) -> Vec<Member> {
        self.nodes.iter().map(|node| node.member.clone()).collect()
    }

    /// Returns the problems of the cluster, and those of its service.
    pub(crate) fn all_problems(&self) -> Vec<String> {
        self.problems.iter().chain(self.service_problems.iter().flatten()).cloned().collect()
    }

    /// Returns the status of the node that has applied the most, if any node has answered.
    pub(crate) fn newest_status(&self) -> Option<&Status> {
        let statuses = self.nodes.iter().filter_map(|node| match &node.status {
            NodeStatus::Answered(status) => Some(&**status),
            NodeStatus::Silent { .. } => None,
        });
        statuses.max_by_key(|status| status.applied_index)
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
            "VERSION",
            "CLIENT,RAFT,ADMIN",
        ];
        let statuses = self.nodes.iter().filter_map(|node| match &node.status {
            NodeStatus::Answered(status) => Some(status),
            NodeStatus::Silent { .. } => None,
        });
        let known: Vec<&MemberInfo> = statuses.flat_map(|status| &status.members).collect();
        let rows = self.nodes.iter().map(|NodeReport { status, member, .. }| {
            let mut row = match status {
                NodeStatus::Answered(status) => status_row(status),
                NodeStatus::Silent { node_id, .. } => {
                    vec![node_id.clone(), String::new(), "unreachable".to_owned()]
                }
            };
            row.resize(header.len() - 1, String::new());
            let info = known.iter().find(|it| (it.id, &it.admin) == (member.node.0, &member.admin));
            row.push(addresses([&member.client, info.map_or("?", |it| &it.raft), &member.admin]));
            row
        });
        let notes =
            self.service_problems.iter().flatten().chain(&self.notes).chain(&self.backup.lines);
        notes.fold(format_table(&header, rows), |text, note| text + "\n" + note)
    }
}

impl NodeReport {
    fn new(SurveyedNode { member, status }: SurveyedNode, members: &[MemberStatus]) -> Self {
        let id = member.node;
        let (problems, status) = match status {
            Ok(status) => {
                let mut problems = node_problems(&status);
                if status.node_id == id.0 {
                    problems.extend(member_problem(id.0, members));
                } else {
                    problems.push(format!(
                        "node {} answers at the address of node {id}",
                        status.node_id
                    ));
                }
                (problems, NodeStatus::Answered(Box::new(status)))
            }
            Err(error) => {
                let is_refusal = matches!(error, RequestError::Refused(..));
                let verb = if is_refusal { "refuses the request" } else { "does not answer" };
                let (node_id, client, error) =
                    (id.to_string(), member.client.clone(), error.to_string());
                (
                    vec![format!("node {id} {verb}: {error}")],
                    NodeStatus::Silent { node_id, client, error },
                )
            }
        };
        Self { status, problems, member }
    }
}

/// Returns the node that leads by its own verdict. Of two such nodes, the one with the newer term is right.
fn leader(survey: &Survey) -> Option<(&Member, &Status)> {
    let answered =
        survey.nodes.iter().filter_map(|it| Some((&it.member, it.status.as_ref().ok()?)));
    let leaders =
        answered.filter(|(_, it)| it.role == Role::Leader && it.leader == Some(it.node_id));
    leaders.max_by_key(|(_, status)| status.term)
}

/// Returns a message if no majority of the voters answers this process.
fn lost_majority(survey: &Survey) -> Option<String> {
    let newest = survey.statuses().max_by_key(|status| status.committed_index)?;
    let voters: Vec<u64> = newest.members.iter().filter(|it| it.voter).map(|it| it.id).collect();
    let answers = |it: &&Status| voters.contains(&it.node_id) && it.cluster_id == newest.cluster_id;
    let (answering, voters) = (survey.statuses().filter(answers).count(), voters.len());
    (voters > 0 && answering <= voters / 2)
        .then(|| format!("no majority: {answering} of {voters} voters answer"))
}

/// Returns the problems that a node reports.
fn node_problems(status: &Status) -> Vec<String> {
    let id = status.node_id;
    if let Some(obstacle) = status.health.as_ref().and_then(Health::obstacle) {
        return vec![format!("node {id} is not part of a cluster: {obstacle}")];
    }
    let mut problems = Vec::new();
    if status.role == Role::Stopped {
        problems.push(format!("node {id} is starting or stopping"));
    } else if let Some(problem) = status.health.as_ref().and_then(|health| health.problem.as_ref())
    {
        problems.push(format!("node {id}: {problem}"));
    } else if status
        .consistency_check
        .as_ref()
        .is_some_and(|check| check.outcome != ConsistencyOutcome::Agrees)
    {
        problems.push(format!("node {id}: the data of the nodes differs"));
    }
    if status.module.is_none() {
        problems.push(format!("node {id} has no active module"));
    }
    let warnings = [&status.other_cluster, &status.disk, &status.identity, &status.users];
    problems.extend(warnings.into_iter().flatten().map(|warning| format!("node {id}: {warning}")));
    problems
}

fn notes(status: &Status) -> impl Iterator<Item = String> {
    let drained =
        status.drained.then_some("drained, until `quorate cluster drain --off` or a restart");
    let notes = drained.into_iter().chain(status.certificate.as_deref());
    let waiting =
        |seat| format!("seat {seat}: a node waits for `quorate cluster seat open {seat}`");
    let seats = status.closed_seats.iter().map(waiting);
    notes.map(|note| format!("node {}: {note}", status.node_id)).chain(seats)
}

/// A note about a seat names its nodes itself.
fn member_note(member: &MemberStatus) -> Option<String> {
    let note = member.note.as_ref()?;
    Some(if note.starts_with("seat ") {
        note.clone()
    } else {
        format!("node {}: {note}", member.id)
    })
}

/// Returns the problem of a planned member at whose address no node of its own is expected. A token may stay unused.
fn missing_member(member: &MemberStatus, members: &[MemberStatus]) -> Option<String> {
    if member.behind.is_some() {
        return member_problem(member.id, members);
    }
    let is_seat = member.note.as_ref().is_some_and(|note| note.starts_with("seat "));
    is_seat.then(|| format!("seat {} is open, and has no node yet", seat_of(member.id)))
}

/// Returns why a member does not help the cluster, as the leader sees it.
fn member_problem(id: u64, members: &[MemberStatus]) -> Option<String> {
    let member = members.iter().find(|member| member.id == id)?;
    if !member.answers {
        return Some(format!("node {id} does not answer the leader"));
    }
    if let Some(behind) = member.behind.filter(|behind| *behind > LAG_MAX) {
        return Some(format!("node {id} lacks {behind} log entries"));
    }
    // A learner stays one only if its vote would make the number of voters even.
    let voters = members.iter().filter(|it| it.voter).count();
    let learners = members.iter().filter(|it| !it.voter && it.behind.is_some()).count();
    let is_spare = member.note.as_ref().is_some_and(|note| note.starts_with("spare"));
    let is_settled = member.voter || (is_spare && voters % 2 == 1 && learners == 1);
    (!is_settled).then(|| format!("node {id} is still joining or leaving"))
}

/// Joins addresses, and leaves out a host that repeats: `10.0.0.1:7400,7401,7402`.
fn addresses(addresses: [&str; 3]) -> String {
    let mut last_host = None;
    let short = addresses.map(|address| {
        let address = address.trim_start_matches("tcp://");
        match address.rsplit_once(':') {
            Some((host, port)) if last_host.replace(host) == Some(host) => port,
            _ => address,
        }
    });
    short.join(",")
}

fn status_row(status: &Status) -> Vec<String> {
    let module =
        status.module.as_ref().map(|it| format!("{} {} ({:.8})", it.name, it.version, it.hash));
    let role = match (status.role, status.leader) {
        (Role::Leader | Role::Follower, None) => format!("{}?", status.role),
        (role, _) => role.to_string(),
    };
    let commit = status.commit.as_ref().map(|commit| format!(" ({commit})"));
    vec![
        status.node_id.to_string(),
        status.name.clone(),
        role,
        status.term.to_string(),
        status.last_log_index.to_string(),
        status.committed_index.to_string(),
        status.applied_index.to_string(),
        status.sessions.to_string(),
        module.unwrap_or_else(|| "-".to_owned()),
        format!("{:.0}s", status.uptime_seconds),
        format!("{}{}", status.version, commit.unwrap_or_default()),
    ]
}

#[cfg(test)]
mod status_test;
