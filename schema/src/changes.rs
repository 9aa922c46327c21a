//! Changes between two versions of a module that clients notice.
//!
//! A new module must accept all that clients send to the old one, and may return only what the
//! clients of the old one understand.

use std::fmt;

use crate::{Field, Schema, Type};

/// Effect of a change on clients of the old module.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Impact {
    /// Some calls fail, or clients do not understand the result.
    Breaks,
    /// Clients that handle only the known variants miss something.
    MayBreak,
    Safe,
}

/// A change that clients notice.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    pub impact: Impact,
    /// The place, such as `command set`.
    pub place: String,
    pub text: String,
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let impact = match self.impact {
            Impact::Breaks => "breaks",
            Impact::MayBreak => "may break",
            Impact::Safe => "safe",
        };
        write!(f, "{impact:9}  {:24}  {}", self.place, self.text)
    }
}

impl Schema {
    /// Returns the changes from this schema to `new`, the worst first.
    pub fn changes_to(&self, new: &Self) -> Vec<Change> {
        let old = self;
        let mut changes = Vec::new();
        for (kind, old_type, new_type) in
            [("command", &old.command, &new.command), ("query", &old.query, &new.query)]
        {
            let comparison = Comparison { sender: old, receiver: new, is_sent_by_client: true };
            comparison.payloads(kind, old_type, new_type, &mut changes);
        }
        for (kind, old_type, new_type) in [
            ("response", &old.response, &new.response),
            ("answer", &old.answer, &new.answer),
            ("request", &old.request, &new.request),
        ] {
            let comparison = Comparison { sender: new, receiver: old, is_sent_by_client: false };
            comparison.payloads(kind, new_type, old_type, &mut changes);
        }
        changes.sort_by_key(|change| change.impact);
        changes
    }
}

/// A value that the receiver does not understand.
struct Problem {
    impact: Impact,
    text: String,
}

fn breaks(text: impl Into<String>) -> Option<Problem> {
    Some(Problem { impact: Impact::Breaks, text: text.into() })
}

fn worst(problems: impl Iterator<Item = Problem>) -> Option<Problem> {
    problems.min_by_key(|problem| problem.impact)
}

/// Nesting of types that is compared. Recursive types have no end.
const DEPTH_MAX: usize = 12;

/// Checks that the receiver understands everything that the sender may send.
#[derive(Clone, Copy)]
struct Comparison<'a> {
    sender: &'a Schema,
    receiver: &'a Schema,
    is_sent_by_client: bool,
}

impl<'a> Comparison<'a> {
    fn payloads(&self, kind: &str, sent: &'a Type, received: &'a Type, changes: &mut Vec<Change>) {
        let sent_variants = self.sender.operations(sent);
        let received_variants = self.receiver.operations(received);
        if sent_variants.is_empty() || received_variants.is_empty() {
            let problem = self.problem(sent, received, DEPTH_MAX);
            changes.extend(problem.map(|Problem { impact, text }| Change {
                impact,
                place: kind.to_owned(),
                text,
            }));
            return;
        }
        let mut add = |impact, name: &str, text: String| {
            changes.push(Change { impact, place: format!("{kind} {name}"), text });
        };
        for variant in &sent_variants {
            let known = received_variants.iter().find(|other| other.name == variant.name);
            match (known, self.is_sent_by_client) {
                (None, true) => add(Impact::Breaks, variant.name, "is gone".to_owned()),
                (None, false) => add(Impact::MayBreak, variant.name, "is new".to_owned()),
                (Some(known), _) => {
                    let problem = match (variant.argument, known.argument) {
                        (None, None) => None,
                        (Some(sent), Some(received)) => self.problem(sent, received, DEPTH_MAX),
                        _ => breaks("has another form"),
                    };
                    if let Some(Problem { impact, text }) = problem {
                        add(impact, variant.name, text);
                    }
                }
            }
        }
        if self.is_sent_by_client {
            for variant in received_variants {
                if !sent_variants.iter().any(|other| other.name == variant.name) {
                    add(Impact::Safe, variant.name, "is new".to_owned());
                }
            }
        }
    }

