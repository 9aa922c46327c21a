//! Converts between keys and text, if the module has declared the types of the key. Without a declaration,
//! `key_text.rs` first guesses the type of each part.
//!
//! A key consists of *parts*: one for a plain key, and several for a tuple. protocol/layout/src/key.rs has the encoding.
//! The text of several parts has commas between them. A part with a comma is then written as a string of JSON.

use std::ops::Range;
use std::slice;

use chrono::{DateTime, Datelike as _, NaiveDate, SecondsFormat, Utc};
use quorate_layout::key::{STRING_END, decode_bytes, encode_bytes, flip_sign};
use quorate_protocol::SessionId;

use crate::pages::Span;

/// The seconds since 1970 of the years 0 to 9999, whose texts sort like the times.
const SORTED_SECONDS: Range<i64> = -62_167_219_200..253_402_300_800;

/// The types of the parts of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyTypes(Vec<PartType>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PartType {
    Unsigned {
        bytes: usize,
    },
    Signed {
        bytes: usize,
    },
    Bool,
    String,
    Bytes,
    /// Bytes of a fixed length, which need no [`STRING_END`].
    Array {
        bytes: usize,
    },
    Uuid,
    /// Microseconds since 1970, as a `u64`.
    Timestamp,
    /// Days since the year 1, as an `i32`.
    Date,
    /// Seconds since 1970 as an `i64`, and nanoseconds as a `u32`.
    DateTime,
}

impl KeyTypes {
    /// Returns `None` if one of the names is unknown, such as that of an author's own encoding.
    pub fn new(names: &[String]) -> Option<Self> {
        let parts: Option<Vec<_>> = names.iter().map(|name| PartType::named(name)).collect();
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
        self.span_of_parts(head, &self.split(text)?, PartType::span_of_value)
    }

    /// Returns the keys that have `head`, and then a value whose text begins with `text`. Only a string, bytes or a time
    /// can be incomplete.
    pub(crate) fn span_of_prefix(&self, head: &[u8], text: &str) -> Result<Span, String> {
        match text.strip_suffix(',') {
            Some(complete) if self.0.len() > 1 => self.span_of_value(head, complete),
            _ => self.span_of_parts(head, &self.split(text)?, PartType::span),
        }
    }

    fn span_of_parts(
        &self,
        head: &[u8],
        texts: &[String],
        span_of_last: fn(PartType, &[u8], &str) -> Option<Span>,
    ) -> Result<Span, String> {
        let (last, first) = texts.split_last().expect("a text has at least one part");
        let head = [head, &self.encode_parts(first)?].concat();
        let last_type = self.0[first.len()];
        span_of_last(last_type, &head, last).ok_or_else(|| last_type.mismatch(last))
    }

    pub(crate) fn parts(&self) -> &[PartType] {
        &self.0
    }

