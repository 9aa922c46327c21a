//! A connection to a node over ZMTP, the wire protocol of ZeroMQ. `plain.rs` and `curve.rs` supply the handshake.

use std::{io, pin::pin, time::Duration};

use bytes::BytesMut;
use quorate_zmtp::{
    ProtocolError,
    codec::{Envelope, Traffic, TrafficDecoder, TrafficEncoder},
    tcp::connect_tcp,
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
    sync::mpsc,
    task::yield_now,
    time::timeout,
};

use super::{NodeConnection, arrivals::ArrivalNotices};
use crate::error::EncryptionRequired;

/// Free room in the buffer before each read from the socket.
pub(super) const READ_BYTES: usize = 16 << 10;

/// Frames are collected for one write until they have this many bytes.
const WRITE_BYTES: usize = 32 << 10;

/// Time in which the node must receive a frame. The connection ends after that.
pub(super) const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// Time in which the node must receive the last frames and close the connection.
pub(super) const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Encoder and decoder of a connection after its handshake.
pub(super) type Codec = (TrafficEncoder, TrafficDecoder);

pub(super) struct ZmtpConnection {
    stream: TcpStream,
    encoder: TrafficEncoder,
    decoder: TrafficDecoder,
    /// Bytes that arrived after the handshake.
    input: BytesMut,
}

impl ZmtpConnection {
    /// Connects to `address`, and runs a handshake. `output` has the first bytes to send.
    ///
    /// After each read, `advance(input, output)` takes the node's bytes from `input`, and appends the client's reply to
    /// `output`. It returns the codec once the handshake is complete.
    ///
    /// # Errors
    /// `UnexpectedEof` if the node closes the connection during the handshake, `Unsupported` if it
    /// accepts only encrypted connections, or any I/O error.
    pub(super) async fn open(
        address: &str,
        mut output: BytesMut,
        mut advance: impl FnMut(&mut BytesMut, &mut BytesMut) -> Result<Option<Codec>, ProtocolError>,
    ) -> io::Result<Self> {
        let mut stream = connect_tcp(address).await?;
        stream.set_nodelay(true)?;
        let mut input = BytesMut::new();
        loop {
            stream.write_all(&output.split()).await?;
            if stream.read_buf(&mut input).await? == 0 {
                return Err(closed_during_handshake());
            }
            let advanced = advance(&mut input, &mut output).map_err(handshake_error)?;
            if let Some((encoder, decoder)) = advanced {
                return Ok(Self { stream, encoder, decoder, input });
            }
        }
    }

    /// Starts a task that runs until one side closes the connection.
    pub(super) fn start(self) -> NodeConnection {
        let (outgoing, frames_to_node) = mpsc::channel(NodeConnection::FRAMES_QUEUED_MAX);
        let (frames_from_node, incoming) = mpsc::channel(NodeConnection::FRAMES_QUEUED_MAX);
        tokio::spawn(self.run(frames_to_node, frames_from_node));
        NodeConnection { outgoing, incoming }
    }

    async fn run(
        mut self,
        frames_to_node: mpsc::Receiver<Vec<u8>>,
        frames_from_node: mpsc::Sender<Vec<u8>>,
    ) {
        let (read, write) = self.stream.split();
        let mut receiving = pin!(receive(read, self.decoder, self.input, frames_from_node));
        let ended = tokio::select! {
            received = &mut receiving => received,
            sent = send(write, self.encoder, frames_to_node) => match sent {
                // Closing a socket with unread bytes resets the connection, and the node could lose
                // the last frames. So let the node close it.
                Ok(()) => timeout(CLOSE_TIMEOUT, receiving).await.unwrap_or(Ok(())),
                Err(error) => Err(error),
            },
        };
        if let Err(error) = ended {
            tracing::debug!(%error, "the connection to a node failed");
        }
    }
}

pub(super) fn closed_during_handshake() -> io::Error {
    let text = "the node closed the connection during the handshake";
    io::Error::new(io::ErrorKind::UnexpectedEof, text)
}

pub(super) fn handshake_error(error: ProtocolError) -> io::Error {
    match error {
        ProtocolError::UnsupportedMechanism { name, .. } if name == "CURVE" => {
            io::Error::new(io::ErrorKind::Unsupported, EncryptionRequired)
        }
        error => io::Error::other(error),
    }
}

/// Sends frames until the client drops its sender. Then closes this direction of the connection.
async fn send(
    mut stream: impl AsyncWrite + Unpin,
    mut encoder: TrafficEncoder,
    mut frames: mpsc::Receiver<Vec<u8>>,
) -> io::Result<()> {
    let mut output = BytesMut::new();
    while let Some(frame) = frames.recv().await {
        // `Bare` sends the frame alone, without the empty frame that some ZeroMQ sockets put first.
        encoder.encode_message(&frame, Envelope::Bare, &mut output);
        // Other tasks may be about to send frames. Yield to them, and batch their frames into this write.
        while output.len() < WRITE_BYTES {
            if frames.is_empty() {
                yield_now().await;
            }
            let Ok(frame) = frames.try_recv() else { break };
            encoder.encode_message(&frame, Envelope::Bare, &mut output);
        }
        timeout(WRITE_TIMEOUT, stream.write_all(&output.split())).await??;
    }
    stream.shutdown().await
}

/// Receives frames until the node closes the connection.
async fn receive(
    mut stream: impl AsyncRead + Unpin,
    mut decoder: TrafficDecoder,
    mut input: BytesMut,
    frames: mpsc::Sender<Vec<u8>>,
) -> io::Result<()> {
    let mut notices = ArrivalNotices::new(&frames);
    loop {
        while let Some(traffic) = decoder.decode(&mut input).map_err(io::Error::other)? {
            // Nodes send PING only to clients that have sent one, and this client does not.
            if let Traffic::Message { payload, .. } = traffic {
                // This fails if the client has dropped the receiver. Keep reading anyway: returning would end the
                // connection, while the last frames of the client may still wait to be sent.
                let _ = frames.send(payload.into()).await;
            }
        }
        notices.after_read(&input);
        input.reserve(READ_BYTES);
        if stream.read_buf(&mut input).await? == 0 {
            return Ok(());
        }
    }
}
