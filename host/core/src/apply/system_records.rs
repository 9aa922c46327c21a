//! Reads and writes the records that `core` keeps for itself, such as sessions, timers and modules, while one log
//! entry is applied. The writes are collected in memory, and returned at the end of the entry.

use std::collections::BTreeMap;

use quorate_protocol::SessionId;

use crate::keys;
use crate::overlay::{Overlay, get_through, scan_through};
use crate::records::{self, Record, SessionProgress};
use crate::state::{Fault, Order, StateView, Value, Visit};

/// The state with the records that `core` has written in this entry. Does not contain the module's
/// writes.
#[derive(Debug)]
pub(super) struct SystemRecords<'a> {
    /// State before the entry.
    base: &'a dyn StateView,
    writes: Overlay,
    /// Caches the *progress* of each session, the record with its request ids and counters. An entry has many commands
    /// of few sessions, and the cache decodes and encodes each record only once. Changes reach `writes` only in
    /// `into_writes`, so `get` and `scan` do not see them.
    progress: BTreeMap<SessionId, CachedProgress>,
}

#[derive(Debug)]
struct CachedProgress {
    /// `None` if the session does not exist.
    progress: Option<SessionProgress>,
    /// Set if the entry has written the record, even with the same value. Such a write still enters the hash by which
    /// nodes compare their states.
    is_written: bool,
}

impl<'a> SystemRecords<'a> {
    pub(super) fn new(base: &'a dyn StateView) -> Self {
        Self { base, writes: Overlay::new(), progress: BTreeMap::new() }
    }

    pub(super) fn read<R: Record>(&self, key: &[u8]) -> Result<Option<R>, Fault> {
        records::read(self, key)
    }

    pub(super) fn put(&mut self, key: Vec<u8>, record: &impl Record) {
        self.writes.put(key, record.to_bytes());
    }

    pub(super) fn put_bytes(&mut self, key: Vec<u8>, bytes: impl Into<Value>) {
        self.writes.put(key, bytes);
    }

    pub(super) fn delete(&mut self, key: Vec<u8>) {
        self.writes.delete(key);
    }

    /// Puts a value, or deletes the key if there is none.
    pub(super) fn write(&mut self, key: Vec<u8>, value: Option<Value>) {
        self.writes.write(key, value);
    }

    /// Returns `None` if the session does not exist.
    pub(super) fn progress(
        &mut self,
        session: SessionId,
    ) -> Result<Option<SessionProgress>, Fault> {
        if let Some(cached) = self.progress.get(&session) {
            return Ok(cached.progress);
        }
        let progress = self.read(&keys::progress(session))?;
        self.progress.insert(session, CachedProgress { progress, is_written: false });
        Ok(progress)
    }

    pub(super) fn put_progress(&mut self, session: SessionId, progress: SessionProgress) {
        let cached = CachedProgress { progress: Some(progress), is_written: true };
        self.progress.insert(session, cached);
    }

    pub(super) fn delete_progress(&mut self, session: SessionId) {
        let cached = CachedProgress { progress: None, is_written: true };
        self.progress.insert(session, cached);
    }

    /// Returns everything that the entry has written.
    pub(super) fn into_writes(mut self) -> Overlay {
        for (session, cached) in self.progress {
            let key = keys::progress(session);
            match cached.progress {
                // The record was only read.
                _ if !cached.is_written => {}
                Some(progress) => self.writes.put(key, progress.to_bytes()),
                None => self.writes.delete(key),
            }
        }
        self.writes
    }
}

impl StateView for SystemRecords<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Value>, Fault> {
        get_through(&[&self.writes], self.base, key)
    }

    fn scan(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        order: Order,
        visit: &mut dyn FnMut(&[u8], &Value) -> Visit,
    ) -> Result<(), Fault> {
        scan_through(&[&self.writes], self.base, start, end, order, visit).map(|_| ())
    }
}
