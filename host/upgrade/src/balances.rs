//! Compares the stored entries of indexes with computed ones, in any order and in constant memory.
//!
//! The *balance* of an index is the sum of the hashes of its computed entries, minus that of its stored entries. It is
//! zero if both are the same. If it was zero in an earlier state, only the changed keys count: their new values are
//! added, and their earlier values subtracted. So an entry that should have gone is found, though nothing has written it.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::num::Wrapping;

#[derive(Debug, Default)]
pub(crate) struct Balances {
    /// The key of the hash is random, so no user can write rows whose differences cancel out.
    hasher: RandomState,
    by_index: BTreeMap<Vec<u8>, Wrapping<u64>>,
}

impl Balances {
    /// Returns empty balances that can be [merged](Self::merge) into these.
    pub(crate) fn part(&self) -> Self {
        Self { hasher: self.hasher.clone(), by_index: BTreeMap::new() }
    }

    /// `key` is a key of the module, which begins with the name of the index and a zero byte.
    pub(crate) fn add(&mut self, key: &[u8], value: &[u8]) {
        let index = key.split(|byte| *byte == 0).next().unwrap_or_default();
        let hash = Wrapping(self.hasher.hash_one((key, value)));
        if let Some(balance) = self.by_index.get_mut(index) {
            *balance += hash;
        } else {
            self.by_index.insert(index.to_vec(), hash);
        }
    }

    pub(crate) fn negate(&mut self) {
        self.by_index.values_mut().for_each(|balance| *balance = -*balance);
    }

    pub(crate) fn merge(&mut self, part: Self) {
        for (index, balance) in part.by_index {
            *self.by_index.entry(index).or_default() += balance;
        }
    }

    pub(crate) fn is_zero(&self, index: &str) -> bool {
        self.by_index.get(index.as_bytes()).is_none_or(|balance| balance.0 == 0)
    }
}
