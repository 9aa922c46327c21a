//! Clients in Python.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::runtime::{self, fill};
use heck::{ToSnakeCase as _, ToUpperCamelCase as _};

use super::merge::Merged;
use super::names::{Scope, identifier, is_identifier};
use super::{Language, Precision, comment_lines, heading, quoted, shapes, union};
use crate::{Definition, Field, JobTypes, Kind, NamedError, Operation, Schema, Type, path_segment};

/// Names of types that get a `_`, although the runtime does not use them.
const TYPES: &[&str] = &["Iterator"];
/// Names of members that every client has, and of functions that its methods use.
const MEMBERS: &[&str] = &["query", "session", "requests", "stream", "cast", "idempotency_key"];
/// Words of the language, and names of types in annotations.
const WORDS: &[&str] = &[
    "False", "None", "True", "and", "as", "assert", "async", "await", "bool", "break", "class",
    "continue", "def", "del", "dict", "elif", "else", "except", "finally", "float", "for", "from",
    "global", "if", "import", "in", "int", "is", "lambda", "list", "nonlocal", "not", "or", "pass",
    "raise", "return", "self", "str", "try", "while", "with", "yield",
];
/// Modules and functions that the runtime uses.
const GLOBALS: &str = "abc annotations asyncio contextlib copy final functools http io json os socket \
    ssl time urllib uuid weakref all any bytes classmethod enumerate isinstance iter len max min \
    next object property repr set super tuple type";
/// The built-in exceptions of Python, without `Error`.
const ERRORS: &str = "Arithmetic Assertion Attribute BlockingIO BrokenPipe Buffer ChildProcess \
    Connection ConnectionAborted ConnectionRefused ConnectionReset EOF \
    Environment FileExists FileNotFound FloatingPoint IO Import Indentation \
    Index Interrupted IsADirectory Key Lookup Memory ModuleNotFound Name \
    NotADirectory NotImplemented OS Overflow Permission ProcessLookup Recursion \
    Reference Runtime Syntax System Tab Timeout Type UnboundLocal Unicode \
    UnicodeDecode UnicodeEncode UnicodeTranslate Value ZeroDivision";
/// Methods and types of a module may hide the plain names of these.
const TUPLE: &str = "_builtins.tuple";
const PROPERTY: &str = "_builtins.property";
const NEVER: &str = "_typing.Never";
/// Names that the generated code may use, with their imports.
const IMPORTS: [(&str, &str); 6] = [
    (NEVER, "import typing as _typing"),
    ("Literal", "from typing import Literal"),
    ("NotRequired", "from typing import NotRequired"),
    ("TypeAlias", "from typing import TypeAlias"),
    ("TypedDict", "from typing import TypedDict"),
    ("final", "from typing import final"),
];

