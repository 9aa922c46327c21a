//! The beginnings of earlier runs, from which later runs go on.
//!
//! A call may need several others before it: a payout needs an account, a deposit and a worker. Chance seldom gets that
//! far twice. So the search keeps an *opening* for each command: the steps of a run up to a success of that command.

use std::collections::BTreeMap;

use super::step::{Action, Origin, Step, TakenStep};
use crate::machine::PayloadKind;
use crate::random::Random;

/// The share of the runs that begin with an opening.
const OPENING_PERCENT: u32 = 80;
/// An opening of up to this length may replace a shorter one, so that the openings keep changing.
const SHORT: usize = 15;

/// The openings, by the name of their last command.
#[derive(Debug, Default)]
pub(super) struct Openings(BTreeMap<String, Vec<Step>>);

impl Openings {
    /// Returns the first steps for a new run.
    pub(super) fn choose(&self, random: &mut Random) -> &[Step] {
        let all = Vec::from_iter(self.0.values());
        match random.pick(&all) {
            Some(opening) if random.happens(OPENING_PERCENT) => opening,
            _ => &[],
        }
    }

    /// Takes openings from the steps of a finished run, before its upgrade.
    pub(super) fn learn(&mut self, run: &[TakenStep], random: &mut Random) {
        let is_needed = |taken: &&TakenStep| !taken.has_changed_nothing() || is_source(taken, run);
        let steps = run.iter().filter(is_needed).map(|taken| taken.step.clone());
        let steps = Vec::from_iter(steps.take_while(|step| step.action != Action::Upgrade));
        for (position, step) in steps.iter().enumerate() {
            let Action::Call(call) = &step.action else { continue };
            if call.function.kind == PayloadKind::Query {
                continue;
            }
            let opening = &steps[..=position];
            let is_better = self.0.get(&call.function.name).is_none_or(|known| {
                opening.len() < known.len() || (opening.len() <= SHORT && random.happens(25))
            });
            if is_better {
                self.0.insert(call.function.name.clone(), opening.to_vec());
            }
        }
    }
}

/// Returns true if a command has taken a value from this step. A query that has listed one seat also lists the others.
fn is_source(source: &TakenStep, run: &[TakenStep]) -> bool {
    let effective = run.iter().filter(|taken| !taken.has_changed_nothing());
    let mut links = effective.flat_map(|taken| match &taken.step.action {
        Action::Call(call) => call.links.as_slice(),
        _ => &[],
    });
    links.any(|link| matches!(link.origin, Origin::Step { step, .. } if step == source.step.id))
}
