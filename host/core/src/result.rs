//! Results of operations. They are part of the state hash, so they contain codes and the module's
//! own bytes, but no error texts of `core` or of libraries.

use quorate_protocol::{Generation, RequestId, SessionId};

use crate::codec::{DecodeError, Record, RecordReader, RecordWriter};
use crate::module::{ModuleHash, Trap};
use crate::records::{CachedResponse, NotActivated};
use crate::split::SplitFailure;

/// Response to a command. It is cached, and the same each time the client sends the command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Response {
    /// The module executed the command.
    Success(Vec<u8>),
    /// The module returned an error of its own. The data is unchanged.
    ApplicationError { code: u32, payload: Vec<u8> },
    /// The module trapped or exceeded a limit. The data is unchanged.
    Trapped(Trap),
    /// A placeholder for a response that does not exist. It has two uses:
    ///
    /// - In a session, the client has cancelled (*voided*) the request id in time, so the command will never run.
    /// - Under an idempotency key, the command has run, but its response was too large to keep.
    Void,
}

impl Record for Response {
    fn encode(&self, out: &mut RecordWriter) {
        match self {
            Self::Success(payload) => out.u8(0).bytes(payload),
            Self::ApplicationError { code, payload } => out.u8(1).u32(*code).bytes(payload),
            Self::Trapped(trap) => out.u8(2).u8(*trap as u8),
            Self::Void => out.u8(3),
        };
    }

    fn decode(input: &mut RecordReader<'_>) -> Result<Self, DecodeError> {
        Ok(match input.u8()? {
            0 => Self::Success(input.bytes()?.to_vec()),
            1 => Self::ApplicationError { code: input.u32()?, payload: input.bytes()?.to_vec() },
            2 => {
                let code = input.u8()?;
                let trap = Trap::from_code(code);
                Self::Trapped(trap.ok_or_else(|| DecodeError::unknown("trap", code))?)
            }
            3 => Self::Void,
            other => return Err(DecodeError::unknown("response", other)),
        })
    }
}

/// Bytes that count for each response, in addition to its payload.
const RECORD_BYTES: u64 = 40;

impl Response {
    /// Returns the bytes that count against limits.
    pub fn bytes(&self) -> u64 {
        RECORD_BYTES
            + match self {
                Self::Success(payload) | Self::ApplicationError { payload, .. } => {
                    payload.len() as u64
                }
                Self::Trapped(_) | Self::Void => 0,
            }
    }

    /// Skips an encoded response without copying its payload. Returns its [`Response::bytes`]. The tags must match
    /// those of `encode`.
    pub(crate) fn skip(input: &mut RecordReader<'_>) -> Result<u64, DecodeError> {
        let payload = match input.u8()? {
            0 => input.bytes()?,
            1 => {
                let _error_code = input.u32()?;
                input.bytes()?
            }
            2 => {
                let _trap_code = input.u8()?;
                &[]
            }
            3 => &[],
            other => return Err(DecodeError::unknown("response", other)),
        };
        Ok(RECORD_BYTES + payload.len() as u64)
    }
}

/// Reason why a session ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum EndReason {
    /// The client was silent for the timeout.
    Expired = 1,
    ClosedByClient = 2,
    ClosedByModule = 3,
    /// The client left too many requests unacknowledged.
    Slow = 4,
}

/// Reason why an operation was refused. The state is unchanged, and the refusal is not cached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// The session does not exist, or has ended.
    NoSession,
    /// The client has continued the session over a newer connection. The old one gets no answer.
    Fenced,
    /// The request id was used with a different payload, or the idempotency key with a command that may differ.
    Conflict,
    /// The command is a repeat, but its response is no longer stored: the client has acknowledged the response, or it
    /// was too large to keep.
    Evicted,
    /// The request ids must be consecutive.
    OutOfOrder { expected: RequestId },
    /// The entry has done all the work that one entry may do, or the session's cache of responses is full. The client
    /// can try again. While the cluster's feature level is below 4, this also stands for [`Shortage::Disk`].
    Overloaded,
    /// The command exceeds the limit.
    TooLarge { bytes_max: u64 },
    /// Genesis is not complete: the first entries of the cluster have not all been applied.
    NotReady,
    /// The cluster has its maximum number of sessions.
    TooManySessions,
    /// The state is not the one that the operation expects, usually because it has changed since the proposal. This
    /// also refuses an operation for which the cluster's feature level is too low.
    Superseded,
    /// An operator had the whole operation skipped.
    Skipped,
    /// The module's data is being migrated, or the service is being split. The client can try again.
    Migrating,
}

