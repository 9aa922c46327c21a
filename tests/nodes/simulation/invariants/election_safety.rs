//! Checks an invariant of the simulation: a term has at most one leader.

use std::collections::BTreeMap;

#[derive(Default)]
pub struct ElectionSafety {
    /// The leader of each term.
    leaders: BTreeMap<u64, u64>,
}

impl ElectionSafety {
    pub fn leader(&self, term: u64) -> Option<u64> {
        self.leaders.get(&term).copied()
    }

    /// Records that node `id` knows `leader` as the leader of `term`. Returns true if the leader is new.
    pub fn observe(&mut self, term: u64, leader: u64, id: u64) -> Result<bool, String> {
        match self.leaders.insert(term, leader) {
            None => Ok(true),
            Some(known) if known == leader => Ok(false),
            Some(known) => Err(format!(
                "election safety: node {known} leads in term {term}, but node {id} follows {leader}"
            )),
        }
    }
}
