//! The state that a check of the data shares with the requests that wait for it.
//!
//! A check can outlast a request, so a repeated request joins it. The check runs, has a verdict, and then waits for its
//! activation. It ends with the activation, when another check replaces it, or when no client has asked for a minute.

use std::time::Duration;

use parking_lot::Mutex;
use quorate_admin_api::{CheckProgress, CheckStage, DataCheckReport, ExpectedPause};
use quorate_core::module::ModuleHash;
use quorate_core::records::ActiveModule;
use quorate_gateway::ProposalHold;
use quorate_runtime::drive::Instant;
use tokio::sync::{Notify, oneshot};

use crate::modules::{ActivationRequest, Error};

/// Time for which a check, or the wish to skip it, outlasts the last request.
pub(super) const KEPT_TIME: Duration = Duration::from_secs(60);
/// The check of another module may replace one for which no client has asked in this time.
const PROTECTED_TIME: Duration = Duration::from_secs(2);

/// The activation that is checked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct CheckSubject {
    /// The entry that activated the module to be replaced.
    since: u64,
    pub(super) hash: ModuleHash,
    argument: Vec<u8>,
}

impl CheckSubject {
    pub(super) fn new(active: &ActiveModule, request: &ActivationRequest) -> Self {
        Self { since: active.index, hash: request.hash, argument: request.argument.clone() }
    }
}

#[derive(Debug, Clone)]
pub(super) struct Verdict {
    /// `None` if the module has no check, or if its activation fails at once. The real one then says why.
    pub(super) data: Option<DataCheckReport>,
    pub(super) pause: ExpectedPause,
}

impl Verdict {
    /// Leaves out the changes at the places `accepted`.
    ///
    /// # Errors
    /// [`Error::CheckUnfinished`] if nothing else is left to refuse the module for, although rows were left out.
    pub(super) fn accepting(mut self, accepted: &[String]) -> Result<Self, Error> {
        if let Some(data) = &mut self.data {
            data.accept(accepted);
            if data.error.is_none() && !data.complete {
                return Err(Error::CheckUnfinished("the module changes too many places"));
            }
        }
        Ok(self)
    }

    /// Returns the error of an activation that this verdict refuses.
    pub(super) fn require_pass(self, accepted: &[String]) -> Result<(), Error> {
        match self.accepting(accepted)?.data {
            Some(DataCheckReport { error: Some(error), hint: Some(hint), .. }) => {
                Err(Error::DataUnreadable(format!("{error} ({hint})")))
            }
            Some(DataCheckReport { error: Some(error), .. }) => Err(Error::LosesData(error)),
            _ => Ok(()),
        }
    }
}

/// Allows an activation. It has a hold if the data must not change before the activation is proposed.
pub(super) type Clearance = Result<Option<ProposalHold>, Error>;

#[derive(Debug)]
pub(in crate::modules) struct CheckTask {
    pub(super) subject: CheckSubject,
    state: Mutex<TaskState>,
    /// Is notified when an activation begins to wait.
    pub(super) activation_wanted: Notify,
}

#[derive(Debug)]
struct TaskState {
    /// `None` while the check does not work.
    progress: Option<CheckProgress>,
    verdict: Option<Result<Verdict, Error>>,
    /// A client has got the verdict.
    is_delivered: bool,
    /// The places whose change a client has allowed.
    accepted: Vec<String>,
    asked_at: Instant,
    activation: Option<oneshot::Sender<Clearance>>,
    has_ended: bool,
}

impl CheckTask {
    pub(super) fn new(subject: CheckSubject, now: Instant) -> Self {
        let state = TaskState {
            progress: None,
            verdict: None,
            is_delivered: false,
            accepted: Vec::new(),
            asked_at: now,
            activation: None,
            has_ended: false,
        };
        let task = Self { subject, state: Mutex::new(state), activation_wanted: Notify::new() };
        task.begin_stage(CheckStage::Trying, None);
        task
    }

    /// Returns true if a request for the same subject can use this check. A client that asks for a verdict again gets a
    /// new one, because it may have corrected the data.
    pub(super) fn serves_check(&self) -> bool {
        let state = self.state.lock();
        !state.has_ended && !state.is_delivered
    }

