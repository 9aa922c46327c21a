//! Finds timestamps in JSON, which writes them like any other number.

use serde_json::Value;

use crate::{Field, Type};

/// The descriptions of the timestamp in the Rust library and in the TypeScript library begin with
/// these sentences. A schema has no other mark for the type, so the sentences never change.
pub const TIMESTAMP_DESCRIPTIONS: [&str; 2] = [
    "Replicated time, in microseconds since the Unix epoch.",
    "A time in microseconds since 1970.",
];

/// Deepest nesting of unions and names that is followed. The limit stops a type that is its own variant.
const NESTED_UNIONS_MAX: usize = 8;

/// The meaning of a type for the search. It depends on the description that defines the names.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Meaning<'a> {
    Timestamp,
    /// The type accepts a number that is not a time.
    Number,
    Alias(&'a Type),
    Other,
}

impl Meaning<'_> {
    pub fn of_stored(ty: &Type) -> Self {
        match ty.scalar_name() {
            Some("timestamp") => Self::Timestamp,
            // Integers of 8 and 16 bits are too small for any realistic time.
            Some("any" | "u32" | "u64" | "u128" | "i32" | "i64" | "i128" | "f32" | "f64") => {
                Self::Number
            }
            _ => Self::Other,
        }
    }
}

/// A number that can only be a timestamp.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundTimestamp {
    /// Such as `slots.1.at`. Empty if the whole value is the timestamp.
    pub field_path: String,
    pub micros: u64,
}

impl FoundTimestamp {
    /// Returns the same timestamp as seen from the enclosing object or array.
    fn inside(self, step: &str) -> Self {
        let dot = if self.field_path.is_empty() { "" } else { "." };
        Self { field_path: format!("{step}{dot}{}", self.field_path), ..self }
    }
}

#[expect(missing_debug_implementations, reason = "it has only closures")]
pub struct TimestampSearch<'a> {
    pub meaning: &'a dyn Fn(&Type) -> Meaning<'a>,
    /// Gets the microseconds of a candidate.
    pub is_wanted: &'a dyn Fn(u64) -> bool,
}

impl<'a> TimestampSearch<'a> {
    /// Returns the first wanted timestamp. The value may lack fields, as in an operator's patch.
    pub fn find(&self, ty: &'a Type, value: &Value) -> Option<FoundTimestamp> {
        self.find_among(&[ty], value)
    }

    /// Searches a value that has any one of the `types`.
    fn find_among(&self, types: &[&'a Type], value: &Value) -> Option<FoundTimestamp> {
        let mut candidates = Vec::new();
        for ty in types {
            self.add_candidates(ty, value, 0, &mut candidates);
        }
        let may_be = |meaning| candidates.iter().any(|ty| (self.meaning)(ty) == meaning);
        match value {
            Value::Number(number) => {
                // A module in TypeScript also takes a number such as 1.7e12.
                let micros = number.as_u64().or_else(|| Some(number.as_f64()? as u64));
                let micros = micros.filter(|micros| (self.is_wanted)(*micros))?;
                if !may_be(Meaning::Timestamp) || may_be(Meaning::Number) {
                    return None;
                }
                Some(FoundTimestamp { field_path: String::new(), micros })
            }
            Value::Array(items) => items.iter().enumerate().find_map(|(position, item)| {
                let found = self.find_among(&item_types(&candidates, position), item)?;
                Some(found.inside(&position.to_string()))
            }),
            Value::Object(fields) => fields.iter().find_map(|(name, field)| {
                Some(self.find_among(&field_types(&candidates, name), field)?.inside(name))
            }),
            _ => None,
        }
    }

    /// Breaks `ty` down into its variants and parts, and adds them to `candidates`. Leaves out each object whose *tag*,
    /// a field with a constant value, differs from the tag of `value`.
    fn add_candidates(
        &self,
        ty: &'a Type,
        value: &Value,
        depth: usize,
        candidates: &mut Vec<&'a Type>,
    ) {
        if depth > NESTED_UNIONS_MAX {
            return;
        }
        let mut add = |part| self.add_candidates(part, value, depth + 1, candidates);
        match (ty, (self.meaning)(ty)) {
            (_, Meaning::Alias(defined)) => add(defined),
            (Type::Optional(inner), _) => add(inner),
            (Type::OneOf(variants), _) => variants.iter().map(|variant| &variant.ty).for_each(add),
            (Type::All(parts), _) => parts.iter().for_each(add),
            (Type::Object(fields), _) if has_different_tag(fields, value) => {}
            _ => candidates.push(ty),
        }
    }
}

/// Returns true if one of the `fields` is a constant that `value` does not have.
fn has_different_tag(fields: &[Field], value: &Value) -> bool {
    fields.iter().any(|field| match &field.ty {
        Type::Constant(tag) => value[&field.name] != tag.as_str(),
        _ => false,
    })
}

/// Returns the types that an item can have, in an array with one of the `array_types`.
fn item_types<'a>(array_types: &[&'a Type], position: usize) -> Vec<&'a Type> {
    let types = array_types.iter().filter_map(|&ty| match ty {
        Type::List(item, _) => Some(&**item),
        Type::Tuple(items) => items.get(position),
        Type::Any => Some(ty),
        _ => None,
    });
    types.collect()
}

/// Returns the types that a field can have, in an object with one of the `object_types`.
fn field_types<'a>(object_types: &[&'a Type], name: &str) -> Vec<&'a Type> {
    let types = object_types.iter().filter_map(|&ty| match ty {
        Type::Map(_, value) => Some(&**value),
        Type::Object(fields) | Type::Enum(fields) => {
            let field = fields.iter().find(|field| field.has_name(name))?;
            Some(&field.ty)
        }
        Type::Any => Some(ty),
        _ => None,
    });
    types.collect()
}
