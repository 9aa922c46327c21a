//! The certificate authority of a cluster. It signs the TLS certificates of nodes and operators.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_client::{OsRandomness, Randomness as _};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, Error, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, SerialNumber, date_time_ymd,
};

use crate::error::CliError;

const DAY: Duration = Duration::from_secs(24 * 3600);
const AUTHORITY_VALID: Duration = DAY.saturating_mul(30 * 365);
/// The validity is long, because a forgotten renewal stops the cluster. An operator can be revoked earlier, by removing
/// its name from the list of clients.
const CERTIFICATE_VALID: Duration = DAY.saturating_mul(5 * 365);
/// All authorities have the same name. So signing needs only the private key, and not the authority's certificate.
const AUTHORITY_NAME: &str = "Quorate cluster";

/// Signs the certificates of nodes and operators.
pub(super) struct Authority {
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// Returns the authority that has this private key, in PEM.
    pub(super) fn from_key(key: &str) -> Result<Self, Error> {
        Ok(Self { issuer: Issuer::new(authority_params()?, KeyPair::from_pem(key)?) })
    }

    /// Returns the certificate of the authority itself, in PEM.
    pub(super) fn certificate(&self) -> Result<String, Error> {
        Ok(authority_params()?.self_signed(self.issuer.key())?.pem())
    }

    /// Signs a certificate with `names`, for the owner of the private key `key`. The key and the certificate are in
    /// PEM. The last of `names` is also the common name.
    pub(super) fn sign(&self, key: &str, names: &[String]) -> Result<String, Error> {
        let mut params = params(CERTIFICATE_VALID, names)?;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        // A node both accepts and opens connections with its certificate.
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        Ok(params.signed_by(&KeyPair::from_pem(key)?, &self.issuer)?.pem())
    }
}

/// Generates a private key for a certificate, in PEM.
pub(super) fn generate_key() -> Result<String, Error> {
    Ok(KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?.serialize_pem())
}

pub(super) fn certificate_error(error: Error) -> CliError {
    CliError::host(format!("cannot generate a certificate: {error}"))
}

fn authority_params() -> Result<CertificateParams, Error> {
    let mut params = params(AUTHORITY_VALID, &[])?;
    // A path length of 0: the authority cannot sign further authorities.
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    Ok(params)
}

fn params(valid: Duration, names: &[String]) -> Result<CertificateParams, Error> {
    let mut params = CertificateParams::new(names)?;
    let name = match names.last() {
        Some(name) => name.as_str(),
        // Only the authority's own certificate has no names.
        None => AUTHORITY_NAME,
    };
    params.distinguished_name.push(DnType::CommonName, name);
    let mut serial = [0; 16];
    OsRandomness.fill(&mut serial);
    params.serial_number = Some(SerialNumber::from_slice(&serial));
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let epoch = date_time_ymd(1970, 1, 1);
    // The validity begins a day ago, because the clock of another machine may be behind.
    params.not_before = epoch + now.saturating_sub(DAY);
    params.not_after = epoch + now + valid;
    Ok(params)
}
