//! The TCP transport between nodes.
//!
//! [`TcpTransport`] is the calling side, and [`Incoming`] accepts the connections of other nodes. A *call* is a request
//! and its answer. A *stream* sends many frames without waiting for their answers.
//!
//! A connection begins with [`HELLO`] and a byte for its [`Purpose`]. Then both sides send frames:
//!
//! | bytes | |
//! |---|---|
//! | 4 | length of the payload, little-endian |
//! | 1 | [`FrameKind`] |
//! | length | payload |
//!
//! A connection for calls carries one call at a time, and is reused. Each stream has its own connection. A server that
//! works on a call, and each side of a stream, sends [`FrameKind::Alive`] while it has nothing else to send. So silence
//! during a call or a stream means that the connection is dead. Between two calls, nothing is sent.
//!
//! With [`Tls`], all of this is inside a TLS connection.

mod handshakes;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use std::{fmt, io};

use bytes::{Buf, Bytes, BytesMut};
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, Stream, StreamExt};
use parking_lot::Mutex;
use quorate_network::tls::{self, Tls};
use quorate_runtime::drive::{Driver, Instant};
use quorate_zmtp::RateLimit;
use quorate_zmtp::tcp::connect_tcp;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, oneshot, watch};
use tokio::time::{sleep, timeout};

use self::handshakes::{HandshakeSlot, Handshakes};
use super::super::types::{Member, NodeId};
use super::{Caller, Lane, Link, LinkError, Refused, Service, Transport};

/// First bytes of each connection. The last byte is the version of this transport.
const HELLO: &[u8] = b"QRTPEER\x01";
/// The header of a frame has four bytes for the length, and one for the kind.
const HEADER_BYTES: usize = 5;
/// Largest payload. A batch of log entries has about 1 MiB, but a single entry may have 2 MiB.
const FRAME_BYTES_MAX: usize = 8 << 20;
/// The buffer for a payload grows in these steps, because a peer can announce any length.
const READ_STEP_BYTES: usize = 64 << 10;

/// The idle connections that are kept for each peer. More would use up file descriptors on both sides after a burst of
/// calls.
const IDLE_CONNECTIONS_MAX: usize = 8;
/// Pause after a connection could not be accepted, for example because there are no file
/// descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Total time to connect, even if the host name resolves to several addresses.
const CONNECT_TIME: Duration = Duration::from_secs(2);
/// Time for a call on [`Lane::Control`]. Other calls may take as long as the peer is alive.
const CONTROL_TIME: Duration = Duration::from_secs(5);
/// Interval of [`FrameKind::Alive`] on a connection without other frames.
const ALIVE_INTERVAL: Duration = Duration::from_secs(2);
/// During a call or a stream, a connection is dead if nothing arrives for this long.
const SILENCE_MAX: Duration = Duration::from_secs(6);
/// Time to send a request. Without it, a large request to a peer that has lost power blocks for minutes.
const SEND_TIME_MAX: Duration = Duration::from_secs(30);
/// The caller does not reuse a connection that was idle for this long. The server closes an idle connection only after
/// twice this time, so it never closes one that is about to be used.
const IDLE_TIME_MAX: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
enum Purpose {
    Calls = 1,
    Stream = 2,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
enum FrameKind {
    /// A request, an answer, or an item of a stream.
    Data = 0,
    /// The reason why a call or a stream was refused, in UTF-8.
    Refused = 1,
    /// Shows that the sender is alive. Has no payload.
    Alive = 2,
}

/// Connects to peers over TCP. Reuses connections for calls.
#[derive(Debug, Clone)]
pub struct TcpTransport {
    driver: Driver,
    /// `None` for connections without encryption.
    tls: Option<watch::Receiver<Tls>>,
    /// Open connections that wait for their next call.
    idle: Arc<Mutex<BTreeMap<Target, Vec<Idle>>>>,
}

/// A node at an address. With TLS, no other node may answer there.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Target {
    /// 0 if any node may answer.
    node: NodeId,
    address: String,
}

