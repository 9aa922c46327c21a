//! `/readyz`: tells load balancers and orchestrators whether this node can serve.
//!
//! The format is that of etcd and Kubernetes: a list of named checks, each on a line such as `[+]leader ok`.
//! `quorate cluster status` gets the same checks as JSON, so the two cannot disagree.
//!
//! A problem with which the node still answers calls is only a warning, on a line that begins with `[!]`. Such problems
//! often come to all nodes at once, and a load balancer would then have no node left.

use axum::Json;
use axum::http::StatusCode;
use quorate_admin_api::{FailedCheck, Health, ReadinessInfo, Status};

use super::request::Params;
use super::state::{Admin, AdminState};
use crate::health::{self, Problem, Verdict};
use crate::raft_group::RaftGroup;
use crate::stalls;
use crate::tasks::level_upgrade::find_old_members;

pub(super) const PATH: &str = "/v1/status/readiness";
/// A node that has more committed entries than this to apply is not ready.
const APPLY_LAG_MAX: u64 = 1024;
/// This check cannot be excluded, because it is the only check of a starting node.
const LEADER_CHECK: &str = "leader";

/// A condition that must hold for the node to serve.
struct Check {
    name: &'static str,
    /// A single line. `None` if the check succeeded.
    failure: Option<String>,
}

impl Check {
    fn new(name: &'static str, failure: Option<&str>) -> Self {
        Self { name, failure: failure.map(|failure| failure.replace('\n', " ")) }
    }
}

/// Each parameter `exclude` names a check that does not count. `verbose` lists all checks, and adds warnings.
pub(super) async fn readyz(
    admin: Admin,
    Params(params): Params<Vec<(String, String)>>,
) -> (StatusCode, String) {
    let is_verbose = params.iter().any(|(name, _)| name == "verbose");
    let is_excluded =
        |check: &str| params.iter().any(|(name, value)| name == "exclude" && value == check);
    let mut checks = run_checks(&admin).await;
    checks.retain(|check| check.name == LEADER_CHECK || !is_excluded(check.name));
    let (status_code, mut text) = readiness(&checks, is_verbose);
    if is_verbose {
        text.insert_str(0, &warning_lines(&admin));
    }
    (status_code, text)
}

pub(super) async fn show(admin: Admin) -> Json<ReadinessInfo> {
    let failed = run_checks(&admin).await.into_iter().filter_map(|Check { name, failure }| {
        Some(FailedCheck { name: name.to_owned(), reason: failure? })
    });
    Json(ReadinessInfo { failed: failed.collect() })
}

/// Returns the response. It lists the checks if one has failed, or if `is_verbose`.
fn readiness(checks: &[Check], is_verbose: bool) -> (StatusCode, String) {
    let is_ready = checks.iter().all(|check| check.failure.is_none());
    let mut text = String::new();
    if is_verbose || !is_ready {
        for Check { name, failure } in checks {
            let line = match failure {
                None => format!("[+]{name} ok\n"),
                Some(failure) => format!("[-]{name} failed: {failure}\n"),
            };
            text.push_str(&line);
        }
    }
    if is_ready {
        (StatusCode::OK, text + "ok\n")
    } else {
        (StatusCode::SERVICE_UNAVAILABLE, text + "not ready\n")
    }
}

/// Returns a line for each problem that needs attention, but leaves the node ready.
fn warning_lines(admin: &AdminState) -> String {
    let status = admin.status();
    let problem = admin.started().and_then(|group| health::verdict(&group.node).problem);
    let tolerated = problem.filter(|problem| still_answers_calls(admin, problem));
    let at_limit = tolerated.as_ref().map(Problem::to_string);
    let stall = admin.started().and_then(|group| group.node.stalls.current());
    let stall = stall.filter(|stall| !stall.holds_up_commands()).map(|stall| stall.to_string());
    // This path needs no identity, so it names no caller.
    let busy =
        status.busy.map(|_| "the node is busy; `quorate cluster status` says why".to_owned());
    // Each field has the text of a warning, or `None`. For example, `certificate` warns that it expires soon.
    let warnings = [
        at_limit,
        stall,
        busy,
        status.disk,
        status.certificate,
        status.identity,
        status.users,
        status.other_cluster,
    ];
    let mut text = String::new();
    for warning in warnings.into_iter().flatten() {
        text += &format!("[!]{}\n", warning.replace('\n', " "));
    }
    text
}

/// Returns true if the node serves the HTTP API, and the problem is only a limit for ZeroMQ clients or sessions. Such a
/// limit does not concern calls over HTTP. If it failed the check, a load balancer would drop a node that answers these
/// calls.
fn still_answers_calls(admin: &AdminState, problem: &Problem) -> bool {
    matches!(problem, Problem::AtLimit(_)) && admin.http.get().is_some()
}

