//! Reads the value of a condition by the type of its field, and compares the field's JSON with it.

use std::cmp::{Ordering, Reverse};

use quorate_schema::{Field, KeyType, Type};
use serde_json::value::RawValue;

use super::path::{fields_of, part_names};
use crate::key_types::span_of_part;
use crate::pages::Span;

/// The first byte of each [`Operand::Encoded`]. Without it, the span of the largest value would have no end.
const HEAD: &[u8] = &[0];

/// The value of a condition, as a person has written it.
pub(super) struct Literal {
    text: String,
    /// True for a JSON string. It never means null, and means only a string if the field's type is unknown.
    is_quoted: bool,
}

impl Literal {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        if text.starts_with('"') {
            let string = serde_json::from_str(text);
            let text =
                string.map_err(|error| format!("the value is not a JSON string: {error}"))?;
            return Ok(Self { text, is_quoted: true });
        }
        // `a==b`, `a='b'` and `a=b and c=d` would otherwise look for an odd string, and find nothing.
        if text.contains(['=', '<', '>']) || text.starts_with('\'') {
            return Err(
                "a condition has one operator and one value; put a string with = < > or ' \
                        in double quotes"
                    .to_owned(),
            );
        }
        Ok(Self { text: text.to_owned(), is_quoted: false })
    }

    pub(super) fn is_null(&self) -> bool {
        !self.is_quoted && self.text == "null"
    }

    /// Returns the meanings that the value can have in a field of this type, with the most specific one first.
    pub(super) fn operands(&self, ty: &Type) -> Vec<Operand> {
        let text = self.text.as_str();
        let number = || Number::parse(text).map(Operand::Number);
        let encoded = |part: KeyType| Some(Operand::Encoded(part, span_of_part(part, HEAD, text)?));
        let string = || Some(Operand::String(text.to_owned()));
        let meanings = match FieldKind::of(ty) {
            FieldKind::Number => vec![number()],
            FieldKind::Encoded(part) => vec![encoded(part)],
            FieldKind::String | FieldKind::Unknown if self.is_quoted => vec![string()],
            // A module declares the format of a time only at the top level of a row.
            FieldKind::String => vec![encoded(KeyType::DateTime), string()],
            FieldKind::Unknown => vec![
                number(),
                encoded(KeyType::DateTime),
                encoded(KeyType::Timestamp),
                encoded(KeyType::Bool),
                string(),
            ],
            FieldKind::Enum(variants) => {
                let variant = variants.iter().find(|variant| variant.has_name(text));
                let names = variant.map(|variant| variant.names().map(str::to_owned).collect());
                vec![names.map(Operand::Variant)]
            }
            FieldKind::Null | FieldKind::Compound => Vec::new(),
        };
        meanings.into_iter().flatten().collect()
    }
}

/// Lists, for an error, the values that the field at `path` can be compared with.
pub(super) fn expected(ty: &Type, path: &str) -> Vec<String> {
    match FieldKind::of(ty) {
        FieldKind::Number => vec!["a number".to_owned()],
        FieldKind::Encoded(part) => vec![part.expected()],
        FieldKind::Enum(variants) => {
            variants.iter().flat_map(Field::names).map(str::to_owned).collect()
        }
        FieldKind::Compound => {
            let names = part_names(ty);
            let example = names.first().map_or("KEY", String::as_str);
            vec![format!("a longer path, such as {path}.{example}")]
        }
        FieldKind::String | FieldKind::Unknown | FieldKind::Null => Vec::new(),
    }
}

/// The way in which the values of a type are compared.
enum FieldKind<'a> {
    Number,
    String,
    /// A time, date, UUID or boolean, which is written and sorted as in a key.
    Encoded(KeyType),
    Enum(&'a [Field]),
    /// The module does not describe the type, as for an enum with `#[serde(tag)]`. The JSON of each row decides.
    Unknown,
    Null,
    /// An object, map or tuple, of which only the parts can be compared.
    Compound,
}

