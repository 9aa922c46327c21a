//! A node's files: the Raft log (`raft.redb`), the replicated state (`state.redb`), and a few small
//! files beside them.
//!
//! Only this crate uses redb. It knows nothing of openraft.
//!
//! This crate is internal: its API may change in any release.

use futures::future::BoxFuture;

pub mod disk;
pub mod file_disk;
pub mod log;
pub mod lost_file;
pub mod marker_file;
pub mod memory_disk;
mod redb_file;
pub mod reserve;
pub mod scratch_file;
pub mod segment;
pub mod skips;
pub mod state;

pub use redb_file::compact;

/// Identity of a data directory. Both redb files contain it, and each start compares them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Identity {
    /// Random id of the cluster; zeros until the node belongs to one.
    pub cluster: [u8; 16],
    /// The configured node id.
    pub node: u64,
    /// Random id of the data directory.
    pub incarnation: [u8; 16],
}

/// Term and index of a log entry. The first entry has index 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogPosition {
    pub term: u64,
    pub index: u64,
}

/// Tells the state store which log entries are durable. The store must not write the effects of an
/// entry to its file before the entry itself is durable.
///
/// Each write to the log, a truncation too, gets the next *sequence number*. Unlike a log index, this number never goes
/// back.
pub trait LogDurability: std::fmt::Debug + Send + Sync {
    /// Returns the sequence number of the newest write that was queued.
    fn newest_sequence(&self) -> u64;

    /// Waits until every write up to `sequence` is durable. Cancel-safe.
    ///
    /// # Errors
    /// If the log failed. Nothing becomes durable any more.
    fn wait_durable(&self, sequence: u64) -> BoxFuture<'_, std::io::Result<()>>;

    /// Returns the index after the last durable entry, or `None` if there is no real log.
    fn durable_end(&self) -> Option<u64> {
        None
    }
}

/// Stands in for the log of a state store whose flushes wait for nothing, as when a backup is replayed.
#[derive(Debug)]
pub struct NoLog;

impl LogDurability for NoLog {
    fn newest_sequence(&self) -> u64 {
        0
    }

    fn wait_durable(&self, _sequence: u64) -> BoxFuture<'_, std::io::Result<()>> {
        Box::pin(async { Ok(()) })
    }
}
