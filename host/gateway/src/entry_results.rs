//! Results of log entries, on their way back to the clients.

use std::time::Duration;

use quorate_core::apply::ApplyEvent;
use quorate_core::module::Trap;
use quorate_core::result::{EndReason, OperationResult, Refusal, Response, Shortage};
use quorate_protocol::v2::{Outcome, RejectReason, ServerMessage, SessionCloseReason};
use quorate_protocol::{Generation, LogIndex, Nonce, SessionId, SessionSecret};
use quorate_raft::ProposeError;
use quorate_raft::types::AppliedEntry;
use quorate_runtime::drive::Instant;
use quorate_runtime::metrics::{Reason, RequestKind, Slug, Stage, observe};

use super::batcher::Requester;
use super::client_socket::ConnectionId;
use super::connections::{CommandId, SessionBinding};
use super::handle::{CloseRefused, ProposalRefused, Proposed, send_reply};
use super::replies::{DISK_FULL, OVERLOADED};
use super::{Gateway, Role};

/// An entry that this node proposed, and that was applied or lost.
pub(super) struct CompletedEntry {
    pub(super) term: u64,
    pub(super) submitted_at: Instant,
    /// A requester for each operation.
    pub(super) requesters: Vec<Requester>,
    pub(super) result: Result<AppliedEntry, ProposeError>,
}

impl Gateway {
    pub(super) fn entry_completed(&mut self, entry: CompletedEntry) {
        self.deps.metrics.proposals_pending.dec();
        self.batcher.completed(entry.requesters.len());
        let AppliedEntry { applied, began, ended } = match entry.result {
            Ok(applied) => applied,
            Err(error) => {
                self.deps.metrics.proposals_failed.inc();
                tracing::debug!(%error, term = entry.term, "an entry was not applied");
                for requester in entry.requesters {
                    self.refuse(requester, &error);
                }
                return;
            }
        };
        self.deps.metrics.proposals_committed.inc();
        // If this node leads again in a later term, it has loaded its state after this entry.
        let is_current = self.leads_in(entry.term);
        for (requester, result) in entry.requesters.into_iter().zip(&applied.results) {
            self.operation_completed(requester, applied.index, result, is_current);
        }
        if is_current {
            for event in &applied.events {
                self.handle_apply_event(*event);
            }
        }
        if matches!(&self.role, Role::Leader(leader) if leader.timers.has_backlog) {
            self.fire_timers();
        }
        let metrics = &self.deps.metrics;
        let queued = self.deps.driver.now().saturating_duration_since(ended);
        metrics.stage(Stage::Commit, began.saturating_duration_since(entry.submitted_at));
        metrics.stage(Stage::Response, queued);
    }

    fn operation_completed(
        &mut self,
        requester: Requester,
        index: u64,
        result: &OperationResult,
        is_current: bool,
    ) {
        match requester {
            Requester::Nobody => {}
            Requester::AdminProposal { reply } => {
                send_reply(reply, Ok(Proposed { index, result: result.clone() }));
            }
            Requester::AdminClose { session, reply } => {
                self.admin_close_completed(session, reply, result);
            }
            Requester::Command { connection, command, bytes, arrived_at } => {
                let elapsed = self.deps.driver.now().saturating_duration_since(arrived_at);
                let kind = RequestKind { kind: Slug("command") };
                let durations = &self.deps.metrics.client_request_duration;
                observe(&durations.get_or_create(&kind), elapsed);
                self.connections.command_done(connection, bytes);
                self.command_completed(connection, command, result);
            }
            Requester::KeyExpiry => {
                if let Role::Leader(leader) = &mut self.role {
                    leader.key_expiry.may_have_backlog = true;
                }
            }
            // Clients were redirected at the end of that term, and ask again.
            requester if !is_current => self.refuse(requester, &ProposeError::NotLeader),
            Requester::CreateSession { connection, nonce, secret } => {
                self.session_created(connection, nonce, secret, result);
            }
            Requester::ContinueSession { connection, nonce, session } => {
                self.session_continued(connection, nonce, session, result);
            }
            Requester::Acknowledgement { session } => self.acknowledged(session, result),
            // If the session has ended, an event of this entry closes its connection.
            Requester::CloseSession { connection } => self.closing_ended(connection),
            Requester::Expiry { session } => self.expiry_completed(session),
            Requester::Timer { due_us, name } => self.timer_completed(due_us, name),
        }
    }

