//! Loads modules, and creates instances for operations of the log, for queries, and for conversions of JSON.
//!
//! To *load* a module is to check the admission rules, compile it, and keep its machine code in memory. An optional
//! cache saves the compilation after a restart. A [`Fault`] is a failure of this node, while a [`ModuleRejection`] says
//! that the module breaks a rule.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;

use parking_lot::Mutex;
use quorate_core::module::{
    CallResult, Export, Instance, Manifest, ModuleHash, ModuleLimits, ModuleRejection, Modules,
    PayloadKind,
};
use quorate_core::state::Fault;
use quorate_core::stored_modules;
use wasmtime::{Linker, Module};

use crate::cache::{self, CodeCache, CodeKey, EngineKey};
use crate::compiled_module::CompiledModule;
use crate::compiler::{CompilerProcess, compile_with, deserialize};
use crate::config::{self, INSTANCES_MAX};
use crate::deadline::Epoch;
use crate::diagnostics::{DiagnosticSink, TracingDiagnostics};
use crate::guest::{Guest, GuestSettings};
use crate::idle_instances::{BorrowedInstance, IdleInstances};
use crate::instance::WasmInstance;
use crate::loaded_modules::{AdmissionLimits, LoadedModule, LoadedModules};
use crate::profile::Profile;
use crate::query_runner::{QueryPermit, QueryRunner};
use crate::shared_code::SharedCode;
use crate::{admission, imports};

/// Limits of one node. They do not change the results of modules.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Config {
    /// Maximum number of modules whose code is in memory, at least 1. Each takes some tens of MiB. Beyond this,
    /// the least recently used one is dropped.
    pub modules_max: usize,
    /// Maximum number of [`QueryRunner`]s at the same time, 1 to 1000. Each can use a full module memory.
    pub queries_max: u32,
}

impl Default for Config {
    fn default() -> Self {
        Self { modules_max: 8, queries_max: 32 }
    }
}

/// Error of a query that did not run.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum QueryError {
    /// Too many queries are running. Try again later.
    #[error("{queries_max} queries are running, and no more are allowed")]
    Busy {
        /// The limit, [`Config::queries_max`].
        queries_max: u32,
    },
    /// The node failed. The module may be fine.
    #[error(transparent)]
    Fault(#[from] Fault),
}

/// Loads and runs modules. Implements [`Modules`] for operations of the log.
pub struct Engine {
    engine: wasmtime::Engine,
    /// Has the host functions. A [`Guest`] is the host's state for one instance.
    linker: Linker<Guest>,
    /// Identifies the compiled code that `engine` can run.
    key: EngineKey,
    epoch: Epoch,
    queries_max: u32,
    queries_running: AtomicU32,
    modules: Mutex<LoadedModules>,
    /// The leader asks about the same module at each step of its deployment.
    last_admitted: Mutex<Option<AdmittedModule>>,
    pub(crate) idle_instances: Arc<IdleInstances>,
    /// The number of conversions that must still skip [`Engine::convert_briefly`].
    pub(crate) brief_backoff: AtomicU32,
    /// Held while compiling. Only one module at a time, to limit memory.
    compiling: Mutex<()>,
    /// Replaces `compiling` in [`Modules::load_ahead`], which loads a module before it is needed. With a lock of its
    /// own, it never holds up [`Modules::load`].
    compiling_ahead: Mutex<()>,
    cache: Option<Box<dyn CodeCache>>,
    /// `None` to compile modules in this process.
    compiler: Option<CompilerProcess>,
    /// Saves compilations in this process. `None` on a node.
    shared_code: Option<SharedCode>,
    /// Receives the *diagnostics* of modules: their logs, panics and traps.
    diagnostics: Arc<dyn DiagnosticSink>,
    /// `None` on a node.
    profile: Option<Profile>,
}

/// A module that has passed admission under these limits.
struct AdmittedModule {
    hash: ModuleHash,
    limits: AdmissionLimits,
    manifest: Manifest,
}

