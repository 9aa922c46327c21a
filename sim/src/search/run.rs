//! Takes steps on a copy of the simulation, and recognises bugs. With an exact [`Setup`], steps that fail here
//! also fail in a script.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::context::Effect;
use quorate_core::module::MALFORMED_PAYLOAD;
use quorate_core::module_input::tag;
use quorate_guest::{SessionId, User};
use quorate_layout::calls::JOB_FUNCTION;
use quorate_layout::names::WORKER_CAPABILITY;
use serde_json::{Value, json};

use super::hash::{hash, mix};
use super::layout::{Layout, timer_kind};
use super::memory::{Event, Memory, sent_group};
use super::probe::{Probe, SeenCall};
use super::signals::{Feature, Signal, Signals, WrittenRow};
use super::step::{Action, Call, Origin, Sender, Step, StepId, TakenStep};
use crate::failure::{Failure, Problem, StartError, slug_of};
use crate::machine::{FailedHook, PayloadKind, SimMachine, SimResult};

/// A run knows this many sessions, and this many rows of each collection, from the data at its start.
const START_SESSIONS_MAX: usize = 8;
const START_ROWS_MAX: usize = 16;
/// A step remembers the values of this many of its last rows, and as many requests.
const STEP_EVENTS_MAX: usize = 8;
/// The ids below this one name the sessions that exist at the start.
pub(super) const FIRST_STEP_ID: StepId = START_SESSIONS_MAX;

/// The module that runs upgrade to.
#[derive(Debug)]
pub(super) struct Upgrade {
    pub(super) code: Vec<u8>,
    pub(super) argument: Vec<u8>,
    /// The path in a script.
    pub(super) file: String,
}

/// The things that all runs of a search begin with.
#[derive(Debug)]
pub(super) struct Setup<'a> {
    start: SimMachine,
    pub(super) probe: Arc<Probe>,
    pub(super) upgrade: Option<&'a Upgrade>,
    layout: &'a Layout,
    pub(super) sessions: BTreeMap<StepId, SessionId>,
    memory: Memory,
    /// A quick setup does not let the module convert payloads that are JSON already.
    skips_conversions: bool,
}

impl<'a> Setup<'a> {
    /// Returns a setup whose runs call the module as a script does.
    pub(super) fn exact(
        machine: &SimMachine,
        layout: &'a Layout,
        upgrade: Option<&'a Upgrade>,
    ) -> Result<Self, Problem> {
        let probe = Probe::new(machine.library(), None);
        let sessions = machine.sessions()?.into_iter().take(START_SESSIONS_MAX);
        let mut start = machine.copy_with_library(probe.library());
        start.check_invariants_only_after_changes();
        let setup = Self {
            start,
            probe,
            upgrade,
            layout,
            sessions: sessions.enumerate().collect(),
            memory: Memory::default(),
            skips_conversions: false,
        };
        setup.with_start_values()
    }

    /// Returns a setup whose runs use `probe`, and convert no payloads that are JSON already.
    pub(super) fn quick(&self, probe: Arc<Probe>) -> Result<Self, Problem> {
        let start = self.start.copy_with_library(probe.library());
        Ok(Self {
            skips_conversions: start.has_json_payloads()? && self.upgrade.is_none(),
            start,
            probe,
            sessions: self.sessions.clone(),
            memory: self.memory.clone(),
            ..*self
        })
    }

