//! Decodes the messages of clients, and passes each to the part of the gateway that handles it.
//!
//! Any node answers requests for the topology (the members and the leader), and stale queries. Everything else needs
//! the leader, so other nodes redirect the client. A client that breaks the protocol loses its connection.
//!
//! Version 2 is the current protocol. Version 1 is that of the clients of zio-raft, a Raft library for Scala.

use bytes::Bytes;
use quorate_protocol::limits::COMMAND_BYTES_MAX;
use quorate_protocol::v2::{ClientMessage, Consistency, Outcome, SessionCloseReason, UserMessage};
use quorate_protocol::{DecodeError, RequestId, Version};
use quorate_runtime::metrics::{Reason, Slug};

use super::Gateway;
use super::batcher::Requester;
use super::client_socket::{Caller, ConnectionId};
use super::clients::{OVERLOADED, TOO_LARGE};
use super::connections::CommandId;
use super::keyed_commands::{KeyedCommand, KeyedSender};
use super::links::LinkMessage;
use super::module_queries::Asker;
use super::monitor::RequestName;
use super::negotiation::link_nonce;
use super::query_scheduler::{PendingQuery, Recipient};
use super::reads::PendingRead;
use super::session_opening::{Continuation, Creation, Opening};
use super::source::Source;
use super::wire::{self, Correlation, Envelope, Request};

impl Gateway {
    pub(super) fn handle_message(&mut self, id: ConnectionId, frame: &Bytes) {
        let Some(connection) = self.clients.connections.get_mut(id) else {
            return;
        };
        connection.heard_at = self.deps.driver.now();
        if let Some(message) = LinkMessage::decode(frame) {
            return self.handle_link_message(id, message);
        }
        let version = match quorate_protocol::peek_version(frame) {
            Ok(version) => version,
            Err(error) => return self.refuse_frame(id, &error),
        };
        if version == Version::V1 && !self.deps.options.accepts_version_1 {
            self.count_refused(id, "version-1", &"gateway.accept-version-1 is not set");
            return self.deps.client_socket.close(id);
        }
        if connection.version.is_some_and(|known| known != version) {
            self.count_refused(id, "version-changed", &"the client used another version before");
            return self.close_for_protocol_error(id);
        }
        connection.version = Some(version);
        match wire::decode(version, frame) {
            Ok(Some(Request::Message { message, envelope })) => {
                self.handle_request(id, message, envelope)
            }
            Ok(Some(Request::ForUser { message, envelope })) => {
                self.handle_for_user(id, message, envelope)
            }
            Ok(Some(Request::QueryV1 { correlation, payload })) => {
                let correlation = Correlation::V1(correlation);
                let Some(mut leader) = self.leader() else { return self.redirect_session(id) };
                // In version 1, a query needs a session. `binding` returns the session of the connection, and tells the
                // client if there is none.
                let has_session = leader.binding(id).is_some();
                if has_session {
                    let envelope = Envelope::default();
                    self.query(id, correlation, Consistency::Linearizable, None, envelope, payload);
                }
            }
            // Version 1 has a message that requests nothing.
            Ok(None) => {}
            Err(error) => self.refuse_frame(id, &error),
        }
    }

    fn handle_link_message(&mut self, id: ConnectionId, message: LinkMessage) {
        let lacked_credit = self.clients.link_of(id).is_some_and(|link| !link.is_available());
        if !self.clients.handle_link_message(id, message) {
            self.count_refused(id, "not-a-node", &"a message breaks the rules of links");
            self.close_for_protocol_error(id);
        } else if lacked_credit {
            // Thousands of sessions may wait for a frozen node, which is too many to try for each message of another.
            self.send_waiting_requests();
        }
    }

    fn refuse_frame(&mut self, id: ConnectionId, error: &DecodeError) {
        self.count_refused(id, "undecodable", error);
        self.close_for_protocol_error(id);
    }

    /// Counts and logs a refused message. `reason` is the label of the metric, and `why` goes into the log.
    fn count_refused(&self, id: ConnectionId, reason: &'static str, why: &dyn std::fmt::Display) {
        let label = Reason { reason: Slug(reason) };
        self.deps.metrics.client_messages_refused.get_or_create(&label).inc();
        // Warnings are rate-limited. `dropped` is the number that were left out since the last one.
        if let Some(dropped) = self.log_limit.admit(self.deps.driver.now()) {
            let remote =
                self.clients.connections.get(id).map(|connection| connection.remote.as_str());
            tracing::warn!(remote, dropped, "refused a message from a client: {why}");
        }
    }

