//! The commands of a session that have no outcome yet. Assigns their ids, and decides when to send and resend them.
//!
//! A command gets its id when it is first sent, and keeps it until it has an outcome. That holds even after its caller
//! has stopped waiting, because the cluster accepts ids only in order and without gaps. To send commands again, the
//! client moves `cursor` back to the first of them.
//!
//! Even a refused command must use up its id. The client *voids* the id: it sends `Void` in place of the command. If
//! the cluster has executed the command after all, it answers with that outcome. Otherwise it never executes it.
//!
//! A client can resume the session of an *earlier process*. If that process has used the ids 1 to 7, these are
//! *inherited*, and the client continues with 8. To learn the outcome of command 7, it sends `Void` for that id.
//!
//! Three things cause a resend. After a reconnect, all commands without an outcome are sent at once. After a temporary
//! refusal, they are sent after a pause (`paused_until`). After a silence, they are sent at `resend_at`.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use quorate_protocol::{
    CommitIndex, RequestId,
    limits::{COMMAND_BYTES_MAX, SESSION_PENDING_BYTES_MAX, SESSION_PENDING_MAX},
    v2::{ClientMessage, Outcome, ParentSpan},
};
use tokio::{sync::oneshot, time::Instant};

use super::{backoff::Backoff, reconnect::RetryTarget};
use crate::{
    AppliedCommand, CallError, CallRejection, NotAppliedReason, SessionEndReason,
    parent_span::OutgoingMessage, randomness::Randomness,
};

type CallResult = Result<AppliedCommand, CallError>;
pub(super) type CallReply = oneshot::Sender<CallResult>;

/// Longest pause after which a command or query is sent again, even if the node asks for more.
pub(super) const RESEND_PAUSE_MAX: Duration = Duration::from_secs(30);

/// While the node is silent, the time between two resends doubles up to this many times.
const RESEND_DOUBLINGS_MAX: u32 = 3;

/// Command that was not sent yet.
#[derive(Debug)]
pub(crate) struct QueuedCommand {
    pub(crate) payload: Vec<u8>,
    pub(crate) parent: Option<ParentSpan>,
    pub(crate) deadline: Instant,
    pub(crate) reply: CallReply,
}

/// The purpose for which the client sends an id.
#[derive(Debug)]
enum Intent {
    /// Sends the command itself.
    Execute,
    /// Sends `Void`, because a node has refused the command. The caller gets this reason if the void succeeds.
    Cancel(NotAppliedReason),
    /// Sends `Void` for an inherited id. The cluster has already executed that id, so the `Void` cancels nothing, and
    /// is answered with the stored outcome.
    AskForOutcome,
}

#[derive(Debug)]
struct SentCommand {
    payload: Vec<u8>,
    parent: Option<ParentSpan>,
    deadline: Instant,
    /// `None` once the call has failed because its deadline passed.
    reply: Option<CallReply>,
    intent: Intent,
}

impl SentCommand {
    fn has_caller(&self) -> bool {
        self.reply.as_ref().is_some_and(|reply| !reply.is_closed())
    }
}

/// Outcomes that no caller received, by the id of their command. [`Commands::wait_again`] hands them out. The oldest
/// are dropped first.
#[derive(Debug, Default)]
struct UnclaimedOutcomes {
    outcomes: BTreeMap<u64, CallResult>,
    /// Size of all payloads.
    bytes: usize,
}

impl UnclaimedOutcomes {
    const OUTCOMES_MAX: usize = 256;
    const BYTES_MAX: usize = SESSION_PENDING_BYTES_MAX;

    fn insert(&mut self, id: u64, outcome: CallResult) {
        self.bytes += payload_bytes(&outcome);
        self.outcomes.insert(id, outcome);
        while self.outcomes.len() > Self::OUTCOMES_MAX || self.bytes > Self::BYTES_MAX {
            let Some((oldest, _)) = self.outcomes.first_key_value() else { return };
            self.remove(*oldest);
        }
    }

    fn remove(&mut self, id: u64) -> Option<CallResult> {
        let outcome = self.outcomes.remove(&id)?;
        self.bytes -= payload_bytes(&outcome);
        Some(outcome)
    }
}

fn payload_bytes(outcome: &CallResult) -> usize {
    match outcome {
        Ok(applied) => applied.response.len(),
        Err(CallError::Rejected {
            rejection: CallRejection::Application { payload, .. }, ..
        }) => payload.len(),
        Err(_) => 0,
    }
}

