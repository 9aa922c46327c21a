//! All timelines of an archive, held against its record. Copiers and readers judge an archive by these rules.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::LazyLock;

use serde::{Deserialize, Serialize};

use crate::catalog::Catalog;
use crate::error::{Error, Result};
use crate::names::{FENCE, Name, TimelineId, Upload};
use crate::record::{self, ACCEPTED, Promise, RECORD, Record};
use crate::store::Store;

#[derive(Debug, Default)]
pub(crate) struct Contents {
    pub(crate) catalogs: BTreeMap<TimelineId, Catalog>,
    pub(crate) record: Record,
    /// Set if the record is damaged, or is missing although a copier has written one.
    pub(crate) record_damage: Option<Error>,
    accepted: Vec<Loss>,
}

/// Entries that the archive should have, and cannot restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    pub timeline: TimelineId,
    pub first: u64,
    pub last: u64,
    /// An operator knows of the loss, so it raises no alarm.
    #[serde(skip)]
    pub is_accepted: bool,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { timeline, first, last, .. } = self;
        write!(f, "timeline {timeline} lacks the entries {first} to {last}")
    }
}

impl Contents {
    /// Reads the record, and then the names of all objects. So the list has all that the record promises.
    pub(crate) async fn read(store: &dyn Store) -> Result<Self> {
        let (mut contents, mut has_accepted) = (Self::default(), false);
        match record::load(store, RECORD).await {
            Ok(record) => contents.record = record,
            Err(error @ Error::Damaged { .. }) => contents.record_damage = Some(error),
            Err(error) => return Err(error),
        }
        let mut add = |path: &str, bytes| match Name::parse(path) {
            Some((_, FENCE)) => {}
            Some((timeline, name)) => {
                contents.catalogs.entry(timeline).or_default().add(name, bytes)
            }
            None => has_accepted |= path == ACCEPTED,
        };
        store.list(&mut add).await.map_err(|error| Error::store("list", "the archive", error))?;
        contents.catalogs.values_mut().for_each(Catalog::find_broken);
        let mut snapshots = contents.catalogs.values().flat_map(|catalog| &catalog.snapshots);
        let is_format_1 = snapshots.all(|snapshot| snapshot.upload.id <= u64::from(u32::MAX));
        contents.record_damage.take_if(|error| error.is_missing() && is_format_1);
        if has_accepted {
            // If this fails, the losses raise their alarm again.
            contents.accepted = record::load(store, ACCEPTED).await.unwrap_or_default();
        }
        Ok(contents)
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
        let recorded = self.record.timelines.keys().filter(|it| !self.catalogs.contains_key(*it));
        let mut timelines: Vec<_> = self.catalogs.keys().chain(recorded).copied().collect();
        timelines.sort_by_cached_key(|timeline| (self.period(*timeline).1, *timeline));
        timelines
    }

    /// Returns true if the timeline could be restored at some time.
    pub(crate) fn has_begun(&self, timeline: TimelineId) -> bool {
        self.promise(timeline).first.is_some() || !self.catalog(timeline).snapshots.is_empty()
    }

    /// Returns the time in which the timeline was copied. Until that is recorded, its objects tell.
    pub(crate) fn period(&self, timeline: TimelineId) -> (u64, u64) {
        let (promise, catalog) = (self.promise(timeline), self.catalog(timeline));
        if promise.since_us > 0 {
            return (promise.since_us, promise.until_us);
        }
        // A restored cluster begins with a time from the past. In format 2, the id is the time of the upload.
        let times = catalog.snapshots.iter().map(|it| it.time_us.max(it.upload.id));
        let last = times.clone().chain(catalog.segments.keys().map(|it| it.time_us)).max();
        (times.min().unwrap_or(0), last.unwrap_or(0))
    }

    /// Returns the promises of the timelines that began after this one had ended.
    fn successors(&self, timeline: TimelineId) -> impl Iterator<Item = &Promise> {
        let (_, until_us) = self.period(timeline);
        self.record.timelines.values().filter(move |other| other.since_us > until_us)
    }

    /// Returns the oldest snapshot that the retention needs.
    pub(crate) fn base(&self, timeline: TimelineId) -> Option<Upload> {
        let keeps = self.successors(timeline).filter_map(|successor| successor.keep_us);
        let keep_us = keeps.fold(self.promise(timeline).keep_us?, u64::max);
        self.catalog(timeline).base_for(self.record.clock_us.checked_sub(keep_us)?)
    }

    /// Returns true if a successor has covered the whole retention. Until then, an operator may find that the
    /// wrong state was restored, however old it is.
    pub(crate) fn is_expired(&self, timeline: TimelineId) -> bool {
        let keeps = self.successors(timeline).filter_map(|successor| successor.keep_us);
        let keep_us = keeps.chain(self.promise(timeline).keep_us).max().unwrap_or(u64::MAX);
        let age = |successor: &Promise| self.record.clock_us.saturating_sub(successor.since_us);
        self.successors(timeline).any(|it| it.keep_us.is_some() && age(it) >= keep_us)
    }

    /// Returns the last entry that the timeline has, or had.
    pub(crate) fn end(&self, timeline: TimelineId) -> Option<u64> {
        self.catalog(timeline).end().max(self.promise(timeline).tip.map(|tip| tip.last))
    }

    /// Returns all that is missing, unless the retention explains it.
    pub(crate) fn losses(&self) -> Vec<Loss> {
        let mut losses = Vec::new();
        for timeline in self.timelines().into_iter().filter(|it| !self.is_expired(*it)) {
            let catalog = self.catalog(timeline);
            let oldest = catalog.snapshots.first().map(|snapshot| snapshot.upload.index);
            let Some(first) = self.promise(timeline).first.or(oldest) else { continue };
            let first = first.max(self.base(timeline).map_or(0, |base| base.index));
            for gap in catalog.gaps(first..=self.end(timeline).unwrap_or(0).max(first)) {
                let (first, last) = gap.into_inner();
                let covers =
                    |it: &Loss| it.timeline == timeline && it.first <= first && last <= it.last;
                let is_accepted = self.accepted.iter().any(covers);
                losses.push(Loss { timeline, first, last, is_accepted });
            }
        }
        losses
    }
}
