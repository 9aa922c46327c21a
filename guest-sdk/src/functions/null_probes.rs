//! Finds a field of the type `Option<Option<T>>` that reads null as absence. Such a field should tell a missing value
//! (`None`) from null (`Some(None)`), but by default, serde decodes both as `None`.
//!
//! This file covers the types with `#[serde(tag)]`, `untagged` or `flatten`, and `checks.rs` covers all others. The
//! `Deserialize` of these types does not reveal their fields, because serde buffers their input. Their JSON Schema
//! does. From the schema, this file builds one *probe* for each field that accepts null: a small value of the whole
//! type, in which this field is set. It then decodes the probe twice, as it is and with null in the field.
//!
//! For example, `{"id":1,"note":"1000"}` gives `note` the value `Some(Some("1000"))`. With null, it should become
//! `Some(None)`, which has one `Some` less. If it has two less, the type has read null as absence.
//!
//! A probe that the type refuses shows nothing, for example if a string must have a special form.

use std::collections::BTreeSet;

use schemars::SchemaGenerator;
use serde_json::{Map, Value, json};

use super::ValueType;

/// Limits the nesting of a small value, because a type can contain itself.
const DEPTH_MAX: usize = 8;
/// Limits the combinations of the variants of several flattened enums.
const ALTERNATIVES_MAX: usize = 256;

/// The schema of one variant of a type. The schemas behind `$ref`, `allOf`, `anyOf` and `oneOf` are merged into it.
type Alternative = Map<String, Value>;

struct Probe {
    value: Value,
    /// The JSON pointer to the field that accepts null.
    pointer: String,
}

/// Returns the name of a field in `ty` that reads null as absence, if there is one.
pub(super) fn field_that_loses_null(ty: &ValueType) -> Option<String> {
    let mut generator = SchemaGenerator::default();
    let schema = (ty.schema)(&mut generator).to_value();
    let mut builder = ProbeBuilder { definitions: generator.definitions(), seen: BTreeSet::new() };
    let probes = builder.probes(&schema);
    let probe = probes.iter().find(|probe| loses_null(ty, probe) == Some(true))?;
    probe.pointer.rsplit('/').next().map(str::to_owned)
}

/// Returns true if the probe's field reads null as absence, and `None` if the probe shows nothing.
fn loses_null(ty: &ValueType, Probe { value, pointer }: &Probe) -> Option<bool> {
    // A default may be one more `Some`, which null would remove too. Such a probe would give a false alarm.
    if fills_in_default(ty, value, pointer)? {
        return None;
    }
    // Decodes `json`, and returns the number of `Some` in the result.
    let count_options = |json: &Value| {
        let decoded = ty.decode(&json.to_string()).ok()?;
        Some((ty.count_options)(&*decoded))
    };
    let mut with_null = value.clone();
    *with_null.pointer_mut(pointer)? = Value::Null;
    let options_with_value = count_options(value)?;
    let options_with_null = count_options(&with_null)?;
    // `Some(None)` would have one `Some` less than the value. Two less mean that null has become `None`.
    Some(options_with_value >= options_with_null + 2)
}

/// Decodes `value` and encodes it again, to see whether decoding fills in a default inside the field at `pointer`.
fn fills_in_default(ty: &ValueType, value: &Value, pointer: &str) -> Option<bool> {
    let reread: Value = serde_json::from_str(&ty.reread(&value.to_string())?).ok()?;
    Some(count_values(reread.pointer(pointer)?) != count_values(value.pointer(pointer)?))
}

/// Counts a value and its parts, without those that are null.
fn count_values(value: &Value) -> usize {
    match value {
        Value::Null => 0,
        Value::Array(items) => 1 + items.iter().map(count_values).sum::<usize>(),
        Value::Object(fields) => 1 + fields.values().map(count_values).sum::<usize>(),
        _ => 1,
    }
}

struct ProbeBuilder<'a> {
    /// The schemas to which a `$ref` can point, by name.
    definitions: &'a Map<String, Value>,
    /// The schemas that were searched already. Each is searched only once, which also ends recursion.
    seen: BTreeSet<String>,
}

