//! The JSON of `/v1/backup`.
//!
//! A backup runs in a process of its own, and reports the state of its archive to the nodes. Each node shows the newest
//! reports in its status.
//!
//! `POST /v1/backup` takes a [`BackupReport`], and answers 204:
//!
//! ```text
//! {"kind":"copy","archive":"s3://backups/prod","cluster-id":"3f2a...","problem":null,
//!  "restorable":{"from":"2024-01-01T03:00:00.000Z","to":"2024-01-19T16:00:00.123Z"}}
//! ```
//!
//! A node keeps the newest report of each archive and kind, at most 16 in all, until it restarts. It cuts the texts of
//! a report at 500 characters.

use serde::{Deserialize, Serialize};

/// A report of the kind [`BackupReportKind::Copy`] is old after this time. `quorate backup run` reports at least every
/// 30 s.
const COPY_SECONDS_MAX: u64 = 120;
/// A report of a verification is old after this time. `quorate backup verify` should run every night.
const VERIFICATION_SECONDS_MAX: u64 = 48 * 3600;

/// The state of an archive, as `quorate backup run` or `quorate backup verify` has found it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct BackupReport {
    pub kind: BackupReportKind,
    /// An absolute directory, or `s3://BUCKET/PREFIX`.
    pub archive: String,
    /// Id of the cluster whose data the archive has, in hexadecimal.
    pub cluster_id: String,
    /// Null if nothing can be restored.
    pub restorable: Option<RestorableTimes>,
    /// Says which entries the archive has lost, or why the command has failed. Null if all is well.
    pub problem: Option<String>,
    /// The parts that a verification has not checked, such as "a replay".
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub left_out: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum BackupReportKind {
    /// From `quorate backup run`, at least every 30 s.
    Copy,
    /// From `quorate backup verify`.
    Verification,
    /// A kind of a later release.
    #[serde(other)]
    Unknown,
}

/// The oldest and the newest time that can be restored, in RFC 3339.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestorableTimes {
    pub from: String,
    pub to: String,
}

/// A report, as a node shows it in its status.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct ReceivedBackupReport {
    #[serde(flatten)]
    pub report: BackupReport,
    /// Time since the node received the report. It does not depend on the clock of the backup.
    pub age_seconds: u64,
}

/// The verdict on one report, for `quorate cluster status` and for the metrics of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum BackupReportState {
    Ok,
    /// The command should have reported again by now.
    Old,
    /// The command has failed, or has found nothing to restore.
    Problem,
    /// The archive has the data of a different cluster.
    OtherCluster,
}

impl ReceivedBackupReport {
    /// Judges the report. `own_cluster_id` is that of the node that has received it.
    pub fn state(&self, own_cluster_id: &str) -> BackupReportState {
        let BackupReport { kind, cluster_id, restorable, problem, .. } = &self.report;
        let seconds_max = match kind {
            BackupReportKind::Copy => COPY_SECONDS_MAX,
            _ => VERIFICATION_SECONDS_MAX,
        };
        // A command that cannot read the archive may not know whose data it has.
        let names_a_cluster = !cluster_id.is_empty();
        if names_a_cluster && cluster_id != own_cluster_id {
            BackupReportState::OtherCluster
        } else if problem.is_some() || restorable.is_none() || !names_a_cluster {
            BackupReportState::Problem
        } else if self.age_seconds > seconds_max {
            BackupReportState::Old
        } else {
            BackupReportState::Ok
        }
    }

    /// Returns true for a recent report of `quorate backup run`, even if it names a problem.
    pub fn is_from_running_copy(&self) -> bool {
        self.report.kind == BackupReportKind::Copy && self.age_seconds <= COPY_SECONDS_MAX
    }
}
