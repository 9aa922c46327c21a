//! The public keys of the login provider.
//!
//! A task loads them periodically: from a file, or from the URL in the provider's OpenID discovery document. It also
//! loads them early if a token has an unknown key, because the provider may have rotated its keys. If an attempt fails,
//! the old keys stay in use for [`AGE_MAX`].

use std::fs::File;
use std::io::Read as _;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::http::{Request, StatusCode, header};
use jsonwebtoken::jwk::{Jwk, KeyOperations, PublicKeyUse};
use jsonwebtoken::{Algorithm, DecodingKey};
use quorate_network::outbound::{self, AnyError, Authorities};
use quorate_runtime::drive::{Driver, Instant};
use quorate_runtime::error_chain::ErrorChain;
use quorate_runtime::metrics::Metrics;
use reqwest::{Client, Url};
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::watch;

use super::{Provider, signatures};

const FETCH_INTERVAL: Duration = Duration::from_secs(600);
/// Replaces [`FETCH_INTERVAL`] if the keys come from a file, and after a failed attempt.
const SHORT_INTERVAL: Duration = Duration::from_secs(10);
/// Tokens with an unknown key cause at most one fetch in this time.
const UNKNOWN_KEY_INTERVAL: Duration = Duration::from_secs(60);
/// Keys stay in use for this long if the provider is down.
const AGE_MAX: Duration = Duration::from_secs(24 * 3600);
/// Time to fetch both the discovery document and the key set.
const FETCH_TIME_MAX: Duration = Duration::from_secs(10);
/// Longest time that a request with an unknown key waits for a fetch.
const WAIT_TIME_MAX: Duration = Duration::from_secs(3);
const DOCUMENT_BYTES_MAX: usize = 1 << 20;

#[derive(Debug)]
struct Key {
    id: Option<String>,
    algorithm: Algorithm,
    key: DecodingKey,
}

#[derive(Debug, Default)]
struct KnownKeys {
    keys: Vec<Key>,
    /// Start of the last attempt that has ended.
    attempted_at: Option<Instant>,
    /// The error of that attempt.
    error: Option<String>,
}

impl KnownKeys {
    /// Takes the result of an attempt. After an error, the old keys stay in use, unless they are too old.
    fn update(&mut self, began: Instant, loaded: Result<Vec<Key>, String>, are_keys_too_old: bool) {
        self.attempted_at = Some(began);
        match loaded {
            Ok(keys) => {
                // An empty set is reported as an error, but still replaces the old keys, because a provider can
                // withdraw all its keys.
                self.error = if keys.is_empty() { Some(no_key()) } else { None };
                self.keys = keys;
            }
            Err(error) => {
                self.error = Some(error);
                if are_keys_too_old {
                    self.keys.clear();
                }
            }
        }
    }

    fn report(&self) -> Report {
        Report { keys: self.keys.len(), error: self.error.clone() }
    }
}

/// The handle of the task that loads the keys. The task ends when this is dropped.
#[derive(Debug)]
pub(super) struct ProviderKeys {
    known: watch::Receiver<KnownKeys>,
    /// The last time that a token with an unknown key has caused a fetch. Changing it wakes the task.
    requested_at: watch::Sender<Option<Instant>>,
    driver: Driver,
}

impl ProviderKeys {
    pub(super) fn start(provider: &Provider, metrics: &Arc<Metrics>, driver: &Driver) -> Self {
        let (sender, known) = watch::channel(KnownKeys::default());
        let (requested_at, requests) = watch::channel(None);
        driver.task(reload_periodically(
            provider.clone(),
            sender,
            requests,
            Arc::clone(metrics),
            driver.clone(),
        ));
        Self { known, requested_at, driver: driver.clone() }
    }

