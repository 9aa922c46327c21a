//! Compares what a backup archive has with what it should have, to find lost entries and objects that may be deleted.
//!
//! A *copier* (the process `quorate backup run`) writes the log to the archive. Each history of the log is a
//! *timeline*, and is described twice:
//!
//! - Its *catalog* lists the objects that exist: the parts of snapshots, and *segments*, which hold log entries.
//! - Its *promise* says what should exist: the range of entries to which the data can be restored. It also has the
//!   *retention* (`keep_us`), the time for which old states are kept.
//!
//! All promises are stored in one object of the archive, the *record*.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::LazyLock;

use serde::{Deserialize, Serialize};

use crate::catalog::Catalog;
use crate::error::{Error, Result, StoreAction};
use crate::names::{ClusterId, FENCE, Name, SegmentName, TimelineId, Upload};
use crate::record::{self, ACCEPTED, Promise, RECORD, Record};
use crate::store::Store;

/// A segment extends a recorded period by at most this long. The record is saved once a minute, so a later time comes
/// from a wrong clock.
const UNRECORDED_US_MAX: u64 = 90_000_000;

#[derive(Debug, Default)]
pub(crate) struct Contents {
    pub(crate) catalogs: BTreeMap<TimelineId, Catalog>,
    pub(crate) record: Record,
    /// Set if the record is damaged, or is missing although a copier has written one.
    pub(crate) record_damage: Option<Error>,
    /// The losses that an operator has accepted.
    accepted: Vec<Loss>,
}

/// The time during which a copier followed a timeline, in microseconds since the Unix epoch.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Period {
    pub(crate) since_us: u64,
    pub(crate) until_us: u64,
}

impl Period {
    pub(crate) fn contains(self, time_us: u64) -> bool {
        (self.since_us..self.until_us).contains(&time_us)
    }

    fn overlaps(self, other: Self) -> bool {
        other.since_us < self.until_us && self.since_us < other.until_us
    }
}

/// Entries that the archive should have, but cannot restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Loss {
    pub timeline: TimelineId,
    pub first: u64,
    pub last: u64,
    /// A snapshot has the state after the entry `last`, so this one state can be restored. Format 2 lacks the field,
    /// so its operator may have counted on that state.
    #[serde(default = "in_doubt")]
    ends_at_snapshot: bool,
    /// An operator knows of the loss, so it raises no alarm.
    #[serde(skip)]
    pub is_accepted: bool,
}

fn in_doubt() -> bool {
    true
}

impl Loss {
    /// Returns true if `other` lacks no entry and no state beyond those of this loss.
    fn contains(&self, other: &Self) -> bool {
        let has_all_entries = self.first <= other.first && other.last <= self.last;
        let snapshot_is_gone =
            other.last == self.last && self.ends_at_snapshot && !other.ends_at_snapshot;
        self.timeline == other.timeline && has_all_entries && !snapshot_is_gone
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { timeline, first, last, .. } = self;
        write!(f, "timeline {timeline} lacks the entries {first} to {last}")
    }
}

impl Contents {
    /// Reads the record, and then lists the objects. In this order, the listing has everything that the record
    /// promises, even while a copier is writing.
    pub(crate) async fn read(store: &dyn Store) -> Result<Self> {
        let mut contents = Self::default();
        match record::load(store, RECORD).await {
            Ok(record) => contents.record = record,
            Err(error @ Error::Damaged { .. }) => contents.record_damage = Some(error),
            Err(error) => return Err(error),
        }

        let mut has_accepted_losses = false;
        let mut add = |path: &str, bytes| match Name::parse(path) {
            // Ignore this object, which has no entries.
            Some((_, FENCE)) => {}
            Some((timeline, name)) => {
                contents.catalogs.entry(timeline).or_default().add(name, bytes)
            }
            // Of the other objects, only the list of accepted losses is of interest.
            None => has_accepted_losses |= path == ACCEPTED,
        };
        let listed = store.list(&mut add).await;
        listed.map_err(|error| Error::store(StoreAction::List, "the archive", error))?;
        // All parts are known now, so each catalog can set aside its snapshots that lack a part.
        contents.catalogs.values_mut().for_each(Catalog::find_broken);

        let lacks_record = contents.record_damage.as_ref().is_some_and(Error::is_missing);
        if lacks_record && contents.is_format_1() {
            // The first format of archives has no record, so nothing is damaged.
            contents.record_damage = None;
        }
        if has_accepted_losses {
            // If this fails, the losses raise their alarm again.
            contents.accepted = record::load(store, ACCEPTED).await.unwrap_or_default();
        }
        Ok(contents)
    }

