//! Chooses the steps of a run.
//!
//! Each run has its own mix, which leaves out some kinds of steps and favours others. This is *swarm testing* (Groce
//! et al., 2012): a queue fills up only in a run that seldom empties it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use quorate_layout::names::CLIENT_CAPABILITY;
use serde_json::Value;

use super::interface::{Function, Interface};
use super::memory::{self, Event};
use super::openings::Openings;
use super::run::{Outcome, Run};
use super::step::{Action, Call, Sender, Step, StepId};
use super::values::{Drawer, NAMES, Taste};
use crate::failure::Problem;
use crate::machine::{End, PayloadKind, SimMachine};
use crate::random::Random;

/// The name of the author's values for the capabilities of sessions. A stored job has a field of the same name.
pub(super) const CAPABILITY: &str = "capability";
/// The name of the author's values for the claims of users.
pub(super) const CLAIMS: &str = "claims";

const SESSIONS_MAX: usize = 4;
/// The repeats in a streak. A job has ten attempts by default.
const STREAK_CALLS: usize = 12;
/// A streak draws this often to get new arguments.
const DRAWS_MAX: usize = 20;
/// A call usually continues one of this many newest events.
const RECENT_EVENTS: usize = 4;
/// An advance covers at most this many times the wait for the next timer. So a timer that repeats fires only a few times.
const TIMER_PERIODS_MAX: u64 = 20;
/// Only this many stored values are searched for jobs, because a simulation may begin with a large snapshot.
const STORED_VALUES_MAX: usize = 1000;

/// The knowledge that all runs share.
#[derive(Debug)]
pub(super) struct Sources {
    first: Interface,
    upgraded: Option<Interface>,
    hints: BTreeMap<String, Vec<Value>>,
    /// Capabilities for sessions, each as `NAME=VALUE`.
    capabilities: BTreeSet<String>,
    pub(super) openings: Openings,
}

impl Sources {
    pub(super) fn new(
        first: Interface,
        upgraded: Option<Interface>,
        hints: BTreeMap<String, Vec<Value>>,
    ) -> Self {
        let given = hints.get(CAPABILITY).into_iter().flatten().filter_map(Value::as_str);
        let mut capabilities: BTreeSet<String> = given.map(str::to_owned).collect();
        for interface in std::iter::once(&first).chain(&upgraded) {
            capabilities.extend(interface.worker_capabilities.clone());
            let examples = interface.functions.iter().flat_map(|function| &function.examples);
            capabilities.extend(examples.filter(|example| example.contains('=')).cloned());
        }
        Self { first, upgraded, hints, capabilities, openings: Openings::default() }
    }

    pub(super) fn interfaces(&self) -> impl Iterator<Item = &Interface> {
        std::iter::once(&self.first).chain(&self.upgraded)
    }

    /// Removes a function. Returns false if neither module has it.
    pub(super) fn exclude(&mut self, name: &str) -> bool {
        let mut is_known = false;
        for Interface { functions, .. } in
            std::iter::once(&mut self.first).chain(&mut self.upgraded)
        {
            is_known |= functions.iter().any(|function| function.id.name == name);
            functions.retain(|function| function.id.name != name);
        }
        is_known
    }

    /// Adds the capabilities that stored jobs need, so that the sessions of later runs can be their workers.
    pub(super) fn learn_capabilities(&mut self, machine: &SimMachine) {
        for value in machine.data().values().take(STORED_VALUES_MAX) {
            let Ok(row) = serde_json::from_slice::<Value>(value) else { continue };
            let needed = row[CAPABILITY].as_str().filter(|needed| needed.contains('='));
            self.capabilities.extend(needed.map(str::to_owned));
        }
    }
}

