//! The collections and timers of a module, from its description (specified in host/upgrade/src/description.rs).

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use quorate_guest::SessionId;
use quorate_layout::key::{collection_in, decode_bytes};
use quorate_layout::names::{RESERVED_PREFIX, SCHEDULE_PREFIX};
use serde_json::Value;

use super::hash::{hash, stem};
use super::needs::Facts;
use super::step::parts;

/// A longer value is not parsed.
const ROW_BYTES_MAX: usize = 8 << 10;

#[derive(Debug, Default)]
pub(super) struct Layout {
    collections: BTreeMap<Vec<u8>, Collection>,
    /// The names of the declared timers.
    pub(super) timers: BTreeSet<String>,
    /// The hashes of the names of all stored fields and variants. Any other string in a row is data.
    words: BTreeSet<u64>,
    facts: RefCell<BTreeMap<u64, Facts>>,
}

#[derive(Debug)]
struct Collection {
    stem: u64,
    /// The bytes between the name and the key of a row.
    rows: Vec<u8>,
    key_types: Vec<String>,
}

/// An entry of a collection.
#[derive(Debug)]
pub(super) struct Row {
    /// The hash of the collection's name.
    pub(super) collection: u64,
    pub(super) collection_stem: u64,
    /// The parts of the key, up to the first one of an unusual type.
    pub(super) key: Vec<Value>,
    /// Null if the value is not JSON.
    pub(super) value: Value,
}

impl Layout {
    pub(super) fn add(&mut self, description: &Value) {
        for collection in description["collections"].as_array().into_iter().flatten() {
            let Some(name) = collection["name"].as_str() else { continue };
            match collection["kind"].as_str() {
                _ if name.starts_with(RESERVED_PREFIX) => {}
                Some("timers") => drop(self.timers.insert(name.to_owned())),
                Some("index" | "sequence") => {}
                _ => {
                    let rows = serde_json::from_value(collection["rows"].clone());
                    let key_types = serde_json::from_value(collection["key"].clone());
                    let described = Collection {
                        stem: stem(name),
                        rows: rows.unwrap_or_default(),
                        key_types: key_types.unwrap_or_default(),
                    };
                    self.collections.insert(name.into(), described);
                    let types = parts(&collection["value"], "", "");
                    self.words
                        .extend(types.iter().filter_map(|part| part.value.as_str()).map(hash));
                }
            }
        }
    }

    pub(super) fn is_word(&self, text_hash: u64) -> bool {
        self.words.contains(&text_hash)
    }

    /// Gives each fact about rows and sessions its own bit, as long as the bits last.
    pub(super) fn fact(&self, name: u64) -> Facts {
        let mut facts = self.facts.borrow_mut();
        let next = 1 << (facts.len() % Facts::BITS as usize);
        *facts.entry(name).or_insert(next)
    }

    /// Returns the prefix of the rows of each collection.
    pub(super) fn prefixes(&self) -> impl Iterator<Item = Vec<u8>> {
        self.collections
            .iter()
            .map(|(name, collection)| [name, &[0][..], &collection.rows].concat())
    }

    /// Returns `None` for the library's own records, such as the entries of indexes.
    pub(super) fn row(&self, key: &[u8], value: Option<&[u8]>) -> Option<Row> {
        let name = collection_in(key);
        let collection = self.collections.get(name)?;
        let mut encoded = key.get(name.len() + 1..)?.strip_prefix(collection.rows.as_slice())?;
        let key = collection.key_types.iter().map_while(|name| key_part(name, &mut encoded));
        let value = value.filter(|value| (1..=ROW_BYTES_MAX).contains(&value.len()));
        Some(Row {
            collection: hash(name),
            collection_stem: collection.stem,
            key: key.collect(),
            value: value.and_then(json_in).unwrap_or_default(),
        })
    }
}

/// A row of a table with versions has a prefix, such as `v2 `.
fn json_in(value: &[u8]) -> Option<Value> {
    let start = if value[0] == b'v' { value.iter().position(|byte| *byte == b' ')? } else { 0 };
    serde_json::from_str(str::from_utf8(&value[start..]).ok()?).ok()
}

fn key_part(type_name: &str, encoded: &mut &[u8]) -> Option<Value> {
    let mut unsigned = |bytes: usize| {
        let digits = encoded.split_off(..bytes)?;
        Some(digits.iter().fold(0, |number, digit| number << 8 | u128::from(*digit)))
    };
    Some(match type_name {
        "string" => String::from_utf8(decode_bytes(encoded)?).ok()?.into(),
        "uuid" => SessionId::from_bytes(unsigned(16)?.to_be_bytes()).to_string().into(),
        "timestamp" => u64::try_from(unsigned(8)?).ok()?.into(),
        _ => {
            let bits: usize =
                type_name.get(1..)?.parse().ok().filter(|bits| (8..=64).contains(bits))?;
            let number = unsigned(bits / 8)?;
            if type_name.starts_with('i') {
                i64::try_from(number.cast_signed() - (1 << (bits - 1))).ok()?.into()
            } else {
                u64::try_from(number).ok()?.into()
            }
        }
    })
}

/// Returns the part of a timer's key that all timers of its kind share.
pub(super) fn timer_kind(key: &[u8]) -> &[u8] {
    if key.starts_with(SCHEDULE_PREFIX.as_bytes()) {
        // The due minute follows the name.
        &key[..key.iter().rposition(|byte| *byte == b' ').unwrap_or(key.len())]
    } else {
        collection_in(key)
    }
}
