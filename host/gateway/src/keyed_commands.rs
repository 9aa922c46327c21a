//! Commands with an idempotency key. They need no session, and nodes send them for the clients of the HTTP API.
//!
//! `core` stores the response under the key, so a repeat gets the same response and has no second effect. The leader
//! turns such commands into operations, and also proposes the operations that expire old keys.

use std::time::Duration;

use quorate_core::entry::{KeyedCommandHeader, Operation};
use quorate_core::idempotency::StoredKeys;
use quorate_core::module::ModuleHash;
use quorate_core::query;
use quorate_core::state::{Fault, StateView};
use quorate_protocol::v2::{ChainLink, KeyLifetime, Outcome, SequencePosition, SessionClaim};
use quorate_runtime::drive::Instant;

use super::Gateway;
use super::batcher::Requester;
use super::client_socket::ConnectionId;
use super::connections::CommandId;
use super::leader::Leader;
use super::monitor::RequestName;
use super::session_opening::{Continuation, check_claim, key_of_client};
use super::wire::Envelope;

const MINUTE: Duration = Duration::from_secs(60);

/// The fields of [`ClientMessage::KeyedCommand`](quorate_protocol::v2::ClientMessage::KeyedCommand), or of a
/// user's command.
pub(super) struct KeyedCommand {
    pub(super) key: [u8; 16],
    /// Says how long `core` keeps the response.
    pub(super) lifetime: KeyLifetime,
    /// A hash of the command. It reveals a key that is reused for a different command.
    pub(super) fingerprint: [u8; 16],
    /// The hash of the module for which the payload was encoded.
    pub(super) module: [u8; 32],
    /// Set if the client numbers its commands, so that they run in order. These commands form its *sequence*.
    pub(super) position: Option<SequencePosition>,
    pub(super) link: Option<ChainLink>,
    pub(super) sender: KeyedSender,
    pub(super) payload: Vec<u8>,
}

pub(super) enum KeyedSender {
    /// The client of the connection. A *claim* has the id and the secret of a session, in which the command should run.
    Client(Option<SessionClaim>),
    /// A user, described in JSON. The sending node has already mixed the user's id into the idempotency key and the
    /// sequence, so that those of two users cannot collide.
    User(String),
}

impl Gateway {
    /// Queues a command, or refuses it. `correlation` is the number by which the client recognises the response.
    pub(super) fn keyed_command(
        &mut self,
        id: ConnectionId,
        correlation: u64,
        keyed: KeyedCommand,
        Envelope { parent, trace, .. }: Envelope,
    ) {
        let command = CommandId::Keyed(correlation);
        let bytes = keyed.payload.len();
        let Some(mut leader) = self.leader() else {
            return self.clients.respond(id, command, None, self.clients.not_leader());
        };
        let name = trace.map_or(RequestName::Numbered(None, correlation), RequestName::Http);
        let traced = leader.deps.monitor.traced_call(parent);
        match leader.keyed_operation(id, keyed) {
            Ok(operation) => leader.push_command(id, command, bytes, operation, Some(name), traced),
            Err(outcome) => leader.clients.refuse_command(id, command, outcome),
        }
    }
}

impl Leader<'_> {
    /// Returns the operation for the log, or the outcome of a command that is refused.
    fn keyed_operation(
        &mut self,
        id: ConnectionId,
        keyed: KeyedCommand,
    ) -> Result<Operation, Outcome> {
        let KeyedCommand { key, lifetime, fingerprint, module, position, link, sender, payload } =
            keyed;
        self.check_command(id, payload.len())?;
        let mut header = KeyedCommandHeader {
            key,
            lifetime,
            fingerprint,
            module: self.named_module(ModuleHash(module)),
            session: None,
            client: String::new(),
            position,
            link,
        };
        let operation = match sender {
            KeyedSender::Client(claim) => {
                let client = self.clients.client_name(id);
                if let Some(claim) = claim {
                    self.check_session_claim(client.as_deref(), claim)?;
                }
                // Two clients may choose the same key or sequence, so mix the name of the client into the key and into
                // the sequence or chain.
                header.key = key_of_client(key, client.as_deref());
                if let Some(position) = &mut header.position {
                    position.sequence = key_of_client(position.sequence, client.as_deref());
                }
                if let Some(link) = &mut header.link {
                    link.chain = key_of_client(link.chain, client.as_deref());
                }
                header.session = claim.map(|claim| claim.session);
                header.client = client.unwrap_or_default();
                Operation::KeyedCommand { header, payload }
            }
            KeyedSender::User(user) => Operation::UserCommand { header, user, payload },
        };
        Ok(operation)
    }

    /// Replaces a hash of zeros with that of the active module. A client without the right to query cannot ask for it.
    fn named_module(&self, named: ModuleHash) -> ModuleHash {
        if named.0 == [0; 32]
            && let Ok(Some(active)) = query::active_module(&*self.deps.state.view())
        {
            return active.hash;
        }
        named
    }

    /// Checks that the client may use the session that its command names.
    fn check_session_claim(
        &self,
        client: Option<&str>,
        claim: SessionClaim,
    ) -> Result<(), Outcome> {
        if self.state.sessions.get(claim.session).is_none() {
            // The session has ended. But the command may be a repeat whose response `core` still has, so let it pass.
            return Ok(());
        }
        let SessionClaim { session, secret } = claim;
        // The check is the same as for a client that continues its session.
        let continuation = Continuation { session, secret, received: None };
        match check_claim(&*self.deps.state.view(), client, continuation) {
            Ok(checked) => checked.map_err(|_| Outcome::NoSession),
            Err(fault) => {
                self.deps.consensus.fail(fault);
                Err(Outcome::Unknown)
            }
        }
    }

    /// Proposes the expiry of idempotency keys, if it is due.
    pub(super) fn expire_keys(&mut self, now: Instant) {
        if !self.batcher.has_internal_room() || !self.state.key_expiry.is_due(now) {
            return;
        }
        match self.state.key_expiry.next_operation(&*self.deps.state.view(), now) {
            Ok(Some(operation)) => self.batcher.push_internal(operation, Requester::KeyExpiry, now),
            Ok(None) => {}
            Err(fault) => self.deps.consensus.fail(fault),
        }
    }
}

/// Decides when the leader proposes `ExpireKeys`. This operation deletes expired idempotency keys, and advances the
/// [key clock](quorate_core::idempotency), a replicated count of minutes by which the keys age.
///
/// While any keys are stored, the leader advances that clock by one each minute. No key may expire early, so the clock
/// must never run fast: a new leader first waits a full minute, and a leader that is late does not catch up.
#[derive(Debug)]
pub(super) struct KeyExpiry {
    minute_ends_at: Instant,
    /// True if expired keys may be left, because one operation deletes only a limited number, or because this leader is
    /// new.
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
        // One operation deletes only a limited number of keys. So once it has its result, `entry_results.rs` sets this
        // flag again, and the leader looks for more.
        self.may_have_backlog = false;
        let is_needed = match StoredKeys::of(state)? {
            StoredKeys::None => false,
            // No key has expired yet, so the operation would only advance the key clock.
            StoredKeys::Valid => is_minute_over,
            StoredKeys::Expired => true,
        };
        if !is_needed {
            return Ok(None);
        }
        // With 0 minutes, the operation only deletes keys that have already expired.
        let minutes = u32::from(is_minute_over);
        Ok(Some(Operation::ExpireKeys { minutes }))
    }
}
