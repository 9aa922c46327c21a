//! Mutual TLS between nodes, and between operators and nodes.
//!
//! Both sides show a certificate of the cluster's own certificate authority. The certificate of a node has these names:
//!
//! - `node`, which all nodes share.
//! - Its host names. Only clients of the HTTP API check these. So other nodes still accept a node that has moved.
//! - Its identity: `node-2` for one node id, or `seat-2` for all ids of a [seat](quorate_core::seat). A seat is a stable
//!   position in the cluster, whose node gets a new id with each new data directory.
//!
//! # Invariants
//!
//! - A node that calls another one must have a certificate for the id that it claims.
//! - A node checks the certificate of the other side before it sends anything.
//! - A certificate for a seat is valid for each id whose remainder by 1,000 is this seat.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use quorate_core::seat::seat_of;
use rustls::client::Resumption;
use rustls::pki_types::{CertificateDer, InvalidDnsNameError, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, VerifierBuilderError, WebPkiClientVerifier};
use rustls::version::TLS13;
use rustls::{CertificateError, ClientConfig, RootCertStore, ServerConfig};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};

/// The name that every node has.
pub const ANY_NODE: &str = "node";
/// Time for a handshake.
const HANDSHAKE_TIME: Duration = Duration::from_secs(5);

/// Returns the name of a node in its certificate.
pub fn node_name(node: u64) -> String {
    format!("{ANY_NODE}-{node}")
}

/// Returns the node that a certificate with these names belongs to.
pub fn named_node(names: &[String]) -> Option<u64> {
    names.iter().find_map(|name| name.strip_prefix(ANY_NODE)?.strip_prefix('-')?.parse().ok())
}

/// Returns the name of a seat in its certificate.
pub fn seat_name(seat: u64) -> String {
    format!("seat-{seat}")
}

/// Returns the seat that a certificate with these names belongs to.
///
/// The names include hosts, and a host that happens to be called `seat-2` must not get the rights of that seat.
pub fn named_seat(names: &[String]) -> Option<u64> {
    // A certificate is either for a node id or for a seat. In the first kind, a name `seat-2` can only be a host.
    if named_node(names).is_some() {
        return None;
    }
    // Search from the end, because `seat_names` puts the real seat after the hosts.
    names.iter().rev().find_map(|name| name.strip_prefix("seat-")?.parse().ok())
}

/// Returns true if a certificate with these names is valid for a node.
pub fn is_for_node(names: &[String], node: u64) -> bool {
    names.contains(&node_name(node)) || named_seat(names) == Some(seat_of(node))
}

/// Checks that the certificate of the other side is valid for a node.
pub fn check_peer(connection: &rustls::CommonState, node: u64) -> io::Result<()> {
    let certificate = connection.peer_certificates().and_then(<[_]>::first);
    let names = certificate.map(dns_names).unwrap_or_default();
    if is_for_node(&names, node) {
        return Ok(());
    }
    let names = names.join(", ");
    Err(io::Error::other(format!("invalid peer certificate: it is for {names}, not node {node}")))
}

/// Returns the names for the certificate of a node.
pub fn node_names(node: u64, host: &str) -> Vec<String> {
    [ANY_NODE.to_owned()].into_iter().chain(host_name(host)).chain([node_name(node)]).collect()
}

/// Returns the names for the certificate of a seat.
pub fn seat_names(seat: u64, hosts: &[String]) -> Vec<String> {
    let own = seat_name(seat);
    let hosts = hosts.iter().filter_map(|host| host_name(host)).filter(|host| *host != own);
    [ANY_NODE.to_owned()].into_iter().chain(hosts).chain([seat_name(seat)]).collect()
}

/// Returns a host in the form that a certificate has, or `None` if the host is invalid or its name is reserved.
fn host_name(host: &str) -> Option<String> {
    let host = host.trim_matches(['[', ']']).to_ascii_lowercase();
    // A name such as `node-2` would give the certificate the rights of a node, and `ann.admin` those of an operator.
    let is_reserved = host == ANY_NODE
        || named_node(std::slice::from_ref(&host)).is_some()
        || [".admin", ".viewer", ".backup"].iter().any(|role| host.ends_with(role));
    if is_reserved || ServerName::try_from(&*host).is_err() {
        return None;
    }
    Some(host)
}

