//! The state that the thread of a data check (`full_check`) shares with the requests that wait for it (`check`).
//!
//! The check finds out if a new module would lose stored data. It can outlast a request, so a repeated request joins
//! it. A check goes through these states:
//!
//! 1. *Running*: the thread reads the data, and reports its progress.
//! 2. *Decided*: the thread has published a [`DataVerdict`], which requests can fetch. It waits for an activation.
//! 3. *Catching up*: an activation has asked for its [`Permit`], the permission to be proposed. The thread checks the
//!    newest writes. If these do not pass, it goes back to state 1.
//! 4. *Ended*: the activation has its permit, or the check has failed.
//!
//! In any state, the check also ends when another check replaces it, or when no request asks for it any more.

use std::time::Duration;

use parking_lot::Mutex;
use quorate_admin_api::{CheckProgress, CheckStage, Objection};
use quorate_core::module::ModuleHash;
use quorate_core::records::ActiveModule;
use quorate_runtime::drive::Instant;
use tokio::sync::{Notify, oneshot};

use crate::activation::Permit;
use crate::verdict::{DataVerdict, ModuleChanges};
use crate::{ActivationRequest, Error, Terms};

/// A check expires this long after the last request for it.
const EXPIRY_TIME: Duration = Duration::from_secs(60);
/// After a refusal, the operator has this long to accept the findings without a second reading of the data.
const DECISION_TIME: Duration = Duration::from_secs(600);
/// A check that takes longer than this reports the findings of the types ahead of those of the rows.
const EARLY_VERDICT_AFTER: Duration = Duration::from_secs(2);
/// A check counts as abandoned if no request has asked for it for this long. The check of a different module may then
/// replace it.
const ABANDONED_AFTER: Duration = Duration::from_secs(2);

/// Identifies the activation that is checked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct CheckSubject {
    /// Index of the entry that activated the module to be replaced.
    active_since: u64,
    /// The new module.
    pub(super) hash: ModuleHash,
    /// The argument of its migration.
    argument: Vec<u8>,
    is_deployment: bool,
}

impl CheckSubject {
    pub(super) fn new(active: &ActiveModule, request: &ActivationRequest) -> Self {
        Self {
            active_since: active.index,
            hash: request.hash,
            argument: request.argument.clone(),
            is_deployment: request.terms.is_deployment,
        }
    }
}

/// One check of the data.
#[derive(Debug)]
pub(crate) struct CheckTask {
    pub(super) subject: CheckSubject,
    pub(super) changes: ModuleChanges,
    state: Mutex<TaskState>,
    /// Wakes the thread when an activation asks for its permit.
    pub(super) activation_wanted: Notify,
}

#[derive(Debug)]
struct TaskState {
    /// `None` while the thread is idle.
    progress: Option<CheckProgress>,
    /// The newest verdict, or the error with which the check has ended.
    verdict: Option<Result<DataVerdict, Error>>,
    /// The objections that the types prove without any row. This verdict can only refuse.
    early_verdict: Option<DataVerdict>,
    /// The objections for which the last request was refused.
    refused: Vec<Objection>,
    started_at: Instant,
    /// A request has fetched the verdict.
    is_delivered: bool,
    /// The request that got the verdict could go on to an activation.
    has_passed: bool,
    last_request_at: Instant,
    activation: Option<WaitingActivation>,
    has_ended: bool,
}

/// An activation that waits for its permit.
#[derive(Debug)]
struct WaitingActivation {
    terms: Terms,
    permit: oneshot::Sender<Result<Permit, Error>>,
}

impl TaskState {
    /// Returns true if a request accepts all that the previous one was refused for.
    fn answers_refusal(&self, terms: &Terms) -> bool {
        !self.refused.is_empty() && self.refused.iter().all(|one| one.is_accepted(&terms.accepted))
    }
}

// The methods for requests.
impl CheckTask {
    pub(super) fn new(subject: CheckSubject, changes: ModuleChanges, now: Instant) -> Self {
        let state = TaskState {
            progress: None,
            verdict: None,
            early_verdict: None,
            refused: Vec::new(),
            started_at: now,
            is_delivered: false,
            has_passed: false,
            last_request_at: now,
            activation: None,
            has_ended: false,
        };
        let task =
            Self { subject, changes, state: Mutex::new(state), activation_wanted: Notify::new() };
        // Operators see the progress by stage. In the first stage, the thread tries the activation on a copy.
        task.begin_stage(CheckStage::Trying, None);
        task
    }

