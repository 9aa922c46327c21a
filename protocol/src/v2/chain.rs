//! Lets a client send many commands at once, although each must wait for the success of the one before.

use crate::{DecodeError, EncodeError, Version, frame::read_header, wire::FrameWriter};

const TAG: u8 = 16;

/// Position of a command in a *chain*: numbered commands that run in order, up to the first that fails. An import is a
/// chain.
///
/// The client sends the commands in *batches*, and waits for the outcomes of a batch before it sends the next. For an
/// hour, the cluster remembers the highest number that has succeeded. It answers a command with this or a lower number
/// with an empty success. A failure is stored under the command's idempotency key, and the later commands of its
/// batch are [`OutOfOrder`](super::Outcome::OutOfOrder).
///
/// A frame with tag 16 has a link, followed by the whole frame of a
/// [`KeyedCommand`](super::ClientMessage::KeyedCommand). Send it only if the answer to `{"quorate.describe":null}` has
/// `"chains":true`.
///
/// ```
/// use quorate_protocol::v2::ChainLink;
/// let link = ChainLink { chain: [7; 16], number: 5, batch: 81, begins_batch: false };
/// let frame = link.encode(b"a frame")?;
/// assert_eq!(ChainLink::decode(&frame)?, (link, &b"a frame"[..]));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ChainLink {
    /// Id of the chain.
    pub chain: [u8; 16],
    /// Number of the command in the chain.
    pub number: u64,
    /// Id of the batch, which is new for each attempt. So a delayed command cannot continue a later batch.
    pub batch: u64,
    /// True for the first command of a batch. It waits for no other, so a client can skip numbers.
    pub begins_batch: bool,
}

impl ChainLink {
    /// Decodes a frame with tag 16. Returns the link, and the frame of the command that follows it.
    ///
    /// # Errors
    /// The frame has a different tag, or no valid link.
    pub fn decode(frame: &[u8]) -> Result<(Self, &[u8]), DecodeError> {
        let (tag, mut reader) = read_header(frame, Version::V2)?;
        if tag != TAG {
            return Err(DecodeError::UnknownTag { version: 2, tag });
        }
        let chain = reader.array()?;
        let number = reader.u64()?;
        let batch = reader.u64()?;
        let begins_batch = match reader.u8()? {
            0 => false,
            1 => true,
            value => return Err(DecodeError::UnknownValue { field: "flag of a link", value }),
        };
        Ok((Self { chain, number, batch, begins_batch }, reader.rest()))
    }

    /// Returns a frame with tag 16: this link, followed by the frame `command`.
    ///
    /// # Errors
    /// The frame is too long.
    pub fn encode(&self, command: &[u8]) -> Result<Vec<u8>, EncodeError> {
        let mut writer = FrameWriter::new(Version::V2, TAG);
        writer.bytes(&self.chain);
        writer.u64(self.number);
        writer.u64(self.batch);
        writer.u8(self.begins_batch.into());
        writer.bytes(command);
        writer.finish()
    }
}
