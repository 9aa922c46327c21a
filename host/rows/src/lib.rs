//! Shows the data of a module as text, and finds the keys that a user means by a text.
//!
//! A *stored key* is a key as the module wrote it. The SDK forms it from the name of a collection, a zero byte, and
//! the encoded key. For example, the key `("ann", 42)` of a map `orders` is shown as the collection `orders` and the
//! text `ann,42`. A stored key does not say its types, so `key_text.rs` guesses them. For the same reason, one text
//! can stand for several stored keys. [`DeclaredKeys`] needs no guess if the module declares the types.
//!
//! `Jobs`, `Topics`, `Sessions` and `SessionMap` keep several kinds of keys in one collection, so each key begins with
//! a small number. Job 7 is shown as `0u8,7`, where `0u8` is the number 0 as a `u8`.
//!
//! The functions in this file need only the stored bytes. [`Application`] also uses what the module declares about
//! its collections, to show columns, indexes, jobs and timers.
//!
//! This crate is internal: its API may change in any release.

mod application;
mod catalog;
pub mod correction;
mod declared_keys;
mod filter;
mod jobs;
mod key_text;
mod key_types;
mod pages;
mod reading;
mod rows;
mod search;
mod timers;

use quorate_admin_api::{Entry, ValueFormat};
use quorate_core::correction::KeyMeaning;
use quorate_layout::tables::split_version;
use serde::de::IgnoredAny;

pub use application::{Application, ReadError, field_bytes};
pub use declared_keys::{DeclaredKeys, may_be_typed_text};
pub use jobs::JobBacklog;
pub use key_types::KeyTypes;
pub use quorate_upgrade::reader::{RowReader, RowReading};
pub use reading::{COLLECTIONS_MAX, ModuleData, collections, entries, sizes};
pub use search::{FoundRow, RowSearch};

/// The name under which keys are listed that belong to no collection. A module without the SDK may write any key.
pub const NO_COLLECTION: &str = "-";

const NAME_BYTES_MAX: usize = 64;

/// Returns the prefix that all stored keys of a collection share.
///
/// # Errors
/// If no collection can have this name.
pub fn collection_prefix(name: &str) -> Result<Vec<u8>, String> {
    match name {
        NO_COLLECTION => Ok(Vec::new()),
        _ if is_name(name) => Ok(quorate_layout::key::collection_prefix(name)),
        _ => Err(format!(
            "the name of a collection has 1 to {NAME_BYTES_MAX} bytes, and no control character"
        )),
    }
}

fn is_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_control)
}

/// Returns the collection of a stored key.
pub fn collection_of(stored: &[u8]) -> &str {
    let name = stored.iter().position(|byte| *byte == 0).map(|end| &stored[..end]);
    let name = name.and_then(|name| str::from_utf8(name).ok());
    name.filter(|name| is_name(name)).unwrap_or(NO_COLLECTION)
}

/// Returns the collection and the key as text. [`stored_keys`] is the inverse.
pub fn show_key(stored: &[u8]) -> (String, String) {
    let collection = collection_of(stored);
    let key = match collection {
        NO_COLLECTION => key_text::show_plain(stored),
        name => key_text::show(&stored[name.len() + 1..]),
    };
    (collection.to_owned(), key)
}

/// Returns the stored keys that a user may mean, the literal meaning first. For example, `42` may also
/// be a string.
///
/// # Errors
/// If no collection can have this name.
pub fn stored_keys(collection: &str, key: &str) -> Result<Vec<Vec<u8>>, String> {
    in_collection(collection, key, key_text::meanings)
}

/// Returns the encoded keys that an operator may mean, with their types. The order is that of [`stored_keys`]. Without
/// a text, the key is that of an *item*, a collection with a single value, whose encoded key is empty.
pub(crate) fn key_meanings(text: Option<&str>) -> Vec<KeyMeaning> {
    match text {
        Some(text) => key_text::typed_meanings(text),
        None => vec![KeyMeaning { types: String::new(), bytes: Vec::new() }],
    }
}

/// Returns the prefixes of the stored keys whose text begins with `text`.
fn stored_prefixes(collection: &str, text: &str) -> Result<Vec<Vec<u8>>, String> {
    in_collection(collection, text, key_text::prefixes)
}

/// Encodes `text` in each way that `encode` offers, and puts the collection's prefix before each result.
fn in_collection(
    collection: &str,
    text: &str,
    encode: fn(&str) -> Vec<Vec<u8>>,
) -> Result<Vec<Vec<u8>>, String> {
    if collection == NO_COLLECTION {
        return Ok(vec![key_text::parse_plain(text)]);
    }
    let prefix = collection_prefix(collection)?;
    Ok(encode(text).iter().map(|key| [&prefix[..], key].concat()).collect())
}

/// Returns a value as text, from which its bytes can be restored.
pub fn show_value(value: &[u8]) -> (ValueFormat, String) {
    let is_binary = |char: char| char.is_control() && !char.is_ascii_whitespace();
    match str::from_utf8(value) {
        Ok(json) if serde_json::from_str::<IgnoredAny>(json).is_ok() => {
            (ValueFormat::Json, json.to_owned())
        }
        Ok(text) if !text.contains(is_binary) => (ValueFormat::Text, text.to_owned()),
        _ => (ValueFormat::Hex, hex::encode(value)),
    }
}

/// Shows a key and its value as they are stored.
pub fn show_entry(stored: &[u8], value: &[u8]) -> Entry {
    let (collection, key) = show_key(stored);
    let (format, text) = show_value(value);
    Entry {
        collection,
        key,
        typed_key: None,
        format,
        value: text,
        bytes: value.len(),
        cut: false,
        read: None,
        stored: None,
        unreadable: None,
    }
}

/// Shows a row together with the module's reading of it.
pub fn show_row(keys: &DeclaredKeys, stored: &[u8], value: &[u8], reading: RowReading) -> Entry {
    let text = |json: &[u8]| String::from_utf8_lossy(json).into_owned();
    let upgraded = reading.upgraded(value);
    let entry = show_entry(stored, upgraded.unwrap_or(value));
    Entry {
        typed_key: keys.show_if(stored, |typed| typed != entry.key),
        read: reading.rewritten.as_deref().map(|row| text(split_version(row).json)),
        stored: upgraded.map(|_| text(value)),
        unreadable: reading.failure,
        ..entry
    }
}

#[cfg(test)]
mod application_test;
#[cfg(test)]
mod data_test;
#[cfg(test)]
mod declared_keys_test;
#[cfg(test)]
mod search_test;
