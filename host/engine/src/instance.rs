//! Instance of a module, and calls of its exports.
//!
//! *Fuel* counts the instructions that a call executes. A *trap* is a failure that the module has caused, and a
//! [`Fault`] is a failure of this node. [`Guest`] is the host's state for an instance.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use quorate_core::context::{CallContext, CallError, Isolation};
use quorate_core::module::{
    CallResult, Export, Instance, MALFORMED_PAYLOAD, ModuleReturn, PayloadKind, Trap,
};
use quorate_core::state::Fault;
use serde::de::IgnoredAny;
use wasmtime::{ModuleExport, Store, TypedFunc, WasmBacktrace, WasmParams, WasmResults};

use crate::compiled_module::{CompiledModule, EXPORTS};
use crate::config::PAGE_BYTES;
use crate::deadline::Deadline;
use crate::diagnostics::{Diagnostic, DiagnosticOrigin, DiagnosticSink, FuelUsage, function_name};
use crate::fuel::{self, Fuel};
use crate::guest::{Guest, GuestSettings, HostError, InstanceParts};
use crate::host_call::checked_range;
use crate::reached_limit::{ShadowStack, TrappedCall};
use crate::recursion::WRAPPER_NAME;
use crate::restorer::Restorer;
use crate::{cost, image, stack};

const UNLIMITED_FUEL: u64 = u64::MAX;
/// Memory growth after which an instance without isolation is not used again, in bytes.
const DISCARD_GROWTH_BYTES: usize = 16 << 20;
/// Largest result of a conversion between a payload and JSON, in bytes.
const PAYLOAD_JSON_BYTES_MAX: u64 = 8 << 20;

// An export returns a byte string, its *outcome*. The first byte is one of these tags.
const TAG_SUCCESS: u8 = 0;
const TAG_APPLICATION_ERROR: u8 = 1;
const TAG_NEXT_STEP: u8 = 2;

/// Gets pointer and length of the input, and returns pointer and length of the outcome.
type ExportFunction = TypedFunc<(i32, i32), i64>;

pub(crate) struct WasmInstance {
    store: Store<Guest>,
    instance: wasmtime::Instance,
    module: Arc<CompiledModule>,
    parts: InstanceParts,
    memory_bytes_initial: usize,
    /// `None` if a call sees what earlier calls have left in the instance.
    restorer: Option<Restorer>,
    shadow_stack: Option<ShadowStack>,
    alloc: TypedFunc<i32, i32>,
    /// Initialises the runtime of the module.
    initialize: Option<TypedFunc<(), ()>>,
    is_initialized: bool,
    /// In the order of [`EXPORTS`]. `None` until the first call.
    functions: [Option<ExportFunction>; EXPORTS.len()],
    /// A call has failed, or could not be undone. No further call may run.
    has_failed: bool,
}

impl fmt::Debug for WasmInstance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WasmInstance")
            .field("module", &self.store.data().settings.module)
            .field("has_failed", &self.has_failed)
            .finish_non_exhaustive()
    }
}

impl Instance for WasmInstance {
    fn call(
        &mut self,
        export: Export,
        input: &[u8],
        fuel: u64,
        context: &mut CallContext,
    ) -> Result<CallResult, Fault> {
        stack::with_enough_stack(|| self.call_on_this_thread(export, input, fuel, context))?
    }
}

impl WasmInstance {
    /// # Errors
    /// A [`Fault`] if there are too many instances or too little memory. An admitted module cannot
    /// cause other errors.
    pub(crate) fn new(module: Arc<CompiledModule>, settings: GuestSettings) -> Result<Self, Fault> {
        let fault = instantiation_fault;
        let mut store = Guest::new_store(module.engine(), settings, Arc::clone(&module.image));
        let instance = module.instantiate(&mut store).map_err(fault)?;
        let parts = InstanceParts::attach(&mut store, instance).map_err(fault)?;
        let alloc = exported(&mut store, instance, &module.alloc).map_err(fault)?;
        let initialize = module.initialize.as_ref();
        let initialize = initialize.map(|export| exported(&mut store, instance, export));
        let stack_pointer = module.stack_pointer.as_ref();
        let stack_pointer =
            stack_pointer.and_then(|export| instance.get_module_export(&mut store, export));
        let shadow_stack = stack_pointer.and_then(|pointer| ShadowStack::new(&mut store, pointer));
        module.variables.note_initial(parts.memory.data(&store));
        Ok(Self {
            memory_bytes_initial: parts.memory.data_size(&store),
            store,
            instance,
            module,
            parts,
            restorer: None,
            shadow_stack,
            alloc,
            initialize: initialize.transpose().map_err(fault)?,
            is_initialized: false,
            functions: [const { None }; EXPORTS.len()],
            has_failed: false,
        })
    }

