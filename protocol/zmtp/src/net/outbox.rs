//! Queue of messages for one peer.

use std::{
    collections::VecDeque,
    mem,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use bytes::Bytes;
use tokio::sync::Notify;

use super::ServerState;
use crate::{
    codec::Envelope,
    counters::ServerCounters,
    event::{DisconnectReason, RoutingId},
};

/// Added to the length of each message, so that empty messages use up the queue too.
const OVERHEAD_BYTES: usize = 64;
/// A sibling carries the traffic of many clients, so its queue may hold this many times as much as theirs.
const SIBLING_FACTOR: usize = 64;

/// Error from [`ZmtpServer::send`](crate::ZmtpServer::send). No part of the message reaches the
/// peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SendError {
    /// The connection does not exist, or has ended.
    #[error("connection {id} does not exist")]
    NotConnected {
        /// Identifier from the call.
        id: RoutingId,
    },
    /// The connection is closing. Its `Disconnected` event follows.
    #[error("connection {id} is closing")]
    Closing {
        /// Identifier from the call.
        id: RoutingId,
    },
    /// Too much is queued for the peer. The server drops the queue and disconnects the peer; the
    /// `Disconnected` event follows.
    #[error("connection {id} reads too slowly: {queued_bytes} bytes are queued")]
    QueueFull {
        /// Identifier from the call.
        id: RoutingId,
        /// Bytes that were queued before the call.
        queued_bytes: usize,
    },
    /// The message is longer than [`Config::outbound_bytes`](crate::Config::outbound_bytes) and
    /// [`Config::payload_bytes`](crate::Config::payload_bytes). The connection continues.
    #[error("message has {bytes} bytes, but at most {bytes_max} are allowed")]
    TooLarge {
        /// Length of the payload.
        bytes: usize,
        /// Longest payload that is allowed.
        bytes_max: usize,
    },
}

/// The party that limits the memory of a payload.
#[derive(Debug, Clone, Copy)]
pub(super) enum LimitedBy {
    Server,
    Application,
}

#[derive(Debug)]
pub(super) enum OutboxItem {
    Message { payload: Bytes, envelope: Envelope, limited_by: LimitedBy },
    Ping { ttl_deciseconds: u16 },
    Pong { context: Bytes },
}

impl OutboxItem {
    /// Returns the bytes that this item counts in the queue.
    pub(super) fn queued_bytes(&self) -> usize {
        OVERHEAD_BYTES
            + match self {
                Self::Message { payload, limited_by: LimitedBy::Server, .. } => payload.len(),
                Self::Pong { context } => context.len(),
                Self::Message { limited_by: LimitedBy::Application, .. } | Self::Ping { .. } => 0,
            }
    }
}

#[derive(Debug)]
pub(super) struct Outbox {
    id: RoutingId,
    server: Arc<ServerState>,
    queue: Mutex<OutboxQueue>,
    /// Signals the writer that the queue is no longer empty.
    filled: Notify,
    /// Signals the connection that [`OutboxQueue::end`] or [`OutboxQueue::is_aborted`] may have changed.
    ended: Notify,
    /// True if the peer's last message had an [`Envelope::Delimited`].
    is_delimited: AtomicBool,
    pub(super) is_for_sibling: bool,
}

#[derive(Debug, Default)]
struct OutboxQueue {
    items: VecDeque<OutboxItem>,
    /// Bytes in `items`, and those that the writer has taken but not written yet.
    bytes: usize,
    /// Reason to end the connection. Once this is set, the queue accepts nothing.
    end: Option<DisconnectReason>,
    /// True after an abort, even if `end` has an earlier reason.
    is_aborted: bool,
}

impl Outbox {
    pub(super) fn new(id: RoutingId, server: Arc<ServerState>, is_for_sibling: bool) -> Self {
        Self {
            id,
            server,
            queue: Mutex::default(),
            filled: Notify::new(),
            ended: Notify::new(),
            is_delimited: AtomicBool::new(false),
            is_for_sibling,
        }
    }

