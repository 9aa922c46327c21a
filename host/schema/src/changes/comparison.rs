//! Compares two types by their JSON form: does the receiver's type allow every value that the
//! sender's type can produce?
//!
//! The comparison walks both types in parallel, and reports the worst mismatch. It returns `None` if there is none.
//!
//! For a command, the sender is the old version, which stands in for its clients, and the receiver is the new module.
//! For a result, the new module sends, and the old clients receive. Findings always describe the change from the old
//! version to the new one, so their words depend on the [`Reader`].

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ptr;

use super::{Finding, Impact};
use crate::{Field, Operation, Schema, Type, Variant};

/// Maximum depth of nested types that is compared.
const DEPTH_MAX: usize = 256;

/// The kind of program that reads the values. It decides how unknown fields and variants are judged.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reader {
    /// The new module receives. It must understand every field and variant.
    Module,
    /// An old client receives. It ignores new fields, and may cope with new variants.
    Client,
}

/// Compares types of the sender's schema with types of the receiver's schema.
pub(super) struct Comparison<'a> {
    sender: &'a Schema,
    receiver: &'a Schema,
    reader: Reader,
    /// The result for each pair of types that was visited. While a pair is being compared, it counts
    /// as compatible. This ends the walk through a recursive type.
    results: RefCell<BTreeMap<TypePair, Option<Mismatch>>>,
}

/// Identifies two types by their addresses in the schemas.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct TypePair {
    sent: *const Type,
    received: *const Type,
}

/// A kind of value that the sender can produce, and the receiver does not understand.
#[derive(Clone)]
struct Mismatch {
    impact: Impact,
    /// Names of the fields that lead to the value, the outermost first.
    field_path: Vec<String>,
    /// True if the last field of the path exists only in the new version.
    is_new_field: bool,
    text: String,
}

impl Mismatch {
    fn breaks(text: impl Into<String>) -> Self {
        let text = text.into();
        Self { impact: Impact::Breaks, field_path: Vec::new(), is_new_field: false, text }
    }

    /// Returns the same mismatch as seen from the object that has the field `name`.
    fn in_field(mut self, name: &str) -> Self {
        self.field_path.insert(0, name.to_owned());
        self
    }

    fn in_new_field(mut self, name: &str) -> Self {
        self.is_new_field = true;
        self.in_field(name)
    }

    fn into_finding(self) -> Finding {
        if self.field_path.is_empty() {
            return Finding::new(self.impact, self.text);
        }
        let noun = if self.is_new_field { "new field" } else { "field" };
        let path = self.field_path.join(".");
        Finding::new(self.impact, format!("{noun} `{path}` {}", self.text))
    }
}

/// Returns the first of the mismatches with the worst impact. The worst [`Impact`] sorts first.
fn worst(mismatches: impl IntoIterator<Item = Option<Mismatch>>) -> Option<Mismatch> {
    mismatches.into_iter().flatten().min_by_key(|mismatch| mismatch.impact)
}

impl<'a> Comparison<'a> {
    pub(super) fn new(sender: &'a Schema, receiver: &'a Schema, reader: Reader) -> Self {
        Self { sender, receiver, reader, results: RefCell::default() }
    }

    /// Returns the worst problem that the receiver has with the values of the type `sent`.
    pub(super) fn check(&self, sent: &'a Type, received: &'a Type) -> Option<Finding> {
        self.compare(sent, received, 0).map(Mismatch::into_finding)
    }

    /// Compares two types, unless the result is known.
    fn compare(&self, sent: &'a Type, received: &'a Type, depth: usize) -> Option<Mismatch> {
        if depth == DEPTH_MAX {
            return Some(Mismatch::breaks("is nested too deeply to compare"));
        }
        let pair = TypePair { sent: ptr::from_ref(sent), received: ptr::from_ref(received) };
        if let Some(known) = self.results.borrow().get(&pair) {
            return known.clone();
        }
        self.results.borrow_mut().insert(pair, None);
        let in_structure = self.compare_structure(sent, received, depth + 1);
        let mismatch = worst([in_structure, self.find_denied_field(sent, received)]);
        self.results.borrow_mut().insert(pair, mismatch.clone());
        mismatch
    }

    /// Finds a field that the receiver does not know, in a type with `#[serde(deny_unknown_fields)]`. A client in Rust
    /// refuses such a field, instead of ignoring it.
    fn find_denied_field(&self, sent: &'a Type, received: &'a Type) -> Option<Mismatch> {
        let Type::Named(name) = received else { return None };
        let definition = &self.receiver.document["$defs"][name];
        let denies_unknown_fields = definition["additionalProperties"] == false;
        if !denies_unknown_fields {
            return None;
        }
        let received_fields = self.receiver.fields(received)?;
        let sent_fields = self.sender.fields(sent)?;
        let unknown =
            sent_fields.iter().find(|field| self.counterpart(received_fields, field).is_none())?;
        let text = format!("is refused by `deny_unknown_fields` of {name}");
        Some(Mismatch::breaks(text).in_new_field(&unknown.name))
    }

