//! Compares a JSON answer of this build with the one that a release gave. This build may add fields, but must keep all
//! old ones.
//!
//! [`missing`] compares fields and their types, and `has_values_of` also compares all values. [`families`] turns the
//! text of `/metrics` into JSON, so that metrics are compared in the same way.

use serde_json::{Value, json};

use super::withdrawn;

/// Programs decide by the values of these fields, so not only their types must stay, but their values too.
const FIXED_VALUES: &str = "activation-kind applied code content-type equal healthy key name ok \
                            outcome status transition type unit";

/// Parses the text of `/metrics` into `{"NAME": {"type": "counter", "labels": {"LABEL": true}}}`.
#[must_use]
pub fn families(text: &str) -> Value {
    let mut families = json!({});
    // A line `# TYPE NAME KIND` starts a family, and its samples follow.
    let mut name = "";
    for line in text.lines() {
        if let Some(declaration) = line.strip_prefix("# TYPE ")
            && let Some((family, kind)) = declaration.split_once(' ')
        {
            name = family;
            families[name] = json!({ "type": kind, "labels": {} });
        } else if !line.starts_with('#')
            && let Some((_, labels)) = line.split_once('{')
        {
            for (label, _) in labels.split("\",").filter_map(|pair| pair.split_once('=')) {
                families[name]["labels"][label] = true.into();
            }
        }
    }
    families
}

/// Returns a sentence for each difference that would break a program written for `old`.
///
/// Each field must still exist, unless it is withdrawn, and have the same type, or be null on one side. The fields in
/// `FIXED_VALUES` must keep their values. `at` is the field path of both values, and is empty for a whole answer.
#[must_use]
pub fn missing(old: &Value, new: &Value, at: &str) -> Vec<String> {
    let mut problems = Vec::new();
    match (old, new) {
        (Value::Object(old_fields), Value::Object(new_fields)) => {
            for (name, old) in old_fields {
                match new_fields.get(name) {
                    Some(new) => problems.extend(missing(old, new, &format!("{at}/{name}"))),
                    None if withdrawn::is_field(&format!("{at}/{name}")) => {}
                    None => problems.push(format!("{at}/{name} is gone")),
                }
            }
        }
        (Value::Array(old_items), Value::Array(new_items)) => {
            // The order may differ, so each old item is compared with the new item that fits it best.
            for old in old_items {
                match new_items.iter().map(|new| missing(old, new, at)).min_by_key(Vec::len) {
                    Some(fewest) => problems.extend(fewest),
                    None => problems.push(format!("{at} is empty")),
                }
            }
        }
        _ if is_compatible(old, new, at) => {}
        _ => problems.push(format!("{at} is {new} instead of {old}")),
    }
    problems
}

/// Returns true if `new` may replace `old` in the field `at`. They are not both objects, and not both arrays.
fn is_compatible(old: &Value, new: &Value, at: &str) -> bool {
    let field = at.rsplit('/').next();
    if FIXED_VALUES.split(' ').any(|name| field == Some(name)) {
        return old == new;
    }
    let has_same_type = std::mem::discriminant(old) == std::mem::discriminant(new);
    has_same_type || old.is_null() || new.is_null()
}

/// Returns true if `new` has all values of `old`. Its objects may have more fields.
pub(super) fn has_values_of(old: &Value, new: &Value) -> bool {
    match (old, new) {
        (Value::Object(old), Value::Object(new)) => {
            old.iter().all(|(name, old)| new.get(name).is_some_and(|new| has_values_of(old, new)))
        }
        (Value::Array(old), Value::Array(new)) => {
            old.len() == new.len() && old.iter().zip(new).all(|(old, new)| has_values_of(old, new))
        }
        _ => old == new,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comparison_allows_only_additions() {
        let old = json!({ "index": "1", "list": [{ "name": "a", "value": 1 }] });
        let problems = |new| missing(&old, &new, "");
        let added = json!({ "index": "2", "new": 1, "list": [{ "name": "b" }, { "name": "a", "value": 2 }] });
        assert_eq!(problems(added), [""; 0]);
        assert_eq!(
            problems(json!({ "index": 1 })),
            [r#"/index is 1 instead of "1""#, "/list is gone"]
        );
        let renamed = json!({ "index": "1", "list": [{ "name": "b", "value": 1 }] });
        assert_eq!(problems(renamed), [r#"/list/name is "b" instead of "a""#]);
    }

    #[test]
    fn field_is_withdrawn_only_at_its_path() {
        let old = json!({ "history": [{ "manner": "install" }], "value": { "manner": 1 } });
        let new = json!({ "history": [{}], "value": {} });
        assert_eq!(missing(&old, &new, ""), ["/value/manner is gone"]);
    }

    #[test]
    fn exact_comparison_allows_only_more_fields() {
        let has_values = |new| has_values_of(&json!([{ "a": 1 }, 2]), &new);
        assert!(has_values(json!([{ "a": 1, "b": 2 }, 2])));
        for new in [json!([{ "a": 2 }, 2]), json!([2, { "a": 1 }]), json!([{ "a": 1 }, 2, 3])] {
            assert!(!has_values(new));
        }
    }
}
