//! `--via`: reaches all members through the admin port of one node, which opens a tunnel for each connection.
//!
//! TLS and CURVE (the encryption of ZeroMQ) run inside the tunnel, so this process and the member check each other as
//! usual.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use bytes::Bytes;
use futures::future::BoxFuture;
use hyper::body::Incoming;
use hyper::header::{CONNECTION, HOST, UPGRADE};
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use quorate_client::{NodeConnection, Transport, TransportError};
use quorate_network::outbound::{self, AnyError};
use quorate_network::server::{ByteStream, TUNNEL_PROTOCOL};
use tokio::io::copy_bidirectional;
use tokio::net::TcpListener;
use tokio::time::timeout;

use crate::compat::is_too_old;
use crate::http::{Connector, RequestError};

/// Maximum size of the body with which a node refuses a tunnel: 64 KiB.
const REFUSAL_BYTES_MAX: usize = 64 << 10;
const OPEN_TIME_MAX: Duration = Duration::from_secs(10);
/// Time for the transport to connect to the local port of a tunnel.
const ACCEPT_TIME_MAX: Duration = Duration::from_secs(5);

/// The port of a member to which a tunnel leads.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Port {
    Admin,
    Client,
}

/// The answer of a node to the request for a tunnel.
enum Answer {
    Opened(Box<dyn ByteStream>),
    Refused(RequestError),
}

/// Asks the node at `via` for a tunnel to `target`, which is an address of a member.
pub(crate) async fn open(
    connector: &Connector,
    via: &str,
    port: Port,
    target: &str,
) -> Result<Box<dyn ByteStream>, RequestError> {
    let not_sent = |why: &dyn fmt::Display| RequestError::NotSent(format!("via {via}: {why}"));
    let stream = connector.connect_directly(via).await.map_err(|why| not_sent(&why))?;
    let error = match request_tunnel(stream, via, port, target).await {
        Ok(Answer::Opened(tunnel)) => return Ok(tunnel),
        Ok(Answer::Refused(error)) => error,
        Err(error) => connector.classify(&error),
    };
    // A refused identity, or a node that is too old for tunnels, is reported as it is. Any other failure counts as not
    // sent, because the member got nothing.
    let is_final = match &error {
        RequestError::Refused(status, body) => *status == StatusCode::FORBIDDEN || is_too_old(body),
        _ => false,
    };
    Err(if is_final { error } else { not_sent(&error) })
}

async fn request_tunnel(
    stream: Box<dyn ByteStream>,
    via: &str,
    port: Port,
    target: &str,
) -> Result<Answer, AnyError> {
    // The method tells the node which port is meant. A client endpoint accepts commands, so its tunnel needs the right
    // to `POST`.
    let method = match port {
        Port::Admin => Method::GET,
        Port::Client => Method::POST,
    };
    let request = Request::builder()
        .method(method)
        // An IPv6 address has a `%` before its zone, and a query string must escape that character.
        .uri(format!("/v1/tunnel?to={}", target.replace('%', "%25")))
        .header(HOST, via)
        .header(CONNECTION, "upgrade")
        .header(UPGRADE, TUNNEL_PROTOCOL)
        .body(Bytes::new())?;
    let read = |response: Response<Incoming>| async move {
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            let response = outbound::receive(response, REFUSAL_BYTES_MAX).await?;
            let refusal = RequestError::from_response(response.status(), response.body());
            return Ok(Answer::Refused(refusal));
        }
        let tunnel = TokioIo::new(hyper::upgrade::on(response).await?);
        Ok(Answer::Opened(Box::new(tunnel)))
    };
    outbound::exchange(stream, request, read).await
}

/// Connects to client endpoints through tunnels.
pub(crate) struct TunnelTransport(pub(crate) Connector);

impl Transport for TunnelTransport {
    fn connect(
        &self,
        endpoint: String,
    ) -> BoxFuture<'static, Result<NodeConnection, TransportError>> {
        let connector = self.0.clone();
        Box::pin(async move {
            let transport = connector.direct_transport();
            let local = match local_port(connector, endpoint.clone()).await {
                Ok(local) => local,
                Err(error) => return Err(TransportError { endpoint, source: Arc::new(error) }),
            };
            let connected = transport.connect(format!("tcp://{local}")).await;
            connected.map_err(|error| TransportError { endpoint, ..error })
        })
    }
}

/// Opens a tunnel to `endpoint`, and returns a local address that leads into it, for one connection. This detour is
/// needed because a transport connects to an address, and cannot take an open stream.
async fn local_port(connector: Connector, endpoint: String) -> io::Result<SocketAddr> {
    let runtime = tokio::runtime::Handle::current();
    // The compiler cannot prove that the future of a tunnel is `Send`, so it stays on one thread.
    let opening = tokio::task::spawn_blocking(move || {
        runtime.block_on(async { timeout(OPEN_TIME_MAX, listen(&connector, &endpoint)).await? })
    });
    opening.await?
}

/// Does the work of [`local_port`].
async fn listen(connector: &Connector, endpoint: &str) -> io::Result<SocketAddr> {
    let via = connector.via.as_deref().expect("only a cluster with a tunnel uses this transport");
    let tunnel = open(connector, via, Port::Client, endpoint).await;
    let tunnel = tunnel.map_err(|error| io::Error::other(error.to_string()))?;
    let listener = TcpListener::bind(SocketAddr::from(([127, 0, 0, 1], 0))).await?;
    let address = listener.local_addr()?;
    tokio::spawn(forward_once(listener, tunnel));
    Ok(address)
}

/// Accepts one connection, and copies bytes between it and the tunnel until both have ended.
async fn forward_once(listener: TcpListener, mut tunnel: Box<dyn ByteStream>) -> io::Result<()> {
    let (mut stream, _) = timeout(ACCEPT_TIME_MAX, listener.accept()).await??;
    drop(listener);
    stream.set_nodelay(true)?;
    copy_bidirectional(&mut stream, &mut tunnel).await.map(drop)
}