    /// Returns true if a request to check the same subject can join this check. An operator who has seen the verdict
    /// and asks again without accepting it gets a new check, because the data may have been corrected.
    pub(super) fn can_serve_check(&self, terms: &Terms) -> bool {
        let state = self.state.lock();
        !state.has_ended && (!state.is_delivered || state.answers_refusal(terms))
    }

    /// Returns true if a request to activate the same subject can join this check. It can also do so after the verdict
    /// was delivered, if it accepts that verdict. That is the usual case: a deployment first checks, and then activates.
    pub(super) fn can_serve_activation(&self, terms: &Terms) -> bool {
        let state = self.state.lock();
        let passes = matches!(&state.verdict, Some(Ok(verdict)) if self.passes(verdict, terms));
        !state.has_ended && (!state.is_delivered || passes || state.answers_refusal(terms))
    }

    pub(super) fn passes(&self, verdict: &DataVerdict, terms: &Terms) -> bool {
        self.changes.require_consent(verdict, terms).is_ok()
    }

    /// Returns the objections that `terms` do not accept.
    fn refused(&self, verdict: &DataVerdict, terms: &Terms) -> Vec<Objection> {
        let mut objections = self.changes.verdict(verdict, terms);
        objections.retain(|objection| !objection.is_accepted(&terms.accepted));
        objections
    }

    /// Returns true if a new check of the subject `other` may end this check, because nobody needs it any more.
    pub(super) fn may_be_replaced_by(&self, other: &CheckSubject, now: Instant) -> bool {
        let state = self.state.lock();
        let was_refused = state.is_delivered && !state.has_passed;
        // The caller could not join this check, and wants a fresh one.
        let is_same_subject = self.subject == *other;
        let active_module_has_changed = self.subject.active_since != other.active_since;
        let is_abandoned = now.saturating_duration_since(state.last_request_at) > ABANDONED_AFTER;
        state.has_ended
            || was_refused
            || is_same_subject
            || active_module_has_changed
            || is_abandoned
    }

    /// Records that a request still waits for this check.
    pub(super) fn keep_alive(&self, now: Instant) {
        self.state.lock().last_request_at = now;
    }

    /// Hands the verdict to a request with these terms. Returns `None` while there is no verdict yet.
    pub(super) fn deliver(&self, terms: &Terms) -> Option<Result<DataVerdict, Error>> {
        let mut state = self.state.lock();
        let is_slow = state.last_request_at >= state.started_at + EARLY_VERDICT_AFTER;
        let refuses = |verdict: &DataVerdict| is_slow && !self.refused(verdict, terms).is_empty();
        let verdict = match &state.verdict {
            Some(verdict) => verdict.clone(),
            None if state.has_ended => Err(Error::Busy),
            None => match state.early_verdict.clone().filter(refuses) {
                Some(early) => Ok(early),
                None => {
                    // This request has answered an early refusal, so no other check may replace this one.
                    state.is_delivered = false;
                    return None;
                }
            },
        };
        state.refused =
            verdict.as_ref().map(|verdict| self.refused(verdict, terms)).unwrap_or_default();
        state.has_passed = verdict.as_ref().is_ok_and(|verdict| self.passes(verdict, terms));
        state.is_delivered = true;
        Some(verdict)
    }

    /// Asks the thread to check the newest writes. If the check has ended, the receiver is closed.
    pub(super) fn request_permit(&self, terms: &Terms) -> oneshot::Receiver<Result<Permit, Error>> {
        let (permit, receiver) = oneshot::channel();
        let mut state = self.state.lock();
        if !state.has_ended {
            state.activation = Some(WaitingActivation { terms: terms.clone(), permit });
        }
        self.activation_wanted.notify_one();
        receiver
    }

    pub(crate) fn progress(&self) -> Option<CheckProgress> {
        let state = self.state.lock();
        if state.has_ended { None } else { state.progress.clone() }
    }

