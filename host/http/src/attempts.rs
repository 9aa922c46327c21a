//! Sends a command to the leader, and repeats it after transient failures, such as a change of the leader.
//!
//! Each attempt encodes the command, sends it, and waits for the answer. An attempt ends in one of three ways:
//!
//! - It has an outcome that a repeat would not change soon. That is the result.
//! - It fails, and certainly had no effect. The next attempt follows after a backoff.
//! - It is *lost*: it was sent, but its outcome is unknown. The next attempt follows too, which is safe because a
//!   command keeps its idempotency key or number. But the caller can no longer claim that the command had no effect.
//!
//! A client may *number* its commands, so that they run in order. Command 5 then waits for its *turn* before each
//! attempt: it is sent only after command 4 has been sent. After its turn, each attempt also waits until the reader has
//! room for the response (`room.rs`), and a long command until the [link](quorate_gateway::links) has credit.

use std::borrow::Cow;
use std::time::Duration;

use quorate_client::sessionless::{
    CallConnection, FailedAttempt, FailureKind, Frame, LEADER_CHANGING, NodeAnswer, SILENT,
};
use quorate_core::module::ModuleHash;
use quorate_gateway::acting_for::ActingFor;
use quorate_gateway::answer_budget::{COUNTED_BYTES_MIN, HeldBytes};
use quorate_protocol::v2::{Outcome, Revision};
use tokio::time::timeout;

use crate::api::Api;
use crate::backoff::{Backoff, STOP_TIME_MAX};
use crate::link::{CommandCredit, LeaderLink};
use crate::payloads::{Encoded, RequestError, RequestJson};
use crate::place::{NamedPlace, SPLITTING};
use crate::problem::Problem;
use crate::room::{CallRoom, NO_ROOM};
use crate::sender::Sender;
use crate::sequences::Turn;
use crate::trace::Trace;

/// Limit for the repeats of a numbered command that reaches the leader too early. The previous command may still be on
/// its way, in a different request.
const EARLY_REPEATS_MAX: u32 = 4;
/// A traced command waits this long for the revision of a new connection. Then it goes without its span.
const REVISION_TIME_MAX: Duration = Duration::from_millis(500);
/// The text of the error if the time runs out while this node lacks log entries that the request needs.
pub(crate) const BEHIND: &str = "this node is behind the leader";
const NO_CREDIT: &str = "earlier commands still wait for the leader";

/// The attempts to send one command to the leader.
pub(crate) struct Attempts<'a> {
    link: &'a LeaderLink,
    /// The client on whose behalf this node talks to the leader.
    client: ActingFor,
    trace: &'a Trace,
    /// The client's *place*: the partition that it expects this cluster to be.
    place: NamedPlace,
    /// True if an attempt was lost, so that a leader may have executed it.
    pub(crate) has_lost_one: bool,
    /// True once the current attempt may have been sent. Each failure resets it.
    may_have_reached_leader: bool,
    /// The text of the error if the time runs out now. It names the last failure, or what the request is waiting for.
    reason: Cow<'static, str>,
    /// `None` unless the request is a numbered command.
    turn: Option<Turn>,
    /// Number of repeats so far because the command reached the leader before the previous one.
    early_repeats: u32,
}

impl<'a> Attempts<'a> {
    pub(crate) fn new(
        link: &'a LeaderLink,
        sender: &'a Sender,
        trace: &'a Trace,
        place: NamedPlace,
    ) -> Self {
        Self {
            link,
            client: sender.acting_for(),
            trace,
            place,
            has_lost_one: false,
            may_have_reached_leader: false,
            reason: BEHIND.into(),
            turn: None,
            early_repeats: 0,
        }
    }

    /// Makes each attempt wait for `turn`, if there is one.
    pub(crate) fn in_turn(self, turn: Option<Turn>) -> Self {
        Self { turn, ..self }
    }