    /// Makes each call of a new instance start from the module's image.
    ///
    /// # Errors
    /// The same as [`WasmInstance::new`].
    pub(crate) fn isolated(mut self) -> Result<Self, Fault> {
        let restorer = Restorer::new(&mut self.store, self.instance, &self.module);
        self.restorer = Some(restorer.map_err(instantiation_fault)?);
        Ok(self)
    }

    /// Works like [`WasmInstance::isolated`], but the memory reaches to the end of `kept`, and writes to this range last.
    pub(crate) fn isolated_except(mut self, kept: Range<usize>) -> Result<Self, Fault> {
        self.store.data_mut().history.kept_from = Some(kept.start);
        let missing_bytes = kept.end.saturating_sub(self.memory_bytes_initial);
        let pages = missing_bytes.div_ceil(PAGE_BYTES) as u64;
        self.parts.memory.grow(&mut self.store, pages).map_err(instantiation_fault)?;
        self.isolated()
    }

    pub(crate) fn is_isolated(&self) -> bool {
        self.restorer.is_some()
    }

    /// Returns the most bytes of its memory that a call has written.
    pub(crate) fn written_bytes_max(&self) -> usize {
        self.store.data().history.restored_bytes_max
    }

    /// Returns true if the instance has the module and the limit of these settings.
    pub(crate) fn suits(&self, settings: &GuestSettings) -> bool {
        let own = &self.store.data().settings;
        own.module == settings.module && own.memory_bytes_max == settings.memory_bytes_max
    }

    pub(crate) fn report_to(&mut self, diagnostics: Arc<dyn DiagnosticSink>) {
        self.store.data_mut().settings.diagnostics = diagnostics;
    }

    /// Works like [`Instance::call`], but a deadline limits the call instead of fuel.
    pub(crate) fn call_until(
        &mut self,
        export: Export,
        input: &[u8],
        deadline: Deadline,
        context: &mut CallContext,
    ) -> Result<CallResult, Fault> {
        assert!(self.is_isolated(), "only a call with slices of fuel notices its deadline");
        self.store.data_mut().deadline = Some(deadline);
        let result = self.call(export, input, UNLIMITED_FUEL, context);
        self.store.data_mut().deadline = None;
        result
    }

    /// Lets later calls log as many lines as in a new instance.
    pub(crate) fn restart_log_limit(&mut self) {
        self.store.data_mut().restart_log_limit();
    }

    /// Calls an export, and reports its failure to the diagnostics.
    fn call_on_this_thread(
        &mut self,
        export: Export,
        input: &[u8],
        fuel_max: u64,
        context: &mut CallContext,
    ) -> Result<CallResult, Fault> {
        if self.has_failed {
            return Err(Fault::new("an instance was called after it had to be discarded"));
        }
        // Assume failure until the call succeeds, so that the flag stays set after a fault or a panic.
        self.has_failed = true;
        self.store.data_mut().full_memory = None;
        let (initialize_fuel, result) = match self.initialize_once(fuel_max) {
            Ok(used) => (used, self.run(export, input, fuel_max, context)),
            Err(error) => (0, Err(error)),
        };
        let fuel = initialize_fuel + self.used_fuel(fuel_max);
        // The counter of a call that was cut short may be out of date, so an isolated one pays for its whole slice.
        // It pays more only if it has overdrawn that slice, because no check follows the return from a function.
        let charged_fuel = if result.is_err() && self.is_isolated() {
            let granted = fuel_max.saturating_sub(self.store.data().fuel.left_after_slice());
            fuel.max(initialize_fuel + granted)
        } else {
            fuel
        };
        let (outcome, backtrace) = match result {
            Ok(outcome) => (outcome, Vec::new()),
            Err(error) => {
                let backtrace = error.downcast_ref().map_or_else(Vec::new, function_names);
                (Err(self.trap_of(export, &error, context)?), backtrace)
            }
        };
        self.has_failed = outcome.is_err();
        if let Err(trap) = outcome
            && is_worth_reporting(trap, export)
        {
            let is_limited = fuel_max != UNLIMITED_FUEL;
            let usage = is_limited.then_some(FuelUsage { used: fuel, max: fuel_max });
            let trapped = TrappedCall {
                trap,
                fuel_max,
                full_stack_bytes: self
                    .shadow_stack
                    .and_then(|stack| stack.bytes_if_full(&mut self.store)),
                full_memory: self.store.data().full_memory,
                response_bytes_max: payload_bytes_max(export, context),
                backtrace: &backtrace,
                context,
            };
            let limit = trapped.describe_limit();
            self.report(
                context,
                Diagnostic::Trapped { trap, export, backtrace, fuel: usage, limit },
            );
        }
        // `Apply` runs commands, and also *hooks*, such as the module's code for a timer. No client learns that a hook
        // has failed, so report that here.
        if export == Export::Apply
            && let Some(hook_failure) = Diagnostic::of_hook(input, &outcome)
        {
            self.report(context, hook_failure);
        }
        self.store.data_mut().kept = Vec::new();
        let mut call = CallResult { outcome, fuel, charged_fuel, discard_instance: true };
        match &self.restorer {
            _ if self.has_failed => {}
            Some(restorer) => {
                let is_restored = restorer
                    .restore(&mut self.store)
                    .map_err(|error| Fault::new(format!("restore an instance: {error:#}")))?;
                self.is_initialized = false;
                self.has_failed = !is_restored;
                call.discard_instance = !is_restored;
            }
            None => self.end_shared_call(&mut call, context.isolation()),
        }
        Ok(call)
    }

