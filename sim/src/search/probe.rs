//! Watches the module's calls during a search, and runs them with counters if the module has some.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_core::context::{CallContext, Effect};
use quorate_core::module::{
    CallResult, Export, Instance, ModuleHash, ModuleLimits, ModuleReturn, Modules as _,
};
use quorate_core::module_input::{self, tag};
use quorate_core::state::{Fault, Value};

use super::coverage::Coverage;
use super::layout::timer_kind;
use crate::library::Library;

/// A command or hook that has succeeded.
#[derive(Debug)]
pub(super) struct SeenCall {
    pub(super) tag: u8,
    /// The key of a timer, and otherwise empty.
    pub(super) timer: Vec<u8>,
    /// `None` is a deletion.
    pub(super) writes: Vec<(Vec<u8>, Option<Value>)>,
    pub(super) effects: Vec<Effect>,
}

impl SeenCall {
    pub(super) fn has_effect(&self) -> bool {
        !self.writes.is_empty() || !self.effects.is_empty()
    }

    /// Returns true for a timer that sets another one of its kind, as a schedule does.
    pub(super) fn repeats_itself(&self) -> bool {
        let is_own = |effect: &Effect| matches!(effect, Effect::SetTimer { key, .. } if timer_kind(key) == timer_kind(&self.timer));
        self.tag == tag::TIMER && self.effects.iter().any(is_own)
    }
}

#[derive(Debug)]
pub(super) struct Probe {
    library: Arc<Library>,
    calls: Mutex<Vec<SeenCall>>,
    coverage: Mutex<Option<Coverage>>,
}

impl Probe {
    pub(super) fn new(library: &Arc<Library>, coverage: Option<Coverage>) -> Arc<Self> {
        let library = Arc::clone(library);
        Arc::new(Self { library, calls: Mutex::default(), coverage: Mutex::new(coverage) })
    }

    /// Returns a library whose instances report to this probe.
    pub(super) fn library(self: &Arc<Self>) -> Library {
        let probe = Arc::clone(self);
        self.library.with_instances(Box::new(move |hash, limits| probe.instantiate(hash, limits)))
    }

    fn instantiate(
        self: &Arc<Self>,
        hash: ModuleHash,
        limits: &ModuleLimits,
    ) -> Result<Box<dyn Instance>, Fault> {
        let lent = match &mut *self.coverage() {
            Some(coverage) if coverage.module == hash => Some(coverage.lend()?),
            _ => None,
        };
        let is_lent = lent.is_some();
        let instance = lent.map_or_else(|| self.library.instantiate(hash, limits), Ok)?;
        let probe = Arc::clone(self);
        Ok(Box::new(ProbedInstance { instance: Some(instance), probe, is_lent }))
    }

    pub(super) fn take_calls(&self) -> Vec<SeenCall> {
        std::mem::take(&mut *self.calls.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(super) fn coverage(&self) -> MutexGuard<'_, Option<Coverage>> {
        self.coverage.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Debug)]
struct ProbedInstance {
    /// `None` once the instance must be discarded, as after a trap.
    instance: Option<Box<dyn Instance>>,
    probe: Arc<Probe>,
    /// True if the instance belongs to the [`Coverage`].
    is_lent: bool,
}

impl Instance for ProbedInstance {
    fn call(
        &mut self,
        export: Export,
        input: &[u8],
        fuel: u64,
        context: &mut CallContext,
    ) -> Result<CallResult, Fault> {
        let mut instance =
            self.instance.take().ok_or_else(|| Fault::new("a trapped instance was called"))?;
        let result = instance.call(export, input, fuel, context)?;
        if !result.discard_instance {
            self.instance = Some(instance);
        }
        if matches!(export, Export::Apply | Export::UserCommand)
            && matches!(result.outcome, Ok(ModuleReturn::Success(_)))
            && let Some((tag @ tag::COMMAND..=tag::TIMER, body)) = module_input::split(input)
        {
            let writes = context.writes().map(|(key, value)| (key.to_vec(), value.cloned()));
            let timer = if tag == tag::TIMER { timer_key(body) } else { None };
            let call = SeenCall {
                tag,
                timer: timer.unwrap_or_default().to_vec(),
                writes: writes.collect(),
                effects: context.effects().to_vec(),
            };
            self.probe.calls.lock().unwrap_or_else(PoisonError::into_inner).push(call);
        }
        Ok(result)
    }
}

impl Drop for ProbedInstance {
    fn drop(&mut self) {
        if self.is_lent
            && let Some(instance) = self.instance.take()
            && let Some(coverage) = &mut *self.probe.coverage()
        {
            coverage.take_back(instance);
        }
    }
}

/// The input of a timer has its due time, the length of its key, and the key.
fn timer_key(body: &[u8]) -> Option<&[u8]> {
    let (length, rest) = body.get(8..)?.split_first_chunk()?;
    rest.get(..u32::from_le_bytes(*length) as usize)
}
