//! Reads certificate revocation lists, and looks certificates up in them.
//!
//! webpki can do that too, but it never looks up a root or a self-signed certificate, uses only the first list of an
//! issuer, and cannot read version 1, which `openssl ca` writes unless it numbers its lists.

use rustls::pki_types::{SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime};
use webpki::RawPublicKeyEntity;
use x509_cert::TbsCertificate;
use x509_cert::crl::TbsCertList;
use x509_cert::der::asn1::BitString;
use x509_cert::der::{self, AnyRef, Decode as _, Encode as _, Tag};
use x509_cert::ext::pkix::KeyUsage;

/// The field that a list of version 1 leaves out, in DER. The first byte is the tag of an integer.
const VERSION_1: [u8; 3] = [2, 1, 0];

pub(super) type Algorithms = &'static [&'static dyn SignatureVerificationAlgorithm];

#[derive(Debug)]
pub(super) struct RevocationList {
    content: TbsCertList,
    /// The encoded `content`.
    signed: Vec<u8>,
    signature: BitString,
}

impl RevocationList {
    pub(super) fn parse(bytes: &[u8]) -> der::Result<Self> {
        let parts = Vec::<AnyRef<'_>>::from_der(bytes)?;
        let [signed, _algorithm, signature] = parts[..] else {
            return Err(der::ErrorKind::Failed.into());
        };
        let has_version = signed.value().starts_with(&VERSION_1[..1]);
        let missing: &[u8] = if has_version { &[] } else { &VERSION_1 };
        let fields = [missing, signed.value()].concat();
        let content: TbsCertList = AnyRef::new(Tag::Sequence, &fields)?.decode_as()?;
        Ok(Self { content, signed: signed.to_der()?, signature: signature.decode_as()? })
    }

    fn is_from(&self, issuer: &TbsCertificate, algorithms: Algorithms) -> bool {
        let may_sign = issuer
            .get_extension::<KeyUsage>()
            .is_ok_and(|found| found.is_none_or(|(_, usage)| usage.crl_sign()));
        let Ok(key) = issuer.subject_public_key_info().to_der() else { return false };
        let key = SubjectPublicKeyInfoDer::from(key);
        let Ok(key) = RawPublicKeyEntity::try_from(&key) else { return false };
        let signature = self.signature.raw_bytes();
        may_sign
            && self.content.issuer == *issuer.subject()
            && algorithms
                .iter()
                .any(|one| key.verify_signature(*one, &self.signed, signature).is_ok())
    }

    fn has(&self, certificate: &TbsCertificate) -> bool {
        let mut revoked = self.content.revoked_certificates.iter().flatten();
        revoked.any(|entry| entry.serial_number == *certificate.serial_number())
    }

    /// Returns true if the list has all revocations of its issuer. A critical extension limits it to some of them.
    fn is_complete(&self, now: UnixTime) -> bool {
        let TbsCertList { this_update, next_update, crl_extensions, .. } = &self.content;
        this_update.to_unix_duration().as_secs() <= now.as_secs()
            && next_update.is_none_or(|end| now.as_secs() < end.to_unix_duration().as_secs())
            && crl_extensions.iter().flatten().all(|extension| !extension.critical)
    }
}

/// Fails unless the lists show that `certificate` is not revoked. The error continues a sentence about it.
pub(super) fn check(
    lists: &[RevocationList],
    certificate: &TbsCertificate,
    issuer: &TbsCertificate,
    now: UnixTime,
    algorithms: Algorithms,
) -> Result<(), String> {
    let lists: Vec<_> = lists.iter().filter(|list| list.is_from(issuer, algorithms)).collect();
    if lists.iter().any(|list| list.has(certificate)) {
        return Err("is revoked".to_owned());
    }
    if !lists.iter().any(|list| list.is_complete(now)) {
        return Err(format!(
            "needs a current and complete revocation list from {}",
            issuer.subject()
        ));
    }
    Ok(())
}
