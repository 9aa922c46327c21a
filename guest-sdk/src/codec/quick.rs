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

use std::fmt;

use serde::Serialize;
use serde::de::DeserializeOwned;

use self::buffers::Input;
pub(crate) use self::buffers::PADDING;
pub(crate) use self::reader::Reader;
pub(super) use self::words::short_word;
use self::writer::Writer;

/// The codec gives up. This error has no details, because nobody sees it.
#[derive(Debug)]
pub(crate) struct GiveUp;

impl fmt::Display for GiveUp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("left to serde_json")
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
    if reader.is_finished() { value } else { None }
}

/// As [`read`], for JSON that the function `read` takes apart itself.
pub(crate) fn read_with<T>(
    json: &[u8],
    read: impl FnOnce(&mut Reader<'_>) -> Option<T>,
) -> Option<T> {
    let mut json = with_room(json);
    let mut reader = Reader::new(Input::of_bytes(&mut json));
    read(&mut reader).filter(|_| reader.is_finished())
}

/// Writes a value. Gives up on NaN and infinity, which serde_json would write as `null`.
#[inline(never)]
pub(crate) fn write<T: Serialize>(value: &T) -> Option<String> {
    let mut writer = Writer::new();
    value.serialize(&mut writer).ok()?;
    writer.finish()
}
