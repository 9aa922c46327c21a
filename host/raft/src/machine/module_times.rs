//! Measures how long the module runs for each operation of an entry. `core` has no clock, so this wraps the
//! instances that `core` calls.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_core::context::CallContext;
use quorate_core::module::{
    CallResult, Export, Instance, Manifest, ModuleHash, ModuleLimits, ModuleRejection, Modules,
};
use quorate_core::state::Fault;
use quorate_runtime::drive::Driver;

/// The work of the module for one entry.
#[derive(Debug, Clone, Default)]
pub struct ModuleTimes {
    /// The module that ran last. An entry with commands runs only one.
    pub module: Option<ModuleHash>,
    /// The position of each operation that called the module, and the time of all its calls.
    pub operations: Vec<(u32, Duration)>,
}

/// Serves one entry.
#[derive(Debug)]
pub(super) struct TimedModules<'a> {
    modules: &'a dyn Modules,
    driver: &'a Driver,
    times: Arc<Mutex<ModuleTimes>>,
}

impl<'a> TimedModules<'a> {
    pub(super) fn new(modules: &'a dyn Modules, driver: &'a Driver) -> Self {
        Self { modules, driver, times: Arc::default() }
    }

    pub(super) fn into_times(self) -> ModuleTimes {
        std::mem::take(&mut *self.times.lock())
    }
}

impl Modules for TimedModules<'_> {
    fn load(
        &self,
        hash: ModuleHash,
        code: &[u8],
        limits: &ModuleLimits,
    ) -> Result<Result<Manifest, ModuleRejection>, Fault> {
        self.modules.load(hash, code, limits)
    }

    fn is_loaded(&self, hash: ModuleHash) -> bool {
        self.modules.is_loaded(hash)
    }

    fn level_max(&self) -> u32 {
        self.modules.level_max()
    }

    fn instantiate(
        &self,
        hash: ModuleHash,
        limits: &ModuleLimits,
    ) -> Result<Box<dyn Instance>, Fault> {
        let instance = self.modules.instantiate(hash, limits)?;
        self.times.lock().module = Some(hash);
        let (driver, times) = (self.driver.clone(), Arc::clone(&self.times));
        Ok(Box::new(TimedInstance { instance, driver, times }))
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
        let (operation, began) = (context.operation(), self.driver.now());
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
