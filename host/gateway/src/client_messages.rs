//! Messages from clients: requests for a session, commands, queries, and acknowledgements.

use bytes::Bytes;
use quorate_core::entry::{CommandHeader, NewSession, Operation, RequestNumbering};
use quorate_core::query;
use quorate_core::records::{CLIENT_CAPABILITY, RESERVED_CAPABILITIES};
use quorate_core::state::{Fault, StateView};
use quorate_protocol::limits::COMMAND_BYTES_MAX;
use quorate_protocol::v2::{
    ClientMessage, Consistency, Outcome, ReceivedRequest, RejectReason, Revision, ServerMessage,
    SessionCloseReason,
};
use quorate_protocol::{
    Capabilities, CreationKey, DecodeError, Nonce, RequestId, SessionId, SessionSecret, Version,
};
use quorate_runtime::metrics::{Reason, Slug};

use super::batcher::{QueuedOperation, Requester};
use super::client_socket::{Caller, ConnectionId};
use super::connections::{CommandId, SessionBinding};
use super::queries::PendingQuery;
use super::reads::PendingRead;
use super::replies::{DISK_FULL, OVERLOADED};
use super::topology::Topology;
use super::wire::{self, Correlation, Request};
use super::{Gateway, Role};

/// A larger command is refused while the disks are nearly full. Commands that free space are small.
const SMALL_COMMAND_BYTES: usize = 16 << 10;

impl Gateway {
    pub(super) fn handle_message(&mut self, id: ConnectionId, frame: &Bytes) {
        let Some(connection) = self.connections.get_mut(id) else {
            return;
        };
        connection.heard_at = self.deps.driver.now();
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
            return self.close_session(id, SessionCloseReason::ProtocolError, None);
        }
        connection.version = Some(version);
        match wire::decode(version, frame) {
            Ok(Some(Request::Message(message))) => self.handle_request(id, message),
            Ok(Some(Request::QueryV1 { correlation, payload })) => {
                self.query(id, Correlation::V1(correlation), Consistency::Linearizable, payload);
            }
            Ok(None) => {}
            Err(error) => self.refuse_frame(id, &error),
        }
    }

    fn refuse_frame(&mut self, id: ConnectionId, error: &DecodeError) {
        self.count_refused(id, "undecodable", error);
        self.close_session(id, SessionCloseReason::ProtocolError, None);
    }

    fn count_refused(&self, id: ConnectionId, reason: &'static str, why: &dyn std::fmt::Display) {
        let label = Reason { reason: Slug(reason) };
        self.deps.metrics.client_messages_refused.get_or_create(&label).inc();
        if let Some(dropped) = self.log_limit.admit(self.deps.driver.now()) {
            let remote = self.connections.get(id).map(|connection| connection.remote.as_str());
            tracing::warn!(remote, dropped, "refused a message from a client: {why}");
        }
    }

    fn handle_request(&mut self, id: ConnectionId, message: ClientMessage) {
        match message {
            ClientMessage::CreateSession { nonce, .. }
            | ClientMessage::ContinueSession { nonce, .. } => self.open_session(id, nonce, message),
            ClientMessage::KeepAlive { timestamp } => self.keep_alive(id, timestamp),
            ClientMessage::Command { request, lowest_pending, payload } => {
                self.command(id, request, lowest_pending, payload);
            }
            ClientMessage::Void { request, lowest_pending } => {
                self.void(id, request, lowest_pending);
            }
            ClientMessage::Acknowledge { up_to } => self.acknowledge(id, up_to),
            ClientMessage::CloseSession => self.close(id),
            ClientMessage::Query { correlation, consistency, payload } => {
                self.query(id, Correlation::V2(correlation), consistency, payload);
            }
            ClientMessage::TopologyRequest { nonce } => self.answer_topology(id, nonce),
            ClientMessage::KeyedCommand { .. } => self.keyed_command(id, message),
            ClientMessage::ActFor { client } => self.act_for(id, client),
        }
    }

    /// Answers a request for the topology, with which the client may also announce its revision.
    fn answer_topology(&mut self, id: ConnectionId, mut nonce: Nonce) {
        if let Some(revision) = Revision::of_client(nonce)
            && let Some(connection) = self.connections.get_mut(id)
        {
            connection.revision = revision;
            nonce = Revision::NEWEST.answer();
        }
        let Topology { leader, members } = self.topology();
        self.send(id, ServerMessage::Topology { nonce, leader, members });
    }

    pub(super) fn disconnected(&mut self, id: ConnectionId) {
        let Some(connection) = self.connections.remove(id) else {
            return;
        };
        if connection.opening.is_some() {
            self.reads.remove_opening(id);
        }
        for QueuedOperation { operation, requester } in self.batcher.remove(id) {
            match requester {
                Requester::Command { bytes, .. } => self.connections.command_done(id, bytes),
                // A client may disconnect right after it closed its session or acknowledged a
                // request. If there is no room, the session expires, and the request is sent again.
                Requester::CloseSession { .. } | Requester::Acknowledgement { .. }
                    if self.batcher.has_internal_room() =>
                {
                    self.batcher.push_internal(operation, requester);
                }
                _ => {}
            }
        }
        if let Some(binding) = connection.binding
            && let Role::Leader(leader) = &mut self.role
        {
            leader.sessions.unbind(binding.session, id);
        }
    }

    /// Returns the session that a connection serves. If there is none, tells the client.
    fn binding(&mut self, id: ConnectionId) -> Option<SessionBinding> {
        let connection = self.connections.get(id)?;
        if !matches!(self.role, Role::Leader(_)) {
            self.close_session(id, SessionCloseReason::NotLeaderAnymore, self.other_leader());
            return None;
        }
        if connection.binding.is_some() {
            return connection.binding;
        }
        if connection.version == Some(Version::V1) {
            // SessionError would end zio-raft's clients. NotLeaderAnymore makes them continue their
            // session, perhaps over the same connection, so it stays open.
            let reason = SessionCloseReason::NotLeaderAnymore;
            self.send(id, ServerMessage::SessionClosed { reason, leader: self.leader() });
        } else {
            self.close_session(id, SessionCloseReason::SessionError, None);
        }
        None
    }
}

