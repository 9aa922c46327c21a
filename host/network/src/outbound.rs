//! The HTTP clients of nodes, backups and the CLI. They have no timeouts, so callers must limit the time.
//!
//! Servers outside the cluster, such as a login provider or S3, are reached through reqwest
//! ([`Authorities::client_builder`]). Nodes are reached through [`exchange`], because their connections may be tunnels,
//! and their certificates do not name their hosts.

use std::error::Error;
use std::fs;
use std::path::Path;
use std::pin::pin;

use axum::body::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::{Body, Incoming};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use quorate_runtime::error_chain::ErrorChain;
use quorate_runtime::text;
use reqwest::ClientBuilder;
use reqwest::redirect::Policy;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, RootCertStore};

use crate::server::ByteStream;

pub type AnyError = Box<dyn Error + Send + Sync>;

/// The certificate authorities that are trusted for servers outside the cluster.
#[derive(Debug, Clone)]
pub struct Authorities(RootCertStore);

impl Authorities {
    pub fn none() -> Self {
        Self(RootCertStore::empty())
    }

    /// Returns the authorities of the system, or those in `SSL_CERT_FILE`. Blocks to read them.
    pub fn of_system() -> Self {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        Self(roots)
    }

    /// Adds the authorities in a PEM file. Returns `None` if the file has none. Blocks.
    pub fn and_file(mut self, file: &Path) -> Option<Self> {
        let pem = text::decode_lossy(&fs::read(file).ok()?);
        let certificates = CertificateDer::pem_slice_iter(pem.as_bytes()).flatten();
        let (added, _) = self.0.add_parsable_certificates(certificates);
        if added == 0 { None } else { Some(self) }
    }

    /// Returns the builder of a client that trusts these authorities, follows no redirect, and has no proxy.
    pub fn client_builder(self) -> ClientBuilder {
        #[expect(deprecated, reason = "the other provider is a second library for cryptography")]
        let provider = rustls::crypto::ring::default_provider();
        // With its own settings, reqwest would need authorities even for plain HTTP, and a container may have none.
        let tls = ClientConfig::builder_with_provider(provider.into())
            .with_safe_default_protocol_versions()
            .expect("ring supports the default versions")
            .with_root_certificates(self.0)
            .with_no_client_auth();
        ClientBuilder::new().tls_backend_preconfigured(tls).redirect(Policy::none()).no_proxy()
    }
}

/// Sends a request to a server outside the cluster, and returns the response before its body has arrived.
///
/// # Errors
/// If no response arrives. The error has its causes, but not the URL, which may contain a secret.
pub async fn send(
    client: &reqwest::Client,
    request: Request<reqwest::Body>,
) -> Result<Response<reqwest::Body>, AnyError> {
    let response = async { client.execute(request.try_into()?).await };
    match response.await {
        Ok(response) => Ok(response.into()),
        Err(error) => Err(ErrorChain(&error.without_url()).to_string().into()),
    }
}

/// Sends the only request of a connection to a node. The request has a path and the header `Host`.
/// `read` gets the response before its body has arrived, and may upgrade the connection.
///
/// # Errors
/// If the connection breaks before that, or `read` fails.
pub async fn exchange<T, F: Future<Output = Result<T, AnyError>>>(
    stream: Box<dyn ByteStream>,
    request: Request<Bytes>,
    read: impl FnOnce(Response<Incoming>) -> F,
) -> Result<T, AnyError> {
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let mut response =
        pin!(async { read(sender.send_request(request.map(Full::new)).await?).await });
    // The request makes progress only while the connection is polled.
    let ended = tokio::select! {
        response = &mut response => return response,
        ended = connection.with_upgrades() => ended,
    };
    // The connection has ended or was upgraded, but the whole response may have arrived before that.
    match (response.await, ended) {
        // If both have failed, the connection knows the cause.
        (Err(_), Err(cause)) => Err(AnyError::from(cause)),
        (response, _) => response,
    }
}

/// Receives the body of a response.
///
/// # Errors
/// If the connection breaks, or the body has more than `bytes_max`.
pub async fn receive(
    response: Response<impl Body<Error: Into<AnyError>>>,
    bytes_max: usize,
) -> Result<Response<Bytes>, AnyError> {
    let (head, body) = response.into_parts();
    Ok(Response::from_parts(head, Limited::new(body, bytes_max).collect().await?.to_bytes()))
}

#[cfg(test)]
mod tests {
    use hyper::StatusCode;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    /// Sends a request to a server that writes `answer`, and then closes the connection and its port.
    async fn response_to(answer: &'static str) -> Result<Response<reqwest::Body>, AnyError> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/hook?token=secret", listener.local_addr().unwrap());
        let serve = async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            assert_ne!(stream.read(&mut [0; 1024]).await.unwrap(), 0);
            stream.write_all(answer.as_bytes()).await.unwrap();
        };
        let client = Authorities::none().client_builder().build().unwrap();
        let request = Request::get(url).body("".into()).unwrap();
        let (response, ()) = tokio::join!(send(&client, request), serve);
        response
    }

    #[tokio::test]
    async fn redirect_is_not_followed() {
        let answer = "HTTP/1.1 307 \r\nlocation: /other\r\ncontent-length: 0\r\n\r\n";
        assert_eq!(response_to(answer).await.unwrap().status(), StatusCode::TEMPORARY_REDIRECT);
    }

    #[tokio::test]
    async fn body_is_limited() {
        let answer = "HTTP/1.1 200 \r\n\r\nfour";
        assert_eq!(receive(response_to(answer).await.unwrap(), 4).await.unwrap().body(), "four");
        assert!(receive(response_to(answer).await.unwrap(), 3).await.is_err());
    }

    #[tokio::test]
    async fn error_has_its_cause_but_not_the_url() {
        let error = response_to("").await.unwrap_err().to_string();
        assert!(error.contains("connection closed") && !error.contains("secret"), "{error}");
    }
}
