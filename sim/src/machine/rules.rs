//! Divides each log entry into *steps*, one for each call of the module, and passes them to the rules of the test.
//!
//! The states before and after a step are views on the state before the entry. So a step copies no data.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use quorate_core::context::{Access, CallContext, Effect, MODULE_DATA};
use quorate_core::entry::Operation;
use quorate_core::key::Key;
use quorate_core::module::{Export, ModuleLimits, ModuleReturn, Trap};
use quorate_core::overlay::Overlay;
use quorate_core::state::{Fault, Order, StateView, Value, Visit};
use quorate_core::{keys, query};
use quorate_guest::SessionId;
use quorate_upgrade::WrittenView;

use super::clients::{guest_id, protocol_id};
use super::users::for_user;
use super::{AppliedOperation, SimMachine, failure_of};
use crate::divergence;
use crate::failure::{Failure, Problem};
use crate::recorder::RecordedCall;
use crate::rule::{Call, StepInput};

/// A rule about a step, with any state of its own. Tests use [`Sim::rule`](crate::Sim::rule) instead.
#[doc(hidden)]
pub trait Rule: Send + Sync {
    /// Fails with a message if the step breaks the rule.
    fn check(&mut self, step: &RecordedStep<'_>) -> Result<(), String>;

    /// Returns an independent copy, for a copy of the simulation.
    fn fork(&self) -> Box<dyn Rule>;
}

/// The rules of a simulation, by their names.
#[derive(Default)]
pub(super) struct Rules(BTreeMap<String, Box<dyn Rule>>);

impl Clone for Rules {
    fn clone(&self) -> Self {
        Self(self.0.iter().map(|(name, rule)| (name.clone(), rule.fork())).collect())
    }
}

/// A rule that a step has broken.
pub(super) struct BrokenRule {
    name: String,
    message: String,
    /// Set if the step is a hook that the entry's operation has caused.
    later_hook: Option<&'static str>,
}

impl BrokenRule {
    /// `entry` describes the log entry with the step.
    pub(super) fn into_problem(self, entry: &str) -> Problem {
        let step = match self.later_hook {
            Some(hook) => format!("{hook} after {entry}"),
            None => entry.to_owned(),
        };
        Problem::Rule { name: self.name, step, message: self.message }
    }
}

/// A step whose payloads are bytes.
#[doc(hidden)]
pub struct RecordedStep<'a> {
    pub input: StepInput<'a>,
    /// The name of the authenticated client whose session the step belongs to.
    pub caller: Option<String>,
    /// The response, which is empty for a timer or hook.
    pub result: Result<&'a [u8], Failure>,
    pub before: StepState,
    pub after: StepState,
    recorded: &'a RecordedCall,
}

impl fmt::Debug for RecordedStep<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Step").field("call", &self.input.call).finish_non_exhaustive()
    }
}

impl RecordedStep<'_> {
    /// Returns the requests that the step has sent, in order. A cluster drops those to a session that has ended.
    pub fn requests(&self) -> Result<Vec<(SessionId, &[u8])>, Fault> {
        let mut requests = Vec::new();
        let effects = if self.result.is_ok() { self.recorded.effects.as_slice() } else { &[] };
        for effect in effects {
            let Effect::Request { sessions, payload } = effect else { continue };
            for session in sessions.iter().copied().map(SessionId::from_bytes) {
                if self.after.has_session(session)? {
                    requests.push((session, &**payload));
                }
            }
        }
        Ok(requests)
    }

    /// Returns the keys that the step has written, with `None` for a deletion.
    pub fn writes(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        let writes = self.recorded.writes.iter().filter(|_| self.result.is_ok());
        writes.map(|(key, value)| (key.as_slice(), value.as_deref()))
    }

    /// Returns the input with which the host has called the module.
    pub(crate) fn encoded_input(&self) -> &[u8] {
        &self.recorded.input
    }
}

/// The state before or after a step.
#[doc(hidden)]
#[derive(Debug, Clone)]
pub struct StepState(Arc<dyn StateView>);

impl StepState {
    /// Visits all keys and values of the module, in order.
    pub fn for_each_row(&self, visit: &mut dyn FnMut(&[u8], &Value)) -> Result<(), Fault> {
        let end = [MODULE_DATA + 1];
        self.0.scan(&[MODULE_DATA], Some(&end), Order::Ascending, &mut |key, value| {
            visit(&key[1..], value);
            Visit::More
        })
    }

    /// Returns the sessions that have begun and not ended.
    pub fn sessions(&self) -> Result<Vec<SessionId>, Fault> {
        let mut sessions = Vec::new();
        let (start, end) = keys::profiles();
        self.0.scan(&start, Some(&end), Order::Ascending, &mut |key, _| {
            sessions.extend(keys::session_of_profile(key).map(guest_id));
            Visit::More
        })?;
        Ok(sessions)
    }

