//! Finds a changed default of a field that rows leave out, as with serde's `skip_serializing_if`.
//!
//! Both modules may write the same bytes for such a row, and no module can tell its default. So this tries values in
//! the field. The value that the active module leaves out again is its default. The new module must then read the row
//! with this value as it reads the row without it.

use std::collections::BTreeMap;

use quorate_core::state::Fault;
use serde_json::{Value, json};

use crate::change::{Cause, Finding};
use crate::description::{Collection, Member, Type};
use crate::json::{member_pointer, parse, to_row, version_of};
use crate::values::{ValueComparison, shown};
use crate::version::Version;

/// Integers up to this one are tried, and some larger round ones.
const INTEGERS_MAX: i64 = 1024;
const ROUND_INTEGERS: [i64; 9] =
    [2048, 3600, 4096, 5000, 10_000, 60_000, 86_400, 100_000, 1_000_000];

/// A module, and one of its collections.
pub(crate) type Side<'a> = (&'a Version<'a>, &'a Collection);

pub(crate) struct OmittedFields<'a> {
    old: Side<'a>,
    new: Side<'a>,
    /// The required fields of the old type that no row has left out so far, by the place of their object.
    untried: BTreeMap<String, Vec<&'a Member>>,
    /// Places whose default could not be found.
    pub(crate) unknown: Vec<String>,
}

/// A field that a row lacks.
struct Omission<'a> {
    place: String,
    /// The JSON pointer to its object.
    object: String,
    name: &'a str,
    field_type: &'a Type,
}

impl<'a> OmittedFields<'a> {
    pub(crate) fn new(old: Side<'a>, new: Side<'a>) -> Self {
        let mut untried = BTreeMap::<_, Vec<_>>::new();
        // The library for TypeScript writes all required fields.
        if old.0.description.language == "rust" && old.1.codec == "json" {
            old.1.value.walk(&new.1.name, &mut |place, part| {
                if let Type::Fields(fields) = part {
                    let required = fields.iter().filter(|(_, of)| !matches!(of, Type::Optional(_)));
                    untried.entry(place.to_owned()).or_default().extend(required);
                }
            });
        }
        Self { old, new, untried, unknown: Vec::new() }
    }

    /// `was` is a row as the active module writes it. Each place is tried with only one row.
    pub(crate) fn compare(
        &mut self,
        values: &ValueComparison<'_>,
        was: &[u8],
    ) -> Result<Vec<Finding>, Fault> {
        if self.untried.is_empty() {
            return Ok(Vec::new());
        }
        let Some(row) = parse(was) else { return Ok(Vec::new()) };
        let mut omissions = Vec::new();
        self.take_omissions(values, &row, &self.new.1.name, "", &mut omissions);
        let mut found = Vec::new();
        for omission in omissions.iter().filter(|omission| values.is_known(&omission.place)) {
            let is = self.new.0.rewrite_in_own_version(self.new.1, [was].into_iter())?;
            let Some(is) = is.and_then(|mut rows| rows.pop()?) else { break };
            found.extend(
                self.try_values(omission, &row, was, &is)?.map(|cause| cause.at(&omission.place)),
            );
        }
        Ok(found)
    }

    fn take_omissions(
        &mut self,
        values: &ValueComparison<'_>,
        value: &Value,
        place: &str,
        pointer: &str,
        omissions: &mut Vec<Omission<'a>>,
    ) {
        for (at, item) in value.as_array().into_iter().flatten().enumerate() {
            self.take_omissions(values, item, place, &format!("{pointer}/{at}"), omissions);
        }
        let Some(fields) = value.as_object() else { return };
        let is_absent =
            |(names, _): &mut &Member| !names.iter().any(|name| fields.contains_key(name));
        let untried = self.untried.get_mut(place).into_iter();
        for (names, field_type) in untried.flat_map(|members| members.extract_if(.., is_absent)) {
            let known = names.iter().find(|name| values.is_known(&format!("{place}.{name}")));
            omissions.extend(known.map(|name| Omission {
                place: format!("{place}.{name}"),
                object: pointer.to_owned(),
                name,
                field_type,
            }));
        }
        for (name, field) in
            fields.iter().filter(|(_, field)| field.is_array() || field.is_object())
        {
            let inside = values.inside(place, name);
            self.take_omissions(values, field, &inside, &member_pointer(pointer, name), omissions);
        }
    }

