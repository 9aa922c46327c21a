//! Finds a field of incoming JSON that decoding would silently ignore, such as a misspelt one. serde does not report
//! such fields, least of all in flattened and tagged types.
//!
//! For example, a type has the fields `title`, with the alias `name`, and `price`, with the default 0:
//!
//! 1. Decode the JSON that was `sent`, `{"name":"a","prise":5}`, and encode the value again. This gives the JSON that
//!    was `kept`, `{"title":"a","price":0}`. It lacks `name` and `prise`, so both are *suspects*.
//! 2. *Probe* each suspect: replace its value in `sent` by nonsense, and decode again. For `name`, decoding now fails,
//!    so the type knows this field. For `prise`, the result is the same as before, so this field is ignored.
//!
//! Each probe decodes the whole value, which would be slow for a list of 500 such objects. But objects with the same
//! field names, called *similar*, probably have the same type. So one probe of `name` serves all 500.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

/// A value that hardly any type accepts.
const NONSENSE: &str = r#"[{"":[0.5]}]"#;
/// The usual default values. A field with such a value in `kept` is a suspect too: with `skip_deserializing`, serde
/// drops the sent value, and then encodes the default.
const EMPTY: [&str; 6] = ["null", "false", "0", "\"\"", "[]", "{}"];
/// Maximum number of probes for one field of similar objects.
const PROBES_MAX: usize = 8;
/// An object with more suspects than this is first tested for being a map instead of a struct, with a single probe.
const SUSPECTS_MAX: usize = PROBES_MAX;

pub(crate) type Fields<'a> = BTreeMap<String, &'a RawValue>;

/// Decodes JSON, and encodes the value again. Returns `None` if either step fails.
pub(crate) type Reread<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The treatment of an unknown field that is `null`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum UnknownNull {
    /// For messages between services: a newer sender writes `null` for a new option that it does not use.
    Ignored,
    /// For calls of clients: the `null` may be meant to clear a field whose name is misspelt.
    Refused,
}

/// Fails if decoding ignores a field of `sent`, even one that is `null`. `kept` returns the JSON of the decoded value.
pub(crate) fn refuse(
    sent: &str,
    kept: &dyn Fn() -> Option<String>,
    reread: Reread<'_>,
) -> Result<(), String> {
    // JSON without an object has no fields.
    if !sent.contains('{') {
        return Ok(());
    }
    match kept().and_then(|kept| find(sent, &kept, reread, UnknownNull::Refused)) {
        Some(field) => Err(format!("unknown field `{field}`")),
        None => Ok(()),
    }
}

/// Returns the path of a field of `sent` that decoding ignores, such as `lines.0.extra`. `kept` is
/// the result of `reread(sent)`.
pub(crate) fn find(
    sent: &str,
    kept: &str,
    reread: Reread<'_>,
    null: UnknownNull,
) -> Option<String> {
    let mut search = Search {
        whole_sent: sent,
        whole_kept: kept,
        reread,
        null,
        probes: Vec::new(),
        shapes: Vec::new(),
    };
    let path = search.within(sent.trim(), kept)?;
    // Remove the leading dot.
    Some(path[1..].to_owned())
}

struct Search<'a> {
    whole_sent: &'a str,
    whole_kept: &'a str,
    reread: Reread<'a>,
    null: UnknownNull,
    /// The probes so far, so that none is repeated. Each has cost a whole decoding, so a list is fast enough.
    probes: Vec<Probe>,
    /// The results of [`Search::ignores_new_field`], each of which has cost a whole decoding too.
    shapes: Vec<Shape>,
}

/// A probe that was made. A later one with the same `field` and `sample` is skipped.
struct Probe {
    /// The field's name, followed by the field names of its object in `sent` and in `kept`.
    field: String,
    /// The value that was sent, if the field has left no trace in `kept`. Otherwise empty.
    sample: String,
}

/// The result of [`Search::ignores_new_field`] for all objects that have these field names.
struct Shape {
    names: String,
    ignores_new_field: bool,
}

