//! Accepts HTTP connections and serves them, within limits.

mod permits;
mod tunnel;

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll};
use std::time::{Duration, UNIX_EPOCH};

use axum::Router;
use axum::http::{HeaderValue, Request, header};
use axum::response::Response;
use futures::future::{Either, pending, ready};
use futures::{FutureExt as _, StreamExt as _};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use parking_lot::Mutex;
use quorate_runtime::drive::{Driver, TaskHandle};
use quorate_zmtp::{AddressCounts, AddressSlot, RateLimit};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf, ReadHalf};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{sleep, timeout};

pub use self::permits::Place;
use self::permits::Places;
pub use self::tunnel::{TUNNEL_PROTOCOL, Tunnel};

/// Time for the head of a request, including the idle time before it.
const HEADER_TIME_MAX: Duration = Duration::from_secs(30);
/// Time from the head of a request to the head of its response.
pub(crate) const REQUEST_TIME_MAX: Duration = Duration::from_secs(60);
/// Time that running requests get at shutdown.
const SHUTDOWN_TIME_MAX: Duration = Duration::from_secs(3);
/// Time at shutdown in which an idle connection still takes a request, which may be on its way.
const LAST_REQUEST_TIME: Duration = Duration::from_millis(250);
/// Time for which the rest of a refused request is discarded. Closing a connection with unread bytes resets it, and the
/// client would lose the refusal.
const LINGER_TIME_MAX: Duration = Duration::from_secs(30);
/// Connections in the kernel's queue. Thousands of streams come at once when another node stops.
const BACKLOG: u32 = 4096;
/// Limits the head of a request, and the bytes that wait for a slow reader.
const BUFFER_BYTES_MAX: usize = 128 << 10;

/// Answers requests. `Peer` is the other end of their connection.
pub trait Handler<Peer>: Clone + Send + Sync + 'static {
    /// Until the handler begins the request in `place`, the server may close the connection for a new one.
    fn handle(
        &self,
        request: Request<Incoming>,
        peer: &Peer,
        place: &Place,
    ) -> impl Future<Output = Response> + Send;
}

/// A router whose requests have a time limit, and their peer as an extension. Its server has no surplus connections.
#[derive(Debug, Clone)]
pub struct TimedRouter {
    pub router: Router,
    /// Paths whose requests have no time limit of their own. They end with their connection.
    pub slow_paths: &'static [&'static str],
    /// Returns the response to a request that took too long.
    pub timeout: fn() -> Response,
}

impl<Peer: Clone + Send + Sync + 'static> Handler<Peer> for TimedRouter {
    async fn handle(&self, mut request: Request<Incoming>, peer: &Peer, place: &Place) -> Response {
        if !place.begin_request() {
            // The server is closing the connection.
            return pending().await;
        }
        let is_slow = self.slow_paths.contains(&request.uri().path());
        request.extensions_mut().insert(peer.clone());
        tokio::select! {
            Ok(response) = TowerToHyperService::new(self.router.clone()).call(request) => response,
            () = sleep(REQUEST_TIME_MAX), if !is_slow => (self.timeout)(),
        }
    }
}

/// Extension of a response with an event stream. The server writes such a response by itself, and ends the body by
/// closing the connection. This frees the buffers of hyper, which would be most of the memory of an idle stream.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Detached;

/// A connection, encrypted or not.
pub trait ByteStream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> ByteStream for T {}

/// Prepares accepted connections: encrypts them, and finds out who is at the other end.
pub trait Handshake: Clone + Send + Sync + 'static {
    /// The other end of a connection.
    type Peer: Clone + Send + Sync + 'static;

    /// Prepares a connection.
    ///
    /// # Errors
    /// If the other end is refused.
    fn accept(
        &self,
        stream: TcpStream,
        remote: SocketAddr,
    ) -> impl Future<Output = io::Result<(Box<dyn ByteStream>, Self::Peer)>> + Send;
}