#[derive(Debug)]
pub(super) struct Commands {
    /// Time without an outcome after which the commands are sent again for the first time.
    request_timeout: Duration,
    queued: VecDeque<QueuedCommand>,
    /// By id.
    sent: BTreeMap<u64, SentCommand>,
    unclaimed: UnclaimedOutcomes,
    /// Id for the next command that is sent. Ids begin at 1.
    next_id: u64,
    /// The ids up to this one belong to an earlier process. It is 0 for a new session, and `None` before the first
    /// connection.
    last_inherited_id: Option<u64>,
    /// The commands in `sent` from this id on still have to be sent over the current connection.
    cursor: u64,
    /// Size of the payloads in `queued` and `sent`.
    bytes: usize,
    backoff: Backoff,
    /// No command is sent before this time, because the node has refused one.
    paused_until: Option<Instant>,
    /// The cluster refuses a command as `OutOfOrder` if an earlier one is missing. This is the missing id that the last
    /// such refusal has named. `None` once a command has finished, or after a reconnect.
    last_expected: Option<u64>,
    /// Time at which the unanswered commands are sent again.
    resend_at: Option<Instant>,
    /// Number of times that `resend_at` has passed since the last outcome, at most [`RESEND_DOUBLINGS_MAX`].
    resend_doublings: u32,
    /// The time at which to look for expired calls. No call has an earlier deadline, but the call with this deadline
    /// may have ended already.
    next_deadline: Option<Instant>,
}

impl Commands {
    pub(super) fn new(request_timeout: Duration) -> Self {
        Self {
            request_timeout,
            queued: VecDeque::new(),
            sent: BTreeMap::new(),
            unclaimed: UnclaimedOutcomes::default(),
            next_id: 1,
            last_inherited_id: None,
            cursor: 1,
            bytes: 0,
            backoff: Backoff::new(RESEND_PAUSE_MAX),
            paused_until: None,
            last_expected: None,
            resend_at: None,
            resend_doublings: 0,
            next_deadline: None,
        }
    }

    /// Returns the number of calls that wait for an outcome.
    pub(super) fn pending(&self) -> usize {
        self.queued.len() + self.sent.values().filter(|sent| sent.reply.is_some()).count()
    }

    #[cfg(test)]
    pub(super) fn paused_until(&self) -> Option<Instant> {
        self.paused_until
    }

    /// Queues a command, or fails its call if a limit is exceeded.
    pub(super) fn add(&mut self, command: QueuedCommand) {
        let bytes = command.payload.len();
        if let Some(reason) = self.exceeded_limit(bytes) {
            let _ = command.reply.send(Err(CallError::NotApplied { reason }));
            return;
        }
        self.bytes += bytes;
        self.add_deadline(command.deadline);
        self.queued.push_back(command);
    }

    /// Returns the limit that one more command with a payload of `bytes` would exceed.
    fn exceeded_limit(&self, bytes: usize) -> Option<NotAppliedReason> {
        if bytes > COMMAND_BYTES_MAX {
            return Some(NotAppliedReason::TooLarge { bytes, bytes_max: COMMAND_BYTES_MAX });
        }
        let count = self.queued.len() + self.sent.len();
        if count >= SESSION_PENDING_MAX || self.bytes + bytes > SESSION_PENDING_BYTES_MAX {
            return Some(NotAppliedReason::TooManyPending);
        }
        None
    }

    /// Gives `reply` the outcome of a command whose caller has stopped waiting, or that an earlier process has sent.
    pub(super) fn wait_again(
        &mut self,
        request_id: RequestId,
        deadline: Instant,
        reply: CallReply,
    ) {
        let id = request_id.0;
        if let Some(outcome) = self.unclaimed.remove(id) {
            if let Err(outcome) = reply.send(outcome) {
                // This caller has stopped waiting, too.
                self.unclaimed.insert(id, outcome);
            }
            return;
        }
        if let Some(sent) = self.sent.get_mut(&id).filter(|sent| !sent.has_caller()) {
            sent.reply = Some(reply);
            sent.deadline = deadline;
            self.add_deadline(deadline);
            return;
        }
        let is_inherited = self.last_inherited_id.is_some_and(|last| (1..=last).contains(&id));
        if is_inherited && !self.sent.contains_key(&id) {
            self.ask_for_inherited_outcome(id, deadline, reply);
            return;
        }
        let _ = reply.send(Err(self.missing_outcome_error(request_id)));
    }