impl Target {
    fn accepts_any_node(&self) -> bool {
        self.node == 0
    }
}

#[derive(Debug)]
struct Idle {
    since: Instant,
    connection: Connection,
}

impl TcpTransport {
    pub fn new(driver: Driver, tls: Option<watch::Receiver<Tls>>) -> Self {
        Self { driver, tls, idle: Arc::default() }
    }

    /// Takes an idle connection to `target`. Also closes the connections to any target that were idle for too long.
    fn take_idle(&self, target: &Target) -> Option<Connection> {
        let now = self.driver.now();
        let mut idle = self.idle.lock();
        idle.retain(|_, connections| {
            connections.retain(|idle| now.saturating_duration_since(idle.since) < IDLE_TIME_MAX);
            !connections.is_empty()
        });
        Some(idle.get_mut(target)?.pop()?.connection)
    }

    /// Stores a connection for reuse, or closes it if there are enough.
    fn put_idle(&self, target: Target, connection: Connection) {
        let mut idle = self.idle.lock();
        let connections = idle.entry(target).or_default();
        if connections.len() < IDLE_CONNECTIONS_MAX {
            connections.push(Idle { since: self.driver.now(), connection });
        }
    }

    async fn call(&self, target: &Target, request: &Bytes) -> Result<Bytes, LinkError> {
        if let Some(mut connection) = self.take_idle(target) {
            // The connection may be dead because the peer has restarted. Try again with a new one.
            if let Ok(answer) = connection.call(request).await {
                return self.finish_call(target, connection, answer);
            }
        }
        let mut connection = self.connect(target).await?;
        let answer = connection.call(request).await;
        let answer = answer.map_err(|error| link_error(&target.address, &error))?;
        self.finish_call(target, connection, answer)
    }

    /// Opens a connection for calls, in a task of its own. If the caller gives up, the task still connects, and keeps
    /// the connection for the next call.
    ///
    /// Heartbeats need this, because their timeout is short. With a slow name server, each request would otherwise
    /// time out while connecting, and the next one would begin from nothing.
    async fn connect(&self, target: &Target) -> Result<Connection, LinkError> {
        let (done, opened) = oneshot::channel();
        let (transport, task_target) = (self.clone(), target.clone());
        self.driver.task(async move {
            let opened = transport.open(&task_target, Purpose::Calls).await;
            // If the caller is gone, `send` fails and gives the result back.
            if let Err(Ok(connection)) = done.send(opened) {
                transport.put_idle(task_target, connection);
            }
        });
        let address = target.address.clone();
        let stopped = |_| Err(LinkError::Unreachable { address, reason: "stopped".to_owned() });
        opened.await.unwrap_or_else(stopped)
    }

    /// Connects, checks the peer's certificate, and sends [`HELLO`].
    async fn open(&self, target: &Target, purpose: Purpose) -> Result<Connection, LinkError> {
        let address = &target.address;
        let unreachable = |error: io::Error| LinkError::Unreachable {
            address: address.clone(),
            reason: error.to_string(),
        };
        let Ok(connected) = timeout(CONNECT_TIME, connect_tcp(address)).await else {
            return Err(LinkError::Timeout { address: address.clone() });
        };
        let socket = connected.map_err(unreachable)?;
        socket.set_nodelay(true).map_err(unreachable)?;
        let tls = self.tls.as_ref().map(|tls| tls.borrow().clone());
        let mut connection = match tls {
            Some(tls) => {
                // Every node's certificate has the name `ANY_NODE`, so the handshake proves only that the peer is a
                // node. Then check which node it is, unless the caller accepts any.
                let stream = tls.connect(tls::ANY_NODE, socket).await.map_err(unreachable)?;
                if !target.accepts_any_node() {
                    tls::check_peer(stream.get_ref().1, target.node).map_err(unreachable)?;
                }
                let (reader, writer) = tokio::io::split(stream);
                Connection::new(reader, writer)
            }
            None => {
                let (reader, writer) = socket.into_split();
                Connection::new(reader, writer)
            }
        };
        let hello = [HELLO, &[purpose as u8]].concat();
        connection.writer.write_all(&hello).await.map_err(unreachable)?;
        Ok(connection)
    }