    /// Decides whether the next call may share this instance, by the rules of the levels without isolation.
    fn end_shared_call(&self, call: &mut CallResult, isolation: Isolation) {
        let memory = self.parts.memory.data(&self.store);
        let growth = memory.len() - self.memory_bytes_initial;
        call.discard_instance = self.store.data().is_discarded || growth >= DISCARD_GROWTH_BYTES;
        if !call.discard_instance
            && isolation == Isolation::ListedVariables
            && self.module.variables.may_have_changed(memory)
        {
            call.discard_instance = true;
            call.fuel += cost::DISCARD_INSTANCE;
            call.charged_fuel += cost::DISCARD_INSTANCE;
        }
    }

    /// Initialises the module unless that has happened, and returns the fuel that this took. Only `run` lends the
    /// context to the module, so the module cannot read or write data here.
    fn initialize_once(&mut self, fuel_max: u64) -> wasmtime::Result<u64> {
        let was_initialized = std::mem::replace(&mut self.is_initialized, true);
        let Some(initialize) = self.initialize.clone().filter(|_| !was_initialized) else {
            return Ok(0);
        };
        self.fill(fuel_max)?;
        initialize.call(&mut self.store, ())?;
        Ok(self.used_fuel(fuel_max))
    }

    /// Gives the module its fuel. Fails if the deadline has passed already.
    fn fill(&mut self, fuel_max: u64) -> wasmtime::Result<()> {
        // A further slice would save the counter, and so change the fuel that the old levels count for a trap.
        let slice = if self.is_isolated() { fuel::SLICE } else { fuel::SINGLE_SLICE };
        self.store.data_mut().fuel = Fuel::new(fuel_max, slice);
        self.parts.store_fuel(&mut self.store)?;
        self.store.data().check_deadline()
    }

    /// Returns the fuel that was used since [`Self::fill`].
    fn used_fuel(&mut self, fuel_max: u64) -> u64 {
        self.parts.fetch_fuel(&mut self.store);
        fuel_max.saturating_sub(self.store.data().fuel.left())
    }

    fn report(&self, context: &CallContext, diagnostic: Diagnostic) {
        let GuestSettings { module, diagnostics, .. } = &self.store.data().settings;
        let origin = DiagnosticOrigin { module: *module, operation: context.operation() };
        diagnostics.report(origin, diagnostic);
    }

