//! `/v1/status`: everything that a node knows about itself, for `quorate cluster status` and other tools.
//!
//! The node answers even while it starts. The fields that need its files or Raft then have their defaults.

use std::collections::BTreeMap;

use axum::{Extension, Json};
use quorate_admin_api::{
    BusyStatus, ConsistencyCheckStatus, ConsistencyOutcome, Health, MemberInfo, ModuleStatus, Role,
    Status,
};
use quorate_core::keys::TimerEvent;
use quorate_core::pauses::Pauses;
use quorate_core::query;
use quorate_network::identity::expiry_warning;
use quorate_raft::machine::ApplyStatus;
use quorate_raft::machine::consistency_checks::ConsistencyStatus;
use quorate_raft::membership::Voters;
use quorate_raft::{RaftRole, types};
use quorate_runtime::build::BuildInfo;
use quorate_runtime::metrics::{Function, Slug};

use super::access::Operator;
use super::state::{Admin, AdminState};
use crate::context::NO_CLUSTER;
use crate::identity::NodeIdentity;
use crate::raft_group::RaftGroup;
use crate::stalls::{self, Activity};

pub(super) async fn status(admin: Admin, Extension(operator): Extension<Operator>) -> Json<Status> {
    Json(Status { read_only: !operator.may_change(), ..admin.status() })
}

/// Sets the metrics for the verdict "busy" and for the pauses.
pub(super) fn measure(admin: &AdminState) {
    let Some(group) = admin.started() else { return };
    admin.metrics.busy.set(group.monitor().busy().is_some().into());
    let Ok(pauses) = Pauses::read(&*group.state().view()) else { return };
    admin.metrics.function_paused.clear();
    for pause in pauses.0 {
        let label =
            Function { kind: Slug(pause.function.kind.slug()), function: pause.function.name };
        admin.metrics.function_paused.get_or_create(&label).set(1);
    }
}

impl AdminState {
    pub(super) fn status(&self) -> Status {
        let mut status = Status {
            node_id: self.node,
            name: self.name.clone(),
            cluster_name: self.cluster_name.clone(),
            cluster_id: None,
            incarnation: None,
            role: Role::Stopped,
            leader: None,
            health: Some(Health::starting()),
            drained: false,
            activity: None,
            stall: None,
            gave_way: None,
            term: 0,
            last_log_index: 0,
            committed_index: 0,
            applied_index: 0,
            module: None,
            sessions: 0,
            failed_hooks: None,
            failing_hook: None,
            members: Vec::new(),
            hash: hex::encode([0; 32]),
            uptime_seconds: self.driver.now().duration_since(self.started_at).as_secs_f64(),
            time: Some(quorate_admin_api::rfc3339(self.driver.wall_us())),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            commit: Some(BuildInfo::current().commit.to_owned()),
            clients_hash: self.identity.as_ref().map(NodeIdentity::clients_hash),
            access_version: self.access_version(),
            file_only: self.identity.as_ref().is_some_and(|identity| identity.is_file_only),
            // `identity`, `users`, `other_cluster`, `disk` and `certificate` are warnings, and `None` if all is well.
            identity: self.identity_problem(),
            users: self.http.get().and_then(|api| api.upgrade()?.users_problem()),
            other_cluster: None,
            closed_seats: Vec::new(),
            disk: None,
            certificate: self.certificate_warning(),
            consistency_check: consistency_check(&self.apply_status),
            backup: self.backup_reports.list(self.driver.now()),
            backup_archive: self.known_archive.get(),
            busy: None,
            load: None,
            failures: Vec::new(),
            paused: Vec::new(),
            read_only: false,
            offer: Some(self.offer.clone()),
        };
        if let Some(group) = self.started() {
            add_started_node(&mut status, group);
        } else if self.apply_status.activities().is_compiling() {
            status.activity = Some(Activity::Compiling.to_string());
        }
        status
    }

