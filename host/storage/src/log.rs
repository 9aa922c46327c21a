//! The Raft log: `raft.redb`, and the newest entries in memory.
//!
//! A single thread writes the file. A call changes the log in memory, queues a write, and returns.
//! The thread takes the whole queue and writes it in one transaction. So writes reach the disk in
//! the order of the calls, and many appends share an fsync. Only [`LogStore::save_vote`],
//! [`LogStore::set_cluster`] and [`LogStore::fork`] always wait for the disk. Appends wait if the queue is
//! long.
//!
//! Each queued write gets a *sequence number*, by which a caller can wait for the disk. A log index would not do
//! for that, because indexes are used again after a truncation.
//!
//! Entries are purged only up to the *purge floor*: the last entry whose effects are durable in
//! `state.redb`. The node needs all later entries after a crash.
//!
//! openraft saves the position of the last committed entry before every apply. An fsync each time would be
//! too slow, so the position is written only together with the next write, or when the log closes.
//!
//! The log never repeats a failed transaction, because some of its bytes may be durable. From then
//! on every call fails, and [`LogStore::failed`] returns so that the node stops.

use std::fmt;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Mutex, MutexGuard};
use quorate_runtime::drive::{Driver, TaskHandle};
use tokio::sync::{Notify, oneshot, watch};

use super::disk::Disk;
use super::{BoxFuture, Identity, LogDurability, LogPosition};

mod end_marker;
mod entry;
mod error;
mod file;
mod frame;
mod in_memory_log;
mod read;
mod tail;
mod writer;

pub use end_marker::END_FILE;
pub use entry::{EntryKind, LogEntry, Vote};
pub use error::Error;
use error::IntoIo;
use file::{Database, LogWrite};
use in_memory_log::{InMemoryLog, OnDurable};
pub use writer::{Commit, CommitObserver, LogStats, WriteTimes};

pub const FILE: &str = "raft.redb";

/// [`LogStore::read_piece`] returns at most this many bytes of entries, unless the first entry alone is larger. Such a
/// *piece* fits into a message to another node.
pub const PIECE_BYTES: usize = 1 << 20;

#[derive(Debug, Clone)]
pub struct Config {
    /// Size of the newest entries that are kept in memory. Entries that are not durable stay beyond this limit.
    pub tail_bytes: usize,
    /// Appends wait while more than this is queued for the disk.
    pub unsynced_bytes_max: usize,
    /// Page cache of redb.
    pub cache_bytes: usize,
}

impl Default for Config {
    fn default() -> Self {
        Self { tail_bytes: 8 << 20, unsynced_bytes_max: 64 << 20, cache_bytes: 2 << 20 }
    }
}

/// The [`Identity`] that the file must have: its cluster, its node and its *incarnation*, the random id of its data
/// directory. A cluster id of zeros matches every cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExpectedIdentity {
    /// The configured node, in any cluster and data directory.
    Node {
        node: u64,
        /// Random id for the data directory, if the file has to be created.
        new_incarnation: [u8; 16],
    },
    /// The identity in another file of the same data directory.
    Identity(Identity),
    /// Any identity. The file must exist.
    Existing,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogBounds {
    /// The last purged entry.
    pub purged: Option<LogPosition>,
    /// The last entry, or the last purged entry if the log is empty.
    pub last: Option<LogPosition>,
    /// Index of the first entry; equal to `end` if the log is empty.
    pub first: u64,
    /// Index after the last entry.
    pub end: u64,
}

/// Returns the identity of the log on `disk`, or `None` if there is no log. Blocks.
///
/// # Errors
/// If the file is damaged, or the disk fails.
pub fn identity(disk: &dyn Disk) -> Result<Option<Identity>, Error> {
    file::identity(disk)
}

/// A handle of the log. Cheap to clone. The file is closed by [`LogStore::close`], or in the
/// background after the last handle is dropped.
#[derive(Clone)]
pub struct LogStore {
    handle: Arc<LogHandle>,
}

/// Stops the log thread when it is dropped.
struct LogHandle {
    shared: Arc<LogShared>,
    driver: Driver,
    writer: Mutex<Option<TaskHandle>>,
}