pub(super) fn client(schema: &Schema, precision: Precision) -> String {
    let mut types = Types::new(schema, precision);
    for (name, definition) in &schema.types {
        let name = types.names[name.as_str()].clone();
        types.define(&name, definition);
    }
    let class = types.add_name(&schema.name.to_upper_camel_case());
    let command = types.inline(&schema.command, "Command");
    let request = types.inline(&schema.request, "Request");

    let mut members = Scope::default();
    let mut methods = types.methods(Kind::Command, &mut members);
    if methods.is_empty() {
        methods.push(Method {
            name: "run".to_owned(),
            description: Some("Runs a command.".to_owned()),
            parameters: vec![format!("command: {command}"), "*".to_owned(), KEY.to_owned()],
            function: "_call",
            arguments: "\"\", command, None, idempotency_key".to_owned(),
            result: types.inline(&schema.response, "Response"),
        });
    }
    // A member would hide a type of the same name.
    let mut taken = members.clone();
    taken.0.extend(types.names.values().cloned());
    let live = taken.add("live".to_owned());
    let (mut queries, mut only_live) = (None, None);
    if schema.queries().is_empty() {
        let result = types.inline(&schema.answer, "Answer");
        let (parameters, argument) = match schema.resolve(&schema.query) {
            Type::Null => (Vec::new(), "None"),
            _ => (vec![format!("query: {}", types.inline(&schema.query, "Query"))], "query"),
        };
        let query = Method {
            name: "query".to_owned(),
            description: Some("Answers a query.".to_owned()),
            parameters,
            function: "_ask",
            arguments: format!("\"\", {argument}, None"),
            result,
        };
        let description = Some("Answers a query now, and whenever the answer changes.".to_owned());
        only_live = Some(Method { name: live.clone(), description, ..query.live() });
        methods.push(query);
    } else {
        let name = types.add_name(&format!("{class}Queries"));
        queries = Some((name, types.methods(Kind::Query, &mut Scope::default())));
    }
    schema.errors.iter().for_each(|error| types.define_error(error));
    let work = (!schema.jobs.is_empty()).then(|| (taken.add("work".to_owned()), types.workers()));
    let has_keys = !schema.key_paths("").is_empty();
    let partitions = if has_keys { partitions(&mut taken) } else { String::new() };

    let mut file = std::mem::take(&mut types.text);
    for is_async in [false, true] {
        let mut name = |name: &str| {
            if is_async { types.add_name(&format!("Async{name}")) } else { name.to_owned() }
        };
        let class = name(&class);
        let (base, how) =
            if is_async { ("_AsyncQuorate", ", with asyncio") } else { ("Quorate", "") };
        let description =
            format!("Calls the module {} through any node of its cluster{how}.", schema.name);
        let (command, request) = (quoted(&command), quoted(&request));
        let description = docstring(&description, "    ");
        let _ = write!(file, "\n\nclass {class}({base}[{command}, {request}]):\n{description}");
        file.extend(methods.iter().chain(&only_live).map(|method| method.text(is_async)));
        file += &partitions;
        let mut groups = Vec::new();
        if let Some((queries_class, queries)) = &queries {
            let live_queries = queries.iter().map(Method::live).collect();
            groups.push(("query", "queries", name(queries_class), "_ask", queries.clone()));
            let live_class = types.add_name(&format!("{class}LiveQueries"));
            groups.push((&live, "live queries", live_class, LIVE, live_queries));
        }
        if let Some((member, workers)) = &work {
            let workers =
                workers.iter().map(|forms| forms[usize::from(is_async)].clone()).collect();
            groups.push((
                member,
                "workers",
                types.add_name(&format!("{class}Work")),
                "_work",
                workers,
            ));
        }
        for (member, what, name, ..) in &groups {
            let _ = write!(
                file,
                "\n    @{PROPERTY}\n    def {member}(self) -> {name}:\n        \"\"\"The {what}.\"\"\"\n        \
                 return {name}(self)\n"
            );
        }
        for (_, what, name, function, methods) in groups {
            let _ = write!(
                file,
                "\n\nclass {name}:\n    \"\"\"The {what} of `{class}`.\"\"\"\n\n    \
                 def __init__(self, client: {class}) -> None:\n        self.{function} = client.{function}\n"
            );
            file.extend(methods.iter().map(|method| method.text(is_async)));
        }
    }
    let heading = docstring(&heading(schema, "py", precision), "");
    format!("{heading}\n{}\n{file}", runtime(schema, precision, &mut members, &file))
}

/// Returns the methods that choose partitions, for a module with keys.
fn partitions(members: &mut Scope) -> String {
    let [one, of_key, all] =
        ["partition", "partition_of", "partitions"].map(|it| members.add(it.to_owned()));
    format!(
        r#"
    def {one}(self, number: int) -> Self:
        """Returns a client for one partition. The first has the number 1."""
        return self._partition(number)

    def {of_key}(self, key: str | int) -> Self:
        """Returns a client for the partition that has a key."""
        return self._partition(_partition_of_key(key, len(self._links)))

    def {all}(self) -> list[Self]:
        """Returns a client for each partition."""
        return [self._partition(at + 1) for at in _builtins.range(_builtins.len(self._links))]
"#
    )
}

/// Returns the runtime for the generated `code`.
fn runtime(schema: &Schema, precision: Precision, members: &mut Scope, code: &str) -> String {
    let imports = IMPORTS.into_iter().filter(|(name, _)| code.contains(name));
    let runtime = runtime::python(imports.map(|(_, import)| import));
    let runtime = fill(&runtime, "close_session", &members.add("close_session".to_owned()));
    let marker = "_KEY_PATHS: dict[str, list[str]] = {";
    let runtime = fill(&runtime, marker, &format!("{marker}{}", schema.key_paths("    ")));
    let mut has_tuples = false;
    schema.visit(&mut |_, ty| has_tuples |= matches!(ty, Type::Tuple(_)));
    let marker = "_SHAPES: dict[str, Any] = {";
    let mut table = marker.to_owned();
    if (has_tuples && precision.is_exact()) || schema.types.values().any(|it| precision.is_date(it))
    {
        table.push('\n');
        let entries = shapes::entries(schema, Language::Python, precision);
        table.extend(entries.iter().map(|it| format!("    {it},\n")));
    }
    fill(&runtime, marker, &table)
}

