//! Transport without encryption, with Quorate's own ZeroMQ code.

use std::io;

use bytes::BytesMut;
use quorate_zmtp::codec::PlainClientHandshake;

use super::{Connecting, Transport, connect_with, connection::ZmtpConnection};
use crate::protocol::limits::FRAME_BYTES_MAX;

/// ZeroMQ over TCP, without encryption. The default.
///
/// This transport ends a connection if the node announces a frame above [`FRAME_BYTES_MAX`], or if
/// the node does not take a frame from this client within 30 s.
///
/// ```
/// use quorate_client::{Client, PlainTransport};
///
/// let builder = Client::builder(["tcp://10.0.0.1:7400"]).transport(PlainTransport);
/// ```
#[derive(Debug, Clone, Copy, Default)]
pub struct PlainTransport;

impl Transport for PlainTransport {
    fn connect(&self, endpoint: String) -> Connecting {
        connect_with(endpoint, |address| async move {
            let connection = open(&address, PlainClientHandshake::start).await?;
            Ok(connection.start())
        })
    }
}

/// Like [`PlainTransport`], for a node that connects to its leader. The handshake names the node as a *sibling*, so it
/// may use the connections that the leader reserves for other nodes. Not part of the public API.
#[doc(hidden)]
#[derive(Debug, Clone, Copy)]
pub struct PlainNodeTransport;

impl Transport for PlainNodeTransport {
    fn connect(&self, endpoint: String) -> Connecting {
        connect_with(endpoint, |address| async move {
            let connection = open(&address, PlainClientHandshake::start_as_sibling).await?;
            Ok(connection.start())
        })
    }
}

/// Connects to `address`, which has the form `host:port`, and completes the handshake. `start` begins the handshake: it
/// takes the limit for frames, and writes the first bytes to send.
async fn open(
    address: &str,
    start: fn(usize, &mut BytesMut) -> PlainClientHandshake,
) -> io::Result<ZmtpConnection> {
    let mut output = BytesMut::new();
    let mut handshake = start(FRAME_BYTES_MAX, &mut output);
    ZmtpConnection::open(address, output, move |input, output| handshake.advance(input, output))
        .await
}
