//! Pages of a range, for lists that are too long for one answer.
//!
//! Suppose that a page has the rows A, B and C. Its *cursor*, [`Page::next`], is the key of C in hexadecimal. A client
//! passes this cursor as `after` to get the next page, which begins with D.
//!
//! A live query reads the first page again whenever the data changes. If a row were added before C, it would push C off
//! this page, and no page would have C. So the query passes the cursor as `until`, and the page keeps ending at C.
//!
//! An index can have several entries for one row. In an index of words, the prefix `an` finds the row "Anna Andrews"
//! twice. The row is returned only at its smallest matching entry, and the other entries are called *repeats*.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::codec::Malformed;
use crate::error::{Error, Result};
use crate::host::{Entry, KEY_BYTES_MAX, SCAN_KEYS_MAX};
use crate::store::cursor::Cursor;

/// A page ends after the entry that reaches this number of bytes, so that it fits into an answer.
const PAGE_BYTES: usize = 256 << 10;
/// Maximum number and total size of the entries that the filter of one page may skip.
const SKIPPED_ENTRIES_MAX: usize = 10_000;
const SKIPPED_BYTES_MAX: usize = 4 << 20;
/// The size of a repeat counts this many times towards [`PAGE_BYTES`]. This limits the work for one page: recognising
/// a repeat is expensive, because all index entries of its row must be computed.
const REPEAT_WEIGHT: usize = 8;

/// An item for a page, as it was read from the store.
pub(super) struct Decoded<T> {
    pub(super) item: T,
    /// The size of the stored value, in bytes.
    pub(super) size: usize,
    /// True for a repeat, which does not appear on the page.
    pub(super) is_repeat: bool,
}

impl<T> Decoded<T> {
    /// Ends the page at this entry, which gives no item. It acts as a repeat that fills the page.
    pub(super) fn end_of_page(unused: T) -> Self {
        Self { item: unused, size: PAGE_BYTES, is_repeat: true }
    }
}

/// The stored entries from which a page is made: all those of a cursor, or some of them.
pub(super) trait Entries<'a> {
    /// Returns the cursor, so that the page can narrow its range.
    fn cursor(&mut self) -> &mut Cursor<'a>;

    fn next_entry(&mut self) -> Result<Option<Entry>>;
}

impl<'a> Entries<'a> for Cursor<'a> {
    fn cursor(&mut self) -> &mut Self {
        self
    }

    fn next_entry(&mut self) -> Result<Option<Entry>> {
        self.next()
    }
}

/// Returns true for the items that belong on a page.
pub(super) type Filter<'a, T> = Option<&'a mut dyn FnMut(&T) -> bool>;

/// A part of a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Page<T> {
    /// The items of this page.
    pub items: Vec<T>,
    /// The cursor with which to ask for the next page. The last page has none.
    pub next: Option<String>,
}

impl<T> Page<T> {
    /// Converts the items, and keeps the cursor.
    pub fn map<U>(self, convert: impl FnMut(T) -> U) -> Page<U> {
        Page { items: self.items.into_iter().map(convert).collect(), next: self.next }
    }

    /// Reads a page from `entries`, whose stored keys begin with `prefix`. `decode` returns the item for a stored key
    /// and value. An empty `after` or `until` counts as none.
    ///
    /// The page ends when it is full, when the filter has skipped too much, or when the entries run out. The filter may
    /// hide rows from the client. So the page's cursor, which reveals a key, never comes from a skipped entry.
    pub(super) fn read<'a>(
        mut entries: impl Entries<'a>,
        prefix: &[u8],
        after: Option<&str>,
        limit: u32,
        until: Option<&str>,
        filter: Filter<'_, T>,
        decode: impl Fn(&[u8], &[u8]) -> Result<Decoded<T>>,
    ) -> Result<Self> {
        let after = after.filter(|cursor| !cursor.is_empty());
        let until = until.filter(|cursor| !cursor.is_empty());
        let malformed =
            || Error::malformed_payload("cursor", &Malformed::new("expected `next` of a page"));
        if let Some(after) = after {
            entries.cursor().continue_after(stored_key(prefix, after).ok_or_else(malformed)?);
        }
        if limit == 0 {
            // The next page begins where this one does. No cursor at all would claim the end of the list.
            return Ok(Self { items: Vec::new(), next: Some(after.unwrap_or("").to_owned()) });
        }
        let mut limit = limit.min(SCAN_KEYS_MAX);
        if let Some(until) = until {
            entries.cursor().end_with(stored_key(prefix, until).ok_or_else(malformed)?);
            // Entries may have been added before `until` since the page was first read. So let the page grow to twice
            // its limit. If it is larger still, it is split in half below.
            limit = (2 * limit).min(SCAN_KEYS_MAX);
        }

        let mut page = PageBuilder::new();
        match page.fill(&mut entries, limit, filter, decode)? {
            PageEnd::NoMoreEntries => {
                // The page has reached `until`, which stays its cursor. Without `until`, this is the last page.
                return Ok(Self { items: page.items, next: until.map(str::to_owned) });
            }
            PageEnd::Full => {}
            PageEnd::SkippedTooMuch => assert!(
                page.has_cursor_key(),
                "the filter of a page of {} skips too many rows: use an index whose field begins with what the filter compares",
                String::from_utf8_lossy(prefix).trim_end_matches('\0')
            ),
        }

        // More entries follow. With `until`, that means that the page has grown too large to reach it. Split the page:
        // return the first half, and leave the rest to the next page.
        if until.is_some() && page.items.len() > 1 {
            page.keep_first_half();
        }
        let next = page.cursor_key().strip_prefix(prefix).map(hex);
        Ok(Self { items: page.items, next })
    }
}

