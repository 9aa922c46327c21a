//! A connection to a node that many calls share.
//!
//! Each call has a *correlation number*, which its answer repeats. A task reads the answers, and passes each to the
//! call that waits for it. If the connection ends, or the node is silent, all waiting calls fail, and the connection is
//! never used again.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_protocol::v2::{ClientMessage, Consistency, Revision, ServerMessage};
use quorate_protocol::{DecodeError, EncodeError, LogIndex, Nonce, RequestId};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout_at};

use super::{FailedAttempt, NodeAnswer};
use crate::parent_span::{self, OutgoingMessage};
use crate::session::query_result;
use crate::{CallError, NodeConnection, QueryAnswer, Topology};

/// A node that does not answer for this long may be dead.
pub const ANSWER_TIME_MAX: Duration = Duration::from_secs(5);
const PROBE_AFTER: Duration = Duration::from_secs(1);
/// The reader takes the answers to a whole batch of the HTTP API at once, so that they reach its client together.
const FRAMES_AT_ONCE: usize = 256;
pub const ENDED: &str = "the connection ended without an answer";
pub const SILENT: &str = "the leader is too busy to answer, or cannot be reached";

/// An encoded message, or the error of encoding it.
pub type Frame = Result<Vec<u8>, EncodeError>;

/// An encoded command or query.
#[derive(Debug)]
pub struct Call {
    pub correlation: u64,
    pub frame: Vec<u8>,
}

#[derive(Debug)]
pub struct CallConnection {
    outgoing: mpsc::Sender<Vec<u8>>,
    waiting: Arc<SharedWaiting>,
    last_correlation: AtomicU64,
    /// The reader ends when this is dropped.
    _keeps_reader: oneshot::Sender<()>,
}

/// `None` once the connection has ended. That closes the channel of each waiting call, which then fails.
#[derive(Debug)]
struct SharedWaiting(Mutex<Option<Waiting>>);

/// Requests that wait for an answer.
#[derive(Debug, Default)]
struct Waiting {
    /// By correlation number.
    calls: BTreeMap<u64, oneshot::Sender<NodeAnswer>>,
    topology: Option<(Nonce, oneshot::Sender<Result<Topology, FailedAttempt>>)>,
    /// `None` until the node has answered an announcement.
    revision: Option<Revision>,
    revision_waiters: Vec<oneshot::Sender<Revision>>,
    /// Includes the empty frames, which say that a longer one is arriving.
    frames_received: u64,
    /// The time of the last empty frame.
    last_arrival: Option<Instant>,
    /// True if no frame has arrived since the last probe.
    is_probing: bool,
}

impl CallConnection {
    /// Also returns the reader of the answers, which the caller must run as a task.
    pub fn new(connection: NodeConnection) -> (Self, impl Future<Output = ()> + Send + 'static) {
        Self::observed(connection, |_| {})
    }

    /// Like [`Self::new`], but the reader first shows each frame to `on_frame`.
    pub fn observed(
        connection: NodeConnection,
        on_frame: impl FnMut(&[u8]) + Send + 'static,
    ) -> (Self, impl Future<Output = ()> + Send + 'static) {
        let NodeConnection { outgoing, incoming } = connection;
        let waiting = Arc::new(SharedWaiting(Mutex::new(Some(Waiting::default()))));
        let (_keeps_reader, dropped) = oneshot::channel();
        let for_reader = Arc::clone(&waiting);
        let reader = async move {
            tokio::select! {
                biased;
                () = for_reader.pass_on_answers(incoming, on_frame) => {}
                _ = dropped => {}
            }
        };
        (Self { outgoing, waiting, last_correlation: AtomicU64::new(0), _keeps_reader }, reader)
    }

    /// Like [`Self::new`], and runs the reader on the current runtime.
    pub fn spawn(connection: NodeConnection) -> Self {
        let (connection, reader) = Self::new(connection);
        tokio::spawn(reader);
        connection
    }

    pub fn is_open(&self) -> bool {
        self.waiting.lock().is_some()
    }

    /// Asks for the members and the leader. Has no time limit.
    pub async fn topology(&self, nonce: Nonce) -> Result<Topology, FailedAttempt> {
        let (reply, answer) = oneshot::channel();
        self.waiting.add(|waiting| waiting.topology = Some((nonce, reply)))?;
        let frame = ClientMessage::TopologyRequest { nonce }.encode();
        self.send_frame(frame.map_err(FailedAttempt::not_sent)?).await?;
        answer.await.map_err(|_| FailedAttempt::unknown(ENDED))?
    }

