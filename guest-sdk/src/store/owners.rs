//! The methods with which an author declares what a split does with each collection (docs/build/partitions.md).
//!
//! For example, `Map::new("accounts").owned_by_key()` moves each account to the partition of its key. These methods
//! only record such a *rule* in the collection's field `declaration`. `division.rs` applies the rules during a split.
//!
//! With `owned_by`, a function returns the *owner* of each entry: a partition key, or a row that the entry follows.
//! An `Item` is a single stored value. A *summed* item, such as the total of all balances, is computed for each half.

use crate::codec::Json;
use crate::split::Owner;
use crate::store::division::Rule;
use crate::store::{Item, Jobs, Map, Set, Table, Timers, TypedJobs};

/// One call of `adds_to`: each entry of a map or table adds an amount to the item with this name.
pub(super) struct Sum<K, V> {
    pub(super) item: &'static str,
    pub(super) amount: fn(&K, &V) -> i128,
}

/// Writes the methods that only set the rule. `$declaration` is the path from `self` to the field `declaration`.
macro_rules! rule {
    (owned_by_key, $($declaration:ident).+) => {
        /// Declares that the key, or the first part of a tuple, is the partition key. A split moves each entry by that
        /// key.
        #[must_use]
        pub const fn owned_by_key(mut self) -> Self {
            self.$($declaration).+.rule = Rule::ByKey;
            self
        }
    };
    (shared, $($declaration:ident).+) => {
        /// Declares that a split gives both partitions a copy. From then on, each changes its own.
        #[must_use]
        pub const fn shared(mut self) -> Self {
            self.$($declaration).+.rule = Rule::Shared;
            self
        }
    };
    (stays, $($declaration:ident).+) => {
        /// Declares that a split leaves everything in the old partition. The new one begins with nothing.
        #[must_use]
        pub const fn stays(mut self) -> Self {
            self.$($declaration).+.rule = Rule::Stays;
            self
        }
    };
}

impl<K, V, C> Map<K, V, C> {
    rule!(owned_by_key, declaration);
    rule!(shared, declaration);
    rule!(stays, declaration);

    /// Declares the [`Owner`] of each entry, with which a split moves it. An entry must keep its owner.
    #[must_use]
    pub const fn owned_by(mut self, owner: fn(&K, &V) -> Owner) -> Self {
        self.declaration.rule = Rule::ByFunction;
        self.owner = Some(owner);
        self
    }

    /// Declares that the [summed](Item::summed) item with this name includes an amount for each entry. Your commands
    /// still keep the item up to date. Only a split and an operator's correction compute it.
    ///
    /// # Panics
    /// At the third call. In a `const`, this is a compile-time error.
    #[must_use]
    pub const fn adds_to(mut self, item: &'static str, amount: fn(&K, &V) -> i128) -> Self {
        self.add_sum(item, amount);
        self
    }

    const fn add_sum(&mut self, item: &'static str, amount: fn(&K, &V) -> i128) {
        assert!(self.sums[1].is_none(), "a collection adds to at most two items");
        let position = if self.sums[0].is_none() { 0 } else { 1 };
        self.sums[position] = Some(Sum { item, amount });
    }

    /// Returns the collection's name. The code of `#[module]` calls this for an option such as `id_of = ORDERS`, which
    /// says that a call's partition key is the id of a row in this collection.
    #[doc(hidden)]
    pub const fn __name(&self) -> &'static str {
        self.declaration.name()
    }
}

impl<K, V, C> Table<K, V, C> {
    rule!(owned_by_key, entries.declaration);
    rule!(shared, entries.declaration);
    rule!(stays, entries.declaration);

    /// As [`Map::owned_by`].
    #[must_use]
    pub const fn owned_by(mut self, owner: fn(&K, &V) -> Owner) -> Self {
        self.entries.declaration.rule = Rule::ByFunction;
        self.entries.owner = Some(owner);
        self
    }

    /// As [`Map::adds_to`].
    ///
    /// # Panics
    /// As [`Map::adds_to`].
    #[must_use]
    pub const fn adds_to(mut self, item: &'static str, amount: fn(&K, &V) -> i128) -> Self {
        self.entries.add_sum(item, amount);
        self
    }

    /// As `Map::__name`.
    #[doc(hidden)]
    pub const fn __name(&self) -> &'static str {
        self.entries.__name()
    }
}

impl<K> Set<K> {
    rule!(owned_by_key, map.declaration);
    rule!(shared, map.declaration);
    rule!(stays, map.declaration);

    /// Declares the [`Owner`] of each key, with which a split moves it.
    #[must_use]
    pub const fn owned_by(mut self, owner: fn(&K) -> Owner) -> Self {
        self.map.declaration.rule = Rule::ByFunction;
        self.owner = Some(owner);
        self
    }
}

impl<K> Timers<K> {
    rule!(owned_by_key, declaration);
    rule!(shared, declaration);
    rule!(stays, declaration);

    /// Declares the [`Owner`] of each timer, with which a split moves it.
    #[must_use]
    pub const fn owned_by(mut self, owner: fn(&K) -> Owner) -> Self {
        self.declaration.rule = Rule::ByFunction;
        self.owner = Some(owner);
        self
    }
}

impl<V, C> Item<V, C> {
    rule!(shared, declaration);
    rule!(stays, declaration);
}

impl<V: Into<i128>> Item<V, Json> {
    /// Declares that the item is the sum of the amounts that collections [add to it](Map::adds_to). A split gives each
    /// partition the sum of its own rows.
    #[must_use]
    pub const fn summed(mut self) -> Self {
        self.declaration.rule = Rule::Summed;
        self
    }
}

impl<J> Jobs<J> {
    rule!(stays, records.declaration);

    /// Declares the [`Owner`] of each job by its payload. A split moves the job with that owner.
    #[must_use]
    pub const fn owned_by(mut self, owner: fn(&J) -> Owner) -> Self {
        self.records.declaration.rule = Rule::ByFunction;
        self.owner = Some(owner);
        self
    }
}

impl<J, R> TypedJobs<J, R> {
    rule!(stays, jobs.records.declaration);

    /// As [`Jobs::owned_by`].
    #[must_use]
    pub const fn owned_by(mut self, owner: fn(&J) -> Owner) -> Self {
        self.jobs.records.declaration.rule = Rule::ByFunction;
        self.jobs.owner = Some(owner);
        self
    }
}
