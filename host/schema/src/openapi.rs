//! The HTTP API of a module as an OpenAPI document, for generators of clients in other languages.
//!
//! `openapi.json` has the parts that are the same for all modules. Its paths without a name are the
//! templates for those with one.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::{Schema, path_segment, types};

const TEMPLATE: &str = include_str!("openapi.json");
const PROBLEM: &str = "application/problem+json";
/// Places in an operation of the template.
const BODY: &str = "/post/requestBody/content/application~1json/schema";
const RESULT: &str = "/post/responses/200/content/application~1json/schema";
const EVENT: &str = "/post/responses/200/content/text~1event-stream/schema";

impl Schema {
    /// Returns the OpenAPI 3.1 document of the module, the content of `/openapi.json`.
    pub fn openapi(&self) -> Value {
        let mut document: Value = serde_json::from_str(TEMPLATE).expect("the template is JSON");
        document["info"] = json!({ "title": self.name, "version": self.version });
        for (action, payload, body, results, kind, place) in [
            ("call", &self.command, "command", Some(&self.response), "response", RESULT),
            ("query", &self.query, "query", Some(&self.answer), "answer", RESULT),
            ("live", &self.query, "query", Some(&self.answer), "answer", EVENT),
            ("stream", &self.command, "command", None, "request", EVENT),
        ] {
            let path = format!("/v1/{action}");
            let whole = &mut document["paths"][&path];
            set(whole, BODY, &self.document[body]);
            set(whole, place, &self.document[kind]);
            if !self.errors.is_empty() {
                whole["post"]["responses"]["422"] =
                    json!({ "$ref": "#/components/responses/Refusal" });
            }
            // A stream needs a session, which users cannot have.
            let admit = |operation: &mut Value, schema: &Value| {
                if action != "stream" && types::is_open_to_users(schema) {
                    operation["post"]["security"] = json!([{}, { "token": [] }, { "user": [] }]);
                }
            };
            let closed = whole.clone();
            let operations = self.operations(payload);
            admit(whole, &self.document[body]);
            operations.iter().for_each(|operation| admit(whole, &operation.variant.schema));
            for operation in operations {
                let name = operation.name;
                let mut named = closed.clone();
                admit(&mut named, &operation.variant.schema);
                if let Some(result) = results.and_then(|it| self.result_of(&operation, it)) {
                    set(&mut named, place, &result.variant.schema);
                }
                if let Some(result) =
                    self.document["results"][body].get(name).filter(|_| results.is_some())
                {
                    set(&mut named, place, result);
                }
                set(&mut named, BODY, &operation.variant.schema["properties"][name]);
                let post = &mut named["post"];
                post["operationId"] = format!("{action}-{name}").into();
                post["description"] =
                    operation.variant.description.as_deref().unwrap_or(name).into();
                post["requestBody"]["required"] = true.into();
                if let (None, Value::Object(post)) = (operation.argument, post) {
                    post.remove("requestBody");
                }
                document["paths"][format!("{path}/{}", path_segment(name))] = named;
            }
        }
        combine_live_queries(&mut document["paths"]["/v1/live"]);
        let names = self.component_names();
        for (name, component) in &names {
            document["components"]["schemas"][component] = self.document["$defs"][name].clone();
        }
        self.add_errors(&mut document["components"]);
        move_references(&mut document, &names);
        document
    }

    /// Adds a type for each named error, and the response that is any of them or a plain problem.
    fn add_errors(&self, components: &mut Value) {
        let Some(errors) = self.document["errors"].as_array() else { return };
        let problem = components["responses"]["Problem"]["content"][PROBLEM]["schema"].clone();
        let mut forms = Vec::new();
        for (error, json) in self.errors.iter().zip(errors) {
            let mut schema = problem.clone();
            schema["description"] = error.description.as_deref().unwrap_or(&error.name).into();
            let properties = &mut schema["properties"];
            properties["error"] = json!({ "type": "string", "const": error.name });
            properties["code"] = json!({ "type": "integer", "const": error.code });
            if let Some(fields) = json.get("fields") {
                properties["fields"] = fields.clone();
            }
            if let Value::Array(required) = &mut schema["required"] {
                required.extend(["code", "error", "fields"].map(Value::from));
            }
            let mut name = component(&self.error_class(error));
            while components["schemas"].get(&name).is_some() {
                name.push('_');
            }
            forms.push(json!({ "$ref": format!("#/components/schemas/{name}") }));
            components["schemas"][name] = schema;
        }
        forms.push(problem);
        components["responses"]["Refusal"] = json!({
            "description": "The call was refused, and had no effect",
            "content": { PROBLEM: { "schema": { "anyOf": forms } } },
        });
    }