    /// Learns some rows of each collection, the sessions, and their waiting requests.
    fn with_start_values(mut self) -> Result<Self, Problem> {
        let data = self.start.data();
        for prefix in self.layout.prefixes() {
            let entries = data.range(prefix.clone()..);
            let entries = Vec::from_iter(entries.take_while(|(key, _)| key.starts_with(&prefix)));
            // The last rows are often the newest ones, so the sample ends with them.
            let sample = entries.iter().rev().step_by(entries.len() / START_ROWS_MAX + 1).rev();
            for (key, value) in sample {
                let Some(row) = self.layout.row(key, Some(value)) else { continue };
                let row = WrittenRow::new(self.layout, key, row, true, &mut Vec::new());
                let event = Rc::new(Event::of_row(None, Sender::Client, &row));
                self.memory.add(&event);
                self.memory.set_row(row.key, Some(&event));
            }
        }
        for (name, session) in &self.sessions {
            let event = Rc::new(session_event(self.layout, None, *name, *session));
            self.memory.add(&event);
            self.memory.set_row(*name as u64, Some(&event));
            for request in self.start.requests(*session)?.into_iter().take(START_ROWS_MAX) {
                let json = self.start.payload_to_json(PayloadKind::Request, &request.payload)?;
                let json = serde_json::from_str(&json.unwrap_or_default()).unwrap_or_default();
                self.memory.add(&Rc::new(request_event(None, *name, &json)));
            }
        }
        Ok(self)
    }
}

/// The result of a step that has shown no bug.
#[derive(Debug, Clone)]
pub(super) enum Outcome {
    Succeeded,
    /// The module or the cluster has refused the step.
    Refused(Failure),
    /// The step was not taken, because it lacks its session or has nothing to do.
    Skipped,
}

/// A step that has shown no bug, with all that the search learns from it.
#[derive(Debug)]
pub(super) struct Observation {
    pub(super) outcome: Outcome,
    pub(super) has_changed_state: bool,
    pub(super) calls: Vec<SeenCall>,
    pub(super) rows: Vec<WrittenRow>,
    pub(super) features: Vec<Feature>,
}

/// The way in which a step shows a bug.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Cause {
    /// Shrinking keeps this the same, so that it stays with one bug.
    pub(super) kind: CauseKind,
    pub(super) text: String,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum CauseKind {
    Invariant(String),
    Rule(String),
    Trap,
    Hook,
    Upgrade,
    Other,
}

impl From<Problem> for Cause {
    fn from(problem: Problem) -> Self {
        // The script shows the step.
        match problem {
            Problem::Invariant { name, message, .. } => Self {
                text: format!("the invariant {name} fails: {message}"),
                kind: CauseKind::Invariant(name),
            },
            Problem::Rule { name, message, .. } => Self {
                text: format!("the rule {name} fails: {message}"),
                kind: CauseKind::Rule(name),
            },
            other => Self { kind: CauseKind::Other, text: other.to_string() },
        }
    }
}

/// A run whose last step shows a bug.
#[derive(Debug, Clone)]
pub(super) struct Finding {
    pub(super) seed: Option<u64>,
    pub(super) steps: Vec<Rc<TakenStep>>,
    pub(super) cause: Cause,
}

impl Finding {
    pub(super) fn plain_steps(&self) -> Vec<Step> {
        self.steps.iter().map(|taken| taken.step.clone()).collect()
    }
}

#[derive(Debug)]
pub(super) struct Run<'a> {
    machine: SimMachine,
    setup: &'a Setup<'a>,
    /// The seed of the module's random numbers. With `None`, the simulation keeps its own.
    seed: Option<u64>,
    /// The live sessions.
    sessions: BTreeMap<StepId, SessionId>,
    steps: Vec<Rc<TakenStep>>,
    /// The number of steps that have changed something.
    changes: usize,
    has_upgraded: bool,
    /// The due time of the timer that was set last, other than by a timer of its kind.
    newest_timer_us: Option<u64>,
    memory: Memory,
    signals: Signals,
}

impl Clone for Run<'_> {
    fn clone(&self) -> Self {
        Self {
            machine: self.machine.copy_for_search(),
            sessions: self.sessions.clone(),
            steps: self.steps.clone(),
            memory: self.memory.clone(),
            signals: self.signals.clone(),
            ..*self
        }
    }
}

