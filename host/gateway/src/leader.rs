//! The gateway while this node leads. [`Gateway::leader`](crate::Gateway::leader) checks the role once for each event,
//! and the methods of [`Leader`] rely on it. Other files add most of these methods. This one queues operations,
//! sends the module's requests to clients, and handles the end of a session's connection.

use std::time::Duration;

use quorate_core::entry::Operation;
use quorate_core::query;
use quorate_core::state::Fault;
use quorate_layout::names::WORKER_CAPABILITY;
use quorate_protocol::SessionId;
use quorate_protocol::v2::{Member, ServerMessage, SessionCloseReason};

use super::GatewayDeps;
use super::answer_budget::COUNTED_BYTES_MIN;
use super::batcher::{Batcher, QueuedOperation, Requester};
use super::client_socket::ConnectionId;
use super::clients::Clients;
use super::leader_state::LeaderState;
use super::module_queries::Asker;
use super::monitor::{CallOrigin, RequestName, TracedCall};
use super::reads::Reads;
use super::source::Source;

/// Time in which a *worker*, a client that runs jobs for the module, must reconnect after it has closed its connection.
pub(super) const WORKER_RETURN_TIME: Duration = Duration::from_secs(4);

/// Borrows the parts of the gateway that a leader needs.
pub(super) struct Leader<'a> {
    pub(super) deps: &'a GatewayDeps,
    pub(super) state: &'a mut LeaderState,
    pub(super) clients: &'a mut Clients,
    pub(super) batcher: &'a mut Batcher,
    pub(super) reads: &'a mut Reads,
    /// The disk of this node, or the disks of a majority, are nearly full: the data must not grow.
    pub(super) lacks_space: bool,
}

impl Leader<'_> {
    /// Returns true if a quorum has recently acknowledged this leader. Otherwise it may have been replaced without
    /// knowing it.
    pub(super) fn hears_quorum(&self) -> bool {
        self.deps.consensus.is_quorum_fresh(self.deps.options.quorum_age_max)
    }

    pub(super) fn push_for_client(
        &mut self,
        id: ConnectionId,
        operation: Operation,
        requester: Requester,
        name: Option<RequestName>,
        traced: Option<Box<TracedCall>>,
    ) {
        let asker = match &operation {
            Operation::UserCommand { user, .. } => Asker::User(user.as_str().into()),
            _ => Asker::Client(self.clients.client_name(id)),
        };
        let request = match &operation {
            Operation::Command { header, .. } => {
                Some(RequestName::Numbered(Some(header.session), header.request.0))
            }
            _ => name,
        };
        let function = self.state.functions.of_operation(&operation).map(|function| function.id);
        let source = Source::of_operation(id, &asker, function, &operation);
        let arrived_at = self.deps.driver.now();
        let origin = CallOrigin { asker: Some(asker), request, traced, arrived_at };
        self.batcher.push(source, QueuedOperation { operation, requester, function, origin });
    }

    /// Queues an operation that no client has sent, but that runs the module, and so must take turns.
    pub(super) fn push_for_module(
        &mut self,
        source: Source,
        operation: Operation,
        requester: Requester,
    ) {
        let function = self.state.functions.of_operation(&operation).map(|function| function.id);
        let queued = QueuedOperation::internal(operation, requester, self.deps.driver.now());
        self.batcher.push(source, QueuedOperation { function, ..queued });
    }

    /// Sends the module's queued requests to the client of a session, up to the limit of unacknowledged ones.
    pub(super) fn send_requests(&mut self, session: SessionId) {
        if let Err(fault) = self.send_while_there_is_room(session) {
            self.deps.consensus.fail(fault);
        }
    }

    /// Like [`Self::send_requests`], for a session that has had no room for `bytes`. Reads no data until it has.
    pub(super) fn retry_requests(&mut self, session: SessionId, bytes: usize) {
        let Some(connection) = self.state.sessions.ready_for_requests(session) else { return };
        if self.clients.has_room(connection, bytes) {
            self.send_requests(session);
        } else {
            self.state.sessions_without_room.insert(session, bytes);
        }
    }

    fn send_while_there_is_room(&mut self, session: SessionId) -> Result<(), Fault> {
        let view = self.deps.state.view();
        // The requests stay queued while the client cannot take them, for example because it is not connected.
        while let Some(connection) = self.state.sessions.ready_for_requests(session)
            && let Some((request, entry)) = self.state.sessions.next_request(session, &*view)?
        {
            let bytes = entry.bytes as usize;
            if !self.clients.has_room(connection, bytes) {
                self.state.sessions_without_room.insert(session, bytes);
                break;
            }
            // A node reads a long payload from its own copy of the outbox.
            let payload = if bytes > COUNTED_BYTES_MIN && self.clients.link_of(connection).is_some()
            {
                Vec::new()
            } else {
                query::outbox_payload(&*view, &entry)?.to_vec()
            };
            self.state.sessions.request_sent(session, request, bytes, self.deps.driver.now());
            self.deps.metrics.server_requests_dispatched.inc();
            let created_at = entry.created_ms();
            let message = ServerMessage::ServerRequest { request, created_at, payload };
            self.clients.send(connection, message);
        }
        Ok(())
    }

    /// Shortens the timeout of a session whose connection has closed, if the session belongs to a worker. The worker
    /// has probably died, and its jobs go to other workers only once its session has expired.
    pub(super) fn expire_worker_soon(&mut self, id: ConnectionId) {
        let Some(binding) =
            self.clients.connections.get(id).and_then(|connection| connection.binding)
        else {
            return;
        };
        // A worker marks its session with a *capability*, which is a label of the session.
        match query::session(&*self.deps.state.view(), binding.session) {
            Ok(Some((profile, _))) if profile.capabilities.contains_key(WORKER_CAPABILITY) => {
                let deadline = self.deps.driver.now() + WORKER_RETURN_TIME;
                self.state.sessions.shorten(binding.session, id, deadline);
            }
            Ok(_) => {}
            Err(fault) => self.deps.consensus.fail(fault),
        }
    }

    /// Tells the client `reason` and closes its connection. The session itself continues, without a connection.
    /// `leader` is the node to which the client should turn.
    pub(super) fn close_session(
        &mut self,
        id: ConnectionId,
        reason: SessionCloseReason,
        leader: Option<Member>,
    ) {
        if let Some(binding) = self.clients.close(id, reason, leader) {
            self.state.sessions.unbind(binding.session, id);
        }
    }
}
