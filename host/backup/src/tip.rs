//! The end of a timeline, and the check that a cluster has the same history.
//!
//! The id of the cluster, an index and a term prove nothing: all three repeat after disks were put back. But each
//! entry with operations has a random seed, so two histories that share such an entry share all before it.

use quorate_core::entry::Entry;
use quorate_storage::log::{EntryKind, LogEntry};
use quorate_storage::segment::{CommittedEntry, FULL_BYTES, LogPart, Segment};
use serde::{Deserialize, Serialize};

use crate::copier::Source;
use crate::error::{Error, Result};
use crate::names::ClusterId;

/// The last entry with operations, and the entries after it.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Tip {
    pub(crate) first: u64,
    pub(crate) last: u64,
    /// Term of the last entry.
    pub(crate) term: u64,
    /// Replicated time after the last entry. Some entries have no time, or an earlier one.
    pub(crate) time_us: u64,
    /// Hash of the entries from `first` to `last`.
    pub(crate) digest: [u8; 32],
}

/// The answer of a cluster to a request for the entries after a tip.
pub(crate) enum Continuation {
    /// The cluster has the tip, and these entries follow it. With `is_full`, more are waiting.
    Entries {
        segment: Segment,
        is_full: bool,
    },
    /// The cluster has the tip. With `is_complete`, its leader has nothing later.
    Nothing {
        is_complete: bool,
    },
    /// No node that answers has applied the tip.
    Behind,
    Purged,
    /// The cluster has other entries at these indexes.
    Diverged,
}

impl Tip {
    /// Returns a tip without entries, which every history confirms.
    pub(crate) fn after(index: u64, time_us: u64) -> Self {
        Self { first: index + 1, last: index, term: 0, time_us, digest: [0; 32] }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.first > self.last
    }

    pub(crate) fn extended(mut self, entries: &[CommittedEntry]) -> Self {
        let start = entries.iter().rposition(|it| it.entry.kind == EntryKind::Normal);
        if let Some(start) = start {
            (self.first, self.digest) = (entries[start].entry.position.index, [0; 32]);
        }
        for CommittedEntry { entry, .. } in &entries[start.unwrap_or(0)..] {
            let mut bytes = self.digest.to_vec();
            entry.encode(&mut bytes);
            self.digest = blake3::hash(&bytes).into();
            (self.last, self.term) = (entry.position.index, entry.position.term);
        }
        let times = entries.iter().map(|it| time_of(&it.entry));
        Self { time_us: times.fold(self.time_us, u64::max), ..self }
    }

    /// Asks for the entries of the tip again, together with those after it.
    pub(crate) async fn follow(
        self,
        source: &dyn Source,
        cluster: ClusterId,
    ) -> Result<Continuation> {
        let mut theirs = Self::after(self.first.saturating_sub(1), 0);
        loop {
            let from = theirs.last + 1;
            let mut segment = match source.log(cluster, from).await? {
                LogPart::Entries(segment) => segment,
                LogPart::Purged => return Ok(Continuation::Purged),
                _ if from <= self.last => return Ok(Continuation::Behind),
                part => {
                    return Ok(Continuation::Nothing { is_complete: matches!(part, LogPart::End) });
                }
            };
            if (segment.cluster, segment.first()) != (cluster.0, from) {
                let text = format!("a node sent other entries than those from {from}");
                return Err(Error::Cluster(text));
            }
            let bytes: usize = segment.entries.iter().map(|it| it.entry.encoded_bytes()).sum();
            let known = segment.entries.partition_point(|it| it.entry.position.index <= self.last);
            theirs = theirs.extended(&segment.entries[..known]);
            if theirs.last == self.last && theirs.digest != self.digest {
                return Ok(Continuation::Diverged);
            }
            segment.entries.drain(..known);
            if !segment.entries.is_empty() {
                return Ok(Continuation::Entries { segment, is_full: bytes >= FULL_BYTES });
            }
        }
    }
}

/// Returns the time that the leader gave an entry, or 0 if the entry has none.
pub(crate) fn time_of(entry: &LogEntry) -> u64 {
    let decoded = (entry.kind == EntryKind::Normal).then(|| Entry::decode(&entry.content));
    decoded.and_then(Result::ok).map_or(0, |entry| entry.time_us)
}
