//! Finds schemas that no client can express. The generators rely on this to end.

use std::collections::BTreeSet;

use super::children;
use super::merge::Merged;
use crate::{Schema, Type};

/// Nesting of types, once flattened parts are written out.
const DEPTH_MAX: usize = 64;
/// Types within one payload or named type, once flattened parts are written out.
const TYPES_MAX: usize = 50_000;

impl Schema {
    /// The error names the type and the remedy.
    pub(super) fn check(&self) -> Result<(), String> {
        let mut missing = None;
        self.visit(&mut |place, ty| match ty {
            Type::Named(name) if !self.types.contains_key(name) => {
                missing =
                    Some(format!("{place} refers to the type `{name}`, which does not exist"));
            }
            _ => {}
        });
        missing.map_or(Ok(()), Err)?;
        for (name, definition) in &self.types {
            if self.is_variant_of(name, &definition.ty, &mut BTreeSet::new()) {
                return Err(format!(
                    "the type `{name}` is its own variant; put the inner one into a field or a list"
                ));
            }
        }
        for (place, ty) in self.roots() {
            if !self.is_small(ty, 0, &mut 0) {
                return Err(format!(
                    "{place} is too complex, or flattens itself; use fewer #[serde(flatten)]"
                ));
            }
        }
        let mut codes = BTreeSet::new();
        if let Some(error) = self.errors.iter().find(|error| !codes.insert(error.code)) {
            return Err(format!("two errors have the code {}; change one", error.code));
        }
        let mut names = self.commands().into_iter().chain(self.queries()).map(|it| it.name);
        match names.find(|name| matches!(*name, "" | "." | "..")) {
            Some(name) => Err(format!("a URL cannot have the name `{name}`; rename the variant")),
            None => Ok(()),
        }
    }

    /// Returns true if `ty` leads to the type `name` without an object or a list in between.
    fn is_variant_of<'a>(&'a self, name: &str, ty: &'a Type, seen: &mut BTreeSet<&'a str>) -> bool {
        match ty {
            Type::Named(other) => {
                other == name
                    || seen.insert(other) && self.is_variant_of(name, &self.types[other].ty, seen)
            }
            Type::OneOf(_) | Type::All(_) => {
                children(ty).into_iter().any(|child| self.is_variant_of(name, child, seen))
            }
            _ => false,
        }
    }

    fn is_small(&self, ty: &Type, depth: usize, count: &mut usize) -> bool {
        *count += 1;
        if depth > DEPTH_MAX || *count > TYPES_MAX {
            return false;
        }
        let mut is_small = |ty: &Type| self.is_small(ty, depth + 1, count);
        if !matches!(ty, Type::All(_)) {
            return children(ty).into_iter().all(is_small);
        }
        self.try_merge(ty).is_some_and(|forms| {
            forms
                .iter()
                .all(|Merged { ty, others }| is_small(ty) && others.iter().all(&mut is_small))
        })
    }
}
