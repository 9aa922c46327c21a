//! The errors of the client.
//!
//! Calls fail with [`CallError`], and connecting fails with [`ConnectError`]. Most other types here are their reasons.
//! A *request id* is the number of a command within its session. A *capability* is a name and a value that a client
//! gives its session. The *topology* is the leader and the members of the cluster.

use std::{path::PathBuf, sync::Arc, time::Duration};

use quorate_protocol::{CapabilitiesError, CommitIndex, RequestId, v2};

/// Error of a command, a query or a topology request.
///
/// [`CallError::is_outcome_unknown`] tells apart two kinds of failed commands:
///
/// - Not applied, and never will be. It is safe to send the command again.
/// - Unknown. The command was sent and may take effect, even later. If you call again, that is a
///   second command, and the effect may happen twice. [`Client::outcome`](crate::Client::outcome)
///   waits for the outcome of the first one instead. A command with an
///   [idempotency key](crate::Idempotent) is always safe to repeat with that key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CallError {
    /// The cluster answered with an error. The call changed nothing. The exception is
    /// [`CallRejection::Evicted`], after which that is unknown.
    #[error("rejected: {rejection}{}", describe_entry(rejection, *commit_index))]
    Rejected {
        /// The id of the command, which the node's log line has as `request`. `None` for a query, unless the client
        /// [reports its id](crate::ClientBuilder::report_query_ids).
        request_id: Option<RequestId>,
        /// Log index of the command. `None` for a query, and if the cluster answered without a log
        /// entry.
        commit_index: Option<CommitIndex>,
        /// The reason.
        rejection: CallRejection,
    },
    /// The command was not applied, and never will be.
    #[error("not applied: {reason}")]
    NotApplied {
        /// The reason.
        reason: NotAppliedReason,
    },
    /// The deadline passed after the command was sent. The client keeps sending the command under
    /// the same id until it has an outcome, or until a node refuses it as overloaded.
    #[error("the deadline passed, and the outcome of command {request_id} is unknown")]
    OutcomeUnknown {
        /// The id to pass to [`Client::outcome`](crate::Client::outcome).
        request_id: RequestId,
    },
    /// The client can no longer get the outcome of the command, so asking again does not help. Another
    /// process has used the session, another call has taken the outcome, or the client has dropped it
    /// to make room for newer ones.
    #[error("this client no longer follows command {request_id}, so its outcome stays unknown")]
    OutcomeLost {
        /// The id of the command.
        request_id: RequestId,
    },
    /// The session has ended. This client cannot be used any more.
    #[error("the session has ended: {end}")]
    SessionEnded {
        /// The reason.
        end: SessionEndReason,
        /// The id of a command that was sent, so that its outcome is unknown. `None` if the
        /// command was never sent.
        request_id: Option<RequestId>,
    },
    /// [`Client::disconnect`](crate::Client::disconnect) was called during the call.
    #[error("the client was disconnected")]
    Disconnected {
        /// The id of a command that was sent, so that its outcome is unknown. `None` if the
        /// command was never sent.
        request_id: Option<RequestId>,
    },
    /// The tokio runtime of the client was shut down. The outcome of a command is unknown.
    #[error("the client has stopped")]
    Stopped,
    /// The cluster has not judged a command with an [idempotency key](crate::Idempotent). Call again with that key.
    #[error(
        "the outcome of the command with the idempotency key {idempotency_key} is unknown: {reason}"
    )]
    KeyedOutcomeUnknown {
        /// The key of the command.
        idempotency_key: String,
        /// The reason, for people.
        reason: String,
    },
    /// The command with this idempotency key WAS applied, by an earlier attempt. The cluster does not keep a response of
    /// more than 16 KiB, so calling again does not help.
    #[error("the command was applied, but its response was too large to keep for a repeat")]
    ResponseNotKept,
}

