//! Queries and topology requests without an answer. The cluster does not record them, so the client
//! simply asks again.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_protocol::{
    LogIndex, Nonce,
    limits::{COMMAND_BYTES_MAX, SESSION_PENDING_BYTES_MAX, SESSION_PENDING_MAX},
    v2::{ClientMessage, Consistency, Outcome},
};
use tokio::{sync::oneshot, time::Instant};

use super::{backoff::Backoff, commands::RESEND_PAUSE_MAX, reconnect::RetryTarget};
use crate::{
    CallError, CallRejection, NotAppliedReason, QueryAnswer, Topology, randomness::Randomness,
};

#[derive(Debug)]
pub(crate) enum QueryKind {
    Module {
        consistency: Consistency,
        payload: Vec<u8>,
        reply: oneshot::Sender<Result<QueryAnswer, CallError>>,
    },
    Topology {
        reply: oneshot::Sender<Result<Topology, CallError>>,
    },
}

impl QueryKind {
    fn bytes(&self) -> usize {
        match self {
            Self::Module { payload, .. } => payload.len(),
            Self::Topology { .. } => 0,
        }
    }

    pub(super) fn fail(self, error: CallError) {
        match self {
            Self::Module { reply, .. } => drop(reply.send(Err(error))),
            Self::Topology { reply } => drop(reply.send(Err(error))),
        }
    }
}

#[derive(Debug)]
struct PendingQuery {
    kind: QueryKind,
    deadline: Instant,
    /// Time to send the query, for the first time or again.
    send_at: Instant,
    backoff: Backoff,
}

#[derive(Debug)]
pub(super) struct PendingQueries {
    /// Silence after which a query is sent again.
    request_timeout: Duration,
    /// By correlation number. Topology requests use theirs as the nonce.
    queries: BTreeMap<u64, PendingQuery>,
    /// `send_at` and correlation number of each query.
    send_times: BTreeSet<(Instant, u64)>,
    /// Deadline and correlation number of each query.
    deadlines: BTreeSet<(Instant, u64)>,
    next_correlation: u64,
    /// Size of all payloads.
    bytes: usize,
}

impl PendingQueries {
    pub(super) fn new(request_timeout: Duration) -> Self {
        Self {
            request_timeout,
            queries: BTreeMap::new(),
            send_times: BTreeSet::new(),
            deadlines: BTreeSet::new(),
            next_correlation: 1,
            bytes: 0,
        }
    }

    /// Adds a query, or fails its call if a limit is exceeded.
    pub(super) fn add(&mut self, now: Instant, kind: QueryKind, deadline: Instant) {
        let bytes = kind.bytes();
        let reason = if bytes > COMMAND_BYTES_MAX {
            NotAppliedReason::TooLarge { bytes, bytes_max: COMMAND_BYTES_MAX }
        } else if self.queries.len() >= SESSION_PENDING_MAX
            || self.bytes + bytes > SESSION_PENDING_BYTES_MAX
        {
            NotAppliedReason::TooManyPending
        } else {
            let correlation = self.next_correlation;
            let backoff = Backoff::new(RESEND_PAUSE_MAX);
            self.next_correlation += 1;
            self.bytes += bytes;
            self.send_times.insert((now, correlation));
            self.deadlines.insert((deadline, correlation));
            self.queries
                .insert(correlation, PendingQuery { kind, deadline, send_at: now, backoff });
            return;
        };
        kind.fail(CallError::NotApplied { reason });
    }

    /// Returns true if the node owes an answer.
    pub(super) fn has_unanswered(&self) -> bool {
        !self.queries.is_empty()
    }

    /// Sends all queries again over a new connection.
    pub(super) fn connected(&mut self, now: Instant) {
        self.send_times = self.queries.keys().map(|correlation| (now, *correlation)).collect();
        for query in self.queries.values_mut() {
            query.send_at = now;
        }
    }

    fn reschedule(&mut self, correlation: u64, send_at: Instant) {
        if let Some(query) = self.queries.get_mut(&correlation) {
            self.send_times.remove(&(query.send_at, correlation));
            self.send_times.insert((send_at, correlation));
            query.send_at = send_at;
        }
    }

    /// Returns the next query to send, or `None` if there is nothing to send now.
    pub(super) fn next_message(&mut self, now: Instant) -> Option<ClientMessage> {
        let (_, correlation) = *self.send_times.first().filter(|(send_at, _)| *send_at <= now)?;
        self.reschedule(correlation, now + self.request_timeout);
        Some(match &self.queries.get(&correlation)?.kind {
            QueryKind::Module { consistency, payload, .. } => ClientMessage::Query {
                correlation,
                consistency: *consistency,
                payload: payload.clone(),
            },
            QueryKind::Topology { .. } => {
                let nonce = Nonce::new(correlation.cast_signed());
                let nonce = nonce.expect("correlation numbers begin with 1");
                ClientMessage::TopologyRequest { nonce }
            }
        })
    }

    /// Handles the answer to a query. Returns where to reconnect if this node cannot serve the
    /// session any more.
    pub(super) fn answered(
        &mut self,
        now: Instant,
        correlation: u64,
        applied_index: LogIndex,
        outcome: Outcome,
        randomness: &mut dyn Randomness,
    ) -> Option<RetryTarget> {
        let query = self.queries.get_mut(&correlation)?;
        let QueryKind::Module { payload, .. } = &query.kind else { return None };
        let pause_min = match outcome {
            Outcome::NotLeader { leader } => return Some(RetryTarget::Leader(leader)),
            Outcome::Fenced | Outcome::NoSession => return Some(RetryTarget::SameEndpoint),
            Outcome::Overloaded { retry_after_ms } => {
                Duration::from_millis(u64::from(retry_after_ms)).min(RESEND_PAUSE_MAX)
            }
            outcome => {
                if let Some(result) = query_result(applied_index, outcome, payload.len()) {
                    if let QueryKind::Module { reply, .. } = self.remove(correlation) {
                        let _ = reply.send(result);
                    }
                    return None;
                }
                Duration::ZERO
            }
        };
        let pause = query.backoff.next(randomness).max(pause_min);
        self.reschedule(correlation, now + pause);
        None
    }

    pub(super) fn topology_answered(&mut self, nonce: Nonce, topology: Topology) {
        let correlation = nonce.get().cast_unsigned();
        let query = self.queries.get(&correlation);
        if query.is_some_and(|query| matches!(query.kind, QueryKind::Topology { .. }))
            && let QueryKind::Topology { reply } = self.remove(correlation)
        {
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

    /// Returns the time of the next deadline, or of the next query to send. Queries that could be
    /// sent already do not count, because they wait for the connection.
    pub(super) fn wake_at(&self, now: Instant, is_connected: bool) -> Option<Instant> {
        let next_send = self.send_times.range((now, u64::MAX)..).next().filter(|_| is_connected);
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
    applied_index: LogIndex,
    outcome: Outcome,
    bytes: usize,
) -> Option<Result<QueryAnswer, CallError>> {
    let rejected =
        |rejection| Err(CallError::Rejected { request_id: None, commit_index: None, rejection });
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
