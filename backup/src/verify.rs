//! Proves that an archive can be restored, by replaying it.

use crate::archive::Archive;
use crate::error::{Error, Result};
use crate::names::Name;
use crate::replay::Replay;
use crate::scratch::Host;

/// The entries that were replayed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Verified {
    pub first: u64,
    pub last: u64,
    /// Time of the last entry.
    pub time_us: u64,
    /// The last entry whose hash was compared with the cluster's.
    pub hash_checked: u64,
    pub snapshots: u64,
}

/// Installs the newest snapshot, or each one, and replays the log after it.
///
/// # Errors
/// If an object is damaged or missing. With `is_all`, also if there is a gap.
pub async fn verify(archive: &Archive<'_>, host: &dyn Host, is_all: bool) -> Result<Verified> {
    let (newest, spans) = (archive.newest()?, archive.catalog.spans());
    let any = archive.catalog.broken.first_key_value().filter(|_| is_all);
    let any = any.map(|(snapshot, number)| Name::Part(snapshot.upload, *number));
    if let Some(part) = archive.catalog.missing_part().or(any) {
        return Err(archive.damaged(part, "it is missing"));
    }
    let (last, time_us) = (newest.last, newest.to_us);
    let mut verified = Verified { first: last, last, time_us, hash_checked: 0, snapshots: 0 };
    let count = if is_all { usize::MAX } else { 1 };
    for snapshot in archive.catalog.snapshots.iter().rev().take(count) {
        let index = snapshot.upload.index;
        let end = spans.iter().rfind(|span| span.first <= index).map_or(index, |span| span.last);
        let mut replay = Replay::open(archive, host, *snapshot).await?;
        replay.run_to(end.min(verified.first)).await?;
        verified.hash_checked = verified.hash_checked.max(replay.check_rest().await?);
        verified.first = index;
        verified.snapshots += 1;
    }
    if is_all && let Some(gap) = archive.catalog.gaps().first() {
        let (cluster, first, last) = (archive.cluster, gap.start(), gap.end());
        return Err(Error::Incomplete(format!(
            "{cluster}/log lacks the entries {first} to {last}"
        )));
    }
    Ok(verified)
}
