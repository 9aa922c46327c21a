//! Timers with typed keys. This file also makes `()` a key, for a collection or timer that needs only one.

use std::marker::PhantomData;
use std::time::Duration;

use quorate_layout::place::key_hash;

use crate::codec::Malformed;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::ids;
use crate::isolation::isolated;
use crate::module::{Module, Timer};
use crate::session::Timestamp;
use crate::split::{Owner, placement};
use crate::store::declaration::Declaration;
use crate::store::division::Division;
use crate::store::migration::stored::Stored;
use crate::store::{Collection, EncodeKey, Key, Name, handle};

/// Timers with keys of one type, which can also repeat: `const HOLDS: Timers<u64> = Timers::new("holds")`.
///
/// A due timer calls the function with `#[timer(HOLDS)]`. If the function fails, the cluster calls it again, so a
/// repeating timer does not get lost. Without `#[module]`, call [`Timers::fired`] of each handle in [`Module::timer`].
///
/// ```
/// # use quorate_guest::prelude::*;
/// # use quorate_sim::Sim;
/// use std::time::Duration;
///
/// const OFFERS: Map<u64, String> = Map::new("offers");
/// const OFFER_ENDS: Timers<u64> = Timers::new("offer-ends");
/// const CLEANING: Timers<()> = Timers::new("cleaning");
///
/// struct Shop;
///
/// #[module(collections(OFFERS))]
/// impl Shop {
///     #[init]
///     fn start(cx: &mut Context<Self>) -> Result<()> {
///         CLEANING.repeat(cx, &(), Duration::from_secs(3600));
///         Ok(())
///     }
///
///     #[timer(CLEANING)]
///     fn clean(cx: &mut Context<Self>) -> Result<()> {
///         log!(cx, Level::Info, "cleaning up");
///         Ok(())
///     }
///
///     #[command]
///     fn add_offer(cx: &mut Context<Self>, number: u64, text: String) -> Result<()> {
///         OFFER_ENDS.set(cx, &number, cx.time().after(Duration::from_secs(60)));
///         OFFERS.insert(cx, &number, &text)
///     }
///
///     #[timer(OFFER_ENDS)]
///     fn end_offer(cx: &mut Context<Self>, number: u64) -> Result<()> {
///         OFFERS.remove(cx, &number).map(drop)
///     }
///
///     #[query]
///     fn offer(cx: &ReadContext, number: u64) -> Result<Option<String>> {
///         OFFERS.get(cx, &number)
///     }
/// }
///
/// let mut sim = Sim::native::<Shop>();
/// sim.add_offer(7, "tea")?;
/// sim.advance(Duration::from_secs(59));
/// assert_eq!(sim.offer(7)?.as_deref(), Some("tea"));
/// sim.advance(Duration::from_secs(1));
/// assert_eq!(sim.offer(7)?, None);
/// # Ok::<(), quorate_sim::Failure>(())
/// ```
pub struct Timers<K> {
    pub(super) declaration: Declaration,
    /// Tells a split to which partition a timer belongs. See [`Timers::owned_by`].
    pub(super) owner: Option<fn(&K) -> Owner>,
    /// An earlier name of these timers. See [`Timers::alias`].
    alias: Option<Name>,
    types: PhantomData<K>,
}

impl<K> Timers<K> {
    /// Creates a handle for the timers with this name. Timers of other kinds need another name.
    ///
    /// # Panics
    /// If the name is empty, is longer than 64 bytes, or contains a zero byte. In a `const`, this
    /// is a compile-time error.
    #[track_caller]
    pub const fn new(name: &'static str) -> Self {
        Self::declared(Declaration::new(name))
    }

    /// Creates the timers that a collection uses internally, under its own name.
    pub(super) const fn declared(declaration: Declaration) -> Self {
        Self { declaration, owner: None, alias: None, types: PhantomData }
    }

    /// Returns the identity of this handle. `#[module]` calls this to list the timers that have a `#[timer]` function.
    #[doc(hidden)]
    pub const fn __declaration(&self) -> Declaration {
        self.declaration
    }

    /// Renames the timers. This handle then also fires, replaces and cancels the timers that another version has set
    /// under `old_name`. Their keys must have the same type.
    ///
    /// # Panics
    /// As [`Timers::new`].
    #[must_use]
    pub const fn alias(self, old_name: &'static str) -> Self {
        Self { alias: Some(Name::new(old_name)), ..self }
    }

    fn names(&self) -> impl Iterator<Item = Name> {
        [self.declaration.name].into_iter().chain(self.alias)
    }
}

impl<K: Key> Timers<K> {
    /// Decodes the stored key of a timer, if it is one of these.
    pub(crate) fn key_in(&self, stored: &[u8]) -> Option<K> {
        self.names().find(|name| name.strip(stored).is_some())?.try_decode_key(stored)
    }

    /// Sets a timer for the time `due`. Replaces the timer with the same key.
    ///
    /// If the name and the encoded key have more than 255 bytes together, the operation fails with
    /// [`Error::KEY_TOO_LONG`] once your function returns.
    pub fn set<M: Module>(&self, cx: &mut Context<'_, M>, key: &K, due: Timestamp) {
        self.assert_handled(cx);
        self.replace(cx, key, due, b"");
    }

    /// Panics if the module has no `#[timer]` function for these timers. The check applies only if `needs_listed` is
    /// true: in a `#[module]`, outside a migration.
    fn assert_handled<M: Module>(&self, cx: &Context<'_, M>) {
        let is_handled =
            M::__DEFINITION.is_some_and(|definition| definition.timers.contains(&self.declaration));
        let name = self.declaration.name.0;
        assert!(
            is_handled || !cx.needs_listed(),
            "the timers {name:?} need a function with #[timer(..)]"
        );
    }

