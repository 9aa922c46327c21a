//! The types of payloads, parsed from JSON Schema.

use serde_json::{Map, Value};

use crate::{Error, Operation};

/// Type of a value in JSON.
#[derive(Debug, Clone, PartialEq)]
pub enum Type {
    /// Any value, also for types that this model does not have.
    Any,
    Null,
    Boolean,
    /// An integer from `min` to `max`.
    Integer {
        min: i128,
        max: i128,
    },
    Number,
    Text,
    /// Exactly this text.
    Constant(String),
    List(Box<Type>),
    Tuple(Vec<Type>),
    /// An object with any keys.
    Map(Box<Type>),
    Object(Vec<Field>),
    /// A type of [`Schema::types`](crate::Schema::types).
    Named(String),
    OneOf(Vec<Variant>),
    /// All of these at once, as `#[serde(flatten)]` and tags make it. The first part is the
    /// [outline](Self::outline). A [`Map`](Self::Map) describes the keys that no other part has.
    All(Vec<Type>),
}

impl Type {
    /// Returns the type without flattened parts. It allows at least the same values.
    pub(crate) fn outline(&self) -> &Self {
        match self {
            Self::All(parts) => parts.first().map_or(&Self::Any, Self::outline),
            other => other,
        }
    }
}

/// Field of an object.
#[derive(Debug, Clone, PartialEq)]
pub struct Field {
    pub name: String,
    pub ty: Type,
    pub is_required: bool,
    pub description: Option<String>,
}

/// Any of several types.
#[derive(Debug, Clone, PartialEq)]
pub struct Variant {
    pub ty: Type,
    pub description: Option<String>,
    /// Name of the response or answer to this command or query (`x-returns`).
    pub returns: Option<String>,
    /// Old names that the module still accepts (`x-aliases`).
    pub aliases: Vec<String>,
    /// Path of properties from the arguments of this command or query to the key that chooses its
    /// partition (`x-key`). It is empty if the arguments are the key.
    pub key: Option<Vec<String>>,
    /// The variant as JSON Schema.
    pub schema: Value,
}

/// A named type.
#[derive(Debug, Clone, PartialEq)]
pub struct Definition {
    pub ty: Type,
    pub description: Option<String>,
}

impl Definition {
    pub(crate) fn parse(schema: &Value) -> Self {
        Self { ty: parse(schema), description: description(schema) }
    }
}

/// An application error with a name and fields.
#[derive(Debug, Clone, PartialEq)]
pub struct NamedError {
    pub name: String,
    pub code: u32,
    pub description: Option<String>,
    /// An object.
    pub fields: Type,
}

impl NamedError {
    pub(crate) fn parse(error: &Value) -> Result<Self, Error> {
        let code = error["code"].as_u64().and_then(|code| u32::try_from(code).ok());
        let Some((name, code)) = error["name"].as_str().zip(code) else {
            return Err(Error::Invalid(format!("the error {error} needs a `name` and a `code`")));
        };
        let fields = error.get("fields").map_or(Type::Object(Vec::new()), parse);
        Ok(Self { name: name.to_owned(), code, description: description(error), fields })
    }
}

impl Variant {
    fn parse(schema: &Value) -> Self {
        let aliases = schema["x-aliases"].as_array().into_iter().flatten();
        Self {
            ty: parse(schema),
            description: description(schema),
            returns: schema["x-returns"].as_str().map(str::to_owned),
            aliases: aliases.filter_map(Value::as_str).map(str::to_owned).collect(),
            key: key_path(schema),
            schema: schema.clone(),
        }
    }

    /// Returns the variant as `"name"` or `{"name":content}`. `None` if it has another form.
    pub(crate) fn operation(&self) -> Option<Operation<'_>> {
        match self.ty.outline() {
            Type::Constant(name) => Some(Operation { name, argument: None, variant: self }),
            Type::Object(fields) => match &fields[..] {
                [field] if field.is_required => {
                    Some(Operation { name: &field.name, argument: Some(&field.ty), variant: self })
                }
                _ => None,
            },
            _ => None,
        }
    }
}

/// Parses a JSON Schema as schemars writes it. Other forms become [`Type::Any`].
pub(crate) fn parse(schema: &Value) -> Type {
    let Value::Object(fields) = schema else {
        return Type::Any;
    };
    if let Some(constant) = fields.get("const") {
        return of_constant(constant);
    }
    if let Some(Value::Array(values)) = fields.get("enum") {
        return Type::OneOf(values.iter().map(constant).collect());
    }
    let list = |name| fields.get(name).and_then(Value::as_array);
    let has_properties = fields.contains_key("properties");
    let mut parts = Vec::new();
    parts.extend(fields.get("$ref").and_then(Value::as_str).map(referred).map(Type::Named));
    for alternatives in [list("oneOf"), list("anyOf")].into_iter().flatten() {
        // A flattened enum has fields beside its variants.
        if parts.is_empty() && has_properties {
            parts.push(Type::Any);
        }
        parts.push(Type::OneOf(alternatives.iter().flat_map(variants).collect()));
    }
    if parts.is_empty() || has_properties {
        parts.push(own_type(fields));
    } else if fields.get("type").is_some_and(|name| name == "object") {
        parts.extend(other_keys(fields));
    }
    parts.extend(list("allOf").into_iter().flatten().map(parse));
    if parts.len() == 1 { parts.remove(0) } else { Type::All(parts) }
}

/// Returns true if the JSON Schema of a command or query says that users may call it.
pub(crate) fn is_open_to_users(schema: &Value) -> bool {
    schema["x-users"] == true
}

/// Returns true if the JSON Schema of a query says that visitors may call it.
pub(crate) fn is_public(schema: &Value) -> bool {
    schema["x-visitors"] == true
}

