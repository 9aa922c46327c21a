//! Clients for other languages, each in one file with its runtime.
//!
//! Programs must compile with every later client of the same module. So a name or a type that a
//! release has generated stays, and better types come only with a higher [`Precision`].

mod check;
mod merge;
mod names;
mod python;
mod runtime;
mod shapes;
mod typescript;

use heck::ToUpperCamelCase as _;

use crate::{Definition, Error, Field, Kind, NamedError, Operation, Schema, Type};

/// JavaScript represents all integers up to this one: 2^53 - 1.
const SAFE_INTEGER_MAX: i128 = (1 << 53) - 1;

/// Errors of the runtimes, and those of JavaScript that Python lacks.
const ERROR_CLASSES: [&str; 5] =
    ["Error", "QuorateError", "AggregateError", "EvalError", "RangeError"];

/// Language of a generated client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Language {
    TypeScript,
    /// TypeScript, with hooks for React.
    React,
    Python,
}

impl Language {
    /// Returns true if `source` is a generated client with hooks for React.
    pub fn is_react_client(source: &str) -> bool {
        command_of(source).is_some_and(|command| command.starts_with("react"))
    }
}

/// Returns the rest of a client's heading, after `quorate generate`.
fn command_of(source: &str) -> Option<&str> {
    // A formatter may have put lines before the heading.
    Some(source.lines().take(5).find_map(|it| it.split_once("`quorate generate "))?.1)
}

/// Choice of types in a generated client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Precision {
    /// Integers are `number`, tuples are lists in Python, and flattened parts are not checked.
    Loose,
    /// Wide integers are `bigint`, and tuples and flattened parts have their own types.
    Exact,
    /// Like [`Self::Exact`], and a timestamp is a `Date` or a `datetime`.
    Dates,
}

impl Precision {
    /// Returns the precision of a generated client. `None` if `source` is another file.
    pub fn of_client(source: &str) -> Option<Self> {
        let command = command_of(source)?;
        let has_flag = |it: &Self| command.contains(&format!("{}`", it.flag()));
        Some([Self::Dates, Self::Exact].into_iter().find(has_flag).unwrap_or(Self::Loose))
    }

    fn flag(self) -> &'static str {
        match self {
            Self::Loose => "",
            Self::Exact => " --exact",
            Self::Dates => " --dates",
        }
    }

    fn is_exact(self) -> bool {
        self != Self::Loose
    }

    /// Returns true if the client has a date in place of this type.
    fn is_date(self, definition: &Definition) -> bool {
        self == Self::Dates && definition.is_timestamp()
    }
}

impl Schema {
    /// Returns the source of a typed client.
    ///
    /// # Errors
    /// The schema has a type or a name that no client can have.
    pub fn client(&self, language: Language, precision: Precision) -> Result<String, Error> {
        self.check().map_err(Error::NoClient)?;
        Ok(match language {
            Language::TypeScript => typescript::client(self, precision, false),
            Language::React => typescript::client(self, precision, true),
            Language::Python => python::client(self, precision),
        })
    }

    /// Returns the places whose type depends on the [`Precision`], such as `Job.id`.
    pub fn loose_places(&self, language: Language) -> Vec<String> {
        let mut places = Vec::new();
        self.visit(&mut |place, ty| {
            let is_loose = match ty {
                Type::All(_) => true,
                Type::Tuple(_) => language == Language::Python,
                _ => language != Language::Python && is_wide(ty),
            };
            if is_loose && !places.iter().any(|known| known == place) {
                places.push(place.to_owned());
            }
        });
        places
    }

    fn payloads(&self) -> [(&'static str, &Type); 5] {
        [
            ("command", &self.command),
            ("response", &self.response),
            ("query", &self.query),
            ("answer", &self.answer),
            ("request", &self.request),
        ]
    }

    /// Returns the payloads, the named types, the results, the fields of errors, and the types of jobs.
    fn roots(&self) -> impl Iterator<Item = (&str, &Type)> {
        let named = self.types.iter().map(|(name, definition)| (name.as_str(), &definition.ty));
        let results = self.results.iter().map(|((_, name), ty)| (name.as_str(), ty));
        let errors = self.errors.iter().map(|error| (error.name.as_str(), &error.fields));
        let jobs =
            self.jobs.iter().flat_map(|(name, job)| [(&**name, &job.payload), (name, &job.result)]);
        self.payloads().into_iter().chain(named).chain(results).chain(errors).chain(jobs)
    }

    /// Calls `visitor` with each type and its place.
    fn visit(&self, visitor: &mut dyn FnMut(&str, &Type)) {
        fn visit(place: &str, ty: &Type, visitor: &mut dyn FnMut(&str, &Type)) {
            visitor(place, ty);
            if let Type::Object(fields) = ty {
                for field in fields {
                    visit(&format!("{place}.{}", field.name), &field.ty, visitor);
                }
            } else {
                children(ty).into_iter().for_each(|child| visit(place, child, visitor));
            }
        }
        self.roots().for_each(|(place, ty)| visit(place, ty, visitor));
    }

    /// Returns the type that a call of `operation` returns. If a variant of the response or answer
    /// contains the type, returns this variant too.
    fn returned<'a>(
        &'a self,
        kind: Kind,
        operation: &Operation<'_>,
    ) -> (Option<&'a str>, &'a Type) {
        match self.result_of(operation, kind.result().of(self)) {
            Some(result) => (Some(result.name), result.argument.unwrap_or(&Type::Null)),
            None => (None, self.result(kind, operation)),
        }
    }

