//! Schemas of modules: the types of their commands, queries and requests.
//!
//! A schema is a JSON object, which `quorate module build` appends to the module as the custom section [`SECTION`]. It
//! has a JSON Schema for the JSON form of each kind of payload. This one describes a counter:
//!
//! ```text
//! {"name":"counter","version":"1.0.0",
//!  "command":{"oneOf":[{"const":"reset"},...]},"response":{"type":"integer"},
//!  "query":{"type":"null"},"answer":{"type":"integer"},"request":{"type":"null"},"$defs":{...}}
//! ```
//!
//! `command` is usually an enum, with one *variant* for each command of the module, such as `reset`. So is `query`. A
//! command gets a `response`, and a query gets an `answer`. Both are called *results*. A `request` goes from the module
//! to a client. `$defs` has the named types.
//!
//! This file parses the JSON into a [`Schema`], and looks things up in it. The rest of the crate describes the
//! HTTP API (`openapi`), and finds changes that break clients (`changes`). Stored rows have the same [`Type`] as payloads,
//! and their keys have a [`KeyType`].
//!
//! The two sections below are a reference for the rest of the format.
//!
//! # Optional keys
//!
//! | key | value |
//! |---|---|
//! | `results` | the result type of each function: `{"command":{"add":SCHEMA},"query":{"value":SCHEMA}}` |
//! | `errors` | the named errors: `[{"name":"too-low","code":1,"description":"...","fields":OBJECT_SCHEMA}]` |
//! | `jobs`, `job-results` | the payloads and the results of the module's jobs for workers: `{"charges":SCHEMA}` |
//! | `messages` | the messages that the module accepts from other clusters: `{"charge":SCHEMA}` |
//! | `outboxes` | the messages that it sends, by the receiving service or `self`: `{"billing":{"charge":SCHEMA}}` |
//! | `reroutes` | `true` if it sends messages, and can redirect waiting ones after their receiver was split |
//! | `id-collections` | the collections whose keys are ids, as `integer`, `string` or `uuid`: `{"orders":"uuid"}` |
//! | `owned-by-key` | beside `id-collections`, the key types of what its key owns: `{"collections":{"carts":"uuid"},"timers":{}}` |
//! | `strict-keys` | `true` if new ids stay in their command's partition, and partitions need an empty `unconfirmed` |
//! | `strict-times` | `true` if the HTTP API and the CLI refuse a timestamp that seems to have the wrong unit |
//! | `unconfirmed` | the parts whose meaning changes with several partitions: `["index by-email"]` |
//!
//! A *partition* is one of several clusters that share a service's data. The index `by-email`, for example, is then
//! unique only within each partition. It stays in `unconfirmed` until the author declares that this is intended.
//!
//! # Keywords of commands and queries
//!
//! Quorate's own keywords begin with `x-`. For example, `{"const":"reset","x-users":true}` opens `reset` to users. A
//! variant of `command` or `query` can have these:
//!
//! - `x-returns` names the variant of `response` or `answer` that answers it.
//! - `x-aliases` lists old names that the module still accepts. A property can have it too.
//! - `x-users` is `true` if users may call it, and `x-clients` is `false` if clients may not. Both only inform tools,
//!   because the module decides.
//! - `x-visitors` is `true` for a public query. Nodes refuse all other queries of visitors. If the module's only query
//!   has no name, the keyword is in the schema `query` itself.
//! - `x-key` locates the *partition key*, the value that selects the partition for a call. `["to","id"]` means the
//!   field `to.id` of the arguments, and `[]` means the arguments as a whole.
//! - `x-id-of`, beside `x-key`, names the collection whose id the partition key is, or is `null` if the key is not an
//!   id.
//! - `x-user-key`, instead of `x-key`, is `true` if the partition key is the user's id.
//!
//! The schema of a message can have `x-key` and `x-id-of` too, and `x-from`, which lists the accepted senders. In
//! `results`, `x-feed` is `true` for the page of a feed.

pub mod ambiguous_keys;
#[cfg(feature = "wasm")]
mod assemble;
mod changes;
mod compat;
pub mod conversion_query;
pub mod description;
mod error_classes;
mod feeds;
mod function_names;
mod key_type;
mod model;
mod openapi;
mod payload_kind;
mod per_partition;
pub mod references;
#[cfg(feature = "wasm")]
mod section;
mod splitting;
mod time_units;
mod timestamps;
mod types;

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::module::PayloadKind;
use serde_json::Value;

