//! Finds a field of a message that its handler would not see.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::value::RawValue;

/// No type reads this without an effect.
const PROBE: &str = r#"[{"":[0.5]}]"#;

/// Returns the path of a field of `sent` that is not `null`, and that reading ignores. `reread` reads JSON and writes it
/// again, and has made `kept` from `sent`.
#[inline(never)]
pub(super) fn find(
    sent: &str,
    kept: &str,
    reread: &dyn Fn(&str) -> Option<String>,
) -> Option<String> {
    let mut probed = BTreeSet::new();
    let mut pending = vec![(String::new(), sent, kept)];
    while let Some((path, given, counterpart)) = pending.pop() {
        if given == counterpart {
            continue;
        }
        let mut others = parts(counterpart);
        for (name, value) in parts(given) {
            let (path, other) = (format!("{path}.{name}"), others.remove(&name));
            // A known field is missing too if it has an alias, or if its default is not written.
            if other.is_none() && value != "null" && given.starts_with('{') && probed.insert(name) {
                let start = value.as_ptr().addr() - sent.as_ptr().addr();
                let changed = [&sent[..start], PROBE, &sent[start + value.len()..]].concat();
                if reread(&changed).as_deref() == Some(kept) {
                    return Some(path[1..].to_owned());
                }
            }
            pending.push((path, value, other.unwrap_or_default()));
        }
    }
    None
}

/// Returns the fields of an object, or the items of an array.
fn parts(json: &str) -> BTreeMap<String, &str> {
    let fields: BTreeMap<String, &RawValue> = match json.as_bytes().first() {
        Some(b'{') => serde_json::from_str(json).unwrap_or_default(),
        Some(b'[') => {
            let items: Vec<&RawValue> = serde_json::from_str(json).unwrap_or_default();
            items.into_iter().enumerate().map(|(at, item)| (at.to_string(), item)).collect()
        }
        _ => BTreeMap::new(),
    };
    fields.into_iter().map(|(name, value)| (name, value.get())).collect()
}

#[cfg(test)]
mod tests {
    use serde::{Deserialize, Serialize};
    use serde_json::Value;

    use super::*;

    #[derive(Default, Serialize, Deserialize)]
    #[serde(default)]
    struct Order {
        #[serde(alias = "items", skip_serializing_if = "Vec::is_empty")]
        lines: Vec<Line>,
        extra: Value,
    }

    #[derive(Serialize, Deserialize)]
    #[serde(tag = "kind")]
    enum Line {
        Book { title: String },
    }

    #[test]
    fn only_a_value_that_reading_ignores_is_dropped() {
        let reread =
            |json: &str| serde_json::to_string(&serde_json::from_str::<Order>(json).ok()?).ok();
        for (sent, dropped) in [
            (r#"{"lines":[],"extra":{"any":1},"note":null}"#, None),
            (r#"{ "items": [{"title":"a","kind":"Book"}] }"#, None),
            (r#"{"note":"urgent"}"#, Some("note")),
            (r#"{"lines":[{"kind":"Book","title":"a","extra":0}]}"#, Some("lines.0.extra")),
            (r#"{"items":[{"kind":"Book","title":"a","isbn":[]}]}"#, Some("items.0.isbn")),
        ] {
            assert_eq!(find(sent, &reread(sent).unwrap(), &reread).as_deref(), dropped, "{sent}");
        }
    }
}
