//! Converts one value of a row to the JSON that its type has in a command.
//!
//! JSON stays text throughout, because `serde_json::Value` would round long numbers.

use std::borrow::Cow;
use std::fmt;
use std::ops::Range;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use chrono::{DateTime, FixedOffset, SecondsFormat, SubsecRound as _, Utc};
use serde::de::{Deserializer as _, MapAccess, Visitor};
use serde_json::value::RawValue;
use uuid::Uuid;

use super::bytes::{self, ByteNotation};
use super::columns::{Column, Titles};
use super::field_path::{FlatValue, nest};
use super::notation::Notation;
use super::nulls::is_usual_null;
use super::numbers::{self, DecimalMark, Number, is_digits};
use super::postgres_array::{self, Element};
use super::problem::{Finding, Problem, shorten};
use super::times::{self, WrittenTime};
use super::value_type::{FieldType, ValueType};
use super::{Evidence, RowOptions};
use crate::SuspectTime;

/// A smaller number in a cell for a time is something else, such as a spreadsheet's count of days.
const TIME_DIGITS_MIN: usize = 9;
/// As microseconds, these numbers would be before 1973, or around the year 2600. They are more likely something else,
/// such as 20240313093002 with or without its milliseconds.
const IMPLAUSIBLE_MICROS: [Range<u64>; 2] =
    [1..100_000_000_000_000, 19_000_000_000_000_000..21_000_000_000_000_000];
const NO_MICROS: Problem = Problem::Expected("a plausible time in microseconds since 1970");

/// The JSON of a value.
type Converted = Result<String, Problem>;

/// The place from which a text comes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    Cell,
    /// A number of JSON or an element of PostgreSQL's array, whose decimal mark is always the point.
    Literal,
}

/// Reads the values of one file, and goes on after a problem.
pub(super) struct ValueReader<'a> {
    options: &'a RowOptions,
    pub(super) evidence: Evidence,
    /// True if only the evidence is wanted, and neither the JSON nor the findings.
    pub(super) is_survey: bool,
    pub(super) findings: Vec<Finding>,
    /// The current place, as a [`Finding`] names it.
    pub(super) number: usize,
    pub(super) column: Option<usize>,
    field: usize,
}

impl<'a> ValueReader<'a> {
    pub(super) fn new(options: &'a RowOptions, evidence: Evidence) -> Self {
        let findings = Vec::new();
        Self { options, evidence, is_survey: false, findings, number: 0, column: None, field: 0 }
    }

    pub(super) fn note(&mut self, shown: String, problem: Problem) {
        let Self { number, column, field, .. } = *self;
        self.findings.push(Finding { number, column, field, shown, problem });
    }

    /// Returns the JSON that `read` makes of the value of a field. After a problem, the JSON has no meaning.
    pub(super) fn field(
        &mut self,
        typed: &FieldType,
        shown: impl FnOnce() -> String,
        read: impl FnOnce(&mut Self) -> Converted,
    ) -> String {
        let outer = std::mem::replace(&mut self.field, typed.id);
        let json = read(self).map_err(|problem| self.note(shown(), problem));
        self.field = outer;
        json.unwrap_or_default()
    }

    /// Converts a cell of the current field. If that `takes_null`, a word that it cannot read may stand for null.
    pub(super) fn cell(&mut self, ty: &ValueType, text: &str, takes_null: bool) -> Converted {
        let converted = self.text(ty, text, Source::Cell);
        self.suspect_word(converted, ty, text.trim(), takes_null)
    }

