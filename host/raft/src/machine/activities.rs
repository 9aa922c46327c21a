//! Records the two kinds of long work during which a healthy node applies no entry: it compiles a module, or receives a
//! snapshot. `host/node/src/stalls.rs` tells them from a stall.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use quorate_core::module::{
    Instance, Manifest, ModuleHash, ModuleLimits, ModuleRejection, Modules,
};
use quorate_core::state::Fault;

/// Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct Activities(Arc<Counters>);

#[derive(Debug, Default)]
struct Counters {
    running_compilations: AtomicU64,
    snapshot_steps: AtomicU64,
}

/// The node counts as compiling until this is dropped.
#[derive(Debug)]
pub struct RunningCompilation(Arc<Counters>);

impl Drop for RunningCompilation {
    fn drop(&mut self) {
        self.0.running_compilations.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Activities {
    /// Wraps `modules` for a caller that log entries wait for, so that its compilations are recorded.
    pub fn recording(&self, modules: Arc<dyn Modules>) -> Arc<dyn Modules> {
        Arc::new(RecordedModules { modules, activities: self.clone() })
    }

    pub fn begin_compilation(&self) -> RunningCompilation {
        self.0.running_compilations.fetch_add(1, Ordering::Relaxed);
        RunningCompilation(Arc::clone(&self.0))
    }

    pub fn is_compiling(&self) -> bool {
        self.0.running_compilations.load(Ordering::Relaxed) > 0
    }

    /// Returns a number that grows while a snapshot is received and stored. Returns `None` if the node has applied an
    /// entry or installed a snapshot since the last step.
    pub fn snapshot_steps(&self) -> Option<u64> {
        Some(self.0.snapshot_steps.load(Ordering::Relaxed)).filter(|steps| *steps > 0)
    }

    /// Only the first offer is a step, because a leader repeats it for as long as the transfer fails.
    pub(crate) fn note_snapshot_offer(&self) {
        self.0.snapshot_steps.fetch_max(1, Ordering::Relaxed);
    }

    pub(crate) fn note_snapshot_step(&self) {
        self.0.snapshot_steps.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn note_applied(&self) {
        self.0.snapshot_steps.store(0, Ordering::Relaxed);
    }
}

#[derive(Debug)]
struct RecordedModules {
    modules: Arc<dyn Modules>,
    activities: Activities,
}

impl Modules for RecordedModules {
    fn load(
        &self,
        hash: ModuleHash,
        code: &[u8],
        limits: &ModuleLimits,
    ) -> Result<Result<Manifest, ModuleRejection>, Fault> {
        let _compilation = (!self.is_loaded(hash)).then(|| self.activities.begin_compilation());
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
        self.modules.instantiate(hash, limits)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOADED: ModuleHash = ModuleHash([1; 32]);

    /// Fails each load, with a message that says whether the node counts as compiling.
    #[derive(Debug)]
    struct Witness(Activities);

    impl Modules for Witness {
        fn load(
            &self,
            _: ModuleHash,
            _: &[u8],
            _: &ModuleLimits,
        ) -> Result<Result<Manifest, ModuleRejection>, Fault> {
            Err(Fault::new(self.0.is_compiling().to_string()))
        }

        fn is_loaded(&self, hash: ModuleHash) -> bool {
            hash == LOADED
        }

        fn level_max(&self) -> u32 {
            1
        }

        fn instantiate(&self, _: ModuleHash, _: &ModuleLimits) -> Result<Box<dyn Instance>, Fault> {
            Err(Fault::new("there are none"))
        }
    }

    #[test]
    fn node_compiles_only_while_it_loads_a_new_module() {
        let activities = Activities::default();
        let modules = activities.recording(Arc::new(Witness(activities.clone())));
        for (hash, expected) in [(ModuleHash([2; 32]), "true"), (LOADED, "false")] {
            let fault = modules.load(hash, &[], &ModuleLimits::default()).unwrap_err();
            assert_eq!(fault.message, expected);
            assert!(!activities.is_compiling());
        }
    }
}
