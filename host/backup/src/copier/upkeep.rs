//! Keeps an archive small: deletes what the retention does not need, and merges old segments.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use quorate_runtime::drive::Instant;

use super::ledger::Ledger;
use crate::catalog::Catalog;
use crate::error::Result;
use crate::names::{FENCE, Name, SegmentName, TimelineId, Upload};
use crate::object::{FULL_OBJECT_BYTES, Object};
use crate::store::{self, PARALLEL_REQUESTS};

/// Segments are merged if they end in the same hour, once this hour is over.
const HOUR_US: u64 = 3_600_000_000;
/// Limits the time for which merging delays a snapshot.
const MERGES_PER_REVIEW: usize = 24;

pub(super) struct Upkeep<'a> {
    ledger: &'a Ledger<'a>,
    timeline: TimelineId,
    tidied_at: Option<Instant>,
    /// Merged segments, each with the moment at which it was first seen. Their sources stay for one more review.
    /// So a running listing finds either the sources or the merged segment.
    covers: BTreeMap<SegmentName, Instant>,
}

impl<'a> Upkeep<'a> {
    pub(super) fn new(ledger: &'a Ledger<'a>, timeline: TimelineId) -> Self {
        Self { ledger, timeline, tidied_at: None, covers: BTreeMap::new() }
    }

    /// Lists the archive again if that is due, or if it seems emptied or replaced by another disk.
    pub(super) async fn look(&self) -> Result<()> {
        let (ledger, copier) = (self.ledger, self.ledger.copier);
        let newest = ledger.contents().catalog(self.timeline).snapshots.last().copied();
        let is_gone = match newest.map(|it| Name::Snapshot(it).path(self.timeline)) {
            Some(path) => store::get(copier.store, &path).await?.is_none(),
            None => false,
        };
        if is_gone || copier.since(ledger.listed_at.get()) >= copier.policy.review_interval {
            ledger.refresh().await?;
        }
        Ok(())
    }

    /// Makes the next [`Upkeep::tidy`] due.
    pub(super) fn hurry(&mut self) {
        self.tidied_at = None;
    }

    pub(super) async fn tidy(&mut self) -> Result<()> {
        let (ledger, copier) = (self.ledger, self.ledger.copier);
        if self.tidied_at.is_some_and(|at| copier.since(at) < copier.policy.review_interval) {
            return Ok(());
        }
        // After a failure, do not delay snapshots by trying again at once.
        self.tidied_at = Some(copier.driver.now());
        // Another copier may have changed the retention, or have deleted a snapshot that this one would keep.
        if copier.since(ledger.listed_at.get()) > copier.policy.interval {
            ledger.refresh().await?;
        }
        let timelines = ledger.contents().timelines();
        for timeline in timelines {
            self.prune(timeline).await?;
        }
        ledger.publish();
        self.delete_covered().await?;
        let groups = groups(ledger.contents().catalog(self.timeline));
        for group in groups.into_iter().take(MERGES_PER_REVIEW) {
            self.merge(&group).await?;
        }
        Ok(())
    }

    async fn prune(&self, timeline: TimelineId) -> Result<()> {
        const END: Upload = Upload { index: u64::MAX, id: 0 };
        let ledger = self.ledger;
        let (base, mut old, is_promised) = {
            let contents = ledger.contents();
            let catalog = contents.catalog(timeline);
            let surplus = catalog.snapshots.iter().nth_back(ledger.copier.policy.snapshots_max - 1);
            let is_expired = timeline != self.timeline && contents.is_expired(timeline);
            let base = contents.base(timeline).max(surplus.map(|it| it.upload));
            let Some(base) = base.max(is_expired.then_some(END)) else { return Ok(()) };
            let first = contents.promise(timeline).first;
            (base, catalog.before(base), first.is_some_and(|first| first < base.index))
        };
        let is_old = |name: &Name| matches!(name, Name::Segment(it) if it.last < base.index);
        old.extend(ledger.damaged(timeline).into_iter().filter(is_old));
        if base == END {
            old.extend((timeline.number == 1).then_some(FENCE));
        } else if is_promised {
            ledger.expire(timeline, Some(base.index)).await?;
        }
        if !old.is_empty() {
            tracing::info!(%timeline, objects = old.len(), "deleting what the retention does not need");
        }
        let (snapshots, rest): (Vec<_>, _) =
            old.into_iter().partition(|it| matches!(it, Name::Snapshot(_)));
        for name in snapshots {
            ledger.delete(timeline, name).await?;
        }
        self.delete_all(timeline, rest).await?;
        if base == END {
            ledger.expire(timeline, None).await?;
        }
        Ok(())
    }