    /// Writes the input, calls the export and reads the outcome.
    ///
    /// The outer error comes from wasmtime, and [`Self::trap_of`] decides whose fault it is. The inner one is a trap
    /// that this function finds itself, such as a bad outcome.
    fn run(
        &mut self,
        export: Export,
        input: &[u8],
        fuel_max: u64,
        context: &mut CallContext,
    ) -> wasmtime::Result<Result<ModuleReturn, Trap>> {
        // The call gets all its fuel, whether or not the module had to be initialised for it.
        self.fill(fuel_max)?;
        self.look_up(export)?;
        let Some(function) = &self.functions[export as usize] else {
            return Ok(self.outcome_of_missing_export(export, input));
        };
        let Ok(length) = u32::try_from(input.len()) else {
            return Ok(Err(Trap::AllocFailed));
        };
        let payload_bytes_max = payload_bytes_max(export, context);
        let lent = LentContext::new(&mut self.store, context);
        let pointer = self.alloc.call(&mut *lent.store, length.cast_signed())?.cast_unsigned();
        let memory = self.parts.memory.data_mut(&mut *lent.store);
        let range = match checked_range(memory, pointer, length) {
            Some(range) if pointer != 0 => range,
            _ => return Ok(Err(Trap::AllocFailed)),
        };
        memory[range.clone()].copy_from_slice(input);
        image::mark(self.parts.cards.data_mut(&mut *lent.store), range);

        let parameters = (pointer.cast_signed(), length.cast_signed());
        let packed = function.call(&mut *lent.store, parameters)?.cast_unsigned();

        let bytes = outcome_bytes(self.parts.memory.data(&*lent.store), packed);
        Ok(bytes.and_then(|bytes| decode_outcome(export, bytes, payload_bytes_max)))
    }

    /// A module whose payloads are JSON may leave out the conversions, because the host stands in for them.
    fn outcome_of_missing_export(
        &self,
        export: Export,
        input: &[u8],
    ) -> Result<ModuleReturn, Trap> {
        if is_conversion(export) && self.module.has_json_payloads {
            Ok(convert_json(export, input))
        } else {
            Err(Trap::NoSuchExport)
        }
    }

    /// Adds the function of an export to `functions`, if the module has it.
    fn look_up(&mut self, export: Export) -> wasmtime::Result<()> {
        let index = export as usize;
        if self.functions[index].is_none()
            && let Some(export) = &self.module.exports[index]
        {
            self.functions[index] = Some(exported(&mut self.store, self.instance, export)?);
        }
        Ok(())
    }

    /// Returns the trap that the module has caused. All other errors are faults of this node.
    #[cold]
    fn trap_of(
        &self,
        export: Export,
        error: &wasmtime::Error,
        context: &CallContext,
    ) -> Result<Trap, Fault> {
        if let Some(HostError(error)) = error.downcast_ref::<HostError>() {
            return match error {
                CallError::Trap(trap) => Ok(*trap),
                CallError::Fault(fault) => Err(fault.clone()),
            };
        }
        let trap = error.downcast_ref::<wasmtime::Trap>();
        let backtrace = error.downcast_ref::<WasmBacktrace>();
        let innermost = backtrace.and_then(|backtrace| backtrace.frames().first());
        // `recursion.rs` wraps recursive functions. A wrapper executes `unreachable` when the stack is too deep.
        if matches!(trap, Some(wasmtime::Trap::UnreachableCodeReached))
            && innermost.and_then(|frame| frame.func_name()) == Some(WRAPPER_NAME)
        {
            return Ok(Trap::StackOverflow);
        }
        if matches!(trap, Some(wasmtime::Trap::StackOverflow)) {
            return stack::native_overflow(export, context.operation().is_some());
        }
        trap.and_then(|trap| convert_trap(*trap))
            .ok_or_else(|| Fault::new(format!("call a module's {export:?}: {error:#}")))
    }
}

fn is_worth_reporting(trap: Trap, export: Export) -> bool {
    match trap {
        // A module may leave out optional exports.
        Trap::NoSuchExport => false,
        // `Engine::convert_briefly` tries a conversion with little fuel. If that runs out, its caller repeats the
        // conversion without a limit on fuel, so nothing has failed yet.
        Trap::OutOfFuel => !is_conversion(export),
        _ => true,
    }
}

fn payload_bytes_max(export: Export, context: &CallContext) -> u64 {
    if is_conversion(export) { PAYLOAD_JSON_BYTES_MAX } else { context.limits().response_bytes_max }
}

fn is_conversion(export: Export) -> bool {
    matches!(export, Export::PayloadFromJson | Export::PayloadToJson)
}

/// Returns an exported function. Admission has checked that it exists, and its type.
fn exported<P: WasmParams, R: WasmResults>(
    store: &mut Store<Guest>,
    instance: wasmtime::Instance,
    export: &ModuleExport,
) -> wasmtime::Result<TypedFunc<P, R>> {
    let function = instance.get_module_export(&mut *store, export);
    function.and_then(wasmtime::Extern::into_func).ok_or_else(missing_export)?.typed(&*store)
}

