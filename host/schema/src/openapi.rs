//! Describes the HTTP API of a module as an OpenAPI document, for generators of clients in other
//! languages.
//!
//! The template `openapi.json` has the parts that are the same for all modules. It has the *general*
//! path of each route, such as `/v1/call`, which takes any command. This file fills in the module's
//! types, and copies the general path to a *named* path for each command or query, such as `/v1/call/set`.
//! OpenAPI calls the description of a path a *path item*.

use std::collections::BTreeMap;

use quorate_core::module::PayloadKind;
use serde_json::{Value, json};

use crate::payload_kind::kind_name;
use crate::references::local_type_name;
use crate::{NamedError, Operation, Schema, items, path_segment, types};

const TEMPLATE: &str = include_str!("openapi.json");
/// The media type of a *problem*: an error in the format of RFC 9457.
const PROBLEM: &str = "application/problem+json";
const FEED_EVENTS: &str = "The events of the feed, with the position as `id`, and the event as JSON in `data`. An \
    event of the type `end` has a problem instead. When the response ends, send the request again with the \
    last `id`, to any node.";

// JSON pointers from a path item to the schemas of its request and its response. `~1` stands for `/`.
const BODY: &str = "/post/requestBody/content/application~1json/schema";
const RESULT: &str = "/post/responses/200/content/application~1json/schema";
const EVENT: &str = "/post/responses/200/content/text~1event-stream/schema";

/// A route of the HTTP API that carries payloads of the module.
struct Route {
    /// The segment after `/v1/`.
    action: &'static str,
    input: PayloadKind,
    output: PayloadKind,
    /// [`RESULT`] for a single response, or [`EVENT`] for a stream.
    output_pointer: &'static str,
}

const ROUTES: [Route; 4] = [
    Route {
        action: "call",
        input: PayloadKind::Command,
        output: PayloadKind::Response,
        output_pointer: RESULT,
    },
    Route {
        action: "query",
        input: PayloadKind::Query,
        output: PayloadKind::Answer,
        output_pointer: RESULT,
    },
    Route {
        action: "live",
        input: PayloadKind::Query,
        output: PayloadKind::Answer,
        output_pointer: EVENT,
    },
    Route {
        action: "stream",
        input: PayloadKind::Command,
        output: PayloadKind::Request,
        output_pointer: EVENT,
    },
];

impl Route {
    /// Returns true for the route that streams the module's requests to a session.
    fn opens_session(&self) -> bool {
        self.output == PayloadKind::Request
    }

    /// Adds login tokens to the ways of authenticating at a path, if `input`, the JSON Schema of a command or
    /// query, says that signed-in users may call it.
    fn admit_users(&self, path_item: &mut Value, input: &Value) {
        // Users cannot have a session.
        if !self.opens_session() && types::is_open_to_users(input) {
            // The alternatives are no token, a client's token, and a user's login token.
            path_item["post"]["security"] = json!([{}, { "token": [] }, { "user": [] }]);
        }
    }
}

impl Schema {
    /// Returns the OpenAPI 3.1 document of the module, the content of `/openapi.json`.
    pub fn openapi(&self) -> Value {
        let mut document: Value = serde_json::from_str(TEMPLATE).expect("the template is JSON");
        document["info"] = json!({ "title": self.name, "version": self.version });
        for route in &ROUTES {
            self.add_paths(route, &mut document["paths"]);
        }
        combine_live_queries(&mut document["paths"]["/v1/live"]);
        self.add_feeds(&mut document["paths"]);

        let components = self.component_names();
        for (name, component) in &components {
            document["components"]["schemas"][component] = self.document["$defs"][name].clone();
        }
        self.add_errors(&mut document["components"]);
        redirect_references(&mut document, &components);
        document
    }

