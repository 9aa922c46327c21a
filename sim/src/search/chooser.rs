//! Chooses the next step of a run.
//!
//! Each run has its own [`Taste`], which leaves out some kinds of steps and favours others. This is *swarm testing*
//! (Groce et al., 2012): a queue fills up only in a run that seldom empties it.

use std::collections::BTreeMap;
use std::rc::Rc;

use quorate_layout::names::{
    CLIENT_CAPABILITY, SCHEDULE_PREFIX, SLOTS_CAPABILITY, WORKER_CAPABILITY,
};
use serde_json::{Value, json};

use super::hash::{hash, mix, stem};
use super::interface::Function;
use super::knowledge::{CAPABILITY, CLAIMS, Choice, Knowledge};
use super::memory::Event;
use super::needs::CallFacts;
use super::run::Run;
use super::step::{Action, Call, Sender, StepId};
use super::values::{Drawer, NAMES, Taste};
use crate::failure::Problem;
use crate::machine::{End, PayloadKind};
use crate::random::Random;

const SESSIONS_MAX: usize = 5;
/// A command is drawn at most this often, until it has what it needs.
const DRAWS_MAX: usize = 4;
/// An advance aims at one of this many next timers.
pub(super) const TIMERS_MAX: usize = 100;
/// An advance does not aim at a later timer, such as one from an extreme argument.
const WAIT_MAX_US: u64 = 10 * 366 * 86_400 * 1_000_000;

#[derive(Debug, Clone, Copy)]
enum Other {
    Session,
    Acknowledge,
    End,
    Advance,
}

/// The steps that are no calls, each with the weights that a taste can give it.
const OTHERS: [(Other, [f32; 4]); 4] = [
    (Other::Session, [0.5, 1.0, 2.0, 3.0]),
    (Other::Acknowledge, [0.0, 0.0, 0.5, 1.5]),
    (Other::End, [0.0, 0.5, 1.0, 3.0]),
    (Other::Advance, [0.5, 3.0, 5.0, 12.0]),
];

/// Chooses one step.
pub(super) struct Chooser<'a> {
    pub(super) knowledge: &'a Knowledge,
    pub(super) random: &'a mut Random,
    pub(super) run: &'a Run<'a>,
    pub(super) taste: Taste,
    /// Limits the focus to the events of the run's last step.
    pub(super) follows_last_step: bool,
    /// The choices that the step's result will judge.
    pub(super) choices: Vec<Choice>,
}

