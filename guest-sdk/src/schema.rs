//! Builds the JSON Schema of a module's payloads, from which clients are generated
//! (docs/internals/module-abi.md, "Schema").
//!
//! Take a shop. A client sends it a command that stores an order, and receives a response with the order's id. The
//! schema has the first type under `sent`, and the second under `received`:
//!
//! ```text
//! { "sent":     { "command": .., "query": .., "$defs": .. },
//!   "received": { "response": .., "answer": .., "request": .., "$defs": .. } }
//! ```
//!
//! A module with jobs or messages adds their payloads. `sent` also has some fields that are not payloads. Tools read
//! them to decide whether the shop can be spread over several clusters, its *partitions*.

use schemars::JsonSchema;
use schemars::generate::{SchemaGenerator, SchemaSettings};
use serde_json::{Value, json};

use crate::functions::schema::Directions;
use crate::messages::schema::MessageSchemas;
use crate::module::Module;

/// Returns the schemas of the payloads that clients send, and of those that they receive. They are
/// separate because a type can differ: a field with a default may be absent only in what clients
/// send.
pub(crate) fn of<M: Module>() -> Value {
    let mut sent = SchemaSettings::draft2020_12().into_generator();
    let mut received = SchemaSettings::draft2020_12().for_serialize().into_generator();

    // A request goes from the module to a client, so clients receive it.
    let request = payload::<M::Request>(&mut received);
    let jobs = jobs_by_name::<M>(&mut sent, &mut received);
    // Only a module with partition keys or messages has `__MESSAGING`.
    let messages = M::__MESSAGING
        .map(|messaging| crate::messages::schema::parts(&messaging, &mut sent, &mut received));
    let mut schema = commands_and_queries::<M>(&mut sent, &mut received);

    schema.received["request"] = request;
    if let Some(messages) = messages {
        add_messages(&mut schema, messages);
        add_partition_fields::<M>(&mut schema.sent);
    }
    add_split_fields::<M>(&mut schema.sent);
    if cfg!(feature = "strict-times") {
        schema.sent["strict-times"] = true.into();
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

/// Returns the schemas of each collection of typed jobs. A worker is a client, so it receives the payload of a job, and
/// sends the result.
fn jobs_by_name<M: Module>(
    sent: &mut SchemaGenerator,
    received: &mut SchemaGenerator,
) -> Vec<(&'static str, Directions)> {
    let mut jobs = Vec::new();
    for collection in M::COLLECTIONS {
        if let Some(typed_jobs) = collection.typed_jobs() {
            let (payload, result) = typed_jobs.schemas(received, sent);
            jobs.push((collection.name(), Directions { sent: result, received: payload }));
        }
    }
    jobs
}

/// Returns the schemas of the commands and queries, and of their responses and answers.
fn commands_and_queries<M: Module>(
    sent: &mut SchemaGenerator,
    received: &mut SchemaGenerator,
) -> Directions {
    // A `#[module]` has a table of its functions. A module that implements the trait by hand has only its types.
    match M::__DEFINITION {
        Some(definition) => crate::functions::schema::parts(&definition, sent, received),
        None => Directions {
            sent: json!({
                "command": payload::<M::Command>(sent),
                "query": payload::<M::Query>(sent),
            }),
            received: json!({
                "response": payload::<M::Response>(received),
                "answer": payload::<M::Answer>(received),
            }),
        },
    }
}

/// Adds the `messages` that other clusters send to the module, and the `outboxes` from which they receive messages.
fn add_messages(schema: &mut Directions, parts: MessageSchemas) {
    schema.sent["messages"] = parts.messages;
    schema.received["outboxes"] = parts.outboxes;
}

/// Adds the fields that say whether the module may run on several partitions to the half `sent` of the schema.
fn add_partition_fields<M: Module>(sent: &mut Value) {
    // Says whether the module was built with the Cargo feature `strict-keys`, the stricter rules for partitions.
    sent["strict-keys"] = M::__HAS_STRICT_KEYS.into();
    // Some parts of a module change their meaning on several partitions: a unique index, for example, then holds only
    // within each partition. This lists those that the author has not confirmed in `per_partition(..)`.
    sent["unconfirmed"] = crate::per_partition::unconfirmed::<M>().into();
}

/// Adds the fields that a split reads to the half `sent` of the schema.
fn add_split_fields<M: Module>(sent: &mut Value) {
    // A split keeps each of the shop's orders with its customer. A call that names only the order's id finds the right
    // partition only if the author has given it the option `id_of`. List the collections whose keys are such ids,
    // so that a split can check the calls.
    crate::split::forwards::schema::add_ids::<M>(sent);
    if M::__MESSAGING.is_some_and(|messaging| !messaging.outboxes.is_empty()) {
        // Declare that this module can redirect its waiting messages to the new partitions if their receiver is split.
        // Modules of older releases cannot, so a split looks for this flag.
        sent["reroutes"] = true.into();
    }
}

fn payload<T: JsonSchema>(generator: &mut SchemaGenerator) -> Value {
    generator.subschema_for::<T>().to_value()
}
