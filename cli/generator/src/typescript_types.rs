//! Writes the types of a module in TypeScript, for a generated client.
//!
//! A *wide* integer, which may exceed 2^53, is a `bigint`. A type with `#[serde(flatten)]`, or an enum that is written as
//! a number, is a union of its possible values.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use quorate_schema::{Field, Schema, Type};

use crate::merge::merge;
use crate::names::is_identifier;
use crate::source_text::{comment_lines, quoted, union};
use crate::{Precision, is_wide};

/// A type or class at the top level of the generated file.
pub(super) struct Declared {
    /// `"export "`, or empty if a statement at the end of the file exports it under a different name.
    pub(super) export: &'static str,
    /// Its name inside the file.
    pub(super) name: String,
}

pub(super) struct TypeScriptTypes<'a> {
    pub(super) schema: &'a Schema,
    pub(super) precision: Precision,
    /// The declaration of each named type, by its name in the schema.
    pub(super) names: BTreeMap<&'a str, Declared>,
}

impl TypeScriptTypes<'_> {
    /// Returns the definitions of all named types.
    pub(super) fn definitions(&self) -> String {
        let mut text = String::new();
        for (schema_name, definition) in &self.schema.types {
            let Declared { export, name } = &self.names[schema_name.as_str()];
            if self.precision.is_date(definition) {
                // Leave out the description of a timestamp, which calls it microseconds.
                let _ = write!(text, "{export}type {name} = QuorateDate;\n\n");
            } else {
                let comment = doc_comment(definition.description.as_deref(), "");
                let ty = self.multiline(&definition.ty);
                let _ = write!(text, "{comment}{export}type {name} ={ty};\n\n");
            }
        }
        text
    }

    /// Writes a type with a line and a comment for each field or variant. The result begins with a
    /// space or a line break.
    fn multiline(&self, ty: &Type) -> String {
        let mut lines = String::new();
        match ty {
            Type::Object(fields) if !fields.is_empty() => {
                for field in fields {
                    let comment = doc_comment(field.description.as_deref(), "  ");
                    let _ = writeln!(lines, "{comment}  {};", self.property(field));
                }
                format!(" {{\n{lines}}}")
            }
            Type::OneOf(variants) if !variants.is_empty() => {
                for variant in variants {
                    let comment = doc_comment(variant.description.as_deref(), "  ");
                    let _ = write!(lines, "\n{comment}  | {}", self.inline(&variant.ty));
                }
                lines
            }
            other => format!(" {}", self.inline(other)),
        }
    }

    /// Writes a type on one line.
    pub(super) fn inline(&self, ty: &Type) -> String {
        match ty {
            Type::Any | Type::Optional(_) | Type::Enum(_) => "unknown".to_owned(),
            Type::Null => "null".to_owned(),
            Type::Boolean => "boolean".to_owned(),
            Type::Integer { .. } if is_wide(ty) => "bigint".to_owned(),
            Type::Integer { min, max, .. } if min == max => min.to_string(),
            Type::Integer { .. } | Type::Number(_) => "number".to_owned(),
            Type::Text(_) => "string".to_owned(),
            Type::Constant(text) => quoted(text),
            Type::List(item, _) => format!("Array<{}>", self.inline(item)),
            Type::Tuple(items) => {
                let items: Vec<String> = items.iter().map(|item| self.inline(item)).collect();
                format!("[{}]", items.join(", "))
            }
            Type::Map(_, value) => self.object(&[], Some(value)),
            Type::Object(fields) => self.object(fields, None),
            Type::Named(name) => self.names[name.as_str()].name.clone(),
            Type::OneOf(variants) => {
                union(variants.iter().map(|variant| self.inline(&variant.ty)), "never")
            }
            Type::All(_) => self.flattened(ty),
        }
    }

    /// Writes a type with parts from `#[serde(flatten)]` as the union of its *forms*, the plain objects that it can be.
    /// For example, a struct with a flattened enum has one form for each variant, with the fields of both.
    fn flattened(&self, ty: &Type) -> String {
        let mut alternatives = Vec::new();
        for form in merge(self.schema, ty) {
            alternatives.push(match &form.ty {
                Type::Object(fields) => self.object(fields, form.other_keys.as_ref()),
                other => self.inline(other),
            });
        }
        union(alternatives, "never")
    }

    /// `other_keys` is the type of the values whose keys are not among the fields.
    fn object(&self, fields: &[Field], other_keys: Option<&Type>) -> String {
        let mut members: Vec<String> = fields.iter().map(|field| self.property(field)).collect();
        if let Some(other_values) = other_keys {
            members.push(self.index_signature(fields, other_values));
        }
        if members.is_empty() {
            return "Record<string, never>".to_owned();
        }
        format!("{{ {} }}", members.join("; "))
    }

    /// Writes `[key: string]: TYPE` for the keys that are not among the fields. `Record` would not do, because it
    /// cannot be recursive. TypeScript applies the signature to the fields too, so `TYPE` includes their types.
    fn index_signature(&self, fields: &[Field], other_values: &Type) -> String {
        let mut types: Vec<String> = fields.iter().map(|field| self.inline(&field.ty)).collect();
        types.push(self.inline(other_values));
        if fields.iter().any(|field| !field.is_required) {
            types.push("undefined".to_owned());
        }
        format!("[key: string]: {}", union(types, "never"))
    }

    fn property(&self, field: &Field) -> String {
        let needs_quotes = !is_identifier(&field.name) || !field.name.is_ascii();
        let name = if needs_quotes { quoted(&field.name) } else { field.name.clone() };
        let optional = if field.is_required { "" } else { "?" };
        format!("{name}{optional}: {}", self.inline(&field.ty))
    }
}

/// Returns a documentation comment with a line break at its end, or nothing without a description.
pub(super) fn doc_comment(description: Option<&str>, indentation: &str) -> String {
    // A description must not end the comment, or give the compiler an order like `@ts-expect-error`.
    let text = description.unwrap_or_default().replace("*/", "* /").replace("@ts-", "ts-");
    match &comment_lines(&text)[..] {
        [] => String::new(),
        [line] => format!("{indentation}/** {line} */\n"),
        lines => {
            let mut comment = format!("{indentation}/**\n");
            for line in lines {
                comment += format!("{indentation} * {line}").trim_end();
                comment.push('\n');
            }
            format!("{comment}{indentation} */\n")
        }
    }
}
