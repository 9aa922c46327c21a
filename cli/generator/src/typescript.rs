//! Assembles a client in TypeScript: the runtime, the module's types, its errors, and its class.
//!
//! The *runtime* is the code in `client-ts/`, which is the same for all modules. It shares one file,
//! and so one namespace, with the generated code. If the module has a name that the runtime uses too,
//! such as `Map`, the file declares `Map_`, and exports it as `Map`. So a change of the runtime never
//! changes what programs import.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use heck::ToUpperCamelCase as _;
use quorate_schema::Schema;

use crate::names::{Delimiters, Scope, identifier};
use crate::runtime::{self, fill, fill_table};
use crate::source_text::table_body;
use crate::typescript_methods::class_members;
use crate::typescript_types::{Declared, TypeScriptTypes, doc_comment};
use crate::{Language, Precision, heading, key_path_entries, shapes};

/// Names under which no type of the module is exported. Here even the public name gets the `_`, so programs import the
/// module's type `Error` as `Error_`.
const RESERVED_EXPORTS: &[&str] = &[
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
    "default",
];
/// Words that cannot name a type, besides those that occur in the runtime.
const KEYWORDS: &str = "any asserts await case catch continue debugger declare delete do enum eval \
    arguments exports extends implements import in infer instanceof intrinsic keyof namespace never \
    NonNullable object package public require static switch symbol unique var with";
const COMMENTS: &[Delimiters] =
    &[Delimiters { start: "/*", end: "*/" }, Delimiters { start: "//", end: "\n" }];
/// Declarations of the runtime that only a client for React exports.
const HOOKS: &[&str] =
    &["QuorateProvider", "skip", "useCommand", "useConnection", "useLive", "usePages"];

/// Returns the whole file of a client. `language` is TypeScript or React. `precision` chooses the types of large
/// integers, timestamps, and fields with `#[serde(flatten)]`.
pub(super) fn client(schema: &Schema, language: Language, precision: Precision) -> String {
    let has_hooks = language == Language::React;
    let mut runtime = runtime::typescript();
    if has_hooks {
        runtime += &runtime::react();
    }

    // The order of these declarations decides which of two equal names gets the `_`.
    let mut exports = Exports::beside(&runtime);
    let mut type_names = BTreeMap::new();
    for name in schema.types.keys() {
        type_names.insert(name.as_str(), exports.declare_type(name));
    }
    let class = exports.declare_class(&class_name(schema));
    let mut error_classes = Vec::new();
    for error in &schema.errors {
        error_classes.push(exports.declare_class(&schema.error_class(error)));
    }
    // `JobAttempt` is the public name of the runtime's `QuorateJob`, which the handler of a job receives.
    let job_attempt =
        if schema.jobs.is_empty() { None } else { Some(exports.declare_type("JobAttempt")) };
    // These exports come last. Early releases lacked them, so programs may already import a type of the module
    // under such a name, and that type must keep it.
    exports.export_from_runtime("QuorateStore");
    if has_hooks {
        for hook in HOOKS {
            exports.export_from_runtime(hook);
        }
    }

    let types = TypeScriptTypes { schema, precision, names: type_names };
    let mut member_names = Scope::default();
    let members = class_members(&types, &class.name, &mut member_names);
    // If a command is called `closeSession`, the runtime's method of that name becomes `closeSession_`.
    let runtime = fill(&runtime, "closeSession", &member_names.add("closeSession"));
    let runtime = fill(&runtime, "sessionDeadline", &member_names.add("sessionDeadline"));
    let runtime = fill_in_types(&runtime, schema, precision);

    let mut file = format!("// {}\n\n{runtime}\n", heading(schema, language, precision));
    file += &types.definitions();
    if let Some(Declared { export, name }) = job_attempt {
        let _ = write!(file, "{export}type {name} = QuorateJob;\n\n");
    }
    write_error_classes(&mut file, &types, error_classes);
    let Declared { export, name } = class;
    let command = types.inline(&schema.command);
    let request = types.inline(&schema.request);
    let _ = writeln!(file, "{export}class {name} extends Quorate<{command}, {request}> {{");
    let _ = writeln!(file, "{members}}}");
    let _ = writeln!(file, "{}\nexport default {name};", exports.statements);
    file
}

