//! Requests to the admin API of the nodes, over HTTP/1.1.

use std::fmt;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::header::{CONTENT_TYPE, HOST};
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use quorate_client::connect_tcp;
use quorate_node::admin::{ApiError, ErrorBody, ErrorCode};
use quorate_node::error_chain::ErrorChain;
use quorate_raft::network::tls::is_refused_certificate;
use quorate_zmtp::ProtocolError;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, timeout_at};

use crate::client::identity;
use crate::error::{CliError, Slug};
use crate::terminal::output::Exit;

/// Longest body of a response, in bytes.
const RESPONSE_BYTES_MAX: usize = 16 << 20;

/// Advice if no node answers at its admin address.
pub(crate) const ADMIN_HINT: &str = "this computer must reach the admin addresses of the nodes\n\
                                     (`listen.advertise-admin`)";

/// Error of a plain connection to a node that accepts only encrypted ones.
pub(crate) const NEEDS_IDENTITY: &str =
    "the node expects an encrypted connection: --identity FOLDER";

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

/// Returns the refusal of an identity that fails before any HTTP is exchanged.
pub(crate) fn not_allowed(message: String, hint: &str) -> ErrorBody {
    let (code, hint) = (ErrorCode::NotAllowed.as_str().to_owned(), Some(hint.to_owned()));
    ErrorBody { code, message, hint, leader: None }
}

impl fmt::Display for RequestError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotSent(why) | Self::NoAnswer(why) => f.write_str(why),
            Self::Refused(_, error) => f.write_str(&error.message),
        }
    }
}

/// Returns an error if nodes have refused the keys of this process at their client endpoints. `failures` has
/// the error of each endpoint.
pub(crate) fn refused_keys(failures: &[String]) -> Option<Box<CliError>> {
    let refusals = [NEEDS_IDENTITY.to_owned(), ProtocolError::KeyRefused.to_string()];
    failures.iter().find(|failure| refusals.iter().any(|refusal| failure.ends_with(refusal)))?;
    let text = format!("no node accepts your keys\n  {}", failures.join("\n  "));
    Some(CliError::new(Exit::REFUSED, Slug::NotAllowed, text).hint(
        "--identity, or QUORATE_IDENTITY, must name keys that are in the file `clients` of the nodes",
    ))
}

/// Failed request to one of several nodes.
#[derive(Debug)]
pub(crate) enum NodeError {
    /// Another node may answer.
    TryNext(String),
    /// This node refused, but another one may accept.
    Refused(ErrorBody),
    /// Every node would answer the same.
    Final(Box<CliError>),
}

impl From<RequestError> for NodeError {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::Refused(status, error) if status.is_client_error() => {
                Self::Final(error.into())
            }
            // A node that starts or stops is as good as absent.
            RequestError::Refused(_, error)
                if error.known_code() != Some(ErrorCode::NotRunning) =>
            {
                Self::Refused(error)
            }
            error => Self::TryNext(error.to_string()),
        }
    }
}

/// Sends a request to the nodes in this order, until one answers. `send` gets an admin address and
/// its deadline. `hint` is the advice if no node answers. If a node refuses, and no other one accepts, the
/// error is that of the first refusal.
pub(crate) async fn first_answer<T>(
    admins: &[String],
    deadline: Instant,
    hint: &str,
    send: impl AsyncFn(&str, Instant) -> Result<T, NodeError>,
) -> Result<T, Box<CliError>> {
    let mut failed = Vec::new();
    let mut refusal = None;
    for (asked, admin) in admins.iter().enumerate() {
        match send(admin, share_of_time(deadline, admins.len() - asked)).await {
            Ok(answer) => return Ok(answer),
            Err(NodeError::TryNext(why)) => failed.push(format!("{admin}: {why}")),
            Err(NodeError::Refused(error)) => {
                failed.push(format!("{admin}: {}", error.message));
                refusal.get_or_insert(error);
            }
            Err(NodeError::Final(error)) => return Err(error),
        }
    }
    if let Some(refusal) = refusal {
        return Err(ErrorBody { message: failed.join("\n  "), ..refusal }.into());
    }
    let text = format!("no node answers at its admin address\n  {}", failed.join("\n  "));
    Err(CliError::new(Exit::UNREACHABLE, Slug::Unreachable, text).hint(hint))
}

/// Returns the deadline for the next of `nodes_left` nodes, so that a silent node leaves time for
/// the others.
pub(crate) fn share_of_time(deadline: Instant, nodes_left: usize) -> Instant {
    let now = Instant::now();
    let nodes_left = u32::try_from(nodes_left).unwrap_or(u32::MAX).max(1);
    now + deadline.saturating_duration_since(now) / nodes_left
}

/// Gets the JSON at `path` from the node with this admin address.
pub(crate) async fn get<T: DeserializeOwned>(
    admin: &str,
    path: &str,
    deadline: Instant,
) -> Result<T, RequestError> {
    from_json(&request(admin, Method::GET, path, Bytes::new(), deadline).await?)
}

pub(crate) async fn get_bytes(
    admin: &str,
    path: &str,
    deadline: Instant,
) -> Result<Bytes, RequestError> {
    request(admin, Method::GET, path, Bytes::new(), deadline).await
}

