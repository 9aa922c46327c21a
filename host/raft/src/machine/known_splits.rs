//! A summary of the cluster's splits, which a node keeps in memory because each request needs it.
//!
//! A split doubles the partitions of a service: a running cluster, the *source*, gives half of its keys to a new one,
//! the *target*. The *switch* is the log entry from which a cluster has only its half ([`quorate_core::split`]).

use quorate_core::apply::EntryResult;
use quorate_core::keys;
use quorate_core::library::{place_key, stored_place, unused_key};
use quorate_core::split::{self, PastSplit, Phase, Role};
use quorate_core::state::{Fault, StateView};

/// The running split and the past ones. The summary leaves out the progress of the copy, so it changes only a few times
/// in each split.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KnownSplits {
    pub running: Option<RunningSplit>,
    /// The oldest comes first.
    pub past: Vec<PastSplit>,
    /// True if the cluster is one of several partitions, whether by a split or from its beginning.
    pub is_one_of_several: bool,
    /// True if the cluster has no place, and may become one of several partitions with any entry.
    pub awaits_place: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RunningSplit {
    pub role: Role,
    pub phase: Phase,
    /// The number of the last *freeze*, in which the source holds back commands to prepare for the switch.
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
        let place = stored_place(state)?;
        let awaits_place = place.is_none() && state.get(&unused_key())?.is_some();
        let is_one_of_several = place.is_some_and(|place| place.count > 1);
        Ok(Self { running, past: split::past(state)?, is_one_of_several, awaits_place })
    }

    /// Returns true if an applied entry can have changed the summary.
    pub(super) fn may_change_with(applied: &EntryResult) -> bool {
        applied.writes.contains_key(keys::SPLIT)
            || applied.writes.contains_key(keys::PAST_SPLITS)
            || applied.writes.contains_key(place_key().as_slice())
            || applied.writes.contains_key(unused_key().as_slice())
    }

    /// Returns how many partitions the service had at the log entry `index`, or `None` if no split had switched by
    /// then. For example, after a split from 2 to 4 that switched at entry 10, this is 4 from index 10 on.
    ///
    /// A target returns the new number even before its switch, because it never has more than its half.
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

    /// Returns true for a target that has not switched, and so must answer no query. Even in the phase `Ready` it may
    /// lack data, because its source can abandon the attempt and run commands again.
    pub fn lacks_data(&self) -> bool {
        self.running.is_some_and(|split| split.role == Role::Target)
    }
}