    /// Returns the node's revision, and asks for it if necessary. Has no time limit.
    pub async fn revision(&self) -> Result<Revision, FailedAttempt> {
        let known = self.waiting.lock().as_ref().and_then(|waiting| waiting.revision);
        if let Some(revision) = known {
            return Ok(revision);
        }
        let (reply, answer) = oneshot::channel();
        self.waiting.add(|waiting| waiting.revision_waiters.push(reply))?;
        let frame = Revision::NEWEST.announcement().encode();
        self.send_frame(frame.map_err(FailedAttempt::not_sent)?).await?;
        answer.await.map_err(|_| FailedAttempt::not_sent(ENDED))
    }

    /// Runs a query. The inner error holds for a repeat too, and names `request_id`. Has no time limit.
    pub async fn query(
        &self,
        correlation: u64,
        request_id: Option<RequestId>,
        consistency: Consistency,
        payload: Vec<u8>,
    ) -> Result<Result<QueryAnswer, CallError>, FailedAttempt> {
        let bytes = payload.len();
        let parent = parent_span::current();
        let revision = if parent.is_some() { self.revision().await? } else { Revision::FIRST };
        let message = ClientMessage::Query { correlation, consistency, payload };
        let frame = OutgoingMessage { message, parent }.encode(revision);
        let call = Call { correlation, frame: frame.map_err(FailedAttempt::not_sent)? };
        let answer = self.send(call).await?.await.map_err(|_| FailedAttempt::unknown(ENDED))?;
        query_result(request_id, LogIndex(answer.index), answer.outcome, bytes)
            .ok_or_else(|| FailedAttempt::refused("the node cannot run the query now"))
    }

    /// Sends a call to the leader, and waits for its answer. `message` encodes it with a correlation number. `on_sent`
    /// is called as soon as no later message can overtake it.
    ///
    /// A late answer alone proves nothing, because the call may be waiting for its turn. So a *probe*, which the leader
    /// answers at once, tests the connection.
    pub async fn ask(
        &self,
        message: impl FnOnce(u64) -> Frame,
        on_sent: impl FnOnce(),
        has_majority: impl Fn() -> bool,
    ) -> Result<NodeAnswer, FailedAttempt> {
        let correlation = self.last_correlation.fetch_add(1, Ordering::Relaxed) + 1;
        let frame = message(correlation).map_err(FailedAttempt::not_sent)?;
        let exchange = async {
            let answer = self.send(Call { correlation, frame }).await?;
            on_sent();
            answer.await.map_err(|_| FailedAttempt::unknown(ENDED))
        };
        let failure = async { while self.answers_probe().await && has_majority() {} };
        tokio::select! {
            biased;
            answer = exchange => answer,
            () = failure => {
                self.waiting.end();
                Err(FailedAttempt::unknown(SILENT))
            }
        }
    }

    /// Takes over the answer to a call whose caller has given up. Returns `None` if no such call is unanswered.
    pub fn take_over(&self, correlation: u64) -> Option<oneshot::Receiver<NodeAnswer>> {
        let (reply, answer) = oneshot::channel();
        *self.waiting.lock().as_mut()?.calls.get_mut(&correlation)? = reply;
        Some(answer)
    }

    /// Sends all calls to the leader, and returns their results in the same order. Gives up if one of them makes no
    /// progress for `silence_max`.
    pub async fn ask_all(
        &self,
        calls: Vec<Call>,
        silence_max: Duration,
    ) -> Vec<Result<NodeAnswer, FailedAttempt>> {
        let mut sent = Vec::new();
        for call in calls {
            let sending = self.end_after(silence_max, self.send(call)).await;
            sent.push(sending.unwrap_or_else(|| Err(FailedAttempt::not_sent(SILENT))));
        }
        let mut results = Vec::new();
        for sending in sent {
            let result = async { sending?.await.map_err(|_| FailedAttempt::unknown(ENDED)) };
            let result = self.end_after(silence_max, result).await;
            results.push(result.unwrap_or_else(|| Err(FailedAttempt::unknown(SILENT))));
        }
        results
    }

