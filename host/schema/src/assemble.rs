//! Makes one schema from the two parts that quorate-guest returns: the types that clients send, and
//! those that they receive.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

use crate::{Error, types};

const DEFINITIONS: &str = "$defs";
/// Path of the named types in references.
const REFERENCE: &str = "#/$defs/";
/// Suffix of a received type that differs from the sent type of the same name.
const RECEIVED: &str = "Output";

pub(crate) fn document(parts: Value) -> Result<Map<String, Value>, Error> {
    let Value::Object(mut parts) = parts else {
        return Err(Error::Invalid("it is not an object".to_owned()));
    };
    let (Some(Value::Object(mut sent)), Some(Value::Object(received))) =
        (parts.remove("sent"), parts.remove("received"))
    else {
        // An author wrote the schema.
        return Ok(parts);
    };
    let sent_types = definitions(&sent);
    let received_types = definitions(&received);
    check_names(&sent_types)?;
    check_names(&received_types)?;

    let mut renamed = BTreeSet::new();
    loop {
        let differs = |name: &String, schema: &Value| {
            let other = sent_types.get(name);
            other.is_some_and(|other| other != schema || refers_to(schema, &renamed))
        };
        let found = received_types.iter().filter(|(name, schema)| differs(name, schema));
        let found: BTreeSet<String> = found.map(|(name, _)| name.clone()).collect();
        if found == renamed {
            break;
        }
        renamed = found;
    }
    // The module may have a type with the new name, such as `JobOutput`.
    let is_taken =
        |name: &String| sent_types.contains_key(name) || received_types.contains_key(name);
    let suffix = |name: &String| {
        let mut suffix = RECEIVED.to_owned();
        while is_taken(&format!("{name}{suffix}")) {
            suffix.push('_');
        }
        (name.clone(), suffix)
    };
    let renamed: BTreeMap<String, String> = renamed.iter().map(suffix).collect();
    let mut types = sent_types;
    for (name, mut schema) in received_types {
        rename(&mut schema, &renamed);
        let suffix = renamed.get(&name).map_or("", String::as_str);
        types.insert(format!("{name}{suffix}"), schema);
    }
    for (kind, mut schema) in received {
        rename(&mut schema, &renamed);
        sent.insert(kind, schema);
    }
    sent.insert(DEFINITIONS.to_owned(), Value::Object(types));
    Ok(sent)
}

fn definitions(part: &Map<String, Value>) -> Map<String, Value> {
    part.get(DEFINITIONS).and_then(Value::as_object).cloned().unwrap_or_default()
}

/// Refuses `Entry` and `Entry2`. These are the names of two types `Entry`, in the order of their
/// first use, so a small change could swap them.
fn check_names(types: &Map<String, Value>) -> Result<(), Error> {
    let base = |name: &String| name.strip_suffix('2').map(str::to_owned);
    match types.keys().filter_map(base).find(|name| types.contains_key(name)) {
        Some(name) => Err(Error::SameName(name)),
        None => Ok(()),
    }
}

fn referred(key: &str, value: &Value) -> Option<String> {
    value.as_str().filter(|it| key == "$ref" && it.starts_with(REFERENCE)).map(types::referred)
}

fn refers_to(schema: &Value, names: &BTreeSet<String>) -> bool {
    match schema {
        Value::Object(fields) => fields.iter().any(|(key, value)| {
            referred(key, value).is_some_and(|name| names.contains(&name))
                || refers_to(value, names)
        }),
        Value::Array(items) => items.iter().any(|item| refers_to(item, names)),
        _ => false,
    }
}

/// `names` has the suffix for each name.
fn rename(schema: &mut Value, names: &BTreeMap<String, String>) {
    match schema {
        Value::Object(fields) => {
            for (key, value) in fields {
                match (referred(key, value).and_then(|name| names.get(&name)), value) {
                    (Some(suffix), Value::String(reference)) => reference.push_str(suffix),
                    (_, other) => rename(other, names),
                }
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| rename(item, names)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn received_type_with_another_form_gets_a_name_of_its_own() {
        let list = json!({ "items": { "$ref": "#/$defs/Item" } });
        let parts = json!({
            "sent": {
                "command": { "$ref": "#/$defs/List" },
                "$defs": { "List": list, "Item": { "type": "string" }, "Same": true },
            },
            "received": {
                "response": { "$ref": "#/$defs/List" },
                "$defs": { "List": list, "Item": { "type": "null" }, "Same": true, "New": {} },
            },
        });
        let document = document(parts).map(Value::Object).ok();
        let renamed = json!({ "items": { "$ref": "#/$defs/ItemOutput" } });
        let expected = json!({
            "command": { "$ref": "#/$defs/List" },
            "response": { "$ref": "#/$defs/ListOutput" },
            "$defs": {
                "List": list, "Item": { "type": "string" }, "Same": true,
                "ListOutput": renamed, "ItemOutput": { "type": "null" }, "New": {},
            },
        });
        assert_eq!(document, Some(expected));
    }

    #[test]
    fn received_type_does_not_replace_another_type() {
        let received = json!({ "Job": { "type": "null" }, "JobOutput": { "type": "string" } });
        let parts =
            json!({ "sent": { "$defs": { "Job": {} } }, "received": { "$defs": received } });
        let types = json!({ "Job": {}, "JobOutput": { "type": "string" }, "JobOutput_": { "type": "null" } });
        assert_eq!(document(parts).map(Value::Object).ok(), Some(json!({ "$defs": types })));
    }

    #[test]
    fn two_types_of_one_name_are_refused() {
        let types = json!({ "Entry": {}, "Entry2": {} });
        let parts = json!({ "sent": { "$defs": types }, "received": {} });
        assert!(matches!(document(parts), Err(Error::SameName(name)) if name == "Entry"));
    }
}
