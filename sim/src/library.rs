//! The modules that a simulation can run: native code of this process, and WebAssembly in the
//! engine of a node.
//!
//! [`Library`] implements `Modules`, the trait through which `core` loads and instantiates modules. It looks for a
//! native module first, and otherwise passes the hash to the engine. Without the feature `wasm`, there is no engine.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};

use quorate_core::module::{
    Instance, Manifest, ModuleHash, ModuleLimits, ModuleRejection, Modules,
};
use quorate_core::state::{Fault, StateView};
use quorate_guest::native::{ExportedModule, call_exported, sent_schema};
use serde_json::Value;

use crate::native::{Call, NativeInstance, parse_manifest};
use crate::notes::Notes;
#[cfg(feature = "wasm")]
use crate::wasm::WasmModules;

/// Finds modules by their hash.
#[derive(Default)]
pub(crate) struct Library {
    native: Mutex<BTreeMap<ModuleHash, NativeModule>>,
    #[cfg(feature = "wasm")]
    wasm: Option<WasmModules>,
    /// WebAssembly modules that run in place of the module with the given hash, for example to compare two builds.
    #[cfg(feature = "wasm")]
    replacements: Mutex<BTreeMap<ModuleHash, Replacement>>,
    /// Collects the *notes* of the modules: their log lines, and the details of their traps.
    notes: Notes,
    /// Creates all instances, in place of the library itself.
    instances: Option<InstanceSource>,
}

pub(crate) type InstanceSource =
    Box<dyn Fn(ModuleHash, &ModuleLimits) -> Result<Box<dyn Instance>, Fault> + Send + Sync>;

/// The hash and the code of a module that runs in place of another.
#[cfg(feature = "wasm")]
pub(crate) type Replacement = (ModuleHash, std::sync::Arc<[u8]>);

#[cfg(feature = "wasm")]
pub(crate) fn replacement(code: &[u8]) -> Replacement {
    (quorate_core::stored_modules::hash_of(code), code.into())
}

#[derive(Clone)]
struct NativeModule {
    manifest: Manifest,
    /// Calls an export of the module.
    call: Call,
    sent_schema: fn() -> Value,
}

impl fmt::Debug for Library {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Library").finish_non_exhaustive()
    }
}

impl Library {
    /// Creates a library for native modules only.
    pub(crate) fn native() -> Self {
        Self::default()
    }

    /// Creates a library that also runs WebAssembly modules, in `engine`.
    #[cfg(feature = "wasm")]
    pub(crate) fn with_engine(engine: std::sync::Arc<quorate_engine::Engine>) -> Self {
        let notes = Notes::default();
        Self { wasm: Some(WasmModules::new(engine, notes.clone())), notes, ..Self::default() }
    }

    /// Returns a library with the same modules and notes, whose instances come from `source`.
    pub(crate) fn with_instances(&self, source: InstanceSource) -> Self {
        Self {
            native: Mutex::new(lock(&self.native).clone()),
            #[cfg(feature = "wasm")]
            wasm: self.wasm.clone(),
            #[cfg(feature = "wasm")]
            replacements: Mutex::new(lock(&self.replacements).clone()),
            notes: self.notes.clone(),
            instances: Some(source),
        }
    }

    /// Adds the native module `M` under `hash`.
    pub(crate) fn insert<M: ExportedModule>(&self, hash: ModuleHash) -> Result<(), String> {
        let manifest = parse_manifest(M::MANIFEST)?;
        let module =
            NativeModule { manifest, call: call_exported::<M>, sent_schema: sent_schema::<M> };
        lock(&self.native).insert(hash, module);
        Ok(())
    }

    /// Runs other code in place of the module `hash`.
    #[cfg(feature = "wasm")]
    pub(crate) fn replace(&self, hash: ModuleHash, replacement: Replacement) {
        lock(&self.replacements).insert(hash, replacement);
    }

    /// Returns and removes the notes of all modules.
    pub(crate) fn take_notes(&self) -> Vec<crate::notes::Note> {
        self.notes.take()
    }

    /// Returns at least the parts of a stored module's schema that describe what clients send, or `null` if it has no schema.
    pub(crate) fn sent_schema(
        &self,
        state: &dyn StateView,
        hash: ModuleHash,
    ) -> Result<Value, Fault> {
        match self.find_native(hash) {
            Some(module) => Ok((module.sent_schema)()),
            None => wasm_schema(state, hash),
        }
    }

