//! Connections between clients and nodes.
//!
//! There are three transports. [`CurveTransport`] encrypts. [`PlainTransport`], the default, and [`ZmqTransport`] do
//! not: the first uses the ZeroMQ code of Quorate, and the second the crate `zeromq`. `PlainNodeTransport` is an
//! internal variant of `PlainTransport`, with which a node connects to its leader.

mod arrivals;
mod connection;
mod curve;
mod frame_guard;
mod plain;
mod zmq;

use std::{io, sync::Arc};

use futures::future::BoxFuture;
use tokio::sync::mpsc;

pub use curve::CurveTransport;
pub use plain::{PlainNodeTransport, PlainTransport};
pub use zmq::ZmqTransport;

use crate::TransportError;

/// Opens connections to nodes. Tests can replace [`PlainTransport`] with channels in memory.
///
/// ```
/// use futures::future::BoxFuture;
/// use quorate_client::{Client, NodeConnection, PlainTransport, Transport, TransportError};
///
/// /// Prints each connection attempt.
/// struct Verbose;
///
/// impl Transport for Verbose {
///     fn connect(
///         &self,
///         endpoint: String,
///     ) -> BoxFuture<'static, Result<NodeConnection, TransportError>> {
///         println!("connecting to {endpoint}");
///         PlainTransport.connect(endpoint)
///     }
/// }
///
/// let builder = Client::builder(["tcp://10.0.0.1:7400"]).transport(Verbose);
/// ```
pub trait Transport: Send + Sync + 'static {
    /// Opens a new connection to `endpoint`, which has the form `tcp://host:port`.
    ///
    /// The client drops the future after the attempt timeout. The future must then release all its
    /// resources.
    ///
    /// # Errors
    /// [`TransportError`] if the node cannot be reached.
    fn connect(
        &self,
        endpoint: String,
    ) -> BoxFuture<'static, Result<NodeConnection, TransportError>>;
}

/// Result of [`Transport::connect`].
type Connecting = BoxFuture<'static, Result<NodeConnection, TransportError>>;

/// The part of [`Transport::connect`] that all transports share. Calls `open` with the `host:port` of
/// `endpoint`, and adds the endpoint to its error.
fn connect_with<F>(endpoint: String, open: impl FnOnce(String) -> F) -> Connecting
where
    F: Future<Output = io::Result<NodeConnection>> + Send + 'static,
{
    let address = endpoint.strip_prefix("tcp://").unwrap_or(&endpoint);
    let opening = open(address.to_owned());
    Box::pin(async {
        opening.await.map_err(|error| TransportError { endpoint, source: Arc::new(error) })
    })
}

/// Connection to a node. It delivers whole frames in order, until it ends.
#[derive(Debug)]
pub struct NodeConnection {
    /// Frames to the node. The client closes the connection by dropping this sender.
    pub outgoing: mpsc::Sender<Vec<u8>>,
    /// Frames from the node. The channel is closed when the connection ends.
    ///
    /// An empty frame is not a message. It says that a longer frame is still arriving, so the node is not silent.
    pub incoming: mpsc::Receiver<Vec<u8>>,
}

impl NodeConnection {
    /// Recommended capacity of both channels, in frames.
    pub const FRAMES_QUEUED_MAX: usize = 64;
}
