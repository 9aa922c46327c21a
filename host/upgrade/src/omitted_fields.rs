//! Fills in the fields that a row leaves out because they have their default, as serde's `skip_serializing_if` does.
//!
//! For example, the old module leaves out `retries` if it is 3, and the new module if it is 5. Both then write the same
//! bytes for a row without this field, although its value changes from 3 to 5.
//!
//! A module cannot be asked for a default. So this file inserts candidate values into the field, and lets the module
//! *rewrite* the row: decode it, and encode it again. The candidate that the module leaves out again is the default.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Mutex, PoisonError};

use quorate_core::state::Fault;
use quorate_schema::{Field, Type};
use serde_json::{Value, json};

use crate::change::DataPath;
use crate::description::is_number;
use crate::json::{member_pointer, parse, to_row, version_of};
use crate::values::ValueComparison;
use crate::version::Side;

/// The candidates for a number are the integers from -1 up to this one, and those in the two lists below.
const INTEGERS_MAX: i64 = 1024;
const ROUND_INTEGERS: [i64; 9] =
    [2048, 3600, 4096, 5000, 10_000, 60_000, 86_400, 100_000, 1_000_000];
const FRACTIONS: [f64; 4] = [0.1, 0.25, 0.5, 1.5];
/// Bytes of rows in one call of a module. The size of its response is limited, and a row may be large.
const CALL_BYTES: usize = 1 << 20;

/// The defaults of one module in one collection.
pub(crate) struct Defaults<'a> {
    side: Side<'a>,
    /// The candidates that the module leaves out of each field that was tried.
    left_out: Mutex<BTreeMap<DataPath, Vec<Value>>>,
}

/// A field of both modules that a row leaves out.
struct Omission<'a> {
    path: DataPath,
    /// The JSON pointer to the object that lacks the field.
    object_pointer: String,
    name: &'a str,
    field_type: &'a Type,
}

impl<'a> Defaults<'a> {
    /// Returns `None` if the module writes all required fields, as the library for TypeScript does.
    pub(crate) fn new(side: Side<'a>) -> Option<Self> {
        let may_omit = side.module.description.language == "rust" && side.collection.is_json();
        may_omit.then(|| Self { side, left_out: Mutex::default() })
    }

    /// Returns true if `row`, which the module has written, leaves out a field that is not optional.
    pub(crate) fn omits(&self, types: &ValueComparison, row: &[u8]) -> bool {
        let omissions = self.omissions(types, &parse(row).unwrap_or_default());
        omissions.iter().any(|omission| !matches!(omission.field_type, Type::Optional(_)))
    }

    fn omissions(&self, types: &ValueComparison, json: &Value) -> Vec<Omission<'a>> {
        find_omissions(types, &self.side.collection.value, json, &types.collection, "")
    }

    /// Adds the defaults to `json`, which is the parsed `row`. Returns the scalar fields whose default is not
    /// among the candidates.
    pub(crate) fn fill(
        &self,
        types: &ValueComparison,
        row: &[u8],
        json: &mut Value,
    ) -> Result<Vec<DataPath>, Fault> {
        let mut unknown = Vec::new();
        for omission in self.omissions(types, json) {
            let mut known = self.left_out.lock().unwrap_or_else(PoisonError::into_inner);
            let left_out = match known.entry(omission.path.clone()) {
                Entry::Occupied(entry) => entry.into_mut(),
                Entry::Vacant(entry) => entry.insert(self.try_candidates(&omission, row)?),
            };
            let is_scalar = omission.field_type.scalar_name().is_some_and(|name| name != "any");
            match left_out.as_slice() {
                [default] => omission.insert(json, default),
                [] if is_scalar => unknown.push(omission.path),
                // A module that leaves out several values does not store this field.
                _ => {}
            }
        }
        Ok(unknown)
    }

    /// Inserts each candidate into the row, and returns those that the module leaves out again.
    fn try_candidates(&self, omission: &Omission<'_>, row: &[u8]) -> Result<Vec<Value>, Fault> {
        let with_candidate = |candidate: &Value| {
            let mut json = parse(row).unwrap_or_default();
            omission.insert(&mut json, candidate);
            to_row(version_of(row), &json)
        };
        let rows_per_call = (CALL_BYTES / (row.len() + 1)).max(1);
        let mut left_out = Vec::new();
        for batch in candidates(omission.field_type).chunks(rows_per_call) {
            let rows: Vec<Vec<u8>> = batch.iter().map(with_candidate).collect();
            let rewritten = self.side.rewrite(rows.iter().map(Vec::as_slice))?;
            for (index, candidate) in batch.iter().enumerate() {
                if rewritten.get(index) == Some(row) {
                    left_out.push(candidate.clone());
                }
            }
        }
        Ok(left_out)
    }
}

