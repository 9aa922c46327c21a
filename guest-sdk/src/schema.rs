//! Builds the JSON Schema of a module's payloads, from which clients are generated
//! (docs/internals/module-abi.md, "Schema").

use schemars::JsonSchema;
use schemars::generate::{SchemaGenerator, SchemaSettings};
use serde_json::{Value, json};

use crate::module::Module;

/// The two halves of a schema.
pub(crate) struct Directions {
    /// The payloads that clients send to the module.
    pub(crate) sent: Value,
    /// The payloads that clients receive from it.
    pub(crate) received: Value,
}

/// Returns the schemas of the payloads that clients send, and of those that they receive. They are
/// separate because a type can differ: a field with a default may be absent only in what clients
/// send.
pub(crate) fn of<M: Module>() -> Value {
    let mut sent = SchemaSettings::draft2020_12().into_generator();
    let mut received = SchemaSettings::draft2020_12().for_serialize().into_generator();
    // A request goes from the module to a client, so clients receive it.
    let request = payload::<M::Request>(&mut received);
    // A worker is a client, so it receives the payload of a job, and sends the result.
    let mut jobs = Vec::new();
    for collection in M::COLLECTIONS {
        if let Some(typed_jobs) = collection.typed_jobs() {
            let (payload, result) = typed_jobs.schemas(&mut received, &mut sent);
            jobs.push((collection.name(), Directions { sent: result, received: payload }));
        }
    }
    // Only a module with partition keys or messages has `__MESSAGING`.
    let messages = M::__MESSAGING
        .map(|messaging| crate::messages::schema::parts(&messaging, &mut sent, &mut received));
    // A `#[module]` has a table of its functions. A module that implements the trait by hand has only its types.
    let mut schema = match M::__DEFINITION {
        Some(definition) => crate::functions::schema::parts(&definition, &mut sent, &mut received),
        None => Directions {
            sent: json!({
                "command": payload::<M::Command>(&mut sent),
                "query": payload::<M::Query>(&mut sent),
            }),
            received: json!({
                "response": payload::<M::Response>(&mut received),
                "answer": payload::<M::Answer>(&mut received),
            }),
        },
    };
    schema.received["request"] = request;
    if let Some(parts) = messages {
        schema.sent["messages"] = parts.messages;
        schema.received["outboxes"] = parts.outboxes;
        // With strict keys, a new id belongs to the same partition as the key of the call that generates it.
        schema.sent["strict-keys"] = M::__HAS_STRICT_KEYS.into();
        // Some parts of a module change their meaning on several partitions: a unique index, for example, then holds
        // only within each partition. This lists those that the author has not confirmed in `per_partition(..)`.
        schema.sent["unconfirmed"] = crate::per_partition::unconfirmed::<M>().into();
    }
    // The keys of these collections are ids that a split may separate from their rows. A function that takes such a
    // partition key must say so.
    let id_collections = crate::split::forwards::schema::id_collections::<M>();
    if !id_collections.is_empty() {
        schema.sent["id-collections"] = id_collections.into();
    }
    if M::__MESSAGING.is_some_and(|messaging| !messaging.outboxes.is_empty()) {
        // Tells a split that this sender can move its waiting messages to the new partitions of their receiver.
        schema.sent["reroutes"] = true.into();
    }
    for (name, job) in jobs {
        schema.received["jobs"][name] = job.received;
        schema.sent["job-results"][name] = job.sent;
    }
    // The named types come last, because the generators have collected them in all the calls above.
    schema.sent["$defs"] = sent.take_definitions(true).into();
    schema.received["$defs"] = received.take_definitions(true).into();
    json!({ "sent": schema.sent, "received": schema.received })
}

fn payload<T: JsonSchema>(generator: &mut SchemaGenerator) -> Value {
    generator.subschema_for::<T>().to_value()
}
