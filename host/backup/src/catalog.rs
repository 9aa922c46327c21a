//! The objects of one timeline, and the entries that can be restored from them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use crate::names::{Name, SegmentName, SnapshotName, Upload};

/// Segments may overlap, because two copiers may run, and because merged ones are deleted later.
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
    /// Sorts the snapshots into those that have all their parts, and the others.
    pub(crate) fn find_broken(&mut self) {
        self.snapshots.extend(std::mem::take(&mut self.broken).into_keys());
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
        let is_newest = self.snapshots.last().is_none_or(|it| it.upload < broken.upload);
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

    /// Returns the index of the last entry that any object has.
    pub(crate) fn end(&self) -> Option<u64> {
        let snapshots = self.snapshots.iter().map(|snapshot| snapshot.upload.index);
        self.segments.keys().map(|segment| segment.last).chain(snapshots).max()
    }

    /// Returns the entries in `promised` that cannot be restored. A gap includes the entry of the snapshot after
    /// it, which is missing even though its state can be restored.
    pub(crate) fn gaps(&self, promised: RangeInclusive<u64>) -> Vec<RangeInclusive<u64>> {
        let (mut gaps, mut next) = (Vec::new(), *promised.start());
        for span in self.spans().iter().filter(|span| span.last >= *promised.start()) {
            if span.first > *promised.start() {
                gaps.push(next..=span.first);
            }
            next = span.last + 1;
        }
        gaps.extend(Some(next..=*promised.end()).filter(|rest| !rest.is_empty()));
        gaps
    }

    /// Returns the newest snapshot that is not later than `time_us`. Later states need nothing before it.
    pub(crate) fn base_for(&self, time_us: u64) -> Option<Upload> {
        self.snapshots.iter().rfind(|it| it.time_us <= time_us).map(|it| it.upload)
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

    /// Returns the objects that are needed only for states before the snapshot `base`. Deleting them in
    /// this order never leaves a snapshot without its parts or its log.
    pub(crate) fn before(&self, base: Upload) -> Vec<Name> {
        let snapshots = self.snapshots.iter().chain(self.broken.keys());
        let parts = self.parts.keys().filter(|(upload, _)| *upload < base);
        // The entry of the snapshot stays, because the cluster may have to confirm it.
        let segments = self.segments.keys().filter(|it| it.last < base.index);
        (snapshots.filter(|it| it.upload < base).copied().map(Name::Snapshot))
            .chain(parts.map(|(upload, number)| Name::Part(*upload, *number)))
            .chain(segments.copied().map(Name::Segment))
            .collect()
    }
}

/// Returns the fewest segments that have the entries after `index`, up to the first gap, with their lengths.
pub(crate) fn chain(
    segments: &BTreeMap<SegmentName, u64>,
    mut index: u64,
) -> impl Iterator<Item = (SegmentName, u64)> {
    let mut segments = segments.iter().peekable();
    std::iter::from_fn(move || {
        let next = index + 1;
        let candidates = std::iter::from_fn(|| segments.next_if(|it| it.0.first <= next));
        let (name, bytes) = candidates.max_by_key(|it| it.0.last).filter(|it| it.0.last >= next)?;
        index = name.last;
        Some((*name, *bytes))
    })
}
