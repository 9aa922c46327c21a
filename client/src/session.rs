//! State machine of a client, without I/O.
//!
//! The client's task passes in events and the current time. It gets back frames to send, and
//! [`SessionAction`]s. Callers get their results through oneshot channels, which never block.
//!
//! A frame is created only when the connection has room for it. So frames never queue up behind a
//! slow connection, and a command gets its id just when it is sent.
//!
//! To connect, the client makes *attempts*. Each opens a connection to one node, and asks it to create or continue the
//! session. If an attempt fails, the next one follows. [`SessionPhase`] has the states on this way.
//!
//! Once connected, the client sends commands and queries. The module can also send *requests* to the client, which the
//! application must acknowledge. The type [`RequestId`] numbers both the client's commands and the module's requests.
//!
//! `reconnect.rs` has the attempts and the end of the session, and `messages.rs` handles what the nodes send.

mod backoff;
mod commands;
mod confirmations;
mod delivery_tracker;
mod endpoints;
mod keep_alive;
mod late_attempts;
mod messages;
mod node_revision;
mod pending_queries;
mod reconnect;
#[cfg(test)]
mod session_test;

use std::{mem, time::Duration};

use quorate_protocol::{
    Capabilities, CreationKey, Generation, Nonce, RequestId, SessionId, SessionSecret,
    v2::{ClientMessage, ParentSpan},
};
use tokio::{
    sync::{broadcast, oneshot},
    time::Instant,
};

use self::{
    backoff::Backoff,
    commands::{CallReply, Commands},
    confirmations::Confirmations,
    endpoints::Endpoints,
    keep_alive::KeepAlive,
    late_attempts::UnansweredAttempts,
    node_revision::NodeRevision,
    pending_queries::PendingQueries,
    reconnect::{FirstContact, RetryTarget},
};
use crate::{
    AttemptError, CallError, ClientEvent, ClientEventKind, CloseError, ConnectError,
    ConnectionState, SessionEndReason, Topology, TransportError,
    parent_span::{self, OutgoingMessage},
    randomness::{self, Randomness},
    session_deadline::Confirmation,
};

pub(crate) use commands::QueuedCommand;
pub(crate) use delivery_tracker::{DeliveryId, SharedDeliveries, UNACKNOWLEDGED_MAX};
pub(crate) use endpoints::is_endpoint;
pub(crate) use pending_queries::{QueryKind, query_result};

/// Settings of a session. The builder has checked them.
#[derive(Debug, Clone)]
pub(crate) struct SessionConfig {
    pub(crate) endpoints: Vec<String>,
    pub(crate) capabilities: Capabilities,
    /// 0 stands for the cluster's default.
    pub(crate) session_timeout_ms: u32,
    /// Time after which an unanswered command or query is sent again.
    pub(crate) request_timeout: Duration,
    pub(crate) reports_query_ids: bool,
    /// True if the client tries again when the cluster has no room for another session.
    pub(crate) waits_at_sessions_max: bool,
    /// Time limit for each half of an attempt: opening the connection, and getting the session.
    pub(crate) attempt_timeout: Duration,
    /// The session of an earlier process to continue. `None` creates a new session.
    pub(crate) resume: Option<SessionCredentials>,
}

/// Id and secret, which are needed to continue a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SessionCredentials {
    pub(crate) session: SessionId,
    pub(crate) secret: SessionSecret,
}

pub(crate) type ConnectReply = oneshot::Sender<Result<(), ConnectError>>;
pub(crate) type CloseReply = oneshot::Sender<Result<(), CloseError>>;

/// Input of the state machine: a call of a method of the client, an event of the connection, or the timer.
#[derive(Debug)]
pub(crate) enum SessionEvent {
    Connect {
        deadline: Instant,
        reply: ConnectReply,
    },
    /// Send a command.
    Call(QueuedCommand),
    /// Wait again for the outcome of a command that was sent earlier.
    Outcome {
        request_id: RequestId,
        deadline: Instant,
        reply: CallReply,
    },
    Query {
        kind: QueryKind,
        parent: Option<ParentSpan>,
        deadline: Instant,
    },
    /// Count the commands that wait for an outcome.
    Pending {
        reply: oneshot::Sender<usize>,
    },
    Disconnect {
        reply: oneshot::Sender<()>,
    },
    Close {
        deadline: Instant,
        reply: CloseReply,
    },
    /// The application acknowledged a request.
    RequestHandled(DeliveryId),
    ConnectionOpened,
    /// The connection could not be opened, or it ended. `None` if it ended without an error.
    ConnectionLost(Option<TransportError>),
    Received(Vec<u8>),
    TimerFired,
}

