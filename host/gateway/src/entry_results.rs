//! Results of log entries, on their way back to the clients.
//!
//! Each operation of an entry has a [`Requester`], who waits for its result. [`Leader`] handles the results while this
//! node still leads in the entry's term. Otherwise [`Clients`] answers as far as that is possible without the leader's
//! state. Both types have an `operation_completed` for an entry that was applied, and a `refuse` for one that was not.
//!
//! The leader also binds created and continued sessions to their connections here, and handles the *events* of an
//! entry: sessions that have ended, requests of the module to clients, and new timers.

use std::time::Duration;

use quorate_core::apply::{ApplyEvent, EntryResult};
use quorate_core::entry::Operation;
use quorate_core::module::Trap;
use quorate_core::pauses::Pauses;
use quorate_core::result::{EndReason, OperationResult, Refusal, Response, Shortage};
use quorate_core::state::Fault;
use quorate_layout::codes::{MALFORMED_STATE, NOT_ENCODABLE};
use quorate_protocol::v2::{Outcome, RejectReason, ServerMessage, SessionCloseReason};
use quorate_protocol::{Generation, LogIndex, Nonce, SessionId, SessionSecret};
use quorate_raft::ProposeError;
use quorate_raft::types::AppliedEntry;
use quorate_runtime::drive::Instant;
use quorate_runtime::metrics::{Reason, RequestKind, Slug, Stage, observe};

use super::Gateway;
use super::admin_requests::close_result;
use super::batcher::{EntryLoad, Requester};
use super::client_socket::ConnectionId;
use super::clients::{Clients, DISK_FULL, OVERLOADED};
use super::connections::{CommandId, SessionBinding};
use super::handle::{CloseRefused, ProposalRefused, Proposed, send_reply};
use super::leader::Leader;
use super::leader_state::active_module;
use super::module_queries::paused_outcome;
use super::place::{self, PlaceRefusal};
use super::source::Source;

/// Longest text of the module that goes into the rejection of a session, in characters.
const REJECTION_CHARS_MAX: usize = 256;

/// An entry that this node has proposed, and that was either applied, or refused or discarded by Raft.
pub(super) struct CompletedEntry {
    pub(super) term: u64,
    pub(super) submitted_at: Instant,
    /// A requester for each operation.
    pub(super) requesters: Vec<Requester>,
    pub(super) load: EntryLoad,
    pub(super) result: Result<AppliedEntry, ProposeError>,
}

impl Gateway {
    pub(super) fn entry_completed(&mut self, entry: CompletedEntry) {
        let CompletedEntry { term, submitted_at, requesters, load, result } = entry;
        self.deps.metrics.proposals_pending.dec();
        self.entries_completed += 1;
        self.batcher.completed(&load);
        match &result {
            Ok(_) => self.deps.metrics.proposals_committed.inc(),
            Err(error) => {
                tracing::debug!(%error, term, "an entry was not applied");
                self.deps.metrics.proposals_failed.inc()
            }
        };
        // Update the leader's state only in the entry's own term. In a later term, this node has loaded that state anew
        // from the data, which already includes this entry.
        match (&result, self.leader_in(term)) {
            (Ok(entry), Some(mut leader)) => leader.entry_applied(requesters, &load, entry),
            (Ok(AppliedEntry { applied, .. }), None) => {
                for (requester, result) in requesters.into_iter().zip(&applied.results) {
                    self.clients.operation_completed(requester, applied.index, result);
                }
            }
            (Err(error), Some(mut leader)) => {
                requesters.into_iter().for_each(|requester| leader.refuse(requester, error));
            }
            (Err(error), None) => {
                requesters.into_iter().for_each(|requester| self.clients.refuse(requester, error));
            }
        }
        // This node has applied the entry between the times `began` and `ended`.
        if let Ok(AppliedEntry { began, ended, .. }) = result {
            let metrics = &self.deps.metrics;
            let since_applied = self.deps.driver.now().saturating_duration_since(ended);
            metrics.stage(Stage::Commit, began.saturating_duration_since(submitted_at));
            metrics.stage(Stage::Response, since_applied);
        }
    }
}

