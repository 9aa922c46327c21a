//! `--via`: reaches all members through the admin port of one node, which opens a tunnel for each connection.
//!
//! TLS and CURVE run inside the tunnel, so this process and the member check each other as usual.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use http_body_util::Empty;
use hyper::header::{CONNECTION, HOST, UPGRADE};
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use quorate_client::{NodeConnection, Topology, Transport, TransportError};
use quorate_http::outbound::{self, AnyError};
use quorate_http::server::{ByteStream, TUNNEL_PROTOCOL};
use quorate_protocol::NodeId;
use tokio::io::copy_bidirectional;
use tokio::net::TcpListener;
use tokio::time::{Instant, timeout};

use super::admin_api::AdminClient;
use super::http::{RequestError, connect_directly, exchange_error, refusal};
use super::{identity, survey};
use crate::error::{CliError, Result, Slug, is_too_old};
use crate::exit_code::Exit;
use crate::options::GlobalArgs;

const REFUSAL_BYTES_MAX: usize = 64 << 10;
const OPEN_TIME_MAX: Duration = Duration::from_secs(10);
const ACCEPT_TIME_MAX: Duration = Duration::from_secs(5);
const HTTP_HINT: &str = "without --via, or over the HTTP API, this identity can use the module";

/// A process runs one command, and so has one such address at most.
static ADDRESS: OnceLock<String> = OnceLock::new();

pub(super) fn load(options: &GlobalArgs) -> Result<()> {
    if options.service.is_some() {
        return refuse_for_services(options);
    }
    if let Some(address) = &options.via {
        let _ = ADDRESS.set(address.to_string());
    }
    Ok(())
}

/// Refuses `--via`, whose single cluster would answer in the place of all others.
pub(super) fn refuse_for_services(options: &GlobalArgs) -> Result<()> {
    if options.via.is_none() {
        return Ok(());
    }
    Err(CliError::input("--via leads to one cluster, and cannot be used with a file of services")
        .hint("leave out --via, or --service and QUORATE_SERVICE"))
}

/// Returns the admin address through which this process reaches the cluster.
pub(crate) fn address() -> Option<&'static str> {
    ADDRESS.get().map(String::as_str)
}

/// Asks the node at `via` for the members and the leader.
pub(super) async fn topology(via: &str, deadline: Instant) -> Result<Topology> {
    if !identity::may_be_operator() {
        return Err(not_allowed("--via needs the identity of an operator"));
    }
    ask(via, deadline).await.map_err(|error| match error {
        RequestError::Refused(_, error) => error.into(),
        error => CliError::new(Exit::UNREACHABLE, Slug::Unreachable, format!("{via}: {error}"))
            .hint("--via must lead to the admin port of a running node, by default 7402"),
    })
}

/// Returns the members and the leader from the status of a node. Every operator may read that.
pub(super) async fn ask(admin: &str, deadline: Instant) -> Result<Topology, RequestError> {
    let status = AdminClient::new(admin, deadline).status().await?;
    let members = survey::members(&status).collect();
    Ok(Topology { leader: status.leader.map(NodeId), members })
}

/// Fails if the node would refuse a tunnel to a client port. A client would try again until its time is over.
pub(crate) fn check_client_port() -> Result<()> {
    if address().is_none() || identity::may_be_administrator() {
        return Ok(());
    }
    Err(not_allowed("with --via, only an operator who may change the cluster can use the module"))
}

fn not_allowed(text: &str) -> CliError {
    CliError::new(Exit::REFUSED, Slug::NotAllowed, text).hint(HTTP_HINT)
}

