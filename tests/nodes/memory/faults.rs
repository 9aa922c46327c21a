//! Makes the WebAssembly engine of one node fail on request.
//!
//! [`FaultyModules`] wraps the real engine (`NodeSetup::inject`). The test keeps the [`ModuleFaults`], and changes them
//! while the node runs.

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
    /// With `[old, new]`, an input that ends with `old` reaches the module with `new` at its end instead.
    pub replaced_input: Mutex<Option<[&'static [u8]; 2]>>,
    /// The module with this code is rejected, as by a release with stricter rules.
    pub rejected_code: Mutex<Option<Vec<u8>>>,
    /// This many of the next calls of the module fail.
    pub call_faults: AtomicU32,
    /// This many of the next compilations fail.
    pub compile_faults: AtomicU32,
    /// The highest engine level, a version of the engine's behaviour, that this node claims to support. 0 means the
    /// real one.
    pub level_max: AtomicU32,
    is_blocked: Mutex<bool>,
    unblocked: Condvar,
}

impl ModuleFaults {
    /// Decrements the counter and returns true. Returns false if the counter is 0.
    fn take_one(faults: &AtomicU32) -> bool {
        let decrement = |left: u32| left.checked_sub(1);
        faults.try_update(Ordering::Relaxed, Ordering::Relaxed, decrement).is_ok()
    }

    /// Blocks all calls, or lets them continue.
    pub fn block_calls(&self, is_blocked: bool) {
        *self.is_blocked.lock().unwrap() = is_blocked;
        self.unblocked.notify_all();
    }

    fn wait_while_blocked(&self) {
        let is_blocked = self.is_blocked.lock().unwrap();
        drop(self.unblocked.wait_while(is_blocked, |is_blocked| *is_blocked));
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
        if ModuleFaults::take_one(&self.faults.call_faults) {
            return Err(Fault::new("out of memory for a call"));
        }
        let panic_text = *self.faults.panic_text.lock().unwrap();
        if let Some(text) = panic_text {
            let has_text = input.windows(text.len()).any(|window| window == text);
            // This is the panic that the test has asked for.
            assert!(!has_text, "the engine is broken");
        }
        self.faults.wait_while_blocked();
        let replaced_input = *self.faults.replaced_input.lock().unwrap();
        let input = match replaced_input {
            Some([old, new]) if input.ends_with(old) => {
                let start = &input[..input.len() - old.len()];
                &[start, new].concat()
            }
            _ => input,
        };
        self.instance.call(export, input, fuel, context)
    }
}