    /// Returns the cause if the node has no keys.
    pub(super) fn problem(&self) -> Option<String> {
        let known = self.known.borrow();
        if !known.keys.is_empty() {
            return None;
        }
        let cause = known.error.as_deref().unwrap_or("the first attempt has not ended");
        Some(format!("users are refused, for lack of the provider's keys: {cause}"))
    }

    /// Returns the keys that may have signed a token, by the algorithm and the key id in its header. If the token has
    /// no key id, all keys of the algorithm fit.
    pub(super) fn find(&self, algorithm: Algorithm, id: Option<&str>) -> Vec<DecodingKey> {
        let fits =
            |key: &&Key| key.algorithm == algorithm && (id.is_none() || key.id.as_deref() == id);
        self.known.borrow().keys.iter().filter(fits).map(|key| key.key.clone()).collect()
    }

    /// Fetches the keys again, unless a token has caused that recently. Waits a few seconds at most.
    pub(super) async fn refresh(&self) {
        let now = self.driver.now();
        self.requested_at.send_if_modified(|at| {
            let is_due = at.is_none_or(|at| now >= at + UNKNOWN_KEY_INTERVAL);
            if is_due {
                *at = Some(now);
            }
            is_due
        });
        // Wait for the end of an attempt that began at or after `requested_at`. If an earlier token has set that time,
        // this request shares that token's attempt, and returns at once if the attempt is over.
        let requested_at = *self.requested_at.borrow();
        let mut known = self.known.clone();
        let fetched =
            async { known.wait_for(|known| known.attempted_at >= requested_at).await.is_ok() };
        let _ = tokio::time::timeout(WAIT_TIME_MAX, fetched).await;
    }
}

/// The outcome of an attempt, as it is logged. Only changes are logged.
#[derive(PartialEq, Eq)]
struct Report {
    /// Number of keys in use.
    keys: usize,
    error: Option<String>,
}

impl Report {
    fn log(&self, issuer: &str) {
        let keys = self.keys;
        match &self.error {
            Some(error) => {
                tracing::warn!(issuer, keys, "cannot get the keys for tokens of users: {error}")
            }
            None => tracing::info!(issuer, keys, "got the keys for tokens of users"),
        }
    }
}

/// The task that keeps `known` up to date. `requests` changes when a token has an unknown key.
async fn reload_periodically(
    provider: Provider,
    known: watch::Sender<KnownKeys>,
    mut requests: watch::Receiver<Option<Instant>>,
    metrics: Arc<Metrics>,
    driver: Driver,
) {
    // The start of the last successful attempt.
    let mut loaded_at = driver.now();
    let mut last_report: Option<Report> = None;
    loop {
        // This attempt also serves all tokens that have asked for a fetch so far.
        requests.mark_unchanged();
        let began = driver.now();
        let loaded = load(&provider, &driver).await;
        if loaded.is_ok() {
            loaded_at = began;
        }
        let are_keys_too_old = began > loaded_at + AGE_MAX;
        known.send_modify(|known| known.update(began, loaded, are_keys_too_old));

        let report = known.borrow().report();
        let has_failed = report.error.is_some();
        metrics.user_keys.get_or_create(&[]).set(report.keys as i64);
        if has_failed {
            metrics.user_key_failures.inc();
        }
        if last_report.as_ref() != Some(&report) {
            report.log(&provider.issuer);
            last_report = Some(report);
        }

        let interval =
            if has_failed || provider.key_file.is_some() { SHORT_INTERVAL } else { FETCH_INTERVAL };
        tokio::select! {
            // An error means that the `ProviderKeys` were dropped.
            changed = requests.changed() => if changed.is_err() { return },
            () = driver.sleep(interval) => {}
        }
    }
}

