//! Shrinks the steps that have led to a bug, by delta debugging (Zeller and Hildebrandt, 2002).
//!
//! Each *candidate* is the list of steps with something removed or simplified. It replaces the list if it still shows
//! the bug. Libraries for property tests shrink the random choices behind an input instead. That does not suit these
//! steps, whose choices depend on the responses to earlier ones.

use std::rc::Rc;

use serde_json::{Value, json};

use super::memory::KnownValue;
use super::report::Bug;
use super::run::{Finding, Run, Setup};
use super::step::{self, Action, Call, Link, Sender, Step, StepId, TakenStep, parts};
use super::values::integer_in;

/// Shrinking ends after this many steps and timers of all candidates together.
const STEPS_MAX: u64 = 20_000;
/// A script with more steps and timers keeps its seed, because trying others would take too long.
const SEEDLESS_STEPS_MAX: u64 = 2000;
/// The pairs of more steps than this are too many to try.
const PAIRED_STEPS_MAX: usize = 30;
/// A script sets no seed if its steps show the bug with each of these.
const OTHER_SEEDS: [Option<u64>; 5] = [None, Some(1), Some(2), Some(3), Some(4)];

/// Takes the steps from the start, and returns their bug. Also returns the number of steps and timers that have run.
fn replay(setup: &Setup<'_>, steps: Vec<Step>, seed: Option<u64>) -> (Option<Finding>, u64) {
    let mut run = Run::new(setup, seed);
    let mut cost = 0;
    for step in steps {
        let result = run.take(step, &|_| true);
        cost += result.as_ref().map_or(1, |observation| observation.calls.len().max(1) as u64);
        if let Err(cause) = result {
            return (Some(run.finding(cause)), cost);
        }
    }
    (None, cost)
}

/// Shrinks a finding with the `quick` setup. Returns `None` unless the `exact` setup confirms it.
pub(super) fn to_bug(quick: &Setup<'_>, exact: &Setup<'_>, finding: &Finding) -> Option<Bug> {
    let mut shrinker = Shrinker { setup: quick, best: finding.clone(), steps_left: STEPS_MAX };
    shrinker.shrink();
    let (confirmed, cost) = [&shrinker.best, finding].into_iter().find_map(|finding| {
        let (confirmed, cost) = replay(exact, finding.plain_steps(), finding.seed);
        Some((confirmed?, cost))
    })?;
    let shrinker = Shrinker { setup: exact, best: confirmed, steps_left: 0 };
    let seed = shrinker.best.seed.filter(|_| cost > SEEDLESS_STEPS_MAX || shrinker.needs_seed());
    let upgrade = exact.upgrade.map_or(Value::Null, |upgrade| {
        let mut fields = json!({ "file": upgrade.file });
        if !upgrade.argument.is_empty() {
            let digits = upgrade.argument.iter().map(|byte| format!("{byte:02x}"));
            fields["argument"] = digits.collect::<String>().into();
        }
        fields
    });
    let Finding { steps, cause, .. } = shrinker.best;
    let script = step::script(&steps, &exact.sessions, &upgrade, seed);
    Some(Bug { cause: cause.text, script })
}

/// Links each string and id to the step that has first had it. The steps that only pass on a random id can then be
/// removed, and so can the rows before one whose id was guessed.
pub(super) fn linked_to_first_origins(taken: &[Rc<TakenStep>]) -> Vec<Step> {
    let mut steps = Vec::from_iter(taken.iter().map(|taken| taken.step.clone()));
    for (position, step) in steps.iter_mut().enumerate() {
        let Action::Call(call) = &mut step.action else { continue };
        let first_origin = |is_wanted: &dyn Fn(&KnownValue) -> bool| {
            let mut events = taken[..position].iter().flat_map(|taken| &taken.events);
            events.find_map(|event| event.origin_of(event.values.iter().position(is_wanted)?))
        };
        for link in &mut call.links {
            if let Some(text @ Value::String(_)) = call.payload.pointer(&link.target)
                && let Some(origin) = first_origin(&|known| known.value == *text)
            {
                link.origin = origin;
            }
        }
        for leaf in call.leaves.iter().filter(|leaf| leaf.range.is_some()) {
            let number = call.payload.pointer(&leaf.pointer);
            let is_id = |known: &KnownValue| {
                known.source.is_id
                    && known.source.stem == leaf.field
                    && Some(&known.value) == number
            };
            if let Some(origin) = first_origin(&is_id) {
                call.links.retain(|link| link.target != leaf.pointer);
                call.links.push(Link { target: leaf.pointer.clone(), origin });
            }
        }
    }
    steps
}

struct Shrinker<'a> {
    setup: &'a Setup<'a>,
    best: Finding,
    steps_left: u64,
}

