//! A client for tests that sends single messages of the session protocol straight to a gateway.
//!
//! It has no retries, no keep-alives and no latency, so a test controls each message.
//!
//! Methods that end in `_v1` use version 1 of the protocol, and the others version 2.

use bytes::Bytes;
use quorate_gateway::client_socket::{Caller, ClientSocketEvent, ConnectionId};
use quorate_protocol::v2::{
    ClientMessage, Consistency, Outcome, ReceivedRequest, RejectReason, ServerMessage,
    SessionCloseReason,
};
use quorate_protocol::{
    Capabilities, CreationKey, Generation, Nonce, RequestId, SessionId, SessionSecret, v1,
};
use tokio::sync::mpsc;

use super::{ClientPort, DEADLINE};

impl ClientPort {
    /// Opens a connection. `caller` is the authenticated client, or `None` for an anonymous one.
    pub async fn connect_as(&self, caller: Option<Caller>) -> ClientConnection {
        let (frames, incoming) = mpsc::unbounded_channel();
        let id = self.accept(move |frame| drop(frames.send(frame)));
        let remote = format!("client-{}", id.number());
        self.events.send(ClientSocketEvent::Connected { id, remote, caller }).await.unwrap();
        ClientConnection { id, incoming, events: self.events.clone() }
    }
}

/// The client's end of a connection.
pub struct ClientConnection {
    pub id: ConnectionId,
    /// The frames from the node. `None` means that the node has closed the connection.
    incoming: mpsc::UnboundedReceiver<Option<Bytes>>,
    /// Events for the gateway.
    events: mpsc::Sender<ClientSocketEvent>,
}

/// The values with which a client continues its session on another connection.
#[derive(Debug, Clone)]
pub struct SessionCredentials {
    pub session: SessionId,
    pub secret: SessionSecret,
    /// Grows with each new connection of the session.
    pub generation: Generation,
}

impl SessionCredentials {
    /// Returns the message that continues the session. `received` is the newest *server request* that the client has
    /// seen. Such a request is a message from the module to the client.
    pub fn continuation(&self, received: Option<ReceivedRequest>) -> ClientMessage {
        let Self { session, secret, .. } = *self;
        ClientMessage::ContinueSession { session, secret, nonce: nonce(2), received }
    }
}

/// Returns the message that creates a session. A repeat with the same `key` gets the same session. A timeout of 0 means
/// the default.
pub fn creation(key: [u8; 16], timeout_ms: u32, capabilities: &[(&str, &str)]) -> ClientMessage {
    let capabilities = capabilities.iter().map(|&(key, value)| (key.to_owned(), value.to_owned()));
    let creation_key = CreationKey(key);
    let capabilities = Capabilities(capabilities.collect());
    ClientMessage::CreateSession { nonce: nonce(1), creation_key, timeout_ms, capabilities }
}

pub fn linearizable_query(correlation: u64, payload: Vec<u8>) -> ClientMessage {
    ClientMessage::Query { correlation, consistency: Consistency::Linearizable, payload }
}

/// Returns the reason for which a session was rejected.
#[track_caller]
pub fn rejection(answer: ServerMessage) -> RejectReason {
    let ServerMessage::SessionRejected { reason, .. } = answer else { panic!("{answer:?}") };
    reason
}

/// Returns a nonce, which the node repeats in its answer. The value is arbitrary, but must not be 0.
pub fn nonce(n: i64) -> Nonce {
    Nonce::new(n).unwrap()
}

/// Returns true for the message that announces a new leader or new members. Nodes send it without a request, so most
/// tests ignore it.
fn is_topology_change(frame: &[u8]) -> bool {
    matches!(ServerMessage::decode(frame), Ok(ServerMessage::TopologyChanged { .. }))
}

impl ClientConnection {
    pub async fn send_frame(&self, frame: Vec<u8>) {
        let message = ClientSocketEvent::Message { id: self.id, frame: frame.into() };
        self.events.send(message).await.unwrap();
    }

    pub async fn send(&self, message: ClientMessage) {
        self.send_frame(message.encode().unwrap()).await;
    }

    pub async fn send_v1(&self, message: v1::ClientMessage) {
        self.send_frame(message.encode().unwrap()).await;
    }

    /// Receives the next frame that is not a topology change. Returns `None` if the node closed the
    /// connection.
    pub async fn frame(&mut self) -> Option<Bytes> {
        loop {
            let frame = self.any_frame().await;
            if !frame.as_deref().is_some_and(is_topology_change) {
                return frame;
            }
        }
    }

    /// Receives the next topology change.
    pub async fn topology_change(&mut self) -> ServerMessage {
        loop {
            let frame = self.any_frame().await.expect("the connection is open");
            if is_topology_change(&frame) {
                return ServerMessage::decode(&frame).unwrap();
            }
        }
    }

