//! Finds a field of a message that its handler would not see.
//!
//! serde does not tell which fields it has ignored, least of all in flattened and tagged types. So the message is
//! compared with the JSON of the value that was read. A field that is missing there may still be known, by an alias or
//! because its default is not written. It is unknown if nonsense in its place changes nothing.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::value::RawValue;

const NONSENSE: &str = r#"[{"":[0.5]}]"#;
/// The defaults of a field that is written, but never read.
const EMPTY: [&str; 6] = ["null", "false", "0", "\"\"", "[]", "{}"];

type Fields<'a> = BTreeMap<String, &'a RawValue>;

/// Returns the path of a field of `sent` that is not `null`, and that reading ignores. `reread` reads JSON and writes it
/// again, and has made `kept` from `sent`.
pub(super) fn find(
    sent: &str,
    kept: &str,
    reread: &dyn Fn(&str) -> Option<String>,
) -> Option<String> {
    let path = Search { sent, kept, reread, probed: BTreeSet::new() }.within(sent, kept)?;
    Some(path[1..].to_owned())
}

struct Search<'a> {
    sent: &'a str,
    kept: &'a str,
    reread: &'a dyn Fn(&str) -> Option<String>,
    /// Each probe reads the whole message, so it stands for the same field of all objects with the same names.
    probed: BTreeSet<String>,
}

impl Search<'_> {
    /// `given` is a part of `sent`, and `counterpart` is what became of it.
    #[inline(never)]
    fn within(&mut self, given: &str, counterpart: &str) -> Option<String> {
        if given == counterpart {
            return None;
        }
        if given.starts_with('{') {
            let [given, others] =
                [given, counterpart].map(|it| serde_json::from_str(it).unwrap_or_default());
            return self.within_object(&given, &others);
        }
        if !given.starts_with('[') {
            return None;
        }
        let [items, others]: [Vec<&RawValue>; 2] =
            [given, counterpart].map(|it| serde_json::from_str(it).unwrap_or_default());
        items.iter().enumerate().find_map(|(at, item)| {
            let inner = self.within(item.get(), others.get(at).map_or("", |it| it.get()))?;
            Some(format!(".{at}{inner}"))
        })
    }

    #[inline(never)]
    fn within_object(&mut self, given: &Fields<'_>, others: &Fields<'_>) -> Option<String> {
        for (name, value) in given {
            let (value, other) = (value.get(), others.get(name).map(|it| it.get()));
            if value == "null" || other == Some(value) {
                continue;
            }
            // The field has been written under another name, if at all.
            let counterpart = other.or_else(|| {
                let added = others.iter().filter(|(name, _)| !given.contains_key(*name));
                added
                    .map(|(_, it)| it.get())
                    .min_by_key(|it| (*it != value, it.len().abs_diff(value.len())))
            });
            if other.is_none_or(|other| EMPTY.contains(&other)) {
                let unwritten = counterpart.is_none().then_some(value);
                let case = format!("{name:?} {unwritten:?} {:?} {:?}", given.keys(), others.keys());
                if self.probed.insert(case) && self.is_ignored(value) {
                    return Some(format!(".{name}"));
                }
            }
            if let Some(inner) = self.within(value, counterpart.unwrap_or_default()) {
                return Some(format!(".{name}{inner}"));
            }
        }
        None
    }

    fn is_ignored(&self, value: &str) -> bool {
        let start = value.as_ptr().addr() - self.sent.as_ptr().addr();
        let changed = [&self.sent[..start], NONSENSE, &self.sent[start + value.len()..]].concat();
        (self.reread)(&changed).as_deref() == Some(self.kept)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use serde::{Deserialize, Serialize};
    use serde_json::{Value, json};

    use super::*;

    #[derive(Default, Serialize, Deserialize)]
    #[serde(default)]
    struct Order {
        #[serde(alias = "items", skip_serializing_if = "Vec::is_empty")]
        lines: Vec<Line>,
        #[serde(alias = "counts")]
        stock: BTreeMap<String, f64>,
        extra: Value,
        #[serde(skip_deserializing)]
        cached: String,
    }

    #[derive(Serialize, Deserialize)]
    #[serde(tag = "kind")]
    enum Line {
        Book {
            #[serde(alias = "name")]
            title: String,
        },
        Gift {},
    }

    fn reread(json: &str) -> Option<String> {
        serde_json::to_string(&serde_json::from_str::<Order>(json).ok()?).ok()
    }

    #[test]
    fn only_a_value_that_reading_ignores_is_dropped() {
        for (sent, dropped) in [
            (r#"{"lines":[],"extra":{"any":1},"note":null}"#, None),
            (r#"{ "items": [{"title":"a","kind":"Book"}] }"#, None),
            (r#"{"note":"urgent"}"#, Some("note")),
            (r#"{"cached":"x"}"#, Some("cached")),
            (r#"{"lines":[{"kind":"Book","title":"a","extra":0}]}"#, Some("lines.0.extra")),
            (r#"{"items":[{"kind":"Book","title":"a","items":[]}]}"#, Some("items.0.items")),
            (
                r#"{"lines":[{"kind":"Book","name":"a"},{"kind":"Gift","name":"a"}]}"#,
                Some("lines.1.name"),
            ),
        ] {
            assert_eq!(find(sent, &reread(sent).unwrap(), &reread).as_deref(), dropped, "{sent}");
        }
    }

    #[test]
    fn each_alias_costs_one_read() {
        let counts: BTreeMap<_, _> = (0..500).map(|it| (it.to_string(), it)).collect();
        let items: Vec<_> =
            (0..500).map(|it| json!({ "kind": "Book", "name": it.to_string() })).collect();
        let (sent, reads) = (json!({ "counts": counts, "items": items }).to_string(), Cell::new(0));
        let counted = |json: &str| {
            reads.set(reads.get() + 1);
            reread(json)
        };
        assert_eq!((find(&sent, &reread(&sent).unwrap(), &counted), reads.get()), (None, 3));
    }
}