/// The last parameter of a command.
const KEY: &str = "idempotency_key: str | None = None";

/// The method of the runtime for live queries.
const LIVE: &str = "_live";

/// The method for a command or query.
#[derive(Clone)]
struct Method {
    name: String,
    description: Option<String>,
    parameters: Vec<String>,
    /// The method of the runtime that this one calls.
    function: &'static str,
    arguments: String,
    result: String,
}

impl Method {
    /// Returns the live form of a query.
    fn live(&self) -> Self {
        Self { function: LIVE, ..self.clone() }
    }

    fn text(&self, is_async: bool) -> String {
        let Self { name, description, parameters, function, arguments, result } = self;
        let call = format!("self.{function}({arguments})");
        let (def, wait) = if is_async { ("async def", "await ") } else { ("def", "") };
        let parameters = match &parameters[..] {
            [] => "self".to_owned(),
            parameters => {
                format!("\n        self,\n        {},\n    ", parameters.join(",\n        "))
            }
        };
        let description =
            description.as_ref().map(|it| docstring(it, "        ")).unwrap_or_default();
        if *function == LIVE {
            let class = if is_async { "_AsyncLive" } else { "_Live" };
            return format!(
                "\n    def {name}({parameters}) -> {class}[{result}]:\n{description}        return {call}\n"
            );
        }
        let body = match result.as_str() {
            "None" => format!("{wait}{call}"),
            // The runtime returns `Any`.
            "Any" => format!("return {wait}{call}"),
            result => format!("return cast({}, {wait}{call})", quoted(result)),
        };
        format!("\n    {def} {name}({parameters}) -> {result}:\n{description}        {body}\n")
    }
}

/// Returns the names that the runtime needs. A type of the module with such a name gets another one.
fn runtime_names() -> Scope {
    let comments = [("\"\"\"", "\"\"\""), ("#", "\n"), ("\"", "\""), ("'", "'")];
    let runtime = runtime::python(IMPORTS.into_iter().map(|(_, import)| import));
    let mut names = Scope::of_code(&runtime, &comments);
    // The others are local variables.
    names.0.retain(|name| !name.starts_with(char::is_lowercase));
    GLOBALS.split(' ').for_each(|name| names.insert(name));
    names
}

pub(super) fn may_be_built_in(name: &str) -> bool {
    let others = ["Warning", "Exception", "ExceptionGroup", "Exit", "Iteration", "Interrupt"];
    name.starts_with(|char: char| char.is_ascii_lowercase())
        || ["Ellipsis", "NotImplemented"].contains(&name)
        || others.iter().any(|end| name.ends_with(end))
        || name.strip_suffix("Error").is_some_and(|it| ERRORS.split(' ').any(|known| known == it))
}

fn is_variable(name: &str) -> bool {
    is_identifier(name) && name.is_ascii() && !WORDS.contains(&name) && !name.starts_with("__")
}

fn variable(name: &str) -> String {
    identifier(&identifier(&name.to_snake_case(), MEMBERS), WORDS)
}

/// The definitions of types. Python needs a name for each type with fields.
struct Types<'a> {
    schema: &'a Schema,
    precision: Precision,
    used: Scope,
    names: BTreeMap<&'a str, String>,
    /// Other names for types that hide a built-in one. mypy takes a name before its definition
    /// for the built-in type.
    aliases: BTreeMap<String, String>,
    text: String,
}

impl<'a> Types<'a> {
    fn new(schema: &'a Schema, precision: Precision) -> Self {
        let mut used = runtime_names();
        WORDS.iter().chain(MEMBERS).chain(&["run", "extra"]).for_each(|word| used.insert(word));
        // A method or a parameter would hide a type of the same name.
        schema.visit(&mut |_, ty| match ty {
            Type::Constant(name) => used.insert(&variable(name)),
            Type::Object(fields) => fields.iter().for_each(|it| used.insert(&variable(&it.name))),
            _ => {}
        });
        let names = schema.types.keys().map(|it| (it.as_str(), used.add(identifier(it, TYPES))));
        let names: BTreeMap<_, _> = names.collect();
        let built_in = names.values().filter(|name| may_be_built_in(name));
        let aliases = built_in.map(|name| (name.clone(), used.add(format!("_{name}")))).collect();
        Self { schema, precision, used, names, aliases, text: String::new() }
    }

