//! Copies the log and the snapshots of a running cluster to an archive, and deletes what is too old.
//!
//! The copier stores nothing outside the archive. It reads the archive when it starts, and may be killed at any moment.
//! A *timeline* is one history of the cluster's data. The archive's *record* says which entries each timeline should
//! have, and the *ledger* is the copier's view of the archive, in memory. The copier repeats three steps:
//!
//! 1. Connect to the cluster, and choose the timeline: the cluster's newest one, or a new one if the cluster has
//!    *diverged*, which means that its log no longer continues that timeline.
//! 2. Run two loops at once. One follows the log (`log.rs`). The other copies a snapshot when one is due
//!    (`snapshots.rs`), and tidies the archive (`upkeep.rs`). Both change the archive through `ledger.rs`.
//! 3. When the log loop finds that the cluster has left the timeline, stop both loops.
//!
//! Step 1 also refuses a cluster that must not continue this archive, such as a copy for tests, or one that began
//! empty.

mod delay;
mod ledger;
mod log;
mod merge;
mod policy;
mod retention;
mod settings;
mod snapshots;
mod status;
mod upkeep;

use std::convert::Infallible;
use std::time::Duration;

use quorate_runtime::drive::{Driver, Instant};
use quorate_storage::segment::LogPart;
use tokio::sync::watch;

pub use self::delay::Delay;
use self::ledger::Ledger;
use self::log::{Ending, LogCopy};
pub use self::policy::{AcceptedCluster, Policy};
pub use self::status::{CopyStatus, NewestEntry};
use self::upkeep::Upkeep;
use crate::contents::Contents;
use crate::error::{Error, Result, StoreAction};
use crate::names::{ClusterId, TimelineId};
use crate::owner::Owner;
use crate::source::{Contact, Source};
use crate::store::Store;
use crate::tip::time_of;

/// Longest backoff after the store has refused a write. Each attempt makes a node write a whole snapshot.
const WRITE_BACKOFF_MAX: Duration = Duration::from_secs(600);
/// Longest backoff after any other failure, as a multiple of [`Policy::interval`].
const BACKOFF_INTERVALS_MAX: u32 = 8;

