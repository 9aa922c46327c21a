//! An OpenID Connect provider on the loopback address, with only the two documents that a node reads.

use std::sync::{Arc, Mutex};
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::rand::SystemRandom;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair as _,
};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;

pub(super) fn base64(bytes: impl AsRef<[u8]>) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

pub(super) fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()
}

pub(super) fn token(header: &Value, claims: &Value, sign: impl Fn(&[u8]) -> Vec<u8>) -> String {
    let message = [header, claims].map(|part| base64(part.to_string())).join(".");
    format!("{message}.{}", base64(sign(message.as_bytes())))
}

type Sign = Box<dyn Fn(&[u8]) -> Vec<u8>>;

pub(crate) struct Key {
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
        let (algorithm, random) = (&ECDSA_P256_SHA256_FIXED_SIGNING, SystemRandom::new());
        let secret = EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap();
        let pair = EcdsaKeyPair::from_pkcs8(algorithm, secret.as_ref(), &random).unwrap();
        let [x, y] = [1..33, 33..65].map(|range| base64(&pair.public_key().as_ref()[range]));
        let public =
            json!({"kty": "EC", "crv": "P-256", "alg": "ES256", "kid": id, "x": x, "y": y});
        let sign = move |message: &[u8]| pair.sign(&random, message).unwrap().as_ref().to_vec();
        Self { public, sign: Box::new(sign) }
    }

    pub(crate) fn token(&self, claims: &Value) -> String {
        token(&json!({"alg": self.public["alg"], "kid": self.public["kid"]}), claims, &self.sign)
    }
}

#[derive(Default)]
struct State {
    /// `None` while the provider is down.
    keys: Option<Value>,
    key_requests: usize,
}

pub(crate) struct Provider {
    pub(super) issuer: String,
    state: Arc<Mutex<State>>,
}

impl Provider {
    pub(crate) async fn start(keys: &[&Key]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let issuer = format!("http://{}/realm", listener.local_addr().unwrap());
        let provider = Self { issuer: issuer.clone(), state: Arc::default() };
        provider.publish(keys);
        let state = Arc::clone(&provider.state);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (mut stream, mut head) = (BufReader::new(stream), String::new());
                while stream.read_line(&mut head).await.is_ok_and(|bytes| bytes > 2) {}
                let response = state.lock().unwrap().respond(&issuer, &head);
                drop(stream.write_all(response.as_bytes()).await);
            }
        });
        provider
    }

    pub(super) fn publish(&self, keys: &[&Key]) {
        let keys: Vec<_> = keys.iter().map(|key| &key.public).collect();
        self.state.lock().unwrap().keys = Some(json!({"keys": keys}));
    }

    pub(super) fn go_down(&self) {
        self.state.lock().unwrap().keys = None;
    }

    pub(super) fn key_requests(&self) -> usize {
        self.state.lock().unwrap().key_requests
    }

    /// Returns the claims of a valid token.
    pub(crate) fn claims(&self, id: &str) -> Value {
        json!({"iss": self.issuer, "aud": "orders", "sub": id, "exp": now() + 3600})
    }

    /// Returns the table `[users]` of a node.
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