#[derive(Debug, Clone, Copy)]
enum Kind<'a> {
    Call(&'a Function),
    Session,
    Acknowledge,
    End,
    Advance,
    /// Advances to the next timer.
    Wait,
    /// Sends this call again.
    Repeat(&'a Call),
    /// Sends this call again, with other arguments.
    Vary(&'a Call),
}

pub(super) struct Chooser<'a> {
    sources: &'a Sources,
    random: &'a mut Random,
    /// The module that is active.
    interface: &'a Interface,
    /// Each kind of step, as often as its weight says.
    mix: Vec<Kind<'a>>,
    taste: Taste,
    events: Vec<Event>,
    /// The remaining steps of the opening.
    opening: &'a [Step],
    /// The remaining steps of the streak that follows the opening, the last one first.
    streak: Vec<Kind<'a>>,
    /// The ids of the remaining steps after the opening.
    ids: Range<StepId>,
    upgrade_at: Option<StepId>,
}

impl<'a> Chooser<'a> {
    pub(super) fn new(sources: &'a Sources, random: &'a mut Random, has_upgrade: bool) -> Self {
        let opening = sources.openings.choose(random);
        let first_id = opening.last().map_or(0, |step| step.id + 1);
        let streak = streak_after(opening, random);
        let length = streak.len() + random.one_of([20, 40, 100]);
        let upgrade_at = first_id + random.below(length);
        let taste = Taste {
            new_percent: random.one_of([15, 30, 50]),
            extreme_percent: random.one_of([0, 0, 2, 15]),
        };
        Self {
            sources,
            interface: &sources.first,
            mix: mix_of(&sources.first, random),
            random,
            taste,
            events: Vec::new(),
            opening,
            streak,
            ids: first_id..first_id + length,
            upgrade_at: if has_upgrade { Some(upgrade_at) } else { None },
        }
    }

    /// Returns `None` at the end of the run.
    pub(super) fn next_step(&mut self, run: &Run<'_>) -> Result<Option<Step>, Problem> {
        if let Some(step) = self.opening.split_off_first() {
            return Ok(Some(step.clone()));
        }
        let Some(id) = self.ids.next() else { return Ok(None) };
        if self.upgrade_at == Some(id) {
            self.interface = self.sources.upgraded.as_ref().unwrap_or(self.interface);
            self.mix = mix_of(self.interface, self.random);
            return Ok(Some(Step { id, action: Action::Upgrade }));
        }
        let sessions = run.live_sessions();
        let session = self.random.pick(&sessions).copied();
        let kind = match self.streak.pop() {
            Some(kind) => kind,
            None if sessions.is_empty() && self.random.happens(15) => Kind::Session,
            None => self.mix[self.random.below(self.mix.len())],
        };
        let action = match (kind, session) {
            (Kind::Call(function), _) => Action::Call(self.call(function, &sessions)),
            (Kind::Repeat(call), _) => Action::Call(call.clone()),
            (Kind::Vary(call), _) => Action::Call(self.vary(call, run)),
            (Kind::Advance, _) => self.advance(run.machine())?,
            (Kind::Wait, _) => {
                Action::Advance { milliseconds: wait_for_timer(run.machine())?.unwrap_or(1000) }
            }
            (Kind::Acknowledge, Some(session)) => Action::Acknowledge { session },
            (kind, Some(session))
                if matches!(kind, Kind::End) || sessions.len() == SESSIONS_MAX =>
            {
                Action::End {
                    session,
                    end: self.random.one_of([End::Expired, End::ClosedByClient]),
                }
            }
            _ => Action::Session { capabilities: self.capabilities() },
        };
        Ok(Some(Step { id, action }))
    }

    /// Keeps the values of the step that `run` has just taken.
    pub(super) fn remember(&mut self, run: &Run<'_>, outcome: &Outcome) {
        if let (Outcome::Succeeded, Some(taken)) = (outcome, run.steps().last()) {
            memory::remember(&mut self.events, taken);
        }
    }

    fn call(&mut self, function: &Function, sessions: &[StepId]) -> Call {
        let oldest = if self.random.happens(60) {
            self.events.len().saturating_sub(RECENT_EVENTS)
        } else {
            0
        };
        let positions = Vec::from_iter(oldest..self.events.len());
        let focus = self.random.pick(&positions).copied();
        let may_call = |sender: &&Sender| match sender {
            Sender::Client => function.is_open_to_clients(),
            Sender::Session(session) => function.is_open_to_clients() && sessions.contains(session),
            Sender::User { .. } => function.is_open_to_users(),
        };
        let same_sender = focus.map(|position| &self.events[position].sender).filter(may_call);
        let sender = match same_sender {
            Some(sender) if self.random.happens(70) => sender.clone(),
            _ => any_sender(function, sessions, self.sources, self.random),
        };
        self.draw(function, sender, focus)
    }

    /// Prefers arguments that the run has not sent yet.
    fn vary(&mut self, call: &Call, run: &Run<'_>) -> Call {
        let mut functions = self.interface.functions.iter();
        // The upgrade may have removed the function.
        let Some(function) = functions.find(|function| function.id == call.function) else {
            return call.clone();
        };
        for _ in 0..DRAWS_MAX {
            let varied = self.draw(function, call.sender.clone(), None);
            if run.steps().iter().all(|taken| taken.observed["sent"] != varied.payload) {
                return varied;
            }
        }
        call.clone()
    }

    /// `focus` is the position of the event that the call continues.
    fn draw(&mut self, function: &Function, sender: Sender, focus: Option<usize>) -> Call {
        let mut drawer = Drawer {
            random: self.random,
            interface: self.interface,
            function,
            hints: &self.sources.hints,
            taste: self.taste,
            events: &self.events,
            focus: focus.map(|position| &self.events[position]),
            links: Vec::new(),
        };
        let payload = drawer.payload();
        Call { function: function.id.clone(), sender, payload, links: drawer.links }
    }

    fn capabilities(&mut self) -> BTreeMap<String, String> {
        let mut capabilities = BTreeMap::new();
        let known = Vec::from_iter(&self.sources.capabilities);
        while self.random.happens(if capabilities.is_empty() { 70 } else { 20 })
            && let Some(capability) = self.random.pick(&known)
        {
            let (name, value) = capability.split_once('=').unwrap_or((capability, ""));
            capabilities.insert(name.to_owned(), value.to_owned());
            // A module may admit only one client as a worker, whose name often is that of the capability.
            if self.random.happens(50) {
                capabilities.entry(CLIENT_CAPABILITY.to_owned()).or_insert_with(|| name.to_owned());
            }
        }
        capabilities
    }

    fn advance(&mut self, machine: &SimMachine) -> Result<Action, Problem> {
        let any = self.random.one_of([1, 1000, 60_000, 3_600_000, 86_400_000]);
        let milliseconds = match wait_for_timer(machine)? {
            Some(wait) if self.random.happens(50) => wait,
            Some(wait) => any.min(wait.saturating_mul(TIMER_PERIODS_MAX)),
            None => any,
        };
        Ok(Action::Advance { milliseconds })
    }
}

/// Returns the milliseconds until the next timer is due, rounded up to a second.
fn wait_for_timer(machine: &SimMachine) -> Result<Option<u64>, Problem> {
    let Some((due, _)) = machine.timers()?.into_iter().next() else { return Ok(None) };
    let wait_us = due.as_micros().saturating_sub(machine.time().as_micros());
    Ok(Some(wait_us.div_ceil(1_000_000).max(1) * 1000))
}

/// Sometimes returns a *streak*: many more calls like the last one of the opening. Random steps would hardly reach a
/// limit, such as the seats of one user or the last attempt at a job.
fn streak_after<'a>(opening: &'a [Step], random: &mut Random) -> Vec<Kind<'a>> {
    let Some(Step { action: Action::Call(call), .. }) = opening.last() else { return Vec::new() };
    match random.below(6) {
        0 => [Kind::Repeat(call), Kind::Wait].repeat(STREAK_CALLS),
        1 => [Kind::Vary(call)].repeat(2 * STREAK_CALLS),
        _ => Vec::new(),
    }
}

