//! The parts `messages` and `outboxes` of the schema (docs/internals/module-abi.md, "Schema").

use schemars::SchemaGenerator;
use serde_json::{Value, json};

use super::{MessageType, Messaging};

/// Returns the part with the messages that the module accepts, and that with those it sends.
pub(crate) fn parts<M>(
    module: &Messaging<M>,
    sent: &mut SchemaGenerator,
    received: &mut SchemaGenerator,
) -> (Value, Value) {
    let (mut messages, mut outboxes) = (json!({}), json!({}));
    for handler in module.handlers {
        let mut schema = message(&handler.message, sent);
        schema["x-from"] = handler.from.into();
        if !handler.description.is_empty() {
            schema["description"] = handler.description.into();
        }
        messages[handler.message.name] = schema;
    }
    for outbox in module.outboxes {
        let (service, name) = outbox.message.name.split_once('/').unwrap_or_default();
        outboxes[service][name] = message(&outbox.message, received);
    }
    (messages, outboxes)
}

fn message(message: &MessageType, generator: &mut SchemaGenerator) -> Value {
    let mut schema = (message.ty.schema)(generator);
    schema.ensure_object();
    if let Some(path) = message.key {
        schema.insert("x-key".to_owned(), path.split('.').filter(|it| !it.is_empty()).collect());
    }
    schema.to_value()
}