    /// Sends a request until it has an outcome, this node has no majority, or the time is up.
    ///
    /// The request is encoded again for each attempt, because the active module may have changed. `make_message` then
    /// gets three values: a number that the answer will repeat, the hash of the active module, and the payload.
    ///
    /// On success, this node has applied the entry of the answer, so it has the module that can decode the answer.
    pub(crate) async fn run(
        &mut self,
        api: &Api,
        request: &RequestJson,
        room: &mut CallRoom<'_>,
        make_message: impl Fn(u64, ModuleHash, Vec<u8>) -> Frame + Send + Sync,
    ) -> Result<NodeAnswer, RequestError> {
        let trace = self.trace;
        let make_message = |correlation, module, payload| {
            trace.id.encode(&make_message(correlation, module, payload)?)
        };
        tokio::select! {
            biased;
            result = self.repeat(request, room, &make_message) => result,
            // Sleeps for `answer_time`. If the node begins to stop, sleeps for at most `STOP_TIME_MAX` more.
            () = api.after(api.answer_time, STOP_TIME_MAX) => {
                self.has_lost_one |= self.may_have_reached_leader;
                Err(RequestError::NotNow(self.reason.to_string()))
            }
        }
    }

    /// Makes attempts with a backoff between them, without a time limit.
    async fn repeat(
        &mut self,
        request: &RequestJson,
        room: &mut CallRoom<'_>,
        make_message: &(impl Fn(u64, ModuleHash, Vec<u8>) -> Frame + Send + Sync),
    ) -> Result<NodeAnswer, RequestError> {
        let cluster = &self.link.cluster;
        let mut backoff = Backoff::new(cluster, self.place);
        loop {
            let failure = match cluster.encode_for_leader(request).await {
                Ok(Encoded { module, payload }) => {
                    let credit = self.wait_until_sendable(room, payload.len()).await?;
                    let message = |correlation| make_message(correlation, module, payload);
                    match self.attempt(room, credit, message).await {
                        Ok(answer) => return Ok(answer),
                        Err(failure) => failure,
                    }
                }
                Err(RequestError::NotNow(reason)) => FailedAttempt::not_sent(reason),
                Err(refused) => return Err(refused),
            };
            room.release();
            let retry_after = failure.retry_after;
            self.note_failure(failure);
            backoff.wait(retry_after).await?;
        }
    }

    /// Waits for the turn, the room and the credit of a command with this many `bytes`, and returns the credit.
    ///
    /// While the command waits for one of them, it holds none of the later ones. So it never waits for a command that
    /// waits for it.
    async fn wait_until_sendable(
        &mut self,
        room: &mut CallRoom<'_>,
        bytes: usize,
    ) -> Result<Option<HeldBytes>, RequestError> {
        let mut credit = None;
        loop {
            if self.turn.as_ref().is_some_and(|turn| !turn.has_come()) {
                credit = None;
                room.release();
            }
            self.wait_for_turn().await.map_err(RequestError::Refused)?;
            if room.is_needed() {
                credit = None;
                self.wait_for_room(room).await?;
            } else if credit.is_none() && bytes > COUNTED_BYTES_MIN {
                self.reason = NO_CREDIT.into();
                credit = Some(room.reserve_credit(bytes).await);
            } else {
                return Ok(credit);
            }
        }
    }

    async fn wait_for_room(&mut self, room: &mut CallRoom<'_>) -> Result<(), RequestError> {
        self.reason = NO_ROOM.into();
        match room.reserve().await {
            // After a lost attempt, the caller must learn that the outcome is unknown.
            Err(_) if self.has_lost_one => Err(RequestError::NotNow(NO_ROOM.to_owned())),
            reserved => reserved.map_err(RequestError::Refused),
        }
    }

    /// Waits for the turn of a numbered command. Fails if the partition that the client expects has been split meanwhile.
    async fn wait_for_turn(&mut self) -> Result<(), Problem> {
        let waited = match &mut self.turn {
            Some(turn) => turn.wait().await,
            None => Ok(()),
        };
        // Check for a split before returning an error of the wait. A split also keeps the previous command from being
        // sent, so it is the real cause.
        self.place.check_not_split(&self.link.cluster)?;
        waited
    }

