//! Queries and topology requests without an answer. The cluster does not record them, so the client
//! simply asks again. A command with an idempotency key is just as safe to repeat, and is answered like a query.
//!
//! A topology request asks for the leader and the members. Each query has a *correlation number*, which the node
//! repeats in its answer.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use quorate_protocol::{
    LogIndex, Nonce, RequestId,
    limits::{COMMAND_BYTES_MAX, SESSION_PENDING_BYTES_MAX, SESSION_PENDING_MAX},
    v2::{ClientMessage, Consistency, Outcome, ParentSpan},
};
use tokio::{sync::oneshot, time::Instant};

use super::{backoff::Backoff, commands::RESEND_PAUSE_MAX, reconnect::RetryTarget};
use crate::{
    CallError, CallRejection, NotAppliedReason, QueryAnswer, Topology,
    keyed::{KeyedAnswer, KeyedCommand},
    parent_span::OutgoingMessage,
    randomness::Randomness,
};

/// A request that is safe to repeat, with the channel to its caller.
#[derive(Debug)]
pub(crate) enum QueryKind {
    Module {
        consistency: Consistency,
        payload: Vec<u8>,
        reply: oneshot::Sender<Result<QueryAnswer, CallError>>,
    },
    /// One attempt of a command with an idempotency key. `module` is the hash of the module that must be active.
    Keyed {
        command: Arc<KeyedCommand>,
        module: [u8; 32],
        reply: oneshot::Sender<Result<KeyedAnswer, CallError>>,
    },
    Topology {
        reply: oneshot::Sender<Result<Topology, CallError>>,
    },
}

impl QueryKind {
    fn bytes(&self) -> usize {
        match self {
            Self::Module { payload, .. } => payload.len(),
            Self::Keyed { command, .. } => command.payload.len(),
            Self::Topology { .. } => 0,
        }
    }

    pub(super) fn fail(self, error: CallError) {
        match self {
            Self::Module { reply, .. } => drop(reply.send(Err(error))),
            Self::Keyed { reply, .. } => drop(reply.send(Err(error))),
            Self::Topology { reply } => drop(reply.send(Err(error))),
        }
    }
}

#[derive(Debug)]
struct PendingQuery {
    kind: QueryKind,
    parent: Option<ParentSpan>,
    deadline: Instant,
    /// Time to send the query, for the first time or again.
    send_at: Instant,
    /// True while the node of the current connection owes the answer.
    is_at_node: bool,
    backoff: Backoff,
}

#[derive(Debug, Clone, Copy)]
struct LastAnswer {
    correlation: u64,
    at: Instant,
}

#[derive(Debug)]
pub(super) struct PendingQueries {
    /// Silence after which a query is sent again.
    request_timeout: Duration,
    reports_ids: bool,
    /// By correlation number. A topology request carries this number in its field `nonce`.
    queries: BTreeMap<u64, PendingQuery>,
    /// An index of `queries`, sorted by `send_at`.
    send_times: BTreeSet<(Instant, u64)>,
    /// An index of `queries`, sorted by deadline.
    deadlines: BTreeSet<(Instant, u64)>,
    next_correlation: u64,
    last_answer: Option<LastAnswer>,
    /// The last time at which bytes of an incomplete frame arrived.
    last_arrival: Option<Instant>,
    /// Size of all payloads.
    bytes: usize,
}

impl PendingQueries {
    pub(super) fn new(
        request_timeout: Duration,
        reports_ids: bool,
        first_correlation: u64,
    ) -> Self {
        Self {
            request_timeout,
            reports_ids,
            queries: BTreeMap::new(),
            send_times: BTreeSet::new(),
            deadlines: BTreeSet::new(),
            next_correlation: first_correlation,
            last_answer: None,
            last_arrival: None,
            bytes: 0,
        }
    }

    /// Adds a query, or fails its call if a limit is exceeded.
    pub(super) fn add(
        &mut self,
        now: Instant,
        kind: QueryKind,
        parent: Option<ParentSpan>,
        deadline: Instant,
    ) {
        let bytes = kind.bytes();
        if let Some(reason) = self.exceeded_limit(bytes) {
            return kind.fail(CallError::NotApplied { reason });
        }
        let correlation = self.next_correlation;
        let backoff = Backoff::new(RESEND_PAUSE_MAX);
        self.next_correlation += 1;
        self.bytes += bytes;
        self.send_times.insert((now, correlation));
        self.deadlines.insert((deadline, correlation));
        let query =
            PendingQuery { kind, parent, deadline, send_at: now, is_at_node: false, backoff };
        self.queries.insert(correlation, query);
    }

