//! Transport without encryption, with DEALER sockets of the crate `zeromq` ("the crate" below).
//!
//! Much of this file works around that crate. It hides why a connection cannot be opened, so `plain.rs`, our own
//! implementation of the protocol, is used to find the cause. The crate's send queue is also too large, so a
//! semaphore limits it.

use std::{future, io, net::SocketAddr, pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use quorate_zmtp::tcp::{first_success, no_address};
use tokio::{
    net::lookup_host,
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
    time::{sleep, timeout},
};
use zeromq::{
    DealerRecvHalf, DealerSendHalf, DealerSocket, Socket, SocketEvent, SocketOptions, SocketRecv,
    SocketSend,
};

use super::{
    Connecting, NodeConnection, Transport, connect_with,
    connection::{CLOSE_TIMEOUT, WRITE_TIMEOUT},
    plain,
};

/// If the connection is not open after this time, a second connection (the *probe*) looks for the cause.
const PROBE_DELAY: Duration = Duration::from_millis(25);

/// Size of the send queue of a socket, in slots. The crate's own limit is 100 000 frames of any length.
const QUEUE_SLOTS: u32 = 64;

/// A frame takes one slot for each part of this length, and at most all slots.
const SLOT_BYTES: usize = 16 << 10;

/// ZeroMQ over TCP, without encryption, with the crate `zeromq`. The default.
///
/// Connect only to trusted nodes: the crate allocates memory for a frame of any announced length,
/// so a node can abort the process. [`PlainTransport`](crate::PlainTransport) and
/// [`CurveTransport`](crate::CurveTransport) limit frames.
///
/// A refused connection is noticed after 25 ms. If a connection takes that long or fails, the
/// transport opens a second one to learn the cause. The node's metrics count that connection too.
///
/// The queue of the socket holds at most 64 frames. Together they have at most 1 MiB, unless a
/// single frame is longer. If a node stops reading, the client leaves it, but the crate keeps this
/// queue and the TCP connection until the node reads again or the connection breaks.
#[derive(Debug, Clone, Copy, Default)]
pub struct ZmqTransport;

impl Transport for ZmqTransport {
    fn connect(&self, endpoint: String) -> Connecting {
        connect_with(endpoint, |address| async move { open(&address).await })
    }
}

/// Connects to `address`, which has the form `host:port`.
async fn open(address: &str) -> io::Result<NodeConnection> {
    // The crate would try the addresses of a host one by one, and wait a long time for a dead one.
    let attempts = lookup_host(address).await?.map(open_socket);
    match first_success(attempts).await {
        Some(Ok(connection)) => Ok(connection),
        // The errors of the crate do not name the cause, such as a node that requires encryption. Our
        // own handshake does, so try that to get a better error.
        Some(Err(vague_error)) => match plain::open(address).await {
            Err(precise_error) => Err(precise_error),
            Ok(_) => Err(vague_error),
        },
        None => Err(no_address()),
    }
}

/// Opens a connection with a socket of its own, because the crate does not reconnect a DEALER.
async fn open_socket(address: SocketAddr) -> io::Result<NodeConnection> {
    let mut options = SocketOptions::default();
    options.no_connect_timeout();
    let mut socket = DealerSocket::with_options(options);
    let events = socket.monitor();
    // The crate understands an IPv6 address with a zone only without brackets.
    let endpoint = format!("tcp://{address}").replace(['[', ']'], "");
    tokio::select! {
        biased;
        connected = socket.connect(&endpoint) => connected.map_err(io::Error::other)?,
        error = probe(address) => return Err(error),
    }
    let (outgoing, frames_to_node) = mpsc::channel(NodeConnection::FRAMES_QUEUED_MAX);
    let (frames_from_node, incoming) = mpsc::channel(NodeConnection::FRAMES_QUEUED_MAX);
    let (sender, receiver) = socket.split();
    tokio::spawn(async move {
        let ended = tokio::select! {
            received = receive(receiver, frames_from_node) => received,
            sent = send(sender, frames_to_node) => sent,
            // `recv` waits forever after the node has closed the connection.
            () = disconnected(events) => Ok(()),
        };
        if let Err(error) = ended {
            tracing::debug!(%error, "the connection to a node failed");
        }
    });
    Ok(NodeConnection { outgoing, incoming })
}

/// Opens a second connection with our own handshake, and returns its error. Never returns if the node seems fine.
///
/// In two cases, the crate would keep waiting instead of failing: it silently retries a refused connection, and it
/// waits for the 64 bytes of a greeting from a server that speaks another protocol.
async fn probe(address: SocketAddr) -> io::Error {
    use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};

    sleep(PROBE_DELAY).await;
    // The crate's connection may be the last one that the node's limit allows. The node then closes the probe, although
    // nothing is wrong.
    let is_closed =
        |error: &io::Error| matches!(error.kind(), BrokenPipe | ConnectionReset | UnexpectedEof);
    let error = plain::open(&address.to_string()).await.err();
    match error.filter(|error| !is_closed(error)) {
        Some(error) => error,
        None => future::pending().await,
    }
}

/// Frame in the send queue of a socket. The crate drops the frame when it begins to write it, which frees the slots.
struct QueuedFrame {
    bytes: Vec<u8>,
    _slots: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for QueuedFrame {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Sends frames until the client drops its sender, and waits until the queue is empty.
async fn send(mut socket: DealerSendHalf, mut frames: mpsc::Receiver<Vec<u8>>) -> io::Result<()> {
    let queue = Arc::new(Semaphore::new(QUEUE_SLOTS as usize));
    while let Some(bytes) = frames.recv().await {
        let needed = bytes.len().div_ceil(SLOT_BYTES).clamp(1, QUEUE_SLOTS as usize) as u32;
        // If the queue is full, the node has `WRITE_TIMEOUT` to read earlier frames. After that, the connection ends.
        let slots = match Arc::clone(&queue).try_acquire_many_owned(needed) {
            Ok(slots) => slots,
            Err(_) => timeout(WRITE_TIMEOUT, Arc::clone(&queue).acquire_many_owned(needed))
                .await?
                .expect("the semaphore is never closed"),
        };
        let frame = QueuedFrame { bytes, _slots: slots };
        socket.send(Bytes::from_owner(frame).into()).await.map_err(io::Error::other)?;
    }
    // All slots are free once the queue is empty. Returning earlier would also end `receive`, and a node whose answers
    // are not read may stop reading the last frames.
    drop(timeout(CLOSE_TIMEOUT, queue.acquire_many(QUEUE_SLOTS)).await?);
    Ok(())
}

/// Receives frames until the connection fails.
async fn receive(mut socket: DealerRecvHalf, frames: mpsc::Sender<Vec<u8>>) -> io::Result<()> {
    loop {
        let message = socket.recv().await.map_err(io::Error::other)?;
        // The body is the last frame of the message. An empty frame may come before it.
        if let Some(body) = message.into_vec().pop() {
            // This fails if the client has dropped the receiver. The client's last frames may still
            // wait to be sent, so keep the connection open.
            let _ = frames.send(body.into()).await;
        }
    }
}

async fn disconnected(events: impl Stream<Item = SocketEvent>) {
    pin!(events).any(|event| future::ready(matches!(event, SocketEvent::Disconnected(_)))).await;
}
