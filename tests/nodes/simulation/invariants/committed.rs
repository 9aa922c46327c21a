//! Checks an invariant of the simulation: all nodes commit the same entry at an index, and never lose it.
//!
//! A [`Log`] has the term and the *digest*, a hash, of each entry by its index. `id` is the id of a node.

use std::collections::BTreeMap;

use quorate_storage::LogPosition;

use super::CheckResult;
use super::log_matching::Log;

#[derive(Default)]
pub struct Committed {
    /// Committed entries of all nodes.
    entries: Log,
    /// Last committed entry of each running node.
    known: BTreeMap<u64, LogPosition>,
}

impl Committed {
    /// Returns the highest commit index of all nodes.
    pub fn last_index(&self) -> u64 {
        self.entries.last_key_value().map_or(0, |(index, _)| *index)
    }

    /// Returns the committed entries of all terms before `term`, each as its index, and its term and digest.
    pub fn before_term(&self, term: u64) -> impl Iterator<Item = (u64, (u64, u64))> + '_ {
        let entries = self.entries.iter().map(|(index, entry)| (*index, *entry));
        entries.filter(move |(_, (entry_term, _))| *entry_term < term)
    }

    /// Forgets the commit index of a node, because it need not be durable.
    pub fn node_ended(&mut self, id: u64) {
        self.known.remove(&id);
    }

    /// Checks the log of a node up to its last committed entry.
    pub fn observe(&mut self, id: u64, committed: LogPosition, log: &Log) -> CheckResult {
        let known = self.known.insert(id, committed);
        if let Some(known) = known
            && committed < known
        {
            return Err(format!("committed: node {id} went from {known:?} to {committed:?}"));
        }
        // Earlier calls have checked the entries before the last known commit.
        let begin = known.map_or(0, |known| known.index);
        for (index, entry) in log.range(begin..=committed.index) {
            let agreed = self.entries.entry(*index).or_insert(*entry);
            if agreed != entry {
                return Err(format!(
                    "committed: entry {index} has term {} on node {id}, but {} on another node",
                    entry.0, agreed.0
                ));
            }
        }
        Ok(())
    }
}
