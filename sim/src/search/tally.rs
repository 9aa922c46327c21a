//! Notes which functions, timers and variants the steps have reached, so that the report can name the others.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::context::Effect;
use quorate_core::module_input::tag;
use quorate_layout::calls::JOB_FUNCTION;
use quorate_layout::names::SCHEDULE_PREFIX;

use super::hash::{hash, mix};
use super::interface::Interface;
use super::knowledge::Knowledge;
use super::layout::{Layout, Row, timer_kind};
use super::report::{SearchReport, UnreachedFunction};
use super::run::{Observation, Outcome};
use super::step::{Action, Call, parts};
use crate::failure::Problem;
use crate::machine::SimMachine;

const UPGRADE: &str = "upgrade";

#[derive(Debug)]
pub(super) struct Tally {
    pub(super) has_success: bool,
    /// Each function has its hash.
    unreached: Vec<(u64, UnreachedFunction)>,
    /// For each kind of timer that is declared or was set, whether one has fired.
    timers: BTreeMap<Vec<u8>, bool>,
    /// The reports of workers that the module has not accepted yet.
    job_reports: BTreeSet<String>,
    /// The part of [`Layout::variants`] that no row has had.
    variants: BTreeMap<u64, String>,
    /// The named errors that no call has returned, by code.
    errors: BTreeMap<u32, String>,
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
            if unreached.iter().all(|(known, _)| *known != function.hash) {
                let name = function.id.name.clone();
                let uncalled = UnreachedFunction { name, calls: 0, last_error: None };
                unreached.push((function.hash, uncalled));
            }
        }
        let declared = layout.timers.iter().map(|name| name.as_bytes().to_vec());
        let waiting = start.timers()?.into_iter().map(|(_, key)| timer_kind(&key).to_vec());
        let jobs = knowledge.interfaces().flat_map(Interface::jobs);
        let job_reports =
            jobs.flat_map(|jobs| ["done", "given-up"].map(|end| job_report(jobs, end)));
        let errors = knowledge.interfaces().flat_map(|interface| &interface.schema.errors);
        let messages = knowledge.interfaces().flat_map(Interface::messages);
        let mut not_tried = BTreeSet::from_iter(messages.map(|name| format!("message {name}")));
        if has_upgrade {
            not_tried.insert(UPGRADE.to_owned());
        }
        Ok(Self {
            has_success: false,
            unreached,
            timers: declared.chain(waiting).map(|kind| (kind, false)).collect(),
            job_reports: job_reports.collect(),
            variants: layout.variants.clone(),
            errors: errors.map(|error| (error.code, error.name.clone())).collect(),
            not_tried,
        })
    }

    pub(super) fn count(&mut self, action: &Action, observation: &Observation) {
        match action {
            Action::Call(call) => self.count_call(call, &observation.outcome),
            Action::Upgrade => drop(self.not_tried.remove(UPGRADE)),
            _ => {}
        }
        if let Outcome::Refused(failure) = &observation.outcome
            && let Some(code) = failure.code()
        {
            self.errors.remove(&code);
        }
        for call in &observation.calls {
            if call.tag == tag::TIMER {
                self.timers.insert(timer_kind(&call.timer).to_vec(), true);
            }
            for effect in &call.effects {
                if let Effect::SetTimer { key, .. } = effect {
                    self.timers.entry(timer_kind(key).to_vec()).or_default();
                }
            }
        }
        if !self.variants.is_empty() {
            observation.rows.iter().for_each(|written| self.count_variants(&written.row));
        }
    }

    /// In JSON, a variant is a string or the name of a field.
    fn count_variants(&mut self, row: &Row) {
        for part in parts(&row.value, "", "") {
            for word in [part.field].into_iter().chain(part.value.as_str()) {
                if let Some(label) = self.variants.remove(&mix(row.collection, hash(word))) {
                    self.variants.retain(|_, alias| *alias != label);
                }
            }
        }
    }

    fn count_call(&mut self, call: &Call, outcome: &Outcome) {
        let name = &call.function.name;
        let position = self.unreached.iter().position(|(id, _)| *id == call.function.hash());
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
            let outcome = call.payload[name]["outcome"].as_str().unwrap_or_default();
            self.job_reports.remove(&job_report(jobs, outcome));
        }
    }

    pub(super) fn has_fired(&self, timer: &[u8]) -> bool {
        self.timers.get(timer_kind(timer)) == Some(&true)
    }

    pub(super) fn never_succeeded(&self) -> Vec<UnreachedFunction> {
        self.unreached.iter().map(|(_, function)| function.clone()).collect()
    }

    fn never_ran(&self) -> Vec<String> {
        // The kind of the library's own timers is empty.
        let timers =
            self.timers.iter().filter(|(kind, has_fired)| !**has_fired && !kind.is_empty());
        let timers = timers.map(|(kind, _)| match kind.strip_prefix(SCHEDULE_PREFIX.as_bytes()) {
            Some(name) => format!("schedule {}", name.escape_ascii()),
            None => format!("timer {}", kind.escape_ascii()),
        });
        timers.chain(self.job_reports.iter().cloned()).collect()
    }

    /// Returns a report with the parts of the module that no step has reached.
    pub(super) fn report(&self) -> SearchReport {
        let variants = BTreeSet::from_iter(self.variants.values().cloned());
        SearchReport {
            never_succeeded: self.never_succeeded(),
            not_tried: self.not_tried.iter().cloned().collect(),
            never_ran: self.never_ran(),
            errors_never_returned: self.errors.values().cloned().collect(),
            variants_never_stored: variants.into_iter().collect(),
            ..SearchReport::default()
        }
    }
}

fn job_report(jobs: &str, outcome: &str) -> String {
    format!("the report `{outcome}` for a job of {jobs}")
}
