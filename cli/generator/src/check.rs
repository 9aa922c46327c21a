//! Refuses the schemas that no generated client can express.
//!
//! The generators rely on these checks. With a missing type they would panic, and with a type that
//! contains itself directly they would never end.
//!
//! A type with `#[serde(flatten)]` is a `Type::All` of *flattened parts*. The generators write out each combination of
//! the parts as a plain object, which is called a *form* (`merge.rs`). For example, two flattened enums with ten
//! variants each give a hundred forms. So the size of a type needs a limit too.

use std::collections::BTreeSet;

use quorate_schema::{Schema, Type};

use crate::merge::try_merge;
use crate::{children, roots, visit};

/// Maximum depth of nested types, once flattened parts are written out.
const DEPTH_MAX: usize = 64;
/// Maximum number of types within one payload or named type, once flattened parts are written out.
const TYPES_MAX: usize = 50_000;

/// Each check relies on those before it. An error names the type, and the remedy.
pub(super) fn check(schema: &Schema) -> Result<(), String> {
    check_references(schema)?;
    check_cycles(schema)?;
    check_sizes(schema)?;
    check_error_codes(schema)?;
    check_function_names(schema)
}

fn check_references(schema: &Schema) -> Result<(), String> {
    let mut result = Ok(());
    visit(schema, &mut |path, ty| {
        if let Type::Named(name) = ty
            && !schema.types.contains_key(name)
        {
            result = Err(format!("{path} refers to the type `{name}`, which does not exist"));
        }
    });
    result
}

fn check_cycles(schema: &Schema) -> Result<(), String> {
    for (name, definition) in &schema.types {
        if leads_directly_to(schema, &definition.ty, name, &mut BTreeSet::new()) {
            return Err(format!(
                "the type `{name}` is its own variant; put the inner one into a field or a list"
            ));
        }
    }
    Ok(())
}

/// Returns true if `ty` leads to the type named `target` without an object or a list in between.
fn leads_directly_to<'a>(
    schema: &'a Schema,
    ty: &'a Type,
    target: &str,
    visited: &mut BTreeSet<&'a str>,
) -> bool {
    match ty {
        Type::Named(name) if name == target => true,
        Type::Named(name) => {
            let is_first_visit = visited.insert(name);
            is_first_visit && leads_directly_to(schema, &schema.types[name].ty, target, visited)
        }
        Type::OneOf(_) | Type::All(_) => {
            children(ty).into_iter().any(|child| leads_directly_to(schema, child, target, visited))
        }
        _ => false,
    }
}

fn check_sizes(schema: &Schema) -> Result<(), String> {
    for root in roots(schema) {
        let mut count = 0;
        if !is_within_limits(schema, root.ty, 0, &mut count) {
            return Err(format!(
                "{} is too complex, or flattens itself; use fewer #[serde(flatten)]",
                root.name
            ));
        }
    }
    Ok(())
}

/// Walks through a type as a generator would, and adds each visited type to `count`. Returns false as soon as the type
/// is too deep or too large.
fn is_within_limits(schema: &Schema, ty: &Type, depth: usize, count: &mut usize) -> bool {
    *count += 1;
    if depth > DEPTH_MAX || *count > TYPES_MAX {
        return false;
    }
    let mut is_small = |inner: &Type| is_within_limits(schema, inner, depth + 1, count);
    if !matches!(ty, Type::All(_)) {
        return children(ty).into_iter().all(is_small);
    }
    let Some(forms) = try_merge(schema, ty) else { return false };
    // `other_keys` is the type of the values in a flattened map, if the form has one.
    forms.iter().all(|form| is_small(&form.ty) && form.other_keys.iter().all(&mut is_small))
}

fn check_error_codes(schema: &Schema) -> Result<(), String> {
    let mut codes = BTreeSet::new();
    for error in &schema.errors {
        if !codes.insert(error.code) {
            return Err(format!("two errors have the code {}; change one", error.code));
        }
    }
    Ok(())
}

/// The name of a command or query becomes a segment of a URL's path.
fn check_function_names(schema: &Schema) -> Result<(), String> {
    for function in schema.commands().into_iter().chain(schema.queries()) {
        let name = function.name;
        if matches!(name, "" | "." | "..") {
            return Err(format!("a URL cannot have the name `{name}`; rename the variant"));
        }
    }
    Ok(())
}