    /// Returns the error for a caller who asks for an outcome that this client can neither give nor wait for.
    fn missing_outcome_error(&self, request_id: RequestId) -> CallError {
        // Only the first connection tells which ids are used.
        let has_connected = self.last_inherited_id.is_some();
        if !has_connected {
            return CallError::OutcomeUnknown { request_id };
        }
        let id = request_id.0;
        let is_unused = id >= self.next_id && !self.sent.contains_key(&id);
        if is_unused {
            return CallError::NotApplied { reason: NotAppliedReason::Void };
        }
        // Another caller waits for the outcome, or it is no longer kept.
        CallError::OutcomeLost { request_id }
    }

    /// Schedules a `Void` for a command of the earlier process.
    fn ask_for_inherited_outcome(&mut self, id: u64, deadline: Instant, reply: CallReply) {
        let intent = Intent::AskForOutcome;
        let sent =
            SentCommand { payload: Vec::new(), parent: None, deadline, reply: Some(reply), intent };
        self.sent.insert(id, sent);
        self.cursor = self.cursor.min(id);
        self.add_deadline(deadline);
    }

    /// Schedules all commands to be sent again over a new connection. `last_executed` is the last id that the cluster
    /// has executed.
    ///
    /// # Errors
    /// Fails if the cluster has forgotten a command that it had answered, as after a restore from a backup.
    pub(super) fn connected(&mut self, last_executed: RequestId) -> Result<(), SessionEndReason> {
        let expected_id = last_executed.0.checked_add(1).ok_or(SessionEndReason::HistoryLost)?;
        // All ids below the lowest pending one have an outcome, so the cluster must know them.
        if expected_id < self.lowest_pending() {
            return Err(SessionEndReason::HistoryLost);
        }
        self.next_id = self.next_id.max(expected_id);
        // Only the first connection sets this.
        self.last_inherited_id.get_or_insert(last_executed.0);
        self.cursor = self.lowest_pending();
        self.paused_until = None;
        self.last_expected = None;
        self.resend_at = None;
        Ok(())
    }

    /// Fails all sent commands, because another process has used the session in the meantime. That process may
    /// have used the same ids, and the cluster would answer with the outcomes of that process.
    pub(super) fn abandon_sent(&mut self, last_executed: RequestId) {
        for (id, sent) in std::mem::take(&mut self.sent) {
            self.bytes -= sent.payload.len();
            let is_inherited = self.last_inherited_id.is_some_and(|last| id <= last);
            let error = match sent.intent {
                // A node has refused this command, and its id has never belonged to the earlier process.
                Intent::Cancel(reason) if !is_inherited => CallError::NotApplied { reason },
                _ => CallError::OutcomeLost { request_id: RequestId(id) },
            };
            if let Some(reply) = sent.reply {
                let _ = reply.send(Err(error));
            }
        }
        self.next_id = last_executed.0 + 1;
        self.cursor = self.next_id;
    }

    /// Returns the next command to send, or `None` if there is nothing to send now.
    pub(super) fn next_message(&mut self, now: Instant) -> Option<OutgoingMessage> {
        if self.paused_until.is_some_and(|until| now < until) {
            return None;
        }
        self.paused_until = None;
        // Commands that already have an id go first.
        let has_nothing_to_resend = self.sent.range(self.cursor..).next().is_none();
        if has_nothing_to_resend {
            self.assign_id(now)?;
        }
        let lowest_pending = RequestId(self.lowest_pending());
        let (id, sent) = self.sent.range(self.cursor..).next()?;
        let request = RequestId(*id);
        self.cursor = id + 1;
        self.resend_at.get_or_insert(now + self.request_timeout);
        let message = match sent.intent {
            Intent::Execute => {
                ClientMessage::Command { request, lowest_pending, payload: sent.payload.clone() }
            }
            Intent::Cancel(_) | Intent::AskForOutcome => {
                ClientMessage::Void { request, lowest_pending }
            }
        };
        Some(OutgoingMessage { message, parent: sent.parent })
    }

    /// Gives the next id to the oldest queued command, and moves it to `sent`. Commands whose caller has gone, or whose
    /// deadline has passed, fail instead. Returns `None` if no command is left.
    fn assign_id(&mut self, now: Instant) -> Option<()> {
        loop {
            let QueuedCommand { payload, parent, deadline, reply } = self.queued.pop_front()?;
            if reply.is_closed() || deadline <= now {
                self.bytes -= payload.len();
                let reason = NotAppliedReason::Deadline;
                let _ = reply.send(Err(CallError::NotApplied { reason }));
                continue;
            }
            let intent = Intent::Execute;
            let sent = SentCommand { payload, parent, deadline, reply: Some(reply), intent };
            self.sent.insert(self.next_id, sent);
            self.next_id += 1;
            return Some(());
        }
    }

