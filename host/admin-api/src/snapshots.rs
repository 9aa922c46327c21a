//! The routes for backups: snapshots that operators download in chunks, the log, and the archive of `quorate dev`. An
//! *archive* is a copy of a cluster's snapshots and log.
//!
//! # Download a snapshot
//!
//! 1. `POST /v1/snapshots[?stale=true]` starts a snapshot of the node's data, and returns its id in a [`SnapshotInfo`].
//! 2. `GET /v1/snapshots/ID` also has the number of chunks, once the snapshot is written.
//! 3. `GET /v1/snapshots/ID/N` returns chunk N, counted from 0.
//! 4. `DELETE /v1/snapshots/ID` deletes the snapshot. It also expires after a minute without requests, and after an
//!    hour at the latest.
//!
//! Like a query, a snapshot includes every command that was acknowledged before the request. So a follower first
//! catches up with the leader. If it cannot do so within 3 s, the error is `not-leader`. Without a majority, the error
//! is `no-leader`. With `stale=true`, a node exports the data that it has, however old.
//!
//! # Download the log
//!
//! `GET /v1/log?from=N[&cluster=ID]` returns about 4 MiB of applied entries from index N, as a *segment*: the
//! binary form in which an archive stores them. It can also answer with these statuses:
//!
//! - 204 from a healthy leader, if N follows its last entry.
//! - 504 (`not-applied-yet`) from any other node that has no such entries.
//! - 410 (`log-purged`) if entry N is gone.
//! - 409 (`other-cluster`) if the node's cluster has a different id.
//!
//! # Find the archive
//!
//! `GET /v1/archive` returns the [`ArchiveInfo`].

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
