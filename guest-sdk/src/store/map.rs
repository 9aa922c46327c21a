//! A map of keys to values.

use std::borrow::Borrow;
use std::marker::PhantomData;
use std::ops::RangeBounds;

use crate::codec::{Codec, Json};
use crate::context::{Context, ReadContext};
use crate::error::Result;
use crate::host::{Order, SCAN_KEYS_MAX};
use crate::ids;
use crate::isolation::isolated;
use crate::migration::{MigrationProgress, MigrationStep};
use crate::module::Module;
use crate::split::{Owner, placement};
use crate::store::correction::Correctable;
use crate::store::cursor::Bounds;
use crate::store::declaration::Declaration;
use crate::store::division::{Division, Owned};
use crate::store::migration::stored::Stored;
use crate::store::owners::Sum;
use crate::store::range::{Range, SetRange};
use crate::store::table::row_versions::RowVersions;
use crate::store::{Collection, EncodeKey, HasPrefix, Key, Name, handle};

/// An ordered map of keys to values: `const JOBS: Map<u64, Job> = Map::new("jobs")`.
///
/// `C` is the codec of the values, by default [`Json`].
///
/// ```
/// # use quorate_guest::prelude::*;
/// # use quorate_sim::Sim;
/// const PRICES: Map<String, u64> = Map::new("prices");
///
/// struct Shop;
///
/// #[module(collections(PRICES))]
/// impl Shop {
///     /// Sets a price. Returns the prices of this article and the next nine.
///     #[command]
///     fn set(cx: &mut Context<Self>, article: String, price: u64) -> Result<Vec<(String, u64)>> {
///         PRICES.insert(cx, &article, &price)?;
///         PRICES.range(cx, article..).take(10).collect()
///     }
///
///     /// Returns the largest key, without reading any value.
///     #[query]
///     fn last_article(cx: &ReadContext) -> Result<Option<String>> {
///         PRICES.keys::<String>(cx, ..).descending().next().transpose()
///     }
/// }
///
/// let mut sim = Sim::native::<Shop>();
/// for (article, price) in [("ale", 3), ("cup", 4), ("bun", 2)] {
///     sim.set(article, price)?;
/// }
/// assert_eq!(sim.set("bun", 1)?, [("bun".to_owned(), 1), ("cup".to_owned(), 4)]);
/// assert_eq!(sim.last_article()?.as_deref(), Some("cup"));
/// # Ok::<(), quorate_sim::Failure>(())
/// ```
pub struct Map<K, V, C = Json> {
    pub(super) declaration: Declaration,
    /// The upgrades that convert old values when they are read. Only the map inside a table has any.
    pub(super) versions: RowVersions,
    /// Tells a split to which partition an entry belongs. See [`Map::owned_by`].
    pub(super) owner: Option<fn(&K, &V) -> Owner>,
    /// The items, at most two, whose value is a sum over the entries. See [`Map::adds_to`].
    pub(super) sums: [Option<Sum<K, V>>; 2],
    types: PhantomData<(K, V, C)>,
}

impl<K, V, C> Map<K, V, C> {
    /// Creates a handle for the map with this name. Every collection of a module needs its own
    /// name.
    ///
    /// # Panics
    /// If the name is empty, is longer than 64 bytes, or contains a zero byte. In a `const`, this
    /// is a compile-time error.
    #[track_caller]
    pub const fn new(name: &'static str) -> Self {
        Self::declared(Declaration::new(name))
    }

    /// Forbids corrections by operators with `quorate data`. Use this if a rule spans several rows or collections.
    #[must_use]
    pub const fn without_edits(mut self) -> Self {
        self.declaration.allows_edits = false;
        self
    }

    /// Creates the map through which another collection, such as `Jobs`, stores its entries. Both have the same name.
    pub(super) const fn declared(declaration: Declaration) -> Self {
        Self {
            declaration,
            versions: RowVersions::PLAIN,
            owner: None,
            sums: [None, None],
            types: PhantomData,
        }
    }

