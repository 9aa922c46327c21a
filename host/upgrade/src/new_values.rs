//! Finds the JSON that a new type can write, and that the old type of the same collection would refuse or drop.
//!
//! This is the opposite direction of `types.rs`, and it reports more: no row exists yet that could fail to decode.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;

use quorate_schema::{Field, Type};

use crate::change::DataPath;
use crate::description::Collection;

/// A kind of value that only the new type has.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct NewValue {
    pub(crate) path: DataPath,
    kind: NewValueKind,
}

#[derive(Debug, PartialEq, Eq)]
enum NewValueKind {
    Field,
    /// The field has an alias, and is written under the name in the path.
    RenamedField,
    /// The rows lack a field of the old type.
    Absence,
    Variant(String),
    /// Any other value, such as a larger number or null.
    Unreadable,
    /// An integer outside these limits.
    Outside(RangeInclusive<i128>),
}

impl NewValue {
    fn new(path: &str, kind: NewValueKind) -> Self {
        Self { path: path.to_owned(), kind }
    }

    pub(crate) fn unreadable(path: &str) -> Self {
        Self::new(path, NewValueKind::Unreadable)
    }

    /// Returns true for a value of a field that both types have.
    pub(crate) fn is_unfit(&self) -> bool {
        matches!(self.kind, NewValueKind::Unreadable | NewValueKind::Outside(_))
    }

    pub(crate) fn is_absence(&self) -> bool {
        self.kind == NewValueKind::Absence
    }
}

impl fmt::Display for NewValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = &self.path;
        match &self.kind {
            NewValueKind::Field => {
                write!(f, "once a row has a value in {path}, which the old module would erase")
            }
            NewValueKind::RenamedField => write!(
                f,
                "once a row is written with the new name {path}; unlike an alias, `storedAs` or serde's `rename` keeps the old name"
            ),
            NewValueKind::Absence => {
                write!(
                    f,
                    "once a row is written without {path}, unless the old module has a default for it"
                )
            }
            NewValueKind::Variant(name) => {
                write!(f, "once {path} is `{name}`, which the old module cannot read")
            }
            NewValueKind::Unreadable => {
                write!(f, "once {path} has a value that does not fit its old type")
            }
            NewValueKind::Outside(range) => {
                write!(
                    f,
                    "once {path} is outside its old limits, {} to {}",
                    range.start(),
                    range.end()
                )
            }
        }
    }
}

/// `path` is the name of the collection.
pub(crate) fn find(new: &Type, old: &Type, path: &str) -> Vec<NewValue> {
    let readers = alternatives(old);
    if readers.contains(&&Type::Any) {
        return Vec::new();
    }
    let mut found = Vec::new();
    for written in alternatives(new) {
        // In a union, the most similar type reads the value.
        let attempts = readers.iter().filter_map(|reader| compare(written, reader, path));
        let best =
            attempts.min_by_key(Vec::len).unwrap_or_else(|| vec![NewValue::unreadable(path)]);
        for value in best {
            if !found.contains(&value) {
                found.push(value);
            }
        }
    }
    found
}

/// Finds the integers whose `min` is lower or whose `max` is higher in `new`, unless their path is in `found`.
pub(crate) fn beyond_limits(
    new: &Collection,
    old: &Collection,
    found: &[NewValue],
) -> Vec<NewValue> {
    // Without the list, each integer of the new module would seem to have the whole range of its type.
    if new.limits.is_none() && old.limits.is_some() {
        return Vec::new();
    }
    let new_ranges = ranges(new);
    let mut beyond = Vec::new();
    for (path, old) in ranges(old) {
        let is_wider =
            |new: &RangeInclusive<i128>| new.start() < old.start() || new.end() > old.end();
        if new_ranges.get(&path).is_some_and(is_wider)
            && found.iter().all(|value| value.path != path)
        {
            beyond.push(NewValue { path, kind: NewValueKind::Outside(old) });
        }
    }
    beyond
}

/// Returns the range of each path that has integers. In a union, it covers all variants.
fn ranges(collection: &Collection) -> BTreeMap<DataPath, RangeInclusive<i128>> {
    let mut ranges = BTreeMap::<DataPath, RangeInclusive<i128>>::new();
    collection.value.walk(&collection.name, &mut |path, part| {
        let Some(own) = part.scalar_name().and_then(|name| collection.range_at(path, name)) else {
            return;
        };
        let known = ranges.entry(path.to_owned()).or_insert_with(|| own.clone());
        *known = *known.start().min(own.start())..=*known.end().max(own.end());
    });
    ranges
}

/// Like [`Type::alternatives`], but with the null of an optional type.
fn alternatives(value_type: &Type) -> Vec<&Type> {
    let mut all = value_type.alternatives();
    if matches!(value_type, Type::Optional(_)) {
        all.push(&Type::Null);
    }
    all
}

/// Returns `None` if `old` reads no value of this kind.
fn compare(new: &Type, old: &Type, path: &str) -> Option<Vec<NewValue>> {
    Some(match (new, old) {
        (Type::Object(new), Type::Object(old)) => compare_fields(new, old, path),
        (Type::Enum(new), Type::Enum(old)) => compare_members(new, old, path, |_, name| {
            NewValue::new(path, NewValueKind::Variant(name.to_owned()))
        }),
        (Type::List(new, _), Type::List(old, _)) => find(new, old, path),
        (Type::Tuple(new), Type::Tuple(old)) if new.len() == old.len() => {
            new.iter().zip(old).flat_map(|(new, old)| find(new, old, path)).collect()
        }
        (Type::Map(new_key, new), Type::Map(old_key, old)) => {
            let mut found = find(new_key, old_key, path);
            found.extend(find(new, old, &format!("{path}.*")));
            found
        }
        _ if fits(new, old) => Vec::new(),
        _ => return None,
    })
}

