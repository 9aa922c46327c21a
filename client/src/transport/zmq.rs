//! Transport without encryption, with DEALER sockets of the crate `zeromq` ("the crate" below).
//!
//! The crate reaches the node through a guard that limits frames (`frame_guard.rs`). Its send queue is too large, so a
//! semaphore limits that.

use std::{future, io, pin::pin, sync::Arc};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
    time::timeout,
};
use zeromq::{
    DealerRecvHalf, DealerSendHalf, DealerSocket, Socket, SocketEvent, SocketOptions, SocketRecv,
    SocketSend,
};

use super::{
    Connecting, NodeConnection, Transport,
    arrivals::ArrivalNotices,
    connect_with,
    connection::{CLOSE_TIMEOUT, WRITE_TIMEOUT, closed_during_handshake},
    frame_guard::FrameGuard,
};

/// Size of the send queue of a socket, in slots. The crate's own limit is 100 000 frames of any length.
const QUEUE_SLOTS: u32 = 64;

/// A frame takes one slot for each part of this length, and at most all slots.
const SLOT_BYTES: usize = 16 << 10;

/// ZeroMQ over TCP, without encryption, with the crate `zeromq`.
///
/// The crate has no limit for frames. So each connection passes through a port on 127.0.0.1, at which
/// this transport checks them. [`PlainTransport`](crate::PlainTransport) has the same limits without this detour.
///
/// The queue of the socket holds at most 64 frames. Together they have at most 1 MiB, unless a
/// single frame is longer.
#[derive(Debug, Clone, Copy, Default)]
pub struct ZmqTransport;

impl Transport for ZmqTransport {
    fn connect(&self, endpoint: String) -> Connecting {
        connect_with(endpoint, |address| async move { open(&address).await })
    }
}

/// Connects to `address`, which has the form `host:port`. Each connection has a socket of its own, because the crate
/// does not reconnect a DEALER.
async fn open(address: &str) -> io::Result<NodeConnection> {
    let guard = FrameGuard::open(address).await?;
    let endpoint = guard.endpoint()?;
    let (frames_from_node, incoming) = mpsc::channel(NodeConnection::FRAMES_QUEUED_MAX);
    let mut guarding = Box::pin(guard.run(ArrivalNotices::new(&frames_from_node)));
    let mut options = SocketOptions::default();
    options.no_connect_timeout();
    let mut socket = DealerSocket::with_options(options);
    let events = socket.monitor();
    tokio::select! {
        biased;
        ended = &mut guarding => return Err(ended.err().unwrap_or_else(closed_during_handshake)),
        connected = socket.connect(&endpoint) => connected.map_err(io::Error::other)?,
    }
    tokio::spawn(async move { log_end(guarding.await) });
    let (outgoing, frames_to_node) = mpsc::channel(NodeConnection::FRAMES_QUEUED_MAX);
    let (sender, receiver) = socket.split();
    tokio::spawn(async move {
        let ended = tokio::select! {
            received = receive(receiver, frames_from_node) => received,
            sent = send(sender, frames_to_node) => sent,
            // `recv` waits forever after the node has closed the connection.
            () = disconnected(events) => Ok(()),
        };
        log_end(ended);
    });
    Ok(NodeConnection { outgoing, incoming })
}

fn log_end(ended: io::Result<()>) {
    if let Err(error) = ended {
        tracing::debug!(%error, "the connection to a node failed");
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
