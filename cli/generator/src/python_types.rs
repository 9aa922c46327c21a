//! Writes the types of a module in Python.
//!
//! Python has no anonymous type with fields. So each object inside another type becomes a `TypedDict`
//! of its own, with a name that is derived from its surroundings, such as `JobPayloadItem`. These
//! definitions pile up while types are written, and [`PythonTypes::take_definitions`] returns them.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use heck::ToUpperCamelCase as _;
use quorate_schema::{
    Definition, Field, NamedError, Schema, Type, Variant, may_be_python_built_in,
};

use crate::Precision;
use crate::merge::{Form, merge};
use crate::names::Scope;
use crate::python_names::{NEVER, TUPLE, is_attribute_name, taken_for_types, type_name};
use crate::source_text::{comment_lines, quoted, union};

pub(super) struct PythonTypes<'a> {
    pub(super) schema: &'a Schema,
    pub(super) precision: Precision,
    /// All names at the top level of the file.
    top_level: Scope,
    /// The name in Python of each named type, by its name in the schema.
    names: BTreeMap<&'a str, String>,
    /// A second name for each type that is named like a built-in one, such as `_KeyError` for `KeyError`. References
    /// use this alias, because above the type's definition, the checker mypy would take `KeyError` for the built-in.
    aliases: BTreeMap<String, String>,
    /// The source of the definitions that have not been taken yet.
    definitions: String,
}

impl<'a> PythonTypes<'a> {
    /// Names and defines all named types of the schema.
    pub(super) fn new(schema: &'a Schema, precision: Precision) -> Self {
        let mut top_level = taken_for_types(schema);
        let mut names = BTreeMap::new();
        for schema_name in schema.types.keys() {
            names.insert(schema_name.as_str(), top_level.add(type_name(schema_name)));
        }
        let mut aliases = BTreeMap::new();
        for name in names.values() {
            if may_be_python_built_in(name) {
                aliases.insert(name.clone(), top_level.add(format!("_{name}")));
            }
        }
        let mut types =
            Self { schema, precision, top_level, names, aliases, definitions: String::new() };
        for (schema_name, definition) in &schema.types {
            let name = types.names[schema_name.as_str()].clone();
            types.define(&name, definition);
        }
        types
    }

    /// Returns the names in Python of the schema's named types.
    pub(super) fn named_types(&self) -> Vec<&str> {
        self.names.values().map(String::as_str).collect()
    }

    /// Takes a unique name at the top level of the file.
    pub(super) fn add_name(&mut self, name: &str) -> String {
        self.top_level.add(type_name(name))
    }

    /// Returns the source of all definitions so far.
    pub(super) fn take_definitions(&mut self) -> String {
        std::mem::take(&mut self.definitions)
    }

    /// Defines a named type of the schema, and its alias if it has one.
    fn define(&mut self, name: &str, definition: &Definition) {
        if self.precision.is_date(definition) {
            // Leave out the description of a timestamp, which calls it microseconds.
            self.define_alias(name, "_datetime.datetime");
        } else {
            let source = match &definition.ty {
                Type::Object(fields) => self.typed_dict(name, fields),
                other => format!("{name}: TypeAlias = {}\n", quoted(&self.inline(other, name))),
            };
            let comment = doc_comment(definition.description.as_deref().unwrap_or_default());
            let _ = write!(self.definitions, "\n{comment}{source}");
        }
        if let Some(alias) = self.aliases.get(name).cloned() {
            self.define_alias(&alias, name);
        }
    }

    pub(super) fn define_alias(&mut self, alias: &str, target: &str) {
        let _ = writeln!(self.definitions, "\n{alias}: TypeAlias = {target}");
    }

    /// Defines the class of an error, and returns its name.
    pub(super) fn define_error(&mut self, error: &NamedError) -> String {
        let class = self.schema.error_class(error);
        let name = self.add_name(&class);
        let fields = self.inline(&error.fields, &format!("{name}Fields"));
        let _ = writeln!(self.definitions, "\nclass {name}(QuorateError):");
        if let Some(description) = &error.description {
            let _ = writeln!(self.definitions, "{}", docstring(description, "    "));
        }
        let _ = writeln!(self.definitions, "    fields: {fields}");
        name
    }

    /// Returns the definition of a `TypedDict`.
    fn typed_dict(&mut self, name: &str, fields: &[Field]) -> String {
        // Python has two syntaxes: a class, and the call `TypedDict("Name", {…})`. Only a class can be final, which
        // type checkers need to tell the variants of a union apart. But its field names must be identifiers.
        let is_class = fields.iter().all(|field| is_attribute_name(&field.name));
        let mut body = String::new();
        for field in fields {
            // An object with one field is usually a variant such as `CommandSet`, which is named after that field.
            // Its content becomes `CommandSetFields`, not `CommandSetSet`.
            let name_hint = if fields.len() == 1 {
                format!("{name}Fields")
            } else {
                format!("{name}{}", field.name.to_upper_camel_case())
            };
            let mut ty = self.inline(&field.ty, &name_hint);
            if !field.is_required {
                ty = format!("NotRequired[{ty}]");
            }
            if is_class {
                let _ = writeln!(body, "    {}: {ty}", field.name);
            } else {
                let _ = writeln!(body, "    {}: {},", quoted(&field.name), quoted(&ty));
            }
        }
        if !is_class {
            return format!("{name} = TypedDict(\"{name}\", {{\n{body}}})\n");
        }
        if fields.is_empty() {
            body += "    pass\n";
        }
        format!("@final\nclass {name}(TypedDict):\n{body}")
    }

