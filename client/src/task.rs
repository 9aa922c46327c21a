//! Task that runs a [`Session`]: connects, sends frames and waits for timers.

use std::{
    future,
    pin::pin,
    sync::{Arc, Mutex},
};

use futures::future::BoxFuture;
use tokio::{
    sync::{broadcast, mpsc, watch},
    time::Instant,
};

use crate::{
    ClientEvent, ConnectionState, NodeConnection, Randomness, ServerRequests, Topology, Transport,
    TransportError,
    requests::QueuedRequest,
    session::{Session, SessionAction, SessionConfig, SessionCredentials, SessionEvent},
    session_deadline::Confirmation,
};

/// Calls that wait for the task. Further callers wait until there is room.
const CALLS_QUEUED_MAX: usize = 1024;

/// Calls that are handled before frames are sent again.
const CALLS_AT_ONCE: usize = 64;

/// Channels from a [`Client`](crate::Client) to its task. The task ends when all are dropped.
#[derive(Debug)]
pub(crate) struct TaskHandle {
    pub(crate) calls: mpsc::Sender<SessionEvent>,
    pub(crate) state: watch::Receiver<ConnectionState>,
    pub(crate) credentials: watch::Receiver<Option<SessionCredentials>>,
    pub(crate) topology: watch::Receiver<Option<Topology>>,
    pub(crate) confirmation: watch::Receiver<Option<Confirmation>>,
    /// Closed once the session has ended.
    pub(crate) events: broadcast::WeakSender<ClientEvent>,
    /// `None` once the application has taken the stream.
    pub(crate) requests: Arc<Mutex<Option<ServerRequests>>>,
    /// The hash of the module that was active when a command with an idempotency key last asked for it.
    pub(crate) module: watch::Sender<Option<[u8; 32]>>,
}

/// Starts the task of a client that is not connected.
pub(crate) fn start(
    config: SessionConfig,
    transport: Arc<dyn Transport>,
    randomness: Box<dyn Randomness>,
    events_queued_max: usize,
) -> TaskHandle {
    let events = broadcast::Sender::new(events_queued_max);
    let weak_events = events.downgrade();
    let session = Session::new(config, randomness, events);
    let (calls, queued_calls) = mpsc::channel(CALLS_QUEUED_MAX);
    let (feedback, acknowledgements) = mpsc::unbounded_channel();
    let (requests, receiver) = mpsc::unbounded_channel();
    let (state, state_receiver) = watch::channel(session.state());
    let (credentials, credentials_receiver) = watch::channel(session.credentials());
    let (topology, topology_receiver) = watch::channel(None);
    let (confirmation, confirmation_receiver) = watch::channel(None);
    let stream = ServerRequests::new(receiver, session.deliveries(), feedback);
    let task = ClientTask {
        session,
        transport,
        connection: ConnectionSlot::Empty,
        calls: queued_calls,
        acknowledgements,
        requests: Some(requests),
        state,
        credentials,
        topology,
        confirmation,
    };
    tokio::spawn(task.run());
    TaskHandle {
        calls,
        state: state_receiver,
        credentials: credentials_receiver,
        topology: topology_receiver,
        confirmation: confirmation_receiver,
        events: weak_events,
        requests: Arc::new(Mutex::new(Some(stream))),
        module: watch::Sender::new(None),
    }
}

struct ClientTask {
    session: Session,
    transport: Arc<dyn Transport>,
    connection: ConnectionSlot,
    calls: mpsc::Receiver<SessionEvent>,
    acknowledgements: mpsc::UnboundedReceiver<SessionEvent>,
    /// `None` once the session has ended.
    requests: Option<mpsc::UnboundedSender<QueuedRequest>>,
    state: watch::Sender<ConnectionState>,
    credentials: watch::Sender<Option<SessionCredentials>>,
    topology: watch::Sender<Option<Topology>>,
    confirmation: watch::Sender<Option<Confirmation>>,
}

impl ClientTask {
    /// Runs until the last clone of the client is dropped.
    async fn run(mut self) {
        let mut calls = Vec::with_capacity(CALLS_AT_ONCE);
        let mut acknowledgements = Vec::new();
        let mut timer = pin!(tokio::time::sleep_until(Instant::now()));
        loop {
            let now = Instant::now();
            self.session.tick(now);
            self.publish();
            // Only now, so that callers of `connect` see the new state.
            for reply in self.session.take_connected_waiters() {
                let _ = reply.send(Ok(()));
            }
            self.run_actions();
            self.send_frames(now);
            let wake_at = self.session.wake_at(now);
            if let Some(wake_at) = wake_at.filter(|at| *at != timer.deadline()) {
                timer.as_mut().reset(wake_at);
            }
            // The order is fixed, so that simulations are reproducible. Incoming frames come first,
            // because answers make room for new messages.
            tokio::select! {
                biased;
                event = self.connection.next_event() => {
                    if let Some(event) = event {
                        self.handle_with_next_frames(event);
                    }
                }
                // One frame acknowledges all of these, so the module gets one call.
                1.. = self.acknowledgements.recv_many(&mut acknowledgements, CALLS_AT_ONCE) => {
                    self.handle_all(&mut acknowledgements);
                }
                count = self.calls.recv_many(&mut calls, CALLS_AT_ONCE) => {
                    if count == 0 {
                        return;
                    }
                    self.handle_all(&mut calls);
                }
                () = &mut timer, if wake_at.is_some() => {
                    self.session.handle(Instant::now(), SessionEvent::TimerFired);
                }
            }
        }
    }

