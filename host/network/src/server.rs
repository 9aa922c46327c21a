//! The HTTP server of the clients' API and of the admin API. It accepts connections and serves them, within limits.
//!
//! A connection is either *busy* with a request, or *silent*. Its [`ConnectionPermit`] records which. Two limits apply:
//!
//! - At most `connections_max` connections may be busy.
//! - At most `connections_max + surplus_max` may be open. Each open connection holds one *slot* of a semaphore.
//!
//! The *surplus* lets a fully busy server accept a further client and send it an error, instead of leaving it to wait.
//!
//! This file accepts connections, and has the traits with which an API uses the server: [`Handshake`] and [`Handler`].
//! `server/connection.rs` serves the requests of each connection.

mod connection;
mod permits;
mod tunnel;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::http::Request;
use axum::response::Response;
use futures::future::pending;
use hyper::body::Incoming;
use hyper::service::Service as _;
use hyper_util::service::TowerToHyperService;
use quorate_runtime::drive::{Driver, TaskHandle};
use quorate_zmtp::{AddressCounts, AddressSlot, RateLimit};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio::time::{sleep, timeout};

pub use self::permits::ConnectionPermit;
use self::permits::ConnectionPermits;
pub use self::tunnel::{TUNNEL_PROTOCOL, Tunnel};

/// Time from the head of a request to the head of its response.
pub const REQUEST_TIME_MAX: Duration = Duration::from_secs(60);
/// Time that running requests get at shutdown.
const SHUTDOWN_TIME_MAX: Duration = Duration::from_secs(3);
/// Connections in the kernel's queue. Thousands of streams come at once when another node stops.
const BACKLOG: u32 = 4096;
/// Backoff after accepting has failed. Usually the process is out of file descriptors, and a connection must end first.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Answers requests. `Peer` is the other end of their connection.
pub trait Handler<Peer>: Clone + Send + Sync + 'static {
    /// The handler must call `permit.begin_request()` before the request has any effect. Until then, the server may
    /// close the connection to make room for a new one.
    fn handle(
        &self,
        request: Request<Incoming>,
        peer: &Peer,
        permit: &ConnectionPermit,
    ) -> impl Future<Output = Response> + Send;
}

/// A [`Handler`] for an axum router. It limits the time of each request, and adds the peer to it as an extension.
///
/// Its server must have a [`ServerOptions::surplus_max`] of 0. Surplus connections exist to be refused with an error,
/// which this handler never does.
#[derive(Debug, Clone)]
pub struct TimedRouter {
    pub router: Router,
    /// Paths whose requests have no time limit of their own. They end with their connection.
    pub slow_paths: &'static [&'static str],
    /// Returns the response to a request that took too long.
    pub timeout: fn() -> Response,
}