impl Search<'_> {
    /// Searches `sent`, which is a slice of `self.whole_sent`. `kept` is what became of this
    /// part, or empty if that is unknown. Returns a path with a leading dot.
    #[inline(never)]
    fn within(&mut self, sent: &str, kept: &str) -> Option<String> {
        // This part has come back unchanged, so it has lost nothing.
        if sent == kept {
            return None;
        }
        if sent.starts_with('{') {
            let sent_fields = fields_of(sent.as_bytes()).unwrap_or_default();
            let kept_fields = fields_of(kept.as_bytes()).unwrap_or_default();
            return self.within_object(sent, &sent_fields, &kept_fields);
        }
        // A scalar has no fields.
        if !sent.starts_with('[') {
            return None;
        }
        let sent_items = items_of(sent);
        let kept_items = items_of(kept);
        for (index, sent_item) in sent_items.iter().enumerate() {
            let kept_item = kept_items.get(index).map_or("", |item| item.get());
            if let Some(path) = self.within(sent_item.get(), kept_item) {
                return Some(format!(".{index}{path}"));
            }
        }
        None
    }

    /// As [`Search::within`], for the JSON `object`. `sent` has its fields, and `kept` what became of them.
    #[inline(never)]
    fn within_object(
        &mut self,
        object: &str,
        sent: &Fields<'_>,
        kept: &Fields<'_>,
    ) -> Option<String> {
        let is_map = self.is_map(object, sent, kept);
        for (name, sent_value) in sent {
            let sent_value = sent_value.get();
            let under_same_name = kept.get(name).map(|value| value.get());
            let is_harmless_null = sent_value == "null" && self.null == UnknownNull::Ignored;
            if under_same_name == Some(sent_value) || is_harmless_null {
                continue;
            }
            let kept_value = if is_map {
                under_same_name
            } else {
                // The field may be an alias. To search inside its value, find that value under its real name.
                under_same_name.or_else(|| guess_renamed(sent_value, sent, kept))
            };
            if !is_map && is_suspect(name, kept) {
                let has_vanished = kept_value.is_none();
                if self.probe_finds_ignored(name, sent_value, has_vanished, sent, kept) {
                    return Some(format!(".{name}"));
                }
            }
            if let Some(path) = self.within(sent_value, kept_value.unwrap_or_default()) {
                return Some(format!(".{name}{path}"));
            }
        }
        None
    }

    /// Recognises a map with many suspects: it has kept as many fields as were sent, and does not ignore an added one.
    ///
    /// A map may encode its keys differently than they were sent, such as a timestamp as a number instead of a date.
    /// Every key is then a suspect, and a probe for each would be slow.
    fn is_map(&mut self, object: &str, sent: &Fields<'_>, kept: &Fields<'_>) -> bool {
        let suspects = sent.keys().filter(|name| is_suspect(name, kept)).count();
        if suspects <= SUSPECTS_MAX || sent.len() != kept.len() {
            return false;
        }
        !self.ignores_new_field(object, sent)
    }

    /// Probes the suspect `name` of the object `sent`, and returns true if decoding ignores it. Returns false without a
    /// probe if similar objects have had enough of them.
    fn probe_finds_ignored(
        &mut self,
        name: &str,
        value: &str,
        has_vanished: bool,
        sent: &Fields<'_>,
        kept: &Fields<'_>,
    ) -> bool {
        // This text identifies the field among similar objects.
        let field = format!("{name:?} {:?} {:?}", sent.keys(), kept.keys());
        // If the value is in `kept`, as that of an alias is under the real name, one probe serves all similar objects.
        // If it has vanished, be more careful: probe again for each different value, up to `PROBES_MAX` times.
        let sample = if has_vanished { value } else { "" };
        let needs_probe = self.register_probe(field, sample);
        needs_probe && self.is_unchanged(value, NONSENSE)
    }

    /// Records a probe. Returns false if it was made before, or if its field has had enough probes.
    fn register_probe(&mut self, field: String, sample: &str) -> bool {
        let earlier = || self.probes.iter().filter(|probe| probe.field == field);
        if earlier().count() >= PROBES_MAX || earlier().any(|probe| probe.sample == sample) {
            return false;
        }
        self.probes.push(Probe { field, sample: sample.to_owned() });
        true
    }

    /// Returns true if an additional field in `object` changes nothing. A map would keep or refuse it.
    fn ignores_new_field(&mut self, object: &str, fields: &Fields<'_>) -> bool {
        let names = format!("{:?}", fields.keys());
        if let Some(shape) = self.shapes.iter().find(|shape| shape.names == names) {
            return shape.ignores_new_field;
        }
        let opening_brace = &object[..1];
        // Insert a first field, whose name is a zero character.
        let with_new_field = format!(r#"{{"\u0000":{NONSENSE},"#);
        let is_ignored = self.is_unchanged(opening_brace, &with_new_field);
        self.shapes.push(Shape { names, ignores_new_field: is_ignored });
        is_ignored
    }

    /// Makes a probe: replaces `part` in the whole sent JSON, and returns true if that still decodes to the same value.
    fn is_unchanged(&self, part: &str, replacement: &str) -> bool {
        let whole = self.whole_sent;
        // `part` points into `whole`, so the addresses give its offset.
        let start = part.as_ptr().addr() - whole.as_ptr().addr();
        let end = start + part.len();
        let changed = [&whole[..start], replacement, &whole[end..]].concat();
        (self.reread)(&changed).as_deref() == Some(self.whole_kept)
    }
}

