//! A map whose entries can also be found by other fields.

use std::borrow::Borrow;
use std::fmt;
use std::ops::RangeBounds;
use std::time::Duration;

use crate::codec::{Codec, Json};
use crate::context::{Context, ReadContext};
use crate::error::{Error, Result};
use crate::host::{Level, Order, Parts};
use crate::log;
use crate::module::{Module, Timer};
use crate::store::activation::IndexDescription;
use crate::store::atomic::Writes;
use crate::store::budget::{Budget, visit};
use crate::store::range::{Bounds, Cursor};
use crate::store::stored::Stored;
use crate::store::table_index::IndexEntry;
use crate::store::{
    Collection, EncodeKey, HasPrefix, Index, Key, Map, Name, Range, Rows, Store, TableIndex, sealed,
};

/// A table is large if its rows exceed this budget: 4096 rows or 1 MiB at most.
const SMALL_TABLE: Budget = Budget::new(1 << 20);
/// Sample from each end of a large table, and of each index: at most 128 entries.
const SAMPLE: Budget = Budget::new(32 << 10);
/// Prefix of the timer that compares a large table while commands run. The name of the table follows. The
/// payload is the next stored key.
const REPAIR_TIMER: &[u8] = b"\0repair\0";
/// Time that commands have for themselves between two such timers.
const REPAIR_PAUSE: Duration = Duration::from_millis(10);

/// A map with indexes, which always match its entries.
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
/// # struct Users;
/// # impl Module for Users {
/// #     const STATE_VERSION: u32 = 1;
/// #     type Codec = Json;
/// #     type Command = (u64, User);
/// #     type Response = ();
/// #     type Query = String;
/// #     type Answer = Vec<u64>;
/// #     type Request = ();
/// fn command(cx: &mut Context<Self>, (id, user): (u64, User)) -> Result<()> {
///     USERS.insert(cx, &id, &user)
/// }
///
/// fn query(cx: &ReadContext, city: String) -> Result<Vec<u64>> {
///     BY_CITY.keys(cx, &city).collect()
/// }
/// # }
/// # export_module!(Users, name: "users");
/// let mut sim = Sim::native::<Users>();
/// let session = sim.session(&[]);
/// let user = |email: &str, city: &str| User { email: email.into(), city: Some(city.into()) };
/// sim.call(session, (1, user("ann@example.org", "Bern")))?;
/// sim.call(session, (2, user("bob@example.org", "Bern")))?;
/// sim.call(session, (2, user("bob@example.org", "Rome")))?;
/// assert_eq!(sim.query("Bern".to_owned())?, [1]);
/// let refused = sim.call(session, (3, user("ann@example.org", "Oslo"))).unwrap_err();
/// assert_eq!(refused.code(), Some(Error::NOT_UNIQUE));
/// # Ok::<(), quorate_sim::Failure>(())
/// ```
///
/// List the table in [`Module::COLLECTIONS`]. A deployment then fills a new or changed index, or is
/// refused if the rows do not fit into it.
pub struct Table<K: 'static, V: 'static, C = Json> {
    entries: Map<K, V, C>,
    indexes: &'static [&'static dyn TableIndex<K, V>],
}

