//! Lets a leader run an entry while the entry is being replicated, so that its results are ready at the commit.
//!
//! `core` only computes: nothing is written or answered until Raft has committed the entry. If a new leader replaces the
//! entry, the computed result is dropped. Only the lines that the module has logged remain.

use openraft::entry::EntryPayload;
use quorate_core::state::Fault;
use quorate_storage::log::LogStore;

use super::{Applier, Execution, catch_panic};
use crate::encoding::to_raft_entry;
use crate::types::{Entry, LogId};

/// The outcome of an entry that may not be committed yet.
pub(super) struct EarlyRun {
    log_id: LogId,
    /// A fault stops the node only if the entry is committed.
    execution: Result<Execution, Fault>,
}

/// Waits until `log` has the entry at `index`. Returns `None` if it cannot be read. Cancel-safe.
pub(super) async fn wait_for_entry(log: &LogStore, index: u64) -> Option<Entry> {
    log.wait_for_entry(index).await;
    let entry = log.read(index..index + 1).await.ok()?.pop()?;
    to_raft_entry(entry).ok()
}

impl EarlyRun {
    /// Runs the entry that follows the applied ones. Returns `None` for an entry that must wait for its commit.
    pub(super) fn of(entry: &Entry, applier: &Applier) -> Option<Self> {
        let EntryPayload::Normal(bytes) = &entry.payload else { return None };
        // An activation does not run early. It may compile a module for seconds, and the reason for its failure is
        // taken from the lines that the module logs. Those lines would remain even if a new leader replaced the entry.
        if quorate_core::entry::Entry::may_activate_module(&bytes.0) {
            return None;
        }
        let log_id = entry.log_id;
        let view = applier.state.view();
        // A snapshot may have replaced the state.
        if view.applied_index() + 1 != log_id.index {
            return None;
        }
        let execution = catch_panic(log_id.index, || applier.execute(view, log_id.index, &bytes.0));
        Some(Self { log_id, execution })
    }

    /// Returns the outcome if `committed` is the entry that has run. In Raft, entries with the same id are equal, and so
    /// are all entries before them.
    pub(super) fn outcome_for(self, committed: &Entry) -> Option<Result<Execution, Fault>> {
        if self.log_id == committed.log_id { Some(self.execution) } else { None }
    }
}
