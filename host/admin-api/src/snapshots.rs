//! The JSON for backups: snapshots that operators download in chunks, and the archive of `quorate dev`. An *archive* is
//! a copy of a cluster's snapshots and log.

use serde::{Deserialize, Serialize};

use crate::text;

/// An exported snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct SnapshotInfo {
    #[serde(with = "text")]
    pub node_id: u64,
    /// Snapshots with the same id have the same bytes.
    pub id: String,
    /// The last entry in the snapshot.
    #[serde(with = "text")]
    pub index: u64,
    #[serde(with = "text")]
    pub term: u64,
    /// Absent while the snapshot is being written, which takes minutes for a large state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chunks: Option<u64>,
    /// Length of all chunks together. Absent while `chunks` is absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
}

/// The archive that the process of a node keeps by itself. Only `quorate dev` has one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveInfo {
    /// Absolute path on the host of the node. Null if the node keeps no archive.
    pub directory: Option<String>,
}
