//! Assembles a client in Python: the runtime, the module's types, and its classes.
//!
//! The *runtime* is the code in `client/python/`, which is the same for all modules.
//!
//! For a module `kv`, the file has the blocking class `Kv` and the class `AsyncKv` for asyncio. Each
//! command is a method of these classes. Queries, live queries, feeds and workers are *groups*: classes of
//! their own, which a program reaches through a property, as in `kv.query.get(…)`.
//!
//! A `Scope` hands out names, and appends `_` to one that is taken: beside a command `live`, the property for live
//! queries is `live_`. Programs rely on these names, so this file must keep choosing them in the same order.

use std::fmt::Write as _;

use heck::ToUpperCamelCase as _;
use quorate_core::module::PayloadKind;
use quorate_schema::{Schema, Type};

use crate::names::Scope;
use crate::python_methods::{
    Method, RuntimeMethod, Style, WorkerMethod, feed_methods, named_functions, unnamed_command,
    unnamed_query,
};
use crate::python_names::{PROPERTY, imports_for};
use crate::python_types::{PythonTypes, docstring};
use crate::runtime::{self, fill};
use crate::runtime_file::{RELEASE, RuntimeImport};
use crate::source_text::{inner_table, quoted, table_body};
use crate::{ClientOptions, Language, Precision, heading, key_path_entries, shapes, visit};

/// The public names of the runtime. A client that imports its runtime exports them again.
const PUBLIC_NAMES: [&str; 5] = ["ABSENT", "ADVICE", "SILENCE_MAX", "Quorate", "QuorateError"];
/// The other names of the runtime that generated code uses.
const SHARED_NAMES: [&str; 10] = [
    "_Answer",
    "_Ask",
    "_AsyncAsk",
    "_AsyncLive",
    "_AsyncQuorate",
    "_Deadline",
    "_given",
    "_JobAttempt",
    "_Live",
    "_ModuleTypes",
];

/// Returns the file of a runtime that clients import.
pub(super) fn runtime_file(heading: &str) -> String {
    // A command may have the name of such a method. So each client declares the method under a name that is free.
    let runtime = fill(&runtime::python(&[]), "def close_session", "def _close_session");
    let runtime = fill(&runtime, "def session_deadline", "def _session_deadline");
    format!("{}\n{runtime}\n\n{}", docstring(heading, ""), runtime::python_release_check())
}

/// Returns the whole file of a client.
pub(super) fn client(schema: &Schema, options: &ClientOptions) -> String {
    let mut types = PythonTypes::new(schema, options.precision);
    let mut command_names = Scope::default();
    let class = ClientClass::plan(&mut types, &mut command_names);
    // If a command is called `close_session`, the runtime's method of that name becomes `close_session_`.
    let close = command_names.add("close_session");
    let deadline = command_names.add("session_deadline");

    // The definitions of the types come first, and then the client's class in each of its two styles.
    let mut code = types.take_definitions();
    let mut targets = String::new();
    for style in [Style::Blocking, Style::Asyncio] {
        let name = class_name(&mut types, &class.name, style);
        let further_methods = match options.runtime {
            Some(_) => session_methods(&close, &deadline, style),
            None => String::new(),
        };
        code += &class.source(&mut types, &name, style, &further_methods);
        targets += &format!("{name}._types = ");
    }
    let module_types = module_types(schema, options.precision, &class.errors);

    let heading = docstring(&heading(schema, options), "");
    match &options.runtime {
        Some(import) => {
            let code = format!("{code}\n\n{targets}{module_types}\n");
            format!("{heading}\n{}{code}", import_statements(import, &code))
        }
        None => {
            let runtime = runtime::python(&imports_for(&code));
            let runtime =
                fill(&fill(&runtime, "close_session", &close), "session_deadline", &deadline);
            // Here the types also serve a program that uses the class `Quorate` directly.
            format!("{heading}\n{runtime}\n{code}\n\n_Client._types = {module_types}\n")
        }
    }
}