/// Writes a class for each named error of the module, and registers it with the runtime under the error's code.
/// `classes` are in the order of the schema's errors.
fn write_error_classes(file: &mut String, types: &TypeScriptTypes<'_>, classes: Vec<Declared>) {
    for (error, Declared { export, name }) in types.schema.errors.iter().zip(classes) {
        let comment = doc_comment(error.description.as_deref(), "");
        let fields = types.inline(&error.fields);
        let _ = writeln!(file, "{comment}{export}class {name} extends QuorateError {{");
        let _ = writeln!(file, "  declare readonly fields: {fields};\n}}");
        let _ = writeln!(file, "ERRORS.set({}, {name});\n", error.code);
    }
}

/// Returns the module's name as that of a class. It gets a suffix if a type has the same name.
fn class_name(schema: &Schema) -> String {
    let name = identifier(&schema.name.to_upper_camel_case(), RESERVED_EXPORTS);
    if schema.types.contains_key(&name) { name + "Client" } else { name }
}

/// Gives the runtime the precision, the partition keys and the *shapes*: a table of the module's types
/// that it reads while the program runs.
fn fill_in_types(runtime: &str, schema: &Schema, precision: Precision) -> String {
    let exact = format!("EXACT: boolean = {}", precision.is_exact());
    let shapes = table_body(&shapes::entries(schema, Language::TypeScript, precision), "  ");
    let key_paths = table_body(&key_path_entries(schema), "  ");
    let runtime = fill(runtime, "EXACT: boolean = false", &exact);
    let runtime = fill_table(&runtime, "SHAPES: Record<string, JsonShape> = {", &shapes);
    let kinds = table_body(shapes::request_kinds(schema).as_slice(), "  ");
    let runtime = fill_table(&runtime, "REQUEST_KINDS: Record<string, unknown[]> = {", &kinds);
    fill_table(&runtime, "KEY_PATHS: Record<string, string[] | \"user\"> = {", &key_paths)
}

/// Chooses the names of the top-level declarations.
struct Exports {
    /// The names inside the file, including all words of the runtime.
    local_names: Scope,
    /// The names that programs import.
    public_names: Scope,
    /// The lines `export { … };` for the end of the file.
    statements: String,
}

impl Exports {
    /// Begins with all words of `runtime`, and the keywords, as taken local names.
    fn beside(runtime: &str) -> Self {
        let mut local_names = Scope::of_code(runtime, COMMENTS);
        for word in KEYWORDS.split(' ') {
            local_names.reserve(word);
        }
        Self { local_names, public_names: Scope::default(), statements: String::new() }
    }

    fn declare_type(&mut self, name: &str) -> Declared {
        self.declare(name, "export type")
    }

    fn declare_class(&mut self, name: &str) -> Declared {
        self.declare(name, "export")
    }

    /// Chooses the name inside the file, and the name that programs import. If they differ, adds a statement such as
    /// `export type { Map_ as Map };`, which begins with `keywords`.
    fn declare(&mut self, name: &str, keywords: &str) -> Declared {
        let public = self.public_names.add(identifier(name, RESERVED_EXPORTS));
        let local = self.local_names.add(public.as_str());
        if local == public {
            return Declared { export: "export ", name: local };
        }
        let _ = writeln!(self.statements, "{keywords} {{ {local} as {public} }};");
        Declared { export: "", name: local }
    }

    /// Exports a declaration of the runtime, with a `_` if the module has taken its name.
    fn export_from_runtime(&mut self, name: &str) {
        let public = self.public_names.add(name);
        let alias = if public == name { String::new() } else { format!(" as {public}") };
        let _ = writeln!(self.statements, "export {{ {name}{alias} }};");
    }
}
