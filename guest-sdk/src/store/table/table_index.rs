//! The indexes of a table, and the iterator that reads rows through an index.
//!
//! A *field* is a value by which an index finds a row, such as its price. The author's function computes it from the
//! row. For each field, the index stores an *entry* with the key `INDEX 0 FIELD ROW_KEY`, where `0` is a zero byte. So
//! a scan of the index returns the keys of the rows in the order of their fields.
//!
//! A row with several fields can have several entries in one range: a search for `an` finds "Anna Andrews" under both
//! words. The row is returned at the smallest of them. The others are *repeats*, which are skipped.
//!
//! A *staged* index is filled in the background, and cannot be read until a later deployment. An index with *totals*
//! also keeps the number of its entries, and perhaps a sum (`totals.rs`).

use std::fmt;
use std::marker::PhantomData;
use std::ops::RangeBounds;

use crate::codec::{Codec, Malformed};
use crate::context::ReadContext;
use crate::error::{Error, Result};
use crate::host::{Order, Parts};
use crate::isolation::{isolated, keep_fields};
use crate::store::cursor::{Bounds, Cursor};
use crate::store::page::{Decoded, Filter};
use crate::store::sealed::Sealed;
use crate::store::search::{self, TextField};
use crate::store::table::index_entry::IndexEntry;
use crate::store::table::row_versions::RowVersions;
use crate::store::table::totals::TotalsKind;
use crate::store::{Key, Map, Name, Page, Set, SetRange, Store, handle};

/// Finds the rows of a [`Table`](crate::Table) by a field of their values.
///
/// `I` is the type of the field. `K` and `V` are the key and the value of the table. Reading a
/// [staged](Index::staged) index panics.
pub struct Index<I, K, V> {
    name: &'static str,
    is_unique: bool,
    is_staged: bool,
    fields: FieldFunction<I, V>,
    totals: Option<TotalsKind>,
    /// Returns the amount that a row adds to the sum.
    amount: fn(&V) -> i128,
    /// The stored entries, each with a field and the key of its row.
    entries: Set<(I, K)>,
}

/// The author's function, which takes the fields from a row.
enum FieldFunction<I, V> {
    One(fn(&V) -> Option<I>),
    Each(fn(&V) -> Vec<I>),
    /// The second function returns the start of the entry for each word of the text. Only this pointer refers to it,
    /// so other modules do not contain the table of letters.
    Text(fn(&V) -> Option<I>, fn(Name, &I) -> Vec<Vec<u8>>),
}

/// The results of an index's functions for one row.
struct RowFields {
    /// The start of the key of each entry: the name of the index, a zero byte, and the field. Sorted and distinct.
    starts: Vec<Vec<u8>>,
    amount: i128,
}

keep_fields!(RowFields { starts, amount });

/// An [`Index`] with any type of field.
pub trait TableIndex<K, V>: Sealed {
    #[doc(hidden)]
    fn name(&self) -> &'static str;

    #[doc(hidden)]
    fn is_unique(&self) -> bool;

    #[doc(hidden)]
    fn is_staged(&self) -> bool;

    /// Returns true if a row can have several entries, as with [`Index::each`].
    #[doc(hidden)]
    fn is_each(&self) -> bool;

    #[doc(hidden)]
    fn is_searchable(&self) -> bool;

    #[doc(hidden)]
    fn totals_kind(&self) -> Option<TotalsKind>;

    /// Returns the entries for the row with this encoded key. They are sorted and distinct.
    #[doc(hidden)]
    fn entries(&self, key: &[u8], value: &V) -> Vec<IndexEntry>;

    /// Returns true if the entry `stored` is a repeat in a range that begins at `start`: its row, `value`, has a
    /// smaller entry in that range.
    #[doc(hidden)]
    fn is_repeat(&self, stored: &[u8], start: &[u8], value: &V) -> bool {
        if !self.is_each() {
            return false;
        }
        let entries = self.entries(self.row_key(stored).unwrap_or_default(), value);
        entries.iter().any(|entry| (start..stored).contains(&entry.stored.as_slice()))
    }

    /// Returns the function that names the types of the field's parts.
    #[doc(hidden)]
    fn field_types(&self) -> fn() -> Vec<String>;

    /// Returns the encoded key of the row in a stored entry.
    #[doc(hidden)]
    fn row_key<'k>(&self, stored: &'k [u8]) -> Option<&'k [u8]>;
}