    /// Fills in the general path of a route, and adds its named paths.
    fn add_paths(&self, route: &Route, paths: &mut Value) {
        let general_path = format!("/v1/{}", route.action);
        let input = self.payload_schema(route.input);

        // The general path and the named paths all begin as copies of this path item.
        let mut common = paths[&general_path].take();
        set_schema(&mut common, BODY, input);
        set_schema(&mut common, route.output_pointer, self.payload_schema(route.output));
        if !self.errors.is_empty() {
            // This status carries the module's named errors. `add_errors` defines the response.
            common["post"]["responses"]["422"] =
                json!({ "$ref": "#/components/responses/Refusal" });
        }

        let mut general = common.clone();
        route.admit_users(&mut general, input);
        for operation in self.operations_of(route.input) {
            // The general path is open to users if any of its commands or queries is.
            route.admit_users(&mut general, &operation.variant.schema);
            let named_path = format!("{general_path}/{}", path_segment(operation.name));
            paths[named_path] = self.named_path_item(route, &operation, common.clone());
        }
        paths[general_path] = general;
    }

    /// Adds a path for each query that reads a feed. It begins as a copy of the query's live path.
    fn add_feeds(&self, paths: &mut Value) {
        for query in self.queries() {
            let Some(event) = self.feed_event_schema(&query) else { continue };
            let segment = path_segment(query.name);
            let mut item = paths[format!("/v1/live/{segment}")].clone();
            set_schema(&mut item, EVENT, &event["properties"]["event"]);
            let post = &mut item["post"];
            post["operationId"] = format!("feed-{}", query.name).into();
            post["responses"]["200"]["description"] = FEED_EVENTS.into();
            if let Value::Array(parameters) = &mut post["parameters"] {
                parameters.push(json!({
                    "name": "Last-Event-ID", "in": "header", "schema": { "type": "string" },
                    "description": "Continues after this position, in place of the argument `after`",
                }));
            }
            paths[format!("/v1/feed/{segment}")] = item;
        }
    }

    /// Narrows a copy of the general path to one command or query.
    fn named_path_item(&self, route: &Route, operation: &Operation<'_>, mut item: Value) -> Value {
        let name = operation.name;
        route.admit_users(&mut item, &operation.variant.schema);
        // The path has the name, so the body is only the content of `{"name":content}`.
        set_schema(&mut item, BODY, &operation.variant.schema["properties"][name]);
        if !route.opens_session()
            && let Some(result) = self.own_result_schema(route.input, operation)
        {
            set_schema(&mut item, route.output_pointer, result);
        }

        let post = &mut item["post"];
        post["operationId"] = format!("{}-{name}", route.action).into();
        post["description"] = operation.variant.description.as_deref().unwrap_or(name).into();
        if operation.argument.is_some() {
            post["requestBody"]["required"] = true.into();
        } else if let Value::Object(fields) = post {
            fields.remove("requestBody");
        }
        item
    }

    /// Returns the JSON Schema of the result of one command or query: the type that it declares, or else the
    /// variant of the responses or answers that it names in `x-returns`. Returns `None` if only the type of all
    /// responses or answers is known.
    fn own_result_schema(&self, kind: PayloadKind, operation: &Operation<'_>) -> Option<&Value> {
        if let Some(declared) = self.document["results"][kind_name(kind)].get(operation.name) {
            return Some(declared);
        }
        let result = self.result_variant(kind, operation)?;
        Some(&result.variant.schema)
    }

    /// Adds a type for each named error, and the response `Refusal`. That response is one of these
    /// errors, or a plain problem.
    fn add_errors(&self, components: &mut Value) {
        let declarations = &self.document["errors"];
        // The module has no named errors.
        if !declarations.is_array() {
            return;
        }
        let problem = components["responses"]["Problem"]["content"][PROBLEM]["schema"].clone();
        let mut alternatives = Vec::new();
        for (error, declaration) in self.errors.iter().zip(items(declarations)) {
            let mut name = component_name(&self.error_class(error));
            while components["schemas"].get(&name).is_some() {
                name.push('_');
            }
            alternatives.push(json!({ "$ref": format!("#/components/schemas/{name}") }));
            components["schemas"][name] = error_schema(&problem, error, declaration.get("fields"));
        }
        alternatives.push(problem);
        components["responses"]["Refusal"] = json!({
            "description": "The call was refused, and had no effect",
            "content": { PROBLEM: { "schema": { "anyOf": alternatives } } },
        });
    }

