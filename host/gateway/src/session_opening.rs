//! Requests to create or continue a session.
//!
//! The leader checks such a request, and proposes an operation for it. The client gets its answer when the operation is
//! applied. In two cases, the request first waits for a ReadIndex:
//!
//! - This node is still taking over as the leader.
//! - The session seems not to exist. A deposed leader may lack it, and must not tell the client that it has expired.

use quorate_core::entry::{NewSession, Operation, RequestNumbering};
use quorate_core::query;
use quorate_core::state::{Fault, StateView};
use quorate_layout::names::{CLIENT_CAPABILITY, PLACE_CAPABILITY, RESERVED_PREFIX};
use quorate_layout::place::{ExpectedPlace, WRONG_PLACE};
use quorate_protocol::v2::{ReceivedRequest, RejectReason};
use quorate_protocol::{Capabilities, CreationKey, Nonce, SessionId, SessionSecret, Version};

use super::batcher::Requester;
use super::client_socket::ConnectionId;
use super::clients::Clients;
use super::leader::Leader;
use super::place::{self, PlaceRefusal};
use super::reads::{PendingRead, Reads};
use super::{Gateway, Role};

#[derive(Debug)]
pub(super) enum Opening {
    Create(Creation),
    Continue(Continuation),
}

#[derive(Debug)]
pub(super) struct Creation {
    /// Random bytes that are the same in each repeat of the request, so that a repeat gets the same session.
    pub(super) key: CreationKey,
    pub(super) timeout_ms: u32,
    /// Labels of the session, by which the module can choose among sessions.
    pub(super) capabilities: Capabilities,
}

/// A client's *claim* to an existing session, with which it continues the session over a new connection.
#[derive(Debug, Clone, Copy)]
pub(super) struct Continuation {
    pub(super) session: SessionId,
    pub(super) secret: SessionSecret,
    /// The last request of the module that the client has received.
    pub(super) received: Option<ReceivedRequest>,
}

impl Gateway {
    /// Handles a request of a client. The answer repeats `nonce`, by which the client recognises it.
    pub(super) fn open_session(&mut self, id: ConnectionId, nonce: Nonce, opening: Opening) {
        let Some(connection) = self.clients.connections.get_mut(id) else {
            return;
        };
        if let Some(pending_nonce) = &mut connection.opening {
            // An earlier request of this connection is still pending, and one answer will serve both. That answer needs
            // the newest nonce, because clients that use version 1 of the protocol ignore any other.
            *pending_nonce = nonce;
            return;
        }
        if let Opening::Create(Creation { capabilities, .. }) = &opening
            && let Err(problem) = check_capabilities(capabilities)
        {
            return self.clients.reject(id, nonce, RejectReason::InvalidCapabilities, problem);
        }
        if matches!(self.role, Role::TakingOver) {
            // The client gets its session as soon as this node serves.
            return open_after_read_index(&mut self.clients, &mut self.reads, id, nonce, opening);
        }
        match self.leader().filter(Leader::hears_quorum) {
            Some(mut leader) => leader.open_session(id, nonce, opening),
            None => self.clients.redirect_client(id, nonce),
        }
    }
}

fn open_after_read_index(
    clients: &mut Clients,
    reads: &mut Reads,
    id: ConnectionId,
    nonce: Nonce,
    opening: Opening,
) {
    if let Some(connection) = clients.connections.get_mut(id) {
        connection.opening = Some(nonce);
        reads.push(PendingRead::OpenSession { connection: id, nonce, opening });
    }
}