    /// Compares two types by their kind, and then the types inside them, which are at `depth`. The `declared_` types
    /// may be references to named types.
    fn compare_structure(
        &self,
        declared_sent: &'a Type,
        declared_received: &'a Type,
        depth: usize,
    ) -> Option<Mismatch> {
        let sent = self.sender.resolve(declared_sent);
        let received = self.receiver.resolve(declared_received);
        let compare = |sent: &'a Type, received: &'a Type| self.compare(sent, received, depth);
        match (sent, received) {
            (_, Type::Any) => None,
            // The sender may choose any variant, so each one must fit. Pass on the receiver's type as it was declared,
            // because `find_denied_field` looks it up by its name.
            (Type::OneOf(variants), _) => {
                worst(variants.iter().map(|variant| compare(&variant.ty, declared_received)))
            }
            (_, Type::OneOf(variants)) => self.compare_with_union(sent, received, variants, depth),
            (Type::Object(sent), Type::Object(received)) => {
                self.compare_fields(sent, received, depth)
            }
            // An object has fixed fields, while a map has any keys and one type of values.
            (Type::Object(fields), Type::Map(_, value)) => {
                worst(fields.iter().map(|field| compare(&field.ty, value)))
            }
            (Type::List(sent, _), Type::List(received, _))
            | (Type::Map(_, sent), Type::Map(_, received)) => compare(sent, received),
            (Type::Tuple(sent), Type::Tuple(received)) if sent.len() == received.len() => {
                worst(sent.iter().zip(received).map(|(sent, received)| compare(sent, received)))
            }
            (Type::Tuple(items), Type::List(list_item, _)) => {
                worst(items.iter().map(|item| compare(item, list_item)))
            }
            (Type::Integer { min, max, .. }, Type::Integer { min: lowest, max: highest, .. }) => {
                if min >= lowest && max <= highest {
                    return None;
                }
                let new_range = match self.reader {
                    Reader::Module => format!("from {lowest} to {highest}"),
                    Reader::Client => format!("from {min} to {max}"),
                };
                Some(Mismatch::breaks(format!("is now {new_range}")))
            }
            // Only the round trip can tell whether a different format refuses a value.
            (Type::Integer { .. } | Type::Number(_), Type::Number(_))
            | (Type::Constant(_) | Type::Text(_), Type::Text(_)) => None,
            _ if sent == received => None,
            _ => Some(self.different_type(sent, received)),
        }
    }

    /// One of the `variants` of the receiver's `union` must allow `sent`. If none does, this picks the
    /// mismatch that tells the author most.
    fn compare_with_union(
        &self,
        sent: &'a Type,
        union: &'a Type,
        variants: &'a [Variant],
        depth: usize,
    ) -> Option<Mismatch> {
        let variants = self.with_inner_variants(variants);
        // The mismatch with each variant, in the same order.
        let mut mismatches = Vec::new();
        for variant in &variants {
            mismatches.push(self.compare(sent, &variant.ty, depth)?);
        }

        // In an enum, only the variant with the same name matters.
        if is_enum(&variants)
            && let Some(name) = variant_name(sent)
        {
            return Some(match position_of_variant(&variants, name) {
                Some(position) => mismatches.swap_remove(position),
                None => self.unknown_variant(name),
            });
        }

        // If the union has only one object, the mismatch with that object says more than the
        // names of the two types.
        if matches!(sent, Type::Object(_))
            && let Some(position) = self.position_of_only_object(&variants)
        {
            return Some(mismatches.swap_remove(position));
        }
        Some(self.different_type(sent, union))
    }