    /// Returns the newest version of the list of clients that this node both uses and has on disk. Returns `None` if
    /// the node does not follow the replicated list, or does not have it yet.
    fn access_version(&self) -> Option<u64> {
        let identity = self.identity.as_ref()?;
        if identity.is_file_only {
            return None;
        }
        let in_use = identity.curve.borrow().version?;
        let on_disk = self.started()?.access().confirmed_version()?;
        Some(in_use.min(on_disk))
    }

    fn certificate_warning(&self) -> Option<String> {
        expiry_warning(&self.certificate()?, &self.driver)
    }
}

/// Sets the fields that are known only once the node has started.
fn add_started_node(status: &mut Status, group: &RaftGroup) {
    let cluster = group.log().identity().cluster;
    if cluster != NO_CLUSTER {
        status.cluster_id = Some(hex::encode(cluster));
    }
    status.incarnation = Some(hex::encode(group.local_node().name().incarnation));
    let raft = group.consensus().status();
    status.role = match raft.role {
        RaftRole::Leader => Role::Leader,
        RaftRole::Follower => Role::Follower,
        RaftRole::Candidate => Role::Candidate,
        // Raft calls a node a learner even before it belongs to a cluster.
        RaftRole::Learner if raft.voters.is_empty() => Role::Stopped,
        RaftRole::Learner => Role::Learner,
        RaftRole::Stopped => Role::Stopped,
    };
    let health = group.health();
    status.leader = health.leader;
    status.health = Some(health);
    status.drained = *group.members().is_drained.borrow();
    status.activity = stalls::activity(&group.node).map(|activity| activity.to_string());
    let stalls = &group.node.stalls;
    status.stall = stalls.current().map(|stall| stall.to_string());
    status.gave_way = stalls.gave_way(group.node.driver.now()).map(|stall| stall.to_string());
    status.other_cluster = group.other_cluster().map(|sighting| sighting.to_string());
    // A seat is a stable position in the cluster. New nodes have asked for these seats, but no operator has opened
    // them.
    status.closed_seats = group.members().closed_seats();
    status.term = raft.term;
    status.last_log_index = raft.last_log_index.unwrap_or(0);
    status.committed_index = raft.committed_index.unwrap_or(0);
    status.applied_index = raft.applied_index.unwrap_or(0);
    status.members = members(group.consensus().members_for_clients(), &raft.voters);
    let lost_file = group.node.lost_file().map(|lost| lost.to_string());
    status.disk = lost_file.or_else(|| group.reserve().problem().map(str::to_owned));
    status.load =
        group.monitor().high_load().filter(|load| !load.is_busy()).map(|load| load.to_string());
    status.failures = group.monitor().unseen_failures();
    status.busy = group.monitor().busy().map(|busy| BusyStatus {
        message: busy.to_string(),
        kind: busy.function.kind.slug().to_owned(),
        function: busy.function.name,
        caller: busy.caller,
    });
    if let Some((health, busy)) = status.health.as_mut().zip(status.busy.as_ref()) {
        health.problem.get_or_insert_with(|| busy.to_problem());
    }
    let view = group.state().view();
    if let Ok(pauses) = Pauses::read(&*view) {
        status.paused = pauses.0.into_iter().map(Into::into).collect();
    }
    if let Ok(meta) = query::meta(&*view) {
        status.sessions = meta.sessions;
        status.failed_hooks = Some(meta.hook_failures);
        status.hash = hex::encode(meta.hash);
    }
    if let Ok(Some(event)) = query::failed_session_event(&*view) {
        status.failing_hook = failing_hook(event);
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

fn failing_hook(event: TimerEvent<'_>) -> Option<String> {
    let (hook, session) = match event {
        TimerEvent::SessionEnd(session) => ("session-end", session),
        TimerEvent::Acknowledgement(session) => ("acknowledgement", session),
        TimerEvent::Module(_) => return None,
    };
    Some(format!("the hook {hook} fails for session {session}: see `quorate module logs`"))
}

/// Returns the result of the last comparison of this node's data with that of the others, if there was one.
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