/// Reads the keys from the configured file, or else fetches them from the provider.
async fn load(provider: &Provider, driver: &Driver) -> Result<Vec<Key>, String> {
    if let Some(file) = provider.key_file.clone() {
        let read = move || read_file(&file).map_err(|error| format!("{}: {error}", file.display()));
        return driver.blocking(read).await;
    }
    let authorities = driver.blocking(Authorities::of_system).await;
    // A provider may close a connection at any moment, so each request gets a new one.
    let client = authorities.client_builder().pool_max_idle_per_host(0).build();
    let client = client.map_err(|error| error.to_string())?;
    let fetched = tokio::time::timeout(FETCH_TIME_MAX, Box::pin(fetch(&client, &provider.issuer)));
    fetched.await.map_err(|_| format!("no answer in {FETCH_TIME_MAX:?}"))?
}

/// Fetches the discovery document of the provider, and then the key set that it names.
async fn fetch(client: &Client, issuer: &str) -> Result<Vec<Key>, String> {
    #[derive(Deserialize)]
    struct Discovery {
        issuer: String,
        jwks_uri: String,
    }
    // Only a provider on this machine may name a URL without TLS.
    let is_local = is_on_loopback(&parse_issuer(issuer)?);
    let download = async |url: &str| {
        let parsed = parse_url(url, is_local)?;
        get(client, &parsed).await.map_err(|error| format!("{url}: {}", ErrorChain(&*error)))
    };
    let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
    let discovery: Discovery = serde_json::from_slice(&download(&url).await?)
        .map_err(|error| format!("{url} is not a discovery document: {error}"))?;
    if discovery.issuer != issuer {
        return Err(format!(
            "the provider calls itself {:?}; set users.issuer to this",
            discovery.issuer
        ));
    }
    let url = &discovery.jwks_uri;
    parse_key_set(&download(url).await?).map_err(|error| format!("{url}: {error}"))
}

async fn get(client: &Client, url: &Url) -> Result<Bytes, AnyError> {
    let request = Request::get(url.as_str()).header(header::ACCEPT, "application/json");
    let request = request.header(header::USER_AGENT, "quorate").body(Bytes::new().into())?;
    let response = outbound::send(client, request).await?;
    let response = outbound::receive(response, DOCUMENT_BYTES_MAX).await?;
    match response.status() {
        StatusCode::OK => Ok(response.into_body()),
        status => Err(format!("status {status}").into()),
    }
}

/// Checks that a node may fetch keys from this issuer.
///
/// # Errors
/// The reason, for the operator.
pub fn check_issuer(issuer: &str) -> Result<(), String> {
    if issuer.contains(['?', '#', '@']) {
        return Err(format!("{issuer:?} has more than a host, a port and a path"));
    }
    parse_issuer(issuer).map(drop)
}

/// The operator has configured the issuer, so it may be on this host, without TLS.
fn parse_issuer(issuer: &str) -> Result<Url, String> {
    parse_url(issuer, true)
}

/// Accepts `https`. With `allows_loopback`, also `http` on this host.
fn parse_url(text: &str, allows_loopback: bool) -> Result<Url, String> {
    let url: Url = text.parse().map_err(|_| format!("{text:?} is not a URL"))?;
    match url.scheme() {
        "https" => Ok(url),
        "http" if allows_loopback && is_on_loopback(&url) => Ok(url),
        _ => Err(format!("{text:?} does not begin with https://")),
    }
}

fn is_on_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

/// Checks that a file has a key for tokens. Blocks.
///
/// # Errors
/// The reason, for the operator.
pub fn check_key_file(file: &Path) -> Result<(), String> {
    if read_file(file)?.is_empty() { Err(no_key()) } else { Ok(()) }
}

fn no_key() -> String {
    format!("there is no key for {}", signatures::names())
}

fn read_file(file: &Path) -> Result<Vec<Key>, String> {
    let mut bytes = Vec::new();
    File::open(file)
        .and_then(|file| file.take(DOCUMENT_BYTES_MAX as u64).read_to_end(&mut bytes))
        .map_err(|error| error.to_string())?;
    let text = quorate_runtime::text::decode(&bytes)
        .map_err(|problem| format!("the file is {problem}"))?;
    parse_key_set(text.as_bytes())
}