pub(crate) async fn delete(admin: &str, path: &str, deadline: Instant) -> Result<(), RequestError> {
    request(admin, Method::DELETE, path, Bytes::new(), deadline).await.map(drop)
}

/// Sends `body` as JSON.
pub(crate) async fn post<T: DeserializeOwned>(
    admin: &str,
    path: &str,
    body: &impl Serialize,
    deadline: Instant,
) -> Result<T, RequestError> {
    let body = serde_json::to_vec(body).expect("the body can be written as JSON");
    post_bytes(admin, path, body.into(), deadline).await
}

pub(crate) async fn post_bytes<T: DeserializeOwned>(
    admin: &str,
    path: &str,
    body: Bytes,
    deadline: Instant,
) -> Result<T, RequestError> {
    from_json(&request(admin, Method::POST, path, body, deadline).await?)
}

fn from_json<T: DeserializeOwned>(body: &[u8]) -> Result<T, RequestError> {
    serde_json::from_slice(body)
        .map_err(|error| RequestError::NoAnswer(format!("invalid response: {error}")))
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
        .unwrap_or_else(|_| Err(too_late()))
        .map_err(RequestError::NotSent)?;
    let (status, body) = timeout_at(deadline, exchange(stream, host, method, path, body))
        .await
        .unwrap_or_else(|_| Err(RequestError::NoAnswer(too_late())))?;
    if status.is_success() {
        return Ok(body);
    }
    match serde_json::from_slice::<ApiError>(&body) {
        Ok(answer) => Err(RequestError::Refused(status, answer.error)),
        Err(_) => Err(RequestError::NoAnswer(format!("HTTP status {status}"))),
    }
}

trait Stream: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> Stream for T {}

async fn connect(host: &str) -> Result<Box<dyn Stream>, String> {
    let stream = connect_tcp(host).await.map_err(|error| error.to_string())?;
    match identity::get() {
        Some(identity) => Ok(Box::new(identity.encrypt(stream).await?)),
        None => Ok(Box::new(stream)),
    }
}

async fn exchange(
    stream: Box<dyn Stream>,
    host: &str,
    method: Method,
    path: &str,
    body: Bytes,
) -> Result<(StatusCode, Bytes), RequestError> {
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream))
        .await
        .map_err(|error| exchange_error(&error))?;
    let request = Request::builder()
        .method(method)
        .uri(path)
        .header(HOST, host)
        .header(CONTENT_TYPE, "application/json")
        .body(Full::new(body))
        .map_err(|error| RequestError::NotSent(error.to_string()))?;
    let answer = async {
        let answer = sender.send_request(request).await.map_err(|error| exchange_error(&error))?;
        let status = answer.status();
        let body = Limited::new(answer.into_body(), RESPONSE_BYTES_MAX).collect().await;
        let body = body.map_err(|error| RequestError::NoAnswer(ErrorChain(&*error).to_string()))?;
        Ok((status, body.to_bytes()))
    };
    // The request makes progress only while the connection is polled. The connection ends after the
    // response, or with an error that `answer` returns too.
    let mut answer = std::pin::pin!(answer);
    tokio::select! {
        answer = answer.as_mut() => answer,
        ended = connection => answer.await.map_err(|error| match ended {
            Err(cause) => exchange_error(&cause),
            Ok(()) => error,
        }),
    }
}

/// Tells a refusal by TLS from a broken connection. A node checks the certificate of an operator only after
/// the operator's side of the handshake has ended.
fn exchange_error(error: &hyper::Error) -> RequestError {
    let text = ErrorChain(error).to_string();
    let cause = std::error::Error::source(error).and_then(|cause| cause.downcast_ref());
    RequestError::forbidden(match identity::get() {
        // The node has answered with an error of TLS.
        None if error.is_parse() => not_allowed(
            NEEDS_IDENTITY.to_owned(),
            "--identity, or QUORATE_IDENTITY, must name the keys of an operator",
        ),
        Some(_) if cause.is_some_and(is_refused_certificate) => not_allowed(
            format!("the node refuses your certificate: {text}"),
            "it must be from this cluster, and valid by the clock of the node",
        ),
        _ => return RequestError::NoAnswer(text),
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn refusal_is_not_reported_as_silence() {
        let send = async |admin: &str, _| {
            let error = ErrorBody {
                code: "busy".to_owned(),
                message: "too many snapshots".to_owned(),
                hint: Some("try again".to_owned()),
                leader: None,
            };
            Err::<(), _>(NodeError::from(match admin {
                "busy" => RequestError::Refused(StatusCode::SERVICE_UNAVAILABLE, error),
                _ => RequestError::NotSent("refused".to_owned()),
            }))
        };
        let admins = ["dead".to_owned(), "busy".to_owned()];
        let deadline = Instant::now() + Duration::from_secs(9);
        let text = async |admins| {
            let error = first_answer(admins, deadline, "network", &send).await;
            error.expect_err("no node accepts").text(false)
        };
        assert_eq!(
            text(&admins[..]).await,
            "error[not-applied]: dead: refused\n  busy: too many snapshots\n  hint: try again\n"
        );
        assert!(text(&admins[..1]).await.starts_with("error[unreachable]"));
    }
}