#[cfg(feature = "wasm")]
pub use assemble::append;
pub use changes::{Change, Converter, Impact, Interface};
pub use error_classes::may_be_python_built_in;
pub use function_names::{FunctionNames, function_name};
pub use key_type::KeyType;
pub use model::{
    Field, Format, FoundTimestamp, Length, Meaning, TIMESTAMP_DESCRIPTIONS, TextRules,
    TimestampSearch, Type, Variant,
};
pub use payload_kind::{CALL_KINDS, kind_name, result_kind};
pub use per_partition::PartitionProblem;
pub use time_units::{SuspectTime, exact_rfc3339, may_break_strict_times, rfc3339};
pub use types::{Definition, NamedError};

/// Name of the section with the schema.
pub const SECTION: &str = "quorate_schema";
/// Longest chain of type names that is followed. The limit stops a type that is defined as itself.
const NAME_CHAIN_MAX: usize = 16;

/// Error of a schema.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[cfg(feature = "wasm")]
    #[error("the module is not valid: {0}")]
    Module(#[from] wasmparser::BinaryReaderError),
    #[error("the schema is not valid: {0}")]
    Json(#[from] serde_json::Error),
    #[error("the schema is not valid: {0}")]
    Invalid(String),
    #[error("the module already has a schema; compile it again")]
    Present,
    #[error("two types are named `{0}`; rename one with #[schemars(rename = \"...\")]")]
    SameName(String),
    #[error(
        "the query `{0}` returns the page of a feed, so it needs the optional argument `after`"
    )]
    NoPosition(String),
}

/// The schema of a module.
#[derive(Debug, Clone, PartialEq)]
pub struct Schema {
    pub name: String,
    pub version: String,
    pub command: Type,
    /// The result of a command.
    pub response: Type,
    pub query: Type,
    /// The result of a query.
    pub answer: Type,
    /// A message from the module to a client.
    pub request: Type,
    /// The named types.
    pub types: BTreeMap<String, Definition>,
    pub errors: Vec<NamedError>,
    /// The typed jobs, by name.
    pub jobs: BTreeMap<String, JobTypes>,
    /// The messages that the module accepts from other services and partitions, by name.
    messages: BTreeMap<String, MessageType>,
    /// The messages that the module sends, by `SERVICE/NAME`.
    outboxes: BTreeMap<String, MessageType>,
    /// Result types that are more exact than `response` or `answer`, because they belong to a single
    /// command or query. The key is its kind and its name.
    results: BTreeMap<(PayloadKind, String), Type>,
    /// The JSON from which the other fields were parsed.
    document: Value,
}

/// The types that a worker receives and returns for one kind of job.
#[derive(Debug, Clone, PartialEq)]
pub struct JobTypes {
    pub payload: Type,
    pub result: Type,
}

#[derive(Debug, Clone, PartialEq)]
struct MessageType {
    ty: Type,
    /// Field path to the partition key of the message.
    key: Option<Vec<String>>,
    /// The services from which the module accepts the message.
    senders: Vec<String>,
    /// The collection whose ids are the key of the message.
    id_of: Option<String>,
}

impl MessageType {
    fn parse(schema: &Value) -> Self {
        Self {
            ty: types::parse(schema),
            key: types::key_path(schema),
            senders: types::strings(&schema["x-from"]),
            id_of: splitting::id_collection(schema).map(str::to_owned),
        }
    }
}

/// A variant of an enum in serde's default form: `"name"` or `{"name":content}`. Usually this is one
/// command or query of the module.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Operation<'a> {
    pub name: &'a str,
    /// Type of the variant's content. `None` for a variant without fields.
    pub argument: Option<&'a Type>,
    pub variant: &'a Variant,
}

impl Operation<'_> {
    /// Returns true for the operation's name, and for each old name that the module declares.
    pub fn has_name(&self, name: &str) -> bool {
        self.name == name || self.variant.aliases.iter().any(|alias| alias == name)
    }

    /// Returns true if the partition key is the id of the calling user.
    pub fn is_keyed_by_user(&self) -> bool {
        types::is_keyed_by_user(&self.variant.schema)
    }
}

impl Schema {
    /// Parses the JSON of a schema.
    ///
    /// # Errors
    /// The JSON is not a schema.
    pub fn parse(json: &[u8]) -> Result<Self, Error> {
        let document: Value = serde_json::from_slice(json)?;
        let missing = |key: &str| Error::Invalid(format!("it has no `{key}`"));
        let string = |key: &str| match &document[key] {
            Value::String(string) => Ok(string.clone()),
            _ => Err(missing(key)),
        };
        let payload = |key: &str| match document.get(key) {
            Some(schema) => Ok(types::parse(schema)),
            None => Err(missing(key)),
        };
        let errors = items(&document["errors"]).map(NamedError::parse);
        Ok(Self {
            errors: errors.collect::<Result<_, _>>()?,
            name: string("name")?,
            version: string("version")?,
            command: payload("command")?,
            response: payload("response")?,
            query: payload("query")?,
            answer: payload("answer")?,
            request: payload("request")?,
            types: parse_named(&document["$defs"], Definition::parse),
            jobs: parse_jobs(&document),
            messages: parse_named(&document["messages"], MessageType::parse),
            outboxes: parse_outboxes(&document),
            results: parse_results(&document),
            document,
        })
    }

