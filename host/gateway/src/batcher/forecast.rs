//! Predicts the fuel of operations, which is known only once they are applied.
//!
//! The next operation of a [`Source`] is expected to cost what its last ones did.

use std::collections::BTreeMap;

use quorate_core::apply::ApplyStats;

use super::Source;

#[derive(Debug)]
pub(super) struct FuelForecast {
    /// Sources without an element are expected to cost nothing.
    per_operation: BTreeMap<Source, u64>,
    /// The cluster's limit for one operation, as of the last applied entry.
    pub(super) fuel_per_command: u64,
}

impl Default for FuelForecast {
    fn default() -> Self {
        Self { per_operation: BTreeMap::new(), fuel_per_command: u64::MAX }
    }
}

impl FuelForecast {
    /// The result is at most the limit, so that the operation fits into an entry behind the leader's own ones. An
    /// operation can use more: its call is repeated after a trap, or the limit has been lowered since.
    pub(super) fn of(&self, source: Source) -> u64 {
        self.per_operation.get(&source).map_or(0, |fuel| self.fuel_per_command.min(*fuel))
    }

    /// Learns from an applied entry. `sources` has the source of each operation, or `None` if there is nothing to learn.
    pub(super) fn learn(
        &mut self,
        sources: impl Iterator<Item = Option<Source>>,
        stats: &ApplyStats,
    ) {
        self.fuel_per_command = stats.fuel_per_command;
        let mut usages: BTreeMap<Source, Usage> = BTreeMap::new();
        for (source, fuel) in sources.zip(&stats.fuel_by_operation) {
            // An operation that was refused or repeated says nothing about the cost of the next one.
            if let Some(source) = source
                && *fuel > 0
            {
                let usage = usages.entry(source).or_default();
                usage.fuel += fuel;
                usage.operations += 1;
            }
        }
        for (source, usage) in usages {
            // A forecast rises at once, and falls slowly. Otherwise one cheap operation would let in a flood of costly
            // ones.
            let mean = usage.fuel / usage.operations;
            self.per_operation.insert(source, mean.max(self.of(source) / 2));
        }
    }

    pub(super) fn forget(&mut self, source: Source) {
        self.per_operation.remove(&source);
    }
}

#[derive(Default)]
struct Usage {
    fuel: u64,
    operations: u64,
}