    pub(super) fn name(&self) -> Name {
        self.declaration.name
    }
}

impl<K: Key, V, C: Codec<V>> Map<K, V, C> {
    /// Returns the value of `key`, if it exists.
    ///
    /// # Errors
    /// [`Error::KEY_TOO_LONG`](crate::Error::KEY_TOO_LONG),
    /// [`Error::MALFORMED_STATE`](crate::Error::MALFORMED_STATE).
    pub fn get<Q>(&self, cx: &ReadContext<'_>, key: &Q) -> Result<Option<V>>
    where
        K: Borrow<Q>,
        Q: EncodeKey + ?Sized,
    {
        self.get_stored(cx, &self.name().key(key))
    }

    /// Returns the value of a stored key.
    #[inline]
    pub(super) fn get_stored(&self, cx: &ReadContext<'_>, stored: &[u8]) -> Result<Option<V>> {
        let Some(bytes) = cx.store_for(&self.declaration).get(stored)? else { return Ok(None) };
        self.versions.decode_owned::<V, C>(self.name(), bytes).map(Some)
    }

    /// Decodes a stored value, after the upgrades that it still needs.
    pub(super) fn decode(&self, stored: &[u8]) -> Result<V> {
        self.versions.decode::<V, C>(self.name(), stored)
    }

    /// Returns true if the map contains `key`.
    ///
    /// # Errors
    /// [`Error::KEY_TOO_LONG`](crate::Error::KEY_TOO_LONG).
    pub fn contains<Q>(&self, cx: &ReadContext<'_>, key: &Q) -> Result<bool>
    where
        K: Borrow<Q>,
        Q: EncodeKey + ?Sized,
    {
        Ok(cx.store_for(&self.declaration).get(&self.name().key(key))?.is_some())
    }

    /// Sets the value of `key`.
    ///
    /// # Errors
    /// [`Error::KEY_TOO_LONG`](crate::Error::KEY_TOO_LONG),
    /// [`Error::VALUE_TOO_LARGE`](crate::Error::VALUE_TOO_LARGE),
    /// [`Error::NOT_ENCODABLE`](crate::Error::NOT_ENCODABLE).
    pub fn insert<M, Q>(&self, cx: &mut Context<'_, M>, key: &Q, value: &V) -> Result<()>
    where
        M: Module,
        K: Borrow<Q>,
        Q: EncodeKey + ?Sized,
    {
        // Panics if a `#[module]` does not list this map among its collections.
        cx.assert_may_fill(&self.declaration);
        let stored = self.name().key(key);
        self.check_place(cx, self, &stored, value)?;
        self.put(cx, &stored, value)
    }

    pub(super) fn put<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        stored: &[u8],
        value: &V,
    ) -> Result<()> {
        self.name().check_new_key::<K>(stored)?;
        let bytes = self.name().encode_value::<V, C>(value)?;
        cx.store_mut_for(&self.declaration).put(stored, &bytes)
    }

    /// Fails if the row belongs to another partition. `rows` is this map, or its table.
    pub(super) fn check_place<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        rows: &impl Owned,
        stored: &[u8],
        value: &V,
    ) -> Result<()> {
        if const { !ids::follow_keys::<M>() } {
            return Ok(());
        }
        let call_owner = || {
            let owner = self.owner?;
            let key = self.name().decode_key::<K>(stored).ok()?;
            Some(isolated(|| owner(&key, value)))
        };
        placement::check_write(cx, rows, stored, &call_owner)
    }

    /// Changes the value of `key`, and returns the new value.
    ///
    /// # Errors
    /// [`Error::NO_ROW`](crate::Error::NO_ROW); the errors of [`Map::get`] and [`Map::insert`].
    pub fn patch<M, Q>(
        &self,
        cx: &mut Context<'_, M>,
        key: &Q,
        change: impl FnOnce(&mut V),
    ) -> Result<V>
    where
        M: Module,
        K: Borrow<Q>,
        Q: EncodeKey + ?Sized,
    {
        let stored = self.name().key(key);
        let mut value = self.get_stored(cx, &stored)?.ok_or_else(|| self.name().no_row())?;
        change(&mut value);
        cx.assert_may_fill(&self.declaration);
        self.check_place(cx, self, &stored, &value)?;
        // The checks of the key concern only new rows.
        let bytes = self.name().encode_value::<V, C>(&value)?;
        cx.store_mut_for(&self.declaration).put(&stored, &bytes)?;
        Ok(value)
    }

    /// Removes `key` and its value, if it exists.
    ///
    /// # Errors
    /// [`Error::KEY_TOO_LONG`](crate::Error::KEY_TOO_LONG).
    pub fn remove<M, Q>(&self, cx: &mut Context<'_, M>, key: &Q) -> Result<()>
    where
        M: Module,
        K: Borrow<Q>,
        Q: EncodeKey + ?Sized,
    {
        let stored = self.name().key(key);
        if const { ids::follow_keys::<M>() } {
            placement::check_removal(cx, self, &stored)?;
        }
        cx.store_mut_for(&self.declaration).delete(&stored)
    }

    /// Returns all entries, in order of their keys.
    pub fn iter<'a>(&self, cx: &'a ReadContext<'_>) -> Range<'a, K, V, C> {
        Range::new(cx.store_for(&self.declaration), self.name(), Bounds::all(self.name()))
            .with_versions(self.versions)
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
        Range::new(cx.store_for(&self.declaration), self.name(), Bounds::of(self.name(), &bounds))
            .with_versions(self.versions)
    }

    /// Returns the entries whose first key field is `first`, in order.
    pub fn prefix<'a, Q>(&self, cx: &'a ReadContext<'_>, first: &Q) -> Range<'a, K, V, C>
    where
        K: HasPrefix<Q>,
        Q: EncodeKey + ?Sized,
    {
        Range::new(
            cx.store_for(&self.declaration),
            self.name(),
            Bounds::of_prefix(self.name(), first),
        )
        .with_versions(self.versions)
    }

    /// Returns the keys in `bounds`, in order, without reading the values.
    pub fn keys<'a, Q>(
        &self,
        cx: &'a ReadContext<'_>,
        bounds: impl RangeBounds<Q>,
    ) -> SetRange<'a, K>
    where
        K: Borrow<Q>,
        Q: EncodeKey + ?Sized,
    {
        SetRange::new(
            cx.store_for(&self.declaration),
            self.name(),
            Bounds::of(self.name(), &bounds),
        )
    }

    /// As [`Map::prefix`], without reading the values.
    pub(super) fn keys_of_prefix<'a, Q>(
        &self,
        cx: &'a ReadContext<'_>,
        first: &Q,
    ) -> SetRange<'a, K>
    where
        K: HasPrefix<Q>,
        Q: EncodeKey + ?Sized,
    {
        SetRange::new(
            cx.store_for(&self.declaration),
            self.name(),
            Bounds::of_prefix(self.name(), first),
        )
    }

