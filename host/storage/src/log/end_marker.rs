//! `raft.end`: the end of the log that this node has acknowledged.
//!
//! After a crash, redb silently drops the last commit if its checksum is wrong. That is right if the crash has
//! interrupted the commit. But the commit may also have been complete, and damaged later. Then the node loses entries
//! that it has acknowledged.
//!
//! The marker tells the two cases apart. It is written after a commit is durable, so a log that ends before the marker
//! has lost a complete commit. This write is not synced. After a power loss, the marker may therefore be behind the
//! log, but never ahead of it.
//!
//! Closing the log clears the marker. After a clean close, redb reports a damaged commit instead of dropping it.
//!
//! The file has the index after the last acknowledged entry, and a checksum. Both have 8 bytes, and are big-endian.

use std::io;

use redb::StorageBackend;

use super::error::Error;
use super::file::{LogWrite, RecoveredLog};
use crate::disk::Disk;
use crate::redb_file::checksum;

pub const END_FILE: &str = "raft.end";

#[derive(Debug)]
pub(super) struct EndMarker {
    file: Box<dyn StorageBackend>,
    /// Random id of the data directory. It is part of the checksum, so that the marker of a different log does
    /// not count.
    incarnation: [u8; 16],
}

impl EndMarker {
    /// Checks that the log has all entries that an earlier process has acknowledged.
    pub(super) fn open(disk: &dyn Disk, log: &RecoveredLog) -> Result<Self, Error> {
        let file = disk.open_database(END_FILE).map_err(|source| Error::Open { source })?;
        let mut stored = [0; 16];
        if file.len().map_err(io::Error::from)? >= 16 {
            file.read(0, &mut stored).map_err(io::Error::from)?;
        }
        let marker = Self { file, incarnation: log.identity.incarnation };
        let end = log.end;
        if let Some(acknowledged) = marker.decode(stored)
            && acknowledged > end
        {
            return Err(Error::damaged(format!(
                "it has lost the acknowledged entries from {end} to {}. Replace this node. If it is the only \
                 one, delete {END_FILE} to continue without them",
                acknowledged - 1
            )));
        }
        marker.write(end)?;
        Ok(marker)
    }

    /// Call this before a commit. If the commit truncates the log, this first clears the marker on disk. Otherwise a
    /// crash could leave the marker ahead of the shorter log.
    pub(super) fn prepare<'a>(
        &self,
        mut writes: impl Iterator<Item = &'a LogWrite>,
    ) -> Result<(), Error> {
        if writes.any(|write| matches!(write, LogWrite::Truncate { .. })) {
            self.write(0)?;
            self.file.sync_data().map_err(io::Error::from)?;
        }
        Ok(())
    }

    /// Moves the marker past the appended entries. Call this after a commit, and before its writes are acknowledged.
    pub(super) fn advance<'a>(
        &self,
        writes: impl Iterator<Item = &'a LogWrite>,
    ) -> Result<(), Error> {
        let mut new_end = None;
        for write in writes {
            match write {
                LogWrite::Append(entries) => {
                    new_end = entries.last().map(|last| last.position.index + 1).or(new_end);
                }
                // `prepare` has cleared the marker. Only a later append may set it again.
                LogWrite::Truncate { .. } => new_end = None,
                _ => {}
            }
        }
        match new_end {
            Some(end) => self.write(end),
            None => Ok(()),
        }
    }

    /// Call this when the log is closed. A failure is ignored, because the old marker is still right.
    pub(super) fn clear(&self) {
        let _ = self.write(0);
    }

    /// `end` is the index after the last acknowledged entry. 0 clears the marker, because no log ends before it.
    fn write(&self, end: u64) -> Result<(), Error> {
        Ok(self.file.write(0, &self.encode(end)).map_err(io::Error::from)?)
    }

    /// The marker is the end and its checksum, as two big-endian u64.
    fn encode(&self, end: u64) -> [u8; 16] {
        let end = end.to_be_bytes();
        let mut stored = [0; 16];
        stored[..8].copy_from_slice(&end);
        stored[8..].copy_from_slice(&checksum(&self.incarnation, &end).to_be_bytes());
        stored
    }

    /// Returns the end in a stored marker. A new or torn file fails the checksum, and then counts as no marker.
    fn decode(&self, stored: [u8; 16]) -> Option<u64> {
        let end = u64::from_be_bytes(*stored.first_chunk::<8>()?);
        if stored == self.encode(end) { Some(end) } else { None }
    }
}
