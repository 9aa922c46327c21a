//! `/v1/backup`: receives the reports of `quorate backup`, and keeps the newest ones for the status of this node.
//!
//! A report says how a copy to an *archive*, or a verification of that archive, has ended.
//! The reports are only in memory. So a data directory that is restored cannot bring an outdated report with it.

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
/// Maximum length of `left_out`, the list of checks that a verification has skipped.
const LEFT_OUT_PARTS_MAX: usize = 16;
/// Longer strings in a report are truncated.
const TEXT_CHARS_MAX: usize = 500;

/// The newest report of each archive and kind, oldest first.
#[derive(Debug, Default)]
pub(super) struct BackupReports(Mutex<Vec<KeptReport>>);

#[derive(Debug)]
struct KeptReport {
    report: BackupReport,
    received_at: Instant,
}

impl BackupReports {
    /// Replaces the report of the same archive and kind, unless that would hide a problem. Drops the oldest report if
    /// there are too many.
    fn add(&self, report: BackupReport, now: Instant) {
        let mut reports = self.0.lock();
        let previous = reports.iter().position(|kept| {
            kept.report.kind == report.kind && kept.report.archive == report.archive
        });
        if let Some(previous) = previous {
            if would_hide_problem(&report, &reports[previous].report) {
                return;
            }
            reports.remove(previous);
        }
        if reports.len() == REPORTS_MAX {
            reports.remove(0);
        }
        reports.push(KeptReport { report, received_at: now });
    }

    pub(super) fn list(&self, now: Instant) -> Vec<ReceivedBackupReport> {
        let with_age = |kept: &KeptReport| ReceivedBackupReport {
            report: kept.report.clone(),
            age_seconds: now.saturating_duration_since(kept.received_at).as_secs(),
        };
        self.0.lock().iter().map(with_age).collect()
    }
}

/// Returns true if the previous verification found a problem, and the new one has skipped a check that the previous one
/// made. The new report then does not prove that the problem is gone.
fn would_hide_problem(new: &BackupReport, previous: &BackupReport) -> bool {
    let checks_less = new.left_out.iter().any(|part| !previous.left_out.contains(part));
    previous.problem.is_some() && checks_less
}

pub(super) async fn receive(
    admin: Admin,
    JsonBody(mut report): JsonBody<BackupReport>,
) -> Result<StatusCode, HttpError> {
    if report.kind == BackupReportKind::Unknown {
        return Err(HttpError::invalid("`kind` must be `copy` or `verification`"));
    }
    limit_size(&mut report);
    admin.backup_reports.add(report, admin.driver.now());
    Ok(StatusCode::NO_CONTENT)
}

/// Truncates the lists and strings of a report, because the node keeps it in memory.
fn limit_size(report: &mut BackupReport) {
    truncate(&mut report.archive);
    truncate(&mut report.cluster_id);
    if let Some(problem) = &mut report.problem {
        truncate(problem);
    }
    if let Some(times) = &mut report.restorable {
        truncate(&mut times.from);
        truncate(&mut times.to);
    }
    report.left_out.truncate(LEFT_OUT_PARTS_MAX);
    report.left_out.iter_mut().for_each(truncate);
}

fn truncate(text: &mut String) {
    *text = text.chars().take(TEXT_CHARS_MAX).collect();
}
