//! Changes that other services, and other partitions of the same service, notice.

use super::comparison::{Comparison, Problem, breaks};
use super::{Change, Changes, Impact, note};
use crate::{Kind, Schema, types};

/// The start of the name of an outbox whose messages stay in the service.
const OWN_SERVICE: &str = "self/";

/// A module must take all messages that it took before, because they may wait in an outbox for any time.
pub(super) fn messages(old: &Schema, new: &Schema, changes: &mut Changes) {
    let (up, down) = (Comparison::new(old, new, true), Comparison::new(new, old, true));
    for (name, was) in &old.messages {
        let Some(is) = new.messages.get(name) else {
            changes.add("message", name, breaks("is gone"));
            continue;
        };
        changes.add("message", name, up.problem(&was.ty, &is.ty));
        for sender in was.senders.iter().filter(|sender| !is.senders.contains(sender)) {
            changes.add("message", name, breaks(format!("is no longer accepted from {sender}")));
        }
    }
    for (name, is) in new.outboxes.iter().filter(|(name, _)| !name.starts_with(OWN_SERVICE)) {
        let Some(was) = old.outboxes.get(name) else { continue };
        // The receiver is unknown here, and may be prepared already.
        let problem = down.problem(&is.ty, &was.ty);
        if problem.or_else(|| key_change(was.key.as_deref(), is.key.as_deref())).is_some() {
            let text = "has another type or key, so deploy its receiver first";
            changes.add("outbox", name, note(Impact::MayBreak, text));
        }
    }
}

impl Schema {
    /// Returns the name of a message that the module sends to itself, but not by the key of its handler.
    pub fn misrouted_message(&self) -> Option<&str> {
        let mut keyed = self.messages.iter().filter(|(_, handler)| handler.key.is_some());
        let (name, _) = keyed.find(|(name, handler)| {
            self.outboxes
                .get(&format!("{OWN_SERVICE}{name}"))
                .is_some_and(|it| it.key != handler.key)
        })?;
        Some(name)
    }

    /// Returns the keys that `new` changes. The data of a partition is where the old ones have led.
    pub fn key_changes(&self, new: &Self) -> Vec<Change> {
        let mut changes = Changes::default();
        for kind in [Kind::Command, Kind::Query] {
            let noun = kind.name();
            let [was, is] = [self, new].map(|schema| types::key_path(&schema.document[noun]));
            changes.add(noun, "", key_change(was.as_deref(), is.as_deref()));
            let operations = new.operations(kind.of(new));
            for was in self.operations(kind.of(self)) {
                let Some(is) = operations.iter().find(|is| is.has_name(was.name)) else { continue };
                let problem = key_change(was.variant.key.as_deref(), is.variant.key.as_deref());
                changes.add(noun, was.name, problem);
            }
        }
        for (name, was) in &self.messages {
            if let Some(is) = new.messages.get(name) {
                changes.add("message", name, key_change(was.key.as_deref(), is.key.as_deref()));
            }
        }
        for (name, was) in self.outboxes.iter().filter(|(name, _)| name.starts_with(OWN_SERVICE)) {
            if let Some(is) = new.outboxes.get(name) {
                changes.add("outbox", name, key_change(was.key.as_deref(), is.key.as_deref()));
            }
        }
        changes.0
    }

    /// Returns the changes to `new` that matter only with several partitions, where both versions run during a
    /// deployment.
    pub fn changes_for_partitions(&self, new: &Self) -> Vec<Change> {
        let mut changes = Changes(self.key_changes(new));
        let down = Comparison::new(new, self, true);
        for (name, was) in &self.messages {
            // A message with a new name only waits until its receiver knows it. A new field would be dropped.
            let outbox = format!("{OWN_SERVICE}{name}");
            let problem = new.outboxes.get(&outbox).and_then(|is| down.problem(&is.ty, &was.ty));
            let problem = problem.map(|Problem { impact, text }| Problem {
                impact,
                text: format!("at a partition that still has the active module: {text}"),
            });
            changes.add("outbox", &outbox, problem);
        }
        changes.0
    }
}