    /// Tells a requester that its operation was not applied. After [`ProposeError::Discarded`] the
    /// operation may still take effect, because another leader may have the entry in its log.
    pub(super) fn refuse(&mut self, requester: Requester, error: &ProposeError) {
        let may_take_effect = *error == ProposeError::Discarded;
        match requester {
            Requester::Command { connection, command, bytes, .. } => {
                let outcome = if may_take_effect {
                    Outcome::Unknown
                } else if matches!(self.role, Role::Leader(_)) {
                    // No quorum has confirmed lately that this node leads.
                    OVERLOADED
                } else {
                    Outcome::NotLeader { leader: self.other_leader() }
                };
                self.connections.command_done(connection, bytes);
                self.refuse_command(connection, command, outcome);
            }
            Requester::CreateSession { connection, nonce, .. }
            | Requester::ContinueSession { connection, nonce, .. } => {
                if may_take_effect {
                    // A rejection would say that the request has no effect.
                    let reason = SessionCloseReason::NotLeaderAnymore;
                    self.close_session(connection, reason, self.leader());
                } else {
                    let nonce = self.opening_ended(connection, nonce);
                    self.redirect_client(connection, nonce);
                }
            }
            Requester::Acknowledgement { session } => {
                if let Role::Leader(leader) = &mut self.role {
                    leader.sessions.acknowledgement_lost(session);
                }
            }
            Requester::CloseSession { connection } => self.closing_ended(connection),
            Requester::AdminClose { reply, .. } => send_reply(
                reply,
                Err(match error {
                    ProposeError::NotLeader | ProposeError::Level { .. } => CloseRefused::NotLeader,
                    ProposeError::Discarded | ProposeError::Stopped(_) => CloseRefused::Unknown,
                }),
            ),
            Requester::AdminProposal { reply } => send_reply(
                reply,
                Err(match error {
                    ProposeError::NotLeader | ProposeError::Level { .. } => {
                        ProposalRefused::NotLeader
                    }
                    ProposeError::Discarded | ProposeError::Stopped(_) => ProposalRefused::Unknown,
                }),
            ),
            Requester::Expiry { session } => self.expiry_completed(session),
            Requester::Timer { due_us, name } => self.timer_completed(due_us, name),
            Requester::KeyExpiry | Requester::Nobody => {}
        }
    }

    fn command_completed(
        &mut self,
        id: ConnectionId,
        command: CommandId,
        result: &OperationResult,
    ) {
        if matches!(result, OperationResult::Refused(Refusal::Fenced)) {
            // A newer connection serves the session, and this one was closed already.
            return self.deps.client_socket.close(id);
        }
        let (index, outcome) = command_outcome(result);
        self.respond(id, command, index, outcome);
    }

    fn session_created(
        &mut self,
        id: ConnectionId,
        nonce: Nonce,
        secret: SessionSecret,
        result: &OperationResult,
    ) {
        let nonce = self.opening_ended(id, nonce);
        match result {
            OperationResult::Created { session, generation, timeout_ms } => {
                let (session, generation, timeout_ms) = (*session, *generation, *timeout_ms);
                // A later generation means that the creation key had created the session before.
                if generation == Generation(1) {
                    self.deps.metrics.sessions_created.inc();
                }
                self.bind(id, SessionBinding { session, generation }, timeout_ms);
                let created = ServerMessage::SessionCreated {
                    nonce,
                    session,
                    secret,
                    generation,
                    timeout_ms,
                };
                self.session_opened(id, session, created);
            }
            OperationResult::Rejected(response) => {
                let message = match response {
                    Response::ApplicationError { payload, .. } => {
                        String::from_utf8_lossy(payload).chars().take(256).collect()
                    }
                    _ => "the module refused the session".to_owned(),
                };
                self.reject(id, nonce, RejectReason::InvalidCapabilities, message);
                self.deps.client_socket.close(id);
            }
            OperationResult::Refused(Refusal::TooManySessions) => {
                let message = "the cluster has as many sessions as it allows".to_owned();
                self.reject(id, nonce, RejectReason::TooManySessions, message);
            }
            OperationResult::Refused(Refusal::Superseded) => {
                let message = "the session of this creation key is in use already".to_owned();
                self.reject(id, nonce, RejectReason::Other, message);
            }
            _ => self.reject(id, nonce, RejectReason::Overloaded, "busy".to_owned()),
        }
    }

    fn session_continued(
        &mut self,
        id: ConnectionId,
        nonce: Nonce,
        session: SessionId,
        result: &OperationResult,
    ) {
        let nonce = self.opening_ended(id, nonce);
        let OperationResult::Continued { generation, last_executed, lowest_pending, timeout_ms } =
            *result
        else {
            self.reject(id, nonce, RejectReason::SessionExpired, String::new());
            return self.deps.client_socket.close(id);
        };
        self.bind(id, SessionBinding { session, generation }, timeout_ms);
        let continued = ServerMessage::SessionContinued {
            nonce,
            generation,
            last_executed,
            highest_lowest_pending: lowest_pending,
            timeout_ms,
        };
        self.session_opened(id, session, continued);
    }

    fn session_opened(&mut self, id: ConnectionId, session: SessionId, message: ServerMessage) {
        self.send(id, message);
        self.send_topology(id);
        self.send_requests(session);
    }