impl<'a> Run<'a> {
    pub(super) fn new(setup: &'a Setup<'a>, seed: Option<u64>) -> Self {
        let mut machine = setup.start.copy_for_search();
        if let Some(seed) = seed {
            machine.restart_random_numbers(seed);
        }
        Self {
            machine,
            setup,
            seed,
            sessions: setup.sessions.clone(),
            steps: Vec::new(),
            changes: 0,
            has_upgraded: false,
            newest_timer_us: None,
            memory: setup.memory.clone(),
            signals: Signals::default(),
        }
    }

    pub(super) fn machine(&self) -> &SimMachine {
        &self.machine
    }

    pub(super) fn memory(&self) -> &Memory {
        &self.memory
    }

    pub(super) fn steps(&self) -> &[Rc<TakenStep>] {
        &self.steps
    }

    pub(super) fn sessions(&self) -> &BTreeMap<StepId, SessionId> {
        &self.sessions
    }

    pub(super) fn seed(&self) -> Option<u64> {
        self.seed
    }

    pub(super) fn changes(&self) -> usize {
        self.changes
    }

    pub(super) fn has_upgraded(&self) -> bool {
        self.has_upgraded
    }

    pub(super) fn signals(&self) -> &Signals {
        &self.signals
    }

    pub(super) fn newest_timer_us(&self) -> Option<u64> {
        self.newest_timer_us
    }

    /// Returns the size of the state.
    pub(super) fn keys(&self) -> usize {
        self.machine.state.0.len()
    }

    /// Estimates the time of a step, relative to one at the start. Invariants usually read all rows.
    pub(super) fn step_cost(&self) -> f32 {
        1.0 + (self.signals.row_count() + self.sessions.len() as u64) as f32 / 25.0
    }

    pub(super) fn finding(&self, cause: Cause) -> Finding {
        Finding { seed: self.seed, steps: self.steps.clone(), cause }
    }

    /// Takes a step, and adds it to [`Run::steps`] if a script must repeat it.
    ///
    /// An advance ends early once `goes_on` returns false. It gets the number of timers that have fired.
    pub(super) fn take(
        &mut self,
        mut step: Step,
        goes_on: &dyn Fn(u64) -> bool,
    ) -> Result<Observation, Cause> {
        if let Action::Call(call) = &mut step.action {
            self.follow_links(call);
        }
        let mut taken = TakenStep::new(step);
        let hooks_before = self.machine.failed_hooks().len();
        let lines_before = self.machine.logged().len();
        let mut result = self.perform(&mut taken, goes_on);
        let calls = self.setup.probe.take_calls();
        // A failed hook is the likely cause of a broken invariant.
        if let Some(FailedHook { hook, failure }) = self.machine.failed_hooks().get(hooks_before) {
            result = Err(Cause { kind: CauseKind::Hook, text: format!("{hook} fails: {failure}") });
        }
        let mut observation = result.and_then(|outcome| self.observe(&mut taken, outcome, calls));
        if let Ok(observation) = &mut observation {
            let lines = self.machine.logged()[lines_before..].iter();
            observation.features.extend(lines.map(|(_, line)| Feature::of_label(line)));
            taken.is_idle = !observation.has_changed_state;
        }
        let has_not_run = match &observation {
            Ok(Observation { outcome: Outcome::Skipped, .. }) => true,
            Ok(Observation { outcome: Outcome::Refused(_), .. }) => !taken.is_refused,
            _ => false,
        };
        if !has_not_run {
            self.changes += usize::from(!taken.is_idle);
            self.steps.push(Rc::new(taken));
        }
        observation
    }

    fn follow_links(&self, call: &mut Call) {
        for link in &call.links {
            if let Some(value) = self.value_from(&link.origin)
                && let Some(target) = call.payload.pointer_mut(&link.target)
            {
                *target = value;
            }
        }
    }

    /// Returns `None` if the origin was removed.
    fn value_from(&self, origin: &Origin) -> Option<Value> {
        match origin {
            Origin::Step { step, event, source, nth } => {
                let taken = self.steps.iter().rev().find(|taken| taken.step.id == *step)?;
                let events = taken.events.iter().filter(|other| other.ordinal == *event);
                let values = events.flat_map(|event| &event.values);
                let known = values.filter(|known| known.source.id == *source).nth(*nth)?;
                Some(known.value.clone())
            }
            // Whole seconds keep the value the same if a script has a few log entries more.
            Origin::Clock { seconds } => {
                let now = self.machine.time().as_micros() / 1_000_000;
                Some(now.saturating_add_signed(*seconds).saturating_mul(1_000_000).into())
            }
        }
    }

