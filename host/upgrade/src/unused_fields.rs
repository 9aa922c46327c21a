//! Finds the fields that an upgrade of a row ignores.
//!
//! An upgrade depends only on the row. So this changes a field that has vanished, and looks whether the result changes.

use std::collections::BTreeMap;

use quorate_core::state::Fault;
use serde_json::{Value, json};

use crate::description::Type;
use crate::json::{member_pointer, scalars, to_row};
use crate::omitted_fields::Side;
use crate::values::{ValueComparison, is_empty, is_zero};

/// Number of scalars that are changed in a vanished list or object.
const SCALARS_MAX: usize = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FieldUse {
    Used,
    Ignored,
    /// The module cannot read the changed values, for example because the field has only one valid value.
    Unknown,
}

/// A row as the active module writes it, and as the new one has upgraded it.
pub(crate) struct UpgradedRow<'r> {
    pub(crate) old_version: u32,
    pub(crate) was: &'r Value,
    pub(crate) is: &'r Value,
    pub(crate) stored_is: &'r [u8],
}

pub(crate) struct UnusedFields<'a> {
    new: Side<'a>,
    /// The type that the upgrade reads.
    old_type: &'a Type,
    /// Each place is tried with the first row in which it has vanished.
    pub(crate) uses: BTreeMap<String, FieldUse>,
}

impl<'a> UnusedFields<'a> {
    pub(crate) fn new(new: Side<'a>, old_type: &'a Type) -> Self {
        Self { new, old_type, uses: BTreeMap::new() }
    }

    /// Returns the places that have a value in this row, and that the upgrade ignores.
    pub(crate) fn find(
        &mut self,
        values: &ValueComparison<'_>,
        row: &UpgradedRow<'_>,
    ) -> Result<Vec<String>, Fault> {
        let mut ignored = Vec::new();
        let mut parts = vec![(row.was, row.is, self.new.1.name.clone(), String::new())];
        while let Some((was, is, place, pointer)) = parts.pop() {
            match (was, is) {
                (Value::Array(was), Value::Array(is)) if was.len() == is.len() => {
                    for (at, (was, is)) in was.iter().zip(is).enumerate() {
                        parts.push((was, is, place.clone(), format!("{pointer}/{at}")));
                    }
                }
                (Value::Object(fields), Value::Object(_))
                    if !values.is_map(&place) || !is_empty(is) =>
                {
                    for (name, was) in
                        fields.iter().filter(|(name, was)| is[name.as_str()] != **was)
                    {
                        if !(values.is_map(&place) && is[name].is_null()) {
                            let inside = values.inside(&place, name);
                            parts.push((was, &is[name], inside, member_pointer(&pointer, name)));
                        }
                    }
                }
                (_, Value::Null) if !is_empty(was) && !is_zero(was) => {
                    if !self.uses.contains_key(&place) {
                        self.uses.insert(place.clone(), self.try_changes(row, was, &pointer)?);
                    }
                    if self.uses[&place] == FieldUse::Ignored {
                        ignored.push(place);
                    }
                }
                _ => {}
            }
        }
        Ok(ignored)
    }

    fn try_changes(
        &self,
        row: &UpgradedRow<'_>,
        field: &Value,
        pointer: &str,
    ) -> Result<FieldUse, Fault> {
        let mut found = FieldUse::Unknown;
        for (pointer, scalar) in scalars(field, pointer).into_iter().take(SCALARS_MAX) {
            for other in
                other_values(scalar).into_iter().chain(other_variants(self.old_type, scalar))
            {
                let mut changed = row.was.clone();
                if let Some(part) = changed.pointer_mut(&pointer) {
                    *part = other;
                }
                match self.new.0.rewrite_one(self.new.1, &to_row(row.old_version, &changed))? {
                    Some(result) if result != row.stored_is => return Ok(FieldUse::Used),
                    Some(_) => found = FieldUse::Ignored,
                    None => {}
                }
            }
        }
        // The upgrade may read only the length of a list, or its later items.
        let is_partial = field.is_array() || scalars(field, "").len() > SCALARS_MAX;
        Ok(if is_partial { self.try_without(row, pointer, found)? } else { found })
    }

    fn try_without(
        &self,
        row: &UpgradedRow<'_>,
        pointer: &str,
        found: FieldUse,
    ) -> Result<FieldUse, Fault> {
        let mut changed = row.was.clone();
        let Some(list @ Value::Array(_)) = changed.pointer_mut(pointer) else {
            return Ok(FieldUse::Unknown);
        };
        *list = json!([]);
        Ok(match self.new.0.rewrite_one(self.new.1, &to_row(row.old_version, &changed))? {
            Some(result) if result != row.stored_is => FieldUse::Used,
            Some(_) => FieldUse::Ignored,
            None => found,
        })
    }
}

/// Returns the other variants of each enum in `row_type` that has the variant `scalar`.
fn other_variants(row_type: &Type, scalar: &Value) -> Vec<Value> {
    let mut others = Vec::new();
    row_type.walk("", &mut |_, part| {
        let Type::Variants(variants) = part else { return };
        let (own, rest): (Vec<_>, Vec<_>) =
            variants.iter().partition(|(names, _)| names.iter().any(|name| scalar == name));
        if !own.is_empty() {
            others.extend(rest.iter().filter_map(|(names, _)| Some(json!(names.first()?))));
        }
    });
    others
}

fn other_values(scalar: &Value) -> Vec<Value> {
    if let Some(digits) = crate::json::long_integer(scalar) {
        return vec![json!(0), json!(digits.len())];
    }
    match scalar {
        Value::Bool(bool) => vec![json!(!bool)],
        Value::String(text) => {
            // A UUID, a date or encoded bytes stay valid with another first character.
            let digit = if text.starts_with('1') { '2' } else { '1' };
            let same_form: String = [digit].into_iter().chain(text.chars().skip(1)).collect();
            vec![json!(format!("{text}0")), json!(format!("x{text}")), json!(""), json!(same_form)]
        }
        _ => {
            let larger = |step| scalar.as_i64().and_then(|number| number.checked_add(step));
            [Some(0), larger(1), larger(1_000_003)].into_iter().flatten().map(Value::from).collect()
        }
    }
}
