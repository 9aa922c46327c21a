//! Copies the log and snapshots of a running cluster to an archive, and deletes what is too old.
//!
//! The copier keeps nothing of its own. It reads the archive when it starts, and may be killed at any moment.
//! This file chooses the timeline. `log.rs` follows its log, while `snapshots.rs` and `upkeep.rs` take turns.
//! They all change the archive through `ledger.rs`.

mod ledger;
mod log;
mod snapshots;
mod upkeep;

use std::convert::Infallible;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use quorate_runtime::drive::{Driver, Instant};
use quorate_storage::segment::LogPart;
use tokio::sync::watch;

use self::ledger::Ledger;
use self::log::{Ending, LogCopy};
use self::upkeep::Upkeep;
use crate::contents::Loss;
use crate::error::{Error, Result};
use crate::names::{ClusterId, FENCE, TimelineId};
use crate::object::Recipient;
use crate::store::{self, Store};
use crate::tip::time_of;

/// Longest pause if the store refuses a snapshot. Each attempt makes a node write a whole one.
const BACKOFF_MAX: Duration = Duration::from_secs(600);

/// The nodes of a cluster.
#[async_trait(?Send)]
pub trait Source {
    /// Looks for the nodes again.
    async fn connect(&self) -> Result<Contact>;

    /// Gets entries from any node that has them.
    async fn log(&self, cluster: ClusterId, from: u64) -> Result<LogPart>;

    async fn begin_snapshot(&self) -> Result<Box<dyn SourceSnapshot>>;
}

#[derive(Debug, Clone, Copy)]
pub struct Contact {
    pub cluster: ClusterId,
    /// The end of the longest log. `None` unless a healthy leader has answered.
    pub last_index: Option<u64>,
}

/// A snapshot that a node has begun to write.
#[async_trait(?Send)]
pub trait SourceSnapshot {
    /// Index of the last entry in the snapshot.
    fn index(&self) -> u64;

    /// Waits until the snapshot is written, and returns the number of its chunks. Fails after the node has stopped.
    async fn chunks(&self) -> Result<u64>;

    async fn chunk(&self, number: u64) -> Result<Bytes>;

    /// Lets the node delete the snapshot.
    async fn end(&self);
}

#[derive(Debug, Clone)]
pub struct Policy {
    /// Pause between two requests for new entries.
    pub interval: Duration,
    /// Interval in which the archive is listed again and tidied. The record is written ten times as often.
    pub review_interval: Duration,
    /// Every state of this long a time stays in the archive, unless `snapshots_max` is exceeded. `None` continues
    /// with the archive's retention.
    pub keep: Option<Duration>,
    pub snapshots_max: usize,
    /// A snapshot is due once the log after the last one is larger than this, and than that snapshot.
    pub log_bytes_max: u64,
    /// Keys to encrypt to. Without any, those of the archive stay in use.
    pub recipients: Vec<Recipient>,
    /// The start of the id of the only cluster to copy. It is copied even if it began empty.
    pub cluster: Option<String>,
}

#[derive(Debug, Clone, Default)]
pub struct CopyStatus {
    pub newest: Option<NewestEntry>,
    /// Time of the oldest state in any timeline.
    pub oldest_us: Option<u64>,
    pub keep: Option<Duration>,
    /// The time up to which the stored record shows that no command is missing.
    pub recorded_complete_us: u64,
    /// The losses that nobody has accepted.
    pub losses: Vec<Loss>,
    pub failures: u64,
    pub last_failure: Option<(Instant, String)>,
}

/// The newest entry that can be restored.
#[derive(Debug, Clone, Copy)]
pub struct NewestEntry {
    pub timeline: TimelineId,
    pub index: u64,
    /// Time of the first state from which all up to this entry can be restored.
    pub from_us: u64,
    pub time_us: u64,
    /// The moment at which this process first saw an entry with this time in the archive.
    seen_at: Instant,
    /// The last moment at which the archive had all entries of the leader. An idle cluster may write none for days.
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
    pub async fn run(&self) -> Infallible {
        let (ledger, mut diverged) = (Ledger::new(self), None);
        loop {
            match self.copy_timeline(&ledger, diverged).await {
                Ok(timeline) => diverged = timeline,
                Err(error) => {
                    self.note_failure(&error);
                    self.driver.sleep(self.policy.interval).await;
                }
            }
        }
    }