    /// Returns `None` unless exactly one of the receiver's `variants` is an object.
    fn position_of_only_object(&self, variants: &[&'a Variant]) -> Option<usize> {
        let is_object = |ty: &Type| matches!(self.receiver.resolve(ty), Type::Object(_));
        let positions: Vec<usize> =
            (0..variants.len()).filter(|&position| is_object(&variants[position].ty)).collect();
        if let [only] = positions[..] { Some(only) } else { None }
    }

    /// Replaces each of the receiver's variants that is a union itself with its own variants. For
    /// example, the variants of an optional enum are those of the enum, and null.
    fn with_inner_variants(&self, variants: &'a [Variant]) -> Vec<&'a Variant> {
        let mut all = Vec::new();
        for variant in variants {
            match self.receiver.resolve(&variant.ty) {
                Type::OneOf(inner) => all.extend(inner),
                _ => all.push(variant),
            }
        }
        all
    }

    fn compare_fields(
        &self,
        sent: &'a [Field],
        received: &'a [Field],
        depth: usize,
    ) -> Option<Mismatch> {
        if let Some(mismatch) = self.find_missing_field(sent, received) {
            return Some(mismatch);
        }
        worst(sent.iter().map(|field| {
            let mismatch = match self.counterpart(received, field) {
                Some(counterpart) => self.compare(&field.ty, &counterpart.ty, depth)?,
                None if self.reader == Reader::Module => Mismatch::breaks("is gone"),
                // Clients ignore new fields.
                None => return None,
            };
            Some(mismatch.in_field(&field.name))
        }))
    }

    /// Finds a field that the receiver requires, and the sender may leave out.
    fn find_missing_field(&self, sent: &[Field], received: &[Field]) -> Option<Mismatch> {
        for required in received.iter().filter(|field| field.is_required) {
            let name = required.name.as_str();
            let source = sent.iter().find(|field| self.is_read_as(field, required));
            let mismatch = match (source, self.reader) {
                (Some(field), _) if field.is_required => continue,
                (Some(_), Reader::Module) => {
                    Mismatch::breaks("has no default any more").in_field(name)
                }
                (Some(_), Reader::Client) => Mismatch::breaks("may be absent").in_field(name),
                (None, Reader::Module) => Mismatch::breaks("has no default").in_new_field(name),
                (None, Reader::Client) => Mismatch::breaks("is gone").in_field(name),
            };
            return Some(mismatch);
        }
        None
    }

    fn counterpart(&self, received: &'a [Field], sent: &Field) -> Option<&'a Field> {
        received.iter().find(|field| self.is_read_as(sent, field))
    }

    /// A module also reads a field under its aliases, but a generated client does not.
    fn is_read_as(&self, sent: &Field, received: &Field) -> bool {
        sent.name == received.name
            || (self.reader == Reader::Module && received.aliases.contains(&sent.name))
    }

    fn unknown_variant(&self, name: &str) -> Mismatch {
        match self.reader {
            Reader::Module => Mismatch::breaks(format!("cannot be `{name}` any more")),
            Reader::Client => Mismatch {
                impact: Impact::MayBreak,
                field_path: Vec::new(),
                is_new_field: false,
                text: format!("can also be `{name}`"),
            },
        }
    }

    fn different_type(&self, sent: &Type, received: &Type) -> Mismatch {
        let sent = describe(sent);
        let received = describe(received);
        Mismatch::breaks(match self.reader {
            Reader::Module => format!("is {received} instead of {sent}"),
            Reader::Client => format!("is {sent} instead of {received}"),
        })
    }
}

/// Returns true for the variants of an enum, which may be optional: each is null, `"name"` or `{"name":content}`.
fn is_enum(variants: &[&Variant]) -> bool {
    variants.iter().all(|variant| variant.ty == Type::Null || Operation::of(variant).is_some())
}

fn position_of_variant(variants: &[&Variant], name: &str) -> Option<usize> {
    variants
        .iter()
        .position(|variant| Operation::of(variant).is_some_and(|known| known.name == name))
}

/// Returns the name, if `ty` looks like a variant in serde's default form: `"name"` or `{"name":content}`.
fn variant_name(ty: &Type) -> Option<&str> {
    match ty {
        Type::Constant(name) => Some(name),
        Type::Object(fields) => match &fields[..] {
            [field] if field.is_required => Some(&field.name),
            _ => None,
        },
        _ => None,
    }
}

/// Names a type in a message.
fn describe(ty: &Type) -> String {
    match ty {
        Type::Any | Type::Optional(_) | Type::Enum(_) => "any value".to_owned(),
        Type::Null => "null".to_owned(),
        Type::Boolean => "true or false".to_owned(),
        Type::Integer { .. } => "integer".to_owned(),
        Type::Number(_) => "number".to_owned(),
        Type::Text(_) => "text".to_owned(),
        Type::Constant(text) => format!("`{text}`"),
        Type::List(..) | Type::Tuple(_) => "list".to_owned(),
        Type::Map(..) | Type::Object(_) => "object".to_owned(),
        Type::Named(name) => name.clone(),
        // A type with `#[serde(flatten)]` is described without its flattened parts.
        Type::All(_) => describe(ty.outline()),
        Type::OneOf(variants) => {
            let names: Vec<String> = variants.iter().map(|variant| describe(&variant.ty)).collect();
            names.join(" or ")
        }
    }
}
