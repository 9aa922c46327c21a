//! Compares two runs of an operation. The simulator runs each operation twice on the same data, to find modules that
//! are not deterministic.
//!
//! A run is a list of module calls. Each call has an *outcome* (a response, an error or a trap), writes, and *effects*,
//! such as setting a timer or sending a request to a client. Its *fuel* is the count of executed instructions.

use std::fmt;

use quorate_core::context::Effect;
use quorate_core::module::{Export, ModuleReturn, Trap};
use quorate_core::module_input::tag;

use crate::recorder::RecordedCall;

/// Maximum number of bytes that a report shows of a value.
const SHOWN_BYTES: usize = 200;

/// First difference between two runs of an operation with the same data.
///
/// On a cluster, such a module would lead to different data on different nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Divergence {
    /// The operation, with its log index if it has one.
    pub operation: String,
    /// The module call that differs.
    pub call: String,
    /// The part of the result that differs: the outcome, a key, an effect or the fuel.
    pub what: String,
    /// Its value in the first run.
    pub first: String,
    /// Its value in the second run.
    pub second: String,
}

impl fmt::Display for Divergence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { operation, call, what, first, second } = self;
        write!(
            f,
            "two runs of {operation} differ, in {call}: {what}\n   first: {first}\n  second: {second}"
        )
    }
}

/// The parts of the results that must be equal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Compare {
    /// Outcomes, writes and effects.
    Effects,
    /// Also the fuel. This requires the same code, in fresh instances.
    EffectsAndFuel,
}

/// Returns the first difference between two runs of an operation.
pub(crate) fn find(
    operation: &str,
    first: &[RecordedCall],
    second: &[RecordedCall],
    compare: Compare,
) -> Option<Divergence> {
    for (first_call, second_call) in first.iter().zip(second) {
        if let Some(difference) = of_calls(first_call, second_call, compare) {
            return Some(difference.into_divergence(operation, name(first_call)));
        }
    }
    if first.len() != second.len() {
        let difference = Difference::new("the number of calls", first.len(), second.len());
        return Some(difference.into_divergence(operation, "all calls"));
    }
    None
}

/// The part that differs, and its value in each run.
struct Difference {
    what: String,
    first: String,
    second: String,
}

impl Difference {
    fn new<T: fmt::Display>(what: &str, first: T, second: T) -> Self {
        Self { what: what.to_owned(), first: first.to_string(), second: second.to_string() }
    }

    fn into_divergence(self, operation: &str, call: &str) -> Divergence {
        let Self { what, first, second } = self;
        Divergence { operation: operation.to_owned(), call: call.to_owned(), what, first, second }
    }
}

fn of_calls(first: &RecordedCall, second: &RecordedCall, compare: Compare) -> Option<Difference> {
    if name(first) != name(second) {
        return Some(Difference::new("the called function", name(first), name(second)));
    }
    if first.outcome != second.outcome {
        let shown = |call: &RecordedCall| shown_outcome(&call.outcome);
        return Some(Difference::new("the outcome", shown(first), shown(second)));
    }
    if let Some(difference) = of_writes(first, second).or_else(|| of_effects(first, second)) {
        return Some(difference);
    }
    if compare == Compare::EffectsAndFuel && first.fuel != second.fuel {
        return Some(Difference::new("the fuel", first.fuel, second.fuel));
    }
    None
}

fn of_writes(first: &RecordedCall, second: &RecordedCall) -> Option<Difference> {
    let mut keys = first.writes.keys().chain(second.writes.keys());
    let key = keys.find(|&key| first.writes.get(key) != second.writes.get(key))?;
    let shown = |call: &RecordedCall| match call.writes.get(key) {
        None => "not written".to_owned(),
        Some(None) => "deleted".to_owned(),
        Some(Some(value)) => text(value),
    };
    let what = format!("the write of key {}", text(key));
    Some(Difference::new(&what, shown(first), shown(second)))
}

