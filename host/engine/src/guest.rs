//! State of a running module instance, and its limits on memory.

use std::fmt;
use std::sync::Arc;

use quorate_core::context::{CallContext, CallError};
use quorate_core::module::{ModuleHash, Trap};
use quorate_core::state::Fault;
use wasmtime::{
    AsContextMut, Global, Instance, Memory, ResourceLimiter, Store, StoreContextMut, Val,
};

use crate::config::{MEMORY_BYTES_CEILING, TABLE_ELEMENTS_MAX};
use crate::deadline::Deadline;
use crate::diagnostics::{Diagnostic, DiagnosticOrigin, DiagnosticSink, LOG_LINES_MAX, LogLevel};
use crate::fuel::Fuel;
use crate::image::{Image, MemoryHistory};
use crate::reached_limit::MemoryLimit;
use crate::rewrite;

/// The settings with which an instance is created.
#[derive(Debug, Clone)]
pub(crate) struct GuestSettings {
    pub(crate) module: ModuleHash,
    pub(crate) memory_bytes_max: u64,
    pub(crate) diagnostics: Arc<dyn DiagnosticSink>,
}

impl GuestSettings {
    pub(crate) fn new(
        module: ModuleHash,
        memory_bytes_max: u64,
        diagnostics: Arc<dyn DiagnosticSink>,
    ) -> Self {
        Self { module, memory_bytes_max: memory_bytes_max.min(MEMORY_BYTES_CEILING), diagnostics }
    }
}

/// Data of a wasmtime store, which has exactly one instance.
#[derive(Debug)]
pub(crate) struct Guest {
    pub(crate) settings: GuestSettings,
    /// Context of the current call. Without a call, it refuses all access.
    pub(crate) context: CallContext,
    pub(crate) fuel: Fuel,
    /// `None` if fuel limits the current call.
    pub(crate) deadline: Option<Deadline>,
    pub(crate) history: MemoryHistory,
    /// The bytes that the last `rewind` of the current call has kept.
    pub(crate) kept: Vec<u8>,
    /// The module has asked that no further call runs in this instance.
    pub(crate) is_discarded: bool,
    /// The limit at which the memory could not grow in the current call.
    pub(crate) full_memory: Option<MemoryLimit>,
    /// `None` until the instance exists. Modules cannot call the host earlier, because admission
    /// refuses start functions.
    parts: Option<InstanceParts>,
    /// For each level, so that chatter cannot push out an error.
    log_lines: [u64; LogLevel::COUNT],
}

/// The exports of a [rewritten](crate::rewrite) module that host functions use.
#[derive(Debug, Clone, Copy)]
pub(crate) struct InstanceParts {
    pub(crate) memory: Memory,
    pub(crate) cards: Memory,
    fuel: Global,
}

impl InstanceParts {
    /// Finds the parts of a new instance, and gives them to the host functions.
    pub(crate) fn attach(store: &mut Store<Guest>, instance: Instance) -> wasmtime::Result<Self> {
        let memory = instance.get_memory(&mut *store, "memory");
        let cards = instance.get_memory(&mut *store, rewrite::CARDS);
        let fuel = instance.get_global(&mut *store, rewrite::FUEL);
        let (Some(memory), Some(cards), Some(fuel)) = (memory, cards, fuel) else {
            wasmtime::bail!("an export for the host is missing");
        };
        Ok(*store.data_mut().parts.insert(Self { memory, cards, fuel }))
    }

    /// Copies the counter of fuel from the module to the host.
    pub(crate) fn fetch_fuel(self, mut store: impl AsContextMut<Data = Guest>) {
        let counter = self.fuel.get_numeric(&store).expect("the counter is a number").unwrap_i64();
        store.as_context_mut().data_mut().fuel.counter = counter;
    }

    /// Copies the counter of fuel from the host to the module.
    pub(crate) fn store_fuel(self, store: impl AsContextMut<Data = Guest>) -> wasmtime::Result<()> {
        let counter = store.as_context().data().fuel.counter;
        self.fuel.set(store, Val::I64(counter))
    }

    /// Moves the marks of the card table into the history, and returns the history with the memory.
    pub(crate) fn take_marks<'a>(
        self,
        store: impl Into<StoreContextMut<'a, Guest>>,
    ) -> (&'a mut [u8], &'a mut MemoryHistory) {
        let mut store = store.into();
        let memory_bytes = self.memory.data_size(&store);
        let (table, guest) = self.cards.data_and_store_mut(&mut store);
        guest.history.take_marks(table, memory_bytes);
        let (memory, guest) = self.memory.data_and_store_mut(store);
        (memory, &mut guest.history)
    }
}

