//! Simulated clients, which number and repeat their commands as real clients do.
//!
//! These methods of [`SimMachine`] each turn an action of a client into a log entry, and apply it. A *request* goes
//! the other way: it is a message from the module to a client, and is kept until the client acknowledges it.
//!
//! A [`SimResult`] is two nested results. The *inner error* is a [`Failure`] that the client receives. The outer error
//! is a [`Problem`]: the module has broken a rule, or the simulation itself has failed.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::apply::{Skip, SkipScope};
use quorate_core::entry::{
    CommandHeader, KeyedCommandHeader, NewSession, Operation, RequestNumbering,
};
use quorate_core::module_input::tag;
use quorate_core::query;
use quorate_core::result::{OperationResult, Refusal, Response};
use quorate_guest::SessionId;
use quorate_protocol::v2::KeyLifetime;
use quorate_protocol::{CreationKey, Generation, RequestId};

use super::{AppliedOperation, SimMachine, SimResult};
use crate::failure::{Failure, ModuleError, Problem};

/// State of a client for its session.
#[derive(Debug, Clone)]
pub(super) struct Client {
    /// Grows with each new connection of the session. Commands from an older connection are refused.
    generation: Generation,
    /// Id of the last command, or 0 before the first one.
    last_id: u64,
    /// Payload of the last command.
    last_command: Vec<u8>,
    /// Silence after which the session expires, in microseconds.
    pub(super) timeout_us: u64,
    /// Replicated time at which the client disconnected, in microseconds. `None` while it is
    /// connected.
    pub(super) silent_since_us: Option<u64>,
}

/// Way in which a session ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// The client was silent for longer than the session's timeout.
    Expired,
    /// The client closed the session.
    ClosedByClient,
    /// The session expired, but `Module::session_expired` is not called. This happens if an
    /// operator tells the nodes to skip a call that crashes them.
    Lost,
}

/// An unacknowledged request to a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// Number of the request in its session, from 1.
    pub id: u64,
    /// The encoded request.
    pub payload: Vec<u8>,
}

/// Converts the id that modules use to the type that `core` uses. [`guest_id`] does the reverse.
pub(super) fn protocol_id(session: SessionId) -> quorate_protocol::SessionId {
    quorate_protocol::SessionId(session.to_bytes())
}

pub(super) fn guest_id(session: quorate_protocol::SessionId) -> SessionId {
    SessionId::from_bytes(session.0)
}

impl SimMachine {
    /// Creates a session. Without a timeout, it gets the default of the cluster. The limits of the
    /// cluster also restrict the timeout.
    ///
    /// # Errors
    /// The inner error if the module or the cluster refuses the session.
    pub fn create_session(
        &mut self,
        capabilities: &BTreeMap<String, String>,
        timeout: Option<Duration>,
    ) -> SimResult<SessionId> {
        let id = self.unused_session_id()?;
        // 0 asks for the default timeout, so a given timeout is at least 1 ms.
        let timeout_ms = match timeout {
            None => 0,
            Some(timeout) => u32::try_from(timeout.as_millis().max(1)).unwrap_or(u32::MAX),
        };
        let mut applied = self.apply(Operation::CreateSession(NewSession {
            session: protocol_id(id),
            creation_key: CreationKey(id.to_bytes()),
            // Any value works, because a simulated client never has to show its secret.
            secret_hash: [1; 32],
            timeout_ms,
            numbering: RequestNumbering::Consecutive,
            capabilities: capabilities.clone(),
        }))?;
        Ok(match applied.result() {
            OperationResult::Created { generation, timeout_ms, .. } => {
                // The module may have closed the session in its hook for new sessions. Then no client is kept.
                if self.has_session(id)? {
                    self.clients.insert(id, Client::new(generation, 0, timeout_ms));
                }
                Ok(id)
            }
            OperationResult::Rejected(response) => Err(failure(response, applied.detail())),
            OperationResult::Refused(refusal) => Err(Failure::of_refusal(refusal)),
            other => return Err(unexpected("the creation of a session", &other)),
        })
    }

