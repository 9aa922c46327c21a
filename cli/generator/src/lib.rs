//! Generates typed clients in TypeScript and Python.
//!
//! A client has two parts. The *runtime* is the same for all modules: it talks to the
//! HTTP API, and retries. Its sources are in the directories `client/typescript/` and `client/python/`.
//! The *generated code* has the module's types, and a method for each command and query. Both parts are in one
//! file, unless the client has a [`RuntimeImport`].
//!
//! A program must compile with the next release's client of the same module and [`Precision`]. So a name or a type that
//! a release has generated stays.

mod check;
mod merge;
mod names;
mod python;
mod python_methods;
mod python_names;
mod python_types;
mod runtime;
mod runtime_file;
mod shapes;
mod source_text;
mod typescript;
mod typescript_methods;
mod typescript_types;

use quorate_core::module::PayloadKind;
use quorate_schema::{CALL_KINDS, Definition, Operation, Schema, Type, kind_name};

pub use self::runtime_file::{InvalidImport, RuntimeImport, is_runtime_file, runtime_file};
use self::source_text::{comment_lines, quoted};

/// JavaScript represents all integers up to this one: 2^53 - 1.
const SAFE_INTEGER_MAX: i128 = (1 << 53) - 1;

/// The kinds of payloads that have one type in a schema. Errors are missing, because each has a type of its own.
/// A command gets a *response*, and a query gets an *answer*. A *request* goes from the module to a client.
const TYPED_KINDS: [PayloadKind; 5] = [
    PayloadKind::Command,
    PayloadKind::Response,
    PayloadKind::Query,
    PayloadKind::Answer,
    PayloadKind::Request,
];

/// The schema has a type or a name that no client can express.
#[derive(Debug, thiserror::Error)]
#[error("the module cannot have a typed client: {0}")]
pub struct NoClient(String);

/// Language of a generated client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Language {
    TypeScript,
    /// TypeScript, with hooks for React.
    React,
    Python,
}

impl Language {
    /// Returns the language of a client that any release has generated, or `None` if `source` is any other file.
    pub fn of_client(source: &str) -> Option<Self> {
        let argument = heading_arguments(source)?.split([' ', '`']).next()?;
        let all = [Self::TypeScript, Self::React, Self::Python];
        all.into_iter().find(|language| language.argument() == argument)
    }

    /// Returns true if a client in this language has everything that a client in the language `old` has.
    pub fn can_replace(self, old: Self) -> bool {
        self == old || (self == Self::React && old == Self::TypeScript)
    }

    /// Returns the argument of `quorate generate` that chooses this language.
    pub fn argument(self) -> &'static str {
        match self {
            Self::TypeScript => "ts",
            Self::React => "react",
            Self::Python => "py",
        }
    }
}

/// The type of timestamps in a generated client.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Precision {
    /// An integer of microseconds.
    Exact,
    /// A `Date` or a `datetime`.
    #[default]
    Dates,
}

/// A generated client names no [`Precision`], so it has `number` for wide integers and lists for tuples.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("it was generated without --dates or --exact, and a new client has other types")]
pub struct NoPrecision;

impl Precision {
    /// Returns the precision of a generated client, or `None` if `source` is any other file.
    ///
    /// # Errors
    /// The heading of the client has no flag for a precision.
    pub fn of_client(source: &str) -> Result<Option<Self>, NoPrecision> {
        let Some(arguments) = heading_arguments(source) else { return Ok(None) };
        // In the heading, a backtick ends the command right after the flag.
        let has_flag = |precision: &Self| arguments.contains(&format!("{}`", precision.flag()));
        [Self::Dates, Self::Exact].into_iter().find(has_flag).map(Some).ok_or(NoPrecision)
    }

    /// Returns the flag of `quorate generate` that chooses this precision, with a space before it.
    fn flag(self) -> &'static str {
        match self {
            Self::Exact => " --exact",
            Self::Dates => " --dates",
        }
    }

    /// Returns true if `definition` is a timestamp that the client shows as a date, and not as an integer.
    fn is_date(self, definition: &Definition) -> bool {
        self == Self::Dates && definition.is_timestamp()
    }
}

/// The choices for a generated client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientOptions {
    pub language: Language,
    pub precision: Precision,
    /// `None` for a single file, which includes the runtime.
    pub runtime: Option<RuntimeImport>,
}

impl RuntimeImport {
    /// Returns the import of a generated client. Returns `None` for a single file, and for a different language.
    pub fn of_client(source: &str, language: Language) -> Option<Self> {
        let (_, rest) = heading_arguments(source)?.split_once(" --runtime ")?;
        Self::parse(language, rest.split([' ', '`']).next()?).ok()
    }
}

