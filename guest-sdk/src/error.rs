//! Application errors.

use std::fmt;

use crate::codec::Malformed;

mod named;
mod other;

pub use named::NamedError;

/// Result of a module's functions.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Application error, which a module returns instead of a response.
///
/// All writes and effects of the operation are dropped. The client receives the code and the
/// message. If it repeats the command, it gets the same error again.
///
/// The module defines its codes, and clients use them to decide what to do. So never change the
/// meaning of a code. Codes from [`Error::RESERVED`] up belong to this crate.
///
/// Define the errors of a module with [`#[derive(ModuleError)]`](crate::ModuleError), so that they also have
/// names and fields. `?` converts them to this type.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    code: u32,
    message: String,
    /// The name and the fields, if the error comes from a [`NamedError`].
    details: Option<Box<named::Details>>,
}

impl Error {
    /// First code that is reserved for this crate.
    pub const RESERVED: u32 = 0xffff_0000;
    /// A command, query or other payload cannot be decoded.
    pub const MALFORMED_PAYLOAD: u32 = 0xffff_0001;
    /// A stored key or value cannot be decoded. The module's types changed without a migration.
    pub const MALFORMED_STATE: u32 = 0xffff_0002;
    /// A key or value cannot be encoded, or would not be read as it was written.
    pub const NOT_ENCODABLE: u32 = 0xffff_0003;
    /// An encoded key is longer than 1024 bytes.
    pub const KEY_TOO_LONG: u32 = 0xffff_0004;
    /// An encoded value is longer than 1 MiB.
    pub const VALUE_TOO_LARGE: u32 = 0xffff_0005;
    /// The module does not implement this migration.
    pub const NO_MIGRATION: u32 = 0xffff_0006;
    /// A [`Sequence`](crate::Sequence) has no more numbers.
    pub const SEQUENCE_EXHAUSTED: u32 = 0xffff_0007;
    /// The command needs a session, and its sender has none.
    pub const NO_SESSION: u32 = 0xffff_0008;
    /// Another entry of a [`Table`](crate::Table) has the same field in a unique index.
    pub const NOT_UNIQUE: u32 = 0xffff_0009;
    /// This job of [`Jobs`](crate::Jobs) is not, or no longer, assigned to the session.
    pub const NOT_ASSIGNED: u32 = 0xffff_000a;
    /// The capability of a new [`Job`](crate::Job) has no value, or more than 256 bytes.
    pub const INVALID_CAPABILITY: u32 = 0xffff_000b;
    /// The sender may not do this. The HTTP API answers with status 403.
    pub const FORBIDDEN: u32 = 0xffff_000c;
    /// [`Map::patch`](crate::Map::patch) has found no entry with this key.
    pub const NO_ROW: u32 = 0xffff_000d;
    /// The key of a command or query belongs to a different partition. The error's message says which.
    pub const WRONG_PARTITION: u32 = 0xffff_000e;
    /// Too many messages of an [`Outbox`](crate::Outbox) wait for their receiver.
    pub const OUTBOX_FULL: u32 = 0xffff_000f;
    /// An operator has returned the message to its sender. The message had no effect on the receiver.
    pub const RETURNED: u32 = 0xffff_0010;
    /// The cluster is not the expected partition ([`Place`](crate::Place)), or cannot become that partition.
    pub const WRONG_PLACE: u32 = 0xffff_0011;
    /// A command about the messages between two partitions does not fit their state, such as skipping an unknown one.
    pub const WRONG_PAIR_STATE: u32 = 0xffff_0012;
    /// The new module cannot start until the background work on a table has finished. A deployment waits for that.
    pub const WORK_PENDING: u32 = 0xffff_0013;
    /// The module has passed on an error of another type; see [`Error::other`].
    pub const OTHER: u32 = 0xffff_0014;
    /// An operator wants to correct a row or job, but it has changed since the operator saw it.
    pub const VALUE_CHANGED: u32 = 0xffff_0015;
    /// The key of a call is the id of a row that a split has moved. [`Error::moved_hash`] says where to.
    pub const MOVED: u32 = 0xffff_0018;
    /// The module cannot be split, because it does not say where all its data goes. See [`Owner`](crate::Owner).
    pub const NO_OWNER: u32 = 0xffff_0019;
    /// The service is being split, and the command had no effect. Send it again.
    pub const FROZEN: u32 = 0xffff_001a;

    /// Creates an error. The client receives `message` as UTF-8.
    ///
    /// # Panics
    /// If `code` is not less than [`Error::RESERVED`].
    pub fn new(code: u32, message: impl Into<String>) -> Self {
        assert!(code < Self::RESERVED, "error code {code:#x} is reserved");
        Self::reserved(code, message)
    }

    /// Creates the error for a user who may not do this. Its code is [`Error::FORBIDDEN`].
    pub fn forbidden() -> Self {
        Self::reserved(Self::FORBIDDEN, "permission denied")
    }

    /// As [`Error::new`], but accepts any code, including the reserved ones.
    pub(crate) fn reserved(code: u32, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), details: None }
    }

    pub(crate) fn malformed_payload(what: &str, malformed: &Malformed) -> Self {
        Self::reserved(Self::MALFORMED_PAYLOAD, format!("malformed {what}: {malformed}"))
    }

    pub(crate) fn malformed_state(collection: &str, malformed: &Malformed) -> Self {
        Self::reserved(
            Self::MALFORMED_STATE,
            format!("malformed state in {collection:?}: {malformed}"),
        )
    }

    /// Returns the code.
    pub fn code(&self) -> u32 {
        self.code
    }

    /// Returns the message.
    pub fn message(&self) -> &str {
        &self.message
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (code {})", self.message, self.code)
    }
}

impl std::error::Error for Error {}
