//! Writes out a type with flattened parts, as a union of plain objects.

use crate::{Field, Schema, Type};

/// Forms of one type. Each flattened enum multiplies them.
const FORMS_MAX: usize = 1024;

/// A plain object that a type with flattened parts can be. Each flattened variant gives another one.
#[derive(Debug, Clone)]
pub(super) struct Merged {
    pub(super) ty: Type,
    /// Type of the keys that the object `ty` does not list.
    pub(super) others: Option<Type>,
}

impl Schema {
    /// Returns the forms of a type of a checked schema.
    pub(super) fn merge(&self, ty: &Type) -> Vec<Merged> {
        self.try_merge(ty).unwrap_or_default()
    }

    /// Returns `None` if there are too many forms. No type may be its own variant.
    pub(super) fn try_merge(&self, ty: &Type) -> Option<Vec<Merged>> {
        let plain = |ty: &Type| vec![Merged { ty: ty.clone(), others: None }];
        let mut forms = Vec::new();
        match ty {
            Type::Named(name) => return self.try_merge(&self.types.get(name)?.ty),
            Type::OneOf(variants) => {
                for variant in variants {
                    forms.extend(self.try_merge(&variant.ty)?);
                }
            }
            Type::All(parts) => {
                forms = plain(&Type::Any);
                for part in parts {
                    let part = self.try_merge(part)?;
                    if forms.len() * part.len() > FORMS_MAX {
                        return None;
                    }
                    let pairs = forms.iter().flat_map(|a| part.iter().map(move |b| (a, b)));
                    forms = pairs.filter_map(|(a, b)| both(a, b)).collect();
                }
            }
            other => forms = plain(other),
        }
        Some(forms)
    }
}

/// Returns the form that has the fields of both. `None` if no value can have them.
fn both(a: &Merged, b: &Merged) -> Option<Merged> {
    match (&a.ty, &b.ty) {
        (Type::Any, _) => return Some(b.clone()),
        (_, Type::Any) => return Some(a.clone()),
        _ => {}
    }
    let (Some((mut fields, others)), Some((more, more_others))) = (content(a), content(b)) else {
        // The second part only restricts the first one, as a range does.
        return (content(a).is_none() && content(b).is_none()).then(|| a.clone());
    };
    for field in more {
        match fields.iter_mut().find(|known| known.name == field.name) {
            Some(known) => known.is_required |= field.is_required,
            None => fields.push(field),
        }
    }
    Some(Merged { ty: Type::Object(fields), others: others.or(more_others) })
}

/// Returns the fields that serde writes for a flattened value, and the type of its other keys.
fn content(form: &Merged) -> Option<(Vec<Field>, Option<Type>)> {
    match &form.ty {
        Type::Object(fields) => Some((fields.clone(), form.others.clone())),
        Type::Map(value) => Some((Vec::new(), Some((**value).clone()))),
        Type::Null => Some((Vec::new(), None)),
        Type::Constant(name) => {
            let name = name.clone();
            Some((vec![Field { name, ty: Type::Null, is_required: true, description: None }], None))
        }
        _ => None,
    }
}
