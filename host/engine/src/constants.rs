//! Prepares the constants of a module when it is built (docs/internals/module-abi.md, "Constants").
//!
//! The module runs once, and Wizer, the pre-initialiser of wasmtime, saves its memory as data segments. Nodes know
//! nothing of this: each instance simply begins with that memory.

use std::borrow::Cow;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;
use quorate_core::context::CallError;
use quorate_core::module::Trap;
use quorate_core::stored_modules::hash_of;
use wasmtime::{Instance, Linker, OptLevel, Store, Val};
use wasmtime_wizer::{InstanceState, SnapshotVal, ValType, Wizer};

use crate::call_graph::CallGraph;
use crate::compiled_module::INITIALIZE;
use crate::compiler::deserialize;
use crate::config::{self, MEMORY_BYTES_CEILING};
use crate::diagnostics::{Diagnostic, DiagnosticOrigin, DiagnosticSink};
use crate::fuel::{self, Fuel};
use crate::guest::{Guest, GuestSettings, HostError, InstanceParts};
use crate::image::Image;
use crate::instance::function_names;
use crate::reached_limit::{self, MemoryLimit, STACK_POINTER, ShadowStack};
use crate::shared_code::SharedCode;
use crate::{imports, rewrite, stack};

/// The export that builds the constants. The prepared module no longer has it.
const EXPORT: &str = "_quorate_constants";
/// Lasts for about ten seconds.
const FUEL: u64 = 10_000_000_000;

/// The reason why the constants of a module could not be prepared.
#[derive(Debug, thiserror::Error)]
#[error("{cause}")]
pub struct ConstantsError {
    pub cause: String,
    /// The functions that were running, innermost first.
    pub backtrace: Vec<String>,
}

impl From<wasmtime::Error> for ConstantsError {
    fn from(error: wasmtime::Error) -> Self {
        let backtrace = error.downcast_ref().map_or_else(Vec::new, function_names);
        Self { cause: error.root_cause().to_string(), backtrace }
    }
}

/// Returns an admitted module with its constants built. Returns a module without constants unchanged.
///
/// # Errors
/// The module has panicked, trapped or reached a limit.
pub fn prepare_constants(code: &[u8]) -> Result<Cow<'_, [u8]>, ConstantsError> {
    let graph = CallGraph::read(code).map_err(wasmtime::Error::new)?;
    if !graph.exports.contains_key(EXPORT) {
        return Ok(Cow::Borrowed(code));
    }
    let prepared = stack::with_enough_stack(|| prepare(code)).map_err(wasmtime::Error::new)?;
    prepared.map(Cow::Owned)
}

fn prepare(code: &[u8]) -> Result<Vec<u8>, ConstantsError> {
    let mut wizer = Wizer::new();
    wizer.init_func(EXPORT);
    let (parsed, instrumented) = wizer.instrument(code)?;
    let mut run = ConstantsRun::new(&instrumented)?;
    run.call()?;
    let snapshot = pin!(wizer.snapshot(&parsed, &mut run));
    match snapshot.poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(prepared) => Ok(prepared?),
        Poll::Pending => unreachable!("reading an instance never waits"),
    }
}

/// The instance in which the constants are built.
struct ConstantsRun {
    store: Store<Guest>,
    instance: Instance,
    panic: Arc<LastPanic>,
}