    /// Returns the number of steps that the activation of `hash` took when the check tried it on a copy of the state.
    pub(crate) fn steps_of(&self, hash: ModuleHash) -> Option<u32> {
        match &self.state.lock().verdict {
            Some(Ok(verdict)) if self.subject.hash == hash => Some(verdict.pause.steps),
            _ => None,
        }
    }
}

// The methods for the thread.
impl CheckTask {
    /// Returns the terms of the activation that waits for its permit.
    pub(super) fn waiting_activation(&self) -> Option<Terms> {
        let state = self.state.lock();
        let waiting = state.activation.as_ref().filter(|waiting| !waiting.permit.is_closed());
        waiting.map(|waiting| waiting.terms.clone())
    }

    /// Returns false once the check has ended or expired.
    pub(super) fn is_wanted(&self, now: Instant) -> bool {
        let state = self.state.lock();
        let lifetime = if state.refused.is_empty() { EXPIRY_TIME } else { DECISION_TIME };
        !state.has_ended && now.saturating_duration_since(state.last_request_at) < lifetime
    }

    /// `total` is the amount of work in the stage, if it is known.
    pub(super) fn begin_stage(&self, stage: CheckStage, total: Option<u64>) {
        let hash = self.subject.hash.to_string();
        self.state.lock().progress = Some(CheckProgress { hash, stage, done: 0, total });
    }

    pub(super) fn add_progress(&self, count: u64) {
        if let Some(progress) = &mut self.state.lock().progress {
            let limit = progress.total.unwrap_or(u64::MAX);
            progress.done = (progress.done + count).min(limit);
        }
    }

    pub(super) fn publish_early(&self, verdict: DataVerdict) {
        self.state.lock().early_verdict = Some(verdict);
    }

    pub(super) fn publish(&self, verdict: DataVerdict) {
        let mut state = self.state.lock();
        state.verdict = Some(Ok(verdict));
        state.progress = None;
    }

    /// Ends the check. `result` goes to the waiting activation, and an error also replaces the verdict.
    ///
    /// The thread calls this when it is done. A request calls it with an error, before it starts a different check.
    pub(super) fn end(&self, result: Result<Permit, Error>) {
        let mut state = self.state.lock();
        state.has_ended = true;
        state.progress = None;
        if let Err(error) = &result {
            state.verdict = Some(Err(error.clone()));
        }
        if let Some(activation) = state.activation.take() {
            // The rounds were checked with the terms of one request, which another may have replaced since.
            let result = result.and_then(|permit| match &state.verdict {
                Some(Ok(verdict)) => {
                    self.changes.require_consent(verdict, &activation.terms).map(|()| permit)
                }
                _ => Err(Error::Busy),
            });
            // If the activation was cancelled, this drops the hold, so commands continue.
            let _ = activation.permit.send(result);
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_admin_api::ObjectionKind;
    use quorate_core::stored_modules::hash_of;
    use quorate_runtime::drive::Driver;

    use super::*;
    use crate::course::Direction;

    #[test]
    fn types_refuse_a_slow_check_early_but_never_pass_it() {
        let start = Driver::simulation(0, 0).now();
        let subject = CheckSubject {
            active_since: 1,
            hash: hash_of(b""),
            argument: Vec::new(),
            is_deployment: false,
        };
        let changes = ModuleChanges {
            title: String::new(),
            direction: Direction::Forward,
            for_clients: Vec::new(),
            closes_way_back: Vec::new(),
            objections: Vec::new(),
        };
        let task = CheckTask::new(subject, changes, start);
        let objections = vec![Objection::new(ObjectionKind::Loss, "cards", "lost", "")];
        task.publish_early(DataVerdict { objections, ..DataVerdict::default() });
        let mut terms = Terms::default();
        assert!(task.deliver(&terms).is_none(), "a quick check reports all findings together");

        task.keep_alive(start + EARLY_VERDICT_AFTER);
        let verdict = task.deliver(&terms).unwrap().unwrap();
        assert!(!task.passes(&verdict, &terms));
        terms.accepted.push("cards".to_owned());
        assert!(task.can_serve_check(&terms) && task.deliver(&terms).is_none());
    }
}
