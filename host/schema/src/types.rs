//! Parses JSON Schema into [`Type`], from which tools make clients, comparisons and example values.
//!
//! For example, `{"type":"array","items":{"type":"string"}}` becomes `List(Text)`. The model covers the forms that
//! schemars and the TypeScript library write. Keywords that begin with `x-` are Quorate's own, and `lib.rs` lists them.
//!
//! A value can have several types at once. A struct that includes a map with `#[serde(flatten)]` becomes
//! `All([Object(..), Map(..)])`. The first part is the *outline*, here the struct's own fields.

use std::ops::RangeInclusive;

use serde_json::{Map, Value};

use crate::{Error, Field, Format, Length, Operation, TextRules, Type, Variant, items, references};

/// The pattern with which schemars describes a decimal begins like this.
const DECIMAL_PATTERN: &str = r"^-?\d+(\.\d+)?";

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
    /// An object with the fields of the error.
    pub fields: Type,
}

impl NamedError {
    pub(crate) fn parse(error: &Value) -> Result<Self, Error> {
        let name = error["name"].as_str();
        let code = error["code"].as_u64().and_then(|code| u32::try_from(code).ok());
        let (Some(name), Some(code)) = (name, code) else {
            return Err(Error::Invalid(format!("the error {error} needs a `name` and a `code`")));
        };
        let fields = match error.get("fields") {
            Some(fields) => parse(fields),
            None => Type::Object(Vec::new()),
        };
        Ok(Self { name: name.to_owned(), code, description: description(error), fields })
    }
}

fn parse_variant(schema: &Value) -> Variant {
    Variant {
        ty: parse(schema),
        description: description(schema),
        returns: schema["x-returns"].as_str().map(str::to_owned),
        aliases: strings(&schema["x-aliases"]),
        key: key_path(schema),
        schema: schema.clone(),
    }
}

impl<'a> Operation<'a> {
    /// Returns the name and the argument of a variant whose JSON is `"name"` or `{"name":argument}`. Returns `None` for
    /// any other form.
    pub(crate) fn of(variant: &'a Variant) -> Option<Self> {
        match variant.ty.outline() {
            Type::Constant(name) => Some(Self { name, argument: None, variant }),
            Type::Object(fields) => match &fields[..] {
                [field] if field.is_required => {
                    Some(Self { name: &field.name, argument: Some(&field.ty), variant })
                }
                _ => None,
            },
            _ => None,
        }
    }
}

/// Parses a JSON Schema as schemars writes it. Other forms become [`Type::Any`].
pub(crate) fn parse(schema: &Value) -> Type {
    let Value::Object(keywords) = schema else {
        return Type::Any;
    };
    if let Some(constant) = keywords.get("const") {
        return constant_type(constant);
    }
    if let Some(Value::Array(values)) = keywords.get("enum") {
        return Type::OneOf(values.iter().map(constant_variant).collect());
    }
    let mut parts = parts_of(schema, keywords);
    if parts.len() == 1 { parts.remove(0) } else { Type::All(parts) }
}

/// Returns a type for each keyword that describes the value, with the outline first. `keywords` are those of `schema`.
fn parts_of(schema: &Value, keywords: &Map<String, Value>) -> Vec<Type> {
    let has_properties = keywords.contains_key("properties");
    let mut parts = reference_and_variants(schema);
    // A struct with a flattened enum becomes `All([Any, OneOf(variants), Object(own fields)])`. Without the `Any`, the
    // variants would be the outline, and a default client would not accept the struct's own fields.
    let begins_with_variants = matches!(parts.first(), Some(Type::OneOf(_)));
    if has_properties && begins_with_variants {
        parts.insert(0, Type::Any);
    }
    // If a reference or variants already describe the value, the keyword `type` usually adds nothing. It becomes a part
    // only for an object that has fields of its own, or that is also a map.
    if parts.is_empty() || has_properties {
        parts.push(declared_type(keywords));
    } else if schema["type"] == "object"
        && let Some(map) = other_keys(keywords)
    {
        parts.push(map);
    }
    parts.extend(items(&schema["allOf"]).map(parse));
    parts
}

/// Returns a type for each of the keywords `$ref`, `oneOf` and `anyOf` that the schema has, in this order.
fn reference_and_variants(schema: &Value) -> Vec<Type> {
    let mut parts = Vec::new();
    if let Some(reference) = schema["$ref"].as_str() {
        parts.push(Type::Named(references::type_name(reference)));
    }
    for keyword in ["oneOf", "anyOf"] {
        if let Some(alternatives) = schema[keyword].as_array() {
            parts.push(Type::OneOf(alternatives.iter().flat_map(parse_alternative).collect()));
        }
    }
    parts
}