/// The work of `quorate backup run`: copies from the cluster `source` to the archive in `store`.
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
        self.copy(&Ledger::new(self)).await
    }

    /// Copies until `stop` completes. Then saves the record, so that a loss of the newest objects will be noticed too.
    pub async fn run_until(&self, stop: impl Future<Output = ()>) {
        let ledger = Ledger::new(self);
        tokio::select! {
            biased;
            () = stop => {}
            never = self.copy(&ledger) => match never {},
        }
        // Without a timeline, the copier may be refusing the cluster, and must leave the archive as it is.
        if ledger.current_timeline().is_some()
            && let Err(error) = ledger.save_record().await
        {
            self.note_failure(&error);
        }
    }

    async fn copy(&self, ledger: &Ledger<'_>) -> Infallible {
        // The timeline that the cluster has just diverged from.
        let mut diverged = None;
        loop {
            let timeline = match self.enter_timeline(ledger, diverged).await {
                Ok(timeline) => timeline,
                Err(error) => {
                    self.note_failure(&error);
                    self.driver.sleep(self.policy.interval).await;
                    continue;
                }
            };
            let reason = match self.copy_timeline(ledger, timeline).await {
                // A different cluster answers, or another copier has already begun the next timeline.
                Ending::Replaced => {
                    diverged = None;
                    continue;
                }
                // The copier cannot confirm that the cluster's log continues the timeline.
                Ending::Diverged(reason) => reason,
                // The cluster has lost entries that the archive has. Record that, and begin a new timeline too.
                Ending::WentBack(reason) => {
                    ledger.note_went_back(timeline);
                    reason
                }
            };
            self.note_failure(&Error::Cluster(format!(
                "timeline {timeline} ends, and a new one begins with a snapshot: {reason}"
            )));
            diverged = Some(timeline);
        }
    }

    /// Chooses the timeline to copy, and records it in the archive. This is the cluster's newest timeline, unless that
    /// is the one from which the cluster has just `diverged`. Then the next timeline begins.
    ///
    /// It also begins if the copier starts, and finds that the newest timeline was copied beside another one. Readers
    /// cannot choose between those two, so a restart is how an operator says which cluster goes on.
    async fn enter_timeline(
        &self,
        ledger: &Ledger<'_>,
        diverged: Option<TimelineId>,
    ) -> Result<TimelineId> {
        let contact = self.source.connect().await?;
        let cluster = contact.cluster;
        ledger.refresh().await?;
        self.check_cluster(ledger, &contact).await?;
        ledger.note_contact(contact);
        let first = TimelineId::first(cluster);
        let mut timeline = ledger.contents().newest_of(cluster).unwrap_or(first);
        let ends_overlap =
            ledger.is_at_first_timeline() && !ledger.contents().overlapping(timeline).is_empty();
        if ends_overlap {
            if has_left_all_histories(ledger, timeline).await? {
                tracing::warn!("the cluster lacks archived entries, as if its disks were put back");
                ledger.note_went_back(timeline);
            }
            tracing::warn!(
                "timeline {timeline} was copied beside another one, so a new one begins with a snapshot"
            );
        }
        if diverged == Some(timeline) || ends_overlap {
            timeline.number += 1;
        }
        // Record how long the timeline is kept, and the public keys for which it is encrypted.
        let record = settings::record_for(ledger, timeline).await?;
        if ledger.has_lost_record() {
            ledger.promise_remaining_states().await?;
        }
        ledger.enter(timeline, record).await?;
        Ok(timeline)
    }

    /// Copies until the cluster leaves the timeline.
    async fn copy_timeline(&self, ledger: &Ledger<'_>, timeline: TimelineId) -> Ending {
        tracing::info!(%timeline, "copying");
        let log = LogCopy::new(ledger, timeline);
        // Under load, nodes purge their log quickly. So the log is copied during a snapshot too.
        let ending = tokio::select! {
            biased;
            ending = log.follow() => ending,
            never = self.maintain(ledger, &log) => match never {},
        };
        ledger.leave();
        ending
    }

    /// Refuses a cluster that must not continue this archive.
    async fn check_cluster(&self, ledger: &Ledger<'_>, contact: &Contact) -> Result<()> {
        let cluster = contact.cluster;
        match &self.policy.cluster {
            AcceptedCluster::Continuing => {}
            AcceptedCluster::Any => return Ok(()),
            AcceptedCluster::Named(id) if TimelineId::first(cluster).matches(id) => return Ok(()),
            AcceptedCluster::Named(id) => {
                let text = format!("the nodes belong to cluster {cluster:.8}, and not to {id}");
                return Err(Error::Cluster(text));
            }
        }
        let is_in_archive = ledger.contents().newest_of(cluster).is_some();
        if is_in_archive {
            return Ok(());
        }
        check_owner(&ledger.contents(), contact)?;
        self.check_not_stranger(ledger, cluster).await
    }

    /// Refuses a *stranger*, and records it in the archive. A stranger is a new cluster that cannot have the archive's
    /// data. For example, a node has lost its disk, and has started an empty cluster. If that cluster were copied, the
    /// backup would look healthy while the real data expires.
    async fn check_not_stranger(&self, ledger: &Ledger<'_>, cluster: ClusterId) -> Result<()> {
        // The list of strangers names a cluster by its first timeline.
        let timeline = TimelineId::first(cluster);
        let last_copied = ledger.contents().last_copied();
        let Some(archived) = last_copied else { return Ok(()) };
        let is_known_stranger = ledger.contents().record.strangers.contains(&timeline);
        if !is_known_stranger {
            let archived_since_us = ledger.contents().earliest_time_us(archived);
            if self.may_have_data_from(cluster, archived_since_us).await? {
                return Ok(());
            }
            ledger.add_stranger(timeline).await?;
        }
        Err(Error::Cluster(format!(
            "cluster {cluster:.8} began empty, and is not copied, because the archive has the data of cluster \
             {:.8}. Restore that, or use another archive, or pass --cluster {cluster:.8}",
            archived.cluster
        )))
    }

    /// Returns true if a cluster with a new id may have the archive's data, which begins at `time_us`. The first
    /// entries of the cluster's log show this:
    ///
    /// - A cluster that was restored from a backup lacks these entries, because it began with a snapshot.
    /// - In a cluster that was repaired from the files of a node, they are at least as old as `time_us`.
    /// - In a cluster that began empty, they are newer.
    async fn may_have_data_from(&self, cluster: ClusterId, time_us: u64) -> Result<bool> {
        let first_entries = match self.source.log(cluster, 1).await? {
            LogPart::Purged => return Ok(true),
            LogPart::Entries(segment) => segment.entries,
            LogPart::End | LogPart::NotApplied => Vec::new(),
        };
        for committed in &first_entries {
            let began_us = time_of(&committed.entry);
            // The time is 0 for an entry without operations, such as a change of the membership.
            if began_us > 0 {
                return Ok(began_us <= time_us);
            }
        }
        Err(Error::Cluster(format!("cluster {cluster:.8} has no data yet")))
    }

    /// Copies snapshots and tidies the archive, with an exponential backoff after failures.
    async fn maintain(&self, ledger: &Ledger<'_>, log: &LogCopy<'_>) -> Infallible {
        let mut upkeep = Upkeep::new(ledger, log.timeline);
        let mut delay = self.policy.interval;
        loop {
            delay = match maintain_once(ledger, log, &mut upkeep).await {
                Ok(()) => self.policy.interval,
                Err(error) => {
                    self.note_failure(&error);
                    self.backoff(delay, &error)
                }
            };
            self.driver.sleep(delay).await;
        }
    }

    /// Doubles the `previous` delay, up to the limit for this kind of error.
    fn backoff(&self, previous: Duration, error: &Error) -> Duration {
        let backoff_max = match error {
            Error::Store { action: StoreAction::Write, .. } => WRITE_BACKOFF_MAX,
            _ => BACKOFF_INTERVALS_MAX * self.policy.interval,
        };
        (2 * previous).min(backoff_max).max(self.policy.interval)
    }

    fn note_failure(&self, error: &Error) {
        tracing::warn!("{error}");
        self.status.send_modify(|status| {
            status.failures += 1;
            status.last_failure = Some((self.driver.now(), error.to_string()));
        });
    }

    /// Returns the time that has passed since `moment`.
    fn since(&self, moment: Instant) -> Duration {
        self.driver.now().saturating_duration_since(moment)
    }
}

