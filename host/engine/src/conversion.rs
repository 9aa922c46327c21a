//! Runs the module to convert between JSON and its own encoding of payloads. Conversions reuse WebAssembly instances,
//! because a new instance costs far more than a usual conversion.
//!
//! There are two ways to convert. A *brief* attempt has so little fuel (counted instructions) that an async task may
//! make it. If that fails, the caller uses [`Engine::convert`], which blocks.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use parking_lot::Mutex;
use quorate_core::context::CallContext;
use quorate_core::module::{
    CallResult, Export, Instance as _, ModuleHash, ModuleLimits, ModuleReturn, PayloadKind, Trap,
};

use crate::engine::{Engine, QueryError};
use crate::instance::WasmInstance;

/// Limits of [`Engine::convert_briefly`]. They allow about 0.1 ms of work.
const BRIEF_FUEL: u64 = 300_000;
const BRIEF_BYTES_MAX: usize = 4 << 10;
/// An instance that runs out of fuel must be discarded. So after that happens, this many conversions skip the brief
/// attempt.
const BRIEF_BACKOFF: u32 = 256;
const IDLE_INSTANCES_MAX: usize = 8;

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

    fn instance_key(&self) -> InstanceKey {
        (self.module, self.limits.memory_bytes_max)
    }
}

/// The module of an instance, and its memory limit.
type InstanceKey = (ModuleHash, u64);

/// Instances that wait for the next conversion.
#[derive(Debug, Default)]
pub(crate) struct IdleInstances {
    instances: Mutex<Vec<(InstanceKey, Box<WasmInstance>)>>,
    /// Number of conversions that must still skip the brief attempt; see [`BRIEF_BACKOFF`].
    backoff: AtomicU32,
}

impl IdleInstances {
    /// Counts one conversion against the backoff. Returns false if the backoff is already over.
    fn count_down_backoff(&self) -> bool {
        self.backoff.try_update(Relaxed, Relaxed, |rest| rest.checked_sub(1)).is_ok()
    }

    /// Takes the instance with this key that was used last.
    fn take(&self, key: InstanceKey) -> Option<Box<WasmInstance>> {
        let mut idle = self.instances.lock();
        let position = idle.iter().rposition(|(idle_key, _)| *idle_key == key)?;
        Some(idle.remove(position).1)
    }

    /// Keeps an instance for later. If there are too many, drops the one that has been idle longest.
    fn put(&self, key: InstanceKey, instance: Box<WasmInstance>) {
        let mut idle = self.instances.lock();
        let is_full = idle.len() == IDLE_INSTANCES_MAX;
        let oldest = if is_full { Some(idle.remove(0)) } else { None };
        idle.push((key, instance));
        // Release the lock before the instance is destroyed.
        drop(idle);
        drop(oldest);
    }
}

impl Engine {
    /// Converts with a loaded module, as [`Engine::payload_from_json`] does, but shares the instance with other
    /// conversions. `ticks` is the time limit. Each call of [`Engine::advance_epoch`] is one tick.
    ///
    /// # Errors
    /// The same as [`Engine::query_runner`].
    pub fn convert(&self, conversion: &Conversion, ticks: u64) -> Result<CallResult, QueryError> {
        let Conversion { module, limits, export, input } = conversion;
        let mut runner = self.query_runner(*module, limits)?;
        // Lend the runner an idle instance, if there is one. Any instance that it has afterwards is kept for reuse.
        runner.instance = self.idle_instances.take(conversion.instance_key()).map(|idle| *idle);
        let result = runner.call_export(*export, input, &mut CallContext::default(), ticks)?;
        if let Some(instance) = runner.instance {
            self.idle_instances.put(conversion.instance_key(), Box::new(instance));
        }
        Ok(result)
    }

    /// Converts in an idle instance, with so little fuel that an async task may call this. Returns `None` if that is
    /// not possible, or if the module traps. The caller must then use [`Engine::convert`].
    pub fn convert_briefly(&self, conversion: &Conversion) -> Option<ModuleReturn> {
        let Conversion { export, input, .. } = conversion;
        let is_backing_off = self.idle_instances.count_down_backoff();
        if is_backing_off || input.len() > BRIEF_BYTES_MAX {
            return None;
        }
        let mut instance = self.idle_instances.take(conversion.instance_key())?;
        let result = instance.call(*export, input, BRIEF_FUEL, &mut CallContext::default()).ok()?;
        if !result.discard_instance {
            self.idle_instances.put(conversion.instance_key(), instance);
        }
        if result.outcome == Err(Trap::OutOfFuel) {
            self.idle_instances.backoff.store(BRIEF_BACKOFF, Relaxed);
        }
        result.outcome.ok()
    }
}
