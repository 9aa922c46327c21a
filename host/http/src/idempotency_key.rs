//! The idempotency key of a command. The cluster stores the response under the hash of this key, so a repeat with the
//! same key gets the same response, and has no second effect.

use std::time::Duration;

use axum::http::{HeaderMap, StatusCode};
use quorate_core::records::half_hash;
use quorate_core::{idempotency, user};
use quorate_gateway::key_of_client;
use quorate_protocol::v2::KeyLifetime;
use quorate_runtime::drive::Driver;

use crate::api::Api;
use crate::problem::{Applied, Problem};
use crate::sender::Sender;

pub(crate) const KEY_HEADER: &str = "idempotency-key";
const KEY_BYTES_MAX: usize = 255;
/// Prefix of the keys that a node generates for commands without one.
const GENERATED_KEY_PREFIX: &str = "quorate-";
/// The cluster keeps the response for a minute longer. That covers the way to the log, and clocks that differ a little.
const GENERATED_KEY_AGE_MAX: Duration = Duration::from_secs(5 * 60);

pub(crate) struct IdempotencyKey {
    /// The key as the client must send it to repeat the command.
    pub(crate) text: String,
    pub(crate) hash: [u8; 16],
    /// The time for which the cluster keeps the response: five minutes for a generated key, and an hour for a key that
    /// the caller has chosen.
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
        let now = Duration::from_micros(driver.wall_us());
        match text {
            Some(text) => Self::parse(text, now),
            None => {
                let random = hex::encode(driver.random::<16>());
                Self::parse(&format!("{GENERATED_KEY_PREFIX}{}-{random}", now.as_secs()), now)
            }
        }
    }

    /// Gives a caller's own key the short lifetime if an earlier attempt may be stored with it.
    ///
    /// Nodes below [`LONG_OWN_KEYS`](quorate_core::levels::LONG_OWN_KEYS) take each key with the prefix for a generated
    /// one, and so does a joining node of 0.2.0. The cluster recognises a repeat only under the lifetime of the first
    /// attempt. So for such a key, this waits until the node is up to date.
    pub(crate) async fn with_stored_lifetime(
        self,
        api: &Api,
        sender: &Sender,
    ) -> Result<Self, Problem> {
        let has_prefix = self.text.trim_start_matches('"').starts_with(GENERATED_KEY_PREFIX);
        if !has_prefix || self.lifetime == KeyLifetime::Minutes {
            return Ok(self);
        }
        let stored_key = match sender {
            Sender::Client(client) => key_of_client(self.hash, client.name()),
            Sender::User(user) => user::idempotency_key(self.hash, &user.id),
            Sender::Visitor(_) => return Ok(self),
        };
        Box::pin(api.wait_until_up_to_date()).await?;
        let view = api.started()?.cluster.state.view();
        let is_short = idempotency::is_stored(&*view, &stored_key, KeyLifetime::Minutes)
            .map_err(|fault| Problem::unavailable(&fault.to_string()))?;
        Ok(if is_short { Self { lifetime: KeyLifetime::Minutes, ..self } } else { self })
    }

    /// `now` is the time since the Unix epoch.
    fn parse(text: &str, now: Duration) -> Result<Self, Problem> {
        // The IETF's draft of the header puts the key in quotes.
        let key = text.strip_prefix('"').and_then(|key| key.strip_suffix('"')).unwrap_or(text);
        if key.is_empty() || key.len() > KEY_BYTES_MAX || !key.is_ascii() {
            let detail =
                format!("an idempotency key has 1 to {KEY_BYTES_MAX} printable ASCII characters");
            return Err(Problem::invalid(detail));
        }
        // Decide by the form, because a client may repeat a command with the key that any node has generated.
        let lifetime = match Author::of(key) {
            Author::Node { at } if now.abs_diff(at) > GENERATED_KEY_AGE_MAX => {
                return Err(expired());
            }
            Author::Node { .. } | Author::ClientLibrary => KeyLifetime::Minutes,
            Author::Caller => KeyLifetime::Hours,
        };
        Ok(Self { text: text.to_owned(), hash: half_hash(key.as_bytes()), lifetime })
    }
}

/// The origin of a key, as its form shows it. `RANDOM` stands for 32 hexadecimal digits.
enum Author {
    /// `quorate-SECONDS-RANDOM`. An error shows this key to the caller, who may use it at any later time.
    Node {
        at: Duration,
    },
    /// `quorate-RANDOM`. A generated client uses this key only while one call lasts.
    ClientLibrary,
    Caller,
}

impl Author {
    fn of(key: &str) -> Self {
        let is_random = |digits: &str| {
            digits.len() == 32 && digits.bytes().all(|digit| digit.is_ascii_hexdigit())
        };
        let Some(rest) = key.strip_prefix(GENERATED_KEY_PREFIX) else { return Self::Caller };
        match rest.split_once('-') {
            None if is_random(rest) => Self::ClientLibrary,
            Some((seconds, random)) if is_random(random) => match seconds.parse() {
                Ok(seconds) => Self::Node { at: Duration::from_secs(seconds) },
                Err(_) => Self::Caller,
            },
            _ => Self::Caller,
        }
    }
}

fn expired() -> Problem {
    let detail = "a key that a node has generated lasts for five minutes, so a repeat might run the command \
                  again. Look in the data whether it took effect. A key of your own lasts for an hour";
    Problem::new(StatusCode::GONE, "key-expired", "the idempotency key has expired", detail)
        .applied(Applied::Unknown)
}

#[cfg(test)]
mod tests {
    use super::*;

    const RANDOM: &str = "00112233445566778899aabbccddeeff";

    fn lifetime(key: &str, now_seconds: u64) -> Result<KeyLifetime, String> {
        let parsed = IdempotencyKey::parse(key, Duration::from_secs(now_seconds));
        parsed.map(|key| key.lifetime).map_err(|problem| problem.slug().to_owned())
    }

    #[test]
    fn generated_key_is_refused_before_the_cluster_forgets_it() {
        let driver = Driver::simulation(0, 0);
        let key = IdempotencyKey::read_or_generate(None, &driver).unwrap().text;
        let generated = driver.wall_us() / 1_000_000;
        assert_eq!(lifetime(&key, generated + 300), Ok(KeyLifetime::Minutes));
        assert_eq!(lifetime(&key, generated + 301), Err("key-expired".to_owned()));
        // The clock of the node that has generated this key was ahead, so its age is unknown.
        assert_eq!(lifetime(&format!("quorate-9000-{RANDOM}"), 0), Err("key-expired".to_owned()));
    }

    #[test]
    fn refusal_of_a_key_names_ascii() {
        let refusal = IdempotencyKey::parse("order-müller-7", Duration::ZERO).err().unwrap();
        assert!(format!("{refusal:?}").contains("ASCII"), "{refusal:?}");
    }

    #[test]
    fn own_key_lasts_an_hour_whatever_its_prefix() {
        for key in ["order-7", "quorate-order-7", "quorate-7", "quorate-7-1", RANDOM] {
            assert_eq!(lifetime(key, 9000), Ok(KeyLifetime::Hours), "{key}");
        }
        assert_eq!(lifetime(&format!("quorate-{RANDOM}"), 9000), Ok(KeyLifetime::Minutes));
    }
}
