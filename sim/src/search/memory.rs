//! The values that a run has sent and received.
//!
//! A call mostly succeeds with values that fit together, such as a seat and the session that holds it. So the values
//! of one step stay together in an [`Event`], and a new call can continue that event.

use serde_json::Value;

use super::step::{Action, Origin, Sender, TakenStep, parts};

/// An event keeps at most this many values of a long answer.
const VALUES_MAX: usize = 100;

/// A successful call, a new session, or a request to a session.
#[derive(Debug)]
pub(super) struct Event {
    /// The sender of the call, or the session.
    pub(super) sender: Sender,
    pub(super) values: Vec<KnownValue>,
}

/// A string or a number.
#[derive(Debug)]
pub(super) struct KnownValue {
    /// The name of its field. A plain result has the name of its function.
    field: String,
    pub(super) value: Value,
    pub(super) origin: Origin,
}

impl KnownValue {
    /// Returns true if the names suggest that the value suits this field, as with `seats` and `seat`, or `id` and `job`.
    pub(super) fn is_meant_for(&self, field: &str) -> bool {
        let own = stem(&self.field);
        own.is_empty() || own == stem(field)
    }
}

/// Removes the case, separators, a plural and the suffix `id` from a name.
fn stem(name: &str) -> String {
    let letters = name.to_lowercase().replace(['_', '-'], "");
    let singular = letters.strip_suffix('s').unwrap_or(&letters);
    singular.strip_suffix("id").unwrap_or(singular).to_owned()
}

/// Adds the events of a step that has succeeded.
pub(super) fn remember(events: &mut Vec<Event>, taken: &TakenStep) {
    for mut event in events_of(taken) {
        // A string such as a random id keeps its first origin, so that shrinking can remove the steps that pass it on.
        for known in event.values.iter_mut().filter(|known| known.value.is_string()) {
            let mut earlier = events.iter().flat_map(|event| &event.values);
            if let Some(first) = earlier.find(|earlier| earlier.value == known.value) {
                known.origin = first.origin.clone();
            }
        }
        events.push(event);
    }
}

fn events_of(taken: &TakenStep) -> Vec<Event> {
    let mut events = Vec::new();
    let mut add = |sender: Sender, pointers: &[&str], field: &str| {
        let values = pointers.iter().flat_map(|pointer| values_at(taken, pointer, field));
        events.push(Event { sender, values: values.take(VALUES_MAX).collect() });
    };
    match &taken.step.action {
        Action::Call(call) => add(call.sender.clone(), &["/sent", "/result"], &call.function.name),
        Action::Session { .. } => add(Sender::Session(taken.step.id), &["/result"], "session"),
        _ => {}
    }
    for session in taken.observed["requests"].as_object().into_iter().flat_map(|all| all.keys()) {
        let sender = Sender::Session(session.parse().expect("a run names a session by its step"));
        add(sender, &[&format!("/requests/{session}")], "request");
    }
    events
}

fn values_at(taken: &TakenStep, pointer: &str, field: &str) -> Vec<KnownValue> {
    let Some(value) = taken.observed.pointer(pointer) else { return Vec::new() };
    let all = parts(value, pointer, field).into_iter();
    all.filter(|part| part.value.is_string() || part.value.is_number())
        .map(|part| KnownValue {
            field: part.field.to_owned(),
            value: part.value.clone(),
            origin: Origin::Step { step: taken.step.id, pointer: part.pointer },
        })
        .collect()
}
