//! Compares two types of stored values, without looking at a value.

use crate::change::{Cause, Finding};
use crate::description::{Member, Type};

/// Scalars that JSON writes alike, although they mean something else.
const LOOKALIKES: [(&str, &str); 2] = [("timestamp", "number"), ("bytes", "string")];

/// Returns the parts of `old` that `new` reads with another meaning, and those that it lacks. The latter
/// have [`Cause::Unchecked`]: they matter only if a value has them.
pub(crate) fn compare(codec: &str, old: &Type, new: &Type, place: &str) -> Vec<Finding> {
    let mut found = Vec::new();
    match codec {
        "json" => by_name(old, &[new], place, &mut found),
        _ => by_position(old, new, place, &mut found),
    }
    found
}

/// Compares types whose bytes have no names.
fn by_position(old: &Type, new: &Type, place: &str, found: &mut Vec<Finding>) {
    let mut members = |old: &[Member], new: &[Member]| {
        for (at, (names, inner)) in old.iter().enumerate() {
            let place = format!("{place}.{}", names.first().map_or("", String::as_str));
            match new.get(at) {
                Some((same, new)) if overlap(names, same) => by_position(inner, new, &place, found),
                Some((other, _)) => found.push(Cause::Moved(other.join(" or ")).at(&place)),
                None => found.push(Cause::Unchecked.at(&place)),
            }
        }
    };
    match (old, new) {
        (Type::Fields(old), Type::Fields(new)) if old.len() == new.len() => members(old, new),
        (Type::Variants(old), Type::Variants(new)) => members(old, new),
        (Type::Optional(old), Type::Optional(new)) | (Type::List(old), Type::List(new)) => {
            by_position(old, new, place, found);
        }
        (Type::Map(old_key, old), Type::Map(new_key, new)) => {
            by_position(old_key, new_key, place, found);
            by_position(old, new, &format!("{place}.*"), found);
        }
        (Type::Tuple(old), Type::Tuple(new)) if old.len() == new.len() => {
            old.iter().zip(new).for_each(|(old, new)| by_position(old, new, place, found));
        }
        _ if old == new => {}
        _ => found.push(Cause::Meaning { was: summary(old), is: summary(new) }.at(place)),
    }
}

fn summary(of: &Type) -> String {
    match of {
        Type::Scalar(name) => name.clone(),
        Type::Optional(inner) => format!("optional {}", summary(inner)),
        Type::List(inner) => format!("list of {}", summary(inner)),
        Type::Map(..) => "map".to_owned(),
        Type::Tuple(items) => format!("tuple of {}", items.len()),
        Type::Fields(fields) => format!("{} fields", fields.len()),
        Type::Variants(_) | Type::Union(_) => "variants".to_owned(),
    }
}