#[derive(Debug, Clone, Copy)]
pub struct ServerOptions {
    /// Name of the API in log lines.
    pub name: &'static str,
    /// Connections that may be busy with a request or a stream.
    pub connections_max: usize,
    /// Further connections that are accepted, so that their requests can be refused. Beyond these, a new connection
    /// ends the oldest silent one, or waits in the kernel's queue.
    pub surplus_max: usize,
    /// Connections from another server beyond this are closed, so that a single one cannot use up all.
    pub connections_per_address: usize,
    /// Answer a client that closes its sending side after the request. Otherwise that cancels the request.
    pub answers_half_closed: bool,
    /// Time after which a connection takes no further request. Slow readers cannot hold it for longer.
    pub connection_time_max: Option<Duration>,
}

/// A running HTTP server. Dropping it stops it at once.
#[derive(Debug)]
pub struct HttpServer {
    address: SocketAddr,
    stop: watch::Sender<bool>,
    connections: Arc<Semaphore>,
    connections_max: usize,
    accepting: TaskHandle,
}

impl HttpServer {
    /// Serves `handler` on `address` until [`HttpServer::shutdown`].
    ///
    /// # Errors
    /// If the address cannot be bound.
    pub async fn start<H: Handshake>(
        address: SocketAddr,
        handler: impl Handler<H::Peer>,
        options: ServerOptions,
        handshake: H,
        driver: Driver,
    ) -> io::Result<Self> {
        let listener = listen(address)?;
        let address = listener.local_addr()?;
        let (stop, stopping) = watch::channel(false);
        let connections_max = options.connections_max + options.surplus_max;
        let connections = Arc::new(Semaphore::new(connections_max));
        let server = ConnectionServer::new(handler, options, handshake, driver.clone(), stopping);
        let accepting = driver.task(server.accept(listener, connections.clone()));
        Ok(Self { address, stop, connections, connections_max, accepting })
    }

    /// The bound address. Its port was chosen by the operating system if 0 was configured.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Closes the port, and waits up to three seconds for the requests of the accepted connections.
    pub async fn shutdown(self) {
        self.stop.send_replace(true);
        self.accepting.ended().await;
        let all = u32::try_from(self.connections_max).expect("the limit is small");
        let _ = timeout(SHUTDOWN_TIME_MAX, self.connections.acquire_many(all)).await;
    }
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    // Otherwise a node could not restart while its old connections are in TIME_WAIT.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// Serves connections. Each one has its own task and a clone of this.
#[derive(Clone)]
pub(crate) struct ConnectionServer<H, R> {
    handler: R,
    options: ServerOptions,
    handshake: H,
    driver: Driver,
    stopping: watch::Receiver<bool>,
    log_limit: Arc<RateLimit>,
    places: Arc<Places>,
}

impl<H: Handshake, R: Handler<H::Peer>> ConnectionServer<H, R> {
    pub(crate) fn new(
        handler: R,
        options: ServerOptions,
        handshake: H,
        driver: Driver,
        stopping: watch::Receiver<bool>,
    ) -> Self {
        let log_limit = Arc::new(RateLimit::for_log(driver.now()));
        let places = Places::new(options.connections_max, driver.clone());
        Self { handler, options, handshake, driver, stopping, log_limit, places }
    }

    /// Returns the place of a new connection.
    pub(crate) fn place(&self) -> Place {
        self.places.add()
    }

    /// Waits until the server may have another connection.
    async fn make_room(&self, connections: &Arc<Semaphore>) -> OwnedSemaphorePermit {
        loop {
            if let Ok(permit) = Arc::clone(connections).try_acquire_owned() {
                return permit;
            }
            let pause = self.places.end_oldest_silent();
            tokio::select! {
                Ok(permit) = Arc::clone(connections).acquire_owned() => return permit,
                () = self.driver.sleep(pause) => {}
            }
        }
    }

