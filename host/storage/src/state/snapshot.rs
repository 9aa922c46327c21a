//! Snapshots of the file, for other nodes and for operators.
//!
//! A snapshot begins as a view of the file. An open view makes the file grow, so the first reader
//! writes the snapshot to a spool file. All transfers read the spool.
//!
//! While a transfer is running, or can still be resumed, its snapshot stays the current one.

use std::fmt;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_core::state::Fault;
use quorate_runtime::drive::{Driver, Instant};

use super::database::StateFileView;
use super::file_header::{Membership, StateProgress};
use super::stream::{StreamHeader, StreamWriter, checked_payload, read_chunk};
use super::{Options, StateStore, StateStoreShared};
use crate::LogPosition;
use crate::disk::{Disk, DiskFile};

/// The free disk space is checked each time this much was written.
const CHECK_INTERVAL_BYTES: usize = 4 << 20;

/// Returns true if a file of this name is a spool. A restart makes spools useless.
pub(super) fn is_spool(name: &str) -> bool {
    name.starts_with("snapshot-")
}

#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The caller can ask for a newer snapshot.
    #[error("the snapshot of index {index} is too old and was removed")]
    Expired { index: u64 },
    /// The spool file is damaged or cannot be read. The state itself may be sound, so the caller
    /// can ask for a newer snapshot.
    #[error("{reason}")]
    Lost { reason: String },
    /// The log and the state need the rest of the disk.
    #[error("no room for a snapshot: {free} bytes are free, of which {kept} are kept")]
    NoRoom { free: u64, kept: u64 },
    /// The store or the disk failed.
    #[error(transparent)]
    Fault(#[from] Fault),
}

/// The state as of one position. Cheap to clone. The spool file is removed after the last clone and
/// the last reader are dropped.
#[derive(Debug, Clone)]
pub struct StateSnapshot(Arc<StateSnapshotInner>);

struct StateSnapshotInner {
    id: String,
    position: LogPosition,
    progress: StateProgress,
    cluster: [u8; 16],
    created: Instant,
    options: Options,
    driver: Driver,
    disk: Arc<dyn Disk>,
    content: Mutex<Content>,
    transfers: Mutex<Transfers>,
    /// Time of the last attempt that found too little space, and the bytes that were free.
    no_room: Mutex<Option<(Instant, u64)>>,
    /// Locked while the spool is written.
    spooling: tokio::sync::Mutex<()>,
}

impl fmt::Debug for StateSnapshotInner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StateSnapshot")
            .field("id", &self.id)
            .field("position", &self.position)
            .finish_non_exhaustive()
    }
}

#[derive(Debug, Clone)]
enum Content {
    View(Arc<StateFileView>),
    Spool(Arc<Spool>),
    Expired,
}

#[derive(Debug, Default)]
struct Transfers {
    open: usize,
    /// The snapshot counts as in use until this time, although no transfer is open.
    kept_until: Option<Instant>,
}

/// The spool file. It is removed with the last reader.
#[derive(Debug)]
struct Spool {
    disk: Arc<dyn Disk>,
    name: String,
    file: Box<dyn DiskFile>,
    chunks: u64,
    chunk_bytes: usize,
    bytes: u64,
}

impl Drop for Spool {
    fn drop(&mut self) {
        // If this fails, the next start removes the file.
        let _ = self.disk.remove(&self.name);
    }
}

impl StateSnapshot {
    fn new(shared: &StateStoreShared, base: Arc<StateFileView>, position: LogPosition) -> Self {
        let id = u64::from_be_bytes(shared.driver.random());
        Self(Arc::new(StateSnapshotInner {
            id: format!("{}-{}-{id:016x}", position.term, position.index),
            position,
            progress: base.progress().clone(),
            cluster: base.header.identity.cluster,
            created: shared.driver.now(),
            options: shared.options.clone(),
            driver: shared.driver.clone(),
            disk: shared.disk.clone(),
            content: Mutex::new(Content::View(base)),
            transfers: Mutex::default(),
            no_room: Mutex::default(),
            spooling: tokio::sync::Mutex::default(),
        }))
    }

    /// Unique id. Two transfers with the same id send the same bytes.
    pub fn id(&self) -> &str {
        &self.0.id
    }

    /// Position of the last entry that the snapshot contains.
    pub fn position(&self) -> LogPosition {
        self.0.position
    }

    pub fn membership(&self) -> Option<&Membership> {
        self.0.progress.membership.as_ref()
    }

