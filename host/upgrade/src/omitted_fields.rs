//! Finds a changed default of a field that rows leave out, as serde's `skip_serializing_if` does.
//!
//! Both modules may write the same bytes for such a row although they assume different values, and a module cannot be
//! asked for a default. So this file finds defaults by experiment. It inserts candidate values into the field, and lets
//! a module *rewrite* the row: decode it, and encode it again. The candidate that the module leaves out again is its
//! default. The old module's default must also be the new module's.
//!
//! For example, the old module leaves out `retries` if it is 3, and the new module if it is 5. A stored row without
//! this field would then silently change from 3 to 5.

use std::collections::BTreeMap;

use quorate_core::state::Fault;
use quorate_schema::{Field, Type};
use serde_json::{Map, Value, json};

use crate::change::{Cause, DataPath, Finding};
use crate::description::is_number;
use crate::json::{member_pointer, parse, shown, to_row, version_of};
use crate::values::ValueComparison;
use crate::version::Side;

/// The candidates for a number are the integers from -1 up to this one, and those in the two lists below.
const INTEGERS_MAX: i64 = 1024;
const ROUND_INTEGERS: [i64; 9] =
    [2048, 3600, 4096, 5000, 10_000, 60_000, 86_400, 100_000, 1_000_000];
const FRACTIONS: [f64; 4] = [0.1, 0.25, 0.5, 1.5];
/// Bytes of rows in one call of a module. The size of its response is limited, and a row may be large.
const CALL_BYTES: usize = 1 << 20;
// A message uses these words for a default that is not among the candidates.
const UNKNOWN_OLD: &str = "the default";
const UNKNOWN_NEW: &str = "another value";

/// Searches the rows of one collection. `old` is the active module, and `new` is the one that would replace it.
#[derive(Clone, PartialEq)]
pub(crate) struct OmittedFields<'a> {
    old: Side<'a>,
    new: Side<'a>,
    /// The fields that are still to be tried, by the path of their struct, such as `cards.owner`. These are the
    /// fields of the old type that are not optional, and that no row has left out so far.
    untried: BTreeMap<DataPath, Vec<&'a Field>>,
    /// Fields whose default could not be found.
    pub(crate) unknown: Vec<DataPath>,
}

/// A field that a row leaves out.
struct Omission<'a> {
    path: DataPath,
    /// The JSON pointer to the object that lacks the field.
    object_pointer: String,
    name: &'a str,
    field_type: &'a Type,
}

/// A row that leaves out a field.
struct SampleRow<'r> {
    /// The row as the old module rewrites it, parsed.
    json: &'r Value,
    /// The same row as bytes.
    by_old: &'r [u8],
    /// The row as the new module rewrites it, without upgrading it to a newer row version.
    by_new: &'r [u8],
}

/// The candidates that each module leaves out.
struct Defaults {
    old: Vec<Value>,
    new: Vec<Value>,
}

impl<'a> OmittedFields<'a> {
    pub(crate) fn new(old: Side<'a>, new: Side<'a>) -> Self {
        let mut untried: BTreeMap<DataPath, Vec<&'a Field>> = BTreeMap::new();
        // Only Rust leaves out required fields. The library for TypeScript writes all of them.
        if old.module.description.language == "rust" && old.collection.is_json() {
            old.collection.value.walk(&new.collection.name, &mut |path, part| {
                let Type::Object(fields) = part else { return };
                let required = fields.iter().filter(|field| field.is_required);
                untried.entry(path.to_owned()).or_default().extend(required);
            });
        }
        Self { old, new, untried, unknown: Vec::new() }
    }

