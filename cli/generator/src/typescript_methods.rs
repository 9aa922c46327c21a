//! Writes the members of a client's class in TypeScript.
//!
//! Each command is a method of the class. Queries, live queries, feeds and workers are grouped in the
//! properties `query`, `live`, `follow` and `work`. A module with partition keys also gets methods that choose
//! partitions. Every method only passes its arguments on to the class `Quorate` in `client/typescript/src/client.ts`:
//!
//! ```text
//! set(args: { key: string; value: string }, options?: Options): Promise<void> {
//!   return this.call("/set", args, "done", options);
//! }
//! ```
//!
//! `"/set"` is the path, and `args` is the *content*, the value that is sent. The module's responses are an enum here,
//! and `"done"` is the variant with which `set` responds. `Quorate` returns only the value inside that variant.

use std::fmt::Write as _;

use heck::ToLowerCamelCase as _;
use quorate_core::module::PayloadKind;
use quorate_schema::{Field, Operation, Type, path_segment};

use crate::merge::merge;
use crate::names::{Scope, identifier};
use crate::source_text::quoted;
use crate::typescript_types::{TypeScriptTypes, doc_comment};
use crate::{key_path_entries, returned};

/// Members that every client has. The method for a command with one of these names ends with `_`.
const RESERVED_MEMBERS: &[&str] =
    &["constructor", "query", "session", "requests", "stream", "call", "ask"];

/// A way to call the queries of a module.
struct QueryMode {
    description: &'static str,
    /// The method of the class `Quorate` that runs the query.
    runtime_method: &'static str,
    options_type: &'static str,
    /// The generic type around the answer.
    wrapper_type: &'static str,
}

const ONCE: QueryMode = QueryMode {
    description: "Answers a query.",
    runtime_method: "ask",
    options_type: "Options",
    wrapper_type: "Promise",
};
const LIVE: QueryMode = QueryMode {
    description: "Answers a query now, and again whenever the answer changes.",
    runtime_method: "$live",
    options_type: "QuorateLiveOptions",
    wrapper_type: "QuorateLiveQuery",
};

/// Returns the body of the class, and adds the names of its members to `names`. `names.add` appends `_` to a name that
/// is taken. The commands come first, so a command `live` keeps its name, and the live queries become `live_`.
pub(super) fn class_members(types: &TypeScriptTypes<'_>, class: &str, names: &mut Scope) -> String {
    let mut text = commands(types, names);
    text += &queries(types, "query", &ONCE);
    text.push('\n');
    text += &queries(types, &names.add("live"), &LIVE);
    if !types.schema.jobs.is_empty() {
        text += &workers(types, &names.add("work"));
    }
    if !key_path_entries(types.schema).is_empty() {
        text += &partition_methods(class, names);
    }
    text + &feeds(types, names)
}

/// The parts of the method for one command or query.
struct Signature {
    parameters: String,
    /// The type of the result, without a promise around it.
    result: String,
    /// The arguments for the method of the class `Quorate`.
    arguments: String,
}

impl Signature {
    fn of(
        types: &TypeScriptTypes<'_>,
        kind: PayloadKind,
        operation: &Operation<'_>,
        options_type: &str,
    ) -> Self {
        let mut parameters = String::new();
        let mut content = "undefined";
        if let Some(argument) = operation.argument {
            content = if types.schema.fields(argument).is_some() { "args" } else { "value" };
            let default = if may_be_empty_object(types, argument) { " = {}" } else { "" };
            parameters = format!("{content}: {}{default}, ", types.inline(argument));
        }
        let returned = returned(types.schema, kind, operation);
        // The class `Quorate` unwraps the result from this variant of the response or answer.
        let variant = match returned.variant {
            Some(name) => quoted(name),
            None => "undefined".to_owned(),
        };
        let path = path_segment(operation.name);
        Self {
            parameters: format!("{parameters}options?: {options_type}"),
            result: result_type(types, returned.ty),
            arguments: format!("\"/{path}\", {content}, {variant}, options"),
        }
    }
}

/// Returns true if `{}` is a value of the type, so that the caller may leave the argument out.
fn may_be_empty_object(types: &TypeScriptTypes<'_>, ty: &Type) -> bool {
    let are_optional = |fields: &[Field]| fields.iter().all(|field| !field.is_required);
    // Check the object's own fields first. They do not include those that `#[serde(flatten)]` adds.
    if !types.schema.fields(ty).is_some_and(are_optional) {
        return false;
    }
    // `merge` joins the own and the flattened fields into one object, or into one for each variant of a flattened enum.
    // `{}` fits if any of these objects has no required field.
    let forms = merge(types.schema, ty);
    forms.iter().any(|form| matches!(&form.ty, Type::Object(fields) if are_optional(fields)))
}

fn result_type(types: &TypeScriptTypes<'_>, ty: &Type) -> String {
    match ty {
        Type::Null => "void".to_owned(),
        other => types.inline(other),
    }
}

/// Returns a method for each command. If the commands have no names, because their type is not an
/// enum, the only method is `run`.
fn commands(types: &TypeScriptTypes<'_>, names: &mut Scope) -> String {
    let schema = types.schema;
    let commands = schema.commands();
    if commands.is_empty() {
        let signature = Signature {
            parameters: format!("command: {}, options?: Options", types.inline(&schema.command)),
            result: result_type(types, &schema.response),
            arguments: "\"\", command, undefined, options".to_owned(),
        };
        return command_method("run", Some("Runs a command."), &signature);
    }
    let mut text = String::new();
    for command in &commands {
        let signature = Signature::of(types, PayloadKind::Command, command, "Options");
        let name = names.add(identifier(&command.name.to_lower_camel_case(), RESERVED_MEMBERS));
        text += &command_method(&name, command.variant.description.as_deref(), &signature);
    }
    text
}

