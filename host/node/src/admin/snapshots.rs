//! `/v1/snapshots`: exports a snapshot of this node's state, chunk by chunk.
//!
//! Exported snapshots are separate from those that nodes send each other. Operators and backups
//! download them: `begin` starts one, `show` tells when it is written, `chunk` reads it, and `end` deletes it.
//!
//! A node that is starting or has failed serves no snapshot, unless it has failed because its files are lost.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::Path;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use quorate_admin_api::{ErrorCode, SnapshotInfo};
use quorate_core::state::Fault;
use quorate_runtime::drive::{Driver, Instant};
use quorate_storage::state::{SnapshotError, SnapshotReader, StateSnapshot, StateStore};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use super::error::{HttpError, Reply};
use super::request::{Freshness, Params};
use super::state::{Admin, AdminState};
use crate::raft_group::RaftGroup;

/// Maximum number of exported snapshots at a time. Each is a file as large as the state. A further request gets the
/// error `busy`.
const SNAPSHOTS_MAX: usize = 2;
/// A snapshot is deleted after this time without requests. The store deletes it after an hour in
/// any case.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// Unless the request has `stale`, first waits until the data of this node is current.
pub(super) async fn begin(
    admin: Admin,
    Params(Freshness { stale }): Params<Freshness>,
) -> Reply<SnapshotInfo> {
    let group = match with_lost_file(&admin) {
        Some(group) if stale => {
            // The snapshot is written to the data directory, which may be gone too.
            let disk = Arc::clone(&group.node.disk);
            let ensured = admin.driver.blocking(move || disk.ensure_directory()).await;
            ensured.map_err(|error| Fault::new(format!("create the data directory: {error}")))?;
            group
        }
        Some(_) => {
            let message = "the data may be old: the node has lost its files";
            return Err(HttpError::unavailable(ErrorCode::NoLeader, message)
                .hint("accept old data with `?stale=true`"));
        }
        None => admin.current_group(stale).await?,
    };
    Ok(Json(admin.snapshots.begin(group.state()).await?))
}

pub(super) async fn show(admin: Admin, Path(id): Path<String>) -> Reply<SnapshotInfo> {
    check_serves_snapshots(&admin)?;
    Ok(Json(admin.snapshots.show(&id)?))
}

pub(super) async fn chunk(
    admin: Admin,
    Path((id, number)): Path<(String, String)>,
) -> Result<impl IntoResponse, HttpError> {
    let number = number.parse();
    let number = number.map_err(|_| HttpError::invalid("the chunk is not a number"))?;
    check_serves_snapshots(&admin)?;
    let chunk = admin.snapshots.chunk(&id, number).await?;
    // The download counts as complete with its last chunk.
    if admin.snapshots.show(&id)?.chunks == Some(number + 1) {
        admin.metrics.snapshots_exported.inc();
    }
    Ok(([(header::CONTENT_TYPE, "application/octet-stream")], chunk))
}

pub(super) async fn end(admin: Admin, Path(id): Path<String>) -> Result<StatusCode, HttpError> {
    check_serves_snapshots(&admin)?;
    admin.snapshots.end(&id)?;
    Ok(StatusCode::NO_CONTENT)
}

/// Returns the node if it keeps running only so that its data can be saved.
fn with_lost_file(admin: &AdminState) -> Option<&RaftGroup> {
    admin.started().filter(|group| group.node.lost_file().is_some())
}

fn check_serves_snapshots(admin: &AdminState) -> Result<(), HttpError> {
    if with_lost_file(admin).is_none() {
        admin.group()?;
    }
    Ok(())
}

/// The snapshots that operators read from this node. Cheap to clone.
#[derive(Debug, Clone)]
pub(super) struct ExportedSnapshots {
    node: u64,
    driver: Driver,
    /// By the id of the snapshot.
    exports: Arc<Mutex<BTreeMap<String, SnapshotExport>>>,
    /// One permit for each snapshot file. Counting `exports` is not enough: after an early `end`, the
    /// file may still be being written.
    permits: Arc<Semaphore>,
}

#[derive(Debug)]
struct SnapshotExport {
    snapshot: StateSnapshot,
    content: Content,
    /// The time of the last request for this snapshot.
    requested_at: Instant,
    /// Dropping this sender tells [`ExportTask::run`] that the export was removed.
    _removal_signal: oneshot::Sender<()>,
}

#[derive(Debug)]
enum Content {
    Writing,
    Ready(Arc<SnapshotReader>),
    Failed(HttpError),
}

impl ExportedSnapshots {
    pub(super) fn new(node: u64, driver: Driver) -> Self {
        let permits = Arc::new(Semaphore::new(SNAPSHOTS_MAX));
        Self { node, driver, exports: Arc::default(), permits }
    }

