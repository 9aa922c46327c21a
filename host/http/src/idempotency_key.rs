//! The idempotency key of a command. The cluster stores the response under the hash of this key, so a repeat with the
//! same key gets the same response, and has no second effect.

use axum::http::HeaderMap;
use quorate_core::records::half_hash;
use quorate_protocol::v2::KeyLifetime;
use quorate_runtime::drive::Driver;

use crate::problem::Problem;

pub(crate) const KEY_HEADER: &str = "idempotency-key";
const KEY_BYTES_MAX: usize = 255;
/// Prefix of the keys that a node generates for commands without one.
const GENERATED_KEY_PREFIX: &str = "quorate-";

pub(crate) struct IdempotencyKey {
    /// The key as the client must send it to repeat the command.
    pub(crate) text: String,
    pub(crate) hash: [u8; 16],
    /// The time for which the cluster keeps the response: five to ten minutes for a key that a node has generated, and
    /// one to two hours for a key that the client has chosen.
    pub(crate) lifetime: KeyLifetime,
}

/// Returns the header `Idempotency-Key`. A value that is not ASCII becomes the empty string, which is refused later.
pub(crate) fn key_in(headers: &HeaderMap) -> Option<&str> {
    headers.get(KEY_HEADER).map(|value| value.to_str().unwrap_or_default())
}

impl IdempotencyKey {
    /// For a command that is identified by its number in a sequence instead.
    pub(crate) const NONE: Self =
        Self { text: String::new(), hash: [0; 16], lifetime: KeyLifetime::Minutes };

    /// Reads the client's key. If the client has sent none, generates one, so that this node can repeat the command.
    pub(crate) fn read_or_generate(text: Option<&str>, driver: &Driver) -> Result<Self, Problem> {
        match text {
            Some(text) => Self::parse(text),
            None => {
                let random = hex::encode(driver.random::<16>());
                Self::parse(&format!("{GENERATED_KEY_PREFIX}{random}"))
            }
        }
    }

    fn parse(text: &str) -> Result<Self, Problem> {
        // The IETF's draft of the header puts the key in quotes.
        let key = text.strip_prefix('"').and_then(|key| key.strip_suffix('"')).unwrap_or(text);
        if key.is_empty() || key.len() > KEY_BYTES_MAX || !key.is_ascii() {
            let detail =
                format!("Idempotency-Key is not a string of 1 to {KEY_BYTES_MAX} characters");
            return Err(Problem::invalid(detail));
        }
        // Decide by the prefix, because a client may repeat a command with the key that any node has generated.
        let is_generated = key.starts_with(GENERATED_KEY_PREFIX);
        let lifetime = if is_generated { KeyLifetime::Minutes } else { KeyLifetime::Hours };
        Ok(Self { text: text.to_owned(), hash: half_hash(key.as_bytes()), lifetime })
    }
}
