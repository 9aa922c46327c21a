//! Changes of several keys that happen completely or not at all.
//!
//! The host drops the writes of an operation only if the module returns the error. A module may also
//! handle the error and go on, so a collection must not leave half a change behind.
//!
//! There are two ways to avoid that. [`Writes`] checks all writes before it makes the first one. [`atomically`] writes
//! at once, and keeps a journal of the old values, which it restores after an error.
//!
//! The *effects* of an operation are the requests that it sends, the timers that it sets or cancels, and the sessions
//! that it closes.

use std::cell::RefCell;
use std::iter::successors;

use crate::context::Context;
use crate::error::Result;
use crate::host::{Entry, Host, KeyRange, Level, Order, Parts, SCAN_KEYS_MAX};
use crate::isolation::keep_fields;
use crate::module::Module;
use crate::session::SessionId;
use crate::store::{check_key, check_value};

/// Approximate size of one batch of keys that a range deletion reads.
const SCAN_BYTES: usize = 256 << 10;

/// Writes that are within the size limits, and wait for [`Writes::apply`], which cannot fail.
#[derive(Default)]
pub(super) struct Writes(Vec<Write>);

/// A key and its new value. The value `None` deletes the key.
type Write = (Vec<u8>, Option<Vec<u8>>);

impl Writes {
    pub(super) fn put(&mut self, key: Vec<u8>, value: Vec<u8>) -> Result<()> {
        check_key(&key)?;
        check_value(&value)?;
        self.0.push((key, Some(value)));
        Ok(())
    }

    pub(super) fn delete(&mut self, key: Vec<u8>) -> Result<()> {
        check_key(&key)?;
        self.0.push((key, None));
        Ok(())
    }

    pub(super) fn apply<M: Module>(self, cx: &mut Context<'_, M>) {
        let host = cx.store_mut().host;
        for (key, value) in self.0 {
            match value {
                Some(value) => host.put(&key, &value),
                None => host.delete(&key),
            }
        }
    }
}

/// Runs `change`, and undoes its writes and effects if it fails.
///
/// Each write costs an additional read. So use this only for a change that reads its own writes, or calls
/// the module. Any other change can collect its writes in [`Writes`], and apply them at the end.
pub(crate) fn atomically<M: Module, T>(
    cx: &mut Context<'_, M>,
    change: impl FnOnce(&mut Context<'_, M>) -> Result<T>,
) -> Result<T> {
    let (result, undo, effects) = run_with_journal(cx, change);
    if result.is_err() {
        undo.apply(cx);
    } else {
        let host = cx.store_mut().host;
        effects.iter().for_each(|effect| host.emit(effect));
    }
    result
}

/// Runs `change` only for its result, and undoes its writes and effects.
pub(crate) fn without_changes<M: Module>(
    cx: &mut Context<'_, M>,
    change: impl FnOnce(&mut Context<'_, M>) -> Result<()>,
) -> Result<()> {
    let (result, undo, _) = run_with_journal(cx, change);
    undo.apply(cx);
    result
}

/// Returns the result of `change`, the writes that undo it, and its effects, which are not emitted yet.
fn run_with_journal<M: Module, T>(
    cx: &mut Context<'_, M>,
    change: impl FnOnce(&mut Context<'_, M>) -> Result<T>,
) -> (Result<T>, Writes, Vec<Vec<u8>>) {
    let journal = Journal { host: cx.host(), outer: cx.journal(), records: RefCell::default() };
    let result = cx.with_journal(&journal, change);
    let JournalRecords { mut undo, effects } = journal.take_records();
    // Undo the newest write first, so that a key with several writes ends with its original value.
    undo.reverse();
    (result, Writes(undo), effects)
}

/// A host that remembers the old value of each write, and holds effects back.
pub(crate) struct Journal<'a> {
    host: &'a dyn Host,
    /// The same as `host`, if that is a journal too.
    outer: Option<&'a Journal<'a>>,
    records: RefCell<JournalRecords>,
}

/// The content of a [`Journal`], oldest first.
#[derive(Default)]
pub(crate) struct JournalRecords {
    undo: Vec<Write>,
    effects: Vec<Vec<u8>>,
}

keep_fields!(JournalRecords { undo, effects });

impl Journal<'_> {
    fn remember(&self, key: &[u8]) {
        self.records.borrow_mut().undo.push((key.to_vec(), self.host.get(key)));
    }

    pub(crate) fn take_records(&self) -> JournalRecords {
        self.records.take()
    }

    /// Returns an empty journal that writes past this one and all outer ones. An isolated handler needs it, because a
    /// rewind of the memory would erase their new records. Pass its records to [`Journal::append`] after the rewind.
    pub(crate) fn detached(&self) -> Self {
        let outermost = successors(Some(self), |journal| journal.outer).last().unwrap_or(self);
        Self { host: outermost.host, outer: None, records: RefCell::default() }
    }

    /// Adds the records of a [detached](Journal::detached) journal, as if its writes and effects had come through here.
    pub(crate) fn append(&self, records: JournalRecords) {
        for journal in successors(Some(self), |journal| journal.outer) {
            journal.records.borrow_mut().undo.extend_from_slice(&records.undo);
        }
        self.records.borrow_mut().effects.extend(records.effects);
    }
}

impl Host for Journal<'_> {
    fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.host.get(key)
    }

    fn put(&self, key: &[u8], value: &[u8]) {
        self.remember(key);
        self.host.put(key, value);
    }

    fn delete(&self, key: &[u8]) {
        self.remember(key);
        self.host.delete(key);
    }

    /// Deletes the keys one by one, so that each old value is remembered.
    fn delete_range(&self, range: KeyRange<'_>, limit: u32) -> u32 {
        let limit = limit.min(SCAN_KEYS_MAX);
        let mut deleted = 0;
        while deleted < limit {
            let keys = self.scan(range, Order::Ascending, Parts::Keys, limit - deleted, SCAN_BYTES);
            if keys.is_empty() {
                break;
            }
            keys.iter().for_each(|(key, _)| self.delete(key));
            deleted += keys.len() as u32;
        }
        deleted
    }

    fn scan(
        &self,
        range: KeyRange<'_>,
        order: Order,
        parts: Parts,
        limit: u32,
        max_bytes: usize,
    ) -> Vec<Entry> {
        self.host.scan(range, order, parts, limit, max_bytes)
    }

    fn session_client(&self, session: SessionId) -> Option<String> {
        self.host.session_client(session)
    }

    fn is_session_live(&self, session: SessionId) -> bool {
        self.host.is_session_live(session)
    }

    fn is_step_spent(&self) -> bool {
        self.host.is_step_spent()
    }

    #[cfg(not(target_arch = "wasm32"))]
    fn should_yield(&self) -> bool {
        self.host.should_yield()
    }

    fn emit(&self, effect: &[u8]) {
        self.records.borrow_mut().effects.push(effect.to_vec());
    }

    fn log(&self, level: Level, text: &str) {
        self.host.log(level, text);
    }
}
