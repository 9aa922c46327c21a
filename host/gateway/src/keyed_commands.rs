//! Commands with an idempotency key. They need no session, and nodes send them for clients of the HTTP
//! API.

use quorate_core::entry::{KeyedCommandHeader, Operation};
use quorate_core::module::ModuleHash;
use quorate_core::result::OperationResult;
use quorate_protocol::limits::COMMAND_BYTES_MAX;
use quorate_protocol::v2::{ClientMessage, Outcome, SessionCloseReason};

use super::batcher::{QueuedOperation, Requester};
use super::client_messages::{check_claim, key_of_client, too_large};
use super::client_socket::{Caller, ConnectionId};
use super::entry_results::command_outcome;
use super::replies::{DISK_FULL, OVERLOADED};
use super::{Gateway, Role};

impl Gateway {
    /// Returns the name of the client that uses a connection, if it has one.
    pub(super) fn client_name(&self, id: ConnectionId) -> Option<String> {
        let connection = self.connections.get(id)?;
        match &connection.caller {
            Some(caller) if caller.is_node() => connection.acts_for.clone(),
            caller => caller.as_ref().map(|caller| caller.name.clone()),
        }
    }

    /// Records the client for which a node of the cluster uses a connection.
    pub(super) fn act_for(&mut self, id: ConnectionId, client: String) {
        let connection = self.connections.get_mut(id);
        match connection.filter(|it| it.caller.as_ref().is_some_and(Caller::is_node)) {
            Some(connection) => {
                connection.acts_for = Some(client).filter(|client| !client.is_empty());
            }
            None => self.close_session(id, SessionCloseReason::ProtocolError, None),
        }
    }

    pub(super) fn keyed_command(&mut self, id: ConnectionId, message: ClientMessage) {
        let ClientMessage::KeyedCommand { correlation, .. } = message else { return };
        if let Err(outcome) = self.queue_keyed_command(id, message) {
            self.respond_to_keyed_command(id, correlation, 0, outcome);
        }
    }

    fn queue_keyed_command(
        &mut self,
        id: ConnectionId,
        message: ClientMessage,
    ) -> Result<(), Outcome> {
        let ClientMessage::KeyedCommand {
            correlation,
            key,
            lifetime,
            fingerprint,
            module,
            session,
            payload,
        } = message
        else {
            return Ok(());
        };
        let Role::Leader(leader) = &self.role else {
            return Err(Outcome::NotLeader { leader: self.other_leader() });
        };
        if !self.has_right(id, |caller| caller.may_command) {
            return Err(Outcome::Forbidden);
        }
        let bytes = payload.len();
        if bytes > COMMAND_BYTES_MAX {
            return Err(too_large());
        }
        let client = self.client_name(id);
        // If the session has ended, the command may be a repeat, and `core` still has the response.
        if let Some(claim) = session
            && leader.sessions.get(claim.session).is_some()
        {
            let view = self.deps.state.view();
            let checked = check_claim(&*view, client.as_deref(), claim.session, claim.secret, None);
            match checked {
                Ok(checked) => checked.map_err(|_| Outcome::NoSession)?,
                Err(fault) => {
                    self.deps.consensus.fail(fault);
                    return Err(Outcome::Unknown);
                }
            }
        }
        if self.lacks_space_for(bytes) {
            return Err(DISK_FULL);
        }
        if !self.connections.admit_query(id, bytes) {
            return Err(OVERLOADED);
        }
        let header = KeyedCommandHeader {
            key: key_of_client(key, client.as_deref()),
            lifetime,
            fingerprint,
            module: ModuleHash(module),
            session: session.map(|claim| claim.session),
            client: client.unwrap_or_default(),
        };
        let operation = Operation::KeyedCommand { header, payload };
        let requester = Requester::KeyedCommand { connection: id, correlation, bytes };
        self.batcher.push(id, QueuedOperation { operation, requester });
        Ok(())
    }

    pub(super) fn keyed_command_completed(
        &mut self,
        id: ConnectionId,
        correlation: u64,
        bytes: usize,
        result: &OperationResult,
    ) {
        self.connections.query_done(id, bytes);
        let (index, outcome) = command_outcome(result);
        let index = index.map_or(0, |index| index.get());
        self.respond_to_keyed_command(id, correlation, index, outcome);
    }

    /// Answers a command that was not applied here. With `may_take_effect`, another leader may still
    /// have it in its log.
    pub(super) fn refuse_keyed_command(
        &mut self,
        id: ConnectionId,
        correlation: u64,
        bytes: usize,
        may_take_effect: bool,
    ) {
        self.connections.query_done(id, bytes);
        let outcome = if may_take_effect {
            Outcome::Unknown
        } else if matches!(self.role, Role::Leader(_)) {
            OVERLOADED
        } else {
            Outcome::NotLeader { leader: self.other_leader() }
        };
        self.respond_to_keyed_command(id, correlation, 0, outcome);
    }
}
