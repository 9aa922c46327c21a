//! `/v1/backup`: receives the reports of `quorate backup`, and keeps the newest ones for the status and the metrics.
//!
//! A report says how a copy to an *archive*, or a verification of that archive, has ended.
//! The reports are only in memory. So a data directory that is restored cannot bring an outdated report with it.
//! Only the name of an archive is on disk ([`KnownArchive`]).
//!
//! The metrics show one verdict on all reports ([`BackupHealth`]).

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::http::StatusCode;
use parking_lot::Mutex;
use quorate_admin_api::{BackupReport, BackupReportKind, BackupReportState, ReceivedBackupReport};
use quorate_runtime::drive::Instant;
use quorate_storage::disk::Disk;
use quorate_storage::marker_file;

use super::error::HttpError;
use super::request::JsonBody;
use super::state::{Admin, AdminState};
use crate::context::NO_CLUSTER;
use crate::data_dir::ARCHIVE_FILE;

pub(super) const PATH: &str = "/v1/backup";
/// Maximum number of kept reports. It is enough for a copy and a verification of each of eight archives.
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

/// An archive to which a backup has copied this cluster. A restart must not make a split take the service for one
/// without a backup.
#[derive(Debug, Default)]
pub(super) struct KnownArchive(Mutex<Option<String>>);

impl KnownArchive {
    pub(super) fn get(&self) -> Option<String> {
        self.0.lock().clone()
    }

    pub(super) fn load(&self, disk: &dyn Disk) {
        let stored = marker_file::read(disk, ARCHIVE_FILE);
        *self.0.lock() = stored.unwrap_or_else(|error| Some(format!("unknown ({error})")));
    }
}

/// Stores the archive of a report if it can restore this cluster, unless a backup still copies to the known one.
async fn remember_archive(admin: &AdminState, report: &BackupReport) {
    let Some(group) = admin.started() else { return };
    let is_own = report.cluster_id == hex::encode(group.log().identity().cluster);
    if report.kind != BackupReportKind::Copy || report.restorable.is_none() || !is_own {
        return;
    }
    if let Some(known) = admin.known_archive.get() {
        let reports = admin.backup_reports.list(admin.driver.now());
        let mut running = reports.iter().filter(|received| received.is_from_running_copy());
        if running.any(|received| received.report.archive == known) {
            return;
        }
    }
    let disk = Arc::clone(&group.node.disk);
    let archive = report.archive.clone();
    match admin.driver.blocking(move || marker_file::write(&*disk, ARCHIVE_FILE, &archive)).await {
        Ok(()) => *admin.known_archive.0.lock() = Some(report.archive.clone()),
        // The next report leads to another attempt.
        Err(error) => tracing::warn!("cannot write the file {ARCHIVE_FILE}: {error}"),
    }
}

/// The verdict on the backup, for the metrics.
#[derive(Debug, PartialEq, Eq)]
struct BackupHealth {
    has_problem: bool,
    is_verified: bool,
}

impl BackupHealth {
    /// Judges only the archives to which `quorate backup run` is copying. If there is no such archive, judges all.
    ///
    /// The reports of an abandoned or mistyped archive stay in memory. If they always counted, they would raise an
    /// alert until the node restarts.
    fn of(reports: &[ReceivedBackupReport], cluster_id: &str) -> Self {
        let archive_of = |received: &ReceivedBackupReport| received.report.archive.clone();
        let running = reports.iter().filter(|received| received.is_from_running_copy());
        let mut archives: BTreeSet<String> = running.map(archive_of).collect();
        if archives.is_empty() {
            archives = reports.iter().map(archive_of).collect();
        }

        let mut has_problem = false;
        let mut verified_archives = 0;
        for received in reports {
            if !archives.contains(&received.report.archive) {
                continue;
            }
            let is_verification = received.report.kind == BackupReportKind::Verification;
            let state = received.state(cluster_id);
            if is_verification && state == BackupReportState::Ok {
                verified_archives += 1;
            }
            // An old verification only leaves the archive unverified. An old report of a copy is a problem.
            let is_old_verification = is_verification && state == BackupReportState::Old;
            if state != BackupReportState::Ok && !is_old_verification {
                has_problem = true;
            }
        }
        Self { has_problem, is_verified: verified_archives == archives.len() }
    }
}

/// Sets the metrics of the backup. A node without a report or without a cluster does not set them.
pub(super) fn measure(admin: &AdminState) {
    let cluster = admin.started().map_or(NO_CLUSTER, |group| group.log().identity().cluster);
    let reports = admin.backup_reports.list(admin.driver.now());
    if cluster == NO_CLUSTER || reports.is_empty() {
        return;
    }
    let health = BackupHealth::of(&reports, &hex::encode(cluster));
    admin.metrics.backup_problem.get_or_create(&[]).set(health.has_problem.into());
    admin.metrics.backup_verified.get_or_create(&[]).set(health.is_verified.into());
}

pub(super) async fn receive(
    admin: Admin,
    JsonBody(mut report): JsonBody<BackupReport>,
) -> Result<StatusCode, HttpError> {
    if report.kind == BackupReportKind::Unknown {
        return Err(HttpError::invalid("`kind` must be `copy` or `verification`"));
    }
    limit_size(&mut report);
    admin.backup_reports.add(report.clone(), admin.driver.now());
    remember_archive(&admin, &report).await;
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn report(
        kind: &str,
        archive: &str,
        age_seconds: u64,
        problem: Option<&str>,
    ) -> ReceivedBackupReport {
        let report = json!({
            "kind": kind, "archive": archive, "cluster-id": "ab", "age-seconds": age_seconds,
            "restorable": { "from": "monday", "to": "friday" }, "problem": problem,
        });
        serde_json::from_value(report).unwrap()
    }

    #[test]
    fn metrics_show_a_backup_that_cannot_be_relied_on() {
        // The number is the age in seconds. A copy is old after 120 s, and a verification after 48 hours (172 800 s).
        let copy = || report("copy", "/a", 5, None);
        let passed = || report("verification", "/a", 3600, None);
        // The process that copied to `/a` has stopped reporting. In the last case, a new one copies to `/b` instead.
        let silent = || report("copy", "/a", 600, None);
        let moved = || report("copy", "/b", 5, None);
        for (reports, has_problem, is_verified) in [
            (vec![copy(), passed()], false, true),
            (vec![copy()], false, false),
            (vec![copy(), report("verification", "/a", 200_000, None)], false, false),
            (vec![copy(), report("verification", "/a", 200_000, Some("damage"))], true, false),
            (vec![report("verification", "/a", 5, Some("damage"))], true, false),
            (vec![report("copy", "/a", 5, Some("a gap")), passed()], true, true),
            (vec![silent(), passed()], true, true),
            (vec![silent(), passed(), moved()], false, false),
        ] {
            let expected = BackupHealth { has_problem, is_verified };
            assert_eq!(BackupHealth::of(&reports, "ab"), expected, "{reports:?}");
        }
        // The reports are about cluster `ab`, so they do not help cluster `cd`.
        assert!(BackupHealth::of(&[copy(), passed()], "cd").has_problem);
    }
}
