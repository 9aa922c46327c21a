//! Stands between the crate `zeromq` and a node, and ends the connection if the node breaks the protocol.
//!
//! The crate allocates memory for a frame of any announced length, so one header could abort the process. It has no
//! option for a limit, and cannot be given a stream. So it connects to a local port, from which the guard copies the
//! bytes in both directions. The node's bytes must first pass Quorate's own decoder.

use std::{io, net::Ipv4Addr, pin::pin};

use bytes::BytesMut;
use quorate_zmtp::{
    codec::{PlainClientHandshake, TrafficDecoder},
    tcp::connect_tcp,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{
        TcpListener, TcpSocket, TcpStream,
        tcp::{ReadHalf, WriteHalf},
    },
    time::timeout,
};

use super::arrivals::ArrivalNotices;
use super::connection::{
    CLOSE_TIMEOUT, READ_BYTES, WRITE_TIMEOUT, closed_during_handshake, handshake_error,
};
use crate::protocol::limits::FRAME_BYTES_MAX;

/// Keeps the kernel from queuing megabytes at the local port.
const RECEIVE_BUFFER_BYTES: u32 = 256 << 10;

pub(super) struct FrameGuard {
    node: TcpStream,
    listener: TcpListener,
}

impl FrameGuard {
    /// Connects to `address`, which has the form `host:port`.
    pub(super) async fn open(address: &str) -> io::Result<Self> {
        let node = connect_tcp(address).await?;
        node.set_nodelay(true)?;
        let socket = TcpSocket::new_v4()?;
        socket.set_recv_buffer_size(RECEIVE_BUFFER_BYTES)?;
        socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
        Ok(Self { node, listener: socket.listen(1)? })
    }

    /// Returns the endpoint to which the crate must connect.
    pub(super) fn endpoint(&self) -> io::Result<String> {
        Ok(format!("tcp://{}", self.listener.local_addr()?))
    }

    /// Serves one connection of the crate, until either side ends it.
    ///
    /// # Errors
    /// The cause of a failed handshake, which the crate's own errors do not name.
    pub(super) async fn run(mut self, notices: ArrivalNotices) -> io::Result<()> {
        let (mut local, _) = self.listener.accept().await?;
        drop(self.listener);
        local.set_nodelay(true)?;
        let (from_crate, to_crate) = local.split();
        let (from_node, to_node) = self.node.split();
        let mut sending = pin!(pass_to_node(from_crate, to_node));
        let mut receiving = pin!(pass_to_crate(from_node, to_crate, notices));
        // When one direction has ended, the other gets time for its last frames.
        tokio::select! {
            biased;
            received = &mut receiving => {
                received?;
                timeout(CLOSE_TIMEOUT, sending).await.unwrap_or(Ok(()))
            }
            sent = &mut sending => timeout(CLOSE_TIMEOUT, receiving).await.unwrap_or(sent),
        }
    }
}

async fn pass_to_node(mut from_crate: ReadHalf<'_>, mut to_node: WriteHalf<'_>) -> io::Result<()> {
    let mut chunk = vec![0; READ_BYTES];
    loop {
        let bytes = from_crate.read(&mut chunk).await?;
        if bytes == 0 {
            return to_node.shutdown().await;
        }
        timeout(WRITE_TIMEOUT, to_node.write_all(&chunk[..bytes])).await??;
    }
}

/// Holds back the bytes that complete a forbidden header, so the crate never reads its length.
async fn pass_to_crate(
    mut from_node: ReadHalf<'_>,
    mut to_crate: WriteHalf<'_>,
    mut notices: ArrivalNotices,
) -> io::Result<()> {
    let mut chunk = vec![0; READ_BYTES];
    let mut checker = FrameChecker::new();
    loop {
        let bytes = from_node.read(&mut chunk).await?;
        if bytes == 0 {
            checker.check_end()?;
            return to_crate.shutdown().await;
        }
        checker.check(&chunk[..bytes])?;
        notices.after_read(&checker.input);
        to_crate.write_all(&chunk[..bytes]).await?;
    }
}

/// Decodes the bytes of a node, and drops the result.
struct FrameChecker {
    handshake: PlainClientHandshake,
    /// `None` during the handshake.
    decoder: Option<TrafficDecoder>,
    /// The start of an incomplete frame.
    input: BytesMut,
}

impl FrameChecker {
    fn new() -> Self {
        // The crate sends the client's part of the handshake.
        let handshake = PlainClientHandshake::start(FRAME_BYTES_MAX, &mut BytesMut::new());
        Self { handshake, decoder: None, input: BytesMut::new() }
    }

    fn check(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.input.extend_from_slice(bytes);
        if self.decoder.is_none() {
            let codec = self.handshake.advance(&mut self.input, &mut BytesMut::new());
            self.decoder = codec.map_err(handshake_error)?.map(|(_, decoder)| decoder);
        }
        if let Some(decoder) = &mut self.decoder {
            while decoder.decode(&mut self.input).map_err(io::Error::other)?.is_some() {}
        }
        Ok(())
    }

    fn check_end(&self) -> io::Result<()> {
        if self.decoder.is_some() { Ok(()) } else { Err(closed_during_handshake()) }
    }
}
