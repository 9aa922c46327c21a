//! Writes out a type with flattened parts (`#[serde(flatten)]`, [`Type::All`]) as a union of plain objects, which
//! TypeScript and Python can express.
//!
//! For example, a struct with the field `id` and a flattened enum with the variants `a` and `b` has
//! two *forms*: `{id, a}` and `{id, b}`.

use quorate_schema::{Field, Schema, Type};

/// Maximum number of forms of one type. Each flattened enum multiplies their number.
const FORMS_MAX: usize = 1024;

/// One form of a type with flattened parts.
#[derive(Debug, Clone)]
pub(super) struct Form {
    /// Usually an object. Never a name, a union or a type with flattened parts.
    pub(super) ty: Type,
    /// Type of the values under the keys that the object `ty` does not list.
    pub(super) other_keys: Option<Type>,
}

impl Form {
    fn plain(ty: Type) -> Self {
        Self { ty, other_keys: None }
    }
}

/// Returns the forms of a type. The schema must have passed [`check`](crate::check::check).
pub(super) fn merge(schema: &Schema, ty: &Type) -> Vec<Form> {
    try_merge(schema, ty).unwrap_or_default()
}

/// Like [`merge`], but returns `None` if there are too many forms, or a name is undefined. The caller must
/// have checked that no type is its own variant, or the recursion would not end.
pub(super) fn try_merge(schema: &Schema, ty: &Type) -> Option<Vec<Form>> {
    match ty {
        Type::Named(name) => try_merge(schema, &schema.types.get(name)?.ty),
        Type::OneOf(variants) => {
            let mut forms = Vec::new();
            for variant in variants {
                forms.extend(try_merge(schema, &variant.ty)?);
            }
            Some(forms)
        }
        Type::All(parts) => {
            // `Any` is the neutral start: joining it with a form gives that form.
            let mut forms = vec![Form::plain(Type::Any)];
            for part in parts {
                let part_forms = try_merge(schema, part)?;
                if forms.len() * part_forms.len() > FORMS_MAX {
                    return None;
                }
                forms = join_all(&forms, &part_forms);
            }
            Some(forms)
        }
        other => Some(vec![Form::plain(other.clone())]),
    }
}

/// Joins each of the `firsts` with each of the `seconds`, and skips the impossible pairs.
fn join_all(firsts: &[Form], seconds: &[Form]) -> Vec<Form> {
    let mut joined = Vec::new();
    for first in firsts {
        joined.extend(seconds.iter().filter_map(|second| join(first, second)));
    }
    joined
}

/// Returns the form that has the fields of both, or `None` if no value can be both.
fn join(first: &Form, second: &Form) -> Option<Form> {
    if first.ty == Type::Any {
        return Some(second.clone());
    }
    if second.ty == Type::Any {
        return Some(first.clone());
    }
    match (Flattened::of(first), Flattened::of(second)) {
        (Some(first), Some(second)) => Some(first.join(second)),
        // Neither is an object, so both describe the same value, such as "a number" and "from 1 to 9". Keep the first.
        (None, None) => Some(first.clone()),
        // No value is both an object and something else.
        _ => None,
    }
}

/// The entries that serde writes into the enclosing object for a flattened value.
struct Flattened {
    fields: Vec<Field>,
    other_keys: Option<Type>,
}

impl Flattened {
    /// Returns `None` for a type that serde cannot flatten, such as a number.
    fn of(form: &Form) -> Option<Self> {
        Some(match &form.ty {
            Type::Object(fields) => {
                Self { fields: fields.clone(), other_keys: form.other_keys.clone() }
            }
            Type::Map(_, value) => Self { fields: Vec::new(), other_keys: Some((**value).clone()) },
            // A flattened `None` or `()` adds nothing.
            Type::Null => Self { fields: Vec::new(), other_keys: None },
            // A variant without content becomes a field with the value null.
            Type::Constant(name) => {
                let name = name.clone();
                let field = Field::new(name, Type::Null);
                Self { fields: vec![field], other_keys: None }
            }
            _ => return None,
        })
    }

    /// A field that both have keeps its type from `self`, and is required if either of them requires it.
    fn join(self, other: Self) -> Form {
        let mut fields = self.fields;
        for field in other.fields {
            match fields.iter_mut().find(|known| known.name == field.name) {
                Some(known) => known.is_required |= field.is_required,
                None => fields.push(field),
            }
        }
        Form { ty: Type::Object(fields), other_keys: self.other_keys.or(other.other_keys) }
    }
}