    async fn accept(self, listener: TcpListener, connections: Arc<Semaphore>) {
        let name = self.options.name;
        let mut stop = self.stopping.clone();
        let addresses = Arc::new(AddressCounts::default());
        let start = |(stream, remote): (TcpStream, SocketAddr), permit| {
            let slot = addresses.acquire(remote.ip(), self.options.connections_per_address);
            if let Some(slot) = slot {
                self.driver.task(self.clone().handle(stream, remote, self.place(), (permit, slot)));
            }
        };
        loop {
            let next = async {
                let accepted = listener.accept().await;
                // Only this task takes permits. At the limit, one accepted connection waits here.
                (self.make_room(&connections).await, accepted)
            };
            let (permit, accepted) = tokio::select! {
                next = next => next,
                // An error means that the server was dropped.
                _ = stop.wait_for(|stop| *stop) => break,
            };
            match accepted {
                Ok(accepted) => start(accepted, permit),
                Err(error) => {
                    tracing::warn!(%error, "cannot accept an {name} connection");
                    // Usually the process is out of file descriptors, and a connection must end
                    // first.
                    self.driver.sleep(Duration::from_millis(100)).await;
                }
            }
        }
        // Closing the port would reset the connections in the kernel's queue.
        let Ok(listener) = listener.into_std() else { return };
        for _ in 0..BACKLOG {
            let Ok(permit) = connections.clone().try_acquire_owned() else { return };
            let Ok((stream, remote)) = listener.accept() else { return };
            if let Ok(stream) =
                stream.set_nonblocking(true).and_then(|()| TcpStream::from_std(stream))
            {
                start((stream, remote), permit);
            }
        }
    }

    async fn handle(
        self,
        stream: TcpStream,
        remote: SocketAddr,
        place: Place,
        _held: (OwnedSemaphorePermit, AddressSlot),
    ) {
        tokio::select! {
            () = self.shake_hands_and_serve(stream, remote, &place) => {}
            () = place.taken() => {}
        }
    }

    async fn shake_hands_and_serve(self, stream: TcpStream, remote: SocketAddr, place: &Place) {
        match self.handshake.accept(stream, remote).await {
            Ok((stream, peer)) => self.serve(stream, peer, place).await,
            // Monitoring may connect and send nothing.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {}
            Err(error) => {
                if let Some(dropped) = self.log_limit.admit(self.driver.now()) {
                    let name = self.options.name;
                    tracing::warn!(%remote, %error, dropped, "refused an {name} connection");
                }
            }
        }
    }