/// Results that need no state of a leader.
impl Clients {
    fn operation_completed(&mut self, requester: Requester, index: u64, result: &OperationResult) {
        match requester {
            Requester::AdminProposal { reply } => {
                // The operation may have changed the list of clients.
                self.follow_revocations();
                send_reply(reply, Ok(Proposed { index, result: result.clone() }));
            }
            Requester::AdminClose { reply, .. } => send_reply(reply, close_result(result)),
            Requester::Command { connection, command, bytes, arrived_at } => {
                let elapsed = self.deps.driver.now().saturating_duration_since(arrived_at);
                let kind = RequestKind { kind: Slug("command") };
                let durations = &self.deps.metrics.client_request_duration;
                observe(&durations.get_or_create(&kind), elapsed);
                self.connections.command_done(connection, bytes);
                self.command_completed(connection, command, result);
            }
            // These get here only if the entry's term has ended, and their results are useless without the leader's
            // state. Their clients have been redirected already, and ask the new leader again.
            Requester::CreateSession { .. }
            | Requester::ContinueSession { .. }
            | Requester::CloseSession { .. } => self.refuse(requester, &ProposeError::NotLeader),
            // No client waits for an answer to these operations.
            Requester::Acknowledgement { .. }
            | Requester::Expiry { .. }
            | Requester::Timer(_)
            | Requester::KeyExpiry
            | Requester::Nobody => {}
        }
    }