    fn add_name(&mut self, name: &str) -> String {
        self.used.add(identifier(name, TYPES))
    }

    fn define(&mut self, name: &str, definition: &Definition) {
        let Definition { ty, description } = definition;
        let is_date = self.precision.is_date(definition);
        let ty = if self.precision.is_exact() { ty } else { ty.outline() };
        let definition = match ty {
            _ if is_date => format!("{name}: TypeAlias = _datetime.datetime\n"),
            Type::Object(fields) => self.typed_dict(name, fields),
            other => format!("{name}: TypeAlias = {}\n", quoted(&self.inline(other, name))),
        };
        // Without the colon, a line such as `type: a` would be an annotation.
        let lines = comment_lines(description.as_deref().filter(|_| !is_date).unwrap_or_default());
        let comment: String =
            lines.iter().map(|line| format!("#: {line}").trim_end().to_owned() + "\n").collect();
        self.text += &format!("\n{comment}{definition}");
        if let Some(alias) = self.aliases.get(name) {
            self.text += &format!("\n{alias}: TypeAlias = {name}\n");
        }
    }

    fn typed_dict(&mut self, name: &str, fields: &[Field]) -> String {
        let mut types = Vec::new();
        for field in fields {
            // The only field of a variant has the same name.
            let context = match fields.len() {
                1 => format!("{name}Fields"),
                _ => format!("{name}{}", field.name.to_upper_camel_case()),
            };
            let ty = self.inline(&field.ty, &context);
            types.push(if field.is_required { ty } else { format!("NotRequired[{ty}]") });
        }
        let fields = fields.iter().zip(types);
        // Type checkers tell the variants of a union apart only if they are final. The other form is
        // for names that are not those of variables.
        if fields.clone().all(|(field, _)| is_variable(&field.name)) {
            let fields = fields.map(|(field, ty)| format!("    {}: {ty}\n", field.name));
            let fields: String = fields.collect();
            let fields = if fields.is_empty() { "    pass\n" } else { &fields };
            return format!("@final\nclass {name}(TypedDict):\n{fields}");
        }
        let fields = fields.map(|(it, ty)| format!("    {}: {},\n", quoted(&it.name), quoted(&ty)));
        format!("{name} = TypedDict(\"{name}\", {{\n{}}})\n", fields.collect::<String>())
    }

    /// Writes a type within another one. `context` becomes the name of a type with fields.
    fn inline(&mut self, ty: &Type, context: &str) -> String {
        let is_exact = self.precision.is_exact();
        match ty {
            Type::Any => "Any".to_owned(),
            Type::Null => "None".to_owned(),
            Type::Boolean => "bool".to_owned(),
            Type::Integer { min, max } if is_exact && min == max => format!("Literal[{min}]"),
            Type::Integer { .. } => "int".to_owned(),
            Type::Number => "float".to_owned(),
            Type::Text => "str".to_owned(),
            Type::Constant(text) => format!("Literal[{}]", single_quoted(text)),
            Type::List(item) => format!("list[{}]", self.inline(item, &format!("{context}Item"))),
            Type::Tuple(items) => {
                let context = format!("{context}Item");
                let items: Vec<_> = items.iter().map(|item| self.inline(item, &context)).collect();
                if !is_exact {
                    return format!("list[{}]", any_of(items));
                }
                let items = if items.is_empty() { "()".to_owned() } else { items.join(", ") };
                format!("{TUPLE}[{items}]")
            }
            Type::Map(value) => {
                format!("dict[str, {}]", self.inline(value, &format!("{context}Value")))
            }
            Type::Object(fields) => {
                let name = self.add_name(context);
                let definition = self.typed_dict(&name, fields);
                self.text += &format!("\n{definition}");
                name
            }
            Type::Named(name) => {
                let name = &self.names[name.as_str()];
                self.aliases.get(name).unwrap_or(name).clone()
            }
            Type::OneOf(variants) => {
                let types = variants.iter().map(|variant| {
                    let context = match variant.ty.outline() {
                        Type::Object(fields) if fields.len() == 1 => {
                            format!("{context}{}", fields[0].name.to_upper_camel_case())
                        }
                        _ => context.to_owned(),
                    };
                    self.inline(&variant.ty, &context)
                });
                any_of(types)
            }
            Type::All(_) if !is_exact => self.inline(ty.outline(), context),
            Type::All(_) => {
                let forms = self.schema.merge(ty);
                any_of(forms.iter().map(|form| self.merged(form, context)))
            }
        }
    }

