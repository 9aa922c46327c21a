//! Judges the reports that the nodes have from the backup.

use std::collections::BTreeMap;

use quorate_admin_api::{
    BackupReport, BackupReportKind, ReceivedBackupReport, RestorableTimes, Status,
};
use serde::Serialize;

use crate::terminal::escape::one_line;

/// `quorate backup run` reports at least every 30 s.
const COPY_SECONDS_MAX: u64 = 120;
/// `quorate backup verify` should run every night.
const VERIFICATION_SECONDS_MAX: u64 = 48 * 3600;
const NO_REPORT: &str =
    "backup: unknown; the nodes have no report of `quorate backup run` since they started";

#[derive(Debug, Serialize)]
pub(super) struct BackupVerdict {
    /// True if there is an archive, and both reports of each archive are [`ReportState::Ok`].
    ok: bool,
    /// The verdict for people.
    pub(super) lines: Vec<String>,
    archives: Vec<ArchiveVerdict>,
}

#[derive(Debug, Serialize)]
struct ArchiveVerdict {
    archive: String,
    copy: Option<JudgedReport>,
    verification: Option<JudgedReport>,
}

#[derive(Debug, Serialize)]
struct JudgedReport {
    state: ReportState,
    #[serde(flatten)]
    received: ReceivedBackupReport,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum ReportState {
    Ok,
    Old,
    Problem,
    OtherCluster,
}

impl BackupVerdict {
    pub(super) fn new<'a>(statuses: impl Iterator<Item = &'a Status>) -> Self {
        let mut archives = BTreeMap::<&str, Vec<(&ReceivedBackupReport, &Status)>>::new();
        for status in statuses {
            for received in &status.backup {
                archives.entry(&received.report.archive).or_default().push((received, status));
            }
        }
        let archives = Vec::from_iter(archives.into_iter().map(|(archive, reports)| {
            // A node may have missed a report. Of two that are equally new, the worse one counts.
            let newest = |kind, seconds_max| {
                let reports = reports.iter().filter(|(it, _)| it.report.kind == kind);
                let judged = reports.map(|(it, node)| JudgedReport::new(it, node, seconds_max));
                judged.min_by_key(|it| (it.received.age_seconds, it.state == ReportState::Ok))
            };
            ArchiveVerdict {
                archive: archive.to_owned(),
                copy: newest(BackupReportKind::Copy, COPY_SECONDS_MAX),
                verification: newest(BackupReportKind::Verification, VERIFICATION_SECONDS_MAX),
            }
        }));
        if archives.is_empty() {
            return Self { ok: false, lines: vec![NO_REPORT.to_owned()], archives };
        }
        let is_ok =
            |it: &Option<JudgedReport>| it.as_ref().is_some_and(|it| it.state == ReportState::Ok);
        let ok = archives.iter().all(|it| is_ok(&it.copy) && is_ok(&it.verification));
        Self { ok, lines: archives.iter().flat_map(ArchiveVerdict::lines).collect(), archives }
    }
}

impl ArchiveVerdict {
    fn lines(&self) -> [String; 2] {
        let missing = |command| {
            format!("the nodes have no report of `quorate backup {command}` since they started")
        };
        let copy = self.copy.as_ref().map_or_else(|| missing("run"), JudgedReport::copy_text);
        let verification = self
            .verification
            .as_ref()
            .map_or_else(|| missing("verify"), JudgedReport::verification_text);
        [copy, verification].map(|text| one_line(&format!("backup {}: {text}", self.archive)))
    }
}

impl JudgedReport {
    fn new(received: &ReceivedBackupReport, node: &Status, seconds_max: u64) -> Self {
        let BackupReport { cluster_id, restorable, problem, .. } = &received.report;
        // A command that cannot read the archive may know no cluster.
        let state = if !cluster_id.is_empty() && node.cluster_id.as_ref() != Some(cluster_id) {
            ReportState::OtherCluster
        } else if problem.is_some() || restorable.is_none() || cluster_id.is_empty() {
            ReportState::Problem
        } else if received.age_seconds > seconds_max {
            ReportState::Old
        } else {
            ReportState::Ok
        };
        Self { state, received: received.clone() }
    }

    fn copy_text(&self) -> String {
        let ReceivedBackupReport { report, age_seconds } = &self.received;
        let (age, cluster) = (age(*age_seconds), &report.cluster_id);
        let range = match &report.restorable {
            Some(RestorableTimes { from, to }) => format!("can be restored from {from} to {to}"),
            None => "nothing can be restored".to_owned(),
        };
        match self.state {
            ReportState::Ok => range,
            ReportState::Old => {
                format!("OLD REPORT of {age} ago; is `quorate backup run` down? Then: {range}")
            }
            ReportState::Problem if report.restorable.is_some() => {
                format!("PROBLEM {age} ago: {}; apart from that, {range}", self.problem())
            }
            ReportState::Problem => format!("PROBLEM {age} ago: {}", self.problem()),
            ReportState::OtherCluster => {
                format!("OTHER CLUSTER: {age} ago, the archive followed {cluster:.8}")
            }
        }
    }

    fn verification_text(&self) -> String {
        let ReceivedBackupReport { report, age_seconds } = &self.received;
        let (age, cluster) = (age(*age_seconds), &report.cluster_id);
        match self.state {
            ReportState::Ok if report.left_out.is_empty() => format!("verified {age} ago"),
            ReportState::Ok => {
                format!("verified {age} ago, without {}", report.left_out.join(" and "))
            }
            ReportState::Old => format!("OLD VERIFICATION of {age} ago"),
            ReportState::Problem => format!("VERIFICATION FAILED {age} ago: {}", self.problem()),
            ReportState::OtherCluster => {
                format!("OTHER CLUSTER: the verification of {age} ago was of {cluster:.8}")
            }
        }
    }

    fn problem(&self) -> &str {
        self.received.report.problem.as_deref().unwrap_or("nothing of this cluster can be restored")
    }
}

fn age(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7200 => format!("{} min", seconds / 60),
        7200..172_800 => format!("{} h", seconds / 3600),
        _ => format!("{} days", seconds / 86_400),
    }
}
