//! Linearizability check of each register and of the total. It does not use any log index.
//!
//! The module of the simulation stores a few numbered registers, and a total to which commands add. Each of them is an
//! *object* that is checked alone.
//!
//! The check searches for an order of the operations that explains all answers. Operations that did not
//! overlap keep their order. A command with an unknown outcome may take effect at any time after its start, or never.
//! This is the algorithm of Wing and Gong. As Lowe has proposed, it remembers the states that it has already tried.

use std::collections::{BTreeMap, BTreeSet};

use super::{Events, Outcome};
use crate::simulation::model::{Action, Query};

/// Maximum number of search steps for one object. The check fails if it needs more.
const STEPS_MAX: usize = 2_000_000;

/// Effect of an operation on its object, a number that starts at 0.
#[derive(Debug, Clone, Copy)]
enum Effect {
    Add(u64),
    Put(u64),
    /// The expected value, and the new one.
    Swap(u64, u64),
    Read,
}

#[derive(Debug, Clone, Copy)]
struct Operation {
    effect: Effect,
    /// Start of the call, on a counter that orders all events.
    invoked: u64,
    /// End of the call, or `u64::MAX` if its outcome is unknown.
    returned: u64,
    /// `None` if the outcome is unknown. The operation then may have had no effect.
    answer: Option<u64>,
}

impl Operation {
    /// Returns the total before the operation, if its answer is known. Only for operations on the total.
    fn total_before(&self) -> Option<u64> {
        Some(self.answer?.saturating_sub(self.effect.amount()))
    }

    /// Returns the amount that the operation adds, if its outcome is unknown.
    fn unknown_amount(&self) -> Option<u64> {
        if self.answer.is_none() { Some(self.effect.amount()) } else { None }
    }
}

impl Effect {
    /// Returns the amount that the effect adds to the total. Only additions and reads apply to the total.
    fn amount(self) -> u64 {
        if let Self::Add(amount) = self { amount } else { 0 }
    }

    /// Returns the new value of the object and the answer. An addition answers with the new total, and all other
    /// operations with the previous value.
    fn apply(self, value: u64) -> (u64, u64) {
        match self {
            Self::Add(amount) => (value + amount, value + amount),
            Self::Put(next) => (next, value),
            Self::Swap(expected, next) if value == expected => (next, value),
            Self::Swap(..) | Self::Read => (value, value),
        }
    }
}

pub(super) fn check(events: &Events) -> Result<(), String> {
    for (object, mut operations) in objects(events) {
        operations.sort_unstable_by_key(|operation| operation.invoked);
        match search(&operations) {
            Some(true) => {}
            Some(false) => {
                return Err(format!(
                    "linearizability: no order of its {} operations explains {object:?}",
                    operations.len()
                ));
            }
            None => {
                return Err(format!(
                    "linearizability: the search for {object:?} with {} operations takes too long",
                    operations.len()
                ));
            }
        }
    }
    Ok(())
}

/// Returns the operations on each register. `None` stands for the total.
fn objects(events: &Events) -> BTreeMap<Option<u32>, Vec<Operation>> {
    let mut objects: BTreeMap<Option<u32>, Vec<Operation>> = BTreeMap::new();
    for command in events.commands.values() {
        let (object, effect) = match command.action {
            Action::Add(amount) => (None, Effect::Add(amount)),
            Action::Put(register, value) => (Some(register), Effect::Put(value)),
            Action::Swap(register, expected, value) => {
                (Some(register), Effect::Swap(expected, value))
            }
            _ => continue,
        };
        let answer = match command.outcome {
            Outcome::Applied { response, .. } => Some(response),
            Outcome::Unknown => None,
            Outcome::Rejected { .. } | Outcome::NotApplied => continue,
        };
        objects.entry(object).or_default().push(Operation {
            effect,
            invoked: command.invoked,
            returned: command.returned,
            answer,
        });
    }
    for read in &events.reads {
        let object = match read.query {
            Query::Total => None,
            Query::Register(register) => Some(register),
        };
        objects.entry(object).or_default().push(Operation {
            effect: Effect::Read,
            invoked: read.invoked,
            returned: read.returned,
            answer: Some(read.value),
        });
    }
    objects
}

/// The beginning of an order, and a step of the search. It contains all operations before the position `first`, and
/// those at the positions in `taken`. Their sequence is not kept, because the rest of the search depends only on the
/// `value` that they leave.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Prefix {
    first: usize,
    taken: BTreeSet<usize>,
    /// The value of the object after these operations.
    value: u64,
}

/// Returns true if an order explains all answers, and `None` if the search takes too long. The operations must be
/// sorted by their start.
///
/// The search is depth-first: it extends a prefix by each operation that can come next, and skips known prefixes.
fn search(operations: &[Operation]) -> Option<bool> {
    let begin = Prefix { first: 0, taken: BTreeSet::new(), value: 0 };
    let mut tried = BTreeSet::from([begin.clone()]);
    let mut prefixes = vec![begin];
    let mut steps = 0;
    // The total only grows, so its answers tell how much was added. That rules out many candidates (see `Gap`).
    let only_grows = operations
        .iter()
        .all(|operation| matches!(operation.effect, Effect::Add(_) | Effect::Read));
    while let Some(prefix) = prefixes.pop() {
        if prefix.explains_all_answers(operations) {
            return Some(true);
        }

        let mut candidates = prefix.candidates(operations);
        if only_grows {
            candidates = prefix.narrow_by_gap(operations, &candidates);
        }
        for at in candidates {
            steps += 1;
            if steps > STEPS_MAX {
                return None;
            }
            let Some(next) = prefix.followed_by(at, &operations[at]) else { continue };
            if tried.insert(next.clone()) {
                prefixes.push(next);
            }
        }
    }
    Some(false)
}

