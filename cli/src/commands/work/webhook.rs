//! Sends jobs as webhooks, with the signature of Standard Webhooks.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use bytes::Bytes;
use hyper::header::{HeaderMap, HeaderName, HeaderValue, RETRY_AFTER};
use hyper::{Request, StatusCode, Uri};
use quorate_http::outbound::{AnyError, Connector, exchange_with, receive};
use ring::hmac;
use tokio::sync::watch;

use super::command::CommandResult;
use super::job::Job;
use crate::error::{CliError, Result};

const SECRET_VARIABLE: &str = "QUORATE_WEBHOOK_SECRET";
const SECRET_BYTES_MIN: usize = 24;
const TIMEOUT: Duration = Duration::from_secs(30);
const RESPONSE_BYTES_MAX: usize = 1 << 20;
/// Longest wait for `Retry-After` in one attempt.
const WAIT_MAX: Duration = Duration::from_secs(3600);
/// The user cannot replace these headers.
const OWN_HEADERS: [&str; 8] = [
    "connection",
    "content-length",
    "host",
    "idempotency-key",
    "transfer-encoding",
    "webhook-id",
    "webhook-signature",
    "webhook-timestamp",
];

#[derive(Clone)]
pub(super) struct Webhook {
    url: Uri,
    /// While a secret is replaced, both sign.
    secrets: Vec<hmac::Key>,
    headers: HeaderMap,
    connector: Connector,
}

/// The parts of a response that count even if its body is lost.
struct ResponseHead {
    status: StatusCode,
    retry_after: Option<Duration>,
}

pub(super) fn parse_url(text: &str) -> Result<Uri, String> {
    match text.parse::<Uri>() {
        Ok(url) if url.authority().is_some_and(|it| it.as_str().contains('@')) => {
            Err("a user and a password would not be sent; use --header instead".to_owned())
        }
        Ok(url) if matches!(url.scheme_str(), Some("http" | "https")) => Ok(url),
        _ => Err("expected a URL that begins with https:// or http://".to_owned()),
    }
}

/// The errors lack the secrets.
fn parse_secrets(text: &str) -> Result<Vec<hmac::Key>, String> {
    let secrets: Vec<_> = text.split_whitespace().collect();
    if secrets.is_empty() {
        return Err(format!("--post needs a secret in {SECRET_VARIABLE}"));
    }
    // Each line would be a secret of its own, and none of them the receiver's.
    let is_wrapped = |line: &str| {
        matches!(line.trim().trim_start_matches("whsec_").len(), 64 | 76)
            && !line.contains(['=', ' '])
    };
    let mut lines = text.trim().lines();
    if lines.next().is_some_and(is_wrapped) && lines.any(|line| !line.trim().starts_with("whsec_"))
    {
        return Err(format!("a line break splits the secret in {SECRET_VARIABLE}: remove it"));
    }
    let keys = secrets.into_iter().map(parse_secret).collect::<Result<_, _>>();
    keys.map_err(|cause| format!("a secret in {SECRET_VARIABLE} {cause}"))
}

fn parse_secret(secret: &str) -> Result<hmac::Key, String> {
    if secret.starts_with(['"', '\'']) {
        return Err("has quotes around it".to_owned());
    }
    let text = secret.strip_prefix("whsec_").unwrap_or(secret).trim_end_matches('=');
    let bytes = STANDARD_NO_PAD.decode(text).map_err(|_| "is not base64")?;
    if bytes.len() < SECRET_BYTES_MIN {
        return Err(format!("has only {} bytes", bytes.len()));
    }
    Ok(hmac::Key::new(hmac::HMAC_SHA256, &bytes))
}

/// Reads the values of `--header`. The errors lack the values, which may be secret.
fn read_headers(arguments: &[String]) -> Result<HeaderMap> {
    let mut headers = HeaderMap::new();
    for argument in arguments {
        let text = match argument.strip_prefix('@') {
            Some(path) => std::fs::read_to_string(path)
                .map_err(|error| CliError::input(format!("cannot read {path}: {error}")))?,
            None => argument.clone(),
        };
        let text = text.trim_start_matches('\u{feff}').trim();
        if text.is_empty() {
            return Err(CliError::input("--header is empty"));
        }
        for line in text.lines().filter(|line| !line.trim().is_empty()) {
            let (name, value) = parse_header(line).ok_or_else(|| {
                CliError::input("--header is not NAME: VALUE in ASCII")
                    .hint("for example: --header 'Authorization: Bearer TOKEN'")
            })?;
            if OWN_HEADERS.contains(&name.as_str()) {
                return Err(CliError::input(format!("the worker sets the header {name} itself")));
            }
            headers.append(name, value);
        }
    }
    Ok(headers)
}

fn parse_header(line: &str) -> Option<(HeaderName, HeaderValue)> {
    let (name, value) = line.split_once(':')?;
    let value = Some(value.trim()).filter(|value| !value.is_empty())?;
    Some((name.trim().parse().ok()?, value.parse().ok()?))
}

/// Reads `Retry-After`, which has seconds or a date (RFC 9110, section 10.2.3).
fn parse_retry_after(text: &str, now: SystemTime) -> Option<Duration> {
    let wait = match text.parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => httpdate::parse_http_date(text).ok()?.duration_since(now).ok()?,
    };
    Some(wait.min(WAIT_MAX))
}

fn signatures(secrets: &[hmac::Key], id: &str, time: u64, body: &str) -> String {
    let content = format!("{id}.{time}.{body}");
    let sign = |secret| format!("v1,{}", STANDARD.encode(hmac::sign(secret, content.as_bytes())));
    secrets.iter().map(sign).collect::<Vec<_>>().join(" ")
}

