//! Decides whether a certificate is trusted, at least as strictly as OpenSSL does for libpq.
//!
//! webpki finds the chain and checks its signatures. It takes a root on trust, however, and ignores key usages. So each
//! certificate of the chain is checked here again, from the server's own up to the root.

use std::slice;

use rustls::pki_types::{CertificateDer, UnixTime};
use webpki::{EndEntityCert, anchor_from_trusted_cert};
use x509_cert::der::asn1::BitString;
use x509_cert::der::oid::ObjectIdentifier;
use x509_cert::der::oid::db::rfc5280::{ID_CE, ID_KP_SERVER_AUTH};
use x509_cert::der::{self, Decode as _};
use x509_cert::ext::pkix::{BasicConstraints, ExtendedKeyUsage, KeyUsage};
use x509_cert::{Certificate, TbsCertificate, Version};

use super::revocations::{self, Algorithms, RevocationList};

/// The forerunner of the extended key usage, with the position of its bit for servers.
const NETSCAPE_TYPE: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.113730.1.1");
const NETSCAPE_SERVER: usize = 1;

#[derive(Debug)]
pub(super) struct Trust {
    /// The self-signed certificates. A server may present one of them itself.
    roots: Vec<CertificateDer<'static>>,
    /// The other certificates, which count only on the way to a root.
    intermediates: Vec<CertificateDer<'static>>,
    /// If there is any list, each certificate of a chain needs one from its issuer.
    lists: Vec<RevocationList>,
    algorithms: Algorithms,
}

impl Trust {
    /// Returns `None` if none of the certificates is self-signed.
    pub(super) fn new(
        certificates: Vec<CertificateDer<'static>>,
        lists: Vec<RevocationList>,
        algorithms: Algorithms,
    ) -> Option<Self> {
        let (roots, intermediates): (Vec<_>, Vec<_>) = certificates
            .into_iter()
            .partition(|one| parse(one).is_ok_and(|one| one.subject() == one.issuer()));
        if roots.is_empty() { None } else { Some(Self { roots, intermediates, lists, algorithms }) }
    }

    /// `sent` are the further certificates of the server. The error is the reason for the refusal.
    pub(super) fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        sent: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), String> {
        let own = parse(certificate)?;
        if self.roots.iter().any(|root| root[..] == certificate[..]) {
            return self.check_chain(&[own], now);
        }
        check_dates(&own, now).map_err(|why| about(&own, &why))?;
        let server = EndEntityCert::try_from(certificate).map_err(|error| error.to_string())?;
        let intermediates = [sent, &self.intermediates[..]].concat();
        let mut refusal = None;
        // A renewed root has the name and the key of the expired one, so each root gets its own attempt.
        for root in &self.roots {
            let Ok(anchor) = anchor_from_trusted_cert(root) else { continue };
            let anchors = slice::from_ref(&anchor);
            let usage = webpki::KeyUsage::server_auth();
            let found = server.verify_for_usage(
                self.algorithms,
                anchors,
                &intermediates,
                now,
                usage,
                None,
                None,
            );
            match found {
                Ok(path) => {
                    let mut chain = vec![own.clone()];
                    for intermediate in path.intermediate_certificates() {
                        chain.push(parse(&intermediate.der())?);
                    }
                    chain.push(parse(root)?);
                    match self.check_chain(&chain, now) {
                        Ok(()) => return Ok(()),
                        Err(why) => refusal = Some(why),
                    }
                }
                Err(webpki::Error::UnknownIssuer) => {}
                Err(error) => refusal = refusal.or_else(|| Some(error.to_string())),
            }
        }
        Err(refusal.unwrap_or_else(|| about(&own, "leads to no trusted root")))
    }

    /// `chain` begins with the certificate of the server, and ends with a root.
    fn check_chain(&self, chain: &[TbsCertificate], now: UnixTime) -> Result<(), String> {
        for (height, certificate) in chain.iter().enumerate() {
            let refusal = |why: String| about(certificate, &why);
            check_dates(certificate, now).map_err(refusal)?;
            if !fits_its_place(certificate, height).unwrap_or(false) {
                let task = if height == 0 { "a server" } else { "an authority of this server" };
                return Err(refusal(format!("has extensions that do not allow it for {task}")));
            }
            if !self.lists.is_empty() {
                let issuer = chain.get(height + 1).unwrap_or(certificate);
                revocations::check(&self.lists, certificate, issuer, now, self.algorithms)
                    .map_err(refusal)?;
            }
        }
        Ok(())
    }
}

