//! Finds the functions of a module in its schema (specified in host/schema/src/lib.rs).

use quorate_layout::calls::JOB_FUNCTION;
use quorate_schema::references;
use serde_json::{Value, json};

use super::hash::{hash, mix};
use super::report::SearchError;
use super::step::parts;
use crate::machine::{PayloadKind, SimMachine};

/// Longest chain of type names that is followed. The limit stops a type that is defined as itself.
const NAME_CHAIN_MAX: usize = 16;

#[derive(Debug, Clone, PartialEq)]
pub(super) struct FunctionId {
    /// `Command` or `Query`.
    pub(super) kind: PayloadKind,
    /// The name for clients. A function without a name is called `command` or `query`.
    pub(super) name: String,
}

impl FunctionId {
    pub(super) fn hash(&self) -> u64 {
        mix(self.kind as u64, hash(&self.name))
    }

    pub(super) fn kind_name(&self) -> &'static str {
        if self.kind == PayloadKind::Query { "query" } else { "command" }
    }
}

#[derive(Debug)]
pub(super) struct Function {
    pub(super) id: FunctionId,
    /// The JSON Schema of a whole call, such as `{"hold":{"seat":"A1"}}`.
    pub(super) schema: Value,
    /// The words in backticks in its descriptions.
    pub(super) examples: Vec<String>,
    /// The numbers in its descriptions.
    pub(super) numbers: Vec<i128>,
    /// The hash of `id`.
    pub(super) hash: u64,
    pub(super) is_open_to_users: bool,
    pub(super) is_open_to_clients: bool,
}

impl Function {
    fn new(id: FunctionId, schema: Value) -> Self {
        let words = descriptions(&schema)
            .into_iter()
            .flat_map(|text| text.split([' ', '.', ';', '`', '%']));
        Self {
            examples: examples_in(&schema),
            numbers: words
                .filter_map(|word| word.replace([',', '_'], "").parse::<u64>().ok())
                .map(i128::from)
                .collect(),
            hash: id.hash(),
            is_open_to_users: schema["x-users"] == true,
            is_open_to_clients: schema["x-clients"] != false,
            id,
            schema,
        }
    }
}

/// The functions, types and invariants of a module.
#[derive(Debug)]
pub(super) struct Interface {
    pub(super) functions: Vec<Function>,
    pub(super) invariants: Vec<String>,
    /// The words in backticks in all descriptions.
    pub(super) examples: Vec<String>,
    schema: Value,
}

impl Interface {
    /// Reads the schema of the active module.
    pub(super) fn of(machine: &mut SimMachine) -> Result<Self, SearchError> {
        let schema = machine.sent_schema()?;
        if schema.is_null() {
            return Err(SearchError::NoSchema);
        }
        let mut interface = Self {
            functions: Vec::new(),
            invariants: machine.invariant_names()?,
            examples: examples_in(&schema),
            schema,
        };
        let mut functions = interface.functions_of(PayloadKind::Command);
        functions.extend(interface.functions_of(PayloadKind::Query));
        for (jobs, result) in interface.schema["job-results"].as_object().into_iter().flatten() {
            functions.push(job_report(jobs, result));
        }
        interface.functions = functions;
        Ok(interface)
    }

    fn functions_of(&self, kind: PayloadKind) -> Vec<Function> {
        let function = |name: &str, schema: &Value| {
            Function::new(FunctionId { kind, name: name.to_owned() }, schema.clone())
        };
        let kind_name = FunctionId { kind, name: String::new() }.kind_name();
        let declared = &self.schema[kind_name];
        let calls = self.resolve(declared);
        let mut named = Vec::new();
        let variants = match calls["oneOf"].as_array() {
            Some(variants) => variants,
            None => std::slice::from_ref(calls),
        };
        for variant in variants {
            // schemars joins the variants without fields into one `enum`.
            if let Some(names) = variant["enum"].as_array() {
                let names = names.iter().filter_map(Value::as_str);
                named.extend(names.map(|name| function(name, &json!({ "const": name }))));
                continue;
            }
            let name = name_of(variant).filter(|_| calls["oneOf"].is_array());
            match name {
                Some(name) if named.iter().all(|other: &Function| other.id.name != name) => {
                    named.push(function(name, variant));
                }
                // The schema null stands for no function, unless the module says what that function returns.
                _ if declared["type"] == "null" && !self.has_result(kind) => return Vec::new(),
                _ => return vec![function(kind_name, declared)],
            }
        }
        named
    }

