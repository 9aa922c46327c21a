//! Clients in TypeScript.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::runtime::{self, fill};
use heck::{ToLowerCamelCase as _, ToUpperCamelCase as _};

use super::merge::Merged;
use super::names::{Scope, identifier, is_identifier};
use super::{
    Language, Precision, comment_lines, has_required, heading, is_wide, quoted, shapes, union,
};
use crate::{Field, Kind, Operation, Schema, Type, Variant, path_segment};

/// Names of types that are exported with `_`.
const TYPES: &[&str] = &[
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
/// Words that cannot name a type, besides those in the runtime.
const WORDS: &str = "any asserts await case catch continue debugger declare delete do enum eval \
    arguments exports extends implements import in infer instanceof intrinsic keyof namespace never \
    NonNullable object package public require static switch symbol unique var with";
/// Names of members that every client has.
const MEMBERS: &[&str] = &["constructor", "query", "session", "requests", "stream", "call", "ask"];
/// Methods with these names also have the name with `_`, under which they were released.
const ALIASED: &[&str] = &["send", "open", "acknowledge", "exchange", "headers", "node", "urls"];

/// Exports of a client for React.
const HOOKS: &[&str] =
    &["QuorateProvider", "skip", "useCommand", "useConnection", "useLive", "usePages"];

/// A way to call a function of the module.
struct Calling {
    description: &'static str,
    /// The method of the runtime.
    method: &'static str,
    options: &'static str,
    /// The generic type around the result.
    wrapper: &'static str,
}

const ONCE: Calling = Calling {
    description: "Answers a query.",
    method: "ask",
    options: "Options",
    wrapper: "Promise",
};
const LIVE: Calling = Calling {
    description: "Answers a query now, and again whenever the answer changes.",
    method: "$live",
    options: "QuorateLiveOptions",
    wrapper: "QuorateLiveQuery",
};

pub(super) fn client(schema: &Schema, precision: Precision, has_hooks: bool) -> String {
    let (language, hooks, hook_names) =
        if has_hooks { ("react", runtime::react(), HOOKS) } else { ("ts", String::new(), &[][..]) };
    let runtime = runtime::typescript() + &hooks;
    // A name that the runtime needs is exported under an alias.
    let mut locals = Scope::of_code(&runtime, &[("/*", "*/"), ("//", "\n")]);
    WORDS.split(' ').for_each(|word| locals.insert(word));
    let mut exported = Scope::default();
    let mut aliases = String::new();
    let mut declare = |name: &str, kind: &str| {
        let public = exported.add(identifier(name, TYPES));
        let local = locals.add(public.clone());
        if local == public {
            return (local, "export ");
        }
        let _ = writeln!(aliases, "export {kind}{{ {local} as {public} }};");
        (local, "")
    };
    let names = schema.types.keys().map(|name| (name.as_str(), declare(name, "type "))).collect();
    let class = identifier(&schema.name.to_upper_camel_case(), TYPES);
    let class = if schema.types.contains_key(&class) { class + "Client" } else { class };
    let (class, export_class) = declare(&class, "");
    let errors = schema.errors.iter().map(|it| (it, declare(&schema.error_class(it), "")));
    let errors: Vec<_> = errors.collect();
    let job = (!schema.jobs.is_empty()).then(|| declare("JobAttempt", "type "));
    // These names are younger than the module's, so they give way.
    for &name in ["QuorateStore"].iter().chain(hook_names) {
        let public = exported.add(name.to_owned());
        let alias = if public == name { String::new() } else { format!(" as {public}") };
        let _ = writeln!(aliases, "export {{ {name}{alias} }};");
    }
    let types = Types { schema, precision, names };

    let mut members = Scope::default();
    let methods = types.commands(&mut members)
        + &types.queries("query", &ONCE)
        + "\n"
        + &types.queries(&members.add("live".to_owned()), &LIVE)
        + &types.work(&mut members);
    let key_paths = schema.key_paths("  ");
    let methods = methods
        + &if key_paths.is_empty() { String::new() } else { partitions(&class, &mut members) };
    let entries = shapes::entries(schema, Language::TypeScript, precision);
    let entries: String = entries.iter().map(|entry| format!("  {entry},\n")).collect();
    let runtime = fill(&runtime, "closeSession", &members.add("closeSession".to_owned()));
    let exact = format!("EXACT: boolean = {}", types.is_exact());
    let runtime = fill(&runtime, "EXACT: boolean = false", &exact);
    let runtime = fill(&runtime, "JsonShape> = {};", &format!("JsonShape> = {{\n{entries}}};"));
    let marker = "KEY_PATHS: Record<string, string[]> = {";
    let runtime = fill(&runtime, marker, &format!("{marker}{key_paths}"));
    let mut file = format!("// {}\n\n{runtime}\n", heading(schema, language, precision));
    for (name, definition) in &schema.types {
        let (name, export) = &types.names[name.as_str()];
        if precision.is_date(definition) {
            let _ = write!(file, "{export}type {name} = QuorateDate;\n\n");
            continue;
        }
        let comment = comment(definition.description.as_deref(), "");
        let _ =
            write!(file, "{comment}{export}type {name} ={};\n\n", types.top_level(&definition.ty));
    }
    if let Some((name, export)) = job {
        let _ = write!(file, "{export}type {name} = QuorateJob;\n\n");
    }
    for (error, (name, export)) in errors {
        let comment = comment(error.description.as_deref(), "");
        let (fields, code) = (types.inline(&error.fields), error.code);
        let _ = write!(
            file,
            "{comment}{export}class {name} extends QuorateError {{\n  \
             declare readonly fields: {fields};\n}}\nERRORS.set({code}, {name});\n\n"
        );
    }
    let (command, request) = (types.inline(&schema.command), types.inline(&schema.request));
    let _ = write!(
        file,
        "{export_class}class {class} extends Quorate<{command}, {request}> {{\n{methods}}}\n\
         {aliases}\nexport default {class};\n"
    );
    file
}

/// Returns the methods that choose partitions, for a module with keys.
fn partitions(class: &str, members: &mut Scope) -> String {
    let [one, of_key, all] =
        ["partition", "partitionOf", "partitions"].map(|it| members.add(it.to_owned()));
    format!(
        "\n  /** Returns a client for one partition. The first has the number 1. */\n  \
         {one}(number: number): {class} {{\n    return this.$partition({class}, number);\n  }}\n\
         \n  /** Returns a client for the partition that has a key. */\n  \
         {of_key}(key: string | number | bigint): {class} {{\n    return this.$partition({class}, this.$numberOf(key));\n  }}\n\
         \n  /** Returns a client for each partition. */\n  \
         {all}(): {class}[] {{\n    return this.$partitions({class});\n  }}\n"
    )
}

struct Types<'a> {
    schema: &'a Schema,
    precision: Precision,
    /// The name of each type within the file, and `export ` unless it has an alias.
    names: BTreeMap<&'a str, (String, &'static str)>,
}

