//! Predicts the cost of a call, which is known only once it has run.

use std::collections::BTreeMap;

use crate::monitor::FunctionId;

/// Beyond this many forecasts for single sources, they are all forgotten. Those for the functions stay.
const BY_SOURCE_MAX: usize = 16 << 10;

/// Expects a call to cost what its function has recently cost for the same source. A source's first call is expected to
/// cost what the first calls of others did. So one caller with costly arguments does not make the function look costly.
#[derive(Debug)]
pub(crate) struct Forecast<S> {
    by_source: BTreeMap<(S, FunctionId), u64>,
    by_function: BTreeMap<FunctionId, u64>,
}

impl<S> Default for Forecast<S> {
    fn default() -> Self {
        Self { by_source: BTreeMap::new(), by_function: BTreeMap::new() }
    }
}

impl<S: Ord + Copy> Forecast<S> {
    pub(crate) fn of(&self, source: S, function: FunctionId) -> Option<u64> {
        self.by_source.get(&(source, function)).or_else(|| self.by_function.get(&function)).copied()
    }

    /// Learns from the source, function and cost of each call in a batch.
    pub(crate) fn learn(&mut self, calls: &[(S, FunctionId, u64)]) {
        if self.by_source.len() > BY_SOURCE_MAX {
            self.by_source.clear();
        }
        let by_source = calls.iter().map(|&(source, function, cost)| ((source, function), cost));
        let first_calls = by_source.clone().filter(|(key, _)| !self.by_source.contains_key(key));
        update(&mut self.by_function, first_calls.map(|((_, function), cost)| (function, cost)));
        update(&mut self.by_source, by_source);
    }
}

#[derive(Default)]
struct Total {
    cost: u64,
    calls: u64,
}

/// A forecast rises at once, and falls by at most half. Otherwise one cheap call would let in a flood of costly ones.
fn update<K: Ord>(forecasts: &mut BTreeMap<K, u64>, calls: impl Iterator<Item = (K, u64)>) {
    let mut totals: BTreeMap<K, Total> = BTreeMap::new();
    for (key, cost) in calls {
        let total = totals.entry(key).or_default();
        total.cost += cost;
        total.calls += 1;
    }
    for (key, total) in totals {
        let forecast = forecasts.entry(key).or_default();
        *forecast = (total.cost / total.calls).max(*forecast / 2);
    }
}