impl ProbeBuilder<'_> {
    /// Returns the probes for all fields in a type, at any depth.
    fn probes(&mut self, schema: &Value) -> Vec<Probe> {
        let mut probes = Vec::new();
        if !self.seen.insert(schema.to_string()) {
            return probes;
        }
        for alternative in self.alternatives(schema, 0) {
            // For an array, wrap each probe of its items in an array of one item.
            if let Some(items) = alternative.get("items") {
                let inner = self.probes(items).into_iter();
                probes.extend(inner.map(|Probe { value, pointer }| Probe {
                    value: json!([value]),
                    pointer: format!("/0{pointer}"),
                }));
            }
            if let Some(Value::Object(object)) = self.smallest_non_null(&alternative, 0) {
                probes.extend(self.object_probes(&alternative, &object));
            }
        }
        probes
    }

    /// Returns the probes for the fields of an object, and for the fields inside them. Each is a copy of `object`, the
    /// smallest value of `alternative`, with one field set.
    fn object_probes(
        &mut self,
        alternative: &Alternative,
        object: &Map<String, Value>,
    ) -> Vec<Probe> {
        let mut fields = properties(alternative);
        if let Some(values) = map_values(alternative) {
            // Treat a map as an object with one field. Its key is "1", which suits both string and integer keys.
            fields.insert("1".to_owned(), values.clone());
        }
        let mut probes = Vec::new();
        for (name, schema) in fields {
            let inner = self.field_probes(&schema);
            // The escapes of a JSON pointer (RFC 6901).
            let segment = name.replace('~', "~0").replace('/', "~1");
            for Probe { value, pointer } in inner {
                let mut whole = object.clone();
                whole.insert(name.clone(), value);
                probes.push(Probe { value: whole.into(), pointer: format!("/{segment}{pointer}") });
            }
        }
        probes
    }

    /// Returns the probes inside the value of one field. If the field accepts null, it also gets a probe itself.
    fn field_probes(&mut self, schema: &Value) -> Vec<Probe> {
        let mut probes = self.probes(schema);
        let alternatives = self.alternatives(schema, 0);
        if alternatives.iter().any(accepts_null) {
            let value = alternatives.iter().find_map(|one| self.smallest_non_null(one, 0));
            // The empty pointer stands for the whole value.
            probes.extend(value.map(|value| Probe { value, pointer: String::new() }));
        }
        probes
    }

    /// Returns one alternative for each variant of a type. `depth` is 0 outside of the recursion.
    fn alternatives(&self, schema: &Value, depth: usize) -> Vec<Alternative> {
        let Some(own) = schema.as_object() else { return Vec::new() };
        if depth > DEPTH_MAX {
            return Vec::new();
        }
        // Build all combinations of one choice from each group.
        let mut alternatives = vec![own.clone()];
        for group in self.choice_groups(own) {
            let choices: Vec<_> =
                group.iter().flat_map(|choice| self.alternatives(choice, depth + 1)).collect();
            let combined = alternatives
                .iter()
                .flat_map(|base| choices.iter().map(move |choice| merged(base, choice)));
            alternatives = combined.take(ALTERNATIVES_MAX).collect();
        }
        alternatives
    }

    /// Returns the groups of schemas in `own`. A value must match the keywords of `own`, and one choice of each group.
    ///
    /// `anyOf` and `oneOf` are groups. Each part of `allOf`, and the target of `$ref`, is a group with a single choice.
    fn choice_groups<'s>(&'s self, own: &'s Map<String, Value>) -> Vec<&'s [Value]> {
        let list =
            |keyword| own.get(keyword).and_then(Value::as_array).map_or(&[][..], Vec::as_slice);
        let mut groups = vec![list("anyOf"), list("oneOf")];
        groups.extend(list("allOf").chunks(1));
        let reference = own.get("$ref").and_then(Value::as_str);
        let definition = reference.and_then(|path| self.definitions.get(path.rsplit('/').next()?));
        groups.extend(definition.map(std::slice::from_ref));
        groups.retain(|group| !group.is_empty());
        groups
    }

    /// Returns a small value of a type: null if it accepts that.
    fn smallest(&self, schema: &Value, depth: usize) -> Option<Value> {
        let alternatives = self.alternatives(schema, depth);
        // The schema `true` accepts any value.
        if *schema == true || alternatives.iter().any(accepts_null) {
            return Some(Value::Null);
        }
        alternatives.iter().find_map(|alternative| self.smallest_non_null(alternative, depth + 1))
    }

    /// Returns a small value other than null. An object has only its required fields.
    fn smallest_non_null(&self, schema: &Alternative, depth: usize) -> Option<Value> {
        let list = |keyword| schema.get(keyword).and_then(Value::as_array).into_iter().flatten();
        let mut constants = schema.get("const").into_iter().chain(list("enum"));
        if let Some(constant) = constants.find(|constant| !constant.is_null()) {
            return Some(constant.clone());
        }
        let format = schema.get("format").and_then(Value::as_str);
        Some(match type_names(schema).into_iter().find(|name| *name != "null")? {
            "boolean" => json!(true),
            "integer" | "number" => json!(1),
            "string" => json!(match format {
                Some("uuid") => "00000000-0000-0000-0000-000000000001",
                Some("date") => "2020-01-02",
                Some("date-time") => "2020-01-02T03:04:05Z",
                // Besides a plain string, this text is also a valid decimal number, and valid base64.
                _ => "1000",
            }),
            "array" => {
                let items = list("prefixItems").map(|item| self.smallest(item, depth));
                Value::Array(items.collect::<Option<_>>()?)
            }
            // The only type left is "object".
            _ => {
                let fields = properties(schema);
                let required = list("required").filter_map(Value::as_str);
                let required = required
                    .map(|name| Some((name.to_owned(), self.smallest(fields.get(name)?, depth)?)));
                Value::Object(required.collect::<Option<_>>()?)
            }
        })
    }
}

