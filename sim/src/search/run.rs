//! Takes steps on a copy of the simulation, and recognises bugs. A step fails here exactly if it fails in a script.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_guest::{SessionId, User};
use serde_json::{Value, json};

use super::step::{Action, Call, Origin, Sender, Step, StepId, TakenStep};
use crate::failure::{Failure, Problem, StartError, slug_of};
use crate::machine::{FailedHook, PayloadKind, SimMachine, SimResult};

/// The module that each run upgrades to.
#[derive(Debug)]
pub(super) struct Upgrade {
    pub(super) code: Vec<u8>,
    pub(super) argument: Vec<u8>,
    /// The path in a script.
    pub(super) file: String,
}

/// The things that all runs of a search begin with.
#[derive(Debug, Clone, Copy)]
pub(super) struct Setup<'a> {
    pub(super) start: &'a SimMachine,
    pub(super) upgrade: Option<&'a Upgrade>,
}

/// The result of a step that has shown no bug.
#[derive(Debug)]
pub(super) enum Outcome {
    Succeeded,
    /// The module or the cluster has refused the step, for this reason.
    Refused(String),
    /// The step was not taken, because it lacks its session or has nothing to do.
    Skipped,
}

/// The way in which a step shows a bug.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Cause {
    /// Shrinking keeps this the same, so that it stays with one bug.
    pub(super) kind: CauseKind,
    pub(super) text: String,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum CauseKind {
    Invariant(String),
    Trap,
    Hook,
    Upgrade,
    Other,
}

impl From<Problem> for Cause {
    fn from(problem: Problem) -> Self {
        match problem {
            // The script shows the step.
            Problem::Invariant { name, message, .. } => Self {
                text: format!("the invariant {name} fails: {message}"),
                kind: CauseKind::Invariant(name),
            },
            other => Self { kind: CauseKind::Other, text: other.to_string() },
        }
    }
}

/// A run whose last step shows a bug.
#[derive(Debug)]
pub(super) struct Finding {
    pub(super) seed: Option<u64>,
    pub(super) steps: Vec<TakenStep>,
    pub(super) cause: Cause,
}

#[derive(Debug)]
struct LiveSession {
    id: SessionId,
    /// The number of the last request that a step has observed, or 0.
    last_request: u64,
}

#[derive(Debug)]
pub(super) struct Run<'a> {
    machine: SimMachine,
    upgrade: Option<&'a Upgrade>,
    /// The seed of the module's random numbers. With `None`, the simulation keeps its own.
    seed: Option<u64>,
    sessions: BTreeMap<StepId, LiveSession>,
    steps: Vec<TakenStep>,
}

impl<'a> Run<'a> {
    pub(super) fn new(setup: Setup<'a>, seed: Option<u64>) -> Self {
        let mut machine = setup.start.copy_for_search();
        if let Some(seed) = seed {
            machine.restart_random_numbers(seed);
        }
        Self { machine, upgrade: setup.upgrade, seed, sessions: BTreeMap::new(), steps: Vec::new() }
    }

    pub(super) fn machine(&self) -> &SimMachine {
        &self.machine
    }

    pub(super) fn steps(&self) -> &[TakenStep] {
        &self.steps
    }

    pub(super) fn live_sessions(&self) -> Vec<StepId> {
        self.sessions.keys().copied().collect()
    }

    pub(super) fn into_finding(self, cause: Cause) -> Finding {
        Finding { seed: self.seed, steps: self.steps, cause }
    }

    /// Takes a step, and adds it to [`Run::steps`] if a script must repeat it.
    pub(super) fn take(&mut self, mut step: Step) -> Result<Outcome, Cause> {
        if let Action::Call(call) = &mut step.action {
            self.follow_links(call);
        }
        let mut taken = TakenStep::new(step);
        let hooks_before = self.machine.failed_hooks().len();
        let mut result = self.perform(&mut taken);
        // After a command, a script goes on, and notices a failed hook when a timer repeats it.
        let watches_hooks = matches!(
            taken.step.action,
            Action::Acknowledge { .. } | Action::End { .. } | Action::Advance { .. }
        );
        if watches_hooks
            && let Some(FailedHook { hook, failure }) =
                self.machine.failed_hooks().get(hooks_before)
        {
            result = Err(Cause { kind: CauseKind::Hook, text: format!("{hook} fails: {failure}") });
        }
        if let Ok(Outcome::Succeeded) = result {
            result = self.observe_sessions(&mut taken).map(|()| Outcome::Succeeded);
        }
        let has_not_run = match &result {
            Ok(Outcome::Skipped) => true,
            Ok(Outcome::Refused(_)) => !taken.is_refused,
            _ => false,
        };
        if !has_not_run {
            self.steps.push(taken);
        }
        result
    }

