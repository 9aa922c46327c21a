//! Sends one HTTP/1.1 request to the admin port of a node, with TLS if there is an identity.

use std::fmt;

use bytes::Bytes;
use hyper::header::{CONTENT_TYPE, HOST};
use hyper::{Method, Request, StatusCode};
use quorate_admin_api::{ApiError, ErrorBody};
use quorate_client::connect_tcp;
use quorate_http::outbound::{self, AnyError};
use quorate_http::server::ByteStream;
use quorate_raft::network::tls::is_refused_certificate;
use quorate_runtime::error_chain::ErrorChain;
use tokio::time::{Instant, timeout_at};

use super::identity::{self, NEEDS_IDENTITY, not_allowed};
use super::via;

/// Longest body of a response, in bytes.
const RESPONSE_BYTES_MAX: usize = 16 << 20;

/// Error of a request to one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RequestError {
    /// The connection failed, so the node did not get the request.
    NotSent(String),
    /// The node may have got the request, but there is no valid response.
    NoAnswer(String),
    /// The node answered with an error, or cannot accept the identity of this process.
    Refused(StatusCode, ErrorBody),
}

impl RequestError {
    fn forbidden(error: ErrorBody) -> Self {
        Self::Refused(StatusCode::FORBIDDEN, error)
    }
}

impl fmt::Display for RequestError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotSent(why) | Self::NoAnswer(why) => f.write_str(why),
            Self::Refused(_, error) => f.write_str(&error.message),
        }
    }
}

/// Sends one request over a new connection. Returns the body of a successful response.
pub(crate) async fn request(
    admin: &str,
    method: Method,
    path: &str,
    body: Bytes,
    deadline: Instant,
) -> Result<Bytes, RequestError> {
    let host = admin.strip_prefix("http://").unwrap_or(admin).trim_end_matches('/');
    identity::check_operator().map_err(RequestError::forbidden)?;
    let too_late = || "no answer in time".to_owned();
    let stream = timeout_at(deadline, connect(host))
        .await
        .unwrap_or_else(|_| Err(RequestError::NotSent(too_late())))?;
    let (status, body) = timeout_at(deadline, exchange(stream, host, method, path, body))
        .await
        .unwrap_or_else(|_| Err(RequestError::NoAnswer(too_late())))?;
    if status.is_success() { Ok(body) } else { Err(refusal(status, &body)) }
}

/// Reads the response to a request that has failed.
pub(super) fn refusal(status: StatusCode, body: &[u8]) -> RequestError {
    match serde_json::from_slice::<ApiError>(body) {
        Ok(answer) => RequestError::Refused(status, answer.error),
        Err(_) => RequestError::NoAnswer(format!("HTTP status {status}")),
    }
}

/// Gets `path` without TLS, whatever the identity. Returns the status and the body.
pub(crate) async fn get_plain(host: &str, path: &str) -> Result<(StatusCode, Bytes), RequestError> {
    let stream =
        connect_tcp(host).await.map_err(|error| RequestError::NotSent(error.to_string()))?;
    exchange(Box::new(stream), host, Method::GET, path, Bytes::new()).await
}

async fn connect(host: &str) -> Result<Box<dyn ByteStream>, RequestError> {
    match via::address().filter(|via| *via != host) {
        Some(via) => encrypt(via::open(via, Method::GET, host).await?).await,
        None => connect_directly(host).await,
    }
    .map_err(RequestError::NotSent)
}

pub(super) async fn connect_directly(host: &str) -> Result<Box<dyn ByteStream>, String> {
    encrypt(Box::new(connect_tcp(host).await.map_err(|error| error.to_string())?)).await
}

async fn encrypt(stream: Box<dyn ByteStream>) -> Result<Box<dyn ByteStream>, String> {
    match identity::get() {
        Some(identity) => Ok(Box::new(identity.encrypt(stream).await?)),
        None => Ok(stream),
    }
}

async fn exchange(
    stream: Box<dyn ByteStream>,
    host: &str,
    method: Method,
    path: &str,
    body: Bytes,
) -> Result<(StatusCode, Bytes), RequestError> {
    let request = Request::builder()
        .method(method)
        .uri(path)
        .header(HOST, host)
        .header(CONTENT_TYPE, "application/json")
        .body(body)
        .map_err(|error| RequestError::NotSent(error.to_string()))?;
    let response = outbound::exchange(stream, request, RESPONSE_BYTES_MAX).await;
    response.map(|response| (response.status(), response.into_body())).map_err(exchange_error)
}

/// Tells a refusal by TLS from a broken connection. A node checks the certificate of an operator only after
/// the operator's side of the handshake has ended.
pub(super) fn exchange_error(error: AnyError) -> RequestError {
    let text = ErrorChain(&*error).to_string();
    // If the alert arrives before the request is written, hyper wraps it in a second error.
    let mut causes = std::iter::successors(error.source(), |it| it.source());
    let cause = causes.find_map(|cause| cause.downcast_ref());
    RequestError::forbidden(match identity::get() {
        // The node has answered with an error of TLS.
        None if error.downcast_ref().is_some_and(hyper::Error::is_parse) => not_allowed(
            NEEDS_IDENTITY.to_owned(),
            "--identity, or QUORATE_IDENTITY, must name the identity of an operator",
        ),
        Some(_) if cause.is_some_and(is_refused_certificate) => not_allowed(
            format!("the node refuses your certificate: {text}"),
            "it must be from this cluster, and valid by the clock of the node",
        ),
        _ => return RequestError::NoAnswer(text),
    })
}