    /// Ends the connection, and returns `None`, if `step` takes longer than `time`.
    async fn end_after<T>(&self, time: Duration, step: impl Future<Output = T>) -> Option<T> {
        let output = self.unless_silent(Instant::now(), time, step).await;
        if output.is_none() {
            self.waiting.end();
        }
        output
    }

    /// Returns `None` if `step` is not done `time` after `since`. That time starts again while a frame is arriving.
    pub(super) async fn unless_silent<T>(
        &self,
        mut since: Instant,
        time: Duration,
        step: impl Future<Output = T>,
    ) -> Option<T> {
        let mut step = pin!(step);
        loop {
            if let Ok(output) = timeout_at(since + time, &mut step).await {
                return Some(output);
            }
            since = self.waiting.lock().as_ref()?.last_arrival.filter(|at| *at > since)?;
        }
    }

    /// Queues a call, and returns the channel for its answer.
    async fn send(&self, call: Call) -> Result<oneshot::Receiver<NodeAnswer>, FailedAttempt> {
        let (reply, answer) = oneshot::channel();
        self.waiting.add(|waiting| drop(waiting.calls.insert(call.correlation, reply)))?;
        self.send_frame(call.frame).await?;
        Ok(answer)
    }

    async fn send_frame(&self, frame: Vec<u8>) -> Result<(), FailedAttempt> {
        self.outgoing.send(frame).await.map_err(|_| FailedAttempt::not_sent(ENDED))
    }

    /// Takes [`ANSWER_TIME_MAX`]. Returns true if any frame arrives after the probe.
    async fn answers_probe(&self) -> bool {
        sleep(PROBE_AFTER).await;
        let received = {
            let mut waiting = self.waiting.lock();
            let Some(waiting) = waiting.as_mut() else { return false };
            if !waiting.is_probing {
                let probe = Revision::NEWEST.announcement().encode();
                waiting.is_probing = probe.is_ok_and(|probe| self.outgoing.try_send(probe).is_ok());
            }
            waiting.frames_received
        };
        sleep(ANSWER_TIME_MAX.saturating_sub(PROBE_AFTER)).await;
        self.waiting.lock().as_ref().is_some_and(|waiting| waiting.frames_received > received)
    }
}

impl SharedWaiting {
    fn lock(&self) -> MutexGuard<'_, Option<Waiting>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn end(&self) {
        *self.lock() = None;
    }

    /// Lets `add` record a request, unless the connection has ended.
    fn add(&self, add: impl FnOnce(&mut Waiting)) -> Result<(), FailedAttempt> {
        self.lock().as_mut().map(add).ok_or_else(|| FailedAttempt::not_sent(ENDED))
    }

    /// Passes each answer to the request that waits for it, until the connection ends.
    async fn pass_on_answers(
        &self,
        mut incoming: mpsc::Receiver<Vec<u8>>,
        mut on_frame: impl FnMut(&[u8]),
    ) {
        let mut frames = Vec::new();
        while incoming.recv_many(&mut frames, FRAMES_AT_ONCE).await > 0 {
            for frame in frames.drain(..) {
                on_frame(&frame);
                let message = (!frame.is_empty()).then(|| ServerMessage::decode(&frame));
                if let Some(waiting) = self.lock().as_mut() {
                    waiting.frames_received += 1;
                    match message {
                        Some(message) => waiting.pass_on(message),
                        None => waiting.last_arrival = Some(Instant::now()),
                    }
                }
            }
        }
        self.end();
    }
}

