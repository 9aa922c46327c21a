//! Connections between clients and nodes over the simulated network.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use futures::future::BoxFuture;
use quorate_client::protocol::v2::{ClientMessage, ServerMessage};
use quorate_client::{NodeConnection, Transport, TransportError};
use quorate_gateway::client_socket::{ClientSocket, ClientSocketEvent, ConnectionId};
use quorate_runtime::drive::spawn;
use tokio::sync::mpsc;

use crate::simulation::memory_node::client_endpoint;
use crate::simulation::network::{BreakSignal, Network, NodeEnd, Packet, PipeReceiver, PipeSender};
use crate::simulation::trace::{Party, Trace};

/// Connections of clients to a node, with their other ends. The HTTP API of a node is a client, too.
pub type Clients = Arc<Mutex<BTreeMap<ConnectionId, (Party, PipeSender)>>>;

/// The client socket of one node.
pub struct SimulatedClientSocket {
    pub network: Network,
    pub trace: Trace,
    pub clients: Clients,
}

impl fmt::Debug for SimulatedClientSocket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SimulatedClientSocket")
    }
}

impl ClientSocket for SimulatedClientSocket {
    fn send(&self, id: ConnectionId, frame: Bytes) {
        let mut clients = self.clients.lock().unwrap_or_else(PoisonError::into_inner);
        let (client, pipe) = match clients.get_mut(&id) {
            Some((Party::Client(client), pipe)) => (client, pipe),
            Some((Party::Node(_), pipe)) => return pipe.send(Packet::Frame(frame)),
            None => return,
        };
        let message = ServerMessage::decode(&frame);
        if let Ok(
            ServerMessage::SessionContinued { .. }
            | ServerMessage::SessionRejected { .. }
            | ServerMessage::SessionClosed { .. },
        ) = &message
        {
            self.trace.event(Party::Client(*client), format_args!("receives {message:?}"));
        }
        match &message {
            Ok(ServerMessage::SessionContinued { .. }) => self.trace.count("session continued"),
            Ok(ServerMessage::ServerRequest { request, .. }) => {
                self.network.count_server_request(*client, request.0);
            }
            _ => {}
        }
        // A leader answers keep-alives at once, and only after a quorum has confirmed the leader.
        if let Ok(ServerMessage::KeepAliveResponse { .. }) = message {
            self.network.keep_alive_answered(*client);
        }
        pipe.send(Packet::Frame(frame));
    }

    fn close(&self, id: ConnectionId) {
        let mut clients = self.clients.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, mut pipe)) = clients.remove(&id) {
            pipe.send(Packet::End);
        }
    }

    fn shut_down(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            let mut clients = self.clients.lock().unwrap_or_else(PoisonError::into_inner);
            for (_, mut pipe) in std::mem::take(&mut *clients).into_values() {
                pipe.send(Packet::End);
            }
        })
    }
}

/// The network connections of one client.
#[derive(Debug, Clone)]
pub struct ClientTransport {
    pub network: Network,
    pub trace: Trace,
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
            let (near, far) = (this.client, Party::Node(node));
            this.trace.event(near, format_args!("connects to {far}"));
            this.network.deliver(near, far, 0).await;
            let target = this.network.node(node).ok_or_else(refused)?;
            this.trace.event(near, format_args!("is connected to {far}"));
            Ok(open(&this.network, near, far, target))
        })
    }
}

fn open(network: &Network, near: Party, far: Party, target: NodeEnd) -> NodeConnection {
    let connection = network.connect(near, far);
    let id = network.new_connection_id();
    let (to_client, from_client) = connection.far;
    target.clients.lock().unwrap_or_else(PoisonError::into_inner).insert(id, (near, to_client));
    let driver = target.driver.clone();
    driver.task(serve(target, id, network.clone(), near, from_client));

    let (outgoing, frames) = mpsc::channel(NodeConnection::FRAMES_QUEUED_MAX);
    let (answers, incoming) = mpsc::channel(NodeConnection::FRAMES_QUEUED_MAX);
    let (to_node, from_node) = connection.near;
    // If the client is a node, these tasks end and pause with it.
    spawn(send(frames, to_node, connection.broken.clone()));
    spawn(receive(from_node, answers, connection.broken));
    NodeConnection { outgoing, incoming }
}

/// Passes the messages of a connection to the gateway of the node.
async fn serve(
    node: NodeEnd,
    id: ConnectionId,
    network: Network,
    client: Party,
    mut frames: PipeReceiver,
) {
    let remote = client.to_string();
    // The gateway ends only with the node, which ends this task too.
    let _ = node.events.send(ClientSocketEvent::Connected { id, remote, caller: None }).await;
    while let Some(Packet::Frame(frame)) = frames.receive().await {
        if let Party::Client(client) = client
            && let Ok(ClientMessage::Command { request, .. }) = ClientMessage::decode(&frame)
        {
            network.count_command(client, request.0);
        }
        let _ = node.events.send(ClientSocketEvent::Message { id, frame }).await;
    }
    node.clients.lock().unwrap_or_else(PoisonError::into_inner).remove(&id);
    let _ = node.events.send(ClientSocketEvent::Disconnected { id }).await;
}

async fn send(mut frames: mpsc::Receiver<Vec<u8>>, mut pipe: PipeSender, broken: BreakSignal) {
    let send = async {
        while let Some(frame) = frames.recv().await {
            pipe.send(Packet::Frame(frame.into()));
        }
        pipe.send(Packet::End);
    };
    tokio::select! {
        biased;
        () = broken.wait() => {}
        () = send => {}
    }
}

async fn receive(mut pipe: PipeReceiver, answers: mpsc::Sender<Vec<u8>>, broken: BreakSignal) {
    while let Some(Packet::Frame(frame)) = pipe.receive().await {
        if answers.send(frame.into()).await.is_err() {
            break;
        }
    }
    broken.set();
}
