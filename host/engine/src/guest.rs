//! State of a running module instance, and its limits on memory.

use std::fmt;
use std::sync::Arc;

use quorate_core::context::{CallContext, CallError};
use quorate_core::module::{ModuleHash, Trap};
use quorate_core::state::Fault;
use wasmtime::{Memory, ResourceLimiter};

use crate::config::{MEMORY_BYTES_CEILING, TABLE_ELEMENTS_MAX};
use crate::deadline::Deadline;
use crate::diagnostics::{Diagnostic, DiagnosticOrigin, DiagnosticSink, LOG_LINES_MAX, LogLevel};
use crate::reached_limit::MemoryLimit;

/// Data of a wasmtime store, which has exactly one instance.
#[derive(Debug)]
pub(crate) struct Guest {
    /// Context of the current call. Without a call, it refuses all access.
    pub(crate) context: CallContext,
    /// `None` if fuel limits the current call.
    pub(crate) deadline: Option<Deadline>,
    /// `None` until the instance exists. Modules cannot call the host earlier, because admission
    /// refuses start functions.
    pub(crate) memory: Option<Memory>,
    pub(crate) module: ModuleHash,
    pub(crate) diagnostics: Arc<dyn DiagnosticSink>,
    /// The module has asked that no further call runs in this instance.
    pub(crate) is_discarded: bool,
    /// The limit at which the memory could not grow in the current call.
    pub(crate) full_memory: Option<MemoryLimit>,
    memory_bytes_max: u64,
    /// For each level, so that chatter cannot push out an error.
    log_lines: [u64; LogLevel::COUNT],
}

impl Guest {
    pub(crate) fn new(
        module: ModuleHash,
        memory_bytes_max: u64,
        diagnostics: Arc<dyn DiagnosticSink>,
    ) -> Self {
        Self {
            context: CallContext::default(),
            deadline: None,
            memory: None,
            module,
            diagnostics,
            is_discarded: false,
            full_memory: None,
            memory_bytes_max: memory_bytes_max.min(MEMORY_BYTES_CEILING),
            log_lines: [0; LogLevel::COUNT],
        }
    }

    /// Returns the state for a new instance of the same module.
    pub(crate) fn for_new_instance(&self) -> Self {
        Self::new(self.module, self.memory_bytes_max, Arc::clone(&self.diagnostics))
    }

    /// Reports a diagnostic of the current call.
    pub(crate) fn report(&self, diagnostic: Diagnostic) {
        let origin = DiagnosticOrigin { module: self.module, operation: self.context.operation() };
        self.diagnostics.report(origin, diagnostic);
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
            self.diagnostics.report(self.module.into(), Diagnostic::LogLinesDropped { lines });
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
            of_cluster: self.memory_bytes_max,
        };
        // Always allow the initial memory. It was admitted, although the limit may be lower now.
        let is_initial = self.memory.is_none();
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
