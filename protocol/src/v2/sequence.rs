//! Positions of commands in the sequence of an HTTP client.
//!
//! An HTTP client has no session. Instead, it can choose a random id for a *sequence*, and number its
//! commands. The cluster recognises a retry by the id and the number, and can execute the commands in
//! order. The node that receives the HTTP request forwards each command to the leader with its position.
//! If it is not the command's turn yet, the outcome is [`OutOfOrder`](super::Outcome::OutOfOrder).

use crate::{DecodeError, EncodeError, Version, frame::read_header, wire::FrameWriter};

/// Position of a command among those of its sender. Unlike a session, a sequence needs no request to begin, and no
/// keep-alives.
///
/// A frame with tag 14 has a position, followed by the whole frame of a
/// [`KeyedCommand`](super::ClientMessage::KeyedCommand) or of a [user's command](super::UserMessage::Command). Nodes
/// send it only once the cluster's feature level (its *core level*) is 7, which shows that all nodes understand it. So
/// it needs no [`Revision`](super::Revision) of the protocol.
///
/// ```
/// use quorate_protocol::v2::SequencePosition;
/// let position = SequencePosition {
///     sequence: [7; 16],
///     number: 5,
///     lowest_pending: 3,
///     after: Some(4),
///     has_key: false,
/// };
/// let frame = position.encode(b"a frame")?;
/// assert_eq!(SequencePosition::decode(&frame)?, (position, &b"a frame"[..]));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SequencePosition {
    /// Random id of the sequence.
    pub sequence: [u8; 16],
    /// Number of the command, from 1. The sender may skip numbers.
    pub number: u64,
    /// Smallest number that the sender still waits for. The cluster forgets the responses to commands with smaller
    /// numbers, and no longer executes such commands.
    pub lowest_pending: u64,
    /// Orders the command within its sequence:
    ///
    /// - `None`: the order does not matter.
    /// - `Some(4)`: it runs only after command 4, and never after a command with a higher number than its own.
    /// - `Some(0)`: it waits for no command, but never runs after a command with a higher number either.
    pub after: Option<u64>,
    /// True if the idempotency key in the command's own frame identifies the command. Otherwise the number does, and
    /// that key is ignored.
    pub has_key: bool,
}

const TAG: u8 = 14;

/// Flag: `after` is set.
const IS_ORDERED: u8 = 1;
/// Flag: `has_key` is true.
const HAS_KEY: u8 = 2;
const KNOWN_FLAGS: u8 = IS_ORDERED | HAS_KEY;

impl SequencePosition {
    /// Length of [`SequencePosition::to_bytes`].
    pub const BYTES: usize = 41;

    /// Decodes a frame with tag 14. Returns the position, and the frame of the command that follows it.
    ///
    /// # Errors
    /// The frame has a different tag, or no valid position.
    pub fn decode(frame: &[u8]) -> Result<(Self, &[u8]), DecodeError> {
        let (tag, mut reader) = read_header(frame, Version::V2)?;
        if tag != TAG {
            return Err(DecodeError::UnknownTag { version: 2, tag });
        }
        let bytes = reader.array()?;
        let Some(position) = Self::from_bytes(&bytes) else {
            let flags = bytes[0];
            return Err(DecodeError::UnknownValue { field: "flags of a position", value: flags });
        };
        Ok((position, reader.rest()))
    }

    /// Returns a frame with tag 14: this position, followed by the frame `command`.
    ///
    /// # Errors
    /// The frame is too long.
    pub fn encode(&self, command: &[u8]) -> Result<Vec<u8>, EncodeError> {
        let mut writer = FrameWriter::new(Version::V2, TAG);
        writer.bytes(&self.to_bytes());
        writer.bytes(command);
        writer.finish()
    }

    /// Returns the position as bytes: one byte of flags, the 16 bytes of the id, and then `number`, `lowest_pending`
    /// and `after` as big-endian `u64`.
    #[must_use]
    pub fn to_bytes(&self) -> [u8; Self::BYTES] {
        let mut flags = 0;
        if self.after.is_some() {
            flags |= IS_ORDERED;
        }
        if self.has_key {
            flags |= HAS_KEY;
        }
        let mut bytes = [0; Self::BYTES];
        bytes[0] = flags;
        bytes[1..17].copy_from_slice(&self.sequence);
        bytes[17..25].copy_from_slice(&self.number.to_be_bytes());
        bytes[25..33].copy_from_slice(&self.lowest_pending.to_be_bytes());
        bytes[33..41].copy_from_slice(&self.after.unwrap_or(0).to_be_bytes());
        bytes
    }

    /// Reads the result of [`SequencePosition::to_bytes`]. Returns `None` if a flag is unknown.
    #[must_use]
    pub fn from_bytes(bytes: &[u8; Self::BYTES]) -> Option<Self> {
        let flags = bytes[0];
        if flags & !KNOWN_FLAGS != 0 {
            return None;
        }
        let sequence = bytes[1..17].try_into().ok()?;
        let number = u64::from_be_bytes(bytes[17..25].try_into().ok()?);
        let lowest_pending = u64::from_be_bytes(bytes[25..33].try_into().ok()?);
        let after = u64::from_be_bytes(bytes[33..41].try_into().ok()?);
        let is_ordered = flags & IS_ORDERED != 0;
        Some(Self {
            sequence,
            number,
            lowest_pending,
            after: if is_ordered { Some(after) } else { None },
            has_key: flags & HAS_KEY != 0,
        })
    }
}
