//! Faults of the modules on one node.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Condvar, Mutex};

use quorate_core::context::CallContext;
use quorate_core::module::{
    CallResult, Export, Instance, Manifest, ModuleHash, ModuleLimits, ModuleRejection, Modules,
};
use quorate_core::state::Fault;

#[derive(Debug, Default)]
pub struct ModuleFaults {
    /// Calls with this text in their input panic.
    pub panic_text: Mutex<Option<&'static [u8]>>,
    /// Calls whose input ends with the first text get the second text instead.
    pub replaced_input: Mutex<Option<[&'static [u8]; 2]>>,
    /// This module is rejected, as by a release with other rules.
    pub rejected_code: Mutex<Option<Vec<u8>>>,
    /// Number of instantiations that fail.
    pub instance_faults: AtomicU32,
    /// Number of compilations that fail.
    pub compile_faults: AtomicU32,
    /// Newest engine level of this node. 0 means the level of the engine.
    pub level_max: AtomicU32,
    is_blocked: Mutex<bool>,
    unblocked: Condvar,
}

impl ModuleFaults {
    /// Returns true and decrements the counter, unless it is 0.
    fn take_one(faults: &AtomicU32) -> bool {
        let decrement = |left: u32| left.checked_sub(1);
        faults.fetch_update(Ordering::Relaxed, Ordering::Relaxed, decrement).is_ok()
    }

    /// Blocks all calls, or lets them continue.
    pub fn block_calls(&self, is_blocked: bool) {
        *self.is_blocked.lock().unwrap() = is_blocked;
        self.unblocked.notify_all();
    }
}

#[derive(Debug)]
pub struct FaultyModules {
    pub modules: Arc<dyn Modules>,
    pub faults: Arc<ModuleFaults>,
}

impl Modules for FaultyModules {
    fn load(
        &self,
        hash: ModuleHash,
        code: &[u8],
        limits: &ModuleLimits,
    ) -> Result<Result<Manifest, ModuleRejection>, Fault> {
        if ModuleFaults::take_one(&self.faults.compile_faults) {
            return Err(Fault::new("out of memory for the compiler"));
        }
        if self.faults.rejected_code.lock().unwrap().as_deref() == Some(code) {
            let detail = "not allowed".to_owned();
            return Ok(Err(ModuleRejection { code: "module-strict", detail }));
        }
        self.modules.load(hash, code, limits)
    }

    fn is_loaded(&self, hash: ModuleHash) -> bool {
        // A loaded module would not be compiled, so the fault would not happen.
        self.faults.compile_faults.load(Ordering::Relaxed) == 0 && self.modules.is_loaded(hash)
    }

    fn level_max(&self) -> u32 {
        match self.faults.level_max.load(Ordering::Relaxed) {
            0 => self.modules.level_max(),
            level => level,
        }
    }

    fn instantiate(
        &self,
        hash: ModuleHash,
        limits: &ModuleLimits,
    ) -> Result<Box<dyn Instance>, Fault> {
        if ModuleFaults::take_one(&self.faults.instance_faults) {
            return Err(Fault::new("out of memory for an instance"));
        }
        let instance = self.modules.instantiate(hash, limits)?;
        Ok(Box::new(FaultyInstance { instance, faults: Arc::clone(&self.faults) }))
    }
}

#[derive(Debug)]
struct FaultyInstance {
    instance: Box<dyn Instance>,
    faults: Arc<ModuleFaults>,
}

impl Instance for FaultyInstance {
    fn call(
        &mut self,
        export: Export,
        input: &[u8],
        fuel: u64,
        context: &mut CallContext,
    ) -> Result<CallResult, Fault> {
        let panic_text = *self.faults.panic_text.lock().unwrap();
        if let Some(text) = panic_text {
            let has_text = input.windows(text.len()).any(|window| window == text);
            assert!(!has_text, "the engine is broken");
        }
        let is_blocked = self.faults.is_blocked.lock().unwrap();
        drop(self.faults.unblocked.wait_while(is_blocked, |is_blocked| *is_blocked));
        let replaced_input = *self.faults.replaced_input.lock().unwrap();
        let input = match replaced_input {
            Some([before, after]) if input.ends_with(before) => {
                let start = &input[..input.len() - before.len()];
                &[start, after].concat()
            }
            _ => input,
        };
        self.instance.call(export, input, fuel, context)
    }
}
