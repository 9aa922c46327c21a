//! The ways in which a run can go. Random steps alone seldom hit a limit exactly, or fill a queue.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use serde_json::{Value, json};

use super::explorer::{Explorer, Stop};
use super::hash::mix;
use super::needs::CallFacts;
use super::run::Run;
use super::shrink::linked_to_first_origins;
use super::signals::{Feature, Signal, bucket};
use super::step::{Action, Call, Leaf, Link, Origin, Sender, Step, StepId, is_within, parts};
use super::values::{integer_in, neighbour_of};

/// Usual advances get this many steps to reach each kind of timer.
const STEPS_BEFORE_PURSUIT: u64 = 500;
/// A longer run is too costly to repeat.
const VARIED_CHANGES_MAX: usize = 40;
/// A streak ends after this many refused rounds in a row.
const REFUSALS_MAX: u32 = 8;
const BOUNDARIES_MAX: usize = 4;
const DEADLINE_MAX_MS: i128 = 400 * 86_400_000;

#[derive(Debug, Clone, Copy)]
pub(super) enum Tactic {
    /// Takes random steps from the start.
    Begin,
    /// Takes random steps from a kept state.
    Continue,
    /// Tries many different steps on the same kept state, each about the rows of its last step.
    Fan,
    /// Repeats the steps of a kept run, with a few changes.
    Vary,
    /// Repeats a few steps many times.
    Streak,
    /// Gives a number the values at which comparisons turn.
    Boundaries,
    /// Sends a call at the times at which comparisons turn.
    Deadlines,
}

impl Tactic {
    /// Each tactic with its share of the work.
    pub(super) const SHARES: [(Self, f64); 7] = [
        (Self::Begin, 4.0),
        (Self::Continue, 32.0),
        (Self::Fan, 22.0),
        (Self::Vary, 16.0),
        (Self::Streak, 14.0),
        (Self::Boundaries, 6.0),
        (Self::Deadlines, 6.0),
    ];
}

/// The way in which the rounds of a streak differ.
#[derive(Debug, Default)]
struct Variation {
    /// The steps of each round.
    block: Vec<Step>,
    /// This string or integer counts up, wherever the steps have it.
    counted: Option<Value>,
    /// The first call gets new arguments.
    draws_anew: bool,
    /// Each round begins with an advance to the next timer, such as that for the next attempt at a job.
    waits: bool,
}

/// The thing of which a streak makes many.
enum Subject {
    /// `origin` is the step from which the call has taken the value.
    Value {
        value: Value,
        origin: Option<StepId>,
    },
    Session(StepId),
}

impl Subject {
    fn is_in(&self, step: &Step) -> bool {
        let call = call_in(step);
        match self {
            Self::Session(session) => {
                step.id == *session
                    || call.is_some_and(|call| call.sender == Sender::Session(*session))
            }
            // An equal number is mostly a coincidence.
            Self::Value { value: Value::Number(_), origin } => *origin == Some(step.id),
            Self::Value { value, origin } => call.is_some_and(|call| {
                matches!(&call.sender, Sender::User { id, .. } if value == id.as_str())
                    || call
                        .leaves
                        .iter()
                        .any(|leaf| call.payload.pointer(&leaf.pointer) == Some(value))
                    || *origin == Some(step.id)
            }),
        }
    }
}

impl<'a> Explorer<'a> {
    pub(super) fn lead(&mut self, tactic: Tactic) -> Result<(), Stop> {
        let is_kept = !matches!(tactic, Tactic::Begin | Tactic::Deadlines);
        let mut run = if is_kept { self.kept_run() } else { self.new_run() };
        let length = match tactic {
            Tactic::Begin => self.random.one_of([20, 40, 80]),
            Tactic::Continue if self.random.happens(30) => {
                self.add_twins(&mut run)?;
                16
            }
            Tactic::Continue => self.random.one_of([4, 8, 12, 24]),
            Tactic::Fan => return self.fan(&run, 12),
            Tactic::Vary => {
                let mut steps = changes_of(&run);
                if steps.len() > VARIED_CHANGES_MAX || self.random.happens(60) {
                    steps = causes_of(&run);
                }
                if steps.len() > VARIED_CHANGES_MAX {
                    return Ok(());
                }
                run = self.vary(steps, run.seed())?;
                6
            }
            Tactic::Streak => return self.streak(run),
            Tactic::Boundaries => return self.boundaries(&run),
            Tactic::Deadlines => return self.deadlines(),
        };
        self.wander(&mut run, length)
    }

