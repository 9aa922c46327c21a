//! Writes the methods of a client in Python, for commands, queries and workers.
//!
//! Every method only passes its arguments on to the *runtime*, the code in `client/python/` that is the same for all modules.
//! The fields of a command or query become keyword parameters, as in `kv.set(key="a", value="b")`:
//!
//! ```text
//! def set(self, *, key: str, value: str, idempotency_key: str | None = None) -> None:
//!     self._call("/set", {"key": key, "value": value}, "done", idempotency_key)
//! ```
//!
//! Here `"/set"` is the path, and the dictionary is the *content*, the value that is sent. The module's response is an
//! enum, and `"done"` names the variant from which the runtime takes the result.

use heck::ToUpperCamelCase as _;
use quorate_core::module::PayloadKind;
use quorate_schema::{Field, Operation, Type, path_segment};

use crate::merge::{Form, merge};
use crate::names::Scope;
use crate::python_names::variable_name;
use crate::python_types::{PythonTypes, docstring};
use crate::returned;
use crate::source_text::quoted;

/// The last parameter of each command.
const IDEMPOTENCY_KEY: &str = "idempotency_key: str | None = None";
/// In a list of parameters, this marks the rest as keyword parameters.
const KEYWORDS_FOLLOW: &str = "*";

/// A generated file has a client class in each style.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Style {
    Blocking,
    Asyncio,
}

/// The method in the runtime's `client.py` that a generated method calls.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RuntimeMethod {
    /// Runs a command.
    Call,
    /// Answers a query.
    Ask,
    /// Begins a live query.
    Live,
    /// Follows a feed.
    Follow,
    /// Runs a worker for jobs.
    Work,
}

impl RuntimeMethod {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Call => "_call",
            Self::Ask => "_ask",
            Self::Live => "_live",
            Self::Follow => "_follow",
            Self::Work => "_work",
        }
    }

    /// Returns true if the method returns an iterator at once, and so is not a coroutine in either style.
    fn returns_iterator(self) -> bool {
        matches!(self, Self::Live | Self::Follow)
    }
}

/// A generated method, which can be written in either [`Style`].
#[derive(Clone)]
pub(super) struct Method {
    name: String,
    description: Option<String>,
    parameters: Vec<String>,
    /// The type of the result.
    result: String,
    target: RuntimeMethod,
    /// The arguments for `target`.
    arguments: String,
}

impl Method {
    /// Returns the live form of a query.
    pub(super) fn live(&self) -> Self {
        Self { target: RuntimeMethod::Live, ..self.clone() }
    }

    /// Returns the live form of the method from [`unnamed_query`]. Both are in the same class, so
    /// this one needs its own name.
    pub(super) fn live_with_name(&self, name: String) -> Self {
        let description = Some("Answers a query now, and whenever the answer changes.".to_owned());
        Self { name, description, ..self.live() }
    }

    /// Turns the method of a query into that of a command, which also takes an idempotency key.
    fn into_command(mut self) -> Self {
        if !self.parameters.iter().any(|parameter| parameter == KEYWORDS_FOLLOW) {
            self.parameters.push(KEYWORDS_FOLLOW.to_owned());
        }
        self.parameters.push(IDEMPOTENCY_KEY.to_owned());
        self.arguments += ", idempotency_key";
        self.target = RuntimeMethod::Call;
        self
    }

    pub(super) fn source(&self, style: Style) -> String {
        let keyword = if self.is_coroutine(style) { "async def" } else { "def" };
        let result = self.return_annotation(style);
        let body = self.body(style);
        let parameters = if self.parameters.is_empty() {
            "self".to_owned()
        } else {
            format!("\n        self,\n        {},\n    ", self.parameters.join(",\n        "))
        };
        let description = match &self.description {
            Some(description) => docstring(description, "        "),
            None => String::new(),
        };
        let name = &self.name;
        format!("\n    {keyword} {name}({parameters}) -> {result}:\n{description}        {body}\n")
    }

    fn is_coroutine(&self, style: Style) -> bool {
        style == Style::Asyncio && !self.target.returns_iterator()
    }

    fn return_annotation(&self, style: Style) -> String {
        let result = &self.result;
        match (self.target, style) {
            (RuntimeMethod::Live, Style::Blocking) => format!("_Live[{result}]"),
            (RuntimeMethod::Live, Style::Asyncio) => format!("_AsyncLive[{result}]"),
            (RuntimeMethod::Follow, Style::Blocking) => {
                format!("abc.Generator[{result}, None, None]")
            }
            (RuntimeMethod::Follow, Style::Asyncio) => {
                format!("abc.AsyncGenerator[{result}, None]")
            }
            _ => result.clone(),
        }
    }

    /// Returns the only statement of the method.
    fn body(&self, style: Style) -> String {
        let mut call = format!("self.{}({})", self.target.name(), self.arguments);
        if self.target.returns_iterator() {
            return format!("return {call}");
        }
        if self.is_coroutine(style) {
            call = format!("await {call}");
        }
        match self.result.as_str() {
            "None" => call,
            // The runtime returns `Any`, so only other types need a cast.
            "Any" => format!("return {call}"),
            other => format!("return cast({}, {call})", quoted(other)),
        }
    }
}

