//! Schemas of modules: the types of their commands, queries and requests.
//!
//! `quorate module build` makes the schema from the Rust types, and appends it to the module as the
//! custom section [`SECTION`]. It is a JSON object with the name and version of the module, a
//! JSON Schema for each kind of payload, and the named types in `$defs`. It describes the JSON form
//! of the payloads, whatever codec the module has. docs/internals/module-abi.md specifies it.

mod assemble;
mod changes;
mod function_names;
mod generate;
mod openapi;
mod section;
mod timestamps;
mod types;

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::module::ModuleHash;
use quorate_core::state::{Fault, StateView};
use quorate_core::{query, stored_modules};
use serde_json::Value;

pub use changes::{Change, Converter, Impact, Interface};
pub use function_names::FunctionNames;
pub use generate::{Language, Precision};
pub use section::SECTION;
pub use types::{Definition, Field, NamedError, Type, Variant};

/// Error of a schema.
#[derive(Debug, thiserror::Error)]
pub enum Error {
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
    #[error("the module cannot have a typed client: {0}")]
    NoClient(String),
}

/// Kind of a payload. The number is that of the module ABI.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Kind {
    Command = 1,
    Response = 2,
    Query = 3,
    Answer = 4,
    Request = 5,
}

impl Kind {
    /// Returns the key in the schema.
    fn name(self) -> &'static str {
        match self {
            Self::Command => "command",
            Self::Response => "response",
            Self::Query => "query",
            Self::Answer => "answer",
            Self::Request => "request",
        }
    }

    fn of(self, schema: &Schema) -> &Type {
        match self {
            Self::Command => &schema.command,
            Self::Response => &schema.response,
            Self::Query => &schema.query,
            Self::Answer => &schema.answer,
            Self::Request => &schema.request,
        }
    }

    fn is_sent_by_client(self) -> bool {
        matches!(self, Self::Command | Self::Query)
    }

    /// Returns the kind that answers a command or a query.
    fn result(self) -> Self {
        if self == Self::Query { Self::Answer } else { Self::Response }
    }
}

/// The schema of a module.
#[derive(Debug, Clone, PartialEq)]
pub struct Schema {
    pub name: String,
    pub version: String,
    pub command: Type,
    pub response: Type,
    pub query: Type,
    pub answer: Type,
    pub request: Type,
    /// Named types.
    pub types: BTreeMap<String, Definition>,
    pub errors: Vec<NamedError>,
    /// The typed jobs, by name.
    pub jobs: BTreeMap<String, JobTypes>,
    /// The messages that the module accepts, by name.
    messages: BTreeMap<String, MessageType>,
    /// The messages that it sends, by `SERVICE/NAME`.
    outboxes: BTreeMap<String, MessageType>,
    /// The whole response or answer of single commands and queries.
    results: BTreeMap<(Kind, String), Type>,
    document: Value,
}

/// The types that the worker of some jobs receives and returns.
#[derive(Debug, Clone, PartialEq)]
pub struct JobTypes {
    pub payload: Type,
    pub result: Type,
}

#[derive(Debug, Clone, PartialEq)]
struct MessageType {
    ty: Type,
    key: Option<Vec<String>>,
    /// The services from which the module accepts the message.
    senders: Vec<String>,
}

impl MessageType {
    /// Parses an object with the schema of each message. Each name gets the `prefix`.
    fn parse_all(messages: &Value, prefix: &str) -> BTreeMap<String, Self> {
        let parse = |(name, schema): (&String, &Value)| {
            let senders = schema["x-from"].as_array().into_iter().flatten();
            let senders = senders.filter_map(Value::as_str).map(str::to_owned).collect();
            let (ty, key) = (types::parse(schema), types::key_path(schema));
            (format!("{prefix}{name}"), Self { ty, key, senders })
        };
        messages.as_object().into_iter().flatten().map(parse).collect()
    }
}

/// A variant of a command or query that is an enum.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Operation<'a> {
    pub name: &'a str,
    /// Type of the variant's content. `None` for a variant without fields.
    pub argument: Option<&'a Type>,
    pub variant: &'a Variant,
}

impl Operation<'_> {
    /// Returns true for its name, and for each old name that the module declares.
    pub fn has_name(&self, name: &str) -> bool {
        self.name == name || self.variant.aliases.iter().any(|alias| alias == name)
    }
}

