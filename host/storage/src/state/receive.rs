//! Receives a snapshot and builds a new state file from it.
//!
//! Everything that is slow or can fail happens before the old file is replaced.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::key::Key;
use quorate_core::state::Fault;
use tokio::sync::oneshot;

use super::database::{Database, StateFileError, StateFileView};
use super::file_header::{ContentSummary, Membership, StateFileHeader};
use super::flush::StateFileRequest;
use super::scrub::ScrubProgress;
use super::stream::{SnapshotDecodeError, StreamReader, checked_payload};
use super::view::FlushedView;
use super::{OpenCheck, StateStore, StateStoreShared};
use crate::LogPosition;
use crate::disk::{Disk, DiskFile};

const PREFIX: &str = "receive-";

/// Returns the name of a new state file while it is being built.
pub(super) fn new_file_name(id: &str) -> String {
    format!("{PREFIX}{id}.redb")
}

/// Returns true if a file of this name was never installed. A restart makes such files useless.
pub(super) fn is_temporary(name: &str) -> bool {
    name.starts_with(PREFIX)
}

/// The reason why a received snapshot is refused. The state was not changed.
#[derive(Debug, thiserror::Error)]
pub enum ReceiveError {
    #[error("received chunk {found} instead of {expected}")]
    OutOfOrder { expected: u64, found: u64 },
    /// The checksum of the chunk is wrong, or the chunk follows a short one, which is always the
    /// last.
    #[error("chunk {number} is damaged")]
    DamagedChunk { number: u64 },
    /// All chunks are sound, but they are not a snapshot.
    #[error("malformed snapshot: {reason}")]
    Malformed { reason: String },
    /// Another release of Quorate sent the snapshot.
    #[error("the snapshot has the unknown format {found}")]
    Format { found: u32 },
    #[error("the snapshot belongs to another cluster")]
    Cluster,
    /// The disk of this node failed.
    #[error(transparent)]
    Fault(#[from] Fault),
}

/// A file that is removed on drop, unless it was renamed.
#[derive(Debug)]
struct TemporaryFile {
    disk: Arc<dyn Disk>,
    name: String,
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        // If this fails, the next start removes the file.
        let _ = self.disk.remove(&self.name);
    }
}

/// Receives the chunks of a snapshot in order. Removes them when it is dropped.
pub struct SnapshotReceiver {
    shared: Arc<StateStoreShared>,
    id: String,
    /// `None` while a chunk is being written, and after a write failed.
    file: Option<Box<dyn DiskFile>>,
    next_chunk: u64,
    last_was_short: bool,
    chunks: TemporaryFile,
}

impl fmt::Debug for SnapshotReceiver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotReceiver")
            .field("id", &self.id)
            .field("next_chunk", &self.next_chunk)
            .finish_non_exhaustive()
    }
}

fn disk_failed(error: impl fmt::Display) -> Fault {
    Fault::new(format!("receive a snapshot: {error}"))
}

impl StateStore {
    /// Begins to receive a snapshot. The caller limits the size, and how many are received at once.
    ///
    /// # Errors
    /// If the disk fails.
    pub async fn receive(&self) -> Result<SnapshotReceiver, Fault> {
        let shared = self.shared.clone();
        let id = u64::from_be_bytes(shared.driver.random());
        let id = format!("{id:016x}");
        let name = format!("{PREFIX}{id}.chunks");
        let disk = shared.disk.clone();
        let chunks = TemporaryFile { disk: disk.clone(), name: name.clone() };
        let created = shared.driver.blocking(move || disk.create(&name)).await;
        Ok(SnapshotReceiver {
            shared,
            id,
            file: Some(created.map_err(disk_failed)?),
            next_chunk: 0,
            last_was_short: false,
            chunks,
        })
    }

    /// Replaces the state by a received snapshot, and drops the memtables. Existing views do not
    /// change. Nothing may be committed meanwhile. A cancelled call installs the snapshot too.
    ///
    /// A flush that has not begun to write is skipped. Its callers get the position of the
    /// snapshot.
    ///
    /// # Errors
    /// If the log or the disk failed, or if the state is ahead of the snapshot. The store has
    /// failed then. The file on the disk is either the old or the new one.
    pub async fn install(&self, received: ReceivedSnapshot) -> Result<LogPosition, Fault> {
        let (reply, result) = oneshot::channel();
        self.request(StateFileRequest::Install(Box::new(received), reply), result).await
    }
}

impl SnapshotReceiver {
    /// Number of the chunk that must come next.
    pub fn next_chunk(&self) -> u64 {
        self.next_chunk
    }