    pub(crate) async fn serve(self, stream: Box<dyn ByteStream>, peer: H::Peer, place: &Place) {
        let (handler, peer) = (&self.handler, &peer);
        let (options, stopping) = (&self.options, &self.stopping);
        let time_max = options.connection_time_max;
        let (reader, mut writer) = tokio::io::split(stream);
        let reader = &SharedReader(Arc::new(Mutex::new(reader)));
        let (streaming, detaching) = (&Notify::new(), &Notify::new());
        let detached = &Mutex::new(None);
        let was_refused = &AtomicBool::new(false);
        let service = service_fn(|request| {
            handler.handle(request, peer, place).then(move |mut response| {
                was_refused.store(response.status().as_u16() >= 400, Relaxed);
                let headers = response.headers_mut();
                let content_type = headers.get(header::CONTENT_TYPE);
                let is_stream = content_type.is_some_and(|kind| kind == "text/event-stream");
                // A reader that closes from now on has gone. One that closed before is only half-closed.
                if is_stream
                    && options.answers_half_closed
                    && reader.ended().now_or_never().is_none()
                {
                    streaming.notify_one();
                }
                if !is_stream {
                    place.end_request();
                }
                if is_stream || *stopping.borrow() {
                    headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
                }
                if response.extensions().get::<Detached>().is_none() {
                    return Either::Left(ready(Ok::<_, std::convert::Infallible>(response)));
                }
                *detached.lock() = Some(response);
                detaching.notify_one();
                Either::Right(pending())
            })
        });
        let reader_has_gone = async {
            streaming.notified().await;
            reader.ended().await;
        };
        let serving = async {
            let requests = Box::pin(async {
                let connection = http1::Builder::new()
                    .timer(TokioTimer::new())
                    .header_read_timeout(HEADER_TIME_MAX)
                    .max_buf_size(BUFFER_BYTES_MAX)
                    .half_close(options.answers_half_closed)
                    .serve_connection(
                        TokioIo::new(tokio::io::join(reader.clone(), &mut writer)),
                        service,
                    );
                let mut connection = std::pin::pin!(connection);
                tokio::select! {
                    ended = connection.as_mut() => {
                        if let Err(error) = ended {
                            tracing::debug!(%error, "an {} connection broke", options.name);
                        }
                    }
                    () = wait_unless_stopping(stopping.clone(), time_max, LAST_REQUEST_TIME) => {
                        connection.as_mut().graceful_shutdown();
                        let _ = timeout(REQUEST_TIME_MAX, connection).await;
                    }
                }
            });
            tokio::select! {
                biased;
                () = requests => {}
                () = detaching.notified() => {}
            }
            let response = detached.lock().take();
            let Some(mut response) = response else {
                if was_refused.load(Relaxed) {
                    tokio::select! {
                        _ = futures::future::join(writer.shutdown(), reader.ended()) => {}
                        () = wait_unless_stopping(stopping.clone(), Some(LINGER_TIME_MAX), Duration::ZERO) => {}
                    }
                }
                return;
            };
            let written = match response.extensions_mut().remove::<Tunnel>() {
                Some(tunnel) => tokio::select! {
                    ended = tunnel.run(reader.clone(), &mut writer) => ended,
                    () = wait_unless_stopping(stopping.clone(), None, LAST_REQUEST_TIME) => Ok(()),
                },
                None => write_detached(response, &mut writer, &self.driver).await,
            };
            if let Err(error) = written {
                tracing::debug!(%error, "an {} connection broke", options.name);
            }
        };
        tokio::select! {
            biased;
            () = serving => {}
            () = reader_has_gone => {}
        }
    }
}

async fn write_detached(
    response: Response,
    writer: &mut (impl AsyncWrite + Unpin),
    driver: &Driver,
) -> io::Result<()> {
    let date = httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_micros(driver.wall_us()));
    let mut head = format!("HTTP/1.1 {}\r\ndate: {date}\r\n", response.status()).into_bytes();
    for (name, value) in response.headers() {
        head.extend([name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"].concat());
    }
    head.extend(b"\r\n");
    let mut parts =
        futures::stream::iter([Ok(head.into())]).chain(response.into_body().into_data_stream());
    while let Some(part) = parts.next().await {
        writer.write_all(&part.map_err(io::Error::other)?).await?;
        writer.flush().await?;
    }
    writer.shutdown().await
}

/// The receiving side of a connection, for hyper and for the server.
#[derive(Clone)]
struct SharedReader(Arc<Mutex<ReadHalf<Box<dyn ByteStream>>>>);

impl SharedReader {
    /// Discards bytes until the other side has closed the connection.
    async fn ended(&self) {
        let mut reader = self.clone();
        // An idle stream waits here, and must not hold a large buffer.
        if reader.read(&mut [0; 1]).await.is_ok_and(|bytes| bytes > 0) {
            let _ = tokio::io::copy(&mut reader, &mut tokio::io::sink()).await;
        }
    }
}

impl AsyncRead for SharedReader {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.lock()).poll_read(cx, buffer)
    }
}

/// Waits for `time_max`, but at most for `after_stop` once the server stops.
pub(crate) async fn wait_unless_stopping(
    mut stopping: watch::Receiver<bool>,
    time_max: Option<Duration>,
    after_stop: Duration,
) {
    let stopped = async {
        // An error means that the server was dropped.
        let _ = stopping.wait_for(|stop| *stop).await;
        sleep(after_stop).await;
    };
    match time_max {
        Some(time_max) => _ = timeout(time_max, stopped).await,
        None => stopped.await,
    }
}
