//! Checks Raft's Log Matching: if two logs have an entry with the same index and term, they are equal up to this entry.
//!
//! It is enough to compare each entry and the term of the entry before it. The rest follows by induction.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};

use quorate_storage::LogPosition;
use quorate_storage::log::LogEntry;

use super::CheckResult;

/// Maps the index of each entry to `(term, digest)`. The *digest* is a hash of the encoded entry.
pub type Log = BTreeMap<u64, (u64, u64)>;

#[derive(Default)]
pub struct LogMatching {
    /// Each entry that any node has had, by term and index.
    entries: BTreeMap<(u64, u64), KnownEntry>,
    /// The log of each running node.
    logs: BTreeMap<u64, Log>,
    /// Stands in for the log of a node that was not checked yet.
    empty: Log,
}

#[derive(Clone, Copy)]
struct KnownEntry {
    digest: u64,
    /// `None` until the entry was seen in a log that also has the entry before it.
    previous_term: Option<u64>,
}

impl LogMatching {
    /// Returns the log of a node at its last check.
    pub fn log(&self, id: u64) -> &Log {
        self.logs.get(&id).unwrap_or(&self.empty)
    }

    /// Forgets the log of a node that has stopped, because a crash may have lost its last entries.
    pub fn node_ended(&mut self, id: u64) {
        self.logs.remove(&id);
    }

    /// Checks the last entries of the log of node `id`. `first` is the index at which the whole log starts.
    pub fn observe(&mut self, id: u64, entries: &[LogEntry], first: u64) -> CheckResult {
        let log = self.logs.entry(id).or_default();
        // Keep only the entries from `first` on. The node has purged the earlier ones.
        *log = log.split_off(&first);
        let Some(begin) = entries.first().map(|entry| entry.position.index) else {
            return Ok(());
        };
        // Keep only the entries before `begin`. `entries` replaces the rest, which the node may have overwritten.
        log.split_off(&begin);
        for entry in entries {
            let LogPosition { term, index } = entry.position;
            let digest = digest(entry);
            let previous_entry = index.checked_sub(1).and_then(|previous| log.get(&previous));
            let previous_term = previous_entry.map(|(previous_term, _)| *previous_term);
            log.insert(index, (term, digest));
            let observed = KnownEntry { digest, previous_term };
            let known = self.entries.entry((term, index)).or_insert(observed);
            known.check_and_complete(observed, id, term, index)?;
        }
        Ok(())
    }
}

impl KnownEntry {
    /// Compares the entry with node `id`'s copy of it, and learns the previous term from that copy.
    fn check_and_complete(&mut self, copy: Self, id: u64, term: u64, index: u64) -> CheckResult {
        if self.digest != copy.digest {
            return Err(format!(
                "log matching: node {id} has a different entry {index} of term {term}"
            ));
        }
        let before = copy.previous_term;
        let known_before = self.previous_term;
        if known_before.is_none() {
            self.previous_term = before;
        } else if before.is_some() && before != known_before {
            return Err(format!(
                "log matching: the entry before {index} of term {term} has term {before:?} on \
                 node {id}, but {known_before:?} on another node"
            ));
        }
        Ok(())
    }
}

fn digest(entry: &LogEntry) -> u64 {
    let mut encoded = Vec::new();
    entry.encode(&mut encoded);
    // This hasher has no random keys, so equal entries get equal digests.
    let mut hasher = DefaultHasher::new();
    hasher.write(&encoded);
    hasher.finish()
}