fn of_effects(first: &RecordedCall, second: &RecordedCall) -> Option<Difference> {
    let count = first.effects.len().max(second.effects.len());
    let index = (0..count).find(|&index| first.effects.get(index) != second.effects.get(index))?;
    let shown = |call: &RecordedCall| match call.effects.get(index) {
        None => "none".to_owned(),
        Some(effect) => shown_effect(effect),
    };
    Some(Difference::new(&format!("effect {}", index + 1), shown(first), shown(second)))
}

/// Returns the name of a call for messages. The export `Apply` serves many kinds of calls, which their tag tells apart.
pub(crate) fn name(call: &RecordedCall) -> &'static str {
    match (call.export, call.tag) {
        (Export::Apply, Some(tag::COMMAND)) => "the command",
        (Export::Apply, Some(tag::SESSION_CREATED)) => "the hook for a created session",
        (Export::Apply, Some(tag::SESSION_EXPIRED)) => "the hook for an ended session",
        (Export::Apply, Some(tag::REQUEST_ACKNOWLEDGED)) => "the hook for acknowledged requests",
        (Export::Apply, Some(tag::TIMER)) => "the hook for a timer",
        (Export::Apply, Some(tag::CORRECTION)) => "the correction",
        (Export::Apply, Some(tag::DESCRIBE_SPLIT)) => "the check of a split",
        (Export::Apply, Some(tag::FIND_OWNERS)) => "the search for the owners of rows",
        (Export::Apply, Some(tag::ADOPT)) => "the copy of rows into a half",
        (Export::Apply, _) => "apply",
        (Export::Init, _) => "init",
        (Export::Query, _) => "the query",
        (Export::UserCommand, _) => "the command of a user",
        (Export::UserQuery, _) => "the query of a user",
        (Export::Migrate, _) => "the migration",
        (Export::MigrateDown, _) => "the migration down",
        (Export::Prepare, _) => "the preparation of the data",
        (Export::CheckData, _) => "the check of the data",
        (Export::PayloadFromJson, _) => "the conversion from JSON",
        (Export::PayloadToJson, _) => "the conversion to JSON",
    }
}

pub(crate) fn shown_outcome(outcome: &Result<ModuleReturn, Trap>) -> String {
    match outcome {
        Ok(ModuleReturn::Success(payload)) => format!("success {}", text(payload)),
        Ok(ModuleReturn::ApplicationError { code, payload }) => {
            format!("error {code} {}", text(payload))
        }
        Ok(ModuleReturn::NextStep(cursor)) => format!("more {}", text(cursor)),
        Err(trap) => format!("trap {}", trap.slug()),
    }
}

fn shown_effect(effect: &Effect) -> String {
    let id = |session: &[u8; 16]| quorate_protocol::SessionId(*session).to_string();
    match effect {
        Effect::Request { sessions, payload } => {
            let sessions: Vec<String> = sessions.iter().map(id).collect();
            format!("a request to {}: {}", sessions.join(", "), text(payload))
        }
        Effect::SetTimer { due_us, key, payload } => {
            format!("timer {} at {due_us} us: {}", text(key), text(payload))
        }
        Effect::CancelTimer { key } => format!("timer {} cancelled", text(key)),
        Effect::CloseSession { session } => format!("session {} closed", id(session)),
    }
}

/// Shows a short payload of JSON as it is, and any other as [`text`] does.
pub(crate) fn payload_text(payload: &[u8]) -> String {
    match serde_json::from_slice::<serde_json::Value>(payload) {
        Ok(json) if payload.len() <= SHOWN_BYTES => json.to_string(),
        _ => text(payload),
    }
}

/// Formats bytes as quoted ASCII with escapes. Long values are cut.
pub(crate) fn text(bytes: &[u8]) -> String {
    let cut = &bytes[..bytes.len().min(SHOWN_BYTES)];
    let more = bytes.len() - cut.len();
    match more {
        0 => format!("\"{}\"", cut.escape_ascii()),
        more => format!("\"{}\" and {more} more bytes", cut.escape_ascii()),
    }
}
