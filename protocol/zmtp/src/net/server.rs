//! [`ZmtpServer`]: starts a server, and lets the application send messages and close connections.

use std::{
    io,
    net::SocketAddr,
    sync::{Arc, atomic::AtomicUsize},
};

use bytes::Bytes;
use tokio::{
    net::{TcpListener, TcpSocket},
    sync::{Semaphore, mpsc, watch},
    time::Instant,
};
use tracing::info;

use super::{
    ServerState,
    acceptor::Acceptor,
    outbox::{LimitedBy, SendError},
    outboxes::Outboxes,
    spawner::Spawner,
};
use crate::{
    codec::ServerSecurity,
    config::{Config, ConfigError},
    counters::ServerCounters,
    event::{ConnectionEvent, DisconnectReason, RoutingId},
    rate_limit::RateLimit,
};

/// Connections that the kernel queues until the server accepts them.
const BACKLOG: u32 = 1024;

/// Error from [`ZmtpServer::bind`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BindError {
    /// The configuration is invalid.
    #[error("invalid configuration: {0}")]
    Config(#[from] ConfigError),
    /// The operating system did not let the server listen on the address.
    #[error("listen on {address}: {source}")]
    Listen {
        /// Address from the call.
        address: SocketAddr,
        /// Error from the operating system.
        source: io::Error,
    },
}

/// Handle of a running server. Clones refer to the same server.
#[derive(Debug, Clone)]
pub struct ZmtpServer {
    state: Arc<ServerState>,
}

impl ZmtpServer {
    /// Starts a server on `address`. With port 0 the operating system chooses the port.
    ///
    /// The server reads `security` at each handshake. If a client's key is removed from it, the
    /// server also closes the connections of this client.
    ///
    /// Returns the server's handle, and its events. While [`Config::events`] events wait, the
    /// server does not read from any peer. The events end when the server has shut down. If the
    /// receiver is dropped, the server shuts down; if all handles are dropped, it continues.
    ///
    /// # Errors
    /// The configuration is invalid, or the server cannot listen on the address.
    ///
    /// # Panics
    /// Panics outside of a tokio runtime that has I/O and time enabled.
    pub fn bind(
        address: SocketAddr,
        config: Config,
        security: watch::Receiver<Arc<ServerSecurity>>,
        spawner: Spawner,
    ) -> Result<(Self, mpsc::Receiver<ConnectionEvent>), BindError> {
        config.validate()?;
        let (socket, local_address) =
            listen(address).map_err(|source| BindError::Listen { address, source })?;
        let (sender, events) = mpsc::channel(config.events);
        let state = Arc::new(ServerState {
            counters: ServerCounters::default(),
            outboxes: Outboxes::new(),
            local_address,
            is_shutting_down: watch::Sender::new(false),
            // Each connection holds a permit while it is open, and so does the task that accepts connections.
            slots: Arc::new(Semaphore::new(config.connections + 1)),
            // These extra permits let other servers of the cluster connect even if `slots` has none left.
            sibling_slots: Arc::new(Semaphore::new(config.sibling_connections)),
            addresses: Arc::default(),
            inbound_budget: Arc::new(Semaphore::new(config.inbound_bytes_total)),
            inbound_budget_waiters: AtomicUsize::new(0),
            log_limit: RateLimit::for_log(Instant::now()),
            config,
            security,
        });
        let slot = Arc::clone(&state.slots).try_acquire_owned().expect("all slots are free");
        let acceptor = Acceptor::new(socket, Arc::clone(&state), sender, spawner.clone());
        spawner.spawn(acceptor.run(slot));
        info!(%local_address, "listening for ZMTP");
        Ok((Self { state }, events))
    }

    /// Queues a message for a peer, and returns without waiting. A peer receives its messages in
    /// the order of these calls.
    ///
    /// A peer with a DEALER socket may put an empty frame in front of its messages. If it did so in
    /// its last message, the server does the same.
    ///
    /// # Errors
    /// The message is not queued, and the peer receives no part of it.
    pub fn send(&self, id: RoutingId, payload: Bytes) -> Result<(), SendError> {
        self.queue(id, payload, LimitedBy::Server)
    }

