//! Reads a range of the replicated state in pages of limited work, however large the range is.
//!
//! A page ends with a *cursor*, which is its last key in hexadecimal. The next page begins after this key.

use quorate_admin_api::PAGE_ENTRIES_MAX;
use quorate_core::state::{Fault, Order, StateView, Value, Visit, key_after};

use crate::ReadError;
use crate::reading::effort;

const DEFAULT_LIMIT: usize = 100;
/// A page ends after this much [`effort`], even if it is not full. Each key costs 1, plus 1 for each 4 KiB of its
/// value.
const PAGE_EFFORT_MAX: u64 = 10_000;
/// [`Span::count`] ends after this much [`effort`].
pub(crate) const COUNT_EFFORT_MAX: u64 = 1000;
/// [`Span::first_batch`] ends after this much [`effort`].
const BATCH_EFFORT_MAX: u64 = 64;

/// The keys from `start` up to, but without, `end`.
#[derive(Debug)]
pub(crate) struct Span {
    pub(crate) start: Vec<u8>,
    pub(crate) end: Vec<u8>,
}

pub(crate) struct PageRequest<'a> {
    /// The cursor of the previous page.
    pub(crate) after: Option<&'a str>,
    pub(crate) limit: Option<usize>,
    pub(crate) order: Order,
}

pub(crate) struct Page<T> {
    pub(crate) items: Vec<T>,
    /// The cursor, if the span has more keys.
    pub(crate) next: Option<String>,
}

pub(crate) struct KeyCount {
    pub(crate) keys: u64,
    /// True if there are more keys than were counted.
    pub(crate) more: bool,
}

pub(crate) struct Found {
    pub(crate) key: Vec<u8>,
    pub(crate) value: Value,
}

/// Returns the smallest key that is larger than all keys with this prefix. Such a key exists, because no key of the
/// replicated state begins with the byte 0xff.
pub(crate) fn past(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    while end.last() == Some(&u8::MAX) {
        end.pop();
    }
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    end
}

pub(crate) fn checked_limit(limit: Option<usize>) -> Result<usize, ReadError> {
    let limit = limit.unwrap_or(DEFAULT_LIMIT);
    if !(1..=PAGE_ENTRIES_MAX).contains(&limit) {
        return Err(ReadError::Invalid(format!("limit must be between 1 and {PAGE_ENTRIES_MAX}")));
    }
    Ok(limit)
}

pub(crate) fn parse_cursor(cursor: &str) -> Result<Vec<u8>, ReadError> {
    let invalid = |_| ReadError::Invalid("after must be the next of a page".to_owned());
    hex::decode(cursor).map_err(invalid)
}

impl Span {
    pub(crate) fn with_prefix(prefix: Vec<u8>) -> Self {
        Self { end: past(&prefix), start: prefix }
    }

    pub(crate) fn count(&self, state: &dyn StateView) -> Result<KeyCount, Fault> {
        let mut count = KeyCount { keys: 0, more: false };
        let mut spent = 0;
        state.scan(&self.start, Some(&self.end), Order::Ascending, &mut |_, value| {
            if spent >= COUNT_EFFORT_MAX {
                count.more = true;
                return Visit::Stop;
            }
            count.keys += 1;
            spent += effort(value);
            Visit::More
        })?;
        Ok(count)
    }

    /// Returns the next page. `items_of` gets each key with its value, and returns the items for it, if any. The items
    /// of one key stay together, so a page can exceed its limit.
    pub(crate) fn page<T, Items: IntoIterator<Item = T>>(
        mut self,
        state: &dyn StateView,
        request: &PageRequest<'_>,
        mut items_of: impl FnMut(&[u8], &[u8]) -> Result<Items, Fault>,
    ) -> Result<Page<T>, ReadError> {
        let limit = checked_limit(request.limit)?;
        if let Some(cursor) = request.after {
            self.skip_through(&parse_cursor(cursor)?, request.order);
        }

        let mut items = Vec::new();
        let mut spent = 0;
        let mut last_key = Vec::new();
        // Each key has a scan of its own, because `items_of` may read the state too.
        while let Some(Found { key, value }) = self.first(state, request.order)? {
            if items.len() >= limit || spent >= PAGE_EFFORT_MAX {
                return Ok(Page { items, next: Some(hex::encode(last_key)) });
            }
            items.extend(items_of(&key, &value)?);
            spent += effort(&value);
            self.skip_through(&key, request.order);
            last_key = key;
        }
        Ok(Page { items, next: None })
    }

    /// Returns the first key of the span in this order, with its value.
    pub(crate) fn first(
        &self,
        state: &dyn StateView,
        order: Order,
    ) -> Result<Option<Found>, Fault> {
        let mut found = None;
        if self.start < self.end {
            state.scan(&self.start, Some(&self.end), order, &mut |key, value| {
                found = Some(Found { key: key.to_vec(), value: value.clone() });
                Visit::Stop
            })?;
        }
        Ok(found)
    }

    /// Returns the first few keys of the span in this order, which is cheaper than a scan for each of them.
    pub(crate) fn first_batch(
        &self,
        state: &dyn StateView,
        order: Order,
    ) -> Result<Vec<Found>, Fault> {
        let mut batch = Vec::new();
        let mut spent = 0;
        if self.start < self.end {
            state.scan(&self.start, Some(&self.end), order, &mut |key, value| {
                batch.push(Found { key: key.to_vec(), value: value.clone() });
                spent += effort(value);
                if spent < BATCH_EFFORT_MAX { Visit::More } else { Visit::Stop }
            })?;
        }
        Ok(batch)
    }

    /// Removes `key` from the span, and all keys that come before it in this order. The span never grows.
    pub(crate) fn skip_through(&mut self, key: &[u8], order: Order) {
        match order {
            Order::Ascending if *key >= *self.start => self.start = key_after(key),
            Order::Descending if *key < *self.end => self.end = key.to_vec(),
            // The key already lies before the span.
            Order::Ascending | Order::Descending => {}
        }
    }
}