    /// Handles the answer to a command. Returns where to reconnect if this node cannot serve the
    /// session any more.
    pub(super) fn answered(
        &mut self,
        now: Instant,
        id: RequestId,
        commit_index: Option<CommitIndex>,
        outcome: Outcome,
        randomness: &mut dyn Randomness,
    ) -> Option<RetryTarget> {
        // No such command waits for an outcome, for example because this answer is a repeat.
        if !self.sent.contains_key(&id.0) {
            return None;
        }
        match outcome {
            Outcome::OutOfOrder { expected } => self.out_of_order(now, expected.0, randomness),
            // `Overloaded` also covers full disks and too many keys. Newer revisions of the protocol have separate
            // outcomes for these, but this client does not ask for such a revision.
            Outcome::Overloaded { retry_after_ms } => {
                // With nearly full disks, the cluster accepts only commands that delete data. Ids run in order, so a
                // command that is refused again and again would block those deletions for ever. It is therefore voided
                // once its caller has gone.
                if !self.sent.get(&id.0).is_some_and(SentCommand::has_caller) {
                    self.void(id.0, |_| NotAppliedReason::Deadline);
                }
                let pause_min = Duration::from_millis(u64::from(retry_after_ms));
                self.pause(now, id.0, pause_min, randomness);
            }
            // A migration is running, or the node does not know if the command was executed. A resend is safe.
            Outcome::Migrating | Outcome::Unknown => {
                self.pause(now, id.0, Duration::ZERO, randomness);
            }
            Outcome::NotLeader { leader } => return Some(RetryTarget::Leader(leader)),
            // `Fenced` means that a newer connection of the session has replaced this one.
            Outcome::Fenced | Outcome::NoSession => return Some(RetryTarget::SameEndpoint),
            Outcome::TooLarge { bytes_max } => {
                let bytes_max = usize::try_from(bytes_max).unwrap_or(usize::MAX);
                self.void(id.0, |bytes| NotAppliedReason::TooLarge { bytes, bytes_max });
            }
            Outcome::NoModule => self.void(id.0, |_| NotAppliedReason::NoModule),
            Outcome::Forbidden => self.void(id.0, |_| NotAppliedReason::Forbidden),
            // The command has its outcome, or its void has succeeded.
            outcome => self.finish(now, id, commit_index, outcome),
        }
        None
    }

    /// Schedules a `Void` for a refused command, unless it has one. `reason` gets the size of the payload.
    fn void(&mut self, id: u64, reason: impl FnOnce(usize) -> NotAppliedReason) {
        let Some(sent) = self.sent.get_mut(&id) else { return };
        if matches!(sent.intent, Intent::Execute) {
            sent.intent = Intent::Cancel(reason(sent.payload.len()));
            self.cursor = self.cursor.min(id);
        }
    }

    /// Removes a command that has its final outcome, and passes that to the caller, or else to `unclaimed`.
    fn finish(
        &mut self,
        now: Instant,
        request_id: RequestId,
        commit_index: Option<CommitIndex>,
        outcome: Outcome,
    ) {
        let Some(sent) = self.sent.remove(&request_id.0) else { return };
        self.bytes -= sent.payload.len();
        self.restart_resend_timers(now);
        let rejected = |rejection| {
            Err(CallError::Rejected { request_id: Some(request_id), commit_index, rejection })
        };
        let result = match outcome {
            Outcome::Success { payload } => Ok(AppliedCommand {
                request_id,
                commit_index: commit_index.unwrap_or_default(),
                response: payload,
            }),
            Outcome::ApplicationError { code, payload } => {
                rejected(CallRejection::Application { code, payload })
            }
            Outcome::Trapped { code } => rejected(CallRejection::Trapped { code }),
            Outcome::Conflict => rejected(CallRejection::Conflict),
            Outcome::Evicted => rejected(CallRejection::Evicted),
            // The remaining case is `Outcome::Void`. The caller learns why the client has voided the command.
            _ => {
                let reason = match sent.intent {
                    Intent::Cancel(reason) => reason,
                    Intent::Execute | Intent::AskForOutcome => NotAppliedReason::Void,
                };
                Err(CallError::NotApplied { reason })
            }
        };
        let unclaimed = match sent.reply {
            Some(reply) => reply.send(result).err(),
            None => Some(result),
        };
        if let Some(result) = unclaimed {
            self.unclaimed.insert(request_id.0, result);
        }
    }

