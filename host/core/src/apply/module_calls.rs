//! Calls of the module while an entry is applied.
//!
//! [`ModuleRunner`] runs a call in an instance, and counts it against the entry's *budget*, which limits the work of
//! all its operations together. The methods of [`EntryExecutor`] build the input for each kind of call, and commit its
//! changes. The *tag* in an input says which kind it is. A *hook* is a call that reports an event, such as a timer or
//! the end of a session. An *effect* is an action of the module besides a write, such as setting a timer.

use std::sync::Arc;

use quorate_protocol::SessionId;

use super::budget::EntryBudget;
use super::{EntryExecutor, Output, QuietLimit, activation, check_migration_step};
use crate::context::{Access, CallContext, Effect, Isolation, OperationId};
use crate::keys::TimerEvent;
use crate::meter::{ApplyPhase, Meter, PhaseGuard};
use crate::module::{
    Export, Instance, ModuleHash, ModuleLimits, ModuleReturn, Modules, PayloadKind, Trap,
};
use crate::module_input::{CallHeader, tag};
use crate::overlay::Overlay;
use crate::records::{NotActivated, Timer, half_hash};
use crate::result::{EndReason, Response};
use crate::state::{Fault, StateView};
use crate::step::StepKind;
use crate::{correction, levels, user};

/// Calls the module for the operations of an entry, and collects its writes.
pub(super) struct ModuleRunner<'a> {
    /// State before the entry.
    base: &'a dyn StateView,
    modules: &'a dyn Modules,
    limits: ModuleLimits,
    /// Module data that the operations so far have written.
    pub(super) writes: Overlay,
    pub(super) budget: EntryBudget,
    pub(super) calls: u32,
    pub(super) traps: Vec<Trap>,
    pub(super) context: CallContext,
    /// Instance that has served an earlier call of this entry.
    instance: Option<Box<dyn Instance>>,
    meter: Option<Arc<dyn Meter>>,
}

/// Response and changes of a module call.
pub(super) struct CompletedCall {
    pub(super) response: Response,
    /// Set if this was a step of a migration, and another one must follow. The response then has
    /// the cursor for the next step.
    pub(super) needs_next_step: bool,
    pub(super) changes: CallChanges,
}

/// Changes that a module call wants to make. Empty if the call failed.
#[derive(Default)]
pub(super) struct CallChanges {
    pub(super) writes: Overlay,
    pub(super) effects: Vec<Effect>,
}

/// The end of one attempt at a call.
enum CallAttempt {
    Returned(CompletedCall),
    Trapped(Trap),
}

impl<'a> ModuleRunner<'a> {
    pub(super) fn new(
        base: &'a Arc<dyn StateView>,
        modules: &'a dyn Modules,
        limits: ModuleLimits,
        meter: Option<Arc<dyn Meter>>,
    ) -> Self {
        let context = CallContext::new(Arc::clone(base), Access::Writes, limits.clone());
        Self {
            base: &**base,
            modules,
            writes: Overlay::new(),
            budget: EntryBudget::new(limits.clone()),
            calls: 0,
            traps: Vec::new(),
            context: context.with_meter(meter.clone()),
            instance: None,
            limits,
            meter,
        }
    }

    /// Lets later calls read the module's data from `state`.
    pub(super) fn read_from(&mut self, state: Arc<dyn StateView>) {
        let context = CallContext::new(state, Access::Writes, self.limits.clone());
        self.context = context.with_meter(self.meter.clone());
    }

    /// Calls an export of `module`.
    ///
    /// Without full isolation, earlier operations in the same instance may be the reason for a trap. The call is
    /// then repeated in a new instance, and the second result counts.
    fn call(
        &mut self,
        operation: OperationId,
        module: ModuleHash,
        export: Export,
        input: &[u8],
    ) -> Result<CompletedCall, Fault> {
        if let Some(used_instance) = self.instance.take() {
            match self.call_in(used_instance, operation, export, input)? {
                CallAttempt::Returned(call) => return Ok(call),
                CallAttempt::Trapped(trap) if self.context.isolation() == Isolation::Full => {
                    return Ok(self.failed_call(trap));
                }
                CallAttempt::Trapped(_) => {}
            }
        }
        let new_instance = self.instantiate(module)?;
        match self.call_in(new_instance, operation, export, input)? {
            CallAttempt::Returned(call) => Ok(call),
            CallAttempt::Trapped(trap) => Ok(self.failed_call(trap)),
        }
    }