    /// Begins a snapshot of the newest durable state.
    async fn begin(&self, state: &StateStore) -> Result<SnapshotInfo, HttpError> {
        let permit = Arc::clone(&self.permits).try_acquire_owned();
        let permit = permit.map_err(|_| {
            HttpError::unavailable(ErrorCode::Busy, "other snapshots of this node are being read")
                .hint("try again")
        })?;
        let snapshot = state.build_export_snapshot().await?;
        let snapshot = snapshot.ok_or_else(|| {
            HttpError::unavailable(ErrorCode::NotRunning, "the node has not applied anything yet")
                .hint("try again")
        })?;
        let id = snapshot.id().to_owned();
        let (removal_signal, removed) = oneshot::channel();
        let export = SnapshotExport {
            snapshot: snapshot.clone(),
            content: Content::Writing,
            requested_at: self.driver.now(),
            _removal_signal: removal_signal,
        };
        self.lock().insert(id.clone(), export);
        let task = ExportTask { owner: self.clone(), id: id.clone(), removed, _permit: permit };
        // Dropping the handle leaves the task running.
        drop(self.driver.task(task.run(snapshot)));
        self.show(&id)
    }

    fn show(&self, id: &str) -> Result<SnapshotInfo, HttpError> {
        self.with_export(id, |export| {
            let reader = match &export.content {
                Content::Writing => None,
                Content::Ready(reader) => Some(reader),
                Content::Failed(error) => return Err(error.clone()),
            };
            let position = export.snapshot.position();
            Ok(SnapshotInfo {
                node_id: self.node,
                id: id.to_owned(),
                index: position.index,
                term: position.term,
                chunks: reader.map(|reader| reader.chunks()),
                bytes: reader.map(|reader| reader.bytes()),
            })
        })
    }

    async fn chunk(&self, id: &str, number: u64) -> Result<Bytes, HttpError> {
        let reader = self.with_export(id, |export| match &export.content {
            Content::Writing => {
                let message = "the snapshot is still being written";
                Err(HttpError::conflict(ErrorCode::SnapshotWriting, message).hint("try again"))
            }
            Content::Ready(reader) => Ok(Arc::clone(reader)),
            Content::Failed(error) => Err(error.clone()),
        })?;
        let chunk = reader.chunk(number).await?;
        chunk.ok_or_else(|| {
            let message = format!("the snapshot has no chunk {number}");
            HttpError::new(StatusCode::NOT_FOUND, ErrorCode::NoChunk, message)
        })
    }

    fn end(&self, id: &str) -> Result<(), HttpError> {
        let removed = self.lock().remove(id);
        // Giving the snapshot up also stops the writing of its file.
        removed.ok_or_else(gone)?.snapshot.give_up();
        Ok(())
    }

    /// Calls `read` with an export, and resets its idle time.
    fn with_export<T>(
        &self,
        id: &str,
        read: impl FnOnce(&SnapshotExport) -> Result<T, HttpError>,
    ) -> Result<T, HttpError> {
        let mut exports = self.lock();
        let export = exports.get_mut(id).ok_or_else(gone)?;
        export.requested_at = self.driver.now();
        read(export)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, SnapshotExport>> {
        self.exports.lock()
    }
}

/// Writes one snapshot and waits until it is ended or idle. Dropping the task removes the export.
struct ExportTask {
    owner: ExportedSnapshots,
    id: String,
    removed: oneshot::Receiver<()>,
    _permit: OwnedSemaphorePermit,
}

impl ExportTask {
    async fn run(mut self, snapshot: StateSnapshot) {
        // Opening writes the file, which can take long. So the idle time starts afterwards.
        let opened = snapshot.open().await;
        if let Some(export) = self.owner.lock().get_mut(&self.id) {
            export.requested_at = self.owner.driver.now();
            export.content = match opened {
                Ok(reader) => Content::Ready(Arc::new(reader)),
                Err(error) => Content::Failed(error.into()),
            };
        }
        while let Some(idle_left) = self.idle_left() {
            tokio::select! {
                () = self.owner.driver.sleep(idle_left) => {}
                _ = &mut self.removed => return,
            }
        }
    }

    /// Returns how long the snapshot may still stay without a request, or `None` if it must go.
    fn idle_left(&self) -> Option<Duration> {
        let exports = self.owner.lock();
        let export = exports.get(&self.id)?;
        // The store may have deleted the file. A failed export stays, so that its reader gets the error.
        let is_ready = matches!(export.content, Content::Ready(_));
        if is_ready && export.snapshot.is_gone() {
            return None;
        }
        let idle = self.owner.driver.now().saturating_duration_since(export.requested_at);
        if idle < IDLE_MAX { Some(IDLE_MAX - idle) } else { None }
    }
}

impl Drop for ExportTask {
    fn drop(&mut self) {
        self.owner.lock().remove(&self.id);
    }
}

fn gone() -> HttpError {
    HttpError::new(StatusCode::GONE, ErrorCode::SnapshotGone, "the snapshot was deleted")
        .hint("begin another one")
}

impl From<SnapshotError> for HttpError {
    fn from(error: SnapshotError) -> Self {
        match error {
            SnapshotError::Expired { .. } => gone(),
            SnapshotError::NoRoom { .. } => {
                Self::new(StatusCode::INSUFFICIENT_STORAGE, ErrorCode::NoRoom, error)
                    .hint("ask another node")
            }
            SnapshotError::Lost { reason } => Fault::new(reason).into(),
            SnapshotError::Fault(fault) => fault.into(),
        }
    }
}

#[cfg(test)]
mod snapshots_test;