/// Returns a method for each named command, or for each named query. `names` has the names that are already taken,
/// and gets those of the new methods.
pub(super) fn named_functions(
    types: &mut PythonTypes<'_>,
    kind: PayloadKind,
    names: &mut Scope,
) -> Vec<Method> {
    let schema = types.schema;
    let mut methods = Vec::new();
    for operation in schema.operations_of(kind) {
        let returned = returned(schema, kind, &operation);
        // `inline` writes a type in Python. If that needs a new `TypedDict`, it is named after the hint.
        let result_hint = format!("{}Result", operation.name.to_upper_camel_case());
        let result = types.inline(returned.ty, &result_hint);
        // The runtime unwraps the result from this variant of the response or answer.
        let variant = match returned.variant {
            Some(name) => quoted(name),
            None => "None".to_owned(),
        };
        let Input { parameters, content } = Input::of(types, &operation);
        let method = Method {
            name: names.add(variable_name(operation.name)),
            description: operation.variant.description.clone(),
            parameters,
            result,
            target: RuntimeMethod::Ask,
            arguments: format!("\"/{}\", {content}, {variant}", path_segment(operation.name)),
        };
        methods.push(if kind == PayloadKind::Command { method.into_command() } else { method });
    }
    methods
}

/// Returns a method for each query that reads a feed. `queries` has the methods of all queries, in their order.
pub(super) fn feed_methods(types: &mut PythonTypes<'_>, queries: &[Method]) -> Vec<Method> {
    let schema = types.schema;
    let mut methods = Vec::new();
    for (query, method) in schema.queries().iter().zip(queries) {
        let Some(event) = schema.feed_event(query) else { continue };
        let result = types.inline(&event, &format!("{}Event", query.name.to_upper_camel_case()));
        methods.push(Method { result, target: RuntimeMethod::Follow, ..method.clone() });
    }
    methods
}

/// Returns the method `run`, for a module whose commands have no names. The names are the variants of an enum, so
/// these commands have some other type, such as a struct.
pub(super) fn unnamed_command(types: &mut PythonTypes<'_>, command_type: &str) -> Method {
    let schema = types.schema;
    Method {
        name: "run".to_owned(),
        description: Some("Runs a command.".to_owned()),
        parameters: vec![
            format!("command: {command_type}"),
            KEYWORDS_FOLLOW.to_owned(),
            IDEMPOTENCY_KEY.to_owned(),
        ],
        result: types.inline(&schema.response, "Response"),
        target: RuntimeMethod::Call,
        arguments: "\"\", command, None, idempotency_key".to_owned(),
    }
}

/// Returns the method `query`, for a module whose queries have no names.
pub(super) fn unnamed_query(types: &mut PythonTypes<'_>) -> Method {
    let schema = types.schema;
    let result = types.inline(&schema.answer, "Answer");
    let mut parameters = Vec::new();
    let mut content = "None";
    if *schema.resolve(&schema.query) != Type::Null {
        parameters.push(format!("query: {}", types.inline(&schema.query, "Query")));
        content = "query";
    }
    Method {
        name: "query".to_owned(),
        description: Some("Answers a query.".to_owned()),
        parameters,
        result,
        target: RuntimeMethod::Ask,
        arguments: format!("\"\", {content}, None"),
    }
}

/// The parameters of a method, and the expression that builds the content of the call from them.
struct Input {
    parameters: Vec<String>,
    content: String,
}

impl Input {
    fn of(types: &mut PythonTypes<'_>, operation: &Operation<'_>) -> Self {
        let Some(argument) = operation.argument else {
            // For the runtime, `ABSENT` means "no value", which differs from `None`.
            return Self { parameters: Vec::new(), content: "ABSENT".to_owned() };
        };
        if let Some(object) = ArgumentObject::of(types, argument) {
            return Self::with_keywords(types, operation.name, &object);
        }
        let ty = types.inline(argument, &operation.name.to_upper_camel_case());
        Self { parameters: vec![format!("value: {ty}")], content: "value".to_owned() }
    }

