//! Keeps isolated instances for later calls, because a new instance costs more than most calls.
//!
//! After each call, such an instance is restored to the module's image, or else dropped. So no call can tell it from a
//! new one, and log entries, queries and conversions all draw on the same instances.

use std::sync::Arc;

use parking_lot::Mutex;
use quorate_core::context::{CallContext, Isolation};
use quorate_core::module::{CallResult, Export, Instance};
use quorate_core::state::Fault;

use crate::compiled_module::CompiledModule;
use crate::config::KEEP_RESIDENT_BYTES;
use crate::guest::GuestSettings;
use crate::instance::WasmInstance;

const IDLE_INSTANCES_MAX: usize = 8;

#[derive(Debug, Default)]
#[expect(clippy::vec_box, reason = "an instance is large, and moves at each call")]
pub(crate) struct IdleInstances(Mutex<Vec<Box<WasmInstance>>>);

impl IdleInstances {
    /// Takes the suitable instance that was used last.
    pub(crate) fn take(&self, settings: &GuestSettings) -> Option<Box<WasmInstance>> {
        let mut idle = self.0.lock();
        let position = idle.iter().rposition(|instance| instance.suits(settings))?;
        let mut instance = idle.remove(position);
        instance.report_to(Arc::clone(&settings.diagnostics));
        Some(instance)
    }

    /// Keeps an isolated instance, and drops any other. If there are too many, drops the one that has been idle longest.
    pub(crate) fn put(&self, mut instance: Box<WasmInstance>) {
        // wasmtime keeps this much memory for a dropped instance anyway. An idle one must not hold on to more.
        if !instance.is_isolated() || instance.written_bytes_max() > KEEP_RESIDENT_BYTES {
            return;
        }
        instance.restart_log_limit();
        let mut idle = self.0.lock();
        let is_full = idle.len() == IDLE_INSTANCES_MAX;
        let oldest = if is_full { Some(idle.remove(0)) } else { None };
        idle.push(instance);
        // Release the lock before the instance is destroyed.
        drop(idle);
        drop(oldest);
    }
}

/// Runs a series of calls in an instance that it borrows from the [`IdleInstances`], or creates.
#[derive(Debug)]
pub(crate) struct BorrowedInstance {
    pub(crate) module: Arc<CompiledModule>,
    settings: GuestSettings,
    idle: Arc<IdleInstances>,
    /// `None` after a call that has left the instance unusable.
    instance: Option<Box<WasmInstance>>,
}

impl BorrowedInstance {
    /// # Errors
    /// The same as [`WasmInstance::new`].
    pub(crate) fn new(
        module: Arc<CompiledModule>,
        settings: GuestSettings,
        idle: Arc<IdleInstances>,
    ) -> Result<Self, Fault> {
        let mut borrowed = Self { module, settings, idle, instance: None };
        borrowed.instance = Some(borrowed.take_instance(true)?);
        Ok(borrowed)
    }

    /// Makes a call in an instance of the given kind.
    pub(crate) fn run(
        &mut self,
        is_isolated: bool,
        call: impl FnOnce(&mut WasmInstance) -> Result<CallResult, Fault>,
    ) -> Result<CallResult, Fault> {
        let mut instance = self.take_instance(is_isolated)?;
        let result = call(&mut instance)?;
        if !result.discard_instance {
            self.instance = Some(instance);
        }
        Ok(result)
    }

    fn take_instance(&mut self, is_isolated: bool) -> Result<Box<WasmInstance>, Fault> {
        match self.instance.take() {
            Some(instance) if instance.is_isolated() == is_isolated => return Ok(instance),
            Some(other_kind) => self.idle.put(other_kind),
            None => {}
        }
        if is_isolated && let Some(instance) = self.idle.take(&self.settings) {
            return Ok(instance);
        }
        let instance = WasmInstance::new(Arc::clone(&self.module), self.settings.clone())?;
        Ok(Box::new(if is_isolated { instance.isolated()? } else { instance }))
    }
}

impl Instance for BorrowedInstance {
    fn call(
        &mut self,
        export: Export,
        input: &[u8],
        fuel: u64,
        context: &mut CallContext,
    ) -> Result<CallResult, Fault> {
        let is_isolated = match context.isolation() {
            Isolation::Full => true,
            Isolation::ListedVariables => self.module.needs_isolation,
            Isolation::None => false,
        };
        self.run(is_isolated, |instance| instance.call(export, input, fuel, context))
    }
}

impl Drop for BorrowedInstance {
    fn drop(&mut self) {
        if let Some(instance) = self.instance.take() {
            self.idle.put(instance);
        }
    }
}