    /// Takes a word that its field cannot read for null, such as `Not available` or `0000-00-00`, if other cells have
    /// values. A usual sign such as `NULL` or `-` needs no such proof, because a whole column can be null.
    fn suspect_word(
        &mut self,
        converted: Converted,
        ty: &ValueType,
        word: &str,
        takes_null: bool,
    ) -> Converted {
        use Problem::*;
        let is_word = match converted {
            Err(Expected(_)) if ty.is_single_value() => {
                shorten(word) == word && !word.contains(|char| matches!(char, '1'..='9'))
            }
            Err(Expected(_) | NotFinite | NoChoice(_) | OtherWord(..)) => is_usual_null(word),
            _ => false,
        };
        self.notation().has_value |= !is_word && !matches!(converted, Err(Expected(_)));
        match converted {
            Err(Expected(kind))
                if is_word && !self.notation().has_value && !is_usual_null(word) =>
            {
                Err(OnlyWords(kind))
            }
            _ if is_word && takes_null => Err(UnnamedNull(word.to_owned())),
            _ => converted,
        }
    }

    /// Converts a row in JSON. Its keys are treated like the columns of a table.
    pub(super) fn row(&mut self, ty: &ValueType, json: &RawValue) -> String {
        let row = self.json(ty, json).map_err(|problem| self.note(shorten(json.get()), problem));
        row.unwrap_or_default()
    }

    fn notation(&mut self) -> &mut Notation {
        &mut self.evidence.notations[self.field]
    }

    /// Converts a cell, or a part of one.
    fn text(&mut self, ty: &ValueType, text: &str, source: Source) -> Converted {
        let trimmed = text.trim();
        match ty {
            ValueType::Nullable(ty) => self.text(ty, text, source),
            ValueType::Union(variants) => {
                let count = self.findings.len();
                let mut refusal = Problem::Expected("a value of this field");
                for variant in variants {
                    match self.text(variant, text, source) {
                        Ok(json) if self.findings.len() == count => return Ok(json),
                        Ok(_) => self.findings.truncate(count),
                        Err(problem) if problem.is_misfit() => refusal = problem,
                        // The text has this type, and must not slip into another one.
                        Err(problem) => return Err(problem),
                    }
                }
                Err(refusal)
            }
            ValueType::List(item) if trimmed.starts_with('{') => self.postgres_array(item, trimmed),
            ValueType::List(item) if let Some(notation) = self.list_notation(item, trimmed) => {
                byte_list(trimmed, notation)
            }
            ValueType::List(_) | ValueType::Map(_) | ValueType::Object(_) | ValueType::Json => {
                self.json(ty, serde_json::from_str(text).map_err(|_| Problem::Expected("JSON"))?)
            }
            ValueType::Text => Ok(to_json(text)),
            _ => self.scalar(ty, trimmed, source),
        }
    }

    /// Converts a row in JSON, or a part of one.
    fn json(&mut self, ty: &ValueType, json: &RawValue) -> Converted {
        let text = json.get();
        if text == "null" {
            return if ty.has_null() { Ok(text.to_owned()) } else { Err(Problem::Null) };
        }
        match ty {
            ValueType::Nullable(ty) => self.json(ty, json),
            ValueType::Json | ValueType::Union(_) => {
                check_fractions(text, self.notation().rounds).map(|()| text.to_owned())
            }
            ValueType::Object(fields) => self.object(fields, json),
            ValueType::List(ty) => {
                let Ok(items) = serde_json::from_str::<Vec<&RawValue>>(text) else {
                    let no_array = || Problem::Expected("an array");
                    let string = string_of(json).ok_or_else(no_array)?;
                    return byte_list(
                        &string,
                        self.list_notation(ty, &string).ok_or_else(no_array)?,
                    );
                };
                list(items.into_iter().map(|item| self.json(ty, item)))
            }
            ValueType::Map(ty) => {
                let mut object = JsonObject::default();
                for (key, value) in entries(json)? {
                    object.push(&key, &self.json(ty, value)?);
                }
                Ok(object.finish())
            }
            ValueType::Text if text.starts_with(['[', '{']) => Err(Problem::Expected("a string")),
            ValueType::Text if text.starts_with('"') => Ok(text.to_owned()),
            // A number keeps its digits.
            ValueType::Text => Ok(to_json(text)),
            ValueType::Timestamp if is_digits(text) => self.counted_time(text),
            _ => match string_of(json) {
                Some(string) => self.scalar(ty, string.trim(), Source::Cell),
                None if matches!(ty, ValueType::Bytes) => Err(Problem::Expected("a string")),
                None => self.scalar(ty, text, Source::Literal),
            },
        }
    }