impl CallError {
    /// Returns true if the command may have been applied, or may still be applied later.
    #[must_use]
    pub fn is_outcome_unknown(&self) -> bool {
        match self {
            Self::OutcomeUnknown { .. }
            | Self::OutcomeLost { .. }
            | Self::Stopped
            | Self::KeyedOutcomeUnknown { .. }
            | Self::ResponseNotKept => true,
            Self::SessionEnded { request_id, .. } | Self::Disconnected { request_id } => {
                request_id.is_some()
            }
            Self::Rejected { rejection, .. } => *rejection == CallRejection::Evicted,
            Self::NotApplied { .. } => false,
        }
    }
}

/// Reason for [`CallError::Rejected`].
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CallRejection {
    /// The module returned an application error.
    #[error("application error {code}{}", describe_payload(payload))]
    Application {
        /// Error code, defined by the module.
        code: u32,
        /// Error payload, defined by the module.
        payload: Vec<u8>,
    },
    /// The module trapped or exceeded a limit.
    #[error(
        "the module trapped: {} ({code}); see `quorate module logs`",
        v2::trap_name(*code).unwrap_or("unknown")
    )]
    Trapped {
        /// Trap code, as listed in docs/internals/module-abi.md.
        code: u8,
    },
    /// The request id was already used with a different payload. This happens if two processes share the session.
    #[error("the request id was already used with another payload")]
    Conflict,
    /// The cluster no longer has the outcome, so it is unknown. This happens if two processes share the session.
    #[error("the cluster no longer has the outcome")]
    Evicted,
    /// An earlier command has used the [idempotency key](crate::Idempotent), and the cluster does not recognise this one
    /// as its repeat. If it is one, send it exactly as before, because a new key would run it again.
    #[error("the idempotency key belongs to an earlier command, which does not match this one")]
    KeyUsed,
}

/// Shows a printable payload as a string, and not as a list of bytes. Users see this form if their `main` returns the
/// error.
impl std::fmt::Debug for CallRejection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Application { code, payload } => {
                let mut fields = f.debug_struct("Application");
                fields.field("code", code);
                match printable(payload) {
                    Some(text) => fields.field("payload", &text),
                    None => fields.field("payload", payload),
                };
                fields.finish()
            }
            Self::Trapped { code } => f.debug_struct("Trapped").field("code", code).finish(),
            Self::Conflict => f.write_str("Conflict"),
            Self::Evicted => f.write_str("Evicted"),
            Self::KeyUsed => f.write_str("KeyUsed"),
        }
    }
}

/// Returns the end of the message for a trap. The module's log has the lines of the trap under this entry.
fn describe_entry(rejection: &CallRejection, commit_index: Option<CommitIndex>) -> String {
    match (rejection, commit_index) {
        (CallRejection::Trapped { .. }, Some(index)) => {
            format!(" for entry {index}; `quorate replay save {index}` turns the call into a test")
        }
        _ => String::new(),
    }
}

/// Returns the end of the message for an application error. The SDKs write their errors as text or JSON.
fn describe_payload(payload: &[u8]) -> String {
    match printable(payload) {
        Some(text) => format!(": {text}"),
        None => format!(", {} bytes", payload.len()),
    }
}

/// Returns the payload if it is one short line of text that is safe to print. An error may quote the input of other
/// users, who must not be able to send control characters to this terminal.
pub(crate) fn printable(payload: &[u8]) -> Option<&str> {
    const BYTES_MAX: usize = 2048;
    let text = str::from_utf8(payload).ok()?;
    let changes_text_direction =
        |character: char| matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let is_safe = |character: char| !character.is_control() && !changes_text_direction(character);
    let is_printable = (1..=BYTES_MAX).contains(&text.len()) && text.chars().all(is_safe);
    if is_printable { Some(text) } else { None }
}

