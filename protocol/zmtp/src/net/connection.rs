//! Task of one connection, from its handshake to its last event.
//!
//! The task performs the handshake, reports `Connected`, exchanges messages, and reports `Disconnected`. A failed
//! handshake is only counted and logged. The application's messages to the peer wait in an [`Outbox`].
//!
//! The server limits its number of connections, and a *slot* is the permit for one of them. A full server still has
//! spare slots for *siblings*, the other servers of its cluster. Only the handshake shows whether a peer is a sibling.
//!
//! On an encrypted connection, the handshake also proves the peer's *key*, its public key for CURVE.

use std::{convert::Infallible, future, io, net::SocketAddr, sync::Arc, time::Duration};

use bytes::BytesMut;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{
        TcpStream,
        tcp::{ReadHalf, WriteHalf},
    },
    sync::{
        Notify, OwnedSemaphorePermit,
        mpsc::{self, OwnedPermit},
    },
    time::{Instant, sleep, timeout},
};
use tracing::{debug, warn};

use super::{
    ServerState,
    outbox::{Outbox, OutboxItem},
    reader::ConnectionReader,
    writer::ConnectionWriter,
};
use crate::{
    addresses::AddressSlot,
    codec::{ConnectedPeer, Handshake, ProtocolError, guess_protocol},
    counters::{ConnectionRefusal, ServerCounters},
    curve::PublicKey,
    event::{ConnectionEvent, DisconnectReason, RoutingId},
};

/// Bytes for one read during the handshake. The handshakes of all known peers are shorter.
const HANDSHAKE_READ_BYTES: usize = 512;
/// Time for the handshake in a slot for siblings. It is short, so that silent peers do not keep siblings out.
const SIBLING_HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(1);

/// An accepted connection.
pub(super) struct Connection {
    pub(super) id: RoutingId,
    pub(super) remote: SocketAddr,
    /// The permit of a second limit, on the connections from one remote address. Peers with a key are exempt, so this
    /// is `None` once the peer has proven its key.
    pub(super) address_slot: Option<AddressSlot>,
    pub(super) state: Arc<ServerState>,
    pub(super) events: mpsc::Sender<ConnectionEvent>,
    pub(super) slot: OwnedSemaphorePermit,
    /// True if the server was full, so that `slot` is a spare one, which only a sibling may keep.
    pub(super) is_for_sibling: bool,
}

