//! The parts of a schema that matter when a service is split (docs/build/partitions.md).
//!
//! A call goes to the partition that the hash of its *partition key* selects. A function declares this key in the
//! schema, with the keyword `x-key`.
//!
//! Suppose that order 17 belongs to Ann, and the query `order` has the id as its partition key. A split moves the order
//! to Ann's partition, but the query still goes to the partition that 17 selects. It can be forwarded from there only
//! if the query says, with the keyword `x-id-of`, that its key is an id in the collection `orders`.
//!
//! A collection whose rows can move away from their ids in this way is an *id collection*. The schema lists each with
//! the type of its ids: `"id-collections":{"orders":"integer"}`. [`Schema::split_problems`] uses this list to find the
//! functions whose authors may have forgotten `x-id-of`.

use serde_json::Value;

use crate::payload_kind::{CALL_KINDS, kind_name};
use crate::{NAME_CHAIN_MAX, Schema, entries, items, references, types};

/// The keyword that names the id collection of a key. With `null`, the author states that the key is not an id.
const ID_OF: &str = "x-id-of";

/// A command, query or message whose partition key is in its payload.
struct KeyedFunction<'a> {
    /// The kind and the name, such as `query order`.
    label: String,
    /// The JSON Schema that has `x-key`.
    schema: &'a Value,
    /// The JSON Schema of the key. `None` if the path to the key cannot be followed.
    key: Option<&'a Value>,
}

/// Returns the collection whose ids are the key of a command, query or message.
pub(crate) fn id_collection(schema: &Value) -> Option<&str> {
    schema[ID_OF].as_str()
}

impl Schema {
    /// Returns true if the module can redirect its outgoing messages, if they wait for a partition that has been split.
    pub fn reroutes(&self) -> bool {
        self.document["reroutes"] == true
    }

    /// Returns a message for each function that lacks `x-id-of`, although its key has the type of a collection's ids.
    pub fn split_problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        for function in self.keyed_functions() {
            if function.schema.get(ID_OF).is_some() {
                continue;
            }
            let collections = self.collections_with_ids_like(function.key);
            if collections.is_empty() {
                continue;
            }
            problems.push(format!(
                "the key of {} may be an id of {}, and a split can move such a row away from its id: name the \
                 collection with `id_of` (`idOf` in TypeScript), or write `id_of = none` (`idOf: null`) if the \
                 key is no id",
                function.label,
                collections.join(" or ")
            ));
        }
        problems
    }

    /// Returns all commands, queries and messages that have `x-key`.
    fn keyed_functions(&self) -> Vec<KeyedFunction<'_>> {
        let mut functions = Vec::new();
        for kind in CALL_KINDS {
            let noun = kind_name(kind);
            // A payload that is not an enum declares its key as a whole. In an enum, each function has its own.
            let whole = self.payload_schema(kind);
            functions.extend(self.keyed_function(format!("the {noun}"), whole, Some(whole)));
            for function in self.operations_of(kind) {
                let schema = &function.variant.schema;
                // A function with arguments has the form `{"name":arguments}`.
                let arguments = self.field_schema(schema, function.name);
                let label = format!("{noun} {:?}", function.name);
                functions.extend(self.keyed_function(label, schema, arguments));
            }
        }
        for (name, schema) in entries(&self.document["messages"]) {
            functions.extend(self.keyed_function(
                format!("message {name:?}"),
                schema,
                Some(schema),
            ));
        }
        functions
    }

    /// Finds the type of a function's partition key. Returns `None` if `schema` has no `x-key`.
    ///
    /// `x-key` is a path of field names, which begins at `arguments`. That is `schema` itself, unless the payload wraps
    /// the arguments in an object with the function's name.
    fn keyed_function<'a>(
        &'a self,
        label: String,
        schema: &'a Value,
        arguments: Option<&'a Value>,
    ) -> Option<KeyedFunction<'a>> {
        let mut key = arguments;
        for field in types::key_path(schema)? {
            key = key.and_then(|object| self.field_schema(object, &field));
        }
        Some(KeyedFunction { label, schema, key })
    }

    /// Returns the quoted names of the id collections whose ids have the type of `key`. A key of an unknown type could
    /// be the id of any.
    fn collections_with_ids_like(&self, key: Option<&Value>) -> Vec<String> {
        let key_type = key.and_then(|key| id_type(self.definition(key)));
        entries(&self.document["id-collections"])
            .filter(|(_, type_of_ids)| key_type.is_none() || type_of_ids.as_str() == key_type)
            .map(|(name, _)| format!("{name:?}"))
            .collect()
    }

    /// Returns the JSON Schema of a field of an object, also if the field comes from `#[serde(flatten)]`.
    fn field_schema<'a>(&'a self, object: &'a Value, name: &str) -> Option<&'a Value> {
        let object = self.definition(object);
        let flattened = items(&object["allOf"]).map(|part| self.definition(part));
        std::iter::once(object).chain(flattened).find_map(|part| part["properties"].get(name))
    }

    /// Follows references to named types.
    fn definition<'a>(&'a self, mut schema: &'a Value) -> &'a Value {
        for _ in 0..NAME_CHAIN_MAX {
            let Some(reference) = schema["$ref"].as_str() else { break };
            schema = &self.document["$defs"][references::type_name(reference)];
        }
        schema
    }
}

