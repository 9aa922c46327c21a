//! Recognises answers that differ only by fields that the new module adds. Clients ignore such fields.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use serde_json::value::RawValue;

/// Names of the fields that the schema of the new module adds.
///
/// The schemas tell a new field from another entry in a map, and from an optional field that now has a
/// value. Those are different answers.
#[derive(Debug, Default)]
pub(crate) struct AddedFields(BTreeSet<String>);

impl AddedFields {
    pub(crate) fn between(old_schema: &Value, new_schema: &Value) -> Self {
        let [mut old, mut new] = [BTreeMap::new(), BTreeMap::new()];
        count_fields(old_schema, &mut old);
        count_fields(new_schema, &mut new);
        let added =
            new.into_iter().filter(|(name, count)| old.get(name).is_none_or(|old| old < count));
        Self(added.map(|(name, _)| name.to_owned()).collect())
    }

    /// Returns true if the JSON text `would` is `was` with some of these fields added.
    pub(crate) fn explain(&self, was: &str, would: &str) -> bool {
        // Parsing limits the depth, and so the recursion.
        was != would && serde_json::from_str::<Value>(was).is_ok() && self.extends(was, would)
    }

    fn extends(&self, was: &str, would: &str) -> bool {
        // Numbers stay text, because a float cannot hold all of them.
        type Object<'a> = BTreeMap<String, &'a RawValue>;
        type Array<'a> = Vec<&'a RawValue>;
        use serde_json::from_str;
        if was == would {
            true
        } else if let (Ok(was), Ok(would)) = (from_str::<Object>(was), from_str::<Object>(would)) {
            was.keys().all(|name| would.contains_key(name))
                && would.iter().all(|(name, would)| match was.get(name) {
                    Some(was) => self.extends(was.get(), would.get()),
                    None => self.0.contains(name),
                })
        } else if let (Ok(was), Ok(would)) = (from_str::<Array>(was), from_str::<Array>(would)) {
            was.len() == would.len()
                && was.iter().zip(would).all(|(was, would)| self.extends(was.get(), would.get()))
        } else {
            false
        }
    }
}

/// Counts how many types of a schema have a field of each name.
fn count_fields<'a>(schema: &'a Value, counts: &mut BTreeMap<&'a str, usize>) {
    match schema {
        Value::Object(object) => {
            let fields = object.get("properties").and_then(Value::as_object);
            for name in fields.into_iter().flat_map(|fields| fields.keys()) {
                *counts.entry(name).or_default() += 1;
            }
            object.values().for_each(|value| count_fields(value, counts));
        }
        Value::Array(values) => values.iter().for_each(|value| count_fields(value, counts)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_new_fields_of_the_schema_explain_a_difference() {
        let old = json!({"answer": {"properties": {"sum": {}, "note": {}}}});
        let new = json!({"answer": {"properties": {"sum": {}, "note": {}, "unit": {}}}});
        let added = AddedFields::between(&old, &new);
        for (was, would, is_explained) in [
            (r#"{"sum":1}"#, r#"{"unit":null,"sum":1}"#, true),
            (r#"{"a":[{"sum":1}]}"#, r#"{"a":[{"sum":1,"unit":"kg"}]}"#, true),
            (r#"{"sum":1}"#, r#"{"sum":2,"unit":null}"#, false),
            (r#"{"sum":1}"#, r#"{"unit":null}"#, false),
            (r#"{"sum":1}"#, r#"{"sum":1,"note":"set now"}"#, false),
            (r#"{"anna":1}"#, r#"{"anna":1,"bert":2}"#, false),
            (r#"{"sum":18455751272964304953}"#, r#"{"sum":18455751272964304954,"unit":0}"#, false),
            ("[1]", "[1,2]", false),
            ("1", "1", false),
        ] {
            assert_eq!(added.explain(was, would), is_explained, "{was} -> {would}");
        }
    }
}