    /// Returns a line `"KIND/NAME": PATH,` for each function with a key, which is valid in both languages.
    fn key_paths(&self, indentation: &str) -> String {
        let mut lines = String::new();
        for (kind, operations) in [("command", self.commands()), ("query", self.queries())] {
            for Operation { name, variant, .. } in operations {
                let Some(path) = &variant.key else { continue };
                let name = quoted(&format!("{kind}/{name}"));
                let path = Vec::from_iter(path.iter().map(|step| quoted(step))).join(", ");
                lines += &format!("{indentation}{name}: [{path}],\n");
            }
        }
        if lines.is_empty() { lines } else { format!("\n{lines}") }
    }

    /// Returns the name for the class of an error. It must not hide a class of either language.
    pub(crate) fn error_class(&self, error: &NamedError) -> String {
        let name = error.name.to_upper_camel_case();
        let name = format!("{}Error", name.strip_suffix("Error").unwrap_or(&name));
        if python::may_be_built_in(&name) || ERROR_CLASSES.contains(&name.as_str()) {
            return self.name.to_upper_camel_case() + &name;
        }
        name
    }
}

/// Returns the types that are written within a type.
fn children(ty: &Type) -> Vec<&Type> {
    match ty {
        Type::List(item) | Type::Map(item) => vec![item],
        Type::Tuple(items) | Type::All(items) => items.iter().collect(),
        Type::Object(fields) => fields.iter().map(|field| &field.ty).collect(),
        Type::OneOf(variants) => variants.iter().map(|variant| &variant.ty).collect(),
        _ => Vec::new(),
    }
}

/// Returns true for an integer that may be too large for a float.
fn is_wide(ty: &Type) -> bool {
    matches!(ty, Type::Integer { min, max } if *min < -SAFE_INTEGER_MAX || *max > SAFE_INTEGER_MAX)
}

fn has_required(fields: &[Field]) -> bool {
    fields.iter().any(|field| field.is_required)
}

/// Joins different types with `|`. `never` is the type without values.
fn union(types: impl IntoIterator<Item = String>, never: &str) -> String {
    let mut different = Vec::new();
    for ty in types {
        if !different.contains(&ty) {
            different.push(ty);
        }
    }
    if different.is_empty() { never.to_owned() } else { different.join(" | ") }
}

/// Returns a string literal that is valid in both languages.
fn quoted(text: &str) -> String {
    let json = serde_json::Value::from(text).to_string();
    json.replace('\u{2028}', "\\u2028").replace('\u{2029}', "\\u2029")
}

/// Returns the lines of a text for a comment, without characters that could end it.
fn comment_lines(text: &str) -> Vec<String> {
    let is_special = |char: char| char.is_control() || matches!(char, '\u{2028}' | '\u{2029}');
    text.lines().map(|line| line.replace(is_special, " ").trim_end().to_owned()).collect()
}

