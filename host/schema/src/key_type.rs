//! [`KeyType`] converts one part of a key between its bytes and its text. All tools that know the types of a key use it.
//!
//! A key consists of *parts*: one for a plain key, and several for a tuple. protocol/layout/src/key.rs has the encoding.

use std::slice;

use chrono::{DateTime, Datelike as _, NaiveDate, SecondsFormat, Utc};
use quorate_layout::key::{decode_bytes, encode_bytes, flip_sign};
use uuid::Uuid;

/// The type of one part of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyType {
    Unsigned {
        bytes: usize,
    },
    Signed {
        bytes: usize,
    },
    Bool,
    String,
    Bytes,
    /// Bytes of a fixed length, which need no end marker.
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

impl KeyType {
    /// Returns `None` for an unknown name, such as that of an author's own encoding.
    pub fn named(name: &str) -> Option<Self> {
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

    /// Describes the type in an error.
    pub fn expected(self) -> String {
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

    /// Decodes a part from the front of `encoded`, and removes its bytes.
    pub fn decode(self, encoded: &mut &[u8]) -> Option<String> {
        Some(match self {
            Self::Unsigned { bytes } => take_unsigned(encoded, bytes)?.to_string(),
            Self::Signed { bytes } => take_signed(encoded, bytes)?.to_string(),
            Self::Bool => (take_unsigned(encoded, 1)? != 0).to_string(),
            Self::String => String::from_utf8(decode_bytes(encoded)?).ok()?,
            Self::Bytes => format!("0x{}", hex::encode(decode_bytes(encoded)?)),
            Self::Array { bytes } => format!("0x{}", hex::encode(encoded.split_off(..bytes)?)),
            Self::Uuid => Uuid::from_slice(encoded.split_off(..16)?).ok()?.to_string(),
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
    pub fn take_magnitude(self, encoded: &mut &[u8]) -> Option<u128> {
        match self {
            Self::Unsigned { bytes } => take_unsigned(encoded, bytes),
            Self::Signed { bytes } => take_signed(encoded, bytes).map(i128::unsigned_abs),
            _ => None,
        }
    }

    /// The reverse of [`Self::decode`]. Returns `None` if the text is not a value of this type.
    pub fn encode(self, text: &str) -> Option<Vec<u8>> {
        match self {
            Self::Unsigned { bytes } => encode_unsigned(text.parse().ok()?, bytes),
            Self::Signed { bytes } => encode_signed(text.parse().ok()?, bytes),
            Self::Bool => Some(vec![u8::from(text.parse::<bool>().ok()?)]),
            Self::String => Some(escaped(text.as_bytes())),
            Self::Bytes => Some(escaped(&parse_hex(text)?)),
            Self::Array { bytes } => parse_hex(text).filter(|array| array.len() == bytes),
            Self::Uuid => {
                // Other spellings, such as one without hyphens, may be strings.
                let id = Uuid::try_parse(text).ok().filter(|id| id.to_string() == text)?;
                Some(id.as_bytes().to_vec())
            }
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
    pub fn encodings(text: &str) -> impl Iterator<Item = Vec<u8>> {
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
}

fn take_unsigned(encoded: &mut &[u8], bytes: usize) -> Option<u128> {
    Some(encoded.split_off(..bytes)?.iter().fold(0, |number, byte| number << 8 | u128::from(*byte)))
}

fn take_signed(encoded: &mut &[u8], bytes: usize) -> Option<i128> {
    let (&(mut first), others) = encoded.split_off(..bytes)?.split_first()?;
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

fn escaped(bytes: &[u8]) -> Vec<u8> {
    let mut encoded = Vec::new();
    encode_bytes(bytes, &mut encoded);
    encoded
}

fn parse_hex(text: &str) -> Option<Vec<u8>> {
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
