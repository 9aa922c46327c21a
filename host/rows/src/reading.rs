//! Finds collections and entries, in the state of a node or in a snapshot file.
//!
//! An *entry* here is a key of the module with its value. A *stored key* is the name of a collection, a zero byte, and
//! the encoded key. A module without the SDK may write keys of any form, which are listed under `NO_COLLECTION`.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_admin_api::{CollectionInfo, Collections, Entries, Entry, EntrySelection, SizePage};
use quorate_core::context::MODULE_DATA;
use quorate_core::keys;
use quorate_core::state::{Fault, Order, StateView, Visit, key_after};
use quorate_upgrade::declared::Declared;

use crate::pages::Span;
use crate::{
    DeclaredKeys, NO_COLLECTION, RowReading, collection_of, key_text, show_row, stored_prefixes,
};

/// A list has at most this many collections. Without the SDK, each key of a module may look like another collection.
pub const COLLECTIONS_MAX: usize = 1000;
/// Entries are listed in pages. A page ends after this much [`effort`], even if it has fewer entries than requested.
const PAGE_EFFORT_MAX: u64 = 50_000;

/// The keys and values of a module.
pub trait ModuleData {
    type Error;

    /// Visits the stored keys from `start` on, in order.
    ///
    /// Callers must only scan forward. A snapshot file is read once from start to end, so it cannot
    /// return a key before the one at which the last scan stopped.
    fn scan(
        &mut self,
        start: &[u8],
        visit: &mut dyn FnMut(&[u8], &[u8]) -> Visit,
    ) -> Result<(), Self::Error>;
}

impl ModuleData for Arc<dyn StateView> {
    type Error = Fault;

    fn scan(
        &mut self,
        start: &[u8],
        visit: &mut dyn FnMut(&[u8], &[u8]) -> Visit,
    ) -> Result<(), Fault> {
        // In the state, each key of the module begins with the byte `MODULE_DATA`. `visit` gets the key without it.
        let start = [&[MODULE_DATA], start].concat();
        let (_, end) = keys::module_data();
        (**self)
            .scan(&start, Some(&end), Order::Ascending, &mut |key, value| visit(&key[1..], value))
    }
}

/// Returns the work of reading an entry: 1 for a small one, and 1 more for every 4 KiB.
pub(crate) fn effort(value: &[u8]) -> u64 {
    1 + value.len() as u64 / 4096
}

/// A collection whose keys are being counted.
struct Counted {
    info: CollectionInfo,
    effort_spent: u64,
}

impl Counted {
    fn new(name: &str) -> Self {
        let info = CollectionInfo { name: name.to_owned(), keys: 0, more: false, bytes: None };
        Self { info, effort_spent: 0 }
    }
}

/// The way in which the listing of collections goes on after an entry.
enum AfterEntry {
    Continue,
    /// The entry's collection has reached the limit of effort.
    SkipCollection,
    /// The listing ends, and is incomplete.
    GiveUp,
}

/// Counts an entry for the collection `name`, unless a limit is reached.
fn count_entry(
    found: &mut BTreeMap<String, Counted>,
    name: &str,
    stored: &[u8],
    value: &[u8],
    effort_max: u64,
) -> AfterEntry {
    if found.len() == COLLECTIONS_MAX && !found.contains_key(name) {
        return AfterEntry::GiveUp;
    }
    let counted = found.entry(name.to_owned()).or_insert_with(|| Counted::new(name));
    if counted.effort_spent < effort_max {
        counted.info.keys += 1;
        *counted.info.bytes.get_or_insert(0) += (stored.len() + value.len()) as u64;
        counted.effort_spent += effort(value);
        return AfterEntry::Continue;
    }
    counted.info.more = true;
    // Keys that belong to no collection are scattered between the collections, so a scan cannot skip them.
    if name == NO_COLLECTION { AfterEntry::GiveUp } else { AfterEntry::SkipCollection }
}

/// Lists the collections. Stops counting in each one after `effort_max` small entries, or fewer large
/// ones.
pub fn collections<D: ModuleData>(data: &mut D, effort_max: u64) -> Result<Collections, D::Error> {
    let mut found = BTreeMap::<String, Counted>::new();
    let mut complete = true;
    // A scan stops at a collection that has reached `effort_max`, and sets the start of the next scan behind it.
    let mut next_scan = Some(Vec::new());
    while let Some(start) = next_scan.take() {
        data.scan(&start, &mut |stored, value| {
            let name = collection_of(stored);
            match count_entry(&mut found, name, stored, value, effort_max) {
                AfterEntry::Continue => return Visit::More,
                // The next scan starts after all keys that begin with this name and a zero byte.
                AfterEntry::SkipCollection => next_scan = Some([name.as_bytes(), &[1]].concat()),
                AfterEntry::GiveUp => complete = false,
            }
            Visit::Stop
        })?;
    }
    let collections = found.into_values().map(|counted| counted.info).collect();
    Ok(Collections { collections, complete })
}

/// Counts keys and bytes from the stored key `start` on, until `is_time_up`, but at least one key. `next` is the first
/// stored key that is left, in hexadecimal. In the collections that are `declared`, only rows count as keys.
pub fn sizes<D: ModuleData>(
    data: &mut D,
    start: &[u8],
    declared: &[Declared],
    is_time_up: impl Fn() -> bool,
) -> Result<SizePage, D::Error> {
    let row_markers: BTreeMap<&str, &[u8]> = declared
        .iter()
        .filter(|declared| !declared.row_marker.is_empty() && declared.name != NO_COLLECTION)
        .map(|declared| (declared.name.as_str(), declared.row_marker.as_slice()))
        .collect();
    let mut page = SizePage::default();
    data.scan(start, &mut |stored, value| {
        if page.sizes.len() == COLLECTIONS_MAX || (!page.sizes.is_empty() && is_time_up()) {
            page.next = Some(hex::encode(stored));
            return Visit::Stop;
        }
        let name = collection_of(stored);
        let size = page.sizes.entry(name.to_owned()).or_default();
        if row_markers.get(name).is_none_or(|marker| stored[name.len() + 1..].starts_with(marker)) {
            size.keys += 1;
        }
        size.bytes += (stored.len() + value.len()) as u64;
        Visit::More
    })?;
    Ok(page)
}

