//! The answer to a call without a session, and the three ways in which such a call fails.

use std::time::Duration;

use quorate_protocol::v2::Outcome;

pub const LEADER_CHANGING: &str = "the leader is changing";

#[derive(Debug)]
pub struct NodeAnswer {
    /// Log entry that executed the command, or that the query has seen last. 0 if the module has not run.
    pub index: u64,
    pub outcome: Outcome,
}

impl NodeAnswer {
    /// Returns true if the outcome also holds for earlier attempts to send this command.
    ///
    /// The cluster has then looked up the idempotency key: the command has reached the log, or the key certainly
    /// belongs to a different command. A refusal such as `Overloaded` says nothing about earlier attempts, and nor does
    /// a `Conflict` without an index: the first command may be this one in another spelling.
    pub fn covers_all_attempts(&self) -> bool {
        self.index > 0
    }

    /// Returns the failure if a repeat may soon get a better outcome.
    pub fn transient_failure(&self) -> Option<FailedAttempt> {
        let refused = |reason: &str, after_ms: u32| FailedAttempt {
            retry_after: Duration::from_millis(after_ms.into()),
            ..FailedAttempt::refused(reason)
        };
        Some(match self.outcome {
            Outcome::NotLeader { .. } => refused(LEADER_CHANGING, 0),
            Outcome::Overloaded { retry_after_ms } => {
                refused("the leader is busy, or has no majority", retry_after_ms)
            }
            Outcome::Migrating => refused("a migration or a split is changing the data", 100),
            Outcome::NoModule => refused("the cluster has no module yet", 100),
            Outcome::Unknown => FailedAttempt::unknown("the leader changed during the command"),
            _ => return None,
        })
    }
}

/// An attempt to send a call has failed, but another one may succeed. A repeat is safe, because the call is a query,
/// or a command with an idempotency key or a number.
#[derive(Debug)]
pub struct FailedAttempt {
    pub kind: FailureKind,
    pub reason: String,
    /// The backoff that the node has asked for.
    pub retry_after: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailureKind {
    /// The call has not left this process.
    NotSent,
    /// The node has answered that the call had no effect.
    Refused,
    /// The call may have taken effect.
    Unknown,
}

impl FailedAttempt {
    pub fn not_sent(reason: impl ToString) -> Self {
        Self::new(FailureKind::NotSent, reason)
    }

    pub fn refused(reason: impl ToString) -> Self {
        Self::new(FailureKind::Refused, reason)
    }

    pub fn unknown(reason: impl ToString) -> Self {
        Self::new(FailureKind::Unknown, reason)
    }

    fn new(kind: FailureKind, reason: impl ToString) -> Self {
        Self { kind, reason: reason.to_string(), retry_after: Duration::ZERO }
    }
}
