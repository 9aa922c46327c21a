//! Connects the real client library to simulated nodes, over the random network.
//!
//! The HTTP API of a node reaches the leader through this transport too.
//!
//! The transport also reads the messages that pass, and records some of them in the *trace*, the list of events of a
//! run. The trace counts cases such as a command that is sent again, to show what the run has covered.

use std::io;
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::{StreamExt as _, stream};
use quorate_client::protocol::v2::{ClientMessage, ServerMessage};
use quorate_client::{NodeConnection, Transport, TransportError};
use quorate_gateway::client_socket::{ClientSocketEvent, ConnectionId};
use quorate_runtime::drive::spawn;
use tokio::sync::mpsc;

use crate::memory::connection::{BreakSignal, Packet, PipeReceiver};
use crate::memory::{ClientPort, Listener, Network, client_endpoint};
use crate::simulation::trace::{Party, Trace};

/// The network connections of one client.
#[derive(Debug, Clone)]
pub struct ClientTransport {
    pub network: Network,
    pub trace: Trace,
    /// A simulated client, or a node whose HTTP API connects to the leader.
    pub client: Party,
}

impl Transport for ClientTransport {
    fn connect(
        &self,
        endpoint: String,
    ) -> BoxFuture<'static, Result<NodeConnection, TransportError>> {
        let this = self.clone();
        Box::pin(async move {
            let refused = || TransportError {
                endpoint: endpoint.clone(),
                source: Arc::new(io::Error::from(io::ErrorKind::ConnectionRefused)),
            };
            let known = this.network.known_nodes();
            let node = known.into_iter().find(|node| client_endpoint(*node) == endpoint);
            let node = node.ok_or_else(refused)?;
            let client = this.client;
            let server = Party::Node(node);
            this.trace.event(client, format_args!("connects to {server}"));
            // An empty packet stands for the handshake of TCP. The node must still run when it arrives.
            this.network.deliver(client, server, 0).await;
            let target = this.network.node(node).ok_or_else(refused)?;
            this.trace.event(client, format_args!("is connected to {server}"));
            Ok(this.open(target))
        })
    }
}

impl ClientTransport {
    /// Opens a connection to a running node, and starts the tasks at both of its ends.
    fn open(self, target: Listener) -> NodeConnection {
        let connection = self.network.connect(self.client, Party::Node(target.node));

        // The node's end.
        let (mut to_client, from_client) = connection.far;
        let this = self.clone();
        let id = target.clients.accept(move |frame| {
            if let Some(frame) = &frame {
                this.record_answer(frame);
            }
            to_client.send(frame.map_or(Packet::End, Packet::Frame));
        });
        target.driver.task(self.serve(target.clients, id, from_client));

        // The client's end.
        let (outgoing, mut frames) = mpsc::channel::<Vec<u8>>(NodeConnection::FRAMES_QUEUED_MAX);
        let (answers, incoming) = mpsc::channel(NodeConnection::FRAMES_QUEUED_MAX);
        let (to_node, from_node) = connection.near;
        let frames = stream::poll_fn(move |context| frames.poll_recv(context));
        // If the client is the HTTP API of a node, these tasks belong to that node, and pause or end when it does.
        spawn(to_node.send_all(frames.map(|frame| Packet::Frame(frame.into()))));
        spawn(receive(from_node, answers, connection.broken));
        NodeConnection { outgoing, incoming }
    }

    /// Records a message from a node to a simulated client in the trace. Messages to the HTTP API of a node are left
    /// out.
    fn record_answer(&self, frame: &[u8]) {
        let Party::Client(client) = self.client else { return };
        let Ok(message) = ServerMessage::decode(frame) else { return };
        let event = || self.trace.event(self.client, format_args!("receives {message:?}"));
        match &message {
            ServerMessage::SessionContinued { .. } => {
                event();
                self.trace.count("session continued");
            }
            ServerMessage::SessionRejected { .. } | ServerMessage::SessionClosed { .. } => event(),
            ServerMessage::ServerRequest { request, .. } => {
                self.trace.count_repeated(client, "request to a client sent again", request.0);
            }
            // Record the time of this answer. If the session expires, an invariant checks that a whole timeout has
            // passed since then. A leader answers at once, so this is also the time at which it got the keep-alive.
            ServerMessage::KeepAliveResponse { .. } => self.trace.keep_alive_answered(client),
            _ => {}
        }
    }

    /// Passes the messages of a connection to the gateway of the node.
    async fn serve(self, port: ClientPort, id: ConnectionId, mut frames: PipeReceiver) {
        let remote = self.client.to_string();
        // The gateway ends only with the node, which ends this task too.
        let _ = port.events.send(ClientSocketEvent::Connected { id, remote, caller: None }).await;
        while let Some(Packet::Frame(frame)) = frames.receive().await {
            if let Party::Client(client) = self.client
                && let Ok(ClientMessage::Command { request, .. }) = ClientMessage::decode(&frame)
            {
                self.trace.count_repeated(client, "command sent again", request.0);
            }
            let _ = port.events.send(ClientSocketEvent::Message { id, frame }).await;
        }
        port.forget(id);
        let _ = port.events.send(ClientSocketEvent::Disconnected { id }).await;
    }
}

/// Passes the frames of a node to the client library, and breaks the connection when either side ends.
async fn receive(mut pipe: PipeReceiver, answers: mpsc::Sender<Vec<u8>>, broken: BreakSignal) {
    while let Some(Packet::Frame(frame)) = pipe.receive().await {
        if answers.send(frame.into()).await.is_err() {
            break;
        }
    }
    broken.set();
}