/// Returns the entry with the selection's key, or a page of entries if the selection has no key. A collection with an
/// invalid name has no entries. `read` asks the module about a stored key and its value.
pub fn entries<D: ModuleData>(
    data: &mut D,
    keys: &DeclaredKeys,
    selection: &EntrySelection,
    mut read: impl FnMut(&[u8], &[u8]) -> Result<RowReading, D::Error>,
) -> Result<Entries, D::Error> {
    let Some(key) = &selection.key else { return page(data, keys, selection, read) };
    // The user's text can mean several keys: `42` may be a number or a string. `meanings` has the best one first. Scans
    // must go forward, so look them up in sorted order, and then return the best one that exists.
    let meanings = keys.stored_keys(&selection.collection, key);
    let mut ascending: Vec<_> = meanings.iter().zip(0..).collect();
    ascending.sort();
    ascending.dedup_by_key(|(key, _)| *key);
    let mut by_rank = BTreeMap::new();
    for (key, rank) in ascending {
        if let Some(value) = value_at(data, key)? {
            by_rank.insert(rank, (key, value));
        }
    }
    let mut entries = Vec::new();
    if let Some((key, value)) = by_rank.into_values().next() {
        entries.push(show_row(keys, key, &value, read(key, &value)?));
    }
    let declared = keys.has_collection(&selection.collection);
    Ok(Entries { entries, interpreted: true, declared, next: None })
}

/// Returns the value of exactly this stored key.
fn value_at<D: ModuleData>(data: &mut D, key: &[u8]) -> Result<Option<Vec<u8>>, D::Error> {
    let mut found = None;
    data.scan(key, &mut |stored, value| {
        if stored == key {
            found = Some(value.to_vec());
        }
        Visit::Stop
    })?;
    Ok(found)
}

/// Returns the next entries whose key begins with the selection's prefix. If more may follow, `next` is the last key
/// that was read, which the caller passes back as `after`.
fn page<D: ModuleData>(
    data: &mut D,
    keys: &DeclaredKeys,
    selection: &EntrySelection,
    mut read: impl FnMut(&[u8], &[u8]) -> Result<RowReading, D::Error>,
) -> Result<Entries, D::Error> {
    let EntrySelection { collection, prefix, after, limit, .. } = selection;
    let spans = spans(keys, collection, prefix.as_deref().unwrap_or_default());
    let last_key = after.as_deref().and_then(|cursor| key_of_cursor(keys, collection, cursor));
    let resume_at = last_key.as_deref().map(key_after).unwrap_or_default();

    let mut entries = Vec::new();
    let mut next = None;
    let mut spent = 0;
    let mut last_read = Vec::new();
    for Span { start, end } in &spans {
        data.scan(start.max(&resume_at), &mut |stored, value| {
            // Only a prefix without any byte below 0xff has no end.
            if !end.is_empty() && stored >= end.as_slice() {
                return Visit::Stop;
            }
            if entries.len() >= *limit || spent >= PAGE_EFFORT_MAX {
                next = Some(cursor_of(keys, collection, &last_read));
                return Visit::Stop;
            }
            // The prefix of `NO_COLLECTION` is empty, so its scan also meets the keys of all collections.
            if collection_of(stored) == collection {
                let entry = read(stored, value).map(|row| show_row(keys, stored, value, row));
                entries.push(entry.map(Entry::shortened));
            }
            spent += effort(value);
            stored.clone_into(&mut last_read);
            Visit::More
        })?;
    }
    let entries = entries.into_iter().collect::<Result<_, _>>()?;
    Ok(Entries { entries, interpreted: true, declared: keys.has_collection(collection), next })
}

/// Returns the stored keys that the text of a prefix can mean, in order and without overlap.
fn spans(keys: &DeclaredKeys, collection: &str, prefix: &str) -> Vec<Span> {
    if let Some(span) = keys.span(collection, prefix) {
        return vec![span];
    }
    let mut prefixes = stored_prefixes(collection, prefix).unwrap_or_default();
    prefixes.sort();
    // A prefix covers all longer ones that begin with it.
    prefixes.dedup_by(|later, earlier| later.starts_with(earlier));
    prefixes.into_iter().map(Span::with_prefix).collect()
}

/// Shows the last stored key that a page has read, so that the next page can continue after it.
pub(crate) fn cursor_of(keys: &DeclaredKeys, collection: &str, last_read: &[u8]) -> String {
    if collection == NO_COLLECTION {
        // Keys without a collection lie between the collections, so `last_read` may belong to one. Show the whole
        // stored key, because the next page must continue exactly there.
        return key_text::show_plain(last_read);
    }
    let (_collection, text) = crate::show_key(last_read);
    if key_of_cursor(keys, collection, &text).is_some_and(|key| key == last_read) {
        return text;
    }
    // As a typed text, this would be a different key. It is not one with a further field of no bytes.
    format!("{text},0x")
}

/// The reverse of [`cursor_of`]. Returns `None` if the cursor is not a valid key.
pub(crate) fn key_of_cursor(
    keys: &DeclaredKeys,
    collection: &str,
    cursor: &str,
) -> Option<Vec<u8>> {
    keys.stored_keys(collection, cursor).into_iter().next()
}
