//! The collections and timers of a module, as it declares them.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use quorate_layout::key::collection_in;
use quorate_layout::names::{RESERVED_PREFIX, SCHEDULE_PREFIX};
use quorate_layout::tables::split_version;
use quorate_schema::{Field, KeyType, Type};
use quorate_upgrade::declared::Declared;
use serde_json::Value;

use super::hash::{hash, mix, stem};
use super::needs::Facts;

/// A longer value is not parsed.
const ROW_BYTES_MAX: usize = 8 << 10;

#[derive(Debug, Default)]
pub(super) struct Layout {
    collections: BTreeMap<Vec<u8>, Collection>,
    /// The names of the declared timers.
    pub(super) timers: BTreeSet<String>,
    /// The hashes of the names of all stored fields and variants. Any other string in a row is data.
    words: BTreeSet<u64>,
    /// The variants of the author's enums for a report, by the hashes of their collection and of each name.
    pub(super) variants: BTreeMap<u64, String>,
    facts: RefCell<BTreeMap<u64, Facts>>,
}

#[derive(Debug)]
struct Collection {
    stem: u64,
    /// The bytes between the name and the key of a row.
    rows: Vec<u8>,
    key_types: Vec<KeyType>,
}

/// An entry of a collection.
#[derive(Debug)]
pub(super) struct Row {
    /// The hash of the collection's name.
    pub(super) collection: u64,
    pub(super) collection_stem: u64,
    /// The parts of the key, up to the first one of an unknown type.
    pub(super) key: Vec<Value>,
    /// Null if the value is not JSON.
    pub(super) value: Value,
}

impl Layout {
    pub(super) fn add(&mut self, declared: &[Declared]) {
        for Declared { name, kind, row_marker, key, codec, row_type, .. } in declared {
            match kind.as_str() {
                _ if name.starts_with(RESERVED_PREFIX) => {}
                "timers" => drop(self.timers.insert(name.clone())),
                "index" | "sequence" => {}
                _ => {
                    let key_types = key.iter().flatten().map_while(|name| KeyType::named(name));
                    let collection = Collection {
                        stem: stem(name),
                        rows: row_marker.clone(),
                        key_types: key_types.collect(),
                    };
                    self.collections.insert(name.as_bytes().to_vec(), collection);
                    let shows_variants = codec == "json" && !matches!(&**kind, "jobs" | "outbox");
                    row_type.walk(name, &mut |path, part| {
                        if shows_variants && let Type::Enum(variants) = part {
                            for variant in variants {
                                let ids = variant.names().map(|word| mix(hash(name), hash(word)));
                                let label = format!("{path} = {}", variant.name);
                                self.variants.extend(ids.map(|id| (id, label.clone())));
                            }
                        }
                        if let Type::Object(members) | Type::Enum(members) = part {
                            self.words.extend(members.iter().flat_map(Field::names).map(hash));
                        }
                    });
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
        let key = collection.key_types.iter().map_while(|part| key_part(*part, &mut encoded));
        let value = value.filter(|value| (1..=ROW_BYTES_MAX).contains(&value.len()));
        let json = value.and_then(|value| serde_json::from_slice(split_version(value).json).ok());
        Some(Row {
            collection: hash(name),
            collection_stem: collection.stem,
            key: key.collect(),
            value: json.unwrap_or_default(),
        })
    }
}

/// Decodes a part of a key to the JSON that a payload would have.
fn key_part(part: KeyType, encoded: &mut &[u8]) -> Option<Value> {
    match part {
        KeyType::Timestamp => key_part(KeyType::Unsigned { bytes: 8 }, encoded),
        KeyType::Unsigned { .. } | KeyType::Signed { .. } | KeyType::Bool => {
            part.decode(encoded)?.parse().ok()
        }
        // A payload has no bytes in hexadecimal.
        KeyType::Bytes | KeyType::Array { .. } => part.decode(encoded).map(|_| Value::Null),
        _ => part.decode(encoded).map(Value::String),
    }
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn parts_of_a_key_have_the_json_of_a_payload() {
        let key = Some(["date", "bool", "i8", "timestamp"].map(str::to_owned).to_vec());
        let mut layout = Layout::default();
        layout.add(&[Declared { name: "days".to_owned(), key, ..Declared::default() }]);
        let stored = b"days\0\x80\x0a\xf9\x3b\x01\x7f\0\0\0\0\0\0\0\x07";
        let row = layout.row(stored, Some(b"v2 [1]")).unwrap();
        assert_eq!(row.key, [json!("1970-01-01"), json!(true), json!(-1), json!(7)]);
        assert_eq!(row.value, json!([1]));
    }
}