/// Requests for a session.
impl Gateway {
    /// Creates or continues a session, as `message` requests.
    fn open_session(&mut self, id: ConnectionId, nonce: Nonce, message: ClientMessage) {
        let Some(connection) = self.connections.get_mut(id) else {
            return;
        };
        if let Some(newest) = &mut connection.opening {
            // The answer to the earlier request has the nonce of this one. zio-raft's clients ignore
            // answers with an older nonce.
            *newest = nonce;
            return;
        }
        if let ClientMessage::CreateSession { capabilities, .. } = &message
            && let Err(problem) = check_capabilities(capabilities)
        {
            return self.reject(id, nonce, RejectReason::InvalidCapabilities, problem);
        }
        if matches!(self.role, Role::TakingOver) {
            // The client gets its session as soon as this node serves.
            return self.open_after_read_index(id, nonce, message);
        }
        if !matches!(self.role, Role::Leader(_)) || !self.hears_quorum() {
            return self.redirect_client(id, nonce);
        }
        match message {
            ClientMessage::ContinueSession { session, secret, received, .. } => {
                if self.check_claim(id, session, secret, received).is_ok() {
                    self.continue_session(id, nonce, session);
                } else if self.unknown_session_limit.admit(self.deps.driver.now()).is_some() {
                    self.open_after_read_index(id, nonce, message);
                } else {
                    self.reject(id, nonce, RejectReason::Overloaded, "busy".to_owned());
                }
            }
            ClientMessage::CreateSession { creation_key, timeout_ms, capabilities, .. } => {
                self.create_session(id, nonce, creation_key, timeout_ms, capabilities);
            }
            _ => {}
        }
    }

    fn open_after_read_index(&mut self, id: ConnectionId, nonce: Nonce, message: ClientMessage) {
        if let Some(connection) = self.connections.get_mut(id) {
            connection.opening = Some(nonce);
            self.reads.push(PendingRead::OpenSession { connection: id, nonce, message });
        }
    }

    /// Creates or continues a session after a ReadIndex. A session that this node does not know now
    /// does not exist.
    pub(super) fn open_confirmed_session(
        &mut self,
        id: ConnectionId,
        nonce: Nonce,
        message: ClientMessage,
    ) {
        let nonce = self.opening_ended(id, nonce);
        let ClientMessage::ContinueSession { session, secret, received, .. } = message else {
            return self.open_session(id, nonce, message);
        };
        match self.check_claim(id, session, secret, received) {
            Ok(()) => self.continue_session(id, nonce, session),
            Err(reason) => {
                self.reject(id, nonce, reason, String::new());
                self.deps.client_socket.close(id);
            }
        }
    }