fn mix_of<'a>(interface: &'a Interface, random: &mut Random) -> Vec<Kind<'a>> {
    let mut mix = Vec::new();
    let mut add = |kind, weights: [usize; 6]| mix.extend(vec![kind; random.one_of(weights)]);
    for function in &interface.functions {
        let is_query = function.id.kind == PayloadKind::Query;
        add(Kind::Call(function), if is_query { [0, 1, 1, 1, 2, 2] } else { [0, 2, 4, 4, 8, 12] });
    }
    add(Kind::Session, [1, 2, 2, 3, 3, 4]);
    add(Kind::Acknowledge, [0, 0, 0, 1, 1, 2]);
    add(Kind::End, [0, 0, 1, 1, 2, 3]);
    add(Kind::Advance, [0, 1, 1, 2, 3, 8]);
    mix
}

fn any_sender(
    function: &Function,
    sessions: &[StepId],
    sources: &Sources,
    random: &mut Random,
) -> Sender {
    if !function.is_open_to_clients() || (function.is_open_to_users() && random.happens(40)) {
        let claims = sources.hints.get(CLAIMS).and_then(|claims| random.pick(claims));
        let claims = claims.filter(|_| random.happens(50)).cloned().unwrap_or_default();
        return Sender::User { id: random.one_of(NAMES).to_owned(), claims };
    }
    match random.pick(sessions) {
        Some(session) if random.happens(80) => Sender::Session(*session),
        _ => Sender::Client,
    }
}
