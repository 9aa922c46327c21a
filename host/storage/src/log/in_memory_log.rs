//! The log as callers see it, and the queue of writes for the log thread.
//!
//! Everything here is behind one lock, so that writes are queued in the order of the calls. The fields change as soon
//! as a write is queued. Only the vote and the cluster's id in `identity` change later, when their write is durable.
//!
//! Entries leave the log in two ways. A *purge* removes the oldest ones, whose effects are in `state.redb`. A
//! *truncation* removes the newest ones, which are not committed.
//!
//! A request that would break an invariant of the log is refused with [`Error::Request`], which stops the node.

use std::sync::Arc;

use super::entry::{LogEntry, Vote};
use super::error::Error;
use super::file::{LogWrite, RecoveredLog};
use super::tail::LogTail;
use crate::{Identity, LogPosition};

/// Called when a write is durable, or when it has failed.
pub(super) type OnDurable = Box<dyn FnOnce(std::io::Result<()>) + Send>;

/// Longer entries are refused. A node proposes at most 2 MiB.
pub(super) const ENTRY_BYTES_MAX: usize = 64 << 20;

pub(super) struct InMemoryLog {
    pub(super) identity: Identity,
    pub(super) vote: Option<Vote>,
    pub(super) committed: Option<LogPosition>,
    /// The last purged entry.
    pub(super) purged: Option<LogPosition>,
    /// The last entry, or the last purged entry if the log is empty.
    pub(super) last: Option<LogPosition>,
    /// Index of the first entry; equal to [`InMemoryLog::end`] if the log is empty.
    pub(super) first: u64,
    /// Index after the last entry on disk.
    pub(super) durable_end: u64,
    /// The newest entries, including all that are not durable yet.
    pub(super) tail: LogTail,
    /// Number of truncations and purges so far. If it changes during a read of the file, the read starts again.
    pub(super) epoch: u64,
    /// Entries above this index must not be purged, because their effects are not yet durable in `state.redb`.
    /// With `None`, no entry may be purged.
    pub(super) purge_floor: Option<u64>,
    /// The last entry of a purge that waits for `purge_floor` to rise.
    pub(super) purge_wanted: Option<LogPosition>,
    /// Sequence number of the last queued write. Writes are numbered from 1 each time the log is opened.
    pub(super) newest_sequence: u64,
    /// Size of the appended entries that are not durable yet.
    pub(super) unsynced_bytes: usize,
    pub(super) is_closing: bool,
    failure: Option<Arc<Error>>,
    /// `committed` has changed since the log thread last took a batch.
    committed_is_unsaved: bool,
    queue: Vec<QueuedWrite>,
}

pub(super) struct QueuedWrite {
    pub(super) sequence: u64,
    pub(super) write: LogWrite,
    pub(super) done: Option<OnDurable>,
    /// This write's share of [`InMemoryLog::unsynced_bytes`].
    bytes: usize,
}

/// The writes of one transaction.
pub(super) struct WriteBatch {
    pub(super) writes: Vec<QueuedWrite>,
    pub(super) committed: Option<LogPosition>,
}

impl InMemoryLog {
    pub(super) fn new(recovered: RecoveredLog) -> Self {
        Self {
            identity: recovered.identity,
            vote: recovered.vote,
            committed: recovered.committed,
            purged: recovered.purged,
            last: recovered.last,
            first: recovered.first,
            durable_end: recovered.end,
            tail: LogTail::new(recovered.end),
            epoch: 0,
            purge_floor: None,
            purge_wanted: None,
            newest_sequence: 0,
            unsynced_bytes: 0,
            is_closing: false,
            failure: None,
            committed_is_unsaved: false,
            queue: Vec::new(),
        }
    }

    /// Index after the last entry.
    pub(super) fn end(&self) -> u64 {
        self.tail.end()
    }

    /// Fails if the log has failed or is closed.
    pub(super) fn check(&self) -> Result<(), Arc<Error>> {
        match &self.failure {
            Some(failure) => Err(failure.clone()),
            None if self.is_closing => Err(Arc::new(Error::Closed)),
            None => Ok(()),
        }
    }

    /// `bytes` is the size of the entries of an append, and 0 for all other writes.
    pub(super) fn enqueue(&mut self, write: LogWrite, bytes: usize, done: Option<OnDurable>) {
        assert!(self.failure.is_none(), "a failed log takes no further write");
        self.newest_sequence += 1;
        self.unsynced_bytes += bytes;
        self.queue.push(QueuedWrite { sequence: self.newest_sequence, write, done, bytes });
    }

    pub(super) fn append(&mut self, entries: Vec<LogEntry>, done: OnDurable) -> Result<(), Error> {
        let bytes = self.check_append(&entries)?;
        if let (Some(first), Some(last)) = (entries.first(), entries.last()) {
            if self.may_begin_anywhere() {
                self.first = first.position.index;
                self.tail = LogTail::new(self.first);
            }
            self.last = Some(last.position);
            // `enqueue` below gives the write this sequence number.
            self.tail.append(self.newest_sequence + 1, &entries);
        }
        self.enqueue(LogWrite::Append(entries), bytes, Some(done));
        Ok(())
    }

    /// Returns true if the log is empty and was never purged. The next entry may then have any index.
    fn may_begin_anywhere(&self) -> bool {
        self.end() == self.first && self.purged.is_none()
    }