    /// Checks that a stored entry can be upgraded and decoded. Returns `None` if it belongs to another collection.
    pub(super) fn check_entry(&self, key: &[u8], value: &[u8]) -> Option<Result<()>> {
        self.name().strip(key)?;
        Some(self.name().decode_key::<K>(key).and_then(|_| self.decode(value)).map(drop))
    }

    /// Removes the first `limit` entries with keys in `bounds`, but never more than 10 000. Returns
    /// the number of removed entries.
    ///
    /// # Errors
    /// [`Error::KEY_TOO_LONG`](crate::Error::KEY_TOO_LONG).
    pub fn remove_range<M, Q>(
        &self,
        cx: &mut Context<'_, M>,
        bounds: impl RangeBounds<Q>,
        limit: u32,
    ) -> Result<u32>
    where
        M: Module,
        K: Borrow<Q>,
        Q: EncodeKey + ?Sized,
    {
        Bounds::of(self.name(), &bounds).delete(&mut cx.store_mut_for(&self.declaration), limit)
    }

    /// Removes the first `limit` entries whose first key field is `first`, but never more than
    /// 10 000. Returns the number of removed entries.
    ///
    /// # Errors
    /// [`Error::KEY_TOO_LONG`](crate::Error::KEY_TOO_LONG).
    pub fn remove_prefix<M, Q>(&self, cx: &mut Context<'_, M>, first: &Q, limit: u32) -> Result<u32>
    where
        M: Module,
        K: HasPrefix<Q>,
        Q: EncodeKey + ?Sized,
    {
        Bounds::of_prefix(self.name(), first)
            .delete(&mut cx.store_mut_for(&self.declaration), limit)
    }

    /// Runs one step of a migration of the whole map; see [`Module::migrate_step`]. [`Map::migrate_each`] needs no
    /// cursor.
    ///
    /// Calls `each` for the next `limit` entries in order, but for at most 10 000 entries and about
    /// 1 MiB. It stops earlier once the step has done its share of work, so always return its result.
    /// `each` may change or remove the entry. If it inserts an entry with a larger key, a
    /// later step visits that entry too. As with [`Map::migrate`], the result must not depend on where the steps end.
    ///
    /// The cursor in [`MigrationProgress::More`] is the last visited key, and the next step gets it back. To migrate
    /// several maps in steps, add a prefix to the cursor that says which map is next.
    ///
    /// # Errors
    /// The first error of `each`; [`Error::MALFORMED_STATE`](crate::Error::MALFORMED_STATE).
    pub fn migrate_step<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        step: MigrationStep<'_>,
        limit: u32,
        mut each: impl FnMut(&mut Context<'_, M>, K, V) -> Result<()>,
    ) -> Result<MigrationProgress> {
        self.note_as_input(cx);
        // Visit the keys after the cursor, up to the end of the map. The cursor of the first step is empty.
        let start = match step.cursor {
            [] => {
                self.require_readable(cx)?;
                self.name().prefix()
            }
            last => super::cursor::after(last.to_vec()),
        };
        let end = super::cursor::past(self.name().prefix());
        let limit = limit.clamp(1, SCAN_KEYS_MAX);
        if start >= end {
            return Ok(MigrationProgress::Done);
        }
        let store = cx.store_for(&self.declaration);
        let entries = store.scan(&start, &end, Order::Ascending, limit, STEP_BYTES)?;
        let mut last = None;
        for (key, value) in entries {
            if cx.is_step_spent() && last.is_some() {
                break;
            }
            each(cx, self.name().decode_key(&key)?, self.decode_in_migration(&value)?)?;
            last = Some(key);
        }
        // A scan may also stop at its limit of bytes, so only a step that finds no entry ends the migration.
        Ok(last.map_or(MigrationProgress::Done, MigrationProgress::More))
    }
}

/// Approximate number of bytes that one step of a migration reads.
const STEP_BYTES: usize = 1 << 20;

handle!(Map<K, V, C>, |this| this.declaration);

impl<K: Key, V, C: Codec<V>, M: Module> Collection<M> for Map<K, V, C> {
    fn name(&self) -> &'static str {
        self.name().0
    }

    fn correctable(&self) -> Option<&dyn Correctable<M>> {
        Correctable::<M>::if_allowed(self)
    }

    fn division(&self) -> Division<'_, M> {
        Division::of_rows(self)
    }

    fn stored(&self) -> Vec<Stored> {
        vec![Stored::new::<K, V, C>(self.name().0, "map")]
    }

    fn check_entry(&self, key: &[u8], value: &[u8]) -> Option<Result<()>> {
        // Unlike `Map::check_entry`, this runs no upgrades. Only the map inside a table has any.
        self.name().check_entry::<K, V, C>(key, value)
    }
}
