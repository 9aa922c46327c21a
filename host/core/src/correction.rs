//! Corrections: an operator changes one row of the module's data, or has a failed job tried again.
//!
//! Only the module knows the types and indexes of its data, so its library checks and writes the row. This file encodes
//! the input of that call. `core` passes the input on like the payload of a command.
//!
//! # The call
//!
//! A correction is a call of the module's export `quorate_apply`, without a session. It needs core level 8
//! (`levels.rs`). Only the admin API causes this call, and only in a module that describes its stored types.
//!
//! The input begins with the header of the module ABI (`docs/internals/module-abi.md`), in which the tag 21 marks a
//! correction. The fields of a [`Correction`] follow:
//!
//! ```text
//! action          u8: 1 set, 2 patch, 3 delete, 4 retry
//! collection      text
//! key             text
//! value           text
//! seen            optional bytes
//! partition key   optional text
//! meanings        count u32, then for each: types (text) | encoded key (bytes)
//! entries         may be missing: count u32, then for each: stored key (bytes)
//! ```
//!
//! Texts and bytes have their length before them, as a u32. Each u32 is little-endian. An optional field is the byte 0,
//! or the byte 1 and the field.
//!
//! The operator writes the key as text, which does not show its type: `17` can be a string or an integer. So the input
//! lists each possible encoding, called a *meaning*. The module tries them in order, and corrects the first row that it
//! finds. To create a row, it takes the first meaning with the types of the collection's keys, where a timestamp counts
//! as `u64`.
//!
//! The module responds with [`CONFIRMATION`]. After any other response, the host drops the changes. For example, a
//! module that does not know the action responds with nothing. If the row has changed since the operator saw it, the
//! module returns the error [`VALUE_CHANGED`]. The payload of each error is a text for the operator.

use quorate_layout::key::stored_key;

use crate::keys;
use crate::state::{Fault, StateView};

/// The response with which a module confirms a correction. A module that does not know corrections responds with
/// nothing, as for any unknown call.
pub const CONFIRMATION: &[u8] = b"corrected";
/// Tells people why a module has not confirmed a correction.
pub const UNSUPPORTED: &str =
    "the module does not know corrections: run `quorate module update-sdk`, and deploy a new build";
/// Code of the application error for a row or job that is not as the operator has seen it.
pub use quorate_layout::codes::VALUE_CHANGED;
/// Stands for the [types](KeyMeaning::types) of a key that the operator has given as bytes.
pub const ANY_TYPES: &str = "any";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Action {
    /// Creates or replaces a row.
    Set = 1,
    /// Changes some fields of a row.
    Patch = 2,
    Delete = 3,
    /// Gives a failed job one more attempt.
    Retry = 4,
}

impl Action {
    const ALL: [Self; 4] = [Self::Set, Self::Patch, Self::Delete, Self::Retry];

    fn name(self) -> &'static str {
        match self {
            Self::Set => "set",
            Self::Patch => "patch",
            Self::Delete => "delete",
            Self::Retry => "retry",
        }
    }
}

/// A key that the operator's text can mean. For example, `17` can be a string or an integer of any width.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyMeaning {
    /// The types of the key's parts, such as `string,u32`. To create a row, the library picks the meaning whose types
    /// are those of the collection. The bytes cannot tell, because they may be valid for several types.
    pub types: String,
    /// The encoded key, without the name of the collection.
    pub bytes: Vec<u8>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Correction {
    pub action: Action,
    pub collection: String,
    /// The key as the operator has written it, or the id of a job. Empty for a collection with a single value (an
    /// *item*).
    pub key: String,
    /// The JSON of the new row, or of the changed fields. Empty for the other actions.
    pub value: String,
    /// The stored value that the operator has seen. `None` if there was no row.
    pub seen: Option<Vec<u8>>,
    /// The partition key of a new row, which shows that the row belongs to this partition.
    pub partition_key: Option<String>,
    /// The keys that `key` can mean, the most likely one first.
    pub meanings: Vec<KeyMeaning>,
    /// The stored keys of all index entries of the seen row. The library then deletes these, instead of computing them
    /// from the old value, which may be unreadable. It skips any entry that points to a different row. The library of
    /// release 0.1.4 ignores this field.
    pub entries: Option<Vec<Vec<u8>>>,
}

/// The row that a correction names.
#[derive(Debug)]
pub struct RowToCorrect {
    /// Begins with the name of the collection.
    pub key: Vec<u8>,
    pub value: Vec<u8>,
}

impl Correction {
    /// Returns the row of the first meaning that has one, as the library will choose it.
    pub fn stored_row(&self, state: &dyn StateView) -> Result<Option<RowToCorrect>, Fault> {
        for meaning in &self.meanings {
            let key = stored_key(&self.collection, &meaning.bytes);
            if let Some(value) = state.get(&keys::module_entry(&key))? {
                return Ok(Some(RowToCorrect { key, value: value.to_vec() }));
            }
        }
        Ok(None)
    }

    /// Returns the payload of an [`OperatorCommand`](crate::entry::Operation::OperatorCommand).
    pub fn to_payload(&self) -> Vec<u8> {
        let mut payload = vec![self.action as u8];
        write_field(&mut payload, self.collection.as_bytes());
        write_field(&mut payload, self.key.as_bytes());
        write_field(&mut payload, self.value.as_bytes());
        write_optional_field(&mut payload, self.seen.as_deref());
        write_optional_field(&mut payload, self.partition_key.as_deref().map(str::as_bytes));
        payload.extend_from_slice(&(self.meanings.len() as u32).to_le_bytes());
        for meaning in &self.meanings {
            write_field(&mut payload, meaning.types.as_bytes());
            write_field(&mut payload, &meaning.bytes);
        }
        if let Some(entries) = &self.entries {
            payload.extend_from_slice(&(entries.len() as u32).to_le_bytes());
            for entry in entries {
                write_field(&mut payload, entry);
            }
        }
        payload
    }
}

fn write_field(payload: &mut Vec<u8>, field: &[u8]) {
    payload.extend_from_slice(&(field.len() as u32).to_le_bytes());
    payload.extend_from_slice(field);
}

fn write_optional_field(payload: &mut Vec<u8>, field: Option<&[u8]>) {
    payload.push(u8::from(field.is_some()));
    if let Some(field) = field {
        write_field(payload, field);
    }
}

/// Describes a payload for people, as in `patch visits 17 {"room":"R2"}`. Returns `None` if it is not a correction.
pub fn describe(payload: &[u8]) -> Option<String> {
    let (code, mut rest) = payload.split_first()?;
    let action = Action::ALL.into_iter().find(|action| *action as u8 == *code)?;
    let collection = take_text(&mut rest)?;
    let key = take_text(&mut rest)?;
    let value = take_text(&mut rest)?;
    let mut words = vec![action.name(), collection, key, value];
    words.retain(|word| !word.is_empty());
    Some(words.join(" "))
}

fn take_text<'a>(payload: &mut &'a [u8]) -> Option<&'a str> {
    let (length, rest) = payload.split_first_chunk()?;
    let (text, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    *payload = rest;
    str::from_utf8(text).ok()
}

/// Hashes an idempotency key that an operator has chosen. No other operator, client or user gets the same hash.
pub fn idempotency_key(key: &str, operator: &str) -> [u8; 16] {
    let mut hasher = blake3::Hasher::new_derive_key("quorate idempotency key of an operator");
    hasher.update(blake3::hash(key.as_bytes()).as_bytes());
    hasher.update(operator.as_bytes());
    let mut hash = [0; 16];
    hasher.finalize_xof().fill(&mut hash);
    hash
}
