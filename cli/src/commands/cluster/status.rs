//! `quorate cluster status`: shows the status of every node, and the verdict on the cluster.

use std::time::Duration;

use clap::Args;
use quorate_admin_api::{Role, Status};
use quorate_operator::health::{
    ClusterReport, NodeReport, NodeStatus, describe_module, wait_until_healthy,
};
use quorate_protocol::v2::Member;

use crate::error::{Exit, Result};
use crate::options::{GlobalArgs, parse_timeout};
use crate::terminal::output::{format_table, print_result};

pub(crate) const HELP: &str = "\
Asks all endpoints and all nodes. Exit code 5 if there is a problem, such as no leader, a node
that does not answer or still copies the data, a node of another cluster or of none, or a failing
hook for the end of a session. A role with `?` means that the node has lost contact.

The last lines say which times the backup can restore, and when that was verified. They do not
change the exit code. Nor do stuck messages, for which `quorate service list` fails.

Examples:
  quorate cluster status
  quorate cluster status --wait 10m
  quorate cluster status -o json";

#[derive(Debug, Args)]
pub(crate) struct StatusArgs {
    /// Ask again until the cluster is healthy, for at most this long
    #[arg(long, value_name = "TIME", value_parser = parse_timeout)]
    wait: Option<Duration>,
}

const HEADER: [&str; 12] = [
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

pub(crate) async fn run(args: &StatusArgs, options: &GlobalArgs) -> Result {
    let check = async || {
        let cluster = options.cluster_of_nodes().await?;
        // Without this check, an unusable identity would show as a problem of each node.
        cluster.check_operator()?;
        cluster.health(cluster.deadline()).await
    };
    let report = match args.wait {
        Some(time) => wait_until_healthy(time, check).await?,
        None => check().await?,
    };
    print_result(&report, format_report, options)?;
    // Fails if the cluster is unhealthy.
    report.verdict()?;
    Ok(Exit::OK)
}

/// Formats the table of the nodes, with the remarks below it. Leaves out `report.problems`, which become the error.
/// `service_problems`, such as stuck messages to other clusters, do not make the cluster unhealthy, and are remarks.
fn format_report(report: &ClusterReport) -> String {
    let rows = report.nodes.iter().map(|node| node_row(node, report));
    let mut text = format_table(&HEADER, rows);
    let service_problems = report.service_problems.iter().flatten();
    let notes = report.split.iter().chain(&report.notes);
    for line in service_problems.chain(notes).chain(&report.backup.lines) {
        text.push('\n');
        text.push_str(line);
    }
    text
}

fn node_row(node: &NodeReport, report: &ClusterReport) -> Vec<String> {
    let mut row = match &node.status {
        NodeStatus::Answered(status) => status_cells(status),
        NodeStatus::Silent { node_id, .. } => {
            vec![node_id.clone(), String::new(), "unreachable".to_owned()]
        }
    };
    // The addresses go into the last column, also for a silent node.
    row.resize(HEADER.len() - 1, String::new());
    let member = &node.member;
    let raft = raft_address(member, report).unwrap_or("?");
    row.push(join_addresses([&member.client, raft, &member.admin]));
    row
}

/// Returns the cells of all columns but the last.
fn status_cells(status: &Status) -> Vec<String> {
    let has_lost_contact =
        matches!(status.role, Role::Leader | Role::Follower) && status.leader.is_none();
    let role = if has_lost_contact { format!("{}?", status.role) } else { status.role.to_string() };
    let module = match &status.module {
        Some(module) => describe_module(module),
        None => "-".to_owned(),
    };
    let version = match &status.commit {
        Some(commit) => format!("{} ({commit})", status.version),
        None => status.version.clone(),
    };
    vec![
        status.node_id.to_string(),
        status.name.clone(),
        role,
        status.term.to_string(),
        status.last_log_index.to_string(),
        status.committed_index.to_string(),
        status.applied_index.to_string(),
        status.sessions.to_string(),
        module,
        format!("{:.0}s", status.uptime_seconds),
        version,
    ]
}

/// Looks up the Raft address of a member. Any node that has answered may know it.
fn raft_address<'a>(member: &Member, report: &'a ClusterReport) -> Option<&'a str> {
    let mut known = report.statuses().flat_map(|status| &status.members);
    let info = known.find(|info| info.id == member.node.0 && info.admin == member.admin)?;
    Some(&info.raft)
}

