//! Assembles the schema of a freshly built module, and appends it to the module's code.
//!
//! The Rust library describes a module in two parts: the types that clients send, and the types that
//! they receive. One Rust type can have a different JSON form in each part. For example, a field with
//! a default is optional when it is sent, but always there when it is received. The schema then has
//! both forms, and the received one gets a suffix: `Job` and `JobOutput`.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

use crate::references::local_type_name;
use crate::{Error, SECTION, Schema, section};

/// Key of the named types in a schema, and in each of its two parts.
const DEFINITIONS: &str = "$defs";
/// Suffix of a received type that differs from the sent type of the same name.
const RECEIVED_SUFFIX: &str = "Output";

/// JSON Schemas by the names of their types.
type Definitions = Map<String, Value>;

/// Returns the code of a module with its schema in a custom section.
///
/// `schema` has no `name` and `version`, which come from the module's manifest. It is either the two
/// parts that `quorate module build` gets from the module, or a schema that an author wrote.
///
/// # Errors
/// The module or the schema is not valid, or the module already has a schema.
pub fn append(code: &[u8], schema: &[u8]) -> Result<Vec<u8>, Error> {
    if section::read(code, SECTION)?.is_some() {
        return Err(Error::Present);
    }
    let Some(manifest) = section::read(code, "quorate_manifest")? else {
        return Err(Error::Invalid("the module has no manifest".to_owned()));
    };
    let manifest: Value = serde_json::from_slice(manifest)?;
    let mut assembled = document(serde_json::from_slice(schema)?)?;
    for field in ["name", "version"] {
        assembled.insert(field.to_owned(), manifest[field].clone());
    }
    let json = serde_json::to_vec(&assembled)?;
    // Append only a schema that can be read again.
    Schema::parse(&json)?.check_feeds()?;
    Ok(section::append(code, SECTION, &json))
}

/// Joins the parts `sent` and `received` into one schema.
fn document(parts: Value) -> Result<Map<String, Value>, Error> {
    let Value::Object(mut parts) = parts else {
        return Err(Error::Invalid("it is not an object".to_owned()));
    };
    let sent = parts.remove("sent");
    let received = parts.remove("received");
    let (Some(Value::Object(sent)), Some(Value::Object(received))) = (sent, received) else {
        // An author wrote the schema, so it is in one piece already.
        return Ok(parts);
    };
    let sent_types = definitions(&sent);
    let received_types = definitions(&received);
    check_names(&sent_types)?;
    check_names(&received_types)?;
    let suffixes = choose_suffixes(&sent_types, &received_types);

    // Collect the named types of both parts. A received type without a suffix is new, or equal to the sent one.
    let mut types = sent_types;
    for (mut name, mut schema) in received_types {
        if let Some(suffix) = suffixes.get(&name) {
            name.push_str(suffix);
        }
        rename_references(&mut schema, &suffixes);
        types.insert(name, schema);
    }
    // Join the other keys, such as `command` and `response`. The collected types then replace the `$defs` of the parts.
    let mut joined = sent;
    for (key, mut schema) in received {
        rename_references(&mut schema, &suffixes);
        joined.insert(key, schema);
    }
    joined.insert(DEFINITIONS.to_owned(), Value::Object(types));
    Ok(joined)
}

fn definitions(part: &Map<String, Value>) -> Definitions {
    part.get(DEFINITIONS).and_then(Value::as_object).cloned().unwrap_or_default()
}

/// Refuses a pair of names such as `Entry` and `Entry2`. schemars gives these names to two Rust types
/// that are both called `Entry`, in the order of their first use. So a small change could swap them.
fn check_names(types: &Definitions) -> Result<(), Error> {
    for name in types.keys() {
        if let Some(first_name) = name.strip_suffix('2')
            && types.contains_key(first_name)
        {
            return Err(Error::SameName(first_name.to_owned()));
        }
    }
    Ok(())
}

/// Returns a suffix for each received type that needs a name of its own.
fn choose_suffixes(sent: &Definitions, received: &Definitions) -> BTreeMap<String, String> {
    let is_taken = |name: &str| sent.contains_key(name) || received.contains_key(name);
    let mut suffixes = BTreeMap::new();
    for name in types_with_two_forms(sent, received) {
        let mut suffix = RECEIVED_SUFFIX.to_owned();
        // The module may already have a type with the new name, such as `JobOutput`.
        while is_taken(&format!("{name}{suffix}")) {
            suffix.push('_');
        }
        suffixes.insert(name, suffix);
    }
    suffixes
}

/// Returns the types whose received form differs from their sent form. A type that refers to such a
/// type differs too, so the search repeats until it finds no more.
fn types_with_two_forms(sent: &Definitions, received: &Definitions) -> BTreeSet<String> {
    let mut differing = BTreeSet::new();
    loop {
        let count_before = differing.len();
        for (name, received_form) in received {
            let Some(sent_form) = sent.get(name) else { continue };
            if sent_form != received_form || refers_to_any(received_form, &differing) {
                differing.insert(name.clone());
            }
        }
        if differing.len() == count_before {
            return differing;
        }
    }
}

fn refers_to_any(schema: &Value, names: &BTreeSet<String>) -> bool {
    match schema {
        Value::Object(fields) => fields.iter().any(|(key, value)| {
            let is_match = local_type_name(key, value).is_some_and(|name| names.contains(&name));
            is_match || refers_to_any(value, names)
        }),
        Value::Array(items) => items.iter().any(|item| refers_to_any(item, names)),
        _ => false,
    }
}

/// Appends the suffix to each reference to a type that has one.
fn rename_references(schema: &mut Value, suffixes: &BTreeMap<String, String>) {
    match schema {
        Value::Object(fields) => {
            for (key, value) in fields {
                let suffix = local_type_name(key, value).and_then(|name| suffixes.get(&name));
                match (suffix, value) {
                    (Some(suffix), Value::String(reference)) => reference.push_str(suffix),
                    (_, other) => rename_references(other, suffixes),
                }
            }
        }
        Value::Array(items) => {
            for item in items {
                rename_references(item, suffixes);
            }
        }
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