/// Opens a tunnel to an address of a member. `GET` is for an admin address, and `POST` for a client endpoint.
pub(super) async fn open(
    via: &str,
    method: Method,
    target: &str,
) -> Result<Box<dyn ByteStream>, RequestError> {
    let not_sent = |why: &dyn std::fmt::Display| RequestError::NotSent(format!("via {via}: {why}"));
    let stream = connect_directly(via).await.map_err(|why| not_sent(&why))?;
    let error = match upgrade(stream, via, method, target).await {
        Ok(Ok(tunnel)) => return Ok(tunnel),
        Ok(Err(refused)) => refused,
        Err(error) => exchange_error(error),
    };
    Err(match error {
        RequestError::Refused(status, body)
            if status == StatusCode::FORBIDDEN || is_too_old(&body) =>
        {
            RequestError::Refused(status, body)
        }
        // The member got nothing, so each failure counts as not sent.
        error => not_sent(&error),
    })
}

/// Sends the request for a tunnel. The inner error is a refusal of the node.
async fn upgrade(
    stream: Box<dyn ByteStream>,
    via: &str,
    method: Method,
    target: &str,
) -> Result<Result<Box<dyn ByteStream>, RequestError>, AnyError> {
    let request = Request::builder()
        .method(method)
        .uri(format!("/v1/tunnel?to={}", target.replace('%', "%25")))
        .header(HOST, via)
        .header(CONNECTION, "upgrade")
        .header(UPGRADE, TUNNEL_PROTOCOL)
        .body(Empty::<Bytes>::new())?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let exchange = async move {
        let response = sender.send_request(request).await?;
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            let response = outbound::receive(response, REFUSAL_BYTES_MAX).await?;
            return Ok(Err(refusal(response.status(), response.body())));
        }
        let tunnel = TokioIo::new(hyper::upgrade::on(response).await?);
        Ok::<_, AnyError>(Ok(Box::new(tunnel) as Box<dyn ByteStream>))
    };
    let (answer, ended) = tokio::join!(exchange, connection.with_upgrades());
    // If both fail, the connection knows the cause.
    answer.map_err(|error| ended.err().map_or(error, AnyError::from))
}

/// Runs the connections of another transport through tunnels.
pub(super) struct ViaTransport {
    pub(super) via: &'static str,
    pub(super) inner: Arc<dyn Transport>,
}

impl Transport for ViaTransport {
    fn connect(
        &self,
        endpoint: String,
    ) -> BoxFuture<'static, Result<NodeConnection, TransportError>> {
        let (via, inner) = (self.via, Arc::clone(&self.inner));
        Box::pin(async move {
            // The compiler cannot prove that the future of a tunnel is `Send`, so it stays on one thread.
            let (runtime, target) = (tokio::runtime::Handle::current(), endpoint.clone());
            let opened = tokio::task::spawn_blocking(move || {
                runtime.block_on(async { timeout(OPEN_TIME_MAX, local_port(via, &target)).await? })
            });
            let local = match opened.await.unwrap_or_else(|error| Err(error.into())) {
                Ok(local) => local,
                Err(error) => return Err(TransportError { endpoint, source: Arc::new(error) }),
            };
            let connected = inner.connect(format!("tcp://{local}")).await;
            connected.map_err(|error| TransportError { endpoint, ..error })
        })
    }
}

/// A transport takes only an address. So this opens a tunnel, and gives it a local port for one connection.
async fn local_port(via: &str, endpoint: &str) -> io::Result<SocketAddr> {
    let tunnel = open(via, Method::POST, endpoint).await;
    let tunnel = tunnel.map_err(|error| io::Error::other(error.to_string()))?;
    let listener = TcpListener::bind(SocketAddr::from(([127, 0, 0, 1], 0))).await?;
    let address = listener.local_addr()?;
    tokio::spawn(forward_once(listener, tunnel));
    Ok(address)
}

async fn forward_once(listener: TcpListener, mut tunnel: Box<dyn ByteStream>) -> io::Result<()> {
    let (mut stream, _) = timeout(ACCEPT_TIME_MAX, listener.accept()).await??;
    drop(listener);
    stream.set_nodelay(true)?;
    copy_bidirectional(&mut stream, &mut tunnel).await.map(drop)
}
