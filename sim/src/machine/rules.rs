//! Divides each log entry into *steps*, one for each call of the module, and runs the module's rules on them.
//!
//! The library runs a rule at `quorate_apply` with the tag 28, which no node sends. Without further input, it returns the
//! names of the rules as a JSON array. Any other outcome means that there are none. A check has the header of its step,
//! and these fields (docs/internals/module-abi.md has the notation):
//!
//! ```text
//! rule u32                                      the position in the list of names
//! model bytes                                   the response of the rule's last check, or empty
//! is_refused u8, code u32, payload bytes        the step's response, or its application error
//! count u32, (session 16 bytes, payload bytes)  the requests that the step has sent
//! has_user u8, input                            the whole input of the step, with its header
//! ```
//!
//! A success means that the rule holds. The call can only read, and sees the state after the step. Reading
//! [`BEFORE_STEP_KEY`] or [`AFTER_STEP_KEY`] selects the state for its later reads. Both states are views on the state before
//! the entry, so a step copies no data.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_core::context::{Access, CallContext, Effect, MODULE_DATA};
use quorate_core::entry::Operation;
use quorate_core::key::Key;
use quorate_core::module::{Export, ModuleHash, ModuleReturn, Modules as _, Trap};
use quorate_core::module_input::{CallHeader, HEADER_BYTES, tag};
use quorate_core::overlay::Overlay;
use quorate_core::state::{Fault, Order, StateView, Value, Visit};
use quorate_core::{keys, query, split};
use quorate_layout::names::{AFTER_STEP_KEY, BEFORE_STEP_KEY};
use quorate_protocol::SessionId;
use quorate_upgrade::WrittenView;

use super::{AppliedOperation, SimMachine};
use crate::divergence;
use crate::failure::{Failure, Problem};
use crate::recorder::RecordedCall;
use crate::sim::expect_sound;

const LIST_FUEL: u64 = 100_000_000;
/// Enough for some seconds.
const CHECK_FUEL: u64 = 4_000_000_000;
/// The position of the session in the header of an input.
const SESSION_OFFSET: usize = 36;

/// The state of the check of rules.
#[derive(Debug, Clone, Default)]
pub(super) struct RuleWatch {
    /// The rules of each module that has taken a step.
    names: BTreeMap<ModuleHash, Arc<[String]>>,
    /// By the name of the rule. Only its library knows the format of a model.
    models: BTreeMap<String, Arc<[u8]>>,
}

