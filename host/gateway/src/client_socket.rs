//! Connections to clients: the ZeroMQ listener of a node, or queues in memory in a simulation. The gateway receives
//! [`ClientSocketEvent`]s from either, and answers through a [`ClientSocket`]. This file also has [`Caller`], the
//! identity and the rights of an authenticated client.

use std::fmt;

use bytes::Bytes;
use futures::future::BoxFuture;

use quorate_core::query;
use quorate_core::state::{Fault, StateView};
use quorate_layout::names::RESERVED_PREFIX;
use quorate_protocol::SessionId;
use quorate_runtime::metrics::Metrics;

/// Identifies a client's connection. Never reused while the process runs. The gateway serves all kinds alike.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ConnectionId {
    /// A connection to the client port.
    Socket(u64),
    /// A connection [from this node to itself](crate::local_connections).
    Memory(u64),
    /// A [channel](crate::channels) of a connection to the client port.
    Channel { socket: u64, channel: u16 },
}

impl ConnectionId {
    /// Returns a number for showing this connection to operators. It is unique among all kinds of connections.
    pub fn number(self) -> u64 {
        match self {
            Self::Socket(number) => number,
            // The two highest bits tell the kinds apart.
            Self::Memory(number) => 1 << 62 | number,
            Self::Channel { socket, channel } => 1 << 63 | socket << u16::BITS | u64::from(channel),
        }
    }
}

/// A client that has proven its identity with a key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Caller {
    pub name: String,
    /// Its public key. `None` for a node.
    pub key: Option<[u8; 32]>,
    pub may_command: bool,
    pub may_query: bool,
}

impl Caller {
    /// The name of every node of the cluster. No client can have this name, because it contains a dot.
    const NODE: &str = "quorate.node";

    /// Returns the caller for a node of the cluster, which may act for any client.
    pub fn node() -> Self {
        Self { name: Self::NODE.to_owned(), key: None, may_command: true, may_query: true }
    }

    /// Checks that the client may create or continue a session with these capabilities.
    ///
    /// A capability is a label of a session, by which a module chooses the client for a job. A client that may only
    /// query must not be given jobs. So it may have a session, but no capabilities.
    ///
    /// # Errors
    /// The reason, for the client.
    pub fn check_session<'a>(
        &self,
        mut capabilities: impl Iterator<Item = &'a str>,
    ) -> Result<(), String> {
        if !self.may_command && !self.may_query {
            return Err(format!("{} may send neither commands nor queries", self.name));
        }
        // Reserved capabilities, such as the name of the client, are Quorate's own labels. They need no right.
        match capabilities.find(|name| !name.starts_with(RESERVED_PREFIX)) {
            Some(capability) if !self.may_command => Err(format!(
                "{} may not send commands, and so cannot have a session with the capability \
                 {capability:?}",
                self.name
            )),
            _ => Ok(()),
        }
    }

    /// Applies [`Caller::check_session`] to an existing session. The rights of its client may have changed.
    ///
    /// # Errors
    /// The outer error if the data cannot be read. The inner error is the reason for the client.
    pub fn check_existing_session(
        &self,
        state: &dyn StateView,
        session: SessionId,
    ) -> Result<Result<(), String>, Fault> {
        // A session that does not exist has no capabilities to check.
        let Some((profile, _)) = query::session(state, session)? else { return Ok(Ok(())) };
        Ok(self.check_session(profile.capabilities.keys().map(String::as_str)))
    }

    pub(super) fn is_node(&self) -> bool {
        self.name == Self::NODE
    }
}

/// An event of a connection. The events of one connection arrive in order.
#[derive(Debug)]
pub enum ClientSocketEvent {
    Connected {
        id: ConnectionId,
        /// The client's address, for operators.
        remote: String,
        /// `None` for a connection without a key, which may send commands and queries.
        caller: Option<Caller>,
    },
    Message {
        id: ConnectionId,
        frame: Bytes,
    },
    /// The last event of a connection.
    Disconnected {
        id: ConnectionId,
    },
    /// The last event of a channel whose *carrier*, the socket that it shares with other channels, has ended. That
    /// socket comes from another node, which forwards for HTTP clients. So the client itself may still be alive.
    CarrierLost {
        id: ConnectionId,
    },
}

/// Sends to clients, and closes their connections.
pub trait ClientSocket: fmt::Debug + Send + Sync {
    /// Queues a frame without waiting. If the connection is closed or about to close, the frame is
    /// dropped, and the client repeats its request.
    fn send(&self, id: ConnectionId, frame: Bytes);

    /// Closes a connection once its queued frames are sent, or after a short time.
    fn close(&self, id: ConnectionId);

    /// Updates the metrics of connections, if this socket counts them.
    fn measure(&self, _metrics: &Metrics) {}

    /// Returns true while the socket is at its limit, and refuses new connections.
    fn is_full(&self) -> bool {
        false
    }

    /// Refuses new connections, and closes all others as [`ClientSocket::close`] does.
    fn shut_down(&self) -> BoxFuture<'_, ()>;
}
