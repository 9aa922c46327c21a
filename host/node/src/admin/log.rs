//! `/v1/log` and `/v1/archive`: committed entries for a backup, and the directory of the backup archive that this
//! process keeps, if any.

use std::io;

use axum::Json;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use quorate_admin_api::{ArchiveInfo, ErrorCode};
use quorate_core::state::Fault;
use quorate_storage::segment::{CommittedEntry, FULL_BYTES, LogPart, Segment};
use serde::Deserialize;

use super::error::HttpError;
use super::request::Params;
use super::state::Admin;
use crate::raft_group::RaftGroup;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct LogParams {
    /// Index of the first entry to return.
    from: u64,
    /// The expected cluster id, in hexadecimal. A restored cluster has different entries at the same indexes, and may
    /// have the same addresses.
    cluster: Option<String>,
}

/// Returns the entries from `from` on as a *segment*, the form in which an archive stores a run of entries. The status
/// 204 means that the cluster has no such entry yet.
pub(super) async fn log(
    admin: Admin,
    Params(LogParams { from, cluster }): Params<LogParams>,
) -> Result<Response, HttpError> {
    let group = admin.group()?;
    let own = hex::encode(group.log().identity().cluster);
    if cluster.is_some_and(|cluster| cluster != own) {
        let message = format!("this node belongs to cluster {own}");
        return Err(HttpError::conflict(ErrorCode::OtherCluster, message));
    }
    match read_log(group, from).await? {
        LogPart::Entries(segment) => {
            let body = admin.driver.blocking(move || segment.encode()).await;
            Ok(([(header::CONTENT_TYPE, "application/octet-stream")], body).into_response())
        }
        LogPart::End => Ok(StatusCode::NO_CONTENT.into_response()),
        LogPart::NotApplied => {
            let message = format!("entry {from} is not applied yet");
            Err(HttpError::new(StatusCode::GATEWAY_TIMEOUT, ErrorCode::NotAppliedYet, message))
        }
        LogPart::Purged => {
            let message = format!("entry {from} was purged from the log");
            let error = HttpError::new(StatusCode::GONE, ErrorCode::LogPurged, message);
            Err(error.hint("ask another node, or continue with a snapshot"))
        }
    }
}

/// Reads entries from index `from` on, until they fill one segment of an archive. Returns only entries that the node
/// has applied, and that are therefore committed.
///
/// # Errors
/// If the log cannot be read.
pub async fn read_log(group: &RaftGroup, from: u64) -> Result<LogPart, Fault> {
    let log = group.log();
    let apply_status = group.apply_status();
    // The index of the last applied entry. No later entry is returned.
    let last = *apply_status.applied().borrow();
    // The check of the log below also needs a term, so ask the state store for its last applied entry. That entry may
    // be newer than `last`, because `ApplyStatus` learns of an entry a moment after the store.
    let applied = group.state().applied();
    if from > last {
        return Ok(end_or_not_applied(group, from, last));
    }
    let Some(applied) = applied else { return Ok(LogPart::NotApplied) };
    // A node that has just installed a snapshot still has its old log, until the purge. That log may have entries that
    // were never committed. So check that the log has the entry `applied`, with the same term. If it does, all
    // entries before that one are committed too (Raft's log matching).
    let in_log = log.read_piece(applied.index..applied.index + 1).await.map_err(read_fault)?;
    if in_log.first().is_none_or(|entry| entry.position != applied) {
        return Ok(LogPart::Purged);
    }
    let entries = read_entries(group, from, last).await?;
    if entries.is_empty() {
        return Ok(LogPart::Purged);
    }
    let cluster = log.identity().cluster;
    // With the hash of the state after the last returned entry, a replay can check its result.
    let last_returned = from + entries.len() as u64 - 1;
    let hash = apply_status.hash_at(last_returned);
    Ok(LogPart::Entries(Segment { cluster, hash, entries }))
}

/// Answers a request for an entry after `last`. Only a healthy leader knows that no later entry is committed.
fn end_or_not_applied(group: &RaftGroup, from: u64, last: u64) -> LogPart {
    let is_healthy_leader = group.gateway().is_serving() && group.health().leader.is_some();
    if is_healthy_leader && from == last + 1 { LogPart::End } else { LogPart::NotApplied }
}

/// Reads the entries `from..=last`. Stops early when they fill a segment, or at a purged entry.
async fn read_entries(
    group: &RaftGroup,
    from: u64,
    last: u64,
) -> Result<Vec<CommittedEntry>, Fault> {
    let log = group.log();
    let mut entries = Vec::new();
    let mut bytes = 0;
    let mut next = from;
    while next <= last && bytes < FULL_BYTES {
        let piece = log.read_piece(next..last + 1).await.map_err(read_fault)?;
        // The log no longer has the entry `next`.
        if piece.is_empty() {
            break;
        }
        for entry in piece {
            // A replay must leave out the operations that `quorate repair skip` has made this node skip.
            let skips = group.node.skips.of_entry(next, &entry.content)?;
            bytes += entry.encoded_bytes();
            next += 1;
            entries.push(CommittedEntry { entry, skips });
        }
    }
    Ok(entries)
}

fn read_fault(error: io::Error) -> Fault {
    Fault::new(error.to_string())
}

pub(super) async fn archive(admin: Admin) -> Json<ArchiveInfo> {
    Json(ArchiveInfo { directory: admin.archive.get().cloned() })
}