impl Schema {
    /// Parses the JSON of a schema.
    ///
    /// # Errors
    /// The JSON is not a schema.
    pub fn parse(json: &[u8]) -> Result<Self, Error> {
        let document: Value = serde_json::from_slice(json)?;
        let text = |name: &str| match &document[name] {
            Value::String(text) => Ok(text.clone()),
            _ => Err(Error::Invalid(format!("it has no `{name}`"))),
        };
        let payload = |name: &str| match document.get(name) {
            Some(schema) => Ok(types::parse(schema)),
            None => Err(Error::Invalid(format!("it has no `{name}`"))),
        };
        let definitions = document["$defs"].as_object().into_iter().flatten();
        let results = [Kind::Command, Kind::Query].into_iter().flat_map(|kind| {
            let results = document["results"][kind.name()].as_object().into_iter().flatten();
            results.map(move |(name, schema)| ((kind, name.clone()), types::parse(schema)))
        });
        let errors = document["errors"].as_array().into_iter().flatten();
        let jobs = document["jobs"].as_object().into_iter().flatten().map(|(name, payload)| {
            let result = types::parse(&document["job-results"][name]);
            (name.clone(), JobTypes { payload: types::parse(payload), result })
        });
        let receivers = document["outboxes"].as_object().into_iter().flatten();
        let outboxes = receivers
            .flat_map(|(service, sent)| MessageType::parse_all(sent, &format!("{service}/")));
        Ok(Self {
            jobs: jobs.collect(),
            messages: MessageType::parse_all(&document["messages"], ""),
            outboxes: outboxes.collect(),
            errors: errors.map(NamedError::parse).collect::<Result<_, _>>()?,
            results: results.collect(),
            name: text("name")?,
            version: text("version")?,
            command: payload("command")?,
            response: payload("response")?,
            query: payload("query")?,
            answer: payload("answer")?,
            request: payload("request")?,
            types: definitions
                .map(|(name, schema)| (name.clone(), Definition::parse(schema)))
                .collect(),
            document,
        })
    }

    /// Reads the schema of a compiled module. Returns `None` if it has none.
    ///
    /// # Errors
    /// The module or its schema is not valid.
    pub fn of_module(code: &[u8]) -> Result<Option<Self>, Error> {
        section::read(code, SECTION)?.map(Self::parse).transpose()
    }

    /// Reads the schema of a stored module. `None` stands for the active one. Returns `None` if there is no
    /// such module, or if it has no valid schema. Blocks.
    ///
    /// # Errors
    /// If the data cannot be read.
    pub fn stored(
        state: &dyn StateView,
        module: Option<ModuleHash>,
    ) -> Result<Option<Self>, Fault> {
        let active = query::active_module(state)?.map(|active| active.hash);
        let Some(module) = module.or(active) else { return Ok(None) };
        let code = stored_modules::code(state, module)?;
        Ok(code.and_then(|code| Self::of_module(&code).ok().flatten()))
    }

    /// The schema as JSON.
    pub fn document(&self) -> &Value {
        &self.document
    }

    /// Follows the name of a type, and leaves out its flattened parts.
    pub fn resolve<'a>(&'a self, mut ty: &'a Type) -> &'a Type {
        // The limit is for a type that is only its own name.
        for _ in 0..16 {
            match ty.outline() {
                Type::Named(name) => match self.types.get(name) {
                    Some(definition) => ty = &definition.ty,
                    None => return &Type::Any,
                },
                other => return other,
            }
        }
        &Type::Any
    }

    /// Returns the fields of a type. `None` if it is not an object.
    pub fn fields<'a>(&'a self, ty: &'a Type) -> Option<&'a [Field]> {
        match self.resolve(ty) {
            Type::Object(fields) => Some(fields),
            _ => None,
        }
    }