impl fmt::Debug for Engine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Engine")
            .field("level", &config::LEVEL)
            .field("queries_max", &self.queries_max)
            .field("queries_running", &self.queries_running)
            .field("cache", &self.cache)
            .finish_non_exhaustive()
    }
}

/// The binary form of `(module (func))`. [`Engine::new`] compiles it to find out if this server can run modules.
const EMPTY_FUNCTION: &[u8] =
    b"\0asm\x01\0\0\0\x01\x04\x01\x60\0\0\x03\x02\x01\0\x0a\x04\x01\x02\0\x0b";

impl Engine {
    /// Creates an engine without a code cache. It compiles in this process, and logs diagnostics
    /// with `tracing`.
    ///
    /// # Errors
    /// A [`Fault`] if this server cannot run modules. Possible reasons are an unsupported CPU, too
    /// little address space, or a ban on executable memory.
    ///
    /// # Panics
    /// Panics if a value in `config` is out of range.
    pub fn new(config: Config) -> Result<Self, Fault> {
        assert!(config.modules_max >= 1, "{config:?}");
        assert!((1..=1_000).contains(&config.queries_max), "{config:?}");
        let fault = |error| Fault::new(format!("set up wasmtime: {error:#}"));
        // Reserve room for one instance for each query, and `INSTANCES_MAX` for all other uses.
        let settings = config::wasmtime_config(INSTANCES_MAX + config.queries_max);
        let engine = wasmtime::Engine::new(&settings).map_err(fault)?;
        let mut linker = Linker::new(&engine);
        imports::define(&mut linker).map_err(fault)?;
        // Some systems forbid executable memory. Find out now.
        let tested = Module::new(&engine, EMPTY_FUNCTION);
        tested.map_err(|error| Fault::new(format!("modules cannot run here: {error:#}")))?;
        Ok(Self {
            key: EngineKey::new(&engine),
            engine,
            epoch: Epoch::default(),
            linker,
            queries_max: config.queries_max,
            queries_running: AtomicU32::new(0),
            modules: Mutex::new(LoadedModules::new(config.modules_max)),
            last_admitted: Mutex::new(None),
            idle_instances: Arc::default(),
            brief_backoff: AtomicU32::new(0),
            compiling: Mutex::new(()),
            compiling_ahead: Mutex::new(()),
            cache: None,
            compiler: None,
            shared_code: None,
            diagnostics: Arc::new(TracingDiagnostics),
            profile: None,
        })
    }

    /// Keeps compiled code in `cache`. Removes code of other releases from it.
    #[must_use]
    pub fn with_cache(mut self, cache: impl CodeCache + 'static) -> Self {
        if let Err(error) = cache.retain(self.key) {
            tracing::warn!(%error, "cannot remove compiled code of another release");
        }
        self.cache = Some(Box::new(cache));
        self
    }

    /// Compiles modules in a separate process, which protects the memory of this one.
    #[must_use]
    pub fn with_compiler(mut self, compiler: CompilerProcess) -> Self {
        self.compiler = Some(compiler);
        self
    }

    /// Shares compiled code with the user's other processes, through [`SharedCode::of_user`]. Only for development.
    #[must_use]
    pub fn with_shared_code(mut self) -> Self {
        self.shared_code = SharedCode::of_user();
        self
    }

    /// Records in `profile` where the calls of [`Modules::instantiate`] spend their fuel. They must run one at a time.
    /// Modules are then compiled in this process, and are not cached.
    ///
    /// # Errors
    /// A [`Fault`] if the engine has a profile already.
    pub fn with_profile(mut self, profile: Profile) -> Result<Self, Fault> {
        let defined = profile.define_imports(&mut self.linker);
        defined.map_err(|error| Fault::new(format!("set up the profile: {error:#}")))?;
        self.profile = Some(profile);
        Ok(self)
    }

    pub fn diagnostics(&self) -> &dyn DiagnosticSink {
        &*self.diagnostics
    }

