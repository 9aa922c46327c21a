//! Runs the module with the counters of `instrument.rs`, and reads them.
//!
//! A new instance costs more than most calls, so one instance serves many steps. It can behave differently than on a
//! node: it needs more fuel, and has less memory. So a search confirms each bug with the plain module.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_core::context::CallContext;
use quorate_core::module::{
    Export, Instance, ModuleHash, ModuleLimits, ModuleReturn, Modules as _,
};
use quorate_core::state::Fault;
use quorate_core::stored_modules::hash_of;

use super::instrument::{Instrumented, READ_DIFFERENCES, TAKE_FEATURES, instrument};
use crate::library::Library;

const READING_FUEL: u64 = 100_000_000;

/// The module with counters.
#[derive(Debug)]
pub(super) struct Coverage {
    library: Arc<Library>,
    /// The hash of the plain module.
    pub(super) module: ModuleHash,
    instrumented: Instrumented,
    hash: ModuleHash,
    limits: ModuleLimits,
    idle: Option<Box<dyn Instance>>,
    features: Vec<u32>,
    context: CallContext,
}

impl Coverage {
    /// Compiles the module with counters. Returns `None` for native code, or if the result exceeds a limit of the engine.
    pub(super) fn new(library: &Arc<Library>, code: &[u8], limits: &ModuleLimits) -> Option<Self> {
        let instrumented = instrument(code)?;
        let limits = ModuleLimits { module_bytes_max: u64::MAX, ..limits.clone() };
        let hash = hash_of(&instrumented.code);
        library.load(hash, &instrumented.code, &limits).ok()?.ok()?;
        Some(Self {
            library: Arc::clone(library),
            module: hash_of(code),
            instrumented,
            hash,
            limits,
            idle: None,
            features: Vec::new(),
            context: CallContext::default(),
        })
    }

    pub(super) fn lend(&mut self) -> Result<Box<dyn Instance>, Fault> {
        if let Some(instance) = self.idle.take() {
            return Ok(instance);
        }
        // Other tests of this process may have pushed the module out of their common engine.
        if !self.library.is_loaded(self.hash) {
            let _ = self.library.load(self.hash, &self.instrumented.code, &self.limits)?;
        }
        let counters = self.instrumented.counters.clone();
        self.library.engine(self.hash)?.instantiate_keeping(self.hash, &self.limits, counters)
    }

    /// Takes back an instance that can run further calls.
    pub(super) fn take_back(&mut self, mut instance: Box<dyn Instance>) {
        if self.idle.is_none() {
            self.idle = Some(instance);
        } else {
            self.read_features(&mut *instance);
        }
    }

    /// Returns the features of the calls since the last time. It may leave out those that it has returned before.
    pub(super) fn take_features(&mut self) -> Vec<u32> {
        if let Some(mut instance) = self.idle.take() {
            self.read_features(&mut *instance);
            self.idle = Some(instance);
        }
        std::mem::take(&mut self.features)
    }

    /// Returns eight bytes for each comparison since [`Coverage::take_features`].
    pub(super) fn differences(&mut self) -> Vec<u8> {
        let Some(instance) = &mut self.idle else { return Vec::new() };
        ask(&mut **instance, READ_DIFFERENCES, &mut self.context)
    }

    fn read_features(&mut self, instance: &mut dyn Instance) {
        let bytes = ask(instance, TAKE_FEATURES, &mut self.context);
        self.features.extend(bytes.as_chunks().0.iter().copied().map(u32::from_le_bytes));
    }

    /// Returns the author's lines with a landmark that no counter has counted. Joins adjacent lines.
    pub(super) fn unreached(&self, has_counted: &dyn Fn(u32) -> bool) -> Vec<String> {
        let all = self.instrumented.landmarks.iter();
        let reached = all.clone().filter(|mark| mark.counters.iter().any(|at| has_counted(*at)));
        let reached = BTreeSet::from_iter(reached.map(|mark| &mark.place));
        let unreached = all.filter(|mark| mark.is_authors && !reached.contains(&mark.place));
        let lines = BTreeSet::from_iter(unreached.map(|mark| (&mark.place.file, mark.place.line)));
        let lines = Vec::from_iter(lines);
        let runs = lines.chunk_by(|(file, line), next| (*file, line + 1) == *next);
        runs.map(|run| match run {
            [(file, first), .., (_, last)] => format!("{file}:{first}-{last}"),
            _ => format!("{}:{}", run[0].0, run[0].1),
        })
        .collect()
    }
}

fn ask(instance: &mut dyn Instance, input: &[u8], context: &mut CallContext) -> Vec<u8> {
    match instance.call(Export::Apply, input, READING_FUEL, context).map(|result| result.outcome) {
        Ok(Ok(ModuleReturn::Success(bytes))) => bytes,
        _ => Vec::new(),
    }
}
