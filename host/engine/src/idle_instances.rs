//! Keeps WebAssembly instances for the next query or conversion, because a new one costs more than most such calls.

use parking_lot::Mutex;
use quorate_core::module::ModuleHash;

use crate::config::KEEP_RESIDENT_BYTES;
use crate::instance::WasmInstance;

const INSTANCES_MAX: usize = 8;

/// The module of an instance, and its memory limit.
pub(crate) type InstanceKey = (ModuleHash, u64);

#[derive(Debug, Default)]
pub(crate) struct IdleInstances(Mutex<Vec<(InstanceKey, Box<WasmInstance>)>>);

impl IdleInstances {
    /// Takes the instance with this key that was used last.
    pub(crate) fn take(&self, key: InstanceKey) -> Option<Box<WasmInstance>> {
        let mut idle = self.0.lock();
        let position = idle.iter().rposition(|(idle_key, _)| *idle_key == key)?;
        Some(idle.remove(position).1)
    }

    /// Keeps an instance for later. If there are too many, drops the one that has been idle longest.
    pub(crate) fn put(&self, key: InstanceKey, mut instance: Box<WasmInstance>) {
        // wasmtime keeps this much for a dropped instance anyway. An idle one must not hold on to more.
        if instance.memory_growth() > KEEP_RESIDENT_BYTES {
            return;
        }
        instance.restart_log_limit();
        let mut idle = self.0.lock();
        let is_full = idle.len() == INSTANCES_MAX;
        let oldest = if is_full { Some(idle.remove(0)) } else { None };
        idle.push((key, instance));
        // Release the lock before the instance is destroyed.
        drop(idle);
        drop(oldest);
    }
}
