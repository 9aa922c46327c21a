//! Follows a field path, such as `lines.price`: first through the type of the rows, and then through each row.
//!
//! A step names a field, a variant, the key of a map, or a position in a tuple or list. Without a position, a list
//! stands for each of its elements.

use std::collections::BTreeMap;

use quorate_schema::Type;
use serde_json::value::RawValue;

use crate::application::valid_names;

/// The path of the whole row, unless the row is an object or has a part with this name.
const WHOLE_ROW: &str = "value";
/// A path ends at this depth of a row, so that deeply nested lists cannot overflow the stack.
const DEPTH_MAX: usize = 64;

/// The names of each step. A field or variant with aliases has several, because its type does not say which of them
/// the module writes.
#[derive(Debug, Clone, Default)]
pub(super) struct FieldPath(Vec<Vec<String>>);

pub(super) struct TypedPath<'a> {
    pub(super) path: FieldPath,
    pub(super) ty: &'a Type,
}

/// Returns the fields that `text` can mean. There are several if it passes through a union.
pub(super) fn resolve<'a>(row_type: &'a Type, text: &str) -> Result<Vec<TypedPath<'a>>, String> {
    let root = TypedPath { path: FieldPath::default(), ty: row_type };
    let allows_whole_row = !matches!(row_type, Type::Object(_));
    if text == WHOLE_ROW && allows_whole_row && root.step(WHOLE_ROW).is_empty() {
        return Ok(vec![root]);
    }
    let mut reached = vec![root];
    for (depth, name) in text.split('.').enumerate() {
        let next: Vec<_> = reached.iter().flat_map(|outer| outer.step(name)).collect();
        if next.is_empty() {
            let types = reached.iter().flat_map(|outer| element_types(outer.ty));
            let mut names: Vec<_> = types.flat_map(part_names).collect();
            if depth == 0 && allows_whole_row {
                names.push(WHOLE_ROW.to_owned());
            }
            return Err(format!("there is no field {name}; {}", valid_names("fields", names)));
        }
        reached = next;
    }
    Ok(reached)
}

impl<'a> TypedPath<'a> {
    /// Returns the parts that have this name.
    fn step(&self, name: &str) -> Vec<Self> {
        let part = |names: Vec<String>, ty: &'a Type| {
            let mut path = self.path.clone();
            path.0.push(names);
            Self { path, ty }
        };
        let named = |ty: &'a Type| part(vec![name.to_owned()], ty);
        let position = name.parse::<usize>().ok();
        let mut parts = Vec::new();
        for ty in self.ty.alternatives() {
            match ty {
                Type::Object(fields) | Type::Enum(fields) => {
                    for field in fields.iter().filter(|field| field.has_name(name)) {
                        parts.push(part(field.names().map(str::to_owned).collect(), &field.ty));
                    }
                }
                Type::Tuple(items) => {
                    parts.extend(position.and_then(|position| items.get(position)).map(named));
                }
                Type::List(item, _) if position.is_some() => parts.push(named(item)),
                Type::List(item, _) => {
                    parts.extend(Self { path: self.path.clone(), ty: item }.step(name));
                }
                Type::Map(_, value) => parts.push(named(value)),
                Type::Any => parts.push(named(ty)),
                _ => {}
            }
        }
        parts
    }
}

/// Unwraps options, unions and lists.
pub(super) fn element_types(ty: &Type) -> Vec<&Type> {
    let mut types = Vec::new();
    for alternative in ty.alternatives() {
        match alternative {
            Type::List(item, _) => types.extend(element_types(item)),
            other => types.push(other),
        }
    }
    types
}

/// Returns the names with which a path can go on.
pub(super) fn part_names(ty: &Type) -> Vec<String> {
    match ty {
        Type::Object(fields) | Type::Enum(fields) => {
            let with_content = fields.iter().filter(|field| field.ty != Type::Null);
            with_content.flat_map(|field| field.names()).map(str::to_owned).collect()
        }
        Type::Tuple(items) => (0..items.len()).map(|position| position.to_string()).collect(),
        _ => Vec::new(),
    }
}

impl FieldPath {
    /// Returns true if the path leads to a value that `is_wanted`.
    pub(super) fn any_value(&self, row: &RawValue, is_wanted: &dyn Fn(&RawValue) -> bool) -> bool {
        any_value(row, &self.0, 0, is_wanted)
    }
}

fn any_value(
    json: &RawValue,
    steps: &[Vec<String>],
    depth: usize,
    is_wanted: &dyn Fn(&RawValue) -> bool,
) -> bool {
    let descend = |part: &RawValue, steps: &[Vec<String>]| {
        depth < DEPTH_MAX && any_value(part, steps, depth + 1, is_wanted)
    };
    if json.get().starts_with('[') {
        let items: Vec<&RawValue> = serde_json::from_str(json.get()).unwrap_or_default();
        if let [names, rest @ ..] = steps
            && let Ok(position) = names[0].parse::<usize>()
        {
            return items.get(position).is_some_and(|item| descend(item, rest));
        }
        return items.iter().any(|item| descend(item, steps));
    }
    let [names, rest @ ..] = steps else { return is_wanted(json) };
    let fields = fields_of(json);
    names.iter().find_map(|name| fields.get(name)).is_some_and(|field| descend(field, rest))
}

/// Returns no fields unless `json` is an object.
pub(super) fn fields_of(json: &RawValue) -> BTreeMap<String, &RawValue> {
    serde_json::from_str(json.get()).unwrap_or_default()
}