    /// Keeps the connection for the next call, and returns the answer.
    fn finish_call(
        &self,
        target: &Target,
        connection: Connection,
        answer: Result<Bytes, Refused>,
    ) -> Result<Bytes, LinkError> {
        self.put_idle(target.clone(), connection);
        answer.map_err(|refused| refusal(&target.address, refused))
    }
}

impl Transport for TcpTransport {
    fn link(&self, node: NodeId, member: &Member) -> Arc<dyn Link> {
        let target = Target { node, address: member.raft.clone() };
        Arc::new(TcpLink { target, transport: self.clone() })
    }
}

#[derive(Debug)]
struct TcpLink {
    target: Target,
    transport: TcpTransport,
}

impl Link for TcpLink {
    fn call(&self, lane: Lane, frame: Bytes) -> BoxFuture<'static, Result<Bytes, LinkError>> {
        let target = self.target.clone();
        let transport = self.transport.clone();
        Box::pin(async move {
            let call = transport.call(&target, &frame);
            match lane {
                Lane::Vote | Lane::Snapshot => call.await,
                Lane::Control => match timeout(CONTROL_TIME, call).await {
                    Ok(answer) => answer,
                    Err(_) => Err(LinkError::Timeout { address: target.address }),
                },
            }
        })
    }

    fn stream(
        &self,
        mut frames: BoxStream<'static, Bytes>,
    ) -> BoxFuture<'static, Result<BoxStream<'static, Result<Bytes, LinkError>>, LinkError>> {
        let target = self.target.clone();
        let transport = self.transport.clone();
        Box::pin(async move {
            // The first frame opens the stream. The peer must accept it before the others are sent.
            let Some(opening) = frames.next().await else {
                return Ok(stream::empty().boxed());
            };
            let mut connection = transport.open(&target, Purpose::Stream).await?;
            let address = target.address;
            let accepted = connection.call(&opening).await;
            let accepted = accepted.map_err(|error| link_error(&address, &error))?;
            accepted.map_err(|refused| refusal(&address, refused))?;
            let answers = connection.exchange(frames).map(move |received| {
                let received = received.map_err(|error| link_error(&address, &error))?;
                received.map_err(|refused| refusal(&address, refused))
            });
            Ok(answers.boxed())
        })
    }
}

/// The halves of a connection, with or without TLS.
type Reader = Box<dyn AsyncRead + Send + Unpin>;
type Writer = Box<dyn AsyncWrite + Send + Unpin>;

/// A connection to a peer.
struct Connection {
    reader: BufReader<Reader>,
    writer: Writer,
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection").finish_non_exhaustive()
    }
}

impl Connection {
    fn new(
        reader: impl AsyncRead + Send + Unpin + 'static,
        writer: impl AsyncWrite + Send + Unpin + 'static,
    ) -> Self {
        Self { reader: BufReader::new(Box::new(reader)), writer: Box::new(writer) }
    }

    /// Sends a request and waits for the answer. This also opens a stream, whose first frame is answered by an empty
    /// one. The outer error means that the connection has failed, and the inner one that the peer has refused.
    async fn call(&mut self, request: &Bytes) -> io::Result<Result<Bytes, Refused>> {
        timeout(SEND_TIME_MAX, write_frame(&mut self.writer, FrameKind::Data, request)).await??;
        let answer = receive(&mut self.reader, SILENCE_MAX).await?;
        answer.ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }

    /// Sends `frames` and returns their answers. Both happen at the same time, so that neither side blocks the other.
    ///
    /// There is no task for sending: each poll of the answers also polls `sending`, whose error appears among them.
    fn exchange(
        self,
        frames: BoxStream<'static, Bytes>,
    ) -> impl Stream<Item = io::Result<Result<Bytes, Refused>>> + Send + 'static {
        let Self { reader, writer } = self;
        let mut sending = Box::pin(send_all(writer, frames).fuse());
        let mut receiving = receive_all(reader).boxed();
        stream::poll_fn(move |context| {
            if let Poll::Ready(Err(error)) = sending.poll_unpin(context) {
                return Poll::Ready(Some(Err(error)));
            }
            receiving.poll_next_unpin(context)
        })
    }
}

fn link_error(address: &str, error: &io::Error) -> LinkError {
    let address = address.to_owned();
    match error.kind() {
        io::ErrorKind::TimedOut => LinkError::Timeout { address },
        _ => LinkError::Broken { address, reason: error.to_string() },
    }
}

fn refusal(address: &str, refused: Refused) -> LinkError {
    LinkError::Refused { address: address.to_owned(), reason: refused.reason }
}

async fn write_frame(
    writer: &mut (impl AsyncWrite + Unpin),
    kind: FrameKind,
    payload: &[u8],
) -> io::Result<()> {
    let length = u32::try_from(payload.len()).ok().filter(|_| payload.len() <= FRAME_BYTES_MAX);
    let Some(length) = length else {
        return Err(io::Error::new(
            io::ErrorKind::InvalidInput,
            format!("a frame of {} bytes; at most {FRAME_BYTES_MAX} are sent", payload.len()),
        ));
    };
    let mut header = [0; HEADER_BYTES];
    header[..4].copy_from_slice(&length.to_le_bytes());
    header[4] = kind as u8;
    writer.write_all_buf(&mut Buf::chain(&header[..], payload)).await?;
    // TLS may keep a part of the frame in its buffer.
    writer.flush().await
}

/// Reads the next frame. Returns `None` if the peer has closed the connection. Fails if nothing
/// arrives for `silence_max`.
async fn read_frame(
    reader: &mut (impl AsyncRead + Unpin),
    silence_max: Duration,
) -> io::Result<Option<(FrameKind, Bytes)>> {
    let mut header = BytesMut::with_capacity(HEADER_BYTES);
    while header.len() < HEADER_BYTES {
        let missing = HEADER_BYTES - header.len();
        let mut rest = (&mut *reader).take(missing as u64);
        if timeout(silence_max, rest.read_buf(&mut header)).await?? == 0 {
            return if header.is_empty() { Ok(None) } else { Err(cut_off()) };
        }
    }
    let length = header.get_u32_le() as usize;
    let invalid = |what: String| io::Error::new(io::ErrorKind::InvalidData, what);
    let kind = match header.get_u8() {
        0 => FrameKind::Data,
        1 => FrameKind::Refused,
        2 => FrameKind::Alive,
        kind => return Err(invalid(format!("a frame of the unknown kind {kind}"))),
    };
    if length > FRAME_BYTES_MAX {
        return Err(invalid(format!("a frame of {length} bytes; at most {FRAME_BYTES_MAX}")));
    }
    let mut payload = BytesMut::new();
    while payload.len() < length {
        let missing = length - payload.len();
        payload.reserve(missing.min(READ_STEP_BYTES));
        let mut rest = (&mut *reader).take(missing as u64);
        if timeout(silence_max, rest.read_buf(&mut payload)).await?? == 0 {
            return Err(cut_off());
        }
    }
    Ok(Some((kind, payload.freeze())))
}

fn cut_off() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "the connection ended in the middle of a frame")
}

/// Waits for the next request, answer or refusal, and skips signs of life. Returns `None` if the peer has closed the
/// connection.
async fn receive(
    reader: &mut (impl AsyncRead + Unpin),
    silence_max: Duration,
) -> io::Result<Option<Result<Bytes, Refused>>> {
    loop {
        match read_frame(reader, silence_max).await? {
            Some((FrameKind::Alive, _)) => {}
            Some((FrameKind::Data, payload)) => return Ok(Some(Ok(payload))),
            Some((FrameKind::Refused, reason)) => {
                let reason = String::from_utf8_lossy(&reason).into_owned();
                return Ok(Some(Err(Refused { reason })));
            }
            None => return Ok(None),
        }
    }
}

