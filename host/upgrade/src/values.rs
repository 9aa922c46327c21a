//! Finds the fields of one row that a new module would lose or misread, by comparing JSON values.
//!
//! For example, a row of `cards` has the field `remark`, whose *path* is `cards.remark`. Four methods of
//! [`ValueComparison`] each look for one problem with such a field:
//!
//! - `compare`: both modules read the row and write it again, and the new one has dropped or changed `remark`.
//! - `leftovers`: the old module ignores a `remark` that is still stored, and the new one would read it again.
//! - `vanished`: a migration or an upgrade has converted the row, and has not carried `remark` over.
//! - `undefined`: `remark` is stored as null, but may have meant `undefined`.
//!
//! A value is *empty* if it is null, `[]` or `{}`. It is *zero* if it is `false`, `""` or 0, the usual defaults.
//! Indexing a JSON value, as in `old[name]`, yields null for a missing field or item.

use std::collections::BTreeSet;

use quorate_schema::{Field, Type};
use serde_json::{Map, Number, Value};

use crate::change::{Cause, DataPath, Finding};
use crate::json::{is_empty, is_zero, shown};

/// Compares the values of one collection. Knows what the old and the new type have at each path.
#[derive(Clone, Default)]
pub(crate) struct ValueComparison<'a> {
    /// Paths at which either type has a map. In JSON, a map looks like a struct, but its keys are data.
    maps: BTreeSet<DataPath>,
    /// All paths of the old type, such as `cards.remark`.
    old_paths: BTreeSet<DataPath>,
    /// All paths of the new type, including the aliases of fields.
    new_paths: BTreeSet<DataPath>,
    /// Paths that are optional in the new type.
    optional: BTreeSet<DataPath>,
    /// The new type has a union, so a path in `new_paths` may belong to a different variant.
    has_union: bool,
    renamed_variants: Vec<RenamedVariant<'a>>,
}

/// The fields whose values a conversion has not carried into the new row.
#[derive(Default)]
pub(crate) struct VanishedFields {
    pub(crate) forgotten: Vec<Finding>,
    /// Removed fields whose object has gained at least as many fields. For example, `euros` may have become `cents`.
    /// It may also be forgotten, beside a new field that has nothing to do with it.
    pub(crate) replaced: Vec<DataPath>,
}

impl VanishedFields {
    pub(crate) fn is_empty(&self) -> bool {
        self.forgotten.is_empty() && self.replaced.is_empty()
    }

    fn append(&mut self, other: Self) {
        self.forgotten.extend(other.forgotten);
        self.replaced.extend(other.replaced);
    }
}

/// A variant of an enum in the new type that has aliases.
#[derive(Clone)]
struct RenamedVariant<'a> {
    enum_path: DataPath,
    declared: &'a Field,
}

impl<'a> ValueComparison<'a> {
    pub(crate) fn new(collection: &str, old: &Type, new: &'a Type) -> Self {
        let mut this = Self::default();
        old.walk(collection, &mut |path, part| {
            this.old_paths.insert(path.to_owned());
            if let Type::Map(..) = part {
                this.maps.insert(path.to_owned());
            }
        });
        new.walk(collection, &mut |path, part| this.add_new_part(path, part));
        this
    }

    fn add_new_part(&mut self, path: &str, part: &'a Type) {
        self.new_paths.insert(path.to_owned());
        match part {
            Type::Map(..) => {
                self.maps.insert(path.to_owned());
            }
            Type::Optional(_) => {
                self.optional.insert(path.to_owned());
            }
            Type::OneOf(_) => self.has_union = true,
            Type::Enum(variants) => {
                for variant in variants.iter().filter(|variant| !variant.aliases.is_empty()) {
                    let renamed = RenamedVariant { enum_path: path.to_owned(), declared: variant };
                    self.renamed_variants.push(renamed);
                }
            }
            _ => {}
        }
    }

    /// Returns the path of the member `name` of the JSON object at `path`.
    pub(crate) fn member_path(&self, path: &str, name: &str) -> DataPath {
        if self.is_map(path) { format!("{path}.*") } else { format!("{path}.{name}") }
    }

    pub(crate) fn is_map(&self, path: &str) -> bool {
        self.maps.contains(path)
    }

    pub(crate) fn is_in_new_type(&self, path: &str) -> bool {
        self.new_paths.contains(path)
    }

    pub(crate) fn has_optional_fields(&self) -> bool {
        !self.optional.is_empty()
    }

    /// Returns the parts of `old` that `new` lacks or has changed.
    ///
    /// `round_trip` is `new` after the old module has decoded and encoded it, or null if that is unknown. It reveals
    /// defaults. For example, `old` has `"size":10`, and `new` lacks this field. If `round_trip` has `"size":10` again,
    /// then 10 is the field's default, and nothing is lost.
    pub(crate) fn compare(
        &self,
        old: &Value,
        new: &Value,
        round_trip: &Value,
        path: &str,
    ) -> Vec<Finding> {
        match (old, new) {
            (Value::Object(old), Value::Object(new)) => {
                self.compare_fields(old, new, round_trip, path)
            }
            (Value::Array(old), Value::Array(new)) if old.len() == new.len() => {
                let mut found = Vec::new();
                for (index, (old, new)) in old.iter().zip(new).enumerate() {
                    found.extend(self.compare(old, new, &round_trip[index], path));
                }
                found
            }
            _ if self.is_same_value(path, old, new) => Vec::new(),
            _ => vec![Cause::Value { old: shown(old), new: shown(new) }.at(path)],
        }
    }

