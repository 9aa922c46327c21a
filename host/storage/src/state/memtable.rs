//! The memtable: changes of the state that are not in the file yet.
//!
//! The writes of each applied log entry are one *commit*, and commits are numbered. A *view* reads the
//! state as of one commit, whose number is `at` in this file. A key keeps old values for the views that
//! can still see them.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Bound;
use std::sync::{PoisonError, RwLock, RwLockReadGuard};

use quorate_core::state::{Order, Value};
use smallvec::SmallVec;

/// Approximate overhead of a key.
const KEY_OVERHEAD_BYTES: usize = 128;
/// Approximate overhead of an old version of a value.
const VERSION_OVERHEAD_BYTES: isize = 40;

/// A key of up to 32 bytes is stored in the tree node itself. A lookup compares about thirty keys, and would otherwise
/// follow a pointer for each one.
type Key = SmallVec<[u8; 32]>;

/// A new value, or `None` for a tombstone.
pub(super) type Write = Option<Value>;

#[derive(Debug)]
struct Version {
    /// Number of the commit.
    at: u64,
    write: Write,
}

#[derive(Debug)]
struct Versions {
    newest: Version,
    /// Versions that a view can still see, oldest first. Nearly always empty, and then without an
    /// allocation.
    older: Vec<Version>,
}

impl Versions {
    /// Returns the newest write up to the commit `at`.
    fn at(&self, at: u64) -> Option<&Write> {
        if self.newest.at <= at {
            return Some(&self.newest.write);
        }
        let seen = self.older.iter().rev().find(|version| version.at <= at);
        seen.map(|version| &version.write)
    }
}

/// A single thread writes, and others read meanwhile.
#[derive(Debug, Default)]
pub(super) struct Memtable(RwLock<BTreeMap<Key, Versions>>);

impl Memtable {
    fn map(&self) -> RwLockReadGuard<'_, BTreeMap<Key, Versions>> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds the writes of commit `at`, the newest one. Returns the change of the size in bytes.
    ///
    /// A write may replace an older version of its key. `is_seen` gets the commit of that version, and tells if a view
    /// still reads it. If not, the version is dropped.
    pub(super) fn write(
        &self,
        at: u64,
        writes: BTreeMap<Vec<u8>, Write>,
        is_seen: impl Fn(u64) -> bool,
    ) -> isize {
        let mut map = self.0.write().unwrap_or_else(PoisonError::into_inner);
        let mut gained = 0;
        for (key, write) in writes {
            let version = Version { at, write };
            gained += bytes_of(&version.write);
            match map.entry(Key::from_slice(&key)) {
                Entry::Vacant(entry) => {
                    gained += (entry.key().len() + KEY_OVERHEAD_BYTES) as isize;
                    entry.insert(Versions { newest: version, older: Vec::new() });
                }
                Entry::Occupied(mut entry) => {
                    let versions = entry.get_mut();
                    let replaced = std::mem::replace(&mut versions.newest, version);
                    if is_seen(replaced.at) {
                        gained += VERSION_OVERHEAD_BYTES;
                        versions.older.push(replaced);
                    } else {
                        gained -= bytes_of(&replaced.write);
                    }
                }
            }
        }
        gained
    }

    /// Returns the number of keys, including tombstones.
    pub(super) fn keys(&self) -> usize {
        self.map().len()
    }

    /// Returns `None` if the memtable has no write for `key`. The inner `None` is a tombstone.
    pub(super) fn get(&self, key: &[u8], at: u64) -> Option<Write> {
        self.map().get(key)?.at(at).cloned()
    }

    /// Returns true if there is a write in `[start, end)`, in any version.
    pub(super) fn touches(&self, start: &[u8], end: Option<&[u8]>) -> bool {
        let map = self.map();
        // If even the last key is before `start`, one comparison saves the search.
        if map.last_key_value().is_none_or(|(last, _)| last.as_slice() < start) {
            return false;
        }
        let next = map.range::<[u8], _>((Bound::Included(start), Bound::Unbounded)).next();
        next.is_some_and(|(key, _)| end.is_none_or(|end| key.as_slice() < end))
    }