/// Reason for [`CallError::NotApplied`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NotAppliedReason {
    /// The deadline passed before the command was sent, or before the query was answered.
    #[error("the deadline passed")]
    Deadline,
    /// The payload is too large.
    #[error("the payload has {bytes} bytes, at most {bytes_max} are allowed")]
    TooLarge {
        /// Size of the payload, in bytes.
        bytes: usize,
        /// Largest payload, in bytes.
        bytes_max: usize,
    },
    /// The client already waits for 4096 commands, or for commands of 4 MiB together. Queries have
    /// the same limits, counted separately.
    #[error("too many calls are pending")]
    TooManyPending,
    /// The cluster has no active module.
    #[error("no module is active")]
    NoModule,
    /// The key of this client has no right to send commands, or to send queries.
    #[error("this client has no right to do that")]
    Forbidden,
    /// The cluster has not received the command. Even if a delayed copy arrives, it will not be executed.
    #[error("the cluster has not received the command")]
    Void,
    /// The idempotency key is empty, too long, or has a forbidden character.
    #[error(
        "an idempotency key has 1 to 255 printable ASCII characters, without spaces or quotes around them"
    )]
    InvalidKey,
    /// The idempotency key has the form of those that the HTTP API generates.
    #[error("the HTTP API has generated this idempotency key, so repeat the command over HTTP")]
    KeyOfHttpApi,
}

/// Reason why a client lost its session for good.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SessionEndReason {
    /// The cluster heard nothing from the client for the session timeout, or it does not know the
    /// session.
    #[error("expired")]
    Expired,
    /// The module closed the session.
    #[error("closed by the module")]
    ClosedByModule,
    /// An administrator closed the session.
    #[error("closed by an administrator")]
    ClosedByAdministrator,
    /// Too many requests from the module were waiting for this client to acknowledge them.
    #[error("closed, because too many requests of the module were waiting for it")]
    Slow,
    /// [`Client::close`](crate::Client::close) was called.
    #[error("closed by this client")]
    Closed,
    /// Another process continued the session.
    #[error("taken over by another process")]
    Superseded,
    /// The cluster refused to create or continue the session.
    #[error("refused ({reason:?}): {message}")]
    Refused {
        /// The reason, for programs.
        reason: v2::RejectReason,
        /// The reason, for people.
        message: String,
    },
    /// The cluster has forgotten commands that it had answered, or messages that its module had sent to this
    /// client. This happens after a restore from a backup.
    #[error("the cluster's data was replaced by an older copy")]
    HistoryLost,
}

/// Error of building or connecting a client.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// The list of endpoints is empty.
    #[error("no endpoint given")]
    NoEndpoints,
    /// A service has 1 to 64 partitions.
    #[error("a service has 1 to 64 partitions, not {count}")]
    InvalidPartitionCount {
        /// The number of partitions in the list.
        count: usize,
    },
    /// An endpoint does not have the form `tcp://host:port`.
    #[error("endpoint {endpoint:?} does not have the form tcp://host:port")]
    InvalidEndpoint {
        /// The endpoint.
        endpoint: String,
    },
    /// The capabilities exceed a limit.
    #[error("invalid capabilities")]
    InvalidCapabilities(#[from] CapabilitiesError),
    /// A timeout is shorter than 1 ms or longer than 49 days.
    #[error("timeout {timeout:?} is out of range")]
    InvalidTimeout {
        /// The timeout.
        timeout: Duration,
    },
    /// The session was refused or has ended.
    #[error("no session: {end}")]
    NoSession {
        /// The reason.
        end: SessionEndReason,
    },
    /// The client got no session within the connect timeout. An existing [`Client`](crate::Client)
    /// keeps trying.
    #[error("no session in time; last attempt: {last}")]
    TimedOut {
        /// Error of the last attempt.
        last: AttemptError,
    },
    /// [`Client::disconnect`](crate::Client::disconnect) was called.
    #[error("the client was disconnected")]
    Disconnected,
    /// The tokio runtime of the client was shut down.
    #[error("the client has stopped")]
    Stopped,
    /// The cluster is secure, and the client lacks a [`CurveTransport`](crate::CurveTransport). An existing
    /// [`Client`](crate::Client) keeps trying.
    #[error("{endpoint} accepts only encrypted connections, so this client needs an identity")]
    IdentityRequired {
        /// Endpoint of a node that has refused the connection.
        endpoint: String,
    },
}