    /// Sends diagnostics to `diagnostics`.
    #[must_use]
    pub fn with_diagnostics(mut self, diagnostics: Arc<dyn DiagnosticSink>) -> Self {
        self.diagnostics = diagnostics;
        self
    }

    /// Checks the admission rules without compiling the module. Takes tens of milliseconds for a
    /// module of several MiB. Returns the manifest, in which the module declares its name, versions and codec.
    ///
    /// # Errors
    /// [`ModuleRejection`] names the first rule that the module breaks.
    pub fn check(&self, code: &[u8], limits: &ModuleLimits) -> Result<Manifest, ModuleRejection> {
        let hash = stored_modules::hash_of(code);
        let admission_limits = AdmissionLimits::from(limits);
        if let Some(last) = &*self.last_admitted.lock()
            && last.hash == hash
            && last.limits == admission_limits
        {
            return Ok(last.manifest.clone());
        }
        let manifest = admission::check(code, limits)?;
        // Validate again with the parser of wasmtime, which may be a different version.
        Module::validate(&self.engine, code).map_err(|error| {
            admission::reject("module-invalid", format!("the module is not valid: {error:#}"))
        })?;
        *self.last_admitted.lock() =
            Some(AdmittedModule { hash, limits: admission_limits, manifest: manifest.clone() });
        Ok(manifest)
    }

    /// Advances the clock for the deadlines of queries by one tick. The host calls this at a steady
    /// rate.
    pub fn advance_epoch(&self) {
        self.epoch.advance();
    }