    async fn delete_all(&self, timeline: TimelineId, names: Vec<Name>) -> Result<()> {
        let deletions = names.into_iter().map(|name| self.ledger.delete(timeline, name));
        stream::iter(deletions).buffer_unordered(PARALLEL_REQUESTS).try_collect().await
    }

    /// Deletes segments whose entries are all in a larger one, after it has read this one back.
    async fn delete_covered(&mut self) -> Result<()> {
        let (ledger, copier) = (self.ledger, self.ledger.copier);
        let covered = covered(ledger.contents().catalog(self.timeline));
        self.covers.retain(|cover, _| covered.contains_key(cover));
        for (cover, names) in covered {
            let seen_at = *self.covers.entry(cover).or_insert_with(|| copier.driver.now());
            if copier.since(seen_at) >= copier.policy.review_interval / 2
                && ledger.read(self.timeline, Name::Segment(cover)).await?.is_some()
            {
                self.delete_all(self.timeline, names.into_iter().map(Name::Segment).collect())
                    .await?;
            }
        }
        Ok(())
    }

    /// Writes one segment with the frames of several. This needs no key.
    async fn merge(&mut self, group: &[SegmentName]) -> Result<()> {
        let (ledger, timeline) = (self.ledger, self.timeline);
        let reads = group.iter().map(|name| ledger.read(timeline, Name::Segment(*name)));
        let objects: Vec<_> = stream::iter(reads).buffered(PARALLEL_REQUESTS).try_collect().await?;
        let Some(objects) = objects.into_iter().collect::<Option<Vec<_>>>() else { return Ok(()) };
        let mut merged = Object::default();
        for object in objects {
            let end = merged.tip.map_or(0, |tip| tip.last);
            merged.frames.extend(object.frames.into_iter().filter(|frame| frame.last > end));
            merged.tip = object.tip;
        }
        merged.frames = ledger.seal(timeline, merged.frames).await?;
        let name = SegmentName { first: group[0].first, ..group[group.len() - 1] };
        ledger.put(timeline, Name::Segment(name), Some(merged)).await?;
        self.covers.insert(name, ledger.copier.driver.now());
        Ok(())
    }
}

/// Returns the segments that contain others, each with these others. No segment is on both sides.
fn covered(catalog: &Catalog) -> BTreeMap<SegmentName, Vec<SegmentName>> {
    let mut names: Vec<_> = catalog.segments.keys().copied().collect();
    names.sort_by_key(|name| (name.first, std::cmp::Reverse(name.last)));
    let (mut covered, mut cover) = (BTreeMap::<_, Vec<_>>::new(), None::<SegmentName>);
    for name in names {
        match cover.filter(|cover| cover.last >= name.last) {
            Some(cover) => covered.entry(cover).or_default().push(name),
            None => cover = Some(name),
        }
    }
    covered
}

/// Returns the runs of segments to merge, oldest first.
fn groups(catalog: &Catalog) -> Vec<Vec<SegmentName>> {
    let hour = |name: &SegmentName| name.time_us / HOUR_US;
    let present = catalog.segments.keys().map(hour).max().unwrap_or(0);
    let covered: BTreeSet<_> = covered(catalog).into_values().flatten().collect();
    let old = catalog.segments.iter().filter(|it| hour(it.0) < present && !covered.contains(it.0));
    let (mut groups, mut total) = (Vec::<Vec<SegmentName>>::new(), 0_u64);
    for (name, bytes) in old {
        total += bytes;
        let follows = |last: &SegmentName| hour(last) == hour(name) && name.first <= last.last + 1;
        match groups.last_mut().filter(|it| it.last().is_some_and(follows)) {
            Some(group) if total <= FULL_OBJECT_BYTES => group.push(*name),
            _ => {
                groups.push(vec![*name]);
                total = *bytes;
            }
        }
    }
    groups.retain(|group| group.len() > 1);
    groups
}
