//! Outcome of a command or query.

use super::{Member, read_leader, read_request, write_leader};
use crate::{
    DecodeError, EncodeError, RequestId,
    wire::{FrameReader, FrameWriter},
};

/// Returns the stable name for the code of [`Outcome::Trapped`]. `None` if this release does not know the code.
///
/// ```
/// assert_eq!(quorate_protocol::v2::trap_name(3), Some("out-of-fuel"));
/// ```
#[must_use]
pub fn trap_name(code: u8) -> Option<&'static str> {
    Some(match code {
        1 => "wasm-trap",
        2 => "panicked",
        3 => "out-of-fuel",
        4 => "stack-overflow",
        5 => "bad-outcome",
        6 => "bad-pointer",
        7 => "bad-argument",
        8 => "write-limit",
        9 => "effect-limit",
        10 => "response-limit",
        11 => "not-allowed",
        12 => "alloc-failed",
        13 => "no-such-export",
        14 => "deadline",
        15 => "skipped",
        _ => return None,
    })
}

/// Outcome of a command or query.
///
/// The *kind* is the byte that stands for the outcome in a frame. The *identifier* of a command is its number in the
/// session. There are three groups of outcomes:
///
/// - A final outcome never changes. The cluster gives the same answer if the client sends the
///   command again. See [`is_final`](Self::is_final).
/// - After a retryable outcome, the client should send the command again with the same
///   identifier. See [`is_retryable`](Self::is_retryable).
/// - [`TooLarge`](Self::TooLarge), [`NoModule`](Self::NoModule) and [`Forbidden`](Self::Forbidden)
///   are neither: the cluster has not executed the command, and has not recorded it. Before the next
///   command, abandon this one with [`ClientMessage::Void`](super::ClientMessage::Void).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Outcome {
    /// The module executed the command or query. Final, kind 0.
    Success {
        /// Response of the module.
        payload: Vec<u8>,
    },
    /// The module refused the command or query. None of its changes remain. Final, kind 1.
    ApplicationError {
        /// Error code of the module.
        code: u32,
        /// Details from the module.
        payload: Vec<u8>,
    },
    /// The module failed or exceeded a limit. None of its changes remain. Final, kind 2.
    Trapped {
        /// Code of the trap, as docs/internals/module-abi.md lists them.
        code: u8,
    },
    /// A different command had the same identifier before. This one was not executed. Final, kind 3.
    Conflict,
    /// The cluster has forgotten the outcome. The client had said that it no longer needs it, by sending a later
    /// message whose field `lowest_pending` is above this identifier. Final, kind 4.
    Evicted,
    /// A command before this one is missing. Send all commands again, beginning with `expected`.
    /// Retryable, kind 5.
    OutOfOrder {
        /// Identifier of the missing command.
        expected: RequestId,
    },
    /// The node or the cluster has too much to do, or no majority confirms the leader. Retryable after a pause, kind 6.
    Overloaded {
        /// Suggested pause in milliseconds; 0 if the client should choose.
        retry_after_ms: u32,
    },
    /// A migration is changing the data of the module. Retryable after a pause, kind 7.
    Migrating,
    /// The node is not the leader. Retryable at the leader, kind 8.
    NotLeader {
        /// The leader, if it is known.
        leader: Option<Member>,
    },
    /// Another connection continued the session. Retryable after continuing the session, kind 9.
    ///
    /// This kind is reserved. Nodes send [`Superseded`](super::SessionCloseReason::Superseded) instead.
    Fenced,
    /// The command or query is too long. Kind 10.
    TooLarge {
        /// Maximum length in bytes.
        bytes_max: u32,
    },
    /// The client abandoned the command, and the cluster will never execute it. Final, kind 11.
    Void,
    /// The cluster has no active module. Kind 12.
    NoModule,
    /// The node does not know if the command was executed. Retryable, kind 13.
    Unknown,
    /// The cluster does not have the session. Retryable after continuing the session, which fails
    /// if the session has ended. Kind 14.
    NoSession,
    /// The client has no right to send commands, or to send queries. Kind 15.
    Forbidden,
    /// The disks of the cluster have no room for this command. Retryable after a pause, kind 16.
    /// Clients before [`Revision`](super::Revision) 2 get [`Overloaded`](Self::Overloaded).
    /// Small commands that do not let the data grow are still executed.
    DiskFull {
        /// Suggested pause in milliseconds; 0 if the client should choose.
        retry_after_ms: u32,
    },
    /// The cluster stores as many responses for idempotency keys as it can, and the key of this command
    /// is not among them. Retryable after a pause, kind 17. Clients before
    /// [`Revision`](super::Revision) 3 get [`Overloaded`](Self::Overloaded).
    TooManyKeys {
        /// Suggested pause in milliseconds; 0 if the client should choose.
        retry_after_ms: u32,
    },
    /// A [numbered command](super::SequencePosition) of an HTTP client is so old that the cluster cannot tell if it was
    /// executed before. It is not executed now or later. Final, kind 18. Occurs only once the cluster's feature level
    /// (its *core level*) is at least 8.
    Forgotten,
}