    fn follow_links(&self, call: &mut Call) {
        for link in &call.links {
            if let Some(value) = self.value_from(&link.origin)
                && let Some(target) = call.payload.pointer_mut(&link.target)
            {
                *target = value;
            }
        }
    }

    /// Returns `None` if shrinking has removed the origin.
    fn value_from(&self, origin: &Origin) -> Option<Value> {
        match origin {
            Origin::Step { step, pointer } => {
                let taken = self.steps.iter().find(|taken| taken.step.id == *step)?;
                taken.observed.pointer(pointer).cloned()
            }
            // Whole seconds keep the value the same if a script has a few log entries more.
            Origin::Clock { seconds } => {
                let now = self.machine.time().as_micros() / 1_000_000;
                Some(now.saturating_add_signed(*seconds).saturating_mul(1_000_000).into())
            }
        }
    }

    fn perform(&mut self, taken: &mut TakenStep) -> Result<Outcome, Cause> {
        let session_of = |step: StepId| self.sessions.get(&step).map(|session| session.id);
        match taken.step.action.clone() {
            Action::Call(call) => return self.call(&call, taken),
            Action::Session { capabilities } => {
                let id = match self.machine.create_session(&capabilities, None)? {
                    Ok(id) => id,
                    Err(failure) => return refusal("the hook for a new session", &failure, taken),
                };
                self.sessions.insert(taken.step.id, LiveSession { id, last_request: 0 });
                taken.observed["result"] = id.to_string().into();
            }
            // `take` finds the failure of a hook.
            Action::Acknowledge { session } => {
                let Some(id) = session_of(session) else { return Ok(Outcome::Skipped) };
                let Some(last) = self.machine.requests(id)?.pop() else {
                    return Ok(Outcome::Skipped);
                };
                taken.late_fields = json!({ "up-to": last.id });
                let _ = self.machine.acknowledge(id, last.id)?;
            }
            Action::End { session, end } => {
                let Some(id) = session_of(session) else { return Ok(Outcome::Skipped) };
                let _ = self.machine.end_session(id, end)?;
            }
            Action::Advance { milliseconds } => self.advance(milliseconds, taken)?,
            Action::Upgrade => self.upgrade()?,
        }
        Ok(Outcome::Succeeded)
    }

    /// Stops at a bug, so that neither shrinking nor the script repeats a failed timer for the rest of the time.
    fn advance(&mut self, milliseconds: u64, taken: &mut TakenStep) -> Result<(), Problem> {
        let start = self.machine.time();
        let result = self.machine.advance_until_failed_hook(Duration::from_millis(milliseconds));
        let seconds = (self.machine.time().as_micros() - start.as_micros()).div_ceil(1_000_000);
        taken.late_fields = match milliseconds.min(seconds.saturating_mul(1000)) {
            whole if whole % 1000 == 0 => json!({ "seconds": whole / 1000 }),
            milliseconds => json!({ "milliseconds": milliseconds }),
        };
        result
    }

    fn upgrade(&mut self) -> Result<(), Cause> {
        let Upgrade { code, argument, .. } = self.upgrade.expect("the search has an upgrade");
        self.machine.upgrade(code, argument).map_err(|error| match error {
            StartError::Problem(problem) => problem.into(),
            other => {
                Cause { kind: CauseKind::Upgrade, text: format!("the upgrade fails: {other}") }
            }
        })?;
        if let Some(seed) = self.seed {
            self.machine.restart_random_numbers(seed);
        }
        Ok(())
    }

