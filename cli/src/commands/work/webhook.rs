//! Sends jobs as webhooks, with the signature of Standard Webhooks.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use hyper::{Request, StatusCode, Uri};
use quorate_http::outbound::{AnyError, Connector, exchange_with, receive};
use ring::hmac;

use super::command::CommandResult;
use super::job::Job;
use crate::error::{CliError, Result};

const SECRET_VARIABLE: &str = "QUORATE_WEBHOOK_SECRET";
const SECRET_BYTES_MIN: usize = 24;
const TIMEOUT: Duration = Duration::from_secs(30);
const RESPONSE_BYTES_MAX: usize = 1 << 20;

#[derive(Clone)]
pub(super) struct Webhook {
    url: Uri,
    /// While a secret is replaced, both sign.
    secrets: Vec<hmac::Key>,
    connector: Connector,
}

pub(super) fn parse_url(text: &str) -> Result<Uri, String> {
    match text.parse::<Uri>() {
        Ok(url) if url.authority().is_some_and(|it| it.as_str().contains('@')) => {
            Err("a user and a password would not be sent; check the signature instead".to_owned())
        }
        Ok(url) if matches!(url.scheme_str(), Some("http" | "https")) => Ok(url),
        _ => Err("expected a URL that begins with https:// or http://".to_owned()),
    }
}

fn parse_secrets(text: &str) -> Option<Vec<hmac::Key>> {
    let parse = |secret: &str| {
        let bytes = STANDARD.decode(secret.strip_prefix("whsec_").unwrap_or(secret)).ok()?;
        (bytes.len() >= SECRET_BYTES_MIN).then(|| hmac::Key::new(hmac::HMAC_SHA256, &bytes))
    };
    text.split_whitespace().map(parse).collect::<Option<Vec<_>>>().filter(|all| !all.is_empty())
}

fn signatures(secrets: &[hmac::Key], id: &str, time: u64, body: &str) -> String {
    let content = format!("{id}.{time}.{body}");
    let sign = |secret| format!("v1,{}", STANDARD.encode(hmac::sign(secret, content.as_bytes())));
    secrets.iter().map(sign).collect::<Vec<_>>().join(" ")
}

impl Webhook {
    pub(super) fn new(url: Uri) -> Result<Self> {
        let secrets = std::env::var(SECRET_VARIABLE).ok().and_then(|text| parse_secrets(&text));
        let secrets = secrets.ok_or_else(|| {
            CliError::input(format!("--post needs a secret in {SECRET_VARIABLE}")).hint(format!(
                "it has at least {SECRET_BYTES_MIN} bytes in base64: whsec_$(openssl rand -base64 32)"
            ))
        })?;
        Ok(Self { url, secrets, connector: Connector::with_system_authorities() })
    }

    /// The errors lack the URL, which may contain a secret.
    pub(super) async fn post(&self, job: &Job) -> CommandResult {
        let mut status = None;
        let body = match tokio::time::timeout(TIMEOUT, self.send(job, &mut status)).await {
            Ok(body) => body.map_err(|error| error.to_string()),
            Err(_) => Err(format!("no response within {TIMEOUT:?}")),
        };
        let Some(status) = status else {
            return CommandResult::Failed(body.err().unwrap_or_default());
        };
        let error = || {
            let text = body.as_ref().map_or_else(Into::into, |body| String::from_utf8_lossy(body));
            format!("status {}: {}", status.as_u16(), text.trim())
        };
        match (status, body.as_deref().map(str::from_utf8)) {
            (StatusCode::GONE, _) => CommandResult::GivenUp(error()),
            _ if !status.is_success() => CommandResult::Failed(error()),
            (_, Ok(Ok(result))) => CommandResult::Succeeded(result.to_owned()),
            (_, Ok(Err(_))) => CommandResult::Unreadable("the response is not UTF-8".to_owned()),
            (_, Err(_)) => CommandResult::Unreadable(error()),
        }
    }

    /// Returns the body. Sets `status` as soon as it is known, because it counts even if the body is lost.
    async fn send(&self, job: &Job, status: &mut Option<StatusCode>) -> Result<Bytes, AnyError> {
        let (key, body) = (job.key.as_deref().ok_or("the job has no key")?, job.payload.get());
        let time = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs();
        let request = Request::post(self.url.clone())
            .header("content-type", "application/json")
            .header("user-agent", concat!("quorate/", env!("CARGO_PKG_VERSION")))
            .header("idempotency-key", key)
            .header("webhook-id", key)
            .header("webhook-timestamp", time)
            .header("webhook-signature", signatures(&self.secrets, key, time, body))
            .body(Bytes::from(body.to_owned()))?;
        let stream = self.connector.connect(&self.url).await?;
        let response = exchange_with(stream, request, |response| {
            *status = Some(response.status());
            receive(response, RESPONSE_BYTES_MAX)
        });
        Ok(response.await?.into_body())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The library `standardwebhooks` for Python has made this signature.
    #[test]
    fn each_secret_signs_as_in_standard_webhooks() {
        let secret = "whsec_MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3";
        let secrets = parse_secrets(&format!("{secret} {secret}")).unwrap();
        let expected = "v1,OI7HT4R53TwYDE1BXbyW3hucIcnDjju4cevuhH2Dir0=";
        assert_eq!(
            signatures(&secrets, "a1", 1_700_000_000, r#"{"n":1}"#),
            [expected; 2].join(" ")
        );
    }

    #[test]
    fn weak_secrets_and_other_addresses_are_refused() {
        for secret in ["", "whsec_", "whsec_c2hvcnQ=", "not base64"] {
            assert!(parse_secrets(secret).is_none(), "{secret}");
        }
        for url in ["localhost/hook", "/hook", "ftp://localhost", "https://ann:secret@localhost"] {
            assert!(parse_url(url).is_err(), "{url}");
        }
    }
}
