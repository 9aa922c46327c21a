//! `/v1/status` and `/readyz`: how the node is doing.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use axum::Json;
use axum::http::StatusCode;
use quorate_admin_api::{
    ConsistencyCheckStatus, ConsistencyOutcome, Health, MemberInfo, ModuleStatus, Role, Status,
};
use quorate_core::{levels, query};
use quorate_raft::machine::ApplyStatus;
use quorate_raft::machine::consistency_checks::ConsistencyStatus;
use quorate_raft::membership::Voters;
use quorate_raft::{RaftRole, types};
use quorate_runtime::build::BuildInfo;

use super::request::Params;
use super::state::{Admin, AdminState};
use crate::identity::{NodeIdentity, expiry_warning};
use crate::raft_group::RaftGroup;

/// A node that has more committed entries than this to apply is not ready.
const APPLY_LAG_MAX: u64 = 1024;
const UNCONFIRMED: &str = "no majority confirms the leader";
const BEHIND: &str = "the node has not caught up with a leader that a majority confirms";

pub(super) async fn status(admin: Admin) -> Json<Status> {
    Json(admin.status())
}

/// Each parameter `exclude` names a check that does not count.
pub(super) async fn readyz(
    admin: Admin,
    Params(params): Params<Vec<(String, String)>>,
) -> (StatusCode, String) {
    let is_verbose = params.iter().any(|(name, _)| name == "verbose");
    let is_excluded =
        |check: &str| params.iter().any(|(name, it)| name == "exclude" && it == check);
    let mut checks = admin.checks().await;
    // The only check of a starting node is `leader`.
    checks.retain(|check| check.name == "leader" || !is_excluded(check.name));
    let (status, text) = readiness(&checks, is_verbose);
    if !is_verbose {
        return (status, text);
    }
    let Status { certificate, identity, users, other_cluster, .. } = admin.status();
    let warnings = [certificate, identity, users, other_cluster].into_iter().flatten();
    (
        status,
        warnings
            .map(|warning| format!("[!]{}\n", warning.replace('\n', " ")))
            .chain([text])
            .collect(),
    )
}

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

/// Lists the checks if one has failed, or if `is_verbose`.
fn readiness(checks: &[Check], is_verbose: bool) -> (StatusCode, String) {
    let is_ready = checks.iter().all(|check| check.failure.is_none());
    let mut text = String::new();
    for check in checks.iter().filter(|_| is_verbose || !is_ready) {
        let name = check.name;
        match &check.failure {
            None => writeln!(text, "[+]{name} ok"),
            Some(failure) => writeln!(text, "[-]{name} failed: {failure}"),
        }
        .expect("writing to a string cannot fail");
    }
    if is_ready {
        (StatusCode::OK, text + "ok\n")
    } else {
        (StatusCode::SERVICE_UNAVAILABLE, text + "not ready\n")
    }
}