    /// Returns true if the values are equal, or are two spellings of one number or variant.
    fn is_same_value(&self, path: &str, old: &Value, new: &Value) -> bool {
        match (old, new) {
            (Value::Number(old), Value::Number(new)) => is_same_number(old, new),
            (Value::String(old), Value::String(new)) => {
                old == new || self.is_same_variant(path, old, new)
            }
            _ => old == new,
        }
    }

    /// Returns true if both names belong to one variant of the enum at `path`.
    fn is_same_variant(&self, path: &str, old_name: &str, new_name: &str) -> bool {
        self.renamed_variants.iter().any(|variant| {
            let has_name = |wanted: &str| variant.declared.has_name(wanted);
            variant.enum_path == path && has_name(old_name) && has_name(new_name)
        })
    }

    fn compare_fields(
        &self,
        old: &Map<String, Value>,
        new: &Map<String, Value>,
        round_trip: &Value,
        path: &str,
    ) -> Vec<Finding> {
        let mut added: Vec<_> = new.iter().filter(|(name, _)| !old.contains_key(*name)).collect();
        let mut found = Vec::new();
        for (name, old_value) in changed_fields(old, new) {
            let field_path = self.member_path(path, name);
            let round_trip = &round_trip[name];
            if let Some(new_value) = new.get(name) {
                found.extend(self.compare(old_value, new_value, round_trip, &field_path));
                continue;
            }
            // `new` lacks the field. That is harmless if the value was a default, which a type may leave out.
            if self.is_default(&field_path, old_value, round_trip) {
                continue;
            }
            // It is also harmless if the field was renamed, so that an added field has its value.
            let has_received_value = |(added_name, added_value): &(&String, &Value)| {
                self.may_be_renamed(&field_path, path, added_name)
                    && self.compare(old_value, added_value, round_trip, &field_path).is_empty()
            };
            match added.iter().position(has_received_value) {
                Some(index) => {
                    // An added field can stand for only one old field.
                    added.remove(index);
                }
                None => found.push(Cause::RemovedField.at(&field_path)),
            }
        }
        found
    }

    /// Returns true if `value` is the default of the field at `path`. `round_trip` is as in [`Self::compare`].
    fn is_default(&self, path: &str, value: &Value, round_trip: &Value) -> bool {
        // A zero counts as omitted only if the new type certainly has the field. With a union, the path may belong to a
        // different variant.
        let is_omitted_zero = is_zero(value) && self.is_in_new_type(path) && !self.has_union;
        is_empty(value) || value == round_trip || is_omitted_zero
    }

    /// If `remark` was renamed to `note`, the new type still has `remark`, as an alias. If the type does not even have
    /// `note`, its description says nothing about this object, so `remark` may be an alias too.
    fn may_be_renamed(&self, field_path: &str, object_path: &str, new_name: &str) -> bool {
        self.is_in_new_type(field_path)
            || !self.is_in_new_type(&self.member_path(object_path, new_name))
    }

    /// Returns the fields that an earlier module has left in `stored`: the old type ignores them, and the new type
    /// reads them again. `old` and `new` are what the two modules write after they have read `stored`.
    pub(crate) fn leftovers(
        &self,
        stored: &Value,
        old: &Value,
        new: &Value,
        path: &str,
    ) -> Vec<Finding> {
        let mut found = Vec::new();
        for (index, item) in stored.as_array().into_iter().flatten().enumerate() {
            found.extend(self.leftovers(item, &old[index], &new[index], path));
        }
        for (name, field) in stored.as_object().into_iter().flatten() {
            let field_path = self.member_path(path, name);
            // The old module has kept this field, so only something inside it can be a leftover.
            if !old[name].is_null() {
                found.extend(self.leftovers(field, &old[name], &new[name], &field_path));
                continue;
            }
            let comes_back = !is_empty(field) && !is_empty(&new[name]);
            if comes_back && !self.old_paths.contains(&field_path) {
                found.push(Cause::Leftover.at(&field_path));
            }
        }
        found
    }

    /// Returns the fields of `old` whose values a migration or an upgrade has not carried into `new`.
    ///
    /// A conversion may change values in any way, so this is a heuristic. It reports a field that is now missing or
    /// null, except in these cases:
    ///
    /// - Another field now contains its value.
    /// - `is_excused` returns true for its path and value.
    /// - The field is missing, and its value was zero.
    pub(crate) fn vanished(
        &self,
        old: &Value,
        new: &Value,
        path: &str,
        is_excused: &dyn Fn(&str, &Value) -> bool,
    ) -> VanishedFields {
        match (old, new) {
            (Value::Object(old), Value::Object(new)) => {
                self.vanished_fields(old, new, path, is_excused)
            }
            (Value::Array(old), Value::Array(new)) if old.len() == new.len() => {
                let mut vanished = VanishedFields::default();
                for (old, new) in old.iter().zip(new) {
                    vanished.append(self.vanished(old, new, path, is_excused));
                }
                vanished
            }
            _ => VanishedFields::default(),
        }
    }