    /// Compares the defaults of the fields that a row leaves out. `by_old` is the row as the old module rewrites it.
    /// Each field is tried with only one row. `values` knows which paths the old and the new type have.
    pub(crate) fn compare(
        &mut self,
        values: &ValueComparison<'_>,
        by_old: &[u8],
    ) -> Result<Vec<Finding>, Fault> {
        if self.untried.is_empty() {
            return Ok(Vec::new());
        }
        let Some(json) = parse(by_old) else { return Ok(Vec::new()) };
        let Side { module, collection } = self.new;
        let mut omissions = Vec::new();
        self.take_omissions(values, &json, &collection.name, "", &mut omissions);
        if omissions.is_empty() {
            return Ok(Vec::new());
        }
        let rewritten =
            module.rewrite_in_own_version(collection, [by_old].into_iter())?.unwrap_or_default();
        let Some(by_new) = rewritten.get(0) else { return Ok(Vec::new()) };
        let row = SampleRow { json: &json, by_old, by_new };
        let mut found = Vec::new();
        for omission in &omissions {
            if let Some(cause) = self.compare_defaults(omission, &row)? {
                found.push(cause.at(&omission.path));
            }
        }
        Ok(found)
    }

    /// Walks `value`, and moves the fields that it leaves out from `untried` to `omissions`. `path` locates `value` in
    /// the type, as in `cards.votes`, and `pointer` locates it in the row, as in `/votes/3`.
    fn take_omissions(
        &mut self,
        values: &ValueComparison<'_>,
        value: &Value,
        path: &str,
        pointer: &str,
        omissions: &mut Vec<Omission<'a>>,
    ) {
        for (index, item) in value.as_array().into_iter().flatten().enumerate() {
            self.take_omissions(values, item, path, &format!("{pointer}/{index}"), omissions);
        }
        let Some(fields) = value.as_object() else { return };
        self.take_absent_fields(values, fields, path, pointer, omissions);
        for (name, field) in fields {
            if field.is_array() || field.is_object() {
                let field_path = values.member_path(path, name);
                let field_pointer = member_pointer(pointer, name);
                self.take_omissions(values, field, &field_path, &field_pointer, omissions);
            }
        }
    }

    /// Like [`Self::take_omissions`], for a single object, without the objects inside it.
    fn take_absent_fields(
        &mut self,
        values: &ValueComparison<'_>,
        fields: &Map<String, Value>,
        path: &str,
        pointer: &str,
        omissions: &mut Vec<Omission<'a>>,
    ) {
        let Some(untried) = self.untried.get_mut(path) else { return };
        // A field has several names if it has aliases.
        let is_absent = |member: &mut &Field| !member.names().any(|name| fields.contains_key(name));
        for member in untried.extract_if(.., is_absent) {
            let mut names = member.names();
            let shared_name = names.find(|name| values.is_in_new_type(&format!("{path}.{name}")));
            // If the new type lacks the field, it has no default to compare.
            let Some(name) = shared_name else { continue };
            omissions.push(Omission {
                path: format!("{path}.{name}"),
                object_pointer: pointer.to_owned(),
                name,
                field_type: &member.ty,
            });
        }
    }

    /// Returns how the default of a field has changed, or `None` if no change was found.
    fn compare_defaults(
        &mut self,
        omission: &Omission<'_>,
        row: &SampleRow<'_>,
    ) -> Result<Option<Cause>, Fault> {
        let defaults = self.find_defaults(omission, row)?;
        // Each list has one value if the default was found, and none if it is not among the candidates. If a module
        // leaves out several values, the experiment cannot tell which of them it assumes for a missing field.
        let cause = match (defaults.old.as_slice(), defaults.new.as_slice()) {
            // The new module does not leave out the old default.
            ([old], new) if !new.contains(old) => {
                let new = new.first().map_or_else(|| UNKNOWN_NEW.to_owned(), shown);
                Cause::Value { old: shown(old), new }
            }
            // Only the new default is among the candidates, so the old one differs from it.
            ([], [new]) => Cause::Value { old: UNKNOWN_OLD.to_owned(), new: shown(new) },
            ([], []) => return self.compare_unknown_defaults(omission, row),
            _ => return Ok(None),
        };
        Ok(Some(cause))
    }

