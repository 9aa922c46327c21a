//! Checks an invariant of the simulation: all nodes have the same state after a log entry.

use std::collections::BTreeMap;

use super::CheckResult;

#[derive(Default)]
pub struct StateSafety {
    /// State hash by log index.
    hashes: BTreeMap<u64, [u8; 32]>,
}

impl StateSafety {
    /// Compares the state hash of node `id` at `index` with the first one that was seen there.
    pub fn observe(&mut self, id: u64, index: u64, hash: [u8; 32]) -> CheckResult {
        let known = *self.hashes.entry(index).or_insert(hash);
        if known == hash {
            return Ok(());
        }
        Err(format!("state machine safety: node {id} has a different hash at index {index}"))
    }
}
