//! Measures how long the module runs for each operation of an entry. The state machine, `core`, has no clock, so this
//! wraps the instances that `core` calls. The times feed the metrics of each function.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_core::context::CallContext;
use quorate_core::module::{
    CallResult, Export, Instance, ModuleHash, ModuleReturn, Modules, Trap, WithInstances,
};
use quorate_core::state::Fault;
use quorate_runtime::drive::{Driver, Instant};

/// The work of the module for one entry.
#[derive(Debug, Clone, Default)]
pub struct ModuleTimes {
    /// The module that ran last. An entry with commands runs only one.
    pub module: Option<ModuleHash>,
    /// Has each operation that called the module, in the order of the entry.
    pub operations: Vec<OperationRun>,
}

/// The calls of the module for one operation.
#[derive(Debug, Clone, Copy)]
pub struct OperationRun {
    pub position: u32,
    /// The start of the first call, which may precede the commit of the entry.
    pub began: Instant,
    /// The time of all calls.
    pub took: Duration,
    /// The fuel of the costliest call. A call is repeated after a trap, so a sum could exceed the limit.
    pub fuel: u64,
    /// The failure of the last call.
    pub failure: Option<CallFailure>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallFailure {
    ApplicationError { code: u32 },
    Trapped(Trap),
}

impl CallFailure {
    pub fn of(outcome: &Result<ModuleReturn, Trap>) -> Option<Self> {
        match outcome {
            Ok(ModuleReturn::Success(_) | ModuleReturn::NextStep(_)) => None,
            Ok(ModuleReturn::ApplicationError { code, .. }) => {
                Some(Self::ApplicationError { code: *code })
            }
            Err(trap) => Some(Self::Trapped(*trap)),
        }
    }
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
        let result = self.instance.call(export, input, fuel, context)?;
        let took = self.driver.now().saturating_duration_since(began);
        // A conversion only helps to recognise a repeat, whose function does not run.
        if let Some(operation) = operation
            && export != Export::PayloadToJson
        {
            let operations = &mut self.times.lock().operations;
            let failure = CallFailure::of(&result.outcome);
            let position = operation.position;
            let mut run = OperationRun { position, began, took, fuel: result.fuel, failure };
            if let Some(earlier) = operations.pop_if(|last| last.position == run.position) {
                run.began = earlier.began;
                run.took += earlier.took;
                run.fuel = run.fuel.max(earlier.fuel);
            }
            operations.push(run);
        }
        Ok(result)
    }
}