    /// Returns true if no snapshot was written in a format after 1. This includes an empty archive.
    fn is_format_1(&self) -> bool {
        let mut snapshots = self.catalogs.values().flat_map(|catalog| &catalog.snapshots);
        // An *upload* is one attempt to store a snapshot. In format 1, its id is a random `u32`. Since then the id is a
        // time, which is larger.
        snapshots.all(|snapshot| snapshot.upload.id <= u64::from(u32::MAX))
    }

    pub(crate) fn catalog(&self, timeline: TimelineId) -> &Catalog {
        static EMPTY: LazyLock<Catalog> = LazyLock::new(Catalog::default);
        self.catalogs.get(&timeline).unwrap_or(&EMPTY)
    }

    pub(crate) fn promise(&self, timeline: TimelineId) -> &Promise {
        static NONE: LazyLock<Promise> = LazyLock::new(Promise::default);
        self.record.timelines.get(&timeline).unwrap_or(&NONE)
    }

    /// Returns the timelines that have objects or a promise, in the order in which they ended.
    pub(crate) fn timelines(&self) -> Vec<TimelineId> {
        let mut timelines: Vec<TimelineId> = self.catalogs.keys().copied().collect();
        for timeline in self.record.timelines.keys() {
            if !self.catalogs.contains_key(timeline) {
                timelines.push(*timeline);
            }
        }
        timelines.sort_by_cached_key(|timeline| (self.period(*timeline).until_us, *timeline));
        timelines
    }

    /// Returns true if the timeline has or had a snapshot, so that it could be restored at some time.
    pub(crate) fn has_begun(&self, timeline: TimelineId) -> bool {
        self.promise(timeline).first.is_some() || !self.catalog(timeline).snapshots.is_empty()
    }

    /// Returns the timelines that [have begun](Self::has_begun), in the order in which they ended.
    pub(crate) fn begun_timelines(&self) -> Vec<TimelineId> {
        let mut timelines = self.timelines();
        timelines.retain(|timeline| self.has_begun(*timeline));
        timelines
    }

    /// Returns the timeline that a copier followed last.
    pub(crate) fn last_copied(&self) -> Option<TimelineId> {
        self.begun_timelines().pop()
    }

    /// Returns the cluster's timeline with the highest number.
    pub(crate) fn newest_of(&self, cluster: ClusterId) -> Option<TimelineId> {
        self.timelines().into_iter().filter(|timeline| timeline.cluster == cluster).max()
    }

    /// Returns the recorded period of the timeline. If none is recorded yet, estimates it from the objects.
    pub(crate) fn period(&self, timeline: TimelineId) -> Period {
        let promise = self.promise(timeline);
        let catalog = self.catalog(timeline);
        if promise.since_us > 0 {
            // A segment after the recorded tip shows that the copier has gone on since it saved the record.
            let is_unrecorded =
                |segment: &SegmentName| promise.tip.is_some_and(|tip| tip.last < segment.last);
            let unrecorded = catalog.last_segment().filter(is_unrecorded);
            let written_us = unrecorded.map_or(0, |segment| segment.time_us);
            let until_us = written_us
                .clamp(promise.until_us, promise.until_us.saturating_add(UNRECORDED_US_MAX));
            return Period { since_us: promise.since_us, until_us };
        }
        // `snapshot.time_us` is the time of the data, which lies in the past if the cluster was restored. So use the
        // time of the upload if that is later. From format 2 on, `upload.id` is the time of the upload.
        let snapshot_times =
            catalog.snapshots.iter().map(|snapshot| snapshot.time_us.max(snapshot.upload.id));
        let segment_times = catalog.segments.keys().map(|segment| segment.time_us);
        Period {
            since_us: snapshot_times.clone().min().unwrap_or(0),
            until_us: snapshot_times.chain(segment_times).max().unwrap_or(0),
        }
    }

    /// Returns the other timelines that were copied during the recorded period of `timeline`.
    pub(crate) fn overlapping(&self, timeline: TimelineId) -> Vec<TimelineId> {
        if self.promise(timeline).since_us == 0 {
            return Vec::new();
        }
        let period = self.period(timeline);
        let mut others = self.begun_timelines();
        others.retain(|other| *other != timeline && self.period(*other).overlaps(period));
        others
    }