/// Returns true if `kept` lacks the field `name`, or has only a usual default value in it.
fn is_suspect(name: &str, kept: &Fields<'_>) -> bool {
    kept.get(name).is_none_or(|value| EMPTY.contains(&value.get()))
}

/// Returns the fields of an object, and `None` for any other JSON.
///
/// This takes bytes to keep modules small: each already contains the code of `from_slice`, but not of `from_str`.
#[inline(never)]
pub(crate) fn fields_of(json: &[u8]) -> Option<Fields<'_>> {
    serde_json::from_slice(json).ok()
}

/// Returns the items of an array, and none for any other JSON.
fn items_of(json: &str) -> Vec<&RawValue> {
    serde_json::from_slice(json.as_bytes()).unwrap_or_default()
}

/// Guesses what became of a value that may have been sent under an alias. Among the fields that only
/// `kept` has, prefers an equal value, and then the one with the most similar length.
fn guess_renamed<'a>(value: &str, sent: &Fields<'_>, kept: &Fields<'a>) -> Option<&'a str> {
    let new_fields = kept.iter().filter(|(name, _)| !sent.contains_key(*name));
    let candidates = new_fields.map(|(_, &candidate)| candidate.get());
    candidates.min_by_key(|candidate| (*candidate != value, candidate.len().abs_diff(value.len())))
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
        // Each case has the JSON, and the path of the field that `Order` ignores in it. The unknown `note` of the first
        // case does not count, because it is null, and the search uses `UnknownNull::Ignored`.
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
        let counts: BTreeMap<_, _> = (0..500).map(|number| (number.to_string(), number)).collect();
        let items: Vec<_> =
            (0..500).map(|number| json!({ "kind": "Book", "name": number.to_string() })).collect();
        let sent = json!({ "counts": counts, "items": items }).to_string();
        let reads = Cell::new(0);
        let counted = |json: &str| {
            reads.set(reads.get() + 1);
            reread(json)
        };
        let found = find(&sent, &reread(&sent).unwrap(), &counted, UnknownNull::Refused);
        assert_eq!(found, None);
        // One probe for each of the aliases `counts`, `items` and `name`.
        assert_eq!(reads.get(), 3);
    }

    #[test]
    fn respelled_keys_and_unwritten_fields_cost_few_reads() {
        #[derive(Serialize, Deserialize)]
        struct Login {
            #[serde(rename = "password", default, skip_serializing)]
            _password: String,
        }
        // A timestamp is sent as a string, but written as a number. So each key of the map is respelled.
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
        // One read for `kept`, one to recognise the map, and the probes for `password`.
        assert_eq!(reads.get(), 2 + PROBES_MAX);
        // The limit on probes must not hide a misspelt field in the last object. That object has other field names, so
        // it is not similar to the rest, and gets its own probe.
        let misspelt = sent.replace(r#""password":"999""#, r#""pasword":"999""#);
        assert!(
            refuse(&misspelt, &|| reread(&misspelt), &reread).unwrap_err().ends_with("pasword`")
        );
    }
}
