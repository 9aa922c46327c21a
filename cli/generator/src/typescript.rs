//! Assembles a client in TypeScript: the runtime, the module's types, its errors, and its class.
//!
//! The *runtime* is the code in `client/typescript/`, which is the same for all modules. It may share one file,
//! and so one namespace, with the generated code. If the module has a name that the runtime uses too,
//! such as `Map`, the file declares `Map_`, and exports it as `Map`. So a change of the runtime never
//! changes what programs import.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use heck::ToUpperCamelCase as _;
use quorate_schema::Schema;

use crate::names::{Delimiters, Scope, identifier};
use crate::runtime::{self, fill};
use crate::runtime_file::{RELEASE, RuntimeImport};
use crate::source_text::{inner_table, quoted, table_body};
use crate::typescript_methods::class_members;
use crate::typescript_types::{Declared, TypeScriptTypes, doc_comment};
use crate::{ClientOptions, Language, Precision, heading, key_path_entries, shapes};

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
const REACT_IMPORT: &str = "import * as React from \"react\";\n";
/// The runtime exports these itself. A client that imports its runtime exports them again.
const PUBLIC_NAMES: &str = "type Options, Quorate, QuorateError";
/// The other declarations of the runtime that generated code and the hooks use.
const SHARED_NAMES: &[&str] = &[
    "checkOptions",
    "type LiveArguments",
    "type LiveMethod",
    "NO_ANSWER",
    "NO_PAGES",
    "type PageAnswer",
    "type PageArguments",
    "type PageQuery",
    "type QuorateDate",
    "type QuorateDeadline",
    "type QuorateFeedOptions",
    "type QuorateJob",
    "type QuorateJobHandler",
    "type QuorateLiveOptions",
    "type QuorateLiveQuery",
    "type QuorateLiveState",
    "type QuoratePagesState",
    "type QuorateSource",
    "QuorateStore",
    "type QuorateStoreOptions",
    "type QuorateWorkOptions",
    "requireRelease",
];

/// Returns the file of a runtime that clients import.
pub(super) fn runtime_file(heading: &str) -> String {
    // A command may have the name of such a method. So each client declares the method under a name that is free.
    let runtime =
        fill(&runtime::typescript(), "async closeSession", "protected async $closeSession");
    let runtime = fill(&runtime, "async sessionDeadline", "protected async $sessionDeadline");
    let check = runtime::typescript_release_check();
    format!("// {heading}\n\n{runtime}\n{check}\nexport {{{}}};\n", table_body(SHARED_NAMES, "  "))
}

/// Returns the whole file of a client in TypeScript, with or without hooks for React.
pub(super) fn client(schema: &Schema, options: &ClientOptions) -> String {
    let precision = options.precision;
    let has_hooks = options.language == Language::React;
    let runtime = runtime::typescript();
    let react_import = if has_hooks { REACT_IMPORT } else { "" };
    let hooks = if has_hooks { format!("\n{}", runtime::react()) } else { String::new() };

    // The order of these declarations decides which of two equal names gets the `_`.
    let check = runtime::typescript_release_check();
    let mut exports = Exports::beside(&format!("{runtime}{check}{react_import}{hooks}"));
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
    let mut members = class_members(&types, &class.name, &mut member_names);
    // If a command is called `closeSession`, the runtime's method of that name becomes `closeSession_`.
    let close = member_names.add("closeSession");
    let deadline = member_names.add("sessionDeadline");
    if options.runtime.is_some() {
        members += &session_methods(&close, &deadline);
    }

    let mut code = types.definitions();
    if let Some(Declared { export, name }) = job_attempt {
        let _ = write!(code, "{export}type {name} = QuorateJob;\n\n");
    }
    write_error_classes(&mut code, &types, &error_classes);
    let Declared { export, name } = class;
    let command = types.inline(&schema.command);
    let request = types.inline(&schema.request);
    let _ = writeln!(code, "{export}class {name} extends Quorate<{command}, {request}> {{");
    let _ = writeln!(code, "{members}}}");
    // In a single file, the types also serve a program that uses the class `Quorate` directly.
    let owner = if options.runtime.is_some() { &name } else { "Quorate" };
    let _ =
        writeln!(code, "\n{owner}.$types = {};", module_types(schema, precision, &error_classes));

    let heading = heading(schema, options);
    let ending = format!("\n{}\nexport default {name};\n", exports.statements);
    match &options.runtime {
        Some(import) => {
            let code = format!("requireRelease({});\n\n{code}{hooks}{ending}", quoted(RELEASE));
            format!("// {heading}\n\n{react_import}{}\n{code}", import_statements(import, &code))
        }
        None => {
            let runtime =
                fill(&fill(&runtime, "closeSession", &close), "sessionDeadline", &deadline);
            format!("// {heading}\n\n{runtime}{react_import}{hooks}\n{code}{ending}")
        }
    }
}

/// Imports the declarations of the runtime that `code` uses, and exports the public ones again.
fn import_statements(import: &RuntimeImport, code: &str) -> String {
    let words = Scope::of_code(code, &[]).taken;
    let mut names = vec![PUBLIC_NAMES];
    names.extend(
        SHARED_NAMES.iter().filter(|name| words.contains(name.trim_start_matches("type "))),
    );
    let names = table_body(&names, "  ");
    format!(
        "import {{{names}}} from {};\n\nexport {{ {PUBLIC_NAMES} }};\n",
        quoted(import.as_str())
    )
}

/// Returns the methods that [`runtime_file`] leaves to the client.
fn session_methods(close: &str, deadline: &str) -> String {
    format!(
        "
  /** Returns the deadline of the open session. Use a lock of the session only until then. */
  {deadline}(): Promise<QuorateDeadline> {{
    return this.$sessionDeadline();
  }}

  /** Ends `requests()`, and closes the session. The module releases its locks and jobs at once. */
  {close}(): Promise<void> {{
    return this.$closeSession();
  }}
"
    )
}

/// Writes a class for each named error of the module. `classes` are in the order of the schema's errors.
fn write_error_classes(file: &mut String, types: &TypeScriptTypes<'_>, classes: &[Declared]) {
    for (error, Declared { export, name }) in types.schema.errors.iter().zip(classes) {
        let comment = doc_comment(error.description.as_deref(), "");
        let fields = types.inline(&error.fields);
        let _ = writeln!(file, "{comment}{export}class {name} extends QuorateError {{");
        let _ = writeln!(file, "  declare readonly fields: {fields};\n}}\n");
    }
}

/// Returns the module's name as that of a class. It gets a suffix if a type has the same name.
fn class_name(schema: &Schema) -> String {
    let name = identifier(&schema.name.to_upper_camel_case(), RESERVED_EXPORTS);
    if schema.types.contains_key(&name) { name + "Client" } else { name }
}

/// Returns the value of `ModuleTypes` in `client/typescript/src/module-types.ts`.
fn module_types(schema: &Schema, precision: Precision, error_classes: &[Declared]) -> String {
    let table = |entries: &[String]| inner_table(entries, "  ");
    let errors = schema.errors.iter().zip(error_classes);
    let errors: Vec<String> =
        errors.map(|(error, class)| format!("{}: {}", error.code, class.name)).collect();
    let fields = [
        format!("shapes: {}", table(&shapes::entries(schema, Language::TypeScript, precision))),
        format!("keyPaths: {}", table(&key_path_entries(schema))),
        format!("requestKinds: {}", table(shapes::request_kinds(schema).as_slice())),
        format!("errors: {}", table(&errors)),
    ];
    format!("{{{}}}", table_body(&fields, "  "))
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