/// The reason why a page takes no more entries.
enum PageEnd {
    NoMoreEntries,
    /// The page is full, and a further entry belongs on the next page.
    Full,
    /// The filter has skipped as many entries or bytes as one page may.
    SkippedTooMuch,
}

/// Collects the entries of a page that have passed the filter.
struct PageBuilder<T> {
    items: Vec<T>,
    /// The stored key of each item.
    keys: Vec<Vec<u8>>,
    /// The key of the last repeat, unless an item has followed it.
    last_repeat: Option<Vec<u8>>,
    /// The size so far, which counts towards [`PAGE_BYTES`].
    bytes: usize,
}

impl<T> PageBuilder<T> {
    fn new() -> Self {
        Self { items: Vec::new(), keys: Vec::new(), last_repeat: None, bytes: 0 }
    }

    /// Adds the entries that pass the filter, until the page ends.
    fn fill<'a>(
        &mut self,
        entries: &mut impl Entries<'a>,
        limit: u32,
        mut filter: Filter<'_, T>,
        decode: impl Fn(&[u8], &[u8]) -> Result<Decoded<T>>,
    ) -> Result<PageEnd> {
        let mut skipped_entries = 0;
        let mut skipped_bytes = 0;
        while let Some((key, value)) = entries.next_entry()? {
            // A full page needs a cursor only if there is a next item. Without a filter, this entry is one. With a
            // filter, read on until an entry passes.
            if self.is_full(limit) && filter.is_none() {
                return Ok(PageEnd::Full);
            }
            let decoded = decode(&key, &value)?;
            let is_skipped = filter.as_mut().is_some_and(|keep| !keep(&decoded.item));
            if is_skipped {
                skipped_entries += 1;
                skipped_bytes += key.len() + decoded.size;
                if skipped_entries > SKIPPED_ENTRIES_MAX || skipped_bytes > SKIPPED_BYTES_MAX {
                    return Ok(PageEnd::SkippedTooMuch);
                }
            } else if self.is_full(limit) {
                return Ok(PageEnd::Full);
            } else {
                self.add(key, decoded);
            }
        }
        Ok(PageEnd::NoMoreEntries)
    }

    fn is_full(&self, limit: u32) -> bool {
        self.items.len() == limit as usize || self.bytes >= PAGE_BYTES
    }

    fn add(&mut self, key: Vec<u8>, decoded: Decoded<T>) {
        let entry_bytes = key.len() + decoded.size;
        if decoded.is_repeat {
            self.bytes += REPEAT_WEIGHT * entry_bytes;
            self.last_repeat = Some(key);
        } else {
            self.bytes += entry_bytes;
            self.items.push(decoded.item);
            self.keys.push(key);
            self.last_repeat = None;
        }
    }

    fn keep_first_half(&mut self) {
        self.items.truncate(self.items.len().div_ceil(2));
        self.last_repeat = None;
    }

    fn has_cursor_key(&self) -> bool {
        !self.items.is_empty() || self.last_repeat.is_some()
    }

    /// Returns the key of the last item, or of a repeat after it, which the next page need not read again.
    fn cursor_key(&self) -> &[u8] {
        match &self.last_repeat {
            Some(key) => key,
            None => &self.keys[self.items.len() - 1],
        }
    }
}

fn hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}

/// Returns the stored key for a cursor, which is an encoded key in hexadecimal.
fn stored_key(prefix: &[u8], cursor: &str) -> Option<Vec<u8>> {
    let mut stored = prefix.to_vec();
    let (pairs, []) = cursor.as_bytes().as_chunks::<2>() else { return None };
    if stored.len() + pairs.len() > KEY_BYTES_MAX {
        return None;
    }
    for pair in pairs {
        let [high, low] = pair.map(|digit| char::from(digit).to_digit(16));
        stored.push((high? << 4 | low?) as u8);
    }
    Some(stored)
}
