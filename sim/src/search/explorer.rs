//! Begins the runs of a search, and learns from each of their steps.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use quorate_core::module::MALFORMED_PAYLOAD;

use super::Budget;
use super::chooser::{Chooser, TIMERS_MAX};
use super::corpus::{Corpus, Novelty};
use super::hash::mix;
use super::knowledge::{Choice, Knowledge, situation};
use super::layout::timer_kind;
use super::needs::CallFacts;
use super::probe::SeenCall;
use super::report::{Bug, SearchProgress, SearchReport};
use super::run::{FIRST_STEP_ID, Finding, Observation, Outcome, Run, Setup};
use super::shrink;
use super::signals::Feature;
use super::step::{Action, Call, Step, StepId};
use super::tactics::Tactic;
use super::tally::Tally;
use super::values::{Taste, integer_in};
use crate::failure::{Failure, Problem};
use crate::machine::PayloadKind;
use crate::random::Random;

/// An advance ends after this many timers: two months beside an hourly schedule.
const FIRED_LONG_MAX: u64 = 1600;
/// An advance that should be cheap ends after this many timers, and one that would be too costly after the second number.
const FIRED_USUAL_MAX: u64 = 150;
const FIRED_SHORT_MAX: u64 = 3;
/// The one attempt to reach a kind of timer that has never fired: a month beside a schedule for each minute.
const FIRED_ONCE_MAX: u64 = 50_000;
/// A greater number is an extreme value or a time.
const USUAL_NUMBER_MAX: i128 = 10_000_000;
/// An error is rare until a command has returned it this often.
const RARE_REFUSALS_MAX: u64 = 40;
/// After this many bugs that only the module with counters has, the search goes on without counters.
const UNCONFIRMED_MAX: u32 = 3;

/// The reason why a run ends early.
pub(super) enum Stop {
    Spent,
    Found(Finding),
    Failed(Problem),
}

impl From<Problem> for Stop {
    fn from(problem: Problem) -> Self {
        Self::Failed(problem)
    }
}

pub(super) struct Explorer<'a> {
    pub(super) setup: &'a Setup<'a>,
    pub(super) knowledge: Knowledge,
    pub(super) tally: Tally,
    pub(super) random: Random,
    /// The taste of the current run.
    pub(super) taste: Taste,
    corpus: Corpus<'a>,
    budget: Budget,
    started: Instant,
    reported_seconds: u64,
    pub(super) steps: u64,
    discoveries: u64,
    /// The last step whose run was worth keeping.
    last_discovery: u64,
    next_id: StepId,
    /// The number of repeating timers that have fired, and their recent rate.
    repeats: u64,
    repeats_per_millisecond: f64,
    /// The effort that the tactics have spent on each of their aims.
    pub(super) efforts: BTreeMap<u64, u64>,
    /// For each command and outcome, a recent call and the run before it.
    pub(super) specimens: BTreeMap<u64, (Run<'a>, Call)>,
    /// True while the steps should continue the last one of their run.
    pub(super) follows_last_step: bool,
    /// The estimated time of all steps so far, in that of a simple one. A clock would make the steps differ.
    work: f64,
    /// The kinds of timers to which a run has tried to advance, however far.
    pursued_timers: BTreeSet<Vec<u8>>,
    /// The functions and codes of the errors whose words are known.
    read_errors: BTreeSet<u64>,
    /// The choices of the step that was drawn last.
    choices: Vec<Choice>,
    /// While this is set, it gets the operands' differences of each step.
    pub(super) differences: Option<Vec<u8>>,
}

