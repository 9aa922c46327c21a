//! A replay that follows a running cluster. It takes its snapshot and its entries from the nodes, not from an archive.
//!
//! The caller passes the changes of a [`Replica`] on, for example to a database, and stores a [`Bookmark`] with them.
//! After a restart, the replica applies the entries between its file and the bookmark again. So its file must never be
//! ahead of the bookmark, and a flush waits until the caller has asked for the next changes.

use std::collections::BTreeSet;
use std::fmt;
use std::io;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_core::state::{StateView, Value};
use quorate_core::{keys, query};
use quorate_engine::Engine;
use quorate_runtime::drive::{Driver, Instant};
use quorate_storage::LogDurability;
use quorate_storage::disk::Disk;
use quorate_storage::segment::{LogPart, Segment};
use quorate_storage::state::{Options, ReceiveError};
use tokio::sync::watch;

use crate::error::{Error, Result};
use crate::freshness::Freshness;
use crate::names::ClusterId;
use crate::owner::Owner;
use crate::replay::{Step, apply_entry};
use crate::scratch::{Scratch, clear};
use crate::source::{Contact, Source, SourceSnapshot};
use crate::tip::{Continuation, Tip};

/// [`Replica::advance`] stops after the entry with which its writes reach this size, which limits its memory.
const WRITTEN_BYTES_MAX: usize = 4 << 20;
/// The memory that a write takes in addition to its key and its value.
const WRITE_OVERHEAD_BYTES: usize = 64;

/// While the cluster is idle, it confirms the tip only this often. Each confirmation leaves a line in a node's audit log.
const IDLE_CONFIRMATION_INTERVAL: Duration = Duration::from_secs(10);

/// Everything that a [`Replica`] needs to follow one cluster.
#[derive(Clone, Copy)]
pub struct ReplicaSite<'a> {
    pub source: &'a dyn Source,
    /// The replica may delete all files of this disk.
    pub disk: &'a Arc<dyn Disk>,
    pub engine: &'a Arc<Engine>,
    pub driver: &'a Driver,
    /// Names what the caller makes of the data. The bookmarks of a different purpose do not fit.
    pub purpose: &'a str,
}

impl fmt::Debug for ReplicaSite<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ReplicaSite")
    }
}

/// Identifies the state of a cluster after one entry. An index alone does not, because a cluster that was restored, or
/// whose disks were rolled back, has different entries at the same indexes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bookmark {
    pub index: u64,
    /// The first entry of the [`Tip`].
    tip_first: u64,
    /// A hash of the cluster's id, the tip, the state and the purpose.
    digest: [u8; 12],
}

/// The result of [`Replica::advance`].
#[derive(Debug)]
pub enum Advance {
    /// The replica has applied some entries, or none.
    Changed {
        /// The keys of the module for which queries now see a different value, in ascending order. `None` is a deletion.
        values: Vec<(Vec<u8>, Option<Value>)>,
        /// True if more entries are known to wait.
        has_more: bool,
    },
    /// The replica cannot follow the cluster, for this reason, and needs [`Replica::download`].
    Lost(&'static str),
}

/// The state of a cluster on a disk of this machine. Its methods run modules, so their thread needs a large stack.
#[derive(Debug)]
pub struct Replica<'a> {
    site: ReplicaSite<'a>,
    cluster: ClusterId,
    owner: Owner,
    scratch: Scratch,
    gate: Arc<FlushGate>,
    /// The last entries that the cluster has sent, or the reason why the state cannot be trusted.
    tip: Result<Tip, &'static str>,
    freshness: Freshness,
    /// The moment at which the cluster last confirmed the tip, if it had no later entry then.
    idle_since: Option<Instant>,
}

impl<'a> Replica<'a> {
    /// Opens the files of the site. The replica is lost until [`Self::resume`] or [`Self::download`] succeeds.
    ///
    /// # Errors
    /// If no node answers, or the disk fails.
    pub async fn open(site: ReplicaSite<'a>) -> Result<Self> {
        let Contact { cluster, owner, .. } = site.source.connect().await?;
        let gate = Arc::default();
        // Files that are damaged, or that belong to a different cluster, are worth nothing.
        let scratch = open_store(&site, cluster, &gate).or_else(|_| {
            clear(&**site.disk).map_err(Error::fault)?;
            open_store(&site, cluster, &gate)
        })?;
        let tip = Err("there is no earlier copy to continue");
        let freshness = Freshness::new(0, site.driver.now());
        Ok(Self { site, cluster, owner, scratch, gate, tip, freshness, idle_since: None })
    }

