//! Ranges of stored keys, and a cursor that reads such a range. Each call of the host costs *fuel*, which limits the
//! work of a module, so the cursor reads in batches. All iterators and pages of the collections are built on it.
//!
//! A *stored key* is the prefix of its collection (`name.prefix()`), followed by the encoded key. `name.key` builds it.
//! Two functions compute bounds. [`after`] skips a single key: `ab` gives `ab\0`. [`past`] skips all keys with a
//! prefix: `ab` gives `ac`.

use std::ops::{Bound, RangeBounds};
use std::vec;

use crate::error::Result;
use crate::host::{Entry, KEY_BYTES_MAX, KeyRange, Order, Parts, SCAN_KEYS_MAX};
use crate::store::{EncodeKey, Name, Store, StoreMut, check_key, compare_keys};

/// Number of entries in the first batch. Each batch is twice as large as the previous one, so both
/// short and long reads are cheap.
const FIRST_BATCH_ENTRIES: u32 = 16;
/// Maximum number of bytes in a batch, unless a single entry is larger.
const BATCH_BYTES: usize = 16 << 10;
/// The bytes that an entry takes in a batch, apart from its key and value.
const ENTRY_HEADER_BYTES: usize = 8;

/// A range `[start, end)` of stored keys. An empty `end` means no upper bound.
#[derive(Debug, Clone)]
pub(super) struct Bounds {
    pub(super) start: Vec<u8>,
    pub(super) end: Vec<u8>,
}

impl Bounds {
    /// Returns the range of the keys in `bounds`, in the collection `name`.
    pub(super) fn of<Q: EncodeKey + ?Sized>(name: Name, bounds: &impl RangeBounds<Q>) -> Self {
        let start = match bounds.start_bound() {
            Bound::Included(key) => name.key(key),
            Bound::Excluded(key) => after(name.key(key)),
            Bound::Unbounded => name.prefix(),
        };
        let end = match bounds.end_bound() {
            Bound::Included(key) => after(name.key(key)),
            Bound::Excluded(key) => name.key(key),
            Bound::Unbounded => past(name.prefix()),
        };
        Self { start, end }
    }

    /// For keys that are tuples: returns the range of the keys whose first field is in `bounds`.
    pub(super) fn of_prefixes<Q: EncodeKey>(name: Name, bounds: &impl RangeBounds<Q>) -> Self {
        let start = match bounds.start_bound() {
            Bound::Included(first) => name.key(first),
            Bound::Excluded(first) => past(name.key(first)),
            Bound::Unbounded => name.prefix(),
        };
        let end = match bounds.end_bound() {
            Bound::Included(first) => past(name.key(first)),
            Bound::Excluded(first) => name.key(first),
            Bound::Unbounded => past(name.prefix()),
        };
        Self { start, end }
    }

    /// Returns the range of all keys of a collection.
    pub(super) fn all(name: Name) -> Self {
        Self { start: name.prefix(), end: past(name.prefix()) }
    }

    /// Returns the range of the keys whose first field is `first`.
    pub(super) fn of_prefix<Q: EncodeKey + ?Sized>(name: Name, first: &Q) -> Self {
        let start = name.key(first);
        Self { end: past(start.clone()), start }
    }

    /// Returns the range of the keys whose first field is a string that begins with `text`.
    pub(super) fn starting_with(name: Name, text: &str) -> Self {
        let mut start = name.key(text);
        // Remove the two bytes that end an encoded string.
        start.truncate(start.len() - 2);
        Self { end: past(start.clone()), start }
    }

    /// Returns the rest of the range after the stored key `last`.
    pub(super) fn after(mut self, last: &[u8]) -> Self {
        self.start = self.start.max(after(last.to_vec()));
        self
    }

    /// Returns the first `limit` stored entries, but never more than 10 000 (`SCAN_KEYS_MAX`). Stops once the
    /// entries have `bytes` bytes.
    pub(super) fn first(&self, store: Store<'_>, limit: u32, bytes: usize) -> Result<Vec<Entry>> {
        let mut cursor = Cursor::new(store, self.clone(), Parts::KeysAndValues);
        let mut entries = Vec::new();
        let mut left = bytes;
        while entries.len() < limit.min(SCAN_KEYS_MAX) as usize && left > 0 {
            let Some((key, value)) = cursor.next()? else {
                break;
            };
            left = left.saturating_sub(key.len() + value.len());
            entries.push((key, value));
        }
        Ok(entries)
    }