/// Returns true if the JSON Schema of a command or query says that signed-in users may call it.
pub(crate) fn is_open_to_users(schema: &Value) -> bool {
    schema["x-users"] == true
}

/// Returns true if the JSON Schema of a query says that visitors, who have not signed in, may call it.
pub(crate) fn is_public(schema: &Value) -> bool {
    schema["x-visitors"] == true
}

/// Returns the field path to the partition key in the JSON Schema of a command, query or message.
pub(crate) fn key_path(schema: &Value) -> Option<Vec<String>> {
    let names = schema["x-key"].as_array()?;
    names.iter().map(|name| name.as_str().map(str::to_owned)).collect()
}

/// Returns true if the JSON Schema of a command or query says that its partition key is the user's id.
pub(crate) fn is_keyed_by_user(schema: &Value) -> bool {
    schema["x-user-key"] == true
}

/// Returns true if the JSON Schema of a command or query names any partition key.
pub(crate) fn has_key(schema: &Value) -> bool {
    key_path(schema).is_some() || is_keyed_by_user(schema)
}

/// Returns the strings in a JSON array, and skips its other items.
pub(crate) fn strings(array: &Value) -> Vec<String> {
    items(array).filter_map(Value::as_str).map(str::to_owned).collect()
}

/// Parses the value of the keyword `const`.
fn constant_type(value: &Value) -> Type {
    let exact = match value {
        Value::String(string) => return Type::Constant(string.clone()),
        Value::Array(_) | Value::Object(_) => return Type::Any,
        Value::Null => Type::Null,
        Value::Bool(_) => Type::Boolean,
        Value::Number(number) => match number.as_i128() {
            Some(integer) => Type::Integer { min: integer, max: integer, is_usize: false },
            None => Type::Number(Format::Plain),
        },
    };
    // For a constant such as `5` or `true`, a default client accepts any value, and only an exact one uses its type.
    Type::All(vec![Type::Any, exact])
}

/// Parses one value of the keyword `enum`.
fn constant_variant(value: &Value) -> Variant {
    parse_variant(&serde_json::json!({ "const": value }))
}

/// Parses one item of `oneOf` or `anyOf`. The item can have several variants, because schemars joins
/// all variants without fields and documentation into one `enum`.
fn parse_alternative(schema: &Value) -> Vec<Variant> {
    match parse(schema) {
        Type::OneOf(variants) if schema.get("enum").is_some() => variants,
        _ => vec![parse_variant(schema)],
    }
}

/// Parses the keyword `type`, which has one name such as `"string"`, or a list of names.
fn declared_type(keywords: &Map<String, Value>) -> Type {
    match keywords.get("type") {
        Some(Value::String(name)) => basic_type(name, keywords),
        Some(Value::Array(names)) => {
            let names = names.iter().filter_map(Value::as_str);
            let variants = names.map(|name| Variant {
                schema: serde_json::json!({ "type": name }),
                ..basic_type(name, keywords).into()
            });
            Type::OneOf(variants.collect())
        }
        _ => Type::Any,
    }
}

/// Parses one name of the keyword `type`, together with the keywords that belong to it.
fn basic_type(name: &str, keywords: &Map<String, Value>) -> Type {
    match name {
        "null" => Type::Null,
        "boolean" => Type::Boolean,
        "integer" => integer(keywords),
        "number" => Type::Number(format(keywords)),
        "string" => Type::Text(TextRules {
            format: format(keywords),
            length: length(keywords, "minLength", "maxLength"),
            examples: keywords.get("examples").and_then(Value::as_array).cloned(),
        }),
        "array" => array(keywords),
        "object" => object(keywords),
        _ => Type::Any,
    }
}

fn format(keywords: &Map<String, Value>) -> Format {
    let text = |keyword: &str| keywords.get(keyword).and_then(Value::as_str);
    match text("format").unwrap_or_default() {
        "uuid" => Format::Uuid,
        "date" => Format::Date,
        "date-time" => Format::DateTime,
        "partial-date-time" => Format::LocalDateTime,
        "time" | "partial-time" => Format::Time,
        "duration" => Format::Duration,
        "ip" | "ipv4" => Format::Ipv4,
        "ipv6" => Format::Ipv6,
        "uri" => Format::Uri,
        "email" => Format::Email,
        "float" => Format::Float,
        _ if text("contentEncoding") == Some("base64") => Format::Base64,
        _ => match text("pattern") {
            Some(pattern) if pattern.starts_with(DECIMAL_PATTERN) => Format::Decimal,
            Some(_) => Format::Pattern,
            None => Format::Plain,
        },
    }
}

