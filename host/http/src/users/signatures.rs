//! The algorithms with which a token may be signed.
//!
//! The crate `jsonwebtoken` leaves the cryptography to a `CryptoProvider`. Its built-in providers would add a second
//! cryptography library to the node, so this file implements a provider with `ring`.

use jsonwebtoken::crypto::{CryptoProvider, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::jwk::{AlgorithmParameters, EllipticCurve, Jwk};
use jsonwebtoken::signature::{Error, Verifier};
use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind};
use ring::signature::{
    self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm,
};

static ALGORITHMS: [(Algorithm, KeyType); 9] = [
    (Algorithm::RS256, KeyType::Rsa(&signature::RSA_PKCS1_2048_8192_SHA256)),
    (Algorithm::RS384, KeyType::Rsa(&signature::RSA_PKCS1_2048_8192_SHA384)),
    (Algorithm::RS512, KeyType::Rsa(&signature::RSA_PKCS1_2048_8192_SHA512)),
    (Algorithm::PS256, KeyType::Rsa(&signature::RSA_PSS_2048_8192_SHA256)),
    (Algorithm::PS384, KeyType::Rsa(&signature::RSA_PSS_2048_8192_SHA384)),
    (Algorithm::PS512, KeyType::Rsa(&signature::RSA_PSS_2048_8192_SHA512)),
    (Algorithm::ES256, KeyType::Ec(EllipticCurve::P256, &signature::ECDSA_P256_SHA256_FIXED)),
    (Algorithm::ES384, KeyType::Ec(EllipticCurve::P384, &signature::ECDSA_P384_SHA384_FIXED)),
    (Algorithm::EdDSA, KeyType::Okp(EllipticCurve::Ed25519, &signature::ED25519)),
];

/// The type (`kty`) and the curve (`crv`) of a public key in JSON (a JWK), and ring's verifier for such keys. `Okp`, an
/// octet key pair, is the type of Ed25519 keys.
enum KeyType {
    Rsa(&'static RsaParameters),
    Ec(EllipticCurve, &'static dyn VerificationAlgorithm),
    Okp(EllipticCurve, &'static dyn VerificationAlgorithm),
}

impl KeyType {
    fn fits(&self, key: &AlgorithmParameters) -> bool {
        match (self, key) {
            (Self::Rsa(_), AlgorithmParameters::RSA(_)) => true,
            (Self::Ec(curve, _), AlgorithmParameters::EllipticCurve(key)) => key.curve == *curve,
            (Self::Okp(curve, _), AlgorithmParameters::OctetKeyPair(key)) => key.curve == *curve,
            _ => false,
        }
    }
}

fn key_type(algorithm: Algorithm) -> Option<&'static KeyType> {
    ALGORITHMS.iter().find(|(known, _)| *known == algorithm).map(|(_, key_type)| key_type)
}

pub(super) fn is_accepted(algorithm: Algorithm) -> bool {
    key_type(algorithm).is_some()
}

/// Returns the algorithm of a key, if it is accepted. A key that names none gets the first that fits its type.
pub(super) fn algorithm_of(jwk: &Jwk) -> Option<Algorithm> {
    for (algorithm, key_type) in &ALGORITHMS {
        let names_a_different_one =
            jwk.common.key_algorithm.is_some_and(|named| named != (*algorithm).into());
        if !names_a_different_one && key_type.fits(&jwk.algorithm) {
            return Some(*algorithm);
        }
    }
    None
}

/// Lists the accepted algorithms for a message.
pub(super) fn names() -> String {
    let [others @ .., last] = ALGORITHMS.each_ref().map(|(algorithm, _)| format!("{algorithm:?}"));
    format!("{} or {last}", others.join(", "))
}

/// Can only verify. A node never signs a token.
static PROVIDER: CryptoProvider = CryptoProvider {
    signer_factory: |_, _| Err(ErrorKind::UnsupportedAlgorithm.into()),
    verifier_factory: |algorithm, key| {
        if algorithm.family() != key.family() {
            return Err(ErrorKind::InvalidAlgorithm.into());
        }
        Ok(Box::new(RingVerifier { algorithm: *algorithm, key: key.clone() }))
    },
    key_utils: KeyUtils::new_unimplemented(),
};

/// Makes `jsonwebtoken` use [`PROVIDER`] in this process.
pub(super) fn install() {
    // Another node in this process may have done it.
    let _ = PROVIDER.install_default();
}

struct RingVerifier {
    algorithm: Algorithm,
    key: DecodingKey,
}

impl JwtVerifier for RingVerifier {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
    }
}

impl Verifier<Vec<u8>> for RingVerifier {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> Result<(), Error> {
        let verified = match (key_type(self.algorithm), self.key.kind()) {
            (Some(KeyType::Rsa(verifier)), DecodingKeyKind::RsaModulusExponent { n, e }) => {
                // Some login providers put a zero before the modulus, which ring refuses.
                let n = n.strip_prefix(&[0]).unwrap_or(n);
                RsaPublicKeyComponents { n, e: &e[..] }.verify(verifier, message, signature)
            }
            (
                Some(KeyType::Ec(_, verifier) | KeyType::Okp(_, verifier)),
                DecodingKeyKind::SecretOrDer(key),
            ) => UnparsedPublicKey::new(*verifier, key).verify(message, signature),
            _ => return Err(Error::new()),
        };
        verified.map_err(|_| Error::new())
    }
}