    /// Returns the worst problem with the values that the sender may send.
    fn problem(&self, sent: &'a Type, received: &'a Type, depth: usize) -> Option<Problem> {
        if depth == 0 {
            return None;
        }
        let (sent, received) = (self.sender.resolve(sent), self.receiver.resolve(received));
        let problem = |sent, received| self.problem(sent, received, depth - 1);
        let differs = || breaks(format!("is {}", self.name_of_new(sent, received)));
        match (sent, received) {
            (_, Type::Any) => None,
            (Type::OneOf(variants), _) => {
                worst(variants.iter().filter_map(|variant| problem(&variant.ty, received)))
            }
            (_, Type::OneOf(variants)) => {
                let mut problems = Vec::new();
                for variant in variants {
                    problems.push((&variant.ty, problem(sent, &variant.ty)?));
                }
                let sent_name = name_of_variant(sent);
                let is_enum = variants.iter().all(|variant| variant.operation().is_some());
                if let Some(name) = sent_name.filter(|_| is_enum) {
                    let known = variants.iter().position(|variant| {
                        variant.operation().is_some_and(|known| known.name == name)
                    });
                    return match (known, self.is_sent_by_client) {
                        (Some(at), _) => problems.into_iter().nth(at).map(|(_, problem)| problem),
                        (None, true) => breaks(format!("cannot be `{name}` any more")),
                        (None, false) => Some(Problem {
                            impact: Impact::MayBreak,
                            text: format!("can also be `{name}`"),
                        }),
                    };
                }
                // A problem within the only object says more than the whole type.
                let mut objects = problems
                    .into_iter()
                    .filter(|(ty, _)| matches!(self.receiver.resolve(ty), Type::Object(_)));
                match (sent, objects.next(), objects.next()) {
                    (Type::Object(_), Some((_, problem)), None) => Some(problem),
                    _ => differs(),
                }
            }
            (Type::Object(sent), Type::Object(received)) => self.fields(sent, received, depth - 1),
            (Type::Object(fields), Type::Map(value)) => {
                worst(fields.iter().filter_map(|field| problem(&field.ty, value)))
            }
            (Type::List(sent), Type::List(received)) | (Type::Map(sent), Type::Map(received)) => {
                problem(sent, received)
            }
            (Type::Tuple(sent), Type::Tuple(received)) if sent.len() == received.len() => {
                let pairs = sent.iter().zip(received);
                worst(pairs.filter_map(|(sent, received)| problem(sent, received)))
            }
            (Type::Tuple(items), Type::List(item)) => {
                worst(items.iter().filter_map(|sent| problem(sent, item)))
            }
            (Type::Integer { min, max }, Type::Integer { min: lowest, max: highest }) => {
                let fits = min >= lowest && max <= highest;
                if fits { None } else { breaks(self.range(sent, received)) }
            }
            (Type::Integer { .. }, Type::Number) | (Type::Constant(_), Type::Text) => None,
            (sent, received) if sent == received => None,
            _ => differs(),
        }
    }

    fn fields(&self, sent: &'a [Field], received: &'a [Field], depth: usize) -> Option<Problem> {
        let find = |fields: &'a [Field], name: &str| fields.iter().find(|it| it.name == name);
        for field in received.iter().filter(|field| field.is_required) {
            let name = &field.name;
            let other = find(sent, name);
            match (other.map(|other| other.is_required), self.is_sent_by_client) {
                (Some(true), _) => {}
                (None, true) => return breaks(format!("new field `{name}` has no default")),
                (None, false) => return breaks(format!("field `{name}` is gone")),
                (Some(false), true) => {
                    return breaks(format!("field `{name}` has no default any more"));
                }
                (Some(false), false) => return breaks(format!("field `{name}` may be absent")),
            }
        }
        worst(sent.iter().filter_map(|field| {
            let name = &field.name;
            let Some(other) = find(received, name) else {
                // Clients ignore new fields.
                let is_refused = self.is_sent_by_client;
                return breaks(format!("field `{name}` is gone")).filter(|_| is_refused);
            };
            let Problem { impact, text } = self.problem(&field.ty, &other.ty, depth)?;
            let text = match text.split_once("field `") {
                Some((before, inner)) => format!("{before}field `{name}.{inner}"),
                None => format!("field `{name}` {text}"),
            };
            Some(Problem { impact, text })
        }))
    }

    /// Names the type of the new module.
    fn name_of_new(&self, sent: &Type, received: &Type) -> String {
        let (new, old) = if self.is_sent_by_client { (received, sent) } else { (sent, received) };
        format!("{} instead of {}", name(new), name(old))
    }

    fn range(&self, sent: &Type, received: &Type) -> String {
        let new = if self.is_sent_by_client { received } else { sent };
        match new {
            Type::Integer { min, max } => format!("is now from {min} to {max}"),
            other => format!("is now {}", name(other)),
        }
    }
}

