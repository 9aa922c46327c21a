//! Runs the module to convert between JSON and its own encoding of payloads. Conversions reuse
//! [idle instances](crate::idle_instances).
//!
//! There are two ways to convert. A *brief* attempt has so little fuel (counted instructions) that an async task may
//! make it. If that fails, the caller uses [`Engine::convert`], which blocks.

use std::sync::atomic::Ordering::Relaxed;

use quorate_core::context::CallContext;
use quorate_core::module::{
    CallResult, Export, Instance as _, ModuleHash, ModuleLimits, ModuleReturn, PayloadKind, Trap,
};

use crate::engine::{Engine, QueryError};

/// Limits of [`Engine::convert_briefly`]. They allow about 0.1 ms of work.
const BRIEF_FUEL: u64 = 300_000;
const BRIEF_BYTES_MAX: usize = 4 << 10;
/// An instance that runs out of fuel must be discarded. So after that happens, this many conversions skip the brief
/// attempt.
const BRIEF_BACKOFF: u32 = 256;

/// A call of [`Export::PayloadFromJson`] or [`Export::PayloadToJson`].
#[derive(Debug, Clone)]
pub struct Conversion {
    module: ModuleHash,
    limits: ModuleLimits,
    export: Export,
    input: Vec<u8>,
}

impl Conversion {
    pub fn new(
        module: ModuleHash,
        limits: &ModuleLimits,
        export: Export,
        kind: PayloadKind,
        bytes: &[u8],
    ) -> Self {
        Self { module, limits: limits.clone(), export, input: [&[kind as u8], bytes].concat() }
    }
}

impl Engine {
    /// Converts with a loaded module, as [`Engine::payload_from_json`] does. `ticks` is the time limit. Each call of
    /// [`Engine::advance_epoch`] is one tick.
    ///
    /// # Errors
    /// The same as [`Engine::query_runner`].
    pub fn convert(&self, conversion: &Conversion, ticks: u64) -> Result<CallResult, QueryError> {
        let Conversion { module, limits, export, input } = conversion;
        let mut runner = self.query_runner(*module, limits)?;
        Ok(runner.call_export(*export, input, &mut CallContext::default(), ticks)?)
    }

    /// Converts in an idle instance, with so little fuel that an async task may call this. Returns `None` if that is
    /// not possible, or if the module traps. The caller must then use [`Engine::convert`].
    pub fn convert_briefly(&self, conversion: &Conversion) -> Option<ModuleReturn> {
        let Conversion { module, limits, export, input } = conversion;
        let is_backing_off =
            self.brief_backoff.try_update(Relaxed, Relaxed, |rest| rest.checked_sub(1)).is_ok();
        if is_backing_off || input.len() > BRIEF_BYTES_MAX {
            return None;
        }
        let mut instance = self.idle_instances.take(&self.settings(*module, limits))?;
        let result = instance.call(*export, input, BRIEF_FUEL, &mut CallContext::default()).ok()?;
        if !result.discard_instance {
            self.idle_instances.put(instance);
        }
        if result.outcome == Err(Trap::OutOfFuel) {
            self.brief_backoff.store(BRIEF_BACKOFF, Relaxed);
        }
        result.outcome.ok()
    }
}
