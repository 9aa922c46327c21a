//! The body of the envelope that opens a stream of appends.
//!
//! ```text
//! opening   nothing, or: term u64 | index u64 | hash [32]
//! ```
//!
//! It describes the entry before the stream's first append. Releases before 0.1.5 send nothing, and ignore this body.

use std::io;

use quorate_core::codec::{RecordReader, RecordWriter};
use quorate_storage::LogPosition;
use quorate_storage::log::{EntryKind, LogEntry, LogStore};

use super::Error;

/// The hash of a log entry's content. Each entry of a leader has a random seed, so the hash also tells two histories
/// apart that have used the same term.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct EntryHash {
    pub(crate) position: LogPosition,
    hash: [u8; 32],
}

impl EntryHash {
    /// Returns `None` for a blank entry or a membership, which have no seed.
    pub(crate) fn of(entry: &LogEntry) -> Option<Self> {
        if entry.kind != EntryKind::Normal {
            return None;
        }
        Some(Self { position: entry.position, hash: blake3::hash(&entry.content).into() })
    }

    /// Like [`Self::of`], for an entry of `log`. Also returns `None` if the log has no entry with this term and index.
    pub(crate) async fn read(log: &LogStore, position: LogPosition) -> io::Result<Option<Self>> {
        let entries = log.read_piece(position.index..position.index.saturating_add(1)).await?;
        Ok(entries.first().filter(|entry| entry.position == position).and_then(Self::of))
    }
}

pub(crate) fn encode_opening(previous: Option<EntryHash>) -> Vec<u8> {
    let mut out = RecordWriter::new();
    if let Some(EntryHash { position, hash }) = previous {
        position.encode(&mut out);
        out.raw(&hash);
    }
    out.finish()
}

pub(crate) fn decode_opening(body: &[u8]) -> Result<Option<EntryHash>, Error> {
    if body.is_empty() {
        return Ok(None);
    }
    let mut input = RecordReader::new(body);
    let previous = EntryHash { position: LogPosition::decode(&mut input)?, hash: input.array()? };
    input.finish()?;
    Ok(Some(previous))
}
