//! Connecting, reconnecting, and the end of a session.
//!
//! An attempt opens a connection (`Connecting`), and asks the node for the session (`RequestingSession`). Suppose that
//! a client has the endpoints A, B and C, and that the leader B has just died:
//!
//! 1. A refuses, and says that B leads. The client tries this *named leader* at once, but cannot reach it.
//! 2. The client goes on to C. If C names B too, or no leader, the client waits there for the election
//!    (`AwaitingLeader`).
//! 3. If C fails instead, the client goes on to the next endpoint. After as many failures as there are endpoints, the
//!    *round* is over, and the client backs off (`Pausing`).
//!
//! This code does no I/O. It pushes a `SessionAction` to `actions`, and the client's task carries it out.

use std::time::Duration;

use quorate_protocol::v2::{ClientMessage, Member};
use tokio::time::Instant;

use super::{
    CloseReply, ConnectReply, PendingClose, Session, SessionAction, SessionCredentials,
    SessionPhase, session_ended,
};
use crate::{
    AttemptError, CallError, ClientEventKind, CloseError, ConnectError, SessionEndReason,
    TransportError, randomness,
};

/// Longest pause after all endpoints have failed. A session with a short timeout gets a lower limit.
pub(super) const RECONNECT_PAUSE_MAX: Duration = Duration::from_secs(1);

/// Time to open a connection in the first round over all endpoints. It doubles with each round. So
/// dead nodes cost little time, and nodes behind a slow network are reached as well.
pub(super) const OPEN_TIMEOUT_MIN: Duration = Duration::from_millis(500);

/// Longest delay before a client follows a new leader. All clients hear of it at the same time, and
/// must not connect at the same time.
const FOLLOW_DELAY_MAX: Duration = Duration::from_millis(100);

/// The endpoint for the next connection attempt.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum RetryTarget {
    NextEndpoint,
    /// The leader, or the next endpoint if the leader is unknown.
    Leader(Option<Member>),
    SameEndpoint,
    /// The same endpoint, but only after a pause.
    SameEndpointLater,
}

/// Tells if this client lacks an identity. A single refusal does not prove that, because a cluster turns on encryption
/// node by node.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum FirstContact {
    Pending,
    /// No node has accepted a connection, and this endpoint has required encryption in the current round.
    Refused {
        endpoint: String,
    },
    Accepted,
}

impl Session {
    pub(super) fn connect(&mut self, now: Instant, deadline: Instant, reply: ConnectReply) {
        match &self.phase {
            SessionPhase::Ended(end) => {
                let _ = reply.send(Err(ConnectError::NoSession { end: end.clone() }));
            }
            SessionPhase::Connected { .. } => {
                let _ = reply.send(Ok(()));
            }
            SessionPhase::Disconnected => {
                self.connect_waiters.push((deadline, reply));
                self.open_connection(now);
            }
            // The client is already trying to connect.
            _ => self.connect_waiters.push((deadline, reply)),
        }
    }

    /// Fails calls of [`Client::connect`](crate::Client::connect) after their deadline.
    pub(super) fn expire_connect_waiters(&mut self, now: Instant) {
        for (_, reply) in self.connect_waiters.extract_if(.., |(deadline, _)| *deadline <= now) {
            let _ = reply.send(Err(ConnectError::TimedOut { last: self.last_error.clone() }));
        }
    }

    /// Closes the connection, and fails all calls. The session stays, and a later `connect` continues it.
    pub(super) fn disconnect(&mut self) {
        if matches!(self.phase, SessionPhase::Disconnected | SessionPhase::Ended(_)) {
            return;
        }
        self.phase = SessionPhase::Disconnected;
        self.actions.push(SessionAction::Disconnect);
        self.commands.fail(|request_id| CallError::Disconnected { request_id });
        self.queries.fail(|| CallError::Disconnected { request_id: None });
        for (_, reply) in self.connect_waiters.drain(..) {
            let _ = reply.send(Err(ConnectError::Disconnected));
        }
    }

