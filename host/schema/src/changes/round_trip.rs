//! Finds out whether one version of a module, the *receiver*, understands the payloads of another, the *sender*.
//!
//! For commands and queries, the sender is the old version, because old clients call the new module. For results, the
//! sender is the new version.
//!
//! Comparing the schemas is not enough. They lack the aliases of serde, and the order of variants and fields, on which
//! the binary codec Postcard depends. Only the code of a module knows both. So the sender's code writes examples of
//! each payload, and the receiver's code reads them.

use std::collections::BTreeMap;

use quorate_core::module::PayloadKind;
use serde_json::{Map, Value};

use super::direction::Direction;
use super::examples::Examples;
use crate::payload_kind::is_sent_by_client;
use crate::{Field, Schema, Type, function_name};

/// Maximum number of characters of an example that a message shows.
const SHOWN_CHARS_MAX: usize = 120;
/// Maximum depth of nested unions that is followed. The limit stops a type that is its own variant.
const NESTED_UNIONS_MAX: usize = 4;

/// The conversions of a module between payloads and JSON. An error is the module's reason.
pub trait Converter {
    /// Calls `quorate_payload_from_json`.
    ///
    /// # Errors
    /// The module refuses the JSON.
    fn encode(&self, kind: PayloadKind, json: &[u8]) -> Result<Vec<u8>, String>;

    /// Calls `quorate_payload_to_json`.
    ///
    /// # Errors
    /// The module refuses the payload.
    fn decode(&self, kind: PayloadKind, payload: &[u8]) -> Result<Vec<u8>, String>;
}

/// The results of the receiver for the examples of a type. Usually that type is one variant of the payload's enum, such
/// as one command. If several examples have the same kind of problem, only the first is described.
#[derive(Debug, Default)]
pub(super) struct RoundTrip {
    /// Number of examples that were given to the receiver. Those that the sender's own code refuses are skipped.
    pub(super) tried: usize,
    /// True if the tried examples cover the whole type.
    pub(super) is_complete: bool,
    /// The receiver's name for the variant. It differs from the sender's name after a renaming.
    pub(super) received_name: Option<String>,
    /// The receiver's reason for refusing the JSON of an example.
    pub(super) refusal: Option<String>,
    /// Describes an example whose bytes in the binary codec mean something else to the receiver.
    pub(super) misreading: Option<String>,
    /// Describes two examples that the receiver cannot tell apart.
    pub(super) loss: Option<String>,
    /// True if the receiver's code reads an example, but the value that it gets does not fit the receiver's schema.
    pub(super) exceeds_schema: bool,
}

/// An example as the sender's code writes it.
struct Written {
    payload: Vec<u8>,
    /// Unlike the example itself, this JSON has all the fields that have a default.
    json: Vec<u8>,
}

impl RoundTrip {
    /// Tries examples of `sent`, a type of the sender. Without the code of both versions,
    /// nothing is tried.
    pub(super) fn run(direction: &Direction<'_>, kind: PayloadKind, sent: &Type) -> Self {
        let (Some(sender), Some(receiver)) = (direction.sender_code, direction.receiver_code)
        else {
            return Self::default();
        };
        let examples = Examples::of(direction.sender, sent);
        let mut round_trip = Self { is_complete: examples.is_complete, ..Self::default() };
        // Maps each value that the receiver has read to the first example that led to it. If a different example leads
        // to the same value, the receiver loses information, for example by dropping a field.
        let mut first_examples = BTreeMap::new();
        for example in &examples.values {
            let example = example.to_string().into_bytes();
            // A schema can allow more than the code does, such as any string for an address. Skip such an example.
            let Ok(written) = write(sender, kind, &example) else {
                round_trip.is_complete = false;
                continue;
            };
            round_trip.tried += 1;

            let understood = read_example(receiver, kind, &example, &written);
            if direction.is_binary {
                round_trip.check_binary(receiver, kind, &written, understood.as_deref().ok());
            }
            match understood {
                Ok(json) => {
                    round_trip.note_understood(direction.receiver, kind, &json);
                    let first = first_examples.entry(json).or_insert_with(|| written.json.clone());
                    if *first != written.json {
                        round_trip.note_loss(first, &written.json);
                    }
                }
                Err(reason) => round_trip.note_refusal(reason),
            }
        }
        round_trip
    }

    /// With a binary codec, the receiver must get the same value from the sender's bytes as it has got `from_json`.
    /// This fails, for example, if two fields have changed places.
    fn check_binary(
        &mut self,
        receiver: &dyn Converter,
        kind: PayloadKind,
        written: &Written,
        from_json: Option<&[u8]>,
    ) {
        let from_bytes = receiver.decode(kind, &written.payload).ok();
        if from_bytes.as_deref() != from_json {
            self.note_misreading(&written.json, from_bytes.as_deref());
        }
    }

