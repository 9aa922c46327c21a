//! Measures how long the module runs for each operation of an entry. The state machine, `core`, has no clock, so this
//! wraps the instances that `core` calls. The times feed the metrics of each function.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_core::context::CallContext;
use quorate_core::module::{CallResult, Export, Instance, ModuleHash, Modules, WithInstances};
use quorate_core::state::Fault;
use quorate_runtime::drive::Driver;

/// The work of the module for one entry.
#[derive(Debug, Clone, Default)]
pub struct ModuleTimes {
    /// The module that ran last. An entry with commands runs only one.
    pub module: Option<ModuleHash>,
    /// For each operation that called the module: its position in the entry, and the time of all its calls.
    pub operations: Vec<(u32, Duration)>,
}

/// Collects the [`ModuleTimes`] of one entry.
#[derive(Debug, Default)]
pub(super) struct ModuleTimer {
    times: Arc<Mutex<ModuleTimes>>,
}

impl ModuleTimer {
    /// Returns modules whose instances report the time of each call to this timer.
    pub(super) fn wrap<'a>(
        &'a self,
        modules: &'a dyn Modules,
        driver: &'a Driver,
    ) -> impl Modules + 'a {
        WithInstances::new(modules, move |hash, limits| {
            let instance = modules.instantiate(hash, limits)?;
            self.times.lock().module = Some(hash);
            let times = Arc::clone(&self.times);
            Ok(Box::new(TimedInstance { instance, driver: driver.clone(), times }))
        })
    }

    pub(super) fn take_times(&self) -> ModuleTimes {
        std::mem::take(&mut *self.times.lock())
    }
}

#[derive(Debug)]
struct TimedInstance {
    instance: Box<dyn Instance>,
    driver: Driver,
    times: Arc<Mutex<ModuleTimes>>,
}

impl Instance for TimedInstance {
    fn call(
        &mut self,
        export: Export,
        input: &[u8],
        fuel: u64,
        context: &mut CallContext,
    ) -> Result<CallResult, Fault> {
        let operation = context.operation();
        let began = self.driver.now();
        let result = self.instance.call(export, input, fuel, context);
        let took = self.driver.now().saturating_duration_since(began);
        if let Some(operation) = operation {
            let operations = &mut self.times.lock().operations;
            match operations.last_mut() {
                Some((position, total)) if *position == operation.position => *total += took,
                _ => operations.push((operation.position, took)),
            }
        }
        result
    }
}
