//! The JSON of `/v1/backup`.
//!
//! A backup runs in a process of its own, and reports the state of its archive to the nodes. Each node shows the newest
//! reports in its status.

use serde::{Deserialize, Serialize};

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