#[derive(Debug, thiserror::Error)]
enum HandshakeError {
    #[error(transparent)]
    Protocol(#[from] ProtocolError),
    #[error("the handshake took too long")]
    Timeout,
    #[error("the peer disconnected during the handshake")]
    PeerClosed,
    #[error("connection lost during the handshake: {0}")]
    Io(#[from] io::Error),
    #[error("too many connections")]
    Full,
    #[error("the server is shutting down")]
    Shutdown,
}

impl Connection {
    pub(super) async fn run(mut self, mut stream: TcpStream) {
        let (mut input, mut output) = (BytesMut::new(), BytesMut::new());
        let handshake = self.shake_hands(&mut stream, &mut input, &mut output);
        let handshake = tokio::select! {
            result = timeout(self.handshake_timeout(), handshake) => {
                result.unwrap_or(Err(HandshakeError::Timeout))
            }
            () = self.state.shutdown_begins() => Err(HandshakeError::Shutdown),
        };
        let (peer, event_permit) = match handshake {
            Ok(connected) => connected,
            Err(error) => {
                self.report_refusal(&error, &input);
                if matches!(error, HandshakeError::Protocol(_)) && !output.is_empty() {
                    self.send_error(&mut stream, &output).await;
                }
                return;
            }
        };
        let ConnectedPeer { peer_type, key, encoder, decoder, is_sibling } = peer;
        if key.is_some() {
            self.address_slot = None;
        }
        let outbox = Arc::new(Outbox::new(self.id, Arc::clone(&self.state), is_sibling));
        // Do this before the event, so that the application can send at once.
        self.state.outboxes.insert(self.id, Arc::clone(&outbox));
        ServerCounters::add(&self.state.counters.connected, 1);
        debug!(id = %self.id, remote = %self.remote, ?peer_type, ?key, "connected");
        let event = ConnectionEvent::Connected { id: self.id, peer_type, remote: self.remote, key };
        event_permit.send(event);

        let reader = ConnectionReader::new(decoder, input, &self, &outbox);
        let writer = ConnectionWriter::new(encoder, output, &self.state, &outbox);
        let reason = self.exchange_messages(&mut stream, key, reader, writer, &outbox).await;

        drop(stream);
        self.state.outboxes.remove(self.id);
        outbox.clear();
        self.report_end(reason).await;
    }

    fn handshake_timeout(&self) -> Duration {
        let usual = self.state.config.handshake_timeout;
        if self.is_for_sibling { usual.min(SIBLING_HANDSHAKE_TIME_MAX) } else { usual }
    }

    /// Performs the handshake. Returns the peer, and a permit for sending the `Connected` event.
    ///
    /// Each side ends its handshake with the command READY. The server's READY is left in `output`, and the caller must
    /// send it. `input` keeps the bytes that the peer has sent after its own READY.
    ///
    /// After a protocol error, `output` has the ERROR command for the peer, if there is one.
    async fn shake_hands(
        &self,
        stream: &mut TcpStream,
        input: &mut BytesMut,
        output: &mut BytesMut,
    ) -> Result<(ConnectedPeer, OwnedPermit<ConnectionEvent>), HandshakeError> {
        let counters = &self.state.counters;
        stream.set_nodelay(true)?;
        let security = Arc::clone(&self.state.security.borrow());
        let mut handshake = Handshake::start(&self.state.config, security, output);
        loop {
            stream.write_all(output).await?;
            ServerCounters::add(&counters.bytes_out, output.len() as u64);
            output.clear();
            input.reserve(HANDSHAKE_READ_BYTES);
            match stream.read_buf(input).await? {
                0 => return Err(HandshakeError::PeerClosed),
                bytes => ServerCounters::add(&counters.bytes_in, bytes as u64),
            }
            if let Some(peer) = handshake.advance(input, output)? {
                // Only a sibling may keep this slot. Any other peer is closed without an ERROR
                // command, because libzmq would not connect again after one.
                if self.is_for_sibling && !peer.is_sibling {
                    return Err(HandshakeError::Full);
                }
                let permit = self.events.clone().reserve_owned().await;
                return Ok((peer, permit.map_err(|_| HandshakeError::Shutdown)?));
            }
        }
    }

    /// Waits until the server no longer accepts the peer's key. Never ends for a peer without a key.
    async fn key_removed(&self, key: Option<PublicKey>) {
        if let Some(key) = key {
            let mut security = self.state.security.clone();
            let removed = security.wait_for(|security| !security.clients.contains(&key)).await;
            if removed.is_ok() {
                return;
            }
            // The application has dropped the sender, so the keys stay as they are.
        }
        future::pending().await
    }

    fn report_refusal(&self, error: &HandshakeError, received: &[u8]) {
        let refusal = match error {
            HandshakeError::Protocol(error) => ConnectionRefusal::from(error),
            HandshakeError::Full => return self.state.report_full(self.remote),
            HandshakeError::Timeout => ConnectionRefusal::Timeout,
            HandshakeError::PeerClosed | HandshakeError::Io(_) | HandshakeError::Shutdown => {
                ConnectionRefusal::Gone
            }
        };
        self.state.counters.count_refusal(refusal);
        let remote = self.remote;
        // Port scanners, health checks and reconnecting clients leave during the handshake all the time.
        if refusal == ConnectionRefusal::Gone {
            return debug!(%remote, "connection not established: {error}");
        }
        // Warnings are rate-limited. `dropped` is the number that were suppressed since the last one.
        let Some(dropped) = self.state.log_limit.admit(Instant::now()) else {
            return;
        };
        match refusal {
            ConnectionRefusal::NotZmtp => {
                let protocol = guess_protocol(received);
                warn!(%remote, dropped, "connection refused: {error}: {protocol}");
            }
            _ => warn!(%remote, dropped, "connection refused: {error}"),
        }
    }

    /// Sends an ERROR command, and closes the connection.
    async fn send_error(&self, stream: &mut TcpStream, error: &[u8]) {
        let (mut read, mut write) = stream.split();
        let send = async {
            write.write_all(error).await?;
            close_gracefully(&mut read, &mut write).await
        };
        // The connection ends in any case, also if the peer does not receive the error.
        let _ = timeout(self.state.config.close_timeout, send).await;
    }

    /// Reads and writes until the connection should end, and returns the reason.
    async fn exchange_messages(
        &self,
        stream: &mut TcpStream,
        key: Option<PublicKey>,
        mut reader: ConnectionReader<'_>,
        mut writer: ConnectionWriter<'_>,
        outbox: &Outbox,
    ) -> DisconnectReason {
        let (mut read, mut write) = stream.split();
        let peer_pinged = Notify::new();
        let reason = tokio::select! {
            reason = reader.run(&mut read, &peer_pinged) => reason,
            reason = writer.run(&mut write) => reason,
            reason = outbox.ended() => reason,
            () = self.key_removed(key) => DisconnectReason::KeyRemoved,
            never = self.send_pings(&peer_pinged, outbox) => match never {},
            () = self.state.shutdown_begins() => DisconnectReason::Shutdown,
        };
        // From here on, the outbox refuses messages.
        outbox.end(reason.clone());
        // After an orderly end, the peer still gets what is queued, unless the application aborts
        // the connection meanwhile. After any other end, the queue is dropped.
        let is_orderly = matches!(
            reason,
            DisconnectReason::PeerClosed | DisconnectReason::Closed | DisconnectReason::Shutdown
        );
        if is_orderly {
            let finish = async {
                writer.flush(&mut write).await?;
                Ok::<_, DisconnectReason>(close_gracefully(&mut read, &mut write).await)
            };
            tokio::select! {
                // A failure here does not change the reason for which the connection ends.
                _ = timeout(self.state.config.close_timeout, finish) => {}
                () = outbox.aborted() => {}
            }
        }
        reason
    }

    /// Sends PINGs, once the peer has sent one. A peer that has not may not know this command, and
    /// would close the connection.
    async fn send_pings(&self, peer_pinged: &Notify, outbox: &Outbox) -> Infallible {
        peer_pinged.notified().await;
        let config = &self.state.config;
        let ttl_deciseconds = u16::try_from(config.heartbeat_timeout.as_millis() / 100)
            .expect("a valid configuration has a timeout of at most an hour");
        loop {
            sleep(config.heartbeat_interval).await;
            // If this fails, the connection is ending, and this future is dropped.
            let _ = outbox.push(OutboxItem::Ping { ttl_deciseconds });
        }
    }

    async fn report_end(self, reason: DisconnectReason) {
        self.state.counters.count_disconnect(&reason);
        let (id, remote) = (self.id, self.remote);
        let is_fault = matches!(
            reason,
            DisconnectReason::Slow
                | DisconnectReason::Protocol(_)
                | DisconnectReason::FrameTimeout
                | DisconnectReason::KeyRemoved
        );
        if !is_fault {
            debug!(%id, %remote, "disconnected: {reason}");
        } else if let Some(dropped) = self.state.log_limit.admit(Instant::now()) {
            warn!(%id, %remote, dropped, "disconnected: {reason}");
        }
        // Hold the slot until the event is in the queue: this limits the number of tasks that wait
        // here. During a shutdown, free it now, because the application may no longer receive
        // events.
        let mut slot = Some(self.slot);
        if *self.state.is_shutting_down.borrow() {
            drop(slot.take());
        }
        // Fails if the application has dropped the event receiver.
        let _ = self.events.send(ConnectionEvent::Disconnected { id, reason }).await;
        drop(slot);
    }
}

/// Ends the connection for sending, and waits until the peer has done the same.
///
/// If a socket is closed while received bytes are unread, TCP resets the connection, and the peer
/// may lose what was sent last.
async fn close_gracefully(read: &mut ReadHalf<'_>, write: &mut WriteHalf<'_>) -> io::Result<()> {
    write.shutdown().await?;
    let mut discarded = [0; 1024];
    while read.read(&mut discarded).await? > 0 {}
    Ok(())
}
