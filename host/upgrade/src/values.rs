//! Compares a value in JSON as the active module would write it, and as the new one would.

use std::collections::BTreeSet;

use serde_json::{Map, Number, Value};

use crate::change::{Cause, Finding};
use crate::description::Type;
use crate::json::to_text;

/// Characters of a value that a message shows.
const SHOWN_CHARS_MAX: usize = 40;

/// Compares the values of one collection.
#[derive(Default)]
pub(crate) struct ValueComparison<'a> {
    /// Places of maps, whose keys are no part of a place.
    maps: BTreeSet<String>,
    /// Places that the new type has, under all their names.
    known: BTreeSet<String>,
    /// In a union, a known place may belong to another variant.
    has_union: bool,
    /// Places that the old type has.
    known_before: BTreeSet<String>,
    /// Places of the new type that are optional.
    optional: BTreeSet<String>,
    /// The names of each variant of the new type that has aliases, with the place of its enum.
    aliases: Vec<(String, &'a [String])>,
}

impl<'a> ValueComparison<'a> {
    pub(crate) fn new(collection: &str, old: &Type, new: &'a Type) -> Self {
        let mut this = Self::default();
        for side in [old, new] {
            side.walk(collection, &mut |place, part| {
                if let Type::Map(..) = part {
                    this.maps.insert(place.to_owned());
                }
            });
        }
        old.walk(collection, &mut |place, _| this.known_before.extend([place.to_owned()]));
        new.walk(collection, &mut |place, part| {
            this.known.insert(place.to_owned());
            if let Type::Optional(_) = part {
                this.optional.insert(place.to_owned());
            }
            this.has_union |= matches!(part, Type::Union(_));
            if let Type::Variants(variants) = part {
                let renamed = variants.iter().filter(|(names, _)| names.len() > 1);
                this.aliases.extend(renamed.map(|(names, _)| (place.to_owned(), &names[..])));
            }
        });
        this
    }

    /// Returns the place of the member `name` of the object at `place`.
    pub(crate) fn inside(&self, place: &str, name: &str) -> String {
        format!("{place}.{}", if self.maps.contains(place) { "*" } else { name })
    }

    pub(crate) fn is_map(&self, place: &str) -> bool {
        self.maps.contains(place)
    }

    /// Returns true if the new type has this place.
    pub(crate) fn is_known(&self, place: &str) -> bool {
        self.known.contains(place)
    }

    /// Returns the parts of `was` that `is` lacks or has changed. `back` is `is` as the active module would
    /// write it, or null: a field that comes back is a default, and not lost.
    pub(crate) fn compare(&self, [was, is, back]: [&Value; 3], place: &str) -> Vec<Finding> {
        let is_same = match (was, is) {
            (Value::Object(was), Value::Object(is)) => return self.fields(was, is, back, place),
            (Value::Array(was), Value::Array(is)) if was.len() == is.len() => {
                let item = |at: usize| self.compare([&was[at], &is[at], &back[at]], place);
                return (0..was.len()).flat_map(item).collect();
            }
            (Value::Number(was), Value::Number(is)) => is_same_number(was, is),
            (Value::String(was), Value::String(is)) if was != is => {
                let mut renamed = self.aliases.iter().filter(|(at, _)| at == place);
                renamed.any(|(_, names)| names.contains(was) && names.contains(is))
            }
            _ => was == is,
        };
        if is_same {
            return Vec::new();
        }
        vec![Cause::Value { was: shown(was), is: shown(is) }.at(place)]
    }

    /// Returns the fields that `stored` has and `is` reads, although the old type and so `was` lack them.
    pub(crate) fn leftovers(&self, [stored, was, is]: [&Value; 3], place: &str) -> Vec<Finding> {
        let mut found = Vec::new();
        for (at, stored) in stored.as_array().into_iter().flatten().enumerate() {
            found.extend(self.leftovers([stored, &was[at], &is[at]], place));
        }
        for (name, stored) in stored.as_object().into_iter().flatten() {
            let (inside, was, is) = (self.inside(place, name), &was[name], &is[name]);
            if !was.is_null() {
                found.extend(self.leftovers([stored, was, is], &inside));
            } else if !is_empty(stored) && !is_empty(is) && !self.known_before.contains(&inside) {
                found.push(Cause::Leftover.at(&inside));
            }
        }
        found
    }