    fn merged(&mut self, Merged { ty, others }: &Merged, context: &str) -> String {
        let Type::Object(fields) = ty else { return self.inline(ty, context) };
        if others.is_some() {
            // A `TypedDict` cannot have other keys.
            return "dict[str, Any]".to_owned();
        }
        let tags = fields.iter().filter_map(|field| match &field.ty {
            Type::Constant(tag) => Some(tag.to_upper_camel_case()),
            _ => None,
        });
        self.inline(ty, &format!("{context}{}", tags.collect::<String>()))
    }

    /// Defines the class of an error, and registers it with the runtime.
    fn define_error(&mut self, error: &NamedError) {
        let name = self.add_name(&self.schema.error_class(error));
        let fields = self.inline(&error.fields, &format!("{name}Fields"));
        let description = error.description.as_ref().map(|it| docstring(it, "    ") + "\n");
        let (description, code) = (description.unwrap_or_default(), error.code);
        let _ = write!(
            self.text,
            "\nclass {name}(QuorateError):\n{description}    fields: {fields}\n\n\
             _ERRORS[{code}] = {name}\n"
        );
    }

    /// Returns the method for each kind of jobs: its blocking form, and that for asyncio.
    fn workers(&mut self) -> Vec<[Method; 2]> {
        let attempt = self.add_name("JobAttempt");
        let _ = write!(self.text, "\n{attempt}: TypeAlias = _JobAttempt\n");
        let (schema, mut members) = (self.schema, Scope::default());
        let worker = |(jobs, types): (&String, &JobTypes)| {
            let (name, context) = (members.add(variable(jobs)), jobs.to_upper_camel_case());
            let payload = self.inline(&types.payload, &format!("{context}Payload"));
            let (result, has_result) = match &types.result {
                Type::Null => ("object".to_owned(), "False"),
                result => (self.inline(result, &format!("{context}JobResult")), "True"),
            };
            let awaited = format!("abc.Awaitable[{result}]");
            [result, awaited].map(|result| Method {
                name: name.clone(),
                description: Some("Runs `handler` for each job, until SIGTERM.".to_owned()),
                parameters: vec![
                    format!("handler: abc.Callable[[{payload}, {attempt}], {result}]"),
                    "*".to_owned(),
                    "concurrency: int = 1".to_owned(),
                ],
                function: "_work",
                arguments: format!(
                    "{}, handler, concurrency, has_result={has_result}",
                    quoted(jobs)
                ),
                result: "None".to_owned(),
            })
        };
        schema.jobs.iter().map(worker).collect()
    }

