//! Messages to clients. Everything that the gateway sends to a client goes through this file.

use quorate_protocol::v2::{
    Member, Outcome, RejectReason, Revision, ServerMessage, SessionCloseReason,
};
use quorate_protocol::{LogIndex, NodeId, Nonce, SessionId, Version};
use quorate_runtime::metrics::{Reason, RequestOutcome, Slug};

use super::client_socket::ConnectionId;
use super::connections::CommandId;
use super::topology::Topology;
use super::wire::{self, Correlation};
use super::{Gateway, GatewayDeps, Role};

/// Outcome of a command or query that this node has no room for.
pub(super) const OVERLOADED: Outcome = Outcome::Overloaded { retry_after_ms: 100 };
/// Outcome of a command that the disks have no room for.
pub(super) const DISK_FULL: Outcome = Outcome::DiskFull { retry_after_ms: 100 };

impl Gateway {
    /// Sends a message in the protocol version of its client.
    pub(super) fn send(&self, id: ConnectionId, message: ServerMessage) {
        let version = self.connections.get(id).and_then(|connection| connection.version);
        let name = |node: NodeId| {
            let members = self.deps.consensus.members();
            members.get(&node.0).map(|member| member.name.clone())
        };
        if let Some(frame) = wire::encode(version.unwrap_or(Version::V2), message, name) {
            self.deps.client_socket.send(id, frame.into());
        }
    }

    /// Responds to a command, in a form that its client knows. `index` is the log entry that executed it.
    pub(super) fn respond(
        &self,
        id: ConnectionId,
        command: CommandId,
        index: Option<LogIndex>,
        outcome: Outcome,
    ) {
        self.deps.count_request("command", wire::outcome_slug(&outcome));
        let revision = self.connections.get(id).map(|connection| connection.revision);
        let outcome = revision.unwrap_or(Revision::FIRST).known_outcome(outcome);
        let message = match command {
            CommandId::InSession(request) => {
                ServerMessage::CommandResponse { request, commit_index: index, outcome }
            }
            CommandId::Keyed(correlation) => {
                let applied_index = index.unwrap_or(LogIndex(0));
                ServerMessage::QueryResponse { correlation, applied_index, outcome }
            }
        };
        self.send(id, message);
    }

    /// Responds to a command that this node does not apply. Later commands of its session are refused until
    /// it arrives again.
    pub(super) fn refuse_command(
        &mut self,
        id: ConnectionId,
        command: CommandId,
        outcome: Outcome,
    ) {
        self.connections.refuse_from(id, command);
        self.respond(id, command, None, outcome);
    }

    /// Rejects a request for a session. The connection stays open.
    pub(super) fn reject(
        &self,
        id: ConnectionId,
        nonce: Nonce,
        reason: RejectReason,
        message: String,
    ) {
        let label = Reason { reason: Slug(wire::reject_slug(reason)) };
        self.deps.metrics.sessions_rejected.get_or_create(&label).inc();
        let leader = match reason {
            RejectReason::NotLeader => self.other_leader(),
            _ => None,
        };
        self.send(id, ServerMessage::SessionRejected { nonce, reason, leader, message });
    }

    /// Rejects a request for a session because another node leads. Clients of version 2 can wait on
    /// their connection until this node tells them about a new leader.
    pub(super) fn redirect_client(&self, id: ConnectionId, nonce: Nonce) {
        self.reject(id, nonce, RejectReason::NotLeader, String::new());
        let version = self.connections.get(id).and_then(|connection| connection.version);
        // A leader without a majority may never hear of another one.
        if version != Some(Version::V2) || self.leadership.is_leader {
            self.deps.client_socket.close(id);
        }
    }

    /// Tells a client who leads and where the members are, without a request.
    pub(super) fn send_topology(&self, id: ConnectionId) {
        let Topology { leader, members } = self.topology();
        self.send(id, ServerMessage::TopologyChanged { leader, members });
    }

    /// Sends requests of the module from the outbox of a session, as many as its client may have in
    /// flight.
    pub(super) fn send_requests(&mut self, session: SessionId) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let Some(connection) = leader.sessions.ready_for_requests(session) else {
            return;
        };
        let now = self.deps.driver.now();
        let requests = leader.sessions.next_requests(session, &*self.deps.state.view(), now);
        let requests = match requests {
            Ok(requests) => requests,
            Err(fault) => return self.deps.consensus.fail(fault),
        };
        for request in requests {
            self.deps.metrics.server_requests_dispatched.inc();
            let message = ServerMessage::ServerRequest {
                request: request.id,
                created_at: request.created_ms(),
                payload: request.payload.to_vec(),
            };
            self.send(connection, message);
        }
    }

    /// Tells a client that this connection no longer serves its session, and closes the connection.
    pub(super) fn close_session(
        &mut self,
        id: ConnectionId,
        reason: SessionCloseReason,
        leader: Option<Member>,
    ) {
        self.send(id, ServerMessage::SessionClosed { reason, leader });
        self.deps.client_socket.close(id);
        let Some(connection) = self.connections.get_mut(id) else {
            return;
        };
        connection.opening = None;
        if let Some(binding) = connection.binding.take()
            && let Role::Leader(state) = &mut self.role
        {
            state.sessions.unbind(binding.session, id);
        }
    }
}

impl GatewayDeps {
    /// Responds to a query. `applied_index` is the newest log entry that the query has seen.
    pub(super) fn respond_to_query(
        &self,
        id: ConnectionId,
        correlation: Correlation,
        applied_index: u64,
        outcome: Outcome,
    ) {
        let slug = match &outcome {
            Outcome::Success { .. } => "answered",
            other => wire::outcome_slug(other),
        };
        self.count_request("query", slug);
        if let Some(frame) = wire::encode_query_response(correlation, applied_index, outcome) {
            self.client_socket.send(id, frame.into());
        }
    }

    fn count_request(&self, kind: &'static str, outcome: &'static str) {
        let label = RequestOutcome { kind: Slug(kind), outcome: Slug(outcome) };
        self.metrics.client_requests.get_or_create(&label).inc();
    }
}