impl Outcome {
    /// Returns true if this outcome never changes.
    #[must_use]
    pub fn is_final(&self) -> bool {
        matches!(
            self,
            Self::Success { .. }
                | Self::ApplicationError { .. }
                | Self::Trapped { .. }
                | Self::Conflict
                | Self::Evicted
                | Self::Void
                | Self::Forgotten
        )
    }

    /// Returns true if the client should send the command again with the same identifier.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        matches!(
            self,
            Self::OutOfOrder { .. }
                | Self::Overloaded { .. }
                | Self::DiskFull { .. }
                | Self::TooManyKeys { .. }
                | Self::Migrating
                | Self::NotLeader { .. }
                | Self::Fenced
                | Self::Unknown
                | Self::NoSession
        )
    }

    pub(super) fn read(r: &mut FrameReader<'_>) -> Result<Self, DecodeError> {
        Ok(match r.u8()? {
            0 => Self::Success { payload: r.payload()? },
            1 => Self::ApplicationError { code: r.u32()?, payload: r.payload()? },
            2 => Self::Trapped { code: r.u8()? },
            3 => Self::Conflict,
            4 => Self::Evicted,
            5 => Self::OutOfOrder { expected: read_request(r)? },
            6 => Self::Overloaded { retry_after_ms: r.u32()? },
            7 => Self::Migrating,
            8 => Self::NotLeader { leader: read_leader(r)? },
            9 => Self::Fenced,
            10 => Self::TooLarge { bytes_max: r.u32()? },
            11 => Self::Void,
            12 => Self::NoModule,
            13 => Self::Unknown,
            14 => Self::NoSession,
            15 => Self::Forbidden,
            16 => Self::DiskFull { retry_after_ms: r.u32()? },
            17 => Self::TooManyKeys { retry_after_ms: r.u32()? },
            18 => Self::Forgotten,
            value => {
                return Err(DecodeError::UnknownValue { field: "outcome", value });
            }
        })
    }

    pub(super) fn write(&self, w: &mut FrameWriter) -> Result<(), EncodeError> {
        w.u8(self.kind());
        match self {
            Self::Success { payload } => w.payload("response", payload)?,
            Self::ApplicationError { code, payload } => {
                w.u32(*code);
                w.payload("application error", payload)?;
            }
            Self::Trapped { code } => w.u8(*code),
            Self::OutOfOrder { expected } => w.u64(expected.0),
            Self::Overloaded { retry_after_ms }
            | Self::DiskFull { retry_after_ms }
            | Self::TooManyKeys { retry_after_ms } => w.u32(*retry_after_ms),
            Self::NotLeader { leader } => write_leader(w, leader.as_ref())?,
            Self::TooLarge { bytes_max } => w.u32(*bytes_max),
            Self::Conflict
            | Self::Evicted
            | Self::Migrating
            | Self::Fenced
            | Self::Void
            | Self::NoModule
            | Self::Unknown
            | Self::NoSession
            | Self::Forbidden
            | Self::Forgotten => {}
        }
        Ok(())
    }

    fn kind(&self) -> u8 {
        match self {
            Self::Success { .. } => 0,
            Self::ApplicationError { .. } => 1,
            Self::Trapped { .. } => 2,
            Self::Conflict => 3,
            Self::Evicted => 4,
            Self::OutOfOrder { .. } => 5,
            Self::Overloaded { .. } => 6,
            Self::Migrating => 7,
            Self::NotLeader { .. } => 8,
            Self::Fenced => 9,
            Self::TooLarge { .. } => 10,
            Self::Void => 11,
            Self::NoModule => 12,
            Self::Unknown => 13,
            Self::NoSession => 14,
            Self::Forbidden => 15,
            Self::DiskFull { .. } => 16,
            Self::TooManyKeys { .. } => 17,
            Self::Forgotten => 18,
        }
    }
}