/// Returns the first line of a client. It records the command that has written the file, so that the
/// file can be generated again with the same options. The form of that command must not change.
fn heading(schema: &Schema, options: &ClientOptions) -> String {
    let module = comment_lines(&format!("{} {}", schema.name, schema.version)).join(" ");
    let mut command = format!("quorate generate {}", options.language.argument());
    if let Some(import) = &options.runtime {
        command += &format!(" --runtime {}", import.as_str());
    }
    command += options.precision.flag();
    format!("Client of {module}, written by `{command}`. Do not edit.")
}

/// Returns the rest of a client's [`heading`] after `quorate generate`.
fn heading_arguments(source: &str) -> Option<&str> {
    let line = heading_line(source, "Client of ")?;
    let (_, arguments) = line.split_once(", written by `quorate generate ")?;
    Some(arguments)
}

/// Returns the heading of a generated file, which begins with `start`, without the marks that begin its comment.
fn heading_line<'a>(source: &'a str, start: &str) -> Option<&'a str> {
    // Tools put lines before the heading: a few directives, or a licence in a comment of any length.
    const CODE_LINES_MAX: usize = 5;
    let mut code_lines = 0;
    for line in source.lines().map(str::trim) {
        let text = line.trim_start_matches(['/', '*', '#', '"', '\'', ' ']);
        if text.starts_with(start) && text.contains(". Do not edit.") {
            return Some(text);
        }
        if !line.is_empty() && !line.starts_with(['/', '*', '#']) {
            code_lines += 1;
        }
        if code_lines == CODE_LINES_MAX {
            break;
        }
    }
    None
}

/// A type that the schema declares at its top level, and not inside another type.
struct Root<'a> {
    /// The name of the thing that has this type: a kind of payload, a named type, a function, an error or a job queue.
    name: &'a str,
    ty: &'a Type,
}

/// The value that a generated method returns.
struct Returned<'a> {
    ty: &'a Type,
    /// The variant of the response or answer from which the runtime must unwrap the value.
    variant: Option<&'a str>,
}

/// Returns the source of a typed client.
///
/// # Errors
/// The schema has a type or a name that no client can express.
pub fn client(schema: &Schema, options: &ClientOptions) -> Result<String, NoClient> {
    check::check(schema).map_err(NoClient)?;
    Ok(match options.language {
        Language::TypeScript | Language::React => typescript::client(schema, options),
        Language::Python => python::client(schema, options),
    })
}

fn roots(schema: &Schema) -> Vec<Root<'_>> {
    let mut roots = Vec::new();
    for kind in TYPED_KINDS {
        roots.push(Root { name: kind_name(kind), ty: schema.payload_type(kind) });
    }
    for (name, definition) in &schema.types {
        roots.push(Root { name, ty: &definition.ty });
    }
    for ((_, name), ty) in schema.declared_results() {
        roots.push(Root { name, ty });
    }
    for error in &schema.errors {
        roots.push(Root { name: &error.name, ty: &error.fields });
    }
    for (name, job) in &schema.jobs {
        roots.push(Root { name, ty: &job.payload });
        roots.push(Root { name, ty: &job.result });
    }
    roots
}

/// Calls `visitor` with the field path and the type of everything in the schema, at any depth.
fn visit(schema: &Schema, visitor: &mut dyn FnMut(&str, &Type)) {
    for root in roots(schema) {
        visit_type(root.name, root.ty, visitor);
    }
}

/// Returns the type that the generated method for a command or query returns.
///
/// If the responses are an enum, a function can name its variant. For example, `add` always responds with
/// `{"total":5}`, so its method returns just the number. Otherwise the method returns the whole result.
fn returned<'a>(schema: &'a Schema, kind: PayloadKind, operation: &Operation<'_>) -> Returned<'a> {
    match schema.result_variant(kind, operation) {
        Some(result) => {
            Returned { ty: result.argument.unwrap_or(&Type::Null), variant: Some(result.name) }
        }
        None => Returned { ty: schema.result_type(kind, operation), variant: None },
    }
}

/// Returns the entries of a map that tells the runtime where each function has its partition key, in a syntax that
/// is valid in both languages. `"command/pay": ["to", "id"]` means the field `to.id` of the argument, and
/// `"command/claim": "user"` means the id of the calling user.
fn key_path_entries(schema: &Schema) -> Vec<String> {
    let mut entries = Vec::new();
    for kind in CALL_KINDS {
        for operation in schema.operations_of(kind) {
            let function = quoted(&format!("{}/{}", kind_name(kind), operation.name));
            if operation.is_keyed_by_user() {
                entries.push(format!("{function}: \"user\""));
            } else if let Some(path) = &operation.variant.key {
                let steps: Vec<String> = path.iter().map(|step| quoted(step)).collect();
                entries.push(format!("{function}: [{}]", steps.join(", ")));
            }
        }
    }
    entries
}

