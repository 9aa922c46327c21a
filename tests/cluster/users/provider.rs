//! A fake OpenID Connect provider on the loopback address, and keys that sign tokens (JWTs).
//!
//! The provider serves only the two documents that a node reads: its configuration, and its public keys.

use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::rand::SystemRandom;
use ring::signature::{
    self, ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED_SIGNING, EcdsaKeyPair,
    EcdsaSigningAlgorithm, Ed25519KeyPair, KeyPair as _, RsaEncoding, RsaKeyPair,
    RsaPublicKeyComponents,
};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;

/// Encodes bytes as in a JWT: URL-safe, and without padding.
pub(super) fn base64(bytes: impl AsRef<[u8]>) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

/// Returns the Unix time in seconds.
pub(super) fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()
}

/// Returns a JWT with any header, claims and signature.
pub(super) fn token(header: &Value, claims: &Value, sign: impl Fn(&[u8]) -> Vec<u8>) -> String {
    let message = [header, claims].map(|part| base64(part.to_string())).join(".");
    format!("{message}.{}", base64(sign(message.as_bytes())))
}

type Sign = Box<dyn Fn(&[u8]) -> Vec<u8>>;

/// A key pair of the provider.
pub(crate) struct Key {
    /// The public key as a JWK.
    pub(super) public: Value,
    pub(super) sign: Sign,
}

impl Key {
    pub(crate) fn ed25519(id: &str) -> Self {
        let secret = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).unwrap();
        let pair = Ed25519KeyPair::from_pkcs8(secret.as_ref()).unwrap();
        let x = base64(pair.public_key());
        let public = json!({"kty": "OKP", "crv": "Ed25519", "alg": "EdDSA", "kid": id, "x": x});
        Self { public, sign: Box::new(move |message| pair.sign(message).as_ref().to_vec()) }
    }

    pub(super) fn p256(id: &str) -> Self {
        Self::ecdsa(id, &ECDSA_P256_SHA256_FIXED_SIGNING, 256)
    }

    pub(super) fn p384(id: &str) -> Self {
        Self::ecdsa(id, &ECDSA_P384_SHA384_FIXED_SIGNING, 384)
    }

    fn ecdsa(id: &str, algorithm: &'static EcdsaSigningAlgorithm, bits: usize) -> Self {
        let random = SystemRandom::new();
        let secret = EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap();
        let pair = EcdsaKeyPair::from_pkcs8(algorithm, secret.as_ref(), &random).unwrap();
        // The public key is one byte for its format, and then both coordinates.
        let (x, y) = pair.public_key().as_ref()[1..].split_at(bits / 8);
        let [x, y] = [x, y].map(base64);
        let curve = format!("P-{bits}");
        let name = format!("ES{bits}");
        let public = json!({"kty": "EC", "crv": curve, "alg": name, "kid": id, "x": x, "y": y});
        let sign = move |message: &[u8]| pair.sign(&random, message).unwrap().as_ref().to_vec();
        Self { public, sign: Box::new(sign) }
    }

    /// Returns the same RSA key for each algorithm, with the algorithm's name as its id. Node.js generates the key,
    /// because ring cannot.
    pub(super) fn rsa<const N: usize>(algorithms: [&str; N]) -> [Self; N] {
        let script = "process.stdout.write(crypto.generateKeyPairSync('rsa', { modulusLength: 2048 })\
                      .privateKey.export({ type: 'pkcs8', format: 'der' }))";
        let secret = Command::new("node").args(["-e", script]).output().unwrap().stdout;
        algorithms.map(|name| {
            let padding: &'static dyn RsaEncoding = match name {
                "RS256" => &signature::RSA_PKCS1_SHA256,
                "RS384" => &signature::RSA_PKCS1_SHA384,
                "RS512" => &signature::RSA_PKCS1_SHA512,
                "PS256" => &signature::RSA_PSS_SHA256,
                "PS384" => &signature::RSA_PSS_SHA384,
                _ => &signature::RSA_PSS_SHA512,
            };
            let pair = RsaKeyPair::from_pkcs8(&secret).unwrap();
            let RsaPublicKeyComponents::<Vec<u8>> { n, e } = pair.public().into();
            let public =
                json!({"kty": "RSA", "alg": name, "kid": name, "n": base64(n), "e": base64(e)});
            let sign = move |message: &[u8]| {
                let mut signature = vec![0; 2048 / 8];
                pair.sign(padding, &SystemRandom::new(), message, &mut signature).unwrap();
                signature
            };
            Self { public, sign: Box::new(sign) }
        })
    }

    /// Returns a JWT whose header names this key.
    pub(crate) fn token(&self, claims: &Value) -> String {
        token(&json!({"alg": self.public["alg"], "kid": self.public["kid"]}), claims, &self.sign)
    }
}

#[derive(Default)]
struct State {
    /// `None` while the provider is down.
    keys: Option<Value>,
    /// The number of times that the keys were fetched.
    key_requests: usize,
}

pub(crate) struct Provider {
    pub(super) issuer: String,
    state: Arc<Mutex<State>>,
}

impl Provider {
    /// Starts a provider that publishes these keys.
    pub(crate) async fn start(keys: &[&Key]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let issuer = format!("http://{}/realm", listener.local_addr().unwrap());
        let provider = Self { issuer: issuer.clone(), state: Arc::default() };
        provider.publish(keys);
        let state = Arc::clone(&provider.state);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let mut stream = BufReader::new(stream);
                let mut head = String::new();
                // The head ends with an empty line, which has two bytes.
                while stream.read_line(&mut head).await.is_ok_and(|bytes| bytes > 2) {}
                let response = state.lock().unwrap().respond(&issuer, &head);
                drop(stream.write_all(response.as_bytes()).await);
            }
        });
        provider
    }

    /// Replaces the published keys.
    pub(super) fn publish(&self, keys: &[&Key]) {
        let keys: Vec<_> = keys.iter().map(|key| &key.public).collect();
        self.state.lock().unwrap().keys = Some(json!({"keys": keys}));
    }

    /// Lets all requests fail with status 502.
    pub(super) fn go_down(&self) {
        self.state.lock().unwrap().keys = None;
    }

    pub(super) fn key_requests(&self) -> usize {
        self.state.lock().unwrap().key_requests
    }

    /// Returns the claims of a valid token for the user `id`.
    pub(crate) fn claims(&self, id: &str) -> Value {
        json!({"iss": self.issuer, "aud": "orders", "sub": id, "exp": now() + 3600})
    }

    /// Returns the table `[users]` for the configuration of a node that trusts this provider.
    pub(crate) fn table(&self) -> String {
        format!("[users]\nissuer = '{}'\naudience = 'orders'\nclaims = ['role']\n", self.issuer)
    }
}

impl State {
    fn respond(&mut self, issuer: &str, head: &str) -> String {
        let body = match (&self.keys, head.split(' ').nth(1)) {
            (Some(_), Some("/realm/.well-known/openid-configuration")) => {
                json!({"issuer": issuer, "jwks_uri": format!("{issuer}/keys")}).to_string()
            }
            (Some(keys), Some("/realm/keys")) => {
                self.key_requests += 1;
                keys.to_string()
            }
            _ => return "HTTP/1.1 502 Bad Gateway\r\ncontent-length: 0\r\n\r\n".to_owned(),
        };
        format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len())
    }
}