    fn perform(
        &mut self,
        taken: &mut TakenStep,
        goes_on: &dyn Fn(u64) -> bool,
    ) -> Result<Outcome, Cause> {
        match taken.step.action.clone() {
            Action::Call(call) => return self.call(&call, taken),
            Action::Session { capabilities } => {
                let id = match self.machine.create_session(&capabilities, None)? {
                    Ok(id) => id,
                    Err(failure) => return refusal("the hook for a new session", failure, taken),
                };
                let name = taken.step.id;
                self.sessions.insert(name, id);
                let mut event = session_event(self.setup.layout, Some(name), name, id);
                event.add(hash("capabilities"), "", &json!(capabilities));
                for (name, value) in &capabilities {
                    let jobs = if name == WORKER_CAPABILITY { hash(value) } else { 0 };
                    event.facts |= self.setup.layout.fact(mix(hash(name), jobs));
                }
                self.memory.set_row(name as u64, Some(taken.add(event)));
            }
            // `take` finds the failure of a hook.
            Action::Acknowledge { session } => {
                let Some(&id) = self.sessions.get(&session) else { return Ok(Outcome::Skipped) };
                let Some(last) = self.machine.requests(id)?.pop() else {
                    return Ok(Outcome::Skipped);
                };
                taken.late_fields = json!({ "up-to": last.id });
                let _ = self.machine.acknowledge(id, last.id)?;
            }
            Action::End { session, end } => {
                let Some(id) = self.sessions.remove(&session) else { return Ok(Outcome::Skipped) };
                self.memory.set_row(session as u64, None);
                let _ = self.machine.end_session(id, end)?;
            }
            Action::Advance { milliseconds } => self.advance(milliseconds, taken, goes_on)?,
            Action::Upgrade => self.upgrade()?,
        }
        Ok(Outcome::Succeeded)
    }

    /// Stops at a bug, so that neither shrinking nor the script repeats a failed timer for the rest of the time.
    fn advance(
        &mut self,
        milliseconds: u64,
        taken: &mut TakenStep,
        goes_on: &dyn Fn(u64) -> bool,
    ) -> Result<(), Problem> {
        let start_us = self.machine.time().as_micros();
        let first_index = self.machine.index();
        let hooks_before = self.machine.failed_hooks().len();
        let is_sound = |machine: &SimMachine| machine.failed_hooks().len() == hooks_before;
        let mut result =
            self.machine.advance_while(Duration::from_millis(milliseconds), |machine| {
                is_sound(machine) && goes_on(machine.index() - first_index)
            });
        let elapsed_us = self.machine.time().as_micros() - start_us;
        let milliseconds = milliseconds.min(elapsed_us.div_ceil(1_000_000) * 1000);
        // A script cannot stop between two timers that are due together, so complete the second.
        let rest_us = (milliseconds * 1000).saturating_sub(elapsed_us);
        if result.is_ok() && is_sound(&self.machine) && rest_us > 0 {
            result = self.machine.advance_while(Duration::from_micros(rest_us), is_sound);
        }
        taken.step.action = Action::Advance { milliseconds };
        taken.late_fields = match milliseconds {
            whole if whole % 1000 == 0 => json!({ "seconds": whole / 1000 }),
            milliseconds => json!({ "milliseconds": milliseconds }),
        };
        result
    }

    fn upgrade(&mut self) -> Result<(), Cause> {
        let Upgrade { code, argument, .. } = self.setup.upgrade.expect("the search has an upgrade");
        self.machine.upgrade(code, argument).map_err(|error| match error {
            StartError::Problem(problem) => problem.into(),
            other => {
                Cause { kind: CauseKind::Upgrade, text: format!("the upgrade fails: {other}") }
            }
        })?;
        self.has_upgraded = true;
        if let Some(seed) = self.seed {
            self.machine.restart_random_numbers(seed);
        }
        Ok(())
    }

