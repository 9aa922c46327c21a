//! Implements openraft's log storage for [`LogStore`].
//!
//! Several methods of openraft's traits have the same name as one of [`LogStore`]. A call such as `Self::append(self,
//! ..)` goes to the method of `LogStore`, and is not a recursion.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};

use futures::{Stream, StreamExt};
use openraft::storage::{IOFlushed, RaftLogReader, RaftLogStorage};
use openraft::{LogState, OptionalSend};
use quorate_storage::log::{LogEntry, LogStore};

use super::encoding::{
    to_log_entry, to_log_id, to_position, to_raft_entry, to_raft_vote, to_stored_vote,
};
use super::types::{Entry, LogId, TypeConfig, Vote};

/// Converts any range of log indexes to the form `start..end`.
fn half_open(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

fn to_raft_entries(entries: Vec<LogEntry>) -> io::Result<Vec<Entry>> {
    entries.into_iter().map(|entry| to_raft_entry(entry).map_err(io::Error::from)).collect()
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        to_raft_entries(self.read(half_open(&range)).await?)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.vote().map(to_raft_vote))
    }

    /// Returns as many entries as fit into one message to a peer. Returns none if `start` is purged, because openraft
    /// does not check that the entries begin there.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        to_raft_entries(self.read_piece(start..end).await?)
    }

    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<Entry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        self.stream(half_open(&range)).map(|entry| to_raft_entry(entry?).map_err(io::Error::from))
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let bounds = self.bounds();
        Ok(LogState {
            last_purged_log_id: bounds.purged.map(to_log_id),
            last_log_id: bounds.last.map(to_log_id),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        Self::save_vote(self, to_stored_vote(vote)).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        // openraft passes `None` only before the first commit. Then nothing was saved either.
        committed.map_or(Ok(()), |id| Self::save_committed(self, to_position(id)))
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.committed().map(to_log_id))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries = entries.into_iter().map(to_log_entry).collect();
        let done = move |result| callback.io_completed(result);
        Self::append(self, entries, done).await
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        Self::truncate_after(self, last.map(to_position))
    }

    async fn purge(&mut self, id: LogId) -> io::Result<()> {
        Self::purge(self, to_position(id)).await
    }
}

#[cfg(test)]
mod log_storage_test;