impl<'a> Explorer<'a> {
    pub(super) fn new(
        setup: &'a Setup<'a>,
        knowledge: Knowledge,
        tally: Tally,
        budget: Budget,
        seed: u64,
    ) -> Self {
        let mut random = Random::new(seed);
        Self {
            setup,
            knowledge,
            tally,
            taste: Taste::new(&mut random),
            random,
            corpus: Corpus::new(),
            budget,
            started: Instant::now(),
            reported_seconds: 0,
            steps: 0,
            discoveries: 0,
            last_discovery: 0,
            next_id: FIRST_STEP_ID,
            repeats: 0,
            repeats_per_millisecond: 0.0,
            efforts: BTreeMap::new(),
            specimens: BTreeMap::new(),
            follows_last_step: false,
            work: 0.0,
            pursued_timers: BTreeSet::new(),
            read_errors: BTreeSet::new(),
            choices: Vec::new(),
            differences: None,
        }
    }

    /// Begins runs until the budget is spent, or one shows a bug that the `exact` setup confirms.
    pub(super) fn explore(&mut self, exact: &Setup<'_>) -> Result<Option<Bug>, Problem> {
        let mut work = [0.0; Tactic::SHARES.len()];
        let mut unconfirmed = 0;
        loop {
            let used = |at: &usize| work[*at] / Tactic::SHARES[*at].1;
            let position = (0..work.len()).min_by(|a, b| used(a).total_cmp(&used(b)));
            let position = position.expect("there are tactics");
            let work_before = self.work;
            self.taste = Taste::new(&mut self.random);
            self.differences = None;
            self.follows_last_step = false;
            match self.lead(Tactic::SHARES[position].0) {
                Ok(()) => {}
                Err(Stop::Spent) => return Ok(None),
                Err(Stop::Failed(problem)) => return Err(problem),
                Err(Stop::Found(finding)) => {
                    if let Some(bug) = shrink::to_bug(self.setup, exact, &finding) {
                        return Ok(Some(bug));
                    }
                    unconfirmed += 1;
                    if unconfirmed == UNCONFIRMED_MAX {
                        *self.setup.probe.coverage() = None;
                    }
                }
            }
            work[position] += (self.work - work_before).max(1.0);
        }
    }

