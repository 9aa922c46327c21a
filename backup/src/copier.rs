//! Copies the log and snapshots of a running cluster to an archive, and deletes what is too old.
//!
//! The copier keeps nothing of its own. It lists the archive when it starts, and may be killed at any moment.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use quorate_core::keys;
use quorate_core::records::{Record as _, StateMeta};
use quorate_core::snapshot::{SnapshotDecoder, checked_payload};
use quorate_node::admin::LogPart;
use quorate_runtime::drive::{Driver, Instant};
use quorate_storage::segment::{FULL_BYTES, Segment};
use tokio::sync::watch;

use crate::archive::time_of;
use crate::catalog::Catalog;
use crate::error::{Error, Result};
use crate::names::{ClusterId, Name, SegmentName, SnapshotName, Upload};
use crate::store::Store;

const CHUNKS_PER_PART: u64 = 16;
const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(24 * 3600);
/// Interval in which the archive is listed again, and old objects are deleted.
const LIST_INTERVAL: Duration = Duration::from_secs(3600);
/// Longest pause if the store refuses a snapshot. Each attempt makes a node write a whole one.
const BACKOFF_MAX: Duration = Duration::from_secs(600);

/// The nodes of a cluster.
#[async_trait(?Send)]
pub trait Source {
    /// Looks for the nodes again, and returns the id of their cluster.
    async fn connect(&self) -> Result<ClusterId>;

    /// Gets entries from any node that has them.
    async fn log(&self, cluster: ClusterId, from: u64) -> Result<LogPart>;

    async fn begin_snapshot(&self) -> Result<Box<dyn SourceSnapshot>>;
}

/// A snapshot that a node has begun to write.
#[async_trait(?Send)]
pub trait SourceSnapshot {
    /// Index of the last entry in the snapshot.
    fn index(&self) -> u64;

    /// Waits until the snapshot is written, and returns the number of its chunks.
    async fn chunks(&self) -> Result<u64>;

    async fn chunk(&self, number: u64) -> Result<Bytes>;

    /// Lets the node delete the snapshot.
    async fn end(&self);
}

#[derive(Debug, Clone, Copy)]
pub struct Policy {
    /// Pause between two requests for new entries.
    pub interval: Duration,
    /// Every state of this long a time stays in the archive, unless `snapshots_max` is exceeded.
    pub keep: Duration,
    pub snapshots_max: usize,
    /// A snapshot is due once the log after the last one is larger than this, and than that snapshot.
    pub log_bytes_max: u64,
}

#[derive(Debug, Clone, Copy, Default)]
pub struct CopyStatus {
    pub newest: Option<NewestEntry>,
    pub gaps: usize,
    pub failures: u64,
}

/// The newest entry that can be restored.
#[derive(Debug, Clone, Copy)]
pub struct NewestEntry {
    pub index: u64,
    time_us: u64,
    /// When this process first saw an entry with this time in the archive.
    seen_at: Instant,
    /// When the leader last had no entry that the archive lacks. An idle cluster may write none for days.
    complete_at: Option<Instant>,
}

impl NewestEntry {
    /// Returns the time for which the archive may lack commands.
    pub fn age(&self, driver: &Driver) -> Duration {
        let since = |moment| driver.now().saturating_duration_since(moment);
        // With the greater of both clocks, a wrong wall clock can raise an alarm, but cannot hide one.
        let by_wall_clock = Duration::from_micros(driver.wall_us().abs_diff(self.time_us));
        let age = by_wall_clock.max(since(self.seen_at));
        self.complete_at.map_or(age, |at| age.min(since(at)))
    }
}

pub struct Copier<'a> {
    pub source: &'a dyn Source,
    pub store: &'a dyn Store,
    pub policy: Policy,
    pub driver: &'a Driver,
    pub status: &'a watch::Sender<CopyStatus>,
}

impl std::fmt::Debug for Copier<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Copier").field("policy", &self.policy).finish_non_exhaustive()
    }
}