/// Compares types in JSON. Any of the types `new` may read a value of `old`.
fn by_name(old: &Type, new: &[&Type], place: &str, found: &mut Vec<Finding>) {
    let new: Vec<&Type> = new.iter().flat_map(|it| alternatives(it)).collect();
    if new.iter().any(|it| it.is("any")) {
        old.walk(place, &mut |place, part| {
            if LOOKALIKES.iter().any(|(special, _)| part.is(special) && !new.contains(&part)) {
                found.push(Cause::Meaning { was: summary(part), is: "any JSON".into() }.at(place));
            }
        });
        return;
    }
    for old in alternatives(old) {
        match old {
            Type::Scalar(was) if was == "any" || was == "null" => {}
            Type::Scalar(was) => {
                let has = |class: &str| {
                    new.iter().find(|it| matches!(it, Type::Scalar(is) if class_of(is) == class))
                };
                let was_class = class_of(was);
                let mut pairs = LOOKALIKES.iter().flat_map(|&(a, b)| [(a, b), (b, a)]);
                let lookalike = pairs.find(|pair| pair.0 == was_class).and_then(|pair| has(pair.1));
                if let (None, Some(is)) = (has(was_class), lookalike) {
                    found.push(Cause::Meaning { was: was.clone(), is: summary(is) }.at(place));
                }
            }
            Type::List(item) => by_name(item, &items(&new, None), place, found),
            Type::Tuple(parts) => {
                for (at, part) in parts.iter().enumerate() {
                    by_name(part, &items(&new, Some(at)), place, found);
                }
            }
            Type::Map(key, value) => {
                let keys = new.iter().filter_map(|it| match it {
                    Type::Map(key, _) => Some(&**key),
                    _ => None,
                });
                let keys: Vec<&Type> = keys.collect();
                let inside = format!("{place}.*");
                if keys.is_empty() {
                    found.push(Cause::Unchecked.at(&inside));
                }
                by_name(key, &keys, place, found);
                by_name(value, &members(&new, None), &inside, found);
            }
            Type::Fields(fields) | Type::Variants(fields) => {
                let new: Vec<_> = new.iter().copied().filter(|it| !excludes(old, it)).collect();
                // A variant without content is a string, and fails to decode if it is unknown.
                for (names, inner) in fields.iter().filter(|(_, inner)| !inner.is("null")) {
                    for name in names {
                        let (new, place) = (members(&new, Some(name)), format!("{place}.{name}"));
                        if new.is_empty() {
                            found.push(Cause::Unchecked.at(&place));
                        } else {
                            by_name(inner, &new, &place, found);
                        }
                    }
                }
            }
            Type::Optional(_) | Type::Union(_) => unreachable!("these are no alternatives"),
        }
    }
}

fn class_of(scalar: &str) -> &str {
    match scalar.as_bytes() {
        [b'u' | b'i' | b'f', b'0'..=b'9', ..] => "number",
        b"uuid" | b"char" => "string",
        _ => scalar,
    }
}

fn alternatives(of: &Type) -> Vec<&Type> {
    match of {
        Type::Optional(inner) => alternatives(inner),
        Type::Union(variants) => variants.iter().flat_map(alternatives).collect(),
        other => vec![other],
    }
}

/// Returns the types of the item `at` of an array, or those of all items.
fn items<'a>(types: &[&'a Type], at: Option<usize>) -> Vec<&'a Type> {
    let of = |it: &&'a Type| match (*it, at) {
        (Type::List(item), _) => vec![&**item],
        (Type::Tuple(parts), Some(at)) => parts.get(at).into_iter().collect(),
        (Type::Tuple(parts), None) => parts.iter().collect(),
        _ => Vec::new(),
    };
    types.iter().flat_map(of).collect()
}

/// Returns the types of the member `name` of an object, or those of all members.
fn members<'a>(types: &[&'a Type], name: Option<&String>) -> Vec<&'a Type> {
    let is_meant = |(names, _): &&Member| name.is_none_or(|name| names.contains(name));
    let of = |it: &&'a Type| match *it {
        Type::Map(_, value) => vec![&**value],
        Type::Fields(all) | Type::Variants(all) => {
            all.iter().filter(is_meant).map(|(_, inner)| inner).collect()
        }
        _ => Vec::new(),
    };
    types.iter().flat_map(of).collect()
}

/// Returns true if two objects have a tag in the same field, and are different variants of a union.
fn excludes(one: &Type, other: &Type) -> bool {
    let (Type::Fields(one), Type::Fields(other)) = (one, other) else { return false };
    let mut pairs = one.iter().flat_map(|one| other.iter().map(move |other| (one, other)));
    pairs.any(|pair| match pair {
        ((name, Type::Variants(one)), (same, Type::Variants(other))) if overlap(name, same) => {
            !one.iter().any(|(one, _)| other.iter().any(|(other, _)| overlap(one, other)))
        }
        _ => false,
    })
}

fn overlap(names: &[String], others: &[String]) -> bool {
    names.iter().any(|name| others.contains(name))
}
