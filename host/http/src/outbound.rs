//! The HTTP client for servers outside of the cluster: HTTP/1.1, with a connection for each request. It follows
//! no redirect. Callers limit the time.

use std::error::Error;
use std::path::Path;
use std::sync::Arc;

use axum::body::Bytes;
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Body;
use hyper::header::HOST;
use hyper::{Request, Response, Uri};
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::server::ByteStream;

pub type AnyError = Box<dyn Error + Send + Sync>;

#[derive(Debug, Clone)]
pub struct Connector(Arc<ClientConfig>);

impl Connector {
    /// Trusts the certificate authorities of the system, or those in `SSL_CERT_FILE`. Blocks to read them.
    pub fn with_system_authorities() -> Self {
        Self::with_system_authorities_and(RootCertStore::empty())
    }

    /// Also trusts the authorities in a PEM file. Returns `None` if the file has none.
    pub fn with_authorities_in(file: &Path) -> Option<Self> {
        let mut authorities = RootCertStore::empty();
        let found = rustls_native_certs::load_certs_from_paths(Some(file), None);
        authorities.add_parsable_certificates(found.certs);
        (!authorities.is_empty()).then(|| Self::with_system_authorities_and(authorities))
    }

    fn with_system_authorities_and(mut authorities: RootCertStore) -> Self {
        authorities.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        #[expect(deprecated, reason = "the other provider is a second library for cryptography")]
        let provider = rustls::crypto::ring::default_provider();
        let tls = ClientConfig::builder_with_provider(provider.into())
            .with_safe_default_protocol_versions()
            .expect("ring supports the default versions")
            .with_root_certificates(authorities)
            .with_no_client_auth();
        Self(Arc::new(tls))
    }

    /// Connects to the server of `url`, with TLS unless the scheme is `http`.
    ///
    /// # Errors
    /// If the server cannot be reached, or its certificate is not trusted.
    pub async fn connect(&self, url: &Uri) -> Result<Box<dyn ByteStream>, AnyError> {
        let is_plain = url.scheme_str() == Some("http");
        let port = url.port_u16().unwrap_or(if is_plain { 80 } else { 443 });
        let stream = TcpStream::connect((host(url), port)).await?;
        stream.set_nodelay(true)?;
        if is_plain {
            return Ok(Box::new(stream));
        }
        self.encrypt(url, stream).await
    }

    /// Begins TLS with the server of `url`, over a connection that leads to it.
    ///
    /// # Errors
    /// If the connection breaks, or the certificate is not trusted.
    pub async fn encrypt(
        &self,
        url: &Uri,
        stream: impl ByteStream + 'static,
    ) -> Result<Box<dyn ByteStream>, AnyError> {
        let name = ServerName::try_from(host(url).to_owned())?;
        Ok(Box::new(TlsConnector::from(Arc::clone(&self.0)).connect(name, stream).await?))
    }
}

fn host(url: &Uri) -> &str {
    url.host().unwrap_or_default().trim_matches(['[', ']'])
}

/// Sends a request with a whole URL, and receives the response.
///
/// # Errors
/// If the connection breaks, or the body has more than `bytes_max`.
pub async fn exchange<B>(
    stream: Box<dyn ByteStream>,
    mut request: Request<B>,
    bytes_max: usize,
) -> Result<Response<Bytes>, AnyError>
where
    B: Body<Data: Send, Error: Into<AnyError>> + 'static,
{
    let url = request.uri().clone();
    // A signed request has this header already.
    if let Some(authority) = url.authority() {
        request.headers_mut().entry(HOST).or_insert(authority.as_str().parse()?);
    }
    *request.uri_mut() = url.path_and_query().map_or("/", |path| path.as_str()).parse()?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let transfer = async {
        // The response reports the errors of the connection.
        let _ = connection.await;
        std::future::pending().await
    };
    let response = async {
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = Limited::new(body, bytes_max).collect().await?;
        Ok(Response::from_parts(head, body.to_bytes()))
    };
    tokio::select! {
        response = response => response,
        never = transfer => never,
    }
}
