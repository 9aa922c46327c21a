//! [`Table`]: a map whose rows can also be found through indexes.
//!
//! This file has the author's API, in which each write also updates the indexes. `table_rebuild.rs`
//! rebuilds the indexes at a deployment, and `table_background.rs` converts rows and fills staged indexes.
//! An author marks a new index as *staged* to have it filled in the background. It cannot be read until a later
//! deployment removes that mark.

pub(super) mod duplicates;
pub(super) mod index_entry;
pub(super) mod index_totals;
mod integer_pair;
pub(super) mod leftovers;
pub(crate) mod removed_indexes;
pub(crate) mod row_versions;
pub(super) mod table_background;
pub(super) mod table_index;
mod table_rebuild;
pub(super) mod table_record;
pub(super) mod totals;

use std::borrow::Borrow;
use std::ops::RangeBounds;

use crate::codec::{Codec, Json};
use crate::context::{Context, ReadContext};
#[cfg(doc)]
use crate::error::Error;
use crate::error::Result;
use crate::ids;
use crate::migration::{MigrationProgress, MigrationStep};
use crate::module::Module;
use crate::split::placement;
use crate::store::atomic::atomically;
use crate::store::cursor::Bounds;
use crate::store::declaration::is_listed;
use crate::store::migration::activation::PreviousIndexes;
use crate::store::migration::bypass;
use crate::store::migration::{distrust_rebuilds, note_indexes_built};
use crate::store::sealed::Sealed as _;
use crate::store::table::index_entry::{EntryChanges, IndexEntry};
use crate::store::table::row_versions::RowVersions;
use crate::store::table::table_index::assert_readable;
use crate::store::{
    AnyUpgrade, EncodeKey, HasPrefix, Index, Key, Map, Name, Range, Rows, Sequence, TableIndex,
    handle,
};

/// A map with indexes, which always match its entries. An index finds the entries, or *rows*, by a *field*, which your
/// function takes from the value.
///
/// ```
/// # use quorate_guest::prelude::*;
/// # use quorate_sim::Sim;
/// #[derive(Serialize, Deserialize, JsonSchema)]
/// struct User {
///     email: String,
///     city: Option<String>,
/// }
///
/// const USERS: Table<u64, User> = Table::new("users", &[&BY_EMAIL, &BY_CITY]);
/// /// Two users cannot have the same address.
/// const BY_EMAIL: Index<String, u64, User> =
///     Index::unique("users-by-email", |user| Some(user.email.clone()));
/// const BY_CITY: Index<String, u64, User> = Index::new("users-by-city", |user| user.city.clone());
///
/// struct Users;
///
/// #[module(collections(USERS))]
/// impl Users {
///     #[command]
///     fn save(cx: &mut Context<Self>, id: u64, email: String, city: String) -> Result<()> {
///         USERS.insert(cx, &id, &User { email, city: Some(city) })
///     }
///
///     #[query]
///     fn living_in(cx: &ReadContext, city: String) -> Result<Vec<u64>> {
///         BY_CITY.keys(cx, &city).collect()
///     }
/// }
///
/// let mut sim = Sim::native::<Users>();
/// sim.save(1, "ann@example.org", "Bern")?;
/// sim.save(2, "bob@example.org", "Bern")?;
/// sim.save(2, "bob@example.org", "Rome")?;
/// assert_eq!(sim.living_in("Bern")?, [1]);
/// let refused = sim.save(3, "ann@example.org", "Oslo").unwrap_err();
/// assert_eq!(refused.code(), Some(Error::NOT_UNIQUE));
/// # Ok::<(), quorate_sim::Failure>(())
/// ```
///
/// List the table in `collections`. A deployment then fills a new or changed index, or is
/// refused if the rows do not fit into it.
pub struct Table<K: 'static, V: 'static, C = Json> {
    /// The rows. The entries of the indexes are stored apart, under the name of each index.
    pub(super) entries: Map<K, V, C>,
    pub(super) indexes: &'static [&'static dyn TableIndex<K, V>],
    /// See [`Table::rows_per_step`].
    pub(super) rows_per_step: u32,
    /// See [`Table::numbered`].
    pub(super) is_numbered: bool,
}