impl<'a> Chooser<'a> {
    pub(super) fn any_action(&mut self) -> Result<Action, Problem> {
        let functions = &self.knowledge.interface(self.run.has_upgraded()).functions;
        let focus = self.focus();
        let context = focus.as_ref().map_or(0, |event| event.context);
        let state = CallFacts::of_state(self.run);
        let after_focus = |function: &Function| Choice::new(context, function.hash);
        let scores = &self.knowledge.scores;
        let mut weights = Vec::from_iter(functions.iter().map(|function| {
            if function.id.kind == PayloadKind::Query {
                return 0.0;
            }
            // Prefer a command that is untried after such an event, or works better than usual, as `pay` does after `order`.
            let choice = after_focus(function);
            let usual = scores.usual(choice) + 0.04;
            let curiosity = 1.0 / (1.0 + scores.tries(choice)).powi(2);
            let fit = 0.4 + (scores.hope(choice) / usual).min(2.0) + curiosity;
            // Without any order, `pay` is hopeless.
            let chance =
                (0.003 + 3.0 * self.knowledge.needs(function.hash).chance(&state)).min(1.0);
            let liking = self.taste.pick(function.hash, [0.0, 1.0, 2.0, 2.0, 3.0, 6.0]);
            fit * chance * if self.follows_last_step { 2.0 } else { liking }
        }));
        // The shares of the other steps do not depend on the number of commands.
        let scale = weights.iter().sum::<f32>().max(0.3) / 30.0;
        for (weight, function) in weights.iter_mut().zip(functions) {
            if function.id.kind == PayloadKind::Query {
                *weight = scale * self.taste.pick(function.hash, [0.0, 0.5, 1.0, 2.0]);
            }
        }
        let sessions = self.run.sessions();
        for (other, choices) in OTHERS {
            let urgency = match other {
                Other::Advance => 1.0,
                Other::Session if sessions.is_empty() => 2.0,
                Other::Session if sessions.len() >= SESSIONS_MAX => 0.0,
                Other::Acknowledge | Other::End if sessions.is_empty() => 0.0,
                // Many modules ignore sessions.
                _ => (0.2 + 3.0 * scores.usual(Choice::new(0, other as u64))).min(1.5),
            };
            weights.push(scale * urgency * self.taste.pick(other as u64, choices));
        }
        let position = loop {
            let position = self.random.weighted(&weights).expect("an advance is always possible");
            let Some(function) = functions.get(position) else { break position };
            if let Some(call) = self.promising_call(function, focus.clone()) {
                self.choices.push(after_focus(function));
                return Ok(Action::Call(call));
            }
            weights[position] = 0.0;
        };
        let (other, _) = OTHERS[position - functions.len()];
        self.choices.push(Choice::new(0, other as u64));
        Ok(match other {
            Other::Session => Action::Session { capabilities: self.capabilities() },
            Other::Acknowledge => Action::Acknowledge { session: self.session(focus.as_deref()) },
            Other::End => Action::End {
                session: self.session(focus.as_deref()),
                end: self.random.one_of([End::Expired, End::ClosedByClient]),
            },
            Other::Advance => Action::Advance { milliseconds: self.wait()? },
        })
    }

    /// Returns a new call of the same function, or `None` if an upgrade has removed it.
    pub(super) fn call_like(&mut self, call: &Call) -> Option<Call> {
        let functions = &self.knowledge.interface(self.run.has_upgraded()).functions;
        let function = functions.iter().find(|function| function.id == call.function)?;
        let focus = self.focus();
        self.promising_call(function, focus.clone()).or_else(|| Some(self.call(function, focus)))
    }

    /// Draws a few calls, and mostly rejects those that are bound to fail. Drawing one costs much less than sending it.
    fn promising_call(
        &mut self,
        function: &'a Function,
        mut focus: Option<Rc<Event>>,
    ) -> Option<Call> {
        for draw in 0..DRAWS_MAX {
            let mut call = self.call(function, focus.clone());
            if self.is_promising(function, &call) {
                return Some(call);
            }
            if matches!(call.sender, Sender::Session(_)) && self.run.sessions().len() > 1 {
                call.sender = Sender::Session(self.session(None));
                if self.is_promising(function, &call) {
                    return Some(call);
                }
            }
            self.choices.clear();
            if draw > 0 {
                focus = self.live_row();
            }
        }
        None
    }

    fn is_promising(&mut self, function: &Function, call: &Call) -> bool {
        let needs = self.knowledge.needs(function.hash);
        if needs.needs_session && !matches!(call.sender, Sender::Session(_)) {
            return self.random.happens(2);
        }
        if function.id.kind == PayloadKind::Query {
            return true;
        }
        // A command without a success may only want an unusual argument, which no fact shows.
        let percent_min = if needs.has_succeeded { 1 } else { 10 };
        let chance = needs.chance(&CallFacts::of_call(self.run, call));
        self.random.happens(percent_min + (200.0 * chance) as u32)
    }

    fn live_row(&mut self) -> Option<Rc<Event>> {
        let rows = self.run.memory().rows();
        let recent = self.random.one_of([4, 8, usize::MAX]);
        self.random.pick(&rows[rows.len().saturating_sub(recent)..]).map(|(_, row)| Rc::clone(row))
    }