    fn vanished_fields(
        &self,
        old: &Map<String, Value>,
        new: &Map<String, Value>,
        path: &str,
        is_excused: &dyn Fn(&str, &Value) -> bool,
    ) -> VanishedFields {
        let gained = gained_fields(old, new);
        // The gained fields that contain the value of an old field.
        let mut receivers = BTreeSet::new();
        let mut removed = Vec::new();
        let mut vanished = VanishedFields::default();
        for (name, old_value) in changed_fields(old, new).filter(|(_, value)| !is_empty(value)) {
            let field_path = self.member_path(path, name);
            let new_value = new.get(name).unwrap_or(&Value::Null);
            // Look inside a field that still has a value. A missing key of a map is no loss, because these keys
            // are data, which a conversion may remove.
            if !new_value.is_null() || self.is_map(path) {
                vanished.append(self.vanished(old_value, new_value, &field_path, is_excused));
                continue;
            }
            // The value has vanished from this field.
            if let Some(receiver) = field_containing(&gained, old_value) {
                receivers.insert(receiver);
                continue;
            }
            if is_excused(&field_path, old_value) {
                continue;
            }
            let is_set_to_null = new.contains_key(name);
            if is_set_to_null {
                vanished.forgotten.push(Cause::Forgotten.at(&field_path));
            } else if !is_zero(old_value) {
                removed.push(field_path);
            }
        }
        if removed.len() > count_replacements(old, &gained, &receivers) {
            vanished.forgotten.extend(removed.iter().map(|path| Cause::Forgotten.at(path)));
        } else {
            vanished.replaced.extend(removed);
        }
        vanished
    }

    /// Returns the optional fields of the new type in which `stored` has null. The TypeScript library of 0.1.2 stored
    /// `undefined` as null, so such a value may now be misread.
    pub(crate) fn undefined(&self, stored: &Value, path: &str) -> Vec<Finding> {
        let mut found = Vec::new();
        for item in stored.as_array().into_iter().flatten() {
            found.extend(self.undefined(item, path));
        }
        for (name, field) in stored.as_object().into_iter().flatten() {
            let field_path = self.member_path(path, name);
            if field.is_null() && self.optional.contains(&field_path) {
                found.push(Cause::Undefined.at(&field_path));
            }
            found.extend(self.undefined(field, &field_path));
        }
        found
    }
}

/// The name and the value of a field in a JSON object.
type JsonField<'v> = (&'v String, &'v Value);

/// Returns the fields of `old` that `new` lacks or has changed.
fn changed_fields<'v>(
    old: &'v Map<String, Value>,
    new: &Map<String, Value>,
) -> impl Iterator<Item = JsonField<'v>> {
    old.iter().filter(|(name, value)| new.get(*name) != Some(*value))
}

/// Returns the fields of `new` that have a value which they did not have in `old`.
fn gained_fields<'v>(old: &Map<String, Value>, new: &'v Map<String, Value>) -> Vec<JsonField<'v>> {
    new.iter().filter(|(name, value)| !is_empty(value) && old.get(*name) != Some(*value)).collect()
}

/// Returns the name of the first field that contains `part`.
fn field_containing<'v>(fields: &[JsonField<'v>], part: &Value) -> Option<&'v String> {
    fields.iter().find(|(_, value)| contains(value, part)).map(|(name, _)| *name)
}

/// Counts the gained fields that may be a removed field in a new form, like `euros` for `cents`. Such a field is not
/// in `old`, and has received no old value.
fn count_replacements(
    old: &Map<String, Value>,
    gained: &[JsonField<'_>],
    receivers: &BTreeSet<&String>,
) -> usize {
    gained.iter().filter(|(name, _)| !old.contains_key(*name) && !receivers.contains(name)).count()
}

/// Returns true if `part` is in `whole`, at any depth, or as a substring.
fn contains(whole: &Value, part: &Value) -> bool {
    match (whole, part) {
        _ if whole == part => true,
        (Value::String(whole), Value::String(part)) => whole.contains(part),
        (Value::Array(items), _) => items.iter().any(|item| contains(item, part)),
        (Value::Object(fields), _) => fields.values().any(|field| contains(field, part)),
        _ => false,
    }
}

/// `1` equals `1.0`, but a float does not equal an integer that it has rounded.
fn is_same_number(one: &Number, other: &Number) -> bool {
    match (one.as_i128(), other.as_i128()) {
        (Some(one), Some(other)) => one == other,
        (None, None) => one == other,
        (Some(integer), None) | (None, Some(integer)) => {
            // An integer fits if it survives the conversion to a float and back.
            let fits_a_float = integer as f64 as i128 == integer;
            fits_a_float && one.as_f64() == other.as_f64()
        }
    }
}