impl SessionEvent {
    fn has_parent_span(&self) -> bool {
        match self {
            Self::Call(QueuedCommand { parent, .. }) | Self::Query { parent, .. } => {
                parent.is_some()
            }
            _ => false,
        }
    }

    /// Returns the event for [`Client::events`](crate::Client::events), if there is one. A received frame has none
    /// here, because it is reported only after it was decoded.
    fn kind(&self) -> Option<ClientEventKind> {
        Some(match self {
            Self::Connect { .. } => ClientEventKind::ConnectRequested,
            Self::Call(_) | Self::Query { kind: QueryKind::Keyed { .. }, .. } => {
                ClientEventKind::CallRequested
            }
            Self::Query { kind: QueryKind::Module { .. }, .. } => ClientEventKind::QueryRequested,
            Self::Disconnect { .. } => ClientEventKind::DisconnectRequested,
            Self::Close { .. } => ClientEventKind::CloseRequested,
            Self::RequestHandled(id) => ClientEventKind::RequestHandled(id.request),
            Self::ConnectionOpened => ClientEventKind::ConnectionOpened,
            Self::ConnectionLost(_) => ClientEventKind::ConnectionLost,
            Self::TimerFired => ClientEventKind::TimeoutsChecked,
            Self::Outcome { .. }
            | Self::Query { kind: QueryKind::Topology { .. }, .. }
            | Self::Pending { .. }
            | Self::Received(_) => return None,
        })
    }
}

/// Instruction to the client's task.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum SessionAction {
    /// Connect to this endpoint. Close the current connection, if there is one.
    Connect(String),
    /// Close the connection, or stop opening it.
    Disconnect,
    /// Give a request from the cluster to the application. `created_at` is in milliseconds since 1970.
    Deliver { id: DeliveryId, created_at: i64, payload: Vec<u8> },
}

#[derive(Debug)]
enum SessionPhase {
    /// Not connected, and not trying to connect.
    Disconnected,
    /// Waiting before the next attempt.
    Pausing { until: Instant },
    /// Opening a connection.
    Connecting { until: Instant },
    /// Connected to a node, and waiting for the session. `message` asks for it, and is `None` once
    /// it was sent. The node repeats `nonce` in its answer.
    RequestingSession { until: Instant, nonce: Nonce, message: Option<Box<ClientMessage>> },
    /// Connected to a follower, which announces a new leader once there is one.
    AwaitingLeader { until: Instant },
    /// Connected to a node that serves the session. `must_acknowledge` is true while an acknowledgement of handled
    /// requests waits to be sent.
    Connected { keep_alive: KeepAlive, must_acknowledge: bool },
    /// The session has ended for good.
    Ended(SessionEndReason),
}

/// A call of [`Client::close`](crate::Client::close).
#[derive(Debug)]
struct PendingClose {
    deadline: Instant,
    replies: Vec<CloseReply>,
    /// The message was sent over the current connection.
    is_sent: bool,
}