    /// Numbers sessions from 1, and skips the ids of those that came with a restored snapshot.
    fn unused_session_id(&mut self) -> Result<SessionId, Problem> {
        loop {
            self.sessions_created += 1;
            let id = SessionId::from_bytes(self.sessions_created.to_be_bytes());
            if !self.has_session(id)? {
                return Ok(id);
            }
        }
    }

    /// Sends the next command of a session, and returns the response.
    ///
    /// # Errors
    /// The inner error if the module fails, or if the command is refused.
    pub fn command(&mut self, session: SessionId, payload: &[u8]) -> SimResult<Vec<u8>> {
        let Some(client) = self.client(session)? else {
            return Ok(Err(Failure::NoSession));
        };
        let id = client.last_id + 1;
        let result = self.send(session, id, payload);
        // A refused command did not use its id, so the next command gets the same id.
        let has_run = match &result {
            Ok(response) => !matches!(response, Err(Failure::Refused(_) | Failure::NoSession)),
            Err(problem) => matches!(problem, Problem::Invariant { .. } | Problem::Rule { .. }),
        };
        if has_run && let Some(client) = self.clients.get_mut(&session) {
            client.last_id = id;
            client.last_command = payload.to_vec();
        }
        result
    }

    /// Repeats the last command of a session, as a client does if it received no response. Returns
    /// the stored response, without calling the module.
    ///
    /// # Errors
    /// The same inner error as for the first time. A [`Problem`] if the module was called.
    pub fn command_again(&mut self, session: SessionId) -> SimResult<Vec<u8>> {
        let Some(client) = self.client(session)? else {
            return Ok(Err(Failure::NoSession));
        };
        let id = client.last_id;
        let command = client.last_command;
        let calls_before = self.calls;
        let result = self.send(session, id, &command)?;
        if self.calls != calls_before {
            return Err(Problem::Inconsistent(format!(
                "command {id} of session {session} was executed again"
            )));
        }
        Ok(result)
    }

    /// Sends a command with any id, to test misbehaving clients. The correct id is one higher than that of
    /// the last command.
    ///
    /// # Errors
    /// As [`SimMachine::command`]. The command is refused if its id belongs to another command or
    /// is too high.
    pub fn send(&mut self, session: SessionId, id: u64, payload: &[u8]) -> SimResult<Vec<u8>> {
        let Some(client) = self.connected_client(session)? else {
            return Ok(Err(Failure::NoSession));
        };
        let operation = Operation::Command {
            header: CommandHeader {
                session: protocol_id(session),
                generation: client.generation,
                request: RequestId(id),
                // The client has only one command in flight, so the cluster may forget all earlier responses.
                lowest_pending: RequestId(id),
            },
            payload: payload.to_vec(),
        };
        self.respond(operation)
    }

    /// Sends a command without a session, as a client of the HTTP API does.
    ///
    /// # Errors
    /// As [`SimMachine::command`].
    pub fn command_without_session(&mut self, payload: &[u8]) -> SimResult<Vec<u8>> {
        let payload = payload.to_vec();
        self.keyed_command(|header| Operation::KeyedCommand { header, payload })
    }

    /// Applies a command that has a new idempotency key. `command` builds the operation from its header.
    pub(super) fn keyed_command(
        &mut self,
        command: impl FnOnce(KeyedCommandHeader) -> Operation,
    ) -> SimResult<Vec<u8>> {
        let Some(active) = query::active_module(&*self.state)? else {
            return Ok(Err(Failure::Refused(Refusal::NotReady)));
        };
        // The log index never repeats, so it makes a new idempotency key. The fingerprint is the hash by which a
        // repeat of a request is recognised. This command is never repeated, so any value works.
        let key = u128::from(self.index).to_be_bytes();
        let header = KeyedCommandHeader {
            key,
            lifetime: KeyLifetime::Minutes,
            fingerprint: key,
            module: active.hash,
            session: None,
            client: String::new(),
            position: None,
            link: None,
        };
        self.respond(command(header))
    }