    fn wander(&mut self, run: &mut Run<'a>, length: usize) -> Result<(), Stop> {
        let may_upgrade = self.setup.upgrade.is_some() && !run.has_upgraded();
        let upgrade_at = self.random.below(length.max(40));
        for position in 0..length {
            if may_upgrade && position == upgrade_at {
                self.take_new(run, Action::Upgrade)?;
            }
            let action = self.choose(run, |chooser| chooser.any_action())?;
            self.take_new(run, action)?;
        }
        if self.steps >= STEPS_BEFORE_PURSUIT {
            self.pursue_timer(run)?;
        }
        Ok(())
    }

    /// A wrong step often shows only when a timer fires, so some of the steps get an advance or another step after them.
    fn fan(&mut self, run: &Run<'a>, steps: usize) -> Result<(), Stop> {
        self.follows_last_step = true;
        let mut fork = run.clone();
        let mut tried = BTreeSet::new();
        for _ in 0..2 * steps {
            let action = self.choose(&fork, |chooser| chooser.any_action())?;
            let kind = match &action {
                Action::Call(call) => call.function.hash(),
                Action::End { session, .. } => mix(0, *session as u64),
                Action::Advance { milliseconds } => mix(1, milliseconds.max(&1).ilog10().into()),
                _ => 0,
            };
            if tried.contains(&kind) {
                continue;
            }
            if self.take_new(&mut fork, action)?.has_changed_state {
                tried.insert(kind);
                let action = match self.random.below(6) {
                    0 => Some(Action::Advance {
                        milliseconds: self.choose(&fork, |chooser| chooser.wait())?,
                    }),
                    1 => Some(self.choose(&fork, |chooser| chooser.any_action())?),
                    _ => None,
                };
                action.map(|action| self.take_new(&mut fork, action)).transpose()?;
                fork = run.clone();
            }
        }
        self.follows_last_step = false;
        Ok(())
    }

    /// Adds to the effort for an aim, and returns the effort before.
    pub(super) fn spend(&mut self, aim: u64, effort: u64) -> u64 {
        let spent = self.efforts.entry(aim).or_default();
        *spent += effort;
        *spent - effort
    }