    fn has_result(&self, kind: PayloadKind) -> bool {
        let result = if kind == PayloadKind::Query { "answer" } else { "response" };
        self.schema[result]["type"] != "null"
    }

    /// Returns the names of the messages that the module accepts from other clusters.
    pub(super) fn messages(&self) -> impl Iterator<Item = &String> {
        self.schema["messages"].as_object().into_iter().flat_map(|messages| messages.keys())
    }

    /// Returns the names of the typed jobs.
    pub(super) fn jobs(&self) -> impl Iterator<Item = &String> {
        self.schema["job-results"].as_object().into_iter().flat_map(|jobs| jobs.keys())
    }

    /// Returns the codes and names of the module's named errors.
    pub(super) fn errors(&self) -> impl Iterator<Item = (u64, &str)> {
        let errors = self.schema["errors"].as_array().into_iter().flatten();
        errors.filter_map(|error| error["code"].as_u64().zip(error["name"].as_str()))
    }

    /// Follows the references of a schema to the definition of its type.
    pub(super) fn resolve<'a>(&'a self, mut schema: &'a Value) -> &'a Value {
        for _ in 0..NAME_CHAIN_MAX {
            let Some(reference) = schema["$ref"].as_str() else { break };
            schema = &self.schema["$defs"][references::type_name(reference)];
        }
        schema
    }

    /// Returns true if a payload can have a field with this name. A single argument has the name of its function.
    pub(super) fn has_field(&self, name: &str) -> bool {
        let schemas = self.functions.iter().map(|function| &function.schema);
        let mut all =
            schemas.chain([&self.schema["$defs"]]).flat_map(|schema| parts(schema, "", ""));
        self.functions.iter().any(|function| function.id.name == name)
            || all.any(|part| part.field == "properties" && part.value.get(name).is_some())
    }
}

/// Returns the name in the schema of `"name"` or `{"name":content}`.
fn name_of(call: &Value) -> Option<&str> {
    match call["required"].as_array().map(Vec::as_slice) {
        Some([name]) => name.as_str(),
        _ => call["const"].as_str(),
    }
}

/// Describes the command with which a worker reports on typed jobs (specified in guest-sdk/src/work.rs).
fn job_report(jobs: &str, result: &Value) -> Function {
    let name = format!("{JOB_FUNCTION}{jobs}");
    let job = json!({ "type": "integer", "minimum": 1 });
    let done = json!({
        "properties": { "job": job, "outcome": { "const": "done" }, "result": result },
        "required": ["job", "outcome", "result"],
    });
    let failed = json!({
        "properties": { "job": job, "outcome": { "enum": ["failed", "given-up"] } },
        "required": ["job", "outcome"],
    });
    let schema =
        json!({ "properties": { &name: { "oneOf": [done, failed] } }, "required": [name] });
    Function::new(FunctionId { kind: PayloadKind::Command, name }, schema)
}

fn descriptions(schema: &Value) -> Vec<&str> {
    let descriptions = parts(schema, "", "").into_iter().filter(|part| part.field == "description");
    descriptions.filter_map(|part| part.value.as_str()).collect()
}

fn examples_in(schema: &Value) -> Vec<String> {
    let all = parts(schema, "", "");
    let texts = descriptions(schema).into_iter();
    let quoted = texts.flat_map(|text| text.split('`').skip(1).step_by(2));
    // Backticks also quote the names of parameters, and blocks of code.
    let is_example = |word: &&str| {
        !word.is_empty() && !word.contains('\n') && all.iter().all(|part| part.field != *word)
    };
    quoted.filter(is_example).map(str::to_owned).collect()
}