    /// As [`CheckTask::serves_check`], but an activation also relies on a check that has passed.
    pub(super) fn serves_activation(&self, accepted: &[String]) -> bool {
        let state = self.state.lock();
        let accepted = [&state.accepted, accepted].concat();
        let passes = |verdict: &Verdict| verdict.clone().require_pass(&accepted).is_ok();
        let has_passed = matches!(&state.verdict, Some(Ok(verdict)) if passes(verdict));
        !state.has_ended && (!state.is_delivered || has_passed)
    }

    /// Returns true if the check of `other` may end this one.
    pub(super) fn gives_way_to(&self, other: &CheckSubject, now: Instant) -> bool {
        let state = self.state.lock();
        let is_refused = match &state.verdict {
            Some(Ok(verdict)) => verdict.clone().require_pass(&state.accepted).is_err(),
            _ => false,
        };
        state.has_ended
            || (state.is_delivered && is_refused)
            || self.subject == *other
            || self.subject.since != other.since
            || now.saturating_duration_since(state.asked_at) > PROTECTED_TIME
    }

    /// Notes that a client still waits.
    pub(super) fn keep(&self, now: Instant) {
        self.state.lock().asked_at = now;
    }

    /// Returns the verdict for a client that allows changes at the places `accepted`, if there is one.
    pub(super) fn deliver(&self, accepted: &[String]) -> Option<Result<Verdict, Error>> {
        let mut state = self.state.lock();
        let ended = || state.has_ended.then_some(Err(Error::Busy));
        let verdict = state.verdict.clone().or_else(ended)?;
        state.is_delivered = true;
        state.accepted.extend_from_slice(accepted);
        Some(verdict)
    }

    pub(super) fn accepted(&self) -> Vec<String> {
        self.state.lock().accepted.clone()
    }

    /// Asks the check to cover the newest data. If it has ended, the receiver is closed.
    pub(super) fn request_clearance(&self) -> oneshot::Receiver<Clearance> {
        let (sender, receiver) = oneshot::channel();
        let mut state = self.state.lock();
        state.activation = Some(sender).filter(|_| !state.has_ended);
        self.activation_wanted.notify_one();
        receiver
    }

    pub(super) fn has_waiting_activation(&self) -> bool {
        self.state.lock().activation.as_ref().is_some_and(|sender| !sender.is_closed())
    }

    pub(super) fn is_wanted(&self, now: Instant) -> bool {
        let state = self.state.lock();
        !state.has_ended && now.saturating_duration_since(state.asked_at) < KEPT_TIME
    }

    pub(super) fn begin_stage(&self, stage: CheckStage, total: Option<u64>) {
        let hash = self.subject.hash.to_string();
        self.state.lock().progress = Some(CheckProgress { hash, stage, done: 0, total });
    }

    pub(super) fn advance(&self, count: u64) {
        if let Some(CheckProgress { done, total, .. }) = &mut self.state.lock().progress {
            *done = (*done + count).min(total.unwrap_or(u64::MAX));
        }
    }

    pub(super) fn publish(&self, verdict: Verdict) {
        let mut state = self.state.lock();
        state.verdict = Some(Ok(verdict));
        state.progress = None;
    }

    /// Ends the check, and gives the result to the requests that wait.
    pub(super) fn end(&self, result: Clearance) {
        let mut state = self.state.lock();
        state.has_ended = true;
        state.progress = None;
        if let Err(error) = &result {
            state.verdict = Some(Err(error.clone()));
        }
        if let Some(activation) = state.activation.take() {
            // Without a receiver, the hold is dropped, and so ends.
            let _ = activation.send(result);
        }
    }

    pub(in crate::modules) fn progress(&self) -> Option<CheckProgress> {
        let state = self.state.lock();
        state.progress.clone().filter(|_| !state.has_ended)
    }

    /// Returns the number of steps that the activation of `hash` has needed on the copy.
    pub(in crate::modules) fn steps_of(&self, hash: ModuleHash) -> Option<u32> {
        match &self.state.lock().verdict {
            Some(Ok(verdict)) if self.subject.hash == hash => Some(verdict.pause.steps),
            _ => None,
        }
    }
}