impl Leader<'_> {
    fn open_session(&mut self, id: ConnectionId, nonce: Nonce, opening: Opening) {
        match opening {
            Opening::Create(creation) => self.create_session(id, nonce, creation),
            Opening::Continue(claim) => {
                if self.verify_claim(id, claim).is_ok() {
                    return self.continue_session(id, nonce, claim.session);
                }
                // The claim seems invalid, but this node may have been deposed, and lack the newest data. So check
                // again after a ReadIndex (`open_confirmed_session`). Such checks are rate-limited.
                let is_admitted =
                    self.state.unknown_sessions.admit(self.deps.driver.now()).is_some();
                if is_admitted {
                    open_after_read_index(self.clients, self.reads, id, nonce, opening);
                } else {
                    self.clients.reject(id, nonce, RejectReason::Overloaded, "busy".to_owned());
                }
            }
        }
    }

    /// Creates or continues a session after a ReadIndex. A session that this node does not know now
    /// does not exist.
    pub(super) fn open_confirmed_session(
        &mut self,
        id: ConnectionId,
        nonce: Nonce,
        opening: Opening,
    ) {
        // The client may have repeated its request meanwhile. The answer must then have the newest nonce.
        let nonce = self.clients.opening_ended(id, nonce);
        match opening {
            Opening::Create(creation) if self.hears_quorum() => {
                self.create_session(id, nonce, creation);
            }
            Opening::Create(_) => self.clients.redirect_client(id, nonce),
            Opening::Continue(claim) => match self.verify_claim(id, claim) {
                Ok(()) => self.continue_session(id, nonce, claim.session),
                Err(reason) => {
                    self.clients.reject(id, nonce, reason, String::new());
                    self.deps.client_socket.close(id);
                }
            },
        }
    }

    fn has_revoked_key(&self, id: ConnectionId) -> bool {
        let connection = self.clients.connections.get(id);
        connection.is_some_and(|connection| self.clients.revoked.has_key_of(connection))
    }

    fn reject_revoked_key(&self, id: ConnectionId, nonce: Nonce) {
        // The protocol has no reason of its own for missing rights, so they count as invalid capabilities.
        let message = "the key of the client is revoked".to_owned();
        self.clients.reject(id, nonce, RejectReason::InvalidCapabilities, message);
    }

    /// Checks that the client may have a new session, and queues the operation.
    fn create_session(&mut self, id: ConnectionId, nonce: Nonce, mut creation: Creation) {
        if self.has_revoked_key(id) {
            return self.reject_revoked_key(id, nonce);
        }
        if self.deps.reserve.is_full() {
            let message = "the disk is full".to_owned();
            return self.clients.reject(id, nonce, RejectReason::Overloaded, message);
        }
        let Some(connection) = self.clients.connections.get(id) else { return };
        let capabilities = &mut creation.capabilities;
        // A connection has a `caller` only if its client has proven its identity. The caller holds the rights of that
        // client.
        if let Some(caller) = &connection.caller
            && let Err(problem) = caller.check_session(capabilities.0.keys().map(String::as_str))
        {
            return self.clients.reject(id, nonce, RejectReason::InvalidCapabilities, problem);
        }
        let place = match take_place(capabilities) {
            Ok(place) => place,
            Err(problem) => {
                return self.clients.reject(id, nonce, RejectReason::InvalidCapabilities, problem);
            }
        };
        match place::check_stored(place, &*self.deps.state.view()) {
            Ok(Ok(())) => {}
            Ok(Err(refusal)) => return self.reject_place(id, nonce, refusal),
            Err(fault) => return self.deps.consensus.fail(fault),
        }
        let version = connection.version;
        self.queue_new_session(id, nonce, version, creation, place);
    }

    /// Generates the id and the secret of a session that has passed all checks, and queues the operation.
    fn queue_new_session(
        &mut self,
        id: ConnectionId,
        nonce: Nonce,
        version: Option<Version>,
        creation: Creation,
        place: Option<ExpectedPlace>,
    ) {
        let Creation { key, timeout_ms, capabilities: Capabilities(mut capabilities) } = creation;
        let client = self.clients.client_name(id);
        let creation_key = hash_of_creation_key(key, client.as_deref());
        // Record the authenticated client as the owner of the session. Only the owner can continue it.
        if let Some(name) = client {
            capabilities.insert(CLIENT_CAPABILITY.to_owned(), name);
        }
        // Clients of version 1 have no secret, and may choose their request ids in any order.
        let (numbering, secret) = match version {
            Some(Version::V1) => (RequestNumbering::Any, SessionSecret::NONE),
            _ => (RequestNumbering::Consecutive, SessionSecret(self.deps.driver.random())),
        };
        let uuid = uuid::Builder::from_random_bytes(self.deps.driver.random()).into_uuid();
        let operation = Operation::CreateSession(NewSession {
            session: SessionId(uuid.into_bytes()),
            creation_key,
            secret_hash: hash_of_secret(&secret),
            timeout_ms,
            numbering,
            capabilities,
        });
        let requester = Requester::CreateSession { connection: id, nonce, secret, place };
        self.push_opening(id, nonce, operation, requester);
    }

    pub(super) fn reject_place(&self, id: ConnectionId, nonce: Nonce, refusal: PlaceRefusal) {
        match refusal {
            PlaceRefusal::Wrong(why) => {
                let message = format!("{WRONG_PLACE}{why}");
                self.clients.reject(id, nonce, RejectReason::InvalidCapabilities, message);
            }
            PlaceRefusal::NotYet => {
                let message = "the service is being split".to_owned();
                self.clients.reject(id, nonce, RejectReason::Overloaded, message);
            }
        }
    }

    /// Checks that the client still has the rights for its session, and queues the operation. Call this only after
    /// `verify_claim` has succeeded.
    fn continue_session(&mut self, id: ConnectionId, nonce: Nonce, session: SessionId) {
        if self.has_revoked_key(id) {
            return self.reject_revoked_key(id, nonce);
        }
        let connection = self.clients.connections.get(id);
        if let Some(caller) = connection.and_then(|connection| connection.caller.as_ref()) {
            match caller.check_existing_session(&*self.deps.state.view(), session) {
                Ok(Ok(())) => {}
                Ok(Err(problem)) => {
                    return self.clients.reject(
                        id,
                        nonce,
                        RejectReason::InvalidCapabilities,
                        problem,
                    );
                }
                Err(fault) => return self.deps.consensus.fail(fault),
            }
        }
        let requester = Requester::ContinueSession { connection: id, nonce, session };
        self.push_opening(id, nonce, Operation::ContinueSession { session }, requester);
    }

    /// Queues the operation that creates or continues a session, and marks the client's request as pending.
    fn push_opening(
        &mut self,
        id: ConnectionId,
        nonce: Nonce,
        operation: Operation,
        requester: Requester,
    ) {
        if let Some(connection) = self.clients.connections.get_mut(id) {
            connection.opening = Some(nonce);
            self.push_for_client(id, operation, requester, None, None);
        }
    }

    /// Runs [`check_claim`] for the client of a connection. A fault stops the node.
    fn verify_claim(&self, id: ConnectionId, claim: Continuation) -> Result<(), RejectReason> {
        let unknown = Err(RejectReason::SessionExpired);
        if self.state.sessions.get(claim.session).is_none() {
            return unknown;
        }
        let client = self.clients.client_name(id);
        let view = self.deps.state.view();
        check_claim(&*view, client.as_deref(), claim).unwrap_or_else(|fault| {
            self.deps.consensus.fail(fault);
            unknown
        })
    }
}