    /// Returns the earliest time at which the timeline's data is known to have existed.
    pub(crate) fn earliest_time_us(&self, timeline: TimelineId) -> u64 {
        match self.catalog(timeline).snapshots.first() {
            Some(oldest) => oldest.time_us,
            None => self.period(timeline).since_us,
        }
    }

    /// Returns the index of the last entry that was copied to the timeline, even if its object has been lost since.
    pub(crate) fn end(&self, timeline: TimelineId) -> Option<u64> {
        // The *tip* is the last entry that the cluster has confirmed to a copier.
        let promised_end = self.promise(timeline).tip.map(|tip| tip.last);
        self.catalog(timeline).end().max(promised_end)
    }

    /// Returns the promises of the *successors*: the timelines that began after `timeline` had ended.
    fn successors(&self, timeline: TimelineId) -> impl Iterator<Item = &Promise> {
        let ended_us = self.period(timeline).until_us;
        self.record.timelines.values().filter(move |other| other.since_us > ended_us)
    }

    /// Returns the longest retention among the timeline and its successors.
    fn longest_retention_us(&self, timeline: TimelineId) -> Option<u64> {
        let of_successors = self.successors(timeline).filter_map(|successor| successor.keep_us);
        of_successors.max().max(self.promise(timeline).keep_us)
    }

    /// Returns the *base*, the oldest snapshot that must be kept, or `None` if all objects must be kept. With a
    /// retention of seven days, the base is the newest snapshot that is at least seven days old.
    pub(crate) fn base(&self, timeline: TimelineId) -> Option<Upload> {
        // A timeline without a retention of its own keeps everything, even if a successor has one.
        let own_keep_us = self.promise(timeline).keep_us;
        let keep_us = own_keep_us.and_then(|_| self.longest_retention_us(timeline))?;
        // `clock_us` stands for the present. It jumps ahead only if the clocks of both the copier and the cluster do,
        // so one wrong clock cannot expire objects.
        let keep_since_us = self.record.clock_us.checked_sub(keep_us)?;
        self.catalog(timeline).base_for(keep_since_us)
    }

    /// Returns true if the whole timeline can be deleted, because a successor has existed for the longest retention.
    ///
    /// A successor comes from a restore. Waiting this long lets an operator notice that the wrong state was restored.
    /// A successor without a retention of its own does not count.
    pub(crate) fn is_expired(&self, timeline: TimelineId) -> bool {
        let Some(keep_us) = self.longest_retention_us(timeline) else { return false };
        self.successors(timeline).any(|successor| {
            let age_us = self.record.clock_us.saturating_sub(successor.since_us);
            successor.keep_us.is_some() && age_us >= keep_us
        })
    }

    /// Returns the entries whose states the timeline should be able to restore: those of its promise, without the ones
    /// that are too old for the retention.
    fn required_entries(&self, timeline: TimelineId) -> Option<RangeInclusive<u64>> {
        if self.is_expired(timeline) {
            return None;
        }
        let oldest_snapshot = self.catalog(timeline).start();
        let mut first = self.promise(timeline).first.or(oldest_snapshot)?;
        if let Some(base) = self.base(timeline) {
            first = first.max(base.index);
        }
        let last = self.end(timeline).unwrap_or(0).max(first);
        Some(first..=last)
    }

    /// Returns the entries that are missing, although they are promised and not too old for the retention.
    pub(crate) fn losses(&self) -> Vec<Loss> {
        let mut losses = Vec::new();
        for timeline in self.timelines() {
            let Some(required) = self.required_entries(timeline) else { continue };
            let catalog = self.catalog(timeline);
            for gap in catalog.gaps(required) {
                let (first, last) = gap.into_inner();
                let ends_at_snapshot = catalog.has_snapshot_at(last);
                let loss = Loss { timeline, first, last, ends_at_snapshot, is_accepted: false };
                let is_accepted = self.accepted.iter().any(|accepted| accepted.contains(&loss));
                losses.push(Loss { is_accepted, ..loss });
            }
        }
        losses
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loss_that_format_2_has_accepted_does_not_cover_the_snapshot_at_its_end() {
        let timeline = TimelineId::first(ClusterId([1; 16]));
        let json = serde_json::json!({"timeline": timeline, "first": 17, "last": 42});
        let accepted: Loss = serde_json::from_value(json).unwrap();
        assert!(accepted.contains(&Loss { ends_at_snapshot: true, ..accepted }));
        assert!(!accepted.contains(&Loss { ends_at_snapshot: false, ..accepted }));
    }
}