    /// Fails all calls, and begins to close the session. `reply` is answered when the cluster has confirmed that, or at
    /// the deadline.
    pub(super) fn close(&mut self, now: Instant, deadline: Instant, reply: CloseReply) {
        if self.has_ended() {
            let _ = reply.send(Ok(()));
            return;
        }
        if let Some(close) = &mut self.close {
            // Share the result, and the deadline, of the call that is already waiting.
            close.replies.push(reply);
            return;
        }
        self.fail_calls(&SessionEndReason::Closed);
        // `next_message` sends the request to close, as soon as the client is connected.
        self.close = Some(PendingClose { deadline, replies: vec![reply], is_sent: false });
        if matches!(self.phase, SessionPhase::Disconnected) {
            // Closing an existing session needs a connection. If none was ever created, there is nothing to close.
            if self.credentials.is_some() {
                self.open_connection(now);
            } else {
                self.finish(SessionEndReason::Closed, Ok(()));
            }
        }
    }

    /// Ends the session for good. A pending call of [`Client::close`](crate::Client::close) gets
    /// `close_result`.
    pub(super) fn finish(&mut self, end: SessionEndReason, close_result: Result<(), CloseError>) {
        self.actions.push(SessionAction::Disconnect);
        self.fail_calls(&end);
        for (_, reply) in self.connect_waiters.drain(..) {
            let _ = reply.send(Err(ConnectError::NoSession { end: end.clone() }));
        }
        if let Some(close) = self.close.take() {
            for reply in close.replies {
                let _ = reply.send(close_result);
            }
        }
        // Dropping the sender tells the readers of `Client::events` that no more events follow.
        self.events = None;
        self.phase = SessionPhase::Ended(end);
    }

    fn fail_calls(&mut self, end: &SessionEndReason) {
        self.commands.fail(|request_id| session_ended(end.clone(), request_id));
        self.queries.fail(|| session_ended(end.clone(), None));
    }

    pub(super) fn open_connection(&mut self, now: Instant) {
        let timeout = self.open_timeout.min(self.config.attempt_timeout);
        self.phase = SessionPhase::Connecting { until: now + timeout };
        let endpoint = self.endpoints.current().to_owned();
        self.report(|| ClientEventKind::Connecting { endpoint: endpoint.clone() });
        self.actions.push(SessionAction::Connect(endpoint));
    }

    /// Asks for the session over the new connection.
    pub(super) fn connection_opened(&mut self, now: Instant) {
        if matches!(self.phase, SessionPhase::Connecting { .. }) {
            self.first_contact = FirstContact::Accepted;
            self.request_session(now);
        }
    }

    fn request_session(&mut self, now: Instant) {
        let nonce = randomness::nonce(&mut *self.randomness);
        let message = match self.credentials {
            Some(SessionCredentials { session, secret }) => {
                // Name the newest message that this client has received from the module. If the cluster does not know
                // that message, it has lost data.
                let received = self.deliveries.lock().newest();
                ClientMessage::ContinueSession { session, secret, nonce, received }
            }
            None => ClientMessage::CreateSession {
                nonce,
                // This key is equal in all attempts, so that a repeat gets the same session.
                creation_key: self.creation_key,
                timeout_ms: self.config.session_timeout_ms,
                capabilities: self.config.capabilities.clone(),
            },
        };
        // The message waits in the phase until the connection has room for it.
        let message = Some(Box::new(message));
        let until = now + self.config.attempt_timeout;
        self.phase = SessionPhase::RequestingSession { until, nonce, message };
    }

    /// Stays connected to a follower until it announces a new leader, but at most for the longest backoff. This spares
    /// the cluster many connections during an election.
    pub(super) fn await_leader(&mut self, now: Instant) {
        let until = now + self.backoff.longest(&mut *self.randomness);
        self.phase = SessionPhase::AwaitingLeader { until };
    }

    /// Tries the next node, because this follower has not announced a leader in time.
    pub(super) fn leave_follower(&mut self, now: Instant) {
        // The wait has served as a pause, so a new round begins, in which the old leader may be tried again.
        self.endpoints.forget_unreachable_leader();
        self.failures = 0;
        let endpoint = self.endpoints.current().to_owned();
        self.retry(now, RetryTarget::NextEndpoint, AttemptError::NotLeader { endpoint });
    }

