//! A minimal HTTP client with which tests call a node's admin API and HTTP API. Each request has its own connection.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// Longer than a node lets a request wait.
const TIMEOUT: Duration = Duration::from_secs(40);
const HOST: &str = "127.0.0.1";

/// Reads the admin API of the nodes. The default uses no encryption.
#[derive(Debug, Clone, Default)]
pub(crate) struct AdminClient {
    tls: Option<Arc<ClientConfig>>,
}

impl AdminClient {
    /// Creates a client that uses TLS, with the identity of an operator.
    pub(crate) fn with_identity(folder: &Path) -> Result<Self> {
        let mut authorities = RootCertStore::empty();
        authorities.add(CertificateDer::from_pem_file(folder.join("ca.crt"))?)?;
        let certificate = CertificateDer::from_pem_file(folder.join("tls.crt"))?;
        let key = PrivateKeyDer::from_pem_file(folder.join("tls.key"))?;
        #[expect(deprecated, reason = "nodes use the same provider")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_root_certificates(authorities)
            .with_client_auth_cert(vec![certificate], key)?;
        Ok(Self { tls: Some(Arc::new(config)) })
    }

    /// Sends a GET request, and returns the status code and the body.
    pub(crate) async fn get(&self, address: SocketAddr, path: &str) -> Result<(u16, String)> {
        self.send(address, "GET", path, "").await
    }

    /// Sends a request, and returns the status code and the body.
    pub(crate) async fn send(
        &self,
        address: SocketAddr,
        method: &str,
        path: &str,
        body: &str,
    ) -> Result<(u16, String)> {
        let response = async {
            let stream = TcpStream::connect(address).await?;
            match self.tls.clone() {
                Some(tls) => {
                    // The certificate of each node is valid for this name.
                    let name = ServerName::try_from("node")?;
                    let stream = TlsConnector::from(tls).connect(name, stream).await?;
                    exchange(stream, HOST, method, path, "", body).await
                }
                None => exchange(stream, HOST, method, path, "", body).await,
            }
        };
        status_and_body(&format!("{address}{path}"), response).await
    }
}

/// Sends a POST request without encryption. Returns the status code and the body.
pub(crate) async fn post(
    address: SocketAddr,
    path: &str,
    headers: &str,
    body: &str,
) -> Result<(u16, String)> {
    let response = async {
        exchange(TcpStream::connect(address).await?, HOST, "POST", path, headers, body).await
    };
    status_and_body(&format!("{address}{path}"), response).await
}

/// Sends a request without encryption, and returns the body of the response. `line` has the method and the path. Each
/// line in `headers` must end with `\r\n`. Blocks.
///
/// # Panics
/// Panics if there is no response.
#[must_use]
pub fn request(address: &str, line: &str, headers: &str, body: &str) -> String {
    let (method, path) = line.split_once(' ').expect("a method and a path");
    let response = async {
        exchange(TcpStream::connect(address).await?, address, method, path, headers, body).await
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let response = runtime.expect("tokio starts").block_on(status_and_body(address, response));
    let (_status, body) = response.unwrap_or_else(|error| panic!("{line}: {error:#}"));
    body
}

/// Runs an exchange with a time limit, and returns the status code and the body. `target` is for error messages.
async fn status_and_body(
    target: &str,
    exchange: impl Future<Output = Result<String>>,
) -> Result<(u16, String)> {
    let response = tokio::time::timeout(TIMEOUT, exchange)
        .await
        .with_context(|| format!("no response from {target}"))?
        .with_context(|| format!("request to {target}"))?;
    let Some((head, body)) = response.split_once("\r\n\r\n") else {
        bail!("the response of {target} is not HTTP");
    };
    let code = head.split(' ').nth(1).and_then(|code| code.parse().ok());
    let code = code.with_context(|| format!("status line of {target}"))?;
    Ok((code, body.to_owned()))
}

/// Sends a request, and returns the whole text of the response. Each line in `headers` must end with `\r\n`.
///
/// Uses HTTP/1.0, in which the body ends with the connection.
async fn exchange(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    host: &str,
    method: &str,
    path: &str,
    headers: &str,
    body: &str,
) -> Result<String> {
    let length = body.len();
    let request = format!(
        "{method} {path} HTTP/1.0\r\nHost: {host}\r\nConnection: close\r\n{headers}\
         Content-Length: {length}\r\n\r\n{body}"
    );
    stream.write_all(request.as_bytes()).await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    Ok(response)
}
