//! Checks the certificate of PostgreSQL as libpq does for each `sslmode`, and with the same files. Unlike in libpq, the
//! default for another host is `verify-full`.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, fs};

use quorate_runtime::text;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{
    CertificateDer, CertificateRevocationListDer, ServerName, SubjectPublicKeyInfoDer, UnixTime,
};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, SignatureScheme,
    SupportedProtocolVersion,
};
use tokio_postgres::Config;
use tokio_postgres::config::SslMode;
use webpki::RawPublicKeyEntity;
use x509_cert::Certificate;
use x509_cert::der::{Decode as _, Encode as _};

use super::revocations::{Algorithms, RevocationList};
use super::trust::Trust;
use super::url::Options;

/// As the value of `sslrootcert`, this stands for the authorities that the system trusts.
const SYSTEM: &str = "system";
static ONLY_TLS_1_3: &[&SupportedProtocolVersion] = &[&rustls::version::TLS13];

/// The options that the driver does not know, because it leaves certificates to the mirror.
#[derive(Debug)]
pub(super) struct TlsOptions {
    pub(super) mode: Option<String>,
    min_version: Option<String>,
    authorities: Option<PathBuf>,
    list_file: Option<PathBuf>,
    list_directory: Option<PathBuf>,
    home: Option<PathBuf>,
}

impl TlsOptions {
    pub(super) fn take(options: &mut Options, home: Option<PathBuf>) -> Self {
        Self {
            mode: options.remove("sslmode"),
            min_version: options.remove("ssl_min_protocol_version"),
            authorities: options.remove("sslrootcert").map(PathBuf::from),
            list_file: options.remove("sslcrl").map(PathBuf::from),
            list_directory: options.remove("sslcrldir").map(PathBuf::from),
            home,
        }
    }

    /// Returns the path of a file in `~/.postgresql`, if it exists.
    fn default_file(&self, name: &str) -> Option<PathBuf> {
        Some(self.home.as_ref()?.join(".postgresql").join(name)).filter(|file| file.exists())
    }

    /// Returns the revocation lists that go with these authorities.
    fn read_lists(&self, authorities: &Path) -> Result<Vec<RevocationList>, String> {
        let is_public = authorities == Path::new(SYSTEM);
        let mut files: Vec<PathBuf> = self.list_file.iter().cloned().collect();
        if let Some(directory) = &self.list_directory {
            let entries = fs::read_dir(directory).map_err(|error| unreadable(directory, &error))?;
            files.extend(entries.flatten().map(|entry| entry.path()).filter(|path| path.is_file()));
        } else if files.is_empty() && !is_public {
            files.extend(self.default_file("root.crl"));
        }
        let Some(source) = self.list_directory.as_ref().or_else(|| files.first()).cloned() else {
            return Ok(Vec::new());
        };
        // OpenSSL also takes the lists that it finds among the authorities.
        if !is_public {
            files.push(authorities.to_owned());
        }
        let mut lists = Vec::new();
        for file in &files {
            for list in read_pem::<CertificateRevocationListDer<'static>>(file)? {
                lists.push(RevocationList::parse(&list).map_err(|error| unreadable(file, &error))?);
            }
        }
        if lists.is_empty() {
            return Err(format!("{} has no revocation list in PEM", source.display()));
        }
        Ok(lists)
    }

    fn read_trust(&self, authorities: &Path, algorithms: Algorithms) -> Result<Trust, String> {
        let certificates = if authorities == Path::new(SYSTEM) {
            rustls_native_certs::load_native_certs().certs
        } else {
            read_pem(authorities)?
        };
        Trust::new(certificates, self.read_lists(authorities)?, algorithms).ok_or_else(|| {
            format!("sslrootcert={} has no self-signed root certificate", authorities.display())
        })
    }
}

/// Sets whether `config` needs TLS, and returns the settings for it. `is_local` says that no data leaves this host.
pub(super) fn configure(
    config: &mut Config,
    options: &TlsOptions,
    is_local: bool,
) -> Result<ClientConfig, String> {
    let mut authorities = options.authorities.clone();
    // Anybody can get a certificate from a public authority, so it proves nothing without its name.
    let is_public = authorities.as_deref() == Some(Path::new(SYSTEM));
    let default_mode = if is_local && !is_public { "prefer" } else { "verify-full" };
    let mode = options.mode.as_deref().unwrap_or(default_mode);
    // By default, libpq goes on without TLS if this file does not fit. So it must not keep out a local database.
    if authorities.is_none() && mode != "disable" && (options.mode.is_some() || !is_local) {
        authorities = options.default_file("root.crt");
    }
    config.ssl_mode(match mode {
        "verify-full" => SslMode::Require,
        _ if is_public => return Err("sslrootcert=system needs sslmode=verify-full".to_owned()),
        "verify-ca" if authorities.is_none() => {
            return Err("sslmode=verify-ca needs sslrootcert, or ~/.postgresql/root.crt".to_owned());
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
    if checks_name && authorities.is_none() {
        authorities = Some(PathBuf::from(SYSTEM));
    }
    let min_version = options.min_version.as_deref().map(str::to_ascii_lowercase);
    let versions = match min_version.as_deref() {
        None | Some("tlsv1" | "tlsv1.1" | "tlsv1.2") => rustls::DEFAULT_VERSIONS,
        Some("tlsv1.3") => ONLY_TLS_1_3,
        Some(_) => return Err("ssl_min_protocol_version must be TLSv1.2 or TLSv1.3".to_owned()),
    };

    let provider = provider();
    let algorithms = provider.signature_verification_algorithms;
    let trust = authorities.as_deref().map(|file| options.read_trust(file, algorithms.all));
    let verifier = Verifier {
        trust: trust.transpose()?,
        authorities: authorities.unwrap_or_default(),
        checks_name,
        algorithms,
    };
    let mut tls = ClientConfig::builder_with_provider(provider.into())
        .with_protocol_versions(versions)
        .expect("ring supports all versions")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    tls.alpn_protocols = vec![b"postgresql".to_vec()];
    Ok(tls)
}

#[expect(deprecated, reason = "the other provider is a second library for cryptography")]
pub(super) fn provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

fn read_pem<T: PemObject>(file: &Path) -> Result<Vec<T>, String> {
    let bytes = fs::read(file).map_err(|error| unreadable(file, &error))?;
    let pem = text::decode_lossy(&bytes);
    let objects: Result<Vec<T>, _> = T::pem_slice_iter(pem.as_bytes()).collect();
    objects.map_err(|error| unreadable(file, &error))
}

fn unreadable(path: &Path, error: &dyn fmt::Display) -> String {
    format!("cannot read {}: {error}", path.display())
}

#[derive(Debug)]
struct Verifier {
    /// With `None`, any certificate is accepted.
    trust: Option<Trust>,
    /// The source of `trust`, for messages.
    authorities: PathBuf,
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
        let Some(trust) = &self.trust else {
            return Ok(ServerCertVerified::assertion());
        };
        let parsed = ParsedCertificate::try_from(certificate).map_err(|error| {
            let advice = "the server needs a certificate of X.509 version 3, with a subjectAltName";
            rustls::Error::General(format!("{advice} ({error})"))
        })?;
        trust.verify(certificate, intermediates, now).map_err(|why| {
            let file = self.authorities.display();
            rustls::Error::General(format!(
                "invalid peer certificate for sslrootcert={file}: {why}"
            ))
        })?;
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