    /// Returns the schema as JSON.
    pub fn document(&self) -> &Value {
        &self.document
    }

    /// Returns the type of all payloads of one kind.
    pub fn payload_type(&self, kind: PayloadKind) -> &Type {
        match kind {
            PayloadKind::Command => &self.command,
            PayloadKind::Response => &self.response,
            PayloadKind::Query => &self.query,
            PayloadKind::Answer => &self.answer,
            PayloadKind::Request => &self.request,
            // Errors have no common type. Each named error has its own, in `errors`.
            PayloadKind::Error => &Type::Any,
        }
    }

    /// Returns the JSON Schema from which [`Self::payload_type`] was parsed.
    fn payload_schema(&self, kind: PayloadKind) -> &Value {
        &self.document[kind_name(kind)]
    }

    /// Replaces the name of a type with its definition. An undefined or circular name gives [`Type::Any`].
    /// A struct is returned as its *outline*, which lacks the fields that it includes with `#[serde(flatten)]`.
    pub fn resolve<'a>(&'a self, ty: &'a Type) -> &'a Type {
        self.follow_names(ty, Type::outline)
    }

    /// Like [`Self::resolve`], but keeps the flattened fields.
    pub fn resolve_whole<'a>(&'a self, ty: &'a Type) -> &'a Type {
        self.follow_names(ty, |whole| whole)
    }

    fn follow_names<'a>(&'a self, mut ty: &'a Type, part_of: fn(&Type) -> &Type) -> &'a Type {
        for _ in 0..NAME_CHAIN_MAX {
            match part_of(ty) {
                Type::Named(name) => match self.types.get(name) {
                    Some(definition) => ty = &definition.ty,
                    None => return &Type::Any,
                },
                other => return other,
            }
        }
        &Type::Any
    }

    /// Returns the fields of a type, or `None` if it is not an object.
    pub fn fields<'a>(&'a self, ty: &'a Type) -> Option<&'a [Field]> {
        match self.resolve(ty) {
            Type::Object(fields) => Some(fields),
            _ => None,
        }
    }

