//! Checks the terms and votes of each node:
//!
//! - The term of a running node never goes back.
//! - The vote on its disk never goes back.
//! - It grants its vote to only one candidate in a term, and still knows that vote after a restart.
//!
//! The vote on disk may change within a term in one case. If a node has voted for A, and B wins the election, the node
//! stores a vote for B that is marked as elected.

use std::collections::BTreeMap;

use quorate_storage::log::Vote;

use super::CheckResult;

#[derive(Default)]
pub struct Votes {
    /// Term of each running node.
    terms: BTreeMap<u64, u64>,
    /// Last durable vote of each node.
    durable: BTreeMap<u64, Ballot>,
    /// Last granted vote of each node.
    granted: BTreeMap<u64, Ballot>,
}

/// A [`Vote`] in a form that can be compared. [`Ballot::may_follow`] has the order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Ballot {
    term: u64,
    /// A quorum has elected the candidate.
    is_elected: bool,
    candidate: u64,
}

impl From<&Vote> for Ballot {
    fn from(vote: &Vote) -> Self {
        Self { term: vote.term, is_elected: vote.is_committed, candidate: vote.node }
    }
}

impl Ballot {
    /// Returns true if a node may replace the vote `before` by this one.
    fn may_follow(self, before: Self) -> bool {
        // A higher term may replace a vote. Within a term, an elected candidate may replace one that is not elected.
        let (now, then) = ((self.term, self.is_elected), (before.term, before.is_elected));
        now > then || (now == then && self.candidate == before.candidate)
    }
}

impl Votes {
    /// Checks the current term of a running node.
    pub fn term(&mut self, id: u64, term: u64) -> CheckResult {
        let known = self.terms.entry(id).or_insert(term);
        if term < *known {
            return Err(format!("votes: node {id} went back from term {known} to {term}"));
        }
        *known = term;
        Ok(())
    }

    /// Checks the vote that is on a node's disk.
    pub fn durable(&mut self, id: u64, vote: &Vote) -> CheckResult {
        let ballot = Ballot::from(vote);
        match self.durable.insert(id, ballot) {
            Some(known) if !ballot.may_follow(known) => {
                Err(format!("votes: node {id} replaced {known:?} by {ballot:?}"))
            }
            _ => Ok(()),
        }
    }

    /// Checks a vote that a node has just granted to a candidate.
    pub fn granted(&mut self, id: u64, vote: &Vote) -> CheckResult {
        let ballot = Ballot::from(vote);
        let known = self.granted.entry(id).or_insert(ballot);
        if ballot.term == known.term && ballot.candidate != known.candidate {
            return Err(format!("votes: node {id} granted {known:?} and {ballot:?}"));
        }
        // Answers to vote requests may be seen out of order, so keep the one with the highest term.
        if ballot.term > known.term {
            *known = ballot;
        }
        Ok(())
    }

    /// Checks the durable vote of a node at its start.
    pub fn node_started(&self, id: u64, vote: Option<&Vote>) -> CheckResult {
        let ballot = vote.map(Ballot::from).unwrap_or_default();
        match self.granted.get(&id) {
            Some(granted) if !ballot.may_follow(*granted) => {
                Err(format!("votes: node {id} granted {granted:?} and starts with {ballot:?}"))
            }
            _ => Ok(()),
        }
    }

    /// Forgets the term of a node, because a term without a vote is not durable.
    pub fn node_ended(&mut self, id: u64) {
        self.terms.remove(&id);
    }
}