/// Receives until the connection ends or fails.
fn receive_all(
    reader: impl AsyncRead + Unpin + Send + 'static,
) -> impl Stream<Item = io::Result<Result<Bytes, Refused>>> + Send + 'static {
    // The state of `unfold` is the reader, or `None` once an error has been passed on as the last item.
    stream::unfold(Some(reader), |reader| async {
        let mut reader = reader?;
        match receive(&mut reader, SILENCE_MAX).await {
            Ok(Some(received)) => Some((Ok(received), Some(reader))),
            Ok(None) => None,
            Err(error) => Some((Err(error), None)),
        }
    })
}

/// Waits for `work`, and shows the peer meanwhile that this side is alive.
async fn alive_until<T>(
    writer: &mut (impl AsyncWrite + Unpin),
    work: impl Future<Output = T>,
) -> io::Result<T> {
    let mut work = pin!(work);
    loop {
        match timeout(ALIVE_INTERVAL, &mut work).await {
            Ok(done) => return Ok(done),
            Err(_) => write_frame(writer, FrameKind::Alive, &[]).await?,
        }
    }
}

/// Sends all frames, and then closes this direction.
async fn send_all(
    mut writer: impl AsyncWrite + Unpin,
    mut frames: BoxStream<'static, Bytes>,
) -> io::Result<()> {
    while let Some(frame) = alive_until(&mut writer, frames.next()).await? {
        write_frame(&mut writer, FrameKind::Data, &frame).await?;
    }
    writer.shutdown().await
}

/// A bound address. Call [`Incoming::serve`] to accept connections.
#[derive(Debug)]
pub struct Incoming {
    listener: TcpListener,
    address: SocketAddr,
    connections_max: usize,
}

impl Incoming {
    /// Binds `address`. A quarter of `connections_max` is for handshakes, and the rest for nodes.
    ///
    /// # Errors
    /// If the address cannot be bound. The message names it.
    pub fn bind(address: SocketAddr, connections_max: usize) -> io::Result<Self> {
        let named = |error: io::Error| io::Error::new(error.kind(), format!("{address}: {error}"));
        let listener = std::net::TcpListener::bind(address).map_err(named)?;
        listener.set_nonblocking(true)?;
        let address = listener.local_addr()?;
        Ok(Self { listener: TcpListener::from_std(listener)?, address, connections_max })
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Serves peers until `stopping` is true. Each connection has its own task. With `tls`, peers
    /// need the certificate of a node.
    ///
    /// The future is boxed, so that it is compiled once, and not in each crate that awaits it.
    pub fn serve(
        self,
        service: Arc<dyn Service>,
        tls: Option<watch::Receiver<Tls>>,
        driver: Driver,
        stopping: watch::Receiver<bool>,
    ) -> BoxFuture<'static, ()> {
        Box::pin(self.accept_peers(service, tls, driver, stopping))
    }

    async fn accept_peers(
        self,
        service: Arc<dyn Service>,
        tls: Option<watch::Receiver<Tls>>,
        driver: Driver,
        mut stopping: watch::Receiver<bool>,
    ) {
        let handshakes_max = self.connections_max / 4;
        let permits = Arc::new(Semaphore::new(self.connections_max - handshakes_max));
        let mut handshakes = Handshakes::new(handshakes_max, driver.clone());
        let log_limit = Arc::new(RateLimit::for_log(driver.now()));
        loop {
            let accepted = tokio::select! {
                accepted = accept(self.listener.accept()) => accepted,
                _ = stopping.wait_for(|stopping| *stopping) => return,
            };
            let Some((socket, remote)) = accepted else { continue };
            // Close the connection if its address has too many unfinished handshakes.
            let Some(handshake_slot) = handshakes.begin(remote.ip()).await else { continue };
            let service = Arc::clone(&service);
            let permits = Arc::clone(&permits);
            let tls = tls.as_ref().map(|tls| tls.borrow().clone());
            let mut stopping = stopping.clone();
            let (log_limit, clock) = (Arc::clone(&log_limit), driver.clone());
            driver.task(async move {
                let serving =
                    admit_and_serve(socket, remote, tls, handshake_slot, &permits, service);
                tokio::select! {
                    served = serving => if let Err(error) = served {
                        error.log(remote, &log_limit, &clock);
                    },
                    _ = stopping.wait_for(|stopping| *stopping) => {}
                }
            });
        }
    }
}