    /// Ends the request for a session that came with `nonce`. Returns the nonce for the answer, which
    /// is that of the newest repetition.
    pub(super) fn opening_ended(&mut self, id: ConnectionId, nonce: Nonce) -> Nonce {
        let connection = self.connections.get_mut(id);
        connection.and_then(|connection| connection.opening.take()).unwrap_or(nonce)
    }

    fn create_session(
        &mut self,
        id: ConnectionId,
        nonce: Nonce,
        creation_key: CreationKey,
        timeout_ms: u32,
        Capabilities(mut capabilities): Capabilities,
    ) {
        if self.deps.reserve.is_full() {
            let message = "the disk is full".to_owned();
            return self.reject(id, nonce, RejectReason::Overloaded, message);
        }
        let Some(connection) = self.connections.get(id) else { return };
        if let Some(caller) = &connection.caller
            && let Err(problem) = caller.check_session(capabilities.keys().map(String::as_str))
        {
            return self.reject(id, nonce, RejectReason::InvalidCapabilities, problem);
        }
        let version = connection.version;
        let client = self.client_name(id);
        let creation_key = hash_of_key(creation_key, client.as_deref());
        capabilities.extend(client.map(|name| (CLIENT_CAPABILITY.to_owned(), name)));
        let (sequence, secret) = match version {
            Some(Version::V1) => (RequestNumbering::Any, SessionSecret::NONE),
            _ => (RequestNumbering::Consecutive, SessionSecret(self.deps.driver.random())),
        };
        let uuid = uuid::Builder::from_random_bytes(self.deps.driver.random()).into_uuid();
        let operation = Operation::CreateSession(NewSession {
            session: SessionId(uuid.into_bytes()),
            creation_key,
            secret_hash: hash_of_secret(&secret),
            timeout_ms,
            numbering: sequence,
            capabilities,
        });
        let requester = Requester::CreateSession { connection: id, nonce, secret };
        self.push_opening(id, nonce, operation, requester);
    }

    fn continue_session(&mut self, id: ConnectionId, nonce: Nonce, session: SessionId) {
        if let Some(caller) = self.connections.get(id).and_then(|it| it.caller.as_ref()) {
            match caller.check_existing_session(&*self.deps.state.view(), session) {
                Ok(Ok(())) => {}
                Ok(Err(problem)) => {
                    return self.reject(id, nonce, RejectReason::InvalidCapabilities, problem);
                }
                Err(fault) => return self.deps.consensus.fail(fault),
            }
        }
        let requester = Requester::ContinueSession { connection: id, nonce, session };
        self.push_opening(id, nonce, Operation::ContinueSession { session }, requester);
    }

    fn push_opening(
        &mut self,
        id: ConnectionId,
        nonce: Nonce,
        operation: Operation,
        requester: Requester,
    ) {
        if let Some(connection) = self.connections.get_mut(id) {
            connection.opening = Some(nonce);
            self.batcher.push(id, QueuedOperation { operation, requester });
        }
    }

    /// Checks that a client may continue a session.
    fn check_claim(
        &self,
        id: ConnectionId,
        session: SessionId,
        secret: SessionSecret,
        received: Option<ReceivedRequest>,
    ) -> Result<(), RejectReason> {
        let unknown = Err(RejectReason::SessionExpired);
        let Role::Leader(leader) = &self.role else {
            return unknown;
        };
        if leader.sessions.get(session).is_none() {
            return unknown;
        }
        let client = self.client_name(id);
        let view = self.deps.state.view();
        check_claim(&*view, client.as_deref(), session, secret, received).unwrap_or_else(|fault| {
            self.deps.consensus.fail(fault);
            unknown
        })
    }
}

/// Requests within a session.
impl Gateway {
    fn keep_alive(&mut self, id: ConnectionId, timestamp: i64) {
        let Some(binding) = self.binding(id) else { return };
        // A deposed leader must not keep a session alive, nor tell its client that all is well.
        if !self.hears_quorum() {
            return;
        }
        let now = self.deps.driver.now();
        // A client whose session is about to expire gets no response.
        if let Role::Leader(leader) = &mut self.role
            && leader.sessions.keep_alive(binding.session, id, now)
        {
            self.send(id, ServerMessage::KeepAliveResponse { timestamp });
        }
    }