#[cold]
fn missing_export() -> wasmtime::Error {
    wasmtime::Error::msg("an admitted export is missing")
}

/// Stands in for the conversions of a module whose payloads are JSON already, and checks that they are. The exception
/// is the payload of an error: it is plain text, and becomes a JSON string.
///
/// `input` is one byte for the [`PayloadKind`], and then the bytes to convert.
fn convert_json(export: Export, input: &[u8]) -> ModuleReturn {
    let (kind, payload) = input.split_first().unwrap_or((&0, input));
    if export == Export::PayloadToJson && *kind == PayloadKind::Error as u8 {
        let text = serde_json::Value::from(String::from_utf8_lossy(payload));
        return ModuleReturn::Success(text.to_string().into_bytes());
    }
    match serde_json::from_slice::<IgnoredAny>(payload) {
        Ok(_) => ModuleReturn::Success(payload.to_vec()),
        Err(error) => {
            let text = format!("the payload is not JSON: {error}");
            ModuleReturn::ApplicationError { code: MALFORMED_PAYLOAD, payload: text.into_bytes() }
        }
    }
}

/// Puts the context of the caller into the store. Gives it back when dropped, even after a panic.
struct LentContext<'a> {
    store: &'a mut Store<Guest>,
    context: &'a mut CallContext,
}

impl<'a> LentContext<'a> {
    fn new(store: &'a mut Store<Guest>, context: &'a mut CallContext) -> Self {
        std::mem::swap(&mut store.data_mut().context, context);
        Self { store, context }
    }
}

impl Drop for LentContext<'_> {
    fn drop(&mut self) {
        std::mem::swap(&mut self.store.data_mut().context, self.context);
    }
}

/// Finds an outcome in `memory`. `packed` has its pointer in the high 32 bits, and its length in the low ones.
fn outcome_bytes(memory: &[u8], packed: u64) -> Result<&[u8], Trap> {
    match checked_range(memory, (packed >> 32) as u32, packed as u32) {
        Some(range) => Ok(&memory[range]),
        None => Err(Trap::BadOutcome),
    }
}

/// Decodes an outcome. docs/internals/module-abi.md describes the format.
fn decode_outcome(
    export: Export,
    bytes: &[u8],
    payload_bytes_max: u64,
) -> Result<ModuleReturn, Trap> {
    let copy = |payload: &[u8]| {
        if payload.len() as u64 > payload_bytes_max {
            Err(Trap::ResponseLimit)
        } else {
            Ok(payload.to_vec())
        }
    };
    match (bytes, export) {
        ([TAG_SUCCESS, response @ ..], _) => Ok(ModuleReturn::Success(copy(response)?)),
        ([TAG_APPLICATION_ERROR, a, b, c, d, payload @ ..], _) => {
            Ok(ModuleReturn::ApplicationError {
                code: u32::from_le_bytes([*a, *b, *c, *d]),
                payload: copy(payload)?,
            })
        }
        ([TAG_NEXT_STEP, cursor @ ..], Export::Migrate | Export::MigrateDown | Export::Prepare) => {
            Ok(ModuleReturn::NextStep(copy(cursor)?))
        }
        _ => Err(Trap::BadOutcome),
    }
}

/// Returns `None` if the module cannot cause this trap.
fn convert_trap(trap: wasmtime::Trap) -> Option<Trap> {
    use wasmtime::Trap as Wasm;
    match trap {
        Wasm::MemoryOutOfBounds
        | Wasm::HeapMisaligned
        | Wasm::TableOutOfBounds
        | Wasm::IndirectCallToNull
        | Wasm::BadSignature
        | Wasm::IntegerOverflow
        | Wasm::IntegerDivisionByZero
        | Wasm::BadConversionToInteger
        | Wasm::UnreachableCodeReached
        | Wasm::NullReference => Some(Trap::Wasm),
        _ => None,
    }
}

pub(crate) fn function_names(backtrace: &WasmBacktrace) -> Vec<String> {
    let name = |frame: &wasmtime::FrameInfo| function_name(frame.func_index(), frame.func_name());
    let frames = backtrace.frames().iter();
    frames.filter(|frame| frame.func_name() != Some(WRAPPER_NAME)).map(name).collect()
}

#[cold]
fn instantiation_fault(error: wasmtime::Error) -> Fault {
    Fault::new(format!("instantiate a module: {error:#}"))
}
