//! Recognises the values that a migration has moved to another collection, as when it splits a table.

use std::collections::HashSet;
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

/// Digests of the strings, numbers and booleans that the other collections have gained, in values or in keys.
pub(crate) struct MovedValues(HashSet<u64>);

impl MovedValues {
    pub(crate) fn collect(pair: &Pair<'_>, source: &Collection) -> Result<Self, Fault> {
        let upgrade = pair.upgrade;
        let mut moved = Self(HashSet::new());
        for other in &pair.new.description.collections {
            if other.name == source.name || other.is_derived() || other.is_timers() {
                continue;
            }
            let prefix = other.rows_prefix();
            let mut rows = entries::batch(upgrade.after, &prefix, &[])?;
            while !rows.is_empty() && (upgrade.goes_on)(0) {
                for (key, value) in rows.iter().filter(|(key, _)| (upgrade.is_written)(key)) {
                    moved.add_key(&key[prefix.len()..]);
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

    /// Returns true if all parts of a value have arrived in other collections.
    pub(crate) fn has(&self, value: &Value) -> bool {
        let mut parts = scalars(value, "").into_iter().map(|(_, scalar)| scalar);
        !self.0.is_empty()
            && parts.all(|scalar| is_zero(scalar) || self.0.contains(&digest(scalar)))
    }

    fn add_value(&mut self, value: &[u8], earlier: Option<&[u8]>) {
        let Some(value) = parse(value) else { return };
        let earlier = earlier.and_then(parse).unwrap_or_default();
        let gained = scalars(&value, "");
        let gained =
            gained.iter().filter(|(pointer, scalar)| earlier.pointer(pointer) != Some(scalar));
        self.0.extend(gained.map(|(_, scalar)| digest(scalar)));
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
        let integers = long.chain(short.map(|bytes| u32::from_be_bytes(*bytes).into()));
        self.0.extend(integers.map(|integer| digest(&integer.into())));
    }

    fn add_strings<'k>(&mut self, candidates: impl Iterator<Item = &'k [u8]>) {
        let strings = candidates.filter_map(|bytes| str::from_utf8(bytes).ok());
        self.0.extend(strings.map(|string| digest(&string.into())));
    }
}

fn digest(scalar: &Value) -> u64 {
    let mut hasher = DefaultHasher::new();
    to_text(scalar).hash(&mut hasher);
    hasher.finish()
}