/// Returns the name of an enum's variant in serde's default form.
fn name_of_variant(ty: &Type) -> Option<&str> {
    match ty {
        Type::Constant(name) => Some(name),
        Type::Object(fields) => match &fields[..] {
            [field] if field.is_required => Some(&field.name),
            _ => None,
        },
        _ => None,
    }
}

/// Names a type in messages.
fn name(ty: &Type) -> String {
    match ty {
        Type::Any => "any value".to_owned(),
        Type::Null => "null".to_owned(),
        Type::Boolean => "true or false".to_owned(),
        Type::Integer { .. } => "integer".to_owned(),
        Type::Number => "number".to_owned(),
        Type::Text => "text".to_owned(),
        Type::Constant(text) => format!("`{text}`"),
        Type::List(_) | Type::Tuple(_) => "list".to_owned(),
        Type::Map(_) | Type::Object(_) => "object".to_owned(),
        Type::Named(name) => name.clone(),
        Type::All(_) => name(ty.outline()),
        Type::OneOf(variants) => {
            let names: Vec<String> = variants.iter().map(|variant| name(&variant.ty)).collect();
            names.join(" or ")
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn schema(command: Value, answer: Value) -> Schema {
        let document = json!({
            "name": "test", "version": "1.0.0", "command": command, "response": { "type": "null" },
            "query": { "type": "null" }, "answer": answer, "request": { "type": "null" },
            "$defs": {},
        });
        Schema::parse(document.to_string().as_bytes()).expect("it is a schema")
    }

    /// An enum with one variant `put`.
    fn put(fields: Value, required: &[&str]) -> Value {
        let content = json!({ "type": "object", "properties": fields, "required": required });
        let put =
            json!({ "type": "object", "properties": { "put": content }, "required": ["put"] });
        json!({ "oneOf": [put] })
    }

    /// Returns the changes if the type of the commands, or else of the answers, changes like this.
    fn changes(is_command: bool, old: &Value, new: &Value) -> Vec<String> {
        let of = |ty: &Value| {
            if is_command {
                schema(ty.clone(), json!({ "type": "null" }))
            } else {
                schema(json!({ "type": "null" }), ty.clone())
            }
        };
        let changes = of(old).changes_to(&of(new));
        let words =
            |change: &Change| change.to_string().split_whitespace().collect::<Vec<_>>().join(" ");
        changes.iter().map(words).collect()
    }

    #[test]
    fn commands_may_only_accept_more_and_answers_only_promise_more() {
        let text = json!({ "type": "string" });
        let number = json!({ "type": "integer", "format": "uint32", "minimum": 0 });
        let large = json!({ "type": "integer", "format": "uint64", "minimum": 0 });
        let nullable = json!({ "type": ["string", "null"] });
        let a = put(json!({ "a": text }), &["a"]);
        let with_optional = put(json!({ "a": text, "b": text }), &["a"]);
        let with_required = put(json!({ "a": text, "b": text }), &["a", "b"]);
        let state = |names: &[&str]| put(json!({ "state": { "enum": names } }), &["state"]);
        for (old, new, of_command, of_answer) in [
            (&a, &a, "", ""),
            (&a, &with_optional, "", ""),
            (&a, &with_required, "breaks command put new field `b` has no default", ""),
            (
                &with_required,
                &a,
                "breaks command put field `b` is gone",
                "breaks answer put field `b` is gone",
            ),
            (&with_required, &with_optional, "", "breaks answer put field `b` may be absent"),
            (
                &put(json!({ "n": number }), &["n"]),
                &put(json!({ "n": large }), &["n"]),
                "",
                "breaks answer put field `n` is now from 0 to 18446744073709551615",
            ),
            (
                &put(json!({ "n": text }), &["n"]),
                &put(json!({ "n": nullable }), &["n"]),
                "",
                "breaks answer put field `n` is null instead of text",
            ),
            (
                &state(&["on", "off"]),
                &state(&["on", "off", "broken"]),
                "",
                "may break answer put field `state` can also be `broken`",
            ),
            (
                &state(&["on", "off"]),
                &state(&["on"]),
                "breaks command put field `state` cannot be `off` any more",
                "",
            ),
            (
                &json!({ "enum": ["stop"] }),
                &json!({ "enum": ["halt"] }),
                "breaks command stop is gone, safe command halt is new",
                "may break answer halt is new",
            ),
        ] {
            assert_eq!(changes(true, old, new).join(", "), of_command, "{old} {new}");
            assert_eq!(changes(false, old, new).join(", "), of_answer, "{old} {new}");
        }
    }
}