fn parse(bytes: &[u8]) -> Result<TbsCertificate, String> {
    let certificate = Certificate::from_der(bytes).map_err(|error| error.to_string())?;
    Ok(certificate.tbs_certificate().clone())
}

fn about(certificate: &TbsCertificate, predicate: &str) -> String {
    format!("the certificate \"{}\" {predicate}", certificate.subject())
}

fn check_dates(certificate: &TbsCertificate, now: UnixTime) -> Result<(), String> {
    let validity = certificate.validity();
    if now.as_secs() < validity.not_before.to_unix_duration().as_secs() {
        return Err(format!("is not valid before {}", validity.not_before));
    }
    if now.as_secs() >= validity.not_after.to_unix_duration().as_secs() {
        return Err(format!("expired at {}", validity.not_after));
    }
    Ok(())
}

/// Returns true if the extensions allow the certificate at this height of a chain. The server's own has the height 0.
fn fits_its_place(certificate: &TbsCertificate, height: usize) -> der::Result<bool> {
    for extension in certificate.extensions().into_iter().flatten() {
        let is_allowed = if extension.extn_id == NETSCAPE_TYPE {
            let types = BitString::from_der(extension.extn_value.as_bytes())?;
            height > 0 || types.get(NETSCAPE_SERVER) == Some(true)
        } else {
            !extension.critical || extension.extn_id.starts_with(ID_CE)
        };
        if !is_allowed {
            return Ok(false);
        }
    }
    let purposes = certificate.get_extension::<ExtendedKeyUsage>()?;
    if purposes.is_some_and(|(_, purposes)| !purposes.0.contains(&ID_KP_SERVER_AUTH)) {
        return Ok(false);
    }
    let usage = certificate.get_extension::<KeyUsage>()?.map(|(_, usage)| usage);
    let Some(authorities_below) = height.checked_sub(1) else {
        return Ok(usage.is_none_or(|usage| {
            usage.digital_signature() || usage.key_encipherment() || usage.key_agreement()
        }));
    };
    let is_authority = match certificate.get_extension::<BasicConstraints>()? {
        Some((_, BasicConstraints { ca, path_len_constraint })) => {
            ca && path_len_constraint.is_none_or(|max| authorities_below <= usize::from(max))
        }
        None => certificate.version() == Version::V1 || usage.is_some(),
    };
    Ok(is_authority && usage.is_none_or(|usage| usage.key_cert_sign()))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rcgen::{
        CertificateParams, CertificateRevocationListParams, CustomExtension, DnType,
        ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose,
        RevokedCertParams, date_time_ymd,
    };

    use super::*;
    use crate::postgres::tls;

    /// A day in 2027.
    const NOW: Duration = Duration::from_secs(1_800_000_000);

    type Change = fn(&mut CertificateParams);

    struct Holder {
        serial: u64,
        certificate: CertificateDer<'static>,
        issuer: Issuer<'static, KeyPair>,
    }

    impl Holder {
        fn new(
            serial: u64,
            parent: Option<&Self>,
            change: impl Fn(&mut CertificateParams),
        ) -> Self {
            let mut params = CertificateParams::new(vec!["db".to_owned()]).unwrap();
            params.distinguished_name.push(DnType::CommonName, serial.to_string());
            params.serial_number = Some(serial.into());
            change(&mut params);
            let key = KeyPair::generate().unwrap();
            let certificate = match parent {
                Some(parent) => params.signed_by(&key, &parent.issuer),
                None => params.self_signed(&key),
            };
            let certificate = certificate.unwrap().der().clone();
            Self { serial, certificate, issuer: Issuer::new(params, key) }
        }

        /// Returns a list that ends at the start of `year`.
        fn list(&self, revoked: &[&Self], year: i32) -> RevocationList {
            let entry = |holder: &&Self| RevokedCertParams {
                serial_number: holder.serial.into(),
                revocation_time: date_time_ymd(2020, 1, 1),
                reason_code: None,
                invalidity_date: None,
            };
            let params = CertificateRevocationListParams {
                this_update: date_time_ymd(2020, 1, 1),
                next_update: date_time_ymd(year, 1, 1),
                crl_number: 1_u64.into(),
                issuing_distribution_point: None,
                revoked_certs: revoked.iter().map(entry).collect(),
                key_identifier_method: KeyIdMethod::Sha256,
            };
            RevocationList::parse(params.signed_by(&self.issuer).unwrap().der()).unwrap()
        }
    }

    fn unchanged(_: &mut CertificateParams) {}

    fn authority(params: &mut CertificateParams) {
        params.is_ca = IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    }

    /// Returns a root, an intermediate authority and a server. `change` applies to the one at `position`.
    fn chain(position: usize, change: Change) -> [Holder; 3] {
        let change_at = |own: usize| {
            move |params: &mut CertificateParams| {
                if own < 2 {
                    authority(params);
                }
                if own == position {
                    change(params);
                }
            }
        };
        let root = Holder::new(1, None, change_at(0));
        let middle = Holder::new(2, Some(&root), change_at(1));
        let server = Holder::new(3, Some(&middle), change_at(2));
        [root, middle, server]
    }

    /// `shown` begins with the certificate of the server.
    fn verify(
        trusted: &[&Holder],
        shown: &[&Holder],
        lists: Vec<RevocationList>,
    ) -> Result<(), String> {
        let certificates = |holders: &[&Holder]| -> Vec<_> {
            holders.iter().map(|holder| holder.certificate.clone()).collect()
        };
        let algorithms = tls::provider().signature_verification_algorithms.all;
        let trust = Trust::new(certificates(trusted), lists, algorithms).ok_or("no root")?;
        trust.verify(
            &shown[0].certificate,
            &certificates(&shown[1..]),
            UnixTime::since_unix_epoch(NOW),
        )
    }

    #[test]
    fn chain_must_end_at_a_self_signed_root() {
        let [root, middle, server] = &chain(0, unchanged);
        let other = &Holder::new(9, None, authority);
        verify(&[other, root], &[server, middle], Vec::new()).unwrap();
        verify(&[middle, root], &[server], Vec::new()).unwrap();
        verify(&[other], &[other], Vec::new()).unwrap();
        for trusted in [middle, server] {
            let refusal =
                verify(&[other, trusted], &[server, middle, root], Vec::new()).unwrap_err();
            assert!(refusal.contains("no trusted root"), "{refusal}");
        }
    }

    #[test]
    fn each_certificate_must_be_current_and_meant_for_its_place() {
        let changes: [Change; 5] = [
            |params| params.not_after = date_time_ymd(2020, 1, 1),
            |params| params.not_before = date_time_ymd(2040, 1, 1),
            |params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth],
            |params| params.key_usages = vec![KeyUsagePurpose::CrlSign],
            |params| {
                let mut unknown = CustomExtension::from_oid_content(&[1, 2, 3, 4], vec![5, 0]);
                unknown.set_criticality(true);
                params.custom_extensions.push(unknown);
            },
        ];
        for (number, change) in changes.into_iter().enumerate() {
            let alone = &Holder::new(1, None, change);
            assert!(verify(&[alone], &[alone], Vec::new()).is_err(), "change {number}");
            for position in 0..3 {
                let [root, middle, server] = &chain(position, change);
                let result = verify(&[root], &[server, middle], Vec::new());
                assert!(result.is_err(), "change {number} at {position}");
            }
        }
        let limits: [Change; 2] = [
            |params| params.is_ca = IsCa::ExplicitNoCa,
            |params| params.is_ca = IsCa::Ca(rcgen::BasicConstraints::Constrained(0)),
        ];
        for limit in limits {
            let [root, middle, server] = &chain(0, limit);
            let refusal = verify(&[root], &[server, middle], Vec::new()).unwrap_err();
            assert!(refusal.contains("an authority of this server"), "{refusal}");
        }
    }

    #[test]
    fn each_certificate_needs_a_current_list_of_its_issuer_that_lacks_it() {
        let [root, middle, server] = &chain(0, unchanged);
        let namesake = Holder::new(2, None, authority);
        let with = |lists| verify(&[root], &[server, middle], lists);
        with(vec![root.list(&[], 2040), middle.list(&[], 2021), middle.list(&[], 2040)]).unwrap();
        for (lists, cause) in [
            (
                vec![root.list(&[], 2040), middle.list(&[], 2040), middle.list(&[server], 2040)],
                "is revoked",
            ),
            (vec![root.list(&[middle], 2040), middle.list(&[], 2040)], "is revoked"),
            (vec![root.list(&[root], 2040), middle.list(&[], 2040)], "is revoked"),
            (vec![root.list(&[], 2040), middle.list(&[], 2021)], "needs a current"),
            (vec![root.list(&[], 2040), namesake.list(&[], 2040)], "needs a current"),
            (vec![middle.list(&[], 2040)], "needs a current"),
        ] {
            let refusal = with(lists).unwrap_err();
            assert!(refusal.contains(cause), "{refusal}");
        }
    }
}