/// Joins addresses, and leaves out a host that repeats: `10.0.0.1:7400,7401,7402`.
fn join_addresses(addresses: [&str; 3]) -> String {
    let mut parts = Vec::new();
    let mut previous_host = None;
    for address in addresses {
        let address = address.trim_start_matches("tcp://");
        let Some((host, port)) = address.rsplit_once(':') else {
            parts.push(address);
            continue;
        };
        parts.push(if previous_host == Some(host) { port } else { address });
        previous_host = Some(host);
    }
    parts.join(",")
}

#[cfg(test)]
mod tests {
    use quorate_admin_api::MemberInfo;
    use quorate_operator::health::BackupVerdict;
    use quorate_protocol::NodeId;
    use serde_json::json;

    use super::*;

    fn info(id: u64) -> MemberInfo {
        let [client, raft, admin] = [7400, 7401, 7402].map(|port| format!("10.0.0.{id}:{port}"));
        let client = format!("tcp://{client}");
        MemberInfo { id, incarnation: String::new(), raft, client, admin, voter: true }
    }

    /// Node 1 leads nodes 2 and 3.
    fn status(id: u64) -> Status {
        let status = json!({
            "node-id": id.to_string(), "name": format!("node-{id}"), "cluster-name": "dev", "cluster-id": "ab",
            "role": if id == 1 { "leader" } else { "follower" }, "leader": "1", "term": "3",
            "last-log-index": "1200", "committed-index": "1200", "applied-index": "1199",
            "module": { "name": "kv", "version": "0.1.0", "hash": "0123456789abcdef", "state-version": 1 },
            "sessions": 2, "members": ([1, 2, 3].map(info)), "hash": "cd", "uptime-seconds": 61.7, "version": "0.1.0",
        });
        serde_json::from_value(status).expect("a valid status")
    }

    fn node(id: u64, status: NodeStatus) -> NodeReport {
        let MemberInfo { client, admin, .. } = info(id);
        let member = Member { node: NodeId(id), client, admin };
        NodeReport { status, problems: Vec::new(), member }
    }

    #[test]
    fn table_has_a_row_for_each_node() {
        let with_commit = Status { commit: Some("0a1b2c3".to_owned()), ..status(2) };
        let silent = NodeStatus::Silent {
            node_id: "3".to_owned(),
            client: info(3).client,
            error: "refused".to_owned(),
        };
        let note = "node 2: drained, until `quorate cluster drain --off` or a restart";
        let report = ClusterReport {
            healthy: false,
            leader: Some("1".to_owned()),
            problems: vec!["node 3 does not answer: refused".to_owned()],
            service_problems: None,
            split: None,
            split_off: Vec::new(),
            notes: vec![note.to_owned()],
            nodes: vec![
                node(1, NodeStatus::Answered(Box::new(status(1)))),
                node(2, NodeStatus::Answered(Box::new(with_commit))),
                node(3, silent),
            ],
            members: Vec::new(),
            backup: BackupVerdict::new(std::iter::empty()),
        };
        let expected = "\
NODE  NAME    ROLE         TERM  LAST LOG  COMMITTED  APPLIED  SESSIONS  MODULE               UPTIME  VERSION          CLIENT,RAFT,ADMIN
1     node-1  leader       3     1200      1200       1199     2         kv 0.1.0 (01234567)  62s     0.1.0            10.0.0.1:7400,7401,7402
2     node-2  follower     3     1200      1200       1199     2         kv 0.1.0 (01234567)  62s     0.1.0 (0a1b2c3)  10.0.0.2:7400,7401,7402
3             unreachable                                                                                              10.0.0.3:7400,7401,7402
node 2: drained, until `quorate cluster drain --off` or a restart
backup: unknown; the nodes have no report of `quorate backup run` since they started";
        assert_eq!(format_report(&report), expected);
    }
}
