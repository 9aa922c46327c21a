//! Keeps the cost of a new instance out of the latency of a command.
//!
//! Each log entry needs a new instance of the module. Creating it, and resetting its memory afterwards, take longer
//! than a short command. So the apply thread does both between two entries, after it has sent the results.

use std::sync::Arc;

use parking_lot::Mutex;
use quorate_core::context::CallContext;
use quorate_core::module::{
    CallResult, Export, Instance, ModuleHash, ModuleLimits, Modules, WithInstances,
};
use quorate_core::state::Fault;

/// The instances that the apply thread holds between two entries. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct InstanceTurnover(Arc<Mutex<Instances>>);

#[derive(Debug, Default)]
struct Instances {
    /// The last instance that was used. Dropping it resets its memory.
    used: Option<KnownInstance>,
    /// An instance that was never called.
    unused: Option<KnownInstance>,
}

/// An instance, with the arguments that have created it.
#[derive(Debug)]
struct KnownInstance {
    module: ModuleHash,
    limits: ModuleLimits,
    instance: Box<dyn Instance>,
}

impl KnownInstance {
    fn new(
        modules: &dyn Modules,
        module: ModuleHash,
        limits: &ModuleLimits,
    ) -> Result<Self, Fault> {
        let instance = modules.instantiate(module, limits)?;
        Ok(Self { module, limits: limits.clone(), instance })
    }
}

impl InstanceTurnover {
    /// Wraps `modules`, so that they hand out the unused instance if it has the requested module and limits. Each
    /// instance comes back here after its use.
    pub(super) fn wrap<'a>(&'a self, modules: &'a dyn Modules) -> impl Modules + 'a {
        WithInstances::new(modules, move |module, limits| {
            // Free the memory of the used instance first, because it may be large.
            let Instances { used, unused } = std::mem::take(&mut *self.0.lock());
            drop(used);
            let known = match unused {
                Some(unused) if unused.module == module && unused.limits == *limits => unused,
                _ => KnownInstance::new(modules, module, limits)?,
            };
            Ok(Box::new(LentInstance { known: Some(known), lender: self.clone() }))
        })
    }

    /// Replaces the used instance with a new one of the same module.
    pub(super) fn prepare_next(&self, modules: &dyn Modules) {
        let Some(used) = self.0.lock().used.take() else { return };
        let KnownInstance { module, limits, instance } = used;
        drop(instance);
        // After a failure, the next entry tries again, and reports the fault.
        self.0.lock().unused = KnownInstance::new(modules, module, &limits).ok();
    }
}

/// An instance in use. Dropping it gives the instance back to `lender`, which resets its memory later.
#[derive(Debug)]
struct LentInstance {
    /// `None` only while this is dropped.
    known: Option<KnownInstance>,
    lender: InstanceTurnover,
}

impl Instance for LentInstance {
    fn call(
        &mut self,
        export: Export,
        input: &[u8],
        fuel: u64,
        context: &mut CallContext,
    ) -> Result<CallResult, Fault> {
        let known = self.known.as_mut().expect("only drop takes the instance");
        known.instance.call(export, input, fuel, context)
    }
}

impl Drop for LentInstance {
    fn drop(&mut self) {
        self.lender.0.lock().used = self.known.take();
    }
}
