//! Sends an operator's correction to the leader, and repeats it until its outcome is known.
//!
//! A *correction* changes one row, or gives a failed job another attempt. All requests for it have the same idempotency
//! key, so it takes effect at most once.

use std::sync::atomic::{AtomicBool, Ordering};

use quorate_admin_api::{Corrected, CorrectionRequest, ErrorCode};

use crate::{AdminClient, CliError, Cluster, Exit, RequestError, Result, Slug, UnconfirmedPolicy};

const HOW_TO_FIND_OUT: &str = "`quorate data get` shows whether the correction was made";

impl Cluster {
    /// Changes one row, or has a failed job tried again.
    ///
    /// # Errors
    /// After [`Exit::UNKNOWN`], the correction may have been made. After any other error, nothing has changed.
    pub async fn correct(&self, request: &CorrectionRequest) -> Result<Corrected> {
        // Atomic, because the closure that sets it must be `Fn`.
        let has_unconfirmed_attempt = AtomicBool::new(false);
        let send = async |node: AdminClient| {
            let answer = node.correct(request).await;
            if answer.as_ref().is_err_and(is_unconfirmed) {
                has_unconfirmed_attempt.store(true, Ordering::Relaxed);
            }
            answer
        };
        let policy = UnconfirmedPolicy::RetryThenUnknown(HOW_TO_FIND_OUT);
        match self.ask_leader(policy, send).await {
            Err(error) if has_unconfirmed_attempt.load(Ordering::Relaxed) => {
                Err(after_unconfirmed_attempt(error))
            }
            result => result,
        }
    }
}

/// Returns true if the leader may have made the correction, although the attempt has failed.
fn is_unconfirmed(error: &RequestError) -> bool {
    match error {
        RequestError::NotSent(_) => false,
        RequestError::NoAnswer(_) => true,
        RequestError::Refused(_, body) => !body.known_code().is_some_and(ErrorCode::is_refusal),
    }
}

/// Returns the error to report, if an earlier attempt may have been carried out.
///
/// If the module itself refuses, that is its *verdict*. The cluster stores it under the idempotency key, so it holds
/// for all attempts. Any other refusal, such as that of a revoked operator, says nothing about the earlier attempt.
fn after_unconfirmed_attempt(error: CliError) -> CliError {
    let is_verdict = matches!(error.slug(), Slug::CorrectionRefused | Slug::ValueChanged);
    if is_verdict || error.exit() == Exit::UNKNOWN {
        return error;
    }
    let text = "an attempt got no answer, so the correction may have been made";
    CliError::new(Exit::UNKNOWN, Slug::OutcomeUnknown, text).hint(HOW_TO_FIND_OUT).and(error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_verdict_of_the_module_settles_an_unconfirmed_attempt() {
        for (slug, exit) in [
            (Slug::ValueChanged, Exit::REFUSED),
            (Slug::CorrectionRefused, Exit::REFUSED),
            (Slug::NotAllowed, Exit::UNKNOWN),
            (Slug::NotApplied, Exit::UNKNOWN),
        ] {
            let refusal = CliError::new(Exit::REFUSED, slug, "why");
            assert_eq!(after_unconfirmed_attempt(refusal).exit(), exit, "{slug:?}");
        }
    }
}