    /// Copies the newest timeline of the cluster, or begins the next if that one has `diverged`. Returns when
    /// the cluster has left the timeline, and names it if it has diverged.
    async fn copy_timeline(
        &self,
        ledger: &Ledger<'_>,
        diverged: Option<TimelineId>,
    ) -> Result<Option<TimelineId>> {
        let Contact { cluster, .. } = self.source.connect().await?;
        ledger.refresh().await?;
        self.check_cluster(ledger, cluster).await?;
        let first = TimelineId::first(cluster);
        let mut timeline = ledger.newest_of(cluster).unwrap_or(first);
        if diverged == Some(timeline) {
            timeline.number += 1;
            if ledger.contents().catalogs.contains_key(&first) {
                store::put(self.store, &FENCE.path(first), Bytes::new()).await?;
            }
        }
        ledger.enter(timeline).await?;
        tracing::info!(%timeline, "copying");
        let log = LogCopy::new(ledger, timeline);
        // The log is short under load, so it is copied during a snapshot too.
        let ending = tokio::select! {
            biased;
            ending = log.follow() => ending,
            never = self.maintain(ledger, &log) => match never {},
        };
        ledger.leave();
        match ending {
            Ending::Replaced => Ok(None),
            Ending::Diverged(why) => {
                self.note_failure(&Error::Cluster(format!(
                    "timeline {timeline} ends, and a new one begins with a snapshot: {why}"
                )));
                Ok(Some(timeline))
            }
        }
    }

    /// Refuses a cluster that cannot have the data of the archive, such as that of a node which has lost its disk.
    /// Otherwise its backup would look healthy, and the real data would expire.
    async fn check_cluster(&self, ledger: &Ledger<'_>, cluster: ClusterId) -> Result<()> {
        let timeline = TimelineId::first(cluster);
        match &self.policy.cluster {
            Some(wanted) if timeline.matches(wanted) => return Ok(()),
            Some(wanted) => {
                let text = format!("the nodes belong to cluster {cluster:.8}, and not to {wanted}");
                return Err(Error::Cluster(text));
            }
            None if ledger.newest_of(cluster).is_some() => return Ok(()),
            None => {}
        }
        let Some((known, known_at_us)) = ledger.earliest_sign() else { return Ok(()) };
        if !ledger.contents().record.strangers.contains(&timeline) {
            // A restored cluster lacks its first entries. Those of a repaired one are older than the archive.
            let mut times = match self.source.log(cluster, 1).await? {
                LogPart::Purged => return Ok(()),
                LogPart::Entries(segment) => segment.entries,
                LogPart::End | LogPart::NotApplied => Vec::new(),
            }
            .into_iter()
            .map(|it| time_of(&it.entry));
            match times.find(|time_us| *time_us > 0) {
                Some(began_us) if began_us <= known_at_us => return Ok(()),
                Some(_) => ledger.add_stranger(timeline).await?,
                None => {
                    return Err(Error::Cluster(format!("cluster {cluster:.8} has no data yet")));
                }
            }
        }
        Err(Error::Cluster(format!(
            "cluster {cluster:.8} began empty, and is not copied, because the archive has the data of cluster \
             {:.8}. Restore that, or use another archive, or pass --cluster {cluster:.8}",
            known.cluster
        )))
    }

    async fn maintain(&self, ledger: &Ledger<'_>, log: &LogCopy<'_>) -> Infallible {
        let (interval, mut upkeep) = (self.policy.interval, Upkeep::new(ledger, log.timeline));
        let mut pause = interval;
        loop {
            let mut round = async || {
                upkeep.look().await?;
                if snapshots::is_due(ledger, log) {
                    snapshots::copy(ledger, log).await?;
                    upkeep.hurry();
                }
                upkeep.tidy().await
            };
            pause = match round().await {
                Ok(()) => interval,
                Err(error) => {
                    self.note_failure(&error);
                    let was_upload = matches!(error, Error::Store { action: "write", .. });
                    let pause_max = if was_upload { BACKOFF_MAX } else { 8 * interval };
                    (2 * pause).min(pause_max).max(interval)
                }
            };
            self.driver.sleep(pause).await;
        }
    }

    fn note_failure(&self, error: &Error) {
        tracing::warn!("{error}");
        self.status.send_modify(|status| {
            status.failures += 1;
            status.last_failure = Some((self.driver.now(), error.to_string()));
        });
    }

    fn since(&self, moment: Instant) -> Duration {
        self.driver.now().saturating_duration_since(moment)
    }
}