impl Guest {
    /// Returns a store for one instance.
    pub(crate) fn new_store(
        engine: &wasmtime::Engine,
        settings: GuestSettings,
        image: Arc<Image>,
    ) -> Store<Self> {
        let guest = Self {
            settings,
            context: CallContext::default(),
            fuel: Fuel::default(),
            deadline: None,
            history: MemoryHistory::new(image),
            kept: Vec::new(),
            is_discarded: false,
            full_memory: None,
            parts: None,
            log_lines: [0; LogLevel::COUNT],
        };
        let mut store = Store::new(engine, guest);
        // wasmtime asks `Guest`, which has the host's limits, before the module's memory or table grows.
        store.limiter(|guest| guest);
        store
    }

    pub(crate) fn parts(&self) -> wasmtime::Result<InstanceParts> {
        (self.parts).ok_or_else(|| {
            HostError::fault("a host function was called before the instance existed")
        })
    }

    pub(crate) fn check_deadline(&self) -> wasmtime::Result<()> {
        let is_late = self.deadline.as_ref().is_some_and(Deadline::has_passed);
        if is_late { Err(HostError::trap(Trap::Deadline)) } else { Ok(()) }
    }

    /// Reports a diagnostic of the current call.
    pub(crate) fn report(&self, diagnostic: Diagnostic) {
        let GuestSettings { module, diagnostics, .. } = &self.settings;
        let origin = DiagnosticOrigin { module: *module, operation: self.context.operation() };
        diagnostics.report(origin, diagnostic);
    }

    /// Counts a log line. Returns false if the instance has logged too many of this level.
    pub(crate) fn admit_log_line(&mut self, level: LogLevel) -> bool {
        let lines = &mut self.log_lines[level as usize];
        *lines += 1;
        *lines <= u64::from(LOG_LINES_MAX)
    }

    /// Reports the lines that were too many, and begins to count again.
    pub(crate) fn restart_log_limit(&mut self) {
        let logged = std::mem::take(&mut self.log_lines);
        let lines = logged.iter().map(|lines| lines.saturating_sub(u64::from(LOG_LINES_MAX))).sum();
        if lines > 0 {
            let GuestSettings { module, diagnostics, .. } = &self.settings;
            diagnostics.report((*module).into(), Diagnostic::LogLinesDropped { lines });
        }
    }
}

impl Drop for Guest {
    fn drop(&mut self) {
        self.restart_log_limit();
    }
}

/// Beyond a limit, `memory.grow` and `table.grow` return -1 on all nodes. If this node has too
/// little memory, the call ends with a [`Fault`] instead, because other nodes may have enough.
impl ResourceLimiter for Guest {
    fn memory_growing(
        &mut self,
        _current: usize,
        desired: usize,
        maximum: Option<usize>,
    ) -> wasmtime::Result<bool> {
        let limit = MemoryLimit {
            of_module: maximum.map_or(u64::MAX, |bytes| bytes as u64),
            of_cluster: self.settings.memory_bytes_max,
        };
        // Always allow the initial memory. It was admitted, although the limit may be lower now.
        let is_initial = self.parts.is_none();
        let is_allowed = is_initial || desired as u64 <= limit.bytes();
        if !is_allowed {
            self.full_memory = Some(limit);
        }
        Ok(is_allowed)
    }

    fn memory_grow_failed(&mut self, error: wasmtime::Error) -> wasmtime::Result<()> {
        Err(HostError::fault(format!("grow the memory of a module: {error:#}")))
    }

    fn table_growing(
        &mut self,
        _current: usize,
        desired: usize,
        maximum: Option<usize>,
    ) -> wasmtime::Result<bool> {
        let allowed = maximum.unwrap_or(usize::MAX).min(TABLE_ELEMENTS_MAX as usize);
        Ok(desired <= allowed)
    }

    fn table_grow_failed(&mut self, error: wasmtime::Error) -> wasmtime::Result<()> {
        Err(HostError::fault(format!("grow the table of a module: {error:#}")))
    }
}

/// Error of a host function, which ends the call of the module.
#[derive(Debug)]
pub(crate) struct HostError(pub(crate) CallError);

impl HostError {
    #[cold]
    pub(crate) fn trap(trap: Trap) -> wasmtime::Error {
        Self::from(CallError::Trap(trap))
    }

    #[cold]
    pub(crate) fn fault(message: impl Into<String>) -> wasmtime::Error {
        Self::from(CallError::Fault(Fault::new(message)))
    }

    #[cold]
    pub(crate) fn from(error: CallError) -> wasmtime::Error {
        wasmtime::Error::new(Self(error))
    }
}

impl fmt::Display for HostError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl std::error::Error for HostError {}