    /// Returns the limit that one more query with a payload of `bytes` would exceed. Commands have the same limits.
    fn exceeded_limit(&self, bytes: usize) -> Option<NotAppliedReason> {
        if bytes > COMMAND_BYTES_MAX {
            return Some(NotAppliedReason::TooLarge { bytes, bytes_max: COMMAND_BYTES_MAX });
        }
        let count = self.queries.len();
        if count >= SESSION_PENDING_MAX || self.bytes + bytes > SESSION_PENDING_BYTES_MAX {
            return Some(NotAppliedReason::TooManyPending);
        }
        None
    }

    /// Returns true if the node owes an answer.
    pub(super) fn has_unanswered(&self) -> bool {
        !self.queries.is_empty()
    }

    pub(super) fn frame_is_arriving(&mut self, now: Instant) {
        self.last_arrival = Some(now);
    }

    /// Makes all queries due, so that `next_message` sends them over the new connection.
    pub(super) fn connected(&mut self, now: Instant) {
        self.send_times = self.queries.keys().map(|correlation| (now, *correlation)).collect();
        for query in self.queries.values_mut() {
            query.send_at = now;
            query.is_at_node = false;
        }
    }

    fn reschedule(&mut self, correlation: u64, send_at: Instant) {
        if let Some(query) = self.queries.get_mut(&correlation) {
            self.send_times.remove(&(query.send_at, correlation));
            self.send_times.insert((send_at, correlation));
            query.send_at = send_at;
        }
    }

    /// Returns the correlation number of a query that must be sent now.
    ///
    /// A node runs queries only as fast as the connection takes their answers. So a query is not overdue while earlier
    /// ones are being answered, or while a frame is arriving. A second copy would only add another large answer.
    fn next_due(&mut self, now: Instant) -> Option<u64> {
        loop {
            let (_, correlation) = *self.send_times.first().filter(|(at, _)| *at <= now)?;
            let is_at_node = self.queries.get(&correlation)?.is_at_node;
            let earlier = self.last_answer.filter(|last| last.correlation < correlation);
            let progress = earlier.map(|last| last.at).max(self.last_arrival);
            match progress.filter(|_| is_at_node).map(|at| at + self.request_timeout) {
                Some(overdue_at) if overdue_at > now => self.reschedule(correlation, overdue_at),
                _ => return Some(correlation),
            }
        }
    }

    /// Returns the next query to send, or `None` if there is nothing to send now.
    pub(super) fn next_message(&mut self, now: Instant) -> Option<OutgoingMessage> {
        let correlation = self.next_due(now)?;
        // The query stays pending, and is sent again if it has no answer by then.
        self.reschedule(correlation, now + self.request_timeout);
        let query = self.queries.get_mut(&correlation)?;
        query.is_at_node = true;
        let message = match &query.kind {
            QueryKind::Module { consistency, payload, .. } => ClientMessage::Query {
                correlation,
                consistency: *consistency,
                payload: payload.clone(),
            },
            QueryKind::Keyed { command, module, .. } => command.next_copy(correlation, *module),
            QueryKind::Topology { .. } => {
                let nonce = Nonce::new(correlation.cast_signed());
                let nonce = nonce.expect("no correlation number is 0");
                ClientMessage::TopologyRequest { nonce }
            }
        };
        Some(OutgoingMessage { message, parent: query.parent })
    }

    /// Handles the answer to a query: passes it to the caller, or schedules the query again after a pause. Returns
    /// where to reconnect if this node cannot serve the session any more. The query then stays pending, and `connected`
    /// schedules it again.
    pub(super) fn answered(
        &mut self,
        now: Instant,
        correlation: u64,
        applied_index: LogIndex,
        outcome: Outcome,
        randomness: &mut dyn Randomness,
    ) -> Option<RetryTarget> {
        // Ignore an answer if the query has ended already, or if the number belongs to a topology request.
        let query = self.queries.get_mut(&correlation)?;
        match &query.kind {
            QueryKind::Module { .. } => {}
            QueryKind::Keyed { command, .. } => command.copy_answered(&outcome),
            QueryKind::Topology { .. } => return None,
        }
        query.is_at_node = false;
        if matches!(outcome, Outcome::Success { .. } | Outcome::ApplicationError { .. }) {
            self.last_answer = Some(LastAnswer { correlation, at: now });
        }
        let request_id = if self.reports_ids { Some(RequestId(correlation)) } else { None };
        let pause_min = match outcome {
            Outcome::NotLeader { leader } => return Some(RetryTarget::Leader(leader)),
            // `Fenced` means that a newer connection of the session has replaced this one.
            Outcome::Fenced | Outcome::NoSession => return Some(RetryTarget::SameEndpoint),
            // The caller decides about another attempt, which may have to name a different module.
            outcome if matches!(query.kind, QueryKind::Keyed { .. }) => {
                if let QueryKind::Keyed { reply, .. } = self.remove(correlation) {
                    let request_id = RequestId(correlation);
                    let _ =
                        reply.send(Ok(KeyedAnswer { request_id, index: applied_index, outcome }));
                }
                return None;
            }
            Outcome::Overloaded { retry_after_ms } => {
                Duration::from_millis(u64::from(retry_after_ms)).min(RESEND_PAUSE_MAX)
            }
            outcome => match query_result(request_id, applied_index, outcome, query.kind.bytes()) {
                Some(result) => {
                    self.finish(correlation, result);
                    return None;
                }
                // A temporary refusal, such as `Migrating`. Only the backoff decides the pause.
                None => Duration::ZERO,
            },
        };
        let pause = query.backoff.next(randomness).max(pause_min);
        self.reschedule(correlation, now + pause);
        None
    }

