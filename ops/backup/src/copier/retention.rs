//! Deletes old objects from a backup archive, which holds snapshots (stored in *parts*) and *segments* of the log.
//!
//! The *retention* says how far back a restore must reach, for example seven days. With snapshots that are 12, 8 and 3
//! days old, the state of seven days ago needs the second snapshot and the log after it. This snapshot is the *base*,
//! and the objects before it are deleted.
//!
//! Each timeline (one history of the data) has its own base. An old timeline is deleted as a whole once a later one has
//! existed for those seven days.

use std::collections::BTreeMap;

use quorate_runtime::drive::Instant;

use super::ledger::{Expiry, Ledger};
use crate::error::Result;
use crate::names::{FENCE, Name, TimelineId, Upload};

/// An [`Upload`] identifies a snapshot. This made-up one comes after every object, so as a base it keeps nothing.
const AFTER_ALL_OBJECTS: Upload = Upload { index: u64::MAX, id: 0 };
/// A first upload is abandoned if its objects stay the same for this many review intervals. With the usual interval of
/// 10 minutes, that is twice the hour for which a node offers a snapshot.
const REVIEWS_BEFORE_ABANDONED: u32 = 12;

/// Watches the timelines that have no snapshot yet.
///
/// The archive does not record when such a timeline was copied, so it can look older than all others, and expired. But
/// another copier may be uploading its first snapshot right now, as after a restore.
#[derive(Default)]
pub(super) struct FirstUploads(BTreeMap<TimelineId, FirstUpload>);

struct FirstUpload {
    objects: Vec<Name>,
    unchanged_since: Instant,
}

impl FirstUploads {
    /// Looks at the timeline, and returns true if its first upload may still be running.
    fn may_be_running(&mut self, ledger: &Ledger<'_>, timeline: TimelineId) -> bool {
        let previous = self.0.remove(&timeline);
        if ledger.contents().has_begun(timeline) {
            return false;
        }
        let copier = ledger.copier;
        let objects = objects_before(ledger, timeline, AFTER_ALL_OBJECTS);
        let unchanged_since = match previous {
            Some(previous) if previous.objects == objects => previous.unchanged_since,
            _ => copier.driver.now(),
        };
        let patience = copier.policy.review_interval * REVIEWS_BEFORE_ABANDONED;
        if copier.since(unchanged_since) >= patience {
            return false;
        }
        self.0.insert(timeline, FirstUpload { objects, unchanged_since });
        true
    }
}

/// Deletes the obsolete objects of all timelines. `current` is being copied, and never expires as a whole.
/// `ledger` knows the contents of the archive, and makes all changes to it.
pub(super) async fn delete_obsolete(
    ledger: &Ledger<'_>,
    current: TimelineId,
    first_uploads: &mut FirstUploads,
) -> Result<()> {
    let timelines = ledger.contents().timelines();
    for timeline in timelines {
        if first_uploads.may_be_running(ledger, timeline) {
            continue;
        }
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
    // The archive has a record that *promises* a range of log indexes whose states can be restored. Shorten this range
    // before deleting the objects, or a reader of the archive would report them as lost.
    let first_promised = ledger.contents().promise(timeline).first;
    if first_promised.is_some_and(|first| first < base.index) {
        ledger.expire(timeline, Expiry::Before(base.index)).await?;
    }
    delete_objects(ledger, timeline, obsolete).await
}

async fn delete_timeline(ledger: &Ledger<'_>, timeline: TimelineId) -> Result<()> {
    let mut obsolete = objects_before(ledger, timeline, AFTER_ALL_OBJECTS);
    // The first timeline of a cluster may have a fence, an empty object of an older release. The catalog, the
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
    // If the base is at entry 100, a restore needs only the entries from 101 on. So a segment that ends at 100 should
    // be deleted. Otherwise an idle cluster's archive would keep its commands forever, even if their data was deleted.
    //
    // But 100 may be the archive's last entry, which the backup compares with the cluster's log before it continues.
    // So keep that segment unless the archive's record has a digest of the last entries (`tip`) to compare instead.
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
