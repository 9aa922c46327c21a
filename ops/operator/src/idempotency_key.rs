//! The idempotency key of a single command of the CLI or the console.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_client::keyed::{check_key, outcome_unknown};
use quorate_client::{CallError, OsRandomness, Randomness};

use crate::keyed::REPEATABLE_TIME;
use crate::{CliError, ErrorKind, Result, Slug};

/// A generated key is `cli-SECONDS-RANDOM`. Its time shows when a repeat comes too late.
const GENERATED_PREFIX: &str = "cli-";
const RANDOM_BYTES: usize = 16;

/// The default is a new key.
#[derive(Debug, Clone)]
pub struct IdempotencyKey {
    text: String,
    /// True if the user has named the key, so that an earlier process may have sent its command.
    is_given: bool,
}

impl Default for IdempotencyKey {
    fn default() -> Self {
        let mut random = [0; RANDOM_BYTES];
        OsRandomness.fill(&mut random);
        let text = format!("{GENERATED_PREFIX}{}-{}", now().as_secs(), hex::encode(random));
        Self { text, is_given: false }
    }
}

impl IdempotencyKey {
    /// Fails if the key is invalid, or was generated so long ago that its command would run a second time.
    pub fn given(text: &str) -> Result<Self> {
        check_key(text).map_err(|reason| CliError::input(reason.to_string()))?;
        if generated_at(text).is_some_and(|time| now().saturating_sub(time) > REPEATABLE_TIME) {
            let text = "the idempotency key is too old: the cluster may have forgotten it, and run the command twice";
            return Err(CliError::input(text)
                .hint("find out with a query whether the command was applied, and send it without the key if not"));
        }
        Ok(Self { text: text.to_owned(), is_given: true })
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.text
    }

    pub(crate) fn is_given(&self) -> bool {
        self.is_given
    }

    /// Says how to go on after an unknown outcome.
    pub fn repeat_hint(&self) -> String {
        let repeat = if self.is_given {
            "run the same `quorate call` again".to_owned()
        } else {
            format!("repeat it with `quorate call` and --idempotency-key {}", self.text)
        };
        format!(
            "the command may still take effect, even if a query does not show it yet;\n\
             to run it exactly once, within {} minutes {repeat}",
            REPEATABLE_TIME.as_secs() / 60
        )
    }

    /// Returns the error of a command that `error` has left without a verdict.
    pub(crate) fn outcome_unknown(&self, error: &CallError) -> CliError {
        self.unknown(&outcome_unknown(&self.text, error))
    }

    /// Returns the error of a command that may have run, and that `error` keeps from being sent again.
    pub(crate) fn cannot_repeat(&self, error: &CliError) -> CliError {
        let idempotency_key = self.text.clone();
        self.unknown(&CallError::KeyedOutcomeUnknown { idempotency_key, reason: error.message() })
    }

    fn unknown(&self, error: &CallError) -> CliError {
        CliError::new(ErrorKind::Unknown, Slug::OutcomeUnknown, error.to_string())
            .hint(self.repeat_hint())
    }
}

/// Returns the time since 1970 at which a key was generated, or `None` for a key of the user's own.
fn generated_at(text: &str) -> Option<Duration> {
    let (seconds, random) = text.strip_prefix(GENERATED_PREFIX)?.split_once('-')?;
    hex::decode_to_slice(random, &mut [0; RANDOM_BYTES]).ok()?;
    Some(Duration::from_secs(seconds.parse().ok()?))
}

fn now() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_is_refused_if_the_cluster_might_not_recognise_it() {
        let random = "ab".repeat(RANDOM_BYTES);
        let minutes_ago = |minutes: u64| format!("cli-{}-{random}", now().as_secs() - 60 * minutes);
        for key in
            [IdempotencyKey::default().as_str(), &minutes_ago(50), "cli-7-a", "quorate-order-7"]
        {
            assert_eq!(IdempotencyKey::given(key).unwrap().as_str(), key);
        }
        let of_node = format!("quorate-7-{random}");
        for key in [&minutes_ago(60), &of_node, &"k".repeat(256), "", " ", "ä", "a ", "\"a\""] {
            assert_eq!(IdempotencyKey::given(key).unwrap_err().slug(), Slug::InvalidInput, "{key}");
        }
    }
}