    fn object(&mut self, fields: &[FieldType], json: &RawValue) -> Converted {
        let (keys, values): (Vec<_>, Vec<_>) = entries(json)?.into_iter().unzip();
        let parent = &self.evidence.notations[self.field].path;
        let titles = Titles { titles: &keys, fields, options: self.options, parent };
        let columns = titles.columns();
        for (index, problem) in titles.problems(&columns) {
            let key = index.map(|index| &keys[index]);
            if let Some(key) =
                key.filter(|key| keys.iter().filter(|other| other == key).count() > 1)
            {
                return Err(Problem::RepeatedKey(key.clone()));
            }
            self.note(key.map(|key| format!("the key {key:?}")).unwrap_or_default(), problem);
        }
        let mut flat_values = Vec::new();
        for (index, column) in columns.iter().enumerate() {
            if let Column::Field(path) = column {
                let typed = path.field(fields);
                let notation = &self.evidence.notations[typed.id];
                let is_word = |string: String| notation.is_null(&string, &typed.ty) == Some(true);
                let is_null = values[index].get() == "null"
                    || (!notation.nulls.is_empty()
                        && string_of(values[index]).is_some_and(is_word));
                flat_values.push(FlatValue::new(path, index, is_null));
            } else if *column == Column::Unnamed {
                self.note(shorten(values[index].get()), Problem::UnnamedColumn(String::new()));
            }
        }
        Ok(nest(fields, &flat_values, &mut |flat, typed| {
            let value = values[flat.column];
            let read = |this: &mut Self| {
                if flat.is_null { Err(Problem::Null) } else { this.entry(typed, value) }
            };
            self.field(typed, || shorten(value.get()), read)
        }))
    }

    /// Converts the value of a key. A string is rewritten and doubted like a cell.
    fn entry(&mut self, typed: &FieldType, value: &RawValue) -> Converted {
        let Some(string) = string_of(value) else {
            self.notation().has_value = true;
            return self.json(&typed.ty, value);
        };
        let converted = match self.notation().rewrite(&string) {
            Cow::Borrowed(_) => self.json(&typed.ty, value),
            Cow::Owned(rewritten) => self.text(&typed.ty, &rewritten, Source::Cell),
        };
        self.suspect_word(converted, &typed.ty, string.trim(), typed.takes_null())
    }

    fn postgres_array(&mut self, ty: &ValueType, text: &str) -> Converted {
        let elements = postgres_array::elements(text).ok_or(Problem::Expected("an array"))?;
        let mut inner = ty;
        while let ValueType::Nullable(ty) = inner {
            inner = ty;
        }
        list(elements.into_iter().map(|element| match (element, inner) {
            (Element::Null, _) => self.json(ty, RawValue::NULL),
            (Element::Text(text), _) => self.text(ty, &text, Source::Literal),
            (Element::Array(text), ValueType::List(item)) => self.postgres_array(item, text),
            (Element::Array(_), _) => Err(Problem::Expected("an array of single values")),
        }))
    }

