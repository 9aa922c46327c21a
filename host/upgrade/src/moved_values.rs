//! Recognises the values that a migration has moved to another collection, as when it splits a table.
//!
//! Rows may share a string that has moved. But numbers and booleans are often equal by chance, so each one that another
//! collection has gained stands for only one that a row has lost.

use std::cell::Cell;
use std::collections::{BTreeSet, HashMap};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use quorate_core::state::Fault;
use serde_json::Value;

use crate::Pair;
use crate::description::Collection;
use crate::entries;
use crate::json::{parse, scalars, to_text};
use crate::values::is_zero;

/// The widths of the fields of fixed length that may precede a string in a key.
const KEY_FIELD_BYTES: [usize; 6] = [0, 1, 2, 4, 8, 16];

/// Counts the strings, numbers and booleans that the other collections have gained in values or keys, by their digest.
pub(crate) struct MovedValues(HashMap<u64, Cell<u32>>);

impl MovedValues {
    pub(crate) fn collect(pair: &Pair<'_>, source: &Collection) -> Result<Self, Fault> {
        let upgrade = pair.upgrade;
        let mut moved = Self(HashMap::new());
        for other in &pair.new.description.collections {
            if other.name == source.name || other.is_derived() || other.is_timers() {
                continue;
            }
            let prefix = other.rows_prefix();
            let mut rows = entries::batch(upgrade.after, &prefix, &[])?;
            while !rows.is_empty() && (upgrade.goes_on)(0) {
                for (key, value) in rows.iter().filter(|(key, _)| (upgrade.is_written)(key)) {
                    let own_key = &key[prefix.len()..];
                    let source_key = [&source.rows_prefix(), own_key].concat();
                    if upgrade.before.get(&source_key)?.is_none() {
                        moved.add_key(own_key);
                    }
                    // A rollback may have left the same row here.
                    let was_in_use = pair.old.description.find(&other.name, false).is_some();
                    let earlier = upgrade.before.get(key)?.filter(|_| was_in_use);
                    moved.add_value(value, earlier.as_deref());
                }
                rows = entries::batch(upgrade.after, &prefix, &rows)?;
            }
        }
        Ok(moved)
    }

    /// Returns true if all parts of a lost value have arrived in other collections. Uses up the numbers and booleans
    /// that it finds, unless the value also has a string.
    pub(crate) fn claim(&self, value: &Value) -> bool {
        let parts = scalars(value, "").into_iter().map(|(_, scalar)| scalar);
        let parts: Vec<_> = parts.filter(|scalar| !is_zero(scalar)).collect();
        let may_be_shared = parts.iter().any(|scalar| scalar.is_string());
        let claim_part = |scalar: &Value| {
            let Some(left) = self.0.get(&digest(scalar)) else { return false };
            may_be_shared || left.replace(left.get().saturating_sub(1)) > 0
        };
        !self.0.is_empty() && parts.into_iter().all(claim_part)
    }

    fn add(&mut self, scalar: &Value) {
        *self.0.entry(digest(scalar)).or_default().get_mut() += 1;
    }

    fn add_value(&mut self, value: &[u8], earlier: Option<&[u8]>) {
        let Some(value) = parse(value) else { return };
        let earlier = earlier.and_then(parse).unwrap_or_default();
        let gained = scalars(&value, "");
        let gained =
            gained.iter().filter(|(pointer, scalar)| earlier.pointer(pointer) != Some(scalar));
        gained.for_each(|(_, scalar)| self.add(scalar));
    }

    /// The types of a key are not known here. So this adds each string and integer that its bytes may stand for.
    fn add_key(&mut self, key: &[u8]) {
        let mut rest = key;
        while let Some(end) = rest.windows(2).position(|pair| pair == [0, 1]) {
            let starts = KEY_FIELD_BYTES.iter().filter_map(|skipped| rest.get(*skipped..end));
            self.add_strings(starts);
            rest = &rest[end + 2..];
        }
        // A number in front of a string may contain the two bytes that end a string.
        let last = key.strip_suffix(&[0, 1]).unwrap_or_default();
        self.add_strings(KEY_FIELD_BYTES.iter().filter_map(|skipped| last.get(*skipped..)));
        let long = [key.first_chunk(), key.last_chunk()].into_iter().flatten();
        let short = [key.first_chunk(), key.last_chunk()].into_iter().flatten();
        let long = long.map(|bytes| u64::from_be_bytes(*bytes));
        let short = short.map(|bytes| u32::from_be_bytes(*bytes).into());
        let integers: BTreeSet<u64> = long.chain(short).collect();
        integers.into_iter().for_each(|integer| self.add(&integer.into()));
    }

    fn add_strings<'k>(&mut self, candidates: impl Iterator<Item = &'k [u8]>) {
        let strings = candidates.filter_map(|bytes| str::from_utf8(bytes).ok());
        strings.for_each(|string| self.add(&string.into()));
    }
}

fn digest(scalar: &Value) -> u64 {
    let mut hasher = DefaultHasher::new();
    to_text(scalar).hash(&mut hasher);
    hasher.finish()
}
