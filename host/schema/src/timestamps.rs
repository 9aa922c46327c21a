//! Recognises timestamps, which JSON writes like any other number.
//!
//! A timestamp is the type that the libraries for modules provide for microseconds since 1970.
//! Generated clients turn it into a date, and the CLI warns of a timestamp that looks like seconds.

use serde_json::Value;

use crate::{Definition, Field, Schema, Type};

/// The descriptions of the timestamp in the Rust library and in the TypeScript library begin with
/// these sentences. A schema has no other mark for the type, so the sentences never change.
pub(crate) const TIMESTAMP_DESCRIPTIONS: [&str; 2] = [
    "Replicated time, in microseconds since the Unix epoch.",
    "A time in microseconds since 1970.",
];
/// Deepest nesting of unions and names that is followed. The limit stops a type that is its own
/// variant.
const NESTED_UNIONS_MAX: usize = 8;

impl Definition {
    /// Returns true if this is the timestamp of a library. The name `Timestamp` would not tell,
    /// because an author may use it for seconds.
    pub fn is_timestamp(&self) -> bool {
        let description = self.description.as_deref().unwrap_or_default();
        matches!(self.ty, Type::Integer { .. })
            && TIMESTAMP_DESCRIPTIONS.iter().any(|sentence| description.starts_with(sentence))
    }
}

/// A timestamp inside a JSON value.
struct FoundTimestamp {
    /// Field names and array positions, each with a dot before it.
    field_path: String,
    micros: u64,
}

impl FoundTimestamp {
    /// Returns the same timestamp as seen from the enclosing object or array.
    fn inside(self, step: &str) -> Self {
        Self { field_path: format!(".{step}{}", self.field_path), micros: self.micros }
    }
}

impl Schema {
    /// Returns true if `ty` names the timestamp of a library, or a direct alias of it.
    pub fn is_timestamp(&self, ty: &Type) -> bool {
        // The *outline* is the type without the parts that `#[serde(flatten)]` has added.
        let Type::Named(name) = ty.outline() else { return false };
        let Some(definition) = self.types.get(name) else { return false };
        match &definition.ty {
            Type::Named(inner) => self.types.get(inner).is_some_and(Definition::is_timestamp),
            _ => definition.is_timestamp(),
        }
    }

    /// Finds the first timestamp in `value` for which `is_wanted` holds. Returns its field path,
    /// such as `rows.1.at`, and its microseconds.
    pub fn find_timestamp(
        &self,
        ty: &Type,
        value: &Value,
        is_wanted: &dyn Fn(u64) -> bool,
    ) -> Option<(String, u64)> {
        let found = self.find_timestamp_among(&[ty], value, is_wanted)?;
        Some((found.field_path.trim_start_matches('.').to_owned(), found.micros))
    }

    /// Searches a value that has any one of the `types`.
    fn find_timestamp_among(
        &self,
        types: &[&Type],
        value: &Value,
        is_wanted: &dyn Fn(u64) -> bool,
    ) -> Option<FoundTimestamp> {
        let mut candidates = Vec::new();
        for ty in types {
            self.add_candidates(ty, value, 0, &mut candidates);
        }
        match value {
            Value::Number(number) => {
                let micros = number.as_u64()?;
                if !is_wanted(micros) || !self.must_be_timestamp(&candidates) {
                    return None;
                }
                Some(FoundTimestamp { field_path: String::new(), micros })
            }
            Value::Array(items) => items.iter().enumerate().find_map(|(position, item)| {
                let item_types = item_types(&candidates, position);
                let found = self.find_timestamp_among(&item_types, item, is_wanted)?;
                Some(found.inside(&position.to_string()))
            }),
            Value::Object(fields) => fields.iter().find_map(|(name, field)| {
                let field_types = field_types(&candidates, name);
                let found = self.find_timestamp_among(&field_types, field, is_wanted)?;
                Some(found.inside(name))
            }),
            _ => None,
        }
    }

