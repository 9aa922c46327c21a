//! Errors of the encoder and the decoder.
//!
//! A *frame* is one encoded message. Version 1 of the protocol is that of zio-raft, a Raft library for Scala, and
//! version 2 is Quorate's own.

/// Reason why a frame cannot be decoded. Offsets count from the start of the frame.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// The frame is longer than [`FRAME_BYTES_MAX`](crate::limits::FRAME_BYTES_MAX).
    #[error("frame has {bytes} bytes, but at most {bytes_max} are allowed")]
    FrameTooLong {
        /// Length of the frame.
        bytes: usize,
        /// Maximum length of a frame.
        bytes_max: usize,
    },
    /// The frame ends within a field of fixed length.
    #[error("field at offset {offset} needs {needed} bytes, but only {left} are left")]
    Truncated {
        /// Start of the field.
        offset: usize,
        /// Length of the field.
        needed: usize,
        /// Bytes from the start of the field to the end of the frame.
        left: usize,
    },
    /// The length of a text or payload is greater than the rest of the frame.
    #[error("field at offset {offset} has length {length}, but only {left} bytes are left")]
    LengthBeyondEnd {
        /// Start of the text or payload, after its length.
        offset: usize,
        /// Length from the frame.
        length: usize,
        /// Bytes from `offset` to the end of the frame.
        left: usize,
    },
    /// The length of a payload is negative, which only the signed lengths of version 1 can be.
    #[error("field at offset {offset} has the negative length {length}")]
    NegativeLength {
        /// Start of the payload, after its length.
        offset: usize,
        /// Length from the frame.
        length: i32,
    },
    /// The frame does not begin with `zraft`, the signature of both versions.
    #[error("frame does not begin with the signature of the protocol")]
    BadSignature,
    /// The frame has an unknown version, or a different version from the decoder.
    #[error("protocol version {version} is not supported here")]
    UnsupportedVersion {
        /// Version of the frame.
        version: u8,
    },
    /// No message has this tag, the byte for the kind of a message. Messages from clients and from nodes have separate
    /// tags.
    #[error("unknown message tag {tag} in protocol version {version}")]
    UnknownTag {
        /// Version of the frame.
        version: u8,
        /// Tag of the frame.
        tag: u8,
    },
    /// An enumeration has no such value.
    #[error("unknown {field} {value}")]
    UnknownValue {
        /// Name of the field.
        field: &'static str,
        /// Value from the frame.
        value: u8,
    },
    /// A text is not valid UTF-8.
    #[error("text at offset {offset} is not UTF-8")]
    BadUtf8 {
        /// Start of the text.
        offset: usize,
    },
    /// A request id is negative, which only the signed ids of version 1 can be.
    #[error("request id {id} is negative")]
    NegativeId {
        /// Identifier from the frame.
        id: i64,
    },
    /// A nonce, the number that matches an answer to its message, is 0.
    #[error("nonce is 0")]
    ZeroNonce,
    /// Version 1: a session needs at least one capability, a name and a value that say what its client can do.
    #[error("capabilities are empty")]
    EmptyCapabilities,
    /// Version 2: a capability occurs twice. In version 1, the last value counts.
    #[error("a capability occurs twice")]
    DuplicateCapability,
    /// Version 1: the correlation id of a query is empty.
    #[error("correlation id is empty")]
    EmptyCorrelation,
    /// A list has too many entries.
    #[error("{count} {field}, but at most {count_max} are allowed")]
    TooMany {
        /// Name of the list.
        field: &'static str,
        /// Number of entries from the frame.
        count: usize,
        /// Maximum number of entries.
        count_max: usize,
    },
    /// Version 2: the frame has bytes after the message. Version 1 ignores them.
    #[error("{bytes} bytes after the end of the message")]
    TrailingBytes {
        /// Number of these bytes.
        bytes: usize,
    },
}

/// Reason why a message cannot be encoded. Messages that were decoded can always be encoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EncodeError {
    /// A text, a payload, a list or the whole frame is too long.
    #[error("{field} has length {length}, but at most {length_max} is allowed")]
    TooLong {
        /// Name of the field, or `frame`.
        field: &'static str,
        /// Length in bytes, or number of entries.
        length: usize,
        /// Maximum length that can be encoded.
        length_max: usize,
    },
    /// Version 1: a request id is greater than 2^63 - 1.
    #[error("request id {id} is too large for version 1")]
    IdOutOfRange {
        /// Identifier from the message.
        id: u64,
    },
    /// Version 1: a session needs at least one capability.
    #[error("version 1 needs at least one capability")]
    EmptyCapabilities,
    /// Version 1: the correlation id of a query is empty.
    #[error("correlation id is empty")]
    EmptyCorrelation,
}
