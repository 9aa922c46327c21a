//! WebAssembly modules, which run in the engine of a node.

use std::fmt;
use std::ops::Range;
use std::sync::{Arc, OnceLock};

use quorate_core::module::{
    Instance, Manifest, ModuleHash, ModuleLimits, ModuleRejection, Modules,
};
use quorate_core::state::Fault;
use quorate_engine::{
    Config, Diagnostic, DiagnosticOrigin, DiagnosticSink, Engine, LogLevel, readable_backtrace,
};
use quorate_guest::Level;
use quorate_guest::native::PanicReport;

use crate::native::describe_panic;
use crate::notes::{Note, Notes};

/// Maximum number of compiled modules that the shared engine keeps in memory.
const MODULES_MAX: usize = 32;
/// The details of a trap are one line, which names this many functions.
const FUNCTIONS_MAX: usize = 3;

/// Returns the engine that all simulations of this process share, so that a module is compiled only
/// once. The user's other processes share its machine code.
///
/// # Errors
/// A [`Fault`] if the engine does not run on this computer.
pub(crate) fn shared_engine() -> Result<Arc<Engine>, Fault> {
    static SHARED: OnceLock<Result<Arc<Engine>, Fault>> = OnceLock::new();

    let engine = SHARED.get_or_init(|| {
        let config = Config { modules_max: MODULES_MAX, queries_max: 1 };
        Ok(Arc::new(Engine::new(config)?.with_shared_code()))
    });
    engine.clone()
}

/// An engine that collects the notes of its modules.
#[derive(Clone)]
pub(crate) struct WasmModules {
    engine: Arc<Engine>,
    notes: Arc<NoteCollector>,
}

impl fmt::Debug for WasmModules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WasmModules").finish_non_exhaustive()
    }
}

impl WasmModules {
    pub(crate) fn new(engine: Arc<Engine>, notes: Notes) -> Self {
        Self { engine, notes: Arc::new(NoteCollector(notes)) }
    }

    pub(crate) fn load(
        &self,
        hash: ModuleHash,
        code: &[u8],
        limits: &ModuleLimits,
    ) -> Result<Result<Manifest, ModuleRejection>, Fault> {
        self.engine.load(hash, code, limits)
    }

    pub(crate) fn is_loaded(&self, hash: ModuleHash) -> bool {
        self.engine.is_loaded(hash)
    }

    pub(crate) fn instantiate(
        &self,
        hash: ModuleHash,
        limits: &ModuleLimits,
    ) -> Result<Box<dyn Instance>, Fault> {
        let notes = Arc::clone(&self.notes) as Arc<dyn DiagnosticSink>;
        self.engine.instantiate_with_diagnostics(hash, limits, notes)
    }

    /// Returns an instance in which the `kept` range of the memory lasts from call to call.
    pub(crate) fn instantiate_keeping(
        &self,
        hash: ModuleHash,
        limits: &ModuleLimits,
        kept: Range<usize>,
    ) -> Result<Box<dyn Instance>, Fault> {
        let notes = Arc::clone(&self.notes) as Arc<dyn DiagnosticSink>;
        self.engine.instantiate_keeping(hash, limits, notes, kept)
    }
}

#[derive(Debug)]
struct NoteCollector(Notes);

impl DiagnosticSink for NoteCollector {
    fn report(&self, _: DiagnosticOrigin, diagnostic: Diagnostic) {
        let note = match diagnostic {
            Diagnostic::Logged { level, text } => Note::Logged(level_of(level), text),
            Diagnostic::Panicked { message, file, line } => {
                Note::Panicked(describe_panic(&PanicReport { message, file, line }))
            }
            Diagnostic::Trapped { backtrace, limit, .. } => {
                let mut backtrace = readable_backtrace(&backtrace);
                backtrace.truncate(FUNCTIONS_MAX);
                let functions = backtrace.join(", called by ");
                Note::Trapped(match limit {
                    Some(limit) if backtrace.is_empty() => limit,
                    Some(limit) => format!("{limit}; in {functions}"),
                    None if backtrace.is_empty() => return,
                    None => format!("in {functions}"),
                })
            }
            _ => return,
        };
        self.0.add(note);
    }
}

fn level_of(level: LogLevel) -> Level {
    match level {
        LogLevel::Error => Level::Error,
        LogLevel::Warn => Level::Warn,
        LogLevel::Info => Level::Info,
        LogLevel::Debug => Level::Debug,
        LogLevel::Trace => Level::Trace,
    }
}
