//! Says how a file writes the values of one field. The user tells that with `--format`, and the cells show some of it.

use std::borrow::Cow;
use std::collections::BTreeSet;

use chrono::format::StrftimeItems;

use super::field_path::FieldPath;
use super::problem::Problem;
use super::value_type::ValueType;
use super::{DateOrder, DecimalMark, RowOptions, refusal};
use crate::Result;

const FORMATS: &str = "null:WORD, text:WORD, drop:TEXT, replace:OLD:NEW, round, point, comma, dmy, mdy, ymd, \
                       years-from:YEAR, seconds, milliseconds, or a pattern such as %d.%m.%Y";

#[derive(Debug, Clone, Default)]
pub(super) struct Notation {
    /// The path of the field, such as `visit.day`.
    pub(super) path: String,
    /// Words that are null in this field, whatever `--null` says.
    pub(super) nulls: Vec<String>,
    /// Words that are not null in this field, whatever `--null` says.
    pub(super) texts: Vec<String>,
    replacements: Vec<Replacement>,
    /// Drops the digits that the field cannot hold, or the time of day of a date.
    pub(super) rounds: bool,
    pub(super) decimal_mark: Option<DecimalMark>,
    pub(super) date_order: Option<DateOrder>,
    /// The earliest year that two digits can mean.
    pub(super) first_year: Option<i32>,
    /// The unit of a time that is a number.
    pub(super) micros_per_unit: Option<i64>,
    /// Patterns of times, as for `strftime`.
    pub(super) patterns: Vec<String>,
    /// The marks that numbers show by themselves, as `0.5` does and `1.500` does not.
    pub(super) shown_marks: BTreeSet<DecimalMark>,
    /// The orders in which some date is not valid.
    pub(super) excluded_orders: BTreeSet<DateOrder>,
    pub(super) has_number_without_unit: bool,
    /// True if some value has the type of the field, at least with a format.
    pub(super) has_value: bool,
}

#[derive(Debug, Clone)]
struct Replacement {
    old: String,
    new: String,
}

impl Notation {
    /// Returns the notation for each of `paths`, which name the fields of `argument`.
    pub(super) fn of_fields(
        argument: &ValueType,
        paths: Vec<String>,
        options: &RowOptions,
    ) -> Result<Vec<Self>> {
        let RowOptions { decimal_mark, date_order, .. } = *options;
        let usual = |path| Self { path, decimal_mark, date_order, ..Self::default() };
        let mut notations: Vec<_> = paths.into_iter().map(usual).collect();
        let fields = argument.fields().unwrap_or_default();
        for text in &options.formats {
            let wrong = |advice: &str| refusal(format!("`--format {text}` is not valid"), advice);
            let (column, format) = text.split_once('=').unwrap_or((text, ""));
            let path = if notations.iter().any(|notation| notation.path == column) {
                column.to_owned()
            } else {
                let name = options.choice_for(column).and_then(|choice| choice.field.as_deref());
                let path = FieldPath::find(fields, name.unwrap_or(column));
                path.ok_or_else(|| wrong("name a column or a field before the `=`"))?.name(fields)
            };
            for notation in notations.iter_mut().filter(|notation| notation.path == path) {
                notation.add(format).ok_or_else(|| wrong(&format!("the formats are {FORMATS}")))?;
            }
        }
        Ok(notations)
    }

    fn add(&mut self, format: &str) -> Option<()> {
        let replace = |old: &str, new: &str| Replacement { old: old.into(), new: new.into() };
        match format.split_once(':').ok_or(format) {
            Ok(("null", word)) => self.nulls.push(word.to_owned()),
            Ok(("text", word)) => self.texts.push(word.to_owned()),
            Ok(("drop", text)) => self.replacements.push(replace(text, "")),
            Ok(("replace", both)) => {
                let (old, new) = both.split_once(':')?;
                // `CEST` must go before `EST`, which would leave only a part of it.
                let is_part = |other: &Replacement| {
                    !other.old.is_empty() && other.old != old && old.contains(&other.old)
                };
                let position = self.replacements.iter().position(is_part);
                self.replacements
                    .insert(position.unwrap_or(self.replacements.len()), replace(old, new));
            }
            Ok(("years-from", year)) => self.first_year = Some(year.parse::<u16>().ok()?.into()),
            Err("round") => self.rounds = true,
            Err("point") => self.decimal_mark = Some(DecimalMark::Point),
            Err("comma") => self.decimal_mark = Some(DecimalMark::Comma),
            Err("dmy") => self.date_order = Some(DateOrder::DayFirst),
            Err("mdy") => self.date_order = Some(DateOrder::MonthFirst),
            Err("ymd") => self.date_order = Some(DateOrder::YearFirst),
            Err("seconds") => self.micros_per_unit = Some(1_000_000),
            Err("milliseconds") => self.micros_per_unit = Some(1_000),
            _ if format.contains('%') && StrftimeItems::new(format).parse().is_ok() => {
                self.patterns.push(format.to_owned());
            }
            _ => return None,
        }
        Some(())
    }

    /// Returns the formats for an ambiguous date or number that no cell contradicts.
    pub(super) fn choices(&self, problem: &Problem) -> Vec<&'static str> {
        if *problem == Problem::AmbiguousDate {
            let is_open = |(order, _): &(&_, _)| !self.excluded_orders.contains(order);
            let orders = DateOrder::ALL.iter().zip(["dmy", "mdy", "ymd"]).filter(is_open);
            return orders.map(|(_, name)| name).collect();
        }
        let others = [(DecimalMark::Comma, "point"), (DecimalMark::Point, "comma")].into_iter();
        let marks = others.filter(|(other, _)| !self.shown_marks.contains(other));
        marks.map(|(_, name)| name).collect()
    }

    /// Applies the replacements. If one is for the whole text, it is the only one: `active` must not change `inactive`.
    pub(super) fn rewrite<'t>(&self, text: &'t str) -> Cow<'t, str> {
        let word = text.trim();
        if self.replacements.is_empty() || self.nulls.iter().any(|null| null == word) {
            return text.into();
        }
        if let Some(whole) = self.replacements.iter().find(|Replacement { old, .. }| old == word) {
            return whole.new.clone().into();
        }
        let parts = self.replacements.iter().filter(|Replacement { old, .. }| !old.is_empty());
        parts.fold(text.to_owned(), |text, Replacement { old, new }| text.replace(old, new)).into()
    }

    /// Returns `None` if no format says whether `text` is null. A string is compared with its spaces.
    pub(super) fn is_null(&self, text: &str, ty: &ValueType) -> Option<bool> {
        let is_text = |word: &String| word == if ty.has_empty_text() { text } else { text.trim() };
        if self.nulls.iter().any(is_text) {
            return Some(true);
        }
        if self.texts.iter().any(is_text) { Some(false) } else { None }
    }
}
