//! A set of keys.

use std::borrow::Borrow;
use std::ops::RangeBounds;

use crate::codec::Raw;
use crate::context::{Context, ReadContext};
use crate::error::Result;
use crate::ids;
use crate::module::Module;
use crate::split::{Owner, placement};
use crate::store::correction::Correctable;
use crate::store::declaration::Declaration;
use crate::store::division::{Division, Owned as _};
use crate::store::migration::stored::Stored;
use crate::store::range::SetRange;
use crate::store::{Collection, EncodeKey, HasPrefix, Key, Map, handle};

/// An ordered set of keys: `const WATCHERS: Set<(String, SessionId)> = Set::new("watchers")`.
///
/// ```
/// # use quorate_guest::prelude::*;
/// # use quorate_sim::Sim;
/// const MEMBERS: Set<(String, u64)> = Set::new("members");
///
/// struct Groups;
///
/// #[module(collections(MEMBERS))]
/// impl Groups {
///     /// Adds a member to a group. Returns the first ten members.
///     #[command]
///     fn join(cx: &mut Context<Self>, group: String, member: u64) -> Result<Vec<u64>> {
///         MEMBERS.insert(cx, &(group.clone(), member))?;
///         let members = MEMBERS.prefix(cx, group.as_str()).take(10);
///         members.map(|key| Ok(key?.1)).collect()
///     }
/// }
///
/// let mut sim = Sim::native::<Groups>();
/// sim.join("chess", 12)?;
/// sim.join("go", 3)?;
/// assert_eq!(sim.join("chess", 7)?, [7, 12]);
/// # Ok::<(), quorate_sim::Failure>(())
/// ```
pub struct Set<K> {
    /// All values are empty.
    pub(super) map: Map<K, (), Raw>,
    /// Tells a split to which partition a key belongs. See [`Set::owned_by`].
    pub(super) owner: Option<fn(&K) -> Owner>,
}

impl<K> Set<K> {
    /// Creates a handle for the set with this name. Every collection of a module needs its own
    /// name.
    ///
    /// # Panics
    /// If the name is empty, is longer than 64 bytes, or contains a zero byte. In a `const`, this
    /// is a compile-time error.
    #[track_caller]
    pub const fn new(name: &'static str) -> Self {
        Self { map: Map::new(name), owner: None }
    }

    /// Forbids corrections by operators with `quorate data`. Use this if a rule spans several rows or collections.
    #[must_use]
    pub const fn without_edits(mut self) -> Self {
        self.map.declaration.allows_edits = false;
        self
    }

    /// Creates a set with the name of another collection, such as `Topics`, which stores its keys through this set.
    pub(super) const fn declared(declaration: Declaration) -> Self {
        Self { map: Map::declared(declaration), owner: None }
    }
}

