//! Compares an answer with that of a release. Only additions are allowed.

use serde_json::{Value, json};

/// Programs decide by the values of these fields, so the values must stay too.
const FIXED_VALUES: &str = "activation-kind applied code content-type equal healthy key manner name ok \
                            outcome status transition type unit way";

/// These metrics of 0.1.0 counted relayed messages. Nodes do not relay any more.
pub const WITHOUT_SUBJECT: [&str; 3] =
    ["quorate_relays_open", "quorate_relayed_connections", "quorate_relay_messages_dropped"];

/// Returns the type and the labels of each metric in the text of `/metrics`.
#[must_use]
pub fn families(text: &str) -> Value {
    let (mut families, mut name) = (json!({}), "");
    for line in text.lines() {
        if let Some((family, kind)) = line.strip_prefix("# TYPE ").and_then(|it| it.split_once(' '))
        {
            name = family;
            families[name] = json!({ "type": kind, "labels": {} });
        } else if let Some((_, labels)) = line.split_once('{').filter(|_| !line.starts_with('#')) {
            for (label, _) in labels.split("\",").filter_map(|pair| pair.split_once('=')) {
                families[name]["labels"][label] = true.into();
            }
        }
    }
    families
}

/// Returns what a reader of `old` misses in `new`: fields, their types, and the values by which programs decide. A field
/// of any type may be null.
#[must_use]
pub fn missing(old: &Value, new: &Value, at: &str) -> Vec<String> {
    let is_fixed = FIXED_VALUES.split(' ').any(|name| at.rsplit('/').next() == Some(name));
    match (old, new) {
        (Value::Object(old), Value::Object(new)) => {
            let field = |(name, old)| match new.get(name) {
                Some(new) => missing(old, new, &format!("{at}/{name}")),
                None => vec![format!("{at}/{name} is gone")],
            };
            old.iter().flat_map(field).collect()
        }
        (Value::Array(old), Value::Array(new)) => {
            let item = |old| {
                let closest = new.iter().map(|new| missing(old, new, at)).min_by_key(Vec::len);
                closest.unwrap_or_else(|| vec![format!("{at} is empty")])
            };
            old.iter().flat_map(item).collect()
        }
        _ if old == new => Vec::new(),
        (Value::Null, _) | (_, Value::Null) if !is_fixed => Vec::new(),
        _ if !is_fixed && std::mem::discriminant(old) == std::mem::discriminant(new) => Vec::new(),
        _ => vec![format!("{at} is {new} instead of {old}")],
    }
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
    fn exact_comparison_allows_only_more_fields() {
        let has_values = |new| has_values_of(&json!([{ "a": 1 }, 2]), &new);
        assert!(has_values(json!([{ "a": 1, "b": 2 }, 2])));
        for new in [json!([{ "a": 2 }, 2]), json!([2, { "a": 1 }]), json!([{ "a": 1 }, 2, 3])] {
            assert!(!has_values(new));
        }
    }
}
