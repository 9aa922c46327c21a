//! Reads and writes JSON as serde_json does, for a fraction of its fuel.
//!
//! serde_json remains the judge. This codec writes the same bytes and reads the same values, or else it *gives up*.
//! The caller then starts again with serde_json, so each error comes from there. The reader gives up on a blank
//! between two tokens, and both directions give up beyond [`JSON_DEPTH_MAX`](super::inspector::JSON_DEPTH_MAX) levels.
//!
//! A rare kind of value, such as a `u128`, is handed to serde_json alone. So it does not slow the rest of its row.

mod buffers;
mod reader;
#[cfg(test)]
mod tests;
mod utf8;
mod words;
mod writer;

use std::cell::Cell;
use std::fmt;

use serde::Serialize;
use serde::de::DeserializeOwned;

use self::buffers::Input;
pub(crate) use self::buffers::PADDING;
pub(crate) use self::reader::Reader;
pub(super) use self::words::short_word;
use self::writer::Writer;

thread_local! {
    /// True if a [`GiveUp`] was formatted. A type may keep that text, and must get the text of serde_json instead.
    static WAS_ERROR_SHOWN: Cell<bool> = const { Cell::new(false) };
}

/// The codec gives up. This error has no details.
pub(crate) struct GiveUp;

impl fmt::Display for GiveUp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        WAS_ERROR_SHOWN.set(true);
        f.write_str("left to serde_json")
    }
}

impl fmt::Debug for GiveUp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for GiveUp {}

impl serde::de::Error for GiveUp {
    fn custom<T: fmt::Display>(_: T) -> Self {
        Self
    }
}

impl serde::ser::Error for GiveUp {
    fn custom<T: fmt::Display>(_: T) -> Self {
        Self
    }
}

/// serde_json recognises its `RawValue` and its `Number` by such a name. Each is a struct with one field.
#[inline(always)]
fn is_private_to_serde_json(type_name: &str) -> bool {
    type_name.starts_with("$serde_json::")
}

/// Copies JSON into a vector that has room for the [`PADDING`].
pub(crate) fn with_room(json: &[u8]) -> Vec<u8> {
    let mut copy = Vec::with_capacity(json.len().wrapping_add(PADDING));
    copy.extend_from_slice(json);
    copy
}

/// Reads all of `json`. Changes only the spare capacity of the vector, where it puts the [`PADDING`].
#[inline]
pub(crate) fn read<T: DeserializeOwned>(json: &mut Vec<u8>) -> Option<T> {
    read_input(Input::of_bytes(json))
}

/// As [`read`], but does not need to check the UTF-8.
#[inline]
pub(super) fn read_text<T: DeserializeOwned>(json: &mut String) -> Option<T> {
    read_input(Input::of_text(json))
}

#[inline(never)]
fn read_input<T: DeserializeOwned>(input: Input<'_>) -> Option<T> {
    let mut reader = Reader::new(input);
    let value = T::deserialize(&mut reader).ok();
    if reader.finish() { value } else { None }
}

/// As [`read`], for JSON that the function `read` takes apart itself.
pub(crate) fn read_with<T>(
    json: &[u8],
    read: impl FnOnce(&mut Reader<'_>) -> Option<T>,
) -> Option<T> {
    let mut json = with_room(json);
    let mut reader = Reader::new(Input::of_bytes(&mut json));
    let value = read(&mut reader);
    if reader.finish() { value } else { None }
}

/// Removes the blank after each comma and colon, which Python writes by default. Returns `None` if there are none.
pub(crate) fn without_blanks(json: &[u8]) -> Option<Vec<u8>> {
    let mut compact = Vec::with_capacity(json.len());
    let mut is_in_string = false;
    let mut is_escaped = false;
    for &byte in json {
        if is_in_string {
            is_in_string = is_escaped || byte != b'"';
            is_escaped = !is_escaped && byte == b'\\';
        } else if byte == b' ' && matches!(compact.last(), Some(b',' | b':')) {
            continue;
        } else {
            is_in_string = byte == b'"';
        }
        compact.push(byte);
    }
    if compact.len() < json.len() { Some(compact) } else { None }
}

/// Writes a value. Gives up on NaN and infinity, which serde_json would write as `null`.
#[inline(never)]
pub(crate) fn write<T: Serialize>(value: &T) -> Option<String> {
    let mut writer = Writer::new();
    let written = value.serialize(&mut writer);
    writer.finish().filter(|_| written.is_ok())
}
