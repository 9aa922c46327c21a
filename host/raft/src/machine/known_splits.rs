//! A summary of the cluster's splits, which a node keeps in memory because each request needs it.
//!
//! A split doubles the partitions of a service: a running cluster, the *source*, gives half of its keys to a new one,
//! the *target*. The *switch* is the log entry from which a cluster has only its half ([`quorate_core::split`]).

use quorate_core::apply::EntryResult;
use quorate_core::keys;
use quorate_core::split::{self, PastSplit, Phase, Role};
use quorate_core::state::{Fault, StateView};

/// Leaves out the progress of the copy, so the value changes only a few times in each split.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KnownSplits {
    pub running: Option<RunningSplit>,
    /// The oldest comes first.
    pub past: Vec<PastSplit>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RunningSplit {
    pub role: Role,
    pub phase: Phase,
    /// The number of the last freeze.
    pub attempt: u32,
    /// The number of partitions before the split.
    pub count: u32,
}

impl KnownSplits {
    /// # Errors
    /// If the state cannot be read.
    pub fn read(state: &dyn StateView) -> Result<Self, Fault> {
        let running = split::current(state)?.map(|split| RunningSplit {
            role: split.role,
            phase: split.phase,
            attempt: split.attempt,
            count: split.plan.count,
        });
        Ok(Self { running, past: split::past(state)? })
    }

    /// Returns true if an applied entry can have changed the summary.
    pub(super) fn may_change_with(applied: &EntryResult) -> bool {
        applied.writes.contains_key(keys::SPLIT) || applied.writes.contains_key(keys::PAST_SPLITS)
    }

    /// Returns the number of partitions to which the data at the log entry `index` belongs, if a split has set that
    /// number. A target has only its half from the beginning.
    pub fn count_at(&self, index: u64) -> Option<u32> {
        if let Some(RunningSplit { role: Role::Target, count, .. }) = self.running {
            return Some(2 * count);
        }
        let newest = self.past.iter().rfind(|past| past.index <= index)?;
        Some(2 * newest.plan.count)
    }

    /// Returns true if no command can run before the switch, unless the split is given up.
    pub fn awaits_switch(&self) -> bool {
        self.running.is_some_and(|split| {
            split.role == Role::Target || matches!(split.phase, Phase::Sealed | Phase::Ready)
        })
    }

    /// Returns true for a target that has not switched, and so must answer no query. Even a ready one may lack data,
    /// because its source can thaw and run commands again.
    pub fn lacks_data(&self) -> bool {
        self.running.is_some_and(|split| split.role == Role::Target)
    }
}
