//! The indexes of a table, and the iterator that reads rows through an index.
//!
//! An index has one entry for each row. Its key is `INDEX 0 FIELD ROW_KEY`, and its value is empty. So
//! a scan of the index returns the keys of the rows in the order of their fields. The `0` is a zero byte.
//!
//! A *staged* index is filled in the background, and cannot be read until a later deployment. It is incomplete, so it
//! cannot refuse duplicates. If it is unique, it stores a *note* for each field that several rows share
//! (`duplicates.rs`).

use std::fmt;
use std::marker::PhantomData;
use std::ops::RangeBounds;

use crate::codec::{Codec, Malformed};
use crate::context::{Context, ReadContext};
use crate::error::{Error, Result};
use crate::host::{Order, Parts};
use crate::module::Module;
use crate::store::cursor::{Bounds, Cursor, past};
use crate::store::page::Filter;
use crate::store::row_versions::RowVersions;
use crate::store::sealed::Sealed;
use crate::store::{Key, Map, Name, Page, Set, SetRange, Store, duplicates, handle};

/// Finds the rows of a [`Table`](crate::Table) by a field of their values.
///
/// `I` is the type of the field. `K` and `V` are the key and the value of the table. Reading a
/// [staged](Index::staged) index panics.
pub struct Index<I, K, V> {
    name: &'static str,
    is_unique: bool,
    is_staged: bool,
    field: fn(&V) -> Option<I>,
    entries: Set<(I, K)>,
}

/// An [`Index`] with any type of field.
pub trait TableIndex<K, V>: Sealed {
    #[doc(hidden)]
    fn name(&self) -> &'static str;

    #[doc(hidden)]
    fn is_unique(&self) -> bool;

    #[doc(hidden)]
    fn is_staged(&self) -> bool;

    /// Returns the entry for the row with this encoded key, if the row belongs in the index.
    #[doc(hidden)]
    fn entry(&self, key: &[u8], value: &V) -> Option<IndexEntry>;

    /// Returns the encoded key of the row in a stored entry.
    #[doc(hidden)]
    fn row_key<'k>(&self, stored: &'k [u8]) -> Option<&'k [u8]>;

    /// As [`Collection::check_entry`](crate::Collection::check_entry).
    #[doc(hidden)]
    fn check_entry(&self, key: &[u8], value: &[u8]) -> Option<Result<()>>;
}

/// The entry of an index for one row.
#[derive(Debug, PartialEq, Eq)]
pub struct IndexEntry {
    /// The name of the index.
    pub(super) index: &'static str,
    /// The stored key of the entry.
    pub(super) stored: Vec<u8>,
    /// Length of `stored` without the key of the row. `None` if the index is not unique.
    unique_bytes: Option<usize>,
    is_staged: bool,
}

impl IndexEntry {
    /// In a unique index, returns the prefix that this entry would share with a duplicate.
    fn unique_field(&self) -> Option<&[u8]> {
        self.unique_bytes.map(|bytes| &self.stored[..bytes])
    }

    /// Returns the key of the note for this field, if the index is unique and staged, and the key is not too long.
    pub(super) fn note_key(&self) -> Option<Vec<u8>> {
        if !self.is_staged {
            return None;
        }
        duplicates::note_key(self.unique_field()?)
    }

    /// Fails if the index refuses duplicates, and another row has the same field.
    pub(super) fn check_unique(&self, store: Store<'_>) -> Result<()> {
        let Some(field) = self.unique_field() else { return Ok(()) };
        if self.note_key().is_some() {
            // A staged index accepts the duplicate, and keeps a note.
            return Ok(());
        }
        // Read the first entry with this field, if any. A scan returns it even though it exceeds `max_bytes`.
        let max_bytes = 0;
        let found = store.scan(field, &past(field.to_vec()), Order::Ascending, 1, max_bytes)?;
        let is_free_or_own = found.iter().all(|(stored, _)| *stored == self.stored);
        if is_free_or_own {
            return Ok(());
        }
        let message = format!("another entry has the same field in {}", self.index);
        Err(Error::reserved(Error::NOT_UNIQUE, message))
    }

    pub(super) fn is_stored(&self, store: Store<'_>) -> bool {
        matches!(store.get(&self.stored), Ok(Some(_)))
    }