    /// Asks a new leader for the session: at once if the client is connected to that node, and otherwise after a random
    /// delay.
    pub(super) fn follow_new_leader(&mut self, now: Instant, leader: &Member) {
        if leader.client == self.endpoints.current() {
            return self.request_session(now);
        }
        self.endpoints.follow(Some(leader));
        let until = now + randomness::delay(&mut *self.randomness, FOLLOW_DELAY_MAX);
        self.phase = SessionPhase::Pausing { until };
        self.actions.push(SessionAction::Disconnect);
    }

    pub(super) fn connection_lost(&mut self, now: Instant, error: Option<TransportError>) {
        match self.phase {
            // The client has closed the connection itself.
            SessionPhase::Disconnected | SessionPhase::Pausing { .. } | SessionPhase::Ended(_) => {}
            // Try another endpoint. If this node was the leader, another one takes over.
            _ => {
                let error = match error {
                    Some(error) => AttemptError::Transport(error),
                    None => self.no_answer(),
                };
                self.retry(now, RetryTarget::NextEndpoint, error);
            }
        }
    }

    /// Records the failure of the current endpoint, moves on to `target`, and connects at once or after a pause.
    pub(super) fn retry(&mut self, now: Instant, target: RetryTarget, error: AttemptError) {
        tracing::debug!(%error, "connection attempt ended");
        self.record_failure(error);
        let must_pause = match target {
            RetryTarget::NextEndpoint => {
                self.endpoints.advance();
                self.has_tried_all()
            }
            RetryTarget::Leader(leader) => {
                self.endpoints.follow(leader.as_ref());
                self.has_tried_all()
            }
            // The first retry at the same node needs no pause.
            RetryTarget::SameEndpoint => self.failures > 1,
            RetryTarget::SameEndpointLater => true,
        };
        if must_pause {
            self.pause_before_next_round(now);
        } else {
            self.open_connection(now);
        }
    }

    fn record_failure(&mut self, error: AttemptError) {
        // The current endpoint is still the one that has failed. For a moment after the leader was killed, followers
        // still name it. A failure to reach it does not count, so that the client asks the others without a backoff.
        let is_leader_gone =
            self.endpoints.is_named_leader() && matches!(error, AttemptError::Transport(_));
        if !is_leader_gone {
            self.failures += 1;
        }
        if let AttemptError::Transport(error) = &error
            && error.requires_encryption()
            && self.first_contact == FirstContact::Pending
        {
            self.first_contact = FirstContact::Refused { endpoint: error.endpoint.clone() };
        }
        self.last_error = error;
        if matches!(self.phase, SessionPhase::Connecting { .. }) {
            // If this endpoint is a named leader, remember that it is unreachable. When a follower names it again, the
            // client waits at that follower for another leader.
            self.endpoints.connection_failed();
        }
    }

    fn pause_before_next_round(&mut self, now: Instant) {
        if let FirstContact::Refused { endpoint } = &self.first_contact {
            for (_, reply) in self.connect_waiters.drain(..) {
                let endpoint = endpoint.clone();
                let _ = reply.send(Err(ConnectError::IdentityRequired { endpoint }));
            }
            self.first_contact = FirstContact::Pending;
        }
        let until = now + self.backoff.next(&mut *self.randomness);
        // Try all endpoints again after the pause, since any of them may be the leader by then.
        self.failures = 0;
        self.open_timeout = (self.open_timeout * 2).min(self.config.attempt_timeout);
        self.phase = SessionPhase::Pausing { until };
        self.actions.push(SessionAction::Disconnect);
    }

    /// Returns true if this round is over. The current endpoint is already the one to try next. If it is a named
    /// leader, it will probably succeed, so the round gets one more attempt.
    fn has_tried_all(&self) -> bool {
        let extra_attempts = if self.endpoints.is_named_leader() { 1 } else { 0 };
        self.failures >= self.endpoints.len() + extra_attempts
    }

    /// Forgets all earlier failures. Called when the node has answered a command, a query or a keep-alive.
    pub(super) fn node_works(&mut self) {
        self.endpoints.forget_unreachable_leader();
        self.failures = 0;
        self.open_timeout = OPEN_TIMEOUT_MIN;
        self.backoff.reset();
    }
}
