//! Compares the JSON form of two types.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::{ptr, slice};

use super::Impact;
use crate::{Field, Schema, Type};

/// A value that the receiver does not understand.
#[derive(Clone)]
pub(super) struct Problem {
    pub(super) impact: Impact,
    pub(super) text: String,
}

pub(super) fn breaks(text: impl Into<String>) -> Option<Problem> {
    Some(Problem { impact: Impact::Breaks, text: text.into() })
}

pub(super) fn worst(problems: impl Iterator<Item = Problem>) -> Option<Problem> {
    problems.min_by_key(|problem| problem.impact)
}

/// Nesting of types that is compared.
const DEPTH_MAX: usize = 256;

/// Checks that the receiver understands everything that the sender may send.
pub(super) struct Comparison<'a> {
    sender: &'a Schema,
    receiver: &'a Schema,
    is_sent_by_client: bool,
    /// The result for each pair of types. A pair has no problem while it is being compared, which ends
    /// the recursion.
    results: RefCell<BTreeMap<(*const Type, *const Type), Option<Problem>>>,
}

impl<'a> Comparison<'a> {
    pub(super) fn new(sender: &'a Schema, receiver: &'a Schema, is_sent_by_client: bool) -> Self {
        Self { sender, receiver, is_sent_by_client, results: RefCell::default() }
    }

    /// Returns the worst problem with the values that the sender may send.
    pub(super) fn problem(&self, sent: &'a Type, received: &'a Type) -> Option<Problem> {
        self.within(sent, received, DEPTH_MAX)
    }

    fn within(&self, sent: &'a Type, received: &'a Type, depth: usize) -> Option<Problem> {
        if depth == 0 {
            return breaks("is nested too deeply to compare");
        }
        let pair = (ptr::from_ref(sent), ptr::from_ref(received));
        if let Some(known) = self.results.borrow().get(&pair) {
            return known.clone();
        }
        self.results.borrow_mut().insert(pair, None);
        let problem = self.compare(sent, received, depth);
        let problem = worst(problem.into_iter().chain(self.denied_field(sent, received)));
        self.results.borrow_mut().insert(pair, problem.clone());
        problem
    }

    /// A client in Rust refuses a new field in a type with `#[serde(deny_unknown_fields)]`.
    fn denied_field(&self, sent: &'a Type, received: &'a Type) -> Option<Problem> {
        let Type::Named(name) = received else { return None };
        if self.receiver.document["$defs"][name]["additionalProperties"] != false {
            return None;
        }
        let known = self.receiver.fields(received)?;
        let is_new = |field: &&Field| !known.iter().any(|known| known.name == field.name);
        let new = &self.sender.fields(sent)?.iter().find(is_new)?.name;
        breaks(format!("new field `{new}` is refused by `deny_unknown_fields` of {name}"))
    }

    fn compare(&self, sent: &'a Type, whole: &'a Type, depth: usize) -> Option<Problem> {
        let (sent, received) = (self.sender.resolve(sent), self.receiver.resolve(whole));
        let problem = |sent, received| self.within(sent, received, depth - 1);
        let differs = || breaks(format!("is {}", self.name_of_new(sent, received)));
        match (sent, received) {
            (_, Type::Any) => None,
            (Type::OneOf(variants), _) => {
                worst(variants.iter().filter_map(|variant| problem(&variant.ty, whole)))
            }
            (_, Type::OneOf(variants)) => {
                // The variants of an optional enum are those of the enum, and null.
                let variants = variants.iter().flat_map(|it| match self.receiver.resolve(&it.ty) {
                    Type::OneOf(inner) => &inner[..],
                    _ => slice::from_ref(it),
                });
                let variants: Vec<_> = variants.collect();
                let mut problems = Vec::new();
                for variant in &variants {
                    problems.push((&variant.ty, problem(sent, &variant.ty)?));
                }
                let sent_name = name_of_variant(sent);
                let is_enum =
                    variants.iter().all(|it| it.ty == Type::Null || it.operation().is_some());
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
            let Problem { impact, text } = self.within(&field.ty, &other.ty, depth)?;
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