impl<I, K, V> Index<I, K, V> {
    /// Creates an index. `field` returns the field of a value, or `None` to leave its row out of the index.
    /// It gets the value as it is read from the table, and must depend on nothing else. Its changes to statics are
    /// undone after each row.
    ///
    /// # Panics
    /// As [`Table::new`](crate::Table::new).
    #[track_caller]
    pub const fn new(name: &'static str, field: fn(&V) -> Option<I>) -> Self {
        Self::declare(name, FieldFunction::One(field))
    }

    /// Creates an index that refuses a second row with the same field.
    ///
    /// # Panics
    /// As [`Table::new`](crate::Table::new).
    #[track_caller]
    pub const fn unique(name: &'static str, field: fn(&V) -> Option<I>) -> Self {
        let mut index = Self::new(name, field);
        index.is_unique = true;
        index
    }

    /// Creates an index in which a row has several fields, such as its tags.
    /// Equal fields count once. A write fails with [`Error::VALUE_TOO_LARGE`] if the row has more than 256.
    ///
    /// # Panics
    /// As [`Table::new`](crate::Table::new).
    #[track_caller]
    pub const fn each(name: &'static str, fields: fn(&V) -> Vec<I>) -> Self {
        Self::declare(name, FieldFunction::Each(fields))
    }

    /// As [`Index::each`], but the index refuses a row that shares a field with another row.
    ///
    /// # Panics
    /// As [`Table::new`](crate::Table::new).
    #[track_caller]
    pub const fn each_unique(name: &'static str, fields: fn(&V) -> Vec<I>) -> Self {
        let mut index = Self::each(name, fields);
        index.is_unique = true;
        index
    }

