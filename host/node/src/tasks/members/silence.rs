//! Finds the members that have not answered this leader for a given time.
//!
//! Raft knows when each member last answered. That is not enough: a new leader has not heard from anybody yet. So a
//! member counts as silent only if this leader has also been calling it for the whole time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_raft::types::NodeId;
use quorate_runtime::drive::Instant;

use crate::context::NodeContext;

/// Clones share their state.
#[derive(Debug, Clone, Default)]
pub(crate) struct SilenceTracker(Arc<Mutex<CalledMembers>>);

#[derive(Debug, Default)]
struct CalledMembers {
    term: u64,
    /// The time since which this node has called each member, as the leader of `term`.
    since: BTreeMap<NodeId, Instant>,
}

impl SilenceTracker {
    /// Records new members and new terms. Call this regularly.
    pub(super) fn update(&self, node: &NodeContext) {
        let leadership = node.consensus.leadership();
        let now = node.driver.now();
        let members = node.consensus.members();
        let mut called = self.0.lock();
        if !leadership.is_leader || called.term != leadership.term {
            called.term = leadership.term;
            called.since.clear();
        }
        if leadership.is_leader {
            called.since.retain(|member, _| members.contains_key(member));
            for member in members.into_keys() {
                called.since.entry(member).or_insert(now);
            }
        }
    }

    /// Returns the members that this leader has called for the time `silence`, without getting an answer.
    pub(super) fn silent_members(&self, node: &NodeContext, silence: Duration) -> BTreeSet<NodeId> {
        let now = node.driver.now();
        let term = node.consensus.leadership().term;
        let answering = node.consensus.answering(silence);
        let called = self.0.lock();
        // `update` has not run in this term yet, so the times are those of an earlier term.
        if called.term != term {
            return BTreeSet::new();
        }
        let mut silent = BTreeSet::new();
        for (&member, &since) in &called.since {
            let was_called_long_enough = now.saturating_duration_since(since) >= silence;
            if was_called_long_enough && member != node.id() && !answering.contains(&member) {
                silent.insert(member);
            }
        }
        silent
    }
}