impl<'a> FieldKind<'a> {
    fn of(ty: &'a Type) -> Self {
        if let Type::Enum(variants) = ty {
            return Self::Enum(variants);
        }
        match ty.scalar_name() {
            None => Self::Compound,
            Some("any") => Self::Unknown,
            Some("null") => Self::Null,
            Some("f32" | "f64" | "decimal") => Self::Number,
            Some(name) => match KeyType::named(name) {
                Some(KeyType::Unsigned { .. } | KeyType::Signed { .. }) => Self::Number,
                // A row has its bytes in base64, and a list shows them so.
                Some(KeyType::String | KeyType::Bytes) | None => Self::String,
                Some(part) => Self::Encoded(part),
            },
        }
    }
}

#[derive(Debug)]
pub(super) enum Operand {
    Number(Number),
    String(String),
    /// Equals each value whose encoding as a key lies in the span. A day thus equals all its times.
    Encoded(KeyType, Span),
    /// Equals the variant with one of these names, whatever its content.
    Variant(Vec<String>),
    /// Equals each value except null.
    NotNull,
}

impl Operand {
    /// Tells whether the field's value is less than this operand, equal or greater. Returns `None` if the two cannot be
    /// compared.
    pub(super) fn compare(&self, json: &RawValue) -> Option<Ordering> {
        let is_string = json.get().starts_with('"');
        let string: Option<String> =
            if is_string { serde_json::from_str(json.get()).ok() } else { None };
        let raw = json.get();
        let text = string.as_deref().unwrap_or(raw);
        let equal_if = |is_equal: bool| if is_equal { Some(Ordering::Equal) } else { None };
        match self {
            // A decimal is stored as a string.
            Self::Number(number) => Some(Number::parse(text)?.cmp(number)),
            Self::String(other) => Some(string.as_ref()?.cmp(other)),
            // A string of digits is not a timestamp, which is always stored as a number.
            Self::Encoded(KeyType::Timestamp, _) if is_string => None,
            Self::Encoded(part, Span { start, end }) => {
                let encoded = [HEAD, &part.encode(text)?].concat();
                Some(if encoded < *start {
                    Ordering::Less
                } else if encoded < *end {
                    Ordering::Equal
                } else {
                    Ordering::Greater
                })
            }
            Self::Variant(names) if is_string => equal_if(names.iter().any(|name| name == text)),
            // A variant with content is an object, with the variant's name as its only field.
            Self::Variant(names) => {
                equal_if(fields_of(json).keys().any(|name| names.contains(name)))
            }
            Self::NotNull => equal_if(raw != "null"),
        }
    }
}

/// An exact decimal number. Neither a float nor an integer could hold each of `u128`, `f64` and `Decimal`.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Number {
    Negative(Reverse<Magnitude>),
    Zero,
    Positive(Magnitude),
}

/// The number `0.DIGITS` times ten to the power of `exponent`.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Magnitude {
    exponent: i64,
    /// Neither the first digit nor the last is zero.
    digits: String,
}

impl Number {
    /// Parses the syntax of JSON. So `01234` is not a number, but perhaps a postal code.
    fn parse(text: &str) -> Option<Self> {
        let unsigned = text.strip_prefix('-').unwrap_or(text);
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, "0"));
        let is_digits =
            |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
        let has_leading_zero = whole.len() > 1 && whole.starts_with('0');
        if !is_digits(whole) || !is_digits(fraction) || has_leading_zero {
            return None;
        }
        let exponent = i64::from(exponent.parse::<i32>().ok()?);
        let all_digits = [whole, fraction].concat();
        let significant = all_digits.trim_start_matches('0');
        if significant.is_empty() {
            return Some(Self::Zero);
        }
        let magnitude = Magnitude {
            exponent: exponent + significant.len() as i64 - fraction.len() as i64,
            digits: significant.trim_end_matches('0').to_owned(),
        };
        let is_negative = text.starts_with('-');
        Some(if is_negative {
            Self::Negative(Reverse(magnitude))
        } else {
            Self::Positive(magnitude)
        })
    }
}