    /// Brings a replica that was just opened to the state of `bookmark`. Returns false if its files or the cluster's
    /// log do not lead there.
    ///
    /// # Errors
    /// If no node answers.
    pub async fn resume(&mut self, bookmark: Bookmark) -> Result<bool> {
        let problem = match self.replay_to(bookmark).await {
            Ok(problem) => problem,
            // The file may have a different history, on which the entries make no sense.
            Err(Error::Fault(_)) => Some("the data directory is unusable"),
            Err(error) => return Err(error),
        };
        if let Some(reason) = problem {
            self.lose(reason);
        }
        Ok(problem.is_none())
    }

    /// Returns the reason if the replay does not arrive at `bookmark`.
    async fn replay_to(&mut self, bookmark: Bookmark) -> Result<Option<&'static str>> {
        if !(1..=bookmark.index).contains(&self.index()) {
            return Ok(Some("the data directory cannot go back to the earlier copy"));
        }
        query::load_active_module(&*self.scratch.state.view(), &**self.site.engine)?;
        // The tip may begin before the end of the file. The entries in between are fetched, but not applied again.
        self.tip = Ok(Tip::after(self.index().min(bookmark.tip_first.saturating_sub(1)), 0));
        while self.tip.is_ok_and(|tip| tip.last < bookmark.index) {
            if let Advance::Lost(reason) = self.advance_to(Some(bookmark.index)).await? {
                return Ok(Some(reason));
            }
        }
        if self.bookmark()? != bookmark {
            return Ok(Some("the earlier copy has a different history, or other collections"));
        }
        Ok(None)
    }

    /// Replaces the state with a new snapshot of the cluster.
    ///
    /// # Errors
    /// If the snapshot fails. The replica is then lost.
    pub async fn download(&mut self) -> Result<()> {
        self.tip = Err("the last download has failed");
        let contact = self.site.source.connect().await?;
        self.cluster = contact.cluster;
        self.owner = contact.owner;
        self.close().await;
        clear(&**self.site.disk).map_err(Error::fault)?;
        self.gate = Arc::default();
        self.scratch = open_store(&self.site, self.cluster, &self.gate)?;
        let snapshot = self.site.source.begin_snapshot().await?;
        let installed = self.install(&*snapshot).await;
        snapshot.end().await;
        installed?;
        query::load_active_module(&*self.scratch.state.view(), &**self.site.engine)?;
        // With the snapshot's own entry in the tip, even the first bookmark proves a history.
        self.tip = Ok(Tip::after(self.index().saturating_sub(1), 0));
        self.freshness = Freshness::new(0, self.site.driver.now());
        Ok(())
    }

    async fn install(&self, snapshot: &dyn SourceSnapshot) -> Result<()> {
        let refused = |error| match error {
            ReceiveError::Fault(fault) => Error::Fault(fault),
            error => Error::Cluster(format!("a node sent a wrong snapshot: {error}")),
        };
        let chunks = snapshot.chunks().await?;
        let mut receiver = self.scratch.state.receive().await?;
        for number in 0..chunks {
            receiver.accept(number, snapshot.chunk(number).await?).await.map_err(refused)?;
        }
        self.scratch.state.install(receiver.finish().await.map_err(refused)?).await?;
        Ok(())
    }

    /// Applies the next entries. The call also says that the caller has stored all earlier changes.
    ///
    /// # Errors
    /// [`Error::Cluster`] if no node sends entries. Nothing has changed then.
    pub async fn advance(&mut self) -> Result<Advance> {
        self.advance_to(None).await
    }

    /// `last` is an entry that the cluster has had, and after which the replica stops.
    async fn advance_to(&mut self, last: Option<u64>) -> Result<Advance> {
        let tip = match self.tip {
            Ok(tip) => tip,
            Err(reason) => return Ok(Advance::Lost(reason)),
        };
        self.gate.release();
        self.scratch.state.wait_for_capacity().await?;
        let required = last.unwrap_or_else(|| self.index());
        let asked_at = self.site.driver.now();
        match self.next_entries(tip).await {
            Ok(Continuation::Entries { segment, is_full }) => {
                self.apply(tip, segment, last, is_full).await
            }
            Ok(Continuation::Nothing { is_complete }) if tip.last >= required => {
                if is_complete {
                    self.freshness.complete_at = Some(asked_at);
                }
                Ok(Advance::Changed { values: Vec::new(), has_more: false })
            }
            Ok(Continuation::Nothing { .. } | Continuation::Behind) => {
                let error = Error::Cluster(format!("no node has applied entry {required}"));
                self.ask_why(error, required).await
            }
            Ok(Continuation::Purged) => Ok(self.lose("the nodes have purged the next entries")),
            Ok(Continuation::Diverged) => Ok(self.lose("the cluster has a different history")),
            Err(error) => self.ask_why(error, required).await,
        }
    }

    async fn next_entries(&mut self, tip: Tip) -> Result<Continuation> {
        let ReplicaSite { source, driver, .. } = self.site;
        let is_recent = |since: &Instant| driver.now() < *since + IDLE_CONFIRMATION_INTERVAL;
        if let Some(since) = self.idle_since.take().filter(is_recent)
            && let LogPart::End = source.log(self.cluster, tip.last + 1).await?
        {
            self.idle_since = Some(since);
            return Ok(Continuation::Nothing { is_complete: true });
        }
        let continuation = tip.follow(source, self.cluster).await?;
        if let Continuation::Nothing { is_complete: true } = continuation {
            self.idle_since = Some(driver.now());
        }
        Ok(continuation)
    }

    /// Finds out whether waiting can help, after no node has sent the next entries. Returns `error` if it can.
    async fn ask_why(&mut self, error: Error, required: u64) -> Result<Advance> {
        let contact = self.site.source.connect().await?;
        if contact.cluster != self.cluster {
            Ok(self.lose("the cluster has a new id, as after a restore"))
        } else if contact.last_index.is_some_and(|last| last < required) {
            Ok(self.lose("the cluster has lost entries"))
        } else {
            Err(error)
        }
    }

    fn lose(&mut self, reason: &'static str) -> Advance {
        self.tip = Err(reason);
        Advance::Lost(reason)
    }

    /// Applies the entries of `segment` up to `last`, or fewer if they write much.
    async fn apply(
        &mut self,
        tip: Tip,
        segment: Segment,
        last: Option<u64>,
        is_full: bool,
    ) -> Result<Advance> {
        self.gate.hold();
        let before = self.state()?;
        let mut written = WrittenKeys::default();
        let mut count = 0;
        for entry in &segment.entries {
            let index = entry.entry.position.index;
            if last.is_some_and(|last| index > last) || written.bytes >= WRITTEN_BYTES_MAX {
                break;
            }
            if index > self.index() {
                let mut observe = async |step: Step<'_>| {
                    written.add(&step);
                    Ok::<(), Error>(())
                };
                apply_entry(&self.scratch, self.site.engine, entry.clone(), &mut observe).await?;
            }
            count += 1;
        }
        self.tip = Ok(tip.extended(&segment.entries[..count]));

        let meta = query::meta(&*self.scratch.state.view())?;
        if self.index() == segment.last() && segment.hash.is_some_and(|hash| hash != meta.hash) {
            return Ok(self.lose("the entries lead to different data than in the cluster"));
        }
        if meta.time_us != self.freshness.time_us {
            self.freshness.time_us = meta.time_us;
            self.freshness.seen_at = self.site.driver.now();
        }
        let values = written.changed_values(&*before, &*self.state()?)?;
        Ok(Advance::Changed { values, has_more: is_full || count < segment.entries.len() })
    }

    /// Returns the state as queries see it, which hides the unfinished work of a migration or a split.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn state(&self) -> Result<Arc<dyn StateView>> {
        Ok(query::visible_state(self.scratch.state.view())?)
    }

    /// # Errors
    /// If the replica is lost, or the disk fails.
    pub fn bookmark(&self) -> Result<Bookmark> {
        let tip = self.tip.map_err(Error::fault)?;
        let mut hasher = blake3::Hasher::new();
        hasher.update(&self.cluster.0).update(&tip.digest);
        hasher.update(&query::meta(&*self.scratch.state.view())?.hash);
        hasher.update(self.site.purpose.as_bytes());
        let mut digest = [0; 12];
        hasher.finalize_xof().fill(&mut digest);
        Ok(Bookmark { index: self.index(), tip_first: tip.first, digest })
    }

    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// Returns the owner of the cluster whose state the replica has.
    pub fn owner(&self) -> &Owner {
        &self.owner
    }

    pub fn freshness(&self) -> Freshness {
        self.freshness
    }

    /// Closes the files, so that they can be opened again.
    pub async fn close(&self) {
        self.scratch.state.clone().close().await;
    }

    fn index(&self) -> u64 {
        self.scratch.state.applied().map_or(0, |applied| applied.index)
    }
}

