//! Limits a batch of work by the size of its stored entries, where the host does not say when to stop.

use crate::isolation::keep_fields;

/// Each entry counts this much besides its size, so that the number of small entries is limited too.
const ENTRY_BYTES: usize = 256;

/// The bytes that a batch may still read.
#[derive(Debug, Clone, Copy)]
pub(in crate::store) struct ByteLimit {
    bytes_left: usize,
}

keep_fields!(ByteLimit { bytes_left });

impl ByteLimit {
    pub(in crate::store) const fn new(bytes: usize) -> Self {
        Self { bytes_left: bytes }
    }

    /// Counts an entry of this size.
    pub(in crate::store) fn count(&mut self, bytes: usize) {
        self.bytes_left = self.bytes_left.saturating_sub(ENTRY_BYTES + bytes);
    }

    pub(in crate::store) fn is_reached(self) -> bool {
        self.bytes_left == 0
    }
}
