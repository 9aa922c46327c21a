//! `/v1/backup`: keeps the newest reports of the backup for the status.
//!
//! The reports are only in memory. A disk that is put back cannot bring an old one with it.

use axum::http::StatusCode;
use parking_lot::Mutex;
use quorate_admin_api::{BackupReport, BackupReportKind, ReceivedBackupReport};
use quorate_runtime::drive::Instant;

use super::error::HttpError;
use super::request::JsonBody;
use super::state::Admin;

pub(super) const PATH: &str = "/v1/backup";
/// Both kinds of reports for eight archives.
const REPORTS_MAX: usize = 16;
const TEXT_CHARS_MAX: usize = 500;

/// The newest report of each archive and kind, oldest first.
#[derive(Debug, Default)]
pub(super) struct BackupReports(Mutex<Vec<(BackupReport, Instant)>>);

impl BackupReports {
    fn add(&self, report: BackupReport, now: Instant) {
        let mut reports = self.0.lock();
        let is_same =
            |old: &BackupReport| (old.kind, &old.archive) == (report.kind, &report.archive);
        // A verification that checks less does not show that a problem is gone.
        let checks_less =
            |old: &BackupReport| report.left_out.iter().any(|it| !old.left_out.contains(it));
        if reports.iter().any(|(old, _)| is_same(old) && old.problem.is_some() && checks_less(old))
        {
            return;
        }
        reports.retain(|(old, _)| !is_same(old));
        if reports.len() == REPORTS_MAX {
            reports.remove(0);
        }
        reports.push((report, now));
    }

    pub(super) fn list(&self, now: Instant) -> Vec<ReceivedBackupReport> {
        let received = |(report, at): &(BackupReport, Instant)| ReceivedBackupReport {
            report: report.clone(),
            age_seconds: now.saturating_duration_since(*at).as_secs(),
        };
        self.0.lock().iter().map(received).collect()
    }
}

pub(super) async fn receive(
    admin: Admin,
    JsonBody(mut report): JsonBody<BackupReport>,
) -> Result<StatusCode, HttpError> {
    if report.kind == BackupReportKind::Unknown {
        return Err(HttpError::invalid("`kind` must be `copy` or `verification`"));
    }
    let BackupReport { archive, cluster_id, restorable, problem, left_out, .. } = &mut report;
    left_out.truncate(REPORTS_MAX);
    let times = restorable.iter_mut().flat_map(|times| [&mut times.from, &mut times.to]);
    for text in [archive, cluster_id].into_iter().chain(problem).chain(left_out).chain(times) {
        *text = text.chars().take(TEXT_CHARS_MAX).collect();
    }
    admin.backup_reports.add(report, admin.driver.now());
    Ok(StatusCode::NO_CONTENT)
}