    /// Returns the event that the step continues, mostly a recent one.
    fn focus(&mut self) -> Option<Rc<Event>> {
        let last =
            self.run.steps().iter().rev().find(|taken| !taken.is_idle && !taken.events.is_empty());
        if let Some(last) = last
            && (self.follows_last_step || self.random.happens(30))
        {
            return self.random.pick(&last.events).cloned();
        }
        let events = &self.run.memory().events;
        let recent = self.random.one_of([2, 3, 5, 10, usize::MAX]);
        self.random.pick(&events[events.len().saturating_sub(recent)..]).cloned()
    }

    fn call(&mut self, function: &'a Function, focus: Option<Rc<Event>>) -> Call {
        let mut drawer = Drawer::new(self, function, focus);
        let payload = drawer.payload();
        let (links, leaves) =
            (std::mem::take(&mut drawer.links), std::mem::take(&mut drawer.leaves));
        let focus = drawer.focus;
        let sender = self.sender(function, focus);
        Call { function: function.id.clone(), sender, payload, links, leaves: leaves.into() }
    }

    fn sender(&mut self, function: &'a Function, focus: Option<Rc<Event>>) -> Sender {
        let sessions = self.run.sessions();
        let may_call = |sender: &Sender| match sender {
            Sender::Client => function.is_open_to_clients,
            Sender::Session(name) => function.is_open_to_clients && sessions.contains_key(name),
            Sender::User { .. } => function.is_open_to_users,
        };
        let any_session = self.random.pick(&Vec::from_iter(sessions.keys())).map(|name| **name);
        let named_session = focus.as_deref().and_then(|event| self.session_in(event));
        let any_user = Sender::User { id: String::new(), claims: Value::Null };
        let candidates = [
            (6.0, focus.as_ref().map(|event| event.sender.clone())),
            (6.0, named_session.map(Sender::Session)),
            (3.0, any_session.map(Sender::Session)),
            (1.0, Some(Sender::Client)),
            (4.0, Some(any_user)),
        ];
        let choice =
            |position: usize| Choice::new(function.hash, mix(hash("sender"), position as u64));
        let weights =
            Vec::from_iter(candidates.iter().enumerate().map(|(at, (weight, sender))| {
                let lift = self.knowledge.scores.lift(choice(at)) + 0.05;
                if sender.as_ref().is_some_and(may_call) { weight * lift } else { 0.0 }
            }));
        let Some(position) = self.random.weighted(&weights) else { return Sender::Client };
        self.choices.push(choice(position));
        match candidates.into_iter().nth(position).and_then(|(_, sender)| sender) {
            Some(Sender::User { id, .. }) if id.is_empty() => {
                let id = Drawer::new(self, function, focus).user_id();
                Sender::User { id, claims: self.claims(function) }
            }
            sender => sender.unwrap_or(Sender::Client),
        }
    }

    /// Without values of the author, tries the usual roles, and the examples of the function.
    fn claims(&mut self, function: &Function) -> Value {
        let roles =
            ["admin", "staff"].into_iter().chain(function.examples.iter().map(String::as_str));
        let mut all = match self.knowledge.hints.get(CLAIMS) {
            Some(given) => given.clone(),
            None => roles.map(|role| json!({ "role": role })).collect(),
        };
        all.push(Value::Null);
        let choice = |at: usize| Choice::new(function.hash, mix(hash(CLAIMS), at as u64));
        let mut weights = Vec::from_iter(
            (0..all.len()).map(|at| self.knowledge.scores.lift(choice(at)).powi(2) + 0.03),
        );
        weights[all.len() - 1] *= all.len() as f32;
        let position = self.random.weighted(&weights).expect("each weight is positive");
        self.choices.push(choice(position));
        all.swap_remove(position)
    }