impl Waiting {
    /// The request may have been dropped, so a failure to send to it is ignored.
    fn pass_on(&mut self, message: Result<ServerMessage, DecodeError>) {
        self.is_probing = false;
        match message {
            // A command without a session is answered with the same message as a query.
            Ok(ServerMessage::QueryResponse { correlation, applied_index, outcome }) => {
                if let Some(reply) = self.calls.remove(&correlation) {
                    let _ = reply.send(NodeAnswer { index: applied_index.get(), outcome });
                }
            }
            Ok(ServerMessage::Topology { nonce, leader, members }) => {
                if let Some((_, reply)) = self.topology.take_if(|(asked, _)| *asked == nonce) {
                    let _ = reply.send(Ok(Topology { leader, members }));
                } else if let Some(revision) = parent_span::revision_in(nonce) {
                    self.revision = Some(revision);
                    for reply in self.revision_waiters.drain(..) {
                        let _ = reply.send(revision);
                    }
                }
            }
            Ok(_) => {}
            Err(error) => match self.topology.take() {
                // This is the first request to an endpoint, which may not be that of a node.
                Some((_, reply)) => {
                    let _ =
                        reply.send(Err(FailedAttempt::unknown(format!("invalid answer: {error}"))));
                }
                None => tracing::warn!(%error, "cannot decode a message from a node"),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use opentelemetry::trace::FutureExt as _;
    use quorate_protocol::v2::{Outcome, ParentSpan};

    use super::*;
    use crate::parent_span::tests::{PARENT, context_of};
    use crate::sessionless::FailureKind;

    /// The leader answers the call after it has answered `probes` of three probes. Returns true if the call gets that
    /// answer, and the connection stays open for other calls.
    async fn survives(probes: usize, has_majority: bool) -> bool {
        let (outgoing, mut received) = mpsc::channel(8);
        let (answers, incoming) = mpsc::channel(8);
        let connection = CallConnection::spawn(NodeConnection { outgoing, incoming });
        tokio::spawn(async move {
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
        assert_eq!(connection.is_open(), answer.is_ok());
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

    #[tokio::test(start_paused = true)]
    async fn query_has_its_parent_span_unless_the_node_is_older() {
        for (revision, expected) in [(Revision::NEWEST, Some(PARENT)), (Revision(3), None)] {
            let (outgoing, mut received) = mpsc::channel(1);
            let (answers, incoming) = mpsc::channel(1);
            let connection = CallConnection::spawn(NodeConnection { outgoing, incoming });
            let node = async move {
                received.recv().await;
                let nonce = revision.answer();
                let topology = ServerMessage::Topology { nonce, leader: None, members: Vec::new() };
                answers.send(topology.encode().unwrap()).await.unwrap();
                received.recv().await.unwrap()
            };
            let query = connection.query(1, None, Consistency::Stale, b"q".to_vec());
            let (_, frame) = tokio::join!(query.with_context(context_of(PARENT)), node);
            assert_eq!(ParentSpan::decode(&frame).ok().map(|(parent, _)| parent), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn call_waits_for_as_long_as_a_frame_is_arriving() {
        let (outgoing, _received) = mpsc::channel(1);
        let (answers, incoming) = mpsc::channel(1);
        let connection = CallConnection::spawn(NodeConnection { outgoing, incoming });
        let start = Instant::now();
        let node = async {
            for _ in 0..10 {
                sleep(ANSWER_TIME_MAX / 2).await;
                answers.send(Vec::new()).await.unwrap();
            }
        };
        let calls = vec![Call { correlation: 1, frame: Vec::new() }];
        let asking = async {
            connection.ask_all(calls, ANSWER_TIME_MAX).await;
            start.elapsed()
        };
        let (waited, ()) = tokio::join!(asking, node);
        assert_eq!(waited.as_secs(), 6 * ANSWER_TIME_MAX.as_secs());
    }

    #[tokio::test(start_paused = true)]
    async fn failure_says_whether_the_call_may_have_taken_effect() {
        // The node answers the first call, and then falls silent. Its queue has room for the second call.
        let (outgoing, mut received) = mpsc::channel(1);
        let (answers, incoming) = mpsc::channel(1);
        let connection = CallConnection::spawn(NodeConnection { outgoing, incoming });
        let node = async {
            received.recv().await;
            let refusal = ServerMessage::QueryResponse {
                correlation: 1,
                applied_index: LogIndex(0),
                outcome: Outcome::Migrating,
            };
            answers.send(refusal.encode().unwrap()).await.unwrap();
        };
        let calls = [1, 2, 3].map(|correlation| Call { correlation, frame: Vec::new() });
        let (results, ()) = tokio::join!(connection.ask_all(calls.into(), PROBE_AFTER), node);
        let kinds = results.into_iter().map(|result| match result {
            Ok(answer) => answer.transient_failure().unwrap().kind,
            Err(failure) => failure.kind,
        });
        use FailureKind::*;
        assert_eq!(Vec::from_iter(kinds), [Refused, Unknown, NotSent]);
        assert!(!connection.is_open());
    }
}