/// Reads a JWK set, a list of keys in JSON (RFC 7517). Leaves out the keys of other algorithms and purposes.
fn parse_key_set(json: &[u8]) -> Result<Vec<Key>, String> {
    #[derive(Deserialize)]
    struct KeySet {
        keys: Vec<Value>,
    }
    if json.trim_ascii_start().starts_with(b"-----BEGIN") {
        return Err("not a JWK set: it is PEM".to_owned());
    }
    let set: KeySet =
        serde_json::from_slice(json).map_err(|error| format!("not a JWK set: {error}"))?;
    // `d` is the private part of a JWK.
    if set.keys.iter().any(|key| key.get("d").is_some()) {
        return Err("the set has a private key, with which anybody could sign tokens".to_owned());
    }
    let jwks = set.keys.into_iter().filter_map(|key| serde_json::from_value::<Jwk>(key).ok());
    Ok(jwks.filter_map(usable).collect())
}

/// Returns the key if it is meant for verifying signatures, with an accepted algorithm.
fn usable(jwk: Jwk) -> Option<Key> {
    let algorithm = signatures::algorithm_of(&jwk)?;
    let is_for_signatures =
        matches!(jwk.common.public_key_use, None | Some(PublicKeyUse::Signature));
    let operations = jwk.common.key_operations.as_ref();
    let may_verify =
        operations.is_none_or(|operations| operations.contains(&KeyOperations::Verify));
    if !is_for_signatures || !may_verify {
        return None;
    }
    let key = DecodingKey::from_jwk(&jwk).ok()?;
    Some(Key { id: jwk.common.key_id, algorithm, key })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_provider_on_this_host_needs_no_tls() {
        for url in [
            "https://login.example/realm/",
            "http://127.0.0.1:80",
            "http://[::1]",
            "http://localhost",
        ] {
            assert_eq!(check_issuer(url), Ok(()));
        }
        for url in [
            "",
            "login.example",
            "http://login.example",
            "http://localhost.example",
            "http://127.0.0.1@login.example",
            "https://login.example?realm=a",
        ] {
            assert!(check_issuer(url).is_err(), "{url}");
        }
        assert!(
            parse_url("http://127.0.0.1/keys", false).is_err(),
            "named by a provider elsewhere"
        );
    }

    #[test]
    fn keys_of_other_algorithms_and_purposes_are_left_out() {
        // Only the first key is usable. The next three are for encryption, and the fifth has an algorithm that does not
        // fit its type. Then come a curve that is not accepted, a symmetric key, an unknown type, and a mere number.
        let set = br#"{"keys":[
            {"kty":"RSA","kid":"good","key_ops":["verify"],"n":"AQAB","e":"AQAB"},
            {"kty":"RSA","use":"enc","n":"AQAB","e":"AQAB"},
            {"kty":"RSA","key_ops":["encrypt"],"n":"AQAB","e":"AQAB"},
            {"kty":"RSA","alg":"RSA-OAEP","n":"AQAB","e":"AQAB"},
            {"kty":"RSA","alg":"ES256","n":"AQAB","e":"AQAB"},
            {"kty":"EC","crv":"P-521","x":"AQAB","y":"AQAB"},
            {"kty":"oct","k":"AQAB"},
            {"kty":"future"},
            7]}"#;
        let ids: Vec<_> = parse_key_set(set).unwrap().into_iter().map(|key| key.id).collect();
        assert_eq!(ids, [Some("good".to_owned())]);
    }

    #[test]
    fn private_key_is_refused() {
        let set = br#"{"keys":[{"kty":"RSA","n":"AQAB","e":"AQAB","d":"AQAB"}]}"#;
        assert!(parse_key_set(set).unwrap_err().contains("private key"));
        assert!(parse_key_set(b"-----BEGIN PRIVATE KEY-----").unwrap_err().contains("PEM"));
    }
}
