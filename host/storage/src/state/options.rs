//! Sizes and intervals of the state store, with their defaults.

use std::borrow::Cow;
use std::time::Duration;

use super::stream::CHUNK_BYTES_MAX;

#[derive(Debug, Clone)]
pub struct Options {
    /// Size of the memtable, in bytes, at which it is flushed.
    pub flush_bytes: usize,
    /// Age of the oldest change in the memtable at which it is flushed.
    pub flush_interval: Duration,
    /// Size of both memtables at which [`StateStore::wait_for_capacity`] waits.
    ///
    /// [`StateStore::wait_for_capacity`]: super::StateStore::wait_for_capacity
    pub unflushed_bytes_max: usize,
    /// Page cache of redb, in bytes. The operating system caches the rest of the file.
    pub cache_bytes: usize,
    /// An unread snapshot expires after this time. Its view of the file makes the file grow.
    pub snapshot_view_age_max: Duration,
    /// A spooled snapshot expires after this time.
    pub spool_age_max: Duration,
    /// Free disk space that a spool leaves for the log and the state.
    pub spool_free_bytes_min: u64,
    /// Time in which an interrupted transfer of a snapshot can be resumed.
    pub resume_window: Duration,
    /// Read rate of the scrub. Must not be 0.
    pub scrub_bytes_per_second: u64,
    /// Length of the chunks of a snapshot, except the last one. At most [`CHUNK_BYTES_MAX`], and
    /// the same on all nodes.
    ///
    /// [`CHUNK_BYTES_MAX`]: super::CHUNK_BYTES_MAX
    pub chunk_bytes: usize,
    /// A failpoint for tests: a value is written wrong if it, or its key, contains this text. The
    /// checksum matches the wrong value. Has no effect in release builds.
    pub wrong_value_at: Option<Vec<u8>>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            flush_bytes: 48 << 20,
            flush_interval: Duration::from_secs(5),
            unflushed_bytes_max: 128 << 20,
            cache_bytes: 32 << 20,
            snapshot_view_age_max: Duration::from_secs(60),
            spool_age_max: Duration::from_secs(3600),
            spool_free_bytes_min: 256 << 20,
            resume_window: Duration::from_secs(60),
            scrub_bytes_per_second: 4 << 20,
            chunk_bytes: CHUNK_BYTES_MAX,
            wrong_value_at: None,
        }
    }
}

impl Options {
    /// Returns the bytes to write for a value. Only the failpoint changes them.
    pub(super) fn stored<'a>(&self, key: &[u8], value: &'a [u8]) -> Cow<'a, [u8]> {
        let text = self.wrong_value_at.as_deref().filter(|text| !text.is_empty());
        let Some(text) = text.filter(|_| cfg!(debug_assertions)) else {
            return Cow::Borrowed(value);
        };
        let has_text = |bytes: &[u8]| bytes.windows(text.len()).any(|window| window == text);
        let mut wrong = value.to_vec();
        if (has_text(key) || has_text(value))
            && let Some(last) = wrong.last_mut()
        {
            *last ^= 1;
        }
        Cow::Owned(wrong)
    }
}