    /// Adds the entry of an existing row, if the index lacks it. An error tells the operator which row to fix, with the
    /// text that `show_row_key` returns.
    pub(super) fn fill<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        show_row_key: impl FnOnce() -> String,
    ) -> Result<()> {
        self.add_if_missing(cx).map_err(|error| {
            let cause = match error.code() {
                Error::NOT_UNIQUE => "two rows have the same field",
                _ => "the field of a row is too long",
            };
            let index = self.index;
            let key = show_row_key();
            // Operators see only the first 200 characters, so the key comes last.
            let message = format!(
                "cannot fill the index {index}: {cause}. Change the index, or first fix the row {key}"
            );
            Error::reserved(error.code(), message)
        })
    }

    fn add_if_missing<M: Module>(&self, cx: &mut Context<'_, M>) -> Result<()> {
        self.check_unique(cx.store())?;
        if !self.is_stored(cx.store()) {
            cx.store_mut().put(&self.stored, b"")?;
        }
        if let Some(note) = self.note_key() {
            duplicates::update_note(cx, &note)?;
        }
        Ok(())
    }
}

impl<I, K, V> Index<I, K, V> {
    /// Creates an index. `field` returns the field of a value, or `None` to leave its row out of the index.
    /// It gets the value as it is read from the table, and must depend on nothing else.
    ///
    /// # Panics
    /// As [`Table::new`](crate::Table::new).
    #[track_caller]
    pub const fn new(name: &'static str, field: fn(&V) -> Option<I>) -> Self {
        Self { name, is_unique: false, is_staged: false, field, entries: Set::new(name) }
    }

    /// Creates an index that refuses a second row with the same field.
    ///
    /// # Panics
    /// As [`Table::new`](crate::Table::new).
    #[track_caller]
    pub const fn unique(name: &'static str, field: fn(&V) -> Option<I>) -> Self {
        Self { name, is_unique: true, is_staged: false, field, entries: Set::new(name) }
    }

    /// Fills the index in the background, so that a large table gets it without a pause. A staged index cannot be read,
    /// and accepts duplicates. Remove this call in the next deployment, which then uses the index.
    #[must_use]
    pub const fn staged(mut self) -> Self {
        self.is_staged = true;
        self
    }
}

impl<I: Key, K: Key, V> Index<I, K, V> {
    /// Returns the keys of the rows with this field, in order.
    /// [`Table::rows_by`](crate::Table::rows_by) also returns their values.
    pub fn keys<'a>(
        &self,
        cx: &'a ReadContext<'_>,
        field: &I,
    ) -> impl Iterator<Item = Result<K>> + use<'a, I, K, V> {
        assert_readable(self);
        self.entries.prefix(cx, field).map(|entry| entry.map(|(_, key)| key))
    }

    /// Returns the key of the first row with this field, if there is one.
    ///
    /// # Errors
    /// [`Error::KEY_TOO_LONG`], [`Error::MALFORMED_STATE`].
    pub fn find(&self, cx: &ReadContext<'_>, field: &I) -> Result<Option<K>> {
        self.keys(cx, field).next().transpose()
    }

    /// Returns the fields in `bounds`, each with the key of its row, in order. Reads no values.
    pub fn range<'a>(
        &self,
        cx: &'a ReadContext<'_>,
        bounds: impl RangeBounds<I>,
    ) -> SetRange<'a, (I, K)> {
        assert_readable(self);
        let name = Name(self.name);
        SetRange::new(cx.store_for(&self.declaration()), name, Bounds::of_prefixes(name, &bounds))
    }
}

pub(super) fn assert_readable<K, V>(index: &dyn TableIndex<K, V>) {
    let name = index.name();
    assert!(!index.is_staged(), "the index {name:?} is staged: remove `.staged()` to read it");
}

handle!(Index<I, K, V>, |this| this.entries.declaration());

impl<I: Key, K: Key, V> TableIndex<K, V> for Index<I, K, V> {
    fn name(&self) -> &'static str {
        self.name
    }

    fn is_unique(&self) -> bool {
        self.is_unique
    }

    fn is_staged(&self) -> bool {
        self.is_staged
    }

    fn entry(&self, key: &[u8], value: &V) -> Option<IndexEntry> {
        let field = (self.field)(value)?;
        let mut stored = Name(self.name).key(&field);
        let unique_bytes = if self.is_unique { Some(stored.len()) } else { None };
        stored.extend_from_slice(key);
        Some(IndexEntry { index: self.name, stored, unique_bytes, is_staged: self.is_staged })
    }

    fn row_key<'k>(&self, stored: &'k [u8]) -> Option<&'k [u8]> {
        row_key::<I>(Name(self.name), stored)
    }

    fn check_entry(&self, key: &[u8], value: &[u8]) -> Option<Result<()>> {
        let checked = self.entries.check_entry(key, value)?;
        // A staged index may still have entries of another type. They are harmless: the background work removes them.
        Some(if self.is_staged { Ok(()) } else { checked })
    }
}

/// Skips the name and the field in the stored key of an entry. The rest is the key of the row.
fn row_key<I: Key>(index: Name, stored: &[u8]) -> Option<&[u8]> {
    let mut rest = index.strip(stored)?;
    I::decode(&mut rest)?;
    Some(rest)
}