/// The failure of an incoming connection.
enum ConnectionError {
    /// The TLS handshake has failed, or there are too many connections.
    NotAdmitted(io::Error),
    /// The connection has failed after any TLS handshake.
    Ended(io::Error),
}

impl ConnectionError {
    fn log(self, remote: SocketAddr, log_limit: &RateLimit, clock: &Driver) {
        match self {
            Self::Ended(error) => {
                tracing::debug!(%remote, %error, "a connection of another node ended");
            }
            // Monitoring may connect and send nothing.
            Self::NotAdmitted(error) if error.kind() == io::ErrorKind::UnexpectedEof => {}
            Self::NotAdmitted(error) => {
                // `dropped` counts the warnings that the rate limit has suppressed since the last one.
                if let Some(dropped) = log_limit.admit(clock.now()) {
                    tracing::warn!(%remote, %error, dropped, "refused a connection to the raft port");
                }
            }
        }
    }
}

/// Completes the handshake, exchanges its slot for one of the `permits`, and serves the connection until it ends.
async fn admit_and_serve(
    socket: TcpStream,
    remote: SocketAddr,
    tls: Option<Tls>,
    handshake_slot: HandshakeSlot,
    permits: &Semaphore,
    service: Arc<dyn Service>,
) -> Result<(), ConnectionError> {
    let handshake = async {
        let (reader, writer, caller) =
            identify_caller(socket, remote, tls).await.map_err(ConnectionError::NotAdmitted)?;
        let mut reader = BufReader::new(reader);
        let purpose = read_hello(&mut reader).await.map_err(ConnectionError::Ended)?;
        Ok((Connection { reader, writer }, caller, purpose))
    };
    let Some(handshake) = handshake_slot.run(handshake).await else {
        let error = io::Error::other("it was idle, and a newer connection has needed its room");
        return Err(ConnectionError::NotAdmitted(error));
    };
    let (Connection { mut reader, mut writer }, caller, purpose) = handshake?;
    let Ok(_permit) = permits.try_acquire() else {
        let error = io::Error::other("there are too many connections of other nodes");
        return Err(ConnectionError::NotAdmitted(error));
    };
    let served = match purpose {
        Purpose::Calls => serve_calls(&mut reader, &mut writer, caller, service).await,
        Purpose::Stream => serve_stream(reader, writer, caller, service).await,
    };
    served.map_err(ConnectionError::Ended)
}

/// Accepts a connection. Pauses after a failure, because without file descriptors the next call
/// would fail at once.
async fn accept<T>(accepting: impl Future<Output = io::Result<T>>) -> Option<T> {
    match accepting.await {
        Ok(accepted) => Some(accepted),
        Err(error) => {
            tracing::warn!(%error, "cannot accept a connection of another node");
            sleep(ACCEPT_PAUSE).await;
            None
        }
    }
}

/// Completes the TLS handshake, and finds out which node has connected.
async fn identify_caller(
    socket: TcpStream,
    remote: SocketAddr,
    tls: Option<Tls>,
) -> io::Result<(Reader, Writer, Caller)> {
    socket.set_nodelay(true)?;
    let Some(tls) = tls else {
        let (reader, writer) = socket.into_split();
        return Ok((Box::new(reader), Box::new(writer), Caller::Unproven));
    };
    let (stream, names) = tls.accept(socket).await?;
    // A certificate names either one node, or a *seat*: a position in the cluster, which a replacement takes over.
    let node = tls::named_node(&names).map(|node| Caller::Node { node, remote });
    let seat = tls::named_seat(&names).map(|seat| Caller::Seat { seat, remote });
    let caller = node.or(seat).ok_or_else(|| {
        io::Error::other(format!("the certificate of {names:?} is not for nodes"))
    })?;
    let (reader, writer) = tokio::io::split(stream);
    Ok((Box::new(reader), Box::new(writer), caller))
}