impl Copier<'_> {
    /// Copies until it is cancelled. Logs failures, and tries again.
    pub async fn run(&self) -> std::convert::Infallible {
        loop {
            if let Err(error) = self.copy_cluster().await {
                self.note_failure(&error);
                self.driver.sleep(self.policy.interval).await;
            }
        }
    }

    /// Returns if another cluster answers at the addresses of the nodes.
    async fn copy_cluster(&self) -> Result<()> {
        let cluster = self.source.connect().await?;
        let (catalog, next) = (RefCell::default(), Cell::new(None));
        let copy = ClusterCopy { copier: self, cluster, catalog, next };
        copy.list().await?;
        copy.next.set(copy.catalog.borrow().spans().last().map(|span| span.last + 1));
        tracing::info!(%cluster, from = copy.next.get(), "copying");
        // The log is short under load, so it is copied during a snapshot too.
        tokio::select! {
            other = copy.follow_log() => tracing::warn!("the nodes now belong to cluster {other}"),
            never = copy.keep_snapshots() => match never {},
        }
        self.status.send_modify(|status| status.newest = None);
        Ok(())
    }

    fn note_failure(&self, error: &Error) {
        tracing::warn!("{error}");
        self.status.send_modify(|status| status.failures += 1);
    }
}

struct ClusterCopy<'a> {
    copier: &'a Copier<'a>,
    cluster: ClusterId,
    catalog: RefCell<Catalog>,
    /// The next entry to copy. `None` until a snapshot gives the log a new beginning.
    next: Cell<Option<u64>>,
}