impl<K, V, C> Table<K, V, C> {
    /// Creates a handle for the table with this name. The table and each of its indexes need their own
    /// name.
    ///
    /// # Panics
    /// If the name is empty, is longer than 64 bytes, or contains a zero byte. In a `const`, this
    /// is a compile-time error.
    #[track_caller]
    pub const fn new(
        name: &'static str,
        indexes: &'static [&'static dyn TableIndex<K, V>],
    ) -> Self {
        Self { entries: Map::new(name), indexes, rows_per_step: u32::MAX, is_numbered: false }
    }

    /// Forbids corrections by operators with `quorate data`. Use this if a rule spans several rows or collections.
    #[must_use]
    pub const fn without_edits(mut self) -> Self {
        self.entries.declaration.allows_edits = false;
        self
    }

    /// Limits the number of rows that one step converts or indexes in the background. With 1, a test can look at a
    /// half-converted table.
    ///
    /// # Panics
    /// If `rows` is 0.
    #[must_use]
    pub const fn rows_per_step(mut self, rows: u32) -> Self {
        assert!(rows > 0, "a step visits at least one row");
        self.rows_per_step = rows;
        self
    }
}

impl<K, V> Table<K, V, Json> {
    /// Lists the [upgrades](crate::Upgrade), which convert rows of an older version, oldest first. The last one returns
    /// a `V`.
    ///
    /// # Panics
    /// If the versions do not increase. In a `const`, this is a compile-time error.
    #[must_use]
    pub const fn upgrades(mut self, upgrades: &'static [&'static AnyUpgrade]) -> Self {
        self.entries.versions = RowVersions::new(self.entries.versions.oldest(), upgrades);
        self
    }

    /// Declares that no row is older than `version`, so that you can delete old upgrades. For example, once each
    /// cluster has converted its rows to version 3, `.version(3)` replaces the upgrades to versions 2 and 3.
    ///
    /// # Panics
    /// As [`Table::upgrades`].
    #[must_use]
    pub const fn version(mut self, version: u32) -> Self {
        self.entries.versions = RowVersions::new(version, self.entries.versions.upgrades());
        self
    }
}

impl<K: Key, V, C: Codec<V>> Table<K, V, C> {
    /// Returns the value of `key`, if it exists.
    ///
    /// # Errors
    /// [`Error::KEY_TOO_LONG`], [`Error::MALFORMED_STATE`].
    pub fn get(&self, cx: &ReadContext<'_>, key: &K) -> Result<Option<V>> {
        self.entries.get(cx, key)
    }

    /// Returns true if the table contains `key`.
    ///
    /// # Errors
    /// [`Error::KEY_TOO_LONG`].
    pub fn contains(&self, cx: &ReadContext<'_>, key: &K) -> Result<bool> {
        self.entries.contains(cx, key)
    }

    /// Sets the value of `key`.
    ///
    /// # Errors
    /// [`Error::NOT_UNIQUE`] if another entry has the same field in a unique index. Also the errors of
    /// [`Map::insert`]. The table is then unchanged.
    pub fn insert<M: Module>(&self, cx: &mut Context<'_, M>, key: &K, value: &V) -> Result<()> {
        // Panics if a `#[module]` does not list this table among its collections.
        cx.assert_may_fill(&self.entries.declaration);
        self.check_place(cx, key, value)?;
        self.replace(cx, key, Some(value))
    }

    fn check_place<M: Module>(&self, cx: &mut Context<'_, M>, key: &K, value: &V) -> Result<()> {
        if const { !ids::follow_keys::<M>() } {
            return Ok(());
        }
        self.entries.check_place(cx, self, &self.entries.name().key(key), value)
    }

