//! Compares the old and the new type of a collection's values, without looking at any value.
//!
//! The rules depend on the codec. A binary codec stores no names, so fields and variants are matched by position.
//! JSON stores names, so they are matched by name. Most changes of a type make JSON fail to decode, which a different
//! check reports. This file looks for the changes that decode without an error.
//!
//! A *member* is a field of a struct, or a variant of an enum. It has several names if it has aliases.

use quorate_schema::{Field, Type};

use crate::change::{Cause, Finding};
use crate::description::is_number;

/// Each pair has a special type, and the plain type as which JSON writes it. Either decodes as the other without an
/// error, although the meaning changes.
const LOOKALIKES: [(&str, &str); 2] = [("timestamp", "number"), ("bytes", "string")];

/// Returns the parts of `old` that `new` reads with a different meaning. With a binary codec, also returns each variant
/// that `new` lacks, as [`Cause::RemovedField`].
///
/// `path` is the name of the collection. Each finding extends it with field names, as in `cards.remark`.
pub(crate) fn compare(codec: &str, old: &Type, new: &Type, path: &str) -> Vec<Finding> {
    let mut found = Vec::new();
    match codec {
        "json" => by_name(old, &[new], path, &mut found),
        _ => by_position(old, new, path, &mut found),
    }
    found
}

/// Compares types in a binary codec, where every difference changes the meaning of the bytes.
fn by_position(old: &Type, new: &Type, path: &str, found: &mut Vec<Finding>) {
    match (old, new) {
        (Type::Object(old), Type::Object(new)) if old.len() == new.len() => {
            members_by_position(old, new, path, found);
        }
        (Type::Enum(old), Type::Enum(new)) => members_by_position(old, new, path, found),
        (Type::Optional(old), Type::Optional(new)) | (Type::List(old, _), Type::List(new, _)) => {
            by_position(old, new, path, found);
        }
        (Type::Map(old_key, old_value), Type::Map(new_key, new_value)) => {
            by_position(old_key, new_key, path, found);
            by_position(old_value, new_value, &format!("{path}.*"), found);
        }
        (Type::Tuple(old), Type::Tuple(new)) if old.len() == new.len() => {
            for (old_item, new_item) in old.iter().zip(new) {
                by_position(old_item, new_item, path, found);
            }
        }
        _ if old == new => {}
        _ => found.push(Cause::Meaning { old: summary(old), new: summary(new) }.at(path)),
    }
}

fn members_by_position(old: &[Field], new: &[Field], path: &str, found: &mut Vec<Finding>) {
    for (index, old_member) in old.iter().enumerate() {
        let member_path = format!("{path}.{}", old_member.name);
        match new.get(index) {
            Some(new_member) if old_member.shares_name_with(new_member) => {
                by_position(&old_member.ty, &new_member.ty, &member_path, found);
            }
            Some(other) => {
                let names: Vec<_> = other.names().collect();
                found.push(Cause::Moved(names.join(" or ")).at(&member_path));
            }
            None => found.push(Cause::RemovedField.at(&member_path)),
        }
    }
}

/// Compares types in JSON. `readers` are the types of the new module that may read a value of `old`. There are several
/// if the new module has a union.
fn by_name(old: &Type, readers: &[&Type], path: &str, found: &mut Vec<Finding>) {
    let readers: Vec<&Type> = readers.iter().flat_map(|reader| reader.alternatives()).collect();
    if readers.iter().any(|reader| reader.is("any")) {
        find_lookalikes_read_as_any(old, &readers, path, found);
        return;
    }
    for old in old.alternatives() {
        match old {
            Type::List(item, _) => by_name(item, &item_types(&readers, None), path, found),
            Type::Tuple(items) => {
                for (index, item) in items.iter().enumerate() {
                    by_name(item, &item_types(&readers, Some(index)), path, found);
                }
            }
            Type::Map(key, value) => map_by_name(key, value, &readers, path, found),
            Type::Object(members) | Type::Enum(members) => {
                let mut possible_readers = readers.clone();
                possible_readers.retain(|reader| !have_different_tags(old, reader));
                members_by_name(members, &possible_readers, path, found);
            }
            scalar => scalar_by_name(&summary(scalar), &readers, path, found),
        }
    }
}

/// Handles a new type that accepts any JSON. Such a type loses no value, but reads a timestamp as a number, and bytes
/// as a string. So this reports each timestamp or bytes in `old`, unless one of `readers` is that very type.
fn find_lookalikes_read_as_any(
    old: &Type,
    readers: &[&Type],
    path: &str,
    found: &mut Vec<Finding>,
) {
    old.walk(path, &mut |path, part| {
        let is_lookalike = LOOKALIKES.iter().any(|(special, _)| part.is(special));
        if is_lookalike && !readers.contains(&part) {
            found.push(Cause::Meaning { old: summary(part), new: "any JSON".into() }.at(path));
        }
    });
}