    /// Returns the live session whose id is among the values of an event, such as the holder of a lock.
    fn session_in(&self, event: &Event) -> Option<StepId> {
        let mut ids = event
            .values
            .iter()
            .filter(|known| known.value.as_str().is_some_and(|text| text.len() == 36));
        ids.find_map(|id| {
            let is_it = |name: &StepId| {
                self.run.memory().session(*name).is_some_and(|own| own.hash == id.hash)
            };
            self.run.sessions().keys().copied().find(is_it)
        })
    }

    /// The run must have a session.
    fn session(&mut self, focus: Option<&Event>) -> StepId {
        let sessions = self.run.sessions();
        match focus.map(|event| &event.sender) {
            Some(Sender::Session(name))
                if sessions.contains_key(name) && self.random.happens(50) =>
            {
                *name
            }
            _ => *sessions.keys().nth(self.random.below(sessions.len())).expect("a session exists"),
        }
    }

    fn capabilities(&mut self) -> BTreeMap<String, String> {
        let mut known = Vec::from_iter(self.knowledge.capabilities.iter().map(String::as_str));
        // A stored job names the capability that its worker needs.
        let field = stem(CAPABILITY);
        for shelf in self.run.memory().shelves.iter().filter(|shelf| shelf.source.stem == field) {
            let texts = shelf.values.iter().filter_map(|needed| needed.value().as_str());
            known.extend(texts.filter(|text| text.contains('=')));
        }
        let may_vary = !self.knowledge.hints.contains_key(CAPABILITY);
        let mut capabilities = BTreeMap::new();
        while self.random.happens(if capabilities.is_empty() { 80 } else { 25 })
            && let Some(capability) = self.random.pick(&known)
        {
            let (name, mut value) = capability.split_once('=').unwrap_or((capability, ""));
            if name == WORKER_CAPABILITY {
                if self.random.happens(30) {
                    capabilities.insert(SLOTS_CAPABILITY.to_owned(), "4".to_owned());
                }
            } else if may_vary && self.random.happens(30) {
                value = self.random.one_of(NAMES);
            }
            capabilities.insert(name.to_owned(), value.to_owned());
            // A module may admit only one client as a worker, whose name often is that of the capability.
            if self.random.happens(30) {
                capabilities.entry(CLIENT_CAPABILITY.to_owned()).or_insert_with(|| name.to_owned());
            }
        }
        capabilities
    }

    /// Returns the milliseconds of an advance. It mostly ends at or near a timer.
    pub(super) fn wait(&mut self) -> Result<u64, Problem> {
        let mut timers = self.run.machine().first_timers(TIMERS_MAX)?;
        let is_scheduled = |key: &[u8]| key.starts_with(SCHEDULE_PREFIX.as_bytes());
        if timers.iter().any(|(_, key)| !is_scheduled(key)) && self.random.happens(75) {
            timers.retain(|(_, key)| !is_scheduled(key));
        }
        let target_us = match self.random.below(10) {
            0..=1 => timers.first().map(|(due_us, _)| *due_us),
            2..=3 => self.random.pick(&timers).map(|(due_us, _)| *due_us),
            4..=6 => self.run.newest_timer_us(),
            _ => None,
        };
        let now_us = self.run.machine().time().as_micros();
        let wait_us = target_us.and_then(|target_us| target_us.checked_sub(now_us));
        let Some(wait_us) = wait_us.filter(|wait_us| (1..WAIT_MAX_US).contains(wait_us)) else {
            let seconds = [1, 1, 10, 60, 600, 3600, 6 * 3600, 86_400, 7 * 86_400, 31 * 86_400];
            return Ok(self.random.one_of(seconds) * 1000);
        };
        let exact = wait_us.div_ceil(1000);
        let seconds = wait_us.div_ceil(1_000_000);
        let milliseconds = match self.random.below(10) {
            0 => exact,
            1 => exact - 1,
            2 => (seconds - 1) * 1000,
            3 => seconds / 2 * 1000,
            4 => (seconds + 1) * 1000,
            _ => seconds * 1000,
        };
        Ok(milliseconds.max(1))
    }
}
