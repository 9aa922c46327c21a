//! Checks an invariant of the simulation: the log of a leader has all entries that were committed in earlier terms.
//!
//! A [`Log`] has the term and a hash of each entry, by its index.

use std::collections::BTreeSet;

use super::CheckResult;
use super::committed::Committed;
use super::log_matching::Log;

#[derive(Default)]
pub struct LeaderCompleteness {
    /// Node and term of the leaders that were checked.
    checked: BTreeSet<(u64, u64)>,
}

impl LeaderCompleteness {
    /// Checks the log of a leader, once in each term. The leader itself adds all later entries.
    pub fn observe(&mut self, id: u64, term: u64, log: &Log, committed: &Committed) -> CheckResult {
        // An empty log has nothing to compare. A later call checks this leader.
        let Some((first, _)) = log.first_key_value() else {
            return Ok(());
        };
        if !self.checked.insert((id, term)) {
            return Ok(());
        }
        // The leader has purged the entries before `first`.
        let needed = committed.before_term(term);
        for (index, entry) in needed.filter(|(index, _)| index >= first) {
            if log.get(&index) != Some(&entry) {
                return Err(format!(
                    "leader completeness: node {id} leads in term {term} without the committed \
                     entry {index} of term {}",
                    entry.0
                ));
            }
        }
        Ok(())
    }
}