    pub(super) fn send(&self, payload: Bytes, limited_by: LimitedBy) -> Result<(), SendError> {
        let config = &self.server.config;
        let bytes_max =
            config.outbound_bytes.saturating_sub(OVERHEAD_BYTES).max(config.payload_bytes);
        if payload.len() > bytes_max {
            return Err(SendError::TooLarge { bytes: payload.len(), bytes_max });
        }
        let is_delimited = self.is_delimited.load(Relaxed);
        let envelope = if is_delimited { Envelope::Delimited } else { Envelope::Bare };
        self.push(OutboxItem::Message { payload, envelope, limited_by })?;
        ServerCounters::add(&self.server.counters.messages_out, 1);
        Ok(())
    }

    /// Adds an item to the queue. If the queue is full, drops it and ends the connection.
    pub(super) fn push(&self, item: OutboxItem) -> Result<(), SendError> {
        let bytes = item.queued_bytes();
        let mut queue = self.lock();
        if queue.end.is_some() {
            return Err(SendError::Closing { id: self.id });
        }
        let queued_bytes = queue.bytes;
        if !self.has_capacity(queued_bytes, bytes) {
            queue.items = VecDeque::new();
            queue.end = Some(DisconnectReason::Slow);
            self.ended.notify_one();
            return Err(SendError::QueueFull { id: self.id, queued_bytes });
        }
        // The writer takes all items at once, so only the first item has to wake it.
        let was_empty = queue.items.is_empty();
        queue.items.push_back(item);
        queue.bytes += bytes;
        ServerCounters::add(&self.server.counters.queued_bytes, bytes as u64);
        drop(queue);
        if was_empty {
            self.filled.notify_one();
        }
        Ok(())
    }

    /// Returns true if `bytes` can be added to a queue of `queued_bytes`. An empty queue takes
    /// everything, so that each peer can receive the longest message.
    fn has_capacity(&self, queued_bytes: usize, bytes: usize) -> bool {
        let config = &self.server.config;
        let total = self.server.counters.queued_bytes() + bytes as u64;
        let bytes_max = if total <= config.outbound_bytes_total as u64 {
            config.outbound_bytes
        } else {
            config.outbound_bytes_floor
        };
        let factor = if self.is_for_sibling { SIBLING_FACTOR } else { 1 };
        queued_bytes == 0 || queued_bytes + bytes <= bytes_max.saturating_mul(factor)
    }

    /// Moves all items into `batch`, which must be empty. They count as queued until
    /// [`release`](Self::release).
    pub(super) fn take(&self, batch: &mut VecDeque<OutboxItem>) {
        mem::swap(&mut self.lock().items, batch);
    }

    /// Waits until something was added to an empty queue. Returns at once if this has happened
    /// since the last call. Cancel-safe.
    pub(super) async fn filled(&self) {
        self.filled.notified().await;
    }

    /// Subtracts the bytes of items that were written.
    pub(super) fn release(&self, bytes: usize) {
        self.lock().bytes -= bytes;
        self.server.counters.queued_bytes.fetch_sub(bytes as u64, Relaxed);
    }

    pub(super) fn queued_bytes(&self) -> usize {
        self.lock().bytes
    }

    /// Sets the form of the messages that are queued from now on.
    pub(super) fn set_envelope(&self, envelope: Envelope) {
        self.is_delimited.store(envelope == Envelope::Delimited, Relaxed);
    }

    /// Asks the connection to end. Only the first reason is reported, but a later abort still
    /// interrupts an orderly close.
    pub(super) fn end(&self, reason: DisconnectReason) {
        let mut queue = self.lock();
        queue.is_aborted |= reason == DisconnectReason::Aborted;
        queue.end.get_or_insert(reason);
        self.ended.notify_one();
    }

    /// Waits until the connection should end, because of [`end`](Self::end) or a full queue.
    /// Cancel-safe.
    pub(super) async fn ended(&self) -> DisconnectReason {
        loop {
            let end = self.lock().end.clone();
            if let Some(reason) = end {
                return reason;
            }
            self.ended.notified().await;
        }
    }

    /// Waits for an abort of a connection that is already closing. Cancel-safe.
    pub(super) async fn aborted(&self) {
        while !self.lock().is_aborted {
            self.ended.notified().await;
        }
    }

    /// Drops all items. The writer must have stopped.
    pub(super) fn clear(&self) {
        let bytes = {
            let mut queue = self.lock();
            queue.items = VecDeque::new();
            queue.bytes
        };
        self.release(bytes);
    }

    fn lock(&self) -> MutexGuard<'_, OutboxQueue> {
        // No code that holds the lock can panic between two related changes.
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
