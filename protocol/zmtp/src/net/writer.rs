//! Writes the queued messages of one peer.

use std::{
    collections::VecDeque,
    io::{ErrorKind, IoSlice},
    mem,
};

use bytes::{Buf, Bytes, BytesMut};
use tokio::{io::AsyncWriteExt, net::tcp::WriteHalf, task::coop::consume_budget, time::timeout};

use super::{
    ServerState,
    outbox::{Outbox, OutboxItem},
};
use crate::{codec::TrafficEncoder, counters::ServerCounters, event::DisconnectReason};

/// Payloads up to this length are copied into one buffer, to be written with one system call.
/// Copying a longer payload would cost more than it saves.
const COPIED_BYTES_MAX: usize = 8 << 10;

/// The buffer is written once it has at least this length.
const BUFFER_BYTES: usize = 64 << 10;

/// An idle connection keeps buffers only up to these capacities.
const IDLE_BUFFER_BYTES_MAX: usize = 4 << 10;
const IDLE_BATCH_ITEMS_MAX: usize = 256;

/// Writer of one connection.
///
/// All progress is kept here, so every method can be cancelled without losing a byte.
pub(super) struct ConnectionWriter<'a> {
    encoder: TrafficEncoder,
    server: &'a ServerState,
    outbox: &'a Outbox,
    /// Items taken from the outbox.
    batch: VecDeque<OutboxItem>,
    /// Bytes to be written next.
    buffer: BytesMut,
    /// Long payload to be written after `buffer`. Empty if there is none.
    long_payload: Bytes,
    /// The last payload in `buffer`, and the only one that may be longer than [`BUFFER_BYTES`]. It is kept until it is
    /// written, because the application may count its memory until it is dropped.
    copied_payload: Option<Bytes>,
    /// Bytes to be released in the outbox once `buffer` and `long_payload` are written.
    queued_bytes: usize,
}

impl<'a> ConnectionWriter<'a> {
    /// Creates a writer that first writes `output`, the end of the handshake.
    pub(super) fn new(
        encoder: TrafficEncoder,
        output: BytesMut,
        server: &'a ServerState,
        outbox: &'a Outbox,
    ) -> Self {
        Self {
            encoder,
            server,
            outbox,
            batch: VecDeque::new(),
            buffer: output,
            long_payload: Bytes::new(),
            copied_payload: None,
            queued_bytes: 0,
        }
    }

    /// Writes messages as they come, until writing fails.
    pub(super) async fn run(&mut self, stream: &mut WriteHalf<'_>) -> DisconnectReason {
        loop {
            if let Err(reason) = self.flush(stream).await {
                return reason;
            }
            if self.buffer.capacity() > IDLE_BUFFER_BYTES_MAX {
                self.buffer = BytesMut::new();
            }
            if self.batch.capacity() > IDLE_BATCH_ITEMS_MAX {
                self.batch = VecDeque::new();
            }
            self.outbox.filled().await;
        }
    }

    /// Writes until the outbox is empty.
    pub(super) async fn flush(
        &mut self,
        stream: &mut WriteHalf<'_>,
    ) -> Result<(), DisconnectReason> {
        loop {
            while !(self.buffer.is_empty() && self.long_payload.is_empty()) {
                self.write_some(stream).await?;
            }
            self.copied_payload = None;
            if self.queued_bytes > 0 {
                self.outbox.release(mem::take(&mut self.queued_bytes));
            }
            if self.batch.is_empty() {
                self.outbox.take(&mut self.batch);
            }
            if self.batch.is_empty() {
                return Ok(());
            }
            self.fill_buffer();
            consume_budget().await;
        }
    }

    fn fill_buffer(&mut self) {
        while self.buffer.len() < BUFFER_BYTES {
            let Some(item) = self.batch.pop_front() else {
                return;
            };
            self.queued_bytes += item.queued_bytes();
            match item {
                // Encryption needs a copy in any case.
                OutboxItem::Message { payload, envelope, .. }
                    if payload.len() > COPIED_BYTES_MAX && !self.encoder.is_encrypted() =>
                {
                    envelope.encode_header(payload.len(), &mut self.buffer);
                    self.long_payload = payload;
                    return;
                }
                OutboxItem::Message { payload, envelope, .. } => {
                    self.encoder.encode_message(&payload, envelope, &mut self.buffer);
                    self.copied_payload = Some(payload);
                }
                OutboxItem::Ping { ttl_deciseconds } => {
                    let ttl = ttl_deciseconds.to_be_bytes();
                    self.encoder.encode_heartbeat(b"PING", &ttl, &mut self.buffer);
                }
                OutboxItem::Pong { context } => {
                    self.encoder.encode_heartbeat(b"PONG", &context, &mut self.buffer);
                }
            }
        }
    }

    async fn write_some(&mut self, stream: &mut WriteHalf<'_>) -> Result<(), DisconnectReason> {
        let slices = [IoSlice::new(&self.buffer), IoSlice::new(&self.long_payload)];
        let written = timeout(self.server.config.write_timeout, stream.write_vectored(&slices))
            .await
            .map_err(|_| DisconnectReason::Slow)?
            .map_err(|error| DisconnectReason::Io(error.kind()))?;
        if written == 0 {
            return Err(DisconnectReason::Io(ErrorKind::WriteZero));
        }
        ServerCounters::add(&self.server.counters.bytes_out, written as u64);
        let from_buffer = written.min(self.buffer.len());
        self.buffer.advance(from_buffer);
        self.long_payload.advance(written - from_buffer);
        if self.long_payload.is_empty() {
            // Without this, an empty slice would keep the payload in memory.
            self.long_payload = Bytes::new();
        }
        Ok(())
    }
}