pub(crate) struct Session {
    config: SessionConfig,
    randomness: Box<dyn Randomness>,
    phase: SessionPhase,
    endpoints: Endpoints,
    /// Number of failed attempts since the last pause, or since a node last answered.
    failures: usize,
    backoff: Backoff,
    /// Time to open a connection. It doubles with each pause between attempts.
    open_timeout: Duration,
    /// The error of the last attempt, for a call of `connect` that times out.
    last_error: AttemptError,
    first_contact: FirstContact,
    /// Random, and equal in all attempts to create the session, so that a repeat gets the same session.
    creation_key: CreationKey,
    /// `None` until the session is created.
    credentials: Option<SessionCredentials>,
    /// The cluster raises this number for each new connection of the session. 0 before the first one.
    generation: Generation,
    /// The attempts that got no answer. If one reaches a node late, the session moves away from this client's current
    /// connection. The client must not conclude from this that another process has taken the session over.
    attempts: UnansweredAttempts,
    /// Calls of [`Client::connect`](crate::Client::connect) that wait for the session, with their deadlines.
    connect_waiters: Vec<(Instant, ConnectReply)>,
    /// Calls of `connect` that have succeeded, but were not answered yet. See [`Session::take_connected_waiters`].
    connected_waiters: Vec<ConnectReply>,
    close: Option<PendingClose>,
    confirmations: Confirmations,
    commands: Commands,
    queries: PendingQueries,
    node_revision: NodeRevision,
    /// The requests from the cluster that the application has got, and has handled.
    deliveries: SharedDeliveries,
    actions: Vec<SessionAction>,
    /// `None` once the session has ended.
    events: Option<broadcast::Sender<ClientEvent>>,
    /// The leader and the members, as a node last announced them.
    topology: Option<Topology>,
}

impl Session {
    pub(crate) fn new(
        config: SessionConfig,
        mut randomness: Box<dyn Randomness>,
        events: broadcast::Sender<ClientEvent>,
    ) -> Self {
        Self {
            phase: SessionPhase::Disconnected,
            endpoints: Endpoints::new(config.endpoints.clone()),
            failures: 0,
            backoff: Backoff::new(reconnect::RECONNECT_PAUSE_MAX),
            open_timeout: reconnect::OPEN_TIMEOUT_MIN,
            last_error: AttemptError::Pending,
            first_contact: FirstContact::Pending,
            creation_key: randomness::creation_key(&mut *randomness),
            credentials: config.resume,
            generation: Generation(0),
            attempts: UnansweredAttempts::default(),
            connect_waiters: Vec::new(),
            connected_waiters: Vec::new(),
            close: None,
            confirmations: Confirmations::default(),
            commands: Commands::new(config.request_timeout),
            queries: PendingQueries::new(
                config.request_timeout,
                config.reports_query_ids,
                randomness::first_correlation(&mut *randomness),
            ),
            node_revision: NodeRevision::Unneeded,
            deliveries: SharedDeliveries::default(),
            actions: Vec::new(),
            events: Some(events),
            topology: None,
            config,
            randomness,
        }
    }

    pub(crate) fn state(&self) -> ConnectionState {
        match self.phase {
            SessionPhase::Disconnected | SessionPhase::Ended(_) => ConnectionState::Disconnected,
            SessionPhase::Connected { .. } => ConnectionState::Connected,
            _ => ConnectionState::Connecting,
        }
    }

    pub(crate) fn credentials(&self) -> Option<SessionCredentials> {
        self.credentials
    }

    pub(crate) fn topology(&self) -> Option<&Topology> {
        self.topology.as_ref()
    }

    /// Returns the newest confirmation of the session, unless the session has ended or is being closed.
    pub(crate) fn confirmation(&self) -> Option<Confirmation> {
        self.confirmations.newest().filter(|_| self.end().is_none())
    }

    pub(crate) fn deliveries(&self) -> SharedDeliveries {
        self.deliveries.clone()
    }

    pub(crate) fn has_ended(&self) -> bool {
        matches!(self.phase, SessionPhase::Ended(_))
    }

    /// Takes the replies to successful calls of [`Client::connect`](crate::Client::connect). The task sends them only
    /// after it has published the new state, so that the callers already see the client as connected.
    pub(crate) fn take_connected_waiters(&mut self) -> Vec<ConnectReply> {
        mem::take(&mut self.connected_waiters)
    }

    pub(crate) fn take_actions(&mut self) -> Vec<SessionAction> {
        mem::take(&mut self.actions)
    }

    pub(crate) fn has_actions(&self) -> bool {
        !self.actions.is_empty()
    }

    /// Reports an event to the readers of [`Client::events`](crate::Client::events). Without a reader, `kind` is not
    /// called.
    fn report(&self, kind: impl FnOnce() -> ClientEventKind) {
        if let Some(events) = self.events.as_ref().filter(|events| events.receiver_count() > 0) {
            // Fails if the last reader was dropped just now.
            let _ = events.send(ClientEvent { state: self.state(), kind: kind() });
        }
    }

