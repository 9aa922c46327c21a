//! Messages within a session, at the leader: keep-alives, commands, voids (which withdraw a command), acknowledgements
//! and closing.
//!
//! `id` is always the client's connection. `request` is the number that the client has given to a command.

use quorate_core::entry::{CommandHeader, Operation};
use quorate_protocol::limits::COMMAND_BYTES_MAX;
use quorate_protocol::v2::{Outcome, ParentSpan, ServerMessage, SessionCloseReason};
use quorate_protocol::{RequestId, Version};

use super::batcher::Requester;
use super::client_socket::ConnectionId;
use super::clients::{DISK_FULL, OVERLOADED, TOO_LARGE};
use super::connections::{CommandId, SessionBinding};
use super::leader::Leader;
use super::monitor::{RequestName, TracedCall};

/// A larger command is refused while the disks are nearly full. Commands that free space are small.
const SMALL_COMMAND_BYTES: usize = 16 << 10;

impl Leader<'_> {
    /// Returns the session that a connection serves. If there is none, sends `SessionClosed` to the client, and closes
    /// the connection unless it speaks version 1 of the protocol.
    pub(super) fn binding(&mut self, id: ConnectionId) -> Option<SessionBinding> {
        let connection = self.clients.connections.get(id)?;
        if connection.binding.is_some() {
            return connection.binding;
        }
        if connection.version == Some(Version::V1) {
            // Version 1 is the protocol of the Scala library zio-raft, whose clients stop for good at `SessionError`.
            // `NotLeaderAnymore` makes them continue their session instead. They may do that over the same connection,
            // so it stays open.
            let reason = SessionCloseReason::NotLeaderAnymore;
            self.clients
                .send(id, ServerMessage::SessionClosed { reason, leader: self.clients.leader() });
        } else {
            self.close_session(id, SessionCloseReason::SessionError, None);
        }
        None
    }

    pub(super) fn keep_alive(&mut self, id: ConnectionId, timestamp: i64) {
        let Some(binding) = self.binding(id) else { return };
        // A deposed leader must not keep a session alive, nor tell its client that all is well.
        if !self.hears_quorum() {
            return;
        }
        let now = self.deps.driver.now();
        // A client whose session is about to expire gets no response.
        if self.state.sessions.keep_alive(binding.session, id, now) {
            self.clients.send(id, ServerMessage::KeepAliveResponse { timestamp });
        }
    }

    pub(super) fn command(
        &mut self,
        id: ConnectionId,
        request: RequestId,
        lowest_pending: RequestId,
        payload: Vec<u8>,
        parent: Option<ParentSpan>,
    ) {
        let Some(binding) = self.command_binding(id, lowest_pending) else { return };
        let SessionBinding { session, generation } = binding;
        let command = CommandId::InSession(request);
        let bytes = payload.len();
        if let Err(outcome) = self.check_command(id, bytes) {
            return self.clients.refuse_command(id, command, outcome);
        }
        let operation = Operation::Command {
            header: CommandHeader { session, generation, request, lowest_pending },
            payload,
        };
        let traced = self.deps.monitor.traced_call(parent);
        self.push_command(id, command, bytes, operation, None, traced);
    }

    /// Checks that a client may send a command of this size, with a session or an idempotency key.
    pub(super) fn check_command(&self, id: ConnectionId, bytes: usize) -> Result<(), Outcome> {
        if !self.clients.has_right(id, |caller| caller.may_command) {
            return Err(Outcome::Forbidden);
        }
        if bytes > COMMAND_BYTES_MAX { Err(TOO_LARGE) } else { Ok(()) }
    }

    /// Voids a request id: its command will never run, unless it has run already. A void is queued like a command.
    pub(super) fn void(&mut self, id: ConnectionId, request: RequestId, lowest_pending: RequestId) {
        let Some(binding) = self.command_binding(id, lowest_pending) else { return };
        let SessionBinding { session, generation } = binding;
        let operation =
            Operation::Void(CommandHeader { session, generation, request, lowest_pending });
        self.push_command(id, CommandId::InSession(request), 0, operation, None, None);
    }

    /// Like [`Self::binding`]. Also notes that the client will repeat no command before `lowest_pending`, so that a
    /// refused one among them no longer blocks its later commands.
    fn command_binding(
        &mut self,
        id: ConnectionId,
        lowest_pending: RequestId,
    ) -> Option<SessionBinding> {
        self.clients.connections.get_mut(id)?.has_outcomes_before(lowest_pending);
        self.binding(id)
    }

    /// Returns true if the disks have no room for a command of this size. If this node's disk is full, no command fits.
    /// If this disk, or those of a majority, are only nearly full (`lacks_space`), small commands still do.
    fn lacks_space_for(&self, bytes: usize) -> bool {
        self.deps.reserve.is_full() || (self.lacks_space && bytes > SMALL_COMMAND_BYTES)
    }

    /// Queues a command for the log. Refuses it if the disks are full, or if too many commands are pending. `bytes` is
    /// the size of its payload.
    pub(super) fn push_command(
        &mut self,
        id: ConnectionId,
        command: CommandId,
        bytes: usize,
        operation: Operation,
        name: Option<RequestName>,
        traced: Option<Box<TracedCall>>,
    ) {
        // A session's commands must run in order. So after `refuse_command`, its later commands are refused too, until
        // the client has sent this one again.
        if self.lacks_space_for(bytes) {
            return self.clients.refuse_command(id, command, DISK_FULL);
        }
        // If `admit_command` refuses, it blocks the later commands itself, so only the response is left to send.
        if !self.clients.connections.admit_command(id, command, bytes) {
            return self.clients.respond(id, command, None, OVERLOADED);
        }
        let arrived_at = self.deps.driver.now();
        let requester = Requester::Command { connection: id, command, bytes, arrived_at };
        self.push_for_client(id, operation, requester, name, traced);
    }

    /// Handles a client's acknowledgement of the module's requests up to `up_to`.
    pub(super) fn acknowledge(&mut self, id: ConnectionId, up_to: RequestId) {
        let Some(SessionBinding { session, generation }) = self.binding(id) else { return };
        // An acknowledgement that covers no further request stays out of the log.
        if self.state.sessions.admit_acknowledgement(session, id, up_to) {
            let operation = Operation::Acknowledge { session, generation, up_to };
            let requester = Requester::Acknowledgement { session };
            self.push_for_client(id, operation, requester, None, None);
            // The client has room for more requests now, even before the acknowledgement is applied.
            self.send_requests(session);
        }
    }

    /// Handles a client's request to close its session.
    pub(super) fn close(&mut self, id: ConnectionId) {
        let Some(SessionBinding { session, generation }) = self.binding(id) else { return };
        if let Some(connection) = self.clients.connections.get_mut(id)
            && !connection.is_closing
        {
            connection.is_closing = true;
            let operation = Operation::CloseSession { session, generation };
            let requester = Requester::CloseSession { connection: id };
            self.push_for_client(id, operation, requester, None, None);
        }
    }
}
