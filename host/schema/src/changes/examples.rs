//! Generates example values of a [`Type`]. They show whether two versions of a module are compatible: one version
//! encodes each example, and the other must be able to read it (`round_trip.rs`).
//!
//! In the first example, neighbouring fields have different values, so that swapped fields show. Each
//! further example differs from the first in one respect: it has a different variant, a bound of an
//! integer, or an absent field. So the number of examples is the sum of all choices, not their product.

use std::ops::RangeInclusive;

use serde_json::{Map, Value, json};

use crate::{Field, Format, Length, Schema, TextRules, Type};

/// Limits the work for one set of examples. Each nested type, such as that of a field, counts as one *visit*.
const VISITS_MAX: u32 = 2000;
const EXAMPLES_MAX: usize = 500;
/// Maximum length of an example list or string, even if its type demands more.
const LENGTH_MAX: usize = 256;
/// Maximum depth of a recursive type. With 2, a tree can have children, but no grandchildren.
const RECURSION_MAX: usize = 2;
/// A *seed* is the number from which the example values of one field are derived. Seeds go from 1 to this number,
/// which fits into any integer type.
const SEED_MAX: u32 = 100;
/// Each item that a list must have counts as this many visits, because nested lists multiply the size of an example.
const VISITS_PER_REQUIRED_ITEM: u32 = 4;

pub(crate) struct Examples {
    pub(crate) values: Vec<Value>,
    /// False if a limit has left out a variant or a bound.
    pub(super) is_complete: bool,
}

impl Examples {
    /// `ty` is a type of `schema`.
    pub(crate) fn of(schema: &Schema, ty: &Type) -> Self {
        let mut generator =
            Generator { schema, enclosing_types: Vec::new(), visits: 0, is_complete: true };
        let values = generator.examples(ty);
        let is_complete = generator.is_complete && !values.is_empty();
        Self { values, is_complete }
    }
}

struct Generator<'a> {
    schema: &'a Schema,
    /// The named types around the type that is being visited.
    enclosing_types: Vec<String>,
    /// Number of types visited so far. It limits the work, and gives each field a different value.
    visits: u32,
    is_complete: bool,
}

