//! The schema of a module that `#[module]` defines (docs/internals/module-abi.md, "Schema").

use schemars::SchemaGenerator;
use serde_json::{Map, Value, json};

use super::{Definition, ErrorVariant, Field, Form, Function};

/// Returns the parts of the schema that clients send, and those that they receive.
pub(crate) fn parts(
    definition: &Definition,
    sent: &mut SchemaGenerator,
    received: &mut SchemaGenerator,
) -> (Value, Value) {
    let Definition { commands, queries, errors, .. } = *definition;
    let (command, query) = (calls(commands, sent), calls(queries, sent));
    let (response, command_results) = results(commands, received);
    let (answer, query_results) = results(queries, received);
    let errors: Vec<Value> = errors.iter().map(|variant| error(variant, received)).collect();
    // Last, when the names of the module's own types are known.
    let command = named(command, "Command", "A command.", sent, received);
    let query = named(query, "Query", "A query.", sent, received);
    let results = json!({ "command": command_results, "query": query_results });
    (
        json!({ "command": command, "query": query }),
        json!({ "response": response, "answer": answer, "results": results, "errors": errors }),
    )
}

/// Describes the calls as schemars describes an enum.
fn calls(functions: &[Function], generator: &mut SchemaGenerator) -> Value {
    match functions {
        [] => json!({ "type": "null" }),
        [function @ Function { form: Form::Unnamed, parameters, .. }] => {
            let only = parameters.first().map(|only| field(only, generator));
            with_access(only.unwrap_or_else(|| json!({ "type": "null" })), function)
        }
        _ => json!({ "oneOf": functions.iter().map(|it| call(it, generator)).collect::<Value>() }),
    }
}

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
            let mut content = object(parameters, |it| it.when_absent().is_none(), generator);
            content["additionalProperties"] = false.into();
            tagged(content)
        }
    };
    if !function.aliases.is_empty() {
        call["x-aliases"] = function.aliases.into();
    }
    described(with_access(call, function), function.description)
}

fn with_access(mut call: Value, function: &Function) -> Value {
    if function.is_open || function.is_public {
        call["x-users"] = true.into();
    }
    if function.is_public {
        call["x-visitors"] = true.into();
    }
    if let Some((index, path)) = function.key {
        let parameter = (function.form == Form::Fields).then(|| function.parameters[index].name);
        let fields = path.split('.').filter(|name| !name.is_empty());
        call["x-key"] = parameter.into_iter().chain(fields).collect();
    }
    call
}

/// Moves a list of calls to `$defs`, unless a type of the module has this name.
fn named(
    calls: Value,
    name: &str,
    description: &str,
    sent: &mut SchemaGenerator,
    received: &SchemaGenerator,
) -> Value {
    let is_taken = [&*sent, received].iter().any(|it| it.definitions().contains_key(name));
    if is_taken || calls.get("oneOf").is_none() {
        return calls;
    }
    sent.definitions_mut().insert(name.to_owned(), described(calls, description));
    json!({ "$ref": format!("#/$defs/{name}") })
}

/// Returns a schema for the results of all functions, and one for each function with a name.
fn results(functions: &[Function], generator: &mut SchemaGenerator) -> (Value, Map<String, Value>) {
    let (mut distinct, mut by_name) = (Vec::new(), Map::new());
    for function in functions {
        let result = (function.result.schema)(generator).to_value();
        if !distinct.contains(&result) {
            distinct.push(result.clone());
        }
        if function.form != Form::Unnamed {
            by_name.insert(function.name.to_owned(), result);
        }
    }
    let all = match distinct.len() {
        0 => json!({ "type": "null" }),
        1 => distinct.remove(0),
        _ => json!({ "anyOf": distinct }),
    };
    (all, by_name)
}

fn error(variant: &ErrorVariant, generator: &mut SchemaGenerator) -> Value {
    let fields = object(variant.fields, |_| true, generator);
    described(
        json!({ "name": variant.name, "code": variant.code, "fields": fields }),
        variant.description,
    )
}

fn object(
    fields: &[Field],
    is_required: fn(&Field) -> bool,
    generator: &mut SchemaGenerator,
) -> Value {
    let properties: Map<_, _> =
        fields.iter().map(|it| (it.name.to_owned(), field(it, generator))).collect();
    let required: Value = fields.iter().filter(|it| is_required(it)).map(|it| it.name).collect();
    json!({ "type": "object", "properties": properties, "required": required })
}

fn field(field: &Field, generator: &mut SchemaGenerator) -> Value {
    let mut schema = (field.ty.schema)(generator);
    // The schema of any value is `true`, which cannot have a description.
    schema.ensure_object();
    let default = field.default.and_then(|default| field.ty.encode(&*default()).ok());
    if let Some(default) = default.and_then(|json| serde_json::from_str(json.get()).ok()) {
        schema.insert("default".to_owned(), default);
    }
    described(schema.to_value(), field.description)
}

fn described(mut schema: Value, description: &str) -> Value {
    if !description.is_empty() {
        schema["description"] = description.into();
    }
    schema
}
