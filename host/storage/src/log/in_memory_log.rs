//! The log as callers see it, and the queue of writes for the log thread.
//!
//! Everything here is behind one lock, so that writes are queued in the order of the calls. All
//! fields include the queued writes, except the vote and the identity: they are the durable ones.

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
    pub(super) purged: Option<LogPosition>,
    /// The last entry, or the last purged entry if the log is empty.
    pub(super) last: Option<LogPosition>,
    /// Index of the first entry; equal to the tail's end if the log is empty.
    pub(super) first: u64,
    pub(super) tail: LogTail,
    /// Grows when entries are removed. A read of the file that overlaps with this starts again.
    pub(super) epoch: u64,
    /// Entries above this index are kept, because their effects are not durable in the state.
    pub(super) purge_floor: Option<u64>,
    /// A requested purge beyond the floor.
    pub(super) purge_wanted: Option<LogPosition>,
    pub(super) newest_sequence: u64,
    pub(super) unsynced_bytes: usize,
    pub(super) is_closing: bool,
    failure: Option<Arc<Error>>,
    committed_is_unsaved: bool,
    queue: Vec<QueuedWrite>,
}

pub(super) struct QueuedWrite {
    pub(super) sequence: u64,
    pub(super) write: LogWrite,
    pub(super) done: Option<OnDurable>,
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

    pub(super) fn enqueue(&mut self, write: LogWrite, bytes: usize, done: Option<OnDurable>) {
        debug_assert!(self.failure.is_none(), "a failed log takes no further write");
        self.newest_sequence += 1;
        self.unsynced_bytes += bytes;
        self.queue.push(QueuedWrite { sequence: self.newest_sequence, write, done, bytes });
    }

    pub(super) fn append(&mut self, entries: Vec<LogEntry>, done: OnDurable) -> Result<(), Error> {
        let bytes = self.check_append(&entries)?;
        if let (Some(first), Some(last)) = (entries.first(), entries.last()) {
            if self.was_never_used() {
                self.first = first.position.index;
                self.tail = LogTail::new(self.first);
            }
            debug_assert!(self.last < Some(first.position), "the terms in a log never fall");
            self.last = Some(last.position);
            self.tail.append(self.newest_sequence + 1, &entries);
        }
        self.enqueue(LogWrite::Append(entries), bytes, Some(done));
        Ok(())
    }

    /// Returns true if the log is empty and may begin at any index.
    fn was_never_used(&self) -> bool {
        self.end() == self.first && self.purged.is_none()
    }

    /// Checks that the entries follow the last one. Returns their size in bytes.
    fn check_append(&self, entries: &[LogEntry]) -> Result<usize, Error> {
        let first = entries.first().map(|entry| entry.position.index);
        let begin = first.filter(|_| self.was_never_used()).unwrap_or_else(|| self.end());
        let mut bytes = 0;
        for (entry, expected) in entries.iter().zip(begin..) {
            let index = entry.position.index;
            if index != expected {
                let what = format!("to append entry {index} where {expected} comes next");
                return Err(Error::request(what));
            }
            let entry_bytes = entry.encoded_bytes();
            if entry_bytes > ENTRY_BYTES_MAX {
                let what = format!("entry {index} of {entry_bytes} bytes");
                return Err(Error::request(what));
            }
            bytes += entry_bytes;
        }
        Ok(bytes)
    }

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
        let from = from.max(self.first);
        self.last = if from == self.first { self.purged } else { last };
        self.tail.truncate(from);
        self.epoch += 1;
        self.enqueue(LogWrite::Truncate { from }, 0, None);
        Ok(())
    }

    /// Removes entries up to `last`. The caller has compared `last` with the floor.
    pub(super) fn purge(&mut self, last: LogPosition) {
        if self.purged.is_some_and(|purged| purged.index >= last.index) {
            return;
        }
        debug_assert!(Some(last.index) <= self.purge_floor, "only flushed entries are purged");
        let first = last.index + 1;
        self.purged = Some(last);
        if first >= self.end() {
            self.last = Some(last);
        }
        self.first = first;
        self.tail.drop_below(first);
        self.epoch += 1;
        self.enqueue(LogWrite::Purge(last), 0, None);
    }

    pub(super) fn save_committed(&mut self, position: LogPosition) {
        debug_assert!(self.committed <= Some(position), "a committed entry stays committed");
        self.committed = Some(position);
        self.committed_is_unsaved = true;
    }

    /// Takes the queue. Returns `None` if it is empty. A committed position alone is written only
    /// when the log closes.
    pub(super) fn take_batch(&mut self) -> Option<WriteBatch> {
        let is_last = self.is_closing && self.committed_is_unsaved;
        if self.failure.is_some() || self.queue.is_empty() && !is_last {
            return None;
        }
        let unsaved = std::mem::take(&mut self.committed_is_unsaved);
        Some(WriteBatch {
            writes: std::mem::take(&mut self.queue),
            committed: self.committed.filter(|_| unsaved),
        })
    }

    /// Records that a batch is durable.
    pub(super) fn complete(&mut self, batch: &WriteBatch, tail_bytes: usize) {
        for queued in &batch.writes {
            self.unsynced_bytes -= queued.bytes;
            match &queued.write {
                LogWrite::Vote(vote) => {
                    let old_term = self.vote.map_or(0, |old| old.term);
                    debug_assert!(old_term <= vote.term, "the term of the vote never falls");
                    self.vote = Some(*vote);
                }
                LogWrite::Cluster(cluster) => self.identity.cluster = *cluster,
                LogWrite::Append(_) | LogWrite::Truncate { .. } | LogWrite::Purge(_) => {}
            }
        }
        if let Some(queued) = batch.writes.last() {
            self.tail.durable_up_to(queued.sequence, tail_bytes);
        }
    }

    /// Keeps the first failure. Returns it, together with the writes that are lost.
    pub(super) fn fail(&mut self, error: Error) -> (Arc<Error>, Vec<QueuedWrite>) {
        let failure = self.failure.get_or_insert_with(|| Arc::new(error)).clone();
        (failure, std::mem::take(&mut self.queue))
    }
}