    /// Returns a type as an expression. Also defines a `TypedDict` for each object in it, with a name that
    /// begins with `name_hint`.
    pub(super) fn inline(&mut self, ty: &Type, name_hint: &str) -> String {
        match ty {
            Type::Any | Type::Optional(_) | Type::Enum(_) => "Any".to_owned(),
            Type::Null => "None".to_owned(),
            Type::Boolean => "bool".to_owned(),
            Type::Integer { min, max, .. } if min == max => format!("Literal[{min}]"),
            Type::Integer { .. } => "int".to_owned(),
            Type::Number(_) => "float".to_owned(),
            Type::Text(_) => "str".to_owned(),
            Type::Constant(text) => format!("Literal[{}]", single_quoted(text)),
            Type::List(item, _) => {
                format!("list[{}]", self.inline(item, &format!("{name_hint}Item")))
            }
            Type::Tuple(items) => self.tuple(items, &format!("{name_hint}Item")),
            Type::Map(_, value) => {
                format!("dict[str, {}]", self.inline(value, &format!("{name_hint}Value")))
            }
            Type::Object(fields) => {
                let name = self.add_name(name_hint);
                let source = self.typed_dict(&name, fields);
                let _ = write!(self.definitions, "\n{source}");
                name
            }
            Type::Named(schema_name) => {
                let name = &self.names[schema_name.as_str()];
                self.aliases.get(name).unwrap_or(name).clone()
            }
            Type::OneOf(variants) => {
                any_of(variants.iter().map(|variant| self.variant(variant, name_hint)))
            }
            // This type has flattened parts. `merge` lists the plain objects that it can be, its *forms*.
            Type::All(_) => {
                let forms = merge(self.schema, ty);
                any_of(forms.iter().map(|form| self.form(form, name_hint)))
            }
        }
    }

    fn tuple(&mut self, items: &[Type], name_hint: &str) -> String {
        let items: Vec<String> = items.iter().map(|item| self.inline(item, name_hint)).collect();
        if items.is_empty() {
            format!("{TUPLE}[()]")
        } else {
            format!("{TUPLE}[{}]", items.join(", "))
        }
    }

    /// Writes a variant of an enum. With the hint `Command`, the variant `{"set":…}` is named `CommandSet`.
    fn variant(&mut self, variant: &Variant, name_hint: &str) -> String {
        let suffix = match variant.ty.outline() {
            Type::Object(fields) if fields.len() == 1 => fields[0].name.to_upper_camel_case(),
            _ => String::new(),
        };
        self.inline(&variant.ty, &format!("{name_hint}{suffix}"))
    }

    /// Writes one of the objects that a type with flattened parts can be. Its constant fields extend its name:
    /// with the hint `Shape`, the object with `"kind":"circle"` is named `ShapeCircle`.
    fn form(&mut self, form: &Form, name_hint: &str) -> String {
        let Type::Object(fields) = &form.ty else { return self.inline(&form.ty, name_hint) };
        if form.other_keys.is_some() {
            // A `TypedDict` cannot have other keys.
            return "dict[str, Any]".to_owned();
        }
        let mut name = name_hint.to_owned();
        for field in fields {
            if let Type::Constant(tag) = &field.ty {
                name += &tag.to_upper_camel_case();
            }
        }
        self.inline(&form.ty, &name)
    }
}

/// Returns a union, with all constants in one `Literal` at its start.
fn any_of(types: impl IntoIterator<Item = String>) -> String {
    let mut constants = Vec::new();
    let mut alternatives = Vec::new();
    for ty in types {
        match constants_of_literal(&ty) {
            Some(values) => constants.push(values.to_owned()),
            None => alternatives.push(ty),
        }
    }
    if !constants.is_empty() {
        alternatives.insert(0, format!("Literal[{}]", constants.join(", ")));
    }
    union(alternatives, NEVER)
}

/// Returns the text between the brackets, if the type is a single `Literal[…]`.
fn constants_of_literal(ty: &str) -> Option<&str> {
    let inside = ty.strip_prefix("Literal[")?.strip_suffix(']')?;
    // A union such as `Literal['a'] | list[int]` also begins with `Literal[` and ends with `]`.
    let is_union = inside.contains(" | ");
    if is_union { None } else { Some(inside) }
}

/// Returns a string literal that needs no escapes inside an annotation in double quotes.
fn single_quoted(text: &str) -> String {
    let escaped = text.chars().map(|char| match char {
        ' '..='~' if !matches!(char, '\'' | '"' | '\\') => char.to_string(),
        _ if char.is_alphanumeric() => char.to_string(),
        _ => format!("\\U{:08x}", u32::from(char)),
    });
    format!("'{}'", escaped.collect::<String>())
}

/// Returns the comment lines above a definition.
fn doc_comment(text: &str) -> String {
    let mut comment = String::new();
    for line in comment_lines(text) {
        // Without the colon, type checkers would take a line such as `# type: a` for an annotation.
        comment += format!("#: {line}").trim_end();
        comment.push('\n');
    }
    comment
}

/// Returns a docstring with a line break at its end.
pub(super) fn docstring(text: &str, indentation: &str) -> String {
    let text = comment_lines(text).join("\n").replace('\\', "\\\\").replace("\"\"\"", "'''");
    // A quote at the end of the text must not run into the closing quotes.
    let padding = if text.ends_with('"') { " " } else { "" };
    format!("{indentation}\"\"\"{text}{padding}\"\"\"\n")
}
