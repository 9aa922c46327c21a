//! Checks *replicated time*: the timestamp that the leader gives each log entry, and that the module sees as its clock.
//!
//! - Equal states have the same time.
//! - The time grows with each change of the state.
//! - The time is not ahead of all *good* wall clocks. The simulation picks one node whose clock it sets wrong on
//!   purpose. The clocks of all other nodes are good.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::CheckResult;

#[derive(Default)]
pub struct ReplicatedTime {
    /// Time by state hash.
    times: BTreeMap<[u8; 32], u64>,
    /// Last time and state hash of each node.
    last: BTreeMap<u64, (u64, [u8; 32])>,
    /// Returns the time of the fastest good wall clock.
    good_clock: Option<Arc<dyn Fn() -> u64 + Send + Sync>>,
}

/// Replicated time may be this far ahead of the fastest good clock. Nodes learn each other's clocks over the network,
/// with some error, and entries of the same moment still get ascending times.
const TOLERANCE_US: u64 = 300_000;

impl ReplicatedTime {
    pub fn set_good_clock(&mut self, wall_us: Arc<dyn Fn() -> u64 + Send + Sync>) {
        self.good_clock = Some(wall_us);
    }

    /// Forgets the last state of a node, because the node may restart with an older one.
    pub fn node_ended(&mut self, id: u64) {
        self.last.remove(&id);
    }

    /// Checks the time in a node's state, whose hash is `hash`.
    pub fn observe(&mut self, id: u64, time_us: u64, hash: [u8; 32]) -> CheckResult {
        let known = *self.times.entry(hash).or_insert(time_us);
        if known != time_us {
            return Err(format!(
                "replicated time: node {id} has {time_us} with a state that has {known} elsewhere"
            ));
        }

        let previous_state = self.last.insert(id, (time_us, hash));
        if let Some((before_us, before_hash)) = previous_state
            && before_hash != hash
            && before_us >= time_us
        {
            return Err(format!("replicated time of node {id} went from {before_us} to {time_us}"));
        }

        let Some(good_clock) = &self.good_clock else { return Ok(()) };
        let good_us = good_clock();
        if time_us > good_us.saturating_add(TOLERANCE_US) {
            return Err(format!(
                "replicated time: node {id} is {} us ahead of all correct clocks",
                time_us - good_us
            ));
        }
        Ok(())
    }
}
