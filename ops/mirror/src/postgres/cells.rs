//! Chooses the type of a column, and converts a value to a text that PostgreSQL accepts for this type.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use chrono::{DateTime, Datelike as _, FixedOffset, NaiveDate, SecondsFormat, Timelike as _};
use quorate_schema::Type;
use serde_json::Value;

/// Times and dates outside these years are shown as infinite. Modules use such times for "never".
const YEARS: std::ops::RangeInclusive<i32> = 1..=9999;
/// PostgreSQL takes every number of JSON that has at most so many characters, and three digits in its exponent.
const NUMBER_CHARS_MAX: usize = 1000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SqlType {
    Boolean,
    Integer,
    Bigint,
    Numeric,
    Real,
    Double,
    Text,
    Uuid,
    Bytea,
    Date,
    Timestamp,
    Jsonb,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Cell {
    /// `None` is NULL.
    pub(super) text: Option<String>,
    /// False if the column cannot hold the value. `text` is then a similar value, or NULL.
    pub(super) is_exact: bool,
}

impl Cell {
    pub(super) const NULL: Self = Self { text: None, is_exact: true };
    pub(super) const UNFIT: Self = Self { text: None, is_exact: false };

    fn new(text: impl Into<String>, is_exact: bool) -> Self {
        Self { text: Some(text.into()), is_exact }
    }

    fn if_valid(text: &str, is_valid: bool) -> Self {
        if is_valid { Self::new(text, true) } else { Self::UNFIT }
    }

    fn infinite(is_early: bool) -> Self {
        Self::new(if is_early { "-infinity" } else { "infinity" }, false)
    }
}

impl SqlType {
    /// Returns the name, as `format_type` of PostgreSQL writes it.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Boolean => "boolean",
            Self::Integer => "integer",
            Self::Bigint => "bigint",
            Self::Numeric => "numeric",
            Self::Real => "real",
            Self::Double => "double precision",
            Self::Text => "text",
            Self::Uuid => "uuid",
            Self::Bytea => "bytea",
            Self::Date => "date",
            Self::Timestamp => "timestamp with time zone",
            Self::Jsonb => "jsonb",
        }
    }

    pub(super) fn named(name: &str) -> Option<Self> {
        use SqlType::*;
        [Boolean, Integer, Bigint, Numeric, Real, Double, Text, Uuid, Bytea, Date, Timestamp, Jsonb]
            .into_iter()
            .find(|ty| ty.name() == name)
    }

    /// Returns the type for a scalar or a part of a key, such as `u32`.
    fn of_scalar(name: &str) -> Self {
        match name {
            "bool" => Self::Boolean,
            "u8" | "u16" | "i8" | "i16" | "i32" => Self::Integer,
            "u32" | "i64" => Self::Bigint,
            "u64" | "u128" | "i128" | "decimal" => Self::Numeric,
            "f32" => Self::Real,
            "f64" => Self::Double,
            "string" | "char" => Self::Text,
            "uuid" => Self::Uuid,
            "date" => Self::Date,
            "timestamp" | "date-time" => Self::Timestamp,
            _ if name == "bytes" || name.starts_with("array-") => Self::Bytea,
            _ => Self::Jsonb,
        }
    }

    /// Returns the type that all alternatives of a stored type have, apart from null, or else `jsonb`.
    pub(super) fn of(ty: &Type) -> Self {
        let of_alternative = |ty: &Type| match ty {
            Type::Enum(variants) if variants.iter().all(|variant| variant.ty == Type::Null) => {
                Self::Text
            }
            ty => ty.scalar_name().map_or(Self::Jsonb, Self::of_scalar),
        };
        let alternatives = ty.alternatives().into_iter().filter(|ty| **ty != Type::Null);
        let common = |first, second| if first == second { first } else { Self::Jsonb };
        alternatives.map(of_alternative).reduce(common).unwrap_or(Self::Jsonb)
    }

    fn is_number(self) -> bool {
        matches!(self, Self::Integer | Self::Bigint | Self::Numeric | Self::Real | Self::Double)
    }

    /// Returns true if a column of this type can show some values of the type `other`, with the same meaning.
    pub(super) fn can_show(self, other: Self) -> bool {
        match self {
            Self::Text => matches!(other, Self::Uuid | Self::Date | Self::Jsonb),
            Self::Jsonb => !matches!(other, Self::Bytea | Self::Timestamp),
            _ => self.is_number() && other.is_number(),
        }
    }

    /// Converts the text of a cell of the type `from`, which this type [can show](Self::can_show). Returns `None`
    /// unless the result has the same value.
    pub(super) fn convert(self, from: Self, text: &str) -> Option<String> {
        // Integers have no exponent.
        let plain = match from {
            Self::Real | Self::Double => text.parse::<f64>().ok()?.to_string(),
            _ => text.to_owned(),
        };
        let cell = match (from, self) {
            (Self::Jsonb, _) => self.cell_of_json(&plain),
            (_, Self::Jsonb) if from.is_number() || from == Self::Boolean => of_jsonb(&plain),
            _ => self.cell_of_text(&plain),
        };
        let is_rounded = match self {
            Self::Real => f64::from(plain.parse::<f32>().ok()?).to_string() != plain,
            Self::Double => plain.parse::<f64>().ok()?.to_string() != plain,
            _ => false,
        };
        cell.text.filter(|_| cell.is_exact && !is_rounded)
    }

    /// Converts a value in JSON, without white space around it.
    pub(super) fn cell_of_json(self, json: &str) -> Cell {
        if json == "null" {
            return Cell::NULL;
        }
        if self == Self::Jsonb {
            return of_jsonb(json);
        }
        // The parser would format an error for each value that is not a string.
        let string =
            if json.starts_with('"') { serde_json::from_str::<String>(json).ok() } else { None };
        match (self, string) {
            (Self::Bytea, Some(text)) => {
                STANDARD.decode(text).map_or(Cell::UNFIT, |bytes| of_bytes(&bytes))
            }
            (Self::Bytea, None) => {
                serde_json::from_str::<Vec<u8>>(json).map_or(Cell::UNFIT, |bytes| of_bytes(&bytes))
            }
            (_, Some(text)) => self.cell_of_text(&text),
            (Self::Text, None) => Cell::UNFIT,
            (_, None) => self.cell_of_text(json),
        }
    }

    /// Converts the text of a scalar, such as a part of a key.
    pub(super) fn cell_of_text(self, text: &str) -> Cell {
        match self {
            Self::Boolean => Cell::if_valid(text, text.parse::<bool>().is_ok()),
            Self::Integer => Cell::if_valid(text, text.parse::<i32>().is_ok()),
            Self::Bigint => Cell::if_valid(text, text.parse::<i64>().is_ok()),
            Self::Numeric => {
                let has_only_digits = text.chars().all(|char| "-.0123456789".contains(char));
                let is_number = has_only_digits && text.parse::<f64>().is_ok();
                Cell::if_valid(text, is_number && text.len() <= NUMBER_CHARS_MAX)
            }
            // Written again, because PostgreSQL refuses a text that rounds to zero or to infinity.
            Self::Real => text
                .parse::<f32>()
                .map_or(Cell::UNFIT, |number| Cell::new(format!("{number:e}"), true)),
            Self::Double => text
                .parse::<f64>()
                .map_or(Cell::UNFIT, |number| Cell::new(format!("{number:e}"), true)),
            Self::Text => Cell::new(text.replace('\0', "\u{fffd}"), !text.contains('\0')),
            Self::Uuid => {
                let groups =
                    text.split('-').map(|group| hex::decode(group).map_or(0, |bytes| bytes.len()));
                Cell::if_valid(text, groups.eq([4, 2, 2, 2, 6]))
            }
            Self::Bytea => match text.strip_prefix("0x").map(hex::decode) {
                Some(Ok(bytes)) => of_bytes(&bytes),
                _ => Cell::UNFIT,
            },
            Self::Date => match text.parse::<NaiveDate>() {
                Ok(date) if YEARS.contains(&date.year()) => Cell::new(date.to_string(), true),
                Ok(date) => Cell::infinite(date.year() < *YEARS.start()),
                Err(_) => Cell::UNFIT,
            },
            Self::Timestamp => match text.parse() {
                Ok(micros) => of_micros(micros),
                Err(_) => text.parse().map_or(Cell::UNFIT, of_time),
            },
            Self::Jsonb => of_jsonb(&Value::from(text).to_string()),
        }
    }
}