    fn close_for_protocol_error(&mut self, id: ConnectionId) {
        match self.leader() {
            Some(mut leader) => leader.close_session(id, SessionCloseReason::ProtocolError, None),
            None => _ = self.clients.close(id, SessionCloseReason::ProtocolError, None),
        }
    }

    /// Passes a message to its handler.
    fn handle_request(&mut self, id: ConnectionId, message: ClientMessage, envelope: Envelope) {
        use ClientMessage as M;
        let Envelope { parent, position, link, .. } = envelope;
        match message {
            M::TopologyRequest { nonce }
                if nonce == link_nonce() && self.clients.may_be_node(id) =>
            {
                self.clients.grant_window(id);
            }
            M::TopologyRequest { nonce } => self.clients.answer_topology(id, nonce),
            M::ActFor { client } => self.act_for(id, client),
            M::CreateSession { nonce, creation_key, timeout_ms, capabilities } => {
                let creation = Creation { key: creation_key, timeout_ms, capabilities };
                self.open_session(id, nonce, Opening::Create(creation));
            }
            M::ContinueSession { nonce, session, secret, received, .. } => {
                let continuation = Continuation { session, secret, received };
                self.open_session(id, nonce, Opening::Continue(continuation));
            }
            M::Query { correlation, consistency, payload } => {
                self.query(id, Correlation::V2(correlation), consistency, None, envelope, payload);
            }
            M::KeyedCommand {
                correlation,
                key,
                lifetime,
                fingerprint,
                module,
                session,
                payload,
            } => {
                let sender = KeyedSender::Client(session);
                let command = KeyedCommand {
                    key,
                    lifetime,
                    fingerprint,
                    module,
                    position,
                    link,
                    sender,
                    payload,
                };
                self.keyed_command(id, correlation, command, envelope);
            }
            M::KeepAlive { timestamp } => match self.leader() {
                Some(mut leader) => leader.keep_alive(id, timestamp),
                None => self.redirect_session(id),
            },
            M::Command { request, lowest_pending, payload } => match self.leader() {
                Some(mut leader) => leader.command(id, request, lowest_pending, payload, parent),
                None => self.redirect_command(id, request),
            },
            // The client abandons a command. Unless the command has run already, it never will.
            M::Void { request, lowest_pending } => match self.leader() {
                Some(mut leader) => leader.void(id, request, lowest_pending),
                None => self.redirect_command(id, request),
            },
            // The last two messages need no redirect, because the client repeats them at the leader.
            M::Acknowledge { up_to } => {
                if let Some(mut leader) = self.leader() {
                    leader.acknowledge(id, up_to);
                }
            }
            M::CloseSession => {
                if let Some(mut leader) = self.leader() {
                    leader.close(id);
                }
            }
        }
    }

    /// Handles a command or query that a node sends on behalf of a user, whose login token the node has checked.
    fn handle_for_user(&mut self, id: ConnectionId, message: UserMessage, envelope: Envelope) {
        let position = envelope.position;
        let connection = self.clients.connections.get(id);
        let may_name_users = match connection.and_then(|connection| connection.caller.as_ref()) {
            Some(caller) => caller.is_node(),
            // The connection is not authenticated, as between the nodes of `quorate dev`.
            None => self.deps.options.accepts_test_users,
        };
        if !may_name_users {
            self.count_refused(id, "not-a-node", &"only nodes may name a user");
            return self.close_for_protocol_error(id);
        }
        match message {
            UserMessage::Command {
                correlation,
                key,
                lifetime,
                fingerprint,
                module,
                user,
                payload,
            } => {
                let sender = KeyedSender::User(user);
                let command = KeyedCommand {
                    key,
                    lifetime,
                    fingerprint,
                    module,
                    position,
                    link: None,
                    sender,
                    payload,
                };
                self.keyed_command(id, correlation, command, envelope);
            }
            UserMessage::Query { correlation, user, payload } => {
                let correlation = Correlation::V2(correlation);
                let consistency = Consistency::Linearizable;
                self.query(id, correlation, consistency, Some(user), envelope, payload);
            }
            // `UserMessage` is not exhaustive, so this arm is for a kind that the gateway does not handle.
            _ => self.close_for_protocol_error(id),
        }
    }

    /// Closes the connection, and tells its client which node leads.
    fn redirect_session(&mut self, id: ConnectionId) {
        self.clients.close(id, SessionCloseReason::NotLeaderAnymore, self.clients.other_leader());
    }

