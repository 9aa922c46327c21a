//! Rules whose code is in the other program, a test in TypeScript.
//!
//! For each step of the module, a rule writes the line `{"check":…}`, and waits for a line with the verdict. This
//! happens in the middle of a request, such as a search, so the other program sends nothing else meanwhile.
//!
//! The other program keeps a copy of the module's data, and a check carries only the changes to that copy. The state of
//! a model travels in each check and verdict, and is kept here. So it follows the forks of a search.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use quorate_core::state::{Fault, Value as Bytes};
use quorate_guest::{SessionEnd, SessionId};
use quorate_sim::{Call, RecordedStep, Rule, StepState};
use serde::Deserialize;
use serde_json::{Value, json};

use super::Outcome;
use crate::terminal::output::print_json;

/// The data of which the other program has a copy. All rules of all simulations share it.
pub(super) type SentData = Arc<Mutex<BTreeMap<Vec<u8>, Bytes>>>;

/// The request that adds a rule.
#[derive(Debug, Deserialize)]
pub(super) struct NewRule {
    pub(super) name: String,
    /// The number by which the other program finds the rule's code.
    id: u64,
    /// The first state of a model, in a format that only the other program knows.
    model: Option<String>,
}

#[derive(Debug, Deserialize)]
struct Verdict {
    /// Set if the step breaks the rule.
    failure: Option<String>,
    model: Option<String>,
}

#[derive(Debug, Clone)]
pub(super) struct RemoteRule {
    id: u64,
    model: Option<Arc<str>>,
    sent: SentData,
}

impl RemoteRule {
    pub(super) fn new(rule: &NewRule, sent: SentData) -> Self {
        Self { id: rule.id, model: rule.model.as_deref().map(Arc::from), sent }
    }

    fn check_of(&self, step: &RecordedStep<'_>) -> Result<Value, Fault> {
        let result = match &step.result {
            Ok(response) => Outcome::Ok(String::from_utf8_lossy(response).into()),
            Err(failure) => failure.clone().into(),
        };
        let requests = step.requests()?.into_iter();
        let requests = requests.map(|(to, payload)| json!([to, String::from_utf8_lossy(payload)]));
        let writes = step.writes().map(|(key, value)| change(key, value));
        let mut check = json!({
            "rule": self.id,
            "model": self.model.as_deref(),
            "call": call_of(step),
            "time": step.input.time.as_micros(),
            "session": step.input.session,
            "user": step.input.user.as_ref().map(|user| user.to_json()),
            "caller": step.caller,
            "result": result,
            "requests": Vec::from_iter(requests),
            "writes": Vec::from_iter(writes),
            "sessions": { "before": sessions_of(&step.before)?, "after": sessions_of(&step.after)? },
        });
        // This comes last, because an error after it would leave the two copies different.
        check["changes"] = self.changes_to(step.before.data()?).into();
        Ok(check)
    }

    /// Returns the changes that turn the other program's copy into `data`, and takes them as sent.
    fn changes_to(&self, data: BTreeMap<Vec<u8>, Bytes>) -> Vec<Value> {
        let mut sent = self.sent.lock().unwrap_or_else(PoisonError::into_inner);
        let mut changes = Vec::new();
        let mut old = sent.iter().peekable();
        for (key, value) in &data {
            while let Some((deleted, _)) = old.next_if(|(old_key, _)| *old_key < key) {
                changes.push(change(deleted, None));
            }
            if old.next_if(|(old_key, _)| *old_key == key).is_none_or(|(_, old)| old != value) {
                changes.push(change(key, Some(value)));
            }
        }
        changes.extend(old.map(|(deleted, _)| change(deleted, None)));
        *sent = data;
        changes
    }
}

impl Rule for RemoteRule {
    fn check(&mut self, step: &RecordedStep<'_>) -> Result<(), String> {
        let check = self.check_of(step).map_err(|fault| fault.to_string())?;
        print_json(&json!({ "check": check })).map_err(|error| error.message())?;
        let verdict =
            read_verdict().map_err(|error| format!("cannot read its verdict: {error}"))?;
        if let Some(model) = verdict.model {
            self.model = Some(model.into());
        }
        verdict.failure.map_or(Ok(()), Err)
    }

    fn fork(&self) -> Box<dyn Rule> {
        Box::new(self.clone())
    }
}

fn read_verdict() -> io::Result<Verdict> {
    let mut line = String::new();
    io::stdin().read_line(&mut line)?;
    Ok(serde_json::from_str(&line)?)
}

/// Returns a key and its new value in hexadecimal. The value is null for a deletion.
fn change(key: &[u8], value: Option<&[u8]>) -> Value {
    json!([hex::encode(key), value.map(hex::encode)])
}

fn sessions_of(state: &StepState) -> Result<Vec<String>, Fault> {
    Ok(state.sessions()?.iter().map(SessionId::to_string).collect())
}

fn call_of(step: &RecordedStep<'_>) -> Value {
    // JSON in a string, so that wide integers stay exact.
    let payload = String::from_utf8_lossy(step.input.payload);
    match &step.input.call {
        Call::Command { .. } => json!({ "kind": "command", "payload": payload }),
        Call::JobReport { jobs, .. } => {
            json!({ "kind": "job-report", "jobs": jobs, "payload": payload })
        }
        Call::Timer { name, key, .. } => {
            json!({ "kind": "timer", "name": name, "key": hex::encode(key) })
        }
        Call::SessionCreated { capabilities, .. } => {
            json!({ "kind": "session-created", "capabilities": capabilities })
        }
        Call::SessionEnded { reason, .. } => {
            json!({ "kind": "session-ended", "reason": name_of(*reason) })
        }
        Call::Acknowledged { up_to, .. } => json!({ "kind": "acknowledged", "upTo": up_to }),
        Call::Correction => json!({ "kind": "correction" }),
        _ => json!({ "kind": "other" }),
    }
}

fn name_of(reason: SessionEnd) -> &'static str {
    match reason {
        SessionEnd::Expired => "expired",
        SessionEnd::ClosedByClient => "closed-by-client",
        SessionEnd::ClosedByModule => "closed-by-module",
        SessionEnd::TooSlow => "too-slow",
        _ => "other",
    }
}
