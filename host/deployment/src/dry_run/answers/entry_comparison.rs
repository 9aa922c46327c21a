//! Keeps one difference from causing many.
//!
//! Suppose that an order has trapped, and succeeds with the new module. It then takes an id in only one copy of the
//! state, and every later order would get a different id. So a call that fails with only one module is *dropped*: its
//! entry is applied again, without calling the module for it.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::apply::{Skip, SkipScope};

use super::{Difference, DifferenceKind};

/// The comparison of one entry, in rounds. Each round applies the entry with [`Self::skips`], and passes its differences
/// to [`Self::select`]. The caller stores the writes of the round after which [`Self::is_complete`] is true.
#[derive(Debug)]
pub struct EntryComparison {
    skips: BTreeMap<u32, SkipScope>,
    /// The positions whose difference an earlier round has selected.
    selected: BTreeSet<u32>,
    is_complete: bool,
}

impl EntryComparison {
    /// `skips` are the operations that the cluster did not run, on an operator's order.
    pub fn new(skips: &[Skip]) -> Self {
        let skips = skips.iter().map(|skip| (skip.position, skip.scope)).collect();
        Self { skips, selected: BTreeSet::new(), is_complete: false }
    }

    pub fn skips(&self) -> Vec<Skip> {
        self.skips.iter().map(|(&position, &scope)| Skip { position, scope }).collect()
    }

    pub fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Returns the new differences that a dropped call cannot have caused. The others wait for the next round.
    ///
    /// A round also drops the later calls that differ in the same way. Otherwise a function that always fails would
    /// need a round for each of its calls.
    pub fn select<'a>(
        &mut self,
        differences: impl Iterator<Item = Difference<'a>>,
    ) -> Vec<Difference<'a>> {
        let mut dropped: Option<DifferenceKind> = None;
        let mut selected = Vec::new();
        for difference in differences {
            let may_be_consequence = dropped.is_some_and(|kind| kind != difference.kind);
            if may_be_consequence || !self.selected.insert(difference.position) {
                continue;
            }
            if difference.kind.has_one_failure() {
                dropped = Some(difference.kind);
                self.skips.entry(difference.position).or_insert(SkipScope::Module);
            }
            selected.push(difference);
        }
        self.is_complete = dropped.is_none();
        selected
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dry_run::answers::Observation;

    /// Runs a round with these differences, and returns the selected positions.
    fn round(comparison: &mut EntryComparison, found: &[(u32, DifferenceKind)]) -> Vec<u32> {
        let nothing = || Observation { result: None, outputs: Vec::new() };
        let differences = found.iter().map(|&(position, kind)| Difference {
            position,
            was: nothing(),
            would: nothing(),
            kind,
        });
        comparison.select(differences).iter().map(|difference| difference.position).collect()
    }

    #[test]
    fn differences_behind_a_dropped_call_count_only_if_they_remain() {
        use DifferenceKind::{Content, FixedTrap, NewFailure};
        let mut comparison = EntryComparison::new(&[]);
        let first = [(0, Content), (1, FixedTrap), (2, NewFailure), (3, FixedTrap), (4, Content)];
        assert_eq!(round(&mut comparison, &first), [0, 1, 3]);
        assert!(!comparison.is_complete());
        let dropped = [1, 3].map(|position| Skip { position, scope: SkipScope::Module });
        assert_eq!(comparison.skips(), dropped);

        assert_eq!(round(&mut comparison, &[(0, Content), (4, Content)]), [4]);
        assert!(comparison.is_complete());
    }
}