/// The certificate and key of this process, and the authorities that it trusts. Cheap to clone.
#[derive(Clone)]
pub struct Tls {
    server: Arc<ServerConfig>,
    /// Like `server`, but asks the client for no certificate. The HTTP API uses this.
    public_server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
    /// Checks certificates as the other nodes do. [`Tls::check`] applies it to this process's own.
    verifier: Arc<dyn ClientCertVerifier>,
    /// This process's certificate, and then the intermediate ones.
    certificates: Arc<[CertificateDer<'static>]>,
}

/// The certificate or the key cannot be used.
#[derive(Debug, Clone, thiserror::Error)]
pub enum TlsError {
    #[error("{0}")]
    Authorities(#[from] VerifierBuilderError),
    #[error("{0}")]
    Certificate(#[from] rustls::Error),
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").field("names", &self.names()).finish_non_exhaustive()
    }
}

impl Tls {
    /// `certificates` begins with this process's certificate. Does not check if it is valid now.
    ///
    /// # Errors
    /// If a certificate cannot be parsed, or the key belongs to another certificate.
    pub fn new(
        authorities: Vec<CertificateDer<'static>>,
        certificates: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
    ) -> Result<Self, TlsError> {
        #[allow(
            deprecated,
            reason = "aws-lc-rs, which resists quantum computers, is harder to build"
        )]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let mut trusted = RootCertStore::empty();
        for authority in authorities {
            trusted.add(authority)?;
        }
        let trusted = Arc::new(trusted);
        let verifier = WebPkiClientVerifier::builder_with_provider(
            Arc::clone(&trusted),
            Arc::clone(&provider),
        );
        let verifier = verifier.build()?;
        let mut server = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(Arc::clone(&verifier))
            .with_single_cert(certificates.clone(), key.clone_key())?;
        let mut public_server = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&TLS13])?
            .with_no_client_auth()
            .with_single_cert(certificates.clone(), key.clone_key())?;
        let mut client = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])?
            .with_root_certificates(trusted)
            .with_client_auth_cert(certificates.clone(), key)?;
        // No resumption: each connection must check the certificate again, which may have expired.
        for config in [&mut server, &mut public_server] {
            config.session_storage = Arc::new(NoServerSessionStorage {});
            config.send_tls13_tickets = 0;
        }
        client.resumption = Resumption::disabled();
        Ok(Self {
            server: Arc::new(server),
            public_server: Arc::new(public_server),
            client: Arc::new(client),
            verifier,
            certificates: certificates.into(),
        })
    }

    /// Returns the names in this process's certificate.
    pub fn names(&self) -> Vec<String> {
        self.certificates.first().map(dns_names).unwrap_or_default()
    }

    /// Returns the IP addresses in this process's certificate.
    pub fn addresses(&self) -> Vec<IpAddr> {
        let Some(own) = self.certificates.first() else { return Vec::new() };
        let Ok(certificate) = webpki::EndEntityCert::try_from(own) else { return Vec::new() };
        // webpki can check an address, but not list them. So search the certificate's bytes for candidates, and let
        // webpki check each one. In DER, an IP address follows the tag 0x87 and its length of 4 or 16 bytes.
        let candidate_at = |at: usize| match &own[at..] {
            [0x87, 4, rest @ ..] => rest.first_chunk::<4>().copied().map(IpAddr::from),
            [0x87, 16, rest @ ..] => rest.first_chunk::<16>().copied().map(IpAddr::from),
            _ => None,
        };
        let is_named =
            |ip: &IpAddr| certificate.verify_is_valid_for_subject_name(&(*ip).into()).is_ok();
        (0..own.len()).filter_map(candidate_at).filter(is_named).collect()
    }

    /// Checks that the others accept this process's certificate.
    ///
    /// # Errors
    /// If the certificate is not valid at `now`, or not from a trusted authority.
    pub fn check(&self, now: UnixTime) -> Result<(), CertificateError> {
        let (own, intermediates) =
            self.certificates.split_first().ok_or(CertificateError::BadEncoding)?;
        match self.verifier.verify_client_cert(own, intermediates, now) {
            Ok(_) => Ok(()),
            Err(rustls::Error::InvalidCertificate(error)) => Err(error),
            Err(_) => Err(CertificateError::BadEncoding),
        }
    }

    /// Returns the expiry time of this process's certificate, in seconds since the Unix epoch.
    pub fn ends_at(&self) -> Option<u64> {
        // A check in the far future fails with the expiry time, so this needs no parser for certificates.
        let far_future = UnixTime::since_unix_epoch(Duration::from_secs(u64::MAX));
        match self.check(far_future) {
            Err(CertificateError::ExpiredContext { not_after, .. }) => Some(not_after.as_secs()),
            _ => None,
        }
    }

    /// Completes the handshake with a node. Its certificate must have `name`.
    ///
    /// # Errors
    /// If one side does not accept the other, or after 5 s. The other side may refuse this process's
    /// certificate later: then the first read fails.
    pub async fn connect<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        name: &str,
        socket: S,
    ) -> io::Result<client::TlsStream<S>> {
        let name = ServerName::try_from(name.to_owned());
        let name = name.map_err(|error: InvalidDnsNameError| io::Error::other(error))?;
        let connecting = TlsConnector::from(Arc::clone(&self.client)).connect(name, socket);
        timeout(HANDSHAKE_TIME, connecting).await?.map_err(explain)
    }

    /// Completes the handshake of an accepted connection. Returns the names in the certificate of the
    /// other side.
    ///
    /// # Errors
    /// If one side does not accept the other, or after 5 s.
    pub async fn accept(
        &self,
        socket: TcpStream,
    ) -> io::Result<(server::TlsStream<TcpStream>, Vec<String>)> {
        let stream = handshake(&self.server, socket).await?;
        let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let names = certificate.map(dns_names).unwrap_or_default();
        Ok((stream, names))
    }

    /// Completes the handshake of an accepted connection. The other side needs no certificate.
    ///
    /// # Errors
    /// If one side does not accept the other, or after 5 s.
    pub async fn accept_anyone(
        &self,
        socket: TcpStream,
    ) -> io::Result<server::TlsStream<TcpStream>> {
        let mut stream = handshake(&self.public_server, socket).await?;
        // Thousands of clients may stop reading, and each then keeps this much encrypted data. The default is 64 KiB.
        stream.get_mut().1.set_buffer_limit(Some(16 << 10));
        Ok(stream)
    }
}