impl ClusterCopy<'_> {
    /// Returns the cluster that has taken the place of this one.
    async fn follow_log(&self) -> ClusterId {
        let Copier { source, driver, policy, .. } = self.copier;
        loop {
            let began = driver.now();
            let copied = self.copy_segment().await;
            if let Err(error) = &copied {
                self.copier.note_failure(error);
            }
            if (copied.is_err() || self.next.get().is_none())
                && let Ok(cluster) = source.connect().await
                && cluster != self.cluster
            {
                return cluster;
            }
            if !copied.is_ok_and(|is_full| is_full) {
                let took = driver.now().saturating_duration_since(began);
                driver.sleep(policy.interval.saturating_sub(took)).await;
            }
        }
    }

    /// Returns true if the segment was full, so that more entries are waiting.
    async fn copy_segment(&self) -> Result<bool> {
        let Some(from) = self.next.get() else { return Ok(false) };
        let asked_at = self.copier.driver.now();
        let segment = match self.copier.source.log(self.cluster, from).await? {
            LogPart::Entries(segment) => segment,
            LogPart::NotApplied => return Ok(false),
            LogPart::End => {
                self.copier.status.send_modify(|status| {
                    if let Some(newest) = status.newest.as_mut().filter(|it| it.index + 1 >= from) {
                        newest.complete_at = Some(asked_at);
                    }
                });
                return Ok(false);
            }
            LogPart::Purged => {
                self.next.set(None);
                let text = "was purged before it was copied; the archive continues with a snapshot";
                return Err(Error::Cluster(format!("entry {from} {text}")));
            }
        };
        if (segment.cluster, segment.first()) != (self.cluster.0, from) {
            return Err(Error::Cluster(format!(
                "a node sent other entries than those from {from}"
            )));
        }
        let bytes = Bytes::from(segment.encode());
        let is_full = bytes.len() >= FULL_BYTES;
        self.put(Name::Segment(self.name_of(&segment)), bytes).await?;
        self.next.set(Some(segment.last() + 1));
        Ok(is_full)
    }

    fn name_of(&self, segment: &Segment) -> SegmentName {
        // Some entries have no time. The replicated time stays as it was then.
        let mut times = segment.entries.iter().rev().map(|it| time_of(&it.entry));
        let earlier = self.copier.status.borrow().newest.map_or(0, |newest| newest.time_us);
        let time_us = times.find(|time| *time > 0).unwrap_or(earlier);
        SegmentName { first: segment.first(), last: segment.last(), time_us }
    }

    async fn keep_snapshots(&self) -> std::convert::Infallible {
        let Copier { driver, policy, .. } = self.copier;
        let (mut pause, mut pruned_at) = (policy.interval, None);
        loop {
            pause = match self.maintain(&mut pruned_at).await {
                Ok(()) => policy.interval,
                Err(error) => {
                    self.copier.note_failure(&error);
                    let was_upload = matches!(error, Error::Store { action: "write", .. });
                    let pause_max = if was_upload { BACKOFF_MAX } else { 8 * policy.interval };
                    (2 * pause).min(pause_max).max(policy.interval)
                }
            };
            driver.sleep(pause).await;
        }
    }

    async fn maintain(&self, pruned_at: &mut Option<Instant>) -> Result<()> {
        let Copier { store, driver, .. } = self.copier;
        // Notices soon if somebody has emptied the archive, or if another disk is mounted there.
        let newest = self.catalog.borrow().snapshots.last().copied();
        if let Some(path) = newest.map(|it| Name::Snapshot(it).path(self.cluster))
            && store.get(&path).await.map_err(|error| Error::store("read", &path, error))?.is_none()
        {
            self.list().await?;
        }
        if self.is_snapshot_due() {
            self.copy_snapshot().await?;
            *pruned_at = None;
        }
        if pruned_at.is_none_or(|at| driver.now().saturating_duration_since(at) >= LIST_INTERVAL) {
            // After a failure, do not delay snapshots by trying again at once.
            *pruned_at = Some(driver.now());
            self.list().await?;
            self.prune().await?;
        }
        Ok(())
    }

    fn is_snapshot_due(&self) -> bool {
        let (catalog, policy) = (self.catalog.borrow(), &self.copier.policy);
        let (Some(snapshot), Some(span), Some(next)) =
            (catalog.snapshots.last(), catalog.spans().pop(), self.next.get())
        else {
            return true;
        };
        let log_bytes: u64 = catalog.segments_after(snapshot.upload.index).map(|it| it.1).sum();
        let age = Duration::from_micros(span.to_us.saturating_sub(snapshot.time_us));
        span.last + 1 < next
            || catalog.missing_part().is_some()
            || age >= SNAPSHOT_INTERVAL.min(policy.keep)
            || log_bytes > policy.log_bytes_max.max(catalog.bytes_of(snapshot))
    }

    async fn copy_snapshot(&self) -> Result<()> {
        let Copier { source, driver, policy, .. } = self.copier;
        let snapshot = source.begin_snapshot().await?;
        let upload =
            Upload { index: snapshot.index(), id: u32::from_be_bytes(driver.random()).into() };
        let log_from = || self.next.get().unwrap_or(upload.index + 1);
        self.next.set(Some(log_from()));
        let copied = self.copy_parts(&*snapshot, upload).await;
        snapshot.end().await;
        if copied.is_err() {
            self.abandon(upload).await;
        }
        let name = copied?;
        // The archive would seem to have a gap until the log has reached the snapshot.
        while log_from() <= upload.index {
            driver.sleep(policy.interval).await;
        }
        self.next.set(Some(log_from()));
        self.put(Name::Snapshot(name), Bytes::new()).await?;
        tracing::info!(index = upload.index, "copied a snapshot");
        Ok(())
    }

    async fn copy_parts(
        &self,
        snapshot: &dyn SourceSnapshot,
        upload: Upload,
    ) -> Result<SnapshotName> {
        let chunks = snapshot.chunks().await?;
        let mut name = SnapshotName { upload, parts: 0, time_us: 0 };
        let mut part = Vec::new();
        for number in 0..chunks {
            let chunk = snapshot.chunk(number).await?;
            let wrong =
                || Error::Cluster(format!("a node sent a wrong chunk {number} of a snapshot"));
            checked_payload(number, &chunk).ok_or_else(wrong)?;
            if number == 0 {
                name.time_us = self.time_of_snapshot(&chunk).ok_or_else(wrong)?;
            }
            part.extend_from_slice(&chunk);
            if (number + 1).is_multiple_of(CHUNKS_PER_PART) || number + 1 == chunks {
                self.put(Name::Part(upload, name.parts), std::mem::take(&mut part).into()).await?;
                name.parts += 1;
            }
        }
        Ok(name)
    }

    /// Returns `None` if the snapshot belongs to another cluster, or has no data yet.
    fn time_of_snapshot(&self, first_chunk: &[u8]) -> Option<u64> {
        let (mut decoder, header) = SnapshotDecoder::open(first_chunk).ok()?;
        let record = decoder.next_record().ok()??;
        let meta = StateMeta::from_bytes(&record.value).ok()?;
        (header.cluster == self.cluster.0 && record.key == keys::META).then_some(meta.time_us)
    }

    /// Deletes the parts of a failed upload. Those that stay are pruned later.
    async fn abandon(&self, upload: Upload) {
        let parts = self.catalog.borrow().parts.range((upload, 0)..(upload, u64::MAX)).count();
        for number in 0..parts as u64 {
            if self.delete(Name::Part(upload, number)).await.is_err() {
                break;
            }
        }
    }

    /// Deletes everything before the newest snapshot that is older than [`Policy::keep`].
    async fn prune(&self) -> Result<()> {
        let Copier { driver, policy, .. } = self.copier;
        let old = {
            let catalog = self.catalog.borrow();
            // One clock that jumps ahead must not delete the archive.
            let now_us = catalog.spans().last().map_or(0, |span| span.to_us).min(driver.wall_us());
            let is_old = |it: &SnapshotName| {
                Duration::from_micros(now_us.saturating_sub(it.time_us)) >= policy.keep
            };
            let mut newest_first = (1..).zip(catalog.snapshots.iter().rev());
            let base =
                newest_first.find(|(count, it)| is_old(it) || *count >= policy.snapshots_max);
            base.map(|(_, base)| catalog.before(base.upload.index)).unwrap_or_default()
        };
        for name in old {
            self.delete(name).await?;
        }
        Ok(())
    }

    async fn list(&self) -> Result<()> {
        let copied_since = self.next.get().map_or(0, |next| next - 1);
        let mut listed = Catalog::list(self.copier.store).await?;
        let mut listed = listed.remove(&self.cluster).unwrap_or_default();
        // The list may lack the segments that were written meanwhile.
        listed.segments.extend(self.catalog.borrow().segments_after(copied_since));
        if let Some(part) = listed.missing_part() {
            self.copier.note_failure(&Error::damaged(part.path(self.cluster), "it is missing"));
        }
        self.catalog.replace(listed);
        self.publish();
        Ok(())
    }

    async fn put(&self, name: Name, bytes: Bytes) -> Result<()> {
        let (path, length) = (name.path(self.cluster), bytes.len() as u64);
        let put = self.copier.store.put(&path, bytes).await;
        put.map_err(|error| Error::store("write", &path, error))?;
        self.catalog.borrow_mut().add(name, length);
        self.publish();
        Ok(())
    }

    async fn delete(&self, name: Name) -> Result<()> {
        let path = name.path(self.cluster);
        let deleted = self.copier.store.delete(&path).await;
        deleted.map_err(|error| Error::store("delete", &path, error))?;
        self.catalog.borrow_mut().remove(name);
        Ok(())
    }

    fn publish(&self) {
        let (catalog, now) = (self.catalog.borrow(), self.copier.driver.now());
        self.copier.status.send_modify(|status| {
            status.gaps = catalog.gaps().len();
            status.newest = catalog.spans().last().map(|span| {
                let known = status.newest.filter(|known| known.time_us >= span.to_us);
                let seen_at = known.map_or(now, |known| known.seen_at);
                let earlier = status.newest.filter(|earlier| earlier.index <= span.last);
                let complete_at = earlier.and_then(|earlier| earlier.complete_at);
                NewestEntry { index: span.last, time_us: span.to_us, seen_at, complete_at }
            });
        });
    }
}
