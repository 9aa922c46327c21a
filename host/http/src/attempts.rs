//! Repeats a command or query until the leader gives an outcome that will not change soon.

use std::borrow::Cow;
use std::time::Duration;

use quorate_core::module::ModuleHash;
use quorate_engine::PayloadKind;
use quorate_gateway::acting_for::ActingFor;
use quorate_protocol::v2::Outcome;

use crate::api::Api;
use crate::link::{FailedAttempt, Frame, LeaderAnswer, LeaderLink, SILENT};
use crate::payloads::{RequestError, RequestJson};
use crate::sender::Sender;
use crate::sequences::Turn;

/// Pauses before a request is sent again.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// A command that the leader gets before its turn is sent again so often. The one before it may be in another request.
const EARLY_REPEATS_MAX: u32 = 4;
/// Replaces the rest of a request's time when the node stops.
const STOP_TIME_MAX: Duration = Duration::from_secs(2);
pub(crate) const BEHIND: &str = "this node is behind the leader";

/// The attempts to send one request to the leader.
pub(crate) struct Attempts<'a> {
    link: &'a LeaderLink,
    client: ActingFor,
    /// A leader may have executed an attempt whose outcome this node has not learned.
    pub(crate) is_one_lost: bool,
    /// The present attempt may have been executed.
    is_sent: bool,
    /// The last failure, or the step that the request waits for.
    reason: Cow<'static, str>,
    turn: Option<Turn>,
    early_repeats: u32,
}

impl<'a> Attempts<'a> {
    pub(crate) fn new(link: &'a LeaderLink, sender: &'a Sender) -> Self {
        let (client, reason) = (sender.connection(), BEHIND.into());
        Self {
            link,
            client,
            is_one_lost: false,
            is_sent: false,
            reason,
            turn: None,
            early_repeats: 0,
        }
    }

    pub(crate) fn in_turn(self, turn: Option<Turn>) -> Self {
        Self { turn, ..self }
    }

    /// Sends a request until it has an outcome, the majority is lost, or its time ends. Encodes it again for each
    /// attempt, because the active module may have changed. `make_message` gets a correlation number, the hash of
    /// this module and the payload.
    ///
    /// This node has applied the entry of the answer, so it has the module that can decode it.
    pub(crate) async fn run(
        &mut self,
        api: &Api,
        request: &RequestJson,
        make_message: impl Fn(u64, ModuleHash, Vec<u8>) -> Frame + Send + Sync,
    ) -> Result<LeaderAnswer, RequestError> {
        tokio::select! {
            biased;
            result = self.repeat(request, &make_message) => result,
            () = api.after(api.answer_time, STOP_TIME_MAX) => {
                self.is_one_lost |= self.is_sent;
                Err(RequestError::NotNow(self.reason.to_string()))
            }
        }
    }

    async fn repeat(
        &mut self,
        request: &RequestJson,
        make_message: &(impl Fn(u64, ModuleHash, Vec<u8>) -> Frame + Send + Sync),
    ) -> Result<LeaderAnswer, RequestError> {
        let cluster = &self.link.cluster;
        let mut pause = PAUSE_MIN;
        loop {
            let failure = match cluster.encode_for_leader(request).await {
                Ok((module, payload)) => {
                    if let Some(turn) = &mut self.turn {
                        turn.wait().await.map_err(RequestError::Refused)?;
                    }
                    match self
                        .attempt(|correlation| make_message(correlation, module, payload))
                        .await
                    {
                        // The cluster refuses a command for another module, but a query names none.
                        Ok(LeaderAnswer { index: index @ 1.., .. })
                            if request.kind == PayloadKind::Query
                                && !cluster.was_active(module, index) =>
                        {
                            FailedAttempt::not_applied("the module has changed")
                        }
                        Ok(answer) => return Ok(answer),
                        Err(failure) => failure,
                    }
                }
                Err(RequestError::NotNow(reason)) => FailedAttempt::not_applied(reason),
                Err(refused) => return Err(refused),
            };
            self.is_one_lost |= failure.may_be_applied;
            self.turn.iter().for_each(|turn| turn.set_sent(false));
            (self.is_sent, self.reason) = (false, failure.reason.into());
            // Only after an attempt: the leader may have a majority that this node cannot reach.
            if let Some(problem) = cluster.lost_majority() {
                return Err(RequestError::NotNow(problem));
            }
            let leader = cluster.consensus.leadership().leader;
            pause = tokio::select! {
                biased;
                () = cluster.driver.sleep(pause.max(failure.pause)) => (pause * 2).min(PAUSE_MAX),
                () = cluster.other_leader_than(leader) => PAUSE_MIN,
            };
        }
    }

    async fn attempt(
        &mut self,
        message: impl FnOnce(u64) -> Frame,
    ) -> Result<LeaderAnswer, FailedAttempt> {
        let link = self.link;
        let leader = link.cluster.consensus.leadership().leader;
        let answer = tokio::select! {
            biased;
            answer = self.ask(message) => answer?,
            () = link.cluster.other_leader_than(leader) => {
                let failure = FailedAttempt::not_applied("the leader changes");
                return Err(FailedAttempt { may_be_applied: self.is_sent, ..failure });
            }
        };
        let retry = |reason: &str, pause_ms: u32| {
            let pause = Duration::from_millis(pause_ms.into()).min(PAUSE_MAX);
            Err(FailedAttempt { pause, ..FailedAttempt::not_applied(reason) })
        };
        match answer.outcome {
            Outcome::NotLeader { .. } => retry("the leader changes", 0),
            Outcome::Overloaded { retry_after_ms } => {
                retry("the leader is busy, or has no majority", retry_after_ms)
            }
            Outcome::Migrating => retry("a migration is changing the data", 100),
            Outcome::NoModule => retry("the cluster has no module yet", 100),
            Outcome::OutOfOrder { expected }
                if self.early_repeats < EARLY_REPEATS_MAX
                    && self.turn.as_ref().is_some_and(|turn| expected.0 < turn.position.number) =>
            {
                self.early_repeats += 1;
                retry("the command before this one has not been executed", 0)
            }
            Outcome::Unknown => Err(FailedAttempt::lost("the leader changed during the command")),
            _ => {
                self.reason = BEHIND.into();
                self.link.cluster.wait_until_applied(answer.index).await;
                Ok(answer)
            }
        }
    }

    async fn ask(
        &mut self,
        message: impl FnOnce(u64) -> Frame,
    ) -> Result<LeaderAnswer, FailedAttempt> {
        let connection =
            self.link.for_calls(&self.client).await.map_err(FailedAttempt::not_applied)?;
        (self.is_sent, self.reason) = (true, SILENT.into());
        connection.ask(message, || self.turn.iter().for_each(|turn| turn.set_sent(true))).await
    }
}