pub(super) fn of_bytes(bytes: &[u8]) -> Cell {
    Cell::new(format!("\\x{}", hex::encode(bytes)), true)
}

pub(super) fn of_micros(micros: u64) -> Cell {
    let time = i64::try_from(micros).ok().and_then(DateTime::from_timestamp_micros);
    time.map_or_else(|| Cell::infinite(false), |time| of_time(time.fixed_offset()))
}

fn of_time(written: DateTime<FixedOffset>) -> Cell {
    let time = written.to_utc();
    if !YEARS.contains(&time.year()) {
        return Cell::infinite(time.year() < *YEARS.start());
    }
    // PostgreSQL keeps neither offsets, nanoseconds nor leap seconds, which chrono counts as further nanoseconds.
    let nanos = time.nanosecond().min(999_999_999) / 1000 * 1000;
    let held = time.with_nanosecond(nanos).unwrap_or(time);
    let is_exact = held == time && written.offset().local_minus_utc() == 0;
    Cell::new(held.to_rfc3339_opts(SecondsFormat::Micros, true), is_exact)
}

fn of_jsonb(json: &str) -> Cell {
    // Like PostgreSQL, this parser refuses half of a surrogate pair, and very deep nesting.
    if serde_json::from_str::<Value>(json).is_err() {
        return Cell::UNFIT;
    }
    // Between the escaped backslashes, each backslash begins another escape.
    let pieces = json.split(r"\\");
    let held = pieces
        .clone()
        .map(|piece| piece.replace(r"\u0000", r"\ufffd"))
        .collect::<Vec<_>>()
        .join(r"\\");
    let mut is_exact = held == json;

    let without_escaped_quotes: String = pieces.map(|piece| piece.replace(r#"\""#, "")).collect();
    let outside_strings = without_escaped_quotes.split('"').step_by(2);
    for token in outside_strings.flat_map(|text| text.split(|char| "[]{},: \t\r\n".contains(char)))
    {
        let (digits, exponent) = token.split_once(['e', 'E']).unwrap_or((token, ""));
        if digits.len() > NUMBER_CHARS_MAX || exponent.trim_start_matches(['+', '-']).len() > 3 {
            return Cell::UNFIT;
        }
        let is_negative_zero =
            digits.starts_with('-') && digits.trim_matches(['-', '0', '.']).is_empty();
        is_exact &= !is_negative_zero;
    }
    Cell::new(held, is_exact)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn column_of_another_type_shows_a_value_exactly_or_not_at_all() {
        use SqlType::*;
        for (from, json, to, text) in [
            (Bigint, "2147483647", Integer, Some("2147483647")),
            (Bigint, "2147483648", Integer, None),
            (Double, "100.0", Bigint, Some("100")),
            (Double, "0.5", Bigint, None),
            (Double, "1e-7", Numeric, Some("0.0000001")),
            (Double, "1.5", Real, Some("1.5e0")),
            (Double, "0.1", Real, None),
            (Double, "1e300", Real, None),
            (Real, "0.1", Double, Some("1e-1")),
            (Numeric, "9007199254740992", Double, Some("9.007199254740992e15")),
            (Numeric, "9007199254740993", Double, None),
            (Jsonb, r#""open""#, Text, Some("open")),
            (Jsonb, "7", Text, None),
            (Text, r#""7""#, Jsonb, Some(r#""7""#)),
            (Integer, "7", Jsonb, Some("7")),
            (Double, "-0.0", Jsonb, None),
        ] {
            assert!(to.can_show(from));
            let cell = from.cell_of_json(json).text.unwrap();
            assert_eq!(to.convert(from, &cell).as_deref(), text, "{json} as {to:?}");
        }
    }

    #[test]
    fn value_that_postgresql_cannot_hold_is_marked() {
        use SqlType::*;
        for (ty, json, text, is_exact) in [
            (
                Numeric,
                "340282366920938463463374607431768211455",
                Some("340282366920938463463374607431768211455"),
                true,
            ),
            (Numeric, r#""-0.10""#, Some("-0.10"), true),
            (Numeric, r#""1-2""#, None, false),
            (
                Timestamp,
                r#""2020-01-01T01:00:00+01:00""#,
                Some("2020-01-01T00:00:00.000000Z"),
                false,
            ),
            (Integer, "2147483648", None, false),
            (Double, "-0.0", Some("-0e0"), true),
            (Text, r#""a\u0000""#, Some("a\u{fffd}"), false),
            (Text, r#""\ud800""#, None, false),
            (Text, "7", None, false),
            (Uuid, r#""00000000-0000-0000-0000-00000000000g""#, None, false),
            (Bytea, r#""AP8=""#, Some(r"\x00ff"), true),
            (Bytea, "[0,255]", Some(r"\x00ff"), true),
            (Timestamp, "1", Some("1970-01-01T00:00:00.000001Z"), true),
            (Timestamp, "18446744073709551615", Some("infinity"), false),
            (Timestamp, r#""2016-12-31T23:59:60.5Z""#, Some("2016-12-31T23:59:59.999999Z"), false),
            (Timestamp, r#""-0001-01-01T00:00:00Z""#, Some("-infinity"), false),
            (Date, r#""+10000-01-01""#, Some("infinity"), false),
            (
                Jsonb,
                r#"["\\u0000","\"-0",true,-0.5]"#,
                Some(r#"["\\u0000","\"-0",true,-0.5]"#),
                true,
            ),
            (Jsonb, r#"{"\\\u0000":1}"#, Some(r#"{"\\\ufffd":1}"#), false),
            (Jsonb, r#"["\\",-0.0]"#, Some(r#"["\\",-0.0]"#), false),
            (Jsonb, "[1e-99999]", None, false),
            (Jsonb, r#"["\ud800"]"#, None, false),
        ] {
            let text = text.map(str::to_owned);
            assert_eq!(ty.cell_of_json(json), Cell { text, is_exact }, "{ty:?} {json}");
        }
    }
}