    /// Prepares to run queries of a loaded module.
    ///
    /// # Errors
    /// [`QueryError::Busy`] if too many runners exist. [`QueryError::Fault`] if the module is not loaded.
    pub fn query_runner(
        &self,
        hash: ModuleHash,
        limits: &ModuleLimits,
    ) -> Result<QueryRunner<'_>, QueryError> {
        let permit = QueryPermit::acquire(&self.queries_running, self.queries_max)?;
        let instance = self.borrow_instance(self.settings(hash, limits))?;
        Ok(QueryRunner::new(permit, instance, &self.epoch))
    }

    pub(crate) fn settings(&self, hash: ModuleHash, limits: &ModuleLimits) -> GuestSettings {
        GuestSettings::new(hash, limits.memory_bytes_max, Arc::clone(&self.diagnostics))
    }

    fn borrow_instance(&self, settings: GuestSettings) -> Result<BorrowedInstance, Fault> {
        let module = self.loaded(settings.module)?;
        BorrowedInstance::new(module, settings, Arc::clone(&self.idle_instances))
    }

    /// Converts JSON to a payload with the export `quorate_payload_from_json`. Blocks.
    ///
    /// The payload has at most 8 MiB. If the module cannot convert the JSON, it returns an
    /// application error. After `ticks` of [`Engine::advance_epoch`], the outcome is
    /// [`Trap::Deadline`](quorate_core::module::Trap::Deadline).
    ///
    /// # Errors
    /// The same as [`Engine::query_runner`].
    pub fn payload_from_json(
        &self,
        hash: ModuleHash,
        limits: &ModuleLimits,
        kind: PayloadKind,
        json: &str,
        ticks: u64,
    ) -> Result<CallResult, QueryError> {
        let mut runner = self.query_runner(hash, limits)?;
        Ok(runner.convert(Export::PayloadFromJson, kind, json.as_bytes(), ticks)?)
    }

    /// Converts a payload to JSON with the export `quorate_payload_to_json`. Otherwise works like
    /// [`Engine::payload_from_json`].
    ///
    /// # Errors
    /// The same as [`Engine::query_runner`].
    pub fn payload_to_json(
        &self,
        hash: ModuleHash,
        limits: &ModuleLimits,
        kind: PayloadKind,
        payload: &[u8],
        ticks: u64,
    ) -> Result<CallResult, QueryError> {
        Ok(self.query_runner(hash, limits)?.convert(Export::PayloadToJson, kind, payload, ticks)?)
    }

    /// Works like [`Modules::instantiate`], but sends diagnostics of this instance to
    /// `diagnostics`.
    ///
    /// # Errors
    /// The same as [`Modules::instantiate`].
    pub fn instantiate_with_diagnostics(
        &self,
        hash: ModuleHash,
        limits: &ModuleLimits,
        diagnostics: Arc<dyn DiagnosticSink>,
    ) -> Result<Box<dyn Instance>, Fault> {
        let settings = GuestSettings::new(hash, limits.memory_bytes_max, diagnostics);
        let instance = self.borrow_instance(settings)?;
        Ok(match &self.profile {
            Some(profile) => Box::new(profile.watch(instance)),
            None => Box::new(instance),
        })
    }

    /// Works like [`Engine::instantiate_with_diagnostics`], for a tool that has added counters to a module. The memory
    /// reaches to the end of `kept`, and no write from the start of `kept` on is ever undone.
    ///
    /// # Errors
    /// The same as [`Modules::instantiate`], and if the memory cannot be that large.
    pub fn instantiate_keeping(
        &self,
        hash: ModuleHash,
        limits: &ModuleLimits,
        diagnostics: Arc<dyn DiagnosticSink>,
        kept: Range<usize>,
    ) -> Result<Box<dyn Instance>, Fault> {
        let settings = GuestSettings::new(hash, limits.memory_bytes_max, diagnostics);
        Ok(Box::new(WasmInstance::new(self.loaded(hash)?, settings)?.isolated_except(kept)?))
    }

    /// Returns true if the module is loaded, and does not have this export.
    pub fn lacks_export(&self, hash: ModuleHash, export: Export) -> bool {
        self.loaded(hash).is_ok_and(|module| module.exports[export as usize].is_none())
    }

    fn loaded(&self, hash: ModuleHash) -> Result<Arc<CompiledModule>, Fault> {
        let loaded = self.modules.lock().get(hash).map(|loaded| Arc::clone(&loaded.code));
        loaded.ok_or_else(|| Fault::new(format!("module {hash} is not loaded")))
    }

    /// Checks and compiles a module, unless it is loaded. Holds `compiling` while it compiles. The outer error is a
    /// failure of this node, and the inner one is the module's.
    fn load_with(
        &self,
        compiling: &Mutex<()>,
        hash: ModuleHash,
        code: &[u8],
        limits: &ModuleLimits,
    ) -> Result<Result<Manifest, ModuleRejection>, Fault> {
        // Admission depends on the limits for the size of a module and of its memory. So a loaded module is checked
        // again if these have changed.
        let admission_limits = AdmissionLimits::from(limits);
        if let Some(loaded) = self.modules.lock().get(hash)
            && loaded.limits == admission_limits
        {
            return Ok(Ok(loaded.manifest.clone()));
        }
        let actual = stored_modules::hash_of(code);
        if actual != hash {
            let message = format!("the code of module {hash} is damaged: its hash is {actual}");
            return Err(Fault::new(message));
        }
        let manifest = match self.check(code, limits) {
            Ok(manifest) => manifest,
            Err(rejected) => return Ok(Err(rejected)),
        };
        // If the module is loaded, this records that it has passed the new limits too, and returns true.
        let reuse_loaded = || self.modules.lock().set_limits(hash, admission_limits);
        // The module may have been loaded under different limits. Its compiled code does not depend on them.
        if reuse_loaded() {
            return Ok(Ok(manifest));
        }
        let _compiling = compiling.lock();
        // Another thread may have loaded the module while this one waited for the lock.
        if reuse_loaded() {
            return Ok(Ok(manifest));
        }
        let compiled = match self.compile(hash, code, &manifest) {
            Ok(compiled) => compiled,
            Err(fault) => {
                // `load` and `load_ahead` may compile the same module at once. The slower one then fails, because its
                // compiler process is killed. That is not an error, since the module is loaded.
                let was_overtaken = reuse_loaded();
                return if was_overtaken { Ok(Ok(manifest)) } else { Err(fault) };
            }
        };
        let loaded =
            LoadedModule { manifest: manifest.clone(), code: compiled, limits: admission_limits };
        self.modules.lock().insert(hash, loaded);
        Ok(Ok(manifest))
    }

    /// Compiles a module, or loads its code from the cache. If another thread loads the module meanwhile, the compiler
    /// process is killed, and this fails.
    fn compile(
        &self,
        hash: ModuleHash,
        code: &[u8],
        manifest: &Manifest,
    ) -> Result<Arc<CompiledModule>, Fault> {
        let fault = |error| Fault::new(format!("compile module {hash}: {error:#}"));
        let module = if let Some(profile) = &self.profile {
            profile.compile(&self.engine, code).map_err(fault)?
        } else if let Some(module) = self.load_from_cache(hash) {
            module
        } else {
            let compiled = match (&self.compiler, &self.shared_code) {
                (Some(process), _) => process
                    .compile(code, || !self.is_loaded(hash))
                    .map_err(|fault| Fault::new(format!("compile module {hash}: {fault}")))?,
                (None, Some(shared)) => shared.compile_with(&self.engine, code).map_err(fault)?,
                (None, None) => compile_with(&self.engine, code).map_err(fault)?,
            };
            self.save_to_cache(hash, &compiled);
            deserialize(&self.engine, &compiled).map_err(fault)?
        };
        Ok(Arc::new(CompiledModule::new(&module, code, manifest, &self.linker).map_err(fault)?))
    }

    /// Returns `None` if the module must be compiled. In the cache, the code follows a *seal* with a key and checksum.
    fn load_from_cache(&self, hash: ModuleHash) -> Option<Module> {
        let key = CodeKey::new(self.key, hash);
        let sealed = match self.cache.as_deref()?.get(key) {
            Ok(sealed) => sealed?,
            Err(error) => {
                tracing::warn!(%hash, %error, "cannot read compiled code; compiling it again");
                return None;
            }
        };
        let Some(code) = cache::unseal(key, &sealed) else {
            tracing::warn!(%hash, "compiled code is damaged; compiling it again");
            return None;
        };
        match deserialize(&self.engine, code) {
            Ok(module) => Some(module),
            Err(error) => {
                tracing::warn!(%hash, %error, "wasmtime refuses compiled code; compiling it again");
                None
            }
        }
    }

    fn save_to_cache(&self, hash: ModuleHash, compiled: &[u8]) {
        let Some(cache) = self.cache.as_deref() else { return };
        let key = CodeKey::new(self.key, hash);
        if let Err(error) = cache.put(key, &cache::seal(key, compiled)) {
            tracing::warn!(%hash, %error, "cannot cache compiled code");
        }
    }
}

impl Modules for Engine {
    fn load(
        &self,
        hash: ModuleHash,
        code: &[u8],
        limits: &ModuleLimits,
    ) -> Result<Result<Manifest, ModuleRejection>, Fault> {
        self.load_with(&self.compiling, hash, code, limits)
    }

    fn load_ahead(
        &self,
        hash: ModuleHash,
        code: &[u8],
        limits: &ModuleLimits,
    ) -> Result<Result<Manifest, ModuleRejection>, Fault> {
        self.load_with(&self.compiling_ahead, hash, code, limits)
    }

    fn is_loaded(&self, hash: ModuleHash) -> bool {
        self.modules.lock().contains(hash)
    }

    /// Returns the newest engine level, which is the version of the wasmtime settings, fuel costs and fixed limits.
    fn level_max(&self) -> u32 {
        config::LEVEL
    }

    fn instantiate(
        &self,
        hash: ModuleHash,
        limits: &ModuleLimits,
    ) -> Result<Box<dyn Instance>, Fault> {
        self.instantiate_with_diagnostics(hash, limits, Arc::clone(&self.diagnostics))
    }
}