/// Returns true if the cluster continues neither its `newest` timeline, nor one of its own that was copied beside it.
async fn has_left_all_histories(ledger: &Ledger<'_>, newest: TimelineId) -> Result<bool> {
    let mut timelines = ledger.contents().overlapping(newest);
    timelines.retain(|timeline| timeline.cluster == newest.cluster);
    timelines.push(newest);
    for timeline in timelines {
        if !LogCopy::new(ledger, timeline).has_lost_tip().await? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Refuses a cluster unless it is an *owner* of the archive. Each timeline records the name and the key of its cluster
/// as its owner. This keeps out a copy for tests, which does have the archive's data. An archive without owners accepts
/// any cluster.
fn check_owner(contents: &Contents, contact: &Contact) -> Result<()> {
    let Contact { cluster, owner: candidate, .. } = contact;
    let timelines = contents.timelines().into_iter();
    // A *promise* is the part of the archive's record that is about one timeline.
    let owners: Vec<&Owner> =
        timelines.filter_map(|timeline| contents.promise(timeline).owner.as_ref()).collect();
    let Some(newest) = owners.last() else { return Ok(()) };
    if owners.iter().any(|owner| owner.is(&candidate.name, candidate.key.as_slice())) {
        return Ok(());
    }
    Err(Error::Cluster(format!(
        "the archive belongs to the cluster {newest}, and these nodes to {candidate}. Use another archive. If \
         this cluster replaces that one, pass --cluster {cluster:.8}"
    )))
}

/// Does each of these if it is due: lists the archive again, copies a snapshot, and runs a *review*, which deletes old
/// objects and merges small ones.
async fn maintain_once(
    ledger: &Ledger<'_>,
    log: &LogCopy<'_>,
    upkeep: &mut Upkeep<'_>,
) -> Result<()> {
    upkeep.refresh_listing_if_due().await?;
    if snapshots::is_due(ledger, log) {
        snapshots::copy(ledger, log).await?;
        // The new snapshot may make an old one obsolete.
        upkeep.make_review_due();
    }
    upkeep.review_if_due().await
}