    /// Returns true if no key can be in the range.
    fn is_empty(&self) -> bool {
        !self.end.is_empty() && compare_keys(&self.start, &self.end).is_ge()
    }

    /// Deletes the first `limit` keys of the range, and returns their number.
    pub(super) fn delete(&self, store: &mut StoreMut<'_>, limit: u32) -> Result<u32> {
        if self.is_empty() {
            return Ok(0);
        }
        store.delete_range(&self.start, &self.end, limit)
    }
}

/// Returns the smallest key greater than `key` that the store accepts.
pub(super) fn after(mut key: Vec<u8>) -> Vec<u8> {
    // Appending a byte would make the key too long.
    if key.len() == KEY_BYTES_MAX {
        return past(key);
    }
    key.push(0);
    key
}

/// Returns the smallest key greater than all keys with this prefix. It is empty if there is none.
pub(super) fn past(mut prefix: Vec<u8>) -> Vec<u8> {
    while let Some(last) = prefix.pop() {
        if last < 0xff {
            prefix.push(last + 1);
            break;
        }
    }
    prefix
}

/// Reads stored entries in batches.
pub(super) struct Cursor<'a> {
    store: Store<'a>,
    /// The keys that are not fetched yet.
    pub(super) bounds: Bounds,
    pub(super) order: Order,
    /// Says whether the scans return only the keys, or also the values.
    parts: Parts,
    /// The entries that are fetched, but not returned yet.
    batch: vec::IntoIter<Entry>,
    /// The size of the next batch.
    batch_entries: u32,
    ended: bool,
}

impl<'a> Cursor<'a> {
    pub(super) fn new(store: Store<'a>, bounds: Bounds, parts: Parts) -> Self {
        Self {
            store,
            bounds,
            order: Order::Ascending,
            parts,
            batch: Vec::new().into_iter(),
            batch_entries: FIRST_BATCH_ENTRIES,
            ended: false,
        }
    }

    /// Skips the entries up to the stored key `last`. The key comes from a client, so it must never widen the range.
    pub(super) fn continue_after(&mut self, last: Vec<u8>) {
        let Bounds { start, end } = &mut self.bounds;
        match self.order {
            Order::Ascending => *start = after(last).max(std::mem::take(start)),
            // A range within a collection always has an upper bound, so `end` is not empty, and `min` is correct.
            Order::Descending => *end = last.min(std::mem::take(end)),
        }
    }

    /// Makes the stored key `last` the final one. The range never grows.
    pub(super) fn end_with(&mut self, last: Vec<u8>) {
        let Bounds { start, end } = &mut self.bounds;
        match self.order {
            Order::Ascending => *end = after(last).min(std::mem::take(end)),
            Order::Descending => *start = last.max(std::mem::take(start)),
        }
    }

    /// Returns the next entry. Fetches another batch when the current one is used up.
    pub(super) fn next(&mut self) -> Result<Option<Entry>> {
        if let Some(entry) = self.batch.next() {
            return Ok(Some(entry));
        }
        if self.ended {
            return Ok(None);
        }
        // Assume that this is the end, until a scan returns entries. So the cursor also ends after an error.
        self.ended = true;
        let Bounds { start, end } = &self.bounds;
        check_key(start)?;
        check_key(end)?;
        if self.bounds.is_empty() {
            return Ok(None);
        }
        let batch = self.store.host().scan(
            KeyRange { start, end },
            self.order,
            self.parts,
            self.batch_entries,
            BATCH_BYTES,
        );
        if let Some((last, _)) = batch.last() {
            match self.order {
                Order::Ascending => self.bounds.start = after(last.clone()),
                Order::Descending => self.bounds.end = last.clone(),
            }
            self.ended = self.is_last(&batch);
        }
        self.batch_entries = (self.batch_entries * 2).min(SCAN_KEYS_MAX);
        self.batch = batch.into_iter();
        Ok(self.batch.next())
    }

    /// A scan ends early only if the next entry does not fit. So a short batch with room for any entry is the last one.
    fn is_last(&self, batch: &[Entry]) -> bool {
        let bytes = || batch.iter().map(|(key, _)| ENTRY_HEADER_BYTES + key.len()).sum::<usize>();
        self.parts == Parts::Keys
            && batch.len() < self.batch_entries as usize
            && bytes() + ENTRY_HEADER_BYTES + KEY_BYTES_MAX <= BATCH_BYTES
    }
}