impl Shrinker<'_> {
    fn shrink(&mut self) {
        let mut steps = linked_to_first_origins(&self.best.steps);
        let last = self.best.steps.len() - 1;
        let mut is_needed =
            self.best.steps.iter().enumerate().map(|(at, taken)| at == last || !taken.is_idle);
        steps.retain(|_| is_needed.next() == Some(true));
        self.try_candidate(steps);
        self.remove_ranges();
        loop {
            let before = self.steps();
            // A removed origin may have left its random value to another step.
            self.try_candidate(linked_to_first_origins(&self.best.steps));
            for candidates in [merges, removals, takeovers, simplifications] {
                while self.try_any(candidates) {}
            }
            if self.steps() == before || self.steps_left == 0 {
                break;
            }
        }
    }

    /// Removes halves, then quarters, and so on down to single steps.
    fn remove_ranges(&mut self) {
        let mut size = self.best.steps.len() / 2;
        while size > 0 {
            // Going backwards removes a step before the steps that it depends on.
            let mut end = self.best.steps.len() - 1;
            while end > 0 {
                let start = end.saturating_sub(size);
                let mut candidate = self.steps();
                candidate.drain(start..end);
                self.try_candidate(candidate);
                end = start.min(self.best.steps.len() - 1);
            }
            size /= 2;
        }
    }

    fn steps(&self) -> Vec<Step> {
        self.best.plain_steps()
    }

    /// Keeps the first of the candidates that shows the bug. Returns false if none does.
    fn try_any(&mut self, candidates: fn(&[Step]) -> Vec<Vec<Step>>) -> bool {
        self.steps_left > 0
            && candidates(&self.steps()).into_iter().any(|candidate| self.try_candidate(candidate))
    }

    fn try_candidate(&mut self, candidate: Vec<Step>) -> bool {
        if self.steps_left == 0 {
            return false;
        }
        let (finding, cost) = replay(self.setup, candidate, self.best.seed);
        self.steps_left = self.steps_left.saturating_sub(cost);
        match finding.filter(|finding| finding.cause.kind == self.best.cause.kind) {
            // A link may have brought back a value that the candidate has changed.
            Some(finding) if finding.plain_steps() != self.steps() => {
                self.best = finding;
                true
            }
            _ => false,
        }
    }

    /// Returns true if the bug depends on the module's random numbers. A script has no links, so they are left out.
    fn needs_seed(&self) -> bool {
        let mut literal = self.steps();
        calls_in(&mut literal).for_each(|call| call.links.clear());
        let lines = |finding: &Finding| {
            Vec::from_iter(finding.steps.iter().map(|taken| taken.late_fields.clone()))
        };
        !OTHER_SEEDS.into_iter().all(|seed| {
            let (finding, _) = replay(self.setup, literal.clone(), seed);
            finding.is_some_and(|finding| {
                finding.cause.kind == self.best.cause.kind && lines(&finding) == lines(&self.best)
            })
        })
    }
}

fn calls_in(steps: &mut [Step]) -> impl Iterator<Item = &mut Call> {
    steps.iter_mut().filter_map(|step| match &mut step.action {
        Action::Call(call) => Some(call),
        _ => None,
    })
}

/// Returns the candidates that lack one step or two. Two steps may undo each other, as a hold and its release do.
fn removals(steps: &[Step]) -> Vec<Vec<Step>> {
    let without = |first: usize, second: usize| {
        let kept = steps.iter().enumerate().filter(|(at, _)| *at != first && *at != second);
        kept.map(|(_, step)| step.clone()).collect()
    };
    let last = steps.len() - 1;
    let singles = (0..last).map(|at| without(at, at));
    let pairs = (0..last)
        .filter(|_| last <= PAIRED_STEPS_MAX)
        .flat_map(|second| (0..second).map(move |first| (first, second)));
    singles.chain(pairs.map(|(first, second)| without(first, second))).collect()
}

/// Returns the candidates that lack a call, and whose last call has one of its arguments. A report on the second job
/// thus replaces the report that has ended the first one.
fn takeovers(steps: &[Step]) -> Vec<Vec<Step>> {
    let mut candidates = Vec::new();
    let Some((Step { id, action: Action::Call(last) }, earlier)) = steps.split_last() else {
        return candidates;
    };
    for (position, step) in earlier.iter().enumerate().filter(|_| steps.len() <= PAIRED_STEPS_MAX) {
        let Action::Call(removed) = &step.action else { continue };
        for leaf in last.leaves.iter() {
            let same_field = removed.leaves.iter().find(|other| other.field == leaf.field);
            let Some(value) = same_field.and_then(|other| removed.payload.pointer(&other.pointer))
            else {
                continue;
            };
            let mut call = last.clone();
            call.set(&leaf.pointer, value.clone());
            let mut candidate = earlier.to_vec();
            candidate.remove(position);
            candidate.push(Step { id: *id, action: Action::Call(call) });
            candidates.push(candidate);
        }
    }
    candidates
}

