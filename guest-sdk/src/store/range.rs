//! Iterators over a range of a collection. They read the store in batches.

use std::fmt;
use std::marker::PhantomData;
use std::ops::{Bound, RangeBounds};
use std::vec;

use crate::codec::{Codec, Raw};
use crate::error::Result;
use crate::host::{Entry, KEY_BYTES_MAX, KeyRange, Order, Parts, SCAN_KEYS_MAX};
use crate::store::page::Filter;
use crate::store::{EncodeKey, Key, Name, Page, Store, StoreMut, check_key};

/// Number of entries in the first batch. Each batch is twice as large as the previous one, so both
/// short and long reads are cheap.
const FIRST_BATCH_ENTRIES: u32 = 16;
/// Maximum number of bytes in a batch, unless a single entry is larger.
const BATCH_BYTES: usize = 16 << 10;

/// A range `[start, end)` of stored keys.
#[derive(Debug, Clone)]
pub(super) struct Bounds {
    start: Vec<u8>,
    end: Vec<u8>,
}

impl Bounds {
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

    /// Returns the range of the keys whose first field is in `bounds`.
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

    pub(super) fn of_prefix<Q: EncodeKey + ?Sized>(name: Name, first: &Q) -> Self {
        let start = name.key(first);
        Self { end: past(start.clone()), start }
    }

    /// Returns the rest of the range after the stored key `last`.
    pub(super) fn after(mut self, last: &[u8]) -> Self {
        self.start = self.start.max(after(last.to_vec()));
        self
    }

    /// Returns the first `limit` stored entries, but never more than 10 000. Stops after the entry
    /// that reaches `bytes`.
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
        !self.end.is_empty() && self.start >= self.end
    }

    pub(super) fn delete(&self, store: &mut StoreMut<'_>, limit: u32) -> Result<u32> {
        if self.is_empty() {
            return Ok(0);
        }
        store.delete_range(&self.start, &self.end, limit)
    }
}

/// Returns the smallest key greater than `key` that the store accepts.
pub(super) fn after(mut key: Vec<u8>) -> Vec<u8> {
    if key.len() == KEY_BYTES_MAX {
        return past(key);
    }
    key.push(0);
    key
}

/// Returns the smallest key greater than all keys with this prefix.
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
    bounds: Bounds,
    pub(super) order: Order,
    parts: Parts,
    batch: vec::IntoIter<Entry>,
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

    /// Skips the entries up to the stored key `last`. A client can send any key, so the range never grows.
    pub(super) fn continue_after(&mut self, last: Vec<u8>) {
        let Bounds { start, end } = &mut self.bounds;
        match self.order {
            Order::Ascending => *start = after(last).max(std::mem::take(start)),
            Order::Descending => *end = last.min(std::mem::take(end)),
        }
    }

    pub(super) fn next(&mut self) -> Result<Option<Entry>> {
        if let Some(entry) = self.batch.next() {
            return Ok(Some(entry));
        }
        if self.ended {
            return Ok(None);
        }
        // After an error, the iterator ends.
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
            self.ended = false;
        }
        self.batch_entries = (self.batch_entries * 2).min(SCAN_KEYS_MAX);
        self.batch = batch.into_iter();
        Ok(self.batch.next())
    }
}

/// Iterator over entries of a [`Map`](crate::Map).
///
/// Each entry is read when you reach it, and reading costs fuel. So take only the entries that you
/// need.
///
/// An item is [`Error::MALFORMED_STATE`](crate::Error::MALFORMED_STATE) if the entry cannot be decoded,
/// or [`Error::KEY_TOO_LONG`](crate::Error::KEY_TOO_LONG) if a bound of the range is too long.
pub struct Range<'a, K, V, C> {
    cursor: Cursor<'a>,
    name: Name,
    types: PhantomData<(K, V, C)>,
}

impl<'a, K, V, C> Range<'a, K, V, C> {
    pub(super) fn new(store: Store<'a>, name: Name, bounds: Bounds) -> Self {
        Self::of(Cursor::new(store, bounds, Parts::KeysAndValues), name)
    }

    fn of(cursor: Cursor<'a>, name: Name) -> Self {
        Self { cursor, name, types: PhantomData }
    }

    /// Reverses the order: the largest key comes first. Call this before reading any entry.
    #[must_use]
    pub fn descending(mut self) -> Self {
        self.cursor.order = Order::Descending;
        self
    }
}