    fn handle_all(&mut self, events: &mut Vec<SessionEvent>) {
        let now = Instant::now();
        for event in events.drain(..) {
            self.session.handle(now, event);
        }
    }

    /// Handles an event of the connection, and the frames that have arrived behind it.
    fn handle_with_next_frames(&mut self, event: SessionEvent) {
        let now = Instant::now();
        self.session.handle(now, event);
        let ConnectionSlot::Open { connection, .. } = &mut self.connection else { return };
        for _ in 0..NodeConnection::FRAMES_QUEUED_MAX {
            // An action may close the connection.
            if self.session.has_actions() {
                return;
            }
            let Ok(frame) = connection.incoming.try_recv() else { return };
            self.session.handle(now, SessionEvent::Received(frame));
        }
    }

    fn run_actions(&mut self) {
        for action in self.session.take_actions() {
            match action {
                SessionAction::Connect(endpoint) => {
                    self.connection = ConnectionSlot::Opening(self.transport.connect(endpoint));
                }
                SessionAction::Disconnect => self.connection = ConnectionSlot::Empty,
                SessionAction::Deliver { id, created_at, payload } => {
                    if let Some(requests) = &self.requests {
                        // Fails if the application has dropped the stream. The cluster then keeps the request.
                        let _ = requests.send(QueuedRequest { id, created_at, payload });
                    }
                }
            }
        }
    }

    /// Sends frames until the connection has no more room.
    fn send_frames(&mut self, now: Instant) {
        let ConnectionSlot::Open { connection, waiting_frame } = &mut self.connection else {
            return;
        };
        while waiting_frame.is_none() {
            let Some(frame) = self.session.next_frame(now) else { return };
            if let Err(error) = connection.outgoing.try_send(frame) {
                // Full or closed. `ConnectionSlot::next_event` finds out which.
                *waiting_frame = Some(error.into_inner());
            }
        }
    }

    /// Updates the channels that the clients watch.
    fn publish(&mut self) {
        fn update<T: PartialEq>(sender: &watch::Sender<T>, value: T) {
            sender.send_if_modified(|published| {
                let is_changed = *published != value;
                *published = value;
                is_changed
            });
        }
        update(&self.confirmation, self.session.confirmation());
        update(&self.credentials, self.session.credentials());
        update(&self.state, self.session.state());
        // Compared first: a clone of all members in each round would be wasteful.
        if self.topology.borrow().as_ref() != self.session.topology() {
            self.topology.send_replace(self.session.topology().cloned());
        }
        if self.session.has_ended() {
            self.requests = None;
        }
    }
}

enum ConnectionSlot {
    Empty,
    Opening(BoxFuture<'static, Result<NodeConnection, TransportError>>),
    Open {
        connection: NodeConnection,
        /// The next frame, until the connection has room for it.
        waiting_frame: Option<Vec<u8>>,
    },
}

impl ConnectionSlot {
    /// Waits for the connection to open, to deliver a frame, or to end. Returns `None` if it took
    /// the waiting frame instead. Cancel-safe.
    async fn next_event(&mut self) -> Option<SessionEvent> {
        let event = match self {
            Self::Empty => future::pending().await,
            Self::Opening(opening) => match opening.await {
                Ok(connection) => {
                    *self = Self::Open { connection, waiting_frame: None };
                    return Some(SessionEvent::ConnectionOpened);
                }
                Err(error) => SessionEvent::ConnectionLost(Some(error)),
            },
            Self::Open { connection, waiting_frame } => tokio::select! {
                biased;
                frame = connection.incoming.recv() => match frame {
                    Some(frame) => return Some(SessionEvent::Received(frame)),
                    None => SessionEvent::ConnectionLost(None),
                },
                permit = connection.outgoing.reserve(), if waiting_frame.is_some() => {
                    if let (Ok(permit), Some(frame)) = (permit, waiting_frame.take()) {
                        permit.send(frame);
                        return None;
                    }
                    SessionEvent::ConnectionLost(None)
                }
            },
        };
        *self = Self::Empty;
        Some(event)
    }
}
