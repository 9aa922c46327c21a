//! Reacts to applied entries that store or activate modules.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::apply::EntryResult;
use quorate_core::entry::{Entry, Operation};
use quorate_core::module::ModuleHash;
use quorate_core::query;
use quorate_core::records::NotActivated;
use quorate_core::result::OperationResult;
use quorate_core::state::Fault;
use quorate_raft::machine::{ApplyObserver, ApplyStatus};
use quorate_runtime::metrics::Metrics;
use quorate_storage::state::StateStore;

use crate::activation::hook;
use crate::compile::loader::Loader;
use crate::log::{FailedActivation, ModuleLog};

/// Starts the compilation of new modules, and records failed activations. Runs on every node, not
/// only on the leader.
#[derive(Debug)]
pub struct ModuleObserver {
    pub state: StateStore,
    pub loader: Loader,
    pub module_log: ModuleLog,
    pub apply_status: Arc<ApplyStatus>,
    pub metrics: Arc<Metrics>,
}

impl ApplyObserver for ModuleObserver {
    fn entry_applied(
        &self,
        entry: &[u8],
        applied: &EntryResult,
        elapsed: Duration,
    ) -> Result<(), Fault> {
        for result in &applied.results {
            match result {
                OperationResult::Stored => self.loader.look(),
                OperationResult::Activated { hash } => {
                    tracing::info!(index = applied.index, module = %hash, "module activated");
                    self.apply_status.set_first_module_refused(None);
                    self.metrics.count_upgrade("activated", elapsed);
                }
                OperationResult::Stepped { next } => {
                    tracing::debug!(index = applied.index, ?next, "migration continues");
                }
                // Another leader has activated a module before.
                OperationResult::NotActivated(NotActivated::NotExpected) => {}
                OperationResult::NotActivated(why) => {
                    self.not_activated(why, entry, applied.index, elapsed)?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn snapshot_installed(&self) {
        self.loader.look();
    }
}

impl ModuleObserver {
    fn not_activated(
        &self,
        why: &NotActivated,
        entry: &[u8],
        index: u64,
        elapsed: Duration,
    ) -> Result<(), Fault> {
        let active = query::active_module(&*self.state.view())?.map(|active| active.hash);
        let candidate = self.candidate(entry)?;
        let message = why.explain(candidate.map_or("", |(_, hook)| hook));
        tracing::error!(index, why = %message, "module not activated");
        if active.is_none() {
            self.apply_status.set_first_module_refused(Some(message.clone()));
        }
        if let Some((module, _)) = candidate {
            let code = why.slug();
            self.metrics.count_upgrade(code, elapsed);
            let failed = FailedActivation { index, module, code, message, lines: Vec::new() };
            // A downgrade may fail in the active module.
            let first_line = self.module_log.count_before(index);
            self.module_log.add_failed_activation(failed, active, first_line);
        }
        Ok(())
    }

    /// Returns the module that an entry was to activate, and the function that was called for it.
    /// Such an entry has only one operation.
    fn candidate(&self, entry: &[u8]) -> Result<Option<(ModuleHash, &'static str)>, Fault> {
        let entry = Entry::decode(entry).ok();
        let operation = entry.and_then(|mut entry| entry.operations.pop());
        let module = match &operation {
            Some(
                Operation::Activate { hash, .. }
                | Operation::ActivateDescribed { hash, .. }
                | Operation::ActivateVerified { hash, .. }
                | Operation::Reinstall { hash, .. },
            ) => Some(*hash),
            // A failed migration is being undone now, and the state still names its module.
            Some(Operation::MigrationStep { .. }) => {
                let migration = query::migration(&*self.state.view())?;
                migration.map(|migration| migration.next.hash)
            }
            _ => None,
        };
        Ok(module.zip(operation.as_ref().map(hook)))
    }
}
