//! Remembers the failures that an operator would not see otherwise, so that the status can name them: each trap, each
//! limit that the module hits, and each error of a timer.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::apply::QuietLimit;
use quorate_core::function::{FunctionKind, FunctionName};
use quorate_core::records::Timer;
use quorate_raft::machine::CallFailure;
use quorate_runtime::drive::Instant;

use super::limits;

/// A failure counts for this long. A timer that keeps failing is repeated sooner, so it stays in the status.
const RECENT: Duration = Duration::from_micros(Timer::RETRY_PAUSE_MAX_US * 3 / 2);

/// The time of the last failure of each function, for each cause.
#[derive(Debug, Default)]
pub(super) struct UnseenFailures(BTreeMap<(FunctionName, Cause), Instant>);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Cause {
    /// A timer has returned an error.
    Error,
    /// The name of a trap, or of a limit of the libraries.
    Named(&'static str),
    Limit(QuietLimit),
}

impl UnseenFailures {
    pub(super) fn add(&mut self, function: &FunctionName, failure: CallFailure, now: Instant) {
        let cause = match failure {
            CallFailure::Trapped(trap) => Cause::Named(trap.slug()),
            CallFailure::ApplicationError { code } => match limits::of_error(code) {
                Some(limit) => Cause::Named(limit),
                None if function.kind == FunctionKind::Timer => Cause::Error,
                // Any other function may refuse its caller on purpose.
                None => return,
            },
        };
        self.0.insert((function.clone(), cause), now);
    }

    pub(super) fn add_limit(&mut self, function: &FunctionName, limit: QuietLimit, now: Instant) {
        self.0.insert((function.clone(), Cause::Limit(limit)), now);
    }

    /// Returns a sentence for each recent failure.
    pub(super) fn describe(&self, now: Instant) -> Vec<String> {
        let mut sentences = Vec::new();
        for ((name, cause), at) in &self.0 {
            let age = now.saturating_duration_since(*at);
            if age >= RECENT {
                continue;
            }
            let ago = format!("{} s ago", age.as_secs());
            sentences.push(match cause {
                Cause::Error => format!("the {name} failed {ago}"),
                Cause::Named(cause) => format!("the {name} failed {ago} ({cause})"),
                Cause::Limit(limit) => format!("{ago}, the {name} {}", limits::describe(*limit)),
            });
        }
        sentences
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::module::Trap;
    use quorate_layout::codes::VALUE_TOO_LARGE;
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

    #[test]
    fn each_limit_is_named_with_its_function() {
        let now = Driver::simulation(0, 0).now();
        let mut failures = UnseenFailures::default();
        let command = FunctionName::new(FunctionKind::Command, "announce");
        failures.add(&command, CallFailure::Trapped(Trap::OutOfFuel), now);
        failures.add(&command, CallFailure::ApplicationError { code: VALUE_TOO_LARGE }, now);
        failures.add_limit(&command, QuietLimit::Outbox, now);
        let [fuel, value, outbox] = &failures.describe(now)[..] else { panic!("{failures:?}") };
        assert_eq!(fuel, "the command announce failed 0 s ago (out-of-fuel)");
        assert_eq!(value, "the command announce failed 0 s ago (value-too-large)");
        assert!(outbox.starts_with("0 s ago, the command announce ended sessions"), "{outbox}");
    }
}