    /// Creates an index of words, for [`Table::search_words`](crate::Table::search_words). `text` returns the text of a
    /// row, or a [pair of a scope and the text](TextField). The index is like one from [`Index::each`], with the
    /// [`words`](crate::words) of that text as the fields.
    ///
    /// Spellings that differ only by the keyboard are equal: Persian and Arabic letters, katakana and hiragana, and a
    /// word with and without its apostrophe. To find "Wi-Fi" by "wifi", add [`Index::with_joined_words`].
    ///
    /// # Panics
    /// As [`Table::new`](crate::Table::new).
    #[track_caller]
    pub const fn searchable(name: &'static str, text: fn(&V) -> Option<I>) -> Self
    where
        I: TextField,
    {
        Self::declare(name, FieldFunction::Text(text, search::starts_of_row))
    }

    /// Also stores the words that have punctuation inside without it, so that "wifi" finds "Wi-Fi", and "usa" finds
    /// "U.S.A.". A deployment that adds or removes this call rebuilds the index.
    ///
    /// ```
    /// # use quorate_guest::prelude::*;
    /// const BY_WORD: Index<String, u64, String> =
    ///     Index::searchable("by-word", |title: &String| Some(title.clone())).with_joined_words();
    /// ```
    ///
    /// # Panics
    /// If the index is not from [`Index::searchable`]. In a constant, that is a compile error.
    #[must_use]
    #[track_caller]
    pub const fn with_joined_words(mut self) -> Self
    where
        I: TextField,
    {
        let FieldFunction::Text(text, _) = self.fields else {
            panic!("only an index from `Index::searchable` has words to join");
        };
        self.fields = FieldFunction::Text(text, search::starts_of_row_with_joined);
        // Give the index a new identity, as `with_totals` does.
        self.entries = Set::new(self.name);
        self
    }

    #[track_caller]
    const fn declare(name: &'static str, fields: FieldFunction<I, V>) -> Self {
        Self {
            name,
            is_unique: false,
            is_staged: false,
            fields,
            totals: None,
            amount: |_| 0,
            entries: Set::new(name),
        }
    }

    /// Keeps the number of rows for each field, which [`Index::totals`] returns.
    #[must_use]
    #[track_caller]
    pub const fn with_count(self) -> Self {
        let kind = self.totals_or_count();
        self.with_totals(kind)
    }

    /// As [`Index::with_count`], and also keeps the sum of `amount`, which must depend only on the row. A write fails
    /// with [`Error::NOT_ENCODABLE`] if the amount fits neither `i64` nor `u64`.
    #[must_use]
    #[track_caller]
    pub const fn with_sum(mut self, amount: fn(&V) -> i128) -> Self {
        let kind = TotalsKind { has_sum: true, ..self.totals_or_count() };
        self.amount = amount;
        self.with_totals(kind)
    }

    /// As [`Index::with_count`], and also keeps the totals for ranges of fields, which [`Index::totals_in`] returns.
    /// The totals then form a skip list with seven levels, so a changed entry writes up to seven totals instead of one.
    #[must_use]
    #[track_caller]
    pub const fn with_ranges(self) -> Self {
        let kind = TotalsKind { has_ranges: true, ..self.totals_or_count() };
        self.with_totals(kind)
    }

    /// Sets the kind of totals, and gives the index a new identity.
    ///
    /// The new identity catches a mistake. Suppose that a table lists the plain index `BY_DAY`, but a query reads the
    /// totals of `BY_DAY.with_count()`. The table never writes these totals, so the query would get zero. Instead it
    /// panics, because it uses an index that the table does not list.
    #[track_caller]
    const fn with_totals(mut self, kind: TotalsKind) -> Self {
        self.totals = Some(kind);
        // The identity is the location in the author's source that creates `entries`, as `#[track_caller]` reports it.
        // Creating the set again changes this location, but not the stored keys.
        self.entries = Set::new(self.name);
        self
    }

    /// Returns the totals that the index has so far, or a plain count if it has none.
    const fn totals_or_count(&self) -> TotalsKind {
        match self.totals {
            Some(kind) => kind,
            None => TotalsKind::COUNT,
        }
    }

    /// Fills the index in the background, so that a large table gets it without a pause. A staged index cannot be read,
    /// and accepts duplicates. Remove this call in the next deployment, which then uses the index.
    #[must_use]
    #[track_caller]
    pub const fn staged(mut self) -> Self {
        self.is_staged = true;
        match self.totals {
            // Give the index a new identity. If a table lists `BY_DAY.staged()`, a query could otherwise read the
            // incomplete totals through `BY_DAY`.
            Some(kind) => self.with_totals(kind),
            None => self,
        }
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
        assert_readable(cx, self);
        self.entries.prefix(cx, field).map(|entry| entry.map(|(_, key)| key))
    }

    /// Returns the key of the first row with this field, if there is one.
    ///
    /// # Errors
    /// [`Error::KEY_TOO_LONG`], [`Error::MALFORMED_STATE`].
    pub fn find(&self, cx: &ReadContext<'_>, field: &I) -> Result<Option<K>> {
        self.keys(cx, field).next().transpose()
    }

    /// Returns the fields in `bounds`, each with the key of its row, in order. Reads no values. A row with several
    /// fields in `bounds` appears with each of them.
    pub fn range<'a>(
        &self,
        cx: &'a ReadContext<'_>,
        bounds: impl RangeBounds<I>,
    ) -> SetRange<'a, (I, K)> {
        assert_readable(cx, self);
        let name = Name(self.name);
        SetRange::new(cx.store_for(&self.declaration()), name, Bounds::of_prefixes(name, &bounds))
    }

    /// Calls the author's functions.
    fn fields_of(&self, value: &V) -> RowFields {
        let name = Name(self.name);
        let mut starts = Vec::new();
        match self.fields {
            FieldFunction::One(field) => {
                if let Some(field) = field(value) {
                    starts = vec![name.key(&field)];
                }
            }
            FieldFunction::Each(fields) => {
                for field in fields(value) {
                    insert_sorted(&mut starts, name.key(&field));
                }
            }
            FieldFunction::Text(text, starts_of) => {
                for start in text(value).map(|text| starts_of(name, &text)).unwrap_or_default() {
                    insert_sorted(&mut starts, start);
                }
            }
        }
        let amount = if starts.is_empty() { 0 } else { (self.amount)(value) };
        RowFields { starts, amount }
    }
}

pub(super) fn assert_readable<K, V>(cx: &ReadContext<'_>, index: &dyn TableIndex<K, V>) {
    let name = index.name();
    assert!(!index.is_staged(), "the index {name:?} is staged: remove `.staged()` to read it");
    let mut stale = cx.unbuilt_indexes.iter().chain(cx.bypassed_indexes.iter().flatten());
    assert!(
        !stale.any(|stale| *stale == index.declaration()),
        "the index {name:?} is not rebuilt yet: first convert its table with `migrate`, which rebuilds its indexes"
    );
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

    fn is_each(&self) -> bool {
        !matches!(self.fields, FieldFunction::One(_))
    }

    fn is_searchable(&self) -> bool {
        matches!(self.fields, FieldFunction::Text(..))
    }

    fn totals_kind(&self) -> Option<TotalsKind> {
        self.totals
    }

    fn entries(&self, key: &[u8], value: &V) -> Vec<IndexEntry> {
        let RowFields { starts, amount } = isolated(|| self.fields_of(value));
        let fields_of_row = starts.len();
        let to_entry = |start: Vec<u8>| {
            let field_bytes = start.len() - self.name.len() - 1;
            let mut stored = start;
            stored.extend_from_slice(key);
            IndexEntry {
                index: self.name,
                stored,
                field_bytes,
                fields_of_row,
                amount,
                is_unique: self.is_unique,
                is_staged: self.is_staged,
                totals: self.totals,
            }
        };
        starts.into_iter().map(to_entry).collect()
    }

    fn field_types(&self) -> fn() -> Vec<String> {
        I::__types
    }

    fn row_key<'k>(&self, stored: &'k [u8]) -> Option<&'k [u8]> {
        row_key::<I>(Name(self.name), stored)
    }
}