impl<K, V, C> Table<K, V, C> {
    /// Creates a handle for the table with this name. The table and each of its indexes need their own
    /// name.
    ///
    /// # Panics
    /// If the name is empty, is longer than 64 bytes, or contains a zero byte. In a `const`, this
    /// is a compile-time error.
    pub const fn new(
        name: &'static str,
        indexes: &'static [&'static dyn TableIndex<K, V>],
    ) -> Self {
        Self { entries: Map::new(name), indexes }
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
        self.replace(cx, key, Some(value))
    }

    /// Removes `key` and its value, if it exists.
    ///
    /// # Errors
    /// [`Error::KEY_TOO_LONG`], [`Error::MALFORMED_STATE`].
    pub fn remove<M: Module>(&self, cx: &mut Context<'_, M>, key: &K) -> Result<()> {
        self.replace(cx, key, None)
    }

    fn replace<M: Module>(&self, cx: &mut Context<'_, M>, key: &K, new: Option<&V>) -> Result<()> {
        let name = self.entries.name();
        let stored = name.key(key);
        let encoded = &stored[name.0.len() + 1..];
        let old = self.get(cx, key)?;
        if new.is_some() && old.is_none() {
            name.check_new_key::<K>(&stored)?;
        }
        // A later write removes the entries of the row as it is read, which lacks the fields that serde skips.
        let (bytes, new) = new.map(|new| name.encode_value::<V, C>(new)).transpose()?.unzip();
        let mut writes = Writes::default();
        for index in self.indexes {
            let [old, new] = [&old, &new].map(|row| index.entry(encoded, row.as_ref()?));
            if let Some(new) = &new {
                new.check_unique(cx.store())?;
            }
            if old == new {
                continue;
            }
            if let Some(old) = old {
                writes.delete(old.stored)?;
            }
            if let Some(new) = new {
                if index.row_key(&new.stored) != Some(encoded) {
                    return Err(Name(new.index).unreadable_key());
                }
                writes.put(new.stored, Vec::new())?;
            }
        }
        match bytes {
            Some(bytes) => writes.put(stored, bytes)?,
            None => writes.delete(stored)?,
        }
        writes.apply(cx);
        Ok(())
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

    fn rows<'a, I: Key>(
        &self,
        cx: &'a ReadContext<'_>,
        index: &Index<I, K, V>,
        bounds: Bounds,
    ) -> Rows<'a, K, V, C> {
        let (table, name) = (self.entries.name(), index.name());
        let is_listed = self.indexes.iter().any(|listed| listed.name() == name);
        assert!(is_listed, "the table {:?} lacks the index {name:?}", table.0);
        Rows::new::<I>(cx.store(), table, Name(name), bounds)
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
        convert: impl FnMut(&ReadContext<'_>, K, W) -> Result<V>,
    ) -> Result<()>
    where
        C: Codec<W>,
    {
        self.entries.convert(cx, convert, |cx, from, budget| self.repair(cx, from, budget))
    }

    /// Makes the indexes match the rows, from the stored key `from` on. Returns the key at which to
    /// continue, if the budget ends first.
    fn repair<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        from: &[u8],
        budget: &mut Budget,
    ) -> Result<Option<Vec<u8>>> {
        if self.indexes.is_empty() {
            return Ok(None);
        }
        self.check_names::<M>()?;
        let table = self.entries.name();
        // Stale entries go first, because they would make a field look taken.
        let first = self.names().position(|name| name.strip(from).is_some()).unwrap_or(0);
        for index in &self.indexes[first..] {
            let next = visit(cx, Name(index.name()), from, budget, |cx, stored, value, budget| {
                if !value.is_empty() {
                    return Err(name_is_taken(index.name()));
                }
                if self.is_stale(cx.store(), *index, stored, budget) {
                    cx.store_mut().delete(stored)?;
                }
                Ok(())
            })?;
            if next.is_some() {
                return Ok(next);
            }
        }
        visit(cx, table, from, budget, |cx, stored, value, budget| {
            for entry in self.index_entries(stored, value) {
                budget.spend(entry.stored.len());
                entry.fill(cx, || Stored::of_keys::<K>(table.0, "").row_text(stored))?;
            }
            Ok(())
        })
    }

    /// Returns true if the table has indexes, and comparing them would keep commands waiting for long.
    fn is_large(&self, store: Store<'_>) -> Result<bool> {
        if self.indexes.is_empty() {
            return Ok(false);
        }
        let mut rows = Cursor::new(store, Bounds::all(self.entries.name()), Parts::KeysAndValues);
        let mut budget = SMALL_TABLE;
        while !budget.is_spent()
            && let Some((key, value)) = rows.next()?
        {
            budget.spend(key.len() + value.len());
        }
        Ok(budget.is_spent())
    }

    /// Returns true if the first and last entries of the table and of its indexes match.
    fn samples_match(&self, store: Store<'_>) -> Result<bool> {
        for name in self.names() {
            for order in [Order::Ascending, Order::Descending] {
                let mut entries = Cursor::new(store, Bounds::all(name), Parts::KeysAndValues);
                entries.order = order;
                let mut budget = SAMPLE;
                while !budget.is_spent()
                    && let Some((key, value)) = entries.next()?
                {
                    budget.spend(key.len() + value.len());
                    if self.wrong_index(store, &key, &value, &mut budget).is_some() {
                        return Ok(false);
                    }
                }
            }
        }
        Ok(true)
    }

    /// Returns the names of the indexes, and then that of the table.
    fn names(&self) -> impl Iterator<Item = Name> {
        self.indexes.iter().map(|index| Name(index.name())).chain([self.entries.name()])
    }

    /// Returns the index that lacks an entry for this stored row, or in which this entry is stale.
    fn wrong_index(
        &self,
        store: Store<'_>,
        key: &[u8],
        value: &[u8],
        budget: &mut Budget,
    ) -> Option<&'static str> {
        match self.indexes.iter().find(|index| Name(index.name()).strip(key).is_some()) {
            Some(index) => self.is_stale(store, *index, key, budget).then(|| index.name()),
            None if self.indexes.is_empty() => None,
            None => {
                let mut entries = self.index_entries(key, value).into_iter();
                entries.find(|entry| !entry.is_stored(store)).map(|entry| entry.index)
            }
        }
    }

    fn repair_later<M: Module>(&self, cx: &mut Context<'_, M>, from: &[u8]) {
        let due = cx.time().after(REPAIR_PAUSE);
        cx.set_timer([REPAIR_TIMER, self.entries.name().0.as_bytes()].concat(), due, from);
    }

    /// Fails if an index shares its name, because a repair would then delete the data of the other
    /// collection.
    fn check_names<M: Module>(&self) -> Result<()> {
        let table = self.entries.name().0;
        for (position, index) in self.indexes.iter().enumerate() {
            let name = index.name();
            let mut others = M::COLLECTIONS.iter().filter(|other| other.name() != table);
            if name == table
                || self.indexes[..position].iter().any(|other| other.name() == name)
                || others.any(|other| other.name() == name || other.has_index(name))
            {
                return Err(name_is_taken(name));
            }
        }
        Ok(())
    }

    /// Returns the entries that the indexes must have for a stored row.
    ///
    /// A row that cannot be decoded has none, and the check of the data reports it. An error here would
    /// prevent a rollback in an emergency.
    fn index_entries(&self, stored: &[u8], value: &[u8]) -> Vec<IndexEntry> {
        let name = self.entries.name();
        let (Ok(_), Ok(value)) = (name.decode_key::<K>(stored), C::decode(value)) else {
            return Vec::new();
        };
        let key = &stored[name.0.len() + 1..];
        self.indexes.iter().filter_map(|index| index.entry(key, &value)).collect()
    }

    /// Returns true if no row has this entry of an index. A row that cannot be decoded keeps its entries.
    fn is_stale(
        &self,
        store: Store<'_>,
        index: &dyn TableIndex<K, V>,
        stored: &[u8],
        budget: &mut Budget,
    ) -> bool {
        let Some(key) = index.row_key(stored) else { return true };
        let Ok(Some(row)) = store.get(&[&self.entries.name().prefix(), key].concat()) else {
            return true;
        };
        budget.spend(row.len());
        let Ok(row) = C::decode(&row) else { return false };
        index.entry(key, &row).is_none_or(|entry| entry.stored != stored)
    }
}