    /// Returns the commands by name. Empty if the command is not an enum.
    pub fn commands(&self) -> Vec<Operation<'_>> {
        self.operations(&self.command)
    }

    /// Returns the queries by name. Empty if the query is not an enum.
    pub fn queries(&self) -> Vec<Operation<'_>> {
        self.operations(&self.query)
    }

    /// Returns true if the module accepts or sends messages.
    pub fn has_messages(&self) -> bool {
        !self.messages.is_empty() || !self.outboxes.is_empty()
    }

    /// Returns true if the module can be a partition: it has a key, a message or an outbox.
    pub fn takes_a_place(&self) -> bool {
        let has_key = |kind: Kind| {
            types::key_path(&self.document[kind.name()]).is_some()
                || self.operations(kind.of(self)).iter().any(|it| it.variant.key.is_some())
        };
        self.has_messages() || has_key(Kind::Command) || has_key(Kind::Query)
    }

    /// Returns the property names that lead from a whole command or query to its key, if it has one. `name` is that
    /// of its variant.
    pub fn path_to_key(&self, kind: Kind, name: Option<&str>) -> Option<Vec<String>> {
        types::key_path(&self.document[kind.name()]).or_else(|| {
            let (name, operations) = (name?, self.operations(kind.of(self)));
            let key = operations.iter().find(|it| it.has_name(name))?.variant.key.as_ref()?;
            Some([&[name.to_owned()], &key[..]].concat())
        })
    }

    /// Returns true if visitors may send the query with this name. `None` stands for a query without one.
    pub fn is_public(&self, name: Option<&str>) -> bool {
        let named =
            || self.queries().into_iter().find(|it| name.is_some_and(|name| it.has_name(name)));
        types::is_public(&self.document["query"])
            || named().is_some_and(|query| types::is_public(&query.variant.schema))
    }

    /// Returns the variants of an enum in serde's default form: `"name"` or `{"name":content}`.
    /// Empty for other types.
    pub fn operations<'a>(&'a self, ty: &'a Type) -> Vec<Operation<'a>> {
        let Type::OneOf(variants) = self.resolve(ty) else {
            return Vec::new();
        };
        // With `#[serde(tag = "kind")]`, all variants without fields look like `{"kind":content}`.
        let mut names = BTreeSet::new();
        let operations = variants.iter().map(Variant::operation);
        let operations = operations.map(|operation| operation.filter(|it| names.insert(it.name)));
        operations.collect::<Option<_>>().unwrap_or_default()
    }

    /// Returns the variant of `results` that answers `operation`, if its type names one
    /// (`x-returns`).
    pub fn result_of<'a>(
        &'a self,
        operation: &Operation<'_>,
        results: &'a Type,
    ) -> Option<Operation<'a>> {
        let name = operation.variant.returns.as_deref()?;
        self.operations(results).into_iter().find(|result| result.name == name)
    }

    /// Returns the type of the whole response to a command, or of the whole answer to a query.
    fn result<'a>(&'a self, kind: Kind, operation: &Operation<'_>) -> &'a Type {
        let any = kind.result().of(self);
        let variant = || Some(&self.result_of(operation, any)?.variant.ty);
        self.results.get(&(kind, operation.name.to_owned())).or_else(variant).unwrap_or(any)
    }
}

/// Returns a name as one segment of a URL's path.
fn path_segment(name: &str) -> String {
    let encode = |byte: u8| match byte {
        b'-' | b'.' | b'_' | b'~' | b'0'..=b'9' | b'A'..=b'Z' | b'a'..=b'z' => {
            char::from(byte).to_string()
        }
        _ => format!("%{byte:02X}"),
    };
    name.bytes().map(encode).collect()
}

/// Returns the code of a module with a schema in a section of its own.
///
/// `schema` is the answer of the second build by `quorate module build`, or a schema that an author
/// wrote, without `name` and `version`.
///
/// # Errors
/// The module or the schema is not valid, or the module has a schema already.
pub fn append(code: &[u8], schema: &[u8]) -> Result<Vec<u8>, Error> {
    if section::read(code, SECTION)?.is_some() {
        return Err(Error::Present);
    }
    let manifest = section::read(code, "quorate_manifest")?;
    let manifest: Value = match manifest {
        Some(manifest) => serde_json::from_slice(manifest)?,
        None => return Err(Error::Invalid("the module has no manifest".to_owned())),
    };
    let mut document = assemble::document(serde_json::from_slice(schema)?)?;
    for field in ["name", "version"] {
        document.insert(field.to_owned(), manifest[field].clone());
    }
    let json = serde_json::to_vec(&document)?;
    Schema::parse(&json)?;
    Ok(section::append(code, SECTION, &json))
}
