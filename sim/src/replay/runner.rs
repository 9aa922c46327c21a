//! Makes one call of a module outside of a log entry, as `core` makes it inside of one.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_core::context::{Access, CallContext};
use quorate_core::keys;
use quorate_core::memory::InMemoryState;
use quorate_core::module::{
    Export, Manifest, ModuleHash, ModuleLimits, ModuleReturn, Modules as _, PayloadKind, Trap,
};
use quorate_core::query::QueryTarget;
use quorate_core::records::{ActiveModule, Record as _};
use quorate_core::state::{Fault, StateView, Value};
use quorate_core::step::StepKind;
use quorate_core::stored_modules::hash_of;
use quorate_guest::SessionId;
use quorate_guest::native::ExportedModule;
use quorate_upgrade::Invariants;

use super::ReplayError;
use super::call::{Call, Input};
use super::data::ChangedState;
use super::key_writer::KeyWriter;
use super::text::Text;
use crate::BrokenInvariant;
use crate::library::Library;
use crate::recorder::{InstanceMode, RecordedCall, Recorder};

/// The bit in the flags of an input that marks a [step](quorate_core::step).
const STEP_FLAG: u64 = 2;

/// A loaded module, with the limits of a cluster.
#[derive(Debug)]
pub(super) struct Runner {
    pub(super) library: Arc<Library>,
    pub(super) hash: ModuleHash,
    pub(super) manifest: Manifest,
    pub(super) limits: ModuleLimits,
    pub(super) keys: KeyWriter,
}

/// A call, and the state that it sees.
pub(super) struct Scene<'a> {
    pub(super) call: &'a Call,
    pub(super) input: &'a Input,
    pub(super) state: Arc<dyn StateView>,
    /// These sessions have a profile in `state`, but are not live.
    pub(super) ended_sessions: Vec<SessionId>,
}

impl Runner {
    pub(super) fn native<M: ExportedModule>(limits: &ModuleLimits) -> Result<Self, ReplayError> {
        let library = Library::native();
        let code = crate::builder::native_code::<M>();
        library.insert::<M>(hash_of(&code)).map_err(ReplayError::Module)?;
        Self::load(library, &code, limits)
    }

    #[cfg(feature = "wasm")]
    pub(super) fn wasm(code: &[u8], limits: &ModuleLimits) -> Result<Self, ReplayError> {
        Self::load(Library::with_engine(crate::wasm::shared_engine()?), code, limits)
    }

    fn load(library: Library, code: &[u8], limits: &ModuleLimits) -> Result<Self, ReplayError> {
        let hash = hash_of(code);
        let manifest = library.load(hash, code, limits)?.map_err(|why| {
            ReplayError::Module(format!(
                "the cluster would reject the module: {} ({})",
                why.detail, why.code
            ))
        })?;
        let keys = KeyWriter::new(&library, hash)?;
        Ok(Self { library: Arc::new(library), hash, manifest, limits: limits.clone(), keys })
    }

    /// Fails unless this is a version of the module `expected`.
    pub(super) fn check_name(&self, expected: &str) -> Result<(), ReplayError> {
        let name = &self.manifest.name;
        if name != expected {
            let text = format!("the call belongs to the module {expected}, but this is {name}");
            return Err(ReplayError::Module(text));
        }
        Ok(())
    }

    /// Makes the call once.
    pub(super) fn call(&self, scene: &Scene<'_>) -> Result<RecordedCall, ReplayError> {
        let mut input = scene.input.encode(scene.call);
        let step =
            if scene.input.flags & STEP_FLAG == 0 { None } else { StepKind::mark(&mut input) };
        let mut context =
            CallContext::new(Arc::clone(&scene.state), Access::Writes, self.limits.clone());
        context.set_limits(&self.limits, step);
        context.set_client(scene.input.client_without_session.clone());
        if let Some(units) = scene.input.units {
            context.end_step_after(units);
        }
        for session in &scene.ended_sessions {
            context.note_session_end(protocol_id(*session));
        }
        let ran = self.call_in(Input::export(scene.call), &input, &mut context)?;
        Ok(settle(ran, context.limits()))
    }

    pub(super) fn call_in(
        &self,
        export: Export,
        input: &[u8],
        context: &mut CallContext,
    ) -> Result<RecordedCall, Fault> {
        let recorder = Recorder::new(Arc::clone(&self.library), InstanceMode::Fresh);
        let mut instance = recorder.modules().instantiate(self.hash, &self.limits)?;
        instance.call(export, input, context.limits().fuel_per_command, context)?;
        Ok(recorder.take().pop().expect("one call was made"))
    }

    /// Converts a payload to JSON, if the module can.
    pub(super) fn show(&self, kind: PayloadKind, payload: &[u8]) -> Text {
        if self.manifest.codec == "json" || quorate_layout::calls::is_reserved(payload) {
            return Text::of(payload);
        }
        let input = [&[kind as u8], payload].concat();
        let converted = self.call_in(Export::PayloadToJson, &input, &mut CallContext::default());
        match converted.map(|ran| ran.outcome) {
            Ok(Ok(ModuleReturn::Success(json))) => Text::of(&json),
            _ => Text::of(payload),
        }
    }

    /// Runs the invariants `names` on the state of `scene` with these writes, and returns those that fail.
    pub(super) fn broken_invariants(
        &self,
        scene: &Scene<'_>,
        writes: &BTreeMap<Vec<u8>, Option<Value>>,
        names: &[String],
    ) -> Result<Vec<BrokenInvariant>, ReplayError> {
        if names.is_empty() {
            return Ok(Vec::new());
        }
        let mut state = ChangedState::new(Arc::clone(&scene.state));
        state.write(writes);
        for session in &scene.ended_sessions {
            state.end_session(*session);
        }
        let state = Arc::new(state);
        let target = self.query_target(scene.call)?;
        let invariants = Invariants::new(&*self.library, state, target, self.library.clone())?;
        let known = invariants.names()?;
        let mut broken = Vec::new();
        for name in names {
            if !known.contains(name) {
                return Err(ReplayError::Module(format!("the module has no invariant {name}")));
            }
            if let Some(message) = invariants.failure(name)? {
                broken.push(BrokenInvariant { name: name.clone(), message });
            }
        }
        Ok(broken)
    }

    /// Returns a state without data, in which this module is active.
    pub(super) fn records(&self) -> InMemoryState {
        let active = ActiveModule { hash: self.hash, index: 0, manifest: self.manifest.clone() };
        InMemoryState([(keys::ACTIVE_MODULE.to_vec(), active.to_bytes().into())].into())
    }

    fn query_target(&self, call: &Call) -> Result<QueryTarget, Fault> {
        let mut target = QueryTarget::of(&self.records(), call.entry, call.time_us)?
            .expect("a module is active");
        target.limits.module = self.limits.clone();
        Ok(target)
    }
}

/// Treats a call as `core` does after its end: checks the size of the response, and drops the changes of a failure.
pub(super) fn settle(mut ran: RecordedCall, limits: &ModuleLimits) -> RecordedCall {
    if let Ok(ModuleReturn::Success(payload) | ModuleReturn::ApplicationError { payload, .. }) =
        &ran.outcome
        && payload.len() as u64 > limits.response_bytes_max
    {
        ran.outcome = Err(Trap::ResponseLimit);
    }
    if !matches!(ran.outcome, Ok(ModuleReturn::Success(_))) {
        ran.writes.clear();
        ran.effects.clear();
    }
    ran
}

pub(super) fn protocol_id(session: SessionId) -> quorate_protocol::SessionId {
    quorate_protocol::SessionId(session.to_bytes())
}