    fn command(
        &mut self,
        id: ConnectionId,
        request: RequestId,
        lowest_pending: RequestId,
        payload: Vec<u8>,
    ) {
        let Some(binding) = self.command_binding(id, request, lowest_pending) else { return };
        let SessionBinding { session, generation } = binding;
        let (command, bytes) = (CommandId::InSession(request), payload.len());
        if let Err(outcome) = self.check_command(id, bytes) {
            return self.refuse_command(id, command, outcome);
        }
        let operation = Operation::Command {
            header: CommandHeader { session, generation, request, lowest_pending },
            payload,
        };
        self.push_command(id, command, bytes, operation);
    }

    /// Checks that a client may send a command of this size, with a session or an idempotency key.
    pub(super) fn check_command(&self, id: ConnectionId, bytes: usize) -> Result<(), Outcome> {
        if !self.has_right(id, |caller| caller.may_command) {
            return Err(Outcome::Forbidden);
        }
        if bytes > COMMAND_BYTES_MAX { Err(too_large()) } else { Ok(()) }
    }

    /// Voids a request id. A void waits for its turn like a command.
    fn void(&mut self, id: ConnectionId, request: RequestId, lowest_pending: RequestId) {
        let Some(binding) = self.command_binding(id, request, lowest_pending) else { return };
        let SessionBinding { session, generation } = binding;
        let operation =
            Operation::Void(CommandHeader { session, generation, request, lowest_pending });
        self.push_command(id, CommandId::InSession(request), 0, operation);
    }

    pub(super) fn has_right(&self, id: ConnectionId, right: fn(&Caller) -> bool) -> bool {
        let connection = self.connections.get(id);
        connection.is_some_and(|connection| connection.caller.as_ref().is_none_or(right))
    }

    fn command_binding(
        &mut self,
        id: ConnectionId,
        request: RequestId,
        lowest_pending: RequestId,
    ) -> Option<SessionBinding> {
        let connection = self.connections.get_mut(id)?;
        if connection.version == Some(Version::V2) && !matches!(self.role, Role::Leader(_)) {
            let outcome = Outcome::NotLeader { leader: self.other_leader() };
            self.respond(id, CommandId::InSession(request), None, outcome);
            return None;
        }
        connection.has_outcomes_before(lowest_pending);
        self.binding(id)
    }

    /// Returns true if the disks have no room for a command of this size.
    fn lacks_space_for(&self, bytes: usize) -> bool {
        self.deps.reserve.is_full() || (self.lacks_space && bytes > SMALL_COMMAND_BYTES)
    }

    pub(super) fn push_command(
        &mut self,
        id: ConnectionId,
        command: CommandId,
        bytes: usize,
        operation: Operation,
    ) {
        if self.lacks_space_for(bytes) {
            return self.refuse_command(id, command, DISK_FULL);
        }
        if !self.connections.admit_command(id, command, bytes) {
            return self.respond(id, command, None, OVERLOADED);
        }
        let arrived_at = self.deps.driver.now();
        let requester = Requester::Command { connection: id, command, bytes, arrived_at };
        self.batcher.push(id, QueuedOperation { operation, requester });
    }

    fn acknowledge(&mut self, id: ConnectionId, up_to: RequestId) {
        // The client repeats it at the leader.
        if !matches!(self.role, Role::Leader(_)) {
            return;
        }
        let Some(SessionBinding { session, generation }) = self.binding(id) else { return };
        if let Role::Leader(leader) = &mut self.role
            && leader.sessions.admit_acknowledgement(session, id, up_to)
        {
            let operation = Operation::Acknowledge { session, generation, up_to };
            let requester = Requester::Acknowledgement { session };
            self.batcher.push(id, QueuedOperation { operation, requester });
        }
    }

    fn close(&mut self, id: ConnectionId) {
        if !matches!(self.role, Role::Leader(_)) {
            return;
        }
        let Some(SessionBinding { session, generation }) = self.binding(id) else { return };
        if let Some(connection) = self.connections.get_mut(id)
            && !connection.is_closing
        {
            connection.is_closing = true;
            let operation = Operation::CloseSession { session, generation };
            let requester = Requester::CloseSession { connection: id };
            self.batcher.push(id, QueuedOperation { operation, requester });
        }
    }