impl Omission<'_> {
    fn insert(&self, row: &mut Value, value: &Value) {
        if let Some(object) = row.pointer_mut(&self.object_pointer) {
            object[self.name] = value.clone();
        }
    }
}

/// `path` locates `value` in the type, as in `cards.votes`, and `pointer` locates it in the row, as in `/votes/3`.
fn find_omissions<'a>(
    types: &ValueComparison,
    value_type: &'a Type,
    value: &Value,
    path: &str,
    pointer: &str,
) -> Vec<Omission<'a>> {
    let is_nested = |value: &Value| value.is_array() || value.is_object();
    let mut found = Vec::new();
    for (index, item) in value.as_array().into_iter().flatten().enumerate() {
        if is_nested(item)
            && let Some(item_type) = type_of_item(value_type, index)
        {
            let pointer = format!("{pointer}/{index}");
            found.extend(find_omissions(types, item_type, item, path, &pointer));
        }
    }
    let Some(fields) = value.as_object() else { return found };
    for (name, field) in fields.iter().filter(|(_, field)| is_nested(field)) {
        if let Some(field_type) = type_of_member(value_type, name) {
            let path = types.member_path(path, name);
            let pointer = member_pointer(pointer, name);
            found.extend(find_omissions(types, field_type, field, &path, &pointer));
        }
    }
    let Type::Object(members) = required(value_type) else { return found };
    let is_omitted = |member: &&Field| !member.names().any(|name| fields.contains_key(name));
    for member in members.iter().filter(is_omitted) {
        let is_shared = |name: &&str| types.is_in_both_types(&format!("{path}.{name}"));
        found.extend(member.names().find(is_shared).map(|name| Omission {
            path: format!("{path}.{name}"),
            object_pointer: pointer.to_owned(),
            name,
            field_type: &member.ty,
        }));
    }
    found
}

fn required(value_type: &Type) -> &Type {
    if let Type::Optional(inner) = value_type { required(inner) } else { value_type }
}

fn type_of_item(value_type: &Type, index: usize) -> Option<&Type> {
    match required(value_type) {
        Type::List(item, _) => Some(item),
        Type::Tuple(items) => items.get(index),
        _ => None,
    }
}

fn type_of_member<'a>(value_type: &'a Type, name: &str) -> Option<&'a Type> {
    match required(value_type) {
        Type::Map(_, value) => Some(value),
        Type::Object(members) | Type::Enum(members) => {
            members.iter().find(|member| member.has_name(name)).map(|member| &member.ty)
        }
        _ => None,
    }
}

/// Returns the likely defaults of a type.
fn candidates(field_type: &Type) -> Vec<Value> {
    match field_type {
        Type::Enum(variants) => {
            let without_content = variants.iter().filter(|variant| variant.ty.is("null"));
            without_content.map(|variant| Value::from(variant.name.as_str())).collect()
        }
        Type::Optional(_) => vec![Value::Null],
        Type::List(..) => vec![json!([])],
        Type::Map(..) | Type::Object(_) => vec![json!({})],
        Type::Boolean => vec![json!(false), json!(true)],
        Type::Named(name) if is_number(name) => {
            let integers = (-1..=INTEGERS_MAX).chain(ROUND_INTEGERS).map(Value::from);
            integers.chain(FRACTIONS.map(Value::from)).collect()
        }
        _ => vec![json!(""), json!(0)],
    }
}
