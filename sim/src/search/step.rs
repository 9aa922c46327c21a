//! The steps of a search, and their lines in a script (docs/reference/scripts.md).

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::rc::Rc;

use quorate_guest::SessionId;
use serde_json::{Value, json};

use super::interface::FunctionId;
use super::memory::Event;
use crate::machine::End;

/// Names a step within its search. A step keeps its id while shrinking removes others.
pub(super) type StepId = usize;

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Step {
    pub(super) id: StepId,
    pub(super) action: Action,
}

/// A session is named by the step that has created it.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Action {
    Session {
        capabilities: BTreeMap<String, String>,
    },
    Call(Call),
    /// Acknowledges all requests of a session.
    Acknowledge {
        session: StepId,
    },
    End {
        session: StepId,
        end: End,
    },
    Advance {
        milliseconds: u64,
    },
    Upgrade,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Call {
    pub(super) function: FunctionId,
    pub(super) sender: Sender,
    pub(super) payload: Value,
    pub(super) links: Vec<Link>,
    pub(super) leaves: Rc<[Leaf]>,
}

impl Call {
    /// Replaces a value of the payload, which then follows no earlier step.
    pub(super) fn set(&mut self, pointer: &str, value: Value) {
        self.links.retain(|link| !is_within(&link.target, pointer));
        if let Some(target) = self.payload.pointer_mut(pointer) {
            *target = value;
        }
    }
}

/// Returns true if the JSON pointer `inner` leads to the value at `outer`, or into it.
pub(super) fn is_within(inner: &str, outer: &str) -> bool {
    inner.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// A string, UUID or integer in a payload that the search may change freely.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Leaf {
    pub(super) pointer: String,
    /// The stem of the name of its field.
    pub(super) field: u64,
    /// `None` for a string.
    pub(super) range: Option<RangeInclusive<i128>>,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Sender {
    /// A client without a session.
    Client,
    Session(StepId),
    User {
        id: String,
        claims: Value,
    },
}

/// Says where a value in a payload comes from. If shrinking changes the value there, as with the id of a new row, the
/// payload follows.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Link {
    /// A JSON pointer into the payload.
    pub(super) target: String,
    pub(super) origin: Origin,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Origin {
    /// A step has sent, received or written the value. It is the `nth` one with this source, in the event with this
    /// [ordinal](Event::ordinal).
    Step { step: StepId, event: usize, source: u64, nth: usize },
    /// The value is a timestamp, this many seconds after the time of the call.
    Clock { seconds: i64 },
}

/// A step as it has happened.
#[derive(Debug)]
pub(super) struct TakenStep {
    pub(super) step: Step,
    pub(super) events: Vec<Rc<Event>>,
    pub(super) is_refused: bool,
    /// True if the step has changed nothing.
    pub(super) is_idle: bool,
    /// The fields of the step's line that are known only afterwards, such as `{"fails":true}`.
    pub(super) late_fields: Value,
}

impl TakenStep {
    pub(super) fn new(step: Step) -> Self {
        Self {
            step,
            events: Vec::new(),
            is_refused: false,
            is_idle: false,
            late_fields: Value::Null,
        }
    }

    pub(super) fn add(&mut self, mut event: Event) -> &Rc<Event> {
        let first_source = |event: &Event| event.values.first().map(|known| known.source.id);
        let is_alike = |other: &&Rc<Event>| first_source(other) == first_source(&event);
        event.ordinal = self.events.iter().filter(is_alike).count();
        self.events.push(Rc::new(event));
        &self.events[self.events.len() - 1]
    }
}

/// Writes the steps as a script. `upgrade` has the fields of an upgrade. With a `seed`, the script sets it at its start
/// and after the upgrade, as the run has done. It names the sessions that exist at the start by their ids.
pub(super) fn script(
    steps: &[Rc<TakenStep>],
    start_sessions: &BTreeMap<StepId, SessionId>,
    upgrade: &Value,
    seed: Option<u64>,
) -> String {
    let is_session = |taken: &&Rc<TakenStep>| matches!(taken.step.action, Action::Session { .. });
    let sessions: Vec<StepId> =
        steps.iter().filter(is_session).map(|taken| taken.step.id).collect();
    let name_of = |session: StepId| match sessions.iter().position(|id| *id == session) {
        Some(position) => format!("s{}", position + 1),
        None => start_sessions[&session].to_string(),
    };
    let seed_line = seed.map(|seed| json!({ "seed": { "value": seed } }));
    let mut lines = Vec::from_iter(seed_line.clone());
    for taken in steps {
        lines.push(line(taken, &name_of, upgrade));
        if taken.step.action == Action::Upgrade {
            lines.extend(seed_line.clone());
        }
    }
    lines.iter().map(|line| format!("{line}\n")).collect()
}

fn line(taken: &TakenStep, name_of: &dyn Fn(StepId) -> String, upgrade: &Value) -> Value {
    let (kind, mut fields) = match &taken.step.action {
        Action::Session { capabilities } if capabilities.is_empty() => {
            ("session", json!({ "name": name_of(taken.step.id) }))
        }
        Action::Session { capabilities } => {
            ("session", json!({ "name": name_of(taken.step.id), "capabilities": capabilities }))
        }
        Action::Call(call) => (call.function.kind_name(), call_fields(call, name_of)),
        Action::Acknowledge { session } => ("acknowledge", json!({ "by": name_of(*session) })),
        Action::End { session, end } => {
            let reason = if *end == End::Expired { 1 } else { 2 };
            ("end", json!({ "name": name_of(*session), "reason": reason }))
        }
        Action::Advance { .. } => ("advance", json!({})),
        Action::Upgrade => ("upgrade", upgrade.clone()),
    };
    for (name, value) in taken.late_fields.as_object().into_iter().flatten() {
        fields[name] = value.clone();
    }
    json!({ kind: fields })
}

fn call_fields(call: &Call, name_of: &dyn Fn(StepId) -> String) -> Value {
    let mut fields = json!({ "payload": { "json": call.payload } });
    match &call.sender {
        Sender::Client => {}
        Sender::Session(session) => fields["by"] = name_of(*session).into(),
        Sender::User { id, claims: Value::Null } => fields["user"] = id.as_str().into(),
        Sender::User { id, claims } => fields["user"] = json!({ "id": id, "claims": claims }),
    }
    fields
}

/// A value somewhere in a JSON document.
pub(super) struct Part<'a> {
    pub(super) pointer: String,
    /// The name of the innermost field that contains the value.
    pub(super) field: &'a str,
    pub(super) value: &'a Value,
}

/// Returns `value` and all values inside it, the outer ones first. `value` is at `pointer`, in a field named `field`.
pub(super) fn parts<'a>(value: &'a Value, pointer: &str, field: &'a str) -> Vec<Part<'a>> {
    let mut all = vec![Part { pointer: pointer.to_owned(), field, value }];
    for (position, item) in value.as_array().into_iter().flatten().enumerate() {
        all.extend(parts(item, &format!("{pointer}/{position}"), field));
    }
    for (name, inner) in value.as_object().into_iter().flatten() {
        all.extend(parts(inner, &pointer_to(pointer, name), name));
    }
    all
}

/// Returns the JSON pointer to the field `name` of the object at `parent`.
pub(super) fn pointer_to(parent: &str, name: &str) -> String {
    if !name.as_bytes().contains(&b'/') && !name.as_bytes().contains(&b'~') {
        return [parent, "/", name].concat();
    }
    format!("{parent}/{}", name.replace('~', "~0").replace('/', "~1"))
}
