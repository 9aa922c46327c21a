//! A connection to the leader that many commands and queries share.
//!
//! They need no session. Each message has a *correlation number*, which its answer repeats. A task reads the answers,
//! and passes each to the request that waits for it. If the connection ends, or the leader is silent, all waiting
//! requests fail, and the connection is never used again. A late answer alone proves nothing, because its call may be
//! waiting for its turn. So a *probe*, which the leader answers at once, tests the connection.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_client::NodeConnection;
use quorate_gateway::negotiation::offer_revision;
use quorate_protocol::v2::{Outcome, ServerMessage};
use quorate_raft::types::NodeId;
use quorate_runtime::drive::Driver;
use tokio::sync::{mpsc, oneshot};
use tokio::time::sleep;

use super::ANSWER_TIME_MAX;
use crate::batch::CALLS_MAX;

const PROBE_AFTER: Duration = Duration::from_secs(1);
pub(super) const ENDED: &str = "the connection to the leader has ended";
pub(crate) const SILENT: &str = "the leader is too busy to answer, or cannot be reached";

/// An encoded message, or the error of encoding it.
pub(crate) type Frame = Result<Vec<u8>, quorate_protocol::EncodeError>;

#[derive(Debug)]
pub(crate) struct LeaderAnswer {
    /// Log entry that executed the command, or that the query has seen last. 0 if the module has not run.
    pub(crate) index: u64,
    pub(crate) outcome: Outcome,
}

impl LeaderAnswer {
    /// Returns true if the outcome also holds for earlier attempts to send this command.
    ///
    /// That is so if the cluster has looked up the idempotency key: the command has reached the log, or the key belongs
    /// to a different command (`Conflict`). A refusal such as `Overloaded` says nothing about earlier attempts.
    pub(crate) fn covers_all_attempts(&self) -> bool {
        self.index > 0 || self.outcome == Outcome::Conflict
    }
}

/// An attempt to send a command or query has failed, but another one may succeed.
pub(crate) struct FailedAttempt {
    pub(crate) may_be_applied: bool,
    pub(crate) reason: String,
    /// The backoff that the leader has asked for.
    pub(crate) retry_after: Duration,
}

impl FailedAttempt {
    pub(crate) fn not_applied(reason: impl ToString) -> Self {
        Self { may_be_applied: false, reason: reason.to_string(), retry_after: Duration::ZERO }
    }

    /// The message may have reached the leader, but its outcome is unknown.
    pub(crate) fn lost(reason: impl ToString) -> Self {
        Self { may_be_applied: true, ..Self::not_applied(reason) }
    }
}

/// The connection ends when nothing refers to it any more.
#[derive(Debug)]
pub(crate) struct CallConnection {
    leader: NodeId,
    outgoing: mpsc::Sender<Vec<u8>>,
    /// `None` once the connection has ended. Setting it to `None` closes the channel of each waiting request, which
    /// then fails.
    waiting: Arc<Mutex<Option<Waiting>>>,
}

/// Requests that wait for an answer.
#[derive(Debug, Default)]
struct Waiting {
    /// By correlation number.
    requests: BTreeMap<u64, oneshot::Sender<LeaderAnswer>>,
    last_correlation: u64,
    frames_received: u64,
    /// True if no frame has arrived since the last probe.
    is_probing: bool,
}

impl CallConnection {
    pub(super) fn start(leader: NodeId, connection: NodeConnection, driver: &Driver) -> Arc<Self> {
        let NodeConnection { outgoing, incoming } = connection;
        let waiting = Arc::new(Mutex::new(Some(Waiting::default())));
        driver.task(pass_on_answers(incoming, Arc::clone(&waiting)));
        Arc::new(Self { leader, outgoing, waiting })
    }

    /// Returns true if the connection is open, and leads to `leader`.
    pub(super) fn reaches(&self, leader: NodeId) -> bool {
        self.leader == leader && self.waiting.lock().is_some()
    }