    pub(crate) fn read_only_context(&self) -> CallContext {
        CallContext::new(Arc::clone(&self.0), Access::Reads, ModuleLimits::default())
    }

    fn has_session(&self, session: SessionId) -> Result<bool, Fault> {
        Ok(self.0.get(&keys::profile(protocol_id(session)))?.is_some())
    }

    fn client_of(&self, session: SessionId) -> Option<String> {
        self.read_only_context().session_client(protocol_id(session)).ok()?
    }

    /// Returns the state after a step that is not the last of its entry. `core` builds only the state after the last.
    fn after(&self, step: &RecordedStep<'_>) -> Self {
        let mut writes = Overlay::new();
        for (key, value) in step.writes() {
            writes.write(Key::join(&[MODULE_DATA], key), value.map(Value::from));
        }
        if let (Call::SessionEnded { .. }, Some(session)) = (&step.input.call, step.input.session) {
            writes.delete(keys::profile(protocol_id(session)));
        }
        Self(Arc::new(WrittenView { base: Arc::clone(&self.0), writes }))
    }
}

impl SimMachine {
    /// Adds a rule, or replaces the one with the same name.
    #[doc(hidden)]
    pub fn add_rule(&mut self, name: &str, rule: Box<dyn Rule>) {
        self.rules.0.insert(name.to_owned(), rule);
    }

    /// Returns the names of the [rules](crate::Sim::rule), in alphabetical order.
    pub fn rule_names(&self) -> Vec<String> {
        self.rules.0.keys().cloned().collect()
    }

    /// Passes the steps of an entry to all rules, before the entry is committed. Returns the first rule that breaks.
    /// The others still see each step, so that their models stay right if the test goes on.
    pub(super) fn check_rules(
        &mut self,
        operation: &Operation,
        applied: &AppliedOperation,
    ) -> Result<Option<BrokenRule>, Problem> {
        if self.rules.0.is_empty() || !self.ends_a_step(operation)? {
            return Ok(None);
        }
        let calls = steps_among(&applied.calls);
        let count = calls.len();
        let mut state = StepState(self.state_of_module()?);
        let mut broken = None;
        for (position, (recorded, input)) in calls.into_iter().enumerate() {
            let mut step = RecordedStep {
                input,
                caller: None,
                result: self.result_of(recorded),
                before: state.clone(),
                after: state.clone(),
                recorded,
            };
            let is_last = position + 1 == count;
            state = if is_last { self.state_after(applied)? } else { state.after(&step) };
            step.after = state.clone();
            if let Some(session) = step.input.session {
                step.caller = step.before.client_of(session).or_else(|| state.client_of(session));
            }
            for (name, rule) in &mut self.rules.0 {
                if let Err(message) = rule.check(&step) {
                    let later_hook =
                        if position == 0 { None } else { Some(divergence::name(recorded)) };
                    broken.get_or_insert_with(|| BrokenRule {
                        name: name.clone(),
                        message,
                        later_hook,
                    });
                }
            }
        }
        Ok(broken)
    }

    fn state_after(&self, operation: &AppliedOperation) -> Result<StepState, Fault> {
        let mut writes = Overlay::new();
        for (key, value) in &operation.applied.writes {
            writes.write(key.clone(), value.clone());
        }
        let base = Arc::clone(&self.state) as Arc<dyn StateView>;
        Ok(StepState(query::visible_state(Arc::new(WrittenView { base, writes }))?))
    }

    /// Returns the result of a call as its sender gets it.
    fn result_of<'a>(&self, call: &'a RecordedCall) -> Result<&'a [u8], Failure> {
        let payload: &[u8] = match &call.outcome {
            Ok(ModuleReturn::Success(payload) | ModuleReturn::ApplicationError { payload, .. }) => {
                payload
            }
            Ok(ModuleReturn::NextStep(_)) | Err(_) => &[],
        };
        // `core` applies this limit after the call has been recorded.
        if payload.len() as u64 > self.limits.module.response_bytes_max {
            return Err(Failure::of_trap(Trap::ResponseLimit, None));
        }
        match failure_of(call) {
            Some(failure) if call.export == Export::UserCommand => Err(for_user(failure)),
            Some(failure) => Err(failure),
            None => Ok(payload),
        }
    }
}

fn steps_among(calls: &[RecordedCall]) -> Vec<(&RecordedCall, StepInput<'_>)> {
    calls
        .iter()
        .filter_map(|call| Some((call, StepInput::decode(call.export, &call.input)?)))
        .collect()
}
