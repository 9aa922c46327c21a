//! Reads the objects of one timeline, and finds entries by their time.

use std::cell::RefCell;
use std::time::Duration;

use bytes::Bytes;

use crate::catalog::{Catalog, Span};
use crate::contents::Contents;
use crate::error::{Error, Result};
use crate::log_reader::LogReader;
use crate::names::{Name, SnapshotName, TimelineId};
use crate::object::{Frame, Keys, Object};
use crate::store::Store;
use crate::time::{Moment, show};
use crate::tip::time_of;

/// A timeline of an archive, at the moment of the listing.
#[derive(Debug)]
pub struct Archive<'a> {
    pub timeline: TimelineId,
    pub catalog: &'a Catalog,
    pub(crate) store: &'a dyn Store,
    pub(crate) keys: &'a Keys,
    pub(crate) contents: &'a Contents,
    pub(crate) passed_over: RefCell<Vec<Error>>,
}

impl Archive<'_> {
    /// Returns the newest span.
    ///
    /// # Errors
    /// If there is no snapshot, or if entries after the newest one are missing.
    pub fn newest(&self) -> Result<Span> {
        let span = self.catalog.spans().pop().ok_or_else(|| self.without_snapshot())?;
        let (last, end) = (span.last, self.contents.end(self.timeline).unwrap_or(0));
        if end <= last {
            return Ok(span);
        }
        let next = self.catalog.segments_after(last).next();
        let (first, end) = (last + 1, next.map_or(end, |(segment, _)| segment.first - 1));
        Err(Error::damaged(
            format!("{}/log/{first:020}-*", self.timeline.directory()),
            format!("the entries {first} to {end} are missing; entry {last} can be restored"),
        ))
    }

    /// Returns the time up to which a span lacks no command. An idle cluster may write no entry for days.
    pub fn complete_until(&self, span: &Span) -> u64 {
        let promise = self.contents.promise(self.timeline);
        let is_last = self.contents.end(self.timeline) == Some(span.last);
        span.to_us.max(if is_last { promise.complete_us } else { 0 })
    }

    /// Returns the recorded retention.
    pub fn keep(&self) -> Option<Duration> {
        self.contents.promise(self.timeline).keep_us.map(Duration::from_micros)
    }

    /// Returns the term and the index of the last entry of the newest span, as far as a segment has it.
    ///
    /// # Errors
    /// If this segment cannot be read.
    pub async fn last_position(&self) -> Result<Option<(u64, u64)>> {
        let Some(span) = self.catalog.spans().pop() else { return Ok(None) };
        let Some(name) = self.catalog.segments.keys().rfind(|it| it.last == span.last) else {
            return Ok(Some((0, span.last)));
        };
        Ok(self.read(Name::Segment(*name)).await?.tip.map(|tip| (tip.term, tip.last)))
    }

    /// Returns the errors of damaged objects that replays could do without.
    pub fn take_passed_over(&self) -> Vec<Error> {
        self.passed_over.take()
    }

    pub(crate) fn pass_over(&self, error: Error) {
        self.passed_over.borrow_mut().push(error);
    }

    pub(crate) fn span_at(&self, moment: &Moment) -> Option<Span> {
        let has =
            |it: &Span| it.from_us <= *moment.end() && *moment.start() <= self.complete_until(it);
        self.catalog.spans().into_iter().rfind(has)
    }

    /// Returns the last entry whose time is not after `moment`.
    ///
    /// # Errors
    /// If the time is outside the spans, where unknown entries may precede it.
    pub async fn entry_at(&self, moment: &Moment) -> Result<u64> {
        Ok(self.locate(moment).await?.0)
    }

    /// Like [`Archive::entry_at`]. Also returns the replicated time after this entry.
    pub(crate) async fn locate(&self, moment: &Moment) -> Result<(u64, u64)> {
        let span = self.span_at(moment).ok_or_else(|| self.lacks(&show(*moment.start())))?;
        let segments = self.catalog.segments_after(span.first).map(|(name, _)| name);
        let earlier =
            segments.take_while(|it| it.last <= span.last && it.time_us < *moment.start());
        let mut found =
            earlier.map(|it| (it.last, it.time_us)).fold((span.first, span.from_us), Ord::max);
        let mut log = LogReader::after(self, found.0);
        while let Some((_, segment)) = log.next().await? {
            for entry in segment.entries.iter().map(|it| &it.entry) {
                match time_of(entry) {
                    // The first entry of a leader has no time, and must not take that of the entry before.
                    0 => {}
                    // As in `core`, the time advances even if that of the entry is behind.
                    time_us if time_us.max(found.1 + 1) > *moment.end() => return Ok(found),
                    time_us => found = (entry.position.index, time_us.max(found.1 + 1)),
                }
            }
        }
        Ok(found)
    }

    /// Returns the parts of the spans from `time_us` on, as the entry before each part and its last one.
    pub(crate) async fn since(&self, time_us: u64) -> Result<Vec<(u64, u64)>> {
        self.newest()?;
        let mut parts = Vec::new();
        let spans = self.catalog.spans();
        let earlier = spans.iter().rfind(|span| span.to_us < time_us);
        for span in spans.iter().filter(|span| span.to_us >= time_us) {
            if let Some(earlier) = earlier.filter(|_| parts.is_empty() && span.from_us > time_us) {
                // The time is in a gap. An empty part before it shows this.
                parts.push((earlier.last, earlier.last));
            }
            let before = match time_us.checked_sub(1).filter(|before| *before >= span.from_us) {
                Some(before) => self.entry_at(&(before..=before)).await?,
                None => span.first,
            };
            parts.push((before, span.last));
        }
        Ok(parts)
    }

    /// Returns the snapshots from which the state at `index` can be rebuilt, newest first. There is at least one.
    pub(crate) fn snapshots_for(&self, index: u64) -> Result<Vec<SnapshotName>> {
        let spans = self.catalog.spans();
        if let Some(span) = spans.iter().find(|span| (span.first..=span.last).contains(&index)) {
            let snapshots = self.catalog.snapshots.iter().rev().copied();
            return Ok(snapshots
                .filter(|it| (span.first..=index).contains(&it.upload.index))
                .collect());
        }
        if spans.last().is_none_or(|span| span.last < index) {
            self.newest()?;
        }
        Err(self.lacks(&format!("entry {index}")))
    }

    pub(crate) async fn read(&self, name: Name) -> Result<Object> {
        Object::read(self.store, self.timeline, name).await
    }

    pub(crate) fn open(&self, name: Name, frame: &Frame) -> Result<Bytes> {
        frame.open(self.keys, &name.path(self.timeline))
    }

    pub(crate) fn damaged(&self, name: Name, problem: impl std::fmt::Display) -> Error {
        Error::damaged(name.path(self.timeline), problem)
    }

    fn without_snapshot(&self) -> Error {
        match self.catalog.missing_part() {
            Some(part) => Error::missing(part.path(self.timeline)),
            None => {
                Error::Incomplete(format!("timeline {} has no complete snapshot", self.timeline))
            }
        }
    }

    fn lacks(&self, what: &str) -> Error {
        let describe = |span: &Span| {
            let (from, to) = (show(span.from_us), show(self.complete_until(span)));
            format!("\n  entries {} to {}, from {from} to {to}", span.first, span.last)
        };
        match self.catalog.spans().iter().map(describe).collect::<String>() {
            spans if spans.is_empty() => self.without_snapshot(),
            spans => Error::Incomplete(format!(
                "the archive lacks the state at {what}; in timeline {}, it has{spans}",
                self.timeline
            )),
        }
    }
}
