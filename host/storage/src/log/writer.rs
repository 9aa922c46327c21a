//! The log thread, the only writer of `raft.redb`. It takes all writes that `LogStore` has queued, commits
//! them in one transaction, tells their callers, and repeats.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_runtime::drive::{Driver, Instant, TaskHandle};

use super::LogShared;
use super::end_marker::EndMarker;
use super::error::{Error, IntoIo};
use super::file::{self, Database, LogWrite};
use super::in_memory_log::{QueuedWrite, WriteBatch};
use crate::lost_file::{LostFile, OpenDatabases};

const STACK_BYTES: usize = 2 << 20;

/// Totals since the log was opened.
#[derive(Debug, Default)]
pub struct LogStats {
    /// Transactions.
    pub commits: AtomicU64,
    /// Appended entries.
    pub entries: AtomicU64,
    /// Size of the appended entries.
    pub bytes: AtomicU64,
}

/// Statistics of one transaction.
#[derive(Debug, Clone, Copy)]
pub struct Commit {
    /// Time from the start of the transaction to the end of its fsync.
    pub took: Duration,
    /// Appended entries.
    pub entries: u64,
    /// Size of the appended entries.
    pub bytes: u64,
}

/// The times that the last two transactions have taken, with their syncs.
#[derive(Debug, Clone, Copy)]
pub struct WriteTimes {
    /// Zero if there was only one transaction.
    pub previous: Duration,
    pub last: Duration,
    /// The end of the last transaction.
    pub ended_at: Instant,
}

pub trait CommitObserver: fmt::Debug + Send + Sync {
    /// Called by the log thread after each transaction. Must not block.
    fn committed(&self, commit: Commit);
}

/// Starts the log thread. It ends when the log is closed or fails.
pub(super) fn start(
    driver: &Driver,
    shared: Arc<LogShared>,
    end_marker: EndMarker,
    files: OpenDatabases,
    observer: Option<Arc<dyn CommitObserver>>,
) -> io::Result<TaskHandle> {
    let database = shared.database().clone();
    let guard = FailOnExit { shared };
    let writer = LogWriter { driver: driver.clone(), guard, database, end_marker, files, observer };
    driver.thread("quorate-log", STACK_BYTES, writer.run())
}

struct LogWriter {
    driver: Driver,
    /// `None` if the file was already closed when the thread started.
    database: Option<Arc<Database>>,
    /// The file `raft.end`, which records where the acknowledged log ends. After a crash, redb silently drops a damaged
    /// last commit. The next start notices that loss, because the log then ends before this marker.
    end_marker: EndMarker,
    files: OpenDatabases,
    observer: Option<Arc<dyn CommitObserver>>,
    guard: FailOnExit,
}

/// Holds the state that the log thread shares with `LogStore`, and closes the file when the thread ends. Also fails the
/// log unless it was closed on purpose, so that no caller waits forever after a panic.
struct FailOnExit {
    shared: Arc<LogShared>,
}

impl Drop for FailOnExit {
    fn drop(&mut self) {
        drop(self.shared.database().take());
        let is_clean = self.shared.in_memory().is_closing && !std::thread::panicking();
        if !is_clean {
            self.shared.fail(Vec::new(), Error::Ended);
        }
    }
}

impl LogWriter {
    /// Commits batches until one fails, or until the log is closing and its queue is empty.
    async fn run(self) {
        let shared = self.guard.shared.clone();
        let Some(database) = self.database.as_ref() else { return };
        loop {
            let (batch, is_closing) = {
                let mut log = shared.in_memory();
                (log.take_batch(), log.is_closing)
            };
            match batch {
                Some(batch) => {
                    let began_at = self.driver.now();
                    // A simulation waits here, to imitate the time that a disk needs for a sync.
                    self.driver.before_sync().await;
                    let committed = self.commit(database, &batch);
                    shared.record_write(began_at, self.driver.now());
                    match committed {
                        Ok(()) => shared.complete(batch, &self.files.check()),
                        Err(error) => return shared.fail(batch.writes, error),
                    }
                }
                // After a clean close, redb reports a damaged last commit by itself, so the marker is not needed.
                None if is_closing => return self.end_marker.clear(),
                None => shared.work.notified().await,
            }
        }
    }

    fn commit(&self, database: &Database, batch: &WriteBatch) -> Result<(), Error> {
        let begin = self.driver.now();
        let writes = batch.writes.iter().map(|queued| &queued.write);
        // The marker must never be ahead of the log. So it is cleared before a commit that truncates the log, and moves
        // past new entries only once they are durable.
        self.end_marker.prepare(writes.clone())?;
        let written = file::commit(database, writes.clone(), batch.committed)?;
        self.end_marker.advance(writes)?;
        let took = self.driver.now().duration_since(begin);
        let entries = batch.writes.iter().map(entry_count).sum();
        let frame_bytes = &self.guard.shared.frame_bytes;
        frame_bytes.fetch_add(written.frames_added, Ordering::Relaxed);
        frame_bytes.fetch_sub(written.frames_removed, Ordering::Relaxed);
        let bytes = written.appended;
        let stats = &self.guard.shared.stats;
        stats.commits.fetch_add(1, Ordering::Relaxed);
        stats.entries.fetch_add(entries, Ordering::Relaxed);
        stats.bytes.fetch_add(bytes, Ordering::Relaxed);
        if let Some(observer) = &self.observer {
            observer.committed(Commit { took, entries, bytes });
        }
        Ok(())
    }
}

fn entry_count(queued: &QueuedWrite) -> u64 {
    match &queued.write {
        LogWrite::Append(entries) => entries.len() as u64,
        _ => 0,
    }
}

impl LogShared {
    /// Publishes that a batch is durable, and calls the callbacks of its writes.
    ///
    /// If a file is lost, the callbacks get an error, so that nothing is acknowledged. The log itself goes on, because
    /// the flush that lets an operator save the data waits for it.
    fn complete(&self, batch: WriteBatch, in_place: &Result<(), LostFile>) {
        // Each write has a sequence number. `durable` is the number of the last write that is on disk.
        let earlier = self.progress.borrow().durable;
        assert!(
            batch.writes.iter().zip(earlier + 1..).all(|(queued, next)| queued.sequence == next),
            "writes become durable in the order of the calls"
        );
        self.in_memory().complete(&batch, self.config.tail_bytes);
        if let Some(queued) = batch.writes.last() {
            let durable = queued.sequence;
            self.progress.send_modify(|progress| progress.durable = durable);
        }
        for done in batch.writes.into_iter().filter_map(|queued| queued.done) {
            done(in_place.clone().map_err(io::Error::other));
        }
    }

    fn record_write(&self, began_at: Instant, ended_at: Instant) {
        let mut times = self.write_times.lock();
        let previous = times.map_or(Duration::ZERO, |times| times.last);
        *times = Some(WriteTimes { previous, last: ended_at.duration_since(began_at), ended_at });
    }

    /// Fails the log, the writes in `failed`, and all queued writes.
    fn fail(&self, mut failed: Vec<QueuedWrite>, error: Error) {
        let (failure, queue) = self.in_memory().fail(error);
        self.progress.send_modify(|progress| {
            progress.failure.get_or_insert_with(|| failure.clone());
        });
        self.failed.notify_waiters();
        failed.extend(queue);
        for done in failed.into_iter().filter_map(|queued| queued.done) {
            done(Err(failure.clone().into_io()));
        }
    }
}
