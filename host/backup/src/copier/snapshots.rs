//! Decides when a snapshot is due, and copies it.

use std::time::Duration;

use quorate_core::keys;
use quorate_core::records::{Record as _, StateMeta};
use quorate_core::snapshot::{SnapshotDecoder, checked_payload};

use super::SourceSnapshot;
use super::ledger::Ledger;
use super::log::LogCopy;
use crate::error::{Error, Result};
use crate::names::{ClusterId, Name, SnapshotName, TimelineId, Upload};
use crate::object::{FULL_OBJECT_BYTES, Frame, Object};

const DAY_US: u64 = 24 * 3_600_000_000;
/// Pauses while a snapshot waits for the log.
const POLL_PAUSES: (Duration, Duration) = (Duration::from_millis(10), Duration::from_secs(1));

pub(super) fn is_due(ledger: &Ledger<'_>, log: &LogCopy<'_>) -> bool {
    let (contents, copier) = (ledger.contents(), ledger.copier);
    let catalog = contents.catalog(log.timeline);
    let (Some(snapshot), Some(span)) = (catalog.snapshots.last(), catalog.spans().pop()) else {
        return true;
    };
    let Some((tip, _)) = log.confirmed.get() else { return log.is_broken.get() };
    let interval_us = contents.promise(log.timeline).keep_us.unwrap_or(DAY_US).min(DAY_US);
    // The time of an idle cluster stands still, so the time of the upload counts too.
    let is_recent =
        |it: &SnapshotName| it.upload.id.abs_diff(copier.driver.wall_us()) < interval_us;
    let log_bytes: u64 = catalog.segments_after(snapshot.upload.index).map(|it| it.1).sum();
    log.is_broken.get()
        || span.last < tip.last
        || catalog.missing_part().is_some()
        || span.to_us.saturating_sub(snapshot.time_us) >= interval_us
        || !catalog.snapshots.iter().any(is_recent)
        || log_bytes > copier.policy.log_bytes_max.max(catalog.bytes_of(snapshot))
}

pub(super) async fn copy(ledger: &Ledger<'_>, log: &LogCopy<'_>) -> Result<()> {
    let (driver, timeline) = (ledger.copier.driver, log.timeline);
    let missing = ledger.contents().catalog(timeline).missing_part();
    if let Some(part) = missing {
        ledger.copier.note_failure(&Error::missing(part.path(timeline)));
    }
    let snapshot = ledger.copier.source.begin_snapshot().await?;
    let id = driver.wall_us() ^ u64::from(u16::from_be_bytes(driver.random()));
    let (upload, began) = (Upload { index: snapshot.index(), id }, driver.now());
    log.restart.set(Some((upload.index, began)));
    log.wake.notify_one();
    let copying = async {
        let name = copy_parts(ledger, timeline, &*snapshot, upload).await?;
        // The snapshot belongs to this timeline if the log reaches its entry while its node keeps running.
        let (mut pause, pause_max) = POLL_PAUSES;
        loop {
            let reached = log.reached(upload.index, began);
            snapshot.chunks().await?;
            if let Some(tip) = reached {
                return Ok::<_, Error>((name, tip));
            }
            driver.sleep(pause).await;
            pause = (2 * pause).min(pause_max);
        }
    };
    let copied = copying.await;
    log.restart.set(None);
    snapshot.end().await;
    if copied.is_err() {
        abandon(ledger, timeline, upload).await;
    }
    let (name, tip) = copied?;
    ledger.put(timeline, Name::Snapshot(name), None).await?;
    ledger.confirm(tip, None);
    tracing::info!(index = upload.index, "copied a snapshot");
    ledger.save().await
}

async fn copy_parts(
    ledger: &Ledger<'_>,
    timeline: TimelineId,
    snapshot: &dyn SourceSnapshot,
    upload: Upload,
) -> Result<SnapshotName> {
    let chunks = snapshot.chunks().await?;
    let (mut name, mut part) = (SnapshotName { upload, parts: 0, time_us: 0 }, Object::default());
    for number in 0..chunks {
        let chunk = snapshot.chunk(number).await?;
        let wrong = || Error::Cluster(format!("a node sent a wrong chunk {number} of a snapshot"));
        checked_payload(number, &chunk).ok_or_else(wrong)?;
        if number == 0 {
            name.time_us = time_of_snapshot(&chunk, timeline.cluster).ok_or_else(wrong)?;
        }
        part.frames.extend(ledger.seal(timeline, vec![Frame::plain(number, chunk)]).await?);
        let bytes: u64 = part.frames.iter().map(|frame| frame.bytes.len() as u64).sum();
        if bytes >= FULL_OBJECT_BYTES || number + 1 == chunks {
            let part = std::mem::take(&mut part);
            ledger.put(timeline, Name::Part(upload, name.parts), Some(part)).await?;
            name.parts += 1;
        }
    }
    Ok(name)
}

/// Returns `None` if the snapshot belongs to another cluster, or has no data yet.
fn time_of_snapshot(first_chunk: &[u8], cluster: ClusterId) -> Option<u64> {
    let (mut decoder, header) = SnapshotDecoder::open(first_chunk).ok()?;
    let record = decoder.next_record().ok()??;
    let meta = StateMeta::from_bytes(&record.value).ok()?;
    (header.cluster == cluster.0 && record.key == keys::META).then_some(meta.time_us)
}

/// Deletes the parts of a failed upload. Those that stay expire later.
async fn abandon(ledger: &Ledger<'_>, timeline: TimelineId, upload: Upload) {
    let parts =
        ledger.contents().catalog(timeline).parts.range((upload, 0)..(upload, u64::MAX)).count();
    for number in 0..parts as u64 {
        if ledger.delete(timeline, Name::Part(upload, number)).await.is_err() {
            break;
        }
    }
}
