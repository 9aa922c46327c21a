//! The steps of a search, and their lines in a script (docs/reference/scripts.md).

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::interface::FunctionId;
use crate::machine::{End, PayloadKind};

/// Names a step within its run. A step keeps its id while shrinking removes others.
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
    /// A step has sent or received the value. `pointer` is a JSON pointer into [`TakenStep::observed`].
    Step { step: StepId, pointer: String },
    /// The value is a timestamp, this many seconds after the time of the call.
    Clock { seconds: i64 },
}

/// A step as it has happened.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct TakenStep {
    pub(super) step: Step,
    /// `{"sent":PAYLOAD,"result":RESULT,"requests":{"SESSION":[REQUEST]}}`.
    pub(super) observed: Value,
    pub(super) is_refused: bool,
    /// The fields of the step's line that are known only afterwards, such as `{"fails":true}`.
    pub(super) late_fields: Value,
}

impl TakenStep {
    pub(super) fn new(step: Step) -> Self {
        Self { step, observed: json!({}), is_refused: false, late_fields: json!({}) }
    }

    pub(super) fn has_changed_nothing(&self) -> bool {
        let is_query = |call: &Call| call.function.kind == PayloadKind::Query;
        self.is_refused || matches!(&self.step.action, Action::Call(call) if is_query(call))
    }
}

/// Writes the steps as a script. `upgrade` has the fields of an upgrade. With a `seed`, the script sets it at its start
/// and after the upgrade, as the run has done.
pub(super) fn script(steps: &[TakenStep], upgrade: &Value, seed: Option<u64>) -> String {
    let is_session = |taken: &&TakenStep| matches!(taken.step.action, Action::Session { .. });
    let sessions: Vec<StepId> =
        steps.iter().filter(is_session).map(|taken| taken.step.id).collect();
    let name_of = |session: StepId| {
        let position = sessions.iter().position(|id| *id == session);
        format!("s{}", position.expect("a step is taken only if its session exists") + 1)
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
    format!("{parent}/{}", name.replace('~', "~0").replace('/', "~1"))
}