impl<K: Key> Set<K> {
    /// Returns true if the set contains `key`.
    ///
    /// # Errors
    /// [`Error::KEY_TOO_LONG`](crate::Error::KEY_TOO_LONG).
    pub fn contains<Q>(&self, cx: &ReadContext<'_>, key: &Q) -> Result<bool>
    where
        K: Borrow<Q>,
        Q: EncodeKey + ?Sized,
    {
        self.map.contains(cx, key)
    }

    /// Adds `key`. Returns false if the set already contains it.
    ///
    /// # Errors
    /// [`Error::KEY_TOO_LONG`](crate::Error::KEY_TOO_LONG).
    pub fn insert<M, Q>(&self, cx: &mut Context<'_, M>, key: &Q) -> Result<bool>
    where
        M: Module,
        K: Borrow<Q>,
        Q: EncodeKey + ?Sized,
    {
        let is_new = !self.map.contains(cx, key)?;
        if is_new {
            cx.assert_may_fill(&self.map.declaration);
            let stored = self.map.name().key(key);
            if const { ids::follow_keys::<M>() } {
                let call_owner = || self.call_owner(&stored, &[]).ok()?;
                placement::check_write(cx, self, &stored, &call_owner)?;
            }
            self.map.put(cx, &stored, &())?;
        }
        Ok(is_new)
    }

    /// Removes `key`. Returns false if the set does not contain it.
    ///
    /// # Errors
    /// [`Error::KEY_TOO_LONG`](crate::Error::KEY_TOO_LONG).
    pub fn remove<M, Q>(&self, cx: &mut Context<'_, M>, key: &Q) -> Result<bool>
    where
        M: Module,
        K: Borrow<Q>,
        Q: EncodeKey + ?Sized,
    {
        let was_there = self.map.contains(cx, key)?;
        if was_there {
            self.map.remove(cx, key)?;
        } else if const { ids::follow_keys::<M>() } {
            placement::check_removal(cx, self, &self.map.name().key(key))?;
        }
        Ok(was_there)
    }

    /// Returns all keys, in order.
    pub fn iter<'a>(&self, cx: &'a ReadContext<'_>) -> SetRange<'a, K> {
        self.map.keys::<K>(cx, ..)
    }

    /// Returns the keys in `bounds`, in order.
    pub fn range<'a, Q>(
        &self,
        cx: &'a ReadContext<'_>,
        bounds: impl RangeBounds<Q>,
    ) -> SetRange<'a, K>
    where
        K: Borrow<Q>,
        Q: EncodeKey + ?Sized,
    {
        self.map.keys(cx, bounds)
    }

    /// Returns the keys whose first field is `first`, in order.
    pub fn prefix<'a, Q>(&self, cx: &'a ReadContext<'_>, first: &Q) -> SetRange<'a, K>
    where
        K: HasPrefix<Q>,
        Q: EncodeKey + ?Sized,
    {
        self.map.keys_of_prefix(cx, first)
    }

    pub(super) fn check_entry(&self, key: &[u8], value: &[u8]) -> Option<Result<()>> {
        self.map.check_entry(key, value)
    }

    /// Removes the first `limit` keys in `bounds`, but never more than 10 000. Returns the number
    /// of removed keys.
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
        self.map.remove_range(cx, bounds, limit)
    }

    /// Removes the first `limit` keys whose first field is `first`, but never more than 10 000.
    /// Returns the number of removed keys.
    ///
    /// # Errors
    /// [`Error::KEY_TOO_LONG`](crate::Error::KEY_TOO_LONG).
    pub fn remove_prefix<M, Q>(&self, cx: &mut Context<'_, M>, first: &Q, limit: u32) -> Result<u32>
    where
        M: Module,
        K: HasPrefix<Q>,
        Q: EncodeKey + ?Sized,
    {
        self.map.remove_prefix(cx, first, limit)
    }

    /// Moves keys from the set `old` into this one, as [`Map::move_from`] does.
    ///
    /// # Errors
    /// [`Error::KEY_TOO_LONG`](crate::Error::KEY_TOO_LONG) if a key does not fit together with the
    /// longer name of this set; [`Error::NO_MIGRATION`](crate::Error::NO_MIGRATION) if both sets have the same key.
    pub fn move_from<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        old: &Self,
        limit: u32,
    ) -> Result<u32> {
        self.map.move_from(cx, &old.map, limit)
    }
}

handle!(Set<K>, |this| this.map.declaration);

impl<K: Key, M: Module> Collection<M> for Set<K> {
    fn name(&self) -> &'static str {
        self.map.name().0
    }

    fn correctable(&self) -> Option<&dyn Correctable<M>> {
        Correctable::<M>::if_allowed(self)
    }

    fn division(&self) -> Division<'_, M> {
        Division::of_rows(self)
    }

    fn stored(&self) -> Vec<Stored> {
        vec![Stored::of_keys::<K>(self.map.name().0, "set")]
    }

    fn check_entry(&self, key: &[u8], value: &[u8]) -> Option<Result<()>> {
        self.map.check_entry(key, value)
    }
}