    fn call(&mut self, call: &Call, taken: &mut TakenStep) -> Result<Outcome, Cause> {
        let function = || format!("the {} {}", call.function.kind_name(), call.function.name);
        let json = call.payload.to_string();
        let converted = if self.setup.skips_conversions {
            Ok(json.into_bytes())
        } else {
            self.machine.payload_from_json(call.function.kind, &json)?
        };
        let payload = match converted {
            Ok(payload) => payload,
            // A script cannot expect this refusal, and need not, because it changes nothing.
            Err(failure @ Failure::Error(_)) => return Ok(Outcome::Refused(failure)),
            Err(failure) => {
                return refusal(&format!("the conversion of {}", function()), failure, taken);
            }
        };
        let Some(result) = self.send(call, &payload) else { return Ok(Outcome::Skipped) };
        let result = match result? {
            Ok(result) => result,
            Err(failure) => return refusal(&function(), failure, taken),
        };
        let is_query = call.function.kind == PayloadKind::Query;
        let kind = if is_query { PayloadKind::Answer } else { PayloadKind::Response };
        let name = &call.function.name;
        let mut event = Event::new(Some(taken.step.id), call.sender.clone(), call.function.hash());
        event.add(sent_group(), name, &call.payload);
        if let Sender::User { id, .. } = &call.sender {
            event.add(sent_group(), "user", &id.as_str().into());
        }
        event.add(call.function.hash(), name, &self.json_of(kind, &result)?);
        taken.add(event);
        Ok(Outcome::Succeeded)
    }

    /// Returns `None` if the sender's session has ended.
    fn send(&mut self, call: &Call, payload: &[u8]) -> Option<SimResult<Vec<u8>>> {
        let is_query = call.function.kind == PayloadKind::Query;
        let machine = &mut self.machine;
        Some(match &call.sender {
            Sender::Client if is_query => machine.query(None, payload),
            Sender::Client => machine.command_without_session(payload),
            Sender::Session(step) if is_query => {
                machine.query(Some(*self.sessions.get(step)?), payload)
            }
            Sender::Session(step) => machine.command(*self.sessions.get(step)?, payload),
            Sender::User { id, claims } if is_query => machine.query_as(&user(id, claims), payload),
            Sender::User { id, claims } => machine.command_as(&user(id, claims), payload),
        })
    }

    /// The values only feed later calls, so a number that `Value` cannot hold is no reason to stop.
    fn json_of(&mut self, kind: PayloadKind, payload: &[u8]) -> Result<Value, Cause> {
        if self.setup.skips_conversions {
            return Ok(serde_json::from_str(&String::from_utf8_lossy(payload)).unwrap_or_default());
        }
        let json = self.machine.payload_to_json(kind, payload)?.map_err(|failure| Cause {
            kind: CauseKind::Other,
            text: format!("the module cannot convert its payload to JSON: {failure}"),
        })?;
        Ok(serde_json::from_str(&json).unwrap_or_default())
    }