fn key_change(was: Option<&[String]>, is: Option<&[String]>) -> Option<Problem> {
    let show = |path: &[String]| match path {
        [] => "its whole value".to_owned(),
        path => format!("`{}`", path.join(".")),
    };
    match (was, is) {
        (None, Some(is)) => breaks(format!("had no key, and now has {}", show(is))),
        (Some(was), None) => breaks(format!("no longer has {} as its key", show(was))),
        (Some(was), Some(is)) if was != is => {
            breaks(format!("has {} as its key instead of {}", show(is), show(was)))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::Interface;

    fn bank() -> Value {
        let text = json!({ "type": "string" });
        let fields = json!({
            "type": "object", "properties": { "from": text, "to": text }, "required": ["from", "to"],
        });
        let function = |name: &str| json!({ "type": "object", "properties": { name: fields }, "required": [name] });
        let (mut transfer, mut credit) = (function("transfer"), fields.clone());
        transfer["x-key"] = json!(["from"]);
        credit["x-key"] = json!(["to"]);
        credit["x-from"] = json!(["self", "orders"]);
        json!({
            "name": "bank", "version": "1.0.0", "command": { "oneOf": [transfer, function("note")] },
            "response": true, "query": fields, "answer": true, "request": true,
            "messages": { "credit": credit },
            "outboxes": { "self": { "credit": credit }, "audit": { "credit": credit } },
        })
    }

    /// Sets a property of the schema. Returns the changes for any service, and those for partitions.
    fn changes(object: &str, property: &str, value: Value) -> [String; 2] {
        let mut changed = bank();
        changed.pointer_mut(object).expect("the schema has the object")[property] = value;
        let [old, new] = [bank(), changed]
            .map(|json| Schema::parse(json.to_string().as_bytes()).expect("it is a schema"));
        let interface = |schema| Interface { codec: "json", schema: Some(schema), converter: None };
        [interface(&old).changes_to(&interface(&new)), old.changes_for_partitions(&new)].map(
            |all| {
                let text = all.iter().map(|change| format!("{change} ")).collect::<String>();
                text.split_whitespace().collect::<Vec<_>>().join(" ")
            },
        )
    }

    #[test]
    fn key_may_change_only_without_partitions() {
        let (transfer, note) = ("/command/oneOf/0", "/command/oneOf/1");
        for (object, key, expected) in [
            (transfer, json!(["from"]), ""),
            (
                transfer,
                json!(["to"]),
                "breaks command transfer has `to` as its key instead of `from`",
            ),
            (transfer, Value::Null, "breaks command transfer no longer has `from` as its key"),
            (note, json!(["to"]), "breaks command note had no key, and now has `to`"),
            ("/query", json!([]), "breaks query had no key, and now has its whole value"),
            (
                "/messages/credit",
                Value::Null,
                "breaks message credit no longer has `to` as its key",
            ),
            (
                "/outboxes/self/credit",
                json!(["from"]),
                "breaks outbox self/credit has `from` as its key instead of `to`",
            ),
        ] {
            assert_eq!(changes(object, "x-key", key), ["", expected]);
        }
    }

    #[test]
    fn own_outbox_needs_the_key_of_its_handler() {
        for (key, name) in [
            (json!(["to"]), None),
            (json!(["from"]), Some("credit")),
            (Value::Null, Some("credit")),
        ] {
            let mut bank = bank();
            bank["outboxes"]["self"]["credit"]["x-key"] = key;
            let schema = Schema::parse(bank.to_string().as_bytes()).expect("it is a schema");
            assert_eq!(schema.misrouted_message(), name);
        }
    }

    #[test]
    fn messages_that_were_accepted_stay_accepted() {
        let first = |object, property, value| changes(object, property, value)[0].clone();
        assert_eq!(first("", "messages", json!({})), "breaks message credit is gone");
        assert_eq!(
            first("/messages/credit", "x-from", json!(["self", "shop"])),
            "breaks message credit is no longer accepted from orders"
        );
        let number = first("/messages/credit/properties", "to", json!({ "type": "integer" }));
        assert!(number.starts_with("breaks message credit field `to`"), "{number}");
        let optional = changes("/messages/credit/properties", "memo", json!({ "type": "string" }));
        assert_eq!(optional, ["", ""]);
    }

    #[test]
    fn new_field_is_sent_only_to_receivers_that_know_it() {
        let memo = || json!({ "type": "string" });
        let [any, partitions] = changes("/outboxes/self/credit/properties", "memo", memo());
        assert!(
            any.is_empty() && partitions.starts_with("breaks outbox self/credit"),
            "{partitions}"
        );
        let [any, partitions] = changes("/outboxes/audit/credit/properties", "memo", memo());
        assert!(partitions.is_empty() && any.starts_with("may break outbox audit/credit"), "{any}");
    }
}