    pub(super) fn new_run(&mut self) -> Run<'a> {
        // A small seed reads better in a script.
        Run::new(self.setup, Some(self.random.number() % 1_000_000))
    }

    pub(super) fn kept_run(&mut self) -> Run<'a> {
        self.corpus.pick(&mut self.random).unwrap_or_else(|| self.new_run())
    }

    /// Lets `choose` draw a step. The next step that is taken judges its choices.
    pub(super) fn choose<T>(
        &mut self,
        run: &Run<'a>,
        choose: impl FnOnce(&mut Chooser<'_>) -> T,
    ) -> T {
        let mut chooser = Chooser {
            knowledge: &self.knowledge,
            random: &mut self.random,
            run,
            taste: self.taste,
            follows_last_step: self.follows_last_step,
            choices: Vec::new(),
        };
        let chosen = choose(&mut chooser);
        self.choices = chooser.choices;
        chosen
    }

    /// Leaves the scores alone at the next step, which differs from the drawn one.
    pub(super) fn forget_choices(&mut self) {
        self.choices.clear();
    }

    pub(super) fn step(&mut self, action: Action) -> Step {
        self.next_id += 1;
        Step { id: self.next_id, action }
    }

    pub(super) fn take_new(
        &mut self,
        run: &mut Run<'a>,
        action: Action,
    ) -> Result<Observation, Stop> {
        let step = self.step(action);
        self.take(run, step)
    }

    pub(super) fn take(&mut self, run: &mut Run<'a>, step: Step) -> Result<Observation, Stop> {
        let Action::Advance { milliseconds } = step.action else {
            return self.take_within(run, step, 0);
        };
        // A frequent timer makes a long advance as costly as hundreds of steps, so such advances get a share of the time.
        let expected = milliseconds as f64 * self.repeats_per_millisecond;
        let fired_max = match expected as u64 {
            0..=8 => FIRED_USUAL_MAX,
            expected @ ..=FIRED_LONG_MAX
                if 4 * self.repeats < self.steps
                    && self.random.happens(5 + (5000 / expected) as u32) =>
            {
                FIRED_LONG_MAX
            }
            _ => FIRED_SHORT_MAX,
        };
        self.take_within(run, step, fired_max)
    }

    /// Advances to a waiting timer of a kind that has never fired, once for each kind.
    pub(super) fn pursue_timer(&mut self, run: &mut Run<'a>) -> Result<(), Stop> {
        let timers = run.machine().first_timers(TIMERS_MAX)?;
        let now_us = run.machine().time().as_micros();
        for (due_us, key) in timers {
            let seconds = due_us.saturating_sub(now_us).div_ceil(1_000_000);
            if !self.tally.has_fired(&key) && self.pursued_timers.insert(timer_kind(&key).to_vec())
            {
                let step = self.step(Action::Advance { milliseconds: seconds.max(1) * 1000 });
                return self.take_within(run, step, FIRED_ONCE_MAX).map(drop);
            }
        }
        Ok(())
    }

    fn take_within(
        &mut self,
        run: &mut Run<'a>,
        step: Step,
        fired_max: u64,
    ) -> Result<Observation, Stop> {
        if !self.budget.has_steps(self.steps, self.last_discovery)
            || (self.steps > 0 && !self.budget.has_time(self.started))
        {
            return Err(Stop::Spent);
        }
        self.report_progress();
        self.steps += 1;
        let action = step.action.clone();
        let choices = std::mem::take(&mut self.choices);
        let filled = run.signals().filled_collections();
        // A repeated step would make the facts of its run look needed.
        let facts = match &action {
            Action::Call(call)
                if call.function.kind == PayloadKind::Command
                    && (!choices.is_empty()
                        || !self.knowledge.needs(call.function.hash()).has_succeeded) =>
            {
                vec![CallFacts::of_call(run, call), CallFacts::of_state(run)]
            }
            _ => Vec::new(),
        };
        let before = (!facts.is_empty() && self.random.happens(5)).then(|| run.clone());
        let start_us = run.machine().time().as_micros();
        let goes_on = |fired| fired < fired_max && self.budget.has_time(self.started);
        let observation =
            run.take(step, &goes_on).map_err(|cause| Stop::Found(run.finding(cause)))?;
        self.work += f64::from(run.step_cost()) * (1.0 + observation.calls.len() as f64) / 2.0;
        self.tally.count(&action, &observation);
        self.learn(&action, &choices, filled, &observation);
        if let Action::Call(call) = &action {
            self.learn_from_call(call, &facts, &observation);
            let code = match &observation.outcome {
                Outcome::Refused(failure) => failure.code().unwrap_or(MALFORMED_PAYLOAD),
                _ => 0,
            };
            let outcome = mix(!call.function.hash(), code.into());
            // A refusal leaves the run as it was, so a rare one need not wait for the chance of a copy.
            let is_rare =
                code != 0 && !facts.is_empty() && self.spend(!outcome, 1) < RARE_REFUSALS_MAX;
            if let Some(before) = before.or_else(|| is_rare.then(|| run.clone())) {
                self.specimens.insert(outcome, (before, call.clone()));
            }
        } else if matches!(action, Action::Advance { .. }) {
            self.note_repeats(&observation, run.machine().time().as_micros() - start_us);
        }
        let mut counted = Vec::new();
        if let Some(coverage) = &mut *self.setup.probe.coverage() {
            if let Some(differences) = &mut self.differences {
                *differences = coverage.differences();
            }
            counted = coverage.take_features();
        }
        let mut novelty = self.corpus.judge(run, &observation.features, &counted);
        // After a refusal or a query, the state is one that an earlier step has reached.
        if !observation.has_changed_state {
            novelty.worth /= 8.0;
        }
        self.keep(run, novelty);
        Ok(observation)
    }

    /// `filled` names the collections that had rows before the step.
    fn learn(
        &mut self,
        action: &Action,
        choices: &[Choice],
        filled: u64,
        observation: &Observation,
    ) {
        let function = if let Action::Call(call) = action { call.function.hash() } else { 0 };
        // A query says little about its arguments, because most succeed with any.
        let is_query =
            matches!(action, Action::Call(call) if call.function.kind == PayloadKind::Query);
        if !is_query && !choices.is_empty() {
            let refusal = match &observation.outcome {
                Outcome::Refused(failure) => Some(failure.code().map_or(1, u64::from)),
                _ if observation.calls.iter().any(SeenCall::has_effect) => None,
                _ => Some(0),
            };
            self.knowledge.scores.count(choices, situation(function, filled), refusal);
        }
        if let Outcome::Refused(Failure::Error(error)) = &observation.outcome
            && error.code() != MALFORMED_PAYLOAD
            && self.read_errors.insert(mix(function, error.code().into()))
        {
            self.knowledge.learn_from_error(function, &error.message());
        }
    }

    fn learn_from_call(&mut self, call: &Call, facts: &[CallFacts], observation: &Observation) {
        let needs = self.knowledge.needs.entry(call.function.hash()).or_default();
        let has_effect = observation.has_changed_state;
        if !facts.is_empty() {
            needs.count(facts, has_effect);
        }
        needs.needs_session |= matches!(&observation.outcome, Outcome::Refused(failure) if failure.code() == Some(quorate_guest::Error::NO_SESSION));
        for leaf in call.leaves.iter().filter(|leaf| has_effect && leaf.range.is_some()) {
            if let Some(number @ ..=USUAL_NUMBER_MAX) =
                call.payload.pointer(&leaf.pointer).and_then(integer_in)
            {
                let greatest = needs.greatest.entry(leaf.field).or_default();
                *greatest = number.max(*greatest);
            }
        }
    }

    fn note_repeats(&mut self, advance: &Observation, elapsed_us: u64) {
        let repeats = advance.calls.iter().filter(|call| call.repeats_itself()).count() as u64;
        let milliseconds = elapsed_us.max(1000) as f64 / 1000.0;
        self.repeats += repeats;
        if repeats >= FIRED_SHORT_MAX || milliseconds * self.repeats_per_millisecond >= 8.0 {
            self.repeats_per_millisecond = repeats as f64 / milliseconds;
        }
    }

    /// Keeps a run if it has reached a feature that no single step shows.
    pub(super) fn judge(&mut self, run: &Run<'a>, feature: Feature) {
        let novelty = self.corpus.judge(run, &[feature], &[]);
        self.keep(run, novelty);
    }

    fn keep(&mut self, run: &Run<'a>, novelty: Novelty) {
        if novelty.worth > 0.0 {
            self.discoveries += 1;
        }
        if novelty.worth >= 1.0 {
            self.last_discovery = self.steps;
            self.corpus.keep(run, novelty);
        }
    }

    fn report_progress(&mut self) {
        let elapsed = self.started.elapsed();
        if elapsed.as_secs() > self.reported_seconds {
            self.reported_seconds = elapsed.as_secs();
            (self.budget.progress.0)(&SearchProgress {
                elapsed,
                steps: self.steps,
                discoveries: self.discoveries,
                unreached_functions: self.tally.never_succeeded().len(),
            });
        }
    }

    /// Returns the report, without a bug.
    pub(super) fn report(&self, seed: u64, rules: Vec<String>) -> SearchReport {
        let coverage = self.setup.probe.coverage();
        let has_counted = |counter| self.corpus.has_counted(counter);
        let invariants =
            self.knowledge.interfaces().flat_map(|interface| interface.invariants.clone());
        SearchReport {
            seed,
            steps: self.steps,
            last_discovery: self.last_discovery,
            invariants: BTreeSet::from_iter(invariants).into_iter().collect(),
            rules,
            unreached_code: coverage
                .as_ref()
                .map_or_else(Vec::new, |coverage| coverage.unreached(&has_counted)),
            has_coverage: coverage.is_some(),
            ..self.tally.report()
        }
    }
}
