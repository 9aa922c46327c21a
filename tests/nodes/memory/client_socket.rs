//! The client port of a node in memory.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures::future::BoxFuture;
use quorate_gateway::client_socket::{ClientSocket, ClientSocketEvent, ConnectionId};
use tokio::sync::mpsc;

/// Takes the frames to a client. `None` closes the connection.
type Sink = Box<dyn FnMut(Option<Bytes>) + Send>;

#[derive(Default)]
pub struct MemoryClientSocket {
    clients: Mutex<BTreeMap<ConnectionId, Sink>>,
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
    /// Adds a connection, of which the gateway does not know yet.
    pub fn accept(&self, client: impl FnMut(Option<Bytes>) + Send + 'static) -> ConnectionId {
        let id = ConnectionId::Socket(1 + self.socket.accepted.fetch_add(1, Ordering::Relaxed));
        self.socket.clients.lock().unwrap().insert(id, Box::new(client));
        id
    }

    /// Removes a connection without a word to the client.
    pub fn forget(&self, id: ConnectionId) {
        self.socket.clients.lock().unwrap().remove(&id);
    }
}