    /// Takes the steps of a run again. Links make later steps follow a changed value.
    fn vary(&mut self, steps: Vec<Step>, seed: Option<u64>) -> Result<Run<'a>, Stop> {
        let mut run = Run::new(self.setup, seed);
        let percent = (self.random.one_of([0, 150, 300]) / steps.len().max(3)) as u32;
        let enlarges = self.random.happens(40);
        for mut step in steps {
            if enlarges {
                if let Some(call) = call_in(&step).and_then(|call| self.enlarged(call))
                    && self
                        .take(&mut run, Step { id: step.id, action: Action::Call(call) })?
                        .has_changed_state
                {
                    continue;
                }
            } else if self.random.happens(percent) {
                match (self.random.below(8), &mut step.action) {
                    (0, _) => continue,
                    (1, action) => drop(self.take_new(&mut run, action.clone())?),
                    (2..=4, Action::Call(call)) => self.change_a_part(&run, call),
                    _ => {
                        for _ in 0..self.random.one_of([1, 2, 4]) {
                            let action = self.choose(&run, |chooser| chooser.any_action())?;
                            self.take_new(&mut run, action)?;
                        }
                    }
                }
            }
            self.take(&mut run, step)?;
        }
        Ok(run)
    }

    /// Raises the amounts that the run's taste selects. Small ones succeed more often, so most kept runs have them, and
    /// stay far from any cap or fee.
    fn enlarged(&mut self, call: &Call) -> Option<Call> {
        let function = call.function.hash();
        let needs = self.knowledge.needs(function);
        let mut enlarged = call.clone();
        for leaf in call.leaves.iter().filter(|leaf| needs.of_key(leaf.field) == 0) {
            let share = self.taste.pick(mix(function, leaf.field), [0.0, 0.5, 1.0, 1.0]);
            let greatest = needs.greatest.get(&leaf.field);
            let old = call.payload.pointer(&leaf.pointer).and_then(integer_in);
            if let Some((&greatest, old)) =
                greatest.zip(old).filter(|(new, old)| share > 0.0 && *new > old)
            {
                let less = self
                    .random
                    .below(((greatest - old.max(0)) as f32 * (1.0 - share)) as usize + 1);
                enlarged.set(&leaf.pointer, json!(greatest - less as i128));
            }
        }
        (enlarged.payload != call.payload).then_some(enlarged)
    }

    /// Draws the sender or one argument anew.
    fn change_a_part(&mut self, run: &Run<'a>, call: &mut Call) {
        let other = self.choose(run, |chooser| chooser.call_like(call));
        self.forget_choices();
        let Some(other) = other else { return };
        let mut differing = parts(&other.payload, "", "");
        // Only the arguments themselves are swapped, because the fields further inside may belong to different variants.
        differing.retain(|part| {
            part.pointer.matches('/').count() <= 2
                && call.payload.pointer(&part.pointer).is_some_and(|old| old != part.value)
        });
        match differing.get(self.random.below(differing.len() + 1).max(1)) {
            Some(part) => {
                call.set(&part.pointer, part.value.clone());
                let links =
                    other.links.iter().filter(|link| is_within(&link.target, &part.pointer));
                call.links.extend(links.cloned());
            }
            None => call.sender = other.sender.clone(),
        }
    }

    /// Repeats a few earlier calls for other users or rows. A short run often lacks the second account for a transfer.
    fn add_twins(&mut self, run: &mut Run<'a>) -> Result<(), Stop> {
        let steps = changes_of(run);
        let mut calls = Vec::from_iter(
            steps.iter().enumerate().filter_map(|(at, step)| Some((at, call_in(step)?))),
        );
        for _ in 0..calls.len().min(3) {
            let (last, call) = self.random.take(&mut calls);
            let variation = self.twin(&steps[..=last], call, 3);
            self.round(run, &variation, 1)?;
        }
        Ok(())
    }

    /// Repeats a call, to cross a limit such as the seats of one user or the size of a batch.
    fn streak(&mut self, mut run: Run<'a>) -> Result<(), Stop> {
        let mut steps = changes_of(&run);
        // Each function gets its turn.
        let effort =
            |at: &usize| call_in(&steps[*at]).map(|call| self.efforts.get(&call.function.hash()));
        let calls = (0..steps.len()).rev().filter(|at| effort(at).is_some());
        let Some(last) = calls.take(12).min_by_key(effort) else { return Ok(()) };
        steps.truncate(last + 1);
        let call = call_in(&steps[last]).expect("the step is a call").clone();
        let function = call.function.hash();
        // The first long streak of a function exceeds the usual sizes of a batch.
        let has_been_long = self.spend(!function, 0) > 0;
        let rounds = if has_been_long {
            self.random.one_of([3, 4, 6, 6, 11, 11, 21, 34, 34, 52, 66, 102])
        } else {
            34
        };
        let mut variation = self.variation(&steps, &call);
        let mut successes = 0;
        let mut refusals = 0;
        let first_step = self.steps;
        while successes < rounds && refusals < REFUSALS_MAX {
            if self.round(&mut run, &variation, successes + u64::from(refusals) + 1)? {
                successes += 1;
                refusals = 0;
            } else {
                refusals += 1;
                if successes < 2 || refusals > 1 {
                    variation = self.variation(&steps, &call);
                }
            }
        }
        self.spend(function, self.steps - first_step);
        self.spend(!function, successes / 34);
        self.judge(&run, Feature::new(Signal::Footprint, function, bucket(successes)));
        if successes > 2 {
            self.fan(&run, 12)?;
            self.wander(&mut run, 6)?;
        }
        Ok(())
    }

    /// `call` is the last of `steps`.
    fn variation(&mut self, steps: &[Step], call: &Call) -> Variation {
        let last = |count: usize| Variation {
            block: steps[steps.len().saturating_sub(count)..].to_vec(),
            ..Variation::default()
        };
        match self.random.below(12) {
            0 => last(1),
            1 => last(self.random.one_of([2, 2, 3])),
            2 => Variation { waits: true, ..last(1) },
            3 => Variation { draws_anew: true, ..last(1) },
            _ => {
                let preparations = self.random.one_of([0, 1, 1, 2, 3]);
                self.twin(steps, call, preparations)
            }
        }
    }

    /// Gives each round another user, session or row, with some of the steps that have prepared the original one.
    fn twin(&mut self, steps: &[Step], call: &Call, preparations: usize) -> Variation {
        let (last, earlier) = steps.split_last().expect("the call is a step");
        let subject = self.subject(call);
        let is_about = |step: &&Step| subject.as_ref().is_some_and(|subject| subject.is_in(step));
        let block = Vec::from_iter(
            earlier.iter().filter(is_about).take(preparations).chain([last]).cloned(),
        );
        let counted = match subject {
            // A prepared number is an id, which follows its link.
            Some(Subject::Value { value, .. }) if value.is_string() || block.len() == 1 => {
                Some(value)
            }
            _ => None,
        };
        Variation { block, counted, ..Variation::default() }
    }

    fn subject(&mut self, call: &Call) -> Option<Subject> {
        let mut subjects = Vec::new();
        for leaf in call.leaves.iter() {
            let link = call.links.iter().find(|link| link.target == leaf.pointer);
            let origin = link.and_then(|link| match link.origin {
                Origin::Step { step, .. } => Some(step),
                Origin::Clock { .. } => None,
            });
            let value = call.payload.pointer(&leaf.pointer).cloned();
            subjects.extend(value.map(|value| Subject::Value { value, origin }));
        }
        match &call.sender {
            Sender::Client => {}
            Sender::Session(session) => subjects.push(Subject::Session(*session)),
            Sender::User { id, .. } => {
                subjects.push(Subject::Value { value: id.as_str().into(), origin: None })
            }
        }
        if subjects.is_empty() { None } else { Some(self.random.take(&mut subjects)) }
    }

    /// Takes the steps of a block once more. Returns true if the last one has had an effect.
    fn round(
        &mut self,
        run: &mut Run<'a>,
        variation: &Variation,
        number: u64,
    ) -> Result<bool, Stop> {
        if variation.waits {
            let now_us = run.machine().time().as_micros();
            let due_us =
                run.machine().first_timers(1)?.first().map_or(now_us, |(due_us, _)| *due_us);
            let seconds = due_us.saturating_sub(now_us).div_ceil(1_000_000).max(1);
            self.take_new(run, Action::Advance { milliseconds: seconds * 1000 })?;
        }
        let mut new_ids: BTreeMap<StepId, StepId> = BTreeMap::new();
        let mut draws_anew = variation.draws_anew;
        let mut has_effect = true;
        for original in &variation.block {
            let mut step = self.step(original.action.clone());
            // The step uses the sessions and values of its own round.
            for id in earlier_steps(&mut step.action) {
                *id = new_ids.get(id).copied().unwrap_or(*id);
            }
            new_ids.insert(original.id, step.id);
            if let Action::Call(call) = &mut step.action {
                if std::mem::take(&mut draws_anew) {
                    self.draw_unused(run, call);
                }
                let is_of_round = |link: &&Link| matches!(link.origin, Origin::Step { step, .. } if new_ids.values().any(|id| *id == step));
                let followed = Vec::from_iter(call.links.iter().filter(is_of_round).cloned());
                variation.counted.iter().for_each(|counted| count_up(call, counted, number));
                // The module may have generated the value, so a link within the round goes before the counted value.
                call.links.retain(|link| !followed.contains(link));
                call.links.extend(followed);
            }
            has_effect = self.take(run, step)?.has_changed_state;
        }
        Ok(has_effect)
    }

    /// Prefers arguments that the run has not sent yet.
    fn draw_unused(&mut self, run: &Run<'a>, call: &mut Call) {
        for _ in 0..8 {
            let Some(other) = self.choose(run, |chooser| chooser.call_like(call)) else { return };
            *call = Call { sender: call.sender.clone(), ..other };
            let mut sent =
                run.steps().iter().rev().take(100).filter_map(|taken| call_in(&taken.step));
            if sent.all(|sent| sent.payload != call.payload) {
                return;
            }
        }
    }

    /// Finds the values of an argument at which comparisons turn.
    fn boundaries(&mut self, run: &Run<'a>) -> Result<(), Stop> {
        let has_integer = |call: &Call| call.leaves.iter().any(|leaf| leaf.range.is_some());
        self.follows_last_step = self.random.happens(50);
        let drawn = (0..4).find_map(|_| match self.choose(run, |chooser| chooser.any_action()) {
            Ok(Action::Call(call)) if has_integer(&call) => Some(call),
            _ => None,
        });
        self.forget_choices();
        let Some(call) = drawn else { return Ok(()) };
        let mut integers =
            Vec::from_iter(call.leaves.iter().filter(|leaf| leaf.range.is_some()).cloned());
        let Leaf { pointer, field, range } = self.random.take(&mut integers);
        let range = range.expect("the leaf is an integer");
        let needs = self.knowledge.needs(call.function.hash());
        let is_unlikely =
            needs.of_key(field) != 0 || needs.chance(&CallFacts::of_call(run, &call)) < 0.1;
        if is_unlikely && self.random.happens(80) {
            return Ok(());
        }
        let is_time = call
            .links
            .iter()
            .any(|link| link.target == pointer && matches!(link.origin, Origin::Clock { .. }));
        let now_us = i128::from(run.machine().time().as_micros());
        let drawn = call.payload.pointer(&pointer).and_then(integer_in).unwrap_or(0);
        let start = if is_time {
            now_us + 3_600_000_000
        } else {
            drawn.min(range.end() - 2).max(*range.start())
        };
        let actions = |value| {
            let mut call = call.clone();
            call.set(&pointer, json!(value));
            vec![Action::Call(call)]
        };
        for boundary in self.turn(run, mix(call.function.hash(), field), start, &range, &actions)? {
            if !is_time && boundary.abs() > 4 {
                self.knowledge.learn(field, json!(boundary));
            }
        }
        Ok(())
    }

    /// Finds the waits after which a call takes another path. Many deadlines have no timer, and are in no row.
    fn deadlines(&mut self) -> Result<(), Stop> {
        let failures = |aim| self.efforts.get(aim).copied().unwrap_or(0) as f32;
        let weights =
            Vec::from_iter(self.specimens.keys().map(|aim| (1.0 + failures(aim)).powi(-3)));
        let specimen = self.random.weighted(&weights).and_then(|at| self.specimens.iter().nth(at));
        let Some((&aim, (run, call))) = specimen else { return Ok(()) };
        let (run, call) = (run.clone(), call.clone());
        let actions =
            |wait| vec![Action::Advance { milliseconds: wait as u64 }, Action::Call(call.clone())];
        self.turn(&run, aim, 1, &(1..=DEADLINE_MAX_MS), &actions).map(drop)
    }

    /// Takes the `actions` for three successive values. If the operands of a comparison move evenly with them, their
    /// difference tells the value at which they meet (Choi et al., 2019). Tries some such values and their neighbours, and
    /// returns them.
    fn turn(
        &mut self,
        run: &Run<'a>,
        aim: u64,
        start: i128,
        range: &RangeInclusive<i128>,
        actions: &dyn Fn(i128) -> Vec<Action>,
    ) -> Result<Vec<i128>, Stop> {
        // An id has no boundaries, and those of an amount are soon known.
        let failures = self.spend(aim, 0);
        if self.setup.probe.coverage().is_none() || self.random.below(4 + failures as usize) >= 4 {
            return Ok(Vec::new());
        }
        self.spend(aim, 1);
        // Returns the run if the last action has had an effect.
        let take_all = |explorer: &mut Self, value| {
            let (mut fork, mut has_effect) = (run.clone(), false);
            for action in actions(value) {
                has_effect = explorer.take_new(&mut fork, action)?.has_changed_state;
            }
            Ok::<_, Stop>(has_effect.then_some(fork))
        };
        let mut samples = Vec::new();
        for value in (start..start + 3).filter(|value| range.contains(value)) {
            self.differences = Some(Vec::new());
            take_all(self, value)?;
            samples.extend(self.differences.take());
        }
        let mut points = turning_points(&samples);
        points.retain(|_, distance| range.contains(&(start + *distance)));
        let mut boundaries = BTreeSet::new();
        for (comparison, distance) in points {
            let tries = self.spend(mix(aim, comparison), 1);
            if self.random.below(2 + tries as usize / 2) < 2 {
                boundaries.insert(start + distance);
            }
        }
        let mut boundaries = Vec::from_iter(boundaries);
        if !boundaries.is_empty() {
            self.efforts.insert(aim, failures / 2);
        }
        let mut tried = Vec::new();
        for _ in 0..boundaries.len().min(BOUNDARIES_MAX) {
            let boundary = self.random.take(&mut boundaries);
            let followed = self.random.one_of([-1, 0, 0, 1]);
            for offset in (-1..=1).filter(|offset| range.contains(&(boundary + offset))) {
                if let Some(mut fork) = take_all(self, boundary + offset)?
                    && offset == followed
                {
                    self.wander(&mut fork, 3)?;
                }
            }
            tried.push(boundary);
        }
        Ok(tried)
    }
}