fn open_store(
    site: &ReplicaSite<'_>,
    cluster: ClusterId,
    gate: &Arc<FlushGate>,
) -> Result<Scratch> {
    // With small buffers, a large state needs no more memory than a small one.
    let options = Options {
        flush_bytes: 8 << 20,
        unflushed_bytes_max: 24 << 20,
        cache_bytes: 8 << 20,
        // Until a flush, the replica can also resume at earlier bookmarks.
        flush_interval: Duration::from_secs(60),
        ..Options::default()
    };
    Scratch::open(Arc::clone(site.disk), site.driver, Arc::clone(gate) as _, cluster, options)
}

/// The keys of the module that some entries have written.
#[derive(Default)]
struct WrittenKeys {
    keys: BTreeSet<Vec<u8>>,
    /// The size of all writes, including those of other keys.
    bytes: usize,
}

impl WrittenKeys {
    fn add(&mut self, step: &Step<'_>) {
        // After the switch of a split, the module's data is partly in the range of the staying half.
        let staying = keys::staying(&[]);
        for (key, value) in &step.result.writes {
            let value_bytes = value.as_ref().map_or(0, |value| value.len());
            self.bytes += key.len() + value_bytes + WRITE_OVERHEAD_BYTES;
            let module_key = keys::module_key_of(key).or_else(|| key.strip_prefix(&staying[..]));
            self.keys.extend(module_key.map(<[u8]>::to_vec));
        }
    }