/// Reports a scalar that would be read as its lookalike, such as a timestamp as a number. A union of a timestamp and a
/// number is fine, because it still has a reader of the same [class](class_of) as the old scalar.
fn scalar_by_name(old: &str, readers: &[&Type], path: &str, found: &mut Vec<Finding>) {
    let reader_of_class = |class: &str| {
        readers.iter().find(|reader| reader.scalar_name().map(class_of) == Some(class))
    };
    let class = class_of(old);
    if reader_of_class(class).is_some() {
        return;
    }
    if let Some(lookalike) = lookalike_of(class)
        && let Some(reader) = reader_of_class(lookalike)
    {
        found.push(Cause::Meaning { old: old.to_owned(), new: summary(reader) }.at(path));
    }
}

fn map_by_name(key: &Type, value: &Type, readers: &[&Type], path: &str, found: &mut Vec<Finding>) {
    let mut key_readers: Vec<&Type> = Vec::new();
    for reader in readers {
        if let Type::Map(reader_key, _) = reader {
            key_readers.push(reader_key);
        }
    }
    by_name(key, &key_readers, path, found);
    by_name(value, &member_types(readers, None), &format!("{path}.*"), found);
}

fn members_by_name(members: &[Field], readers: &[&Type], path: &str, found: &mut Vec<Finding>) {
    for member in members {
        for name in member.names() {
            let member_readers = member_types(readers, Some(name));
            by_name(&member.ty, &member_readers, &format!("{path}.{name}"), found);
        }
    }
}

/// Returns the *class* of a scalar. Scalars of one class have the same meaning in JSON, such as all numbers.
fn class_of(scalar: &str) -> &str {
    match scalar {
        "uuid" | "char" => "string",
        _ if is_number(scalar) => "number",
        _ => scalar,
    }
}

/// Returns the class that JSON writes like `class`, although it means something else.
fn lookalike_of(class: &str) -> Option<&'static str> {
    for (special, plain) in LOOKALIKES {
        if class == special {
            return Some(plain);
        }
        if class == plain {
            return Some(special);
        }
    }
    None
}

/// Returns the types with which `readers` read the item `index` of a JSON array. `None` stands for any item.
fn item_types<'a>(readers: &[&'a Type], index: Option<usize>) -> Vec<&'a Type> {
    let mut types: Vec<&'a Type> = Vec::new();
    for &reader in readers {
        match (reader, index) {
            (Type::List(item, _), _) => types.push(item),
            (Type::Tuple(items), Some(index)) if index < items.len() => types.push(&items[index]),
            (Type::Tuple(items), None) => types.extend(items),
            _ => {}
        }
    }
    types
}

/// Returns the types with which `readers` read the member `name` of a JSON object. `None` stands for any member.
fn member_types<'a>(readers: &[&'a Type], name: Option<&str>) -> Vec<&'a Type> {
    let mut types: Vec<&'a Type> = Vec::new();
    for &reader in readers {
        match reader {
            Type::Map(_, value) => types.push(value),
            Type::Object(members) | Type::Enum(members) => {
                let matching =
                    members.iter().filter(|member| name.is_none_or(|name| member.has_name(name)));
                types.extend(matching.map(|member| &member.ty));
            }
            _ => {}
        }
    }
    types
}

/// Returns true if two structs are different variants of a tagged union, such as `{ kind: "circle", … }` and
/// `{ kind: "square", … }`. Neither reads the other's values.
fn have_different_tags(one: &Type, other: &Type) -> bool {
    let (Type::Object(fields), Type::Object(other_fields)) = (one, other) else { return false };
    fields.iter().any(|one| other_fields.iter().any(|other| are_different_tags(one, other)))
}

/// Returns true if two fields are the same tag, such as `kind`, with different values: both have the same name and an
/// enum as their type, and these enums have no variant in common.
fn are_different_tags(one: &Field, other: &Field) -> bool {
    let Type::Enum(tags) = &one.ty else { return false };
    let Type::Enum(other_tags) = &other.ty else { return false };
    let is_common =
        |tag: &Field| other_tags.iter().any(|other_tag| tag.shares_name_with(other_tag));
    one.shares_name_with(other) && !tags.iter().any(is_common)
}

/// Describes a type in a few words, for a message.
fn summary(value_type: &Type) -> String {
    match value_type {
        Type::Optional(inner) => format!("optional {}", summary(inner)),
        Type::List(inner, _) => format!("list of {}", summary(inner)),
        Type::Map(..) => "map".to_owned(),
        Type::Tuple(items) => format!("tuple of {}", items.len()),
        Type::Object(fields) => format!("{} fields", fields.len()),
        Type::Enum(_) | Type::OneOf(_) => "variants".to_owned(),
        scalar => scalar.scalar_name().unwrap_or("any").to_owned(),
    }
}
