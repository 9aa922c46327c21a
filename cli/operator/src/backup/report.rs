//! Tells the nodes which times an archive can restore. The nodes only keep these reports, so that
//! `quorate cluster status` and the console can show them (`health/backup.rs`).
//!
//! Reports come from the *copier* (`quorate backup run`), and from `quorate backup verify`.

use std::convert::Infallible;
use std::time::Duration;

use futures::future::join_all;
use quorate_admin_api::{BackupReport, BackupReportKind, RestorableTimes};
use quorate_backup::time::show;
use quorate_backup::{CopyStatus, TimelineId};
use quorate_runtime::drive::Driver;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::nodes::Nodes;
use crate::Cluster;

/// Longest pause between two reports of a copier. With the time to send one, this stays below the 30 s that nodes
/// expect.
const REPORT_PAUSE: Duration = Duration::from_secs(20);
/// Time limit for finding the nodes, and again for sending the report.
const REQUEST_TIME: Duration = Duration::from_secs(3);
/// An archive that is further behind the cluster than this has a problem. The alert fires at the same age.
const AGE_MAX: Duration = Duration::from_secs(300);
/// A failure of the copier counts as a problem for this long.
const FAILURE_TIME: Duration = Duration::from_secs(60);

/// The state of an archive, as a command has found it.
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
    /// The history of the log, among those in the archive, to which the range belongs.
    pub timeline: TimelineId,
    pub from_us: u64,
    pub to_us: u64,
}

impl Cluster {
    /// Sends a report about the archive with this name to all nodes.
    ///
    /// Ignores failures: nodes of 0.1.2 refuse a report, and the status shows if one is missing.
    pub async fn report_backup(&self, kind: BackupReportKind, archive: &str, finding: Finding) {
        let Ok(survey) = Box::pin(self.survey(Instant::now() + REQUEST_TIME)).await else { return };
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
            problem: finding.problem.as_deref().map(collapse_whitespace),
            left_out: finding.left_out,
        };

        let deadline = Instant::now() + REQUEST_TIME;
        let answering = survey.nodes.iter().filter(|node| node.status.is_ok());
        let clients: Vec<_> =
            answering.map(|node| self.node(&node.member.admin, deadline)).collect();
        join_all(clients.iter().map(|client| client.report_backup(&report))).await;
    }
}

fn collapse_whitespace(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

impl Nodes {
    /// Reports the status of a copier until this is cancelled: regularly, and at once after an urgent change.
    pub async fn keep_reporting(
        &self,
        archive: &str,
        mut status: watch::Receiver<CopyStatus>,
        driver: &Driver,
    ) -> Infallible {
        let mut reported = UrgentFacts::default();
        loop {
            let urgent_change = status.wait_for(|status| UrgentFacts::of(status) != reported);
            let _ = timeout(REPORT_PAUSE, urgent_change).await;
            let current = status.borrow().clone();
            reported = UrgentFacts::of(&current);
            let finding = Finding::of_copier(&current, driver);
            self.cluster().report_backup(BackupReportKind::Copy, archive, finding).await;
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
            // The archive of an idle cluster is complete beyond the time of its last entry.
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
    let is_behind = status.newest.is_none_or(|newest| newest.age(driver) > AGE_MAX);
    if let Some((failed_at, message)) = &status.last_failure
        && (is_behind || failed_at.elapsed() < FAILURE_TIME)
    {
        return Some(message.clone());
    }
    if is_behind {
        return Some("the archive lacks recent commands".to_owned());
    }
    None
}
