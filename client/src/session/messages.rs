//! Messages from a node.

use std::time::Duration;

use quorate_protocol::{
    Generation, Nonce, RequestId,
    v2::{Member, ReceivedRequest, RejectReason, ServerMessage, SessionCloseReason},
};
use tokio::time::Instant;

use super::{
    Session, SessionAction, SessionCredentials, SessionPhase,
    delivery_tracker::Delivery,
    keep_alive::KeepAlive,
    reconnect::{RECONNECT_PAUSE_MAX, RetryTarget},
};
use crate::{AttemptError, ClientEventKind, SessionEndReason, Topology};

impl Session {
    pub(super) fn received(&mut self, now: Instant, frame: &[u8]) {
        let message = match ServerMessage::decode(frame) {
            Ok(message) => message,
            Err(error) => {
                tracing::warn!(%error, "cannot decode a message from the node");
                return;
            }
        };
        self.report(|| ClientEventKind::Received(message.name()));
        match self.phase {
            SessionPhase::RequestingSession { nonce, .. } => {
                self.received_session(now, nonce, message);
            }
            SessionPhase::AwaitingLeader { .. } => self.received_from_follower(now, message),
            SessionPhase::Connected { .. } => self.received_connected(now, message),
            _ => {}
        }
        if let SessionPhase::Connected { keep_alive, .. } = &mut self.phase {
            let is_waiting = self.commands.has_unanswered() || self.queries.has_unanswered();
            keep_alive.message_received(now, is_waiting);
        }
    }

    /// Handles a message while the client waits for its session. `expected` is the nonce of the
    /// client's request.
    fn received_session(&mut self, now: Instant, expected: Nonce, message: ServerMessage) {
        match message {
            ServerMessage::SessionCreated { nonce, session, secret, generation, timeout_ms }
                if nonce == expected && self.credentials.is_none() =>
            {
                self.credentials = Some(SessionCredentials { session, secret });
                self.connected(now, generation, RequestId(0), timeout_ms);
            }
            ServerMessage::SessionContinued {
                nonce,
                generation,
                last_executed,
                timeout_ms,
                ..
            } if nonce == expected && self.credentials.is_some() => {
                self.deliveries.connected();
                self.connected(now, generation, last_executed, timeout_ms);
            }
            ServerMessage::SessionRejected { nonce, reason, leader, message }
                if nonce == expected =>
            {
                self.attempts.rejected();
                self.rejected(now, reason, leader, message);
            }
            ServerMessage::SessionClosed { reason, leader } => self.closed(now, reason, leader),
            _ => {}
        }
    }

    /// Handles a message while the client waits for a new leader.
    fn received_from_follower(&mut self, now: Instant, message: ServerMessage) {
        let ServerMessage::TopologyChanged { leader, members } = message else { return };
        self.endpoints.learn(&members);
        let new_leader = members.iter().find(|member| Some(member.node) == leader).cloned();
        self.topology = Some(Topology { leader, members });
        if let Some(leader) = new_leader.filter(|leader| self.endpoints.may_reach(leader)) {
            self.follow_new_leader(now, &leader);
        }
    }

    fn connected(
        &mut self,
        now: Instant,
        generation: Generation,
        last_executed: RequestId,
        timeout_ms: u32,
    ) {
        let new_generations = match self.generation {
            // Earlier generations of a resumed session belong to the process before.
            Generation(0) if self.config.resume.is_some() => 1,
            Generation(before) => generation.0.saturating_sub(before),
        };
        let was_taken_over = !self.attempts.explain(now, new_generations);
        self.generation = generation;
        if let Err(end) = self.commands.connected(last_executed) {
            return self.finish(end, Ok(()));
        }
        if was_taken_over {
            self.commands.abandon_sent(last_executed);
        }
        self.queries.connected(now);
        let timeout = Duration::from_millis(u64::from(timeout_ms));
        // A new leader keeps the session for one timeout. The client must find it within that time.
        self.backoff.set_delay_max((timeout / 6).min(RECONNECT_PAUSE_MAX));
        let keep_alive = KeepAlive::new(now, timeout);
        self.phase = SessionPhase::Connected { keep_alive, must_acknowledge: false };
        self.acknowledge();
        if let Some(close) = &mut self.close {
            close.is_sent = false;
        }
        let waiters = self.connect_waiters.drain(..).map(|(_, reply)| reply);
        self.connected_waiters.extend(waiters);
    }