    /// Makes one attempt at a call. Keeps the instance for the next call, unless it traps or asks to be discarded.
    fn call_in(
        &mut self,
        mut instance: Box<dyn Instance>,
        operation: OperationId,
        export: Export,
        input: &[u8],
    ) -> Result<CallAttempt, Fault> {
        // Lend the entry's writes to the context, so that the call can read them. `finish` returns them.
        self.context.begin(operation, std::mem::take(&mut self.writes));
        let guard = PhaseGuard::begin(self.meter.as_ref(), ApplyPhase::Guest);
        let fuel = self.context.limits().fuel_per_command;
        let result = instance.call(export, input, fuel, &mut self.context);
        drop(guard);
        self.budget.add_writes(&self.context);
        let (entry_writes, call_writes, effects) = self.context.finish();
        self.writes = entry_writes;
        let result = result?;
        self.budget.add_fuel(&result);
        self.calls += 1;

        let outcome = check_migration_step(export, result.outcome, &effects)
            .and_then(|returned| self.check_response_size(returned));
        match outcome {
            Ok(returned) => {
                if !result.discard_instance {
                    self.instance = Some(instance);
                }
                let changes = CallChanges { writes: call_writes, effects };
                let call = CompletedCall::new(returned, changes);
                self.budget.add_response(&call.response);
                Ok(CallAttempt::Returned(call))
            }
            Err(trap) => {
                // Modules may leave out some exports.
                if trap != Trap::NoSuchExport {
                    self.traps.push(trap);
                }
                Ok(CallAttempt::Trapped(trap))
            }
        }
    }

    fn failed_call(&mut self, trap: Trap) -> CompletedCall {
        let response = Response::Trapped(trap);
        self.budget.add_response(&response);
        CompletedCall { response, needs_next_step: false, changes: CallChanges::default() }
    }

    fn instantiate(&self, module: ModuleHash) -> Result<Box<dyn Instance>, Fault> {
        if !self.modules.is_loaded(module) {
            activation::load(self.base, self.modules, module, &self.limits)?;
        }
        let _guard = PhaseGuard::begin(self.meter.as_ref(), ApplyPhase::Instance);
        self.modules.instantiate(module, &self.limits)
    }

    fn check_response_size(&self, returned: ModuleReturn) -> Result<ModuleReturn, Trap> {
        let bytes = match &returned {
            ModuleReturn::Success(payload) | ModuleReturn::ApplicationError { payload, .. } => {
                payload.len() as u64
            }
            ModuleReturn::NextStep(_) => 0,
        };
        let bytes_max = self.context.limits().response_bytes_max;
        if bytes > bytes_max { Err(Trap::ResponseLimit) } else { Ok(returned) }
    }
}

impl CompletedCall {
    /// Returns the result of an activation that needs no preparation, the call in which a new module fills its indexes.
    /// The result is a success with the `changes` made so far, and no further step follows.
    pub(super) fn unprepared(changes: CallChanges) -> Self {
        Self { response: Response::Success(Vec::new()), needs_next_step: false, changes }
    }

    /// Turns an error or a trap into the reason why a module is not activated.
    pub(super) fn require_success(self) -> Result<Self, NotActivated> {
        match self.response {
            Response::Success(_) => Ok(self),
            failed => Err(NotActivated::Failed(failed)),
        }
    }

    fn new(returned: ModuleReturn, changes: CallChanges) -> Self {
        let needs_next_step = matches!(returned, ModuleReturn::NextStep(_));
        let (response, changes) = match returned {
            ModuleReturn::Success(payload) | ModuleReturn::NextStep(payload) => {
                (Response::Success(payload), changes)
            }
            ModuleReturn::ApplicationError { code, payload } => {
                (Response::ApplicationError { code, payload }, CallChanges::default())
            }
        };
        Self { response, needs_next_step, changes }
    }
}

