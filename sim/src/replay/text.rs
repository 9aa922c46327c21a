//! The readable forms of values and keys in the file of a replay. Each stands for exact bytes, even after a formatter
//! has changed the white space of the file.
//!
//! - A value in compact JSON stands as it is, unless it is a string or null.
//! - Any other value is an *escaped* string, in which `%1f` stands for a byte.
//! - A key is a list of its collection and its parts, such as `["orders","ann",42,{"raw":"%01"}]`.

use std::fmt::{self, Write as _};
use std::ops::Deref;

use quorate_layout::key::{STRING_END, collection_in};
use serde::de::{Error as _, IgnoredAny};
use serde::ser::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;

/// A payload or a value for people: JSON if possible, and otherwise text in which `%1f` stands for a byte.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Text(pub(super) String);

impl Text {
    pub(super) fn of(bytes: &[u8]) -> Self {
        Self(as_json(bytes).map_or_else(|| escape(bytes), str::to_owned))
    }
}

impl Deref for Text {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Serialize for Text {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match embedded(self.as_bytes()) {
            Some(json) => json.serialize(serializer),
            None => self.0.serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(match Written::read(deserializer)? {
            Written::Json(text) | Written::String(text) => Self(text),
        })
    }
}

/// Bytes that the module gets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Bytes(pub(super) Vec<u8>);

impl Serialize for Bytes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match embedded(&self.0) {
            Some(json) => json.serialize(serializer),
            None => escape(&self.0).serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for Bytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match Written::read(deserializer)? {
            Written::Json(json) => Ok(Self(json.into_bytes())),
            Written::String(text) => unescape(&text).map(Self).map_err(D::Error::custom),
        }
    }
}

/// A value as the file has it.
enum Written {
    Json(String),
    String(String),
}

impl Written {
    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let raw = Box::<RawValue>::deserialize(deserializer)?;
        if raw.get().starts_with('"') {
            serde_json::from_str(raw.get()).map(Self::String).map_err(D::Error::custom)
        } else {
            Ok(Self::Json(compact(raw.get())))
        }
    }
}

fn as_json(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes).ok().filter(|text| serde_json::from_str::<IgnoredAny>(text).is_ok())
}

/// Returns the bytes as JSON, if they can stand in the file as they are.
fn embedded(bytes: &[u8]) -> Option<&RawValue> {
    let json = str::from_utf8(bytes).ok()?;
    if json.starts_with('"') || json == "null" || compact(json) != json {
        return None;
    }
    serde_json::from_str(json).ok()
}

/// Removes the white space outside of strings.
fn compact(json: &str) -> String {
    let mut is_in_string = false;
    let mut is_escaped = false;
    let keeps = |character: &char| {
        if *character == '"' && !is_escaped {
            is_in_string = !is_in_string;
        }
        is_escaped = *character == '\\' && !is_escaped;
        is_in_string || !character.is_ascii_whitespace()
    };
    json.chars().filter(keeps).collect()
}

pub(super) fn escape(bytes: &[u8]) -> String {
    fn push_bytes(text: &mut String, bytes: &[u8]) {
        for byte in bytes {
            write!(text, "%{byte:02x}").expect("a string can grow");
        }
    }

    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            if character == '%' || character.is_control() {
                push_bytes(&mut text, character.encode_utf8(&mut [0; 4]).as_bytes());
            } else {
                text.push(character);
            }
        }
        push_bytes(&mut text, chunk.invalid());
    }
    text
}

fn unescape(text: &str) -> Result<Vec<u8>, &'static str> {
    let mut pieces = text.split('%');
    let mut bytes = pieces.next().unwrap_or_default().as_bytes().to_vec();
    for piece in pieces {
        let invalid = "two hexadecimal digits must follow each %";
        let (digits, rest) = piece.split_at_checked(2).ok_or(invalid)?;
        bytes.push(u8::from_str_radix(digits, 16).map_err(|_| invalid)?);
        bytes.extend_from_slice(rest.as_bytes());
    }
    Ok(bytes)
}

/// A key of the module's data. It is shown as its collection and its parts, such as `orders "ann",42`.
///
/// A key does not store its types, so the parts are a guess. An [`Outcome`](super::Outcome) shows its keys by the
/// types that the module declares.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct StoredKey(pub(super) Vec<u8>);

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum KeyPart {
    /// The name of the collection in the first place, and otherwise a string.
    String(String),
    Number(u64),
    Bytes {
        raw: String,
    },
}

impl StoredKey {
    /// Returns the bytes as the module has written them.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    fn parts(&self) -> Vec<KeyPart> {
        let mut parts = Vec::new();
        let mut rest = &self.0[..];
        if let Some(name) = plain_text(collection_in(rest))
            && let Some(encoded) = rest.get(name.len() + 1..)
        {
            parts.push(KeyPart::String(name.to_owned()));
            rest = encoded;
        } else if !rest.is_empty() {
            return vec![KeyPart::Bytes { raw: escape(rest) }];
        }
        let mut unknown = Vec::new();
        while let Some(first) = rest.first() {
            if let Some(part) = KeyPart::take_from(&mut rest) {
                parts.extend(KeyPart::of_bytes(&std::mem::take(&mut unknown)));
                parts.push(part);
            } else {
                unknown.push(*first);
                rest = &rest[1..];
            }
        }
        parts.extend(KeyPart::of_bytes(&unknown));
        parts
    }
}

