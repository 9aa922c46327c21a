//! The span under which a node records a call, so that the call continues its caller's distributed trace.

use crate::{DecodeError, EncodeError, Version, frame::read_header, wire::FrameWriter};

const TAG: u8 = 17;
/// The flag of W3C Trace Context for a sampled trace.
const SAMPLED: u8 = 1;

/// The caller's span: the content of the header `traceparent` of W3C Trace Context.
///
/// A frame with tag 17 has the span, followed by the whole frame of a command or query. Send it only to a node that has
/// [`Revision::PARENT_SPANS`](super::Revision::PARENT_SPANS). The span never reaches the module or the log.
///
/// ```
/// use quorate_protocol::v2::ParentSpan;
/// let parent = ParentSpan { trace_id: [7; 16], span_id: [5; 8], is_sampled: true };
/// let frame = parent.encode(b"a frame")?;
/// assert_eq!(ParentSpan::decode(&frame)?, (parent, &b"a frame"[..]));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ParentSpan {
    /// Id of the trace. A node ignores a span whose trace or own id is all zeros.
    pub trace_id: [u8; 16],
    /// Id of the span within its trace.
    pub span_id: [u8; 8],
    /// True if the caller records the trace. By default, a node makes the same choice.
    pub is_sampled: bool,
}

impl ParentSpan {
    /// Decodes a frame with tag 17. Returns the span, and the frame of the call that follows it. Ignores unknown flags.
    ///
    /// # Errors
    /// The frame has a different tag, or is too short.
    pub fn decode(frame: &[u8]) -> Result<(Self, &[u8]), DecodeError> {
        let (tag, mut reader) = read_header(frame, Version::V2)?;
        if tag != TAG {
            return Err(DecodeError::UnknownTag { version: 2, tag });
        }
        let trace_id = reader.array()?;
        let span_id = reader.array()?;
        let is_sampled = reader.u8()? & SAMPLED != 0;
        Ok((Self { trace_id, span_id, is_sampled }, reader.rest()))
    }

    /// Returns a frame with tag 17: this span, followed by the frame `call`.
    ///
    /// # Errors
    /// The frame is too long.
    pub fn encode(&self, call: &[u8]) -> Result<Vec<u8>, EncodeError> {
        let mut writer = FrameWriter::new(Version::V2, TAG);
        writer.bytes(&self.trace_id);
        writer.bytes(&self.span_id);
        writer.u8(if self.is_sampled { SAMPLED } else { 0 });
        writer.bytes(call);
        writer.finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frame_has_the_ids_and_the_flags_before_the_call() {
        let frame = |flags| [&b"zraft\x02\x11"[..], &[7; 16], &[5; 8], &[flags], b"call"].concat();
        for (flags, is_sampled) in [(0, false), (1, true)] {
            let parent = ParentSpan { trace_id: [7; 16], span_id: [5; 8], is_sampled };
            assert_eq!(parent.encode(b"call").unwrap(), frame(flags));
            assert_eq!(ParentSpan::decode(&frame(flags | 2)).unwrap(), (parent, &b"call"[..]));
        }
        assert!(ParentSpan::decode(&frame(1)[..31]).is_err());
    }
}