    fn scalar(&mut self, ty: &ValueType, text: &str, source: Source) -> Converted {
        let RowOptions { allows_exponents, bytes, cuts_nanoseconds, .. } = *self.options;
        let rounds = self.notation().rounds;
        let mut number = |is_integer| match source {
            Source::Cell => numbers::read(text, is_integer, self.notation()),
            Source::Literal => Number::parse(text, DecimalMark::Point),
        };
        // The user vouches for the digits of an integer or a decimal.
        let exact =
            |number| if allows_exponents { Number::written_out(number) } else { Ok(number) };
        match ty {
            ValueType::Choice(choices) if choices.iter().any(|choice| choice == text) => {
                Ok(to_json(text))
            }
            ValueType::Choice(choices) => {
                Err(match choices.iter().find(|choice| choice.eq_ignore_ascii_case(text)) {
                    Some(alike) => Problem::OtherWord(text.to_owned(), vec![alike.clone()]),
                    None => Problem::NoChoice(choices.clone()),
                })
            }
            ValueType::Boolean => match &*text.to_ascii_lowercase() {
                "true" | "t" | "yes" | "y" | "1" => Ok("true".to_owned()),
                "false" | "f" | "no" | "n" | "0" => Ok("false".to_owned()),
                _ if source == Source::Literal => Err(Problem::Expected("true or false")),
                _ => Err(Problem::OtherWord(shorten(text), vec!["true".into(), "false".into()])),
            },
            ValueType::Integer { min, max } => {
                let number = number(true)?;
                if !allows_exponents && number.looks_like_rounded_integer() {
                    return Err(Problem::Exponent);
                }
                exact(number)?.integer(*min, *max)
            }
            ValueType::Float { is_single } => number(false)?.float(*is_single, rounds),
            ValueType::Decimal => Ok(to_json(&exact(number(false)?)?.decimal(rounds)?)),
            ValueType::Uuid => match Uuid::try_parse(text) {
                Ok(uuid) => Ok(to_json(&uuid.to_string())),
                Err(_) => Err(Problem::Expected("a UUID")),
            },
            ValueType::Date => Ok(to_json(&self.time(text)?.date(rounds)?.to_string())),
            ValueType::Timestamp
                if text.len() >= TIME_DIGITS_MIN
                    && is_digits(text)
                    && self.notation().patterns.is_empty() =>
            {
                self.counted_time(text)
            }
            ValueType::Timestamp => {
                timestamp(self.moment(text)?.to_utc(), rounds || cuts_nanoseconds)
            }
            ValueType::DateTime => Ok(rfc3339(self.moment(text)?)),
            ValueType::LocalDateTime => match self.time(text)? {
                WrittenTime { local, zone: None } => Ok(to_json(&local)),
                WrittenTime { .. } => Err(Problem::Expected("a time without an offset")),
            },
            ValueType::Bytes => Ok(to_json(&BASE64.encode(bytes::parse(text, bytes)?))),
            _ => Err(Problem::Expected("JSON")),
        }
    }

    /// Returns the notation in which `text` has the bytes of a `Vec<u8>`, or `None` if it is meant as an array.
    fn list_notation(&self, item: &ValueType, text: &str) -> Option<ByteNotation> {
        if !matches!(item, ValueType::Integer { min: 0, max: 255 }) || text.starts_with('[') {
            return None;
        }
        self.options.bytes.or_else(|| bytes::after_hex_prefix(text).map(|_| ByteNotation::Hex))
    }

    fn time(&mut self, text: &str) -> Result<WrittenTime, Problem> {
        WrittenTime::parse(text, self.notation())
    }

    fn moment(&mut self, text: &str) -> Result<DateTime<FixedOffset>, Problem> {
        let time = self.time(text)?;
        let zone = time.zone.as_ref().or(self.options.zone.as_ref());
        zone.ok_or(Problem::NoOffset)?.moment(time.local)
    }

    /// Reads a time that is a bare number.
    fn counted_time(&mut self, digits: &str) -> Converted {
        let number: u64 = digits.parse().map_err(|_| NO_MICROS)?;
        if let Some(unit) = self.notation().micros_per_unit {
            let micros = i64::try_from(number).ok().and_then(|number| number.checked_mul(unit));
            let time = micros.and_then(DateTime::from_timestamp_micros).ok_or(NO_MICROS)?;
            return timestamp(time, false);
        }
        match (SuspectTime::new(String::new(), number), digits.len()) {
            (Some(_), 9 | 10) if !self.options.allows_1970 => Err(Problem::TimeUnit("seconds")),
            (Some(_), 12 | 13) if !self.options.allows_1970 => {
                Err(Problem::TimeUnit("milliseconds"))
            }
            (None, _) if IMPLAUSIBLE_MICROS.iter().any(|range| range.contains(&number)) => {
                Err(times::propose(digits, NO_MICROS))
            }
            // `check_times` refuses the other suspect numbers.
            _ => Ok(number.to_string()),
        }
    }
}

