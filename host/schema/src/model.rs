//! [`Type`], the model of the values that a module exchanges and stores.
//!
//! A module describes its types in two forms. Payloads have a JSON Schema, which `types.rs` parses. Rows have a *stored
//! type*, which `model/stored.rs` parses. The rules for changing a type differ, and are in `changes.rs` and in
//! `quorate-upgrade`.

mod stored;
mod timestamp_search;

use serde_json::Value;

pub use timestamp_search::{FoundTimestamp, Meaning, TIMESTAMP_DESCRIPTIONS, TimestampSearch};

/// Type of a value.
#[derive(Debug, Clone, Default, PartialEq)]
pub enum Type {
    /// Any value. This also stands for the types that the model cannot express.
    #[default]
    Any,
    Null,
    Boolean,
    /// An integer from `min` to `max`.
    Integer {
        min: i128,
        max: i128,
        /// True for `usize` and `isize`. Clients allow 64 bits for them, but a module has only 32.
        is_usize: bool,
    },
    Number(Format),
    Text(TextRules),
    /// Exactly this string.
    Constant(String),
    List(Box<Type>, Length),
    Tuple(Vec<Type>),
    /// An object with any keys. The first type is that of the keys, and the second that of the values.
    Map(Box<Type>, Box<Type>),
    Object(Vec<Field>),
    /// A type that the schema defines. A stored type has only predefined names, such as `u32`, `uuid` or `timestamp`.
    Named(String),
    OneOf(Vec<Variant>),
    /// A value that has all these types at once, such as a struct together with the parts from its
    /// `#[serde(flatten)]` fields. A part that is a [`Map`](Self::Map) describes the keys that no other
    /// part has. The order of the parts matters: see [`outline`](Self::outline).
    All(Vec<Type>),
    /// A value that a row may lack. Only stored types have this.
    Optional(Box<Type>),
    /// Named variants, whose order matters to a binary codec. Only stored types have this.
    Enum(Vec<Field>),
}

impl Type {
    /// Returns the *outline*, a simpler type that allows at least the same values. For [`Type::All`], this is the first
    /// part, such as a struct without its `#[serde(flatten)]` fields. Any other type is its own outline.
    pub fn outline(&self) -> &Self {
        match self {
            Self::All(parts) => match parts.first() {
                Some(first) => first.outline(),
                None => &Self::Any,
            },
            other => other,
        }
    }
}

/// The rules for a string of a payload. A stored type has none.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct TextRules {
    pub format: Format,
    pub length: Length,
    /// The valid values that the author has listed.
    pub examples: Option<Vec<Value>>,
}

/// The meaning of a string or a number.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Format {
    #[default]
    Plain,
    /// A number with 32 bits.
    Float,
    Decimal,
    /// A string with any other regular expression.
    Pattern,
    Base64,
    Uuid,
    Date,
    DateTime,
    /// A date and time without an offset.
    LocalDateTime,
    Time,
    Duration,
    Ipv4,
    Ipv6,
    Uri,
    Email,
}

/// The allowed number of items or characters.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Length {
    pub min: u64,
    pub max: Option<u64>,
}

/// Field of an object, or variant of a [`Type::Enum`].
#[derive(Debug, Clone, PartialEq)]
pub struct Field {
    pub name: String,
    /// Further names, in a stored type. Any of the names may be the current one.
    pub aliases: Vec<String>,
    pub ty: Type,
    pub is_required: bool,
    pub description: Option<String>,
}

impl Field {
    /// Returns a required field.
    pub fn new(name: String, ty: Type) -> Self {
        Self { name, aliases: Vec::new(), ty, is_required: true, description: None }
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        std::iter::once(&self.name).chain(&self.aliases).map(String::as_str)
    }

    pub fn has_name(&self, name: &str) -> bool {
        self.names().any(|own| own == name)
    }

    pub fn shares_name_with(&self, other: &Self) -> bool {
        self.names().any(|name| other.has_name(name))
    }
}

/// An alternative of a [`Type::OneOf`].
#[derive(Debug, Clone, PartialEq)]
pub struct Variant {
    pub ty: Type,
    pub description: Option<String>,
    /// Name of the result of this command or query (`x-returns`).
    pub returns: Option<String>,
    /// Old names that the module still accepts (`x-aliases`).
    pub aliases: Vec<String>,
    /// Field path from the arguments of this command or query to its partition key (`x-key`). The
    /// path is empty if the arguments are the key.
    pub key: Option<Vec<String>>,
    /// The variant as JSON Schema.
    pub schema: Value,
}

impl From<Type> for Variant {
    fn from(ty: Type) -> Self {
        Self {
            ty,
            description: None,
            returns: None,
            aliases: Vec::new(),
            key: None,
            schema: Value::Null,
        }
    }
}
