//! Makes up rows of a collection from its description, for experiments with rows that do not exist yet.

use quorate_core::state::Fault;
use quorate_schema::{KeyType, Type};

use crate::change::DataPath;
use crate::description::Collection;
use crate::entries::Entry;
use crate::json::to_row;
use crate::row_maker::{BARE_ROUND, RowValues, make_row};
use crate::version::Side;

/// A collection has a row for each variant of its largest enum, within these limits.
const ROUNDS_MIN: usize = BARE_ROUND + 1;
const ROUNDS_MAX: usize = 32;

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
    let value = make_row(collection, &collection.value, round, RowValues::Distinct { largest });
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
