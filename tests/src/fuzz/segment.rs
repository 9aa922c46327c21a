//! Decodes and encodes the segments of an archive.

use quorate_storage::segment::{Segment, with_checksum};

/// Checks that a segment that can be decoded has this encoding, and no other. `body` lacks the checksum,
/// which a fuzzer could not guess.
pub fn segment(body: &[u8]) {
    // Without its checksum, it must at least not panic.
    let _ = Segment::decode(&body.to_vec().into());
    let bytes = with_checksum(body.to_vec()).into();
    let Ok(segment) = Segment::decode(&bytes) else {
        return;
    };
    assert_eq!(segment.encode(), bytes);
    assert_eq!(segment.last() - segment.first(), segment.entries.len() as u64 - 1);
}