    /// Returns the named commands. The list is empty if the command is not an enum.
    pub fn commands(&self) -> Vec<Operation<'_>> {
        self.operations(&self.command)
    }

    /// Returns the named queries. The list is empty if the query is not an enum.
    pub fn queries(&self) -> Vec<Operation<'_>> {
        self.operations(&self.query)
    }

    /// Returns the named payloads of one kind. The list is empty if their type is not an enum.
    pub fn operations_of(&self, kind: PayloadKind) -> Vec<Operation<'_>> {
        self.operations(self.payload_type(kind))
    }

    /// Returns the variants of an enum in serde's default form: `"name"` or `{"name":content}`.
    /// The list is empty for all other types.
    pub fn operations<'a>(&'a self, ty: &'a Type) -> Vec<Operation<'a>> {
        let Type::OneOf(variants) = self.resolve(ty) else {
            return Vec::new();
        };
        let mut names = BTreeSet::new();
        let mut operations = Vec::new();
        for variant in variants {
            let Some(operation) = Operation::of(variant) else { return Vec::new() };
            // With `#[serde(tag = "kind")]`, all variants without fields look like
            // `{"kind":content}`. So a repeated name shows that the enum is not in the default form.
            if !names.insert(operation.name) {
                return Vec::new();
            }
            operations.push(operation);
        }
        operations
    }

    /// Returns true if the module accepts or sends messages.
    pub fn has_messages(&self) -> bool {
        !self.messages.is_empty() || !self.outboxes.is_empty()
    }

    /// Returns true if the module needs to know its [`Place`]: its service and partition, such as
    /// `bank 2 of 4`. That is so if it has a partition key, or if it accepts or sends messages.
    pub fn takes_a_place(&self) -> bool {
        self.has_messages() || CALL_KINDS.into_iter().any(|kind| self.has_partition_key(kind))
    }

    fn has_partition_key(&self, kind: PayloadKind) -> bool {
        types::has_key(self.payload_schema(kind))
            || self
                .operations_of(kind)
                .iter()
                .any(|operation| types::has_key(&operation.variant.schema))
    }

    /// Returns the field path from a whole command or query to its partition key, if it has one.
    /// For `{"pay":{"to":"ann"}}`, `name` is `pay`, and the path may be `["pay", "to"]`.
    pub fn path_to_key(&self, kind: PayloadKind, name: Option<&str>) -> Option<Vec<String>> {
        // A path on the type itself holds for all its payloads. Otherwise each variant has its own.
        if let Some(path) = types::key_path(self.payload_schema(kind)) {
            return Some(path);
        }
        let name = name?;
        let operations = self.operations_of(kind);
        let operation = operations.iter().find(|operation| operation.has_name(name))?;
        let path_in_arguments = operation.variant.key.as_ref()?;
        let mut path = vec![name.to_owned()];
        path.extend_from_slice(path_in_arguments);
        Some(path)
    }

    /// Returns true if visitors, who have not signed in, may send the query with this name. `None`
    /// stands for a query without a name.
    pub fn is_public(&self, name: Option<&str>) -> bool {
        if types::is_public(self.payload_schema(PayloadKind::Query)) {
            return true;
        }
        let Some(name) = name else { return false };
        let query = self.queries().into_iter().find(|query| query.has_name(name));
        query.is_some_and(|query| types::is_public(&query.variant.schema))
    }

    /// Returns the variant of the enum `results` that answers `operation`, if the operation names one
    /// with `x-returns`. For example, the command `get` may return the variant `value` of all responses.
    pub fn result_of<'a>(
        &'a self,
        operation: &Operation<'_>,
        results: &'a Type,
    ) -> Option<Operation<'a>> {
        let name = operation.variant.returns.as_deref()?;
        self.operations(results).into_iter().find(|result| result.name == name)
    }

    /// Returns the result types that commands and queries declare, by their kind and name.
    pub fn declared_results(&self) -> &BTreeMap<(PayloadKind, String), Type> {
        &self.results
    }

    /// Like [`Self::result_of`], for a command or query of this schema.
    pub fn result_variant(
        &self,
        kind: PayloadKind,
        operation: &Operation<'_>,
    ) -> Option<Operation<'_>> {
        self.result_of(operation, self.payload_type(result_kind(kind)))
    }

    /// Returns the most exact type for the result of a command or query: the type that it declares,
    /// or else the variant that it names, or else the type of all responses or answers.
    pub fn result_type(&self, kind: PayloadKind, operation: &Operation<'_>) -> &Type {
        if let Some(declared) = self.results.get(&(kind, operation.name.to_owned())) {
            return declared;
        }
        match self.result_variant(kind, operation) {
            Some(result) => &result.variant.ty,
            None => self.payload_type(result_kind(kind)),
        }
    }
}

/// Returns the entries of a JSON object. Any other value has none.
fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

/// Returns the items of a JSON array. Any other value has none.
fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

/// Parses each value of a JSON object.
fn parse_named<T>(object: &Value, parse: fn(&Value) -> T) -> BTreeMap<String, T> {
    entries(object).map(|(name, schema)| (name.clone(), parse(schema))).collect()
}

fn parse_jobs(document: &Value) -> BTreeMap<String, JobTypes> {
    let mut jobs = BTreeMap::new();
    for (name, payload) in entries(&document["jobs"]) {
        let payload = types::parse(payload);
        let result = types::parse(&document["job-results"][name]);
        jobs.insert(name.clone(), JobTypes { payload, result });
    }
    jobs
}

fn parse_outboxes(document: &Value) -> BTreeMap<String, MessageType> {
    let mut outboxes = BTreeMap::new();
    for (service, messages) in entries(&document["outboxes"]) {
        for (name, schema) in entries(messages) {
            outboxes.insert(format!("{service}/{name}"), MessageType::parse(schema));
        }
    }
    outboxes
}

fn parse_results(document: &Value) -> BTreeMap<(PayloadKind, String), Type> {
    let mut results = BTreeMap::new();
    for kind in CALL_KINDS {
        for (name, schema) in entries(&document["results"][kind_name(kind)]) {
            results.insert((kind, name.clone()), types::parse(schema));
        }
    }
    results
}

/// Percent-encodes a name, so that it is one segment of a URL's path.
pub fn path_segment(name: &str) -> String {
    let encode = |byte: u8| match byte {
        b'-' | b'.' | b'_' | b'~' | b'0'..=b'9' | b'A'..=b'Z' | b'a'..=b'z' => {
            char::from(byte).to_string()
        }
        _ => format!("%{byte:02X}"),
    };
    name.bytes().map(encode).collect()
}
