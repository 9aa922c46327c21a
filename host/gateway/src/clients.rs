//! The connected clients. Everything that the gateway sends to a client goes through this file.

use quorate_protocol::limits::COMMAND_BYTES_MAX;
use quorate_protocol::v2::{
    Member, Outcome, RejectReason, Revision, ServerMessage, SessionCloseReason,
};
use quorate_protocol::{LogIndex, NodeId, Nonce, Version};
use quorate_raft::Leadership;
use quorate_runtime::metrics::{Reason, RequestOutcome, Slug};

use super::client_socket::{Caller, ConnectionId};
use super::connections::{CommandId, Connections, SessionBinding};
use super::handle::send_reply;
use super::local_queries::LocalAnswer;
use super::query_scheduler::{PendingQuery, Recipient};
use super::revoked_keys::RevokedKeys;
use super::topology::Topology;
use super::{GatewayDeps, negotiation, wire};

/// Outcome of a command or query that this node has no room for.
pub(super) const OVERLOADED: Outcome = Outcome::Overloaded { retry_after_ms: 100 };
/// Outcome of a command that the disks have no room for.
pub(super) const DISK_FULL: Outcome = Outcome::DiskFull { retry_after_ms: 100 };
/// Outcome of a command or query with too many bytes.
pub(super) const TOO_LARGE: Outcome = Outcome::TooLarge { bytes_max: COMMAND_BYTES_MAX as u32 };

/// The part of the gateway that works on leaders and followers alike.
#[derive(Debug)]
pub(super) struct Clients {
    pub(super) deps: GatewayDeps,
    pub(super) connections: Connections,
    /// The leader that this node names to its clients, and whether it is this node.
    pub(super) leadership: Leadership,
    /// The revoked keys of clients. A follower reads them only for its own queries.
    pub(super) revoked: RevokedKeys,
}

impl Clients {
    /// Returns the name of the client that uses a connection, if it has one. If another node forwards requests over the
    /// connection, this is the client for which that node acts.
    pub(super) fn client_name(&self, id: ConnectionId) -> Option<String> {
        let connection = self.connections.get(id)?;
        match &connection.caller {
            Some(caller) if caller.is_node() => {
                let name = &connection.acts_for.name;
                if name.is_empty() { None } else { Some(name.clone()) }
            }
            caller => caller.as_ref().map(|caller| caller.name.clone()),
        }
    }

    /// Returns true if the client has a right, and its key is not revoked. An unauthenticated client has all rights.
    pub(super) fn has_right(&self, id: ConnectionId, right: fn(&Caller) -> bool) -> bool {
        let Some(connection) = self.connections.get(id) else { return false };
        !self.revoked.has_key_of(connection) && connection.caller.as_ref().is_none_or(right)
    }

    /// Notes that a request to create or continue a session is no longer pending.
    ///
    /// Returns the *nonce*, the number that the answer must repeat so that the client recognises it. That is the
    /// argument `nonce`, unless the client has sent the request again with a newer one.
    pub(super) fn opening_ended(&mut self, id: ConnectionId, nonce: Nonce) -> Nonce {
        let connection = self.connections.get_mut(id);
        connection.and_then(|connection| connection.opening.take()).unwrap_or(nonce)
    }

    /// Notes that a request to close a session is no longer pending, so the client may repeat it.
    pub(super) fn closing_ended(&mut self, id: ConnectionId) {
        if let Some(connection) = self.connections.get_mut(id) {
            connection.is_closing = false;
        }
    }

    /// Returns the *topology*: the leader, and the members with their addresses.
    pub(super) fn topology(&self) -> Topology {
        Topology::new(&self.deps.consensus, self.leadership.leader)
    }

    pub(super) fn leader(&self) -> Option<Member> {
        self.topology().into_leader()
    }

    /// Returns the leader, unless this node itself leads.
    pub(super) fn other_leader(&self) -> Option<Member> {
        if self.leadership.is_leader { None } else { self.leader() }
    }

    pub(super) fn not_leader(&self) -> Outcome {
        Outcome::NotLeader { leader: self.other_leader() }
    }

    /// Sends a message in the protocol version of its client.
    pub(super) fn send(&self, id: ConnectionId, message: ServerMessage) {
        let version = self.connections.get(id).and_then(|connection| connection.version);
        // Version 1 identifies a node by its name.
        let name = |node: NodeId| {
            let members = self.deps.consensus.members();
            members.get(&node.0).map(|member| member.name.clone())
        };
        if let Some(frame) = wire::encode(version.unwrap_or(Version::V2), message, name) {
            if let Some(link) = self.link_of(id) {
                link.count(&frame);
            }
            self.deps.client_socket.send(id, frame.into());
        }
    }

