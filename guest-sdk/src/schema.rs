//! Schema of the payloads of a module, as JSON Schema.

use schemars::JsonSchema;
use schemars::generate::{SchemaGenerator, SchemaSettings};
use serde_json::{Value, json};

use crate::module::Module;

/// Returns the schemas of the payloads that clients send, and of those that they receive. They are
/// separate because a type can differ: a field with a default may be absent only in what clients
/// send.
pub(crate) fn of<M: Module>() -> Value {
    let mut sent = SchemaSettings::draft2020_12().into_generator();
    let mut received = SchemaSettings::draft2020_12().for_serialize().into_generator();
    let request = payload::<M::Request>(&mut received);
    let jobs = M::COLLECTIONS.iter().filter_map(|it| Some((it.name(), it.typed_jobs()?)));
    let jobs: Vec<_> =
        jobs.map(|(name, it)| (name, it.schemas(&mut received, &mut sent))).collect();
    let messages =
        M::__MESSAGING.map(|it| crate::messages::schema::parts(&it, &mut sent, &mut received));
    let (mut sent_part, mut received_part) = match M::__DEFINITION {
        Some(definition) => crate::functions::schema::parts(&definition, &mut sent, &mut received),
        None => (
            json!({
                "command": payload::<M::Command>(&mut sent),
                "query": payload::<M::Query>(&mut sent),
            }),
            json!({
                "response": payload::<M::Response>(&mut received),
                "answer": payload::<M::Answer>(&mut received),
            }),
        ),
    };
    received_part["request"] = request;
    if let Some((messages, outboxes)) = messages {
        sent_part["messages"] = messages;
        received_part["outboxes"] = outboxes;
    }
    for (name, (payload, result)) in jobs {
        received_part["jobs"][name] = payload;
        sent_part["job-results"][name] = result;
    }
    sent_part["$defs"] = sent.take_definitions(true).into();
    received_part["$defs"] = received.take_definitions(true).into();
    json!({ "sent": sent_part, "received": received_part })
}

fn payload<T: JsonSchema>(generator: &mut SchemaGenerator) -> Value {
    generator.subschema_for::<T>().to_value()
}