/// Calls `visitor` for `ty`, and for all types inside it. Only the field of an object makes the path longer.
fn visit_type(path: &str, ty: &Type, visitor: &mut dyn FnMut(&str, &Type)) {
    visitor(path, ty);
    if let Type::Object(fields) = ty {
        for field in fields {
            visit_type(&format!("{path}.{}", field.name), &field.ty, visitor);
        }
    } else {
        for child in children(ty) {
            visit_type(path, child, visitor);
        }
    }
}

/// Returns the types directly inside a type. Does not follow names.
fn children(ty: &Type) -> Vec<&Type> {
    match ty {
        Type::List(item, _) | Type::Map(_, item) => vec![item],
        Type::Tuple(items) | Type::All(items) => items.iter().collect(),
        Type::Object(fields) => fields.iter().map(|field| &field.ty).collect(),
        Type::OneOf(variants) => variants.iter().map(|variant| &variant.ty).collect(),
        _ => Vec::new(),
    }
}

/// Returns true for an integer that may be too large for a `number` of JavaScript.
fn is_wide(ty: &Type) -> bool {
    matches!(ty, Type::Integer { min, max, .. } if *min < -SAFE_INTEGER_MAX || *max > SAFE_INTEGER_MAX)
}

#[cfg(test)]
mod tests {
    use quorate_schema::TIMESTAMP_DESCRIPTIONS;
    use serde_json::{Value, json};

    use super::*;

    fn schema(command: Value, types: Value) -> Schema {
        let document = json!({
            "name": "test", "version": "0.1.0", "command": command, "response": null,
            "query": null, "answer": null, "request": null, "$defs": types,
        });
        Schema::parse(document.to_string().as_bytes()).expect("the schema is valid")
    }

    fn single_file(
        schema: &Schema,
        language: Language,
        precision: Precision,
    ) -> Result<String, NoClient> {
        client(schema, &ClientOptions { language, precision, runtime: None })
    }

    #[test]
    fn schema_without_a_client_is_refused_with_the_cause() {
        let named = json!({ "$ref": "#/$defs/A" });
        let object = |field: &Value| json!({ "type": "object", "properties": { "a": field } });
        let flattened = json!({ "allOf": [named, object(&json!(true))] });
        // Twenty flattened enums with two variants each have a million combinations.
        let many = vec![json!({ "oneOf": [object(&json!(true)), object(&json!(false))] }); 20];
        for (command, types, cause) in [
            (&named, json!({}), "command refers to the type `A`, which does not exist"),
            (&named, json!({ "A": { "anyOf": [named, { "type": "null" }] } }), "`A` is its own"),
            (&named, json!({ "A": object(&flattened) }), "A is too complex"),
            (&json!({ "allOf": many }), json!({}), "command is too complex"),
            (&json!({ "enum": ["a", ".."] }), json!({}), "a URL cannot have the name `..`"),
        ] {
            let client =
                single_file(&schema(command.clone(), types), Language::Python, Precision::Dates);
            let error = client.err().map(|error| error.to_string()).unwrap_or_default();
            assert!(error.contains(cause), "{cause}: {error}");
        }
    }

    #[test]
    fn only_the_timestamps_of_the_libraries_become_dates() {
        // A library marks its type for timestamps by a fixed description, which must be in its source.
        let libraries = [
            include_str!("../../../guest-sdk/src/session.rs"),
            include_str!("../../../guest-sdk/typescript/sdk/types/numbers.ts"),
        ];
        for (library, description) in libraries.into_iter().zip(TIMESTAMP_DESCRIPTIONS) {
            assert!(library.contains(description), "{description}");
            let types = json!({
                "Time": { "type": "integer", "format": "uint64", "description": description },
                "Timestamp": { "type": "integer", "format": "uint64", "description": "Seconds." },
            });
            let schema = schema(json!({ "$ref": "#/$defs/Time" }), types);
            // `time` is a piece of the source for `Time`, which has the library's description. `own` is a piece of the
            // source for the module's own `Timestamp`, which stays an integer.
            for (language, precision, time, own) in [
                (Language::TypeScript, Precision::Exact, "Time = bigint;", "Timestamp = bigint;"),
                (Language::TypeScript, Precision::Dates, "Time = QuorateDate;", "stamp = bigint;"),
                (Language::Python, Precision::Exact, "Time: TypeAlias = \"int", "Alias = \"int"),
                (Language::Python, Precision::Dates, "Time: TypeAlias = _date", "Alias = \"int"),
            ] {
                let client = single_file(&schema, language, precision).expect("it has a client");
                assert!(client.contains(time) && client.contains(own), "{time}");
                // Only a client with dates tells its runtime to convert this type.
                assert_eq!(client.contains("\"#Time\": \"date\""), precision == Precision::Dates);
                assert_eq!(Precision::of_client(&client), Ok(Some(precision)));
            }
        }
    }