    /// Tells a requester that its operation was not applied. After [`ProposeError::Discarded`] the
    /// operation may still take effect, because another leader may have the entry in its log.
    pub(super) fn refuse(&mut self, requester: Requester, error: &ProposeError) {
        let may_take_effect = *error == ProposeError::Discarded;
        match requester {
            Requester::Command { connection, command, bytes, .. } => {
                let outcome = if may_take_effect { Outcome::Unknown } else { self.not_leader() };
                self.connections.command_done(connection, bytes);
                self.refuse_command(connection, command, outcome);
            }
            Requester::CreateSession { connection, nonce, .. }
            | Requester::ContinueSession { connection, nonce, .. } => {
                if may_take_effect {
                    // A rejection would say that the request has no effect, which may be untrue. So close the
                    // connection instead.
                    let reason = SessionCloseReason::NotLeaderAnymore;
                    self.close(connection, reason, self.leader());
                } else {
                    // The answer repeats the *nonce* of the client's latest request, so that the client recognises it.
                    let nonce = self.opening_ended(connection, nonce);
                    self.redirect_client(connection, nonce);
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
            // No client waits for an answer to these operations.
            Requester::Acknowledgement { .. }
            | Requester::Expiry { .. }
            | Requester::Timer(_)
            | Requester::KeyExpiry
            | Requester::Nobody => {}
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
}

impl Leader<'_> {
    /// Answers the requesters of an entry, and then handles its events, such as the end of a session.
    fn entry_applied(
        &mut self,
        requesters: Vec<Requester>,
        load: &EntryLoad,
        entry: &AppliedEntry,
    ) {
        let applied = &*entry.applied;
        let runs = &entry.module_times.operations;
        self.batcher.learn(load, runs, applied.stats.fuel_per_command, self.deps.driver.now());
        if load.changes_functions
            && let Err(fault) = self.reload_functions()
        {
            self.deps.consensus.fail(fault);
        }
        let has_commands =
            requesters.iter().any(|requester| matches!(requester, Requester::Command { .. }));
        let is_admin_proposal = matches!(requesters[..], [Requester::AdminProposal { .. }]);
        for (position, requester) in requesters.into_iter().enumerate() {
            self.operation_completed(requester, applied, position);
        }
        if has_commands {
            self.learn_response_sizes(load, applied);
            self.state.timers.background.yield_to_commands(self.deps.driver.now());
        }
        for event in &applied.events {
            match *event {
                // A split ends all sessions, but the log has only the reason `ClosedByClient` for that. No other
                // proposal of the admin API ends sessions with this reason, so this combination identifies a split.
                ApplyEvent::SessionEnded(session, EndReason::ClosedByClient)
                    if is_admin_proposal =>
                {
                    self.session_ended_by_split(session);
                }
                event => self.handle_apply_event(event),
            }
        }
        // More timers were due than could be proposed at once, so propose the next ones without waiting for the tick.
        if self.state.timers.has_backlog() {
            self.fire_timers();
        }
    }

    fn learn_response_sizes(&self, load: &EntryLoad, applied: &EntryResult) {
        for (position, function) in load.functions() {
            if let OperationResult::Responded { response, .. } = &applied.results[position] {
                self.deps.answer_budget.sizes().learn(function, response.bytes() as usize);
            }
        }
    }

    /// Follows a deployment, a pause or a resume.
    fn reload_functions(&mut self) -> Result<(), Fault> {
        let view = self.deps.state.view();
        let functions = self.deps.monitor.functions.known(active_module(&*view)?);
        if functions.module != self.state.functions.module {
            self.deps.monitor.forget_failures();
        }
        self.state.functions = functions;
        self.state.pauses = Pauses::read(&*view)?;
        self.state.timers.set_pauses(&self.state.pauses);
        self.withdraw_timers(Source::has_timers);
        self.batcher.forget_costs();
        self.deps.monitor.forget_recent();
        Ok(())
    }

    fn operation_completed(
        &mut self,
        requester: Requester,
        applied: &EntryResult,
        position: usize,
    ) {
        let index = applied.index;
        let result = &applied.results[position];
        match requester {
            Requester::AdminClose { session, reply } => {
                // `session_ended` runs after all results of this entry. It reads the flag below, to tell the client
                // that an administrator has closed the session.
                let closed = close_result(result);
                if closed.is_ok()
                    && let Some(live) = self.state.sessions.get_mut(session)
                {
                    live.is_closed_by_administrator = true;
                }
                send_reply(reply, closed);
            }
            // One operation deletes only some of the expired idempotency keys, so the next tick looks for more.
            Requester::KeyExpiry => self.state.key_expiry.may_have_backlog = true,
            Requester::CreateSession { connection, nonce, secret, place } => {
                // The client has named the partition that it expects, its *place*. That was checked when the request
                // arrived, but a split may have changed the partitions while the operation was queued.
                let checked =
                    place::check_not_split(place, &self.deps.apply_status.splits(), index);
                match checked {
                    Ok(()) => self.session_created(connection, nonce, secret, result),
                    Err(why) => self.reject_after_split(connection, nonce, why, result),
                }
            }
            Requester::ContinueSession { connection, nonce, session } => {
                self.session_continued(connection, nonce, session, result);
            }
            Requester::Acknowledgement { session } => self.acknowledged(session, result),
            // If the session has ended, an event of this entry closes its connection.
            Requester::CloseSession { connection } => self.clients.closing_ended(connection),
            // If the session has expired, an event of this entry removes it. If not, it goes on, and its expiry is
            // proposed again once it is overdue.
            Requester::Expiry { session } => self.state.sessions.expiry_ended(session),
            Requester::Timer(timer) if *result == OperationResult::Fired => {
                let fuel = applied.stats.fuel_by_operation[position];
                let fuel_max = applied.stats.fuel_per_command;
                if self.state.timers.fired(&timer, fuel, fuel_max, self.deps.driver.now()) {
                    self.withdraw_timers(|source| source == Source::Timers);
                }
            }
            Requester::Timer(timer) => self.state.timers.not_fired(&timer, self.deps.driver.now()),
            // These results do not change the leader's state.
            Requester::Command { .. } | Requester::AdminProposal { .. } | Requester::Nobody => {
                self.clients.operation_completed(requester, index, result);
            }
        }
    }

    /// Like [`Clients::refuse`], but for a node that still leads. It also forgets that an acknowledgement, an expiry or
    /// a timer was proposed, so that it can be proposed again.
    fn refuse(&mut self, requester: Requester, error: &ProposeError) {
        let may_take_effect = *error == ProposeError::Discarded;
        match requester {
            // Raft refused the entry, because no quorum has recently confirmed this leader. The client may try again.
            Requester::Command { connection, command, bytes, .. } if !may_take_effect => {
                self.clients.connections.command_done(connection, bytes);
                self.clients.refuse_command(connection, command, OVERLOADED);
            }
            // As in `Clients::refuse`, but the connection's session is also unbound in the leader's state.
            Requester::CreateSession { connection, .. }
            | Requester::ContinueSession { connection, .. }
                if may_take_effect =>
            {
                let reason = SessionCloseReason::NotLeaderAnymore;
                self.close_session(connection, reason, self.clients.leader());
            }
            Requester::Acknowledgement { session } => {
                self.state.sessions.acknowledgement_lost(session);
            }
            Requester::Expiry { session } => self.state.sessions.expiry_ended(session),
            Requester::Timer(timer) => self.state.timers.not_fired(&timer, self.deps.driver.now()),
            requester => self.clients.refuse(requester, error),
        }
    }

    /// Answers a request to create a session, which may have been rejected. The answer repeats the request's `nonce`,
    /// and gives the client the `secret` with which it can continue the session.
    fn session_created(
        &mut self,
        id: ConnectionId,
        nonce: Nonce,
        secret: SessionSecret,
        result: &OperationResult,
    ) {
        let nonce = self.clients.opening_ended(id, nonce);
        match result {
            OperationResult::Created { session, generation, timeout_ms } => {
                let (session, generation, timeout_ms) = (*session, *generation, *timeout_ms);
                // Count only new sessions. A client that repeats its request gets its session with a later generation.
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
                let (reason, message) = session_rejection(response);
                self.clients.reject(id, nonce, reason, message);
                if reason == RejectReason::InvalidCapabilities {
                    self.deps.client_socket.close(id);
                }
            }
            OperationResult::Refused(Refusal::TooManySessions) => {
                let message = "the cluster has as many sessions as it allows".to_owned();
                self.clients.reject(id, nonce, RejectReason::TooManySessions, message);
            }
            // A *creation key* lets a client repeat its request and get the same session, but only until it has used
            // that session.
            OperationResult::Refused(Refusal::Superseded) => {
                let message = "the session of this creation key is in use already".to_owned();
                self.clients.reject(id, nonce, RejectReason::Other, message);
            }
            OperationResult::Refused(Refusal::Migrating) => {
                let message = "a migration or a split is running".to_owned();
                self.clients.reject(id, nonce, RejectReason::Overloaded, message);
            }
            _ => self.clients.reject(id, nonce, RejectReason::Overloaded, "busy".to_owned()),
        }
    }

    /// Rejects a client that expects a partition from before a split. If the entry has created its session anyway, this
    /// proposes to close that session.
    fn reject_after_split(
        &mut self,
        id: ConnectionId,
        nonce: Nonce,
        why: String,
        result: &OperationResult,
    ) {
        let nonce = self.clients.opening_ended(id, nonce);
        self.reject_place(id, nonce, PlaceRefusal::Wrong(why));
        let OperationResult::Created { session, generation, timeout_ms } = *result else { return };
        // Track the session without a connection. If `CloseSession` is never applied, the session then expires.
        let timeout = Duration::from_millis(timeout_ms.into());
        self.state.sessions.bind(session, generation, timeout, None, self.deps.driver.now());
        let close = Operation::CloseSession { session, generation };
        self.push_for_module(Source::AbandonedSessions, close, Requester::Nobody);
    }

    /// Answers a client that has reconnected, and wants to continue its session.
    fn session_continued(
        &mut self,
        id: ConnectionId,
        nonce: Nonce,
        session: SessionId,
        result: &OperationResult,
    ) {
        let nonce = self.clients.opening_ended(id, nonce);
        let OperationResult::Continued { generation, last_executed, lowest_pending, timeout_ms } =
            *result
        else {
            self.clients.reject(id, nonce, RejectReason::SessionExpired, String::new());
            return self.deps.client_socket.close(id);
        };
        self.bind(id, SessionBinding { session, generation }, timeout_ms);
        let continued = ServerMessage::SessionContinued {
            nonce,
            generation,
            last_executed,
            // With each command, the client names the oldest request id whose outcome it still needs, its *lowest
            // pending*. This is the highest one that it has named so far. The outcomes before it may be gone.
            highest_lowest_pending: lowest_pending,
            timeout_ms,
        };
        self.session_opened(id, session, continued);
    }

    /// Sends a client the confirmation of its session, the members of the cluster, and the requests of the module.
    fn session_opened(&mut self, id: ConnectionId, session: SessionId, message: ServerMessage) {
        self.clients.send(id, message);
        self.clients.send_topology(id);
        self.send_requests(session);
    }

    /// Binds a session to a connection, and closes the connection that served the session before.
    fn bind(&mut self, id: ConnectionId, binding: SessionBinding, timeout_ms: u32) {
        let SessionBinding { session, generation } = binding;
        let timeout = Duration::from_millis(timeout_ms.into());
        let now = self.deps.driver.now();
        let connection = self.clients.connections.get_mut(id);
        // The client may have disconnected while its operation was in the log.
        let bound_to = if connection.is_some() { Some(id) } else { None };
        let old_connection = self.state.sessions.bind(session, generation, timeout, bound_to, now);
        if let Some(connection) = connection {
            let old_binding = connection.binding.replace(binding);
            if let Some(old_binding) = old_binding
                && old_binding.session != session
            {
                // A connection serves one session. Its old session continues without a connection.
                self.state.sessions.unbind(old_binding.session, id);
            }
        }
        if let Some(old_connection) = old_connection
            && old_connection != id
        {
            self.close_session(old_connection, SessionCloseReason::Superseded, None);
        }
    }

    /// Handles the applied acknowledgement of requests that the module has sent to a client. Then sends further
    /// requests, for which there is room now.
    fn acknowledged(&mut self, session: SessionId, result: &OperationResult) {
        let OperationResult::Acknowledged { up_to } = result else {
            return self.state.sessions.acknowledgement_lost(session);
        };
        let now = self.deps.driver.now();
        let acknowledged = self.state.sessions.acknowledged(session, *up_to, now);
        self.deps.metrics.server_requests_acked.inc_by(acknowledged as u64);
        self.send_requests(session);
    }

    /// Handles the effects of an entry that concern others besides its requesters.
    fn handle_apply_event(&mut self, event: ApplyEvent) {
        match event {
            ApplyEvent::RequestsQueued(session) => self.send_requests(session),
            ApplyEvent::SessionEnded(session, reason) => self.session_ended(session, reason),
            ApplyEvent::TimerSet { due_us } => {
                self.state.timers.set(due_us);
            }
        }
    }

    /// Forgets a session that a split has ended. Tells the client that the session has expired, because a client reacts
    /// to that by opening a new session.
    fn session_ended_by_split(&mut self, session: SessionId) {
        let label = Reason { reason: Slug("split") };
        self.deps.metrics.sessions_closed.get_or_create(&label).inc();
        if let Some(id) = self.state.sessions.remove(session).and_then(|live| live.connection) {
            self.close_session(id, SessionCloseReason::Expired, None);
        }
    }

    /// Forgets a session, counts it in the metrics, and closes its connection with the reason.
    fn session_ended(&mut self, session: SessionId, reason: EndReason) {
        let live = self.state.sessions.remove(session);
        let by_administrator = live.as_ref().is_some_and(|live| live.is_closed_by_administrator);
        let (slug, close_reason) = match reason {
            EndReason::Expired => ("expired", SessionCloseReason::Expired),
            // The log does not tell an administrator from a client.
            EndReason::ClosedByClient if by_administrator => {
                ("closed-by-administrator", SessionCloseReason::ClosedByAdministrator)
            }
            EndReason::ClosedByClient => ("closed-by-client", SessionCloseReason::ClosedByClient),
            EndReason::ClosedByModule => ("closed-by-module", SessionCloseReason::ClosedByModule),
            // The client has left too many requests unacknowledged.
            EndReason::Slow => ("slow", SessionCloseReason::Slow),
        };
        if close_reason == SessionCloseReason::Expired {
            self.deps.metrics.sessions_expired.inc();
        } else {
            let label = Reason { reason: Slug(slug) };
            self.deps.metrics.sessions_closed.get_or_create(&label).inc();
        }
        if let Some(id) = live.and_then(|live| live.connection) {
            self.close_session(id, close_reason, None);
        }
    }
}

/// Tells a session that the module's hook has refused on purpose from one at which the hook has failed.
fn session_rejection(response: &Response) -> (RejectReason, String) {
    let failed = |cause: &str| {
        let text = format!("the module has failed in its hook for new sessions: {cause}");
        (RejectReason::Other, text)
    };
    match response {
        Response::ApplicationError { code, payload } => {
            let text: String =
                String::from_utf8_lossy(payload).chars().take(REJECTION_CHARS_MAX).collect();
            match *code {
                MALFORMED_STATE | NOT_ENCODABLE => failed(&text),
                _ => (RejectReason::InvalidCapabilities, text),
            }
        }
        Response::Trapped(trap) => failed(trap.slug()),
        Response::Success(_) | Response::Void => failed("it has no result"),
    }
}

/// Returns the outcome of a command, and the log entry that executed it.
pub(super) fn command_outcome(result: &OperationResult) -> (Option<LogIndex>, Outcome) {
    match result {
        OperationResult::Responded { index, response } => {
            (Some(LogIndex(*index)), response_outcome(response))
        }
        OperationResult::Refused(refusal) => (None, refusal_outcome(refusal)),
        OperationResult::NoRoom(Shortage::Disk) => (None, DISK_FULL),
        // The stored responses for idempotency keys have reached their limit.
        OperationResult::NoRoom(Shortage::Keys) => {
            (None, Outcome::TooManyKeys { retry_after_ms: 1000 })
        }
        // The command may be a repeat whose response has expired.
        OperationResult::Forgotten => (None, Outcome::Forgotten),
        OperationResult::Paused => (None, paused_outcome()),
        // The index tells the sender that its command is certainly not the first one in another spelling.
        OperationResult::KeyUsed { index } => (Some(LogIndex(*index)), Outcome::Conflict),
        other => {
            tracing::error!(?other, "a command has the result of another operation");
            (None, Outcome::Unknown)
        }
    }
}

fn response_outcome(response: &Response) -> Outcome {
    match response {
        Response::Success(payload) => Outcome::Success { payload: payload.clone() },
        Response::ApplicationError { code, payload } => {
            Outcome::ApplicationError { code: *code, payload: payload.clone() }
        }
        Response::Trapped(trap) => Outcome::Trapped { code: *trap as u8 },
        Response::Void => Outcome::Void,
    }
}

fn refusal_outcome(refusal: &Refusal) -> Outcome {
    match refusal {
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
        // An operator had this command skipped, because it stopped every node. The client must not repeat it.
        Refusal::Skipped => Outcome::Trapped { code: Trap::Skipped as u8 },
        // `Superseded` usually means that the payload was encoded for a module that is no longer active. `OVERLOADED`
        // makes the sender try again, and an HTTP node then encodes the command anew.
        Refusal::Overloaded | Refusal::TooManySessions | Refusal::Superseded => OVERLOADED,
    }
}
