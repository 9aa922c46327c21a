//! Converts between keys and text, if the module has declared the types of the key. Without a declaration,
//! `key_text.rs` first guesses the type of each part.
//!
//! The text of several parts has commas between them. A part with a comma is then written as a string of JSON.

use std::ops::Range;

use chrono::{DateTime, SecondsFormat};
use quorate_layout::key::STRING_END;
use quorate_schema::KeyType;

use crate::pages::Span;

/// The seconds since 1970 of the years 0 to 9999, whose texts sort like the times.
const SORTED_SECONDS: Range<i64> = -62_167_219_200..253_402_300_800;

/// The types of the parts of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyTypes(Vec<KeyType>);

impl KeyTypes {
    /// Returns `None` if one of the names is unknown, such as that of an author's own encoding.
    pub fn new(names: &[String]) -> Option<Self> {
        let parts: Option<Vec<_>> = names.iter().map(|name| KeyType::named(name)).collect();
        parts.map(Self)
    }

    /// Decodes a key from the front of `encoded`, and removes its bytes. Returns the text of each part.
    pub fn decode(&self, encoded: &mut &[u8]) -> Option<Vec<String>> {
        self.0.iter().map(|part| part.decode(encoded)).collect()
    }

    /// Returns the text of each part, if `encoded` is exactly one key.
    pub fn decode_whole(&self, mut encoded: &[u8]) -> Option<Vec<String>> {
        let parts = self.decode(&mut encoded)?;
        if encoded.is_empty() { Some(parts) } else { None }
    }

    /// Encodes a key, or only its first parts.
    ///
    /// # Errors
    /// If the text has too many parts, or a part of another type.
    pub fn encode(&self, text: &str) -> Result<Vec<u8>, String> {
        self.encode_parts(&self.split(text)?)
    }

    /// Returns the keys that have `head`, and then this value, or these first parts of a tuple.
    pub(crate) fn span_of_value(&self, head: &[u8], text: &str) -> Result<Span, String> {
        self.span_of_parts(head, &self.split(text)?, span_of_part)
    }

    /// Returns the keys that have `head`, and then a value whose text begins with `text`. Only a string, bytes or a time
    /// can be incomplete.
    pub(crate) fn span_of_prefix(&self, head: &[u8], text: &str) -> Result<Span, String> {
        match text.strip_suffix(',') {
            Some(complete) if self.0.len() > 1 => self.span_of_value(head, complete),
            _ => self.span_of_parts(head, &self.split(text)?, span_of_part_prefix),
        }
    }

    fn span_of_parts(
        &self,
        head: &[u8],
        texts: &[String],
        span_of_last: fn(KeyType, &[u8], &str) -> Option<Span>,
    ) -> Result<Span, String> {
        let (last, first) = texts.split_last().expect("a text has at least one part");
        let head = [head, &self.encode_parts(first)?].concat();
        let last_type = self.0[first.len()];
        span_of_last(last_type, &head, last).ok_or_else(|| mismatch(last_type, last))
    }

    pub(crate) fn parts(&self) -> &[KeyType] {
        &self.0
    }

    pub(crate) fn encode_parts(&self, texts: &[String]) -> Result<Vec<u8>, String> {
        let mut encoded = Vec::new();
        for (part, text) in self.0.iter().zip(texts) {
            encoded.extend(part.encode(text).ok_or_else(|| mismatch(*part, text))?);
        }
        Ok(encoded)
    }

    /// Returns the text of at least one part, and of at most as many as the key has.
    fn split(&self, text: &str) -> Result<Vec<String>, String> {
        let count = self.0.len();
        // A key with a single part needs no quotes: any comma belongs to that part. But a list shows the string 42 in
        // quotes, so they are accepted.
        if count == 1 {
            let unquoted: Option<String> = serde_json::from_str(text).ok();
            return Ok(vec![unquoted.unwrap_or_else(|| text.to_owned())]);
        }
        match split_at_commas(text) {
            Some(texts) if texts.len() <= count => Ok(texts),
            _ => Err(format!(
                "expected up to {count} values with commas between them, but found {text:?}"
            )),
        }
    }
}

/// Splits `ann, "a,b"` into `ann` and `a,b`. Returns `None` if the quotes of a part are wrong.
fn split_at_commas(mut text: &str) -> Option<Vec<String>> {
    let mut texts = Vec::new();
    loop {
        let end = if text.starts_with('"') {
            let mut strings = serde_json::Deserializer::from_str(text).into_iter::<String>();
            texts.push(strings.next()?.ok()?);
            strings.byte_offset()
        } else {
            let end = text.find(',').unwrap_or(text.len());
            texts.push(text[..end].trim().to_owned());
            end
        };
        match &text[end..] {
            "" => return Some(texts),
            rest => text = rest.strip_prefix(',')?.trim_start(),
        }
    }
}

fn mismatch(part: KeyType, text: &str) -> String {
    format!("expected {}, but found {text:?}", part.expected())
}

/// Returns the keys that have `head`, and then a part with this value. A *period* in UTC, such as `2026-03` or
/// `2026-03-01T09`, stands for all its times.
pub(crate) fn span_of_part(part: KeyType, head: &[u8], text: &str) -> Option<Span> {
    // These are the lengths of a year, a month, a day, an hour, a minute and a second.
    let is_period = match part {
        KeyType::Timestamp | KeyType::DateTime => [4, 7, 10, 13, 16, 19].contains(&text.len()),
        KeyType::Date => [4, 7].contains(&text.len()),
        _ => false,
    };
    if is_period {
        return span_of_part_prefix(part, head, text);
    }
    Some(Span::with_prefix([head, &part.encode(text)?].concat()))
}

/// Returns the keys that have `head`, and then a part whose text begins with `text`.
pub(crate) fn span_of_part_prefix(part: KeyType, head: &[u8], text: &str) -> Option<Span> {
    // A timestamp can also be written as a number, but nobody means the first milliseconds of 1970.
    let is_year = part == KeyType::Timestamp && text.len() <= 4;
    if !is_year && let Some(mut encoded) = part.encode(text) {
        if matches!(part, KeyType::String | KeyType::Bytes) {
            encoded.truncate(encoded.len() - STRING_END.len());
        }
        return Some(Span::with_prefix([head, &encoded].concat()));
    }
    let start = first_second(|time| time >= text);
    let end = first_second(|time| time > text && !time.starts_with(text));
    if start == end {
        return None;
    }
    let key_at = |second| Some([head, &encode_second(part, second)?].concat());
    Some(Span { start: key_at(start)?, end: key_at(end)? })
}

/// Returns `None` unless the part is a time or date.
fn encode_second(part: KeyType, second: i64) -> Option<Vec<u8>> {
    match part {
        KeyType::Timestamp => part.encode(&(second.max(0) * 1_000_000).to_string()),
        KeyType::Date => {
            part.encode(&DateTime::from_timestamp(second, 0)?.date_naive().to_string())
        }
        KeyType::DateTime => KeyType::Signed { bytes: 8 }.encode(&second.to_string()),
        _ => None,
    }
}

/// Finds the first second whose text `is_reached`, by a binary search.
fn first_second(is_reached: impl Fn(&str) -> bool) -> i64 {
    let Range { mut start, mut end } = SORTED_SECONDS;
    while start < end {
        let middle = start + (end - start) / 2;
        let time = DateTime::from_timestamp(middle, 0).expect("the year has four digits");
        if is_reached(&time.to_rfc3339_opts(SecondsFormat::Secs, true)) {
            end = middle;
        } else {
            start = middle + 1;
        }
    }
    start
}