/// Returns the steps that have changed something, and that a run can take again.
fn changes_of(run: &Run<'_>) -> Vec<Step> {
    let changes =
        run.steps().iter().filter(|taken| !taken.is_idle && taken.step.action != Action::Upgrade);
    changes.map(|taken| taken.step.clone()).collect()
}

/// Returns the last change, and the changes that have given it its sessions, values and rows. Alone, they mostly reach the
/// same point with a smaller state.
fn causes_of(run: &Run<'_>) -> Vec<Step> {
    let mut needed = BTreeSet::new();
    let mut rows = BTreeSet::new();
    let mut causes = Vec::new();
    for (step, taken) in linked_to_first_origins(run.steps()).into_iter().zip(run.steps()).rev() {
        let keys = taken
            .events
            .iter()
            .filter(|event| event.facts != 0)
            .filter_map(|row| row.values.first());
        let keys = Vec::from_iter(keys.map(|key| mix(key.source.id, key.hash)));
        let is_cause = causes.is_empty()
            || needed.contains(&step.id)
            || keys.iter().any(|key| rows.contains(key));
        if taken.is_idle || !is_cause || step.action == Action::Upgrade {
            continue;
        }
        rows.extend(keys);
        let mut action = step.action.clone();
        needed.extend(earlier_steps(&mut action).into_iter().map(|id| *id));
        causes.push(step);
    }
    causes.reverse();
    causes
}

