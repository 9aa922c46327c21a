//! TLS with the identity of an operator, for the admin API of a secure cluster.

use std::io;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;

use anyhow::Result;
use quorate_cluster::processes::http::{Connection, Encryption, HttpClient};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

#[derive(Debug)]
struct OperatorTls(Arc<ClientConfig>);

/// Returns a client with the identity in `folder`.
pub(crate) fn operator_client(folder: &Path) -> Result<HttpClient> {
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
    Ok(HttpClient { encryption: Some(Arc::new(OperatorTls(Arc::new(config)))) })
}

impl Encryption for OperatorTls {
    fn connect(
        &self,
        stream: TcpStream,
    ) -> Pin<Box<dyn Future<Output = io::Result<Box<dyn Connection>>> + Send>> {
        let connector = TlsConnector::from(Arc::clone(&self.0));
        Box::pin(async move {
            // The certificate of each node is valid for this name.
            let name = ServerName::try_from("node").map_err(io::Error::other)?;
            Ok(Box::new(connector.connect(name, stream).await?) as Box<dyn Connection>)
        })
    }
}