    /// Returns true if a number with one of these types can only be a timestamp.
    fn must_be_timestamp(&self, candidates: &[&Type]) -> bool {
        let may_be_timestamp = candidates.iter().any(|ty| self.is_timestamp(ty));
        let may_be_plain_number =
            candidates.iter().any(|ty| matches!(ty, Type::Integer { .. } | Type::Number));
        may_be_timestamp && !may_be_plain_number
    }

    /// Breaks `ty` down into its variants and parts, and adds them to `candidates`. A timestamp
    /// keeps its name, which is all that tells it from an integer. Leaves out each object whose
    /// *tag*, a field with a constant value, differs from the tag of `value`.
    fn add_candidates<'a>(
        &'a self,
        ty: &'a Type,
        value: &Value,
        depth: usize,
        candidates: &mut Vec<&'a Type>,
    ) {
        if depth > NESTED_UNIONS_MAX {
            return;
        }
        match ty {
            Type::Named(name) if !self.is_timestamp(ty) => {
                if let Some(definition) = self.types.get(name) {
                    self.add_candidates(&definition.ty, value, depth + 1, candidates);
                }
            }
            Type::OneOf(variants) => {
                for variant in variants {
                    self.add_candidates(&variant.ty, value, depth + 1, candidates);
                }
            }
            Type::All(parts) => {
                for part in parts {
                    self.add_candidates(part, value, depth + 1, candidates);
                }
            }
            Type::Object(fields) if has_different_tag(fields, value) => {}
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
        Type::List(item) => Some(&**item),
        Type::Tuple(items) => items.get(position),
        _ => None,
    });
    types.collect()
}

/// Returns the types that a field can have, in an object with one of the `object_types`.
fn field_types<'a>(object_types: &[&'a Type], name: &str) -> Vec<&'a Type> {
    let types = object_types.iter().filter_map(|&ty| match ty {
        Type::Map(value) => Some(&**value),
        Type::Object(fields) => {
            let field = fields.iter().find(|field| field.name == name)?;
            Some(&field.ty)
        }
        _ => None,
    });
    types.collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn timestamps_are_found_at_any_depth_and_other_numbers_are_not() {
        let time = json!({ "$ref": "#/$defs/Time" });
        let tagged = |tag: &str, at: &Value| {
            let properties = json!({ "kind": { "const": tag }, "at": at });
            json!({ "type": "object", "properties": properties })
        };
        let number_row = tagged("a", &json!({ "type": "integer" }));
        let time_row = tagged("b", &time);
        let command = json!({ "type": "object", "properties": {
            "count": { "type": "integer" },
            "due": { "anyOf": [time, { "type": "null" }] },
            "either": { "anyOf": [time, { "type": "number" }] },
            "rows": { "type": "array", "items": { "oneOf": [number_row, time_row] } },
            "seen": { "type": "object", "additionalProperties": time },
        } });
        let document = json!({
            "name": "a", "version": "1", "command": command, "response": true,
            "query": true, "answer": true, "request": true,
            "$defs": { "Time": { "type": "integer", "description": TIMESTAMP_DESCRIPTIONS[1] } },
        });
        let schema = Schema::parse(document.to_string().as_bytes()).unwrap();
        // The search wants only the number 5, so the timestamp 6 is not found.
        for (value, path) in [
            (json!({ "count": 5, "either": 5, "due": 6, "other": 5 }), None),
            (json!({ "due": 5 }), Some("due")),
            (
                json!({ "rows": [{ "kind": "a", "at": 5 }, { "kind": "b", "at": 5 }] }),
                Some("rows.1.at"),
            ),
            (json!({ "seen": { "ann": 5 } }), Some("seen.ann")),
        ] {
            let found = schema.find_timestamp(&schema.command, &value, &|micros| micros == 5);
            assert_eq!(found, path.map(|path| (path.to_owned(), 5)), "{value}");
        }
    }
}