    fn try_values(
        &mut self,
        omission: &Omission<'_>,
        row: &Value,
        was: &[u8],
        is: &[u8],
    ) -> Result<Option<Cause>, Fault> {
        let candidates = candidates(omission.field_type);
        let with_value = |candidate: &Value| {
            let mut row = row.clone();
            if let Some(object) = row.pointer_mut(&omission.object) {
                object[omission.name] = candidate.clone();
            }
            to_row(version_of(was), &row)
        };
        let mut old_defaults = Vec::new();
        let mut new_defaults = Vec::new();
        // The response to a call is limited, and a row may be large.
        for candidates in candidates.chunks(((1 << 20) / (was.len() + 1)).max(1)) {
            let rows: Vec<_> = candidates.iter().map(with_value).collect();
            for (side, plain, defaults) in
                [(self.old, was, &mut old_defaults), (self.new, is, &mut new_defaults)]
            {
                let rewritten =
                    side.0.rewrite_in_own_version(side.1, rows.iter().map(Vec::as_slice))?;
                let results = candidates.iter().zip(rewritten.into_iter().flatten());
                let left_out = results.filter(|(_, result)| result.as_deref() == Some(plain));
                defaults.extend(left_out.map(|(candidate, _)| candidate));
            }
        }
        let text = |default: &Value| shown(default);
        let other = || "another value".to_owned();
        Ok(match (&old_defaults[..], &new_defaults[..]) {
            ([was], new) if !new.contains(was) => Some(Cause::Value {
                was: text(was),
                is: new.first().map_or_else(other, |is| text(is)),
            }),
            ([], [is]) => Some(Cause::Value { was: "the default".to_owned(), is: text(is) }),
            ([], []) if self.has_explicit_change(was, is, omission)? => {
                Some(Cause::Value { was: "the default".to_owned(), is: other() })
            }
            ([], []) if matches!(omission.field_type, Type::Scalar(name) if name != "any") => {
                self.unknown.push(omission.place.clone());
                None
            }
            _ => None,
        })
    }

    /// Returns true if the new module writes the field, with a value that the active one does not leave out.
    fn has_explicit_change(
        &self,
        was: &[u8],
        is: &[u8],
        omission: &Omission<'_>,
    ) -> Result<bool, Fault> {
        let pointer = member_pointer(&omission.object, omission.name);
        let has_field = |row: &[u8]| parse(row).is_some_and(|row| row.pointer(&pointer).is_some());
        let back = self.old.0.rewrite_one(self.old.1, is)?;
        Ok(back.is_some_and(|back| back != was && has_field(&back)))
    }
}

fn candidates(of: &Type) -> Vec<Value> {
    match of {
        Type::Variants(variants) => {
            let plain = variants.iter().filter(|(_, content)| content.is("null"));
            plain.filter_map(|(names, _)| Some(json!(names.first()?))).collect()
        }
        Type::List(_) => vec![json!([])],
        Type::Map(..) | Type::Fields(_) => vec![json!({})],
        Type::Scalar(name) if name == "bool" => vec![json!(false), json!(true)],
        Type::Scalar(name) if matches!(name.as_bytes(), [b'u' | b'i' | b'f', b'0'..=b'9', ..]) => {
            let integers = (-1..=INTEGERS_MAX).chain(ROUND_INTEGERS).map(Value::from);
            integers.chain([0.1, 0.25, 0.5, 1.5].map(Value::from)).collect()
        }
        _ => vec![json!(""), json!(0)],
    }
}
