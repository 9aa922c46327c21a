//! Accepts HTTP connections and serves them, within limits.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::http::Request;
use axum::response::Response;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use quorate_runtime::drive::{Driver, TaskHandle};
use quorate_zmtp::{AddressCounts, AddressSlot, RateLimit};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

/// Time for the head of a request, including the idle time before it.
const HEADER_TIME_MAX: Duration = Duration::from_secs(30);
/// Time from the head of a request to the head of its response.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(60);
/// Time that running requests get at shutdown.
const SHUTDOWN_TIME_MAX: Duration = Duration::from_secs(3);

/// A connection, encrypted or not.
pub trait ByteStream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> ByteStream for T {}

/// Prepares accepted connections: encrypts them, and finds out who is at the other end.
pub trait Handshake: Clone + Send + Sync + 'static {
    /// The other end of a connection. Each request has it as an extension.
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
    /// Connections beyond this wait in the kernel's queue until another one ends.
    pub connections_max: usize,
    /// Connections from another server beyond this are closed, so that a single one cannot use up all.
    pub connections_per_address: usize,
    /// Time after which a connection takes no further request. Slow readers cannot hold it for longer.
    pub connection_time_max: Option<Duration>,
    /// Paths whose requests have no time limit of their own. They end with their connection.
    pub slow_paths: &'static [&'static str],
    /// Returns the response to a request that took too long.
    pub timeout: fn() -> Response,
}

/// A running HTTP server. Dropping it stops it at once.
#[derive(Debug)]
pub struct HttpServer {
    address: SocketAddr,
    stop: watch::Sender<bool>,
    connections: Arc<Semaphore>,
    connections_max: usize,
    accepting: TaskHandle,
    driver: Driver,
}

impl HttpServer {
    /// Serves `router` on `address` until [`HttpServer::shutdown`].
    ///
    /// # Errors
    /// If the address cannot be bound.
    pub async fn start(
        address: SocketAddr,
        router: Router,
        options: ServerOptions,
        handshake: impl Handshake,
        driver: Driver,
    ) -> io::Result<Self> {
        let listener = TcpListener::bind(address).await?;
        let address = listener.local_addr()?;
        let (stop, stopping) = watch::channel(false);
        let connections_max = options.connections_max;
        let connections = Arc::new(Semaphore::new(connections_max));
        let log_limit = Arc::new(RateLimit::for_log(driver.now()));
        let server = ConnectionServer {
            router,
            options,
            handshake,
            driver: driver.clone(),
            stopping,
            log_limit,
        };
        let accepting = driver.task(server.accept(listener, connections.clone()));
        Ok(Self { address, stop, connections, connections_max, accepting, driver })
    }

    /// The bound address. Its port was chosen by the operating system if 0 was configured.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Takes no more requests and waits up to three seconds for the running ones.
    pub async fn shutdown(self) {
        self.stop.send_replace(true);
        self.accepting.ended().await;
        let all = u32::try_from(self.connections_max).expect("the limit is small");
        tokio::select! {
            _ = self.connections.acquire_many(all) => {}
            () = self.driver.sleep(SHUTDOWN_TIME_MAX) => {}
        }
    }
}

/// Serves connections. Each one has its own task and a clone of this.
#[derive(Clone)]
struct ConnectionServer<H> {
    router: Router,
    options: ServerOptions,
    handshake: H,
    driver: Driver,
    stopping: watch::Receiver<bool>,
    log_limit: Arc<RateLimit>,
}

impl<H: Handshake> ConnectionServer<H> {
    async fn accept(self, listener: TcpListener, connections: Arc<Semaphore>) {
        let name = self.options.name;
        let mut stop = self.stopping.clone();
        let addresses = Arc::new(AddressCounts::default());
        loop {
            let next = async {
                let permit = connections.clone().acquire_owned().await;
                (permit.expect("the semaphore is never closed"), listener.accept().await)
            };
            let (permit, accepted) = tokio::select! {
                next = next => next,
                // An error means that the server was dropped.
                _ = stop.wait_for(|stop| *stop) => return,
            };
            match accepted {
                Ok((stream, remote)) => {
                    let slot = addresses.acquire(remote.ip(), self.options.connections_per_address);
                    if let Some(slot) = slot {
                        self.driver.task(self.clone().handle(stream, remote, (permit, slot)));
                    }
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept an {name} connection");
                    // Usually the process is out of file descriptors, and a connection must end
                    // first.
                    self.driver.sleep(Duration::from_millis(100)).await;
                }
            }
        }
    }

    async fn handle(
        self,
        stream: TcpStream,
        remote: SocketAddr,
        permit: (OwnedSemaphorePermit, AddressSlot),
    ) {
        match self.handshake.accept(stream, remote).await {
            Ok((stream, peer)) => self.serve(stream, peer).await,
            // Monitoring may connect and send nothing.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {}
            Err(error) => {
                if let Some(dropped) = self.log_limit.admit(self.driver.now()) {
                    let name = self.options.name;
                    tracing::warn!(%remote, %error, dropped, "refused an {name} connection");
                }
            }
        }
        drop(permit);
    }

    async fn serve(mut self, stream: Box<dyn ByteStream>, peer: H::Peer) {
        let router = TowerToHyperService::new(self.router);
        let (driver, timeout) = (&self.driver, self.options.timeout);
        let slow_paths = self.options.slow_paths;
        let service = service_fn(|mut request: Request<Incoming>| {
            let is_slow = slow_paths.contains(&request.uri().path());
            request.extensions_mut().insert(peer.clone());
            let response = router.call(request);
            async move {
                tokio::select! {
                    response = response => response,
                    () = driver.sleep(REQUEST_TIME_MAX), if !is_slow => Ok(timeout()),
                }
            }
        });
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(HEADER_TIME_MAX)
            .serve_connection(TokioIo::new(stream), service);
        let mut connection = std::pin::pin!(connection);
        tokio::select! {
            ended = connection.as_mut() => {
                if let Err(error) = ended {
                    tracing::debug!(%error, "an {} connection broke", self.options.name);
                }
            }
            () = wind_down(driver, &mut self.stopping, self.options.connection_time_max) => {
                connection.as_mut().graceful_shutdown();
                tokio::select! {
                    _ = connection => {}
                    () = driver.sleep(REQUEST_TIME_MAX) => {}
                }
            }
        }
    }
}

/// Waits until the connection must take no further request.
async fn wind_down(
    driver: &Driver,
    stopping: &mut watch::Receiver<bool>,
    connection_time_max: Option<Duration>,
) {
    let too_long = async {
        match connection_time_max {
            Some(time) => driver.sleep(time).await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        _ = stopping.wait_for(|stop| *stop) => {}
        () = too_long => {}
    }
}
