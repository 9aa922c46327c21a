//! Recognises timestamps, which JSON writes like any other number.
//!
//! A timestamp is the type that the libraries for modules provide for microseconds since 1970.
//! Generated clients turn it into a date, and the CLI warns of a timestamp that looks like seconds.

use serde_json::Value;

use crate::{Definition, Meaning, Schema, TIMESTAMP_DESCRIPTIONS, TimestampSearch, Type};

impl Definition {
    /// Returns true if this is the timestamp of a library. The name `Timestamp` would not tell,
    /// because an author may use it for seconds.
    pub fn is_timestamp(&self) -> bool {
        let description = self.description.as_deref().unwrap_or_default();
        matches!(self.ty, Type::Integer { .. })
            && TIMESTAMP_DESCRIPTIONS.iter().any(|sentence| description.starts_with(sentence))
    }
}

impl Schema {
    /// Returns true if the module wants the HTTP API and the CLI to refuse a timestamp that seems to have the wrong unit.
    pub fn has_strict_times(&self) -> bool {
        self.document["strict-times"] == true
    }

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
        let search = TimestampSearch { meaning: &|ty| self.meaning(ty), is_wanted };
        search.find(ty, value).map(|found| (found.field_path, found.micros))
    }

    fn meaning(&self, ty: &Type) -> Meaning<'_> {
        match ty {
            Type::Named(_) if self.is_timestamp(ty) => Meaning::Timestamp,
            Type::Named(name) => {
                self.types.get(name).map_or(Meaning::Other, |named| Meaning::Alias(&named.ty))
            }
            Type::Integer { .. } | Type::Number(_) => Meaning::Number,
            _ => Meaning::Other,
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
