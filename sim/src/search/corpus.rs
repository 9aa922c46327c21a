//! The runs that have reached something new, from which later runs continue.
//!
//! A call may need several others before it: a payout needs an account, a deposit and a worker. Chance seldom gets that
//! far twice. So the search keeps the state after each step that has a new feature. It prefers the states whose features
//! later steps seldom reach again, as AFLFast does (Böhme et al., 2016). The states after the same operation share one
//! weight, because easy operations would otherwise win by their number. Half of the picks instead go to the states with a
//! fact that few steps have met, such as an open order.

use std::collections::BTreeMap;

use super::needs::{Facts, positions};
use super::run::Run;
use super::signals::{Feature, Signal};
use crate::random::Random;

const FEATURE_SLOTS: usize = 1 << 20;
const COUNTER_SLOTS: usize = 1 << 16;
/// The worth of code that no step has run, and of code that has run a new number of times.
const NEW_CODE_WORTH: f32 = 16.0;
const NEW_COUNT_WORTH: f32 = 1.0;
/// The kept states have at most this many keys together. Beyond that, a new one replaces the least promising one.
const KEYS_MAX: usize = 2_000_000;
const RUNS_MAX: usize = 3000;

/// The novelty of a step.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Novelty {
    /// 0 if no feature is new.
    pub(super) worth: f32,
    /// The slots of two features: the function with its outcome, and the worthiest new one.
    slots: [usize; 2],
}

#[derive(Debug)]
struct Kept<'a> {
    run: Run<'a>,
    slots: [usize; 2],
    /// The part of the weight that never changes.
    merit: f32,
    /// The variety of the run, for its length.
    appeal: f32,
    facts: Facts,
    picks: f32,
}

#[derive(Debug)]
pub(super) struct Corpus<'a> {
    kept: Vec<Kept<'a>>,
    keys: usize,
    /// For each feature, the fewest changes with which a run has reached it, plus 1. 0 if none has.
    shortest: Vec<u16>,
    /// For each feature, the number of steps that have had it.
    visits: Vec<f32>,
    /// For each counter, a bit for each bucket that it has reached.
    buckets: Vec<u8>,
    /// For each fact, the number of steps in states that have it.
    stays: [f32; Facts::BITS as usize],
}

impl<'a> Corpus<'a> {
    pub(super) fn new() -> Self {
        Self {
            kept: Vec::new(),
            keys: 0,
            shortest: vec![0; FEATURE_SLOTS],
            visits: vec![0.0; FEATURE_SLOTS],
            buckets: vec![0; COUNTER_SLOTS],
            stays: [0.0; Facts::BITS as usize],
        }
    }

    pub(super) fn has_counted(&self, counter: u32) -> bool {
        self.buckets[counter as usize] != 0
    }

    /// Notes the features of a run's last step. `counted` are those of the code.
    pub(super) fn judge(
        &mut self,
        run: &Run<'a>,
        features: &[Feature],
        counted: &[u32],
    ) -> Novelty {
        let length = run.changes().min(60_000) as u16 + 1;
        positions(run.memory().facts()).for_each(|fact| self.stays[fact] += 1.0);
        let mut worth: f32 = 0.0;
        let mut worthiest = None;
        let mut operation: Option<usize> = None;
        for feature in features {
            let slot = feature.id as usize % FEATURE_SLOTS;
            self.visits[slot] += 1.0;
            // An advance can run several timers, of which the rarest counts.
            if matches!(feature.signal, Signal::Outcome)
                && operation.is_none_or(|other| self.visits[slot] < self.visits[other])
            {
                operation = Some(slot);
            }
            // A much shorter way to a known feature leaves a smaller state, in which calls meet more often.
            if self.shortest[slot] == 0 || length < self.shortest[slot] / 2 {
                self.shortest[slot] = length;
                if f32::from(feature.signal as u8) > worth {
                    worth = f32::from(feature.signal as u8);
                    worthiest = Some(slot);
                }
            }
        }
        for feature in counted {
            let buckets = &mut self.buckets[*feature as usize / 8];
            let bit = 1 << (feature % 8);
            if *buckets & bit == 0 {
                worth = worth.max(if *buckets == 0 { NEW_CODE_WORTH } else { NEW_COUNT_WORTH });
                *buckets |= bit;
            }
        }
        // A step without a call of the module has only changed the time.
        let Some(operation) = operation else { return Novelty::default() };
        Novelty { worth, slots: [operation, worthiest.unwrap_or(operation)] }
    }

    pub(super) fn keep(&mut self, run: &Run<'a>, novelty: Novelty) {
        // A run that has used many functions has prepared the ground for more. A short one has quicker steps.
        let breadth = 1.0 + run.signals().breadth() as f32;
        let mut appeal = breadth / (1.0 + run.changes() as f32 / 10.0);
        if run.steps().last().is_some_and(|last| last.is_idle) {
            appeal /= 3.0;
        }
        let facts = run.memory().facts();
        let merit = novelty.worth * appeal / run.step_cost();
        self.keys += run.keys();
        self.kept.push(Kept {
            run: run.clone(),
            slots: novelty.slots,
            merit,
            appeal,
            facts,
            picks: 0.0,
        });
        while self.kept.len() > RUNS_MAX || (self.keys > KEYS_MAX && self.kept.len() > 1) {
            let weights = self.weights();
            let least = (0..weights.len()).min_by(|a, b| weights[*a].total_cmp(&weights[*b]));
            self.keys -= self.kept.swap_remove(least.expect("a run is kept")).run.keys();
        }
    }

    pub(super) fn pick(&mut self, random: &mut Random) -> Option<Run<'a>> {
        let weights = if random.happens(50) { self.weights_with_rare_fact(random) } else { None };
        let position = random.weighted(&weights.unwrap_or_else(|| self.weights()))?;
        let kept = &mut self.kept[position];
        kept.picks += 1.0;
        Some(kept.run.clone())
    }

    fn weights_with_rare_fact(&self, random: &mut Random) -> Option<Vec<f32>> {
        let known = self.kept.iter().fold(0, |facts, kept| facts | kept.facts);
        let known = Vec::from_iter(positions(known));
        let rarities = Vec::from_iter(known.iter().map(|fact| (self.stays[*fact] + 100.0).recip()));
        let fact = 1 << known[random.weighted(&rarities)?];
        let weight = |kept: &Kept<'_>| {
            if kept.facts & fact == 0 { 0.0 } else { kept.merit / (1.0 + kept.picks / 2.0) }
        };
        Some(self.kept.iter().map(weight).collect())
    }

    fn weights(&self) -> Vec<f32> {
        let visits = self.visits.as_slice();
        let mut weights = Vec::with_capacity(self.kept.len());
        // For each operation, the sum of the weights and that of the picks.
        let mut groups: BTreeMap<usize, [f32; 2]> = BTreeMap::new();
        for &Kept { slots: [operation, feature], merit, picks, .. } in &self.kept {
            let weight = merit / (visits[feature] + 8.0).sqrt().sqrt() / (1.0 + picks / 2.0);
            let [sum, all_picks] = groups.entry(operation).or_default();
            *sum += weight;
            *all_picks += picks;
            weights.push(weight);
        }
        for (weight, kept) in weights.iter_mut().zip(&self.kept) {
            let [operation, _] = kept.slots;
            let [sum, picks] = groups[&operation];
            let root = (visits[operation] + 4.0 * picks + 4.0).sqrt();
            *weight *= kept.appeal * kept.appeal / sum / root / root.sqrt();
        }
        weights
    }
}