impl Generator<'_> {
    /// Returns no examples if the type has no value, or if a limit is reached.
    fn examples(&mut self, ty: &Type) -> Vec<Value> {
        // An enum may have thousands of names, which cost almost nothing.
        self.visits += u32::from(!matches!(ty, Type::Constant(_)));
        if self.visits > VISITS_MAX {
            self.is_complete = false;
            return Vec::new();
        }
        // Each field is a visit of its own, so neighbouring fields get different seeds.
        let seed = self.visits % SEED_MAX + 1;
        match ty {
            Type::Null => vec![Value::Null],
            Type::Boolean => vec![json!(false), json!(true)],
            Type::Integer { min, max, is_usize } => self.integers(*min, *max, *is_usize, seed),
            Type::Number(_) => vec![json!(f64::from(seed) + 0.5), json!(-0.25)],
            Type::Text(TextRules { examples: Some(examples), .. }) => examples.clone(),
            // The second seed is above `SEED_MAX`, so that it differs from the first seed of every field.
            Type::Text(rules) => {
                vec![string(rules, seed).into(), string(rules, seed + SEED_MAX + 1).into()]
            }
            Type::Constant(text) => vec![json!(text)],
            Type::List(item, length) => self.lists(item, *length),
            Type::Tuple(items) => {
                let choices: Vec<_> = items.iter().map(|item| self.examples(item)).collect();
                self.combine(&choices).into_iter().map(Value::Array).collect()
            }
            Type::Map(key, value) => {
                let key = self.key(key);
                self.entries(&key, value, false)
            }
            Type::Object(fields) => {
                let entries =
                    |field: &Field| self.entries(&field.name, &field.ty, field.is_required);
                let choices: Vec<_> = fields.iter().map(entries).collect();
                self.combine(&choices).into_iter().map(joined).collect()
            }
            Type::Named(name) => self.of_named_type(name),
            Type::OneOf(variants) => {
                let all: Vec<_> =
                    variants.iter().flat_map(|variant| self.examples(&variant.ty)).collect();
                self.combine(&[all]).concat()
            }
            Type::All(parts) => {
                let known = parts.iter().filter(|part| **part != Type::Any);
                let choices: Vec<_> = known.map(|part| self.examples(part)).collect();
                self.combine(&choices).into_iter().map(joined).collect()
            }
            Type::Any | Type::Optional(_) | Type::Enum(_) => {
                vec![json!(1), json!("a"), json!(true), json!([]), json!({}), Value::Null]
            }
        }
    }

    fn of_named_type(&mut self, name: &str) -> Vec<Value> {
        let nesting = self.enclosing_types.iter().filter(|enclosing| *enclosing == name).count();
        // End the recursion. The enclosing type still has the examples that do not nest further, such as an empty list.
        if nesting == RECURSION_MAX {
            return Vec::new();
        }
        let schema = self.schema;
        self.enclosing_types.push(name.to_owned());
        let examples = self.examples(schema.types.get(name).map_or(&Type::Any, |named| &named.ty));
        self.enclosing_types.pop();
        examples
    }

    /// Returns an ordinary integer near `seed`, the lowest one, and the highest one.
    fn integers(&mut self, mut min: i128, mut max: i128, is_usize: bool, seed: u32) -> Vec<Value> {
        if is_usize {
            max = max.min(if min < 0 { i32::MAX.into() } else { u32::MAX.into() });
            min = min.max(i32::MIN.into());
        }
        // A `Value` holds only 64 bits, so the bounds of a wider integer cannot be tried.
        let lowest = min.max(i64::MIN.into());
        let highest = max.min(u64::MAX.into());
        if lowest != min || highest != max {
            self.is_complete = false;
        }
        let mut numbers = vec![i128::from(seed).max(lowest).min(highest), lowest, highest];
        numbers.dedup();
        numbers.into_iter().filter_map(serde_json::Number::from_i128).map(Value::Number).collect()
    }

    fn lists(&mut self, item: &Type, length: Length) -> Vec<Value> {
        let (shortest, longest) = capped(length).into_inner();
        let item_examples = self.examples(item);
        self.visits += shortest as u32 * VISITS_PER_REQUIRED_ITEM;

        // Each example of the item gets a list of its own: the items `a` and `b` give `[a]` and `[b]`.
        let mut lists = Vec::new();
        for item in &item_examples {
            lists.push(Value::Array(vec![item.clone(); shortest.max(1)]));
        }
        // Add the shortest allowed list, and a longer one with mixed items: `[]` and `[a, b]`.
        for list_length in [shortest, (shortest + 2).min(longest)] {
            let mixed = item_examples.iter().cycle().take(list_length);
            lists.push(Value::Array(mixed.cloned().collect()));
        }
        lists
    }

    /// Returns an object with only this field for each example, and an empty object unless the field is required.
    fn entries(&mut self, name: &str, ty: &Type, is_required: bool) -> Vec<Value> {
        let present = self.examples(ty).into_iter().map(|value| json!({ name: value }));
        present.chain(if is_required { None } else { Some(json!({})) }).collect()
    }

    /// Returns one key of a map.
    fn key(&mut self, ty: &Type) -> String {
        match self.examples(ty).into_iter().next() {
            Some(Value::String(text)) => text,
            other => other.unwrap_or_default().to_string(),
        }
    }

    /// Picks one choice for each slot, such as each field of an object. The first combination has the
    /// first choice everywhere. Each further combination differs from it in one slot.
    ///
    /// For example, `[[a, b], [1, 2]]` gives `[a, 1]`, `[b, 1]` and `[a, 2]`.
    fn combine<T: Clone>(&mut self, slots: &[Vec<T>]) -> Vec<Vec<T>> {
        if slots.iter().any(Vec::is_empty) {
            return Vec::new();
        }
        let first: Vec<T> = slots.iter().map(|choices| choices[0].clone()).collect();
        let mut combinations = vec![first];
        for (slot, choices) in slots.iter().enumerate() {
            for choice in &choices[1..] {
                if combinations.len() == EXAMPLES_MAX {
                    self.is_complete = false;
                    return combinations;
                }
                let mut combination = combinations[0].clone();
                combination[slot] = choice.clone();
                combinations.push(combination);
            }
        }
        combinations
    }
}

/// Joins the parts of one value into one object, as `#[serde(flatten)]` does. If no part is an object, takes the first.
fn joined(mut parts: Vec<Value>) -> Value {
    if !parts.is_empty() && !parts.iter().any(Value::is_object) {
        return parts.swap_remove(0);
    }
    let fields = parts.into_iter().flat_map(|part| match part {
        Value::Object(fields) => fields,
        // A flattened variant without content becomes a field with the value null.
        Value::String(variant) => Map::from_iter([(variant, Value::Null)]),
        _ => Map::new(),
    });
    Value::Object(fields.collect())
}

fn capped(length: Length) -> RangeInclusive<usize> {
    let cap = |bound: u64| bound.min(LENGTH_MAX as u64) as usize;
    cap(length.min)..=length.max.map_or(LENGTH_MAX, cap)
}

/// Returns a string that follows the rules. Each `seed` below 256 gives a different one.
fn string(rules: &TextRules, seed: u32) -> String {
    let date = format!("{}-01-02", 2000 + seed);
    let time = format!("03:{:02}:{:02}", seed / 60, seed % 60);
    match rules.format {
        Format::Uuid => format!("00000000-0000-4000-8000-{seed:012}"),
        Format::Date => date,
        Format::DateTime => format!("{date}T{time}Z"),
        Format::LocalDateTime => format!("{date}T{time}"),
        Format::Time => time,
        Format::Duration => format!("PT{seed}S"),
        Format::Ipv4 => format!("192.0.2.{seed}"),
        Format::Ipv6 => format!("::{seed}"),
        Format::Uri => format!("https://example.org/{seed}"),
        Format::Email => format!("{seed}@example.org"),
        Format::Decimal | Format::Pattern => seed.to_string(),
        Format::Plain | Format::Base64 | Format::Float => {
            let (shortest, longest) = capped(rules.length).into_inner();
            let word = format!("a{seed}");
            // Pad on the left with `a`, up to the shortest length.
            let padded = format!("{word:a>shortest$}");
            // If that is too long, keep the end, which has the seed.
            padded[padded.len().saturating_sub(longest)..].to_owned()
        }
    }
}
