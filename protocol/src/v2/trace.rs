//! The id by which an operator finds an HTTP request in the log.

use std::sync::Arc;

use crate::{DecodeError, EncodeError, Version, frame::read_header, wire::FrameWriter};

const TAG: u8 = 15;
const BYTES_MAX: usize = 128;

/// The id of an HTTP request: 1 to 128 visible ASCII characters.
///
/// A frame with tag 15 has an id, followed by the whole frame of a call that a node forwards to the leader. Nodes send
/// it only once the cluster's core level is 9, so it needs no [`Revision`](super::Revision) of the protocol.
///
/// ```
/// use quorate_protocol::v2::TraceId;
/// let id = TraceId::new("checkout-17").unwrap();
/// let frame = id.encode(b"a frame")?;
/// assert_eq!(TraceId::decode(&frame)?, (id, &b"a frame"[..]));
/// assert_eq!(TraceId::new("two\nlines"), None);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TraceId(Arc<str>);

impl TraceId {
    /// Returns `None` if `text` is not a valid id.
    #[must_use]
    pub fn new(text: &str) -> Option<Self> {
        let is_visible = text.bytes().all(|byte| byte.is_ascii_graphic());
        if is_visible && (1..=BYTES_MAX).contains(&text.len()) {
            Some(Self(text.into()))
        } else {
            None
        }
    }

    /// Returns the id, which is safe to put into a header or a log line.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Decodes a frame with tag 15. Returns the id, and the frame of the call that follows it.
    ///
    /// # Errors
    /// The frame has a different tag, or no valid id.
    pub fn decode(frame: &[u8]) -> Result<(Self, &[u8]), DecodeError> {
        let (tag, mut reader) = read_header(frame, Version::V2)?;
        if tag != TAG {
            return Err(DecodeError::UnknownTag { version: 2, tag });
        }
        let text = reader.text8()?;
        let invalid =
            DecodeError::UnknownValue { field: "trace id of length", value: text.len() as u8 };
        Ok((Self::new(&text).ok_or(invalid)?, reader.rest()))
    }

    /// Returns a frame with tag 15: this id, followed by the frame `call`.
    ///
    /// # Errors
    /// The frame is too long.
    pub fn encode(&self, call: &[u8]) -> Result<Vec<u8>, EncodeError> {
        let mut writer = FrameWriter::new(Version::V2, TAG);
        writer.text8("trace id", &self.0)?;
        writer.bytes(call);
        writer.finish()
    }
}