/// Returns the first sentence of a client.
fn heading(schema: &Schema, language: &str, precision: Precision) -> String {
    let module = comment_lines(&format!("{} {}", schema.name, schema.version)).join(" ");
    let flag = precision.flag();
    format!("Client of {module}, written by `quorate generate {language}{flag}`. Do not edit.")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn schema(command: Value, types: Value) -> Schema {
        let document = json!({
            "name": "test", "version": "0.1.0", "command": command, "response": null,
            "query": null, "answer": null, "request": null, "$defs": types,
        });
        Schema::parse(document.to_string().as_bytes()).expect("the schema is valid")
    }

    #[test]
    fn loose_places_depend_on_the_language() {
        let wide = json!({ "type": "integer", "format": "uint64" });
        let job = json!({ "type": "object", "properties": {
            "id": wide,
            "attempt": { "type": "integer", "format": "int64", "minimum": 0, "maximum": 9 },
            "pair": { "type": "array", "prefixItems": [true, true] },
            "tags": { "type": "object", "properties": { "a": true }, "additionalProperties": true },
            "next": { "$ref": "#/$defs/Job" },
        } });
        let schema = schema(json!({ "anyOf": [wide, wide] }), json!({ "Job": job }));
        assert_eq!(schema.loose_places(Language::TypeScript), ["command", "Job.id", "Job.tags"]);
        assert_eq!(schema.loose_places(Language::Python), ["Job.pair", "Job.tags"]);
    }

    #[test]
    fn schema_without_a_client_is_refused_with_the_cause() {
        let named = json!({ "$ref": "#/$defs/A" });
        let object = |field: &Value| json!({ "type": "object", "properties": { "a": field } });
        let flattened = json!({ "allOf": [named, object(&json!(true))] });
        let many = vec![json!({ "oneOf": [object(&json!(true)), object(&json!(false))] }); 20];
        for (command, types, cause) in [
            (&named, json!({}), "command refers to the type `A`, which does not exist"),
            (&named, json!({ "A": { "anyOf": [named, { "type": "null" }] } }), "`A` is its own"),
            (&named, json!({ "A": object(&flattened) }), "A is too complex"),
            (&json!({ "allOf": many }), json!({}), "command is too complex"),
            (&json!({ "enum": ["a", ".."] }), json!({}), "a URL cannot have the name `..`"),
        ] {
            let client = schema(command.clone(), types).client(Language::Python, Precision::Loose);
            let error = client.err().map(|error| error.to_string()).unwrap_or_default();
            assert!(error.contains(cause), "{cause}: {error}");
        }
    }

    #[test]
    fn only_the_timestamps_of_the_libraries_become_dates_and_only_if_asked_for() {
        let libraries = [
            include_str!("../../../guest-sdk/src/session.rs"),
            include_str!("../../../guest-js/sdk/types/numbers.ts"),
        ];
        for (library, description) in libraries.into_iter().zip(crate::timestamps::TIMESTAMPS) {
            assert!(library.contains(description), "{description}");
            let types = json!({
                "Time": { "type": "integer", "format": "uint64", "description": description },
                "Timestamp": { "type": "integer", "format": "uint64", "description": "Seconds." },
            });
            let schema = schema(json!({ "$ref": "#/$defs/Time" }), types);
            for (language, precision, time, own) in [
                (Language::TypeScript, Precision::Loose, "Time = number;", "Timestamp = number;"),
                (Language::TypeScript, Precision::Exact, "Time = bigint;", "Timestamp = bigint;"),
                (Language::TypeScript, Precision::Dates, "Time = QuorateDate;", "stamp = bigint;"),
                (Language::Python, Precision::Exact, "Time: TypeAlias = \"int", "Alias = \"int"),
                (Language::Python, Precision::Dates, "Time: TypeAlias = _date", "Alias = \"int"),
            ] {
                let client = schema.client(language, precision).expect("it has a client");
                assert!(client.contains(time) && client.contains(own), "{time}");
                assert_eq!(client.contains("\"#Time\": \"date\""), precision == Precision::Dates);
                assert_eq!(Precision::of_client(&client), Some(precision));
            }
        }
    }

    #[test]
    fn command_named_live_keeps_its_name() {
        let schema = schema(json!({ "enum": ["live"] }), json!({}));
        for (language, command, query) in [
            (Language::TypeScript, "  live(options?: Options)", "  live_(query: "),
            (Language::Python, "def live(\n        self,\n        *,", "def live_("),
        ] {
            let client = schema.client(language, Precision::Loose).expect("it has a client");
            assert!(client.contains(command) && client.contains(query), "{language:?}");
        }
    }

    #[test]
    fn only_a_module_with_keys_has_methods_for_partitions() {
        let variant = |name: &str, key: Value| json!({ "type": "object", "properties": { name: true }, "required": [name], "x-key": key });
        let keyed = [variant("pay", json!(["to", "id"])), variant("partitions", json!([]))];
        let keyed = schema(json!({ "oneOf": keyed }), json!({}));
        let plain = schema(json!({ "oneOf": [variant("pay", Value::Null)] }), json!({}));
        for (language, one, all) in [
            (
                Language::TypeScript,
                "  partition(number: number): Test {",
                "  partitions_(): Test[]",
            ),
            (Language::Python, "def partition(self, number", "def partitions_(self) -> list[Self]"),
        ] {
            let client = keyed.client(language, Precision::Exact).expect("it has a client");
            for expected in
                [one, all, r#""command/pay": ["to", "id"],"#, r#""command/partitions": [],"#]
            {
                assert!(client.contains(expected), "{expected}");
            }
            let client = plain.client(language, Precision::Exact).expect("it has a client");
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
                "self._work(\"send-mails\", handler, concurrency, has_result=False)",
            ),
        ] {
            let client = schema.client(language, Precision::Exact).expect("it has a client");
            assert!(client.contains(expected), "{expected}");
        }
    }

    #[test]
    fn variants_with_a_tag_are_not_commands_of_their_own() {
        let variant = |name| {
            let properties = json!({ "kind": { "const": name } });
            json!({ "type": "object", "properties": properties, "required": ["kind"] })
        };
        let schema = schema(json!({ "oneOf": [variant("on"), variant("off")] }), json!({}));
        assert_eq!(schema.commands(), []);
    }
}