    /// Answers a command that has reached a node which does not lead.
    fn redirect_command(&mut self, id: ConnectionId, request: RequestId) {
        let version = self.clients.connections.get(id).and_then(|connection| connection.version);
        // Version 1 has no response that names the leader, so its clients lose their connection instead.
        if version == Some(Version::V2) {
            self.clients.respond(
                id,
                CommandId::InSession(request),
                None,
                self.clients.not_leader(),
            );
        } else {
            self.redirect_session(id);
        }
    }

    /// Handles `ActFor`, with which a node says whose requests it forwards over a connection. Only nodes may send it.
    fn act_for(&mut self, id: ConnectionId, client: String) {
        match self.clients.connections.get_mut(id) {
            Some(connection) if connection.caller.as_ref().is_some_and(Caller::is_node) => {
                connection.acts_for.receive(client);
            }
            _ => self.close_for_protocol_error(id),
        }
    }

    /// Queues a query. It needs no session, and a stale one needs no leader. `correlation` is the id by which the
    /// client recognises the answer.
    fn query(
        &mut self,
        id: ConnectionId,
        correlation: Correlation,
        consistency: Consistency,
        user: Option<String>,
        Envelope { parent, trace, .. }: Envelope,
        payload: Vec<u8>,
    ) {
        if let Err(refusal) = self.admit_query(id, consistency, payload.len()) {
            // A refused query has seen no log entry.
            let applied_index = 0;
            let recipient = Recipient::Connection(id, correlation);
            return self.deps.respond_to_query(recipient, applied_index, refusal);
        }
        // If the connection is bound to a session, the query runs in it.
        let binding = self.clients.connections.get(id).and_then(|connection| connection.binding);
        let session = binding.map(|binding| binding.session);
        let arrived_at = self.deps.driver.now();
        let asker = match user {
            Some(user) => Asker::User(user.into()),
            None => Asker::Client(self.clients.client_name(id)),
        };
        let function =
            self.deps.monitor.functions.newest().map(|known| known.of_query(&payload).id);
        let name = match (trace, &correlation) {
            (Some(trace), _) => Some(RequestName::Http(trace)),
            (None, Correlation::V2(number)) => Some(RequestName::Numbered(session, *number)),
            (None, Correlation::V1(_)) => session.map(RequestName::Session),
        };
        let recipient = Recipient::Connection(id, correlation);
        let traced = self.deps.monitor.traced_call(parent);
        let query =
            PendingQuery { recipient, session, asker, function, name, traced, payload, arrived_at };
        if consistency == Consistency::Stale {
            self.accept_query(query);
        } else {
            // The query first waits for a ReadIndex.
            self.reads.push(PendingRead::Query(query));
        }
    }

    /// Checks that a query of this many bytes may run, and counts it against the quota of its connection.
    fn admit_query(
        &mut self,
        id: ConnectionId,
        consistency: Consistency,
        bytes: usize,
    ) -> Result<(), Outcome> {
        if consistency == Consistency::Linearizable && self.leader().is_none() {
            return Err(self.clients.not_leader());
        }
        if !self.clients.has_right(id, |caller| caller.may_query) {
            return Err(Outcome::Forbidden);
        }
        if bytes > COMMAND_BYTES_MAX {
            return Err(TOO_LARGE);
        }
        if !self.clients.connections.admit_query(id, bytes) {
            return Err(OVERLOADED);
        }
        Ok(())
    }

    /// Forgets a closed connection, and drops its queued calls. Its session lives on until it expires.
    pub(super) fn disconnected(&mut self, id: ConnectionId) {
        let Some(connection) = self.clients.connections.remove(id) else {
            return;
        };
        if connection.opening.is_some() {
            self.reads.remove_opening(id);
        }
        if connection.pending_queries() > 0 {
            for query in self.queries.remove(|query| query.recipient.connection() == Some(id)) {
                self.clients.connections.query_done(id, query.payload.len());
            }
        }
        for queued in self.batcher.remove(|source| source.connection() == Some(id)) {
            match queued.requester {
                Requester::Command { bytes, .. } => {
                    self.clients.connections.command_done(id, bytes)
                }
                // A client may disconnect right after it closed its session or acknowledged a
                // request. Propose these operations anyway. If their queue is full, dropping them
                // is harmless: an unclosed session expires, and an unacknowledged request is sent again.
                Requester::CloseSession { .. } | Requester::Acknowledgement { .. }
                    if self.batcher.room_in(Source::AbandonedSessions) > 0 =>
                {
                    self.batcher.push(Source::AbandonedSessions, queued);
                }
                _ => {}
            }
        }
        if let Some(binding) = connection.binding
            && let Some(leader) = self.leader()
        {
            leader.state.sessions.unbind(binding.session, id);
        }
    }
}