    fn note_failure(&mut self, failure: FailedAttempt) {
        self.has_lost_one |= failure.kind == FailureKind::Unknown;
        self.may_have_reached_leader = false;
        self.reason = failure.reason.into();
        if let Some(turn) = &self.turn {
            // The next command must wait again, until the next attempt of this one is on its way.
            turn.set_sent(false);
        }
    }

    /// Makes one attempt, and waits until this node has applied the entry of the answer. Fails at once if a different
    /// node becomes the leader before the answer arrives.
    async fn attempt(
        &mut self,
        room: &mut CallRoom<'_>,
        credit: Option<HeldBytes>,
        message: impl FnOnce(u64) -> Frame,
    ) -> Result<NodeAnswer, FailedAttempt> {
        let link = self.link;
        // A split is about to switch to the new partitions. A command that is sent now could enter the log just after
        // the switch, and would then run on only half of the data that its client expects.
        if link.cluster.apply_status.splits().awaits_switch() {
            return Err(FailedAttempt::not_sent(SPLITTING));
        }
        let leader = link.cluster.consensus.leadership().leader;
        let answer = tokio::select! {
            biased;
            answer = self.ask(credit, message) => answer?,
            () = link.cluster.wait_for_new_leader(leader) => {
                return Err(if self.may_have_reached_leader {
                    FailedAttempt::unknown(LEADER_CHANGING)
                } else {
                    FailedAttempt::not_sent(LEADER_CHANGING)
                });
            }
        };
        self.fail_if_transient(&answer)?;
        room.received(&answer.outcome);
        // From here on, a timeout means that this node has not applied the entry of the answer.
        self.reason = BEHIND.into();
        link.cluster.wait_until_applied(answer.index).await;
        Ok(answer)
    }

    /// Fails if a repeat may soon get a better outcome.
    fn fail_if_transient(&mut self, answer: &NodeAnswer) -> Result<(), FailedAttempt> {
        if let Outcome::OutOfOrder { expected } = answer.outcome
            && self.may_repeat_early_command(expected.0)
        {
            self.early_repeats += 1;
            return Err(FailedAttempt::refused(
                "the command before this one has not been executed",
            ));
        }
        answer.transient_failure().map_or(Ok(()), Err)
    }

    /// Returns true if the cluster still expects a lower number than that of this command, and repeats are left.
    fn may_repeat_early_command(&self, expected_number: u64) -> bool {
        let Some(turn) = &self.turn else { return false };
        expected_number < turn.position.number && self.early_repeats < EARLY_REPEATS_MAX
    }

    /// Sends the message over the client's connection to the leader, and waits for the answer.
    async fn ask(
        &mut self,
        held: Option<HeldBytes>,
        message: impl FnOnce(u64) -> Frame,
    ) -> Result<NodeAnswer, FailedAttempt> {
        let connection =
            self.link.for_calls(&self.client).await.map_err(FailedAttempt::not_sent)?;
        let mut parent = self.trace.parent();
        if parent.is_some() && !accepts_parent_spans(&connection).await {
            parent = None;
        }
        let message = |correlation| match parent {
            Some(parent) => parent.encode(&message(correlation)?),
            None => message(correlation),
        };
        self.may_have_reached_leader = true;
        // From here on, a timeout means that the leader has not answered.
        self.reason = SILENT.into();
        let driver = &self.link.cluster.driver;
        let mut credit =
            CommandCredit { driver, connection: &connection, correlation: 0, held: None };
        let message = |correlation| {
            credit.correlation = correlation;
            message(correlation)
        };
        // The connection calls this once the message is queued, so that the client's next command cannot overtake it.
        let on_sent = || {
            credit.held = held;
            if let Some(turn) = &self.turn {
                turn.set_sent(true);
            }
        };
        let has_majority = || self.link.cluster.lost_majority().is_none();
        connection.ask(message, on_sent, has_majority).await
    }
}

/// A leader of release 0.2.0 would close the connection at a parent span.
async fn accepts_parent_spans(connection: &CallConnection) -> bool {
    let answer = timeout(REVISION_TIME_MAX, connection.revision()).await;
    matches!(answer, Ok(Ok(revision)) if revision >= Revision::PARENT_SPANS)
}