    /// Returns a different name for each type.
    fn component_names(&self) -> BTreeMap<&str, String> {
        let mut names = BTreeMap::new();
        for name in self.types.keys() {
            let mut component = component(name);
            while component.is_empty()
                || component != *name && self.types.contains_key(&component)
                || names.values().any(|other| *other == component)
            {
                component.push('_');
            }
            names.insert(name.as_str(), component);
        }
        names
    }
}

/// Without a name in its path, a live stream has several queries, under names that the client chooses.
fn combine_live_queries(live: &mut Value) {
    let [query, answer] = [BODY, EVENT].map(|place| live.pointer(place).cloned());
    let queries = json!({
        "type": "object", "minProperties": 1, "maxProperties": 64, "additionalProperties": query,
    });
    let result = json!({
        "type": "object", "properties": { "answer": answer, "problem": { "type": "object" } },
    });
    set(live, BODY, &queries);
    set(live, EVENT, &json!({ "type": "object", "additionalProperties": result }));
}

/// Returns a name with the few characters that OpenAPI allows.
fn component(name: &str) -> String {
    name.replace(|char: char| !char.is_ascii_alphanumeric() && !"._-".contains(char), "_")
}

fn set(operation: &mut Value, pointer: &str, schema: &Value) {
    *operation.pointer_mut(pointer).expect("the template has the place") = schema.clone();
}

/// OpenAPI has named types in another place.
fn move_references(schema: &mut Value, names: &BTreeMap<&str, String>) {
    match schema {
        Value::Object(fields) => {
            for (key, value) in fields {
                let reference =
                    value.as_str().filter(|it| key == "$ref" && it.starts_with("#/$defs/"));
                match reference.and_then(|it| names.get(types::referred(it).as_str())) {
                    Some(name) => *value = format!("#/components/schemas/{name}").into(),
                    None => move_references(value, names),
                }
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| move_references(item, names)),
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
            let parameters = post(path)["parameters"].as_array().into_iter().flatten();
            let parameters = parameters.map(|parameter| match parameter["$ref"].as_str() {
                Some(reference) => document.pointer(&reference[1..]).expect("it has a target"),
                None => parameter,
            });
            parameters.map(|parameter| parameter["name"].clone()).collect::<Vec<_>>()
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
        let at = |path: &str, place| document["paths"][path].pointer(place).expect("it exists");
        assert_eq!(at("/v1/live/mine", EVENT)["type"], "string");
        assert_eq!(at("/v1/live", BODY)["additionalProperties"], calls);
        assert_eq!(at("/v1/live", EVENT)["additionalProperties"]["properties"]["answer"], true);
        let paths = document["paths"].as_object().expect("it has paths").iter();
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
            let pointer = value["$ref"].as_str().and_then(|it| it.strip_prefix('#'));
            pointer.and_then(|it| document.pointer(it)).expect("the reference has a target")
        };
        let result = |path: &str| document["paths"][path].pointer(RESULT).expect("a result");
        assert_eq!(follow(result("/v1/call/open"))["type"], "string");
        assert_eq!(result("/v1/call/close")["type"], "null");
        let refusal = follow(&document["paths"]["/v1/call/close"]["post"]["responses"]["422"]);
        let error = &follow(&refusal["content"][PROBLEM]["schema"]["anyOf"][0])["properties"];
        assert_eq!(
            (&error["error"]["const"], &error["code"]["const"]),
            (&json!("not-empty"), &json!(7))
        );
        assert_eq!(follow(&error["fields"]["properties"]["account"])["type"], "string");
    }
}