/// The amount that must be added to the total before the next operation with a known answer. For example, if a prefix
/// leaves the total at 10, and the lowest total that a remaining operation has seen is 15, the gap is 5.
///
/// Only additions with an unknown outcome can fill the gap, and trying all their subsets would take too long. But their
/// order does not matter, so the search may assume that the largest comes first. It skips each addition that cannot be
/// the largest of a set that fills the gap.
struct Gap<'a> {
    size: u64,
    operations: &'a [Operation],
    /// The positions of the operations that can come next.
    candidates: &'a [usize],
}

impl Gap<'_> {
    /// Returns true if an addition of `amount` can be the largest one in the gap: it fits, and the additions up to its
    /// size are enough. With the amounts 2, 3 and 8, a gap of 5 can start only with 3.
    fn can_start_with(&self, amount: u64) -> bool {
        let amounts = self.candidates.iter().filter_map(|at| self.operations[*at].unknown_amount());
        amount <= self.size && amounts.filter(|other| *other <= amount).sum::<u64>() >= self.size
    }
}

impl Prefix {
    /// Returns the positions of the operations that the prefix does not contain.
    fn remaining(&self, operations: &[Operation]) -> impl Iterator<Item = usize> {
        (self.first..operations.len()).filter(move |at| !self.taken.contains(at))
    }

    /// Operations with an unknown outcome may have had no effect, so the order need not contain them.
    fn explains_all_answers(&self, operations: &[Operation]) -> bool {
        self.remaining(operations).all(|at| operations[at].answer.is_none())
    }

    /// Returns the positions of the operations that can come next: those that have started before any other one ended.
    fn candidates(&self, operations: &[Operation]) -> Vec<usize> {
        let first_end = self.remaining(operations).map(|at| operations[at].returned).min();
        let first_end = first_end.expect("operations are left");
        self.remaining(operations).take_while(|at| operations[*at].invoked < first_end).collect()
    }

    /// Returns the candidates without those that the [`Gap`] rules out. Only for operations on the total.
    fn narrow_by_gap(&self, operations: &[Operation], candidates: &[usize]) -> Vec<usize> {
        let totals = self.remaining(operations).filter_map(|at| operations[at].total_before());
        let next_total = totals.min().unwrap_or(self.value);
        if next_total < self.value {
            // The prefix has added more than a remaining operation has seen.
            return Vec::new();
        }
        let gap = Gap { size: next_total - self.value, operations, candidates };
        let is_possible = |at: &usize| {
            operations[*at].unknown_amount().is_none_or(|amount| gap.can_start_with(amount))
        };
        candidates.iter().copied().filter(is_possible).collect()
    }

    /// Appends `operation`, whose position is `at`. Returns `None` if its answer here would not be the one it has got.
    fn followed_by(&self, at: usize, operation: &Operation) -> Option<Self> {
        let (value, answer) = operation.effect.apply(self.value);
        if operation.answer.is_some_and(|received| received != answer) {
            return None;
        }
        let mut next = Self { first: self.first, taken: self.taken.clone(), value };
        next.taken.insert(at);
        // Advance `first` as far as possible, so that equal sets of operations give equal prefixes.
        while next.taken.remove(&next.first) {
            next.first += 1;
        }
        Some(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn operation(effect: Effect, invoked: u64, returned: u64, answer: Option<u64>) -> Operation {
        Operation { effect, invoked, returned, answer }
    }

    #[test]
    fn overlapping_operations_may_be_in_either_order() {
        let put = operation(Effect::Put(7), 1, 4, Some(0));
        let early = operation(Effect::Read, 2, 3, Some(7));
        assert_eq!(search(&[put, early]), Some(true));
        let late = operation(Effect::Read, 2, 3, Some(0));
        assert_eq!(search(&[put, late]), Some(true));
    }

    #[test]
    fn stale_read_is_not_linearizable() {
        let put = operation(Effect::Put(7), 1, 2, Some(0));
        let read = operation(Effect::Read, 3, 4, Some(0));
        assert_eq!(search(&[put, read]), Some(false));
    }

    #[test]
    fn unknown_command_takes_effect_late_or_never() {
        let unknown = operation(Effect::Add(5), 1, u64::MAX, None);
        let before = operation(Effect::Read, 2, 3, Some(0));
        let after = operation(Effect::Read, 4, 5, Some(5));
        assert_eq!(search(&[unknown, before, after]), Some(true));
        // Once a read has seen the addition, a later read must see it too.
        let again = operation(Effect::Read, 6, 7, Some(0));
        assert_eq!(search(&[unknown, before, after, again]), Some(false));
        assert_eq!(search(&[unknown, before]), Some(true));
    }

    #[test]
    fn many_small_unknown_additions_do_not_slow_the_search() {
        let unknown = |amount| operation(Effect::Add(amount), 1, u64::MAX, None);
        let mut operations: Vec<_> = (0..40).map(|n| unknown(100 + n * n)).collect();
        operations.insert(0, unknown(1_000_000));
        // The small amounts are 100, 101, 104, and so on. Two of them explain the first total, and
        // none is 1.
        for (total, is_explained) in [(1_000_000 + 100 + 104, true), (1_000_001, false)] {
            let read = operation(Effect::Read, 2, 3, Some(total));
            assert_eq!(search(&[&operations[..], &[read]].concat()), Some(is_explained));
        }
    }

    #[test]
    fn command_that_took_effect_twice_is_not_linearizable() {
        let add = operation(Effect::Add(5), 1, 2, Some(5));
        let read = operation(Effect::Read, 3, 4, Some(10));
        assert_eq!(search(&[add, read]), Some(false));
    }
}