/// Error of a stale query, which any node answers from its own data, without a session.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StaleQueryError {
    /// The settings are invalid. Nothing was sent.
    #[error(transparent)]
    Settings(#[from] ConnectError),
    /// No endpoint answered.
    #[error("no answer; last attempt: {0}")]
    NoAnswer(#[from] AttemptError),
    /// A node answered with an error.
    #[error(transparent)]
    Refused(#[from] CallError),
    /// The cluster is one of several partitions, so its answer covers only a part of the data.
    #[error("{reason}; a service with partitions needs a `PartitionedClient`")]
    WrongPlace {
        /// Says which partition the cluster is.
        reason: String,
    },
}

/// Error of one attempt to reach a node and get the session there.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AttemptError {
    /// The first attempt is still running.
    #[error("still running")]
    Pending,
    /// The connection failed.
    #[error(transparent)]
    Transport(#[from] TransportError),
    /// The node did not answer in time, or closed the connection.
    #[error("{endpoint} did not answer")]
    NoAnswer {
        /// Endpoint of the node.
        endpoint: String,
    },
    /// The node is not the leader.
    #[error("{endpoint} is not the leader")]
    NotLeader {
        /// Endpoint of the node.
        endpoint: String,
    },
    /// The node cannot serve another session at the moment.
    #[error("{endpoint} refused ({reason:?}): {message}")]
    Refused {
        /// Endpoint of the node.
        endpoint: String,
        /// The reason, for programs.
        reason: v2::RejectReason,
        /// The reason, for people.
        message: String,
    },
}

/// Error of a [`Transport`](crate::Transport).
#[derive(Debug, Clone, thiserror::Error)]
#[error("connection to {endpoint}: {source}")]
pub struct TransportError {
    /// Endpoint of the node.
    pub endpoint: String,
    /// The cause.
    pub source: Arc<dyn std::error::Error + Send + Sync>,
}

impl TransportError {
    pub(crate) fn requires_encryption(&self) -> bool {
        let cause = self.source.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref);
        cause.is_some_and(|cause| cause.is::<EncryptionRequired>())
    }
}

#[derive(Debug, thiserror::Error)]
#[error("the node accepts only encrypted connections")]
pub(crate) struct EncryptionRequired;

/// Errors with the same text are equal.
impl PartialEq for TransportError {
    fn eq(&self, other: &Self) -> bool {
        self.endpoint == other.endpoint && self.source.to_string() == other.source.to_string()
    }
}

impl Eq for TransportError {}

/// Error of [`CurveTransport::from_folder`](crate::CurveTransport::from_folder).
#[derive(Debug, Clone, thiserror::Error)]
#[error("key file {}: {source}", path.display())]
pub struct KeyFileError {
    /// The file that is missing or invalid.
    pub path: PathBuf,
    /// The cause.
    pub source: Arc<dyn std::error::Error + Send + Sync>,
}

/// The cluster did not confirm in time that it closed the session. The session expires by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the cluster did not confirm the close in time; the session expires by itself")]
pub struct CloseError;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trap_has_its_name_and_its_entry() {
        let error = |code, commit_index| {
            let rejection = CallRejection::Trapped { code };
            CallError::Rejected { request_id: None, commit_index, rejection }.to_string()
        };
        assert_eq!(
            error(2, Some(59.into())),
            "rejected: the module trapped: panicked (2); see `quorate module logs` for entry 59; \
             `quorate replay save 59` turns the call into a test"
        );
        assert_eq!(
            error(200, None),
            "rejected: the module trapped: unknown (200); see `quorate module logs`"
        );
    }

    #[test]
    fn application_error_shows_its_message_if_that_is_safe() {
        let error =
            |payload: &[u8]| CallRejection::Application { code: 1, payload: payload.into() };
        assert_eq!(error(b"no such member").to_string(), "application error 1: no such member");
        assert!(format!("{:?}", error(b"no such member")).contains("\"no such member\""));
        assert_eq!(error(b"\x1b[2J").to_string(), "application error 1, 4 bytes");
        assert_eq!(error(b"\xff").to_string(), "application error 1, 1 bytes");
    }
}
