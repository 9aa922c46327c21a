//! A minimal client of the session protocol for benchmarks. It needs less CPU time than the client library, which
//! leaves more to the nodes on the same machine.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use quorate_client::protocol::limits::FRAME_BYTES_MAX;
use quorate_client::protocol::v2::{ClientMessage, Consistency, Outcome, ServerMessage};
use quorate_client::protocol::{Capabilities, CreationKey, Nonce, RequestId};
use quorate_tests::kv;
use quorate_zmtp::codec::{Envelope, PlainClientHandshake, Traffic, TrafficDecoder};

use crate::closed_loop::Connection;
use crate::requests::{Request, VALUE};
use crate::wire::Wire;

/// A third of the default session timeout, as in the client library. Only keep-alives extend a session, so even a busy
/// connection sends them.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(30);

pub(crate) struct Session {
    wire: Wire,
    decoder: TrafficDecoder,
    /// The lowest command without a response. The node answers commands in order.
    lowest_pending: u64,
    kept_alive_at: Instant,
}

impl Session {
    /// Connects to a node without creating a session.
    async fn connect(address: &str) -> Result<Self> {
        let mut wire = Wire::connect(address).await?;
        let mut handshake = PlainClientHandshake::start(FRAME_BYTES_MAX, &mut wire.outgoing);
        loop {
            if let Some((_, decoder)) = handshake.advance(&mut wire.incoming, &mut wire.outgoing)? {
                let kept_alive_at = Instant::now();
                return Ok(Self { wire, decoder, lowest_pending: 1, kept_alive_at });
            }
            wire.exchange().await?;
        }
    }

    async fn ask_for_session(&mut self) -> Result<ServerMessage> {
        /// Each session needs its own creation key. The cluster is new, so a counter is enough.
        static NEXT_KEY: AtomicU64 = AtomicU64::new(1);
        let key = u128::from(NEXT_KEY.fetch_add(1, Ordering::Relaxed));
        self.put(&ClientMessage::CreateSession {
            nonce: Nonce::new(1).context("one is not zero")?,
            creation_key: CreationKey(key.to_be_bytes()),
            // The default timeout.
            timeout_ms: 0,
            capabilities: Capabilities::default(),
        })?;
        self.message().await
    }

    /// Creates a session over this connection.
    async fn create_session(&mut self) -> Result<()> {
        match self.ask_for_session().await? {
            ServerMessage::SessionCreated { .. } => {}
            other => bail!("no session: {other:?}"),
        }
        // The node follows up with the list of members.
        match self.message().await? {
            ServerMessage::TopologyChanged { .. } => Ok(()),
            other => bail!("no topology: {other:?}"),
        }
    }

    /// Queues a message, which the next read sends.
    fn put(&mut self, message: &ClientMessage) -> Result<()> {
        Envelope::Bare.encode(&message.encode()?, &mut self.wire.outgoing);
        Ok(())
    }

    async fn message(&mut self) -> Result<ServerMessage> {
        loop {
            let traffic = self.wire.read(|bytes| Ok(self.decoder.decode(bytes)?)).await?;
            if let Traffic::Message { payload, .. } = traffic {
                return Ok(ServerMessage::decode(&payload)?);
            }
        }
    }
}

impl Connection for Session {
    async fn open(address: &str) -> Result<Self> {
        let mut session = Self::connect(address).await?;
        session.create_session().await?;
        Ok(session)
    }

    fn send(&mut self, number: u64, request: Request) -> Result<()> {
        if self.kept_alive_at.elapsed() >= KEEP_ALIVE_INTERVAL {
            self.kept_alive_at = Instant::now();
            self.put(&ClientMessage::KeepAlive { timestamp: 0 })?;
        }
        self.put(&match request {
            Request::Set(key) => ClientMessage::Command {
                request: RequestId(number),
                lowest_pending: RequestId(self.lowest_pending),
                payload: kv::set(&key, VALUE),
            },
            Request::Get(key) => ClientMessage::Query {
                correlation: number,
                consistency: Consistency::Linearizable,
                payload: kv::get(&key),
            },
        })
    }

    async fn response(&mut self) -> Result<u64> {
        loop {
            match self.message().await? {
                ServerMessage::KeepAliveResponse { .. } => {}
                ServerMessage::CommandResponse {
                    request,
                    outcome: Outcome::Success { .. },
                    ..
                } => {
                    self.lowest_pending = request.get() + 1;
                    return Ok(request.get());
                }
                ServerMessage::QueryResponse {
                    correlation,
                    outcome: Outcome::Success { .. },
                    ..
                } => return Ok(correlation),
                other => bail!("a request failed: {other:?}"),
            }
        }
    }
}