    /// Visits the newest write of each key, in key order. Stops at the first error.
    pub(super) fn try_for_each<E>(
        &self,
        mut visit: impl FnMut(&[u8], &Write) -> Result<(), E>,
    ) -> Result<(), E> {
        let map = self.map();
        map.iter().try_for_each(|(key, versions)| visit(key, &versions.newest.write))
    }
}

fn bytes_of(write: &Write) -> isize {
    write.as_ref().map_or(0, |value| value.len() as isize)
}

/// Number of keys in the first page of a [`MemtableRange`]. Many scans need only a few.
const PAGE_KEYS_FIRST: usize = 16;
const PAGE_KEYS_MAX: usize = 256;

/// Reads a range of keys as of one commit. It copies a page at a time, so that the lock is not
/// held while a scan visits the keys.
pub(super) struct MemtableRange<'a> {
    memtable: &'a Memtable,
    at: u64,
    order: Order,
    start: Bound<Vec<u8>>,
    end: Bound<Vec<u8>>,
    /// The copied writes that have not been returned yet.
    page: std::vec::IntoIter<(Vec<u8>, Write)>,
    /// Number of keys for the next page.
    page_keys: usize,
    exhausted: bool,
}

impl<'a> MemtableRange<'a> {
    /// The bounds must not be inverted.
    pub(super) fn new(
        memtable: &'a Memtable,
        at: u64,
        order: Order,
        start: Bound<Vec<u8>>,
        end: Bound<Vec<u8>>,
    ) -> Self {
        Self {
            memtable,
            at,
            order,
            start,
            end,
            page: Vec::new().into_iter(),
            page_keys: PAGE_KEYS_FIRST,
            exhausted: false,
        }
    }

    pub(super) fn next(&mut self) -> Option<(Vec<u8>, Write)> {
        loop {
            if let Some(next) = self.page.next() {
                return Some(next);
            }
            if self.exhausted {
                return None;
            }
            self.turn_page();
        }
    }

    /// Copies the next page, and moves the bound past it.
    fn turn_page(&mut self) {
        let map = self.memtable.map();
        let bounds = (as_slice(&self.start), as_slice(&self.end));
        let range = map.range::<[u8], _>(bounds);
        let Page { writes, resume_after } = match self.order {
            Order::Ascending => self.copy_page(range),
            Order::Descending => self.copy_page(range.rev()),
        };
        drop(map);
        match (resume_after, self.order) {
            (None, _) => self.exhausted = true,
            (Some(last), Order::Ascending) => self.start = Bound::Excluded(last),
            (Some(last), Order::Descending) => self.end = Bound::Excluded(last),
        }
        self.page = writes.into_iter();
        self.page_keys = PAGE_KEYS_MAX;
    }

    /// Visits up to `page_keys` keys. A key that was first written after the commit `at` counts, but is not copied.
    fn copy_page<'map>(&self, range: impl Iterator<Item = (&'map Key, &'map Versions)>) -> Page {
        let mut page = Page { writes: Vec::new(), resume_after: None };
        for (position, (key, versions)) in range.take(self.page_keys).enumerate() {
            if let Some(write) = versions.at(self.at) {
                page.writes.push((key.to_vec(), write.clone()));
            }
            if position + 1 == self.page_keys {
                page.resume_after = Some(key.to_vec());
            }
        }
        page
    }
}

struct Page {
    writes: Vec<(Vec<u8>, Write)>,
    /// The last key of a full page. `None` if the range ends earlier.
    resume_after: Option<Vec<u8>>,
}

fn as_slice(bound: &Bound<Vec<u8>>) -> Bound<&[u8]> {
    match bound {
        Bound::Included(key) => Bound::Included(key),
        Bound::Excluded(key) => Bound::Excluded(key),
        Bound::Unbounded => Bound::Unbounded,
    }
}