    /// Applies a command, and returns its response.
    fn respond(&mut self, command: Operation) -> SimResult<Vec<u8>> {
        let mut applied = self.apply(command)?;
        Ok(match applied.result() {
            OperationResult::Responded { response, .. } => match response {
                Response::Success(payload) => Ok(payload),
                failed => Err(failure(failed, applied.detail())),
            },
            OperationResult::Refused(refusal) => Err(Failure::of_refusal(refusal)),
            other => return Err(unexpected("a command", &other)),
        })
    }

    /// Acknowledges the requests of a session up to number `up_to`, and deletes them.
    ///
    /// # Errors
    /// The inner error if `Module::request_acknowledged` fails. The requests are deleted anyway.
    pub fn acknowledge(&mut self, session: SessionId, up_to: u64) -> SimResult<()> {
        let Some(client) = self.connected_client(session)? else {
            return Ok(Err(Failure::NoSession));
        };
        let mut applied = self.apply(Operation::Acknowledge {
            session: protocol_id(session),
            generation: client.generation,
            up_to: RequestId(up_to),
        })?;
        match applied.result() {
            OperationResult::Acknowledged { .. } => {
                Ok(hook_result(&applied, tag::REQUEST_ACKNOWLEDGED))
            }
            OperationResult::Refused(refusal) => Ok(Err(Failure::of_refusal(refusal))),
            other => Err(unexpected("an acknowledgement", &other)),
        }
    }

    /// Ends a session.
    ///
    /// # Errors
    /// The inner error if `Module::session_expired` fails. The session has ended anyway.
    pub fn end_session(&mut self, session: SessionId, end: End) -> SimResult<()> {
        let Some(client) = self.client(session)? else {
            return Ok(Err(Failure::NoSession));
        };
        let session = protocol_id(session);
        let generation = client.generation;
        let expire = Operation::ExpireSession { session, generation };
        // Applies the first and only operation of the entry without calling the module.
        let without_module = [Skip { position: 0, scope: SkipScope::Module }];
        let mut applied = match end {
            End::Expired => self.apply(expire)?,
            End::Lost => self.apply_skipping(expire, &without_module)?,
            End::ClosedByClient => self.apply(Operation::CloseSession { session, generation })?,
        };
        match applied.result() {
            OperationResult::Ended(_) => Ok(hook_result(&applied, tag::SESSION_EXPIRED)),
            OperationResult::Refused(refusal) => Ok(Err(Failure::of_refusal(refusal))),
            other => Err(unexpected("the end of a session", &other)),
        }
    }

    /// Disconnects the client of a session. [`SimMachine::advance`] then ends the session after its
    /// timeout, unless the client reconnects before.
    ///
    /// # Errors
    /// The inner error [`Failure::NoSession`].
    pub fn disconnect(&mut self, session: SessionId) -> SimResult<()> {
        if self.client(session)?.is_none() {
            return Ok(Err(Failure::NoSession));
        }
        let now_us = self.now_us;
        if let Some(client) = self.clients.get_mut(&session) {
            client.silent_since_us.get_or_insert(now_us);
        }
        Ok(Ok(()))
    }

    /// Connects the client of a session again.
    ///
    /// # Errors
    /// The inner error [`Failure::NoSession`].
    pub fn reconnect(&mut self, session: SessionId) -> SimResult<()> {
        let mut applied =
            self.apply(Operation::ContinueSession { session: protocol_id(session) })?;
        match applied.result() {
            OperationResult::Continued { generation, last_executed, timeout_ms, .. } => {
                let mut client = Client::new(generation, last_executed.0, timeout_ms);
                // Keep the last command, so that the client can repeat it over the new connection.
                if let Some(old) = self.clients.remove(&session) {
                    client.last_command = old.last_command;
                }
                self.clients.insert(session, client);
                Ok(Ok(()))
            }
            OperationResult::Refused(refusal) => Ok(Err(Failure::of_refusal(refusal))),
            other => Err(unexpected("the return of a session", &other)),
        }
    }

