//! Tells the nodes which times can be restored, for `quorate cluster status` and the console.

use std::convert::Infallible;
use std::time::Duration;

use futures::future::join_all;
use quorate_admin_api::{BackupReport, BackupReportKind, RestorableTimes};
use quorate_backup::time::show;
use quorate_backup::{CopyStatus, TimelineId};
use quorate_runtime::drive::Driver;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::location::full_name;
use crate::client::admin_api::AdminClient;
use crate::client::survey::Survey;
use crate::options::GlobalArgs;

/// With the time of a report, this stays below the 30 s that nodes expect.
const PAUSE: Duration = Duration::from_secs(20);
const REQUEST_TIME: Duration = Duration::from_secs(3);
/// The age at which the alert fires too.
const AGE_MAX: Duration = Duration::from_secs(300);
/// A failure counts as a problem for this time.
const FAILURE_TIME: Duration = Duration::from_secs(60);

/// The times that a command has found restorable.
pub(super) struct Finding {
    pub(super) restorable: Option<(TimelineId, u64, u64)>,
    pub(super) problem: Option<String>,
    pub(super) left_out: Vec<String>,
}

/// Sends a report to all nodes. Ignores failures: nodes of 0.1.2 refuse it, and the status shows if one is missing.
pub(super) async fn send(
    kind: BackupReportKind,
    location: &str,
    finding: Finding,
    options: &GlobalArgs,
) {
    let Ok(survey) = Survey::take(options, Instant::now() + REQUEST_TIME).await else { return };
    let cluster = finding.restorable.map(|(timeline, ..)| timeline.cluster.to_string());
    let cluster = cluster.or_else(|| survey.statuses().find_map(|it| it.cluster_id.clone()));
    let report = &BackupReport {
        kind,
        archive: full_name(location),
        cluster_id: cluster.unwrap_or_default(),
        restorable: finding
            .restorable
            .map(|(_, from, to)| RestorableTimes { from: show(from), to: show(to) }),
        problem: finding.problem.map(|text| text.split_whitespace().collect::<Vec<_>>().join(" ")),
        left_out: finding.left_out,
    };
    let deadline = Instant::now() + REQUEST_TIME;
    let nodes = survey.nodes.iter().filter(|node| node.status.is_ok());
    let clients: Vec<_> =
        nodes.map(|node| AdminClient::new(&node.member.admin, deadline)).collect();
    join_all(clients.iter().map(|client| client.report_backup(report))).await;
}

/// Reports the status of a copier regularly, and at once if it gains or loses its newest entry or a gap.
pub(super) async fn follow(
    location: &str,
    mut status: watch::Receiver<CopyStatus>,
    driver: &Driver,
    options: impl Fn() -> GlobalArgs,
) -> Infallible {
    let summary = |status: &CopyStatus| (status.newest.is_some(), status.losses.len());
    let mut reported = (false, 0);
    loop {
        let _ = timeout(PAUSE, status.wait_for(|status| summary(status) != reported)).await;
        let now = status.borrow().clone();
        reported = summary(&now);
        send(BackupReportKind::Copy, location, finding_of(&now, driver), &options()).await;
    }
}

fn finding_of(status: &CopyStatus, driver: &Driver) -> Finding {
    let age = status.newest.map(|newest| newest.age(driver));
    let restorable = status.newest.map(|newest| {
        (newest.timeline, newest.from_us, newest.time_us.max(status.recorded_complete_us))
    });
    let is_behind = age.is_none_or(|age| age > AGE_MAX);
    let failure =
        status.last_failure.as_ref().filter(|it| is_behind || it.0.elapsed() < FAILURE_TIME);
    let problem = (status.losses.first().map(ToString::to_string))
        .or_else(|| failure.map(|(_, text)| text.clone()))
        .or_else(|| is_behind.then(|| "the archive lacks recent commands".to_owned()));
    Finding { restorable, problem, left_out: Vec::new() }
}