impl<K: Key, V, C: Codec<V>> Range<'_, K, V, C> {
    /// Returns the next entries as a [`Page`]. Call this before reading any entry.
    ///
    /// `after` is `None` for the first page, and then [`Page::next`] of the previous one. It stays valid
    /// if entries change, and never leads out of the range. A page has `limit` entries, from 1 to 10,000,
    /// but ends after the entry that reaches 256 KiB. The cursor contains the key of the last entry. So to hide
    /// entries from the caller, use [`Range::page_where`], and do not remove them from the page.
    ///
    /// # Errors
    /// [`Error::MALFORMED_PAYLOAD`](crate::Error::MALFORMED_PAYLOAD) if `after` is no cursor; the errors
    /// of the iterator.
    pub fn page(self, after: Option<&str>, limit: u32) -> Result<Page<(K, V)>> {
        self.read_page(after, limit, None)
    }

    /// As [`Range::page`], but only with the entries for which `keep` returns true. The page and its cursor show
    /// nothing of the others.
    ///
    /// # Errors
    /// As [`Range::page`].
    ///
    /// # Panics
    /// If `keep` skips more than 10,000 entries or 4 MiB before the first one of the page. Use an index then.
    pub fn page_where(
        self,
        after: Option<&str>,
        limit: u32,
        mut keep: impl FnMut(&(K, V)) -> bool,
    ) -> Result<Page<(K, V)>> {
        self.read_page(after, limit, Some(&mut keep))
    }

    fn read_page(
        self,
        after: Option<&str>,
        limit: u32,
        filter: Filter<'_, (K, V)>,
    ) -> Result<Page<(K, V)>> {
        let name = self.name;
        Page::read(self.cursor, name, after, limit, filter, |key, value| {
            Ok(((name.decode_key(key)?, name.decode_value::<V, C>(value)?), value.len()))
        })
    }
}

impl<K: Key, V, C: Codec<V>> Iterator for Range<'_, K, V, C> {
    type Item = Result<(K, V)>;

    fn next(&mut self) -> Option<Self::Item> {
        let (key, value) = match self.cursor.next() {
            Ok(entry) => entry?,
            Err(error) => return Some(Err(error)),
        };
        let key = self.name.decode_key(&key);
        Some(key.and_then(|key| Ok((key, self.name.decode_value::<V, C>(&value)?))))
    }
}

impl<K, V, C> fmt::Debug for Range<'_, K, V, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Range")
            .field("of", &self.name.0)
            .field("left", &self.cursor.bounds)
            .finish_non_exhaustive()
    }
}

/// Iterator over keys of a [`Set`](crate::Set) or a [`Map`](crate::Map).
///
/// Each key is read when you reach it, and reading costs fuel. So take only the keys that you need.
///
/// An item is [`Error::MALFORMED_STATE`](crate::Error::MALFORMED_STATE) if the key cannot be decoded, or
/// [`Error::KEY_TOO_LONG`](crate::Error::KEY_TOO_LONG) if a bound of the range is too long.
pub struct SetRange<'a, K> {
    /// The scan leaves out the values, so they are empty.
    entries: Range<'a, K, (), Raw>,
}

impl<'a, K> SetRange<'a, K> {
    pub(super) fn new(store: Store<'a>, name: Name, bounds: Bounds) -> Self {
        Self { entries: Range::of(Cursor::new(store, bounds, Parts::Keys), name) }
    }

    /// Reverses the order: the largest key comes first. Call this before reading any key.
    #[must_use]
    pub fn descending(self) -> Self {
        Self { entries: self.entries.descending() }
    }
}

impl<K: Key> SetRange<'_, K> {
    /// Returns the next keys as a [`Page`].
    ///
    /// # Errors
    /// As [`Range::page`].
    pub fn page(self, after: Option<&str>, limit: u32) -> Result<Page<K>> {
        Ok(self.entries.page(after, limit)?.map(|(key, ())| key))
    }

    /// Returns the next keys for which `keep` returns true.
    ///
    /// # Errors
    /// As [`Range::page_where`], which also tells when this panics.
    pub fn page_where(
        self,
        after: Option<&str>,
        limit: u32,
        mut keep: impl FnMut(&K) -> bool,
    ) -> Result<Page<K>> {
        Ok(self.entries.page_where(after, limit, |(key, ())| keep(key))?.map(|(key, ())| key))
    }
}

impl<K: Key> Iterator for SetRange<'_, K> {
    type Item = Result<K>;

    fn next(&mut self) -> Option<Self::Item> {
        let entry = self.entries.next()?;
        Some(entry.map(|(key, ())| key))
    }
}

impl<K> fmt::Debug for SetRange<'_, K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.entries.fmt(f)
    }
}
