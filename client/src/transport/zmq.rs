//! Transport without encryption, with DEALER sockets of the crate `zeromq`.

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

/// Time after which a second connection finds out why the first one is not open yet.
const PROBE_DELAY: Duration = Duration::from_millis(25);

/// Size of the send queue of a socket. The crate's own limit is 100 000 frames of any length.
const QUEUE_SLOTS: u32 = 64;

/// A frame takes one slot for each part of this length, and at most all slots.
const SLOT_BYTES: usize = 16 << 10;

/// ZeroMQ over TCP, without encryption, with the crate `zeromq`. The default.
///
/// Connect only to trusted nodes: the crate allocates memory for a frame of any announced length,
/// so a node can abort the process. [`PlainTransport`](crate::PlainTransport) and
/// [`CurveTransport`](crate::CurveTransport) limit frames.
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
    // The crate would try the addresses of a host one by one, and wait long for a dead one.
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

/// Returns an error if waiting for the crate is useless, and never returns otherwise. The crate
/// silently retries a refused connection, and waits for 64 bytes from a server of another protocol.
async fn probe(address: SocketAddr) -> io::Error {
    use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};

    sleep(PROBE_DELAY).await;
    // A node closes the probe if the first connection took its last free slot.
    let is_closed =
        |error: &io::Error| matches!(error.kind(), BrokenPipe | ConnectionReset | UnexpectedEof);
    let error = plain::open(&address.to_string()).await.err();
    match error.filter(|error| !is_closed(error)) {
        Some(error) => error,
        None => future::pending().await,
    }
}

/// Frame in the send queue of a socket. The crate drops it when it begins to write it.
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
        let slots = bytes.len().div_ceil(SLOT_BYTES).clamp(1, QUEUE_SLOTS as usize) as u32;
        let slots = match Arc::clone(&queue).try_acquire_many_owned(slots) {
            Ok(slots) => slots,
            Err(_) => timeout(WRITE_TIMEOUT, Arc::clone(&queue).acquire_many_owned(slots))
                .await?
                .expect("the semaphore is never closed"),
        };
        let frame = QueuedFrame { bytes, _slots: slots };
        socket.send(Bytes::from_owner(frame).into()).await.map_err(io::Error::other)?;
    }
    // Only an open socket reads, and a node may take the last frames only if its answers are read.
    drop(timeout(CLOSE_TIMEOUT, queue.acquire_many(QUEUE_SLOTS)).await?);
    Ok(())
}

/// Receives frames until the connection fails.
async fn receive(mut socket: DealerRecvHalf, frames: mpsc::Sender<Vec<u8>>) -> io::Result<()> {
    loop {
        let message = socket.recv().await.map_err(io::Error::other)?;
        // An empty frame may come before the body.
        if let Some(body) = message.into_vec().pop() {
            // Fails if the client has dropped the receiver. Its last frames may still wait to be
            // sent, so go on.
            let _ = frames.send(body.into()).await;
        }
    }
}

async fn disconnected(events: impl Stream<Item = SocketEvent>) {
    pin!(events).any(|event| future::ready(matches!(event, SocketEvent::Disconnected(_)))).await;
}