    pub(crate) fn encode_parts(&self, texts: &[String]) -> Result<Vec<u8>, String> {
        let mut encoded = Vec::new();
        for (part, text) in self.0.iter().zip(texts) {
            encoded.extend(part.encode(text).ok_or_else(|| part.mismatch(text))?);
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

impl PartType {
    pub(crate) fn named(name: &str) -> Option<Self> {
        Some(match name {
            "u8" => Self::Unsigned { bytes: 1 },
            "u16" => Self::Unsigned { bytes: 2 },
            "u32" => Self::Unsigned { bytes: 4 },
            "u64" => Self::Unsigned { bytes: 8 },
            "u128" => Self::Unsigned { bytes: 16 },
            "i8" => Self::Signed { bytes: 1 },
            "i16" => Self::Signed { bytes: 2 },
            "i32" => Self::Signed { bytes: 4 },
            "i64" => Self::Signed { bytes: 8 },
            "i128" => Self::Signed { bytes: 16 },
            "bool" => Self::Bool,
            "string" => Self::String,
            "bytes" => Self::Bytes,
            "uuid" => Self::Uuid,
            "timestamp" => Self::Timestamp,
            "date" => Self::Date,
            "date-time" => Self::DateTime,
            _ => Self::Array { bytes: name.strip_prefix("array-")?.parse().ok()? },
        })
    }

    fn mismatch(self, text: &str) -> String {
        format!("expected {}, but found {text:?}", self.expected())
    }

    /// Describes the type in an error.
    pub(crate) fn expected(self) -> String {
        match self {
            Self::Unsigned { bytes } => format!("an unsigned integer of {} bits", 8 * bytes),
            Self::Signed { bytes } => format!("an integer of {} bits", 8 * bytes),
            Self::Bool => "true or false".to_owned(),
            Self::String => "a string".to_owned(),
            Self::Bytes => "bytes such as 0x00ff".to_owned(),
            Self::Array { bytes } => format!("0x and {} hexadecimal digits", 2 * bytes),
            Self::Uuid => "a UUID".to_owned(),
            Self::Timestamp | Self::DateTime => "a time such as 2020-01-02T03:04:05Z".to_owned(),
            Self::Date => "a date such as 2020-01-02".to_owned(),
        }
    }

    pub(crate) fn decode(self, encoded: &mut &[u8]) -> Option<String> {
        Some(match self {
            Self::Unsigned { bytes } => take_unsigned(encoded, bytes)?.to_string(),
            Self::Signed { bytes } => take_signed(encoded, bytes)?.to_string(),
            Self::Bool => (take_unsigned(encoded, 1)? != 0).to_string(),
            Self::String => String::from_utf8(decode_bytes(encoded)?).ok()?,
            Self::Bytes => format!("0x{}", hex::encode(decode_bytes(encoded)?)),
            Self::Array { bytes } => format!("0x{}", hex::encode(take(encoded, bytes)?)),
            // `SessionId` serves here only to format 16 bytes as a UUID.
            Self::Uuid => SessionId(take(encoded, 16)?.try_into().ok()?).to_string(),
            Self::Timestamp => {
                let micros = take_unsigned(encoded, 8)?;
                match i64::try_from(micros).ok().and_then(DateTime::from_timestamp_micros) {
                    Some(time) => show_time(time),
                    // The time is beyond the calendar. Modules use such a time for "never".
                    None => micros.to_string(),
                }
            }
            Self::Date => {
                let days = take_signed(encoded, 4)?.try_into().ok()?;
                NaiveDate::from_num_days_from_ce_opt(days)?.to_string()
            }
            Self::DateTime => {
                let seconds = take_signed(encoded, 8)?.try_into().ok()?;
                let nanos = take_unsigned(encoded, 4)?.try_into().ok()?;
                show_time(DateTime::from_timestamp(seconds, nanos)?)
            }
        })
    }

    /// Takes an integer of this type from the front of `encoded`, and returns its absolute value.
    pub(crate) fn take_magnitude(self, encoded: &mut &[u8]) -> Option<u128> {
        match self {
            Self::Unsigned { bytes } => take_unsigned(encoded, bytes),
            Self::Signed { bytes } => take_signed(encoded, bytes).map(i128::unsigned_abs),
            _ => None,
        }
    }

    pub(crate) fn encode(self, text: &str) -> Option<Vec<u8>> {
        match self {
            Self::Unsigned { bytes } => encode_unsigned(text.parse().ok()?, bytes),
            Self::Signed { bytes } => encode_signed(text.parse().ok()?, bytes),
            Self::Bool => Some(vec![u8::from(text.parse::<bool>().ok()?)]),
            Self::String => Some(escaped(text.as_bytes())),
            Self::Bytes => Some(escaped(&parse_hex(text)?)),
            Self::Array { bytes } => parse_hex(text).filter(|array| array.len() == bytes),
            Self::Uuid => text.parse().ok().map(|SessionId(id)| id.to_vec()),
            Self::Timestamp => encode_unsigned(parse_micros(text)?.into(), 8),
            Self::Date => {
                let date: NaiveDate = text.parse().ok()?;
                encode_signed(date.num_days_from_ce().into(), 4)
            }
            Self::DateTime => {
                let time = DateTime::parse_from_rfc3339(text).ok()?;
                let seconds = encode_signed(time.timestamp().into(), 8)?;
                let nanos = encode_unsigned(time.timestamp_subsec_nanos().into(), 4)?;
                Some([seconds, nanos].concat())
            }
        }
    }

    /// Returns the encoding of `text` in each type that can have this text.
    pub(crate) fn encodings(text: &str) -> impl Iterator<Item = Vec<u8>> {
        let integers =
            [1, 2, 4, 8, 16].map(|bytes| [Self::Unsigned { bytes }, Self::Signed { bytes }]);
        let others = [
            Self::Bool,
            Self::String,
            Self::Bytes,
            Self::Uuid,
            Self::Timestamp,
            Self::Date,
            Self::DateTime,
        ];
        let parts = integers.into_iter().flatten().chain(others);
        parts.filter_map(|part| part.encode(text)).chain(parse_hex(text))
    }

    /// Returns the keys that have `head`, and then a part with this value. A *period* in UTC, such as `2026-03` or
    /// `2026-03-01T09`, stands for all its times.
    pub(crate) fn span_of_value(self, head: &[u8], text: &str) -> Option<Span> {
        // These are the lengths of a year, a month, a day, an hour, a minute and a second.
        let is_period = match self {
            Self::Timestamp | Self::DateTime => [4, 7, 10, 13, 16, 19].contains(&text.len()),
            Self::Date => [4, 7].contains(&text.len()),
            _ => false,
        };
        if is_period {
            return self.span(head, text);
        }
        Some(Span::with_prefix([head, &self.encode(text)?].concat()))
    }

    /// Returns the keys that have `head`, and then a part of this type whose text begins with `text`.
    pub(crate) fn span(self, head: &[u8], text: &str) -> Option<Span> {
        // A timestamp can also be written as a number, but nobody means the first milliseconds of 1970.
        let is_year = self == Self::Timestamp && text.len() <= 4;
        if !is_year && let Some(mut encoded) = self.encode(text) {
            if matches!(self, Self::String | Self::Bytes) {
                encoded.truncate(encoded.len() - STRING_END.len());
            }
            return Some(Span::with_prefix([head, &encoded].concat()));
        }
        let start = first_second(|time| time >= text);
        let end = first_second(|time| time > text && !time.starts_with(text));
        if start == end {
            return None;
        }
        let key_at = |second| Some([head, &self.encode_second(second)?].concat());
        Some(Span { start: key_at(start)?, end: key_at(end)? })
    }

    /// Returns `None` unless this is the type of a time or date.
    fn encode_second(self, second: i64) -> Option<Vec<u8>> {
        match self {
            Self::Timestamp => encode_unsigned(u128::try_from(second).unwrap_or(0) * 1_000_000, 8),
            Self::Date => {
                encode_signed(DateTime::from_timestamp(second, 0)?.num_days_from_ce().into(), 4)
            }
            Self::DateTime => encode_signed(second.into(), 8),
            _ => None,
        }
    }
}

/// Finds the first second whose text `is_reached`, by a binary search.
fn first_second(is_reached: impl Fn(&str) -> bool) -> i64 {
    let Range { mut start, mut end } = SORTED_SECONDS;
    while start < end {
        let middle = start + (end - start) / 2;
        let time = DateTime::from_timestamp(middle, 0).expect("the year has four digits");
        if is_reached(&show_time(time)) {
            end = middle;
        } else {
            start = middle + 1;
        }
    }
    start
}

fn take<'a>(encoded: &mut &'a [u8], bytes: usize) -> Option<&'a [u8]> {
    let (taken, rest) = encoded.split_at_checked(bytes)?;
    *encoded = rest;
    Some(taken)
}

fn take_unsigned(encoded: &mut &[u8], bytes: usize) -> Option<u128> {
    Some(take(encoded, bytes)?.iter().fold(0, |number, byte| number << 8 | u128::from(*byte)))
}

fn take_signed(encoded: &mut &[u8], bytes: usize) -> Option<i128> {
    let (&(mut first), others) = take(encoded, bytes)?.split_first()?;
    flip_sign(slice::from_mut(&mut first));
    let sign = i128::from(first.cast_signed());
    Some(others.iter().fold(sign, |high, byte| high << 8 | i128::from(*byte)))
}

/// Returns `None` if the number does not fit.
fn encode_unsigned(number: u128, bytes: usize) -> Option<Vec<u8>> {
    let all_bytes = number.to_be_bytes();
    let (high, low) = all_bytes.split_at(all_bytes.len() - bytes);
    if high.iter().all(|byte| *byte == 0) { Some(low.to_vec()) } else { None }
}

/// Returns `None` if the number does not fit.
fn encode_signed(number: i128, bytes: usize) -> Option<Vec<u8>> {
    let fits = matches!(number >> (8 * bytes - 1), 0 | -1);
    if !fits {
        return None;
    }
    let mut encoded = number.to_be_bytes()[size_of::<i128>() - bytes..].to_vec();
    flip_sign(&mut encoded);
    Some(encoded)
}

pub(crate) fn escaped(bytes: &[u8]) -> Vec<u8> {
    let mut encoded = Vec::new();
    encode_bytes(bytes, &mut encoded);
    encoded
}

pub(crate) fn parse_hex(text: &str) -> Option<Vec<u8>> {
    hex::decode(text.strip_prefix("0x")?).ok()
}

fn show_time(time: DateTime<Utc>) -> String {
    time.to_rfc3339_opts(SecondsFormat::AutoSi, true)
}

/// Parses a time, or a number of microseconds since 1970. Refuses a time with a fraction of a microsecond.
fn parse_micros(text: &str) -> Option<u64> {
    let Ok(time) = DateTime::parse_from_rfc3339(text) else { return text.parse().ok() };
    if !time.timestamp_subsec_nanos().is_multiple_of(1000) {
        return None;
    }
    time.timestamp_micros().try_into().ok()
}