    /// Binds a session to a connection, and closes the connection that served the session before.
    fn bind(&mut self, id: ConnectionId, binding: SessionBinding, timeout_ms: u32) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let SessionBinding { session, generation } = binding;
        let timeout = Duration::from_millis(timeout_ms.into());
        let now = self.deps.driver.now();
        let connection = self.connections.get_mut(id);
        let bound_to = connection.is_some().then_some(id);
        let earlier = leader.sessions.bind(session, generation, timeout, bound_to, now);
        if let Some(other) = connection.and_then(|connection| connection.binding.replace(binding))
            && other.session != session
        {
            // A connection serves one session. The other one goes on without a connection.
            leader.sessions.unbind(other.session, id);
        }
        if let Some(earlier) = earlier.filter(|earlier| *earlier != id) {
            self.close_session(earlier, SessionCloseReason::Superseded, None);
        }
    }

    fn acknowledged(&mut self, session: SessionId, result: &OperationResult) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let OperationResult::Acknowledged { up_to } = result else {
            return leader.sessions.acknowledgement_lost(session);
        };
        let now = self.deps.driver.now();
        let acknowledged = leader.sessions.acknowledged(session, *up_to, now);
        self.deps.metrics.server_requests_acked.inc_by(acknowledged as u64);
        self.send_requests(session);
    }

    /// A request to close a session was refused or lost, so the client may repeat it.
    fn closing_ended(&mut self, id: ConnectionId) {
        if let Some(connection) = self.connections.get_mut(id) {
            connection.is_closing = false;
        }
    }

    /// An expired session is removed by an event of its entry. Any other session goes on, or is
    /// proposed again at the next tick.
    fn expiry_completed(&mut self, session: SessionId) {
        if let Role::Leader(leader) = &mut self.role {
            leader.sessions.expiry_ended(session);
        }
    }

    fn timer_completed(&mut self, due_us: u64, name: Vec<u8>) {
        if let Role::Leader(leader) = &mut self.role {
            leader.timers.completed(due_us, name);
        }
    }

    /// Handles effects of an entry on others than its requesters.
    fn handle_apply_event(&mut self, event: ApplyEvent) {
        match event {
            ApplyEvent::RequestsQueued(session) => self.send_requests(session),
            ApplyEvent::SessionEnded(session, reason) => self.session_ended(session, reason),
            ApplyEvent::TimerSet { due_us } => {
                if let Role::Leader(leader) = &mut self.role {
                    leader.timers.set(due_us);
                }
            }
        }
    }

    fn session_ended(&mut self, session: SessionId, reason: EndReason) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let live = leader.sessions.remove(session);
        let by_administrator = live.as_ref().is_some_and(|live| live.is_closed_by_administrator);
        let (slug, reason) = match reason {
            EndReason::Expired => ("expired", SessionCloseReason::Expired),
            // The log does not tell an administrator from a client.
            EndReason::ClosedByClient if by_administrator => {
                ("closed-by-administrator", SessionCloseReason::ClosedByAdministrator)
            }
            EndReason::ClosedByClient => ("closed-by-client", SessionCloseReason::ClosedByClient),
            EndReason::ClosedByModule => ("closed-by-module", SessionCloseReason::ClosedByModule),
            EndReason::Slow => ("slow", SessionCloseReason::Slow),
        };
        if reason == SessionCloseReason::Expired {
            self.deps.metrics.sessions_expired.inc();
        } else {
            let label = Reason { reason: Slug(slug) };
            self.deps.metrics.sessions_closed.get_or_create(&label).inc();
        }
        if let Some(id) = live.and_then(|live| live.connection) {
            self.close_session(id, reason, None);
        }
    }
}

/// Returns the outcome of a command, and the log entry that executed it.
fn command_outcome(result: &OperationResult) -> (Option<LogIndex>, Outcome) {
    let refusal = match result {
        OperationResult::Responded { index, response } => {
            let outcome = match response {
                Response::Success(payload) => Outcome::Success { payload: payload.clone() },
                Response::ApplicationError { code, payload } => {
                    Outcome::ApplicationError { code: *code, payload: payload.clone() }
                }
                Response::Trapped(trap) => Outcome::Trapped { code: *trap as u8 },
                Response::Void => Outcome::Void,
            };
            return (Some(LogIndex(*index)), outcome);
        }
        OperationResult::Refused(refusal) => refusal,
        OperationResult::NoRoom(Shortage::Disk) => return (None, DISK_FULL),
        OperationResult::NoRoom(Shortage::Keys) => {
            return (None, Outcome::TooManyKeys { retry_after_ms: 1000 });
        }
        other => {
            tracing::error!(?other, "a command has the result of another operation");
            return (None, Outcome::Unknown);
        }
    };
    let outcome = match refusal {
        Refusal::Fenced => Outcome::Fenced,
        Refusal::NoSession => Outcome::NoSession,
        Refusal::Conflict => Outcome::Conflict,
        Refusal::Evicted => Outcome::Evicted,
        Refusal::OutOfOrder { expected } => Outcome::OutOfOrder { expected: *expected },
        Refusal::TooLarge { bytes_max } => {
            Outcome::TooLarge { bytes_max: u32::try_from(*bytes_max).unwrap_or(u32::MAX) }
        }
        Refusal::NotReady => Outcome::NoModule,
        Refusal::Migrating => Outcome::Migrating,
        // The client must not repeat this command: it would stop every node again.
        Refusal::Skipped => Outcome::Trapped { code: Trap::Skipped as u8 },
        Refusal::Overloaded | Refusal::TooManySessions | Refusal::Superseded => OVERLOADED,
    };
    (None, outcome)
}