    /// Removes a query for the module, and passes its result to the caller.
    fn finish(&mut self, correlation: u64, result: Result<QueryAnswer, CallError>) {
        if let QueryKind::Module { reply, .. } = self.remove(correlation) {
            let _ = reply.send(result);
        }
    }

    /// Passes the topology to its caller. Ignores an answer for which no topology request waits.
    pub(super) fn topology_answered(&mut self, nonce: Nonce, topology: Topology) {
        let correlation = nonce.get().cast_unsigned();
        let Some(query) = self.queries.get(&correlation) else { return };
        if !matches!(query.kind, QueryKind::Topology { .. }) {
            return;
        }
        if let QueryKind::Topology { reply } = self.remove(correlation) {
            let _ = reply.send(Ok(topology));
        }
    }

    fn remove(&mut self, correlation: u64) -> QueryKind {
        let query = self.queries.remove(&correlation).expect("the caller has found the query");
        self.bytes -= query.kind.bytes();
        self.send_times.remove(&(query.send_at, correlation));
        self.deadlines.remove(&(query.deadline, correlation));
        query.kind
    }

    /// Returns the time of the next deadline, or of the next query to send. Queries that are already
    /// due do not count: they wait for room in the connection, and not for a timer.
    pub(super) fn wake_at(&self, now: Instant, is_connected: bool) -> Option<Instant> {
        // This sorts after every entry whose time is `now`, whatever its correlation number.
        let after_now = (now, u64::MAX);
        let next_send = if is_connected { self.send_times.range(after_now..).next() } else { None };
        next_send.into_iter().chain(self.deadlines.first()).map(|(at, _)| *at).min()
    }

    /// Fails queries after their deadline.
    pub(super) fn tick(&mut self, now: Instant) {
        while let Some((_, correlation)) = self.deadlines.first().filter(|(at, _)| *at <= now) {
            let reason = NotAppliedReason::Deadline;
            self.remove(*correlation).fail(CallError::NotApplied { reason });
        }
    }

    /// Fails all queries.
    pub(super) fn fail(&mut self, error: impl Fn() -> CallError) {
        self.bytes = 0;
        self.send_times.clear();
        self.deadlines.clear();
        for query in std::mem::take(&mut self.queries).into_values() {
            query.kind.fail(error());
        }
    }
}

/// Converts the outcome of a query whose payload had `bytes` bytes. Returns `None` if the query
/// must be sent again.
pub(crate) fn query_result(
    request_id: Option<RequestId>,
    applied_index: LogIndex,
    outcome: Outcome,
    bytes: usize,
) -> Option<Result<QueryAnswer, CallError>> {
    let rejected =
        |rejection| Err(CallError::Rejected { request_id, commit_index: None, rejection });
    let not_applied = |reason| Err(CallError::NotApplied { reason });
    Some(match outcome {
        Outcome::Success { payload } => Ok(QueryAnswer { applied_index, answer: payload }),
        Outcome::ApplicationError { code, payload } => {
            rejected(CallRejection::Application { code, payload })
        }
        Outcome::Trapped { code } => rejected(CallRejection::Trapped { code }),
        Outcome::TooLarge { bytes_max } => not_applied(NotAppliedReason::TooLarge {
            bytes,
            bytes_max: usize::try_from(bytes_max).unwrap_or(usize::MAX),
        }),
        Outcome::NoModule => not_applied(NotAppliedReason::NoModule),
        Outcome::Forbidden => not_applied(NotAppliedReason::Forbidden),
        _ => return None,
    })
}
