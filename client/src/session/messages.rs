//! Handles the messages that a [`Session`] receives from a node, depending on its phase.
//!
//! An *attempt* asks one node to create or continue the session. Each time the cluster grants an attempt, it raises the
//! session's *generation* by one. So the client can notice that another process has used its session: for example, it
//! has made one attempt, but the generation has gone from 3 to 5.

use std::time::Duration;

use quorate_protocol::{
    CommitIndex, Generation, LogIndex, Nonce, RequestId,
    v2::{Member, Outcome, ReceivedRequest, RejectReason, ServerMessage, SessionCloseReason},
};
use tokio::time::Instant;

use super::{
    Session, SessionAction, SessionCredentials, SessionPhase,
    confirmations::certain_lifetime,
    delivery_tracker::Delivery,
    keep_alive::KeepAlive,
    node_revision::NodeRevision,
    reconnect::{RECONNECT_PAUSE_MAX, RetryTarget},
};
use crate::{AttemptError, ClientEventKind, SessionEndReason, Topology, parent_span};

/// A new leader keeps the session for one session timeout, and the client must find it within that time. So a
/// pause between two attempts is at most the session timeout divided by this number.
const PAUSES_PER_SESSION_TIMEOUT: u32 = 6;

impl Session {
    pub(super) fn received(&mut self, now: Instant, frame: &[u8]) {
        if frame.is_empty() {
            return self.frame_is_arriving(now);
        }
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
                self.received_while_requesting(now, nonce, message);
            }
            SessionPhase::AwaitingLeader { .. } => {
                self.received_while_awaiting_leader(now, message)
            }
            SessionPhase::Connected { .. } => self.received_while_connected(now, message),
            _ => {}
        }
        if let SessionPhase::Connected { keep_alive, .. } = &mut self.phase {
            // Any message shows that the node is alive.
            let is_waiting = self.commands.has_unanswered()
                || self.queries.has_unanswered()
                || self.node_revision == NodeRevision::Asked;
            keep_alive.message_received(now, is_waiting);
        }
    }

    /// Restarts the timers for silence. A repeated call would only add its answer to those that the network delays.
    fn frame_is_arriving(&mut self, now: Instant) {
        if let SessionPhase::Connected { keep_alive, .. } = &mut self.phase {
            keep_alive.frame_is_arriving(now);
            self.commands.frame_is_arriving(now);
            self.queries.frame_is_arriving(now);
        }
    }

    /// Handles a message while the client waits for its session. Each attempt has a random nonce, which its answer
    /// repeats. `expected` is that of the current attempt, so answers to earlier attempts are ignored.
    fn received_while_requesting(&mut self, now: Instant, expected: Nonce, message: ServerMessage) {
        match message {
            ServerMessage::SessionCreated { nonce, session, secret, generation, timeout_ms }
                if nonce == expected && self.credentials.is_none() =>
            {
                self.credentials = Some(SessionCredentials { session, secret });
                self.session_granted(now, generation, RequestId(0), timeout_ms);
            }
            ServerMessage::SessionContinued {
                nonce,
                generation,
                last_executed,
                timeout_ms,
                ..
            } if nonce == expected && self.credentials.is_some() => {
                self.deliveries.lock().connected();
                self.session_granted(now, generation, last_executed, timeout_ms);
            }
            ServerMessage::SessionRejected { nonce, reason, leader, message }
                if nonce == expected =>
            {
                // A rejected attempt has not raised the generation, and cannot arrive late.
                self.attempts.rejected();
                self.session_rejected(now, reason, leader, message);
            }
            ServerMessage::SessionClosed { reason, leader } => {
                self.session_closed(now, reason, leader)
            }
            _ => {}
        }
    }

    /// Follows the leader that a follower announces, unless the last connection to that leader has failed.
    fn received_while_awaiting_leader(&mut self, now: Instant, message: ServerMessage) {
        let ServerMessage::TopologyChanged { leader, members } = message else { return };
        self.endpoints.learn(&members);
        let new_leader = members.iter().find(|member| Some(member.node) == leader).cloned();
        self.topology = Some(Topology { leader, members });
        if let Some(leader) = new_leader.filter(|leader| self.endpoints.may_reach(leader)) {
            self.follow_new_leader(now, &leader);
        }
    }

    /// Enters the phase `Connected`. `last_executed` is the last command that the cluster has executed, or 0.
    fn session_granted(
        &mut self,
        now: Instant,
        generation: Generation,
        last_executed: RequestId,
        timeout_ms: u32,
    ) {
        let was_taken_over = self.advance_generation(now, generation);
        // This fails if the cluster has forgotten a command that it had answered, as after a restore from a backup.
        if let Err(end) = self.commands.connected(last_executed) {
            return self.end_for_good(end);
        }
        if was_taken_over {
            // The other process may have used the same request ids, so a repeat could get the outcome of its command.
            self.commands.abandon_sent(last_executed);
        }
        self.queries.connected(now);
        self.node_revision.connected();
        let timeout = Duration::from_millis(u64::from(timeout_ms));
        self.backoff.set_delay_max((timeout / PAUSES_PER_SESSION_TIMEOUT).min(RECONNECT_PAUSE_MAX));
        let lifetime =
            certain_lifetime(timeout, &self.config.capabilities, self.config.resume.is_some());
        self.confirmations.session_granted(lifetime);
        let mut keep_alive = KeepAlive::new(now, timeout);
        if lifetime < timeout {
            keep_alive.send_early(now, lifetime / 4);
        }
        self.phase = SessionPhase::Connected { keep_alive, must_acknowledge: false };
        // An acknowledgement or a close may have been lost with the old connection, so both are sent again.
        self.acknowledge();
        if let Some(close) = &mut self.close {
            close.is_sent = false;
        }
        let waiters = self.connect_waiters.drain(..).map(|(_, reply)| reply);
        self.connected_waiters.extend(waiters);
    }

    /// Records the generation of a new connection. Returns true if another process has used the session in the
    /// meantime.
    fn advance_generation(&mut self, now: Instant, generation: Generation) -> bool {
        let new_generations = match self.generation {
            // This is the first connection to a session that was resumed from an earlier process. The generations
            // of that process are unknown, so count only the one that was just granted.
            Generation(0) if self.config.resume.is_some() => 1,
            Generation(before) => generation.0.saturating_sub(before),
        };
        // Each attempt of this client that was still unanswered, including the current one, may have raised the
        // generation by one. If it has risen further, another process has connected.
        let are_all_own = self.attempts.explain(now, new_generations);
        self.generation = generation;
        !are_all_own
    }

    /// Ends the session because of a node's message. A waiting call of `close` succeeds, since the session is gone.
    fn end_for_good(&mut self, end: SessionEndReason) {
        self.finish(end, Ok(()));
    }

    /// Handles a refusal to create or continue the session.
    fn session_rejected(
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
                    // The node knows no leader, or names one that the client has just failed to reach.
                    None => {
                        self.last_error = error;
                        self.await_leader(now);
                    }
                }
            }
            // Only an existing session can have expired. For a new one, the last arm reports a refusal.
            RejectReason::SessionExpired if self.credentials.is_some() => {
                self.end_for_good(SessionEndReason::Expired);
            }
            RejectReason::HistoryLost => self.end_for_good(SessionEndReason::HistoryLost),
            RejectReason::TooManySessions if !self.config.waits_at_sessions_max => {
                self.end_for_good(SessionEndReason::Refused { reason, message });
            }
            RejectReason::Overloaded | RejectReason::TooManySessions => {
                let error = AttemptError::Refused { endpoint, reason, message };
                self.retry(now, RetryTarget::SameEndpointLater, error);
            }
            _ => self.end_for_good(SessionEndReason::Refused { reason, message }),
        }
    }

    /// Handles `SessionClosed`. Some reasons end the session, and the others only this connection.
    fn session_closed(&mut self, now: Instant, reason: SessionCloseReason, leader: Option<Member>) {
        let end = match reason {
            SessionCloseReason::Expired => SessionEndReason::Expired,
            SessionCloseReason::ClosedByModule => SessionEndReason::ClosedByModule,
            SessionCloseReason::Slow => SessionEndReason::Slow,
            SessionCloseReason::ClosedByClient => SessionEndReason::Closed,
            SessionCloseReason::ClosedByAdministrator => SessionEndReason::ClosedByAdministrator,
            // Another connection has taken the session. If no attempt of this client can still arrive, that connection
            // belongs to another process.
            SessionCloseReason::Superseded if !self.attempts.may_arrive(now) => {
                SessionEndReason::Superseded
            }
            SessionCloseReason::Shutdown | SessionCloseReason::NotLeaderAnymore => {
                return self.reconnect(now, RetryTarget::Leader(leader));
            }
            // An error of this connection, or `Superseded` by what may be a late attempt of this client.
            _ => return self.reconnect(now, RetryTarget::SameEndpoint),
        };
        self.end_for_good(end);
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

    fn received_while_connected(&mut self, now: Instant, message: ServerMessage) {
        match message {
            ServerMessage::CommandResponse { request, commit_index, outcome } => {
                self.command_answered(now, request, commit_index, outcome);
            }
            ServerMessage::QueryResponse { correlation, applied_index, outcome } => {
                self.query_answered(now, correlation, applied_index, outcome);
            }
            ServerMessage::Topology { nonce, leader, members } => {
                match parent_span::revision_in(nonce) {
                    Some(revision) => self.node_revision = NodeRevision::Known(revision),
                    None => self.queries.topology_answered(nonce, Topology { leader, members }),
                }
            }
            ServerMessage::TopologyChanged { leader, members } => {
                self.endpoints.learn(&members);
                self.topology = Some(Topology { leader, members });
            }
            ServerMessage::KeepAliveResponse { timestamp } => {
                if let SessionPhase::Connected { keep_alive, .. } = &mut self.phase {
                    keep_alive.answered(now, timestamp);
                }
                self.confirmations.keep_alive_answered(timestamp);
                self.node_works();
            }
            ServerMessage::ServerRequest { request, created_at, payload } => {
                self.request_received(request, created_at, payload);
            }
            ServerMessage::SessionClosed { reason, leader } => {
                self.session_closed(now, reason, leader)
            }
            // Late answers to a request for the session.
            _ => {}
        }
    }

    fn command_answered(
        &mut self,
        now: Instant,
        id: RequestId,
        commit_index: Option<CommitIndex>,
        outcome: Outcome,
    ) {
        // A temporary refusal does not show that this node works, so it does not reset the backoff.
        if outcome.is_final() {
            self.node_works();
        }
        let randomness = &mut *self.randomness;
        let retry = self.commands.answered(now, id, commit_index, outcome, randomness);
        if let Some(target) = retry {
            self.reconnect(now, target);
        }
    }

    fn query_answered(
        &mut self,
        now: Instant,
        correlation: u64,
        applied_index: LogIndex,
        outcome: Outcome,
    ) {
        if outcome.is_final() {
            self.node_works();
        }
        let randomness = &mut *self.randomness;
        let retry = self.queries.answered(now, correlation, applied_index, outcome, randomness);
        if let Some(target) = retry {
            self.reconnect(now, target);
        }
    }

    /// Handles a message from the module to this client.
    fn request_received(&mut self, id: RequestId, created_at: i64, payload: Vec<u8>) {
        let delivery = self.deliveries.lock().received(ReceivedRequest { request: id, created_at });
        match delivery {
            Delivery::Deliver(id) => {
                self.actions.push(SessionAction::Deliver { id, created_at, payload })
            }
            Delivery::AcknowledgeAgain => self.acknowledge(),
            Delivery::Ignore => {}
        }
    }
}