async fn handshake(
    config: &Arc<ServerConfig>,
    socket: TcpStream,
) -> io::Result<server::TlsStream<TcpStream>> {
    let accepting = TlsAcceptor::from(Arc::clone(config)).accept(socket);
    timeout(HANDSHAKE_TIME, accepting).await?.map_err(explain)
}

/// Returns the DNS names in a certificate, or none if it cannot be parsed.
fn dns_names(certificate: &CertificateDer<'_>) -> Vec<String> {
    let certificate = webpki::EndEntityCert::try_from(certificate);
    let names = |certificate: &webpki::EndEntityCert<'_>| {
        certificate.valid_dns_names().map(str::to_owned).collect()
    };
    certificate.as_ref().map(names).unwrap_or_default()
}

/// Returns true if a read failed because the other side does not accept this process's certificate.
pub fn is_refused_certificate(error: &io::Error) -> bool {
    use rustls::AlertDescription::*;
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
    matches!(
        cause,
        Some(rustls::Error::AlertReceived(
            BadCertificate | CertificateExpired | CertificateUnknown | DecryptError | UnknownCA
        ))
    )
}

/// Names the likely cause of a failed handshake.
fn explain(error: io::Error) -> io::Error {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
    let text = match cause {
        Some(rustls::Error::InvalidMessage(_)) => "the other side does not use TLS",
        Some(rustls::Error::NoCertificatesPresented) => "the other side has no certificate",
        None if error.kind() == io::ErrorKind::UnexpectedEof => {
            "the other side closed the connection during the TLS handshake"
        }
        _ => return error,
    };
    io::Error::new(error.kind(), text)
}

#[cfg(test)]
mod tls_test;