fn compare_fields(new: &[Field], old: &[Field], path: &str) -> Vec<NewValue> {
    let mut found = compare_members(new, old, path, |field, name| {
        let is_renamed = old.iter().any(|earlier| earlier.shares_name_with(field));
        let kind = if is_renamed { NewValueKind::RenamedField } else { NewValueKind::Field };
        NewValue::new(&format!("{path}.{name}"), kind)
    });
    for field in old {
        let is_kept = new.iter().any(|later| later.shares_name_with(field));
        if !is_kept && !alternatives(&field.ty).contains(&&Type::Null) {
            found.push(NewValue::new(&format!("{path}.{}", field.name), NewValueKind::Absence));
        }
    }
    found
}

/// Compares fields or variants. A description does not say which name of a member is written, so each one counts.
fn compare_members(
    new: &[Field],
    old: &[Field],
    path: &str,
    unknown: impl Fn(&Field, &str) -> NewValue,
) -> Vec<NewValue> {
    let mut found = Vec::new();
    for member in new {
        for name in member.names() {
            match old.iter().find(|earlier| earlier.has_name(name)) {
                Some(earlier) => {
                    found.extend(find(&member.ty, &earlier.ty, &format!("{path}.{name}")))
                }
                None => found.push(unknown(member, name)),
            }
        }
    }
    found
}

/// Returns true if `old` reads each value of the scalar `new` unchanged.
fn fits(new: &Type, old: &Type) -> bool {
    if let (Type::Enum(variants), Type::Text(_)) = (new, old) {
        return variants.iter().all(|variant| variant.ty == Type::Null);
    }
    let (Some(new), Some(old)) = (new.scalar_name(), old.scalar_name()) else { return false };
    match (exact_bits(new), exact_bits(old)) {
        _ if new == old => true,
        (Some(new_bits), Some(old_bits)) => {
            let loses_fraction = new.starts_with('f') && !old.starts_with('f');
            let loses_sign = new.starts_with('i') && old.starts_with('u');
            new_bits <= old_bits && !loses_fraction && !loses_sign
        }
        _ => old == "string" && matches!(new, "uuid" | "char"),
    }
}

/// Returns the number of bits of the largest integer that a numeric scalar holds exactly.
fn exact_bits(scalar: &str) -> Option<u32> {
    match scalar.split_at_checked(1)? {
        ("u", bits) => bits.parse().ok(),
        ("i", bits) => bits.parse::<u32>().ok()?.checked_sub(1),
        ("f", "32") => Some(f32::MANTISSA_DIGITS),
        ("f", "64") => Some(f64::MANTISSA_DIGITS),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::NewValueKind::{Absence, RenamedField, Unreadable, Variant};
    use super::*;

    fn found(old: &Value, new: &Value) -> Vec<NewValue> {
        let parse = |json: &Value| serde_json::from_value::<Type>(json.clone()).unwrap();
        find(&parse(new), &parse(old), "cards")
    }

    fn row(names: &[&str], field_type: Value) -> Value {
        json!({ "fields": [[["id"], "u32"], [names, field_type]] })
    }

    #[test]
    fn wider_type_has_new_values_and_a_narrower_one_has_none() {
        let open = json!({ "variants": [[["open"], "null"]] });
        let either = json!({ "variants": [[["open"], "null"], [["done"], "null"]] });
        for (narrow, wide, kind) in [
            (json!("u32"), json!("u64"), Unreadable),
            (json!("u8"), json!("i16"), Unreadable),
            (json!("i32"), json!("f64"), Unreadable),
            (json!("uuid"), json!("string"), Unreadable),
            (json!("string"), json!("any"), Unreadable),
            (json!("string"), json!({ "optional": "string" }), Unreadable),
            (json!("string"), json!({ "union": ["string", "null"] }), Unreadable),
            (json!({ "list": "u8" }), json!({ "list": "u16" }), Unreadable),
            (open.clone(), json!("string"), Unreadable),
            (open, either, Variant("done".to_owned())),
        ] {
            let narrow = row(&["size"], narrow);
            let wide = row(&["size"], wide);
            assert_eq!(found(&narrow, &wide), [NewValue::new("cards.size", kind)], "{wide}");
            assert_eq!(found(&wide, &narrow), [], "{wide}");
            assert_eq!(found(&wide, &wide), [], "{wide}");
        }
    }

    #[test]
    fn added_renamed_and_removed_fields_are_told_apart() {
        let bare = json!({ "fields": [[["id"], "u32"]] });
        let with_note = row(&["note"], json!("string"));
        let renamed = row(&["remark", "note"], json!("string"));
        assert_eq!(found(&bare, &with_note), [NewValue::new("cards.note", NewValueKind::Field)]);
        assert_eq!(found(&with_note, &renamed), [NewValue::new("cards.remark", RenamedField)]);
        assert_eq!(found(&with_note, &bare), [NewValue::new("cards.note", Absence)]);
        assert_eq!(found(&row(&["note"], json!({ "optional": "string" })), &bare), []);
    }
}