    /// Queues a query. It needs no session, and a stale one needs no leader.
    fn query(
        &mut self,
        id: ConnectionId,
        correlation: Correlation,
        consistency: Consistency,
        payload: Vec<u8>,
    ) {
        let is_stale = consistency == Consistency::Stale;
        let Some(connection) = self.connections.get(id) else { return };
        let binding = if is_stale || connection.version == Some(Version::V2) {
            connection.binding
        } else {
            let Some(binding) = self.binding(id) else { return };
            Some(binding)
        };
        if !is_stale && !matches!(self.role, Role::Leader(_)) {
            let outcome = Outcome::NotLeader { leader: self.other_leader() };
            return self.deps.respond_to_query(id, correlation, 0, outcome);
        }
        if !self.has_right(id, |caller| caller.may_query) {
            return self.deps.respond_to_query(id, correlation, 0, Outcome::Forbidden);
        }
        let bytes = payload.len();
        if bytes > COMMAND_BYTES_MAX {
            return self.deps.respond_to_query(id, correlation, 0, too_large());
        }
        if !self.connections.admit_query(id, bytes) {
            return self.deps.respond_to_query(id, correlation, 0, OVERLOADED);
        }
        let session = binding.map(|binding| binding.session);
        let arrived_at = self.deps.driver.now();
        let client = self.client_name(id);
        let query =
            PendingQuery { connection: id, session, client, correlation, payload, arrived_at };
        if is_stale {
            self.queries.push(query);
        } else {
            self.reads.push(PendingRead::Query(query));
        }
    }
}

fn too_large() -> Outcome {
    Outcome::TooLarge { bytes_max: u32::try_from(COMMAND_BYTES_MAX).unwrap_or(u32::MAX) }
}

/// Checks the capabilities that a client has chosen.
fn check_capabilities(capabilities: &Capabilities) -> Result<(), String> {
    if let Some(key) = capabilities.0.keys().find(|key| key.starts_with(RESERVED_CAPABILITIES)) {
        return Err(format!("{key:?} begins with {RESERVED_CAPABILITIES:?}, which is reserved"));
    }
    capabilities.check().map_err(|error| error.to_string())
}

/// Checks that a session exists and belongs to the client, that the client knows its secret, and that
/// this cluster has sent the request that the client received last.
pub(super) fn check_claim(
    state: &dyn StateView,
    client: Option<&str>,
    session: SessionId,
    secret: SessionSecret,
    received: Option<ReceivedRequest>,
) -> Result<Result<(), RejectReason>, Fault> {
    let Some((profile, progress)) = query::session(state, session)? else {
        return Ok(Err(RejectReason::SessionExpired));
    };
    let owner = profile.client();
    if owner.is_some() && owner != client {
        return Ok(Err(RejectReason::SessionExpired));
    }
    // Compare the hashes as secrets: that takes the same time wherever they differ. A session that
    // was created by a version-1 client has no secret.
    let expected = SessionSecret(profile.secret_hash);
    if !expected.is_none() && expected != SessionSecret(hash_of_secret(&secret)) {
        return Ok(Err(RejectReason::SessionExpired));
    }
    // Requests below this one were acknowledged, so this cluster has sent them.
    let unacknowledged = progress.first_unacknowledged();
    let Some(received) = received.filter(|received| received.request >= unacknowledged) else {
        return Ok(Ok(()));
    };
    let sent = query::outbox(state, session, received.request, 1, 1)?;
    let is_known = sent.iter().any(|sent| sent.created_ms() == received.created_at);
    Ok(if is_known { Ok(()) } else { Err(RejectReason::HistoryLost) })
}

/// Hashes a secret for the log and the data. No secret becomes zeros.
fn hash_of_secret(secret: &SessionSecret) -> [u8; 32] {
    if secret.is_none() {
        return [0; 32];
    }
    *blake3::hash(&secret.0).as_bytes()
}

/// Hashes a creation key for the log and the data, because a client with the key gets the session.
/// Two clients with the same key get different hashes. No key becomes zeros.
fn hash_of_key(key: CreationKey, client: Option<&str>) -> CreationKey {
    if key.0 == [0; 16] { key } else { CreationKey(key_of_client(key.0, client)) }
}

/// Hashes a key that a client has chosen, so that another client with the same key gets another hash.
pub(super) fn key_of_client(key: [u8; 16], client: Option<&str>) -> [u8; 16] {
    let client = client.unwrap_or_default();
    let mut hash = [0; 16];
    let hashed = blake3::hash(&[&key, client.as_bytes()].concat());
    hash.copy_from_slice(&hashed.as_bytes()[..16]);
    hash
}