/// Reads [`HELLO`], and returns the purpose of the connection.
async fn read_hello(reader: &mut (impl AsyncRead + Unpin)) -> io::Result<Purpose> {
    let mut hello = [0; HELLO.len() + 1];
    timeout(SILENCE_MAX, reader.read_exact(&mut hello)).await??;
    match hello.split_last() {
        Some((purpose, HELLO)) if *purpose == Purpose::Calls as u8 => Ok(Purpose::Calls),
        Some((purpose, HELLO)) if *purpose == Purpose::Stream as u8 => Ok(Purpose::Stream),
        _ => Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "the peer is no node, uses TLS, or runs another release",
        )),
    }
}

/// Answers one call after another, until the caller closes the connection.
async fn serve_calls(
    reader: &mut (impl AsyncRead + Unpin),
    writer: &mut (impl AsyncWrite + Unpin),
    caller: Caller,
    service: Arc<dyn Service>,
) -> io::Result<()> {
    // The server waits twice as long as a caller keeps an idle connection: see `IDLE_TIME_MAX`.
    while let Some(Ok(request)) = receive(reader, 2 * IDLE_TIME_MAX).await? {
        let answer = Arc::clone(&service).call(caller, request);
        let answer = alive_until(writer, answer).await?;
        write_answer(writer, answer).await?;
    }
    Ok(())
}

async fn write_answer(
    writer: &mut (impl AsyncWrite + Unpin),
    answer: Result<Bytes, Refused>,
) -> io::Result<()> {
    match answer {
        Ok(payload) => write_frame(writer, FrameKind::Data, &payload).await,
        Err(Refused { reason }) => write_frame(writer, FrameKind::Refused, reason.as_bytes()).await,
    }
}

async fn serve_stream(
    reader: impl AsyncRead + Unpin + Send + 'static,
    mut writer: impl AsyncWrite + Unpin,
    caller: Caller,
    service: Arc<dyn Service>,
) -> io::Result<()> {
    let reader = PieceReader { reader, service: Arc::clone(&service), unreported_bytes: 0 };
    // The stream of requests ends at a broken connection or a refusal. Both become `None` here.
    let requests = receive_all(reader)
        .map(|received| received.ok()?.ok())
        .take_while(|request| std::future::ready(request.is_some()))
        .filter_map(std::future::ready);
    let accepted = alive_until(&mut writer, service.stream(caller, requests.boxed())).await?;
    let mut answers = match accepted {
        Ok(answers) => answers,
        Err(refused) => return write_answer(&mut writer, Err(refused)).await,
    };
    // An empty frame accepts the stream.
    write_frame(&mut writer, FrameKind::Data, &[]).await?;
    while let Some(answer) = alive_until(&mut writer, answers.next()).await? {
        write_answer(&mut writer, answer).await?;
    }
    writer.shutdown().await
}

/// Calls [`Service::note_piece`] after each [`READ_STEP_BYTES`] of a stream.
struct PieceReader<R> {
    reader: R,
    service: Arc<dyn Service>,
    unreported_bytes: usize,
}

impl<R: AsyncRead + Unpin> AsyncRead for PieceReader<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let filled = buffer.filled().len();
        ready!(Pin::new(&mut self.reader).poll_read(context, buffer))?;
        self.unreported_bytes += buffer.filled().len() - filled;
        if self.unreported_bytes >= READ_STEP_BYTES {
            self.unreported_bytes = 0;
            self.service.note_piece();
        }
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tcp_test;
