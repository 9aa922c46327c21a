//! Checks the certificate of PostgreSQL as libpq does for each `sslmode`. Unlike in libpq, the default for another host
//! is `verify-full`.

use std::fs;
use std::sync::Arc;

use quorate_runtime::text;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
};
use tokio_postgres::Config;
use tokio_postgres::config::SslMode;
use webpki::RawPublicKeyEntity;
use x509_cert::Certificate;
use x509_cert::der::{Decode as _, Encode as _};

/// As the value of `sslrootcert`, this stands for the authorities that the system trusts.
const SYSTEM: &str = "system";

/// The options `sslmode` and `sslrootcert`. The driver leaves certificates to the mirror, and does not know them.
#[derive(Debug)]
pub(super) struct TlsOptions {
    pub(super) mode: Option<String>,
    pub(super) authorities: Option<String>,
}

/// Sets whether `config` needs TLS, and returns the settings for it. `is_local` says that no data leaves this host.
pub(super) fn configure(
    config: &mut Config,
    options: &TlsOptions,
    is_local: bool,
) -> Result<ClientConfig, String> {
    let authorities = options.authorities.as_deref();
    // Anybody can get a certificate from a public authority, so it proves nothing without its name.
    let is_public = authorities == Some(SYSTEM);
    let default_mode = if is_local && !is_public { "prefer" } else { "verify-full" };
    let mode = options.mode.as_deref().unwrap_or(default_mode);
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

fn read_authorities(file: &str) -> Result<Authorities, String> {
    let certificates = match file {
        SYSTEM => rustls_native_certs::load_native_certs().certs,
        file => {
            let bytes = fs::read(file).map_err(|error| {
                format!("cannot read any certificate from sslrootcert={file}: {error}")
            })?;
            CertificateDer::pem_slice_iter(text::decode_lossy(&bytes).as_bytes())
                .flatten()
                .collect()
        }
    };
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates.iter().cloned());
    if roots.is_empty() {
        return Err(format!("cannot read any certificate from sslrootcert={file}"));
    }
    Ok(Authorities { roots, certificates })
}

#[derive(Debug)]
struct Authorities {
    roots: RootCertStore,
    /// A server may present one of these itself, as it does with a self-signed certificate.
    certificates: Vec<CertificateDer<'static>>,
}

#[derive(Debug)]
struct Verifier {
    /// With `None`, any certificate is accepted.
    authorities: Option<Authorities>,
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
        let Some(authorities) = &self.authorities else {
            return Ok(ServerCertVerified::assertion());
        };
        let parsed = ParsedCertificate::try_from(certificate).map_err(|error| {
            let advice = "the server needs a certificate of X.509 version 3, with a subjectAltName";
            rustls::Error::General(format!("{advice} ({error})"))
        })?;
        if !authorities.certificates.iter().any(|trusted| trusted == certificate) {
            let Authorities { roots, .. } = authorities;
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                roots,
                intermediates,
                now,
                self.algorithms.all,
            )?;
        }
        if self.checks_name {
            verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let key = public_key(certificate)?;
        let key = RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
        // In TLS 1.2, a scheme does not say which curve the key has.
        let schemes =
            self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signature.scheme);
        let mut algorithms = schemes.flat_map(|(_, algorithms)| *algorithms);
        if algorithms.any(|one| key.verify_signature(*one, message, signature.signature()).is_ok())
        {
            return Ok(HandshakeSignatureValid::assertion());
        }
        Err(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let key = public_key(certificate)?;
        verify_tls13_signature_with_raw_key(message, &key, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// rustls cannot parse version 1 of X.509, which `openssl x509 -req` writes.
fn public_key(
    certificate: &CertificateDer<'_>,
) -> Result<SubjectPublicKeyInfoDer<'static>, CertificateError> {
    let key = Certificate::from_der(certificate)
        .and_then(|parsed| parsed.tbs_certificate().subject_public_key_info().to_der());
    key.map(Into::into).map_err(|_| CertificateError::BadEncoding)
}