/// Returns the path to the key in the JSON Schema of a command, query or message.
pub(crate) fn key_path(schema: &Value) -> Option<Vec<String>> {
    let names = schema["x-key"].as_array()?.iter();
    names.map(|name| name.as_str().map(str::to_owned)).collect()
}

/// Returns the name in a reference, which is a JSON pointer in a URI.
pub(crate) fn referred(reference: &str) -> String {
    let mut rest = reference.rsplit('/').next().unwrap_or_default().as_bytes();
    let mut bytes = Vec::new();
    while let Some((byte, after)) = rest.split_first() {
        let digits = after.get(..2).filter(|_| *byte == b'%');
        let escaped = digits.and_then(|it| u8::from_str_radix(str::from_utf8(it).ok()?, 16).ok());
        bytes.push(escaped.unwrap_or(*byte));
        rest = if escaped.is_some() { &after[2..] } else { after };
    }
    String::from_utf8_lossy(&bytes).replace("~1", "/").replace("~0", "~")
}

fn of_constant(value: &Value) -> Type {
    let ty = match value {
        Value::String(text) => return Type::Constant(text.clone()),
        Value::Array(_) | Value::Object(_) => return Type::Any,
        Value::Null => Type::Null,
        Value::Bool(_) => Type::Boolean,
        Value::Number(number) => {
            number.as_i128().map_or(Type::Number, |it| Type::Integer { min: it, max: it })
        }
    };
    Type::All(vec![Type::Any, ty])
}

/// Parses the keyword `type`, and the keywords that belong to it.
fn own_type(fields: &Map<String, Value>) -> Type {
    match fields.get("type") {
        Some(Value::String(name)) => of_type(name, fields),
        Some(Value::Array(names)) => {
            let names = names.iter().filter_map(Value::as_str);
            let variant = |name| Variant {
                ty: of_type(name, fields),
                description: None,
                returns: None,
                aliases: Vec::new(),
                key: None,
                schema: serde_json::json!({ "type": name }),
            };
            Type::OneOf(names.map(variant).collect())
        }
        _ => Type::Any,
    }
}

fn constant(value: &Value) -> Variant {
    Variant::parse(&serde_json::json!({ "const": value }))
}

/// schemars joins the undocumented variants without fields to one `enum`.
fn variants(schema: &Value) -> Vec<Variant> {
    match parse(schema) {
        Type::OneOf(inner) if schema.get("enum").is_some() => inner,
        _ => vec![Variant::parse(schema)],
    }
}

fn of_type(name: &str, schema: &Map<String, Value>) -> Type {
    match name {
        "null" => Type::Null,
        "boolean" => Type::Boolean,
        "integer" => integer(schema),
        "number" => Type::Number,
        "string" => Type::Text,
        "array" => match (schema.get("prefixItems"), schema.get("items")) {
            (Some(Value::Array(items)), _) => Type::Tuple(items.iter().map(parse).collect()),
            (_, Some(items)) => Type::List(Box::new(parse(items))),
            _ => Type::List(Box::new(Type::Any)),
        },
        "object" => object(schema),
        _ => Type::Any,
    }
}

pub(crate) fn integer(schema: &Map<String, Value>) -> Type {
    let format = schema.get("format").and_then(Value::as_str).unwrap_or_default();
    let (is_signed, bits) = match format.strip_prefix("uint") {
        Some(bits) => (false, bits),
        None => (true, format.strip_prefix("int").unwrap_or_default()),
    };
    // `isize` and `usize` have no number.
    let bits: u32 = bits.parse().unwrap_or(64).clamp(1, 126);
    let (min, max) = if is_signed {
        (-(1_i128 << (bits - 1)), (1_i128 << (bits - 1)) - 1)
    } else {
        (0, (1_i128 << bits) - 1)
    };
    let bound = |name| {
        let number = schema.get(name)?;
        number.as_i64().map(i128::from).or_else(|| number.as_u64().map(i128::from))
    };
    let (lower, upper) = (bound("minimum"), bound("maximum"));
    Type::Integer { min: lower.unwrap_or(min).max(min), max: upper.unwrap_or(max).min(max) }
}

fn object(schema: &Map<String, Value>) -> Type {
    let properties = schema.get("properties").and_then(Value::as_object);
    let Some(properties) = properties.filter(|properties| !properties.is_empty()) else {
        return other_keys(schema).unwrap_or(Type::Object(Vec::new()));
    };
    let required = schema.get("required").and_then(Value::as_array);
    let is_required =
        |name: &str| required.into_iter().flatten().any(|required| required.as_str() == Some(name));
    let mut fields: Vec<Field> = properties
        .iter()
        .map(|(name, schema)| Field {
            name: name.clone(),
            ty: parse(schema),
            is_required: is_required(name),
            description: description(schema),
        })
        .collect();
    // Required fields first, each group by name.
    fields.sort_by_key(|field| !field.is_required);
    match other_keys(schema) {
        Some(map) => Type::All(vec![Type::Object(fields), map]),
        None => Type::Object(fields),
    }
}

/// Returns the keys of an object that are not among its fields, as a map.
fn other_keys(schema: &Map<String, Value>) -> Option<Type> {
    let patterns = schema.get("patternProperties").and_then(Value::as_object);
    let values = patterns.and_then(|patterns| patterns.values().next());
    let values = values.or_else(|| schema.get("additionalProperties"));
    let values = values.or_else(|| schema.get("unevaluatedProperties"))?;
    (values != false).then(|| Type::Map(Box::new(parse(values))))
}

/// Returns the description, without the brackets of links in Rust's documentation.
fn description(schema: &Value) -> Option<String> {
    let text = schema.get("description")?.as_str()?;
    Some(text.replace("[`", "`").replace("`]", "`"))
}
