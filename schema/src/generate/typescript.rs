//! Clients in TypeScript.

use std::fmt::Write as _;

use heck::{ToLowerCamelCase as _, ToUpperCamelCase as _};

use super::{has_required, unreserved};
use crate::{Field, Operation, Schema, Type, Variant};

const RUNTIME: &str = include_str!("runtime.ts");
/// Names of types that the runtime uses.
const TYPES: &[&str] = &[
    "Array",
    "Error",
    "Options",
    "Promise",
    "Quorate",
    "QuorateError",
    "Record",
    "AsyncGenerator",
    "AbortController",
    "ReadableStream",
];
/// Names of members that every client has.
const MEMBERS: &[&str] = &[
    "constructor",
    "query",
    "session",
    "requests",
    "stream",
    "call",
    "ask",
    "send",
    "open",
    "acknowledge",
    "exchange",
    "headers",
    "node",
    "urls",
];

pub(super) fn client(schema: &Schema) -> String {
    let Schema { name, version, .. } = schema;
    let mut file = format!(
        "// Client of {name} {version}, written by `quorate generate ts`. Do not edit.\n\n{RUNTIME}\n"
    );
    for (name, definition) in &schema.types {
        let comment = comment(definition.description.as_deref(), "");
        let ty = top_level(&definition.ty);
        let _ = write!(file, "{comment}export type {} ={ty};\n\n", type_name(name));
    }
    let class = unreserved(name.to_upper_camel_case(), TYPES);
    let class = if schema.types.contains_key(&class) { class + "Client" } else { class };
    let (command, request) = (inline(&schema.command), inline(&schema.request));
    let _ = writeln!(file, "export class {class} extends Quorate<{command}, {request}> {{");
    let commands = schema.commands();
    for operation in &commands {
        let (returns, result) = schema.returned(operation, &schema.response);
        let name = unreserved(operation.name.to_lower_camel_case(), MEMBERS);
        let comment = comment(operation.variant.description.as_deref(), "  ");
        let (parameters, argument) = parameters(schema, operation);
        let result = result_type(result);
        let _ = write!(
            file,
            "{comment}  {name}({parameters}options?: Options): Promise<{result}> {{\n    \
             return this.call({:?}, {argument}, {}, options);\n  }}\n\n",
            format!("/{}", operation.name),
            returns.map_or_else(|| "undefined".to_owned(), |name| format!("{name:?}")),
        );
    }
    if commands.is_empty() {
        let result = result_type(&schema.response);
        let _ = write!(
            file,
            "  /** Runs a command. */\n  run(command: {command}, options?: Options): Promise<{result}> {{\n    \
             return this.call(\"\", command, undefined, options);\n  }}\n\n",
        );
    }
    queries(schema, &mut file);
    file + "}\n"
}

fn queries(schema: &Schema, file: &mut String) {
    let queries = schema.queries();
    if queries.is_empty() {
        let result = result_type(&schema.answer);
        let (parameter, argument) = match schema.resolve(&schema.query) {
            Type::Null => (String::new(), "null"),
            _ => (format!("query: {}, ", inline(&schema.query)), "query"),
        };
        let _ = write!(
            file,
            "  /** Answers a query. */\n  query({parameter}options?: Options): Promise<{result}> {{\n    \
             return this.ask(\"\", {argument}, undefined, options);\n  }}\n",
        );
        return;
    }
    *file += "  readonly query = {\n";
    for operation in &queries {
        let (returns, result) = schema.returned(operation, &schema.answer);
        let name = operation.name.to_lower_camel_case();
        let comment = comment(operation.variant.description.as_deref(), "    ");
        let (parameters, argument) = parameters(schema, operation);
        let result = result_type(result);
        let _ = write!(
            file,
            "{comment}    {name}: ({parameters}options?: Options): Promise<{result}> =>\n      \
             this.ask({:?}, {argument}, {}, options),\n",
            format!("/{}", operation.name),
            returns.map_or_else(|| "undefined".to_owned(), |name| format!("{name:?}")),
        );
    }
    *file += "  };\n";
}

/// Returns the parameters of a method before its options, and the content of the request.
fn parameters(schema: &Schema, operation: &Operation<'_>) -> (String, &'static str) {
    let Some(argument) = operation.argument else {
        return (String::new(), "undefined");
    };
    let ty = inline(argument);
    match schema.fields(argument) {
        Some(fields) if has_required(fields) => (format!("args: {ty}, "), "args"),
        Some(_) => (format!("args: {ty} = {{}}, "), "args"),
        None => (format!("value: {ty}, "), "value"),
    }
}

fn result_type(ty: &Type) -> String {
    match ty {
        Type::Null => "void".to_owned(),
        other => inline(other),
    }
}

/// Writes a type over several lines, with comments. It begins with a space or a line break.
fn top_level(ty: &Type) -> String {
    match ty {
        Type::Object(fields) if !fields.is_empty() => {
            let fields = fields.iter().map(|field| {
                format!("{}  {};\n", comment(field.description.as_deref(), "  "), property(field))
            });
            format!(" {{\n{}}}", fields.collect::<String>())
        }
        Type::OneOf(variants) => {
            let variants = variants.iter().map(|Variant { ty, description, .. }| {
                format!("\n{}  | {}", comment(description.as_deref(), "  "), inline(ty))
            });
            variants.collect()
        }
        other => format!(" {}", inline(other)),
    }
}

fn inline(ty: &Type) -> String {
    match ty {
        Type::Any => "unknown".to_owned(),
        Type::Null => "null".to_owned(),
        Type::Boolean => "boolean".to_owned(),
        Type::Integer { .. } | Type::Number => "number".to_owned(),
        Type::Text => "string".to_owned(),
        Type::Constant(text) => format!("{text:?}"),
        Type::List(item) => format!("Array<{}>", inline(item)),
        Type::Tuple(items) => {
            let items: Vec<String> = items.iter().map(inline).collect();
            format!("[{}]", items.join(", "))
        }
        Type::Map(value) => format!("Record<string, {}>", inline(value)),
        Type::Object(fields) if fields.is_empty() => "Record<string, never>".to_owned(),
        Type::Object(fields) => {
            let fields: Vec<String> = fields.iter().map(property).collect();
            format!("{{ {} }}", fields.join("; "))
        }
        Type::Named(name) => type_name(name),
        Type::OneOf(variants) => {
            let variants: Vec<String> = variants.iter().map(|it| inline(&it.ty)).collect();
            variants.join(" | ")
        }
    }
}

fn property(field: &Field) -> String {
    let is_identifier = |char: char| char.is_ascii_alphanumeric() || char == '_';
    let Field { name, ty, is_required, .. } = field;
    let name = if name.chars().all(is_identifier) { name.clone() } else { format!("{name:?}") };
    format!("{name}{}: {}", if *is_required { "" } else { "?" }, inline(ty))
}

fn type_name(name: &str) -> String {
    unreserved(name.to_owned(), TYPES)
}

/// Returns a documentation comment, or nothing.
fn comment(description: Option<&str>, indentation: &str) -> String {
    let Some(description) = description else {
        return String::new();
    };
    let text = description.replace("*/", "* /");
    if !text.contains('\n') {
        return format!("{indentation}/** {text} */\n");
    }
    let lines =
        text.lines().map(|line| format!("{indentation} * {line}").trim_end().to_owned() + "\n");
    format!("{indentation}/**\n{}{indentation} */\n", lines.collect::<String>())
}