async fn run_checks(admin: &AdminState) -> Vec<Check> {
    let Some(group) = admin.started() else {
        return vec![Check::new(LEADER_CHECK, Health::starting().problem.as_deref())];
    };
    // A node that has just started may know its leader before the background task has asked the members.
    if health::verdict(&group.node).leader.is_some()
        && let Err(fault) = find_old_members(&group.node, &group.members().announced).await
    {
        group.node.failure.set(fault);
    }
    let status = admin.status();

    // The node's health names at most one problem. If the node has no leader, the check `leader` reports this problem.
    // Otherwise the check `new_clients` reports it. Stalls and activities have their own check, because they may
    // come with any problem.
    let Verdict { leader, problem, .. } = health::verdict(&group.node);
    let problem = problem.filter(|problem| {
        !matches!(problem, Problem::Stalled(_) | Problem::Occupied(_))
            && !still_answers_calls(admin, problem)
    });
    let problem = problem.as_ref().map(Problem::to_string);
    let (new_clients_problem, leader_problem) = match leader {
        Some(_) => (problem.as_deref(), None),
        None => (None, problem.as_deref()),
    };
    let new_clients_failure = new_clients_problem.or_else(|| client_list_failure(admin));
    let leader_failure = leader_problem.or_else(|| serving_failure(group));

    let read_failure = linearizable_read_failure(group).await;
    let activity = stalls::activity(&group.node).map(|activity| activity.to_string());
    let fault = group.failure().get().map(|fault| fault.message);
    vec![
        Check::new(LEADER_CHECK, leader_failure),
        Check::new("linearizable_read", read_failure.as_deref()),
        Check::new("progress", group.stall_of_commands().or(activity).as_deref()),
        // A node that should vote, but does not yet, is not ready. An orchestrator then waits before it stops the next
        // node, which could cost the majority.
        Check::new("vote", group.missing_vote().as_deref()),
        Check::new("new_clients", new_clients_failure),
        Check::new("module_loaded", module_failure(admin, &status).as_deref()),
        Check::new("apply_lag", apply_lag_failure(&status).as_deref()),
        Check::new("no_fault", fault.as_deref()),
    ]
}

/// A secure node admits no clients until it has the replicated list of clients.
fn client_list_failure(admin: &AdminState) -> Option<&'static str> {
    // `curve` has the keys for ZeroMQ's encryption, and `version` is that of the list.
    let waits_for_list =
        admin.identity.as_ref().is_some_and(|identity| identity.curve.borrow().version.is_none());
    if waits_for_list { Some("the node waits for the list of clients") } else { None }
}

fn serving_failure(group: &RaftGroup) -> Option<&'static str> {
    if group.leads_without_serving() {
        Some("the node leads, but does not serve clients yet")
    } else {
        None
    }
}

/// Tries a ReadIndex, and returns the reason if it fails.
async fn linearizable_read_failure(group: &RaftGroup) -> Option<String> {
    match health::prove_current(&group.node).await {
        Ok(()) => None,
        // Costly commands delay all nodes alike, and the leader answers them. If they stop, `progress` fails.
        Err(_) if group.leads_and_is_applying() => None,
        Err(cause) => Some(cause.to_string()),
    }
}

fn module_failure(admin: &AdminState, status: &Status) -> Option<String> {
    if status.module.is_some() {
        return None;
    }
    Some(match admin.apply_status.first_module_refused() {
        Some(why) => {
            format!("no module is active: activating the module of [genesis] failed: {why}")
        }
        None => "no module is active".to_owned(),
    })
}

fn apply_lag_failure(status: &Status) -> Option<String> {
    let lag = status.committed_index.saturating_sub(status.applied_index);
    if lag > APPLY_LAG_MAX {
        Some(format!("{lag} committed entries are not applied"))
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readiness_lists_the_checks_if_one_fails() {
        let mut checks = [Check::new("leader", None), Check::new("apply_lag", None)];
        assert_eq!(readiness(&checks, false), (StatusCode::OK, "ok\n".to_owned()));
        let listed = "[+]leader ok\n[+]apply_lag ok\nok\n".to_owned();
        assert_eq!(readiness(&checks, true), (StatusCode::OK, listed));

        checks[1] = Check::new("apply_lag", Some("812 entries\nbehind"));
        let (status, text) = readiness(&checks, false);
        assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(text, "[+]leader ok\n[-]apply_lag failed: 812 entries behind\nnot ready\n");
    }
}
