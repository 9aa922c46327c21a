//! Tells the nodes which times an archive can restore. The nodes only keep these reports, so that
//! `quorate cluster status` and the console can show them (`health/backup.rs`).
//!
//! Reports come from the *copier* (`quorate backup run`), and from `quorate backup verify`.

use std::convert::Infallible;
use std::time::Duration;

use futures::future::join_all;
use quorate_admin_api::{BackupReport, BackupReportKind, RestorableTimes, Status};
use quorate_operator::Cluster;
use quorate_operator::survey::Survey;
use quorate_runtime::drive::Driver;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::nodes::Nodes;
use crate::time::show;
use crate::{CopyStatus, TimelineId};

/// Longest time between two reports of a copier. Nodes expect a report every 30 s, which leaves time to send it.
const REPORT_INTERVAL: Duration = Duration::from_secs(20);
/// Time limit for finding the nodes, and again for sending the report.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// An archive that is further behind the cluster than this has a problem. The alert fires at the same age.
const AGE_MAX: Duration = Duration::from_secs(300);
/// A failure of the copier counts as a problem for this long.
const FAILURE_TIME: Duration = Duration::from_secs(60);

/// The parts that a *verification* (a run of `quorate backup verify`) can leave out, as its report names them.
pub const OLDER_SNAPSHOTS: &str = "older snapshots";
pub const REPLAY: &str = "a replay";

/// The state of an archive, as the copier or a verification has found it.
#[derive(Debug)]
pub struct Finding {
    pub restorable: Option<Restorable>,
    pub problem: Option<String>,
    /// The parts that a verification has not checked, such as "a replay".
    pub left_out: Vec<String>,
}

/// A range of time in which every state can be restored, in microseconds since the Unix epoch.
#[derive(Debug, Clone, Copy)]
pub struct Restorable {
    /// The timeline of the range. An archive begins a new one if the cluster's log no longer continues its own.
    pub timeline: TimelineId,
    pub from_us: u64,
    pub to_us: u64,
}

/// Sends a report about the archive with this name to all nodes.
///
/// Ignores failures: the status shows if a report is missing.
pub async fn report_backup(
    cluster: &Cluster,
    kind: BackupReportKind,
    archive: &str,
    finding: Finding,
) {
    if let Some(survey) = find_nodes(cluster).await {
        send_finding(cluster, &survey, kind, archive, finding).await;
    }
}

async fn find_nodes(cluster: &Cluster) -> Option<Survey> {
    cluster.survey(Instant::now() + REQUEST_TIMEOUT).await.ok()
}

/// Turns a finding into a report, and sends it to each node that has answered the survey.
async fn send_finding(
    cluster: &Cluster,
    survey: &Survey,
    kind: BackupReportKind,
    archive: &str,
    finding: Finding,
) {
    let cluster_id = match finding.restorable {
        Some(restorable) => Some(restorable.timeline.cluster.to_string()),
        None => survey.statuses().find_map(|status| status.cluster_id.clone()),
    };
    let restorable = finding.restorable.map(|restorable| RestorableTimes {
        from: show(restorable.from_us),
        to: show(restorable.to_us),
    });
    let report = BackupReport {
        kind,
        archive: archive.to_owned(),
        cluster_id: cluster_id.unwrap_or_default(),
        restorable,
        problem: finding.problem.as_deref().map(join_lines),
        left_out: finding.left_out,
    };
    send_report(cluster, survey, &report, |_| true).await;
}

/// Sends a report to each node that has answered the survey, if its status passes `needs_report`.
async fn send_report(
    cluster: &Cluster,
    survey: &Survey,
    report: &BackupReport,
    needs_report: impl Fn(&Status) -> bool,
) {
    let deadline = Instant::now() + REQUEST_TIMEOUT;
    let nodes = survey.nodes.iter().filter(|node| node.status.as_ref().is_ok_and(&needs_report));
    let clients: Vec<_> = nodes.map(|node| cluster.node(&node.member.admin, deadline)).collect();
    join_all(clients.iter().map(|client| client.report_backup(report))).await;
}

/// The last verification of an archive, if it has failed.
///
/// Nodes keep reports only in memory. The copier repeats this report to nodes that have restarted, or else a restart
/// would end the alert while the archive is still damaged.
#[derive(Default)]
struct FailedVerification(Option<BackupReport>);

impl FailedVerification {
    /// Looks at the newest verification that the nodes have. A failed one is remembered, and a passed one clears the
    /// remembered failure. If the nodes have none, nothing changes.
    fn update<'a>(&mut self, statuses: impl Iterator<Item = &'a Status>, archive: &str) {
        let reports = statuses.flat_map(|status| &status.backup);
        let newest = reports
            .filter(|received| is_verification_of(&received.report, archive))
            .min_by_key(|received| received.age_seconds);
        let Some(newest) = newest else { return };
        if newest.report.problem.is_none() {
            self.0 = None;
            return;
        }
        // Let any later verification clear the repeated failure. A node replaces a failed verification only with one
        // that has checked at least as much, so the repeated report claims to have left out all optional parts.
        // Otherwise the alert could stay for ever, for example if a replay needs a private key that has been lost.
        let left_out = vec![OLDER_SNAPSHOTS.to_owned(), REPLAY.to_owned()];
        self.0 = Some(BackupReport { left_out, ..newest.report.clone() });
    }
}