/// Iterator over rows of a [`Table`](crate::Table), in the order of an [`Index`].
///
/// It has the costs and errors of a [`Range`](crate::Range). It borrows the context, so a loop cannot move a row
/// and meet it again. To change rows, collect them first.
///
/// ```compile_fail,E0502
/// # use quorate_guest::prelude::*;
/// const BY_PRICE: Index<u64, u32, u64> = Index::new("by-price", |price| Some(*price));
/// const PRICES: Table<u32, u64> = Table::new("prices", &[&BY_PRICE]);
///
/// fn raise<M: Module>(cx: &mut Context<M>) -> Result<()> {
///     for row in PRICES.range_by(cx, &BY_PRICE, ..) {
///         let (id, price) = row?;
///         PRICES.insert(cx, &id, &(price + 1))?;
///     }
///     Ok(())
/// }
/// ```
pub struct Rows<'a, K, V, C> {
    cursor: Cursor<'a>,
    reader: RowReader<'a>,
    types: PhantomData<(K, V, C)>,
}

/// Reads the rows for the entries of an index.
struct RowReader<'a> {
    store: Store<'a>,
    table: Name,
    versions: RowVersions,
    index: Name,
    /// The function [`row_key`] for the type of the index's field.
    row_key: fn(Name, &[u8]) -> Option<&[u8]>,
}

impl RowReader<'_> {
    /// Returns the row to which an index entry points, and the size of its stored value in bytes.
    fn read<K: Key, V, C: Codec<V>>(&self, entry: &[u8]) -> Result<((K, V), usize)> {
        let stale = || Error::malformed_state(self.index.0, &Malformed::new("an entry has no row"));
        let key = (self.row_key)(self.index, entry).ok_or_else(stale)?;
        let stored = [&self.table.prefix(), key].concat();
        let value = self.store.get(&stored)?.ok_or_else(stale)?;
        let row =
            (self.table.decode_key(&stored)?, self.versions.decode::<V, C>(self.table, &value)?);
        Ok((row, value.len()))
    }
}

impl<'a, K: Key, V, C: Codec<V>> Rows<'a, K, V, C> {
    pub(super) fn new<I: Key>(
        store: Store<'a>,
        rows: &Map<K, V, C>,
        index: Name,
        bounds: Bounds,
    ) -> Self {
        let reader = RowReader {
            store,
            table: rows.name(),
            versions: rows.versions,
            index,
            row_key: row_key::<I>,
        };
        Self { cursor: Cursor::new(store, bounds, Parts::Keys), reader, types: PhantomData }
    }

    /// Reverses the order: the largest field comes first. Call this before reading any row.
    #[must_use]
    pub fn descending(mut self) -> Self {
        self.cursor.order = Order::Descending;
        self
    }

    /// Returns the next rows as a [`Page`].
    ///
    /// # Errors
    /// As [`Range::page`](crate::Range::page).
    pub fn page(self, after: Option<&str>, limit: u32) -> Result<Page<(K, V)>> {
        self.read_page(after, limit, None, None)
    }

    /// Returns the next rows for which `keep` returns true.
    ///
    /// # Errors
    /// As [`Range::page_where`](crate::Range::page_where), which also tells when this panics.
    pub fn page_where(
        self,
        after: Option<&str>,
        limit: u32,
        mut keep: impl FnMut(&(K, V)) -> bool,
    ) -> Result<Page<(K, V)>> {
        self.read_page(after, limit, None, Some(&mut keep))
    }

    /// Returns a [`Page`] with a fixed end.
    ///
    /// # Errors
    /// As [`Range::page_until`](crate::Range::page_until), which describes such pages.
    pub fn page_until(
        self,
        after: Option<&str>,
        limit: u32,
        until: Option<&str>,
    ) -> Result<Page<(K, V)>> {
        self.read_page(after, limit, until, None)
    }

    /// As [`Self::page_until`], but only with the rows for which `keep` returns true.
    ///
    /// # Errors
    /// As [`Range::page_where`](crate::Range::page_where), which also tells when this panics.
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
        let Self { cursor, reader, .. } = self;
        Page::read(cursor, reader.index, after, limit, until, filter, |entry, _| {
            reader.read::<K, V, C>(entry)
        })
    }
}

impl<K: Key, V, C: Codec<V>> Iterator for Rows<'_, K, V, C> {
    type Item = Result<(K, V)>;

    fn next(&mut self) -> Option<Self::Item> {
        let entry = self.cursor.next().transpose()?;
        Some(entry.and_then(|(entry, _)| self.reader.read::<K, V, C>(&entry)).map(|(row, _)| row))
    }
}

impl<K, V, C> fmt::Debug for Rows<'_, K, V, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rows").field("by", &self.reader.index.0).finish_non_exhaustive()
    }
}