fn plain_text(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes).ok().filter(|text| !text.is_empty() && !text.contains(char::is_control))
}

impl KeyPart {
    /// Decodes a string or a `u64` at the front of `rest`, and removes its bytes.
    fn take_from(rest: &mut &[u8]) -> Option<Self> {
        if let Some(string) = plain_text(collection_in(rest))
            && let Some(after) = rest[string.len()..].strip_prefix(&STRING_END)
        {
            *rest = after;
            return Some(Self::String(string.to_owned()));
        }
        let (bytes, after) = rest.split_first_chunk()?;
        let number = u64::from_be_bytes(*bytes);
        // Jobs and topics put one byte before a number, so a single byte at the end shows a wrong guess. A larger
        // number is unlikely, and tools in JavaScript would round it.
        if after.len() == 1 || number >= 1 << 53 {
            return None;
        }
        *rest = after;
        Some(Self::Number(number))
    }

    fn of_bytes(bytes: &[u8]) -> Option<Self> {
        if bytes.is_empty() { None } else { Some(Self::Bytes { raw: escape(bytes) }) }
    }
}

impl fmt::Display for StoredKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (position, part) in self.parts().iter().enumerate() {
            match position {
                0 => {}
                1 => f.write_char(' ')?,
                _ => f.write_char(',')?,
            }
            match part {
                KeyPart::String(collection) if position == 0 => f.write_str(collection)?,
                KeyPart::String(string) => write!(f, "{string:?}")?,
                KeyPart::Number(number) => write!(f, "{number}")?,
                KeyPart::Bytes { raw } => f.write_str(raw)?,
            }
        }
        Ok(())
    }
}

impl Serialize for StoredKey {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        // A raw value stays on one line.
        let parts = serde_json::value::to_raw_value(&self.parts()).map_err(S::Error::custom)?;
        parts.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for StoredKey {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut key = Vec::new();
        for (position, part) in Vec::<KeyPart>::deserialize(deserializer)?.into_iter().enumerate() {
            match part {
                KeyPart::String(collection) if position == 0 => {
                    key = quorate_layout::key::collection_prefix(&collection);
                }
                KeyPart::String(string) => {
                    quorate_layout::key::encode_bytes(string.as_bytes(), &mut key);
                }
                KeyPart::Number(number) => key.extend(number.to_be_bytes()),
                KeyPart::Bytes { raw } => key.extend(unescape(&raw).map_err(D::Error::custom)?),
            }
        }
        Ok(Self(key))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::Random;

    fn json(value: &impl Serialize) -> String {
        serde_json::to_string(value).expect("JSON")
    }

    #[test]
    fn usual_keys_and_values_are_readable() {
        let key = StoredKey(b"orders\0ann\0\x01\0\0\0\0\0\0\0\x2a".to_vec());
        assert_eq!(json(&key), r#"["orders","ann",42]"#);
        assert_eq!(key.to_string(), r#"orders "ann",42"#);
        let job = StoredKey(b"jobs\0\0\0\0\0\0\0\0\0\x07".to_vec());
        assert_eq!(json(&job), r#"["jobs",{"raw":"%00"},7]"#);
        assert_eq!(json(&Bytes(br#"{"b":"5 %","a":1.50}"#.to_vec())), r#"{"b":"5 %","a":1.50}"#);
        assert_eq!(json(&Bytes(b"v2 \xff%".to_vec())), r#""v2 %ff%25""#);
    }

    #[test]
    fn formatted_value_keeps_its_bytes() {
        let read: Bytes =
            serde_json::from_str("{ \"a\": [1, \"b \\\" c\\\\\" ],\r\n \"d\": 2 }").expect("JSON");
        assert_eq!(read.0, br#"{"a":[1,"b \" c\\"],"d":2}"#);
    }

    #[test]
    fn any_bytes_survive_as_key_and_as_value() {
        let pieces: [&[u8]; 16] = [
            b"\0",
            b"\0\x01",
            b"\0\0\0\0\0\0\0",
            b"ann",
            b"\xff",
            "я".as_bytes(),
            b"%",
            b"\"",
            b"\\",
            b" ",
            b"null",
            b"7",
            b"[",
            b"]",
            b"\n",
            b"\xc2\x85",
        ];
        let mut random = Random::new(1);
        for _ in 0..20_000 {
            let count = random.below(7);
            let bytes: Vec<u8> =
                (0..count).flat_map(|_| pieces[random.below(16)]).copied().collect();
            let key = StoredKey(bytes.clone());
            assert_eq!(serde_json::from_str::<StoredKey>(&json(&key)).expect("a key"), key);
            let text = Text::of(&bytes);
            assert_eq!(serde_json::from_str::<Text>(&json(&text)).expect("a text"), text);
            let value = Bytes(bytes);
            assert_eq!(serde_json::from_str::<Bytes>(&json(&value)).expect("a value"), value);
        }
    }
}