/// Returns the word by which `id-collections` names the type in a JSON Schema.
fn id_type(schema: &Value) -> Option<&'static str> {
    match schema["type"].as_str()? {
        "integer" => Some("integer"),
        "string" if schema["format"] == "uuid" => Some("uuid"),
        "string" => Some("string"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// A shop whose orders have integers as ids. Only the query `order` and the message `paid` have such a key.
    fn shop() -> Value {
        let function = |name: &str, key: Value| {
            let arguments = json!({ "type": "object", "properties": { "key": key } });
            json!({ "type": "object", "properties": { name: arguments }, "required": [name], "x-key": ["key"] })
        };
        json!({
            "name": "shop", "version": "1.0.0", "response": true, "answer": true, "request": true,
            "command": { "oneOf": [function("buy", json!({ "type": "string" }))] },
            "query": { "oneOf": [
                function("order", json!({ "$ref": "#/$defs/OrderId" })),
                function("cart", json!({ "type": "string", "format": "uuid" })),
            ] },
            "messages": { "paid": { "type": "integer", "x-key": [] } },
            "id-collections": { "orders": "integer" },
            "$defs": { "OrderId": { "type": "integer" } },
        })
    }

    fn parse(document: &Value) -> Schema {
        Schema::parse(document.to_string().as_bytes()).expect("it is a schema")
    }

    #[test]
    fn key_with_the_type_of_an_id_must_say_if_it_is_one() {
        let mut shop = shop();
        let problems = parse(&shop).split_problems();
        assert_eq!(problems.len(), 2, "{problems:?}");
        assert!(problems[0].starts_with(r#"the key of query "order" may be an id of "orders""#));
        assert!(problems[1].starts_with(r#"the key of message "paid""#));

        shop["query"]["oneOf"][0][ID_OF] = json!("orders");
        shop["messages"]["paid"][ID_OF] = Value::Null;
        assert_eq!(parse(&shop).split_problems(), Vec::<String>::new());
    }

    #[test]
    fn key_of_an_unknown_type_may_be_any_id() {
        let mut shop = shop();
        // Only the key of the query `cart` is a UUID.
        shop["id-collections"] = json!({ "coupons": "uuid" });
        assert_eq!(parse(&shop).split_problems().len(), 1);
        // The schema `true` allows any value, so the key of the query `order` may now be a UUID too.
        shop["$defs"]["OrderId"] = json!(true);
        assert_eq!(parse(&shop).split_problems().len(), 2);
    }

    #[test]
    fn collection_of_an_id_may_be_added_but_not_removed() {
        let without = parse(&shop());
        let mut shop = shop();
        shop["query"]["oneOf"][0][ID_OF] = json!("orders");
        shop["messages"]["paid"][ID_OF] = json!("orders");
        let with = parse(&shop);

        // `old.key_changes(&new)` lists the changes of keys that would break a service with partitions.
        assert!(without.key_changes(&with).is_empty());
        let changes = with.key_changes(&without);
        assert_eq!(changes.len(), 2);
        assert!(changes[0].text.starts_with("no longer takes its key as an id of \"orders\""));
    }
}
