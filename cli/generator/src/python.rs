//! Assembles a client in Python: the runtime, the module's types, and its classes.
//!
//! The *runtime* is the code in `client-py/`, which is the same for all modules.
//!
//! For a module `kv`, the file has the blocking class `Kv` and the class `AsyncKv` for asyncio. Each
//! command is a method of these classes. Queries, live queries and workers are *groups*: classes of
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
    Method, RuntimeMethod, Style, WorkerMethod, named_functions, unnamed_command, unnamed_query,
};
use crate::python_names::{PROPERTY, imports_for};
use crate::python_types::{PythonTypes, docstring};
use crate::runtime::{self, fill, fill_table};
use crate::source_text::{quoted, table_body};
use crate::{Language, Precision, heading, key_path_entries, shapes, visit};

/// Returns the source of the client. `precision` has the flags `--exact` and `--dates` of `quorate generate`. With the
/// first, a tuple is a Python tuple instead of a list. With the second, a timestamp is a `datetime`, not an integer.
pub(super) fn client(schema: &Schema, precision: Precision) -> String {
    let mut types = PythonTypes::new(schema, precision);
    let mut command_names = Scope::default();
    let class = ClientClass::plan(&mut types, &mut command_names);

    // The definitions of the types come first, and then the client's class in each of its two styles.
    let mut code = types.take_definitions();
    for style in [Style::Blocking, Style::Asyncio] {
        code += &class.source(&mut types, style);
    }

    let runtime = runtime::python(&imports_for(&code));
    // The runtime has a method `close_session`. If a command has taken that name, the method becomes `close_session_`.
    let runtime = fill(&runtime, "close_session", &command_names.add("close_session"));
    let runtime = fill(&runtime, "session_deadline", &command_names.add("session_deadline"));
    let runtime = fill_in_types(&runtime, schema, precision);
    let heading = docstring(&heading(schema, Language::Python, precision), "");
    format!("{heading}\n{runtime}\n{code}")
}

/// Fills the tables in the runtime's source. `_KEY_PATHS` says for each function which argument selects the partition
/// (its *partition key*). `_SHAPES` describes the module's types, and is filled only if values must be converted.
fn fill_in_types(runtime: &str, schema: &Schema, precision: Precision) -> String {
    let key_paths = table_body(&key_path_entries(schema), "    ");
    let runtime = fill_table(runtime, "_KEY_PATHS: dict[str, list[str] | str] = {", &key_paths);
    let kinds = table_body(shapes::request_kinds(schema).as_slice(), "    ");
    let runtime = fill_table(&runtime, "_REQUEST_KINDS: dict[str, list[str]] = {", &kinds);
    if !needs_shapes(schema, precision) {
        return runtime;
    }
    let shapes = table_body(&shapes::entries(schema, Language::Python, precision), "    ");
    fill_table(&runtime, "_SHAPES: dict[str, Any] = {", &shapes)
}

/// Returns true if the runtime must convert any values. Python's `json` decodes all types but two: it returns a list
/// for a tuple, and an integer for a date. `precision` says whether the client promises these two types.
fn needs_shapes(schema: &Schema, precision: Precision) -> bool {
    let mut has_tuples = false;
    visit(schema, &mut |_, ty| has_tuples |= matches!(ty, Type::Tuple(_)));
    let has_dates = schema.types.values().any(|definition| precision.is_date(definition));
    has_dates || (has_tuples && precision.is_exact())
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

        for error in &schema.errors {
            types.define_error(error);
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
        Self { name, command_type, request_type, methods, partition_methods, queries, workers }
    }

    /// Returns the class in one style, followed by the classes of its groups.
    fn source(&self, types: &mut PythonTypes<'_>, style: Style) -> String {
        let class = class_name(types, &self.name, style);
        let groups = self.groups(types, &class, style);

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
        for group in &groups {
            source += &group.class_source(&class, style);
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

/// A class with the queries, the live queries or the workers of a client.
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
