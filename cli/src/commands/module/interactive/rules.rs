//! Rules whose code is in the other program, a test in TypeScript.
//!
//! For each step of the module, a rule writes the line `{"check":…}`, and waits for a line with the verdict. This
//! happens in the middle of a request, such as a search, so the other program sends nothing else meanwhile.
//!
//! The other program keeps a copy of the module's data, and a check carries only the changes to that copy. The state of
//! a model travels in each check and verdict, and is kept here. So it follows the forks of a search.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use quorate_core::state::{Fault, Value as Bytes};
use quorate_guest::{SessionEnd, SessionId, User};
use quorate_sim::{Call, RecordedStep, Rule, StepState};
use serde::{Deserialize, Serialize};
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

/// A line of the output that is not the answer to a request.
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Callback<'a> {
    Check(Check<'a>),
}

/// A step, for one rule. Payloads and the user are JSON in a string, so that wide integers stay exact.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Check<'a> {
    rule: u64,
    model: Option<&'a str>,
    call: Value,
    /// Replicated time in microseconds.
    time: u64,
    session: Option<SessionId>,
    user: Option<String>,
    caller: Option<&'a str>,
    result: Outcome,
    requests: Vec<(SessionId, Cow<'a, str>)>,
    /// Turn the other program's copy into the data before the step.
    changes: Vec<Change>,
    /// Turn the data before the step into the data after it.
    writes: Vec<Change>,
    sessions_before: Vec<SessionId>,
    sessions_after: Vec<SessionId>,
}

/// A key and its new value, in hexadecimal. The value is null for a deletion.
#[derive(Debug, Serialize)]
struct Change(String, Option<String>);

impl Change {
    fn new(key: &[u8], value: Option<&[u8]>) -> Self {
        Self(hex::encode(key), value.map(hex::encode))
    }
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

    fn check_of<'a>(&'a self, step: &'a RecordedStep<'_>) -> Result<Check<'a>, Fault> {
        let result = match &step.result {
            Ok(response) => Outcome::Ok(String::from_utf8_lossy(response).into()),
            Err(failure) => failure.clone().into(),
        };
        let requests = step.requests()?.into_iter();
        Ok(Check {
            rule: self.id,
            model: self.model.as_deref(),
            call: call_of(step),
            time: step.input.time.as_micros(),
            session: step.input.session,
            user: step.input.user.as_ref().map(User::to_json),
            caller: step.caller.as_deref(),
            result,
            requests: requests.map(|(to, json)| (to, String::from_utf8_lossy(json))).collect(),
            writes: step.writes().map(|(key, value)| Change::new(key, value)).collect(),
            sessions_before: step.before.sessions()?,
            sessions_after: step.after.sessions()?,
            // This comes last, because an error after it would leave the two copies different.
            changes: self.changes_to(&step.before)?,
        })
    }

    /// Returns the changes that turn the other program's copy into the data of `state`, and takes them as sent.
    fn changes_to(&self, state: &StepState) -> Result<Vec<Change>, Fault> {
        let mut sent = self.sent.lock().unwrap_or_else(PoisonError::into_inner);
        let mut changed = Vec::new();
        let mut old = sent.iter().peekable();
        state.for_each_row(&mut |key, value| {
            while let Some((deleted, _)) = old.next_if(|(old_key, _)| old_key.as_slice() < key) {
                changed.push((deleted.clone(), None));
            }
            if old.next_if(|(old_key, _)| *old_key == key).is_none_or(|(_, old)| old != value) {
                changed.push((key.to_vec(), Some(Arc::clone(value))));
            }
        })?;
        changed.extend(old.map(|(deleted, _)| (deleted.clone(), None)));

        let mut changes = Vec::new();
        for (key, value) in changed {
            changes.push(Change::new(&key, value.as_deref()));
            match value {
                Some(value) => sent.insert(key, value),
                None => sent.remove(&key),
            };
        }
        Ok(changes)
    }
}

impl Rule for RemoteRule {
    fn check(&mut self, step: &RecordedStep<'_>) -> Result<(), String> {
        let check = self.check_of(step).map_err(|fault| fault.to_string())?;
        print_json(&Callback::Check(check)).map_err(|error| error.message())?;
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

fn call_of(step: &RecordedStep<'_>) -> Value {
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