    #[test]
    fn client_is_recognised_only_by_its_whole_heading() {
        let heading = |command| format!("Client of kv 0.1.0, written by `{command}`. Do not edit.");
        let typescript = heading("quorate generate ts");
        let python = heading("quorate generate py --exact");
        let react = heading("quorate generate react --runtime ./runtime.js --dates");
        for (source, language) in [
            (format!("// {typescript}\r\n\r\n"), Some(Language::TypeScript)),
            (
                format!("{}// {typescript}", "// A licence.\n".repeat(20)),
                Some(Language::TypeScript),
            ),
            (format!("\"use client\";\n// {react}"), Some(Language::React)),
            (format!("\"\"\"{python}\"\"\""), Some(Language::Python)),
            (format!("\"\"\"\n{python}\n\"\"\""), Some(Language::Python)),
            ("// Run `quorate generate ts --dates` first.".to_owned(), None),
            (format!("const heading = '{typescript}';"), None),
            (format!("{}// {typescript}", "work();\n".repeat(20)), None),
        ] {
            assert_eq!(Language::of_client(&source), language, "{source}");
        }
    }

    #[test]
    fn command_named_live_keeps_its_name() {
        // The method for live queries gives way, and becomes `live_`.
        let schema = schema(json!({ "enum": ["live"] }), json!({}));
        for (language, command, query) in [
            (Language::TypeScript, "  live(options?: Options)", "  live_(query: "),
            (Language::Python, "def live(\n        self,\n        *,", "def live_("),
        ] {
            let client = single_file(&schema, language, Precision::Dates).expect("it has a client");
            assert!(client.contains(command) && client.contains(query), "{language:?}");
        }
    }

    #[test]
    fn only_a_module_with_keys_has_methods_for_partitions() {
        let variant = |name: &str, key: Value| {
            let properties = json!({ name: true });
            json!({ "type": "object", "properties": properties, "required": [name], "x-key": key })
        };
        // `x-key` has the path to the partition key in the argument, such as the field `to.id`.
        let keyed = [variant("pay", json!(["to", "id"])), variant("partitions", json!([]))];
        let keyed = schema(json!({ "oneOf": keyed }), json!({}));
        let plain = schema(json!({ "oneOf": [variant("pay", Value::Null)] }), json!({}));
        // The methods for one partition and for all. The second gets a `_`, because a command has its name.
        for (language, one, all) in [
            (
                Language::TypeScript,
                "  partition(number: number): Test {",
                "  partitions_(): Test[]",
            ),
            (Language::Python, "def partition(self, number", "def partitions_(self) -> list[Self]"),
        ] {
            let client = single_file(&keyed, language, Precision::Exact).expect("it has a client");
            for expected in
                [one, all, r#""command/pay": ["to", "id"],"#, r#""command/partitions": [],"#]
            {
                assert!(client.contains(expected), "{expected}");
            }
            let client = single_file(&plain, language, Precision::Exact).expect("it has a client");
            assert!(!client.contains(one), "{language:?}");
        }
    }

    #[test]
    fn jobs_have_workers_with_their_types() {
        let document = json!({
            "name": "shop", "version": "0.1.0", "command": { "enum": ["work"] }, "response": null,
            "query": null, "answer": null, "request": null,
            "jobs": { "send-mails": { "type": "string" }, "charges": { "type": "boolean" } },
            "job-results": { "send-mails": { "type": "null" }, "charges": { "type": "string" } },
        });
        let schema = Schema::parse(document.to_string().as_bytes()).expect("the schema is valid");
        for (language, expected) in [
            (Language::TypeScript, "readonly work_ = {"),
            (Language::TypeScript, "sendMails: (handler: QuorateJobHandler<string, unknown>"),
            (Language::TypeScript, "this.$work(\"charges\", true, handler, options)"),
            (Language::Python, "def work_(self) -> AsyncShopWork:"),
            (Language::Python, "handler: abc.Callable[[bool, JobAttempt], abc.Awaitable[str]]"),
            (
                Language::Python,
                "self._work(\"send-mails\", handler, concurrency, time_limit, has_result=False)",
            ),
        ] {
            let client = single_file(&schema, language, Precision::Exact).expect("it has a client");
            assert!(client.contains(expected), "{expected}");
        }
    }

    #[test]
    fn variants_with_a_tag_are_not_commands_of_their_own() {
        // With `#[serde(tag = "kind")]`, each variant has the single field `kind`, which is not the name of a command.
        let variant = |name| {
            let properties = json!({ "kind": { "const": name } });
            json!({ "type": "object", "properties": properties, "required": ["kind"] })
        };
        let schema = schema(json!({ "oneOf": [variant("on"), variant("off")] }), json!({}));
        assert_eq!(schema.commands(), []);
    }
}
