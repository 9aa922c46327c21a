//! Reads the objects of one cluster, and finds entries by their time.

use bytes::Bytes;
use quorate_core::entry::Entry;
use quorate_node::rfc3339;
use quorate_storage::log::{EntryKind, LogEntry};
use quorate_storage::segment::Segment;

use crate::catalog::{Catalog, Span};
use crate::error::{Error, Result};
use crate::names::{ClusterId, Name, SegmentName, SnapshotName};
use crate::store::Store;

/// The archive of one cluster, as it was when it was listed.
#[derive(Debug)]
pub struct Archive<'a> {
    pub store: &'a dyn Store,
    pub cluster: ClusterId,
    pub catalog: Catalog,
}

impl Archive<'_> {
    /// Returns the newest span.
    ///
    /// # Errors
    /// If there is no snapshot, or if entries after the newest one are missing.
    pub fn newest(&self) -> Result<Span> {
        let span = self.catalog.spans().pop().ok_or_else(|| self.without_snapshot())?;
        match self.catalog.segments_after(span.last).next() {
            Some((segment, _)) => Err(self.missing_before(segment, span.last + 1)),
            None => Ok(span),
        }
    }

    /// Returns the last entry whose time is not after `time_us`.
    ///
    /// # Errors
    /// If the time is outside the spans, where unknown entries may precede it.
    pub async fn entry_at(&self, time_us: u64) -> Result<u64> {
        let spans = self.catalog.spans();
        let span = spans.iter().rfind(|span| (span.from_us..=span.to_us).contains(&time_us));
        let span = span.ok_or_else(|| self.lacks(&rfc3339(time_us)))?;
        let mut segments = self.catalog.segments_after(span.first);
        let found = segments.find(|(it, _)| it.first <= span.last && it.time_us > time_us);
        let Some((name, _)) = found else { return Ok(span.last) };
        let entries = self.segment(name).await?.entries;
        let later = entries.iter().find(|it| time_of(&it.entry) > time_us);
        let later = later.map_or(name.last, |it| it.entry.position.index);
        Ok(later.saturating_sub(1).max(span.first))
    }

    /// Returns the parts of the spans that come after `time_us`, as the entry before each part and its last one.
    pub(crate) async fn since(&self, time_us: u64) -> Result<Vec<(u64, u64)>> {
        self.newest()?;
        let mut parts = Vec::new();
        let spans = self.catalog.spans();
        let earlier = spans.iter().rfind(|span| span.to_us <= time_us);
        for span in spans.iter().filter(|span| span.to_us > time_us) {
            if let Some(earlier) = earlier.filter(|_| parts.is_empty() && span.from_us > time_us) {
                // The time is in a gap. An empty part before it shows this.
                parts.push((earlier.last, earlier.last));
            }
            let is_whole = span.from_us > time_us;
            let before = if is_whole { span.first } else { self.entry_at(time_us).await? };
            parts.push((before, span.last));
        }
        Ok(parts)
    }

    /// Returns the snapshot from which the state at `index` is rebuilt.
    pub(crate) fn snapshot_for(&self, index: u64) -> Result<SnapshotName> {
        let spans = self.catalog.spans();
        let snapshot = self.catalog.snapshots.iter().rfind(|it| it.upload.index <= index);
        if let Some(snapshot) = snapshot
            && spans.iter().any(|span| (span.first..=span.last).contains(&index))
        {
            return Ok(*snapshot);
        }
        if spans.last().is_none_or(|span| span.last < index) {
            self.newest()?;
        }
        Err(self.lacks(&format!("entry {index}")))
    }

    pub(crate) async fn segment(&self, name: SegmentName) -> Result<Segment> {
        let damaged = |problem: String| self.damaged(Name::Segment(name), problem);
        let bytes = self.read(Name::Segment(name)).await?;
        let segment = Segment::decode(&bytes).map_err(|error| damaged(error.to_string()))?;
        if segment.cluster != self.cluster.0 {
            return Err(damaged(format!("it belongs to cluster {}", ClusterId(segment.cluster))));
        }
        let (first, last) = (segment.first(), segment.last());
        if (first, last) != (name.first, name.last) {
            return Err(damaged(format!("it has the entries {first} to {last}")));
        }
        Ok(segment)
    }

    pub(crate) async fn read(&self, name: Name) -> Result<Bytes> {
        let path = name.path(self.cluster);
        let read = self.store.get(&path).await.map_err(|error| Error::store("read", &path, error));
        read?.ok_or_else(|| self.damaged(name, "it is missing"))
    }

    pub(crate) fn damaged(&self, name: Name, problem: impl std::fmt::Display) -> Error {
        Error::damaged(name.path(self.cluster), problem)
    }

    fn missing_before(&self, next: SegmentName, first: u64) -> Error {
        let (last, next) = (next.first - 1, Name::Segment(next).path(self.cluster));
        let problem = format!("the entries {first} to {last} are missing, before {next}");
        Error::damaged(format!("{}/log/{first:020}-*", self.cluster), problem)
    }

    fn without_snapshot(&self) -> Error {
        match self.catalog.missing_part() {
            Some(part) => self.damaged(part, "it is missing"),
            None => {
                Error::Incomplete(format!("{}/snapshots has no complete snapshot", self.cluster))
            }
        }
    }

    fn lacks(&self, what: &str) -> Error {
        let describe = |span: &Span| {
            let (from, to) = (rfc3339(span.from_us), rfc3339(span.to_us));
            format!("\n  entries {} to {}, from {from} to {to}", span.first, span.last)
        };
        match self.catalog.spans().iter().map(describe).collect::<String>() {
            spans if spans.is_empty() => self.without_snapshot(),
            spans => {
                Error::Incomplete(format!("the archive lacks the state at {what}; it has{spans}"))
            }
        }
    }
}

/// Returns the time that the leader gave an entry, or 0 if the entry has none.
pub(crate) fn time_of(entry: &LogEntry) -> u64 {
    let decoded = (entry.kind == EntryKind::Normal).then(|| Entry::decode(&entry.content));
    decoded.and_then(Result::ok).map_or(0, |entry| entry.time_us)
}
