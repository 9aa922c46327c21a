//! Checks the certificate of PostgreSQL as libpq does for each `sslmode`.

use std::path::Path;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use tokio_postgres::Config;
use tokio_postgres::config::SslMode;

/// As the value of `sslrootcert`, this stands for the authorities that the system trusts.
const SYSTEM: &str = "system";

/// Sets whether `config` needs TLS, and returns the settings for it. `authorities` is the value of `sslrootcert`.
pub(super) fn configure(
    config: &mut Config,
    mode: Option<&str>,
    authorities: Option<&str>,
) -> Result<ClientConfig, String> {
    // Anybody can get a certificate from a public authority, so it proves nothing without its name.
    let is_public = authorities == Some(SYSTEM);
    let mode = mode.unwrap_or(if is_public { "verify-full" } else { "prefer" });
    config.ssl_mode(match mode {
        "verify-full" => SslMode::Require,
        _ if is_public => return Err("sslrootcert=system needs sslmode=verify-full".to_owned()),
        "verify-ca" if authorities.is_none() => {
            return Err("sslmode=verify-ca needs sslrootcert".to_owned());
        }
        "verify-ca" | "require" => SslMode::Require,
        "allow" | "prefer" => SslMode::Prefer,
        "disable" => SslMode::Disable,
        _ => {
            return Err(
                "sslmode must be disable, prefer, require, verify-ca or verify-full".to_owned()
            );
        }
    });
    let checks_name = mode == "verify-full";
    let authorities = if checks_name { authorities.or(Some(SYSTEM)) } else { authorities };

    #[expect(deprecated, reason = "the other provider is a second library for cryptography")]
    let provider = rustls::crypto::ring::default_provider();
    let verifier = Verifier {
        authorities: authorities.map(read_authorities).transpose()?,
        checks_name,
        algorithms: provider.signature_verification_algorithms,
    };
    let mut tls = ClientConfig::builder_with_provider(provider.into())
        .with_safe_default_protocol_versions()
        .expect("ring supports the default versions")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    tls.alpn_protocols = vec![b"postgresql".to_vec()];
    Ok(tls)
}

fn read_authorities(file: &str) -> Result<RootCertStore, String> {
    let found = match file {
        SYSTEM => rustls_native_certs::load_native_certs(),
        file => rustls_native_certs::load_certs_from_paths(Some(Path::new(file)), None),
    };
    let mut authorities = RootCertStore::empty();
    authorities.add_parsable_certificates(found.certs);
    if authorities.is_empty() {
        return Err(format!("cannot read any certificate from sslrootcert={file}"));
    }
    Ok(authorities)
}

#[derive(Debug)]
struct Verifier {
    /// With `None`, any certificate is accepted.
    authorities: Option<RootCertStore>,
    checks_name: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if let Some(authorities) = &self.authorities {
            let parsed = ParsedCertificate::try_from(certificate)?;
            let algorithms = self.algorithms.all;
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                authorities,
                intermediates,
                now,
                algorithms,
            )?;
            if self.checks_name {
                verify_server_name(&parsed, name)?;
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