impl AdminState {
    fn status(&self) -> Status {
        let mut status = Status {
            node_id: self.node,
            name: self.name.clone(),
            cluster_name: self.cluster_name.clone(),
            cluster_id: None,
            role: Role::Stopped,
            leader: None,
            health: Some(Health::starting()),
            drained: false,
            term: 0,
            last_log_index: 0,
            committed_index: 0,
            applied_index: 0,
            module: None,
            sessions: 0,
            members: Vec::new(),
            hash: hex::encode([0; 32]),
            uptime_seconds: self.driver.now().duration_since(self.started_at).as_secs_f64(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            commit: Some(BuildInfo::current().commit.to_owned()),
            clients_hash: self.identity.as_ref().map(NodeIdentity::clients_hash),
            access_version: self.access_version(),
            file_only: self.identity.as_ref().is_some_and(|identity| identity.is_file_only),
            identity: self.identity_problem(),
            users: self.http.get().and_then(|api| api.upgrade()?.users_problem()),
            other_cluster: None,
            closed_seats: Vec::new(),
            disk: None,
            certificate: self.certificate_warning(),
            consistency_check: consistency_check(&self.apply_status),
            backup: self.backup_reports.list(self.driver.now()),
        };
        if let Some(group) = self.started() {
            fill(&mut status, group);
        }
        status
    }

    fn access_version(&self) -> Option<u64> {
        let identity = self.identity.as_ref().filter(|identity| !identity.is_file_only)?;
        let in_use = identity.curve.borrow().version?;
        Some(in_use.min(self.started()?.access().confirmed_version()?))
    }

    fn certificate_warning(&self) -> Option<String> {
        expiry_warning(&self.certificate()?, &self.driver)
    }

    async fn checks(&self) -> Vec<Check> {
        let Some(group) = self.started() else {
            return vec![Check::new("leader", Health::starting().problem.as_deref())];
        };
        let status = self.status();
        let problem = status.health.as_ref().and_then(|health| health.problem.as_deref());
        let (no_leader, refusal) =
            if status.leader.is_none() { (problem, None) } else { (None, problem) };
        let no_leader = no_leader.or_else(|| {
            group
                .leads_without_serving()
                .then_some("the node leads, but does not serve clients yet")
        });
        // A leader of an older release may not tell a follower how far it must be.
        let may_ask =
            query::levels(&*group.state().view()).is_ok_and(|it| it.core >= levels::SEATS);
        let cannot_read = match status.leader {
            Some(leader) if leader == self.node => {
                group.catch_up().await.err().map(|_| UNCONFIRMED)
            }
            Some(_) if may_ask => group.catch_up().await.err().map(|_| BEHIND),
            Some(_) => None,
            None => Some(UNCONFIRMED),
        };
        let no_module =
            status.module.is_none().then(|| match self.apply_status.first_module_refused() {
                Some(why) => {
                    format!("no module is active: activating the module of [genesis] failed: {why}")
                }
                None => "no module is active".to_owned(),
            });
        let lag = status.committed_index.saturating_sub(status.applied_index);
        let too_far_behind =
            (lag > APPLY_LAG_MAX).then(|| format!("{lag} committed entries are not applied"));
        let fault = group.failure().get().map(|fault| fault.message);
        vec![
            Check::new("leader", no_leader),
            Check::new("linearizable_read", cannot_read),
            Check::new("vote", group.missing_vote().as_deref()),
            Check::new("new_clients", refusal),
            Check::new("module_loaded", no_module.as_deref()),
            Check::new("disk_space", group.reserve().problem()),
            Check::new("apply_lag", too_far_behind.as_deref()),
            Check::new("no_fault", fault.as_deref()),
        ]
    }
}

fn fill(status: &mut Status, group: &RaftGroup) {
    let cluster = group.log().identity().cluster;
    status.cluster_id = (cluster != [0; 16]).then(|| hex::encode(cluster));
    let raft = group.consensus().status();
    status.role = match raft.role {
        RaftRole::Leader => Role::Leader,
        RaftRole::Follower => Role::Follower,
        RaftRole::Candidate => Role::Candidate,
        RaftRole::Learner if raft.voters.is_empty() => Role::Stopped,
        RaftRole::Learner => Role::Learner,
        RaftRole::Stopped => Role::Stopped,
    };
    let health = group.health();
    status.leader = health.leader;
    status.health = Some(health);
    status.drained = *group.members().is_drained.borrow();
    status.other_cluster = group.other_cluster().map(|sighting| sighting.to_string());
    status.closed_seats = group.members().closed_seats();
    status.term = raft.term;
    status.last_log_index = raft.last_log_index.unwrap_or(0);
    status.committed_index = raft.committed_index.unwrap_or(0);
    status.applied_index = raft.applied_index.unwrap_or(0);
    status.members = members(group.consensus().members(), &raft.voters);
    status.disk = group.reserve().problem().map(str::to_owned);
    let view = group.state().view();
    if let Ok(meta) = query::meta(&*view) {
        status.sessions = meta.sessions;
        status.hash = hex::encode(meta.hash);
    }
    if let Ok(Some(active)) = query::active_module(&*view) {
        status.module = Some(ModuleStatus {
            name: active.manifest.name,
            version: active.manifest.version,
            hash: active.hash.to_string(),
            state_version: active.manifest.state_version,
        });
    }
}

fn consistency_check(apply_status: &ApplyStatus) -> Option<ConsistencyCheckStatus> {
    let outcome = apply_status.consistency_checks().status();
    let (index, outcome) = match *outcome.borrow() {
        ConsistencyStatus::Nothing => return None,
        ConsistencyStatus::Agrees { index } => (index, ConsistencyOutcome::Agrees),
        ConsistencyStatus::Undecided { index } => (index, ConsistencyOutcome::Undecided),
        ConsistencyStatus::Differs { index } => (index, ConsistencyOutcome::Differs),
    };
    Some(ConsistencyCheckStatus { index, outcome })
}

fn members(nodes: BTreeMap<types::NodeId, types::Member>, voters: &Voters) -> Vec<MemberInfo> {
    nodes
        .into_iter()
        .map(|(id, member)| MemberInfo {
            id,
            incarnation: hex::encode(member.incarnation),
            raft: member.raft,
            client: member.client,
            admin: member.admin,
            voter: voters.contains(id),
        })
        .collect()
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