    /// Returns the unacknowledged requests of a session, oldest first. Empty if the session does
    /// not exist.
    ///
    /// # Errors
    /// A [`Problem`] if the simulated data is damaged.
    pub fn requests(&self, session: SessionId) -> Result<Vec<Request>, Problem> {
        let id = protocol_id(session);
        let Some((_, progress)) = query::session(&*self.state, id)? else {
            return Ok(Vec::new());
        };
        let first = progress.first_unacknowledged();
        let requests = query::outbox(&*self.state, id, first, usize::MAX, usize::MAX)?;
        let request = |request: query::OutboxRequest| Request {
            id: request.id.0,
            payload: request.payload.to_vec(),
        };
        Ok(requests.into_iter().map(request).collect())
    }

    /// Returns the ids of all sessions, in order.
    ///
    /// # Errors
    /// A [`Problem`] if the simulated data is damaged.
    pub fn sessions(&self) -> Result<Vec<SessionId>, Problem> {
        let summaries = query::session_summaries(&*self.state)?;
        Ok(summaries.into_iter().map(|(id, _)| guest_id(id)).collect())
    }

    /// Returns true if the session exists.
    ///
    /// # Errors
    /// A [`Problem`] if the simulated data is damaged.
    pub fn has_session(&self, session: SessionId) -> Result<bool, Problem> {
        Ok(query::session(&*self.state, protocol_id(session))?.is_some())
    }

    /// Like [`SimMachine::client`], but first reconnects a client that the test has disconnected.
    fn connected_client(&mut self, session: SessionId) -> Result<Option<Client>, Problem> {
        let is_silent = |client: &Client| client.silent_since_us.is_some();
        if self.clients.get(&session).is_some_and(is_silent) {
            // A refusal means that the session has ended, which `client` reports below.
            let _ = self.reconnect(session)?;
        }
        self.client(session)
    }

    /// Returns a copy of a session's client, or `None` if the session does not exist. A session from a restored
    /// snapshot has no client yet, so this connects one.
    fn client(&mut self, session: SessionId) -> Result<Option<Client>, Problem> {
        if !self.clients.contains_key(&session) {
            if !self.has_session(session)? {
                return Ok(None);
            }
            let _ = self.reconnect(session)?;
        }
        Ok(self.clients.get(&session).cloned())
    }
}

impl Client {
    fn new(generation: Generation, last_id: u64, timeout_ms: u32) -> Self {
        Self {
            generation,
            last_id,
            last_command: Vec::new(),
            timeout_us: u64::from(timeout_ms) * 1000,
            silent_since_us: None,
        }
    }
}

/// Fails if the operation has called the module's hook with this [`tag`], and the hook has failed.
fn hook_result(operation: &AppliedOperation, tag: u8) -> Result<(), Failure> {
    match operation.failure(tag) {
        Some(failure) => Err(failure),
        None => Ok(()),
    }
}

/// Converts a response that is not a success. `detail` describes a trap, for example with the message of a panic.
pub(super) fn failure(response: Response, detail: Option<&str>) -> Failure {
    match response {
        Response::ApplicationError { code, payload } => {
            Failure::Error(ModuleError { code, payload })
        }
        Response::Trapped(trap) => Failure::of_trap(trap, detail),
        // `Void` is the response to an abandoned command. `Success` is listed only to complete the match.
        Response::Success(_) | Response::Void => Failure::Void,
    }
}

/// Returns the problem for a result that `operation` should never have.
pub(super) fn unexpected(operation: &str, result: &OperationResult) -> Problem {
    match result {
        OperationResult::Refused(Refusal::Superseded) => {
            Problem::Inconsistent(format!("{operation} was superseded"))
        }
        other => Problem::Inconsistent(format!("{operation} had the unexpected result {other:?}")),
    }
}
