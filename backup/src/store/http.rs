//! The HTTP client for object_store: HTTP/1.1, with a connection for each request.

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use http_body_util::{BodyExt as _, Limited};
use hyper::header::HOST;
use hyper_util::rt::TokioIo;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use quorate_node::error_chain::ErrorChain;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::OBJECT_BYTES_MAX;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for a request with its response. The largest object needs 1.1 Mbit/s.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(120);

type AnyError = Box<dyn Error + Send + Sync>;

/// Trusts the certificate authorities of the system, or those in `SSL_CERT_FILE`.
#[derive(Debug)]
pub(super) struct Connector;

impl HttpConnector for Connector {
    fn connect(&self, _options: &ClientOptions) -> object_store::Result<HttpClient> {
        let mut authorities = RootCertStore::empty();
        authorities.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        #[expect(deprecated, reason = "the other provider is a second library for cryptography")]
        let provider = rustls::crypto::ring::default_provider();
        let tls = ClientConfig::builder_with_provider(provider.into())
            .with_safe_default_protocol_versions()
            .expect("ring supports the default versions")
            .with_root_certificates(authorities)
            .with_no_client_auth();
        Ok(HttpClient::new(Client(Arc::new(tls))))
    }
}

#[derive(Debug)]
struct Client(Arc<ClientConfig>);

#[async_trait]
impl HttpService for Client {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let stream =
            within(CONNECT_TIMEOUT, HttpErrorKind::Connect, self.connect(request.uri())).await?;
        within(EXCHANGE_TIMEOUT, HttpErrorKind::Interrupted, exchange(stream, request)).await
    }
}

trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

impl Client {
    async fn connect(&self, url: &hyper::Uri) -> Result<Box<dyn Stream>, AnyError> {
        let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
        let is_plain = url.scheme_str() == Some("http");
        let port = url.port_u16().unwrap_or(if is_plain { 80 } else { 443 });
        let stream = TcpStream::connect((host, port)).await?;
        stream.set_nodelay(true)?;
        if is_plain {
            return Ok(Box::new(stream));
        }
        let name = ServerName::try_from(host.to_owned())?;
        Ok(Box::new(TlsConnector::from(Arc::clone(&self.0)).connect(name, stream).await?))
    }
}

async fn exchange(
    stream: Box<dyn Stream>,
    mut request: HttpRequest,
) -> Result<HttpResponse, AnyError> {
    let url = request.uri().clone();
    // The signature has set this header already, except in requests without one.
    if let Some(authority) = url.authority() {
        request.headers_mut().entry(HOST).or_insert(authority.as_str().parse()?);
    }
    *request.uri_mut() = url.path_and_query().map_or("/", |path| path.as_str()).parse()?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    // Ends when `sender` and the response are dropped. They report its errors.
    tokio::spawn(connection);
    let (head, body) = sender.send_request(request).await?.into_parts();
    let body = Limited::new(body, OBJECT_BYTES_MAX as usize).collect().await?;
    Ok(HttpResponse::from_parts(head, body.to_bytes().into()))
}

/// object_store decides by the `kind` of an error if it repeats the request.
async fn within<T>(
    limit: Duration,
    kind: HttpErrorKind,
    work: impl Future<Output = Result<T, AnyError>>,
) -> Result<T, HttpError> {
    let why = match timeout(limit, work).await {
        Ok(Ok(done)) => return Ok(done),
        Ok(Err(error)) => ErrorChain(&*error).to_string(),
        Err(_) => format!("no answer in {limit:?}"),
    };
    Err(HttpError::new(kind, io::Error::other(why)))
}
