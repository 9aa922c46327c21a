//! Recognises late attempts of this client, so that it does not mistake them for another process.
//!
//! Each request to create or continue the session raises its generation, and ends the connection of
//! the generation before. If such a request arrives late, it ends this client's own next
//! connection.

use std::{collections::VecDeque, time::Duration};

use tokio::time::Instant;

/// Time after which a request for the session cannot arrive any more.
const DELAY_MAX: Duration = Duration::from_secs(30);

/// Times at which this client asked for its session and got no answer.
#[derive(Debug, Default)]
pub(super) struct UnansweredAttempts(VecDeque<Instant>);

impl UnansweredAttempts {
    pub(super) fn sent(&mut self, now: Instant) {
        self.0.push_back(now);
    }

    /// Forgets the newest attempt. It was rejected, so it did not raise the generation.
    pub(super) fn rejected(&mut self) {
        self.0.pop_back();
    }

    /// Removes one attempt for each new generation. Returns false if there are not enough: then
    /// another process has used the session.
    pub(super) fn explain(&mut self, now: Instant, new_generations: u64) -> bool {
        let own = usize::try_from(new_generations).unwrap_or(usize::MAX).min(self.0.len());
        self.0.drain(..own);
        self.0.retain(|sent| may_arrive(*sent, now));
        own as u64 == new_generations
    }

    /// Returns true if an attempt may still arrive.
    pub(super) fn may_arrive(&self, now: Instant) -> bool {
        self.0.iter().any(|sent| may_arrive(*sent, now))
    }
}

fn may_arrive(sent: Instant, now: Instant) -> bool {
    now.duration_since(sent) <= DELAY_MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attempt_may_arrive_for_a_while_unless_rejected() {
        let now = Instant::now();
        let mut attempts = UnansweredAttempts::default();
        attempts.sent(now);
        assert!(attempts.may_arrive(now + DELAY_MAX));
        attempts.rejected();
        assert!(!attempts.may_arrive(now));
        attempts.sent(now);
        assert!(!attempts.may_arrive(now + 2 * DELAY_MAX));
    }

    #[test]
    fn generations_without_an_attempt_belong_to_another_process() {
        let now = Instant::now();
        let mut attempts = UnansweredAttempts::default();
        (0..3).for_each(|_| attempts.sent(now));
        assert!(attempts.explain(now, 1));
        assert!(attempts.explain(now, 2));
        attempts.sent(now);
        assert!(!attempts.explain(now, 2));
    }
}