    /// Like [`send`](Self::send), for an application that limits the memory of its messages itself. The payload does
    /// not count against the limits of the queue. The server drops it once it is written, or the connection has ended.
    ///
    /// # Errors
    /// The message is not queued, and the peer receives no part of it.
    pub fn send_uncounted(&self, id: RoutingId, payload: Bytes) -> Result<(), SendError> {
        self.queue(id, payload, LimitedBy::Application)
    }

    fn queue(&self, id: RoutingId, payload: Bytes, limited_by: LimitedBy) -> Result<(), SendError> {
        let sent = self.state.outboxes.with(id, |outbox| outbox.send(payload, limited_by));
        sent.unwrap_or(Err(SendError::NotConnected { id }))
    }

    /// Returns true if the peer is a [sibling](Config::sibling_connections), another server of the same cluster.
    pub fn is_sibling(&self, id: RoutingId) -> bool {
        self.state.outboxes.with(id, |outbox| outbox.is_for_sibling).unwrap_or(false)
    }

    /// Closes a connection as if its queue were full. Does nothing if the connection does not exist.
    pub fn disconnect_as_slow(&self, id: RoutingId) {
        self.state.outboxes.with(id, |outbox| outbox.end(DisconnectReason::Slow));
    }

    /// Returns the number of bytes that are queued for a peer, plus 64 of overhead for each message. Bytes that
    /// the kernel has taken do not count. Returns `None` if the connection does not exist.
    pub fn queued_bytes(&self, id: RoutingId) -> Option<usize> {
        self.state.outboxes.with(id, |outbox| outbox.queued_bytes())
    }

    /// Returns the keys that the server uses, and their changes.
    pub fn security(&self) -> watch::Receiver<Arc<ServerSecurity>> {
        self.state.security.clone()
    }

    /// Closes a connection after sending what is queued, within [`Config::close_timeout`]. Nothing
    /// more is received from the peer or queued for it. Does nothing if the connection does not
    /// exist.
    pub fn close(&self, id: RoutingId) {
        self.state.outboxes.with(id, |outbox| outbox.end(DisconnectReason::Closed));
    }

    /// Closes a connection at once, without sending what is queued. Does nothing if the connection
    /// does not exist.
    ///
    /// This also interrupts an earlier [`close`](Self::close). The `Disconnected` event then has
    /// the reason of the first call.
    pub fn abort(&self, id: RoutingId) {
        self.state.outboxes.with(id, |outbox| outbox.end(DisconnectReason::Aborted));
    }

    /// Returns the address on which the server listens, with the port that was chosen.
    pub fn local_address(&self) -> SocketAddr {
        self.state.local_address
    }

    /// Returns the server's counters.
    pub fn counters(&self) -> &ServerCounters {
        &self.state.counters
    }

    /// Returns true while new clients are refused, because the server has reached [`Config::connections`].
    pub fn is_full(&self) -> bool {
        self.state.slots.available_permits() == 0
    }

    /// Stops accepting connections, and closes all connections as [`close`](Self::close) does.
    /// Returns once all sockets are closed. Some events may still wait to be received then.
    ///
    /// The shutdown continues if the returned future is dropped.
    pub async fn shutdown(&self) {
        self.state.is_shutting_down.send_replace(true);
        // Each task holds a permit, so all permits are free once all tasks have ended.
        let ServerState { config, slots, sibling_slots, .. } = &*self.state;
        wait_until_free(slots, config.connections + 1).await;
        wait_until_free(sibling_slots, config.sibling_connections).await;
    }
}

async fn wait_until_free(slots: &Semaphore, count: usize) {
    let count = u32::try_from(count).expect("a valid configuration has at most 2^20 connections");
    // Fails only if the semaphore is closed, and nothing closes it.
    let _ = slots.acquire_many(count).await;
}

fn listen(address: SocketAddr) -> io::Result<(TcpListener, SocketAddr)> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    // Otherwise a server could not restart while its old connections are in TIME_WAIT.
    socket.set_reuseaddr(true)?;
    // Accepted sockets inherit this option. It ends connections whose peer has vanished and does
    // not use heartbeats.
    socket.set_keepalive(true)?;
    socket.bind(address)?;
    let socket = socket.listen(BACKLOG)?;
    let local_address = socket.local_addr()?;
    Ok((socket, local_address))
}
