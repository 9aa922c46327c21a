//! Makes up values of a stored type, for experiments with rows that do not exist. Each *round* gives a different value.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use quorate_schema::{Field, Type};
use serde_json::{Map, Value, json};

use crate::change::DataPath;
use crate::description::Collection;

/// [`RowValues::Distinct`] leaves out the optional values in this round. Earlier rounds have both choices of a boolean.
pub(crate) const BARE_ROUND: usize = 3;
/// The distinct numbers are odd and not small, so that a conversion shows if it divides them, and can subtract from them.
const FIRST_NUMBER: usize = 1999;

/// The varied values. Round 0 takes the first of each, which equals the first made-up key. So a field that refers to
/// another row finds it.
const NUMBERS: [i128; 8] = [1, 0, 7, 100, 1999, -3, 250_001, 5_000_001];
const TEXTS: [&str; 8] =
    ["a", "", "Ann Lee", " Café No. 7 ", "ann@example.com", "19.99", "2031-03-14", "x,Y;z"];

/// The values that a made-up row gets.
#[derive(Clone, Copy)]
pub(crate) enum RowValues<'a> {
    /// Ordinary values that differ from field to field, so that a conversion succeeds, and shows any loss. The integers
    /// at the paths in `largest` get their maximum.
    Distinct { largest: &'a [DataPath] },
    /// Values that also reach special cases, such as zero and an empty list. The row copies all that fits from `model`.
    Varied { model: Option<&'a Value> },
}

/// Returns a row of `row_type`. `collection` gives its limits and formats.
pub(crate) fn make_row(
    collection: &Collection,
    row_type: &Type,
    round: usize,
    values: RowValues<'_>,
) -> Value {
    let (is_distinct, largest, model) = match values {
        RowValues::Distinct { largest } => (true, largest, None),
        RowValues::Varied { model } => (false, &[][..], model),
    };
    let mut maker = RowMaker { collection, round, is_distinct, largest, parts: 0, choices: 0 };
    maker.value(row_type, &collection.name, model)
}

struct RowMaker<'a> {
    collection: &'a Collection,
    round: usize,
    is_distinct: bool,
    largest: &'a [DataPath],
    /// Counts the parts so far, so that two fields get distinct values.
    parts: usize,
    /// Counts the random choices so far.
    choices: usize,
}

