//! Commands with an idempotency key. They need no session, and nodes send them for clients of the HTTP
//! API.

use std::time::Duration;

use quorate_core::entry::{KeyedCommandHeader, Operation};
use quorate_core::idempotency::StoredKeys;
use quorate_core::module::ModuleHash;
use quorate_core::state::{Fault, StateView};
use quorate_protocol::v2::{ClientMessage, Outcome, SessionClaim, SessionCloseReason};
use quorate_runtime::drive::Instant;

use super::batcher::Requester;
use super::client_messages::{check_claim, key_of_client};
use super::client_socket::{Caller, ConnectionId};
use super::connections::CommandId;
use super::{Gateway, Role};

const MINUTE: Duration = Duration::from_secs(60);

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
            return;
        };
        let (command, bytes) = (CommandId::Keyed(correlation), payload.len());
        let client = self.client_name(id);
        if let Err(outcome) = self.check_keyed_command(id, bytes, client.as_deref(), session) {
            return self.refuse_command(id, command, outcome);
        }
        let header = KeyedCommandHeader {
            key: key_of_client(key, client.as_deref()),
            lifetime,
            fingerprint,
            module: ModuleHash(module),
            session: session.map(|claim| claim.session),
            client: client.unwrap_or_default(),
        };
        self.push_command(id, command, bytes, Operation::KeyedCommand { header, payload });
    }

    fn check_keyed_command(
        &self,
        id: ConnectionId,
        bytes: usize,
        client: Option<&str>,
        claim: Option<SessionClaim>,
    ) -> Result<(), Outcome> {
        let Role::Leader(leader) = &self.role else {
            return Err(Outcome::NotLeader { leader: self.other_leader() });
        };
        self.check_command(id, bytes)?;
        // If the session has ended, the command may be a repeat, and `core` still has the response.
        let Some(claim) = claim.filter(|claim| leader.sessions.get(claim.session).is_some()) else {
            return Ok(());
        };
        match check_claim(&*self.deps.state.view(), client, claim.session, claim.secret, None) {
            Ok(checked) => checked.map_err(|_| Outcome::NoSession),
            Err(fault) => {
                self.deps.consensus.fail(fault);
                Err(Outcome::Unknown)
            }
        }
    }

    pub(super) fn expire_keys(&mut self, now: Instant) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        if !self.batcher.has_internal_room() || !leader.key_expiry.is_due(now) {
            return;
        }
        match leader.key_expiry.next_operation(&*self.deps.state.view(), now) {
            Ok(Some(operation)) => self.batcher.push_internal(operation, Requester::KeyExpiry),
            Ok(None) => {}
            Err(fault) => self.deps.consensus.fail(fault),
        }
    }
}

/// Drives the [key clock](quorate_core::idempotency) while idempotency keys are stored.
///
/// A new leader begins a new minute, and a late minute counts only once. So at least a minute passes between
/// two steps of the key clock, whichever leaders propose them.
#[derive(Debug)]
pub(super) struct KeyExpiry {
    minute_ends_at: Instant,
    /// More keys may have expired than the last operation has deleted.
    pub(super) may_have_backlog: bool,
}

impl KeyExpiry {
    pub(super) fn new(now: Instant) -> Self {
        Self { minute_ends_at: now + MINUTE, may_have_backlog: true }
    }

    fn is_due(&self, now: Instant) -> bool {
        self.may_have_backlog || now >= self.minute_ends_at
    }

    fn next_operation(
        &mut self,
        state: &dyn StateView,
        now: Instant,
    ) -> Result<Option<Operation>, Fault> {
        let is_minute_over = now >= self.minute_ends_at;
        if is_minute_over {
            self.minute_ends_at = now + MINUTE;
        }
        self.may_have_backlog = false;
        let is_needed = match StoredKeys::of(state)? {
            StoredKeys::None => false,
            StoredKeys::Valid => is_minute_over,
            StoredKeys::Expired => true,
        };
        Ok(is_needed.then_some(Operation::ExpireKeys { minutes: is_minute_over.into() }))
    }
}