/// State that the handles share with the log thread.
struct LogShared {
    in_memory: Mutex<InMemoryLog>,
    /// `None` once the file is closed.
    database: Mutex<Option<Arc<Database>>>,
    /// Wakes the log thread.
    work: Notify,
    /// Wakes the callers of [`LogStore::wait_for_entry`].
    appended: Notify,
    /// Wakes the callers of [`LogStore::failed`], which `progress` would wake after every transaction.
    failed: Notify,
    progress: watch::Sender<LogProgress>,
    stats: LogStats,
    write_times: Mutex<Option<WriteTimes>>,
    /// See [`LogStore::used_bytes`].
    frame_bytes: AtomicU64,
    config: Config,
}

#[derive(Debug, Clone, Default)]
struct LogProgress {
    /// All writes up to this sequence number are durable.
    durable: u64,
    failure: Option<Arc<Error>>,
}

/// The result of [`LogStore::queue_purge`].
enum PurgeProgress {
    /// The whole purge is queued.
    Queued,
    /// Only the entries up to the floor can be purged now.
    StopsAt { floor: u64 },
    /// There is no floor yet, so the whole purge must wait.
    WaitsForFloor,
}

impl fmt::Debug for LogStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bounds = self.bounds();
        write!(f, "LogStore({}..{})", bounds.first, bounds.end)
    }
}

impl Drop for LogHandle {
    fn drop(&mut self) {
        self.shared.close();
    }
}

impl LogHandle {
    fn take_writer(&self) -> Option<TaskHandle> {
        let mut writer = self.writer.lock();
        writer.take()
    }
}

impl LogShared {
    fn in_memory(&self) -> MutexGuard<'_, InMemoryLog> {
        self.in_memory.lock()
    }

    fn database(&self) -> MutexGuard<'_, Option<Arc<Database>>> {
        self.database.lock()
    }

    fn close(&self) {
        self.in_memory().is_closing = true;
        self.work.notify_one();
    }
}

impl LogStore {
    /// Opens the log, or creates it, and starts its thread. Reads and checks the whole file.
    /// Blocks.
    ///
    /// # Errors
    /// [`Error::Damaged`], [`Error::Format`], one of the `Other...` errors, or a failure of the
    /// disk.
    pub fn open(
        driver: &Driver,
        disk: &dyn Disk,
        expected: &ExpectedIdentity,
        config: Config,
        observer: Option<Arc<dyn CommitObserver>>,
    ) -> Result<Self, Error> {
        let (database, recovered) = file::open(disk, expected, config.cache_bytes)?;
        let end_marker = end_marker::EndMarker::open(disk, &recovered)?;
        let shared = Arc::new(LogShared {
            frame_bytes: AtomicU64::new(recovered.frame_bytes),
            in_memory: Mutex::new(InMemoryLog::new(recovered)),
            database: Mutex::new(Some(Arc::new(database))),
            write_times: Mutex::default(),
            work: Notify::new(),
            appended: Notify::new(),
            failed: Notify::new(),
            progress: watch::Sender::new(LogProgress::default()),
            stats: LogStats::default(),
            config,
        });
        let writer =
            writer::start(driver, shared.clone(), end_marker, disk.open_databases(), observer)
                .map_err(|source| Error::Thread { source })?;
        let handle = LogHandle { shared, driver: driver.clone(), writer: Mutex::new(Some(writer)) };
        Ok(Self { handle: Arc::new(handle) })
    }

    /// Writes the queue and closes the file. Returns when the file may be opened again. Later calls
    /// fail. Cancel-safe: if the future is dropped, the file is closed in the background.
    ///
    /// # Errors
    /// If a queued write failed.
    pub async fn close(&self) -> Result<(), Arc<Error>> {
        self.shared().close();
        if let Some(writer) = self.handle.take_writer() {
            writer.ended().await;
        }
        self.failure().map_or(Ok(()), Err)
    }

    fn shared(&self) -> &LogShared {
        &self.handle.shared
    }

