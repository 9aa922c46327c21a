//! Reads the log of a timeline in order. Fetches segments in parallel, and takes an entry from whichever sound
//! segment has it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use futures::future::join_all;
use quorate_storage::segment::Segment;

use crate::archive::Archive;
use crate::catalog::chain;
use crate::contents::Contents;
use crate::error::{Error, Result};
use crate::names::{Name, SegmentName};
use crate::object::{FULL_OBJECT_BYTES, Frame};
use crate::store::PARALLEL_REQUESTS;

#[derive(Debug)]
pub(crate) struct LogReader<'a> {
    archive: &'a Archive<'a>,
    /// The last entry that was returned.
    index: u64,
    /// The segments that may still be needed.
    segments: BTreeMap<SegmentName, u64>,
    unusable: BTreeSet<SegmentName>,
    /// The next frames. An error stands for all frames of its segment.
    fetched: VecDeque<(SegmentName, Result<Frame>)>,
}

impl<'a> LogReader<'a> {
    pub(crate) fn after(archive: &'a Archive<'a>, index: u64) -> Self {
        let segments = archive.catalog.segments_after(index).collect();
        Self { archive, index, segments, unusable: BTreeSet::new(), fetched: VecDeque::new() }
    }

    /// Returns the next entries with the name of their object, or `None` at the end of the span.
    pub(crate) async fn next(&mut self) -> Result<Option<(SegmentName, Segment)>> {
        let mut damage: Vec<Error> = Vec::new();
        loop {
            if self.fetched.is_empty() {
                self.fetch().await;
            }
            let Some((name, frame)) = self.fetched.pop_front() else {
                return damage.into_iter().next().map_or(Ok(None), |error| Err(self.at_end(error)));
            };
            if frame.as_ref().is_ok_and(|frame| frame.last <= self.index) {
                continue;
            }
            match frame.and_then(|frame| self.decode(name, &frame)) {
                Ok(segment) => {
                    damage.retain(|error| !error.is_missing());
                    damage.into_iter().for_each(|error| self.archive.pass_over(error));
                    self.index = segment.last();
                    return Ok(Some((name, segment)));
                }
                Err(error @ Error::Damaged { .. }) => {
                    if error.is_missing() {
                        // A copier may have merged it since the archive was listed.
                        let contents = Contents::read(self.archive.store).await?;
                        let catalog = contents.catalog(self.archive.timeline);
                        self.segments = catalog.segments_after(self.index).collect();
                    }
                    self.unusable.insert(name);
                    self.segments.retain(|name, _| !self.unusable.contains(name));
                    self.fetched.clear();
                    damage.push(error);
                }
                Err(error) => return Err(error),
            }
        }
    }

    async fn fetch(&mut self) {
        while self.segments.first_key_value().is_some_and(|(name, _)| name.last <= self.index) {
            self.segments.pop_first();
        }
        let (archive, mut total) = (self.archive, 0_u64);
        let names = chain(&self.segments, self.index).take(PARALLEL_REQUESTS).take_while(|it| {
            total += it.1;
            total - it.1 < 2 * FULL_OBJECT_BYTES
        });
        let reads =
            names.map(|(name, _)| async move { (name, archive.read(Name::Segment(name)).await) });
        for (name, object) in join_all(reads).await {
            match object {
                Ok(object) if object.frames.last().is_some_and(|it| it.last == name.last) => {
                    self.fetched.extend(object.frames.into_iter().map(|frame| (name, Ok(frame))));
                }
                Ok(_) => {
                    let error = archive.damaged(Name::Segment(name), "it lacks its last entry");
                    self.fetched.push_back((name, Err(error)));
                }
                Err(error) => self.fetched.push_back((name, Err(error))),
            }
        }
    }

    /// Returns the entries of a frame that are new.
    fn decode(&self, name: SegmentName, frame: &Frame) -> Result<Segment> {
        let (archive, name) = (self.archive, Name::Segment(name));
        let segment = Segment::decode(&archive.open(name, frame)?);
        let mut segment = segment.map_err(|error| archive.damaged(name, error))?;
        let (first, last) = (segment.first(), segment.last());
        if first > self.index + 1 || last != frame.last {
            return Err(archive.damaged(name, format!("it has the entries {first} to {last}")));
        }
        segment.entries.retain(|it| it.entry.position.index > self.index);
        Ok(segment)
    }

    /// Adds to an error how far the log is sound.
    fn at_end(&self, error: Error) -> Error {
        let Error::Damaged { object, problem } = error else { return error };
        Error::damaged(object, format!("{problem}; the log is sound up to entry {}", self.index))
    }
}
