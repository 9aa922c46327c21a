//! Builds the JSON Schema of a `#[module]` from its table of functions
//! (docs/internals/module-abi.md, "Schema").
//!
//! There is one generator for the types in the calls that are `sent` to the module, and one for the types in the
//! results and errors that are `received` from it.
//!
//! The `Form` of a function decides the JSON of its calls. A call of `fn add(amount: u64)` is `{"add":{"amount":5}}`
//! with `Fields`, `{"add":5}` with `Transparent`, and just `5` with `Unnamed`.

use schemars::SchemaGenerator;
use serde_json::{Map, Value, json};

use super::{Definition, ErrorVariant, Field, Form, Function};
use crate::split::forwards;

/// The two halves of a schema.
pub(crate) struct Directions {
    /// The payloads that clients send to the module.
    pub(crate) sent: Value,
    /// The payloads that clients receive from it.
    pub(crate) received: Value,
}

/// Returns the schemas of all commands, queries, results and errors.
pub(crate) fn parts(
    definition: &Definition,
    sent: &mut SchemaGenerator,
    received: &mut SchemaGenerator,
) -> Directions {
    let Definition { commands, queries, errors, .. } = *definition;
    let command = calls(commands, sent);
    let query = calls(queries, sent);
    let responses = results(commands, received);
    let answers = results(queries, received);
    let errors: Vec<Value> = errors.iter().map(|variant| error(variant, received)).collect();
    // This comes last, because `move_to_defs` must know the names of the module's own types.
    let command = move_to_defs(command, "Command", "A command.", sent, received);
    let query = move_to_defs(query, "Query", "A query.", sent, received);
    Directions {
        sent: json!({ "command": command, "query": query }),
        received: json!({
            "response": responses.any,
            "answer": answers.any,
            "results": { "command": responses.by_name, "query": answers.by_name },
            "errors": errors,
        }),
    }
}

/// Describes the calls of these functions as schemars describes an enum. An unnamed function is always the only one, so
/// its call is just its argument.
fn calls(functions: &[Function], generator: &mut SchemaGenerator) -> Value {
    match functions {
        [] => json!({ "type": "null" }),
        [function @ Function { form: Form::Unnamed, parameters, .. }] => {
            let only = parameters.first().map(|only| field(only, generator));
            with_access(only.unwrap_or_else(|| json!({ "type": "null" })), function)
        }
        _ => {
            let variants: Value =
                functions.iter().map(|function| call(function, generator)).collect();
            json!({ "oneOf": variants })
        }
    }
}

/// Describes the JSON with which a client calls one function.
fn call(function: &Function, generator: &mut SchemaGenerator) -> Value {
    let name = function.name;
    let tagged = |content: Value| {
        json!({
            "type": "object", "properties": { name: content }, "required": [name],
            "additionalProperties": false,
        })
    };
    let mut call = match (function.form, function.parameters) {
        (_, []) => json!({ "type": "string", "const": name }),
        (Form::Transparent, [only]) => tagged(field(only, generator)),
        (_, parameters) => {
            let is_required = |parameter: &Field| parameter.when_absent().is_none();
            let mut content = object(parameters, is_required, generator);
            content["additionalProperties"] = false.into();
            tagged(content)
        }
    };
    if !function.aliases.is_empty() {
        call["x-aliases"] = function.aliases.into();
    }
    described(with_access(call, function), function.description)
}

