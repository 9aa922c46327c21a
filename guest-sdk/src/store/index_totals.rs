//! Reads the *totals* of an index: the number of its entries, and the sum of their amounts. They are stored
//! (`totals.rs`), so reading them needs no scan.
//!
//! Take an index of visits by day, which sums their prices. The day is the *field*, the value by which the index finds
//! a row, and the price is the *amount*. [`Index::totals`] returns the totals of one day. If the index is declared
//! `with_ranges`, [`Index::totals_in`] returns those of a range of days. That reads about a hundred stored keys, even
//! among a million days. A live query that reads totals runs again only when a field in its range changes.
//!
//! An index without `with_ranges` can still count a whole table, if all rows get the same field.

use std::borrow::Borrow;
use std::ops::RangeBounds;

use crate::context::ReadContext;
#[cfg(doc)]
use crate::error::Error;
use crate::error::Result;
use crate::store::cursor::Bounds;
use crate::store::sealed::Sealed as _;
use crate::store::table_index::assert_readable;
use crate::store::totals::{StoredTotals, Total};
use crate::store::{EncodeKey, HasPrefix, Index, Key, Name, TableIndex};

/// The count and the sum of some entries of an [`Index`]. Both are exact.
///
/// ```
/// # use quorate_guest::prelude::*;
/// struct Visit {
///     day: u32,
///     cents: u64,
/// }
///
/// const BY_DAY: Index<u32, u64, Visit> = Index::new("by-day", |visit: &Visit| Some(visit.day))
///     .with_sum(|visit| visit.cents.into())
///     .with_ranges();
///
/// fn cents_since(cx: &ReadContext, day: u32) -> Result<i128> {
///     Ok(BY_DAY.totals_in(cx, day..)?.sum())
/// }
/// ```
#[derive(Debug, Clone, Copy)]
pub struct Totals {
    index: Name,
    has_sum: bool,
    total: Total,
}

impl Totals {
    /// Returns the number of entries. In an index from [`Index::each`], a row can have several.
    pub fn count(self) -> u64 {
        // `count` is signed only because `Total` also represents changes, which may be negative.
        self.total.count.unsigned_abs()
    }

    /// Returns the sum of the amounts.
    ///
    /// # Panics
    /// If the index lacks [`Index::with_sum`].
    pub fn sum(self) -> i128 {
        let name = self.index.0;
        assert!(self.has_sum, "the index {name:?} has no sum: add `.with_sum(..)`");
        self.total.sum
    }
}

impl<I: Key, K: Key, V> Index<I, K, V> {
    /// Returns the totals of the rows with this field. This reads one key.
    ///
    /// # Errors
    /// [`Error::KEY_TOO_LONG`].
    ///
    /// # Panics
    /// If the index has no totals, is [staged](Index::staged), or is not the one that its table lists. Also in a
    /// migration, because totals are filled after it.
    pub fn totals<Q>(&self, cx: &ReadContext<'_>, field: &Q) -> Result<Totals>
    where
        I: Borrow<Q>,
        Q: EncodeKey + ?Sized,
    {
        let mut encoded = Vec::new();
        field.encode(&mut encoded);
        self.read_totals(cx, |stored| stored.of_field(&encoded))
    }

    /// Returns the totals of the rows whose field is in `bounds`. `..` is the whole index.
    ///
    /// # Errors
    /// [`Error::KEY_TOO_LONG`].
    ///
    /// # Panics
    /// As [`Index::totals`], and if the index lacks [`Index::with_ranges`].
    pub fn totals_in(&self, cx: &ReadContext<'_>, bounds: impl RangeBounds<I>) -> Result<Totals> {
        self.totals_of_entries(cx, &Bounds::of_prefixes(Name(self.name()), &bounds))
    }

    /// Returns the totals of the rows whose field is a tuple that begins with `first`.
    ///
    /// # Errors
    /// As [`Index::totals_in`], which also tells when this panics.
    pub fn totals_of_prefix<Q>(&self, cx: &ReadContext<'_>, first: &Q) -> Result<Totals>
    where
        I: HasPrefix<Q>,
        Q: EncodeKey + ?Sized,
    {
        self.totals_of_entries(cx, &Bounds::of_prefix(Name(self.name()), first))
    }

    fn totals_of_entries(&self, cx: &ReadContext<'_>, bounds: &Bounds) -> Result<Totals> {
        let name = self.name();
        self.read_totals(cx, |stored| {
            assert!(
                stored.has_ranges,
                "the index {name:?} has totals only for one field: add `.with_ranges()`"
            );
            stored.of_entries(bounds)
        })
    }

    /// Panics unless the module may read the totals, and then calls `read`.
    fn read_totals(
        &self,
        cx: &ReadContext<'_>,
        read: impl FnOnce(StoredTotals<'_>) -> Result<Total>,
    ) -> Result<Totals> {
        let name = self.name();
        let Some(kind) = self.totals_kind() else {
            panic!("the index {name:?} has no totals: add `.with_count()` or `.with_sum(..)`")
        };
        assert!(
            !cx.is_migrating(),
            "a migration cannot read the totals of {name:?}, which are filled after it"
        );
        assert_readable(cx, self);
        // Only the indexes that a table lists are kept up to date. Another constant could read wrong totals.
        assert!(
            !cx.is_unlisted(&self.declaration()),
            "no table keeps these totals of the index {name:?}: use the constant that its table lists"
        );
        let index = Name(name);
        let host = cx.store().host();
        let total = read(StoredTotals { host, index, has_ranges: kind.has_ranges })?;
        Ok(Totals { index, has_sum: kind.has_sum, total })
    }
}

impl<K: Key, V> Index<String, K, V> {
    /// Returns the totals of the entries whose field begins with `start`.
    ///
    /// # Errors
    /// As [`Index::totals_in`], which also tells when this panics.
    pub fn totals_starting_with(&self, cx: &ReadContext<'_>, start: &str) -> Result<Totals> {
        self.totals_of_entries(cx, &Bounds::starting_with(Name(self.name()), start))
    }
}
