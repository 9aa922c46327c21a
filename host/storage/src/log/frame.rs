//! Frames: the file stores runs of consecutive log entries as one value.
//!
//! ```text
//! key     index of the first entry, u64
//! value   format u8 = 1 | three zero bytes | count u32 | checksum u64
//!         | length of each entry, u32 | entries
//! ```
//!
//! Numbers are big-endian. The checksum is XXH3-64 over the rest of the value, seeded with the key,
//! so that a frame under a wrong key is found too.

use bytes::Bytes;
use xxhash_rust::xxh3::Xxh3Builder;

use super::entry::LogEntry;
use super::error::Error;

const FORMAT: u8 = 1;
const HEADER_BYTES: usize = 16;
const CHECKSUM: std::ops::Range<usize> = 8..16;

/// A frame is written once its entries reach this size.
const FRAME_BYTES: usize = 1 << 20;

/// Collects consecutive entries into frames.
#[derive(Debug, Default)]
pub(super) struct FrameBuilder {
    first: u64,
    lengths: Vec<u32>,
    entries: Vec<u8>,
    /// Reused for each frame.
    value: Vec<u8>,
}

impl FrameBuilder {
    /// Adds the next entry.
    ///
    /// # Panics
    /// If the entry does not follow the last one.
    pub(super) fn push(&mut self, entry: &LogEntry) {
        if self.lengths.is_empty() {
            self.first = entry.position.index;
        }
        let next = self.first + self.lengths.len() as u64;
        assert_eq!(entry.position.index, next, "frames have no holes");
        let length = u32::try_from(entry.encoded_bytes()).expect("append checks the length");
        entry.encode(&mut self.entries);
        self.lengths.push(length);
    }

    /// Adds the entries of `frame` before the index `end`.
    ///
    /// # Errors
    /// [`Error::Damaged`].
    pub(super) fn push_from(&mut self, frame: &Frame, end: u64) -> Result<(), Error> {
        for index in frame.first()..end {
            self.push(&frame.entry(index)?);
        }
        Ok(())
    }

    /// Size of the frame's value.
    pub(super) fn bytes(&self) -> usize {
        HEADER_BYTES + 4 * self.lengths.len() + self.entries.len()
    }

    /// Returns true if the frame is large enough to be written.
    pub(super) fn is_full(&self) -> bool {
        self.entries.len() >= FRAME_BYTES
    }

    /// Takes the frame as key and value. Returns `None` if it has no entry.
    pub(super) fn take(&mut self) -> Option<(u64, &[u8])> {
        if self.lengths.is_empty() {
            return None;
        }
        let value = &mut self.value;
        value.clear();
        value.extend_from_slice(&[FORMAT, 0, 0, 0]);
        value.extend_from_slice(&(self.lengths.len() as u32).to_be_bytes());
        value.extend_from_slice(&[0; CHECKSUM.end - CHECKSUM.start]);
        for length in self.lengths.drain(..) {
            value.extend_from_slice(&length.to_be_bytes());
        }
        value.append(&mut self.entries);
        let checksum = checksum(self.first, value);
        value[CHECKSUM].copy_from_slice(&checksum.to_be_bytes());
        Some((self.first, value))
    }
}

fn checksum(key: u64, value: &[u8]) -> u64 {
    let mut hasher = Xxh3Builder::new().with_seed(key).build();
    hasher.update(&value[..CHECKSUM.start]);
    hasher.update(&value[CHECKSUM.end..]);
    hasher.digest()
}

/// A frame from the file, with a correct checksum.
#[derive(Debug)]
pub(super) struct Frame {
    first: u64,
    value: Bytes,
    /// End offset of each entry in `value`.
    ends: Vec<usize>,
}

impl Frame {
    /// Checks and reads a frame.
    ///
    /// # Errors
    /// [`Error::Damaged`].
    pub(super) fn open(first: u64, value: &[u8]) -> Result<Self, Error> {
        let damaged = |what: &str| Error::damaged(format!("frame {first} {what}"));
        if value.len() < HEADER_BYTES {
            return Err(damaged("is shorter than its header"));
        }
        let stored = u64::from_be_bytes(value[CHECKSUM].try_into().expect("it is 8 bytes"));
        if stored != checksum(first, value) {
            return Err(damaged("does not match its checksum"));
        }
        if value[..4] != [FORMAT, 0, 0, 0] {
            return Err(damaged("has an unknown format"));
        }
        let count = u32::from_be_bytes(value[4..8].try_into().expect("it is 4 bytes")) as usize;
        let entries_start = HEADER_BYTES + count * 4;
        let lengths = value.get(HEADER_BYTES..entries_start);
        let lengths = lengths.ok_or_else(|| damaged("is shorter than its list of lengths"))?;
        let mut end = entries_start;
        let (lengths, _) = lengths.as_chunks();
        let ends: Vec<usize> = lengths
            .iter()
            .map(|length| {
                end += u32::from_be_bytes(*length) as usize;
                end
            })
            .collect();
        if ends.is_empty() || end != value.len() || first.checked_add(count as u64).is_none() {
            return Err(damaged("does not have the length that it states"));
        }
        let value = Bytes::copy_from_slice(value);
        Ok(Self { first, value, ends })
    }

    /// Index of the first entry.
    pub(super) fn first(&self) -> u64 {
        self.first
    }

    /// Index after the last entry.
    pub(super) fn end(&self) -> u64 {
        self.first + self.ends.len() as u64
    }

    /// Returns the entry at `index`, which must be in the frame. Its content shares the frame's
    /// memory.
    ///
    /// # Errors
    /// [`Error::Damaged`].
    pub(super) fn entry(&self, index: u64) -> Result<LogEntry, Error> {
        let at = (index - self.first) as usize;
        let entries_start = HEADER_BYTES + self.ends.len() * 4;
        let start = at.checked_sub(1).map_or(entries_start, |before| self.ends[before]);
        let entry = LogEntry::decode(&self.value.slice(start..self.ends[at]))
            .map_err(|error| Error::damaged(format!("entry {index}: {error}")))?;
        if entry.position.index != index {
            let found = entry.position.index;
            let what = format!("entry {found} is in the place of entry {index}");
            return Err(Error::damaged(what));
        }
        Ok(entry)
    }
}

#[cfg(test)]
mod frame_test;