    fn changed_values(
        self,
        before: &dyn StateView,
        after: &dyn StateView,
    ) -> Result<Vec<(Vec<u8>, Option<Value>)>> {
        let mut changed = Vec::new();
        for key in self.keys {
            let state_key = keys::module_entry(&key);
            let value = after.get(&state_key)?;
            if value != before.get(&state_key)? {
                changed.push((key, value));
            }
        }
        Ok(changed)
    }
}

/// Takes the place of a node's log: it holds each flush back until the caller has stored the changes in it.
#[derive(Debug, Default)]
struct FlushGate {
    /// The number of batches of entries that the replica has begun to apply.
    begun: AtomicU64,
    /// The number of those that may be flushed.
    released: watch::Sender<u64>,
}

impl FlushGate {
    fn hold(&self) {
        self.begun.fetch_add(1, Ordering::SeqCst);
    }

    fn release(&self) {
        self.released.send_replace(self.newest_sequence());
    }
}

impl LogDurability for FlushGate {
    fn newest_sequence(&self) -> u64 {
        self.begun.load(Ordering::SeqCst)
    }

    fn wait_durable(&self, sequence: u64) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move {
            let mut released = self.released.subscribe();
            let waited = released.wait_for(|released| *released >= sequence).await;
            waited.map(drop).map_err(io::Error::other)
        })
    }
}

/// Writes `1042-1040-6f1c…`: the index, the first entry of the tip, and the digest.
impl fmt::Display for Bookmark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}", self.index, self.tip_first, hex::encode(self.digest))
    }
}

impl FromStr for Bookmark {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = || {
            let (index, rest) = text.split_once('-')?;
            let (tip_first, digest) = rest.split_once('-')?;
            let digest = hex::decode(digest).ok()?.try_into().ok()?;
            Some(Self { index: index.parse().ok()?, tip_first: tip_first.parse().ok()?, digest })
        };
        parse().ok_or("expected a cursor that the mirror has printed")
    }
}