/// Returns the candidates in which two advances, calls, sessions or strings have become one.
fn merges(steps: &[Step]) -> Vec<Vec<Step>> {
    let mut candidates = Vec::new();
    if steps.len() > PAIRED_STEPS_MAX {
        return candidates;
    }
    let mut strings: Vec<&Value> = Vec::new();
    for (position, step) in steps.iter().enumerate() {
        for (earlier_position, earlier) in steps[..position].iter().enumerate() {
            match (&earlier.action, &step.action) {
                (Action::Advance { milliseconds: first }, Action::Advance { milliseconds }) => {
                    let mut merged = steps.to_vec();
                    let milliseconds = first.saturating_add(*milliseconds);
                    merged[position].action = Action::Advance { milliseconds };
                    merged.remove(earlier_position);
                    candidates.push(merged);
                }
                (Action::Call(first), Action::Call(call)) if first.function == call.function => {
                    let mut merged = steps.to_vec();
                    merged[position].action = Action::Call(with_numbers_added(call, first));
                    merged.remove(earlier_position);
                    candidates.push(merged);
                }
                (Action::Session { .. }, Action::Session { capabilities }) => {
                    let mut merged = with_session_replaced(steps, step.id, earlier.id);
                    merged.remove(position);
                    candidates.push(merged.clone());
                    merged[earlier_position].action =
                        Action::Session { capabilities: capabilities.clone() };
                    candidates.push(merged);
                }
                _ => {}
            }
        }
        let Action::Call(call) = &step.action else { continue };
        for part in parts(&call.payload, "", "") {
            if part.value.is_string() && !strings.contains(&part.value) {
                candidates
                    .extend(strings.iter().map(|old| with_string_replaced(steps, part.value, old)));
                strings.push(part.value);
            }
        }
    }
    candidates
}

/// Makes one deposit of two. A number that is equal in both calls may be an id, and stays unless it is the only one.
fn with_numbers_added(call: &Call, other: &Call) -> Call {
    let mut sum = call.clone();
    let mut numbers = parts(&call.payload, "", "");
    numbers.retain(|part| part.value.is_i64());
    for part in &numbers {
        let addend = other.payload.pointer(&part.pointer);
        if let (Some(own), Some(addend)) = (part.value.as_i64(), addend.and_then(Value::as_i64))
            && (own != addend || numbers.len() == 1)
        {
            sum.set(&part.pointer, own.saturating_add(addend).into());
        }
    }
    sum
}

fn with_session_replaced(steps: &[Step], old: StepId, new: StepId) -> Vec<Step> {
    let mut steps = steps.to_vec();
    for step in &mut steps {
        if let Action::Acknowledge { session }
        | Action::End { session, .. }
        | Action::Call(Call { sender: Sender::Session(session), .. }) = &mut step.action
            && *session == old
        {
            *session = new;
        }
    }
    steps
}

fn with_string_replaced(steps: &[Step], old: &Value, new: &Value) -> Vec<Step> {
    let mut steps = steps.to_vec();
    for call in calls_in(&mut steps) {
        let original = call.payload.clone();
        for part in parts(&original, "", "").into_iter().filter(|part| part.value == old) {
            call.set(&part.pointer, new.clone());
        }
    }
    steps
}

/// Returns the candidates in which one step is simpler.
fn simplifications(steps: &[Step]) -> Vec<Vec<Step>> {
    let mut candidates = Vec::new();
    for (position, step) in steps.iter().enumerate() {
        for action in simpler_actions(&step.action) {
            let mut candidate = steps.to_vec();
            candidate[position].action = action;
            candidates.push(candidate);
        }
    }
    candidates
}

fn simpler_actions(action: &Action) -> Vec<Action> {
    match action {
        Action::Session { capabilities } => {
            let without = |name| {
                let mut capabilities = capabilities.clone();
                capabilities.remove(name);
                Action::Session { capabilities }
            };
            capabilities.keys().map(without).collect()
        }
        Action::Call(call) => simpler_calls(call).into_iter().map(Action::Call).collect(),
        Action::Advance { milliseconds } if milliseconds % 1000 != 0 => {
            vec![Action::Advance { milliseconds: milliseconds.next_multiple_of(1000) }]
        }
        _ => Vec::new(),
    }
}

fn simpler_calls(call: &Call) -> Vec<Call> {
    let mut calls = Vec::new();
    if call.sender != Sender::Client {
        calls.push(Call { sender: Sender::Client, ..call.clone() });
    }
    if let Sender::User { id, claims: Value::Object(_) } = &call.sender {
        let sender = Sender::User { id: id.clone(), claims: Value::Null };
        calls.push(Call { sender, ..call.clone() });
    }
    for part in parts(&call.payload, "", "") {
        for value in simpler_values(part.value) {
            let mut simpler = call.clone();
            simpler.set(&part.pointer, value);
            calls.push(simpler);
        }
    }
    calls
}

fn simpler_values(value: &Value) -> Vec<Value> {
    match value {
        Value::Array(items) => {
            let without = |at: usize| [&items[..at], &items[at + 1..]].concat().into();
            (0..items.len()).map(without).collect()
        }
        Value::Object(fields) if fields.len() > 1 => {
            let without = |name| {
                let mut fields = fields.clone();
                fields.remove(name);
                Value::Object(fields)
            };
            fields.keys().map(without).collect()
        }
        _ => {
            let size = integer_in(value).map_or(0, i128::abs);
            let smaller = [1, 2, 10, 100, 1000].into_iter().filter(|small| *small < size);
            smaller.map(|small| json!(small)).collect()
        }
    }
}
