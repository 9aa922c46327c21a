//! Checks that a new module can decode all stored data, before it is deployed
//! (specified in host/core/src/data_check.rs).
//!
//! The host calls [`check_data`] repeatedly, each time from the key at which the previous call
//! stopped. Each entry goes to the collection that owns it. Entries without an owner are reported, so
//! that the host can warn of data that the new module would lose.

use crate::error::{Error, Result};
use crate::host::Order;
use crate::messages::is_own_key;
use crate::module::Module;
use crate::store::Store;
use crate::store::cursor::after;
use crate::store::feed;
use crate::store::migration::stored::Stored;
use crate::store::table::duplicates::NOTES;
use crate::store::table::leftovers::is_clearing;
use crate::store::table::removed_indexes::is_declared_index;
use crate::store::table::table_record::RECORDS;
use crate::store::table::totals::TOTALS;
use crate::wire::Reader;

/// Limits of one call of [`check_data`].
const CHECKED_ENTRIES: u32 = 1000;
const CHECKED_BYTES: usize = 1 << 20;
/// Maximum length of the name of an unknown collection, in bytes. The rest is cut off.
const NAME_BYTES_MAX: usize = 64;

/// Decodes the stored entries from the key `start` on, until it reaches a limit.
pub(crate) fn check_data<M: Module>(store: Store<'_>, start: &[u8]) -> Result<Vec<u8>> {
    let entries = store.scan(start, &[], Order::Ascending, CHECKED_ENTRIES, CHECKED_BYTES)?;
    let mut decoded_count = 0_u32;
    let mut unknown_names = Vec::new();
    // The first key after the last index that was found.
    let mut skipped_until = Vec::new();
    for (key, value) in &entries {
        if *key < skipped_until {
            continue;
        }
        let mut collections = M::COLLECTIONS.iter();
        // `check_entry` returns `None` for the entry of a different collection.
        let owned = collections.find_map(|owner| Some((owner, owner.check_entry(key, value)?)));
        if let Some((owner, decoded)) = owned {
            decoded.map_err(|error| with_key(&error, key, &owner.stored()))?;
            decoded_count += 1;
            continue;
        }
        // A stored key begins with the name of its collection or index, and a zero byte.
        let name = key.split(|byte| *byte == 0).next().unwrap_or_default();
        if is_library_key::<M>(key) || unknown_names.last() == Some(&name) {
            continue;
        }
        let text = String::from_utf8_lossy(name);
        if is_declared_index::<M>(&text) || is_clearing(store, &text) {
            skipped_until = [name, &[1]].concat();
        } else {
            note_unknown_name(&mut unknown_names, name);
        }
    }

    // The check is complete when a call finds no more entries. An empty key tells that to the host.
    let next_key = match entries.last() {
        Some((last_key, _)) if *last_key >= skipped_until => after(last_key.clone()),
        _ => skipped_until,
    };
    Ok(encode_response(decoded_count, &next_key, &unknown_names))
}

/// Applies the tests of a write to rows of a table, except for uniqueness, and returns their entries in all indexes. In
/// `rows` and in the response, stored keys and values alternate, and each follows its length in four bytes.
pub(crate) fn list_entries<M: Module>(table: &[u8], rows: &[u8]) -> Result<Vec<u8>> {
    // Timers can have the name of a table.
    let found = M::COLLECTIONS.iter().find(|collection| {
        collection.name().as_bytes() == table && collection.stored().iter().any(Stored::has_entries)
    });
    let Some(collection) = found else {
        let message = format!("malformed check: the module has no table {}", table.escape_ascii());
        return Err(Error::reserved(Error::MALFORMED_PAYLOAD, message));
    };
    let mut reader = Reader::new(rows);
    let mut response = Vec::new();
    while let Some(key) = reader.bytes()
        && let Some(value) = reader.bytes()
    {
        collection.list_entries(key, value, &mut response)?;
    }
    Ok(response)
}

/// Adds a name to the list, unless it is there. The keys are sorted, so a repeated name can only be the last one.
fn note_unknown_name<'a>(names: &mut Vec<&'a [u8]>, name: &'a [u8]) {
    let name = &name[..name.len().min(NAME_BYTES_MAX)];
    if names.last() != Some(&name) {
        names.push(name);
    }
}

/// Returns the response of `quorate_check_data`, which has:
///
/// 1. the number of decoded entries, in four bytes,
/// 2. the length of the key at which to continue, in four bytes, and then that key,
/// 3. the names of the unknown collections, with zero bytes between them.
fn encode_response(decoded_count: u32, next_key: &[u8], unknown_names: &[&[u8]]) -> Vec<u8> {
    let key_length = next_key.len() as u32;
    let names = unknown_names.join(&0_u8);
    [&decoded_count.to_le_bytes()[..], &key_length.to_le_bytes()[..], next_key, &names[..]].concat()
}

/// Returns true for a key that this library stores for itself, outside of all collections. Such keys hold:
///
/// - the state of messages and partitions (`is_own_key`),
/// - the progress of a table's background work (`RECORDS`),
/// - the duplicates in an index (`NOTES`), and its counts and sums (`TOTALS`),
/// - the records of feeds.
pub(crate) fn is_library_key<M: Module>(key: &[u8]) -> bool {
    let names = [RECORDS, NOTES, TOTALS, feed::log::RECORDS];
    is_own_key::<M>(key) || names.iter().any(|name| name.strip(key).is_some())
}

/// Adds the key to an error: decoded if possible, and without the name of the collection. The first of `types`
/// describes the collection itself.
pub(in crate::store) fn with_key(error: &Error, key: &[u8], types: &[Stored]) -> Error {
    let encoded = key.splitn(2, |byte| *byte == 0).nth(1).unwrap_or_default();
    let decoded = types.first().and_then(|stored| stored.row_text(key));
    let message = if encoded.is_empty() {
        // A collection with a single value has no key to show.
        error.message().to_owned()
    } else if let Some(text) = decoded {
        format!("{}, at the key {text}", error.message())
    } else {
        format!("{}, at the key \"{}\"", error.message(), encoded.escape_ascii())
    };
    Error::reserved(error.code(), message)
}