    /// Begins a transfer. The first transfer writes the spool file. Cancel-safe.
    ///
    /// # Errors
    /// [`SnapshotError::Expired`]. [`SnapshotError::NoRoom`]: later calls then fail at once for a
    /// while, because each attempt would fill the free space. A fault if the file is damaged or the
    /// disk fails; the snapshot stays usable.
    pub async fn open(&self) -> Result<SnapshotReader, SnapshotError> {
        let transfer = Transfer::begin(self.clone());
        let _spooling = self.0.spooling.lock().await;
        let content = self.0.content.lock().clone();
        let spool = match content {
            Content::Expired => return Err(self.0.expired()),
            Content::Spool(spool) => spool,
            Content::View(base) => {
                self.0.check_last_attempt()?;
                let snapshot = self.0.clone();
                let write = move || snapshot.write_spool(&base);
                let spool = Arc::new(self.0.driver.blocking(write).await?);
                let mut content = self.0.content.lock();
                if matches!(*content, Content::Expired) {
                    return Err(self.0.expired());
                }
                *content = Content::Spool(spool.clone());
                drop(content);
                spool
            }
        };
        Ok(SnapshotReader { transfer, spool })
    }

    /// Expires the snapshot. Also stops the writing of its spool, and all transfers.
    pub fn give_up(&self) {
        self.0.give_up();
    }

    /// Returns true if the snapshot has expired.
    pub fn is_gone(&self) -> bool {
        matches!(*self.0.content.lock(), Content::Expired)
    }

    /// Returns true if a transfer is running or can be resumed, or if its receiver still copies the
    /// log.
    fn is_in_use(&self, now: Instant) -> bool {
        if self.is_gone() {
            return false;
        }
        let transfers = self.0.transfers.lock();
        transfers.open > 0 || transfers.kept_until.is_some_and(|until| now < until)
    }
}

impl StateSnapshotInner {
    /// Applies the age limits. Returns false if the snapshot has expired.
    fn expire(&self, now: Instant) -> bool {
        let age = now.duration_since(self.created);
        let mut content = self.content.lock();
        let age_max = match *content {
            // The spool is being written, and will replace the view.
            Content::View(_) if self.transfers.lock().open > 0 => return true,
            Content::View(_) => self.options.snapshot_view_age_max,
            Content::Spool(_) => self.options.spool_age_max,
            Content::Expired => return false,
        };
        if age >= age_max {
            *content = Content::Expired;
        }
        age < age_max
    }

    fn give_up(&self) {
        *self.content.lock() = Content::Expired;
    }

    fn expired(&self) -> SnapshotError {
        SnapshotError::Expired { index: self.position.index }
    }

    fn write_spool(&self, base: &StateFileView) -> Result<Spool, SnapshotError> {
        // Each attempt has its own file, because a cancelled attempt may still be writing.
        let attempt = u64::from_be_bytes(self.driver.random());
        let name = format!("snapshot-{}-{attempt:016x}.spool", self.id);
        let failed = |error| Fault::new(format!("write {name}: {error}"));
        let mut file = self.disk.create(&name).map_err(failed)?;
        let written = self.write_stream(base, &mut *file);
        // On an error, dropping the spool removes the file.
        let mut spool = Spool {
            disk: self.disk.clone(),
            bytes: file.length().map_err(failed)?,
            chunks: 0,
            chunk_bytes: self.options.chunk_bytes,
            name: name.clone(),
            file,
        };
        spool.chunks = written?;
        Ok(spool)
    }

    /// Fails if the snapshot has expired, or if too little disk space is free.
    fn check_writable(&self) -> Result<(), SnapshotError> {
        if matches!(*self.content.lock(), Content::Expired) {
            return Err(self.expired());
        }
        let failed = |error| Fault::new(format!("read the free disk space: {error}"));
        let free = self.disk.free_bytes().map_err(failed)?;
        let kept = self.options.spool_free_bytes_min;
        if free < kept {
            tracing::warn!(id = self.id, free, kept, "no room for a snapshot");
            *self.no_room.lock() = Some((self.driver.now(), free));
            return Err(SnapshotError::NoRoom { free, kept });
        }
        Ok(())
    }

    /// Fails if an attempt found too little space a short time ago.
    fn check_last_attempt(&self) -> Result<(), SnapshotError> {
        let window = self.options.resume_window;
        match *self.no_room.lock() {
            Some((at, free)) if self.driver.now() < at + window => {
                Err(SnapshotError::NoRoom { free, kept: self.options.spool_free_bytes_min })
            }
            _ => Ok(()),
        }
    }

