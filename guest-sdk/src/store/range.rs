//! Iterators over a range of a collection: [`Range`] returns keys with their values, and [`SetRange`] only keys. Both
//! can also return their items in pages.

use std::fmt;
use std::marker::PhantomData;

use crate::codec::{Codec, Raw};
use crate::error::Result;
use crate::host::{Order, Parts};
use crate::store::cursor::{Bounds, Cursor};
use crate::store::page::{Decoded, Filter};
use crate::store::table::row_versions::RowVersions;
use crate::store::{Key, Name, Page, Store};

/// Iterator over entries of a [`Map`](crate::Map).
///
/// Each entry is read when you reach it, and reading costs *fuel*, which limits the work of a call. So take only the
/// entries that you need.
///
/// An item is [`Error::MALFORMED_STATE`](crate::Error::MALFORMED_STATE) if the entry cannot be decoded,
/// or [`Error::KEY_TOO_LONG`](crate::Error::KEY_TOO_LONG) if a bound of the range is too long.
pub struct Range<'a, K, V, C> {
    /// The running scan of the store. It is not the same as the cursor of a page, which is a string for clients.
    cursor: Cursor<'a>,
    name: Name,
    versions: RowVersions,
    types: PhantomData<(K, V, C)>,
}

impl<'a, K, V, C> Range<'a, K, V, C> {
    pub(super) fn new(store: Store<'a>, name: Name, bounds: Bounds) -> Self {
        Self::of(Cursor::new(store, bounds, Parts::KeysAndValues), name)
    }

    fn of(cursor: Cursor<'a>, name: Name) -> Self {
        Self { cursor, name, versions: RowVersions::PLAIN, types: PhantomData }
    }

    /// Makes the iterator upgrade the old rows of a table.
    pub(super) fn with_versions(self, versions: RowVersions) -> Self {
        Self { versions, ..self }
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
    /// A page has `limit` entries, at most 10,000, but ends after the entry that reaches 256 KiB.
    ///
    /// `after` is `None` for the first page, and then [`Page::next`] of the previous one. This *cursor* stays valid
    /// if entries change, and never leads out of the range.
    ///
    /// A client can read the key of the page's last entry from the cursor. So to hide entries, use
    /// [`Range::page_where`] instead of removing them from the page.
    ///
    /// # Errors
    /// [`Error::MALFORMED_PAYLOAD`](crate::Error::MALFORMED_PAYLOAD) if `after` is not a cursor; the errors
    /// of the iterator.
    pub fn page(self, after: Option<&str>, limit: u32) -> Result<Page<(K, V)>> {
        self.read_page(after, limit, None, None)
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
        self.read_page(after, limit, None, Some(&mut keep))
    }

    /// As [`Range::page`], for a live query that reads a page again. As `until`, pass the [`Page::next`] of the first
    /// read. The page then keeps ending at that key, so pages neither overlap nor leave a gap as entries come and go.
    ///
    /// New entries can make such a page grow to twice its limit, and its `next` stays equal to `until`. If even more
    /// entries are added, the page is cut in half, and has an earlier `next`. Read the rest as a new page, from that
    /// `next` to `until`.
    ///
    /// # Errors
    /// As [`Range::page`].
    pub fn page_until(
        self,
        after: Option<&str>,
        limit: u32,
        until: Option<&str>,
    ) -> Result<Page<(K, V)>> {
        self.read_page(after, limit, until, None)
    }

    /// As [`Self::page_until`], but only with the items for which `keep` returns true.
    ///
    /// # Errors
    /// As [`Range::page_where`], which also tells when this panics.
    pub fn page_until_where(
        self,
        after: Option<&str>,
        limit: u32,
        until: Option<&str>,
        mut keep: impl FnMut(&(K, V)) -> bool,
    ) -> Result<Page<(K, V)>> {
        self.read_page(after, limit, until, Some(&mut keep))
    }

    fn read_page(
        self,
        after: Option<&str>,
        limit: u32,
        until: Option<&str>,
        filter: Filter<'_, (K, V)>,
    ) -> Result<Page<(K, V)>> {
        let Self { cursor, name, versions, .. } = self;
        Page::read(cursor, &name.prefix(), after, limit, until, filter, |key, value| {
            let item = (name.decode_key(key)?, versions.decode::<V, C>(name, value)?);
            // A repeat is a row that the scan has met before. That happens in an index, but never in a map or set.
            Ok(Decoded { item, size: value.len(), is_repeat: false })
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
        Some(key.and_then(|key| Ok((key, self.versions.decode_owned::<V, C>(self.name, value)?))))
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

    /// Returns a [`Page`] with a fixed end.
    ///
    /// # Errors
    /// As [`Range::page_until`], which describes such pages.
    pub fn page_until(
        self,
        after: Option<&str>,
        limit: u32,
        until: Option<&str>,
    ) -> Result<Page<K>> {
        Ok(self.entries.page_until(after, limit, until)?.map(|(key, ())| key))
    }

    /// As [`Self::page_until`], but only with the items for which `keep` returns true.
    ///
    /// # Errors
    /// As [`Range::page_where`], which also tells when this panics.
    pub fn page_until_where(
        self,
        after: Option<&str>,
        limit: u32,
        until: Option<&str>,
        mut keep: impl FnMut(&K) -> bool,
    ) -> Result<Page<K>> {
        let page = self.entries.page_until_where(after, limit, until, |(key, ())| keep(key))?;
        Ok(page.map(|(key, ())| key))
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