impl Types<'_> {
    fn is_exact(&self) -> bool {
        self.precision.is_exact()
    }

    fn commands(&self, members: &mut Scope) -> String {
        let schema = self.schema;
        let commands = schema.commands();
        let mut text = String::new();
        for operation in &commands {
            let (returns, result) = schema.returned(Kind::Command, operation);
            let (parameters, arguments) = self.parameters(operation, returns, "Options");
            let result = self.result(result);
            let mut method = |name: &str, description: Option<&str>| {
                let _ = write!(
                    text,
                    "{}  {name}({parameters}): Promise<{result}> {{\n    \
                     return this.call({arguments});\n  }}\n\n",
                    comment(description, "  "),
                );
            };
            let name = members.add(identifier(&operation.name.to_lower_camel_case(), MEMBERS));
            method(&name, operation.variant.description.as_deref());
            if ALIASED.contains(&name.as_str()) {
                method(&members.add(name.clone()), Some(&format!("@deprecated Use `{name}`.")));
            }
        }
        if commands.is_empty() {
            let (command, result) = (self.inline(&schema.command), self.result(&schema.response));
            let _ = write!(
                text,
                "  /** Runs a command. */\n  run(command: {command}, options?: Options): Promise<{result}> {{\n    \
                 return this.call(\"\", command, undefined, options);\n  }}\n\n",
            );
        }
        text
    }

    /// Returns the member that has the queries.
    fn queries(&self, member: &str, calling: &Calling) -> String {
        let Calling { description, method, options, wrapper } = calling;
        let schema = self.schema;
        let queries = schema.queries();
        if queries.is_empty() {
            let result = self.result(&schema.answer);
            let (parameter, argument) = match schema.resolve(&schema.query) {
                Type::Null => (String::new(), "null"),
                _ => (format!("query: {}, ", self.inline(&schema.query)), "query"),
            };
            return format!(
                "  /** {description} */\n  {member}({parameter}options?: {options}): {wrapper}<{result}> {{\n    \
                 return this.{method}(\"\", {argument}, undefined, options);\n  }}\n",
            );
        }
        let mut members = Scope::default();
        let mut text = format!("  /** {description} */\n  readonly {member} = {{\n");
        for operation in &queries {
            let (returns, result) = schema.returned(Kind::Query, operation);
            let name = members.add(identifier(&operation.name.to_lower_camel_case(), &[]));
            let comment = comment(operation.variant.description.as_deref(), "    ");
            let (parameters, arguments) = self.parameters(operation, returns, options);
            let result = self.result(result);
            let _ = write!(
                text,
                "{comment}    {name}: ({parameters}): {wrapper}<{result}> =>\n      \
                 this.{method}({arguments}),\n",
            );
        }
        text + "  };\n"
    }

    /// Returns the member that has a worker for each kind of jobs, or nothing.
    fn work(&self, members: &mut Scope) -> String {
        if self.schema.jobs.is_empty() {
            return String::new();
        }
        let member = members.add("work".to_owned());
        let mut text = format!(
            "\n  /** Runs a function for each job, until the worker is stopped. */\n  readonly {member} = {{\n"
        );
        let mut methods = Scope::default();
        for (name, job) in &self.schema.jobs {
            let method = methods.add(identifier(&name.to_lower_camel_case(), &[]));
            let has_result = job.result != Type::Null;
            let result = self.inline(if has_result { &job.result } else { &Type::Any });
            let (name, payload) = (quoted(name), self.inline(&job.payload));
            let _ = write!(
                text,
                "    {method}: (handler: QuorateJobHandler<{payload}, {result}>, options?: QuorateWorkOptions): \
                 Promise<void> =>\n      this.$work({name}, {has_result}, handler, options),\n",
            );
        }
        text + "  };\n"
    }

    /// Returns the parameters of a method, and the arguments for the runtime.
    fn parameters(
        &self,
        operation: &Operation<'_>,
        returns: Option<&str>,
        options: &str,
    ) -> (String, String) {
        let (parameter, content) = match operation.argument {
            None => (String::new(), "undefined"),
            Some(argument) => {
                let ty = self.inline(argument);
                let is_optional =
                    |form: &Merged| matches!(&form.ty, Type::Object(it) if !has_required(it));
                match self.schema.fields(argument) {
                    Some(fields) if has_required(fields) => (format!("args: {ty}, "), "args"),
                    Some(_)
                        if self.is_exact()
                            && !self.schema.merge(argument).iter().any(is_optional) =>
                    {
                        (format!("args: {ty}, "), "args")
                    }
                    Some(_) => (format!("args: {ty} = {{}}, "), "args"),
                    None => (format!("value: {ty}, "), "value"),
                }
            }
        };
        let returns = returns.map_or_else(|| "undefined".to_owned(), quoted);
        let path = path_segment(operation.name);
        (parameter + "options?: " + options, format!("\"/{path}\", {content}, {returns}, options"))
    }

    fn result(&self, ty: &Type) -> String {
        match ty {
            Type::Null => "void".to_owned(),
            other => self.inline(other),
        }
    }

    /// Writes a type over several lines, with comments. It begins with a space or a line break.
    fn top_level(&self, ty: &Type) -> String {
        match ty {
            Type::Object(fields) if !fields.is_empty() => {
                let fields = fields.iter().map(|field| {
                    let comment = comment(field.description.as_deref(), "  ");
                    format!("{comment}  {};\n", self.property(field))
                });
                format!(" {{\n{}}}", fields.collect::<String>())
            }
            Type::OneOf(variants) if !variants.is_empty() => {
                let variants = variants.iter().map(|Variant { ty, description, .. }| {
                    format!("\n{}  | {}", comment(description.as_deref(), "  "), self.inline(ty))
                });
                variants.collect()
            }
            other => format!(" {}", self.inline(other)),
        }
    }

    fn inline(&self, ty: &Type) -> String {
        match ty {
            Type::Any => "unknown".to_owned(),
            Type::Null => "null".to_owned(),
            Type::Boolean => "boolean".to_owned(),
            Type::Integer { .. } if self.is_exact() && is_wide(ty) => "bigint".to_owned(),
            Type::Integer { min, max } if self.is_exact() && min == max => min.to_string(),
            Type::Integer { .. } | Type::Number => "number".to_owned(),
            Type::Text => "string".to_owned(),
            Type::Constant(text) => quoted(text),
            Type::List(item) => format!("Array<{}>", self.inline(item)),
            Type::Tuple(items) => {
                let items: Vec<String> = items.iter().map(|item| self.inline(item)).collect();
                format!("[{}]", items.join(", "))
            }
            Type::Map(value) => self.object(&[], Some(value)),
            Type::Object(fields) => self.object(fields, None),
            Type::Named(name) => self.names[name.as_str()].0.clone(),
            Type::OneOf(variants) => union(variants.iter().map(|it| self.inline(&it.ty)), "never"),
            Type::All(_) => {
                let forms = self.schema.merge(ty).into_iter().map(|form| match &form.ty {
                    Type::Object(fields) => self.object(fields, form.others.as_ref()),
                    other => self.inline(other),
                });
                let outline = (!self.is_exact()).then(|| match ty.outline() {
                    // This allows the same as `unknown`, but editors still suggest the fields.
                    Type::Any => "NonNullable<unknown> | null | undefined".to_owned(),
                    other => self.inline(other),
                });
                union(forms.chain(outline), "never")
            }
        }
    }

    /// `others` is the type of the keys that are not among the fields.
    fn object(&self, fields: &[Field], others: Option<&Type>) -> String {
        let mut members: Vec<String> = fields.iter().map(|field| self.property(field)).collect();
        if let Some(others) = others {
            // An index signature must allow the fields too. Unlike `Record`, it can be recursive.
            let types =
                fields.iter().map(|field| &field.ty).chain([others]).map(|it| self.inline(it));
            let absent = fields.iter().any(|it| !it.is_required).then(|| "undefined".to_owned());
            members.push(format!("[key: string]: {}", union(types.chain(absent), "never")));
        }
        if members.is_empty() {
            return "Record<string, never>".to_owned();
        }
        format!("{{ {} }}", members.join("; "))
    }

    fn property(&self, Field { name, ty, is_required, .. }: &Field) -> String {
        let name = if is_identifier(name) && name.is_ascii() { name.clone() } else { quoted(name) };
        format!("{name}{}: {}", if *is_required { "" } else { "?" }, self.inline(ty))
    }
}

/// Returns a documentation comment, or nothing.
fn comment(description: Option<&str>, indentation: &str) -> String {
    // The compiler obeys `@ts-expect-error` in comments.
    let text = description.unwrap_or_default().replace("*/", "* /").replace("@ts-", "ts-");
    match &comment_lines(&text)[..] {
        [] => String::new(),
        [line] => format!("{indentation}/** {line} */\n"),
        lines => {
            let line = |line| format!("{indentation} * {line}").trim_end().to_owned() + "\n";
            let lines: String = lines.iter().map(line).collect();
            format!("{indentation}/**\n{lines}{indentation} */\n")
        }
    }
}
