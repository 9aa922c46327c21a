//! Application errors.

use std::fmt;

use quorate_layout::codes;

use crate::codec::Malformed;
use crate::isolation::keep_fields;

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

keep_fields!(Error { code, message, details });

impl Error {
    /// First code that is reserved for this crate.
    pub const RESERVED: u32 = codes::RESERVED;
    /// A command, query or other payload cannot be decoded.
    pub const MALFORMED_PAYLOAD: u32 = codes::MALFORMED_PAYLOAD;
    /// A stored key or value cannot be decoded. The module's types changed without a migration.
    pub const MALFORMED_STATE: u32 = codes::MALFORMED_STATE;
    /// A key or value cannot be encoded, or would not be read as it was written.
    pub const NOT_ENCODABLE: u32 = codes::NOT_ENCODABLE;
    /// An encoded key is longer than 1024 bytes.
    pub const KEY_TOO_LONG: u32 = codes::KEY_TOO_LONG;
    /// An encoded value is longer than 1 MiB.
    pub const VALUE_TOO_LARGE: u32 = codes::VALUE_TOO_LARGE;
    /// The module does not implement this migration.
    pub const NO_MIGRATION: u32 = codes::NO_MIGRATION;
    /// A [`Sequence`](crate::Sequence) has no more numbers.
    pub const SEQUENCE_EXHAUSTED: u32 = codes::SEQUENCE_EXHAUSTED;
    /// The command needs a session, and its sender has none.
    pub const NO_SESSION: u32 = codes::NO_SESSION;
    /// Another entry of a [`Table`](crate::Table) has the same field in a unique index.
    pub const NOT_UNIQUE: u32 = codes::NOT_UNIQUE;
    /// This job of [`Jobs`](crate::Jobs) is not, or no longer, assigned to the session.
    pub const NOT_ASSIGNED: u32 = codes::NOT_ASSIGNED;
    /// The capability of a new [`Job`](crate::Job) has no value, or more than 256 bytes.
    pub const INVALID_CAPABILITY: u32 = codes::INVALID_CAPABILITY;
    /// The sender may not do this. The HTTP API answers with status 403.
    pub const FORBIDDEN: u32 = codes::FORBIDDEN;
    /// [`Map::patch`](crate::Map::patch) has found no entry with this key.
    pub const NO_ROW: u32 = codes::NO_ROW;
    /// The key of a command or query belongs to a different partition. The error's message says which.
    pub const WRONG_PARTITION: u32 = codes::WRONG_PARTITION;
    /// Too many messages of an [`Outbox`](crate::Outbox) wait for their receiver.
    pub const OUTBOX_FULL: u32 = codes::OUTBOX_FULL;
    /// An operator has returned the message to its sender. The message had no effect on the receiver.
    pub const RETURNED: u32 = codes::RETURNED;
    /// The cluster is not the expected partition ([`Place`](crate::Place)), or cannot become that partition.
    pub const WRONG_PLACE: u32 = codes::WRONG_PLACE;
    /// A command about the messages between two partitions does not fit their state, such as skipping an unknown one.
    pub const WRONG_PAIR_STATE: u32 = codes::WRONG_PAIR_STATE;
    /// The new module cannot start until the background work on a table has finished. A deployment waits for that.
    pub const WORK_PENDING: u32 = codes::WORK_PENDING;
    /// The module has passed on an error of another type; see [`Error::other`].
    pub const OTHER: u32 = codes::OTHER;
    /// An operator wants to correct a row or job, but it has changed since the operator saw it.
    pub const VALUE_CHANGED: u32 = codes::VALUE_CHANGED;
    /// The key of a call is the id of a row that a split has moved. [`Error::moved_hash`] says where to.
    pub const MOVED: u32 = codes::MOVED;
    /// The module cannot be split, because it does not say where all its data goes. See [`Owner`](crate::Owner).
    pub const NO_OWNER: u32 = codes::NO_OWNER;
    /// The service is being split, and the command had no effect. Send it again.
    pub const FROZEN: u32 = codes::FROZEN;
    /// A [`Feed`](crate::Feed) has trimmed events that follow the consumer's position.
    pub const FEED_TRIMMED: u32 = codes::FEED_TRIMMED;
    /// A [`Feed`](crate::Feed) has never had the consumer's position, for example because the cluster was restored.
    pub const FEED_OTHER_HISTORY: u32 = codes::FEED_OTHER_HISTORY;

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