    /// Checks a chunk and writes it. If this is cancelled, drop the receiver.
    ///
    /// # Errors
    /// After a refused chunk, the right one may follow. After [`ReceiveError::Fault`], drop the
    /// receiver.
    pub async fn accept(&mut self, number: u64, chunk: Bytes) -> Result<(), ReceiveError> {
        if number != self.next_chunk {
            return Err(ReceiveError::OutOfOrder { expected: self.next_chunk, found: number });
        }
        let Some(mut file) = self.file.take() else {
            return Err(disk_failed("an earlier chunk was not written").into());
        };
        let after_last = self.last_was_short;
        let chunk_bytes = chunk.len();
        let write = move || {
            if after_last || checked_payload(number, &chunk).is_none() {
                return (Some(file), Err(ReceiveError::DamagedChunk { number }));
            }
            match file.append(&chunk) {
                Ok(()) => (Some(file), Ok(())),
                Err(error) => (None, Err(disk_failed(error).into())),
            }
        };
        let (file, written) = self.shared.driver.blocking(write).await;
        self.file = file;
        written?;
        self.next_chunk += 1;
        self.last_was_short = chunk_bytes < self.shared.options.chunk_bytes;
        Ok(())
    }

    /// Checks the snapshot and builds the new state file, which is durable afterwards. Call
    /// [`StateStore::install`] next.
    ///
    /// # Errors
    /// See [`ReceiveError`]. All received data is removed then.
    pub async fn finish(self) -> Result<ReceivedSnapshot, ReceiveError> {
        self.finish_reporting(|| ()).await
    }

    /// Works like [`SnapshotReceiver::finish`], and calls `on_record` for each record, to show that it moves.
    ///
    /// # Errors
    /// The same as [`SnapshotReceiver::finish`].
    pub async fn finish_reporting(
        self,
        on_record: impl Fn() + Send + 'static,
    ) -> Result<ReceivedSnapshot, ReceiveError> {
        let driver = self.shared.driver.clone();
        let received = driver.blocking(move || self.build(&on_record)).await?;
        driver.before_sync().await;
        Ok(received)
    }

    fn build(mut self, on_record: &dyn Fn()) -> Result<ReceivedSnapshot, ReceiveError> {
        let Some(file) = self.file.take() else {
            return Err(disk_failed("a chunk was not written").into());
        };
        let (mut stream, from) =
            StreamReader::open(&*file, self.shared.options.chunk_bytes).map_err(refusal)?;
        let identity = self.shared.inner().identity;
        let unknown = [0; 16];
        if identity.cluster != unknown && from.cluster != identity.cluster {
            return Err(ReceiveError::Cluster);
        }
        let disk = self.chunks.disk.clone();
        let new_file = TemporaryFile { disk: disk.clone(), name: new_file_name(&self.id) };
        let cache_bytes = self.shared.options.cache_bytes;
        let database = Database::open(&*disk, &new_file.name, OpenCheck::Trusting, cache_bytes);
        let database = Arc::new(database.map_err(disk_failed)?);
        let mut header = StateFileHeader::new(identity);
        header.progress = from.progress();
        header.installed = Some(from.position);
        let mut refused = None;
        let scrub = &mut ScrubProgress::default();
        let built = database.write(ContentSummary::default(), &header, scrub, |writer| {
            let records = std::iter::from_fn(|| match stream.next() {
                Ok(record) => record.map(|record| (Key::from(record.key), Some(record.value))),
                Err(error) => {
                    refused = Some(error);
                    None
                }
            });
            writer.write_all(records.fuse().inspect(|_| on_record()))?;
            match refused {
                Some(_) => Err(StateFileError::Damaged("refused".to_owned())),
                None => Ok(()),
            }
        });
        if let Some(refused) = refused {
            return Err(refusal(refused));
        }
        let (cluster, position) = (from.cluster, from.position);
        Ok(ReceivedSnapshot { base: Arc::new(built?), cluster, position, file: new_file })
    }
}

fn refusal(error: SnapshotDecodeError) -> ReceiveError {
    match error {
        SnapshotDecodeError::Io(error) => disk_failed(error).into(),
        SnapshotDecodeError::Malformed(reason) => ReceiveError::Malformed { reason },
        SnapshotDecodeError::Format(found) => ReceiveError::Format { found },
    }
}

/// A snapshot that was received and checked, as a durable state file. The file is removed when this
/// is dropped.
#[derive(Debug)]
pub struct ReceivedSnapshot {
    base: Arc<StateFileView>,
    cluster: [u8; 16],
    position: LogPosition,
    file: TemporaryFile,
}

impl ReceivedSnapshot {
    /// Id of the cluster that wrote the snapshot.
    pub fn cluster(&self) -> [u8; 16] {
        self.cluster
    }

    /// Position of the last entry that the snapshot contains.
    pub fn position(&self) -> LogPosition {
        self.position
    }

    pub fn membership(&self) -> Option<&Membership> {
        self.base.progress().membership.as_ref()
    }

    /// Returns a view of the snapshot, so that its module can be compiled before the install.
    pub fn view(&self) -> Arc<FlushedView> {
        Arc::new(FlushedView(self.base()))
    }

    pub(super) fn base(&self) -> Arc<StateFileView> {
        self.base.clone()
    }

    pub(super) fn file_name(&self) -> &str {
        &self.file.name
    }
}