impl<Peer: Clone + Send + Sync + 'static> Handler<Peer> for TimedRouter {
    async fn handle(
        &self,
        mut request: Request<Incoming>,
        peer: &Peer,
        permit: &ConnectionPermit,
    ) -> Response {
        if !permit.begin_request() {
            // The server is closing the connection to make room, and will drop this future. Without surplus
            // connections, `begin_request` fails for no other reason.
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

/// Marks a response, as an extension, that takes the connection away from hyper. The server writes such a response by
/// itself, and ends the body by closing the connection. For an event stream, this frees hyper's buffers, which would be
/// most of the memory of an idle stream.
#[derive(Debug, Clone, Copy)]
pub struct Detached;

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
    /// ends the oldest *silent* one (one that is not busy with a request), or waits in the kernel's queue.
    pub surplus_max: usize,
    /// Limit for the connections from one IPv4 address or IPv6 /64 network, so that one machine cannot take all slots.
    /// Further ones are closed. The loopback address has no limit.
    pub connections_per_address: usize,
    /// Answer a client that closes its sending side after the request. Otherwise that cancels the request.
    pub answers_half_closed: bool,
    /// Age at which a connection finishes its running request, and takes no further one.
    pub connection_time_max: Option<Duration>,
}

/// Takes connections for an [`HttpServer`] that were accepted at another port. Cheap to clone.
#[derive(Debug, Clone)]
pub struct ConnectionInbox(mpsc::Sender<(TcpStream, SocketAddr)>);

impl ConnectionInbox {
    /// Lets the server treat `stream` like its own connections. Closes the stream if the server has stopped.
    pub async fn send(&self, stream: TcpStream, remote: SocketAddr) {
        let _ = self.0.send((stream, remote)).await;
    }
}

/// A running HTTP server. Dropping it stops it at once.
#[derive(Debug)]
pub struct HttpServer {
    address: SocketAddr,
    inbox: ConnectionInbox,
    stop: watch::Sender<bool>,
    /// Each open connection holds one permit of this semaphore, its *slot*.
    slots: Arc<Semaphore>,
    /// The number of slots: [`ServerOptions::connections_max`] plus [`ServerOptions::surplus_max`].
    slots_max: usize,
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
        let slots_max = options.connections_max + options.surplus_max;
        let slots = Arc::new(Semaphore::new(slots_max));
        let server = ConnectionServer::new(handler, options, handshake, driver.clone(), stopping);
        let (inbox, from_other_ports) = mpsc::channel(1);
        let accepting = driver.task(server.accept(listener, from_other_ports, slots.clone()));
        Ok(Self { address, inbox: ConnectionInbox(inbox), stop, slots, slots_max, accepting })
    }

    pub fn inbox(&self) -> ConnectionInbox {
        self.inbox.clone()
    }

    /// The bound address. Its port was chosen by the operating system if 0 was configured.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Closes the port, and waits up to three seconds for the requests of the accepted connections.
    pub async fn shutdown(self) {
        self.stop.send_replace(true);
        self.accepting.ended().await;
        // All slots are free once the last connection has ended.
        let all = u32::try_from(self.slots_max).expect("the limit is small");
        let _ = timeout(SHUTDOWN_TIME_MAX, self.slots.acquire_many(all)).await;
    }
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    // Otherwise a node could not restart while its old connections are in TIME_WAIT.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// The resources that an open connection counts against, until this is dropped.
struct OpenSlots {
    _of_server: OwnedSemaphorePermit,
    _of_address: AddressSlot,
}

/// Serves connections. Each one has its own task and a clone of this. `H` is a [`Handshake`], and `R` is the
/// [`Handler`] of requests.
#[derive(Debug, Clone)]
pub struct ConnectionServer<H, R> {
    handler: R,
    options: ServerOptions,
    handshake: H,
    driver: Driver,
    stopping: watch::Receiver<bool>,
    log_limit: Arc<RateLimit>,
    /// Knows which connections are busy, and which are silent.
    permits: Arc<ConnectionPermits>,
}

impl<H: Handshake, R: Handler<H::Peer>> ConnectionServer<H, R> {
    pub fn new(
        handler: R,
        options: ServerOptions,
        handshake: H,
        driver: Driver,
        stopping: watch::Receiver<bool>,
    ) -> Self {
        let log_limit = Arc::new(RateLimit::for_log(driver.now()));
        let permits = ConnectionPermits::new(options.connections_max, driver.clone());
        Self { handler, options, handshake, driver, stopping, log_limit, permits }
    }

    /// Returns the permit for a new connection, which counts as silent until its first request begins. This never
    /// fails, because only the slots limit the open connections.
    pub fn new_permit(&self) -> ConnectionPermit {
        self.permits.add()
    }

    /// Waits for a free slot. Closes silent connections to make room.
    async fn make_room(&self, slots: &Arc<Semaphore>) -> OwnedSemaphorePermit {
        loop {
            if let Ok(slot) = Arc::clone(slots).try_acquire_owned() {
                return slot;
            }
            let backoff = self.permits.evict_oldest_silent();
            tokio::select! {
                Ok(slot) = Arc::clone(slots).acquire_owned() => return slot,
                () = self.driver.sleep(backoff) => {}
            }
        }
    }

    /// Accepts connections until the server stops.
    async fn accept(
        self,
        listener: TcpListener,
        mut from_other_ports: mpsc::Receiver<(TcpStream, SocketAddr)>,
        slots: Arc<Semaphore>,
    ) {
        let name = self.options.name;
        let mut stop = self.stopping.clone();
        let addresses = Arc::new(AddressCounts::default());
        loop {
            let next = async {
                let accepted = tokio::select! {
                    accepted = listener.accept() => accepted,
                    Some(accepted) = from_other_ports.recv() => Ok(accepted),
                };
                // Accept first, so that room is made only for a connection that has come. That connection waits here
                // until it has a slot.
                let slot = self.make_room(&slots).await;
                (accepted, slot)
            };
            let (accepted, slot) = tokio::select! {
                next = next => next,
                // An error means that the server was dropped.
                _ = stop.wait_for(|stop| *stop) => break,
            };
            match accepted {
                Ok((stream, remote)) => self.spawn(stream, remote, slot, &addresses),
                Err(error) => {
                    tracing::warn!(%error, "cannot accept an {name} connection");
                    self.driver.sleep(ACCEPT_BACKOFF).await;
                }
            }
        }
        self.accept_backlog(listener, &slots, &addresses);
    }

    /// Serves the connections that wait in the kernel's queue at shutdown. Closing the port would reset them.
    fn accept_backlog(
        &self,
        listener: TcpListener,
        slots: &Arc<Semaphore>,
        addresses: &Arc<AddressCounts>,
    ) {
        // This listener does not block: `accept` fails once the queue is empty.
        let Ok(listener) = listener.into_std() else { return };
        for _ in 0..BACKLOG {
            let Ok(slot) = Arc::clone(slots).try_acquire_owned() else { return };
            let Ok((stream, remote)) = listener.accept() else { return };
            if stream.set_nonblocking(true).is_ok()
                && let Ok(stream) = TcpStream::from_std(stream)
            {
                self.spawn(stream, remote, slot, addresses);
            }
        }
    }

    /// Starts the task of a connection. Closes the connection instead if its address has too many.
    fn spawn(
        &self,
        stream: TcpStream,
        remote: SocketAddr,
        slot: OwnedSemaphorePermit,
        addresses: &Arc<AddressCounts>,
    ) {
        let Some(of_address) = addresses.acquire(remote.ip(), self.options.connections_per_address)
        else {
            return;
        };
        let held = OpenSlots { _of_server: slot, _of_address: of_address };
        self.driver.task(self.clone().serve_until_evicted(stream, remote, self.new_permit(), held));
    }

    async fn serve_until_evicted(
        self,
        stream: TcpStream,
        remote: SocketAddr,
        permit: ConnectionPermit,
        _held: OpenSlots,
    ) {
        tokio::select! {
            () = self.shake_hands_and_serve(stream, remote, &permit) => {}
            () = permit.evicted() => {}
        }
    }

    async fn shake_hands_and_serve(
        self,
        stream: TcpStream,
        remote: SocketAddr,
        permit: &ConnectionPermit,
    ) {
        match self.handshake.accept(stream, remote).await {
            Ok((stream, peer)) => self.serve(stream, peer, permit).await,
            // Monitoring may connect and send nothing, which deserves no warning.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {}
            Err(error) => {
                // `dropped` counts the warnings that the rate limit has suppressed since the last one.
                if let Some(dropped) = self.log_limit.admit(self.driver.now()) {
                    let name = self.options.name;
                    tracing::warn!(%remote, %error, dropped, "refused an {name} connection");
                }
            }
        }
    }
}

/// Sleeps for `time_max`, or forever with `None`. If the server stops meanwhile, sleeps at most for another
/// `after_stop`.
pub async fn wait_unless_stopping(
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