    fn rejected(
        &mut self,
        now: Instant,
        reason: RejectReason,
        leader: Option<Member>,
        message: String,
    ) {
        let endpoint = self.endpoints.current().to_owned();
        match reason {
            RejectReason::NotLeader => {
                let error = AttemptError::NotLeader { endpoint };
                match leader.filter(|leader| self.endpoints.may_reach(leader)) {
                    Some(leader) => self.retry(now, RetryTarget::Leader(Some(leader)), error),
                    None => {
                        self.last_error = error;
                        self.await_leader(now);
                    }
                }
            }
            RejectReason::SessionExpired if self.credentials.is_some() => {
                self.finish(SessionEndReason::Expired, Ok(()));
            }
            RejectReason::HistoryLost => self.finish(SessionEndReason::HistoryLost, Ok(())),
            RejectReason::Overloaded | RejectReason::TooManySessions => {
                let error = AttemptError::Refused { endpoint, reason, message };
                self.retry(now, RetryTarget::SameEndpointLater, error);
            }
            _ => self.finish(SessionEndReason::Refused { reason, message }, Ok(())),
        }
    }

    fn closed(&mut self, now: Instant, reason: SessionCloseReason, leader: Option<Member>) {
        let end = match reason {
            SessionCloseReason::Expired => SessionEndReason::Expired,
            SessionCloseReason::ClosedByModule => SessionEndReason::ClosedByModule,
            SessionCloseReason::Slow => SessionEndReason::Slow,
            SessionCloseReason::ClosedByClient => SessionEndReason::Closed,
            SessionCloseReason::ClosedByAdministrator => SessionEndReason::ClosedByAdministrator,
            // Otherwise a late attempt of this client may have replaced its own connection.
            SessionCloseReason::Superseded if !self.attempts.may_arrive(now) => {
                SessionEndReason::Superseded
            }
            SessionCloseReason::Shutdown | SessionCloseReason::NotLeaderAnymore => {
                return self.reconnect(now, RetryTarget::Leader(leader));
            }
            _ => return self.reconnect(now, RetryTarget::SameEndpoint),
        };
        self.finish(end, Ok(()));
    }

    /// Reconnects because this node cannot serve the session any more.
    fn reconnect(&mut self, now: Instant, target: RetryTarget) {
        let endpoint = self.endpoints.current().to_owned();
        let error = match target {
            RetryTarget::Leader(_) => AttemptError::NotLeader { endpoint },
            _ => AttemptError::NoAnswer { endpoint },
        };
        self.retry(now, target, error);
    }

    fn received_connected(&mut self, now: Instant, message: ServerMessage) {
        match message {
            ServerMessage::CommandResponse { request, commit_index, outcome } => {
                if outcome.is_final() {
                    self.node_works();
                }
                let randomness = &mut *self.randomness;
                let target =
                    self.commands.answered(now, request, commit_index, outcome, randomness);
                if let Some(target) = target {
                    self.reconnect(now, target);
                }
            }
            ServerMessage::QueryResponse { correlation, applied_index, outcome } => {
                if outcome.is_final() {
                    self.node_works();
                }
                let randomness = &mut *self.randomness;
                let target =
                    self.queries.answered(now, correlation, applied_index, outcome, randomness);
                if let Some(target) = target {
                    self.reconnect(now, target);
                }
            }
            ServerMessage::Topology { nonce, leader, members } => {
                self.queries.topology_answered(nonce, Topology { leader, members });
            }
            ServerMessage::TopologyChanged { leader, members } => {
                self.endpoints.learn(&members);
                self.topology = Some(Topology { leader, members });
            }
            ServerMessage::KeepAliveResponse { timestamp } => {
                if let SessionPhase::Connected { keep_alive, .. } = &mut self.phase {
                    keep_alive.answered(now, timestamp);
                }
                self.node_works();
            }
            ServerMessage::ServerRequest { request, created_at, payload } => {
                match self.deliveries.received(ReceivedRequest { request, created_at }) {
                    Delivery::Deliver => {
                        let id = request;
                        self.actions.push(SessionAction::Deliver { id, created_at, payload });
                    }
                    Delivery::AcknowledgeAgain => self.acknowledge(),
                    Delivery::Ignore => {}
                }
            }
            ServerMessage::SessionClosed { reason, leader } => self.closed(now, reason, leader),
            // Late answers to a request for the session.
            _ => {}
        }
    }
}
