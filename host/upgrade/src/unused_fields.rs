//! Finds the fields that an upgrade of a row ignores, and whose values it therefore loses. Such an *upgrade* is
//! a function of the new module that converts a row of an older version.
//!
//! A field that is missing from the upgraded row is not necessarily lost: the upgrade may have computed another field
//! from it. An experiment tells the two apart, because an upgrade depends only on its row. This file changes the
//! vanished field, and runs the upgrade again. If the result stays the same, the upgrade ignores the field.
//!
//! For example, an upgrade turns `{"euros":2,"note":"x"}` into `{"cents":200}`. With 3 euros, the result changes, so
//! `euros` is used. With another note, it does not, so `note` is lost.

use std::collections::BTreeMap;

use quorate_core::state::Fault;
use quorate_schema::{Field, Type};
use serde_json::{Value, json};

use crate::change::DataPath;
use crate::json::{is_empty, is_zero, long_integer, member_pointer, scalars, to_row};
use crate::values::ValueComparison;
use crate::version::Side;

/// Maximum number of scalars (strings, numbers and booleans) that are changed in a vanished list or object.
const SCALARS_MAX: usize = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FieldUse {
    Used,
    Ignored,
    /// The module cannot read the changed values, for example because the field has only one valid value.
    Unknown,
}

/// A row before and after the new module's upgrade.
pub(crate) struct UpgradedRow<'r> {
    pub(crate) old_version: u32,
    /// The row as the old module writes it.
    pub(crate) old: &'r Value,
    /// The upgraded row.
    pub(crate) new: &'r Value,
    /// The upgraded row as the new module encodes it.
    pub(crate) new_bytes: &'r [u8],
}

/// A part of a row that is still to be visited, before and after the upgrade.
pub(crate) struct Part<'r> {
    pub(crate) old: &'r Value,
    pub(crate) new: &'r Value,
    pub(crate) path: DataPath,
    /// The JSON pointer to the part in its row.
    pub(crate) pointer: String,
}

#[derive(Clone, PartialEq)]
pub(crate) struct UnusedFields<'a> {
    /// The new module and its collection.
    new: Side<'a>,
    /// The type that the upgrade reads.
    old_type: &'a Type,
    /// The results so far. Each field is tried with the first row from which it has vanished.
    uses: BTreeMap<DataPath, FieldUse>,
}

impl<'a> UnusedFields<'a> {
    pub(crate) fn new(new: Side<'a>, old_type: &'a Type) -> Self {
        Self { new, old_type, uses: BTreeMap::new() }
    }

    /// Returns true if an experiment has shown whether the upgrade uses this field.
    pub(crate) fn is_decided(&self, path: &str) -> bool {
        matches!(self.uses.get(path), Some(FieldUse::Used | FieldUse::Ignored))
    }

    /// Returns the fields that have a value in this row, and that the upgrade ignores. `values` only tells maps from
    /// structs, and builds the paths of fields.
    pub(crate) fn find(
        &mut self,
        values: &ValueComparison<'_>,
        row: &UpgradedRow<'_>,
    ) -> Result<Vec<DataPath>, Fault> {
        let mut ignored = Vec::new();
        let path = self.new.collection.name.clone();
        let mut parts = vec![Part { old: row.old, new: row.new, path, pointer: String::new() }];
        while let Some(part) = parts.pop() {
            // A missing field reads as null. Empty values and the usual defaults, `false`, `""` and 0, are no loss.
            let has_vanished = part.new.is_null() && !is_empty(part.old) && !is_zero(part.old);
            if !has_vanished {
                parts.extend(inner_parts(values, &part));
                continue;
            }
            if !self.uses.contains_key(&part.path) {
                let field_use = self.find_use(row, &part)?;
                self.uses.insert(part.path.clone(), field_use);
            }
            if self.uses[&part.path] == FieldUse::Ignored {
                ignored.push(part.path);
            }
        }
        Ok(ignored)
    }

    /// Changes the vanished `field` in several ways, and upgrades the row each time. The field is used if any change
    /// gives a different result.
    fn find_use(&self, row: &UpgradedRow<'_>, field: &Part<'_>) -> Result<FieldUse, Fault> {
        let field_scalars = scalars(field.old, &field.pointer);
        let mut field_use = FieldUse::Unknown;
        for scalar in field_scalars.iter().take(SCALARS_MAX) {
            match self.try_scalar(row, &scalar.pointer, scalar.value)? {
                FieldUse::Used => return Ok(FieldUse::Used),
                FieldUse::Ignored => field_use = FieldUse::Ignored,
                FieldUse::Unknown => {}
            }
        }
        if field.old.is_array() {
            // The upgrade may read only the length of a list, or its later items. An empty list changes both.
            return Ok(match self.try_replacement(row, &field.pointer, json!([]))? {
                FieldUse::Unknown => field_use,
                decided => decided,
            });
        }
        // The upgrade may read a part of the object that was not changed.
        let has_untried_scalars = field_scalars.len() > SCALARS_MAX;
        Ok(if has_untried_scalars { FieldUse::Unknown } else { field_use })
    }