/// Returns the schema of the values that match both `base` and `other`. It has the fields of both.
fn merged(base: &Alternative, other: &Alternative) -> Alternative {
    let mut merged = base.clone();
    for (keyword, value) in other {
        match (keyword.as_str(), merged.get_mut(keyword), value) {
            ("properties", Some(Value::Object(fields)), Value::Object(more)) => {
                fields.extend(more.clone());
            }
            ("required", Some(Value::Array(names)), Value::Array(more)) => {
                names.extend_from_slice(more);
            }
            _ => {
                merged.insert(keyword.clone(), value.clone());
            }
        }
    }
    merged
}

fn properties(schema: &Alternative) -> Map<String, Value> {
    schema.get("properties").and_then(Value::as_object).cloned().unwrap_or_default()
}

/// Returns the schema of the values, if the type is a map. A map with integer keys has it under a pattern.
fn map_values(schema: &Alternative) -> Option<&Value> {
    match schema.get("patternProperties") {
        Some(Value::Object(patterns)) => patterns.values().next(),
        _ => schema.get("additionalProperties").filter(|values| values.is_object()),
    }
}

fn type_names(schema: &Alternative) -> Vec<&str> {
    match schema.get("type") {
        Some(Value::String(name)) => vec![name],
        Some(Value::Array(names)) => names.iter().filter_map(Value::as_str).collect(),
        _ => Vec::new(),
    }
}

fn accepts_null(schema: &Alternative) -> bool {
    type_names(schema).contains(&"null")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use schemars::JsonSchema;
    use serde::{Deserialize, Serialize};

    use super::*;
    use crate::functions::Payload;

    /// The field `note` loses null if `T` is itself an `Option`. The next three types contain a `Patch`, each in a
    /// form that serde buffers.
    #[derive(Serialize, Deserialize, JsonSchema)]
    struct Patch<T> {
        id: u64,
        #[serde(skip_serializing_if = "Option::is_none")]
        note: Option<T>,
    }

    #[derive(Serialize, Deserialize, JsonSchema)]
    #[serde(tag = "kind")]
    enum Tagged<T> {
        Keep,
        Nested { inner: Vec<Tagged<T>> },
        Edit(Patch<T>),
    }

    #[derive(Serialize, Deserialize, JsonSchema)]
    #[serde(untagged)]
    enum Untagged<T> {
        Number(u64),
        Edit(Patch<T>),
    }

    #[derive(Serialize, Deserialize, JsonSchema)]
    struct Flattened<T> {
        at: crate::Timestamp,
        #[serde(flatten)]
        patch: Patch<T>,
    }

    #[derive(Serialize, Deserialize, JsonSchema)]
    enum Colour {
        Red,
        Mixed { red: u8 },
    }

    /// Decoding fills in a `Some` here, which must not cause a false alarm.
    #[derive(Serialize, Deserialize, JsonSchema)]
    struct WithDefault {
        #[serde(default = "some_limit")]
        limit: Option<u64>,
    }

    fn some_limit() -> Option<u64> {
        Some(5)
    }

    /// Has a nested option, but reads null correctly, with `present`.
    #[derive(Serialize, Deserialize, JsonSchema)]
    #[serde(tag = "kind")]
    enum Careful {
        Edit {
            #[serde(default, deserialize_with = "crate::present")]
            note: Option<Option<String>>,
        },
    }

    fn found<T: Payload>() -> Option<String> {
        field_that_loses_null(&ValueType::of::<T>())
    }

    fn found_in_each_form<T: Payload>() -> [Option<String>; 4] {
        [
            found::<Tagged<T>>(),
            found::<Untagged<T>>(),
            found::<Flattened<T>>(),
            found::<Option<BTreeMap<u32, Vec<Tagged<T>>>>>(),
        ]
    }

    #[test]
    fn nested_option_is_found_where_serde_buffers() {
        let all = [(); 4].map(|()| Some("note".to_owned()));
        assert_eq!(found_in_each_form::<Option<String>>(), all);
        assert_eq!(found_in_each_form::<Option<Colour>>(), all);
        assert_eq!(found_in_each_form::<Option<Patch<bool>>>(), all);
    }

    #[test]
    fn types_that_keep_null_apart_are_accepted() {
        let none = [None, None, None, None];
        assert_eq!(found_in_each_form::<String>(), none);
        assert_eq!(found_in_each_form::<(Option<u8>, Patch<u8>)>(), none);
        assert_eq!(found_in_each_form::<WithDefault>(), none);
        assert_eq!(found_in_each_form::<Value>(), none);
        assert_eq!(found::<Careful>(), None);
    }
}