fn call_in(step: &Step) -> Option<&Call> {
    match &step.action {
        Action::Call(call) => Some(call),
        _ => None,
    }
}

/// Returns the ids of the steps whose sessions and values an action uses.
fn earlier_steps(action: &mut Action) -> Vec<&mut StepId> {
    let mut ids = Vec::new();
    match action {
        Action::Acknowledge { session } | Action::End { session, .. } => ids.push(session),
        Action::Call(call) => {
            if let Sender::Session(session) = &mut call.sender {
                ids.push(session);
            }
            for link in &mut call.links {
                if let Origin::Step { step, .. } = &mut link.origin {
                    ids.push(step);
                }
            }
        }
        _ => {}
    }
    ids
}

fn count_up(call: &mut Call, counted: &Value, number: u64) {
    if let Sender::User { id, .. } = &mut call.sender
        && counted == id.as_str()
    {
        *id = neighbour_of(id, number);
    }
    for leaf in call.leaves.clone().iter() {
        let old = call.payload.pointer(&leaf.pointer).filter(|old| *old == counted);
        let new = match (old, &leaf.range) {
            (Some(Value::String(old)), None) => neighbour_of(old, number).into(),
            (Some(old), Some(range)) => {
                json!((integer_in(old).unwrap_or(0) + i128::from(number)).min(*range.end()))
            }
            _ => continue,
        };
        call.set(&leaf.pointer, new);
    }
}

/// Gets the differences of all comparisons for three successive values. Returns for each comparison the distance from the
/// first value at which its difference would be zero.
fn turning_points(samples: &[Vec<u8>]) -> BTreeMap<u64, i128> {
    /// Few differences change, so compare many at a time.
    const CHUNK_BYTES: usize = 256;
    let mut distances = BTreeMap::new();
    let [first, second, third] = samples else { return distances };
    let chunks =
        first.chunks(CHUNK_BYTES).zip(second.chunks(CHUNK_BYTES)).zip(third.chunks(CHUNK_BYTES));
    for (chunk, ((first, second), third)) in
        chunks.enumerate().filter(|(_, ((first, second), _))| first != second)
    {
        for at in 0..CHUNK_BYTES / 8 {
            let [first, second, third] = [first, second, third]
                .map(|chunk| i128::from(i64::from_le_bytes(chunk.as_chunks().0[at])));
            if second != first && third - second == second - first {
                distances.insert((chunk * CHUNK_BYTES + at) as u64, -first / (second - first));
            }
        }
    }
    distances
}
