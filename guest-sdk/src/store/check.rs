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
use crate::store::budget::Budget;
use crate::store::cursor::after;
use crate::store::duplicates::NOTES;
use crate::store::stored::Stored;
use crate::store::table_record::RECORDS;
use crate::store::totals::TOTALS;

/// Limits of one call of [`check_data`].
const CHECKED_ENTRIES: u32 = 1000;
const CHECKED_BYTES: usize = 1 << 20;
/// Maximum length of the name of an unknown collection, in bytes. The rest is cut off.
const NAME_BYTES_MAX: usize = 64;

/// Decodes the stored entries from the key `start` on, until it reaches a limit.
///
/// `is_prepared` is true if the new module has already filled and repaired its indexes in this data, which is the
/// *preparation*. Only then are the indexes checked too.
pub(crate) fn check_data<M: Module>(
    store: Store<'_>,
    start: &[u8],
    is_prepared: bool,
) -> Result<Vec<u8>> {
    let entries = store.scan(start, &[], Order::Ascending, CHECKED_ENTRIES, CHECKED_BYTES)?;
    // The scan has limited the entries. The budget limits the rows that the check of the indexes reads in addition.
    let mut budget = Budget::new(CHECKED_BYTES);
    let mut decoded_count = 0_u32;
    let mut unknown_names = Vec::new();
    let mut last_key = None;
    for (key, value) in &entries {
        if budget.is_spent() {
            break;
        }
        last_key = Some(key);
        // A stored key begins with the name of its collection or index, and a zero byte.
        let name = key.split(|byte| *byte == 0).next().unwrap_or_default();
        let mut collections = M::COLLECTIONS.iter();
        // `check_entry` returns `None` for the entry of a different collection.
        let owned = collections.find_map(|owner| Some((owner, owner.check_entry(key, value)?)));
        let Some((owner, decoded)) = owned else {
            if !is_library_key::<M>(key) {
                note_unknown_name(&mut unknown_names, name);
            }
            continue;
        };
        if !is_prepared && owner.has_index(&String::from_utf8_lossy(name)) {
            // This index entry may still have the old module's format. That is no error: the preparation repairs it.
            continue;
        }
        decoded.map_err(|error| with_key(&error, key, &owner.stored()))?;
        if is_prepared {
            owner.check_indexes(store, key, value, &mut budget)?;
        }
        decoded_count += 1;
    }

    // The check is complete when a call finds no more entries. An empty key tells that to the host.
    let next_key = match last_key {
        Some(last_key) => after(last_key.clone()),
        None => Vec::new(),
    };
    Ok(encode_response(decoded_count, &next_key, &unknown_names))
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
/// - the duplicates in an index (`NOTES`), and its counts and sums (`TOTALS`).
pub(crate) fn is_library_key<M: Module>(key: &[u8]) -> bool {
    is_own_key::<M>(key) || [RECORDS, NOTES, TOTALS].iter().any(|name| name.strip(key).is_some())
}

/// Adds the key to an error: decoded if possible, and without the name of the collection. The first of `types`
/// describes the collection itself.
fn with_key(error: &Error, key: &[u8], types: &[Stored]) -> Error {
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
