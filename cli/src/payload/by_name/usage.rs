//! Shows how an operation (a named command or query) is written on the command line, such as
//! `set key=TEXT value=TEXT`. Listings and errors use this.

use quorate_operator::CallKind;
use quorate_schema::{Field, Operation, Schema, Type, Variant};

/// The placeholder for a value that has no shorter form.
const JSON: &str = "JSON";

pub(super) fn plural(kind: CallKind) -> &'static str {
    match kind {
        CallKind::Command => "commands",
        CallKind::Query => "queries",
    }
}

/// Returns the start of the command line that sends this kind of call.
pub(super) fn cli_command(kind: CallKind) -> &'static str {
    match kind {
        CallKind::Command => "quorate call",
        CallKind::Query => "quorate query",
    }
}

/// Returns the name and the arguments. Optional fields are in brackets.
pub(super) fn usage(schema: &Schema, operation: &Operation<'_>) -> String {
    let mut usage = operation.name.to_owned();
    let Some(argument) = operation.argument else {
        return usage;
    };
    let Some(fields) = schema.fields(argument) else {
        return format!("{usage} {}", placeholder(schema, argument));
    };
    for field in fields {
        let assignment = field_usage(schema, field);
        if field.is_required {
            usage += &format!(" {assignment}");
        } else {
            usage += &format!(" [{assignment}]");
        }
    }
    usage
}

pub(super) fn field_usage(schema: &Schema, field: &Field) -> String {
    format!("{}={}", field.name, placeholder(schema, &field.ty))
}

/// Returns the word that stands for a value of this type, such as `NUMBER` or `true|false`.
pub(super) fn placeholder(schema: &Schema, ty: &Type) -> String {
    if schema.is_timestamp(ty) {
        return "TIME".to_owned();
    }
    match schema.resolve(ty) {
        Type::Null => "null".to_owned(),
        Type::Boolean => "true|false".to_owned(),
        Type::Integer { .. } | Type::Number(_) => "NUMBER".to_owned(),
        Type::Text(_) => "TEXT".to_owned(),
        Type::Constant(text) => text.clone(),
        Type::OneOf(variants) => placeholder_of_variants(schema, variants),
        Type::Any
        | Type::Optional(_)
        | Type::Enum(_)
        | Type::List(..)
        | Type::Tuple(_)
        | Type::Map(..)
        | Type::Object(_)
        | Type::Named(_)
        | Type::All(_) => JSON.to_owned(),
    }
}

/// Joins the placeholders of the variants with `|`, or returns `JSON` if one of them needs JSON. Leaves out null, which
/// only makes a value optional.
fn placeholder_of_variants(schema: &Schema, variants: &[Variant]) -> String {
    let types = variants.iter().map(|variant| &variant.ty);
    let without_null = types.filter(|ty| *schema.resolve(ty) != Type::Null);
    let names: Vec<String> = without_null.map(|ty| placeholder(schema, ty)).collect();
    if names.iter().any(|name| name == JSON) { JSON.to_owned() } else { names.join("|") }
}