    fn call(&mut self, call: &Call, taken: &mut TakenStep) -> Result<Outcome, Cause> {
        let function = format!("the {} {}", call.function.kind_name(), call.function.name);
        let json = call.payload.to_string();
        let payload = match self.machine.payload_from_json(call.function.kind, &json)? {
            Ok(payload) => payload,
            // A script cannot expect this refusal, and need not, because it changes nothing.
            Err(failure @ Failure::Error(_)) => return Ok(Outcome::Refused(failure.to_string())),
            Err(failure) => {
                return refusal(&format!("the conversion of {function}"), &failure, taken);
            }
        };
        let Some(result) = self.send(call, &payload) else { return Ok(Outcome::Skipped) };
        let result = match result? {
            Ok(result) => result,
            Err(failure) => return refusal(&function, &failure, taken),
        };
        let is_query = call.function.kind == PayloadKind::Query;
        let kind = if is_query { PayloadKind::Answer } else { PayloadKind::Response };
        taken.observed = json!({ "sent": call.payload, "result": self.json_of(kind, &result)? });
        Ok(Outcome::Succeeded)
    }

    /// Returns `None` if the sender's session has ended.
    fn send(&mut self, call: &Call, payload: &[u8]) -> Option<SimResult<Vec<u8>>> {
        let is_query = call.function.kind == PayloadKind::Query;
        let machine = &mut self.machine;
        Some(match &call.sender {
            Sender::Client if is_query => machine.query(None, payload),
            Sender::Client => machine.command_without_session(payload),
            Sender::Session(step) if is_query => {
                machine.query(Some(self.sessions.get(step)?.id), payload)
            }
            Sender::Session(step) => machine.command(self.sessions.get(step)?.id, payload),
            Sender::User { id, claims } if is_query => machine.query_as(&user(id, claims), payload),
            Sender::User { id, claims } => machine.command_as(&user(id, claims), payload),
        })
    }

    fn json_of(&mut self, kind: PayloadKind, payload: &[u8]) -> Result<Value, Cause> {
        let failed = |reason: String| Cause {
            kind: CauseKind::Other,
            text: format!("the module cannot convert its payload to JSON: {reason}"),
        };
        let json = self.machine.payload_to_json(kind, payload)?;
        let json = json.map_err(|failure| failed(failure.to_string()))?;
        // The values only feed later calls, so a number that `Value` cannot hold is no reason to stop.
        Ok(serde_json::from_str(&json).unwrap_or_default())
    }

    /// Forgets the sessions that have ended, and adds the new requests of the others to the step.
    fn observe_sessions(&mut self, taken: &mut TakenStep) -> Result<(), Cause> {
        for (step, mut session) in std::mem::take(&mut self.sessions) {
            if !self.machine.has_session(session.id)? {
                continue;
            }
            let mut new = Vec::new();
            for request in self.machine.requests(session.id)? {
                if request.id > session.last_request {
                    session.last_request = request.id;
                    new.push(self.json_of(PayloadKind::Request, &request.payload)?);
                }
            }
            if !new.is_empty() {
                taken.observed["requests"][step.to_string()] = new.into();
            }
            self.sessions.insert(step, session);
        }
        Ok(())
    }
}

/// Judges the failure of a function: a trap is a bug, and an error is not.
fn refusal(function: &str, failure: &Failure, taken: &mut TakenStep) -> Result<Outcome, Cause> {
    taken.late_fields = match failure {
        Failure::Error(_) => json!({ "fails": true }),
        Failure::Refused(refusal) => json!({ "expect": { "refused": slug_of(*refusal) } }),
        Failure::Trap(_) | Failure::NoSession | Failure::Void => {
            return Err(Cause {
                kind: CauseKind::Trap,
                text: format!("{function} fails: {failure}"),
            });
        }
    };
    taken.is_refused = true;
    Ok(Outcome::Refused(failure.to_string()))
}

fn user(id: &str, claims: &Value) -> User {
    let claims = claims.as_object().into_iter().flatten();
    claims.fold(User::new(id), |user, (name, value)| user.with_claim(name, value.clone()))
}