impl RowMaker<'_> {
    /// Returns a number below `count`, independently of the other choices.
    fn choose(&mut self, count: usize) -> usize {
        self.choices += 1;
        let hash =
            BuildHasherDefault::<DefaultHasher>::default().hash_one((self.round, self.choices));
        if self.round == 0 { 0 } else { hash as usize % count }
    }

    /// Returns each variant in turn. Varied values shift the next turn, so that the variants of two fields meet in all
    /// pairs.
    fn variant<'v, T>(&mut self, variants: &'v [T]) -> Option<&'v T> {
        self.choices += 1;
        let turn = self.round.checked_div(variants.len())?;
        let shift = if self.is_distinct { 0 } else { turn * self.choices };
        variants.get((self.round + shift) % variants.len())
    }

    fn value(&mut self, value_type: &Type, path: &str, model: Option<&Value>) -> Value {
        self.parts += 1;
        let model = model.filter(|model| self.fits(value_type, path, model));
        match (value_type, model) {
            (Type::Null, _) | (Type::Optional(_), Some(Value::Null)) => Value::Null,
            (Type::Optional(inner), _) => {
                let is_absent = if self.is_distinct {
                    self.round == BARE_ROUND
                } else {
                    model.is_none() && self.choose(4) == 3
                };
                if is_absent { Value::Null } else { self.value(inner, path, model) }
            }
            (Type::List(item, _), Some(Value::Array(items))) => {
                items.iter().map(|model| self.value(item, path, Some(model))).collect()
            }
            (Type::List(item, _), _) => {
                let length = if self.is_distinct { 2 } else { [1, 0, 2, 3][self.choose(4)] };
                (0..length).map(|_| self.value(item, path, None)).collect()
            }
            (Type::Tuple(parts), _) => {
                let part =
                    |(at, part)| self.value(part, path, model.and_then(|model| model.get(at)));
                parts.iter().enumerate().map(part).collect()
            }
            (Type::Object(fields), _) => self.object(fields, path, model),
            (Type::Map(key, value), _) => self.map(key, value, &format!("{path}.*"), model),
            (Type::Enum(variants), _) => {
                let of_model = model.and_then(|model| variant_of(variants, model));
                match of_model.or_else(|| self.variant(variants)) {
                    None => Value::Null,
                    Some(Field { name, ty: Type::Null, .. }) => json!(name),
                    Some(Field { name, ty, .. }) => {
                        let content = model.and_then(|model| model.get(name));
                        json!({ name: self.value(ty, &format!("{path}.{name}"), content) })
                    }
                }
            }
            (Type::OneOf(variants), _) => {
                let of_model = model.and_then(|model| {
                    variants.iter().find(|variant| self.fits(&variant.ty, path, model))
                });
                match of_model.or_else(|| self.variant(variants)) {
                    None => Value::Null,
                    Some(variant) => self.value(&variant.ty, path, model),
                }
            }
            (_, Some(model)) => model.clone(),
            (Type::Boolean, None) if self.is_distinct => {
                json!((self.round + self.parts).is_multiple_of(2))
            }
            (Type::Boolean, None) => json!(self.choose(2) == 0),
            (scalar, None) => self.scalar(scalar.scalar_name().unwrap_or("any"), path),
        }
    }

    fn object(&mut self, fields: &[Field], path: &str, model: Option<&Value>) -> Value {
        let mut object = Map::new();
        for field in fields {
            let model = field.names().find_map(|name| model?.get(name));
            let value = self.value(&field.ty, &format!("{path}.{}", field.name), model);
            if field.is_required || !value.is_null() {
                object.insert(field.name.clone(), value);
            }
        }
        Value::Object(object)
    }

    fn map(&mut self, key: &Type, value: &Type, path: &str, model: Option<&Value>) -> Value {
        if let Some(Value::Object(entries)) = model {
            let entries = entries.iter();
            return entries
                .map(|(key, model)| (key, self.value(value, path, Some(model))))
                .collect();
        }
        let key = match self.value(key, "", None) {
            Value::String(text) => text,
            other => other.to_string(),
        };
        json!({ key: self.value(value, path, None) })
    }

    fn scalar(&mut self, name: &str, path: &str) -> Value {
        let distinct = (FIRST_NUMBER + 2 * (self.parts + self.round)) as i128;
        let number = if self.is_distinct { distinct } else { NUMBERS[self.choose(NUMBERS.len())] };
        let day = if self.is_distinct { 14 } else { 1 + self.choose(28) };
        let field =
            path.strip_prefix(&self.collection.name).unwrap_or(path).trim_start_matches('.');
        let format = self.collection.formats.get(field);
        match format.filter(|_| matches!(name, "string" | "any")).map_or(name, String::as_str) {
            "uuid" => json!(format!("00000000-0000-0000-0000-{day:012x}")),
            "date" => json!(format!("2031-03-{day:02}")),
            "date-time" => json!(format!("2031-03-{day:02}T15:09:26.535Z")),
            "decimal" => json!(format!("{number}.99")),
            "timestamp" => json!(1_930_057_766_535_897 + 86_400_000_000 * day as u64),
            "char" => json!("é"),
            "bytes" => json!("AQID"),
            "f32" | "f64" if self.is_distinct => json!(number as f64 + 0.125),
            "f32" | "f64" => json!(number as f64 + [0.0, 0.125, 0.5, 0.875][self.choose(4)]),
            _ => match self.collection.range_at(path, name) {
                Some(range) if self.largest.iter().any(|widened| widened == path) => {
                    json!(range.end())
                }
                Some(range) => json!(number.clamp(*range.start(), *range.end())),
                None if self.is_distinct => json!(format!(" Café No. {number} ")),
                None => json!(TEXTS[self.choose(TEXTS.len())]),
            },
        }
    }

    /// Returns true if `value` has the outer form of this type.
    fn fits(&self, value_type: &Type, path: &str, value: &Value) -> bool {
        match value_type {
            Type::Null => value.is_null(),
            Type::Boolean => value.is_boolean(),
            Type::Optional(inner) => value.is_null() || self.fits(inner, path, value),
            Type::List(..) | Type::Tuple(_) => value.is_array(),
            Type::Object(_) | Type::Map(..) => value.is_object(),
            Type::Enum(variants) => variant_of(variants, value).is_some(),
            Type::OneOf(variants) => {
                variants.iter().any(|variant| self.fits(&variant.ty, path, value))
            }
            scalar => match scalar.scalar_name().unwrap_or("any") {
                "any" => true,
                "f32" | "f64" | "timestamp" => value.is_number(),
                name => match self.collection.range_at(path, name) {
                    Some(range) => {
                        value.as_i64().is_some_and(|number| range.contains(&i128::from(number)))
                    }
                    None => value.is_string(),
                },
            },
        }
    }
}

fn variant_of<'v>(variants: &'v [Field], value: &Value) -> Option<&'v Field> {
    let name = value.as_str().or_else(|| Some(value.as_object()?.keys().next()?.as_str()))?;
    variants.iter().find(|variant| variant.has_name(name))
}
