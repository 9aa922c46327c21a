//! Sends the payload of a job to the URL of `--post`, as a signed HTTP request.
//!
//! The status of the response decides the result: 2xx is a success, 410 is a final failure, and
//! anything else is a failed attempt. The URL may contain a secret, so no error repeats it.

mod headers;
mod signing;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use hyper::header::{HeaderMap, RETRY_AFTER};
use hyper::{Request, StatusCode, Uri};
use quorate_network::outbound::{AnyError, Authorities, receive, send};
use quorate_runtime::error_chain::ErrorChain;
use reqwest::Client;
use ring::hmac;
use tokio::sync::watch;

use self::headers::read_headers;
use self::signing::{secrets_from_environment, signatures};
use super::job::Job;
use super::outcome::WorkResult;
use crate::error::{CliError, Result};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
const RESPONSE_BYTES_MAX: usize = 1 << 20;
/// Longest wait for `Retry-After` in one attempt.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3600);

pub(super) struct Webhook {
    url: Uri,
    /// Each request gets one signature for each secret. There are two while the user rotates the secret.
    secrets: Vec<hmac::Key>,
    /// From `--header`.
    headers: HeaderMap,
    client: Client,
    /// Time to connect, send the request, and receive the whole response.
    timeout: Duration,
}

/// The parts of a response that count even if its body is lost.
struct ResponseHead {
    status: StatusCode,
    retry_after: Option<Duration>,
}

/// Parses the value of `--post`.
pub(super) fn parse_url(text: &str) -> Result<Uri, String> {
    match text.parse::<Uri>() {
        Ok(url) if url.authority().is_some_and(|authority| authority.as_str().contains('@')) => {
            Err("a user and a password would not be sent; use --header instead".to_owned())
        }
        Ok(url) if matches!(url.scheme_str(), Some("http" | "https")) => Ok(url),
        _ => Err("expected a URL that begins with https:// or http://".to_owned()),
    }
}

impl Webhook {
    /// `header_arguments` are the values of `--header`.
    pub(super) fn new(
        url: Uri,
        header_arguments: &[String],
        time_limit: Option<Duration>,
    ) -> Result<Self> {
        let headers = read_headers(header_arguments)?;
        let secrets = secrets_from_environment()?;
        let timeout = time_limit.unwrap_or(DEFAULT_TIMEOUT);
        // Each request gets a new connection. The receiver may just be closing an idle one, which would cost an attempt.
        let client = Authorities::of_system().client_builder().pool_max_idle_per_host(0).build();
        let client = client.map_err(|error| CliError::host(ErrorChain(&error).to_string()))?;
        Ok(Self { url, secrets, headers, client, timeout })
    }

    /// Sends a job once.
    ///
    /// If a failure has the header `Retry-After`, waits for that time, or until `stopped` is closed. `--jobs` limits
    /// the number of running jobs, and this job still counts meanwhile. So a busy receiver gets fewer requests.
    pub(super) async fn post(&self, job: &Job, mut stopped: watch::Receiver<()>) -> WorkResult {
        let mut head = None;
        let body = match tokio::time::timeout(self.timeout, self.send(job, &mut head)).await {
            Ok(body) => body.map_err(|error| ErrorChain(&*error).to_string()),
            Err(_) => Err(format!("no response within {:?}", self.timeout)),
        };
        let Some(ResponseHead { status, retry_after }) = head else {
            // No response has arrived, so `body` has the error.
            return WorkResult::Failed(body.err().unwrap_or_default());
        };

        if status.is_success() {
            return result_of_success(status, &body);
        }
        if status == StatusCode::GONE {
            return WorkResult::GivenUp(describe_response(status, &body));
        }
        if let Some(wait) = retry_after {
            eprintln!("job {}: the receiver asks for a pause of {} s", job.id, wait.as_secs());
            // The attempt has failed, however the wait ends.
            let _ = tokio::time::timeout(wait, stopped.changed()).await;
        }
        WorkResult::Failed(describe_response(status, &body))
    }

    /// Returns the body of the response. Sets `head` as soon as it arrives, because the status counts
    /// even if reading the body fails or times out.
    async fn send(&self, job: &Job, head: &mut Option<ResponseHead>) -> Result<Bytes, AnyError> {
        // The job's idempotency key is also the id of the webhook, so the receiver can recognise a repeat.
        let key = job.key.as_deref().ok_or("the job has no key")?;
        let body = job.payload.get();
        let timestamp = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs();
        let mut request = Request::post(self.url.clone())
            .header("content-type", "application/json")
            .header("user-agent", concat!("quorate/", env!("CARGO_PKG_VERSION")))
            .header("idempotency-key", key)
            .header("webhook-id", key)
            .header("webhook-timestamp", timestamp)
            .header("webhook-signature", signatures(&self.secrets, key, timestamp, body))
            .body(body.to_owned().into())?;
        request.headers_mut().extend(self.headers.clone());

        let response = send(&self.client, request).await?;
        let retry_after = read_retry_after(response.headers());
        *head = Some(ResponseHead { status: response.status(), retry_after });
        Ok(receive(response, RESPONSE_BYTES_MAX).await?.into_body())
    }
}

/// After a status 2xx, the receiver has done the work. `Unreadable` says that only its output is missing.
fn result_of_success(status: StatusCode, body: &Result<Bytes, String>) -> WorkResult {
    let Ok(bytes) = body else {
        return WorkResult::Unreadable(describe_response(status, body));
    };
    match str::from_utf8(bytes) {
        Ok(output) => WorkResult::Succeeded(output.to_owned()),
        Err(_) => WorkResult::Unreadable("the response is not UTF-8".to_owned()),
    }
}

/// Returns the status with the body, or with the reason why the body is missing.
fn describe_response(status: StatusCode, body: &Result<Bytes, String>) -> String {
    let status = status.as_u16();
    match body {
        Ok(bytes) => format!("status {status}: {}", String::from_utf8_lossy(bytes).trim()),
        Err(error) => format!("status {status}: {}", error.trim()),
    }
}

fn read_retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?;
    parse_retry_after(text, SystemTime::now())
}

/// `Retry-After` has seconds or a date (RFC 9110, section 10.2.3). Returns `None` for a past date.
fn parse_retry_after(text: &str, now: SystemTime) -> Option<Duration> {
    let wait = match text.parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => {
            let date = httpdate::parse_http_date(text).ok()?;
            date.duration_since(now).ok()?
        }
    };
    Some(wait.min(RETRY_AFTER_MAX))
}

#[cfg(test)]
mod tests {
    use super::signing::parse_secrets;
    use super::*;

    /// The library `standardwebhooks` for Python produced this signature.
    #[test]
    fn each_secret_signs_as_in_standard_webhooks() {
        let secret = "whsec_MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3";
        let secrets = parse_secrets(&format!("{secret} {secret}")).unwrap();
        let expected = "v1,OI7HT4R53TwYDE1BXbyW3hucIcnDjju4cevuhH2Dir0=";
        // The arguments are the id of the webhook, its timestamp and its body.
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
            // The wait is capped at `RETRY_AFTER_MAX`.
            ("18446744073709551615", Some(3600)),
            ("soon", None),
        ] {
            assert_eq!(parse_retry_after(text, now), seconds.map(Duration::from_secs), "{text}");
        }
    }

    #[test]
    fn headers_come_from_arguments_and_from_files_of_windows() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = "\u{feff}Authorization: Bearer a:b\r\n\r\nX-Shop: 1\r\n";
        let utf_16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        std::fs::write(&file, utf_16).unwrap();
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
        // One secret, which an encoder has wrapped after 64 characters.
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