    pub(crate) fn handle(&mut self, now: Instant, event: SessionEvent) {
        if let Some(kind) = event.kind() {
            self.report(|| kind);
        }
        if event.has_parent_span() {
            self.node_revision.traced_call_added();
        }
        match event {
            SessionEvent::Connect { deadline, reply } => self.connect(now, deadline, reply),
            SessionEvent::Call(command) => match self.end() {
                Some(end) => drop(command.reply.send(Err(session_ended(end, None)))),
                None => self.commands.add(command),
            },
            SessionEvent::Outcome { request_id, deadline, reply } => match self.end() {
                Some(end) => drop(reply.send(Err(session_ended(end, Some(request_id))))),
                None => self.commands.wait_again(request_id, deadline, reply),
            },
            SessionEvent::Query { kind, parent, deadline } => match self.end() {
                Some(end) => kind.fail(session_ended(end, None)),
                None => self.queries.add(now, kind, parent, deadline),
            },
            SessionEvent::Pending { reply } => drop(reply.send(self.commands.pending())),
            SessionEvent::Disconnect { reply } => {
                self.disconnect();
                let _ = reply.send(());
            }
            SessionEvent::Close { deadline, reply } => self.close(now, deadline, reply),
            SessionEvent::RequestHandled(id) => {
                let can_acknowledge_more = self.deliveries.lock().handled(id);
                if can_acknowledge_more {
                    self.acknowledge();
                }
            }
            SessionEvent::ConnectionOpened => self.connection_opened(now),
            SessionEvent::ConnectionLost(error) => self.connection_lost(now, error),
            SessionEvent::Received(frame) => self.received(now, &frame),
            // The task calls `tick` next.
            SessionEvent::TimerFired => {}
        }
    }

    /// Returns the next frame to send, or `None` if there is nothing to send now.
    pub(crate) fn next_frame(&mut self, now: Instant) -> Option<Vec<u8>> {
        let outgoing = self.next_message(now)?;
        self.report(|| ClientEventKind::Sent(outgoing.message.name()));
        let frame = outgoing.encode(self.node_revision.at_least());
        Some(frame.expect("payloads and capabilities are within limits"))
    }

    /// Chooses the next message. While connected, the order is: acknowledgement, keep-alive, close, commands, queries.
    fn next_message(&mut self, now: Instant) -> Option<OutgoingMessage> {
        match &mut self.phase {
            SessionPhase::RequestingSession { message, .. } => {
                let message = message.take()?;
                self.attempts.sent(now);
                self.confirmations.session_requested(now);
                Some((*message).into())
            }
            SessionPhase::Connected { keep_alive, must_acknowledge } => {
                if *must_acknowledge {
                    *must_acknowledge = false;
                    let up_to = self.deliveries.lock().acknowledged();
                    return Some(ClientMessage::Acknowledge { up_to }.into());
                }
                if let Some(timestamp) = keep_alive.take_due() {
                    self.confirmations.keep_alive_sent(now, timestamp);
                    return Some(ClientMessage::KeepAlive { timestamp }.into());
                }
                // A closing session sends `CloseSession` once for each connection, and no more commands or queries.
                if let Some(close) = &mut self.close {
                    if close.is_sent {
                        return None;
                    }
                    close.is_sent = true;
                    return Some(ClientMessage::CloseSession.into());
                }
                match self.node_revision {
                    NodeRevision::MustAsk => {
                        self.node_revision = NodeRevision::Asked;
                        keep_alive.request_sent(now, Duration::ZERO);
                        return Some(parent_span::revision_request().into());
                    }
                    NodeRevision::Asked => return None,
                    NodeRevision::Unneeded | NodeRevision::Known(_) => {}
                }
                let command = self.commands.next_message(now);
                let outgoing = command.or_else(|| self.queries.next_message(now))?;
                // The node must now answer in time, or the client leaves it. A large message extends that time.
                keep_alive.request_sent(now, transfer_time(&outgoing.message));
                Some(outgoing)
            }
            _ => None,
        }
    }