fn command_method(name: &str, description: Option<&str>, signature: &Signature) -> String {
    let Signature { parameters, result, arguments } = signature;
    let comment = doc_comment(description, "  ");
    format!(
        "{comment}  {name}({parameters}): Promise<{result}> {{
    return this.call({arguments});
  }}

"
    )
}

/// Returns the property `member`, an object with a function for each query.
fn queries(types: &TypeScriptTypes<'_>, member: &str, mode: &QueryMode) -> String {
    let queries = types.schema.queries();
    if queries.is_empty() {
        return unnamed_query(types, member, mode);
    }
    let QueryMode { description, runtime_method, options_type, wrapper_type } = mode;
    let mut names = Scope::default();
    let mut text = format!("  /** {description} */\n  readonly {member} = {{\n");
    for query in &queries {
        let name = names.add(identifier(&query.name.to_lower_camel_case(), &[]));
        let Signature { parameters, result, arguments } =
            Signature::of(types, PayloadKind::Query, query, options_type);
        text += &doc_comment(query.variant.description.as_deref(), "    ");
        let _ = writeln!(text, "    {name}: ({parameters}): {wrapper_type}<{result}> =>");
        let _ = writeln!(text, "      this.{runtime_method}({arguments}),");
    }
    text + "  };\n"
}

/// Returns the property `follow`, with a function for each query that reads a feed. Returns nothing without one.
fn feeds(types: &TypeScriptTypes<'_>, members: &mut Scope) -> String {
    let mut names = Scope::default();
    let mut functions = String::new();
    for query in &types.schema.queries() {
        let Some(event) = types.schema.feed_event(query) else { continue };
        let name = names.add(identifier(&query.name.to_lower_camel_case(), &[]));
        let Signature { parameters, arguments, .. } =
            Signature::of(types, PayloadKind::Query, query, "QuorateFeedOptions");
        let event = types.inline(&event);
        functions += &doc_comment(query.variant.description.as_deref(), "    ");
        let _ = writeln!(
            functions,
            "    {name}: ({parameters}): AsyncGenerator<{event}, void, void> =>"
        );
        let _ = writeln!(functions, "      this.$follow({arguments}),");
    }
    if functions.is_empty() {
        return functions;
    }
    let description =
        "Returns the events of a feed, each once and in order, and waits for new ones.";
    let member = members.add("follow");
    format!("\n  /** {description} */\n  readonly {member} = {{\n{functions}  }};\n")
}

/// Returns the method `member`, for a module whose queries have no names.
fn unnamed_query(types: &TypeScriptTypes<'_>, member: &str, mode: &QueryMode) -> String {
    let QueryMode { description, runtime_method, options_type, wrapper_type } = mode;
    let schema = types.schema;
    let result = result_type(types, &schema.answer);
    let mut parameters = format!("options?: {options_type}");
    let mut content = "null";
    if *schema.resolve(&schema.query) != Type::Null {
        parameters = format!("query: {}, {parameters}", types.inline(&schema.query));
        content = "query";
    }
    format!(
        r#"  /** {description} */
  {member}({parameters}): {wrapper_type}<{result}> {{
    return this.{runtime_method}("", {content}, undefined, options);
  }}
"#
    )
}

/// Returns the property `member`, an object with a function that starts a worker for each kind of job.
fn workers(types: &TypeScriptTypes<'_>, member: &str) -> String {
    let description = "Runs a function for each job, until the worker is stopped.";
    let mut names = Scope::default();
    let mut text = format!("\n  /** {description} */\n  readonly {member} = {{\n");
    for (job_kind, job) in &types.schema.jobs {
        let name = names.add(identifier(&job_kind.to_lower_camel_case(), &[]));
        let payload = types.inline(&job.payload);
        // If the module expects no result, the handler may return anything.
        let has_result = job.result != Type::Null;
        let result = types.inline(if has_result { &job.result } else { &Type::Any });
        let handler = format!("handler: QuorateJobHandler<{payload}, {result}>");
        let arguments = format!("{}, {has_result}, handler, options", quoted(job_kind));
        let _ = writeln!(
            text,
            "    {name}: ({handler}, options?: QuorateWorkOptions): Promise<void> =>"
        );
        let _ = writeln!(text, "      this.$work({arguments}),");
    }
    text + "  };\n"
}

/// Returns the methods that choose partitions, for a module with partition keys.
fn partition_methods(class: &str, names: &mut Scope) -> String {
    let partition = names.add("partition");
    let partition_of = names.add("partitionOf");
    let partitions = names.add("partitions");
    let each_partition = names.add("eachPartition");
    format!(
        "
  /** Returns a client for one partition. The first has the number 1. */
  {partition}(number: number): {class} {{
    return this.$partition({class}, number);
  }}

  /** Returns a client for the partition that has a key. It follows the key after a split. */
  {partition_of}(key: string | number | bigint): {class} {{
    return this.$partitionOf({class}, key);
  }}

  /** Returns a client for each partition that this client knows. */
  {partitions}(): {class}[] {{
    return this.$partitions({class});
  }}

  /** Runs queries in each partition. If one has been split, `ask` runs again for both halves. */
  {each_partition}<T>(ask: (partition: {class}) => T | PromiseLike<T>): Promise<T[]> {{
    return this.$eachPartition({class}, ask);
  }}
"
    )
}
