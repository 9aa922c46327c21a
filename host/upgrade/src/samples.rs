//! Makes up rows of a collection from its description, for experiments with rows that do not exist yet.

use quorate_core::state::Fault;
use quorate_schema::{Field, KeyType, Type};
use serde_json::{Map, Value, json};

use crate::change::DataPath;
use crate::description::Collection;
use crate::entries::Entry;
use crate::json::to_row;
use crate::version::Side;

/// A collection has a row for each variant of its largest enum, within these limits.
const ROUNDS_MIN: usize = 4;
const ROUNDS_MAX: usize = 32;

/// The numbers are odd and not small, so that a conversion shows if it divides them, and can subtract from them.
const FIRST_NUMBER: usize = 1999;
const UUID: &str = "3f2a5c1e-7b4d-4e69-8a10-92c4d6e8f0b1";

/// Returns the number of different rows that show all variants of `collection`.
pub(crate) fn rounds(collection: &Collection) -> usize {
    let mut rounds = ROUNDS_MIN;
    collection.value.walk("", &mut |_, part| match part {
        Type::Enum(variants) => rounds = rounds.max(variants.len()),
        Type::OneOf(variants) => rounds = rounds.max(variants.len()),
        _ => {}
    });
    rounds.min(ROUNDS_MAX)
}

/// Returns the row of one round, as the module would store it. Returns `None` if the module cannot read that row,
/// because the description does not say enough.
///
/// Keys of the same type are equal in all collections. The integers at the paths in `largest` get their maximum.
pub(crate) fn row(
    side: Side<'_>,
    round: usize,
    largest: &[DataPath],
) -> Result<Option<Entry>, Fault> {
    let Side { module, collection } = side;
    let has_plain_rows = collection.is_json() && matches!(collection.kind.as_str(), "map" | "item");
    let key_types = collection.key.as_deref().filter(|_| has_plain_rows);
    let Some(key) = key_types.and_then(|types| key(types, 1)) else {
        return Ok(None);
    };
    if module.show_key(collection, &key)?.is_none() {
        return Ok(None);
    }
    let mut maker = Maker { collection, round, largest, parts: 0 };
    let value = maker.value(&collection.value, &collection.name);
    let stored = side.rewrite_one(&to_row(collection.version(), &value))?;
    Ok(stored.map(|stored| ([collection.rows_prefix(), key].concat(), stored.into())))
}

/// Encodes a key with parts of these types. `number` is from 1 to 26.
pub(crate) fn key(types: &[String], number: u8) -> Option<Vec<u8>> {
    let letter = b'a' + number - 1;
    let mut key = Vec::new();
    for name in types {
        let part = KeyType::named(name)?;
        let text = match part {
            KeyType::String => char::from(letter).to_string(),
            KeyType::Bytes => format!("0x{letter:02x}"),
            KeyType::Array { bytes } => format!("0x{number:0digits$x}", digits = 2 * bytes),
            KeyType::Bool => (!number.is_multiple_of(2)).to_string(),
            KeyType::Uuid => format!("00000000-0000-0000-0000-{number:012x}"),
            KeyType::Date => format!("0001-01-{number:02}"),
            KeyType::DateTime => format!("1970-01-01T00:00:00.{number:09}Z"),
            KeyType::Unsigned { .. } | KeyType::Signed { .. } | KeyType::Timestamp => {
                number.to_string()
            }
        };
        key.extend(part.encode(&text)?);
    }
    Some(key)
}

struct Maker<'a> {
    collection: &'a Collection,
    round: usize,
    largest: &'a [DataPath],
    /// Counts the parts so far, so that two fields get different values.
    parts: usize,
}

impl Maker<'_> {
    fn value(&mut self, value_type: &Type, path: &str) -> Value {
        self.parts += 1;
        let choice = self.round + self.parts;
        match value_type {
            Type::Null => Value::Null,
            Type::Boolean => json!(choice.is_multiple_of(2)),
            Type::Optional(_) if self.leaves_out() => Value::Null,
            Type::Optional(inner) => self.value(inner, path),
            Type::List(item) => json!([self.value(item, path), self.value(item, path)]),
            Type::Tuple(parts) => parts.iter().map(|part| self.value(part, path)).collect(),
            Type::Object(fields) => self.object(fields, path),
            Type::Map(key, value) => {
                let key = match self.value(key, "") {
                    Value::String(text) => text,
                    other => other.to_string(),
                };
                json!({ key: self.value(value, &format!("{path}.*")) })
            }
            Type::Enum(variants) if !variants.is_empty() => {
                let Field { name, ty, .. } = &variants[self.round % variants.len()];
                match ty {
                    Type::Null => json!(name),
                    content => json!({ name: self.value(content, &format!("{path}.{name}")) }),
                }
            }
            Type::OneOf(variants) if !variants.is_empty() => {
                self.value(&variants[self.round % variants.len()].ty, path)
            }
            scalar => self.scalar(scalar.scalar_name().unwrap_or("any"), path),
        }
    }

    /// The first rounds have all optional values, with both choices of a boolean.
    fn leaves_out(&self) -> bool {
        self.round == ROUNDS_MIN - 1
    }

    fn object(&mut self, fields: &[Field], path: &str) -> Value {
        let mut object = Map::new();
        for field in fields {
            if field.is_required || !self.leaves_out() {
                let value = self.value(&field.ty, &format!("{path}.{}", field.name));
                object.insert(field.name.clone(), value);
            }
        }
        Value::Object(object)
    }

    fn scalar(&self, name: &str, path: &str) -> Value {
        let number = FIRST_NUMBER + 2 * (self.parts + self.round);
        let field =
            path.strip_prefix(&self.collection.name).unwrap_or(path).trim_start_matches('.');
        match self.collection.formats.get(field).map_or(name, String::as_str) {
            "uuid" => json!(UUID),
            "date" => json!("2031-03-14"),
            "date-time" => json!("2031-03-14T15:09:26.535Z"),
            "decimal" => json!(format!("{number}.99")),
            "timestamp" => json!(1_931_267_366_535_897_u64),
            "char" => json!("é"),
            "bytes" => json!("AQID"),
            "f32" | "f64" => json!(number as f64 + 0.125),
            _ => match self.collection.range_at(path, name) {
                Some(range) if self.largest.iter().any(|widened| widened == path) => {
                    json!(range.end())
                }
                Some(range) => json!((number as i128).clamp(*range.start(), *range.end())),
                None => json!(format!(" Café No. {number} ")),
            },
        }
    }
}