impl Refusal {
    fn encode(self, out: &mut RecordWriter) {
        match self {
            Self::NoSession => out.u8(1),
            Self::Fenced => out.u8(2),
            Self::Conflict => out.u8(3),
            Self::Evicted => out.u8(4),
            Self::OutOfOrder { expected } => out.u8(5).u64(expected.0),
            Self::Overloaded => out.u8(6),
            Self::TooLarge { bytes_max } => out.u8(7).u64(bytes_max),
            Self::NotReady => out.u8(8),
            Self::TooManySessions => out.u8(9),
            Self::Superseded => out.u8(10),
            Self::Skipped => out.u8(11),
            Self::Migrating => out.u8(20),
        };
    }
}

/// Resource that is used up. This is not a variant of [`Refusal`], because `quorate-sim` exports that type, and a new
/// variant would break programs that match on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Shortage {
    /// The disks are nearly full.
    Disk = 1,
    /// The responses to commands with an idempotency key have reached their limit.
    Keys = 2,
}

/// Result of an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OperationResult {
    Refused(Refusal),
    /// A command was refused. The state is unchanged, and the client can try again.
    NoRoom(Shortage),
    /// A numbered command was refused, because it may be a repeat whose response has expired. The state is unchanged.
    Forgotten,
    /// A command with an idempotency key was refused, because its function is paused. No response is stored.
    Paused,
    /// A command was refused, because the entry `index` has used its idempotency key for a command that certainly differs.
    KeyUsed {
        index: u64,
    },
    /// A session was created, now or by an earlier attempt of the same client.
    Created {
        session: SessionId,
        generation: Generation,
        timeout_ms: u32,
    },
    /// The module refused to create the session.
    Rejected(Response),
    /// A session was continued over a new connection.
    Continued {
        generation: Generation,
        last_executed: RequestId,
        lowest_pending: RequestId,
        timeout_ms: u32,
    },
    /// The session was closed, or has expired.
    Ended(EndReason),
    /// Response to a command, or to a voided id.
    Responded {
        /// Log index at which the command was executed.
        index: u64,
        response: Response,
    },
    /// Requests up to this id were acknowledged.
    Acknowledged {
        up_to: RequestId,
    },
    /// A timer has fired. If the module failed, the timer fires again later.
    Fired,
    /// A chunk of a module is stored.
    Stored,
    /// The module is active from the next entry on.
    Activated {
        hash: ModuleHash,
    },
    /// The module was not activated, or the active module does not fit into new limits.
    NotActivated(NotActivated),
    /// An operation of a split has failed. The state is unchanged.
    SplitFailed(SplitFailure),
    /// Any other operation has succeeded.
    Done,
    /// A step of a migration has succeeded.
    Stepped {
        /// Number of the next step. `None` after the last one.
        next: Option<u32>,
    },
}

impl From<CachedResponse> for OperationResult {
    fn from(cached: CachedResponse) -> Self {
        Self::Responded { index: cached.index, response: cached.response }
    }
}

impl OperationResult {
    /// Appends the bytes that enter the state hash, by which nodes compare what they have applied.
    pub(crate) fn encode(&self, out: &mut RecordWriter) {
        match self {
            Self::Refused(refusal) => refusal.encode(out.u8(0)),
            Self::Created { session, generation, timeout_ms } => {
                out.u8(1).raw(&session.0).u64(generation.0).u32(*timeout_ms);
            }
            Self::Rejected(response) => response.encode(out.u8(2)),
            Self::Continued { generation, last_executed, lowest_pending, timeout_ms } => {
                out.u8(3).u64(generation.0).u64(last_executed.0);
                out.u64(lowest_pending.0).u32(*timeout_ms);
            }
            Self::Ended(reason) => {
                out.u8(4).u8(*reason as u8);
            }
            Self::Responded { index, response } => response.encode(out.u8(5).u64(*index)),
            Self::Acknowledged { up_to } => {
                out.u8(6).u64(up_to.0);
            }
            Self::Fired => {
                out.u8(7);
            }
            Self::Stored => {
                out.u8(8);
            }
            Self::Activated { hash } => {
                out.u8(9).raw(&hash.0);
            }
            Self::NotActivated(why) => {
                out.u8(10).bytes(why.slug().as_bytes());
                if let NotActivated::Failed(response) = why {
                    response.encode(out);
                }
            }
            Self::Done => {
                out.u8(11);
            }
            Self::NoRoom(shortage) => {
                out.u8(12).u8(*shortage as u8);
            }
            Self::Forgotten => {
                out.u8(13);
            }
            Self::SplitFailed(failure) => failure.encode(out.u8(14)),
            Self::Paused => {
                out.u8(15);
            }
            Self::KeyUsed { index } => {
                out.u8(16).u64(*index);
            }
            Self::Stepped { next } => {
                out.u8(20).u8(u8::from(next.is_some()));
                out.u32(next.unwrap_or_default());
            }
        }
    }
}
