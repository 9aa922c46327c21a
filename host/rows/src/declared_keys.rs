//! Shows and reads keys by the types that the module declares, such as `2026-03-01` or `7,ann`.
//!
//! This *typed* text exists beside the *guessed* one of `key_text.rs`, such as `739676i32` or `7u32,ann`, which needs no
//! declaration. Each text that an operator writes may be of either kind.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::correction::{ANY_TYPES, KeyMeaning};
use quorate_layout::key::{encoded_key, stored_key};
use quorate_schema::KeyType;
use quorate_upgrade::declared::Declared;

use crate::key_types::span_of_part_prefix;
use crate::pages::Span;
use crate::{KeyTypes, collection_of, key_text};

/// The types of the keys in each collection. The default knows none.
#[derive(Debug, Default)]
pub struct DeclaredKeys {
    types: BTreeMap<String, KeyTypes>,
    /// The names of all collections with data, also of those whose keys have no types.
    collections: BTreeSet<String>,
}

impl DeclaredKeys {
    pub fn new(declared: &[Declared]) -> Self {
        // With a marker, one collection has keys of several kinds. Timers may share their name with a collection.
        let is_plain = |other: &&Declared| other.row_marker.is_empty() && other.kind != "timers";
        let types_of = |collection: &Declared| {
            Some((collection.name.clone(), KeyTypes::new(&collection.whole_key(declared)?)?))
        };
        let with_data = declared.iter().filter(|collection| collection.kind != "timers");
        Self {
            types: declared.iter().filter(is_plain).filter_map(types_of).collect(),
            collections: with_data.map(|collection| collection.name.clone()).collect(),
        }
    }

    /// Returns true if the module declares the collection, which may be empty.
    pub fn has_collection(&self, name: &str) -> bool {
        self.collections.contains(name)
    }

    /// Returns true if the types of the key's collection are known, and the key does not have them.
    pub(crate) fn has_wrong_types(&self, stored: &[u8]) -> bool {
        let collection = collection_of(stored);
        let Some(types) = self.types.get(collection) else { return false };
        encoded_key(collection, stored).and_then(|encoded| types.decode_whole(encoded)).is_none()
    }

    /// Returns the typed text of a stored key. Returns `None` unless that text leads back to the key.
    pub fn show(&self, stored: &[u8]) -> Option<String> {
        self.show_if(stored, |_| true)
    }

    /// Like [`Self::show`], but saves the costly way back for a text that is not wanted.
    pub(crate) fn show_if(
        &self,
        stored: &[u8],
        is_wanted: impl FnOnce(&str) -> bool,
    ) -> Option<String> {
        let collection = collection_of(stored);
        let types = self.types.get(collection)?;
        let encoded = encoded_key(collection, stored)?;
        let mut texts = types.decode_whole(encoded)?;
        for (text, part) in texts.iter_mut().zip(types.parts()) {
            if *part == KeyType::String {
                *text = key_text::show_string(text);
            }
        }
        let text = texts.join(",");
        let is_shown = is_wanted(&text) && self.meaning(collection, &text)?.bytes == encoded;
        if is_shown { Some(text) } else { None }
    }

    /// Returns the encoded key if `text` is a typed one. This meaning goes before all guessed ones.
    pub fn meaning(&self, collection: &str, text: &str) -> Option<KeyMeaning> {
        let types = self.types.get(collection)?;
        // The guessed text of the bytes `0xab` is `0xab0001`, which could also be the typed text of three bytes.
        let guessed = key_text::literal_meaning(text)?;
        if guessed.types == ANY_TYPES && types.decode_whole(&guessed.bytes).is_some() {
            return Some(guessed);
        }
        let texts = key_text::field_texts(text)?;
        if texts.len() != types.parts().len() {
            return None;
        }
        // The library need not compare the types, because they are its own.
        Some(KeyMeaning { types: ANY_TYPES.to_owned(), bytes: types.encode_parts(&texts).ok()? })
    }

    /// As [`crate::stored_keys`], with the typed meaning first.
    pub(crate) fn stored_keys(&self, collection: &str, text: &str) -> Vec<Vec<u8>> {
        let typed = self.meaning(collection, text).map(|key| stored_key(collection, &key.bytes));
        typed.into_iter().chain(crate::stored_keys(collection, text).unwrap_or_default()).collect()
    }

    /// Returns the stored keys whose typed text begins with `prefix`. Only a string, bytes or a time can be incomplete.
    ///
    /// Returns `None` if `prefix` is not typed, or has only strings, whose two texts are the same.
    pub(crate) fn span(&self, collection: &str, prefix: &str) -> Option<Span> {
        let types = self.types.get(collection)?;
        let complete = prefix.strip_suffix(',');
        let mut texts = key_text::field_texts(complete.unwrap_or(prefix))?;
        let parts = types.parts().get(..texts.len())?;
        if parts.iter().all(|part| *part == KeyType::String) {
            return None;
        }
        let unfinished = if complete.is_some() { None } else { texts.pop() };
        let head = stored_key(collection, &types.encode_parts(&texts).ok()?);
        match unfinished {
            Some(text) => span_of_part_prefix(*parts.last()?, &head, &text),
            None => Some(Span::with_prefix(head)),
        }
    }
}

/// Returns true if `text` is the typed text of this stored key, whichever types the collection has.
///
/// This serves a search through the past, in which the module and its types change.
pub fn may_be_typed_text(collection: &str, text: &str, stored: &[u8]) -> bool {
    let Some(encoded) = encoded_key(collection, stored) else { return false };
    key_text::field_texts(text).is_some_and(|texts| can_encode(&texts, encoded))
}

fn can_encode(texts: &[String], encoded: &[u8]) -> bool {
    let [first, others @ ..] = texts else { return encoded.is_empty() };
    KeyType::encodings(first)
        .any(|bytes| encoded.strip_prefix(&bytes[..]).is_some_and(|rest| can_encode(others, rest)))
}