    /// Handles a field whose default is not among the candidates in either module. If no change can be shown, a scalar
    /// field is added to `unknown`.
    fn compare_unknown_defaults(
        &mut self,
        omission: &Omission<'_>,
        row: &SampleRow<'_>,
    ) -> Result<Option<Cause>, Fault> {
        if self.new_module_writes_other_value(omission, row)? {
            let cause = Cause::Value { old: UNKNOWN_OLD.to_owned(), new: UNKNOWN_NEW.to_owned() };
            return Ok(Some(cause));
        }
        if omission.field_type.scalar_name().is_some_and(|name| name != "any") {
            self.unknown.push(omission.path.clone());
        }
        Ok(None)
    }

    /// Inserts each candidate into the row, and returns those that each module leaves out again.
    fn find_defaults(
        &self,
        omission: &Omission<'_>,
        row: &SampleRow<'_>,
    ) -> Result<Defaults, Fault> {
        let with_candidate = |candidate: &Value| {
            let mut json = row.json.clone();
            if let Some(object) = json.pointer_mut(&omission.object_pointer) {
                object[omission.name] = candidate.clone();
            }
            to_row(version_of(row.by_old), &json)
        };
        let rows_per_call = (CALL_BYTES / (row.by_old.len() + 1)).max(1);
        let mut defaults = Defaults { old: Vec::new(), new: Vec::new() };
        for batch in candidates(omission.field_type).chunks(rows_per_call) {
            let rows: Vec<Vec<u8>> = batch.iter().map(with_candidate).collect();
            defaults.old.extend(left_out(self.old, batch, &rows, row.by_old)?);
            defaults.new.extend(left_out(self.new, batch, &rows, row.by_new)?);
        }
        Ok(defaults)
    }

    /// Returns true if the new module writes the field, with a value that the old module does not leave out.
    fn new_module_writes_other_value(
        &self,
        omission: &Omission<'_>,
        row: &SampleRow<'_>,
    ) -> Result<bool, Fault> {
        // Let the old module rewrite the new module's result. It drops the field again if the value is its default.
        let Some(round_trip) = self.old.rewrite_one(row.by_new)? else { return Ok(false) };
        let pointer = member_pointer(&omission.object_pointer, omission.name);
        let has_field = parse(&round_trip).is_some_and(|json| json.pointer(&pointer).is_some());
        Ok(has_field && round_trip != row.by_old)
    }
}

/// Returns the candidates that a module leaves out. `rows` has a row with each candidate, and `without_field` is what
/// the module writes if it leaves the field out.
fn left_out(
    side: Side<'_>,
    candidates: &[Value],
    rows: &[Vec<u8>],
    without_field: &[u8],
) -> Result<Vec<Value>, Fault> {
    let rows = rows.iter().map(Vec::as_slice);
    let rewritten = side.module.rewrite_in_own_version(side.collection, rows)?.unwrap_or_default();
    let mut defaults = Vec::new();
    for (index, candidate) in candidates.iter().enumerate() {
        if rewritten.get(index) == Some(without_field) {
            defaults.push(candidate.clone());
        }
    }
    Ok(defaults)
}

/// Returns the likely defaults of a type.
fn candidates(field_type: &Type) -> Vec<Value> {
    match field_type {
        Type::Enum(variants) => {
            let without_content = variants.iter().filter(|variant| variant.ty.is("null"));
            without_content.map(|variant| Value::from(variant.name.as_str())).collect()
        }
        Type::List(_) => vec![json!([])],
        Type::Map(..) | Type::Object(_) => vec![json!({})],
        Type::Boolean => vec![json!(false), json!(true)],
        Type::Named(name) if is_number(name) => {
            let integers = (-1..=INTEGERS_MAX).chain(ROUND_INTEGERS).map(Value::from);
            integers.chain(FRACTIONS.map(Value::from)).collect()
        }
        _ => vec![json!(""), json!(0)],
    }
}
