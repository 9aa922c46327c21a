//! The rules for a new cluster that begins with the data of an old one, as after a restore or a repair.
//!
//! The old cluster may still run, and so may the other clusters of its splits. So the new cluster forgets their
//! addresses, and cancels an unfinished split.
//!
//! The exception is a cluster that [awaits the decision](Split::awaits_decision) of partition 1. If partition 1 has
//! switched, a source that cancelled could never join the others, and a target would delete the only copy of its rows.
//! Such a cluster keeps waiting, unless the operator passes on the [`Decision`].

use std::sync::Arc;

use super::{Phase, Role, Split, SplitAction, SplitOperation, SplitStatus, views};
use crate::state::StateView;

/// The end of a split, as partition 1 has decided it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    Undo,
    Switch,
}

impl Decision {
    /// Returns the decision on `split`, if partition 1 is restored with the status `first`. Returns `None` if the
    /// cluster cannot follow the switch of partition 1, because it is not ready in the same attempt.
    pub fn of(first: &SplitStatus, split: &Split) -> Option<Self> {
        let Some(switched) = first.past.iter().find(|past| past.plan.id == split.plan.id) else {
            return Some(Self::Undo);
        };
        let can_follow = split.phase == Phase::Ready && split.attempt == switched.attempt;
        if can_follow { Some(Self::Switch) } else { None }
    }

    pub fn operation(self, split: &Split) -> SplitOperation {
        let action = match self {
            Self::Undo => SplitAction::Cancel,
            Self::Switch => SplitAction::Switch { attempt: split.attempt },
        };
        SplitOperation { id: split.plan.id, action }
    }

    /// Returns the data that the module will see after the operation. `state` must not be that of a target which undoes
    /// the split.
    pub fn data(self, split: &Split, state: Arc<dyn StateView>) -> Arc<dyn StateView> {
        let is_hidden = self == Self::Switch && split.role == Role::Source;
        if is_hidden { views::staying_half(state) } else { state }
    }
}

impl Split {
    /// Returns true if the cluster is ready, and cannot know whether partition 1 has switched.
    pub fn awaits_decision(&self) -> bool {
        let is_first_source = self.role == Role::Source && self.plan.partition == 1;
        self.phase == Phase::Ready && !is_first_source
    }
}

/// Returns the next operation that a new cluster must apply before it serves clients, or `None` if none is left.
pub fn next_operation(status: &SplitStatus) -> Option<SplitOperation> {
    if let Some(split) = status.unfinished().filter(|split| !split.awaits_decision()) {
        return Some(Decision::Undo.operation(split));
    }
    let past = status.past.iter().map(|past| &past.plan);
    let mut plans = past.chain(status.unfinished().map(|split| &split.plan));
    let with_addresses = plans.find(|plan| !plan.http.is_empty())?;
    Some(SplitOperation {
        id: with_addresses.id,
        action: SplitAction::Announce { http: Vec::new() },
    })
}