    /// Responds to a command, in a form that its client's *revision* knows. Version 2 of the protocol has several
    /// revisions, and each adds messages, fields or values. `index` is the log entry that executed the command.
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
            // A command with an idempotency key is answered like a query. That message has no optional index, so 0
            // stands for none.
            CommandId::Keyed(correlation) => {
                let applied_index = index.unwrap_or(LogIndex(0));
                ServerMessage::QueryResponse { correlation, applied_index, outcome }
            }
        };
        self.send(id, message);
    }

    /// Responds to a command that this node does not apply. To keep the order, later commands of its session are
    /// refused until the client has sent this command again.
    pub(super) fn refuse_command(
        &mut self,
        id: ConnectionId,
        command: CommandId,
        outcome: Outcome,
    ) {
        self.connections.refuse_from(id, command);
        self.respond(id, command, None, outcome);
    }

    /// Responds to a pending query that no thread has run. `index` is the newest log entry that it has seen.
    pub(super) fn answer_query(&mut self, query: PendingQuery, index: u64, outcome: Outcome) {
        if let Some(id) = query.recipient.connection() {
            self.connections.query_done(id, query.payload.len());
        }
        self.deps.respond_to_query(query.recipient, index, outcome);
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
        // If this node still thinks that it leads, it has lost its majority, and may never hear of the new leader.
        let can_wait_here = version == Some(Version::V2) && !self.leadership.is_leader;
        if !can_wait_here {
            self.deps.client_socket.close(id);
        }
    }

    /// Sends a client the topology, without a request.
    pub(super) fn send_topology(&self, id: ConnectionId) {
        let Topology { leader, members } = self.topology();
        self.send(id, ServerMessage::TopologyChanged { leader, members });
    }

    /// Answers a request for the topology. A client may announce its revision of the protocol in a special `nonce`.
    /// The nonce of the answer then tells it the revision of this node ([`negotiation`]).
    pub(super) fn answer_topology(&mut self, id: ConnectionId, mut nonce: Nonce) {
        if let Some(accepted) = negotiation::accept_revision(nonce)
            && let Some(connection) = self.connections.get_mut(id)
        {
            connection.revision = accepted.client_revision;
            nonce = accepted.answer_nonce;
        }
        let Topology { leader, members } = self.topology();
        self.send(id, ServerMessage::Topology { nonce, leader, members });
    }

    /// Tells a client that this connection no longer serves its session, and closes the connection. Returns the session
    /// that it served. A leader calls [`Leader::close_session`](crate::leader::Leader::close_session) instead, which
    /// also detaches the session from the connection.
    pub(super) fn close(
        &mut self,
        id: ConnectionId,
        reason: SessionCloseReason,
        leader: Option<Member>,
    ) -> Option<SessionBinding> {
        self.send(id, ServerMessage::SessionClosed { reason, leader });
        self.deps.client_socket.close(id);
        let connection = self.connections.get_mut(id)?;
        connection.opening = None;
        connection.binding.take()
    }

    /// Redirects all clients that have a session, or wait for one, to `leader`, and closes their connections.
    pub(super) fn redirect_all(&mut self, leader: Option<Member>) {
        let connections = self.connections.iter();
        let clients = connections
            .filter(|(_, connection)| connection.binding.is_some() || connection.opening.is_some());
        for id in clients.map(|(id, _)| id).collect::<Vec<_>>() {
            self.close(id, SessionCloseReason::NotLeaderAnymore, leader.clone());
        }
    }
}

impl GatewayDeps {
    /// Responds to a query. `index` is the newest log entry that the query has seen.
    pub(super) fn respond_to_query(&self, recipient: Recipient, index: u64, outcome: Outcome) {
        let slug = match &outcome {
            Outcome::Success { .. } => "answered",
            other => wire::outcome_slug(other),
        };
        self.count_request("query", slug);
        match recipient {
            Recipient::Connection(id, correlation) => {
                if let Some(frame) = wire::encode_query_response(correlation, index, outcome) {
                    self.client_socket.send(id, frame.into());
                }
            }
            Recipient::Local(local) => {
                send_reply(local.reply, LocalAnswer::Outcome { index, outcome });
            }
        }
    }

    fn count_request(&self, kind: &'static str, outcome: &'static str) {
        let label = RequestOutcome { kind: Slug(kind), outcome: Slug(outcome) };
        self.metrics.client_requests.get_or_create(&label).inc();
    }
}
