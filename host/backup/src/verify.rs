//! Proves that an archive can be restored, by replaying it.

use std::collections::BTreeSet;

use futures::{StreamExt as _, TryStreamExt as _};

use crate::archive::Archive;
use crate::catalog::chain;
use crate::error::{Error, Result};
use crate::names::{Name, SnapshotName, TimelineId};
use crate::reader::Reader;
use crate::replay::Replay;
use crate::scratch::Host;

/// Objects of up to 17 MiB that are read at the same time.
const PARALLEL_OBJECTS: usize = 8;

#[derive(Debug, Clone, Copy)]
pub struct Scope {
    /// Check every snapshot of every timeline with its log, and not only the newest one.
    pub is_all: bool,
    /// Without a replay, only the checksums of the objects are checked. This needs no key.
    pub replays: bool,
}

/// The entries that were checked in the current timeline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Verified {
    pub timeline: TimelineId,
    pub first: u64,
    pub last: u64,
    /// Times of these entries.
    pub from_us: u64,
    pub time_us: u64,
    /// The archive lacks no command up to this time.
    pub complete_us: u64,
    /// The last entry whose hash was compared with the cluster's.
    pub hash_checked: u64,
    pub snapshots: u64,
}

/// Installs the newest snapshot, or each one, and replays the log after it.
///
/// # Errors
/// If an object is damaged, or if the archive lacks anything that it promises.
pub async fn verify(reader: &Reader<'_>, host: &dyn Host, scope: Scope) -> Result<Verified> {
    let current = reader.current()?;
    current.newest()?;
    let verified = verify_timeline(reader, &current, host, scope).await?;
    let others =
        reader.timelines().into_iter().filter(|it| scope.is_all && *it != current.timeline);
    for timeline in others {
        verify_timeline(reader, &reader.archive(timeline), host, scope).await?;
    }
    // A replay may take hours.
    reader.reopen().await?.check_promises()?;
    verified.ok_or_else(|| Error::Incomplete("the archive has changed; try again".to_owned()))
}

/// Returns `None` if there is no snapshot.
async fn verify_timeline(
    reader: &Reader<'_>,
    archive: &Archive<'_>,
    host: &dyn Host,
    scope: Scope,
) -> Result<Option<Verified>> {
    let (timeline, catalog, spans) = (archive.timeline, archive.catalog, archive.catalog.spans());
    let any = catalog.broken.first_key_value().filter(|_| scope.is_all);
    let any = any.map(|(snapshot, number)| Name::Part(snapshot.upload, *number));
    if let Some(part) = catalog.missing_part().or(any) {
        return Err(Error::missing(part.path(timeline)));
    }
    let Some(newest) = spans.last() else { return Ok(None) };
    let mut verified = Verified {
        timeline,
        first: newest.last,
        last: newest.last,
        from_us: newest.to_us,
        time_us: newest.to_us,
        complete_us: archive.complete_until(newest),
        hash_checked: 0,
        snapshots: 0,
    };
    let count = if scope.is_all { usize::MAX } else { 1 };
    for snapshot in catalog.snapshots.iter().rev().take(count) {
        let index = snapshot.upload.index;
        let end = spans.iter().rfind(|span| span.first <= index).map_or(index, |span| span.last);
        match check(archive, host, scope, *snapshot, end.min(verified.first)).await {
            Ok(hash_checked) => verified.hash_checked = verified.hash_checked.max(hash_checked),
            Err(error) => {
                let fresh = reader.reopen().await?;
                if fresh.archive(timeline).catalog.snapshots.contains(snapshot) {
                    return Err(error);
                }
                // The snapshot was deleted meanwhile. The promises show if that was right.
                continue;
            }
        }
        (verified.first, verified.from_us) = (index, snapshot.time_us);
        verified.snapshots += 1;
    }
    Ok(Some(verified).filter(|verified| verified.snapshots > 0))
}

/// Checks a snapshot, and every segment with an entry between it and `end`. Returns the last entry with a checked
/// hash.
async fn check(
    archive: &Archive<'_>,
    host: &dyn Host,
    scope: Scope,
    snapshot: SnapshotName,
    end: u64,
) -> Result<u64> {
    let (index, mut hash_checked) = (snapshot.upload.index, 0);
    let segments = archive.catalog.segments_after(index).map(|(name, _)| name);
    let mut unread: BTreeSet<_> = segments.take_while(|name| name.first <= end).collect();
    let mut parts = 0..snapshot.parts;
    if scope.replays {
        let mut replay = Replay::open(archive, host, snapshot).await?;
        replay.run_to(end).await?;
        hash_checked = replay.finish().await?;
        archive.take_passed_over().into_iter().next().map_or(Ok(()), Err)?;
        for (name, _) in chain(&archive.catalog.segments, index).take_while(|it| it.0.last <= end) {
            unread.remove(&name);
        }
        parts = 0..0;
    }
    let parts = parts.map(|number| Name::Part(snapshot.upload, number));
    let reads = parts.chain(unread.into_iter().map(Name::Segment)).map(|name| async move {
        match archive.read(name).await {
            // A copier may have merged it. If not, the promises show the loss.
            Err(error) if error.is_missing() && matches!(name, Name::Segment(_)) => Ok(()),
            read => read.map(drop),
        }
    });
    futures::stream::iter(reads).buffered(PARALLEL_OBJECTS).try_collect::<()>().await?;
    Ok(hash_checked)
}