impl EntryExecutor<'_> {
    /// Calls the active module with an event. [`EntryExecutor::commit_call`] must follow, or the
    /// changes are lost.
    pub(super) fn call_event(
        &mut self,
        session: Option<SessionId>,
        tag: u8,
        write_body: impl FnOnce(&mut Vec<u8>),
    ) -> Result<CompletedCall, Fault> {
        // One operation can run several hooks, as when a command closes sessions.
        if self.operation.calls > 0 {
            self.advance_time(1);
        }
        self.call(self.active_hash()?, Export::Apply, session, tag, write_body)
    }

    /// Calls the active module with the command of a user. Otherwise like [`EntryExecutor::call_event`].
    pub(super) fn call_for_user(
        &mut self,
        user: &str,
        payload: &[u8],
    ) -> Result<CompletedCall, Fault> {
        let write_body = |input: &mut Vec<u8>| user::write_input(input, user, payload);
        self.call(self.active_hash()?, Export::UserCommand, None, tag::COMMAND, write_body)
    }

    /// Calls the active module with an operator's correction. Otherwise like [`EntryExecutor::call_event`].
    pub(super) fn call_for_operator(&mut self, payload: &[u8]) -> Result<CompletedCall, Fault> {
        let write_body = |input: &mut Vec<u8>| input.extend_from_slice(payload);
        let mut call = self.call_event(None, tag::CORRECTION, write_body)?;
        // A module confirms a correction with a fixed response. After any other response, the operator is told that
        // nothing has changed, so drop whatever the module has written.
        if call.response != Response::Success(correction::CONFIRMATION.to_vec()) {
            call.changes = CallChanges::default();
        }
        Ok(call)
    }

    /// Returns the JSON of a command as the active module understands it, or `None` if the module cannot tell.
    pub(super) fn command_as_json(&mut self, payload: &[u8]) -> Result<Option<Vec<u8>>, Fault> {
        if self.operation.skip.is_some() {
            return Ok(None);
        }
        let module = self.active_hash()?;
        let input = [&[PayloadKind::Command as u8], payload].concat();
        self.module.context.set_limits(&self.module.limits, None);
        self.module.context.set_isolation(Isolation::at_level(self.level));
        let call = self.module.call(self.operation.id, module, Export::PayloadToJson, &input)?;
        Ok(match call.response {
            Response::Success(json) => Some(json),
            _ => None,
        })
    }

    fn active_hash(&self) -> Result<ModuleHash, Fault> {
        self.active.as_ref().map(|active| active.hash).ok_or_else(|| {
            Fault::new(format!("entry {} calls a module, but none is active", self.index))
        })
    }

    /// Calls an export of a module that need not be active, in an instance of its own.
    pub(super) fn call_export(
        &mut self,
        module: ModuleHash,
        export: Export,
        tag: u8,
        body: &[u8],
    ) -> Result<CompletedCall, Fault> {
        self.call_export_with(module, export, tag, |input| input.extend_from_slice(body))
    }

    /// As [`Self::call_export`]. `write_body` gets the header, and appends the body.
    pub(super) fn call_export_with(
        &mut self,
        module: ModuleHash,
        export: Export,
        tag: u8,
        write_body: impl FnOnce(&mut Vec<u8>),
    ) -> Result<CompletedCall, Fault> {
        let call = self.call(module, export, None, tag, write_body)?;
        // Drop the instance, because the next call may be for a different module.
        self.module.instance = None;
        Ok(call)
    }

    fn call(
        &mut self,
        module: ModuleHash,
        export: Export,
        session: Option<SessionId>,
        tag: u8,
        write_body: impl FnOnce(&mut Vec<u8>),
    ) -> Result<CompletedCall, Fault> {
        let header = self.call_header(session);
        let mut input = header.input(tag, write_body);
        self.operation.calls += 1;
        // If the nodes panic at an operation, an operator can tell them to skip its module calls (`skip.rs`).
        if self.operation.skip.is_some() {
            return Ok(self.module.failed_call(Trap::Skipped));
        }
        let step = if self.level >= levels::STEPS { StepKind::mark(&mut input) } else { None };
        self.module.context.set_limits(&self.module.limits, step);
        self.module.context.set_shows_sessions(header.shows_sessions);
        self.module.context.set_isolation(Isolation::at_level(self.level));
        self.module.call(self.operation.id, module, export, &input)
    }

    /// Returns the header of the next call. Each call has its own random seed.
    fn call_header(&self, session: Option<SessionId>) -> CallHeader {
        let OperationId { index, position } = self.operation.id;
        let mut source = [0; 32];
        source[..16].copy_from_slice(&self.seed);
        source[16..24].copy_from_slice(&index.to_be_bytes());
        source[24..28].copy_from_slice(&position.to_be_bytes());
        source[28..].copy_from_slice(&self.operation.calls.to_be_bytes());
        let seed = half_hash(&source);
        // True while a split makes commands and timers wait.
        let is_frozen = self.is_frozen();
        let shows_sessions = self.level >= levels::LIVE_SESSIONS;
        let time_us = self.meta.time_us;
        CallHeader {
            time_us,
            index,
            position,
            seed,
            session,
            is_frozen,
            shows_sessions,
            is_live: false,
        }
    }

    /// Takes over the writes and effects of a call.
    pub(super) fn commit_call(&mut self, changes: CallChanges) -> Result<(), Fault> {
        self.module.writes.merge(changes.writes);
        for effect in changes.effects {
            match effect {
                Effect::Request { sessions, payload } => self.send_request(sessions, &payload)?,
                Effect::SetTimer { due_us, key, payload } => {
                    let timer = Timer { due_us, first_due_us: due_us, payload: payload.to_vec() };
                    self.set_timer(TimerEvent::Module(&key), timer)?;
                }
                Effect::CancelTimer { key } => self.cancel_timer(TimerEvent::Module(&key))?,
                Effect::CloseSession { session } => {
                    self.end_session(SessionId(session), EndReason::ClosedByModule)?;
                }
            }
        }
        Ok(())
    }

    /// Calls a hook of the module. During a migration, defers the call. Returns false if the module
    /// failed, or if the budget is exhausted. If the module must not miss the event, as with a timer or the end of a
    /// session, the caller must then schedule it again.
    pub(super) fn call_hook(
        &mut self,
        session: Option<SessionId>,
        tag: u8,
        write_body: impl FnOnce(&mut Vec<u8>),
    ) -> Result<bool, Fault> {
        if self.is_migrating() {
            return self.defer_event(session, tag, write_body).map(|()| true);
        }
        self.call_hook_now(session, tag, write_body)
    }

    /// Calls a hook like [`EntryExecutor::call_hook`], even during a migration.
    pub(super) fn call_hook_now(
        &mut self,
        session: Option<SessionId>,
        tag: u8,
        write_body: impl FnOnce(&mut Vec<u8>),
    ) -> Result<bool, Fault> {
        if self.module.budget.is_exhausted_for_hooks() {
            self.count_hook_failure();
            self.note_limit(QuietLimit::HookBudget);
            return Ok(false);
        }
        let call = self.call_event(session, tag, write_body)?;
        let is_success = matches!(call.response, Response::Success(_));
        if !is_success {
            self.count_hook_failure();
            self.add_output(Output::HookFailed(call.response));
        }
        self.commit_call(call.changes)?;
        // A hook that an operator had skipped counts as a success. Otherwise the caller would repeat it, and the nodes
        // would panic again.
        Ok(is_success || self.operation.skip.is_some())
    }

    pub(super) fn add_output(&mut self, output: Output) {
        self.outputs.entry(self.operation.id.position).or_default().push(output);
    }

    pub(super) fn note_limit(&mut self, limit: QuietLimit) {
        self.stats.limits_hit.insert((self.operation.id.position, limit));
    }

    pub(super) fn count_hook_failure(&mut self) {
        self.meta.hook_failures += 1;
        self.stats.hook_failures += 1;
    }
}
