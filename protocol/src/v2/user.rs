//! Messages that a node sends to the leader for a user of the HTTP API.

use super::KeyLifetime;
use crate::{DecodeError, EncodeError, Version, frame::read_header, wire::FrameWriter};

/// Message from a node, for a user whose token the node has checked. The leader disconnects any other
/// sender. Nodes send these messages only at core level 6, so they need no [`Revision`](super::Revision).
///
/// Their tags continue those of [`ClientMessage`](super::ClientMessage). The answer is a
/// [`QueryResponse`](super::ServerMessage::QueryResponse).
///
/// ```
/// use quorate_protocol::v2::UserMessage;
/// let message = UserMessage::Query { correlation: 7, user: "{}".into(), payload: vec![1] };
/// let frame = message.encode()?;
/// assert_eq!(frame, b"zraft\x02\x0d\0\0\0\0\0\0\0\x07\0\x02{}\0\0\0\x01\x01");
/// assert_eq!(UserMessage::decode(&frame)?, message);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum UserMessage {
    /// A [`KeyedCommand`](super::ClientMessage::KeyedCommand) of a user. Tag 12.
    Command {
        /// Number that the answer repeats.
        correlation: u64,
        /// Hash of the idempotency key and of the user's id.
        key: [u8; 16],
        /// Time for which the cluster remembers the key.
        lifetime: KeyLifetime,
        /// Hash of the command as the user wrote it.
        fingerprint: [u8; 16],
        /// SHA-256 hash of the module that the payload was encoded for.
        module: [u8; 32],
        /// Id and claims of the user, as the JSON that the module gets.
        user: String,
        /// Command for the module.
        payload: Vec<u8>,
    },
    /// A linearizable query of a user. Tag 13.
    Query {
        /// Number that the answer repeats.
        correlation: u64,
        /// Id and claims of the user, as the JSON that the module gets.
        user: String,
        /// Query for the module.
        payload: Vec<u8>,
    },
}

impl UserMessage {
    /// Decodes a frame.
    ///
    /// # Errors
    /// The frame is not one of these messages.
    pub fn decode(frame: &[u8]) -> Result<Self, DecodeError> {
        let (tag, mut reader) = read_header(frame, Version::V2)?;
        let r = &mut reader;
        let message = match tag {
            12 => Self::Command {
                correlation: r.u64()?,
                key: r.array()?,
                lifetime: KeyLifetime::from_byte(r.u8()?)?,
                fingerprint: r.array()?,
                module: r.array()?,
                user: r.text16()?,
                payload: r.payload()?,
            },
            13 => Self::Query { correlation: r.u64()?, user: r.text16()?, payload: r.payload()? },
            tag => return Err(DecodeError::UnknownTag { version: 2, tag }),
        };
        reader.finish()?;
        Ok(message)
    }

    /// Encodes the message as a frame.
    ///
    /// # Errors
    /// A field or the whole frame is too long.
    pub fn encode(&self) -> Result<Vec<u8>, EncodeError> {
        let (mut w, user, payload) = match self {
            Self::Command { correlation, key, lifetime, fingerprint, module, user, payload } => {
                let mut w = FrameWriter::new(Version::V2, 12);
                w.u64(*correlation);
                w.bytes(key);
                w.u8(*lifetime as u8);
                w.bytes(fingerprint);
                w.bytes(module);
                (w, user, payload)
            }
            Self::Query { correlation, user, payload } => {
                let mut w = FrameWriter::new(Version::V2, 13);
                w.u64(*correlation);
                (w, user, payload)
            }
        };
        w.text16("user", user)?;
        w.payload("payload", payload)?;
        w.finish()
    }
}