    /// Locks the log in memory. Fails if the log has failed or is closed.
    fn lock_for_write(&self) -> io::Result<MutexGuard<'_, InMemoryLog>> {
        let log = self.shared().in_memory();
        log.check().map_err(IntoIo::into_io)?;
        Ok(log)
    }

    pub fn identity(&self) -> Identity {
        self.shared().in_memory().identity
    }

    /// Returns the bounds after all queued writes.
    pub fn bounds(&self) -> LogBounds {
        let log = self.shared().in_memory();
        LogBounds { purged: log.purged, last: log.last, first: log.first, end: log.end() }
    }

    /// Returns the size in bytes of the entries in `range`, without reading the file. The log remembers
    /// only the sizes of the last 1,024 entries that this process has appended. Others count as 0.
    pub fn bytes_of(&self, range: Range<u64>) -> usize {
        self.shared().in_memory().tail.bytes_of(range)
    }

    /// Returns [`Config::unsynced_bytes_max`].
    pub fn unsynced_bytes_max(&self) -> usize {
        self.shared().config.unsynced_bytes_max
    }

    /// Returns the last durable vote.
    pub fn vote(&self) -> Option<Vote> {
        self.shared().in_memory().vote
    }

    /// Returns the last committed position that was saved. It may not be durable yet.
    pub fn committed(&self) -> Option<LogPosition> {
        self.shared().in_memory().committed
    }

    /// Returns the size of the entries in the file, without reading it. The newest entries count once they fill a page.
    pub fn used_bytes(&self) -> u64 {
        self.shared().frame_bytes.load(Ordering::Relaxed)
    }

    pub fn stats(&self) -> &LogStats {
        &self.shared().stats
    }

    /// Returns `None` if all writes are durable, and otherwise the sequence number of the last durable one.
    /// If the number stays the same for a long time, the disk hangs.
    pub fn waits_after(&self) -> Option<u64> {
        let durable = self.shared().progress.borrow().durable;
        (self.shared().in_memory().newest_sequence > durable).then_some(durable)
    }

    /// Returns `None` if nothing was written since the log was opened.
    pub fn write_times(&self) -> Option<WriteTimes> {
        *self.shared().write_times.lock()
    }

    /// Returns the error that made the log fail.
    pub fn failure(&self) -> Option<Arc<Error>> {
        self.shared().progress.borrow().failure.clone()
    }

    /// Waits until the log fails. The node must stop then. Cancel-safe.
    pub async fn failed(&self) -> Arc<Error> {
        loop {
            let failed = self.shared().failed.notified();
            if let Some(failure) = self.failure() {
                return failure;
            }
            failed.await;
        }
    }

    /// Appends `entries`. Readers see them at once. The log thread calls `done` when they are
    /// durable or the log failed; `done` must not block.
    ///
    /// Waits only while more than [`Config::unsynced_bytes_max`] is queued. Cancel-safe: a
    /// cancelled call appends nothing.
    ///
    /// # Errors
    /// [`Error::Request`] if the entries do not follow the last one. Also if the log failed or is
    /// closed. `done` is not called then.
    pub async fn append(
        &self,
        entries: Vec<LogEntry>,
        done: impl FnOnce(io::Result<()>) + Send + 'static,
    ) -> io::Result<()> {
        loop {
            let mut progress = {
                let mut log = self.lock_for_write()?;
                let has_room = log.unsynced_bytes <= self.shared().config.unsynced_bytes_max;
                if has_room {
                    log.append(entries, Box::new(done))?;
                    break;
                }
                // Subscribe while the log is locked. Otherwise the transaction that makes room could
                // be missed.
                self.shared().progress.subscribe()
            };
            let changed = progress.changed().await;
            changed.expect("the sender lives as long as the log, which is borrowed");
        }
        self.shared().work.notify_one();
        self.shared().appended.notify_waiters();
        Ok(())
    }

    /// Waits until the log has reached `index`. The entry need not be durable. Cancel-safe.
    pub async fn wait_for_entry(&self, index: u64) {
        loop {
            let appended = self.shared().appended.notified();
            if index < self.bounds().end {
                return;
            }
            appended.await;
        }
    }

    /// Saves the vote, and returns when it is durable. A cancelled call may still save it.
    ///
    /// # Errors
    /// [`Error::Request`] if the saved vote has a higher term. Also if the log failed or is closed.
    pub async fn save_vote(&self, vote: Vote) -> io::Result<()> {
        if let Some(saved) = self.vote().filter(|saved| saved.term > vote.term) {
            let what = format!("to vote in term {} after term {}", vote.term, saved.term);
            return Err(Error::request(what).into());
        }
        self.write_and_wait(LogWrite::Vote(vote)).await
    }

    /// Saves the id of the cluster that the node has joined, and returns when it is durable.
    ///
    /// # Errors
    /// [`Error::OtherCluster`] if the log belongs to another cluster. Also if the log failed or is
    /// closed.
    pub async fn set_cluster(&self, cluster: [u8; 16]) -> io::Result<()> {
        let found = self.identity().cluster;
        if found == cluster {
            return Ok(());
        }
        // Zeros mean that the log belongs to no cluster yet.
        if found != [0; 16] {
            let expected = cluster;
            return Err(Error::OtherCluster { found, expected }.into());
        }
        self.write_and_wait(LogWrite::Cluster(cluster)).await
    }

    /// Turns the log into that of a new cluster, for the repair that starts one from old data. Appends
    /// `entries`, and sets the cluster id. Also saves a vote with the highest known term, so that the next
    /// leader has a later term than all entries. Returns when all this is durable, in one transaction.
    ///
    /// # Errors
    /// [`Error::Request`] if the entries do not follow the last one. Also if the log failed or is
    /// closed.
    pub async fn fork(&self, cluster: [u8; 16], entries: Vec<LogEntry>) -> io::Result<()> {
        let (sender, receiver) = oneshot::channel();
        let done: OnDurable = Box::new(move |result| drop(sender.send(result)));
        {
            // The three writes are queued under one lock, so the log thread takes them together.
            let mut log = self.lock_for_write()?;
            let entries_term = entries.last().map_or(0, |entry| entry.position.term);
            let term = log.vote.map_or(entries_term, |vote| vote.term.max(entries_term));
            let vote = Vote { term, node: log.identity.node, is_committed: false };
            log.append(entries, done)?;
            // The 0 is the size of a write, which counts only for appends. The callback of the append covers these two
            // writes too, so they need none.
            log.enqueue(LogWrite::Vote(vote), 0, None);
            log.enqueue(LogWrite::Cluster(cluster), 0, None);
        }
        self.shared().work.notify_one();
        receiver.await.unwrap_or_else(|_| Err(Error::Closed.into()))
    }

    async fn write_and_wait(&self, write: LogWrite) -> io::Result<()> {
        let (sender, receiver) = oneshot::channel();
        // The receiver is gone if the caller was cancelled.
        let done: OnDurable = Box::new(move |result| drop(sender.send(result)));
        {
            let mut log = self.lock_for_write()?;
            log.enqueue(write, 0, Some(done));
        }
        self.shared().work.notify_one();
        receiver.await.unwrap_or_else(|_| Err(Error::Closed.into()))
    }

    /// Queues the removal of all entries after `last`; `None` removes all entries.
    ///
    /// # Errors
    /// [`Error::Request`] if `last` is before the last purged or committed entry. Also if the log
    /// failed or is closed.
    pub fn truncate_after(&self, last: Option<LogPosition>) -> io::Result<()> {
        let mut log = self.lock_for_write()?;
        log.truncate_after(last)?;
        drop(log);
        self.shared().work.notify_one();
        Ok(())
    }

    /// Queues the removal of all entries up to `last`. Entries above the purge floor
    /// ([`LogStore::set_purge_floor`]) stay until the floor rises.
    ///
    /// After a snapshot was installed, `last` may be beyond the end of the log. The caller must first
    /// raise the floor to the snapshot. The next entry must then follow `last`.
    ///
    /// # Errors
    /// [`Error::Request`] if `last` is above the floor and not in the log, or if it is before the
    /// first entry of a log that was never purged. Also if the log failed, is closed, or cannot be
    /// read.
    pub async fn purge(&self, last: LogPosition) -> io::Result<()> {
        let progress = self.queue_purge(last)?;
        self.shared().work.notify_one();
        match progress {
            PurgeProgress::StopsAt { floor } => self.purge_to_floor(floor).await,
            PurgeProgress::Queued | PurgeProgress::WaitsForFloor => Ok(()),
        }
    }

    /// Queues the purge if the floor allows all of it. Otherwise records it, for [`LogStore::set_purge_floor`].
    fn queue_purge(&self, last: LogPosition) -> io::Result<PurgeProgress> {
        let index = last.index;
        let mut log = self.lock_for_write()?;
        // A purge makes `index + 1` the first entry, so the log must not begin later than that. In a log that was
        // purged before, such a request is only late: its entries are gone, and `InMemoryLog::purge` ignores it.
        let would_leave_gap = log.first < log.end() && index + 1 < log.first;
        if would_leave_gap && log.purged.is_none() {
            let what = format!("to purge to {index}: it begins at {}", log.first);
            return Err(Error::request(what).into());
        }
        let floor = log.purge_floor;
        if floor.is_some_and(|floor| index <= floor) {
            log.purge(last)?;
            return Ok(PurgeProgress::Queued);
        }
        if index >= log.end() {
            // Neither the log nor the durable state reaches `last`.
            let what = format!("to purge to {index}: durably applied is {floor:?}");
            return Err(Error::request(what).into());
        }
        log.purge_wanted = log.purge_wanted.max(Some(last));
        match floor {
            Some(floor) => Ok(PurgeProgress::StopsAt { floor }),
            None => Ok(PurgeProgress::WaitsForFloor),
        }
    }

    /// Raises the purge floor to `applied`, the last entry whose effects are durable in the state. The floor never goes
    /// down. If a purge has stopped at the old floor, continues it as far as the new floor allows.
    ///
    /// # Errors
    /// If the waiting purge fails.
    pub async fn set_purge_floor(&self, applied: u64) -> io::Result<()> {
        let wanted = {
            let mut log = self.shared().in_memory();
            log.purge_floor = log.purge_floor.max(Some(applied));
            log.purge_wanted
        };
        let Some(wanted) = wanted else { return Ok(()) };
        if wanted.index > applied {
            return self.purge_to_floor(applied).await;
        }
        self.finish_wanted_purge(wanted)
    }

    /// Queues the rest of a purge that has waited, now that the floor allows all of it.
    fn finish_wanted_purge(&self, wanted: LogPosition) -> io::Result<()> {
        let mut log = self.lock_for_write()?;
        // A further purge may have replaced the request while the log was unlocked.
        if log.purge_wanted == Some(wanted) {
            log.purge_wanted = None;
        }
        log.purge(wanted)?;
        drop(log);
        self.shared().work.notify_one();
        Ok(())
    }

    /// Purges up to the floor. Reads the entry there, because a purge needs its term.
    async fn purge_to_floor(&self, floor: u64) -> io::Result<()> {
        let entries = self.read(floor..floor + 1).await?;
        if let Some(entry) = entries.first() {
            let mut log = self.lock_for_write()?;
            log.purge(entry.position)?;
            drop(log);
            self.shared().work.notify_one();
        }
        Ok(())
    }

    /// Saves the position of the last committed entry with the next write.
    ///
    /// # Errors
    /// [`Error::Request`] if a later entry is committed. Also if the log failed or is closed.
    pub fn save_committed(&self, position: LogPosition) -> io::Result<()> {
        let mut log = self.lock_for_write()?;
        Ok(log.save_committed(position)?)
    }

    /// Waits until all writes up to `sequence` are durable.
    async fn wait_until_durable(&self, sequence: u64) -> io::Result<()> {
        let mut progress = self.shared().progress.subscribe();
        loop {
            {
                let progress = progress.borrow_and_update();
                if progress.durable >= sequence {
                    return Ok(());
                }
                if let Some(failure) = &progress.failure {
                    return Err(failure.clone().into_io());
                }
            }
            let changed = progress.changed().await;
            changed.expect("the sender lives as long as the log, which is borrowed");
        }
    }
}

impl LogDurability for LogStore {
    fn newest_sequence(&self) -> u64 {
        self.shared().in_memory().newest_sequence
    }

    fn wait_durable(&self, sequence: u64) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(self.wait_until_durable(sequence))
    }

    fn durable_end(&self) -> Option<u64> {
        Some(self.shared().in_memory().durable_end)
    }
}

#[cfg(test)]
mod damage_test;
#[cfg(test)]
mod log_test;
#[cfg(test)]
mod power_test;
