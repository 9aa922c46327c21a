//! Remembers the failures that no caller gets to see, so that the status can name them.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::function::{FunctionKind, FunctionName};
use quorate_core::records::Timer;
use quorate_raft::machine::CallFailure;
use quorate_runtime::drive::Instant;

/// A failure counts for this long. A timer that keeps failing is repeated sooner, so it stays in the status.
const RECENT: Duration = Duration::from_micros(Timer::RETRY_PAUSE_MAX_US * 3 / 2);

/// The time of the last failure of each timer, hook and background task.
#[derive(Debug, Default)]
pub(super) struct UnseenFailures(BTreeMap<FunctionName, Instant>);

impl UnseenFailures {
    pub(super) fn add(&mut self, function: &FunctionName, failure: CallFailure, now: Instant) {
        let is_unseen = match function.kind {
            FunctionKind::Command | FunctionKind::Query => false,
            FunctionKind::Timer => true,
            // A hook may refuse a session on purpose.
            FunctionKind::Hook | FunctionKind::Background => {
                matches!(failure, CallFailure::Trapped(_))
            }
        };
        if is_unseen {
            self.0.insert(function.clone(), now);
        }
    }

    /// Returns a sentence for each function that has failed recently.
    pub(super) fn describe(&self, now: Instant) -> Vec<String> {
        let ages = self.0.iter().map(|(name, at)| (name, now.saturating_duration_since(*at)));
        let recent = ages.filter(|(_, age)| *age < RECENT);
        recent.map(|(name, age)| format!("the {name} failed {} s ago", age.as_secs())).collect()
    }
}

#[cfg(test)]
mod tests {
    use quorate_runtime::drive::Driver;

    use super::*;

    #[test]
    fn failing_timer_is_named_until_after_its_longest_backoff() {
        let now = Driver::simulation(0, 0).now();
        let mut failures = UnseenFailures::default();
        for kind in [FunctionKind::Command, FunctionKind::Hook, FunctionKind::Timer] {
            let refusal = CallFailure::ApplicationError { code: 1 };
            failures.add(&FunctionName::new(kind, "returns"), refusal, now);
        }
        let retry = now + Duration::from_micros(Timer::RETRY_PAUSE_MAX_US);
        assert_eq!(failures.describe(retry), ["the timer returns failed 60 s ago"]);
        assert!(failures.describe(now + RECENT).is_empty());
    }
}