/// Adds Quorate's own keywords, which begin with `x-`. They say who may call the function, and where a call has its
/// *partition key*, the value that selects the partition to which the call goes.
fn with_access(mut call: Value, function: &Function) -> Value {
    // An *open* function is for users who have signed in. A *public* one is also for visitors, who have not.
    if function.is_open || function.is_public {
        call["x-users"] = true.into();
    }
    if function.is_public {
        call["x-visitors"] = true.into();
    }
    // If the user's id is the partition key, the operator's programs (`x-clients`) cannot call: they have no such id.
    if function.is_keyed_by_user {
        call["x-clients"] = false.into();
        call["x-user-key"] = true.into();
    }
    // `x-key` is the path to the partition key in the JSON of the arguments. If `index` selects the parameter `order`,
    // and `path` is `shop.id`, it is `["order","shop","id"]`. Only the form `Fields` has the parameter's name in it.
    if let Some((index, path)) = function.key {
        let mut names = Vec::new();
        if function.form == Form::Fields {
            names.push(function.parameters[index].name);
        }
        names.extend(path.split('.').filter(|name| !name.is_empty()));
        call["x-key"] = names.into();
    }
    // If the partition key is the id of a row, `x-id-of` names the collection of that row, such as `orders`.
    if let Some(id_of) = forwards::schema::id_of(function.id_of) {
        call["x-id-of"] = id_of;
    }
    call
}

/// Moves the schema of all commands, or of all queries, to `$defs` under `name`, and returns a reference to it.
/// Returns the schema unchanged if it is not a list of calls, or if a type of the module has this name.
fn move_to_defs(
    calls: Value,
    name: &str,
    description: &str,
    sent: &mut SchemaGenerator,
    received: &SchemaGenerator,
) -> Value {
    let is_taken =
        [&*sent, received].iter().any(|generator| generator.definitions().contains_key(name));
    if is_taken || calls.get("oneOf").is_none() {
        return calls;
    }
    sent.definitions_mut().insert(name.to_owned(), described(calls, description));
    json!({ "$ref": format!("#/$defs/{name}") })
}

/// The schemas of what commands, or queries, return.
struct Results {
    /// Matches the result of any of the functions.
    any: Value,
    by_name: Map<String, Value>,
}

fn results(functions: &[Function], generator: &mut SchemaGenerator) -> Results {
    let mut distinct = Vec::new();
    let mut by_name = Map::new();
    for function in functions {
        let result = (function.result.schema)(generator).to_value();
        if !distinct.contains(&result) {
            distinct.push(result.clone());
        }
        if function.form != Form::Unnamed {
            by_name.insert(function.name.to_owned(), result);
        }
    }
    let any = match distinct.len() {
        0 => json!({ "type": "null" }),
        1 => distinct.remove(0),
        _ => json!({ "anyOf": distinct }),
    };
    Results { any, by_name }
}

fn error(variant: &ErrorVariant, generator: &mut SchemaGenerator) -> Value {
    // Unlike in a call, all fields of an error are required, because the module always writes them.
    let fields = object(variant.fields, |_| true, generator);
    described(
        json!({ "name": variant.name, "code": variant.code, "fields": fields }),
        variant.description,
    )
}

/// Describes an object with these fields.
fn object(
    fields: &[Field],
    is_required: fn(&Field) -> bool,
    generator: &mut SchemaGenerator,
) -> Value {
    let mut properties = Map::new();
    let mut required = Vec::new();
    for member in fields {
        let mut property = field(member, generator);
        if !member.aliases.is_empty() {
            property["x-aliases"] = member.aliases.into();
        }
        properties.insert(member.name.to_owned(), property);
        if is_required(member) {
            required.push(member.name);
        }
    }
    json!({ "type": "object", "properties": properties, "required": required })
}

fn field(field: &Field, generator: &mut SchemaGenerator) -> Value {
    let mut schema = (field.ty.schema)(generator);
    // The schema of any value is `true`, which cannot have a description.
    schema.ensure_object();
    let default = field.default.and_then(|default| field.ty.encode(&*default()).ok());
    if let Some(default) = default.and_then(|json| serde_json::from_str(&json).ok()) {
        schema.insert("default".to_owned(), default);
    }
    described(schema.to_value(), field.description)
}

/// Adds a description to a schema, unless it is empty.
fn described(mut schema: Value, description: &str) -> Value {
    if !description.is_empty() {
        schema["description"] = description.into();
    }
    schema
}
