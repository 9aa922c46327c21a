//! Gives the columns of a flat row to the fields of nested objects, such as `visit.day`.

use super::value_type::{FieldType, find_field};
use super::values::JsonObject;

/// Leads from the argument of a command to one of its fields. It has the index of a field for each object on the way.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct FieldPath(Vec<usize>);

impl FieldPath {
    /// Finds a field by a path such as `visit.day`. If the only field is an object, the path may begin inside it.
    pub(super) fn find(fields: &[FieldType], name: &str) -> Option<Self> {
        let within = |index: usize, rest: &str| {
            let Self(inner) = Self::find(fields[index].ty.fields()?, rest)?;
            Some(Self([vec![index], inner].concat()))
        };
        // The name of a field can have points too.
        let by_path = || {
            name.match_indices('.').find_map(|(point, _)| {
                within(find_field(fields, &name[..point])?, &name[point + 1..])
            })
        };
        let in_only_field = || if fields.len() == 1 { within(0, name) } else { None };
        let own = || find_field(fields, name).map(|index| Self(vec![index]));
        let is_exact = fields.iter().any(|typed| typed.field.has_name(name));
        if is_exact { own() } else { by_path().or_else(own).or_else(in_only_field) }
    }

    /// Returns the paths of all fields that are not objects.
    pub(super) fn leaves(fields: &[FieldType]) -> Vec<Self> {
        let mut leaves = Vec::new();
        for (index, typed) in fields.iter().enumerate() {
            let inner = typed.ty.fields().map_or_else(|| vec![Self(Vec::new())], Self::leaves);
            leaves.extend(inner.into_iter().map(|Self(inner)| Self([vec![index], inner].concat())));
        }
        leaves
    }

    /// Returns the leaves to which no path of `given` leads.
    pub(super) fn unused(fields: &[FieldType], given: &[&Self]) -> Vec<Self> {
        let is_unused = |leaf: &Self| !given.iter().any(|path| path.overlaps(leaf));
        Self::leaves(fields).into_iter().filter(is_unused).collect()
    }

    /// Returns the field of each step.
    fn steps<'a>(&self, mut fields: &'a [FieldType]) -> impl Iterator<Item = &'a FieldType> {
        self.0.iter().map(move |index| {
            let typed = &fields[*index];
            fields = typed.ty.fields().unwrap_or_default();
            typed
        })
    }

    pub(super) fn field<'a>(&self, fields: &'a [FieldType]) -> &'a FieldType {
        self.steps(fields).last().expect("a path is not empty")
    }

    pub(super) fn name(&self, fields: &[FieldType]) -> String {
        self.steps(fields).map(|typed| &*typed.field.name).collect::<Vec<_>>().join(".")
    }

    /// Returns true if the field, or an object around it, needs no value.
    pub(super) fn takes_null(&self, fields: &[FieldType]) -> bool {
        self.steps(fields).any(FieldType::takes_null)
    }

    /// Returns true if the field, or an object around it, can be left out.
    pub(super) fn is_optional(&self, fields: &[FieldType]) -> bool {
        self.steps(fields).any(|typed| !typed.field.is_required)
    }

    /// Returns true if both paths lead to the same field, or one leads into the other's object.
    pub(super) fn overlaps(&self, other: &Self) -> bool {
        self.0.starts_with(&other.0) || other.0.starts_with(&self.0)
    }

    /// Returns the required fields that `given` leaves without a value.
    pub(super) fn missing(fields: &[FieldType], given: &[&Self]) -> Vec<Self> {
        let mut missing = Vec::new();
        for (index, typed) in fields.iter().enumerate() {
            let mut own = given.iter().filter(|path| path.0[0] == index).peekable();
            match own.peek() {
                None if typed.field.is_required => missing.push(Self(vec![index])),
                Some(path) if path.0.len() > 1 => {
                    let inner: Vec<_> = own.map(|path| Self(path.0[1..].to_vec())).collect();
                    let fields = typed.ty.fields().unwrap_or_default();
                    let inner = Self::missing(fields, &Vec::from_iter(&inner)).into_iter();
                    missing.extend(inner.map(|Self(inner)| Self([vec![index], inner].concat())));
                }
                _ => {}
            }
        }
        missing
    }
}

/// A single value of a flat row.
#[derive(Clone, Copy)]
pub(super) struct FlatValue<'a> {
    /// The part of the path that is left.
    path: &'a [usize],
    /// The position in the row.
    pub(super) column: usize,
    pub(super) is_null: bool,
}

impl<'a> FlatValue<'a> {
    pub(super) fn new(path: &'a FieldPath, column: usize, is_null: bool) -> Self {
        Self { path: &path.0, column, is_null }
    }
}

/// Returns the JSON of an object, with its fields in the order of `values`, whose paths must not overlap.
///
/// A field is null or left out if it allows that, and all its values are null. `convert` gets every other value.
pub(super) fn nest(
    fields: &[FieldType],
    values: &[FlatValue<'_>],
    convert: &mut impl FnMut(FlatValue<'_>, &FieldType) -> String,
) -> String {
    let mut object = JsonObject::default();
    for (position, value) in values.iter().enumerate() {
        let index = value.path[0];
        let typed = &fields[index];
        let is_in_field = |other: &FlatValue<'_>| other.path[0] == index;
        let mut inner = Vec::new();
        if value.path.len() > 1 {
            if values[..position].iter().any(is_in_field) {
                continue;
            }
            let own = values.iter().copied().filter(is_in_field);
            inner.extend(own.map(|other| FlatValue { path: &other.path[1..], ..other }));
        }
        let is_null = value.is_null && inner.iter().all(|other| other.is_null);
        let json = match typed.ty.fields() {
            _ if is_null && typed.ty.has_null() => "null".to_owned(),
            _ if is_null && !typed.field.is_required => continue,
            Some(fields) if !inner.is_empty() => nest(fields, &inner, convert),
            _ => convert(*value, typed),
        };
        object.push(&typed.field.name, &json);
    }
    object.finish()
}
