//! Starts the HTTP server of the admin API.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{DefaultBodyLimit, Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use axum::{Router, middleware};
use quorate_admin_api::ErrorCode;
use quorate_http::cors::{check_host, check_origin};
use quorate_network::server::{ByteStream, Handshake, HttpServer, ServerOptions, TimedRouter};
use quorate_runtime::drive::Driver;
use tokio::net::TcpStream;

use super::access::{self, Operator};
use super::error::HttpError;
use super::request::BODY_BYTES_MAX;
use crate::identity::NodeIdentity;

pub(crate) const CONNECTIONS_MAX: usize = 64;
/// Paths that accept any `Host` header, because monitoring and load balancers may know a node by any name.
const OPEN_PATHS: [&str; 3] = ["/livez", "/metrics", "/readyz"];

/// Serves `router` on `address`. Operators reach this node by its IP address, or as `own_name`. With
/// `identity`, they need a certificate.
///
/// # Errors
/// If the address cannot be bound.
pub async fn serve(
    address: SocketAddr,
    own_name: &str,
    router: Router,
    identity: Option<NodeIdentity>,
    driver: Driver,
) -> io::Result<HttpServer> {
    serve_at_most(CONNECTIONS_MAX, address, own_name, router, identity, driver).await
}

/// Like [`serve`], with a different limit of connections.
pub(crate) async fn serve_at_most(
    connections_max: usize,
    address: SocketAddr,
    own_name: &str,
    router: Router,
    identity: Option<NodeIdentity>,
    driver: Driver,
) -> io::Result<HttpServer> {
    let own_name: Arc<str> = own_name.into();
    let router = router
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        .layer(middleware::from_fn_with_state(own_name, refuse_pages))
        .layer(middleware::from_fn(access::authorize));
    let options = ServerOptions {
        name: "admin",
        connections_max,
        // At the limit, a new connection replaces the oldest idle one, or waits in the kernel's queue.
        surplus_max: 0,
        connections_per_address: 16,
        // A client that closes its sending side cancels its request.
        answers_half_closed: false,
        connection_time_max: Some(Duration::from_secs(300)),
    };
    let router = TimedRouter {
        router,
        // A dry run may take longer than the time limit for requests.
        slow_paths: &["/v1/modules/dry-run"],
        timeout: || {
            let message = "the request took too long";
            HttpError::new(StatusCode::REQUEST_TIMEOUT, ErrorCode::Timeout, message).into_response()
        },
    };
    HttpServer::start(address, router, options, OperatorHandshake(identity), driver).await
}

/// Finds out which operator has connected. Holds `None` if the node runs without encryption.
#[derive(Clone)]
struct OperatorHandshake(Option<NodeIdentity>);

impl Handshake for OperatorHandshake {
    type Peer = Operator;

    async fn accept(
        &self,
        stream: TcpStream,
        remote: SocketAddr,
    ) -> io::Result<(Box<dyn ByteStream>, Operator)> {
        let Some(identity) = &self.0 else {
            return Ok((Box::new(stream), Operator::unauthenticated(remote)));
        };
        let tls = identity.tls.borrow().clone();
        let (stream, names) = tls.accept(stream).await?;
        // The operator's rights depend on two things: the DNS names in the certificate, such as `bob.viewer`, and the
        // list of clients, which is in `identity.curve`.
        Ok((Box::new(stream), Operator::with_certificate(&names, remote, identity.curve.clone())))
    }
}

/// Refuses requests from web pages, which could otherwise deploy a module through an operator's browser.
async fn refuse_pages(State(own_name): State<Arc<str>>, request: Request, next: Next) -> Response {
    let forbidden = |code, message: &dyn std::fmt::Display| {
        HttpError::new(StatusCode::FORBIDDEN, code, message)
    };
    // No page of another origin is allowed.
    if let Err(page) = check_origin(request.headers(), |_| false) {
        return forbidden(ErrorCode::ForeignPage, &page).into_response();
    }
    // The owner of a page can make its domain resolve to this node (DNS rebinding). The page then has the same origin,
    // but `Host` still names that domain.
    if !OPEN_PATHS.contains(&request.uri().path())
        && let Err(host) = check_host(request.headers(), &own_name)
    {
        let hint = "use its IP address, or set this name in `listen.advertise-admin`";
        return forbidden(ErrorCode::ForeignHost, &host).hint(hint).into_response();
    }
    next.run(request).await
}