    /// Returns a unique name in the OpenAPI document for each named type of the module.
    fn component_names(&self) -> BTreeMap<&str, String> {
        let mut components: BTreeMap<&str, String> = BTreeMap::new();
        for name in self.types.keys() {
            let is_taken = |candidate: &str| {
                let is_other_type = candidate != name && self.types.contains_key(candidate);
                is_other_type || components.values().any(|component| component == candidate)
            };
            let mut component = component_name(name);
            while component.is_empty() || is_taken(&component) {
                component.push('_');
            }
            components.insert(name.as_str(), component);
        }
        components
    }
}

/// Narrows the JSON Schema of a `problem` to one named error.
fn error_schema(problem: &Value, error: &NamedError, fields: Option<&Value>) -> Value {
    let mut schema = problem.clone();
    schema["description"] = error.description.as_deref().unwrap_or(&error.name).into();
    let properties = &mut schema["properties"];
    properties["error"] = json!({ "type": "string", "const": error.name });
    properties["code"] = json!({ "type": "integer", "const": error.code });
    if let Some(fields) = fields {
        properties["fields"] = fields.clone();
    }
    if let Value::Array(required) = &mut schema["required"] {
        required.extend(["code", "error", "fields"].map(Value::from));
    }
    schema
}

/// Changes the general path `/v1/live` from one query to several. Its body is `{"a":QUERY,"b":QUERY}`, with
/// names that the client chooses. An event has the results that changed, as in `{"b":{"answer":ANSWER}}`.
fn combine_live_queries(live: &mut Value) {
    let query = live.pointer(BODY).cloned();
    let answer = live.pointer(EVENT).cloned();
    // A node takes at most 64 queries in one request.
    let queries = json!({
        "type": "object", "minProperties": 1, "maxProperties": 64, "additionalProperties": query,
    });
    let result = json!({
        "type": "object", "properties": { "answer": answer, "problem": { "type": "object" } },
    });
    set_schema(live, BODY, &queries);
    set_schema(live, EVENT, &json!({ "type": "object", "additionalProperties": result }));
}

/// Replaces the characters that OpenAPI does not allow in the name of a component.
fn component_name(name: &str) -> String {
    name.replace(|char: char| !char.is_ascii_alphanumeric() && !"._-".contains(char), "_")
}

/// Replaces the JSON Schema at `pointer`, which the template must have.
fn set_schema(path_item: &mut Value, pointer: &str, schema: &Value) {
    *path_item.pointer_mut(pointer).expect("the template has this field") = schema.clone();
}