    /// Returns the fields of `was` whose values a migration has not carried into `is`. A field counts as
    /// carried if another one has gained its value, if there is a new field for each one that is gone, or if
    /// `is_excused` says so.
    pub(crate) fn forgotten(
        &self,
        was: &Value,
        is: &Value,
        place: &str,
        is_excused: &dyn Fn(&str, &Value) -> bool,
    ) -> Vec<Finding> {
        let inner = |was, is, place: &str| self.forgotten(was, is, place, is_excused);
        let (fields, others) = match (was, is) {
            (Value::Object(was), Value::Object(is)) => (was, is),
            (Value::Array(was), Value::Array(is)) if was.len() == is.len() => {
                return was.iter().zip(is).flat_map(|(was, is)| inner(was, is, place)).collect();
            }
            _ => return Vec::new(),
        };
        let changed =
            others.iter().filter(|(name, value)| was[name.as_str()] != **value && !is_empty(value));
        let (mut found, mut gone, mut receivers) = (Vec::new(), Vec::new(), BTreeSet::new());
        for (name, value) in fields.iter().filter(|(_, value)| !is_empty(value)) {
            let inside = self.inside(place, name);
            if !is[name].is_null() || self.maps.contains(place) {
                found.extend(inner(value, &is[name], &inside));
            } else if let Some((name, _)) = changed.clone().find(|(_, it)| contains(it, value)) {
                receivers.insert(name);
            } else if is_excused(&inside, value) {
                continue;
            } else if others.contains_key(name) {
                found.push(Cause::Forgotten.at(&inside));
            } else if !is_zero(value) {
                gone.push(Cause::Forgotten.at(&inside));
            }
        }
        let new =
            changed.filter(|(name, _)| !fields.contains_key(*name) && !receivers.contains(name));
        if gone.len() > new.count() {
            found.extend(gone);
        }
        found
    }

    pub(crate) fn has_optional_fields(&self) -> bool {
        !self.optional.is_empty()
    }

    /// Returns the optional fields of the new type in which `stored` has null.
    pub(crate) fn undefined(&self, stored: &Value, place: &str) -> Vec<Finding> {
        let items = stored.as_array().into_iter().flatten();
        let mut found: Vec<_> = items.flat_map(|item| self.undefined(item, place)).collect();
        for (name, field) in stored.as_object().into_iter().flatten() {
            let inside = self.inside(place, name);
            if field.is_null() && self.optional.contains(&inside) {
                found.push(Cause::Undefined.at(&inside));
            }
            found.extend(self.undefined(field, &inside));
        }
        found
    }

    fn fields(
        &self,
        was: &Map<String, Value>,
        is: &Map<String, Value>,
        back: &Value,
        place: &str,
    ) -> Vec<Finding> {
        let mut added: Vec<_> = is.iter().filter(|(name, _)| !was.contains_key(*name)).collect();
        let mut found = Vec::new();
        for (name, was) in was {
            let (inside, back) = (self.inside(place, name), &back[name]);
            if let Some(is) = is.get(name) {
                found.extend(self.compare([was, is, back], &inside));
                continue;
            }
            // A type may leave out a field that has its default.
            let is_known = self.known.contains(&inside);
            if is_empty(was) || was == back || (is_zero(was) && is_known && !self.has_union) {
                continue;
            }
            // An alias moves the value to another name. Where the type is unknown, only the value shows this.
            let is_moved = |(name, is): &(&String, &Value)| {
                (is_known || !self.known.contains(&self.inside(place, name)))
                    && self.compare([was, is, back], &inside).is_empty()
            };
            match added.iter().position(is_moved) {
                Some(at) => drop(added.remove(at)),
                None => found.push(Cause::Field.at(&inside)),
            }
        }
        found
    }
}

pub(crate) fn is_empty(value: &Value) -> bool {
    value.is_null()
        || value.as_array().is_some_and(Vec::is_empty)
        || value.as_object().is_some_and(Map::is_empty)
}

/// Returns true if `part` is in `whole`, at any depth, or as a part of a string.
fn contains(whole: &Value, part: &Value) -> bool {
    match (whole, part) {
        _ if whole == part => true,
        (Value::String(whole), Value::String(part)) => whole.contains(part),
        (Value::Array(items), _) => items.iter().any(|item| contains(item, part)),
        (Value::Object(fields), _) => fields.values().any(|field| contains(field, part)),
        _ => false,
    }
}

pub(crate) fn is_zero(value: &Value) -> bool {
    *value == false || *value == "" || value.as_f64() == Some(0.0)
}

/// `1` equals `1.0`, but a float does not equal an integer that it has rounded.
fn is_same_number(one: &Number, other: &Number) -> bool {
    match (one.as_i128(), other.as_i128()) {
        (Some(one), Some(other)) => one == other,
        (None, None) => one == other,
        (Some(integer), None) | (None, Some(integer)) => {
            one.as_f64() == other.as_f64() && integer as f64 as i128 == integer
        }
    }
}

pub(crate) fn shown(value: &Value) -> String {
    let text = to_text(value);
    match text.char_indices().nth(SHOWN_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text,
    }
}