    /// Checks that the entries follow the last one, and that their terms never fall. Returns their size in bytes.
    fn check_append(&self, entries: &[LogEntry]) -> Result<usize, Error> {
        let first_index = entries.first().map(|entry| entry.position.index);
        let begin = match first_index {
            Some(index) if self.may_begin_anywhere() => index,
            _ => self.end(),
        };
        let mut bytes = 0;
        let mut previous_term = self.last.map_or(0, |last| last.term);
        for (entry, expected) in entries.iter().zip(begin..) {
            let index = entry.position.index;
            if index != expected {
                let what = format!("to append entry {index} where {expected} comes next");
                return Err(Error::request(what));
            }
            let term = entry.position.term;
            if term < previous_term {
                let what =
                    format!("to append entry {index} of term {term} after term {previous_term}");
                return Err(Error::request(what));
            }
            previous_term = term;
            let entry_bytes = entry.encoded_bytes();
            if entry_bytes > ENTRY_BYTES_MAX {
                let what = format!("entry {index} of {entry_bytes} bytes");
                return Err(Error::request(what));
            }
            bytes += entry_bytes;
        }
        Ok(bytes)
    }

    /// Removes the entries after `last`, or all entries for `None`. Refuses to cut into purged or committed ones.
    pub(super) fn truncate_after(&mut self, last: Option<LogPosition>) -> Result<(), Error> {
        let from = last.map_or(0, |last| last.index + 1);
        if from >= self.end() {
            return Ok(());
        }
        if self.purged.is_some() && from < self.first {
            let what =
                format!("to truncate from {from} on: entries up to {} are purged", self.first);
            return Err(Error::request(what));
        }
        if let Some(committed) = self.committed.filter(|committed| committed.index >= from) {
            let index = committed.index;
            let what = format!("to truncate from {from} on: entries up to {index} are committed");
            return Err(Error::request(what));
        }
        // `from` can lie before the first entry: `None` gives 0, but the log may begin at a later index.
        let from = from.max(self.first);
        // A cut at the first entry leaves the log empty.
        self.last = if from == self.first { self.purged } else { last };
        self.tail.truncate(from);
        self.epoch += 1;
        self.enqueue(LogWrite::Truncate { from }, 0, None);
        Ok(())
    }

    /// Removes entries up to `last`, which must not be above `purge_floor`. After a snapshot was installed, `last` may
    /// be beyond the end of the log.
    pub(super) fn purge(&mut self, last: LogPosition) -> Result<(), Error> {
        if self.purged.is_some_and(|purged| purged.index >= last.index) {
            return Ok(());
        }
        if Some(last.index) > self.purge_floor {
            return Err(Error::request(format!(
                "to purge to {}, which is not flushed",
                last.index
            )));
        }
        let first = last.index + 1;
        self.purged = Some(last);
        // If no entry is left, the last purged entry counts as the last one.
        if first >= self.end() {
            self.last = Some(last);
        }
        self.first = first;
        self.tail.drop_below(first);
        self.epoch += 1;
        self.enqueue(LogWrite::Purge(last), 0, None);
        Ok(())
    }

    pub(super) fn save_committed(&mut self, position: LogPosition) -> Result<(), Error> {
        if let Some(committed) = self.committed.filter(|committed| *committed > position) {
            let what = format!("to take the commit back from {committed:?} to {position:?}");
            return Err(Error::request(what));
        }
        self.committed = Some(position);
        self.committed_is_unsaved = true;
        Ok(())
    }

    /// Takes the writes for the log thread's next transaction, if there are any. A new committed position
    /// goes along with them. It causes a transaction of its own only when the log closes.
    pub(super) fn take_batch(&mut self) -> Option<WriteBatch> {
        let must_save_committed = self.is_closing && self.committed_is_unsaved;
        let has_nothing_to_write = self.queue.is_empty() && !must_save_committed;
        if self.failure.is_some() || has_nothing_to_write {
            return None;
        }
        let was_unsaved = std::mem::take(&mut self.committed_is_unsaved);
        Some(WriteBatch {
            writes: std::mem::take(&mut self.queue),
            committed: self.committed.filter(|_| was_unsaved),
        })
    }

    /// Records that a batch is durable. The tail may then shrink to `tail_bytes`.
    pub(super) fn complete(&mut self, batch: &WriteBatch, tail_bytes: usize) {
        for queued in &batch.writes {
            self.unsynced_bytes -= queued.bytes;
            match &queued.write {
                LogWrite::Vote(vote) => self.vote = Some(*vote),
                LogWrite::Cluster(cluster) => self.identity.cluster = *cluster,
                LogWrite::Append(entries) => {
                    if let Some(last) = entries.last() {
                        self.durable_end = last.position.index + 1;
                    }
                }
                LogWrite::Truncate { from } => self.durable_end = *from,
                LogWrite::Purge(last) => self.durable_end = self.durable_end.max(last.index + 1),
            }
        }
        if let Some(queued) = batch.writes.last() {
            self.tail.durable_up_to(queued.sequence, tail_bytes);
        }
    }

    /// Marks the log as failed. Returns its first failure, and the queued writes, which will never be written.
    pub(super) fn fail(&mut self, error: Error) -> (Arc<Error>, Vec<QueuedWrite>) {
        let failure = self.failure.get_or_insert_with(|| Arc::new(error)).clone();
        (failure, std::mem::take(&mut self.queue))
    }
}
