//! A connection to the leader that many commands and queries share.
//!
//! They need no session. Each message has a *correlation number*, which its answer repeats. A task reads the answers,
//! and passes each to the request that waits for it. If the connection ends, or one answer takes too long, all waiting
//! requests fail, and the connection is never used again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_client::NodeConnection;
use quorate_protocol::v2::{Outcome, ServerMessage};
use quorate_raft::types::NodeId;
use quorate_runtime::drive::Driver;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use super::ANSWER_TIME_MAX;
use crate::batch::CALLS_MAX;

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
        let Ok(answer) = timeout(ANSWER_TIME_MAX, exchange).await else {
            // The next attempt uses another connection.
            *self.waiting.lock() = None;
            return Err(FailedAttempt::lost(SILENT));
        };
        answer.ok_or_else(|| FailedAttempt::lost(ENDED))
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