fn name_is_taken(index: &str) -> Error {
    let message = format!("the index {index} has the name of another collection: rename the index");
    Error::reserved(Error::MALFORMED_STATE, message)
}

impl<K, V, C> sealed::Sealed for Table<K, V, C> {}

impl<K: Key, V, C: Codec<V>, M: Module> Collection<M> for Table<K, V, C> {
    fn name(&self) -> &'static str {
        self.entries.name().0
    }

    fn stored(&self) -> Vec<Stored> {
        let indexes = self.indexes.iter().map(|index| Stored::of_keys::<()>(index.name(), "index"));
        [Stored::new::<K, V, C>(self.entries.name().0, "map")].into_iter().chain(indexes).collect()
    }

    fn indexes(&self) -> Vec<IndexDescription> {
        let table = self.entries.name().0;
        self.indexes.iter().map(|it| (table.into(), it.name().into(), it.is_unique())).collect()
    }

    fn has_index(&self, name: &str) -> bool {
        self.indexes.iter().any(|index| index.name() == name)
    }

    fn check_entry(&self, key: &[u8], value: &[u8]) -> Option<Result<()>> {
        let mut indexes = self.indexes.iter();
        let checked = self.entries.check_entry(key, value);
        checked.or_else(|| indexes.find_map(|index| index.check_entry(key, value)))
    }

    fn check_indexes(
        &self,
        store: Store<'_>,
        key: &[u8],
        value: &[u8],
        budget: &mut Budget,
    ) -> Result<()> {
        let Some(index) = self.wrong_index(store, key, value, budget) else { return Ok(()) };
        let message = format!(
            "the index {index} does not match its table: give the index a new name, or call migrate \
             on the table in a new state version"
        );
        Err(Error::reserved(Error::MALFORMED_STATE, message))
    }

    /// Only a changed function can make an index wrong that the previous version has kept, and only a
    /// comparison of all rows can tell. Commands must not wait for that at each deployment. So for a large
    /// table with matching samples, a timer compares the rows afterwards.
    fn prepare(
        &self,
        cx: &mut Context<'_, M>,
        was_kept: bool,
        from: &[u8],
        budget: &mut Budget,
    ) -> Result<Option<Vec<u8>>> {
        if was_kept && from.is_empty() && self.is_large(cx.store())? {
            self.check_names::<M>()?;
            if self.samples_match(cx.store())? {
                return Ok(None);
            }
        }
        self.repair(cx, from, budget)
    }

    fn activate(&self, cx: &mut Context<'_, M>, was_kept: bool) -> Result<()> {
        if was_kept && self.is_large(cx.store())? {
            self.repair_later(cx, &[]);
        }
        Ok(())
    }

    fn timer(&self, cx: &mut Context<'_, M>, timer: &Timer<'_>) -> Result<bool> {
        if timer.key.strip_prefix(REPAIR_TIMER) != Some(self.entries.name().0.as_bytes()) {
            return Ok(false);
        }
        let mut budget = Budget::STEP;
        let next = self.repair(cx, timer.payload, &mut budget);
        if let Some(next) =
            next.inspect_err(|error| log!(cx, Level::Error, "{}", error.message()))?
        {
            self.repair_later(cx, &next);
        }
        Ok(true)
    }
}

impl<K, V, C> fmt::Debug for Table<K, V, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Table").field(&self.entries.name().0).finish()
    }
}