fn is_verification_of(report: &BackupReport, archive: &str) -> bool {
    report.kind == BackupReportKind::Verification && report.archive == archive
}

/// Returns true if the node belongs to the cluster of a `verification`, and has no verification of that archive.
fn has_forgotten(node: &Status, verification: &BackupReport) -> bool {
    let has_verification = node
        .backup
        .iter()
        .any(|received| is_verification_of(&received.report, &verification.archive));
    !has_verification && node.cluster_id.as_ref() == Some(&verification.cluster_id)
}

/// Puts an error and its details on one line, as the status shows it.
fn join_lines(text: &str) -> String {
    let lines: Vec<&str> = text.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    lines.join("; ")
}

impl Nodes {
    /// Reports the status of a copier until this is cancelled: regularly, and at once after an urgent change.
    /// Each time, it also repeats a failed verification to the nodes that have forgotten it.
    pub async fn keep_reporting(
        &self,
        archive: &str,
        mut status: watch::Receiver<CopyStatus>,
        driver: &Driver,
    ) -> Infallible {
        let mut reported = UrgentFacts::default();
        let mut failed = FailedVerification::default();
        loop {
            let urgent_change = status.wait_for(|status| UrgentFacts::of(status) != reported);
            let _ = timeout(REPORT_INTERVAL, urgent_change).await;
            let current = status.borrow().clone();
            reported = UrgentFacts::of(&current);
            let finding = Finding::of_copier(&current, driver);
            let cluster = self.cluster();
            let Some(survey) = find_nodes(&cluster).await else { continue };
            failed.update(survey.statuses(), archive);
            if let Some(report) = &failed.0 {
                send_report(&cluster, &survey, report, |node| has_forgotten(node, report)).await;
            }
            send_finding(&cluster, &survey, BackupReportKind::Copy, archive, finding).await;
        }
    }
}

/// The facts about a copier whose change is reported at once.
#[derive(Default, PartialEq, Eq)]
struct UrgentFacts {
    can_restore: bool,
    /// The number of ranges of entries that the archive has lost.
    gaps: usize,
}

impl UrgentFacts {
    fn of(status: &CopyStatus) -> Self {
        Self { can_restore: status.newest.is_some(), gaps: status.losses.len() }
    }
}

impl Finding {
    fn of_copier(status: &CopyStatus, driver: &Driver) -> Self {
        let restorable = status.newest.map(|newest| Restorable {
            timeline: newest.timeline,
            from_us: newest.from_us,
            // An idle cluster writes no entries. Its archive then records up to which time no command is missing, and
            // that time can be later than the last entry.
            to_us: newest.time_us.max(status.recorded_complete_us),
        });
        Self { restorable, problem: worst_problem(status, driver), left_out: Vec::new() }
    }
}

/// Describes the worst problem. A gap is worst, then a failure that still matters, then an archive that is behind.
fn worst_problem(status: &CopyStatus, driver: &Driver) -> Option<String> {
    if let Some(loss) = status.losses.first() {
        return Some(loss.to_string());
    }
    // `newest` is the latest state that the archive can restore.
    let is_behind = status.newest.is_none_or(|newest| newest.age(driver) > AGE_MAX);
    if let Some((failed_at, message)) = &status.last_failure
        && (is_behind || failed_at.elapsed() < FAILURE_TIME)
    {
        return Some(message.clone());
    }
    if is_behind {
        let reason = status.delay.map(|delay| format!(": {delay}")).unwrap_or_default();
        return Some(format!("the archive lacks recent commands{reason}"));
    }
    None
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn node(cluster_id: &str, reports: &Value) -> Status {
        let status = json!({
            "node-id": "1", "name": "node", "cluster-name": "prod", "cluster-id": cluster_id,
            "role": "leader", "leader": "1", "term": "1", "last-log-index": "1",
            "committed-index": "1", "applied-index": "1", "module": null, "sessions": 0,
            "members": [], "hash": "", "uptime-seconds": 1.0, "version": "", "backup": reports,
        });
        serde_json::from_value(status).unwrap()
    }

    fn node_with_verification(age_seconds: u64, problem: Option<&str>) -> Status {
        let report = json!({
            "kind": "verification", "archive": "/a", "cluster-id": "ab",
            "age-seconds": age_seconds, "problem": problem,
        });
        node("ab", &json!([report]))
    }

    #[test]
    fn lines_of_a_problem_stay_apart() {
        let problem = join_lines("no node answers\n  a: refused\n  b: refused\n");
        assert_eq!(problem, "no node answers; a: refused; b: refused");
    }

    #[test]
    fn failed_verification_outlives_a_restart_until_one_passes() {
        let mut failed = FailedVerification::default();
        let informed = node_with_verification(60, Some("damage"));
        failed.update(std::iter::once(&informed), "/a");
        let restarted = node("ab", &json!([]));
        failed.update(std::iter::once(&restarted), "/a");

        let report = failed.0.clone().unwrap();
        assert!(has_forgotten(&restarted, &report));
        assert!(!has_forgotten(&informed, &report));
        // A restored cluster has a new id, so the old cluster's failure does not concern it.
        assert!(!has_forgotten(&node("cd", &json!([])), &report), "a restored cluster");

        // A verification that passed 5 s ago is newer than the one that failed 60 s ago, and so clears it.
        failed.update([informed, node_with_verification(5, None)].iter(), "/a");
        assert!(failed.0.is_none());
    }
}