    /// Sets a timer, and cancels the one that has this key under the old name. `payload` is empty, unless the timer
    /// repeats. Then it is the interval in microseconds.
    pub(super) fn replace<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        key: &K,
        due: Timestamp,
        payload: &[u8],
    ) {
        let stored = self.declaration.name.key(key);
        if const { ids::follow_keys::<M>() }
            && let Err(error) = placement::check_write(cx, self, &stored, &|| self.owner_of(key))
        {
            cx.refused_timer.get_or_insert(error);
        }
        if let Some(alias) = self.alias {
            cx.cancel_timer(alias.key(key));
        }
        cx.set_timer(stored, due, payload);
    }

    /// Sets a timer that fires after `interval`, and again after each `interval`. Replaces the timer
    /// with the same key.
    ///
    /// If the cluster was down for several intervals, the timer fires only once for them.
    pub fn repeat<M: Module>(&self, cx: &mut Context<'_, M>, key: &K, interval: Duration) {
        let interval_us = u64::try_from(interval.as_micros()).unwrap_or(u64::MAX).max(1);
        let due = cx.time().after(interval);
        self.assert_handled(cx);
        self.replace(cx, key, due, &interval_us.to_be_bytes());
    }

    /// Cancels the timer with this key, if it is set.
    pub fn cancel<M: Module>(&self, cx: &mut Context<'_, M>, key: &K) {
        if const { ids::follow_keys::<M>() }
            && let Err(error) = placement::check_removal(cx, self, &self.declaration.name.key(key))
        {
            cx.refused_timer.get_or_insert(error);
        }
        self.names().for_each(|name| cx.cancel_timer(name.key(key)));
    }

    /// Returns the key of a timer that fired, or `None` if the timer belongs to another handle. Sets a repeating
    /// timer again.
    ///
    /// # Errors
    /// [`Error::MALFORMED_STATE`] if the timer was set with a key of a different type.
    pub fn fired<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        timer: &Timer<'_>,
    ) -> Result<Option<K>> {
        let Some(name) = self.names().find(|name| name.strip(timer.key).is_some()) else {
            return Ok(None);
        };
        let key: K = name.decode_key(timer.key)?;
        // With the feature `strict-keys`, a new id must stay in the same partition as the partition key of the call
        // that generates it, even after a split (`ids.rs`). So set that key for the rest of this call.
        if const { ids::follow_keys::<M>() } {
            let hash = self.partition_key_hash::<M>(cx, &key, name.strip(timer.key));
            ids::set_key(cx, hash);
        }
        let is_repeating = !timer.payload.is_empty();
        if is_repeating {
            self.set_next_repeat(cx, &key, timer)?;
        }
        Ok(Some(key))
    }

    /// Returns the hash of a timer's partition key, which the author's `owned_by` function gives. Without such a
    /// function, the partition key is the first part of the timer's key.
    fn partition_key_hash<M: Module>(
        &self,
        cx: &Context<'_, M>,
        key: &K,
        encoded_key: Option<&[u8]>,
    ) -> Option<u32> {
        let Some(owner) = self.owner_of(key) else {
            let partition_key = ids::partition_key_in::<K>(encoded_key?)?;
            return Some(key_hash(&partition_key));
        };
        // `owned_by` may name a row, such as an order. `follow` then looks up that row's partition key, such as its
        // customer. The timer must fire even if this lookup fails, so its error is ignored.
        owner.follow::<M>(cx).ok()?.hash
    }

    /// Calls the function of `owned_by`, if there is one.
    pub(super) fn owner_of(&self, key: &K) -> Option<Owner> {
        let owner = self.owner?;
        Some(isolated(|| owner(key)))
    }

    /// Sets a repeating timer again. Its payload is its interval, in microseconds.
    fn set_next_repeat<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        key: &K,
        timer: &Timer<'_>,
    ) -> Result<()> {
        let name = self.declaration.name;
        let interval_us = timer.payload.try_into().map(u64::from_be_bytes).map_err(|_| {
            Error::malformed_state(name.0, &Malformed::new("a timer of another kind"))
        })?;
        // Count from the time at which the timer was due, and skip the intervals that have passed since then.
        let late_us = cx.time().as_micros().saturating_sub(timer.due.as_micros());
        let missed_intervals = late_us / interval_us.max(1);
        let delay = Duration::from_micros(interval_us.saturating_mul(missed_intervals + 1));
        cx.set_timer(name.key(key), timer.due.after(delay), timer.payload);
        Ok(())
    }
}

handle!(Timers<K>, |this| this.declaration);

/// Lets a deployment compare the names and key types of the timers between two versions. `#[module]` lists the timers
/// of its `#[timer]` functions automatically.
impl<K: Key, M: Module> Collection<M> for Timers<K> {
    /// Returns an empty name. Timers store no entries, so a collection may have the same name as they do.
    fn name(&self) -> &'static str {
        ""
    }

    fn division(&self) -> Division<'_, M> {
        Division::of_timers(self)
    }

    fn stored(&self) -> Vec<Stored> {
        self.names().map(|name| Stored::of_keys::<K>(name.0, "timers")).collect()
    }

    fn check_entry(&self, _: &[u8], _: &[u8]) -> Option<Result<()>> {
        None
    }
}

impl EncodeKey for () {
    fn encode(&self, _: &mut Vec<u8>) {}
}

/// For a collection with a single key.
impl Key for () {
    fn decode(_: &mut &[u8]) -> Option<Self> {
        Some(())
    }

    fn __types() -> Vec<String> {
        Vec::new()
    }
}