    /// Writes the whole snapshot. Returns the number of chunks.
    fn write_stream(
        &self,
        base: &StateFileView,
        file: &mut dyn DiskFile,
    ) -> Result<u64, SnapshotError> {
        self.check_writable()?;
        let header = StreamHeader {
            cluster: self.cluster,
            position: self.position,
            membership: self.progress.membership.clone(),
            keys: base.contents.keys,
        };
        let failed = |error| Fault::new(format!("write a snapshot: {error}"));
        let mut stream =
            StreamWriter::new(file, &header, self.options.chunk_bytes).map_err(failed)?;
        let mut unchecked_bytes = 0;
        let mut stopped_by = None;
        let written = base.read_all(&mut |key, value| {
            unchecked_bytes += key.len() + value.len();
            if unchecked_bytes >= CHECK_INTERVAL_BYTES {
                unchecked_bytes = 0;
                if let Err(why) = self.check_writable() {
                    let error = std::io::Error::other(why.to_string());
                    stopped_by = Some(why);
                    return Err(error);
                }
            }
            stream.record(key, value)
        });
        if let Some(why) = stopped_by {
            return Err(why);
        }
        written?;
        Ok(stream.finish().map_err(failed)?)
    }
}

/// Counts as an open transfer. If it is dropped before it is finished, it can be resumed for a while.
#[derive(Debug)]
struct Transfer {
    snapshot: StateSnapshot,
    finished: bool,
}

impl Transfer {
    fn begin(snapshot: StateSnapshot) -> Self {
        snapshot.0.transfers.lock().open += 1;
        Self { snapshot, finished: false }
    }
}

impl Drop for Transfer {
    fn drop(&mut self) {
        let inner = &self.snapshot.0;
        let mut transfers = inner.transfers.lock();
        transfers.open -= 1;
        let now = inner.driver.now();
        // After a complete transfer, the receiver needs the log since the snapshot. It gets as much
        // time to copy the log as the log has had to grow.
        let time = if self.finished {
            now.duration_since(inner.created)
        } else {
            inner.options.resume_window
        };
        transfers.kept_until = transfers.kept_until.max(Some(now + time));
    }
}

/// A transfer of a snapshot. Call [`SnapshotReader::finish`] when the transfer is complete.
/// Otherwise the snapshot is kept for a while, so that the transfer can be resumed.
#[derive(Debug)]
pub struct SnapshotReader {
    transfer: Transfer,
    spool: Arc<Spool>,
}

impl SnapshotReader {
    pub fn snapshot(&self) -> &StateSnapshot {
        &self.transfer.snapshot
    }

    /// Number of chunks.
    pub fn chunks(&self) -> u64 {
        self.spool.chunks
    }

    /// Length of all chunks together.
    pub fn bytes(&self) -> u64 {
        self.spool.bytes
    }

    /// Reads a chunk of at most [`super::CHUNK_BYTES_MAX`]. Chunks can be read in any order.
    /// Returns `None` after the last one. Cancel-safe.
    ///
    /// # Errors
    /// [`SnapshotError::Expired`] or [`SnapshotError::Lost`].
    pub async fn chunk(&self, number: u64) -> Result<Option<Bytes>, SnapshotError> {
        let inner = &self.transfer.snapshot.0;
        let age = inner.driver.now().duration_since(inner.created);
        if age >= inner.options.spool_age_max {
            return Err(inner.expired());
        }
        let spool = self.spool.clone();
        let read = move || spool.chunk(number);
        let chunk = inner.driver.blocking(read).await;
        chunk.map_err(|fault| {
            // All transfers of this spool would fail. Let the next caller get a new snapshot.
            inner.give_up();
            SnapshotError::Lost { reason: fault.message }
        })
    }

    /// Ends a complete transfer.
    pub fn finish(mut self) {
        self.transfer.finished = true;
    }
}

impl Spool {
    fn chunk(&self, number: u64) -> Result<Option<Bytes>, Fault> {
        let failed = |error: &dyn fmt::Display| {
            let name = &self.name;
            Fault::new(format!("{name}: chunk {number}: {error}"))
        };
        let chunk = read_chunk(&*self.file, self.bytes, number, self.chunk_bytes);
        let Some(chunk) = chunk.map_err(|error| failed(&error))? else { return Ok(None) };
        if checked_payload(number, &chunk).is_none() {
            return Err(failed(&"damaged"));
        }
        Ok(Some(chunk.into()))
    }
}

