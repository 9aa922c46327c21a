//! Segments: consecutive committed entries of a cluster's log. Nodes send them to `quorate backup run`,
//! which stores them in an archive.
//!
//! ```text
//! segment  magic [8] | format u8 = 1 | cluster [16] | has a hash u8 | [hash [32]]
//!          | count u32 | records | BLAKE3 of everything before [32]
//! record   length u32 | entry, as in the log | count u32 | skips
//! skip     position u32 | scope u8
//! ```
//!
//! The magic is `QRMSEGM` and a newline. The hash is [`Segment::hash`], and is present only if the byte before it is 1.
//!
//! Numbers are big-endian. A *skip* names an operation of the entry that the node has not run, because an
//! operator told it so (`quorate repair skip`). It has the operation's position in the entry, and a *scope*: the whole
//! operation, or only its calls of the module. A replay must skip the same operations.

use bytes::Bytes;
use quorate_core::apply::{Skip, SkipScope};
use quorate_core::codec::{DecodeError, RecordReader, RecordWriter};

use crate::log::LogEntry;

const MAGIC: &[u8; 8] = b"QRMSEGM\n";
const FORMAT: u8 = 1;

/// A node ends a segment once its entries have this many bytes.
pub const FULL_BYTES: usize = 4 << 20;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Segment {
    pub cluster: [u8; 16],
    /// The node's hash of everything that it has applied up to the segment's last entry: all entries of the log, with
    /// their results and writes. `None` if the node no longer remembers it.
    pub hash: Option<[u8; 32]>,
    /// At least one.
    pub entries: Vec<CommittedEntry>,
}

/// A node's answer to a request for its log from some index on.
#[derive(Debug)]
pub enum LogPart {
    Entries(Segment),
    /// The cluster's log ends just before this index. Only a leader can give this answer.
    End,
    /// This node has not applied the entry at this index.
    NotApplied,
    /// This node no longer has the entry at this index.
    Purged,
}

/// An entry with the operations in it that the node has skipped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommittedEntry {
    pub entry: LogEntry,
    pub skips: Vec<Skip>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SegmentError {
    #[error("it is not a segment of a log")]
    Magic,
    #[error("its checksum is wrong")]
    Checksum,
    #[error("it has format {0}, and needs a newer release")]
    Format(u8),
    #[error("it has no entries, or they are not consecutive")]
    Order,
    #[error(transparent)]
    Decode(#[from] DecodeError),
}

impl Segment {
    /// Returns the index of the first entry.
    pub fn first(&self) -> u64 {
        self.entries.first().map_or(0, |committed| committed.entry.position.index)
    }

    /// Returns the index of the last entry.
    pub fn last(&self) -> u64 {
        self.entries.last().map_or(0, |committed| committed.entry.position.index)
    }

    pub fn encode(&self) -> Vec<u8> {
        let count = |count: usize| u32::try_from(count).expect("a segment has a few MiB");
        let mut out = RecordWriter::new();
        out.raw(MAGIC).u8(FORMAT).raw(&self.cluster).u8(self.hash.is_some().into());
        if let Some(hash) = &self.hash {
            out.raw(hash);
        }
        out.u32(count(self.entries.len()));
        let mut encoded = Vec::new();
        for CommittedEntry { entry, skips } in &self.entries {
            encoded.clear();
            entry.encode(&mut encoded);
            out.bytes(&encoded).u32(count(skips.len()));
            for skip in skips {
                out.u32(skip.position).u8(skip.scope as u8);
            }
        }
        with_checksum(out.finish())
    }

    /// The entries share their memory with `bytes`.
    ///
    /// # Errors
    /// See [`SegmentError`].
    pub fn decode(bytes: &Bytes) -> Result<Self, SegmentError> {
        if !bytes.starts_with(MAGIC) {
            return Err(SegmentError::Magic);
        }
        let checked =
            bytes.split_last_chunk::<32>().filter(|(body, sum)| blake3::hash(body) == **sum);
        let (body, _) = checked.ok_or(SegmentError::Checksum)?;
        let mut input = RecordReader::new(body);
        // Skip the magic.
        input.array::<8>()?;
        let format = input.u8()?;
        if format != FORMAT {
            return Err(SegmentError::Format(format));
        }
        let cluster = input.array()?;
        let hash = match input.u8()? {
            0 => None,
            1 => Some(input.array()?),
            other => return Err(DecodeError::Unknown { what: "flag", value: other.into() }.into()),
        };
        let mut entries = Vec::new();
        for _ in 0..input.u32()? {
            let entry = LogEntry::decode(&bytes.slice_ref(input.bytes()?))?;
            let skips = (0..input.u32()?).map(|_| decode_skip(&mut input));
            entries.push(CommittedEntry { entry, skips: skips.collect::<Result<_, _>>()? });
        }
        input.finish()?;
        // With this test, `is_sorted_by` checks that each index is one more than the index before it.
        let is_next = |a: &CommittedEntry, b: &CommittedEntry| {
            a.entry.position.index.checked_add(1) == Some(b.entry.position.index)
        };
        if entries.is_empty() || !entries.is_sorted_by(is_next) {
            return Err(SegmentError::Order);
        }
        Ok(Self { cluster, hash, entries })
    }
}

/// Appends the checksum with which a segment ends.
pub fn with_checksum(mut body: Vec<u8>) -> Vec<u8> {
    let checksum = blake3::hash(&body);
    body.extend_from_slice(checksum.as_bytes());
    body
}

fn decode_skip(input: &mut RecordReader<'_>) -> Result<Skip, DecodeError> {
    let (position, code) = (input.u32()?, input.u8()?);
    let scope = SkipScope::from_code(code)
        .ok_or_else(|| DecodeError::Unknown { what: "scope", value: code.into() })?;
    Ok(Skip { position, scope })
}