/// Imports the names that `code` uses. Checks the release first, because a different runtime may lack some of them.
fn import_statements(import: &RuntimeImport, code: &str) -> String {
    let words = Scope::of_code(code, &[]).taken;
    // Type checkers take `X as X` for an export.
    let mut names = Vec::from(PUBLIC_NAMES.map(|name| format!("{name} as {name}")));
    names.extend(SHARED_NAMES.into_iter().filter(|name| words.contains(*name)).map(str::to_owned));
    let standard = runtime::python_imports(&imports_for(code));
    let runtime = import.as_str();
    let release = quoted(RELEASE);
    let names = table_body(&names, "    ");
    format!(
        "{standard}
from {runtime} import _require_release

_require_release({release})

from {runtime} import (  # noqa: E402{names})
"
    )
}

/// Returns the methods that [`runtime_file`] leaves to the client.
fn session_methods(close: &str, deadline: &str, style: Style) -> String {
    let definition = if style == Style::Asyncio { "async def" } else { "def" };
    let wait = if style == Style::Asyncio { "await " } else { "" };
    format!(
        r#"
    {definition} {deadline}(self) -> _Deadline:
        """Returns the deadline of the open session. Use a lock of the session only until then."""
        return {wait}self._session_deadline()

    {definition} {close}(self) -> None:
        """Ends `requests()`, and closes the session. The module releases its locks and jobs at once."""
        {wait}self._close_session()
"#
    )
}

/// Returns the value of `_ModuleTypes` in `client/python/quorate_client/module_types.py`.
fn module_types(schema: &Schema, precision: Precision, errors: &[String]) -> String {
    let table = |entries: &[String]| inner_table(entries, "    ");
    let mut shapes = Vec::new();
    if needs_shapes(schema, precision) {
        shapes = shapes::entries(schema, Language::Python, precision);
    }
    let fields = [
        format!("shapes={}", table(&shapes)),
        format!("key_paths={}", table(&key_path_entries(schema))),
        format!("request_kinds={}", table(shapes::request_kinds(schema).as_slice())),
        format!("errors={}", table(errors)),
    ];
    format!("_ModuleTypes({})", table_body(&fields, "    "))
}

/// Returns true if the runtime must convert any values. Python's `json` decodes all types but two: it returns a list
/// for a tuple, and an integer for a date. `precision` says whether the client has dates.
fn needs_shapes(schema: &Schema, precision: Precision) -> bool {
    let mut has_tuples = false;
    visit(schema, &mut |_, ty| has_tuples |= matches!(ty, Type::Tuple(_)));
    let has_dates = schema.types.values().any(|definition| precision.is_date(definition));
    has_dates || has_tuples
}

/// The content of a client's class, which is the same in both styles: blocking and asyncio.
struct ClientClass {
    /// The name of the blocking class.
    name: String,
    /// The Python type of the module's commands.
    command_type: String,
    /// The Python type of the requests that the module sends to clients.
    request_type: String,
    /// A method for each command. If `queries` is `None`, also one method that takes any query, and its live version.
    methods: Vec<Method>,
    /// `None` without partition keys.
    partition_methods: Option<PartitionMethods>,
    /// A method for each variant of the module's query type. `None` if that type is not an enum.
    queries: Option<NamedQueries>,
    /// The methods that run a worker, one for each of the module's job queues. `None` if its schema declares none.
    workers: Option<Workers>,
    /// `None` if no query reads a feed.
    feeds: Option<Feeds>,
    /// The code and the class of each named error, as entries of a dictionary.
    errors: Vec<String>,
}

struct NamedQueries {
    /// The name of the group's blocking class.
    class: String,
    /// The client's property for the live queries, usually `live`.
    live_property: String,
    methods: Vec<Method>,
}

struct Workers {
    /// The client's property for the workers, usually `work`.
    property: String,
    methods: Vec<WorkerMethod>,
}

struct Feeds {
    /// The client's property for the feeds, usually `follow`.
    property: String,
    methods: Vec<Method>,
}

impl ClientClass {
    /// Chooses the names of all members, and defines the types that they use. Adds the names of the commands to
    /// `command_names`.
    fn plan(types: &mut PythonTypes<'_>, command_names: &mut Scope) -> Self {
        let schema = types.schema;
        let name = types.add_name(&schema.name.to_upper_camel_case());
        let command_type = types.inline(&schema.command, "Command");
        let request_type = types.inline(&schema.request, "Request");

        let mut methods = named_functions(types, PayloadKind::Command, command_names);
        // If the commands are not an enum, one method takes all of them.
        if methods.is_empty() {
            methods.push(unnamed_command(types, &command_type));
        }

        // The commands have chosen their names first. The other members must avoid these, and also the names of types,
        // which they would hide inside the class.
        let mut member_names = command_names.clone();
        for type_name in types.named_types() {
            member_names.reserve(type_name);
        }

        let live_name = member_names.add("live");
        let queries = if schema.queries().is_empty() {
            let query = unnamed_query(types);
            let live_query = query.live_with_name(live_name);
            methods.extend([query, live_query]);
            None
        } else {
            Some(NamedQueries {
                class: types.add_name(&format!("{name}Queries")),
                live_property: live_name,
                methods: named_functions(types, PayloadKind::Query, &mut Scope::default()),
            })
        };

        let mut errors = Vec::new();
        for error in &schema.errors {
            errors.push(format!("{}: {}", error.code, types.define_error(error)));
        }
        let workers = if schema.jobs.is_empty() {
            None
        } else {
            Some(Workers { property: member_names.add("work"), methods: WorkerMethod::all(types) })
        };
        let partition_methods = if key_path_entries(schema).is_empty() {
            None
        } else {
            Some(PartitionMethods::named_in(&mut member_names))
        };
        let feeds = (queries.as_ref().map(|queries| feed_methods(types, &queries.methods)))
            .filter(|methods| !methods.is_empty())
            .map(|methods| Feeds { property: member_names.add("follow"), methods });
        Self {
            name,
            command_type,
            request_type,
            methods,
            partition_methods,
            queries,
            workers,
            feeds,
            errors,
        }
    }

    /// Returns `class` in one style, with `further_methods`, and followed by the classes of its groups.
    fn source(
        &self,
        types: &mut PythonTypes<'_>,
        class: &str,
        style: Style,
        further_methods: &str,
    ) -> String {
        let groups = self.groups(types, class, style);

        let mut base = "Quorate";
        let mut description =
            format!("Calls the module {} through any node of its cluster", types.schema.name);
        if style == Style::Asyncio {
            base = "_AsyncQuorate";
            description += ", with asyncio";
        }
        description.push('.');
        let command = quoted(&self.command_type);
        let request = quoted(&self.request_type);

        let mut source = String::new();
        let _ = writeln!(source, "\n\nclass {class}({base}[{command}, {request}]):");
        source += &docstring(&description, "    ");
        for method in &self.methods {
            source += &method.source(style);
        }
        if let Some(partition_methods) = &self.partition_methods {
            source += &partition_methods.source(style);
        }
        for group in &groups {
            source += &group.property_source();
        }
        source += further_methods;
        for group in &groups {
            source += &group.class_source(class, style);
        }
        source
    }

    /// Returns the groups of `client_class`, and reserves the names of their classes.
    fn groups(&self, types: &mut PythonTypes<'_>, client_class: &str, style: Style) -> Vec<Group> {
        let mut groups = Vec::new();
        if let Some(queries) = &self.queries {
            groups.push(Group {
                property: "query".to_owned(),
                noun: "queries",
                class: class_name(types, &queries.class, style),
                target: RuntimeMethod::Ask,
                methods: queries.methods.clone(),
            });
            groups.push(Group {
                property: queries.live_property.clone(),
                noun: "live queries",
                class: types.add_name(&format!("{client_class}LiveQueries")),
                target: RuntimeMethod::Live,
                methods: queries.methods.iter().map(Method::live).collect(),
            });
        }
        if let Some(workers) = &self.workers {
            groups.push(Group {
                property: workers.property.clone(),
                noun: "workers",
                class: types.add_name(&format!("{client_class}Work")),
                target: RuntimeMethod::Work,
                methods: workers.methods.iter().map(|worker| worker.in_style(style)).collect(),
            });
        }
        if let Some(feeds) = &self.feeds {
            groups.push(Group {
                property: feeds.property.clone(),
                noun: "feeds",
                class: types.add_name(&format!("{client_class}Feeds")),
                target: RuntimeMethod::Follow,
                methods: feeds.methods.clone(),
            });
        }
        groups
    }
}

/// Returns the name of a class in one style, such as `Kv` or `AsyncKv`. [`ClientClass::plan`] has reserved the first
/// name already. The second is reserved here.
fn class_name(types: &mut PythonTypes<'_>, blocking_name: &str, style: Style) -> String {
    match style {
        Style::Blocking => blocking_name.to_owned(),
        Style::Asyncio => types.add_name(&format!("Async{blocking_name}")),
    }
}

/// A class with the queries, the live queries, the feeds or the workers of a client.
struct Group {
    /// The client's property that returns the group.
    property: String,
    /// The word for the methods in docstrings, such as "live queries".
    noun: &'static str,
    class: String,
    /// The client's method that all methods of the group call.
    target: RuntimeMethod,
    methods: Vec<Method>,
}

impl Group {
    fn property_source(&self) -> String {
        let Self { property, noun, class, .. } = self;
        format!(
            r#"
    @{PROPERTY}
    def {property}(self) -> {class}:
        """The {noun}."""
        return {class}(self)
"#
        )
    }

    /// Returns the group's class. Its constructor copies one method of the client: `self.NAME = client.NAME`. So a
    /// generated method can call `self.NAME(…)`, whether it belongs to the client or to a group.
    fn class_source(&self, client_class: &str, style: Style) -> String {
        let Self { noun, class, .. } = self;
        let target = self.target.name();
        let mut source = format!(
            r#"

class {class}:
    """The {noun} of `{client_class}`."""

    def __init__(self, client: {client_class}) -> None:
        self.{target} = client.{target}
"#
        );
        for method in &self.methods {
            source += &method.source(style);
        }
        source
    }
}

/// The names of the methods that choose partitions, for a module with partition keys.
struct PartitionMethods {
    partition: String,
    partition_of: String,
    partitions: String,
    each_partition: String,
}

impl PartitionMethods {
    fn named_in(member_names: &mut Scope) -> Self {
        Self {
            partition: member_names.add("partition"),
            partition_of: member_names.add("partition_of"),
            partitions: member_names.add("partitions"),
            each_partition: member_names.add("each_partition"),
        }
    }

    fn source(&self, style: Style) -> String {
        let Self { partition, partition_of, partitions, each_partition } = self;
        let is_asyncio = style == Style::Asyncio;
        let definition = if is_asyncio { "async def" } else { "def" };
        let ask_type = if is_asyncio { "_AsyncAsk" } else { "_Ask" };
        let wait = if is_asyncio { "await " } else { "" };
        format!(
            r#"
    def {partition}(self, number: int) -> Self:
        """Returns a client for one partition. The first has the number 1."""
        return self._partition(number)

    def {partition_of}(self, key: str | int) -> Self:
        """Returns a client for the partition that has a key. It follows the key after a split."""
        return self._partition_of(key)

    def {partitions}(self) -> list[Self]:
        """Returns a client for each partition that this client knows."""
        return self._partitions()

    {definition} {each_partition}(self, ask: {ask_type}[Self, _Answer]) -> list[_Answer]:
        """Runs queries in each partition. If one has been split, `ask` runs again for both halves."""
        return {wait}self._each_partition(ask)
"#
        )
    }
}
