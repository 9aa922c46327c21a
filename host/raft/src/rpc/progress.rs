//! The answer to [`Kind::Progress`](super::Kind::Progress). The call has no body.
//!
//! ```text
//! answer   longest wait in milliseconds u64 | is occupied u8
//! ```

use std::time::Duration;

use bytes::Bytes;
use quorate_core::codec::{RecordReader, RecordWriter};

use super::Error;

/// The size of the answer to [`Kind::LargeAnswer`](super::Kind::LargeAnswer). It fills a packet even with jumbo frames.
pub const LARGE_ANSWER_BYTES: usize = 10_000;

/// A voter's report on its own speed. A stalled leader learns from it whether the voter would do better.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProgressReport {
    /// See [`Fitness::longest_wait`](crate::network::giving_way::Fitness::longest_wait).
    pub longest_wait: Duration,
    /// The voter has a reason of its own for not acknowledging entries: it is still receiving them or a snapshot, is
    /// behind with applying, or lacks disk space.
    pub is_occupied: bool,
}

impl ProgressReport {
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = RecordWriter::new();
        out.u64(self.longest_wait.as_millis() as u64).u8(self.is_occupied.into());
        out.finish().into()
    }

    pub(crate) fn decode(body: &[u8]) -> Result<Self, Error> {
        let mut input = RecordReader::new(body);
        let longest_wait = Duration::from_millis(input.u64()?);
        let is_occupied = input.u8()? != 0;
        input.finish()?;
        Ok(Self { longest_wait, is_occupied })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_is_encoded_and_decoded() {
        let report = ProgressReport { longest_wait: Duration::from_millis(258), is_occupied: true };
        let bytes = report.encode();
        assert_eq!(bytes[..], [0, 0, 0, 0, 0, 0, 1, 2, 1]);
        assert_eq!(ProgressReport::decode(&bytes).unwrap(), report);
        assert!(ProgressReport::decode(&bytes[..8]).is_err());
    }
}