    /// `kind` is a command or a query.
    fn methods(&mut self, kind: Kind, members: &mut Scope) -> Vec<Method> {
        let schema = self.schema;
        let operations = schema.operations(kind.of(schema));
        let is_command = kind == Kind::Command;
        let (function, key) =
            if is_command { ("_call", ", idempotency_key") } else { ("_ask", "") };
        let method = |operation: &Operation<'_>| {
            let (returns, result) = schema.returned(kind, operation);
            let context = operation.name.to_upper_camel_case();
            let result = self.inline(result, &format!("{context}Result"));
            let (mut parameters, content) = match operation.argument {
                None => (Vec::new(), "ABSENT".to_owned()),
                Some(argument) => self.keywords(operation.name, argument).unwrap_or_else(|| {
                    (
                        vec![format!("value: {}", self.inline(argument, &context))],
                        "value".to_owned(),
                    )
                }),
            };
            if is_command {
                if !parameters.iter().any(|parameter| parameter == "*") {
                    parameters.push("*".to_owned());
                }
                parameters.push(KEY.to_owned());
            }
            let returns = returns.map_or_else(|| "None".to_owned(), quoted);
            let path = path_segment(operation.name);
            Method {
                name: members.add(variable(operation.name)),
                description: operation.variant.description.clone(),
                parameters,
                function,
                arguments: format!("\"/{path}\", {content}, {returns}{key}"),
                result,
            }
        };
        operations.iter().map(method).collect()
    }

    /// Returns a parameter for each field of a command, and the expression for its content. `None`
    /// if the command is not one object.
    fn keywords(&mut self, operation: &str, argument: &Type) -> Option<(Vec<String>, String)> {
        let schema = self.schema;
        let outline = schema.fields(argument)?;
        let forms = schema.merge(argument);
        // The parameter `extra` takes the keys that have no parameter.
        let (fields, others) = match &forms[..] {
            [Merged { ty: Type::Object(fields), others }] if self.precision.is_exact() => {
                (&fields[..], others.as_ref())
            }
            _ if self.precision.is_exact() => return None,
            [Merged { ty: Type::Object(fields), others: None }] if fields == outline => {
                (outline, None)
            }
            _ => (outline, Some(&Type::Any)),
        };
        let mut names = Scope::default();
        let (mut parameters, mut entries) = (vec![], vec![]);
        let (mut optional, mut nullable) = (vec![], vec![]);
        for Field { name, ty, is_required, .. } in fields {
            let text = self.inline(ty, &format!("{operation} {name}").to_upper_camel_case());
            let parameter = names.add(variable(name));
            let entry = format!("{}: {parameter}", quoted(name));
            if *is_required {
                parameters.push(format!("{parameter}: {text}"));
                entries.push(entry);
                continue;
            }
            optional.push(entry);
            if schema.merge(ty).iter().any(|form| matches!(form.ty, Type::Null | Type::Any)) {
                parameters.push(format!("{parameter}: {text} = ABSENT"));
                nullable.push(quoted(name));
            } else {
                parameters.push(format!("{parameter}: {text} | None = None"));
            }
        }
        if !optional.is_empty() {
            let nullable = if nullable.is_empty() {
                String::new()
            } else {
                format!(", [{}]", nullable.join(", "))
            };
            entries.push(format!("**_given({{{}}}{nullable})", optional.join(", ")));
        }
        if let Some(others) = others {
            let text = self.inline(others, &format!("{}Extra", operation.to_upper_camel_case()));
            let parameter = names.add("extra".to_owned());
            parameters.push(format!("{parameter}: dict[str, {text}] | None = None"));
            entries.insert(0, format!("**({parameter} or {{}})"));
        }
        if !parameters.is_empty() {
            parameters.insert(0, "*".to_owned());
        }
        Some((parameters, format!("{{{}}}", entries.join(", "))))
    }
}

/// Returns a union, with all constants in one `Literal`.
fn any_of(types: impl IntoIterator<Item = String>) -> String {
    let (mut constants, mut others) = (Vec::new(), Vec::new());
    for ty in types {
        let constant = ty.strip_prefix("Literal[").and_then(|rest| rest.strip_suffix(']'));
        match constant.filter(|constant| !constant.contains(" | ")) {
            Some(constant) => constants.push(constant.to_owned()),
            None => others.push(ty),
        }
    }
    let literal = (!constants.is_empty()).then(|| format!("Literal[{}]", constants.join(", ")));
    union(literal.into_iter().chain(others), NEVER)
}

/// Returns a string literal that needs no escapes within an annotation in double quotes.
fn single_quoted(text: &str) -> String {
    let escaped = text.chars().map(|char| match char {
        ' '..='~' if !matches!(char, '\'' | '"' | '\\') => char.to_string(),
        _ if char.is_alphanumeric() => char.to_string(),
        _ => format!("\\U{:08x}", u32::from(char)),
    });
    format!("'{}'", escaped.collect::<String>())
}

fn docstring(text: &str, indentation: &str) -> String {
    let text = comment_lines(text).join("\n").replace('\\', "\\\\").replace("\"\"\"", "'''");
    let end = if text.ends_with('"') { " " } else { "" };
    format!("{indentation}\"\"\"{text}{end}\"\"\"\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A new name here would rename a type that programs use. Begin it with `_` instead.
    #[test]
    fn runtime_takes_no_further_names_from_modules() {
        let names = runtime_names().0.into_iter().filter(|it| it.starts_with(char::is_uppercase));
        assert_eq!(
            names.collect::<Vec<_>>().join(" "),
            "ABSENT ADVICE Any Exception False Generic Literal None NotRequired OSError Quorate \
             QuorateError SILENCE_MAX Self True TypeAlias TypeVar TypedDict ValueError"
        );
    }
}