    /// Changes the value of `key`, and returns the new value.
    ///
    /// # Errors
    /// [`Error::NO_ROW`]; the errors of [`Table::get`] and [`Table::insert`].
    pub fn patch<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        key: &K,
        change: impl FnOnce(&mut V),
    ) -> Result<V> {
        let stored_key = self.entries.name().key(key);
        let value = self.entries.get_stored(cx, &stored_key)?;
        let mut value = value.ok_or_else(|| self.entries.name().no_row())?;
        let old_entries = self.index_entries(&stored_key, &value);
        change(&mut value);
        cx.assert_may_fill(&self.entries.declaration);
        self.check_place(cx, key, &value)?;
        // The checks of the key concern only new rows.
        self.write(cx, &stored_key, old_entries, Some(&value))?;
        Ok(value)
    }

    /// Removes `key` and its value, if it exists.
    ///
    /// # Errors
    /// [`Error::KEY_TOO_LONG`], [`Error::MALFORMED_STATE`].
    pub fn remove<M: Module>(&self, cx: &mut Context<'_, M>, key: &K) -> Result<()> {
        if const { ids::follow_keys::<M>() } {
            placement::check_removal(cx, self, &self.entries.name().key(key))?;
        }
        self.replace(cx, key, None)
    }

    /// Sets or removes a row, with its entries in all indexes. All checks come before anything is stored, so an error
    /// changes nothing.
    pub(super) fn replace<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        key: &K,
        new: Option<&V>,
    ) -> Result<()> {
        let name = self.entries.name();
        let stored_key = name.key(key);
        // Called only for its check: it panics if the module must list its collections, and lacks this table.
        cx.store_for(&self.entries.declaration);
        // Only the indexes need the old row.
        let old_row = if self.indexes.is_empty() {
            None
        } else {
            self.entries.get_stored(cx, &stored_key)?
        };
        // The key of a new row must be one that can be decoded again.
        if new.is_some() && old_row.is_none() {
            name.check_new_key::<K>(&stored_key)?;
        }
        let old_entries = old_row.map(|row| self.index_entries(&stored_key, &row));
        self.write(cx, &stored_key, old_entries.unwrap_or_default(), new)
    }

    /// A stored key is the name of the table, a zero byte, and the key of the row.
    fn row_key<'k>(&self, stored_key: &'k [u8]) -> &'k [u8] {
        &stored_key[self.entries.name().0.len() + 1..]
    }

    /// Returns the entries of a row in each index.
    fn index_entries(&self, stored_key: &[u8], row: &V) -> Vec<Vec<IndexEntry>> {
        self.indexes.iter().map(|index| index.entries(self.row_key(stored_key), row)).collect()
    }

    /// Writes or deletes a row, and updates the indexes. `old_entries` is empty if there was no row.
    fn write<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        stored_key: &[u8],
        old_entries: Vec<Vec<IndexEntry>>,
        new: Option<&V>,
    ) -> Result<()> {
        let encode = |row| self.entries.versions.encode::<V, C>(self.entries.name(), row);
        let encoded = new.map(encode).transpose()?;
        // The row that will be read differs from `new` if serde skips a field. Index that form: the next write has only
        // the stored row to find the index entries that it must delete.
        let new_row = encoded.as_ref().and_then(|encoded| encoded.read.as_ref()).or(new);

        let mut changes = EntryChanges::default();
        let mut old_entries = old_entries.into_iter();
        for index in self.indexes {
            let old_entries = old_entries.next().unwrap_or_default();
            changes.replace(cx.store(), *index, self.row_key(stored_key), old_entries, new_row)?;
        }
        bypass::note_write(cx, &self.entries.declaration);
        // Write the row before its index entries, because this write makes the last check: that of the row's size.
        match &encoded {
            Some(encoded) => cx.store_mut().put(stored_key, &encoded.bytes)?,
            None => cx.store_mut().delete(stored_key)?,
        }
        changes.apply(cx)
    }

    /// Returns all entries, in order of their keys.
    pub fn iter<'a>(&self, cx: &'a ReadContext<'_>) -> Range<'a, K, V, C> {
        self.entries.iter(cx)
    }

    /// Returns the entries with keys in `bounds`, in order.
    pub fn range<'a, Q>(
        &self,
        cx: &'a ReadContext<'_>,
        bounds: impl RangeBounds<Q>,
    ) -> Range<'a, K, V, C>
    where
        K: Borrow<Q>,
        Q: EncodeKey + ?Sized,
    {
        self.entries.range(cx, bounds)
    }

    /// Returns the entries whose first key field is `first`, in order.
    pub fn prefix<'a, Q>(&self, cx: &'a ReadContext<'_>, first: &Q) -> Range<'a, K, V, C>
    where
        K: HasPrefix<Q>,
        Q: EncodeKey + ?Sized,
    {
        self.entries.prefix(cx, first)
    }

    /// Returns the first entry that has this field in `index`, if there is one.
    ///
    /// # Errors
    /// [`Error::KEY_TOO_LONG`], [`Error::MALFORMED_STATE`].
    ///
    /// # Panics
    /// If the table does not list the index.
    pub fn find_by<I, Q>(
        &self,
        cx: &ReadContext<'_>,
        index: &Index<I, K, V>,
        field: &Q,
    ) -> Result<Option<(K, V)>>
    where
        I: Key + Borrow<Q>,
        Q: EncodeKey + ?Sized,
    {
        self.rows_by(cx, index, field).next().transpose()
    }

    /// Returns the entries that have this field in `index`, in order of their keys.
    ///
    /// # Panics
    /// If the table does not list the index.
    pub fn rows_by<'a, I, Q>(
        &self,
        cx: &'a ReadContext<'_>,
        index: &Index<I, K, V>,
        field: &Q,
    ) -> Rows<'a, K, V, C>
    where
        I: Key + Borrow<Q>,
        Q: EncodeKey + ?Sized,
    {
        self.rows(cx, index, Bounds::of_prefix(Name(index.name()), field))
    }

    /// Returns the entries whose field in `index` is in `bounds`, in order of fields and then keys.
    ///
    /// # Panics
    /// If the table does not list the index.
    pub fn range_by<'a, I: Key>(
        &self,
        cx: &'a ReadContext<'_>,
        index: &Index<I, K, V>,
        bounds: impl RangeBounds<I>,
    ) -> Rows<'a, K, V, C> {
        self.rows(cx, index, Bounds::of_prefixes(Name(index.name()), &bounds))
    }

    /// Returns the entries whose field in `index` is a tuple that begins with `first`, in order of
    /// fields and then keys.
    ///
    /// # Panics
    /// If the table does not list the index.
    pub fn prefix_by<'a, I, Q>(
        &self,
        cx: &'a ReadContext<'_>,
        index: &Index<I, K, V>,
        first: &Q,
    ) -> Rows<'a, K, V, C>
    where
        I: HasPrefix<Q>,
        Q: EncodeKey + ?Sized,
    {
        self.rows(cx, index, Bounds::of_prefix(Name(index.name()), first))
    }

    /// Returns the entries whose field in `index` begins with `start`, in order of fields and then keys.
    /// [`words`](crate::words) has an example.
    ///
    /// # Panics
    /// If the table does not list the index.
    pub fn search<'a>(
        &self,
        cx: &'a ReadContext<'_>,
        index: &Index<String, K, V>,
        start: &str,
    ) -> Rows<'a, K, V, C> {
        self.rows(cx, index, Bounds::starting_with(Name(index.name()), start))
    }

    /// Returns the rows for the entries of `index` in `bounds`. Panics if the module may not read the index.
    pub(super) fn rows<'a, I: Key>(
        &self,
        cx: &'a ReadContext<'_>,
        index: &Index<I, K, V>,
        bounds: Bounds,
    ) -> Rows<'a, K, V, C> {
        let table = self.entries.name();
        let name = index.name();
        // Called only for its check: it panics if the module must list its collections, and lacks this index.
        cx.store_for(&index.declaration());
        let listed = self.indexes.iter().find(|listed| listed.name() == name);
        let Some(listed) = listed else {
            panic!("the table {:?} lacks the index {name:?}", table.0)
        };
        assert_readable(cx, *listed);
        Rows::new(cx.store_for(&self.entries.declaration), &self.entries, *listed, bounds)
    }

    /// Converts the values that another version of the module stored as type `W`, and rebuilds the
    /// indexes. [`Map::migrate`] has the rules and an example.
    ///
    /// # Errors
    /// As [`Map::migrate`]; [`Error::NOT_UNIQUE`].
    pub fn migrate<M: Module, W>(
        &self,
        cx: &mut Context<'_, M>,
        mut convert: impl FnMut(W) -> V,
    ) -> Result<()>
    where
        C: Codec<W>,
    {
        self.try_migrate(cx, |_, _, old| Ok(convert(old)))
    }

    /// As [`Table::migrate`], but `convert` also gets the key, can read other collections, and can fail.
    ///
    /// # Errors
    /// As [`Table::migrate`]; the first error of `convert`.
    pub fn try_migrate<M: Module, W>(
        &self,
        cx: &mut Context<'_, M>,
        mut convert: impl FnMut(&ReadContext<'_>, K, W) -> Result<V>,
    ) -> Result<()>
    where
        C: Codec<W>,
    {
        self.convert(cx, |cx, key, old| convert(cx, key, old))
    }

    /// As [`Table::try_migrate`], but `convert` can also write to other collections. [`Map::migrate_with`] has the
    /// rules and an example.
    ///
    /// # Errors
    /// As [`Table::try_migrate`].
    pub fn migrate_with<M: Module, W>(
        &self,
        cx: &mut Context<'_, M>,
        convert: impl FnMut(&mut Context<'_, M>, K, W) -> Result<V>,
    ) -> Result<()>
    where
        C: Codec<W>,
    {
        distrust_rebuilds(cx);
        self.convert(cx, convert)
    }

    /// As [`Map::migrate_each`]. Old rows pass through the table's upgrades first.
    ///
    /// # Errors
    /// As [`Map::migrate_each`].
    pub fn migrate_each<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        each: impl FnMut(&mut Context<'_, M>, K, V) -> Result<()>,
    ) -> Result<()> {
        self.entries.migrate_each(cx, each)
    }

    /// As [`Map::migrate_step`]. Old rows pass through the table's upgrades first.
    ///
    /// # Errors
    /// As [`Map::migrate_step`].
    pub fn migrate_step<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        step: MigrationStep<'_>,
        limit: u32,
        each: impl FnMut(&mut Context<'_, M>, K, V) -> Result<()>,
    ) -> Result<MigrationProgress> {
        self.entries.migrate_step(cx, step, limit, each)
    }

    /// Converts the rows, and rebuilds the indexes.
    fn convert<M: Module, W>(
        &self,
        cx: &mut Context<'_, M>,
        convert: impl FnMut(&mut Context<'_, M>, K, W) -> Result<V>,
    ) -> Result<()>
    where
        C: Codec<W>,
    {
        // The rest of the migration may read the indexes, so they cannot wait for the preparation.
        let none_valid = PreviousIndexes::default();
        let is_own = is_listed::<M>(&self.entries.declaration)
            && self.indexes.iter().all(|index| is_listed::<M>(&index.declaration()));
        self.entries.convert(cx, convert, |cx, from| {
            bypass::set_bypassed(cx, self.entries.name().0, !is_own);
            self.rebuild(cx, &none_valid, from)
        })?;
        if is_own
            && !self.indexes.is_empty()
            && let Some(conversions) = &mut cx.conversions
        {
            conversions.rebuilt.push(self.entries.name().0);
            note_indexes_built(cx, self.entries.name().0, true);
        }
        Ok(())
    }
}

impl<V, C: Codec<V>> Table<u64, V, C> {
    /// Declares that a sequence gives the keys. On several partitions, [`Table::insert`] then refuses a new row under a
    /// number that another partition can give out, with [`Error::WRONG_PARTITION`]. This needs the feature
    /// `strict-keys`.
    #[must_use]
    pub const fn numbered(mut self) -> Self {
        self.is_numbered = true;
        self
    }

    /// Adds a value under the next number of `ids`, and returns the number. If the table has that key already, the
    /// sequence first skips to the table's largest key. Declare such a table as [`Table::numbered`].
    ///
    /// # Errors
    /// As [`Sequence::next`] and [`Table::insert`]. The table and the sequence are then unchanged.
    pub fn insert_next<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        ids: &Sequence,
        value: &V,
    ) -> Result<u64> {
        atomically(cx, |cx| {
            let mut key = ids.next(cx)?;
            while self.contains(cx, &key)? {
                let largest = self.iter(cx).descending().next().transpose()?;
                ids.continue_after(cx, largest.map_or(key, |(largest, _)| largest))?;
                key = ids.next(cx)?;
            }
            cx.assert_may_fill(&self.entries.declaration);
            self.check_place(cx, &key, value)?;
            self.replace(cx, &key, Some(value))?;
            Ok(key)
        })
    }
}

// Implements `Sealed` and `Debug`. The two arguments that look like closures tell the macro where a table has its
// declaration, and the versions of its rows.
handle!(Table<K, V, C>, |this| this.entries.declaration, |this| this.entries.versions);