    fn find_native(&self, hash: ModuleHash) -> Option<NativeModule> {
        lock(&self.native).get(&hash).cloned()
    }
}

/// The highest engine level, the version of the rules for WebAssembly, that this library can run.
#[cfg(feature = "wasm")]
const LEVEL_MAX: u32 = quorate_engine::LEVEL;
/// Native code runs at every engine level.
#[cfg(not(feature = "wasm"))]
const LEVEL_MAX: u32 = u32::MAX;

impl Modules for Library {
    fn load(
        &self,
        hash: ModuleHash,
        code: &[u8],
        limits: &ModuleLimits,
    ) -> Result<Result<Manifest, ModuleRejection>, Fault> {
        match self.find_native(hash) {
            Some(module) => Ok(Ok(module.manifest)),
            None => self.load_wasm(hash, code, limits),
        }
    }

    fn is_loaded(&self, hash: ModuleHash) -> bool {
        self.find_native(hash).is_some() || self.is_wasm_loaded(hash)
    }

    fn level_max(&self) -> u32 {
        LEVEL_MAX
    }

    fn instantiate(
        &self,
        hash: ModuleHash,
        limits: &ModuleLimits,
    ) -> Result<Box<dyn Instance>, Fault> {
        if let Some(source) = &self.instances {
            return source(hash, limits);
        }
        match self.find_native(hash) {
            Some(module) => Ok(Box::new(NativeInstance::new(module.call, self.notes.clone()))),
            None => self.instantiate_wasm(hash, limits),
        }
    }
}

#[cfg(feature = "wasm")]
impl Library {
    fn load_wasm(
        &self,
        hash: ModuleHash,
        code: &[u8],
        limits: &ModuleLimits,
    ) -> Result<Result<Manifest, ModuleRejection>, Fault> {
        let engine = self.engine(hash)?;
        match self.replacement_of(hash) {
            Some((replacement, code)) => engine.load(replacement, &code, limits),
            None => engine.load(hash, code, limits),
        }
    }

    fn is_wasm_loaded(&self, hash: ModuleHash) -> bool {
        let hash = self.replacement_of(hash).map_or(hash, |(replacement, _)| replacement);
        let engine = self.wasm.as_ref();
        engine.is_some_and(|engine| engine.is_loaded(hash))
    }

    fn instantiate_wasm(
        &self,
        hash: ModuleHash,
        limits: &ModuleLimits,
    ) -> Result<Box<dyn Instance>, Fault> {
        let hash = self.replacement_of(hash).map_or(hash, |(replacement, _)| replacement);
        self.engine(hash)?.instantiate(hash, limits)
    }

    fn replacement_of(&self, hash: ModuleHash) -> Option<Replacement> {
        lock(&self.replacements).get(&hash).cloned()
    }

    pub(crate) fn engine(&self, hash: ModuleHash) -> Result<&WasmModules, Fault> {
        self.wasm.as_ref().ok_or_else(|| no_engine(hash))
    }
}

#[cfg(not(feature = "wasm"))]
impl Library {
    fn load_wasm(
        &self,
        hash: ModuleHash,
        _: &[u8],
        _: &ModuleLimits,
    ) -> Result<Result<Manifest, ModuleRejection>, Fault> {
        Err(no_engine(hash))
    }

    fn is_wasm_loaded(&self, _: ModuleHash) -> bool {
        false
    }

    fn instantiate_wasm(
        &self,
        hash: ModuleHash,
        _: &ModuleLimits,
    ) -> Result<Box<dyn Instance>, Fault> {
        Err(no_engine(hash))
    }
}

#[cfg(feature = "wasm")]
fn wasm_schema(state: &dyn StateView, hash: ModuleHash) -> Result<Value, Fault> {
    let schema = quorate_schema::Schema::stored(state, Some(hash))?;
    Ok(schema.map_or(Value::Null, |schema| schema.document().clone()))
}

#[cfg(not(feature = "wasm"))]
fn wasm_schema(_: &dyn StateView, hash: ModuleHash) -> Result<Value, Fault> {
    Err(no_engine(hash))
}

#[cold]
fn no_engine(hash: ModuleHash) -> Fault {
    Fault::new(format!(
        "module {hash} is WebAssembly, but this simulation runs only native modules"
    ))
}

/// Ignores poisoning: every change of the maps is a single insertion, so they are consistent after
/// a panic.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
