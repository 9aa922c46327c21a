//! Compares two runs of an operation. The simulator runs each operation twice on the same data, to find modules that
//! are not deterministic.
//!
//! A run is a list of module calls. Each call has an *outcome* (a response, an error or a trap), writes, and *effects*,
//! such as setting a timer or sending a request to a client. Its *fuel* is the count of executed instructions.

use std::fmt;

use quorate_core::context::Effect;
use quorate_core::module::{Export, ModuleReturn, Trap};
use quorate_core::module_input::tag;
use quorate_core::state::Value;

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
    let found = |call: String, (what, first, second): Difference| Divergence {
        operation: operation.to_owned(),
        call,
        what,
        first,
        second,
    };
    for (first_call, second_call) in first.iter().zip(second) {
        let first_name = name(first_call);
        let second_name = name(second_call);
        if first_name != second_name {
            let what = "the called function".to_owned();
            let difference = (what, first_name.to_owned(), second_name.to_owned());
            return Some(found(first_name.to_owned(), difference));
        }
        if let Some(difference) = of_calls(first_call, second_call, compare) {
            return Some(found(first_name.to_owned(), difference));
        }
    }
    (first.len() != second.len()).then(|| {
        let what = "the number of calls".to_owned();
        found("all calls".to_owned(), (what, first.len().to_string(), second.len().to_string()))
    })
}

/// The part that differs, and its value in each run.
type Difference = (String, String, String);

fn of_calls(first: &RecordedCall, second: &RecordedCall, compare: Compare) -> Option<Difference> {
    if first.outcome != second.outcome {
        let shown = |call: &RecordedCall| shown_outcome(&call.outcome);
        return Some(("the outcome".to_owned(), shown(first), shown(second)));
    }
    let keys = first.writes.keys().chain(second.writes.keys());
    for key in keys {
        let pair = (first.writes.get(key), second.writes.get(key));
        if pair.0 != pair.1 {
            let shown = |write: Option<&Option<Value>>| match write {
                None => "not written".to_owned(),
                Some(None) => "deleted".to_owned(),
                Some(Some(value)) => text(value),
            };
            let what = format!("the write of key {}", text(key));
            return Some((what, shown(pair.0), shown(pair.1)));
        }
    }
    let effects = first.effects.len().max(second.effects.len());
    for number in 0..effects {
        let pair = (first.effects.get(number), second.effects.get(number));
        if pair.0 != pair.1 {
            let shown =
                |effect: Option<&Effect>| effect.map_or_else(|| "none".to_owned(), shown_effect);
            return Some((format!("effect {}", number + 1), shown(pair.0), shown(pair.1)));
        }
    }
    (compare == Compare::EffectsAndFuel && first.fuel != second.fuel).then(|| {
        let shown = |call: &RecordedCall| call.fuel.to_string();
        ("the fuel".to_owned(), shown(first), shown(second))
    })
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

/// Formats bytes as quoted ASCII with escapes. Long values are cut.
pub(crate) fn text(bytes: &[u8]) -> String {
    let cut = &bytes[..bytes.len().min(SHOWN_BYTES)];
    let more = bytes.len() - cut.len();
    match more {
        0 => format!("\"{}\"", cut.escape_ascii()),
        more => format!("\"{}\" and {more} more bytes", cut.escape_ascii()),
    }
}