impl ConstantsRun {
    fn new(code: &[u8]) -> wasmtime::Result<Self> {
        let mut settings = config::wasmtime_config(1);
        // Most of the module never runs here, so compiling quickly matters more than running quickly.
        settings.cranelift_opt_level(OptLevel::None);
        let engine = wasmtime::Engine::new(&settings)?;
        let exported = reached_limit::export_stack_pointer(code)?;
        let compile = |module: &[u8]| engine.precompile_module(&rewrite::rewrite(module)?);
        let compiled = match SharedCode::of_user() {
            Some(shared) => shared.get_or_compile(&engine, &exported, compile)?,
            None => compile(&exported)?,
        };
        let module = deserialize(&engine, &compiled)?;
        let mut linker = Linker::new(&engine);
        imports::define(&mut linker)?;
        let panic = Arc::new(LastPanic::default());
        let settings = GuestSettings::new(hash_of(code), MEMORY_BYTES_CEILING, panic.clone());
        let mut store = Guest::new_store(&engine, settings, Arc::new(Image::of(code)?));
        let instance = linker.instantiate(&mut store, &module)?;
        store.data_mut().fuel = Fuel::new(FUEL, fuel::SINGLE_SLICE);
        InstanceParts::attach(&mut store, instance)?.store_fuel(&mut store)?;
        Ok(Self { store, instance, panic })
    }

    fn call(&mut self) -> Result<(), ConstantsError> {
        let Self { store, instance, panic } = self;
        let pointer = instance.get_export(&mut *store, STACK_POINTER);
        let stack = pointer.and_then(|pointer| ShadowStack::new(store, pointer));
        let memory = store.data().parts()?.memory;
        // With the stack first, nothing but zeros is below its pointer.
        let stack_range = ..stack.map_or(0, |stack| stack.bytes as usize);
        let below_pointer = memory.data(&*store).get(stack_range);
        let is_stack_first = below_pointer.is_some_and(|bytes| bytes.iter().all(|byte| *byte == 0));

        let function = instance.get_typed_func::<(), ()>(&mut *store, EXPORT)?;
        // Wizer removes this export from the prepared module, so its effects must be in the saved memory.
        let initialize = instance.get_func(&mut *store, INITIALIZE);
        let initialized = initialize.map_or(Ok(()), |first| first.call(&mut *store, &[], &mut []));
        if let Err(error) = initialized.and_then(|()| function.call(&mut *store, ())) {
            let is_out_of_fuel =
                matches!(error.downcast_ref(), Some(HostError(CallError::Trap(Trap::OutOfFuel))));
            let cause = (panic.0.lock().take())
                .or_else(|| is_out_of_fuel.then(|| format!("they need more than {FUEL} fuel")))
                .or_else(|| stack?.bytes_if_full(store).map(reached_limit::describe_full_stack))
                .or_else(|| store.data().full_memory.map(MemoryLimit::describe));
            let error = ConstantsError::from(error);
            return Err(ConstantsError { cause: cause.unwrap_or(error.cause), ..error });
        }
        // The remains of the stack would only make the module larger.
        if is_stack_first {
            memory.data_mut(store)[stack_range].fill(0);
        }
        Ok(())
    }
}

/// Wizer has added an export for each name that it asks for.
impl InstanceState for ConstantsRun {
    async fn global_get(&mut self, name: &str, _: ValType) -> SnapshotVal {
        let global = self.instance.get_global(&mut self.store, name).expect("Wizer exports it");
        match global.get(&mut self.store) {
            Val::I32(value) => SnapshotVal::I32(value),
            Val::I64(value) => SnapshotVal::I64(value),
            Val::F32(bits) => SnapshotVal::F32(bits),
            Val::F64(bits) => SnapshotVal::F64(bits),
            _ => unreachable!("admission refuses vectors, and Wizer refuses references"),
        }
    }

    async fn memory_contents(&mut self, name: &str, read: impl FnOnce(&[u8]) + Send) {
        let memory = self.instance.get_memory(&mut self.store, name).expect("Wizer exports it");
        read(memory.data(&self.store));
    }
}

/// Keeps the description of a panic, and drops all other diagnostics.
#[derive(Debug, Default)]
struct LastPanic(Mutex<Option<String>>);

impl DiagnosticSink for LastPanic {
    fn report(&self, _: DiagnosticOrigin, diagnostic: Diagnostic) {
        if let Diagnostic::Panicked { message, file, line } = diagnostic {
            *self.0.lock() = Some(format!("panicked at {file}:{line}: {message}"));
        }
    }
}
