//! Downloads snapshots from nodes, for `quorate snapshot save` and for backups.
//!
//! A node writes a snapshot to its own disk first, which can take minutes. The caller waits for that, fetches the
//! numbered chunks, and then lets the node delete the snapshot.

mod save;
mod writer;

use std::time::Duration;

use bytes::Bytes;
use quorate_admin_api::SnapshotInfo;
use tokio::time::{Instant, sleep};

pub use self::save::SavedSnapshot;
pub use self::writer::{FinishError, SnapshotWriter, WrittenSnapshot};
use crate::waiting::Wait;
use crate::{AdminClient, RequestError};

/// Limits for the pause between two polls, while the node writes the snapshot.
const POLL_PAUSE_MIN: Duration = Duration::from_millis(5);
const POLL_PAUSE_MAX: Duration = Duration::from_millis(100);

/// A snapshot that one node has begun to write. The whole download has no time limit, but each request has one.
#[derive(Debug)]
pub struct NodeSnapshot {
    node: AdminClient,
    request_timeout: Duration,
    /// The node's answer when it began.
    pub info: SnapshotInfo,
}

impl NodeSnapshot {
    /// Asks the node for a snapshot, within the deadline of `node`. Unless `stale` is set, the node must confirm with
    /// a majority that its data is current. `request_timeout` applies to all later requests.
    pub async fn begin(
        node: AdminClient,
        stale: bool,
        request_timeout: Duration,
    ) -> Result<Self, RequestError> {
        let info = node.begin_snapshot(stale).await?;
        Ok(Self { node, request_timeout, info })
    }

    /// Returns the admin address of the node.
    pub fn address(&self) -> &str {
        &self.node.address
    }

    /// Polls the node until the snapshot is written. Returns the number of chunks.
    pub async fn wait_until_written(&self) -> Result<u64, RequestError> {
        let _wait = Wait::for_work("the node to write the snapshot");
        let began_at = Instant::now();
        loop {
            let current = self.client().snapshot(&self.info).await?;
            if let Some(chunks) = current.chunks {
                return Ok(chunks);
            }
            // The pause grows with the wait, so that it adds little to a small snapshot.
            sleep((began_at.elapsed() / 16).clamp(POLL_PAUSE_MIN, POLL_PAUSE_MAX)).await;
        }
    }

    /// Fetches a chunk. Numbers start at 0.
    pub async fn chunk(&self, number: u64) -> Result<Bytes, RequestError> {
        self.client().snapshot_chunk(&self.info, number).await
    }

    /// Ignores a failure, because the node then deletes the snapshot by itself a minute later.
    pub async fn delete(&self) {
        let _ = self.client().delete_snapshot(&self.info).await;
    }

    /// Returns a client with the deadline for one request.
    fn client(&self) -> AdminClient {
        self.node.until(Instant::now() + self.request_timeout)
    }
}