impl Webhook {
    pub(super) fn new(url: Uri, headers: &[String]) -> Result<Self> {
        let headers = read_headers(headers)?;
        let secrets = std::env::var(SECRET_VARIABLE).unwrap_or_default();
        let secrets = parse_secrets(&secrets).map_err(|cause| {
            CliError::input(cause).hint(format!(
                "it has at least {SECRET_BYTES_MIN} bytes in base64: whsec_$(openssl rand -base64 32)"
            ))
        })?;
        Ok(Self { url, secrets, headers, connector: Connector::with_system_authorities() })
    }

    /// Sends a job once. After a failure, waits for as long as the receiver asks, or until `stopped` is closed. The job
    /// keeps its slot meanwhile, so a busy receiver gets fewer requests.
    ///
    /// The errors lack the URL, which may contain a secret.
    pub(super) async fn post(&self, job: &Job, mut stopped: watch::Receiver<()>) -> CommandResult {
        let mut head = None;
        let body = match tokio::time::timeout(TIMEOUT, self.send(job, &mut head)).await {
            Ok(body) => body.map_err(|error| error.to_string()),
            Err(_) => Err(format!("no response within {TIMEOUT:?}")),
        };
        let Some(ResponseHead { status, retry_after }) = head else {
            return CommandResult::Failed(body.err().unwrap_or_default());
        };
        let error = || {
            let text = body.as_ref().map_or_else(Into::into, |body| String::from_utf8_lossy(body));
            format!("status {}: {}", status.as_u16(), text.trim())
        };
        match (status, body.as_deref().map(str::from_utf8)) {
            (StatusCode::GONE, _) => CommandResult::GivenUp(error()),
            _ if !status.is_success() => {
                if let Some(wait) = retry_after {
                    let (id, seconds) = (job.id, wait.as_secs());
                    eprintln!("job {id}: the receiver asks for a pause of {seconds} s");
                    // The attempt has failed, however the wait ends.
                    let _ = tokio::time::timeout(wait, stopped.changed()).await;
                }
                CommandResult::Failed(error())
            }
            (_, Ok(Ok(result))) => CommandResult::Succeeded(result.to_owned()),
            (_, Ok(Err(_))) => CommandResult::Unreadable("the response is not UTF-8".to_owned()),
            (_, Err(_)) => CommandResult::Unreadable(error()),
        }
    }

    /// Returns the body. Sets `head` as soon as it is known.
    async fn send(&self, job: &Job, head: &mut Option<ResponseHead>) -> Result<Bytes, AnyError> {
        let (key, body) = (job.key.as_deref().ok_or("the job has no key")?, job.payload.get());
        let time = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs();
        let mut request = Request::post(self.url.clone())
            .header("content-type", "application/json")
            .header("user-agent", concat!("quorate/", env!("CARGO_PKG_VERSION")))
            .header("idempotency-key", key)
            .header("webhook-id", key)
            .header("webhook-timestamp", time)
            .header("webhook-signature", signatures(&self.secrets, key, time, body))
            .body(Bytes::from(body.to_owned()))?;
        request.headers_mut().extend(self.headers.clone());
        let stream = self.connector.connect(&self.url).await?;
        let response = exchange_with(stream, request, |response| {
            let retry_after = response.headers().get(RETRY_AFTER);
            let retry_after = retry_after
                .and_then(|value| parse_retry_after(value.to_str().ok()?, SystemTime::now()));
            *head = Some(ResponseHead { status: response.status(), retry_after });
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
    fn retry_after_has_seconds_or_a_date() {
        let now = httpdate::parse_http_date("Tue, 14 Nov 2023 22:13:20 GMT").unwrap();
        for (text, seconds) in [
            ("12", Some(12)),
            ("Tue, 14 Nov 2023 22:14:00 GMT", Some(40)),
            ("Tue, 14 Nov 2023 22:00:00 GMT", None),
            ("18446744073709551615", Some(3600)),
            ("soon", None),
        ] {
            assert_eq!(parse_retry_after(text, now), seconds.map(Duration::from_secs), "{text}");
        }
    }

    #[test]
    fn headers_come_from_arguments_and_from_files_of_windows() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "\u{feff}Authorization: Bearer a:b\r\n\r\nX-Shop: 1\r\n").unwrap();
        let arguments = [format!("@{}", file.path().display()), "x-shop:2".to_owned()];
        let headers = read_headers(&arguments).unwrap();
        assert_eq!(headers["authorization"], "Bearer a:b");
        assert_eq!(Vec::from_iter(headers.get_all("x-shop")), ["1", "2"]);
        for wrong in ["", "Bearer secret", "Authorization:", "a b: c", "Webhook-Id: 1", "@"] {
            assert!(read_headers(&[wrong.to_owned()]).is_err(), "{wrong}");
        }
    }

    #[test]
    fn weak_secrets_and_other_addresses_are_refused() {
        let wrapped = format!("whsec_{}\n{}==", "A".repeat(64), "A".repeat(22));
        for (secret, cause) in [
            ("", "needs a secret"),
            ("whsec_", "has only 0 bytes"),
            ("whsec_c2hvcnQ=", "has only 5 bytes"),
            ("no-base64", "is not base64"),
            ("'whsec_c2hvcnQ='", "has quotes"),
            (&wrapped, "a line break splits"),
        ] {
            assert!(parse_secrets(secret).unwrap_err().contains(cause), "{secret}");
        }
        assert!(parse_secrets(&"A".repeat(43)).is_ok(), "padding is optional");
        for url in ["localhost/hook", "/hook", "ftp://localhost", "https://ann:secret@localhost"] {
            assert!(parse_url(url).is_err(), "{url}");
        }
    }
}
