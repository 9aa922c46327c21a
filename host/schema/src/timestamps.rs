//! Finds the timestamps in a value, which JSON writes like any other number.

use serde_json::Value;

use crate::{Definition, Schema, Type};

/// The descriptions of a timestamp in the two libraries for modules begin with these sentences.
pub(crate) const TIMESTAMPS: [&str; 2] = [
    "Replicated time, in microseconds since the Unix epoch.",
    "A time in microseconds since 1970.",
];
/// A type can be its own variant.
const NESTED_UNIONS_MAX: usize = 8;

impl Definition {
    /// The name `Timestamp` would not tell, because an author may use it for seconds.
    pub fn is_timestamp(&self) -> bool {
        let description = self.description.as_deref().unwrap_or_default();
        matches!(self.ty, Type::Integer { .. })
            && TIMESTAMPS.iter().any(|it| description.starts_with(it))
    }
}

impl Schema {
    /// Returns true if `ty` is the timestamp of a library for modules.
    pub fn is_timestamp(&self, ty: &Type) -> bool {
        let Type::Named(name) = ty.outline() else { return false };
        self.types.get(name).is_some_and(|named| {
            named.is_timestamp() || matches!(&named.ty, Type::Named(inner) if self.types.get(inner).is_some_and(Definition::is_timestamp))
        })
    }

    /// Returns the field path and the number of the first timestamp in `value` for which `is_wanted` holds.
    pub fn find_timestamp(
        &self,
        ty: &Type,
        value: &Value,
        is_wanted: &dyn Fn(u64) -> bool,
    ) -> Option<(String, u64)> {
        let (path, micros) = self.find_among(&[ty], value, is_wanted)?;
        Some((path.trim_start_matches('.').to_owned(), micros))
    }

    /// `value` has one of the `types`.
    fn find_among(
        &self,
        types: &[&Type],
        value: &Value,
        is_wanted: &dyn Fn(u64) -> bool,
    ) -> Option<(String, u64)> {
        let mut plain = Vec::new();
        types.iter().for_each(|ty| self.flatten(ty, value, 0, &mut plain));
        let within = |name: &dyn std::fmt::Display, types: Vec<&Type>, inner| {
            let (path, micros) = self.find_among(&types, inner, is_wanted)?;
            Some((format!(".{name}{path}"), micros))
        };
        match value {
            Value::Number(number) => {
                let is_number = |ty: &&Type| matches!(ty, Type::Integer { .. } | Type::Number);
                let is_time = plain.iter().any(|ty| self.is_timestamp(ty));
                let micros = number.as_u64().filter(|micros| is_wanted(*micros))?;
                (is_time && !plain.iter().any(is_number)).then(|| (String::new(), micros))
            }
            Value::Array(items) => items.iter().enumerate().find_map(|(at, item)| {
                let types = plain.iter().filter_map(|ty| match ty {
                    Type::List(item) => Some(&**item),
                    Type::Tuple(items) => items.get(at),
                    _ => None,
                });
                within(&at, types.collect(), item)
            }),
            Value::Object(fields) => fields.iter().find_map(|(name, field)| {
                let types = plain.iter().filter_map(|ty| match ty {
                    Type::Map(item) => Some(&**item),
                    Type::Object(fields) => {
                        fields.iter().find(|it| it.name == *name).map(|it| &it.ty)
                    }
                    _ => None,
                });
                within(name, types.collect(), field)
            }),
            _ => None,
        }
    }

    /// Adds the variants and parts of `ty` to `plain`, except the objects that have another tag than `value`.
    fn flatten<'a>(&'a self, ty: &'a Type, value: &Value, depth: usize, plain: &mut Vec<&'a Type>) {
        let mut add = |inner| self.flatten(inner, value, depth + 1, plain);
        let has_other_tag = |field: &crate::Field| matches!(&field.ty, Type::Constant(tag) if value[&field.name] != **tag);
        match ty {
            _ if depth > NESTED_UNIONS_MAX => {}
            Type::Named(name) if !self.is_timestamp(ty) => {
                self.types.get(name).into_iter().for_each(|named| add(&named.ty));
            }
            Type::OneOf(variants) => variants.iter().for_each(|variant| add(&variant.ty)),
            Type::All(parts) => parts.iter().for_each(add),
            Type::Object(fields) if fields.iter().any(has_other_tag) => {}
            _ => plain.push(ty),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn timestamps_are_found_at_any_depth_and_other_numbers_are_not() {
        let time = json!({ "$ref": "#/$defs/Time" });
        let tagged = |tag, at: &Value| json!({ "type": "object", "properties": { "kind": { "const": tag }, "at": at } });
        let command = json!({ "type": "object", "properties": {
            "count": { "type": "integer" },
            "due": { "anyOf": [time, { "type": "null" }] },
            "either": { "anyOf": [time, { "type": "number" }] },
            "rows": { "type": "array", "items": { "oneOf": [tagged("a", &json!({ "type": "integer" })), tagged("b", &time)] } },
            "seen": { "type": "object", "additionalProperties": time },
        } });
        let document = json!({
            "name": "a", "version": "1", "command": command, "response": true, "query": true, "answer": true,
            "request": true, "$defs": { "Time": { "type": "integer", "description": TIMESTAMPS[1] } },
        });
        let schema = Schema::parse(document.to_string().as_bytes()).unwrap();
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
