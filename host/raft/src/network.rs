//! The network between nodes: transports, and the checks of who may call. [`rpc`](super::rpc) has
//! the messages.
//!
//! A *call* is one frame and its answer. A *stream* carries many appends and their answers. The calling node uses a
//! [`Link`] from its [`Transport`], and the called node answers with its [`Service`].

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use quorate_core::seat::seat_of;

use super::types::{Member, NodeId};

pub mod acknowledged;
pub mod announced;
mod append_pipeline;
mod elections;
pub mod giving_way;
pub mod hurry;
pub mod lost_entries;
pub mod other_cluster;
mod pacing;
pub mod peer_client;
pub mod peer_server;
mod stalls;
mod succession;
pub mod tcp;
pub mod votes;

/// The kind of a call, which decides how long it may take. Calls never share a connection at the same
/// time, so a snapshot does not delay a heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// Short calls with a time limit, such as heartbeats, pre-votes and transfers of leadership.
    Control,
    /// Vote requests. They wait for the peer's disk, and may take as long as the peer is alive.
    Vote,
    /// Parts of a snapshot. They may take as long as the peer is alive.
    Snapshot,
}

/// A call or a stream failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LinkError {
    #[error("cannot reach {address}: {reason}")]
    Unreachable { address: String, reason: String },
    #[error("the connection to {address} broke: {reason}")]
    Broken { address: String, reason: String },
    #[error("{address} refused: {reason}")]
    Refused { address: String, reason: String },
    #[error("no answer from {address} in time")]
    Timeout { address: String },
}

/// A call to a peer has brought no valid answer.
#[derive(Debug, thiserror::Error)]
pub enum PeerError {
    #[error(transparent)]
    Link(#[from] LinkError),
    #[error(transparent)]
    Undecodable(#[from] crate::rpc::Error),
    #[error("the answer is no index")]
    NoIndex,
    /// The caller has stopped waiting, before the link's own time limit.
    #[error("no answer in time")]
    Late,
}

/// Creates links to peers. Nodes use TCP, and a simulation uses memory.
pub trait Transport: fmt::Debug + Send + Sync {
    /// Returns a link to a peer. The link connects when it is used.
    fn link(&self, node: NodeId, member: &Member) -> Arc<dyn Link>;
}

/// A link to one peer.
pub trait Link: fmt::Debug + Send + Sync {
    /// Sends a frame and waits for the answer.
    fn call(&self, lane: Lane, frame: Bytes) -> BoxFuture<'static, Result<Bytes, LinkError>>;

    /// Opens a stream of appends on its own connection. Answers have the order of the frames.
    fn stream(
        &self,
        frames: BoxStream<'static, Bytes>,
    ) -> BoxFuture<'static, Result<BoxStream<'static, Result<Bytes, LinkError>>, LinkError>>;
}

/// The peer refused a call before it looked at the content.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct Refused {
    /// The reason, for the operator of the calling node.
    pub reason: String,
}

/// The other end of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Caller {
    /// The connection has no encryption. The caller may be any node.
    Unproven,
    /// The certificate belongs to this node.
    Node { node: NodeId, remote: SocketAddr },
    /// The certificate is valid for all ids of this [seat](crate::seat), such as 2, 1002 and 2002.
    Seat { seat: u64, remote: SocketAddr },
}

impl Caller {
    /// Refuses a caller whose certificate is not valid for the id that it has `claimed`.
    pub(crate) fn check(self, claimed: NodeId) -> Result<(), Refused> {
        match self {
            Self::Node { node, remote } if node != claimed => {
                tracing::warn!(%remote, node, claimed, "refused a node that claims to be another one");
                let reason = format!(
                    "the call comes from node {claimed}, but the certificate is that of node {node}"
                );
                Err(Refused { reason })
            }
            Self::Seat { seat, remote } if seat != seat_of(claimed) => {
                tracing::warn!(%remote, seat, claimed, "refused a node that claims another seat");
                let reason = format!(
                    "the call comes from node {claimed}, but the certificate is that of seat {seat}"
                );
                Err(Refused { reason })
            }
            Self::Node { .. } | Self::Seat { .. } | Self::Unproven => Ok(()),
        }
    }
}

/// Answers the calls of peers.
pub trait Service: fmt::Debug + Send + Sync {
    fn call(
        self: Arc<Self>,
        caller: Caller,
        frame: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, Refused>>;

    fn stream(
        self: Arc<Self>,
        caller: Caller,
        frames: BoxStream<'static, Bytes>,
    ) -> BoxFuture<'static, Result<BoxStream<'static, Result<Bytes, Refused>>, Refused>>;

    /// Called whenever many more bytes of a stream have arrived, even if they complete no frame.
    fn note_piece(&self) {}
}