impl RuleWatch {
    /// Lets all models start again, because the data changes without a step.
    pub(super) fn forget_models(&mut self) {
        self.models.clear();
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

impl SimMachine {
    /// Returns the names of the active module's rules, in the order of its source.
    ///
    /// # Panics
    /// If the simulated data is damaged.
    pub fn rule_names(&self) -> Vec<String> {
        expect_sound(self.list_rules())
    }

    pub(crate) fn list_rules(&self) -> Result<Vec<String>, Problem> {
        let input = CallHeader::default().input(tag::RULES, |_| {});
        Ok(match self.call_rules(self.state_of_module()?, &input, LIST_FUEL)?.outcome {
            Ok(ModuleReturn::Success(json)) => serde_json::from_slice(&json).unwrap_or_default(),
            _ => Vec::new(),
        })
    }

    /// Passes the steps of an entry to all rules, before the entry is committed. Returns the first rule that breaks.
    /// The others still see each step, so that their models stay right if the test goes on.
    pub(super) fn check_rules(
        &mut self,
        operation: &Operation,
        applied: &AppliedOperation,
    ) -> Result<Option<BrokenRule>, Problem> {
        // During a split, a cluster may have only a part of its data.
        if self.invariants.is_off || split::current(&*self.state)?.is_some() {
            self.rules.forget_models();
            return Ok(None);
        }
        let steps = Vec::from_iter(applied.calls.iter().filter(|call| self.is_step(call)));
        if steps.is_empty() || !self.ends_a_step(operation)? {
            return Ok(None);
        }
        let names = self.cached_rule_names()?;
        self.rules.models.retain(|name, _| names.contains(name));
        if names.is_empty() {
            return Ok(None);
        }
        let mut before = self.state_of_module()?;
        let mut broken = None;
        for (position, step) in steps.iter().enumerate() {
            let after = if position + 1 == steps.len() {
                self.state_after_entry(applied)?
            } else {
                state_after_step(&before, step)
            };
            for (rule, name) in (0..).zip(names.iter()) {
                // A rule that fails returns no model, and starts a new one at the next step.
                let model = self.rules.models.remove(name).unwrap_or_default();
                let states = Arc::new(StepStates::new(&before, &after));
                let call = self.call_rules(states, &check_input(rule, &model, step), CHECK_FUEL)?;
                match model_or_message(&call) {
                    Ok(model) => drop(self.rules.models.insert(name.clone(), model.into())),
                    Err(message) => {
                        let later_hook =
                            if position == 0 { None } else { Some(divergence::name(step)) };
                        broken.get_or_insert_with(|| BrokenRule {
                            name: name.clone(),
                            message,
                            later_hook,
                        });
                    }
                }
            }
            before = after;
        }
        Ok(broken)
    }

    fn cached_rule_names(&mut self) -> Result<Arc<[String]>, Problem> {
        let module = self.active()?.hash;
        if !self.rules.names.contains_key(&module) {
            let names = self.list_rules()?;
            self.rules.names.insert(module, names.into());
        }
        Ok(Arc::clone(&self.rules.names[&module]))
    }

    /// Returns false for a part of a deployment or a split, and for a call that has trapped.
    fn is_step(&self, call: &RecordedCall) -> bool {
        let (Ok(ModuleReturn::Success(payload))
        | Ok(ModuleReturn::ApplicationError { payload, .. })) = &call.outcome
        else {
            return false;
        };
        // `core` applies this limit after the call has been recorded.
        payload.len() as u64 <= self.limits.module.response_bytes_max
            && matches!(call.export, Export::Apply | Export::UserCommand)
            && matches!(call.tag, Some(tag::COMMAND..=tag::TIMER | tag::CORRECTION))
    }

    /// The fuel and the log lines of this call belong to no step of the test.
    fn call_rules(
        &self,
        state: Arc<dyn StateView>,
        input: &[u8],
        fuel: u64,
    ) -> Result<RecordedCall, Problem> {
        let module = self.active()?.hash;
        let recorder = self.first_run();
        let modules = recorder.modules();
        if !modules.is_loaded(module) {
            query::load_module(&*self.state, &modules, module)?;
        }
        let limits = &self.limits.module;
        let mut context = CallContext::new(state, Access::Reads, limits.clone());
        modules.instantiate(module, limits)?.call(Export::Apply, input, fuel, &mut context)?;
        Ok(recorder.take().pop().expect("one call was made"))
    }

    fn state_after_entry(&self, entry: &AppliedOperation) -> Result<Arc<dyn StateView>, Fault> {
        let mut writes = Overlay::new();
        for (key, value) in &entry.applied.writes {
            writes.write(key.clone(), value.clone());
        }
        let base = Arc::clone(&self.state) as Arc<dyn StateView>;
        query::visible_state(Arc::new(WrittenView { base, writes }))
    }
}

/// Returns the state after a step that is not the last of its entry. `core` builds only the state after the last.
fn state_after_step(before: &Arc<dyn StateView>, step: &RecordedCall) -> Arc<dyn StateView> {
    let mut writes = Overlay::new();
    if matches!(step.outcome, Ok(ModuleReturn::Success(_))) {
        for (key, value) in &step.writes {
            writes.write(Key::join(&[MODULE_DATA], key), value.clone());
        }
    }
    if step.tag == Some(tag::SESSION_EXPIRED)
        && let Some(session) = step.input[SESSION_OFFSET..].first_chunk()
    {
        writes.delete(keys::profile(SessionId(*session)));
    }
    Arc::new(WrittenView { base: Arc::clone(before), writes })
}

fn check_input(rule: u32, model: &[u8], step: &RecordedCall) -> Vec<u8> {
    fn push_bytes(input: &mut Vec<u8>, bytes: &[u8]) {
        input.extend((bytes.len() as u32).to_le_bytes());
        input.extend_from_slice(bytes);
    }

    let blank = CallHeader { shows_sessions: true, ..CallHeader::default() };
    let mut input = blank.input(tag::RULES, |_| {});
    // The header ends with the tag and eight bytes of flags.
    let shared = ..HEADER_BYTES - 9;
    input[shared].copy_from_slice(&step.input[shared]);
    input.extend(rule.to_le_bytes());
    push_bytes(&mut input, model);

    let (code, payload) = match &step.outcome {
        Ok(ModuleReturn::ApplicationError { code, payload }) => (Some(*code), payload),
        Ok(ModuleReturn::Success(payload)) => (None, payload),
        _ => unreachable!("a step has a response or an error"),
    };
    input.push(code.is_some().into());
    input.extend(code.unwrap_or(0).to_le_bytes());
    push_bytes(&mut input, payload);

    let mut requests = Vec::new();
    for effect in step.effects.iter().filter(|_| code.is_none()) {
        if let Effect::Request { sessions, payload } = effect {
            requests.extend(sessions.iter().map(|session| (session, payload)));
        }
    }
    input.extend((requests.len() as u32).to_le_bytes());
    for (session, payload) in requests {
        input.extend_from_slice(session);
        push_bytes(&mut input, payload);
    }
    input.push((step.export == Export::UserCommand).into());
    input.extend_from_slice(&step.input);
    input
}

/// Returns the model of a rule that holds, and otherwise its message.
fn model_or_message(check: &RecordedCall) -> Result<&[u8], String> {
    match (&check.outcome, check.detail()) {
        (Ok(ModuleReturn::Success(model) | ModuleReturn::NextStep(model)), _) => Ok(model),
        (Ok(ModuleReturn::ApplicationError { payload, .. }), _) => {
            Err(String::from_utf8_lossy(payload).into_owned())
        }
        (Err(Trap::Panicked), Some(panic)) => Err(panic.to_owned()),
        (Err(trap), detail) => Err(Failure::of_trap(*trap, detail).to_string()),
    }
}

/// Shows the state before a step or the one after it, as the rule selects.
#[derive(Debug)]
struct StepStates {
    before: Arc<dyn StateView>,
    after: Arc<dyn StateView>,
    shows_before: AtomicBool,
}

impl StepStates {
    fn new(before: &Arc<dyn StateView>, after: &Arc<dyn StateView>) -> Self {
        let shows_before = AtomicBool::new(false);
        Self { before: Arc::clone(before), after: Arc::clone(after), shows_before }
    }

    fn selected(&self) -> &dyn StateView {
        if self.shows_before.load(Ordering::Relaxed) { &*self.before } else { &*self.after }
    }
}

impl StateView for StepStates {
    fn get(&self, key: &[u8]) -> Result<Option<Value>, Fault> {
        match key.strip_prefix(&[MODULE_DATA]) {
            Some(selector @ (BEFORE_STEP_KEY | AFTER_STEP_KEY)) => {
                self.shows_before.store(selector == BEFORE_STEP_KEY, Ordering::Relaxed);
                Ok(None)
            }
            _ => self.selected().get(key),
        }
    }

    fn scan(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        order: Order,
        visit: &mut dyn FnMut(&[u8], &Value) -> Visit,
    ) -> Result<(), Fault> {
        self.selected().scan(start, end, order, visit)
    }
}