fn string_of(json: &RawValue) -> Option<String> {
    if json.get().starts_with('"') { serde_json::from_str(json.get()).ok() } else { None }
}

/// Refuses JSON with a fraction that a module would round, because it reads each fraction as a float.
fn check_fractions(json: &str, rounds: bool) -> Result<(), Problem> {
    let without_escapes = json.replace(r"\\", "").replace(r#"\""#, "");
    let outside_strings = without_escapes.split('"').step_by(2);
    let tokens = outside_strings.flat_map(|text| text.split(|char| "[]{},: \t\r\n".contains(char)));
    for fraction in tokens.filter(|token| token.contains('.')) {
        Number::parse(fraction, DecimalMark::Point)?.float(false, rounds)?;
    }
    Ok(())
}

/// Writes microseconds, which every module reads, unless the import would take them for a wrong unit.
fn timestamp(exact: DateTime<Utc>, cuts_nanoseconds: bool) -> Converted {
    let time = exact.trunc_subsecs(6);
    let micros = u64::try_from(time.timestamp_micros()).map_err(|_| Problem::Before1970)?;
    if time != exact && !cuts_nanoseconds {
        return Err(Problem::TooPrecise);
    }
    let is_suspect = SuspectTime::new(String::new(), micros).is_some();
    Ok(if is_suspect { rfc3339(time.fixed_offset()) } else { micros.to_string() })
}

/// Keeps the offset, which the field may store, unless it has seconds. RFC 3339 has no place for those.
fn rfc3339(time: DateTime<FixedOffset>) -> String {
    let has_seconds = time.offset().local_minus_utc() % 60 != 0;
    let time = if has_seconds { time.to_utc().fixed_offset() } else { time };
    to_json(&time.to_rfc3339_opts(SecondsFormat::AutoSi, true))
}

fn byte_list(text: &str, notation: ByteNotation) -> Result<String, Problem> {
    Ok(to_json(&bytes::parse(text, Some(notation))?))
}

fn to_json(value: &(impl serde::Serialize + ?Sized)) -> String {
    serde_json::to_string(value).expect("the value can be written as JSON")
}

fn list(items: impl Iterator<Item = Converted>) -> Converted {
    Ok(format!("[{}]", items.collect::<Result<Vec<_>, _>>()?.join(",")))
}

/// Builds the JSON of an object.
pub(super) struct JsonObject(Vec<u8>);

impl Default for JsonObject {
    /// Has room for a usual row, which would otherwise be moved several times while it grows.
    fn default() -> Self {
        let mut json = Vec::with_capacity(256);
        json.push(b'{');
        Self(json)
    }
}

impl JsonObject {
    pub(super) fn push(&mut self, key: &str, json: &str) {
        if self.0.len() > 1 {
            self.0.push(b',');
        }
        serde_json::to_writer(&mut self.0, key).expect("a vector takes any string");
        self.0.push(b':');
        self.0.extend_from_slice(json.as_bytes());
    }

    pub(super) fn finish(mut self) -> String {
        self.0.push(b'}');
        String::from_utf8(self.0).expect("the object consists of strings")
    }
}

/// Returns the entries of an object in their order. A map would hide a repeated key.
fn entries(json: &RawValue) -> Result<Vec<(String, &RawValue)>, Problem> {
    struct Entries;

    impl<'de> Visitor<'de> for Entries {
        type Value = Vec<(String, &'de RawValue)>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("an object")
        }

        fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
            std::iter::from_fn(|| map.next_entry().transpose()).collect()
        }
    }

    let entries = serde_json::Deserializer::from_str(json.get()).deserialize_map(Entries);
    entries.map_err(|_| Problem::Expected("an object"))
}
