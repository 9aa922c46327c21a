//! Parts of a file that have no blocks on the disk yet.
//!
//! redb grows a file by its length only. The first write to each block then also changes the metadata of the file
//! system, and its sync takes much longer. So the first write to such a part fills all of it with zeros.

use std::collections::BTreeSet;
use std::ops::Range;

use redb::{BackendError, StorageBackend};

const PART_BYTES: u64 = 1 << 20;
/// Linux caches a file in pieces as large as their first write. Each later write to a large piece is slow.
static ZEROS: [u8; 32 << 10] = [0; 32 << 10];

/// Fills the part at `offset` with zeros.
pub(crate) fn fill_part(file: &dyn StorageBackend, offset: u64) -> Result<(), BackendError> {
    (offset..offset + PART_BYTES).step_by(ZEROS.len()).try_for_each(|at| file.write(at, &ZEROS))
}

/// Numbers of the parts that were added to a file, and not written since.
#[derive(Debug, Default)]
pub(crate) struct UnwrittenParts(BTreeSet<u64>);

impl UnwrittenParts {
    /// Records that the length of the file has changed.
    pub(crate) fn resize(&mut self, old: u64, new: u64) {
        self.0.split_off(&(new / PART_BYTES));
        self.0.extend(old.div_ceil(PART_BYTES)..new / PART_BYTES);
    }

    /// Removes a part that overlaps `bytes`, and returns its offset.
    pub(crate) fn take_within(&mut self, bytes: &Range<u64>) -> Option<u64> {
        let part =
            *self.0.range(bytes.start / PART_BYTES..bytes.end.div_ceil(PART_BYTES)).next()?;
        self.0.remove(&part);
        Some(part * PART_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = PART_BYTES;

    fn take_all(parts: &mut UnwrittenParts, bytes: Range<u64>) -> Vec<u64> {
        std::iter::from_fn(|| parts.take_within(&bytes)).map(|offset| offset / MIB).collect()
    }

    #[test]
    fn part_with_old_or_written_bytes_is_never_returned() {
        let mut parts = UnwrittenParts::default();
        parts.resize(MIB + 1, 7 * MIB - 1);
        assert_eq!(take_all(&mut parts, 3 * MIB..4 * MIB + 1), [3, 4]);
        assert_eq!(take_all(&mut parts, 0..9 * MIB), [2, 5]);
    }

    #[test]
    fn part_beyond_the_end_is_forgotten() {
        let mut parts = UnwrittenParts::default();
        parts.resize(0, 4 * MIB);
        parts.resize(4 * MIB, MIB + 1);
        parts.resize(MIB + 1, 3 * MIB);
        assert_eq!(take_all(&mut parts, 0..9 * MIB), [0, 2]);
    }
}