/// Checks the capabilities that a client has chosen.
fn check_capabilities(capabilities: &Capabilities) -> Result<(), String> {
    let mut chosen = capabilities.0.keys().filter(|key| *key != PLACE_CAPABILITY);
    if let Some(key) = chosen.find(|key| key.starts_with(RESERVED_PREFIX)) {
        return Err(format!("{key:?} begins with {RESERVED_PREFIX:?}, which is reserved"));
    }
    capabilities.check().map_err(|error| error.to_string())
}

/// Removes the *place* from the capabilities: the partition that the client expects this cluster to be, such as
/// `2 of 4`. Only the gateway checks it, so it reaches neither the log nor the module.
fn take_place(capabilities: &mut Capabilities) -> Result<Option<ExpectedPlace>, String> {
    let Some(text) = capabilities.0.remove(PLACE_CAPABILITY) else { return Ok(None) };
    let place = text.parse::<ExpectedPlace>().map_err(|why| format!("{PLACE_CAPABILITY} {why}"))?;
    Ok(Some(place))
}

/// Checks that a session exists and belongs to the client, that the client knows its secret, and that
/// this cluster has sent the request that the client received last.
///
/// The outer error means that the data cannot be read. The inner one is the reason for the client.
pub(super) fn check_claim(
    state: &dyn StateView,
    client: Option<&str>,
    Continuation { session, secret, received }: Continuation,
) -> Result<Result<(), RejectReason>, Fault> {
    let Some((profile, progress)) = query::session(state, session)? else {
        return Ok(Err(RejectReason::SessionExpired));
    };
    // A wrong owner or secret gets the same answer as a missing session, which does not reveal that the session exists.
    let owner = profile.client();
    if owner.is_some() && owner != client {
        return Ok(Err(RejectReason::SessionExpired));
    }
    // Wrap the hashes in `SessionSecret`, whose comparison takes constant time. A session that
    // was created by a version-1 client has no secret.
    let expected = SessionSecret(profile.secret_hash);
    if !expected.is_none() && expected != SessionSecret(hash_of_secret(&secret)) {
        return Ok(Err(RejectReason::SessionExpired));
    }
    // The module's requests to the client stay in the session's *outbox* until the client acknowledges them. So a
    // request below the first unacknowledged one needs no check: this cluster has sent it.
    if let Some(received) = received
        && received.request >= progress.first_unacknowledged()
        && !is_in_outbox(state, session, received)?
    {
        return Ok(Err(RejectReason::HistoryLost));
    }
    Ok(Ok(()))
}

/// Returns true if the session's outbox has this request, with the same time. Otherwise the cluster has lost history,
/// as after a restore.
fn is_in_outbox(
    state: &dyn StateView,
    session: SessionId,
    received: ReceivedRequest,
) -> Result<bool, Fault> {
    let count = 1;
    // The size does not matter here, because `outbox` returns the first request even if it exceeds this limit.
    let bytes_max = 1;
    let sent = query::outbox(state, session, received.request, count, bytes_max)?;
    Ok(sent.iter().any(|sent| sent.created_ms() == received.created_at))
}

/// Hashes a secret for the log and the data. A missing secret becomes zeros.
fn hash_of_secret(secret: &SessionSecret) -> [u8; 32] {
    if secret.is_none() {
        return [0; 32];
    }
    *blake3::hash(&secret.0).as_bytes()
}

/// Hashes a creation key for the log and the data, because anyone who knows the key gets the session.
/// Two clients with the same key get different hashes. A missing key, which is all zeros, stays as it is.
fn hash_of_creation_key(key: CreationKey, client: Option<&str>) -> CreationKey {
    if key.0 == [0; 16] { key } else { CreationKey(key_of_client(key.0, client)) }
}

/// Hashes a key that a client has chosen, so that two clients with the same key get different hashes.
pub fn key_of_client(key: [u8; 16], client: Option<&str>) -> [u8; 16] {
    let client = client.unwrap_or_default();
    let mut hash = [0; 16];
    let hashed = blake3::hash(&[&key, client.as_bytes()].concat());
    hash.copy_from_slice(&hashed.as_bytes()[..16]);
    hash
}