    /// Returns the time at which [`Session::tick`] must be called, if no event comes before.
    pub(crate) fn wake_at(&self, now: Instant) -> Option<Instant> {
        let phase = match &self.phase {
            SessionPhase::Disconnected | SessionPhase::Ended(_) => None,
            SessionPhase::Pausing { until }
            | SessionPhase::Connecting { until }
            | SessionPhase::AwaitingLeader { until }
            | SessionPhase::RequestingSession { until, .. } => Some(*until),
            SessionPhase::Connected { keep_alive, .. } => Some(keep_alive.wake_at()),
        };
        let is_connected = self.is_connected();
        let close = self.close.as_ref().map(|close| close.deadline);
        let waiters = self.connect_waiters.iter().map(|(deadline, _)| *deadline);
        let commands = self.commands.wake_at(is_connected);
        let queries = self.queries.wake_at(now, is_connected);
        [phase, close, commands, queries].into_iter().flatten().chain(waiters).min()
    }

    /// Handles deadlines and timers up to `now`.
    pub(crate) fn tick(&mut self, now: Instant) {
        if self.close.as_ref().is_some_and(|close| close.deadline <= now) {
            // The cluster has not confirmed the close in time. End the session on this side anyway.
            self.finish(SessionEndReason::Closed, Err(CloseError));
            return;
        }
        self.commands.tick(now, self.is_connected());
        self.queries.tick(now);
        self.tick_phase(now);
        self.expire_connect_waiters(now);
    }

    /// Moves on if the time for the current phase is up.
    fn tick_phase(&mut self, now: Instant) {
        match &mut self.phase {
            SessionPhase::Pausing { until } if *until <= now => self.open_connection(now),
            SessionPhase::AwaitingLeader { until } if *until <= now => self.leave_follower(now),
            SessionPhase::Connecting { until } | SessionPhase::RequestingSession { until, .. }
                if *until <= now =>
            {
                self.leave_silent_node(now);
            }
            SessionPhase::Connected { keep_alive, .. } => {
                let is_node_silent = keep_alive.tick(now);
                if is_node_silent {
                    self.leave_silent_node(now);
                }
            }
            _ => {}
        }
    }

    fn leave_silent_node(&mut self, now: Instant) {
        self.retry(now, RetryTarget::NextEndpoint, self.no_answer());
    }

    fn no_answer(&self) -> AttemptError {
        AttemptError::NoAnswer { endpoint: self.endpoints.current().to_owned() }
    }

    fn is_connected(&self) -> bool {
        matches!(self.phase, SessionPhase::Connected { .. })
    }

    /// Returns the reason if the session has ended or is being closed.
    fn end(&self) -> Option<SessionEndReason> {
        match &self.phase {
            SessionPhase::Ended(end) => Some(end.clone()),
            _ if self.close.is_some() => Some(SessionEndReason::Closed),
            _ => None,
        }
    }

    /// Schedules an acknowledgement of the handled requests. Their ids begin at 1, so 0 means that there are none.
    fn acknowledge(&mut self) {
        if let SessionPhase::Connected { must_acknowledge, .. } = &mut self.phase {
            *must_acknowledge = self.deliveries.lock().acknowledged() != RequestId(0);
        }
    }
}

/// Estimates how long a message takes over a slow connection.
fn transfer_time(message: &ClientMessage) -> Duration {
    const BYTES_PER_MILLISECOND: u64 = 64;
    let bytes = match message {
        ClientMessage::Command { payload, .. }
        | ClientMessage::KeyedCommand { payload, .. }
        | ClientMessage::Query { payload, .. } => payload.len(),
        _ => 0,
    };
    Duration::from_millis(bytes as u64 / BYTES_PER_MILLISECOND)
}

impl std::fmt::Debug for Session {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Session")
            .field("phase", &self.phase)
            .field("credentials", &self.credentials)
            .field("generation", &self.generation)
            .finish_non_exhaustive()
    }
}

fn session_ended(end: SessionEndReason, request_id: Option<RequestId>) -> CallError {
    CallError::SessionEnded { end, request_id }
}