#[derive(Debug, Default)]
pub(super) struct StateSnapshots {
    /// The snapshot for transfers to other nodes.
    current: Mutex<Option<StateSnapshot>>,
    /// All snapshots that may still have a view or a spool.
    open: Mutex<Vec<Weak<StateSnapshotInner>>>,
}

impl StateSnapshots {
    /// Lets the next caller get a new snapshot.
    pub(super) fn replace_current(&self) {
        self.current.lock().take();
    }
}

impl StateStoreShared {
    fn create_snapshot(&self, base: Arc<StateFileView>, position: LogPosition) -> StateSnapshot {
        let snapshot = StateSnapshot::new(self, base, position);
        let mut open = self.snapshots.open.lock();
        open.push(Arc::downgrade(&snapshot.0));
        drop(open);
        // The flush thread checks the age of open snapshots.
        self.wake.notify_one();
        snapshot
    }

    pub(super) fn expire_all_snapshots(&self) {
        self.snapshots.replace_current();
        for inner in self.snapshots.open.lock().drain(..) {
            if let Some(inner) = inner.upgrade() {
                inner.give_up();
            }
        }
    }

    /// Applies the age limits. Returns true if there are still open snapshots.
    pub(super) fn expire_snapshots(&self, now: Instant) -> bool {
        let mut current = self.snapshots.current.lock();
        if let Some(snapshot) = &*current
            && !snapshot.is_in_use(now)
            && self.base().progress().applied != Some(snapshot.position())
        {
            current.take();
        }
        drop(current);
        let mut open = self.snapshots.open.lock();
        open.retain(|inner| inner.upgrade().is_some_and(|inner| inner.expire(now)));
        !open.is_empty()
    }
}

impl StateStore {
    /// Flushes the memtable, and returns a snapshot of the result. It becomes the current snapshot
    /// unless another one is in use. Returns `None` if no entry was ever applied. Cancel-safe.
    ///
    /// # Errors
    /// If the store has failed.
    pub async fn build_snapshot(&self) -> Result<Option<StateSnapshot>, Fault> {
        self.flush_memtable().await?;
        Ok(self.newest_snapshot(Prefer::Newest))
    }

    /// Returns the snapshot that is in use for transfers. If there is none, returns a snapshot of
    /// the last flush. Returns `None` only before the first flush. Does not block.
    pub fn current_snapshot(&self) -> Option<StateSnapshot> {
        self.newest_snapshot(Prefer::InUse)
    }

    /// Flushes the memtable, and returns a snapshot for export. No follower catches up from it, so
    /// it does not hold back the purge of the log. Returns `None` if no entry was ever applied.
    /// Cancel-safe.
    ///
    /// # Errors
    /// If the store has failed.
    pub async fn build_export_snapshot(&self) -> Result<Option<StateSnapshot>, Fault> {
        self.flush_memtable().await?;
        let base = self.shared.base();
        let position = base.progress().applied;
        Ok(position.map(|position| self.shared.create_snapshot(base, position)))
    }

    /// Returns the position of the current snapshot if it is in use. The log after that position must
    /// not be purged.
    pub fn held_snapshot(&self) -> Option<LogPosition> {
        let current = self.shared.snapshots.current.lock();
        let now = self.shared.driver.now();
        let in_use = current.as_ref().filter(|snapshot| snapshot.is_in_use(now));
        in_use.map(StateSnapshot::position)
    }

    fn newest_snapshot(&self, prefer: Prefer) -> Option<StateSnapshot> {
        let shared = &self.shared;
        let mut current = shared.snapshots.current.lock();
        let base = shared.base();
        let position = base.progress().applied?;
        let now = shared.driver.now();
        let in_use = current.as_ref().filter(|snapshot| snapshot.is_in_use(now));
        match (in_use, prefer) {
            (Some(snapshot), Prefer::InUse) => return Some(snapshot.clone()),
            (Some(snapshot), Prefer::Newest) if snapshot.position() != position => {
                return Some(shared.create_snapshot(base, position));
            }
            _ => {}
        }
        let same = current
            .as_ref()
            .filter(|snapshot| snapshot.position() == position && snapshot.0.expire(now));
        let snapshot = same.cloned();
        let snapshot = snapshot.unwrap_or_else(|| shared.create_snapshot(base, position));
        *current = Some(snapshot.clone());
        Some(snapshot)
    }
}

/// The snapshot that is preferred while an older one is in use.
#[derive(Debug, Clone, Copy)]
enum Prefer {
    InUse,
    Newest,
}