/// Adds a key to a sorted list, unless the list has it. Calling `sort` instead would make the compiled module larger.
fn insert_sorted(keys: &mut Vec<Vec<u8>>, key: Vec<u8>) {
    if let Err(position) = keys.binary_search(&key) {
        keys.insert(position, key);
    }
}

/// Skips the name and the field in the stored key of an entry. The rest is the key of the row.
fn row_key<I: Key>(index: Name, stored: &[u8]) -> Option<&[u8]> {
    let mut rest = index.strip(stored)?;
    I::decode(&mut rest)?;
    Some(rest)
}

/// Iterator over rows of a [`Table`](crate::Table), in the order of an [`Index`]. A row with several fields in the range
/// comes once, at the smallest of them.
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
    pub(in crate::store) cursor: Cursor<'a>,
    pub(in crate::store) reader: RowReader<'a, K, V>,
    types: PhantomData<(K, V, C)>,
}

/// Reads the rows for the entries of an index.
pub(in crate::store) struct RowReader<'a, K, V> {
    pub(in crate::store) store: Store<'a>,
    table: Name,
    versions: RowVersions,
    pub(in crate::store) index: &'a dyn TableIndex<K, V>,
    /// The stored key at which the whole range begins, whichever page is read.
    start: Vec<u8>,
}

impl<K: Key, V> RowReader<'_, K, V> {
    /// Returns the row to which an index entry points.
    fn read<C: Codec<V>>(&self, entry: &[u8]) -> Result<Decoded<(K, V)>> {
        let mut row = self.read_row::<C>(entry)?;
        row.is_repeat = self.index.is_repeat(entry, &self.start, &row.item.1);
        Ok(row)
    }

    /// As [`Self::read`], for an entry that cannot be a repeat.
    pub(in crate::store) fn read_row<C: Codec<V>>(&self, entry: &[u8]) -> Result<Decoded<(K, V)>> {
        let mut stored = self.table.prefix();
        stored.extend_from_slice(self.row_key(entry)?);
        let bytes = self.store.get(&stored)?.ok_or_else(|| self.stale_entry())?;
        let key = self.table.decode_key::<K>(&stored)?;
        let size = bytes.len();
        let value = self.versions.decode_owned::<V, C>(self.table, bytes)?;
        Ok(Decoded { item: (key, value), size, is_repeat: false })
    }

    /// Returns the encoded key of an entry's row.
    pub(in crate::store) fn row_key<'k>(&self, entry: &'k [u8]) -> Result<&'k [u8]> {
        self.index.row_key(entry).ok_or_else(|| self.stale_entry())
    }

    fn stale_entry(&self) -> Error {
        Error::malformed_state(self.index.name(), &Malformed::new("an entry has no row"))
    }
}

impl<'a, K: Key, V, C: Codec<V>> Rows<'a, K, V, C> {
    pub(super) fn new(
        store: Store<'a>,
        rows: &Map<K, V, C>,
        index: &'a dyn TableIndex<K, V>,
        bounds: Bounds,
    ) -> Self {
        let start = bounds.start.clone();
        let reader = RowReader { store, table: rows.name(), versions: rows.versions, index, start };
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
        let prefix = Name(reader.index.name()).prefix();
        Page::read(cursor, &prefix, after, limit, until, filter, |entry, _| reader.read::<C>(entry))
    }
}

impl<K: Key, V, C: Codec<V>> Iterator for Rows<'_, K, V, C> {
    type Item = Result<(K, V)>;

    fn next(&mut self) -> Option<Self::Item> {
        // Skip the repeats. The `?` returns at the end of the range.
        loop {
            let entry = self.cursor.next().transpose()?;
            match entry.and_then(|(entry, _)| self.reader.read::<C>(&entry)) {
                Ok(row) if row.is_repeat => {}
                Ok(row) => return Some(Ok(row.item)),
                Err(error) => return Some(Err(error)),
            }
        }
    }
}

impl<K, V, C> fmt::Debug for Rows<'_, K, V, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rows").field("by", &self.reader.index.name()).finish_non_exhaustive()
    }
}