    /// An outcome shows that the node makes progress, so all waiting times start again from their shortest.
    fn restart_resend_timers(&mut self, now: Instant) {
        self.backoff.reset();
        self.resend_doublings = 0;
        self.last_expected = None;
        self.resend_at = if self.sent.is_empty() { None } else { Some(now + self.request_timeout) };
    }

    /// Sends commands again from `id` on, after a pause. If a node refuses many commands at once,
    /// there is only one pause.
    fn pause(
        &mut self,
        now: Instant,
        id: u64,
        pause_min: Duration,
        randomness: &mut dyn Randomness,
    ) {
        self.cursor = self.cursor.min(id);
        if self.paused_until.is_none_or(|until| until <= now) {
            let pause = self.backoff.next(randomness).max(pause_min.min(RESEND_PAUSE_MAX));
            self.paused_until = Some(now + pause);
        }
    }

    /// Sends commands again from the expected id on. The cluster refuses every command after a lost one, so the
    /// same `expected` arrives many times. Only the first causes an immediate resend, and the others a pause.
    fn out_of_order(&mut self, now: Instant, expected: u64, randomness: &mut dyn Randomness) {
        let from = if self.sent.contains_key(&expected) { expected } else { self.lowest_pending() };
        if self.last_expected == Some(expected) {
            self.pause(now, from, Duration::ZERO, randomness);
        } else {
            self.last_expected = Some(expected);
            self.cursor = self.cursor.min(from);
        }
    }

    /// Returns the smallest id without an outcome. If all have one, returns the next id.
    fn lowest_pending(&self) -> u64 {
        self.sent.first_key_value().map_or(self.next_id, |(id, _)| *id)
    }

    fn add_deadline(&mut self, deadline: Instant) {
        self.next_deadline = Some(self.next_deadline.map_or(deadline, |next| next.min(deadline)));
    }

    /// Returns the time at which [`Commands::tick`] must be called.
    pub(super) fn wake_at(&self, is_connected: bool) -> Option<Instant> {
        if !is_connected {
            return self.next_deadline;
        }
        [self.paused_until, self.resend_at, self.next_deadline].into_iter().flatten().min()
    }

    /// Returns true if the node owes an answer.
    pub(super) fn has_unanswered(&self) -> bool {
        !self.sent.is_empty()
    }

    pub(super) fn frame_is_arriving(&mut self, now: Instant) {
        self.resend_at = self.resend_at.map(|at| at.max(now + self.request_timeout));
    }

    /// Fails calls after their deadline, and sends commands again after a silence.
    pub(super) fn tick(&mut self, now: Instant, is_connected: bool) {
        if self.next_deadline.is_some_and(|deadline| deadline <= now) {
            self.expire(now);
        }
        if self.paused_until.is_some_and(|until| until <= now) {
            self.paused_until = None;
        }
        if is_connected && self.resend_at.is_some_and(|at| at <= now) {
            self.resend_doublings = (self.resend_doublings + 1).min(RESEND_DOUBLINGS_MAX);
            self.resend_at = Some(now + self.request_timeout * 2_u32.pow(self.resend_doublings));
            self.cursor = self.lowest_pending();
        }
    }

    /// Fails the calls whose deadline has passed. A queued command is dropped, while a sent one stays without a caller.
    fn expire(&mut self, now: Instant) {
        for queued in std::mem::take(&mut self.queued) {
            if queued.deadline > now {
                self.queued.push_back(queued);
                continue;
            }
            self.bytes -= queued.payload.len();
            let reason = NotAppliedReason::Deadline;
            let _ = queued.reply.send(Err(CallError::NotApplied { reason }));
        }
        for (id, sent) in &mut self.sent {
            if sent.deadline <= now
                && let Some(reply) = sent.reply.take()
            {
                let request_id = RequestId(*id);
                let _ = reply.send(Err(CallError::OutcomeUnknown { request_id }));
            }
        }
        let sent = self.sent.values().filter(|sent| sent.reply.is_some());
        let queued = self.queued.iter().map(|queued| queued.deadline);
        self.next_deadline = sent.map(|sent| sent.deadline).chain(queued).min();
    }

    /// Fails all calls. `error` gets the id if the command was sent. Sent commands stay, because
    /// their ids still need an outcome.
    pub(super) fn fail(&mut self, error: impl Fn(Option<RequestId>) -> CallError) {
        for queued in self.queued.drain(..) {
            self.bytes -= queued.payload.len();
            let _ = queued.reply.send(Err(error(None)));
        }
        for (id, sent) in &mut self.sent {
            if let Some(reply) = sent.reply.take() {
                let _ = reply.send(Err(error(Some(RequestId(*id)))));
            }
        }
        self.next_deadline = None;
    }
}
