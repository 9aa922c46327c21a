//! Signs webhooks as [Standard Webhooks](https://www.standardwebhooks.com) specifies: with
//! HMAC-SHA256, and a secret that the receiver also has.
//!
//! An environment variable has the secrets, in base64 and separated by white space. There are two secrets while the
//! user replaces one, and each webhook then has a signature from each. No error repeats a secret.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use ring::hmac;

use crate::error::{CliError, Result};

const SECRET_VARIABLE: &str = "QUORATE_WEBHOOK_SECRET";
/// Optional start of a secret.
const SECRET_PREFIX: &str = "whsec_";
const SECRET_BYTES_MIN: usize = 24;
/// `openssl` wraps its output after 64 characters, and `base64` after 76.
const WRAPPED_LINE_LENGTHS: [usize; 2] = [64, 76];

pub(super) fn secrets_from_environment() -> Result<Vec<hmac::Key>> {
    let text = std::env::var(SECRET_VARIABLE).unwrap_or_default();
    parse_secrets(&text).map_err(|cause| {
        CliError::input(cause).hint(format!(
            "it has at least {SECRET_BYTES_MIN} bytes in base64: whsec_$(openssl rand -base64 32)"
        ))
    })
}

pub(super) fn parse_secrets(text: &str) -> Result<Vec<hmac::Key>, String> {
    if text.trim().is_empty() {
        return Err(format!("--post needs a secret in {SECRET_VARIABLE}"));
    }
    // Each line would count as a secret of its own, and the receiver would know none of them.
    if is_wrapped_secret(text) {
        return Err(format!("a line break splits the secret in {SECRET_VARIABLE}: remove it"));
    }
    let secrets: Result<Vec<_>, String> = text.split_whitespace().map(parse_secret).collect();
    secrets.map_err(|cause| format!("a secret in {SECRET_VARIABLE} {cause}"))
}

/// Returns true if `text` looks like one long secret that a base64 encoder has split into lines.
fn is_wrapped_secret(text: &str) -> bool {
    let mut lines = text.trim().lines();
    let Some(first_line) = lines.next() else { return false };
    let encoded = first_line.trim().trim_start_matches(SECRET_PREFIX);
    let has_wrapped_length = WRAPPED_LINE_LENGTHS.contains(&encoded.len());
    // Padding or a space shows that a secret ends within the line.
    let has_end_of_secret = first_line.contains(['=', ' ']);
    // A later line without the prefix may be the rest of the first secret.
    let has_continuation = lines.any(|line| !line.trim().starts_with(SECRET_PREFIX));
    has_wrapped_length && !has_end_of_secret && has_continuation
}

/// Decodes one secret. An error is the end of a sentence that begins with "a secret", such as "is not base64".
fn parse_secret(secret: &str) -> Result<hmac::Key, String> {
    if secret.starts_with(['"', '\'']) {
        return Err("has quotes around it".to_owned());
    }
    let encoded = secret.strip_prefix(SECRET_PREFIX).unwrap_or(secret);
    let unpadded = encoded.trim_end_matches('=');
    let bytes = STANDARD_NO_PAD.decode(unpadded).map_err(|_| "is not base64")?;
    if bytes.len() < SECRET_BYTES_MIN {
        return Err(format!("has only {} bytes", bytes.len()));
    }
    Ok(hmac::Key::new(hmac::HMAC_SHA256, &bytes))
}

/// Returns the value of the header `webhook-signature`. `timestamp` is in seconds since the Unix epoch.
pub(super) fn signatures(secrets: &[hmac::Key], id: &str, timestamp: u64, body: &str) -> String {
    let content = format!("{id}.{timestamp}.{body}");
    let mut signatures = Vec::new();
    for secret in secrets {
        let tag = hmac::sign(secret, content.as_bytes());
        signatures.push(format!("v1,{}", STANDARD.encode(tag)));
    }
    signatures.join(" ")
}
