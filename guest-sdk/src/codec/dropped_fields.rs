//! Finds a field of an argument, a result or a message that the module would not see.
//!
//! serde does not tell which fields it has ignored, least of all in flattened and tagged types. So the JSON is
//! compared with that of the value that was read. A field that is missing there may still be known, by an alias or
//! because its default is not written. It is unknown if nonsense in its place changes nothing.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::value::RawValue;

const NONSENSE: &str = r#"[{"":[0.5]}]"#;
/// The defaults of a field that is written, but never read.
const EMPTY: [&str; 6] = ["null", "false", "0", "\"\"", "[]", "{}"];
/// A field with more values that are not written is never written. An object with more new names may be a map.
const PROBES_MAX: usize = 8;

type Fields<'a> = BTreeMap<String, &'a RawValue>;

type Reread<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The treatment of an unknown field that is `null`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum UnknownNull {
    /// A newer sender of a message writes it for an option that it does not use.
    Ignored,
    /// A client may want to clear a field, and misspell its name.
    Refused,
}

/// Fails if reading ignores a field of `sent`. `kept` returns the JSON of the value that was read.
pub(crate) fn refuse(
    sent: &str,
    kept: &dyn Fn() -> Option<String>,
    reread: Reread<'_>,
) -> Result<(), String> {
    if !sent.contains('{') {
        return Ok(());
    }
    match kept().and_then(|kept| find(sent, &kept, reread, UnknownNull::Refused)) {
        Some(field) => Err(format!("unknown field `{field}`")),
        None => Ok(()),
    }
}

/// Returns the path of a field of `sent` that reading ignores. `reread` reads JSON and writes it again, and has made
/// `kept` from `sent`.
pub(crate) fn find(
    sent: &str,
    kept: &str,
    reread: Reread<'_>,
    null: UnknownNull,
) -> Option<String> {
    let mut search =
        Search { sent, kept, reread, null, probed: BTreeMap::new(), structs: BTreeMap::new() };
    Some(search.within(sent.trim(), kept)?[1..].to_owned())
}

struct Search<'a> {
    sent: &'a str,
    kept: &'a str,
    reread: Reread<'a>,
    null: UnknownNull,
    /// Each probe reads the whole value, so it stands for the same field of all objects with the same names.
    /// Each of these cases has the values that were not written.
    probed: BTreeMap<String, BTreeSet<String>>,
    /// Whether an object with these names ignores a further one.
    structs: BTreeMap<String, bool>,
}

impl Search<'_> {
    /// `given` is a part of `sent`, and `counterpart` is what became of it.
    #[inline(never)]
    fn within(&mut self, given: &str, counterpart: &str) -> Option<String> {
        if given == counterpart {
            return None;
        }
        if given.starts_with('{') {
            let [fields, others] =
                [given, counterpart].map(|it| serde_json::from_str(it).unwrap_or_default());
            return self.within_object(given, &fields, &others);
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
    fn within_object(
        &mut self,
        object: &str,
        given: &Fields<'_>,
        others: &Fields<'_>,
    ) -> Option<String> {
        let may_be_dropped =
            |name: &String| others.get(name).is_none_or(|it| EMPTY.contains(&it.get()));
        // A map keeps all its keys, although it may spell them differently.
        let is_map = given.keys().filter(|name| may_be_dropped(name)).count() > PROBES_MAX
            && given.len() == others.len()
            && !self.ignores_new_field(object, given);
        for (name, value) in given {
            let (value, other) = (value.get(), others.get(name).map(|it| it.get()));
            if other == Some(value) || (value == "null" && self.null == UnknownNull::Ignored) {
                continue;
            }
            // The field has been written under another name, if at all.
            let counterpart = other.or_else(|| {
                let added = others
                    .iter()
                    .take_while(|_| !is_map)
                    .filter(|(name, _)| !given.contains_key(*name));
                added
                    .map(|(_, it)| it.get())
                    .min_by_key(|it| (*it != value, it.len().abs_diff(value.len())))
            });
            if !is_map && may_be_dropped(name) {
                let case = format!("{name:?} {:?} {:?}", given.keys(), others.keys());
                let unwritten = if counterpart.is_none() { value } else { "" };
                let seen = self.probed.entry(case).or_default();
                let is_new = seen.len() < PROBES_MAX && seen.insert(unwritten.to_owned());
                if is_new && self.is_unchanged(value, NONSENSE) {
                    return Some(format!(".{name}"));
                }
            }
            if let Some(inner) = self.within(value, counterpart.unwrap_or_default()) {
                return Some(format!(".{name}{inner}"));
            }
        }
        None
    }

    fn ignores_new_field(&mut self, object: &str, fields: &Fields<'_>) -> bool {
        let names = format!("{:?}", fields.keys());
        let known = self.structs.get(&names).copied();
        let start = format!(r#"{{"\u0000":{NONSENSE},"#);
        let is_ignored = known.unwrap_or_else(|| self.is_unchanged(&object[..1], &start));
        self.structs.insert(names, is_ignored);
        is_ignored
    }

    /// Returns true if the same value is read with `replacement` in the place of `part`.
    fn is_unchanged(&self, part: &str, replacement: &str) -> bool {
        let start = part.as_ptr().addr() - self.sent.as_ptr().addr();
        let changed = [&self.sent[..start], replacement, &self.sent[start + part.len()..]].concat();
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
            let found = find(sent, &reread(sent).unwrap(), &reread, UnknownNull::Ignored);
            assert_eq!(found.as_deref(), dropped, "{sent}");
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
        let found = find(&sent, &reread(&sent).unwrap(), &counted, UnknownNull::Refused);
        assert_eq!((found, reads.get()), (None, 3));
    }

    #[test]
    fn respelled_keys_and_unwritten_fields_cost_few_reads() {
        #[derive(Serialize, Deserialize)]
        struct Login {
            #[serde(rename = "password", default, skip_serializing)]
            _password: String,
        }
        let logins = (0..1000).map(|at| {
            let time = format!("2020-01-02T03:04:05.{at:03}Z");
            (time, json!({ "password": at.to_string() }))
        });
        let sent = Value::Object(logins.collect()).to_string();
        let reads = Cell::new(0);
        let reread = |json: &str| {
            reads.set(reads.get() + 1);
            serde_json::to_string(
                &serde_json::from_str::<BTreeMap<crate::Timestamp, Login>>(json).ok()?,
            )
            .ok()
        };
        assert_eq!(refuse(&sent, &|| reread(&sent), &reread), Ok(()));
        assert_eq!(reads.get(), 2 + PROBES_MAX);
        let misspelt = sent.replace(r#""password":"999""#, r#""pasword":"999""#);
        assert!(
            refuse(&misspelt, &|| reread(&misspelt), &reread).unwrap_err().ends_with("pasword`")
        );
    }
}