    fn note_refusal(&mut self, reason: String) {
        if self.refusal.is_none() {
            self.refusal = Some(reason);
        }
    }

    /// Takes an example as the receiver has understood it. Notes the name of its variant, and whether the receiver's
    /// schema allows it.
    fn note_understood(&mut self, receiver: &Schema, kind: PayloadKind, json: &[u8]) {
        if self.received_name.is_none() {
            self.received_name = str::from_utf8(json).ok().and_then(function_name);
        }
        let value: Value = serde_json::from_slice(json).unwrap_or_default();
        if !allows(receiver, receiver.payload_type(kind), &value) {
            self.exceeds_schema = true;
        }
    }

    /// `read` is the receiver's JSON for the bytes of `sent`, or `None` if it has refused them.
    fn note_misreading(&mut self, sent: &[u8], read: Option<&[u8]>) {
        if self.misreading.is_some() {
            return;
        }
        let outcome = match read {
            Some(json) => format!("is read as {}", shown(json)),
            None => "cannot be read".to_owned(),
        };
        self.misreading = Some(format!("has a different encoding: {} {outcome}", shown(sent)));
    }

    fn note_loss(&mut self, first: &[u8], second: &[u8]) {
        if self.loss.is_none() {
            self.loss = Some(format!("cannot tell {} from {}", shown(first), shown(second)));
        }
    }
}

fn write(sender: &dyn Converter, kind: PayloadKind, example: &[u8]) -> Result<Written, String> {
    let payload = sender.encode(kind, example)?;
    let json = sender.decode(kind, &payload)?;
    Ok(Written { payload, json })
}

/// Gives the JSON of an example to the receiver. Returns what the receiver has understood, as JSON.
fn read_example(
    receiver: &dyn Converter,
    kind: PayloadKind,
    example: &[u8],
    written: &Written,
) -> Result<Vec<u8>, String> {
    let read = |json: &[u8]| -> Result<Vec<u8>, String> {
        let payload = receiver.encode(kind, json)?;
        receiver.decode(kind, &payload)
    };
    // In `written.json`, the sender's code has filled in the fields that have a default. A client may leave them out,
    // as `example` does. So the receiver must accept both.
    if is_sent_by_client(kind) {
        read(example)?;
    }
    read(&written.json)
}

/// Shortens JSON for a message.
fn shown(json: &[u8]) -> String {
    let json = String::from_utf8_lossy(json);
    match json.char_indices().nth(SHOWN_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &json[..end]),
        None => json.into_owned(),
    }
}

/// Returns true if `value` has the type, and no unknown field.
fn allows(schema: &Schema, ty: &Type, value: &Value) -> bool {
    allows_within_unions(schema, ty, value, 0)
}

/// `union_depth` counts the enclosing unions since the last object or list.
fn allows_within_unions(schema: &Schema, ty: &Type, value: &Value, union_depth: usize) -> bool {
    match (schema.resolve(ty), value) {
        (Type::OneOf(variants), _) => {
            let mut types = variants.iter().map(|variant| &variant.ty);
            union_depth < NESTED_UNIONS_MAX
                && types.any(|ty| allows_within_unions(schema, ty, value, union_depth + 1))
        }
        (Type::Integer { min, max, .. }, Value::Number(number)) => {
            number.as_i128().is_some_and(|number| (*min..=*max).contains(&number))
        }
        (Type::Constant(constant), Value::String(string)) => constant == string,
        (Type::List(item_type, _), Value::Array(items)) => {
            items.iter().all(|item| allows(schema, item_type, item))
        }
        (Type::Tuple(item_types), Value::Array(items)) => {
            item_types.len() == items.len()
                && item_types.iter().zip(items).all(|(ty, item)| allows(schema, ty, item))
        }
        (Type::Map(_, value_type), Value::Object(object)) => {
            object.values().all(|value| allows(schema, value_type, value))
        }
        (Type::Object(fields), Value::Object(object)) => allows_object(schema, fields, object),
        (Type::Any, _)
        | (Type::Null, Value::Null)
        | (Type::Boolean, Value::Bool(_))
        | (Type::Number(_), Value::Number(_))
        | (Type::Text(_), Value::String(_)) => true,
        _ => false,
    }
}

fn allows_object(schema: &Schema, fields: &[Field], object: &Map<String, Value>) -> bool {
    let mut required = fields.iter().filter(|field| field.is_required);
    if !required.all(|field| object.contains_key(&field.name)) {
        return false;
    }
    object.iter().all(|(name, value)| {
        fields.iter().any(|field| field.name == *name && allows(schema, &field.ty, value))
    })
}
