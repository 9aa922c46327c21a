//! Describes a module's messages as JSON Schema, so that tools can check that a sender and its receiver fit together
//! (specified in host/schema/src/lib.rs).

use schemars::SchemaGenerator;
use serde_json::{Value, json};

use super::{MessageType, Messaging};
use crate::split::forwards;

/// The two parts of a module's schema that describe messages.
pub(crate) struct MessageSchemas {
    /// The messages that the module accepts, by name.
    pub(crate) messages: Value,
    /// The messages that the module sends, by receiving service and name.
    #[cfg_attr(
        not(feature = "schema"),
        expect(dead_code, reason = "only the whole schema has it")
    )]
    pub(crate) outboxes: Value,
}

/// Describes the handlers, through which the module accepts messages, and the outboxes, through which it sends them.
/// The generators collect the named types: `sent` those that are sent to the module, and `received` those that others
/// receive from it.
pub(crate) fn parts<M>(
    module: &Messaging<M>,
    sent: &mut SchemaGenerator,
    received: &mut SchemaGenerator,
) -> MessageSchemas {
    let mut messages = json!({});
    let mut outboxes = json!({});
    for handler in module.handlers {
        let mut schema = message(&handler.message, sent);
        // The services that may send this message.
        schema["x-from"] = handler.from.into();
        // If the partition key is the id of a row, `x-id-of` names the collection of that row.
        if let Some(id_of) = forwards::schema::id_of(handler.id_of) {
            schema["x-id-of"] = id_of;
        }
        if !handler.description.is_empty() {
            schema["description"] = handler.description.into();
        }
        messages[handler.message.name] = schema;
    }
    for outbox in module.outboxes {
        // The name of an outbox is `SERVICE/MESSAGE`.
        let (service, name) = outbox.message.name.split_once('/').unwrap_or_default();
        outboxes[service][name] = message(&outbox.message, received);
    }
    MessageSchemas { messages, outboxes }
}

fn message(message: &MessageType, generator: &mut SchemaGenerator) -> Value {
    let mut schema = (message.ty.schema)(generator);
    // The schema of any value is `true`, which cannot hold a keyword.
    schema.ensure_object();
    if let Some(path) = message.key {
        // `x-key` is the path to the partition key, as a list of field names.
        let field_names = path.split('.').filter(|name| !name.is_empty());
        schema.insert("x-key".to_owned(), field_names.collect());
    }
    schema.to_value()
}