    /// Gives each field a keyword parameter. With a required field `a` and an optional field `b`, the content is
    /// `{"a": a, **_given({"b": b})}`, where the runtime's `_given` drops `b` if the caller has left it out. If the
    /// object may have other keys, the parameter `extra` takes them as a dictionary.
    fn with_keywords(types: &mut PythonTypes<'_>, function: &str, object: &ArgumentObject) -> Self {
        let mut names = Scope::default();
        let mut parameters = Vec::new();
        // The entries of the dictionary that is sent.
        let mut entries = Vec::new();
        let mut optional_entries = Vec::new();
        let mut nullable_names = Vec::new();
        for field in &object.fields {
            let name_hint = format!("{function} {}", field.name).to_upper_camel_case();
            let ty = types.inline(&field.ty, &name_hint);
            let parameter = names.add(variable_name(&field.name));
            let entry = format!("{}: {parameter}", quoted(&field.name));
            if field.is_required {
                parameters.push(format!("{parameter}: {ty}"));
                entries.push(entry);
            } else if is_nullable(types, &field.ty) {
                // `None` is a value of this field, so it cannot stand for an absent one.
                parameters.push(format!("{parameter}: {ty} = ABSENT"));
                optional_entries.push(entry);
                nullable_names.push(quoted(&field.name));
            } else {
                parameters.push(format!("{parameter}: {ty} | None = None"));
                optional_entries.push(entry);
            }
        }
        if !optional_entries.is_empty() {
            entries.push(given_entries(&optional_entries, &nullable_names));
        }
        if let Some(other_values) = &object.other_keys {
            let ty =
                types.inline(other_values, &format!("{}Extra", function.to_upper_camel_case()));
            let parameter = names.add("extra");
            parameters.push(format!("{parameter}: dict[str, {ty}] | None = None"));
            // These come first, so that they cannot replace a field.
            entries.insert(0, format!("**({parameter} or {{}})"));
        }
        if !parameters.is_empty() {
            parameters.insert(0, KEYWORDS_FOLLOW.to_owned());
        }
        Self { parameters, content: format!("{{{}}}", entries.join(", ")) }
    }
}

/// Returns an expression that unpacks the optional entries that the caller has given, such as `**_given({"b": b})`.
/// The runtime's `_given` drops the entries that are `ABSENT`, and those that are `None` but not nullable.
fn given_entries(optional_entries: &[String], nullable_names: &[String]) -> String {
    let mut arguments = format!("{{{}}}", optional_entries.join(", "));
    if !nullable_names.is_empty() {
        arguments += &format!(", [{}]", nullable_names.join(", "));
    }
    format!("**_given({arguments})")
}

/// Returns true if `None` is a value of the type. `merge` returns a [`Form`] for each alternative of the type.
fn is_nullable(types: &PythonTypes<'_>, ty: &Type) -> bool {
    merge(types.schema, ty).iter().any(|form| matches!(form.ty, Type::Null | Type::Any))
}

/// The argument of a command or query, if it is a single object.
struct ArgumentObject {
    fields: Vec<Field>,
    /// Type of the values whose keys are not among the fields.
    other_keys: Option<Type>,
}

impl ArgumentObject {
    fn of(types: &PythonTypes<'_>, argument: &Type) -> Option<Self> {
        types.schema.fields(argument)?;
        // `merge` adds the parts from `#[serde(flatten)]`. A flattened enum gives one form for each of its variants,
        // and a single list of parameters cannot express those.
        let forms = merge(types.schema, argument);
        match &forms[..] {
            [Form { ty: Type::Object(fields), other_keys }] => {
                Some(Self { fields: fields.clone(), other_keys: other_keys.clone() })
            }
            _ => None,
        }
    }
}

/// The method that starts a worker for one kind of job. The type of its handler depends on the [`Style`].
pub(super) struct WorkerMethod {
    name: String,
    /// The name of the jobs in the module.
    jobs: String,
    payload_type: String,
    attempt_type: String,
    /// `None` if the module expects no result.
    result_type: Option<String>,
}

impl WorkerMethod {
    /// Returns a method for each kind of job, and defines the type `JobAttempt` for their handlers.
    pub(super) fn all(types: &mut PythonTypes<'_>) -> Vec<Self> {
        let attempt_type = types.add_name("JobAttempt");
        types.define_alias(&attempt_type, "_JobAttempt");
        let schema = types.schema;
        let mut names = Scope::default();
        let mut workers = Vec::new();
        for (jobs, job) in &schema.jobs {
            let prefix = jobs.to_upper_camel_case();
            let payload_type = types.inline(&job.payload, &format!("{prefix}Payload"));
            let result_type = match &job.result {
                Type::Null => None,
                result => Some(types.inline(result, &format!("{prefix}JobResult"))),
            };
            workers.push(Self {
                name: names.add(variable_name(jobs)),
                jobs: jobs.clone(),
                payload_type,
                attempt_type: attempt_type.clone(),
                result_type,
            });
        }
        workers
    }

    pub(super) fn in_style(&self, style: Style) -> Method {
        // If the module expects no result, the handler may return anything.
        let result = self.result_type.as_deref().unwrap_or("object");
        let returned = match style {
            Style::Blocking => result.to_owned(),
            Style::Asyncio => format!("abc.Awaitable[{result}]"),
        };
        let handler =
            format!("abc.Callable[[{}, {}], {returned}]", self.payload_type, self.attempt_type);
        let jobs = quoted(&self.jobs);
        let has_result = if self.result_type.is_some() { "True" } else { "False" };
        Method {
            name: self.name.clone(),
            description: Some(
                "Runs `handler` for each job, until SIGTERM. `time_limit` is in seconds."
                    .to_owned(),
            ),
            parameters: vec![
                format!("handler: {handler}"),
                KEYWORDS_FOLLOW.to_owned(),
                "concurrency: int = 1".to_owned(),
                "time_limit: float | None = None".to_owned(),
            ],
            result: "None".to_owned(),
            target: RuntimeMethod::Work,
            arguments: format!("{jobs}, handler, concurrency, time_limit, has_result={has_result}"),
        }
    }
}
