//! The objects of one cluster, and the entries that can be restored from them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use crate::error::{Error, Result};
use crate::names::{ClusterId, Name, SegmentName, SnapshotName, Upload};
use crate::store::Store;

/// Segments may overlap, because two copiers may run.
#[derive(Debug, Clone, Default)]
pub struct Catalog {
    /// With their lengths in bytes.
    pub(crate) segments: BTreeMap<SegmentName, u64>,
    /// With their lengths in bytes. Includes the parts of unfinished uploads.
    pub(crate) parts: BTreeMap<(Upload, u64), u64>,
    pub(crate) snapshots: BTreeSet<SnapshotName>,
    /// Snapshots that were complete, with the number of a part that is missing now. They restore nothing.
    pub(crate) broken: BTreeMap<SnapshotName, u64>,
}

/// A snapshot and the entries that follow it without a gap. The state at each of them can be restored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Span {
    /// Index of the first snapshot.
    pub first: u64,
    pub last: u64,
    /// Replicated times, in microseconds since the Unix epoch.
    pub from_us: u64,
    pub to_us: u64,
    pub snapshots: u64,
    pub bytes: u64,
}

impl Catalog {
    /// Lists the objects of all clusters. Ignores objects with other names.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn list(store: &dyn Store) -> Result<BTreeMap<ClusterId, Self>> {
        let mut catalogs = BTreeMap::<ClusterId, Self>::new();
        let mut add = |path: &str, bytes| {
            if let Some((cluster, name)) = Name::parse(path) {
                catalogs.entry(cluster).or_default().add(name, bytes);
            }
        };
        store.list(&mut add).await.map_err(|error| Error::store("list", "the archive", error))?;
        catalogs.values_mut().for_each(Self::find_broken);
        Ok(catalogs)
    }

    fn find_broken(&mut self) {
        self.snapshots.retain(|snapshot| {
            let is_missing = |number: &u64| !self.parts.contains_key(&(snapshot.upload, *number));
            let missing = (0..snapshot.parts).find(is_missing);
            self.broken.extend(missing.map(|number| (*snapshot, number)));
            missing.is_none()
        });
    }

    /// Returns a missing part of the newest snapshot.
    pub(crate) fn missing_part(&self) -> Option<Name> {
        let (broken, number) = self.broken.last_key_value()?;
        let is_newest =
            self.snapshots.last().is_none_or(|it| it.upload.index < broken.upload.index);
        is_newest.then_some(Name::Part(broken.upload, *number))
    }

    pub(crate) fn add(&mut self, name: Name, bytes: u64) {
        match name {
            Name::Segment(segment) => drop(self.segments.insert(segment, bytes)),
            Name::Part(upload, number) => drop(self.parts.insert((upload, number), bytes)),
            Name::Snapshot(snapshot) => drop(self.snapshots.insert(snapshot)),
        }
    }

    pub(crate) fn remove(&mut self, name: Name) {
        match name {
            Name::Segment(segment) => drop(self.segments.remove(&segment)),
            Name::Part(upload, number) => drop(self.parts.remove(&(upload, number))),
            Name::Snapshot(snapshot) => {
                self.snapshots.remove(&snapshot);
                self.broken.remove(&snapshot);
            }
        }
    }

    /// Returns the spans, oldest first.
    pub fn spans(&self) -> Vec<Span> {
        let mut spans: Vec<Span> = Vec::new();
        let mut segments = self.segments.iter().peekable();
        for snapshot in &self.snapshots {
            let (index, time_us) = (snapshot.upload.index, snapshot.time_us);
            let (first, last, from_us, to_us) = (index, index, time_us, time_us);
            let new = Span { first, last, from_us, to_us, snapshots: 0, bytes: 0 };
            let mut span = spans.pop_if(|span| index <= span.last).unwrap_or(new);
            span.to_us = span.to_us.max(time_us);
            span.snapshots += 1;
            span.bytes += self.bytes_of(snapshot);
            while let Some((segment, bytes)) = segments.next_if(|it| it.0.first <= span.last + 1) {
                span.last = span.last.max(segment.last);
                span.to_us = span.to_us.max(segment.time_us);
                span.bytes += bytes;
            }
            spans.push(span);
        }
        spans
    }

    /// Returns the entries between the spans. If segments follow the last span, the entries from there to the
    /// end are a gap too: they cannot be restored.
    pub fn gaps(&self) -> Vec<RangeInclusive<u64>> {
        let spans = self.spans();
        let end = self.segments.keys().map(|segment| segment.last + 1).max();
        let ends = spans.iter().skip(1).map(|span| span.first).chain(end);
        let gaps = spans.iter().zip(ends).enumerate().filter_map(|(number, (span, end))| {
            // The entry of a snapshot is missing even if the state before it can be restored.
            let last = if number + 1 < spans.len() { end } else { end - 1 };
            (span.last < last).then(|| span.last + 1..=last)
        });
        gaps.collect()
    }

    pub(crate) fn bytes_of(&self, snapshot: &SnapshotName) -> u64 {
        let parts = self.parts.range((snapshot.upload, 0)..(snapshot.upload, snapshot.parts));
        parts.map(|(_, bytes)| bytes).sum()
    }

    /// Returns the segments that have entries after `index`, by their first entry.
    pub(crate) fn segments_after(&self, index: u64) -> impl Iterator<Item = (SegmentName, u64)> {
        let segments = self.segments.iter().map(|(segment, bytes)| (*segment, *bytes));
        segments.filter(move |(segment, _)| segment.last > index)
    }

    /// Returns the objects that are needed only for states before the snapshot at `index`. Deleting them in
    /// this order never leaves a snapshot without its parts or its log.
    pub(crate) fn before(&self, index: u64) -> Vec<Name> {
        let snapshots =
            self.snapshots.iter().chain(self.broken.keys()).filter(|it| it.upload.index < index);
        let parts = self.parts.keys().filter(|(upload, _)| upload.index < index);
        let segments = self.segments.keys().filter(|it| it.last <= index);
        (snapshots.copied().map(Name::Snapshot))
            .chain(parts.map(|(upload, number)| Name::Part(*upload, *number)))
            .chain(segments.copied().map(Name::Segment))
            .collect()
    }
}