    /// Tries other values in place of the `scalar` at `pointer`, until one changes the result of the upgrade.
    fn try_scalar(
        &self,
        row: &UpgradedRow<'_>,
        pointer: &str,
        scalar: &Value,
    ) -> Result<FieldUse, Fault> {
        let mut replacements = other_values(scalar);
        replacements.extend(other_variants(self.old_type, scalar));
        let mut scalar_use = FieldUse::Unknown;
        for replacement in replacements {
            match self.try_replacement(row, pointer, replacement)? {
                FieldUse::Used => return Ok(FieldUse::Used),
                FieldUse::Ignored => scalar_use = FieldUse::Ignored,
                FieldUse::Unknown => {}
            }
        }
        Ok(scalar_use)
    }

    /// Upgrades the row with `replacement` at `pointer`, and compares the result with the original one.
    fn try_replacement(
        &self,
        row: &UpgradedRow<'_>,
        pointer: &str,
        replacement: Value,
    ) -> Result<FieldUse, Fault> {
        let mut changed = row.old.clone();
        if let Some(part) = changed.pointer_mut(pointer) {
            *part = replacement;
        }
        Ok(match self.new.rewrite_one(&to_row(row.old_version, &changed))? {
            Some(result) if result != row.new_bytes => FieldUse::Used,
            Some(_) => FieldUse::Ignored,
            None => FieldUse::Unknown,
        })
    }
}

/// Returns the items or fields of `part` in which a value may have vanished.
pub(crate) fn inner_parts<'r>(values: &ValueComparison<'_>, part: &Part<'r>) -> Vec<Part<'r>> {
    let mut inner = Vec::new();
    match (part.old, part.new) {
        (Value::Array(old_items), Value::Array(new_items))
            if old_items.len() == new_items.len() =>
        {
            for (index, (old, new)) in old_items.iter().zip(new_items).enumerate() {
                let pointer = format!("{}/{index}", part.pointer);
                inner.push(Part { old, new, path: part.path.clone(), pointer });
            }
        }
        (Value::Object(old_fields), Value::Object(_)) => {
            for (name, old) in old_fields {
                let new = &part.new[name];
                // The keys of a map are data, which an upgrade may remove or rename.
                let is_removed_key = values.is_map(&part.path) && new.is_null();
                if new != old && !is_removed_key {
                    let path = values.member_path(&part.path, name);
                    let pointer = member_pointer(&part.pointer, name);
                    inner.push(Part { old, new, path, pointer });
                }
            }
        }
        _ => {}
    }
    inner
}

/// Returns the other variants of each enum in `row_type` that has the variant `scalar`.
fn other_variants(row_type: &Type, scalar: &Value) -> Vec<Value> {
    let is_current = |variant: &Field| variant.names().any(|name| scalar == name);
    let mut others = Vec::new();
    row_type.walk("", &mut |_, part| {
        let Type::Enum(variants) = part else { return };
        if variants.iter().any(is_current) {
            let rest = variants.iter().filter(|variant| !is_current(variant));
            others.extend(rest.map(|variant| Value::from(variant.name.as_str())));
        }
    });
    others
}

/// Returns values that differ from `scalar`, and that its type probably accepts.
fn other_values(scalar: &Value) -> Vec<Value> {
    if let Some(digits) = long_integer(scalar) {
        // This integer needs more than 64 bits, so any small number differs from it.
        let any_small_number = digits.len();
        return vec![json!(0), json!(any_small_number)];
    }
    match scalar {
        Value::Bool(flag) => vec![json!(!flag)],
        Value::String(text) => {
            // A UUID, a date or encoded bytes stay valid with a different first character.
            let digit = if text.starts_with('1') { '2' } else { '1' };
            let same_form: String = [digit].into_iter().chain(text.chars().skip(1)).collect();
            vec![json!(format!("{text}0")), json!(format!("x{text}")), json!(""), json!(same_form)]
        }
        _ => {
            // Try a large step too, because the upgrade may round the number.
            let larger = |step| scalar.as_i64().and_then(|number| number.checked_add(step));
            [Some(0), larger(1), larger(1_000_003)].into_iter().flatten().map(Value::from).collect()
        }
    }
}
