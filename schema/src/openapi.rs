//! The HTTP API of a module as an OpenAPI document, for generators of clients in other languages.
//!
//! `openapi.json` has the parts that are the same for all modules. Its paths without a name are the
//! templates for those with one.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::{Schema, path_segment, types};

const TEMPLATE: &str = include_str!("openapi.json");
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
            ("stream", &self.command, "command", None, "request", EVENT),
        ] {
            let path = format!("/v1/{action}");
            let whole = &mut document["paths"][&path];
            set(whole, BODY, &self.document[body]);
            set(whole, place, &self.document[kind]);
            let whole = whole.clone();
            for operation in self.operations(payload) {
                let name = operation.name;
                let mut named = whole.clone();
                if let Some(result) = results.and_then(|it| self.result_of(&operation, it)) {
                    set(&mut named, place, &result.variant.schema);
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
        let names = self.component_names();
        for (name, component) in &names {
            document["components"]["schemas"][component] = self.document["$defs"][name].clone();
        }
        move_references(&mut document, &names);
        document
    }

    /// Returns the names of the types with the few characters that OpenAPI allows.
    fn component_names(&self) -> BTreeMap<&str, String> {
        let mut names = BTreeMap::new();
        for name in self.types.keys() {
            let is_allowed = |char: char| char.is_ascii_alphanumeric() || "._-".contains(char);
            let mut component = name.replace(|char| !is_allowed(char), "_");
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
        let module = include_bytes!("../../modules/prebuilt/work-queue.wasm");
        let document = Schema::of_module(module).ok().flatten().expect("it has a schema").openapi();
        let post = |path: &str| &document["paths"][path]["post"];
        let parameters = |path| {
            let parameters = post(path)["parameters"].as_array().into_iter().flatten();
            parameters.map(|parameter| parameter["name"].clone()).collect::<Vec<_>>()
        };
        assert_eq!(
            parameters("/v1/stream"),
            ["ack", "Last-Event-ID", "Quorate-Session", "Quorate-Capability"]
        );
        assert_eq!(parameters("/v1/call/done"), ["Idempotency-Key", "Quorate-Session"]);
        assert_eq!(parameters("/v1/query/totals"), ["stale"]);
        assert_eq!(parameters("/v1/close"), ["Quorate-Session"]);
        assert_eq!(post("/v1/stream")["requestBody"]["required"], false);
        assert!(post("/v1/stream")["responses"]["200"]["headers"]["Quorate-Session"].is_object());
        assert!(post("/v1/ack")["requestBody"].is_object());
        assert!(post("/v1/query/totals")["requestBody"].is_null());
    }
}
