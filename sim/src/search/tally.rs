//! Notes which functions, timers and hooks have run, so that the report can name the others.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::context::Effect;
use quorate_core::module_input::tag;
use quorate_layout::calls::JOB_FUNCTION;
use quorate_layout::names::SCHEDULE_PREFIX;

use super::interface::{FunctionId, Interface};
use super::knowledge::Knowledge;
use super::layout::{Layout, timer_kind};
use super::report::UnreachedFunction;
use super::run::{Observation, Outcome};
use super::step::{Action, Call};
use crate::failure::Problem;
use crate::machine::SimMachine;

const SESSION_START: &str = "the hook for a new session";
const SESSION_END: &str = "the hook for the end of a session";
const ACKNOWLEDGEMENT: &str = "the hook for an acknowledgement";
const UPGRADE: &str = "upgrade";

#[derive(Debug)]
pub(super) struct Tally {
    has_success: bool,
    unreached: Vec<(FunctionId, UnreachedFunction)>,
    /// For each kind of timer that is declared or was set, whether one has fired.
    timers: BTreeMap<Vec<u8>, bool>,
    /// For each hook that the module may have, whether it has run.
    hooks: BTreeMap<String, bool>,
    /// The named errors that no call has returned, by code.
    errors: BTreeMap<u64, String>,
    not_tried: BTreeSet<String>,
}

impl Tally {
    pub(super) fn new(
        knowledge: &Knowledge,
        layout: &Layout,
        start: &SimMachine,
        has_upgrade: bool,
    ) -> Result<Self, Problem> {
        let mut unreached = Vec::new();
        for function in knowledge.interfaces().flat_map(|interface| &interface.functions) {
            if unreached.iter().all(|(known, _)| *known != function.id) {
                let name = function.id.name.clone();
                unreached.push((
                    function.id.clone(),
                    UnreachedFunction { name, calls: 0, last_error: None },
                ));
            }
        }
        let declared = layout.timers.iter().map(|name| name.as_bytes().to_vec());
        let waiting = start.timers()?.into_iter().map(|(_, key)| timer_kind(&key).to_vec());
        let mut hooks = vec![SESSION_START.to_owned(), SESSION_END.to_owned()];
        for jobs in knowledge.interfaces().flat_map(Interface::jobs) {
            hooks.extend(["done", "given-up"].map(|outcome| job_hook(jobs, outcome)));
        }
        let errors = knowledge.interfaces().flat_map(Interface::errors);
        let messages = knowledge.interfaces().flat_map(Interface::messages);
        let mut not_tried = BTreeSet::from_iter(messages.map(|name| format!("message {name}")));
        if has_upgrade {
            not_tried.insert(UPGRADE.to_owned());
        }
        Ok(Self {
            has_success: false,
            unreached,
            timers: declared.chain(waiting).map(|kind| (kind, false)).collect(),
            hooks: hooks.into_iter().map(|hook| (hook, false)).collect(),
            errors: errors.map(|(code, name)| (code, name.to_owned())).collect(),
            not_tried,
        })
    }

    pub(super) fn count(&mut self, action: &Action, observation: &Observation) {
        match action {
            Action::Call(call) => self.count_call(call, &observation.outcome),
            Action::Upgrade => drop(self.not_tried.remove(UPGRADE)),
            // The hook has run even if it has refused the session.
            Action::Session { .. } => self.note_hook(SESSION_START),
            _ => {}
        }
        if let Outcome::Refused(failure) = &observation.outcome
            && let Some(code) = failure.code()
        {
            self.errors.remove(&code.into());
        }
        for call in &observation.calls {
            match call.tag {
                tag::TIMER => drop(self.timers.insert(timer_kind(&call.timer).to_vec(), true)),
                tag::SESSION_EXPIRED => self.note_hook(SESSION_END),
                tag::REQUEST_ACKNOWLEDGED => self.note_hook(ACKNOWLEDGEMENT),
                _ => {}
            }
            for effect in &call.effects {
                match effect {
                    Effect::SetTimer { key, .. } => {
                        self.timers.entry(timer_kind(key).to_vec()).or_default();
                    }
                    Effect::Request { .. } => {
                        self.hooks.entry(ACKNOWLEDGEMENT.to_owned()).or_default();
                    }
                    _ => {}
                }
            }
        }
    }

    fn note_hook(&mut self, hook: &str) {
        self.hooks.insert(hook.to_owned(), true);
    }

    fn count_call(&mut self, call: &Call, outcome: &Outcome) {
        let name = &call.function.name;
        let position = self.unreached.iter().position(|(id, _)| *id == call.function);
        match (outcome, position) {
            (Outcome::Succeeded, Some(position)) => {
                self.has_success = true;
                self.unreached.remove(position);
            }
            (Outcome::Refused(failure), Some(position)) => {
                let (_, function) = &mut self.unreached[position];
                function.calls += 1;
                function.last_error = Some(failure.to_string());
            }
            _ => {}
        }
        if let (Outcome::Succeeded, Some(jobs)) = (outcome, name.strip_prefix(JOB_FUNCTION)) {
            self.note_hook(&job_hook(
                jobs,
                call.payload[name]["outcome"].as_str().unwrap_or_default(),
            ));
        }
    }

    pub(super) fn has_success(&self) -> bool {
        self.has_success
    }

    pub(super) fn has_fired(&self, timer: &[u8]) -> bool {
        self.timers.get(timer_kind(timer)) == Some(&true)
    }

    pub(super) fn never_succeeded(&self) -> Vec<UnreachedFunction> {
        self.unreached.iter().map(|(_, function)| function.clone()).collect()
    }

    pub(super) fn never_ran(&self) -> Vec<String> {
        // The kind of the library's own timers is empty.
        let timers =
            self.timers.iter().filter(|(kind, has_fired)| !**has_fired && !kind.is_empty());
        let timers = timers.map(|(kind, _)| match kind.strip_prefix(SCHEDULE_PREFIX.as_bytes()) {
            Some(name) => format!("schedule {}", name.escape_ascii()),
            None => format!("timer {}", kind.escape_ascii()),
        });
        let hooks = self.hooks.iter().filter(|(_, has_run)| !**has_run);
        timers.chain(hooks.map(|(hook, _)| hook.clone())).collect()
    }

    pub(super) fn errors_never_returned(&self) -> Vec<String> {
        self.errors.values().cloned().collect()
    }

    pub(super) fn not_tried(&self) -> Vec<String> {
        self.not_tried.iter().cloned().collect()
    }
}

fn job_hook(jobs: &str, outcome: &str) -> String {
    format!("the report `{outcome}` for a job of {jobs}")
}
