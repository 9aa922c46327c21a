//! Reads the headers that the user adds to each webhook with `--header`.
//!
//! A header may contain a credential, so no error repeats its value.

use std::path::Path;

use hyper::header::{HeaderMap, HeaderName, HeaderValue};

use crate::error::{CliError, Result};
use crate::terminal::input::read_text;

/// Maximum size of a file with headers.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The worker sets these headers itself, and the user cannot replace them.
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

/// Reads the arguments of `--header`. Each is `NAME: VALUE`, or `@FILE` with one header on each line.
pub(super) fn read_headers(arguments: &[String]) -> Result<HeaderMap> {
    let mut headers = HeaderMap::new();
    for argument in arguments {
        let text = read_argument(argument)?;
        if text.trim().is_empty() {
            return Err(CliError::input("--header is empty"));
        }
        for line in text.lines().filter(|line| !line.trim().is_empty()) {
            let Some((name, value)) = parse_header(line) else {
                return Err(CliError::input("--header is not NAME: VALUE in ASCII")
                    .hint("for example: --header 'Authorization: Bearer TOKEN'"));
            };
            if OWN_HEADERS.contains(&name.as_str()) {
                return Err(CliError::input(format!("the worker sets the header {name} itself")));
            }
            headers.append(name, value);
        }
    }
    Ok(headers)
}

/// Returns the content of the file for `@FILE`, and otherwise the argument itself.
fn read_argument(argument: &str) -> Result<String> {
    let Some(path) = argument.strip_prefix('@') else { return Ok(argument.to_owned()) };
    read_text(Path::new(path), FILE_BYTES_MAX)
}

fn parse_header(line: &str) -> Option<(HeaderName, HeaderValue)> {
    let (name, value) = line.split_once(':')?;
    let value = value.trim();
    if value.is_empty() {
        return None;
    }
    let name: HeaderName = name.trim().parse().ok()?;
    let value: HeaderValue = value.parse().ok()?;
    Some((name, value))
}
