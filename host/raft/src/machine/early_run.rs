//! Lets a leader run an entry while the entry is being replicated, so that its results are ready at the commit.
//!
//! `core` only computes: nothing is written or answered until Raft has committed the entry. If a new leader replaces the
//! entry, the computed result is dropped. Only the lines that the module has logged remain.
//!
//! Publishing a few writes takes less time than waking a thread. So the task that learns of the commit publishes them
//! itself, and the apply thread wakes only once for such an entry.

use std::sync::Arc;

use openraft::entry::EntryPayload;
use parking_lot::Mutex;
use quorate_core::result::OperationResult;
use quorate_core::state::Fault;
use quorate_storage::log::LogStore;

use super::known_splits::KnownSplits;
use super::{Applier, ApplyStatus, Execution, catch_panic};
use crate::encoding::to_raft_entry;
use crate::types::{Entry, LogId};

/// Limits of an entry that an async task publishes.
const QUICK_OPERATIONS_MAX: usize = 16;
const QUICK_WRITES_MAX: usize = 64;

/// The outcome of an entry that may not be committed yet.
#[derive(Debug)]
pub(super) struct EarlyRun {
    log_id: LogId,
    /// A fault stops the node only if the entry is committed.
    execution: Result<Execution, Fault>,
}

/// Holds an early run until its entry is committed. Clones share it.
#[derive(Debug, Clone, Default)]
pub(super) struct LastEarlyRun(Arc<Mutex<Option<EarlyRun>>>);

impl LastEarlyRun {
    pub(super) fn set(&self, run: Option<EarlyRun>) {
        *self.0.lock() = run;
    }

    pub(super) fn take(&self) -> Option<EarlyRun> {
        self.0.lock().take()
    }

    /// Takes the run if it is that of `committed`, and is quick to publish.
    pub(super) fn take_if_quick(&self, committed: &Entry) -> Option<EarlyRun> {
        self.0.lock().take_if(|run| run.log_id == committed.log_id && run.is_quick_to_publish())
    }
}

/// Waits until `log` has the entry at `index`, and all earlier entries are applied. Returns `None` if the entry cannot
/// be read. Cancel-safe.
pub(super) async fn wait_for_entry(
    log: &LogStore,
    status: &ApplyStatus,
    index: u64,
) -> Option<Entry> {
    // In this order, applying an entry wakes the thread only if there is another to run.
    log.wait_for_entry(index).await;
    // The sender cannot be gone: `status` owns it.
    let _ = status.applied().wait_for(|applied| *applied + 1 >= index).await;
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

    /// Returns true if an async task may publish this run, because it is small, and publishing it reads no data.
    pub(super) fn is_quick_to_publish(&self) -> bool {
        let Ok(Execution { result, .. }) = &self.execution else { return false };
        let is_call = |operation: &OperationResult| {
            matches!(operation, OperationResult::Responded { .. } | OperationResult::Fired)
        };
        result.results.len() <= QUICK_OPERATIONS_MAX
            && result.writes.len() <= QUICK_WRITES_MAX
            && result.results.iter().all(is_call)
            && !KnownSplits::may_change_with(result)
    }

    /// Returns the outcome if `committed` is the entry that has run. In Raft, entries with the same id are equal, and so
    /// are all entries before them.
    pub(super) fn outcome_for(self, committed: &Entry) -> Option<Result<Execution, Fault>> {
        if self.log_id == committed.log_id { Some(self.execution) } else { None }
    }
}