    /// Sends a message, and waits for its answer. `message` encodes it with a correlation number. `on_sent` is called
    /// as soon as no later message can overtake it.
    pub(crate) async fn ask(
        &self,
        message: impl FnOnce(u64) -> Frame,
        on_sent: impl FnOnce(),
        has_majority: impl Fn() -> bool,
    ) -> Result<LeaderAnswer, FailedAttempt> {
        let (reply, answer) = oneshot::channel();
        let correlation = {
            let mut waiting = self.waiting.lock();
            let waiting = waiting.as_mut().ok_or_else(|| FailedAttempt::not_applied(ENDED))?;
            waiting.last_correlation += 1;
            waiting.requests.insert(waiting.last_correlation, reply);
            waiting.last_correlation
        };
        let frame = message(correlation).map_err(FailedAttempt::not_applied)?;
        let exchange = async {
            self.outgoing.send(frame).await.ok()?;
            on_sent();
            answer.await.ok()
        };
        let failure = async { while self.answers_probe().await && has_majority() {} };
        tokio::select! {
            biased;
            answer = exchange => answer.ok_or_else(|| FailedAttempt::lost(ENDED)),
            () = failure => {
                // The next attempt uses another connection.
                *self.waiting.lock() = None;
                Err(FailedAttempt::lost(SILENT))
            }
        }
    }

    /// Takes [`ANSWER_TIME_MAX`]. Returns true if any frame arrives after the probe.
    async fn answers_probe(&self) -> bool {
        sleep(PROBE_AFTER).await;
        let received = {
            let mut waiting = self.waiting.lock();
            let Some(waiting) = waiting.as_mut() else { return false };
            if !waiting.is_probing {
                waiting.is_probing = self.outgoing.try_send(offer_revision()).is_ok();
            }
            waiting.frames_received
        };
        sleep(ANSWER_TIME_MAX.saturating_sub(PROBE_AFTER)).await;
        self.waiting.lock().as_ref().is_some_and(|waiting| waiting.frames_received > received)
    }
}

/// Passes each answer to the request that waits for it, until the connection ends.
async fn pass_on_answers(
    mut incoming: mpsc::Receiver<Vec<u8>>,
    waiting: Arc<Mutex<Option<Waiting>>>,
) {
    // Take the answers to a whole batch at once, so that they reach its client together.
    let mut frames = Vec::new();
    while incoming.recv_many(&mut frames, CALLS_MAX).await > 0 {
        if let Some(waiting) = waiting.lock().as_mut() {
            waiting.frames_received += frames.len() as u64;
            waiting.is_probing = false;
        }
        for frame in frames.drain(..) {
            pass_on_answer(&frame, &waiting);
        }
    }
    *waiting.lock() = None;
}

fn pass_on_answer(frame: &[u8], waiting: &Mutex<Option<Waiting>>) {
    // A command without a session is answered with the same message as a query.
    let Ok(ServerMessage::QueryResponse { correlation, applied_index, outcome }) =
        ServerMessage::decode(frame)
    else {
        return;
    };
    let reply = waiting.lock().as_mut().and_then(|waiting| waiting.requests.remove(&correlation));
    if let Some(reply) = reply {
        // The client may have gone away.
        let _ = reply.send(LeaderAnswer { index: applied_index.get(), outcome });
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocol::LogIndex;

    use super::*;

    /// The leader answers the call after it has answered `probes` of three probes. Returns true if the call gets that
    /// answer, and the connection stays open for other calls.
    async fn survives(probes: usize, has_majority: bool) -> bool {
        let (outgoing, mut received) = mpsc::channel(8);
        let (answers, incoming) = mpsc::channel(8);
        let driver = Driver::simulation(0, 0);
        let connection = CallConnection::start(1, NodeConnection { outgoing, incoming }, &driver);
        driver.task(async move {
            let _call = received.recv().await;
            for probe in 0..3 {
                received.recv().await;
                if probe < probes {
                    let _ = answers.send(b"topology".to_vec()).await;
                }
            }
            let outcome = Outcome::Success { payload: Vec::new() };
            let answer = ServerMessage::QueryResponse {
                correlation: 1,
                applied_index: LogIndex(1),
                outcome,
            };
            let _ = answers.send(answer.encode().unwrap()).await;
            received.recv().await;
        });
        let answer = connection.ask(|_| Ok(Vec::new()), || {}, || has_majority).await;
        assert_eq!(connection.reaches(1), answer.is_ok());
        answer.is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn call_that_waits_for_its_turn_keeps_the_shared_connection() {
        assert!(survives(3, true).await);
    }

    #[tokio::test(start_paused = true)]
    async fn connection_ends_if_the_leader_falls_silent_or_the_majority_is_lost() {
        assert!(!survives(1, true).await);
        assert!(!survives(3, false).await);
    }
}
