//! Deletes the objects of a backup archive that the *retention*, the time for which old states are kept, no longer
//! needs. `upkeep.rs` calls this periodically. All changes go through the [`Ledger`], the copier's view of the archive.
//!
//! Each timeline (one history of the data) keeps one snapshot from before the retention period, its *base*, and
//! everything after it. Older objects are obsolete. An old timeline is deleted as a whole once a later one is as old as
//! the retention.

use super::ledger::{Expiry, Ledger};
use crate::error::Result;
use crate::names::{FENCE, Name, TimelineId, Upload};

/// A base that comes after every object, so that all of them are obsolete.
const AFTER_ALL_OBJECTS: Upload = Upload { index: u64::MAX, id: 0 };

/// Deletes the obsolete objects of all timelines. `current` is being copied, and never expires as a whole.
pub(super) async fn delete_obsolete(ledger: &Ledger<'_>, current: TimelineId) -> Result<()> {
    let timelines = ledger.contents().timelines();
    for timeline in timelines {
        let is_expired = timeline != current && ledger.contents().is_expired(timeline);
        if is_expired {
            delete_timeline(ledger, timeline).await?;
        } else if let Some(base) = oldest_snapshot_to_keep(ledger, timeline) {
            delete_before(ledger, timeline, base).await?;
        }
    }
    Ok(())
}

/// Applies two limits, of which the stricter wins: the retention, and the maximum number of snapshots. Returns `None`
/// if neither limit is reached.
fn oldest_snapshot_to_keep(ledger: &Ledger<'_>, timeline: TimelineId) -> Option<Upload> {
    let contents = ledger.contents();
    let by_age = contents.base(timeline);
    let mut snapshots = contents.catalog(timeline).snapshots.iter();
    let oldest_allowed = snapshots.nth_back(ledger.copier.policy.snapshots_max - 1);
    let by_count = oldest_allowed.map(|snapshot| snapshot.upload);
    // The later snapshot is the stricter limit, because everything before it is deleted.
    by_age.max(by_count)
}

async fn delete_before(ledger: &Ledger<'_>, timeline: TimelineId, base: Upload) -> Result<()> {
    let obsolete = objects_before(ledger, timeline, base);
    // The archive's record has a *promise* for each timeline, which lists the states that can be restored. Readers
    // report a missing state as a loss. So remove the obsolete states from the record before their objects are deleted.
    let first_promised = ledger.contents().promise(timeline).first;
    if first_promised.is_some_and(|first| first < base.index) {
        ledger.expire(timeline, Expiry::Before(base.index)).await?;
    }
    delete_objects(ledger, timeline, obsolete).await
}

async fn delete_timeline(ledger: &Ledger<'_>, timeline: TimelineId) -> Result<()> {
    let mut obsolete = objects_before(ledger, timeline, AFTER_ALL_OBJECTS);
    // The first timeline of a cluster may have a fence, an empty object that only release 0.1.2 reads. The catalog, the
    // list of the timeline's objects, leaves it out, so add it here.
    if timeline.number == 1 {
        obsolete.push(FENCE);
    }
    delete_objects(ledger, timeline, obsolete).await?;
    ledger.expire(timeline, Expiry::WholeTimeline).await
}

/// Returns the objects that only states before `base` need. Includes damaged segments, which the catalog leaves out.
fn objects_before(ledger: &Ledger<'_>, timeline: TimelineId, base: Upload) -> Vec<Name> {
    let contents = ledger.contents();
    // A copier compares the timeline's last entry with the cluster's log, by a digest, the *tip*. If the record has no
    // tip from the base on, the segment with the base's own entry must stay for that. Otherwise that segment goes too:
    // in an idle cluster, it would keep deleted data forever.
    let tip = contents.promise(timeline).tip;
    let has_digest = tip.is_some_and(|tip| !tip.is_empty() && tip.last >= base.index);
    let first_needed = if has_digest { base.index + 1 } else { base.index };

    let mut names = contents.catalog(timeline).before(base, first_needed);
    for name in ledger.damaged(timeline) {
        if let Name::Segment(segment) = name
            && segment.last < first_needed
        {
            names.push(name);
        }
    }
    names
}

/// Deletes the snapshots first, so that an interruption leaves no snapshot without its parts or its log.
async fn delete_objects(ledger: &Ledger<'_>, timeline: TimelineId, names: Vec<Name>) -> Result<()> {
    if !names.is_empty() {
        tracing::info!(%timeline, objects = names.len(), "deleting what the retention does not need");
    }
    let (snapshots, parts_and_segments): (Vec<_>, Vec<_>) =
        names.into_iter().partition(|name| matches!(name, Name::Snapshot(_)));
    for snapshot in snapshots {
        ledger.delete(timeline, snapshot).await?;
    }
    ledger.delete_all(timeline, parts_and_segments).await
}