    async fn any_frame(&mut self) -> Option<Bytes> {
        tokio::time::timeout(DEADLINE, self.incoming.recv())
            .await
            .expect("the node sends a frame or closes the connection")
            .expect("the node runs")
    }

    pub async fn next(&mut self) -> ServerMessage {
        let frame = self.frame().await.expect("the connection is open");
        ServerMessage::decode(&frame).unwrap()
    }

    /// Sends a message, and receives the next one.
    pub async fn ask(&mut self, message: ClientMessage) -> ServerMessage {
        self.send(message).await;
        self.next().await
    }

    /// Checks that the next message ends the session for this reason, and names no leader.
    pub async fn expect_close(&mut self, reason: SessionCloseReason) {
        assert_eq!(self.next().await, ServerMessage::SessionClosed { reason, leader: None });
    }

    pub async fn next_v1(&mut self) -> v1::ServerMessage {
        let frame = self.frame().await.expect("the connection is open");
        v1::ServerMessage::decode(&frame).unwrap()
    }

    /// Returns all messages that have arrived.
    pub fn arrived(&mut self) -> Vec<ServerMessage> {
        let frames = std::iter::from_fn(|| self.incoming.try_recv().ok()).flatten();
        let frames = frames.filter(|frame| !is_topology_change(frame));
        frames.map(|frame| ServerMessage::decode(&frame).unwrap()).collect()
    }

    /// Returns true if no message has arrived and the connection is open.
    pub fn is_silent(&mut self) -> bool {
        loop {
            match self.incoming.try_recv() {
                Ok(Some(frame)) if is_topology_change(&frame) => {}
                Ok(_) => return false,
                Err(_) => return true,
            }
        }
    }

    /// Breaks the connection.
    pub async fn disconnect(self) {
        let disconnected = ClientSocketEvent::Disconnected { id: self.id };
        self.events.send(disconnected).await.unwrap();
    }

    /// Creates a session. A repeat with the same creation `key` gets the same session. A timeout of 0 means the
    /// default.
    pub async fn create_with(&mut self, key: [u8; 16], timeout_ms: u32) -> SessionCredentials {
        match self.ask(creation(key, timeout_ms, &[])).await {
            ServerMessage::SessionCreated { session, secret, generation, .. } => {
                SessionCredentials { session, secret, generation }
            }
            other => panic!("no session was created: {other:?}"),
        }
    }

    /// Creates a session with the default timeout, and with a creation key that is unique to this connection.
    pub async fn create(&mut self) -> SessionCredentials {
        let mut key = [0; 16];
        key[..8].copy_from_slice(&self.id.number().to_be_bytes());
        key[8] = 1;
        self.create_with(key, 0).await
    }

    pub async fn try_resume(&mut self, credentials: &SessionCredentials) -> ServerMessage {
        self.ask(credentials.continuation(None)).await
    }

    pub async fn resume(&mut self, credentials: &SessionCredentials) {
        let response = self.try_resume(credentials).await;
        assert!(matches!(response, ServerMessage::SessionContinued { .. }), "{response:?}");
    }

    /// Sends a command without waiting. The client never confirms a response, so the cluster keeps all of them.
    pub async fn command(&self, request: u64, payload: Vec<u8>) {
        self.send(ClientMessage::Command {
            request: RequestId(request),
            lowest_pending: RequestId(1),
            payload,
        })
        .await;
    }

    /// Receives the next response. Returns its request id and outcome.
    pub async fn response(&mut self) -> (u64, Outcome) {
        match self.next().await {
            ServerMessage::CommandResponse { request, outcome, .. } => (request.0, outcome),
            other => panic!("not a response: {other:?}"),
        }
    }

    /// Receives the next answer to a query. Returns its correlation, the id that the query had, and its outcome.
    pub async fn answer(&mut self) -> (u64, Outcome) {
        match self.next().await {
            ServerMessage::QueryResponse { correlation, outcome, .. } => (correlation, outcome),
            other => panic!("no answer to a query: {other:?}"),
        }
    }

    /// Sends a command, and receives its response.
    pub async fn call(&mut self, request: u64, payload: Vec<u8>) -> Outcome {
        self.command(request, payload).await;
        let (id, outcome) = self.response().await;
        assert_eq!(id, request);
        outcome
    }

    /// Waits until the gateway has processed all earlier messages, by sending a keep-alive. Panics if any other message
    /// arrives before its answer.
    pub async fn settle(&mut self) {
        self.send(ClientMessage::KeepAlive { timestamp: 99 }).await;
        assert_eq!(self.next().await, ServerMessage::KeepAliveResponse { timestamp: 99 });
    }
}
