//! Sends one HTTP/1.1 request to the admin port of a node.
//!
//! The [`Connector`] also opens the connection: directly, or with `--via` through a *tunnel* that another node
//! provides. It uses TLS if this process has an *identity*, the keys and the certificate for a secure cluster.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use hyper::header::{CONTENT_TYPE, HOST};
use hyper::{Method, Request, StatusCode};
use quorate_admin_api::{ApiError, ErrorBody, ErrorCode};
use quorate_client::{PlainTransport, Transport, connect_tcp};
use quorate_network::outbound::{self, AnyError};
use quorate_network::server::ByteStream;
use quorate_network::tls::is_refused_certificate;
use quorate_runtime::error_chain::ErrorChain;
use tokio::time::{Instant, timeout_at};

use crate::identity::{Identity, NEEDS_IDENTITY, not_allowed};
use crate::tunnel::{self, Port};

/// Maximum size of the body of a response: 32 MiB, which is that of the largest module.
const RESPONSE_BYTES_MAX: usize = 32 << 20;
pub(crate) const TIMED_OUT: &str = "no answer in time";

/// Error of a request to one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RequestError {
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

    /// Reads a response whose status is not a success.
    pub(crate) fn from_response(status: StatusCode, body: &[u8]) -> Self {
        match serde_json::from_slice::<ApiError>(body) {
            Ok(answer) => Self::Refused(status, answer.error),
            Err(_) => Self::NoAnswer(format!("HTTP status {status}")),
        }
    }

    /// Returns true if the node has refused the request with this code.
    pub(crate) fn is_refused_with(&self, code: ErrorCode) -> bool {
        matches!(self, Self::Refused(_, error) if error.known_code() == Some(code))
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

/// Opens the connections to the nodes of one cluster.
#[derive(Debug, Clone, Default)]
pub(crate) struct Connector {
    /// `None` for plain connections.
    pub(crate) identity: Option<Arc<Identity>>,
    /// The admin address of the node that opens tunnels to all others. `None` for direct connections.
    pub(crate) via: Option<String>,
}

impl Connector {
    /// Checks that the admin API can accept the identity. Plain connections need no certificate.
    pub(crate) fn check_operator(&self) -> Result<(), ErrorBody> {
        match &self.identity {
            Some(identity) => identity.check_certificate(),
            None => Ok(()),
        }
    }

    /// Returns the transport that connects to a client endpoint, or to the local port of a tunnel.
    pub(crate) fn direct_transport(&self) -> Arc<dyn Transport> {
        match &self.identity {
            Some(identity) => Arc::new(identity.transport.clone()),
            None => Arc::new(PlainTransport),
        }
    }

    /// Sends one request over a new connection. Returns the body of a successful response.
    pub(crate) async fn request(
        &self,
        admin: &str,
        method: Method,
        path: &str,
        body: Bytes,
        deadline: Instant,
    ) -> Result<Bytes, RequestError> {
        let host = admin.strip_prefix("http://").unwrap_or(admin).trim_end_matches('/');
        self.check_operator().map_err(RequestError::forbidden)?;
        let Ok(connected) = timeout_at(deadline, self.connect(host)).await else {
            return Err(RequestError::NotSent(TIMED_OUT.to_owned()));
        };
        let exchange = self.exchange(connected?, host, method, path, body);
        let Ok(exchanged) = timeout_at(deadline, exchange).await else {
            return Err(RequestError::NoAnswer(TIMED_OUT.to_owned()));
        };
        let (status, body) = exchanged?;
        if status.is_success() { Ok(body) } else { Err(RequestError::from_response(status, &body)) }
    }

    async fn connect(&self, host: &str) -> Result<Box<dyn ByteStream>, RequestError> {
        let connected = match &self.via {
            Some(via) if via != host => {
                let tunnel = tunnel::open(self, via, Port::Admin, host).await?;
                self.encrypt(tunnel).await
            }
            _ => self.connect_directly(host).await,
        };
        connected.map_err(RequestError::NotSent)
    }

    pub(crate) async fn connect_directly(&self, host: &str) -> Result<Box<dyn ByteStream>, String> {
        let stream = connect_tcp(host).await.map_err(|error| error.to_string())?;
        self.encrypt(Box::new(stream)).await
    }

    async fn encrypt(&self, stream: Box<dyn ByteStream>) -> Result<Box<dyn ByteStream>, String> {
        match &self.identity {
            Some(identity) => identity.encrypt(stream).await,
            None => Ok(stream),
        }
    }

    async fn exchange(
        &self,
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
        let receive = |response| outbound::receive(response, RESPONSE_BYTES_MAX);
        match outbound::exchange(stream, request, receive).await {
            Ok(response) => Ok((response.status(), response.into_body())),
            Err(error) => Err(self.classify(&error)),
        }
    }

    /// Decides whether a failed exchange means that the node refuses this process, or only that the connection broke.
    ///
    /// For this process, the TLS handshake ends before the node has checked its certificate. So a refusal does not
    /// fail the handshake. It arrives later, as a TLS alert in place of the response.
    pub(crate) fn classify(&self, error: &AnyError) -> RequestError {
        let text = ErrorChain(&**error).to_string();
        if self.identity.is_none() {
            // A secure node answers a plain request with a TLS alert, which hyper cannot parse as HTTP.
            if error.downcast_ref().is_some_and(hyper::Error::is_parse) {
                let hint = "--identity, or QUORATE_IDENTITY, must name the identity of an operator";
                return RequestError::forbidden(not_allowed(NEEDS_IDENTITY.to_owned(), hint));
            }
            return RequestError::NoAnswer(text);
        }
        // Search all causes for the TLS alert. If it arrives before the request is written, hyper wraps it once more.
        let mut causes = std::iter::successors(error.source(), |cause| cause.source());
        if causes.find_map(|cause| cause.downcast_ref()).is_some_and(is_refused_certificate) {
            return RequestError::forbidden(not_allowed(
                format!("the node refuses your certificate: {text}"),
                "it must be from this cluster, and valid by the clock of the node",
            ));
        }
        RequestError::NoAnswer(text)
    }
}

/// Gets `path` without TLS, as the health port of a node needs it. Returns the status and the body.
pub async fn get_plain(host: &str, path: &str) -> Result<(StatusCode, Bytes), RequestError> {
    let plain = Connector::default();
    let stream = plain.connect(host).await?;
    plain.exchange(stream, host, Method::GET, path, Bytes::new()).await
}
