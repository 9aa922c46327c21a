//! The client port of a node in memory, which replaces the ZeroMQ listener.
//!
//! The gateway sends frames through [`MemoryClientSocket`]. Tests use the other side, [`ClientPort`], to add
//! connections and to pass their events to the gateway.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures::future::BoxFuture;
use quorate_gateway::client_socket::{ClientSocket, ClientSocketEvent, ConnectionId};
use tokio::sync::mpsc;

/// Receives each frame that the gateway sends to one client, and `None` when it closes the connection.
type Sink = Box<dyn FnMut(Option<Bytes>) + Send>;

#[derive(Default)]
pub struct MemoryClientSocket {
    clients: Mutex<BTreeMap<ConnectionId, Sink>>,
    /// Number of connections so far, from which each gets its id.
    accepted: AtomicU64,
}

impl fmt::Debug for MemoryClientSocket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MemoryClientSocket")
    }
}

impl ClientSocket for MemoryClientSocket {
    fn send(&self, id: ConnectionId, frame: Bytes) {
        if let Some(client) = self.clients.lock().unwrap().get_mut(&id) {
            client(Some(frame));
        }
    }

    fn close(&self, id: ConnectionId) {
        if let Some(mut client) = self.clients.lock().unwrap().remove(&id) {
            client(None);
        }
    }

    fn shut_down(&self) -> BoxFuture<'_, ()> {
        unreachable!("only a node with real sockets shuts them down")
    }
}

/// Connects clients to a node.
#[derive(Clone)]
pub struct ClientPort {
    pub socket: Arc<MemoryClientSocket>,
    /// Events for the gateway.
    pub events: mpsc::Sender<ClientSocketEvent>,
}

impl ClientPort {
    /// Adds a connection whose frames go to `client`. The caller must then announce it through `events`.
    pub fn accept(&self, client: impl FnMut(Option<Bytes>) + Send + 'static) -> ConnectionId {
        let earlier = self.socket.accepted.fetch_add(1, Ordering::Relaxed);
        let id = ConnectionId::Socket(earlier + 1);
        self.socket.clients.lock().unwrap().insert(id, Box::new(client));
        id
    }

    /// Removes a connection without telling the client.
    pub fn forget(&self, id: ConnectionId) {
        self.socket.clients.lock().unwrap().remove(&id);
    }
}
