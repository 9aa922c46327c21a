//! Records every module call that `core` makes.
//!
//! The simulator applies each entry with the modules of a [`Recorder`]. From the recorded calls, it gets the fuel and
//! the log lines, and can compare two runs of the same entry. *Fuel* is the count of executed instructions.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use quorate_core::context::{CallContext, Effect, Isolation};
use quorate_core::module::{
    CallResult, Export, Instance, ModuleHash, ModuleLimits, ModuleReturn, Modules, Trap,
    WithInstances,
};
use quorate_core::module_input::HEADER_BYTES;
use quorate_core::state::{Fault, Value};

use crate::library::Library;
use crate::notes::Note;

/// Position of the *tag*, the byte for the kind of a call, in the call's input. The input begins with a header, which
/// ends with the tag and then 8 bytes of flags.
const TAG_OFFSET: usize = HEADER_BYTES - 9;

/// A module call, with its result, writes and effects.
#[derive(Debug, Clone)]
pub(crate) struct RecordedCall {
    pub(crate) export: Export,
    /// The kind of the call (docs/internals/module-abi.md, "Input"). `None` for conversions from and to JSON.
    pub(crate) tag: Option<u8>,
    pub(crate) input: Vec<u8>,
    pub(crate) outcome: Result<ModuleReturn, Trap>,
    pub(crate) fuel: u64,
    /// The fuel that the same call has needed just before, in a new instance. `None` with [`InstanceMode::Fresh`].
    pub(crate) fuel_when_fresh: Option<u64>,
    /// The units of work that a [step](quorate_core::step) has begun.
    pub(crate) step_units: u64,
    /// Written keys. `None` means that the key was deleted.
    pub(crate) writes: BTreeMap<Vec<u8>, Option<Value>>,
    /// Further actions of the call, such as setting a timer or sending a request to a client.
    pub(crate) effects: Vec<Effect>,
    /// Log lines of the module, and details of a trap.
    pub(crate) notes: Vec<Note>,
}

impl RecordedCall {
    /// Returns details of a trap, as operators see them.
    pub(crate) fn detail(&self) -> Option<&str> {
        self.notes.iter().find_map(|note| match note {
            Note::Panicked(text) | Note::Trapped(text) => Some(&**text),
            Note::Logged(..) => None,
        })
    }
}

/// Instances in which the calls run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum InstanceMode {
    /// Each call starts from the module's initial memory, as on a node.
    Fresh,
    /// Each call runs twice in the same instance, and only the second run counts. Its result differs from that of a
    /// new instance if the module keeps data in its memory, or depends on the order of a `HashMap`.
    Reused,
}

type Calls = Arc<Mutex<Vec<RecordedCall>>>;

/// Wraps the [`Library`] that has all modules of a simulation, and records their calls.
#[derive(Debug, Clone)]
pub(crate) struct Recorder {
    library: Arc<Library>,
    mode: InstanceMode,
    calls: Calls,
    /// [`RecordedCall::step_units`] of each call in the run that this one repeats.
    step_units: Arc<[u64]>,
}

impl Recorder {
    pub(crate) fn new(library: Arc<Library>, mode: InstanceMode) -> Self {
        Self { library, mode, calls: Calls::default(), step_units: Arc::default() }
    }

    /// Ends each step where it has ended in `first_run`. A used instance or another build needs different fuel, so its
    /// steps would end elsewhere, although the module is deterministic.
    pub(crate) fn repeating(self, first_run: &[RecordedCall]) -> Self {
        Self { step_units: first_run.iter().map(|call| call.step_units).collect(), ..self }
    }

    fn units_of_next_call(&self) -> Option<u64> {
        let position = self.calls.lock().unwrap_or_else(PoisonError::into_inner).len();
        self.step_units.get(position).copied()
    }

    /// Returns the modules of the library, with instances that report their calls to this recorder.
    pub(crate) fn modules(&self) -> impl Modules {
        WithInstances::new(&*self.library, move |hash, limits| self.instantiate(hash, limits))
    }

    fn instantiate(
        &self,
        hash: ModuleHash,
        limits: &ModuleLimits,
    ) -> Result<Box<dyn Instance>, Fault> {
        let instance = self.library.instantiate(hash, limits)?;
        Ok(Box::new(RecordingInstance { instance, recorder: self.clone() }))
    }

    /// Returns and removes the calls recorded so far, in order.
    pub(crate) fn take(&self) -> Vec<RecordedCall> {
        std::mem::take(&mut *self.calls.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

#[derive(Debug)]
struct RecordingInstance {
    instance: Box<dyn Instance>,
    recorder: Recorder,
}

impl Instance for RecordingInstance {
    fn call(
        &mut self,
        export: Export,
        input: &[u8],
        fuel: u64,
        context: &mut CallContext,
    ) -> Result<CallResult, Fault> {
        let library = &self.recorder.library;
        // Drop the notes of earlier calls.
        library.take_notes();
        if let Some(units) = self.recorder.units_of_next_call() {
            context.end_step_after(units);
        }
        if self.recorder.mode == InstanceMode::Reused {
            // A node would forget the variables. Keep them, to tell an author who expects them to last.
            context.set_isolation(Isolation::None);
        }
        let mut result = self.instance.call(export, input, fuel, context)?;
        let mut fuel_when_fresh = None;
        // An instance that must be discarded, as after a trap, cannot run a second call.
        if self.recorder.mode == InstanceMode::Reused && !result.discard_instance {
            // The first call has only made the instance a used one. Drop its results, and record a second call.
            fuel_when_fresh = Some(result.fuel);
            context.roll_back();
            library.take_notes();
            result = self.instance.call(export, input, fuel, context)?;
        }
        let has_header = !matches!(export, Export::PayloadFromJson | Export::PayloadToJson);
        let tag = if has_header { input.get(TAG_OFFSET).copied() } else { None };
        let call = RecordedCall {
            export,
            tag,
            input: input.to_vec(),
            outcome: result.outcome.clone(),
            fuel: result.fuel,
            fuel_when_fresh,
            step_units: context.step_units(),
            writes: context.writes().map(|(key, value)| (key.to_vec(), value.cloned())).collect(),
            effects: context.effects().to_vec(),
            notes: library.take_notes(),
        };
        let calls = &self.recorder.calls;
        calls.lock().unwrap_or_else(PoisonError::into_inner).push(call);
        Ok(result)
    }
}