/// Points the references into `$defs` at `components/schemas`, where OpenAPI keeps named types.
fn redirect_references(schema: &mut Value, components: &BTreeMap<&str, String>) {
    match schema {
        Value::Object(fields) => {
            for (key, value) in fields {
                let type_name = local_type_name(key, value);
                match type_name.and_then(|name| components.get(name.as_str())) {
                    Some(component) => *value = format!("#/components/schemas/{component}").into(),
                    None => redirect_references(value, components),
                }
            }
        }
        Value::Array(values) => {
            for value in values {
                redirect_references(value, components);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn document_has_all_that_a_worker_needs() {
        let module = include_bytes!("../../../modules/prebuilt/work-queue.wasm");
        let document = Schema::of_module(module).ok().flatten().expect("it has a schema").openapi();
        let post = |path: &str| &document["paths"][path]["post"];
        let parameters = |path| {
            let listed = post(path)["parameters"].as_array().into_iter().flatten();
            // Without its leading `#`, a reference is a JSON pointer.
            let resolved = listed.map(|parameter| match parameter["$ref"].as_str() {
                Some(reference) => document.pointer(&reference[1..]).expect("it has a target"),
                None => parameter,
            });
            resolved.map(|parameter| parameter["name"].clone()).collect::<Vec<_>>()
        };
        assert_eq!(
            parameters("/v1/stream"),
            ["ack", "Last-Event-ID", "Quorate-Session", "Quorate-Capability", "Quorate-Place"]
        );
        assert_eq!(
            parameters("/v1/call/done"),
            ["Idempotency-Key", "Quorate-Session", "Quorate-Place"]
        );
        assert_eq!(parameters("/v1/query/totals"), ["stale", "Quorate-Place"]);
        assert_eq!(parameters("/v1/live/totals"), ["Quorate-Place"]);
        assert_eq!(parameters("/v1/close"), ["Quorate-Session"]);
        assert_eq!(post("/v1/stream")["requestBody"]["required"], false);
        assert!(post("/v1/stream")["responses"]["200"]["headers"]["Quorate-Session"].is_object());
        assert!(post("/v1/ack")["requestBody"].is_object());
        assert!(post("/v1/query/totals")["requestBody"].is_null());
    }

    #[test]
    fn live_routes_have_the_types_of_queries_and_only_open_routes_take_users() {
        let calls = json!({ "oneOf": [{ "const": "mine", "x-users": true }, { "const": "all" }] });
        let schema = json!({
            "name": "bank", "version": "1.0.0", "command": calls, "response": null,
            "query": calls, "answer": true, "request": null,
            "results": { "query": { "mine": { "type": "string" } } },
        });
        let document = Schema::parse(schema.to_string().as_bytes()).expect("it is valid").openapi();
        let at = |path: &str, pointer| document["paths"][path].pointer(pointer).expect("it exists");
        assert_eq!(at("/v1/live/mine", EVENT)["type"], "string");
        assert_eq!(at("/v1/live", BODY)["additionalProperties"], calls);
        assert_eq!(at("/v1/live", EVENT)["additionalProperties"]["properties"]["answer"], true);
        let paths = document["paths"].as_object().expect("it has paths").iter();
        // `admit_users` makes `user` the third alternative.
        let open = paths.filter(|(_, path)| path["post"]["security"][2]["user"].is_array());
        let mut open: Vec<&str> = open.map(|(path, _)| path.as_str()).collect();
        open.sort_unstable();
        assert_eq!(
            open.join(" "),
            "/v1/call /v1/call/mine /v1/live /v1/live/mine /v1/query /v1/query/mine"
        );
    }

    #[test]
    fn results_and_errors_have_their_own_types() {
        let account = json!({ "$ref": "#/$defs/Account" });
        let fields = json!({ "type": "object", "properties": { "account": account } });
        let schema = json!({
            "name": "bank", "version": "1.0.0", "command": { "enum": ["open", "close"] },
            "response": true, "query": null, "answer": null, "request": null,
            "results": { "command": { "open": account, "close": { "type": "null" } } },
            "errors": [{ "name": "not-empty", "code": 7, "fields": fields }],
            "$defs": { "Account": { "type": "string" } },
        });
        let document = Schema::parse(schema.to_string().as_bytes()).expect("it is valid").openapi();
        let follow = |value: &Value| {
            let reference = value["$ref"].as_str().expect("it is a reference");
            let pointer = reference.strip_prefix('#').expect("the reference is local");
            document.pointer(pointer).expect("the reference has a target")
        };
        let result = |path: &str| document["paths"][path].pointer(RESULT).expect("a result");
        assert_eq!(follow(result("/v1/call/open"))["type"], "string");
        assert_eq!(result("/v1/call/close")["type"], "null");
        let refusal = follow(&document["paths"]["/v1/call/close"]["post"]["responses"]["422"]);
        let error = &follow(&refusal["content"][PROBLEM]["schema"]["anyOf"][0])["properties"];
        assert_eq!(error["error"]["const"], "not-empty");
        assert_eq!(error["code"]["const"], 7);
        assert_eq!(follow(&error["fields"]["properties"]["account"])["type"], "string");
    }
}