    /// Collects the features of a step, and remembers its values.
    fn observe(
        &mut self,
        taken: &mut TakenStep,
        outcome: Outcome,
        calls: Vec<SeenCall>,
    ) -> Result<Observation, Cause> {
        let mut features = Vec::new();
        let mut function = 0;
        let mut sender = Sender::Client;
        let mut has_changed_state = matches!(outcome, Outcome::Succeeded);
        if let Action::Call(call) = &taken.step.action {
            function = call.function.hash();
            sender = call.sender.clone();
            has_changed_state &= calls.iter().any(SeenCall::has_effect);
            let code = match &outcome {
                Outcome::Refused(failure) => failure.code().unwrap_or(MALFORMED_PAYLOAD),
                _ => 0,
            };
            features.push(Feature::new(Signal::Outcome, function, code.into()));
        }
        let step = Some(taken.step.id);
        let mut rows = Vec::new();
        for call in &calls {
            let operation = match call.tag {
                tag::COMMAND => function,
                tag => mix(tag.into(), hash(timer_kind(&call.timer))),
            };
            if call.tag != tag::COMMAND {
                features.push(Feature::new(Signal::Outcome, operation, 0));
            }
            for effect in call.effects.iter().filter(|_| !call.repeats_itself()) {
                if let Effect::SetTimer { due_us, .. } = effect {
                    self.newest_timer_us = Some(*due_us);
                }
            }
            rows.extend(self.signals.observe(self.setup.layout, operation, call, &mut features));
        }
        let mut older =
            rows.iter().filter(|row| row.shape != 0).count().saturating_sub(STEP_EVENTS_MAX);
        for row in &rows {
            if row.shape == 0 {
                self.memory.set_row(row.key, None);
            } else if older > 0 {
                older -= 1;
            } else {
                self.memory
                    .set_row(row.key, Some(taken.add(Event::of_row(step, sender.clone(), row))));
            }
        }
        if calls.iter().any(|call| call.tag == tag::SESSION_EXPIRED) {
            let machine = &self.machine;
            let has_ended =
                |_: &StepId, id: &mut SessionId| !machine.has_session(*id).unwrap_or(false);
            for (name, _) in self.sessions.extract_if(.., has_ended) {
                self.memory.set_row(name as u64, None);
            }
        }
        let effects = calls.iter().flat_map(|call| &call.effects);
        let requests = effects.filter_map(|effect| match effect {
            Effect::Request { sessions, payload } => Some((sessions, payload)),
            _ => None,
        });
        for (receivers, payload) in requests.rev().take(STEP_EVENTS_MAX) {
            let mut sessions = self.sessions.iter();
            if let Some((&name, _)) = sessions.find(|(_, id)| receivers.contains(&id.to_bytes())) {
                let json = self.json_of(PayloadKind::Request, payload)?;
                taken.add(request_event(step, name, &json));
            }
        }
        taken.events.iter().for_each(|event| self.memory.add(event));
        Ok(Observation { outcome, has_changed_state, calls, rows, features })
    }
}

fn session_event(layout: &Layout, step: Option<StepId>, name: StepId, session: SessionId) -> Event {
    let group = hash("session");
    let mut event = Event::new(step, Sender::Session(name), group);
    event.facts = layout.fact(group);
    event.add(group, "session", &session.to_string().into());
    event
}

fn request_event(step: Option<StepId>, session: StepId, request: &Value) -> Event {
    let variant = request.as_object().and_then(|fields| fields.keys().next());
    let group = mix(hash("request"), variant.map_or(0, hash));
    let mut event = Event::new(step, Sender::Session(session), group);
    // A report calls the id of a job `job`.
    if let Some(jobs) = variant.filter(|name| name.starts_with(JOB_FUNCTION)) {
        event.add(group, "job", &request[jobs]["id"]);
    }
    event.add(group, "request", request);
    event
}

/// Judges the failure of a function: a trap is a bug, and an error is not.
fn refusal(function: &str, failure: Failure, taken: &mut TakenStep) -> Result<Outcome, Cause> {
    taken.late_fields = match &failure {
        Failure::Error(_) => json!({ "fails": true }),
        Failure::Refused(refusal) => json!({ "expect": { "refused": slug_of(*refusal) } }),
        Failure::Trap(_) | Failure::NoSession | Failure::Void => {
            return Err(Cause {
                kind: CauseKind::Trap,
                text: format!("{function} fails: {failure}"),
            });
        }
    };
    taken.is_refused = true;
    Ok(Outcome::Refused(failure))
}

fn user(id: &str, claims: &Value) -> User {
    let claims = claims.as_object().into_iter().flatten();
    claims.fold(User::new(id), |user, (name, value)| user.with_claim(name, value.clone()))
}
