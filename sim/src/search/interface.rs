//! Finds the functions of a module in its schema (specified in host/schema/src/lib.rs).

use quorate_layout::calls::JOB_FUNCTION;
use quorate_schema::{Field, Operation, Schema, Type};
use serde_json::{Value, json};

use super::hash::{hash, mix};
use super::report::SearchError;
use super::step::parts;
use crate::machine::{PayloadKind, SimMachine};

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
    /// The type of a whole call, such as `{"hold":{"seat":"A1"}}`.
    pub(super) ty: Type,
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
    /// `schema` is the JSON Schema with the descriptions of the function, and its keywords for access.
    fn new(kind: PayloadKind, name: &str, ty: Type, schema: &Value) -> Self {
        let id = FunctionId { kind, name: name.to_owned() };
        let words =
            descriptions(schema).into_iter().flat_map(|text| text.split([' ', '.', ';', '`', '%']));
        Self {
            examples: examples_in(schema),
            numbers: words
                .filter_map(|word| word.replace([',', '_'], "").parse::<u64>().ok())
                .map(i128::from)
                .collect(),
            hash: id.hash(),
            is_open_to_users: schema["x-users"] == true,
            is_open_to_clients: schema["x-clients"] != false,
            id,
            ty,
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
    pub(super) schema: Schema,
}

impl Interface {
    /// Reads the schema of the active module.
    pub(super) fn of(machine: &mut SimMachine) -> Result<Self, SearchError> {
        let mut document = machine.sent_schema()?;
        if document.is_null() {
            return Err(SearchError::NoSchema);
        }
        // Native code describes only what clients send, so fill in the other keys of a schema.
        let jobs = document["job-results"].clone();
        let others =
            [("name", json!("")), ("version", json!("")), ("request", json!(true)), ("jobs", jobs)];
        for (key, value) in others {
            document[key] = value;
        }
        let schema = Schema::parse(document.to_string().as_bytes());
        let schema = schema.map_err(|_| SearchError::NoSchema)?;
        let mut functions = functions_of(&schema, PayloadKind::Command);
        functions.extend(functions_of(&schema, PayloadKind::Query));
        functions.extend(schema.jobs.keys().map(|jobs| job_report(&schema, jobs)));
        let invariants = machine.invariant_names()?;
        Ok(Self { functions, invariants, examples: examples_in(&document), schema })
    }

    /// Returns the names of the messages that the module accepts from other clusters.
    pub(super) fn messages(&self) -> impl Iterator<Item = &String> {
        self.schema.document()["messages"].as_object().into_iter().flat_map(|all| all.keys())
    }

    /// Returns the names of the typed jobs.
    pub(super) fn jobs(&self) -> impl Iterator<Item = &String> {
        self.schema.jobs.keys()
    }

    /// Returns true if a payload can have a field with this name. A single argument has the name of its function.
    pub(super) fn has_field(&self, name: &str) -> bool {
        let mut is_found = self.functions.iter().any(|function| function.id.name == name);
        let calls = self.functions.iter().map(|function| &function.ty);
        for ty in calls.chain(self.schema.types.values().map(|named| &named.ty)) {
            ty.walk("", &mut |_, part| {
                is_found |=
                    matches!(part, Type::Object(all) if all.iter().any(|field| field.name == name));
            });
        }
        is_found
    }
}

fn functions_of(schema: &Schema, kind: PayloadKind) -> Vec<Function> {
    let (kind_name, calls, result) = match kind {
        PayloadKind::Query => ("query", &schema.query, &schema.answer),
        _ => ("command", &schema.command, &schema.response),
    };
    let mut functions = Vec::new();
    for Operation { name, variant, .. } in schema.operations(calls) {
        functions.push(Function::new(kind, name, variant.ty.clone(), &variant.schema));
    }
    // The type null stands for no function, unless the module says what that function returns.
    if functions.is_empty() && (*calls != Type::Null || *result != Type::Null) {
        functions.push(Function::new(
            kind,
            kind_name,
            calls.clone(),
            &schema.document()[kind_name],
        ));
    }
    functions
}

/// Describes the command with which a worker reports on typed jobs (specified in guest-sdk/src/work.rs).
fn job_report(schema: &Schema, jobs: &str) -> Function {
    let field = |name: &str, ty| Field::new(name.to_owned(), ty);
    let word = |text: &str| Type::Constant(text.to_owned());
    let either = |one: Type, other: Type| Type::OneOf(vec![one.into(), other.into()]);
    let job = field("job", Type::Integer { min: 1, max: i64::MAX.into(), is_usize: false });
    let result = field("result", schema.jobs[jobs].result.clone());
    let done = Type::Object(vec![job.clone(), field("outcome", word("done")), result]);
    let failed =
        Type::Object(vec![job, field("outcome", either(word("failed"), word("given-up")))]);
    let name = format!("{JOB_FUNCTION}{jobs}");
    let report = Type::Object(vec![field(&name, either(done, failed))]);
    Function::new(PayloadKind::Command, &name, report, &schema.document()["job-results"][jobs])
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
