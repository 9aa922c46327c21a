//! Judges the health of a cluster, for `quorate cluster status`, `quorate service list` and the console.
//!
//! The verdict has two sources. Every node reports its own status (`nodes.rs`). The leader also lists the members
//! (`members.rs`), because only the leader notices a node that runs but takes no part in the cluster. `report.rs`
//! combines both, and `service_list.rs` compares the reports of several clusters. `watch.rs` repeats the check.
//! `backup.rs` judges the backup, and `service.rs` finds problems between this cluster and others, such as stuck
//! messages. `readiness.rs` adds whatever else fails `/readyz`.

mod backup;
mod members;
mod nodes;
mod readiness;
mod report;
mod service;
mod service_list;
mod watch;

use std::time::Duration;

use quorate_admin_api::{ErrorBody, MemberStatus};
use tokio::time::Instant;

pub use self::backup::BackupVerdict;
pub use self::nodes::{NodeReport, NodeStatus, describe_module};
pub use self::report::ClusterReport;
use self::report::find_leader;
pub use self::service_list::{ClusterHealth, ClusterSummary, ListedPartition, ServiceList};
pub use self::watch::ClusterWatch;
use crate::leader::LeaderClient;
use crate::retry::{Failed, repeat};
use crate::survey::Survey;
use crate::waiting::Wait;
use crate::{AdminClient, Cluster, RequestError, Result, UnconfirmedPolicy};

/// Time limit for each request to the leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);
/// The limit for a leader that is running the module. It answers only after the operations that already run.
const BUSY_LEADER_TIMEOUT: Duration = Duration::from_secs(15);

impl Cluster {
    /// Asks all nodes for their status until `deadline`, then asks the leader, and judges the answers.
    ///
    /// # Errors
    /// If nothing is known about the cluster: no endpoint names a member, or the nodes refuse the identity. An
    /// unhealthy cluster is not an error.
    pub async fn health(&self, deadline: Instant) -> Result<ClusterReport> {
        let mut report = self.ask_nodes_and_leader(deadline).await?;
        // Without a leader, or with a busy one, the followers fail their checks for a cause that is already known.
        if report.leader.is_some() && report.statuses().all(|status| status.busy.is_none()) {
            readiness::add_failed_checks(&mut report, self).await;
        }
        Ok(report)
    }

    async fn ask_nodes_and_leader(&self, deadline: Instant) -> Result<ClusterReport> {
        let survey = self.survey(deadline).await?;
        if let Some(refusal) = refusal_without_any_status(&survey) {
            return Err(refusal.clone().into());
        }
        let Some(leader_admin) = admin_of_leader(&survey) else {
            return Ok(report_without_members(survey));
        };
        let timeout = if is_leader_working(&survey) { BUSY_LEADER_TIMEOUT } else { LEADER_TIMEOUT };
        let leader = || self.leader(Instant::now() + timeout).at(leader_admin.clone());
        let members = match list_members(leader()).await {
            Ok(members) => members,
            Err(error) => return Ok(ClusterReport::new(survey, Err(error.message()))),
        };
        let verdict = service::verdict(leader(), self.place()).await;
        let mut report = ClusterReport::new(survey, Ok(members));
        report.notes.extend(verdict.notes());
        report.service_problems = Some(verdict.problems);
        report.split = verdict.split;
        report.split_off = verdict.split_off;
        Ok(report)
    }
}

/// Repeats `check` until it finds a healthy cluster, and returns the last report. No check begins after `time`.
///
/// # Errors
/// If the last check has reached no node, or at once if a check is refused.
pub async fn wait_until_healthy(
    time: Duration,
    check: impl AsyncFn() -> Result<ClusterReport>,
) -> Result<ClusterReport> {
    let mut unhealthy = None;
    let attempt = async |_| {
        unhealthy = None;
        let report = check().await?;
        let Err(problems) = report.verdict() else { return Ok(report) };
        unhealthy = Some(report);
        Err(Failed::ForNow(problems))
    };
    let healthy = repeat(Wait::for_work("a healthy cluster"), Instant::now() + time, attempt).await;
    healthy.or_else(|error| unhealthy.ok_or(error))
}

async fn list_members(mut leader: LeaderClient) -> Result<Vec<MemberStatus>> {
    let list = async |node: AdminClient| node.members().await;
    leader.request(UnconfirmedPolicy::Retry, list).await
}

fn is_leader_working(survey: &Survey) -> bool {
    let Some(leader) = find_leader(survey) else { return false };
    leader.status.busy.is_some() || leader.status.applied_index < leader.status.committed_index
}

/// Judges the cluster by the statuses alone. The missing list of members does not count as a problem.
fn report_without_members(survey: Survey) -> ClusterReport {
    ClusterReport::new(survey, Ok(Vec::new()))
}

/// Returns the first refusal, if no node has given its status.
fn refusal_without_any_status(survey: &Survey) -> Option<&ErrorBody> {
    if survey.statuses().next().is_some() {
        return None;
    }
    survey.nodes.iter().find_map(|node| match &node.status {
        Err(RequestError::Refused(_, refusal)) => Some(refusal),
        _ => None,
    })
}

/// Returns `None` if no node leads, or if the nodes belong to different clusters.
fn admin_of_leader(survey: &Survey) -> Option<String> {
    if survey.different_clusters().is_some() {
        return None;
    }
    find_leader(survey).map(|leader| leader.member.admin.clone())
}

#[cfg(test)]
mod health_test;