/// `min` and `max` are keywords, such as `minItems`.
fn length(keywords: &Map<String, Value>, min: &str, max: &str) -> Length {
    let bound = |keyword: &str| keywords.get(keyword).and_then(Value::as_u64);
    Length { min: bound(min).unwrap_or(0), max: bound(max) }
}

/// Returns the range of the `format`, such as `uint32`, narrowed by `minimum` and `maximum`.
fn integer(keywords: &Map<String, Value>) -> Type {
    let format = keywords.get("format").and_then(Value::as_str).unwrap_or_default();
    let (mut min, mut max) = range_of_format(format).into_inner();

    let bound = |keyword: &str| keywords.get(keyword)?.as_number()?.as_i128();
    if let Some(minimum) = bound("minimum") {
        min = min.max(minimum);
    }
    if let Some(maximum) = bound("maximum") {
        max = max.min(maximum);
    }
    Type::Integer { min, max, is_usize: matches!(format, "uint" | "int") }
}

/// Returns the values of an integer format: `0..=255` for `uint8`, and `-128..=127` for `int8`.
fn range_of_format(format: &str) -> RangeInclusive<i128> {
    if let Some(digits) = format.strip_prefix("uint") {
        let max = (1_i128 << bits_of_format(digits)) - 1;
        return 0..=max;
    }
    let digits = format.strip_prefix("int").unwrap_or_default();
    let max = (1_i128 << (bits_of_format(digits) - 1)) - 1;
    let min = -max - 1;
    min..=max
}

/// The formats of `isize` and `usize` have no digits, and count as 64 bits. The cap of 126 bits lets the range fit into
/// `i128`.
fn bits_of_format(digits: &str) -> u32 {
    digits.parse::<u32>().unwrap_or(64).clamp(1, 126)
}

fn array(keywords: &Map<String, Value>) -> Type {
    if let Some(Value::Array(tuple_items)) = keywords.get("prefixItems") {
        return Type::Tuple(tuple_items.iter().map(parse).collect());
    }
    let item = keywords.get("items").map_or(Type::Any, parse);
    Type::List(Box::new(item), length(keywords, "minItems", "maxItems"))
}

fn object(keywords: &Map<String, Value>) -> Type {
    let properties = keywords.get("properties").and_then(Value::as_object);
    let required = keywords.get("required").map(strings).unwrap_or_default();
    let mut fields = Vec::new();
    for (name, schema) in properties.into_iter().flatten() {
        fields.push(Field {
            name: name.clone(),
            aliases: strings(&schema["x-aliases"]),
            ty: parse(schema),
            is_required: required.contains(name),
            description: description(schema),
        });
    }
    // The required fields come first. The sort is stable, so each group stays ordered by name.
    fields.sort_by_key(|field| !field.is_required);
    match other_keys(keywords) {
        None => Type::Object(fields),
        Some(map) if fields.is_empty() => map,
        Some(map) => Type::All(vec![Type::Object(fields), map]),
    }
}

/// Returns a [`Type::Map`] for the keys of an object that are not among its fields, if the schema
/// describes such keys.
fn other_keys(keywords: &Map<String, Value>) -> Option<Type> {
    let patterns = keywords.get("patternProperties").and_then(Value::as_object);
    let value_schema = patterns
        .and_then(|patterns| patterns.values().next())
        .or_else(|| keywords.get("additionalProperties"))
        .or_else(|| keywords.get("unevaluatedProperties"))?;
    // The schema `false` forbids other keys.
    if value_schema == false {
        return None;
    }
    let key = match keywords.get("propertyNames") {
        Some(names) => parse(names),
        // schemars describes integer keys with a pattern.
        None if patterns.is_some() => integer(&Map::new()),
        None => Type::Text(TextRules::default()),
    };
    Some(Type::Map(Box::new(key), Box::new(parse(value_schema))))
}

/// Returns the description, without the brackets of links in Rust's documentation.
fn description(schema: &Value) -> Option<String> {
    let text = schema.get("description")?.as_str()?;
    Some(text.replace("[`", "`").replace("`]", "`"))
}
