//! Sums up how often each event happened in a set of simulation runs. The long test in `mod.rs` fails if an event is so
//! rare that the runs prove nothing about it.

use std::collections::BTreeMap;
use std::fmt;

/// Each run prints its counts as JSON, in a line that has this text before them.
pub const LINE: &str = "covered: ";

/// Number of events, summed over all runs.
#[derive(Debug, Default)]
pub struct Coverage(BTreeMap<String, u64>);

/// Each event, and how often it must at least happen in [`crate::simulation::MANY_SEEDS`] runs. A name is the text that
/// the simulation passes to `Trace::count`.
///
/// A *seat* is a position in the cluster. A node that is *wiped* loses its disk, and a *successor* with a new id then
/// takes its seat. A *gathered* command is sent in one HTTP request together with another call.
const REQUIRED: [(&str, u64); 70] = [
    ("answered: add", 1_000),
    ("answered: broadcast", 500),
    ("answered: fail", 100),
    ("answered: fill", 100),
    ("answered: put", 500),
    ("answered: subscribe", 500),
    ("answered: swap", 200),
    ("answered: timer", 200),
    ("answered: trap", 100),
    ("burst of commands", 100),
    ("command sent again", 200),
    ("crash in the transfer of a snapshot", 5),
    ("election with steadily slow disks", 3),
    ("first start in a seat interrupted", 5),
    ("follower needs a snapshot", 40),
    ("follower refuses entries: apply is behind", 10),
    ("dead node replaced", 10),
    ("deploy: module-migration-failed", 5),
    ("deploy: module-state-version", 5),
    ("deploy: not-leader", 5),
    ("http: answered command repeated", 500),
    ("http: applied no", 200),
    ("http: applied unknown", 50),
    ("http: command of a user applied", 500),
    ("http: command repeated", 200),
    ("http: command repeated at a joining node", 200),
    ("http: event received", 1_000),
    ("http: gathered command applied", 500),
    ("http: given up after attempts without effect", 20),
    ("http: numbered command applied", 500),
    ("http: query answered", 1_000),
    ("http: session ended", 5),
    ("http: stream continued", 200),
    ("memtables at their limit", 1),
    ("ill leader gave way", 50),
    ("large answer received", 500),
    ("leader elected", 500),
    ("leader removed", 5),
    ("live: event", 10_000),
    ("live: index confirmed", 500),
    ("live: stream ended", 50),
    ("log purged", 1_000),
    ("module activated", 150),
    ("node added in a new seat", 10),
    ("node stopped after its disk failed", 2),
    ("outcome unknown", 5),
    ("power lost right after a confirmed revocation", 5),
    ("power lost right after a flush", 5),
    ("power lost right after a vote", 10),
    ("removed node stopped", 20),
    ("request delivered", 1_000),
    ("request delivered again", 50),
    ("request to a client sent again", 100),
    ("revocation confirmed after a snapshot", 2),
    ("revocation confirmed by all nodes", 2),
    ("seat taken", 50),
    ("seat wiped while others lag", 15),
    ("served after a pause of all followers", 8),
    ("served beside large answers", 8),
    ("served with steadily slow disks", 8),
    ("session continued", 500),
    ("session continued by another process", 50),
    ("session expired", 5),
    ("snapshot installed", 40),
    ("snapshot installed by a learner", 20),
    ("successor wiped", 5),
    ("version 1 activated", 20),
    ("voters asked whether the leader is gone", 20),
    ("voters changed", 50),
    ("voters changed by two leaders", 3),
];
/// Minimum count of each fault in [`crate::simulation::MANY_SEEDS`] runs.
const EACH_FAULT_MIN: u64 = 3;

impl Coverage {
    /// Adds the counts in the output of a run.
    pub fn add(&mut self, output: &str) {
        let lines = output.lines().filter_map(|line| line.split_once(LINE));
        for (_, counts) in lines {
            let counts: BTreeMap<String, u64> = serde_json::from_str(counts).expect("counts");
            for (event, count) in counts {
                *self.0.entry(event).or_insert(0) += count;
            }
        }
    }

    /// Panics if an event is too rare.
    pub fn check(&self) {
        let faults = crate::simulation::faults::names();
        let faults = faults.iter().map(|name| (name.as_str(), EACH_FAULT_MIN));
        let required = REQUIRED.into_iter().chain(faults);
        let count = |event: &str| self.0.get(event).copied().unwrap_or(0);
        let missing: Vec<_> = required
            .filter(|(event, min)| count(event) < *min)
            .map(|(event, min)| format!("{event}: {} of {min}", count(event)))
            .collect();
        assert!(missing.is_empty(), "too rare: {missing:#?}");
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (event, count) in &self.0 {
            writeln!(f, "{count:>8} {event}")?;
        }
        Ok(())
    }
}
