//! Rebuilds the state of a cluster: installs a snapshot, and applies the entries after it as a node does.
//!
//! The archive stores entries in *segments*. A *span* is a snapshot and the entries that follow it without a gap. Some
//! segments carry the hash of the cluster's state after their last entry. A replay compares its own hash with each of
//! them. Each hash is computed from the one before it, so a match also proves all earlier states of the replay.
//!
//! Nodes remember only the hashes of their latest entries. So a backup that is far behind gets entries without a hash,
//! and a later hash covers them. If a gap comes first, the replay of these entries stays unchecked.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt as _;
use quorate_core::access::AccessList;
use quorate_core::apply::{EntryResult, Skip, apply_skipping};
use quorate_core::module::Manifest;
use quorate_core::overlay::Writes;
use quorate_core::query;
use quorate_core::state::StateView;
use quorate_engine::Engine;
use quorate_raft::encoding::membership_of;
use quorate_storage::log::EntryKind;
use quorate_storage::segment::CommittedEntry;
use quorate_storage::state::{ReceiveError, SnapshotReader};

use crate::archive::Archive;
use crate::error::{Error, Result};
use crate::log_reader::LogReader;
use crate::names::{Name, SegmentName, SnapshotName};
use crate::past::NodeLog;
use crate::scratch::{Host, Scratch};

/// Number of snapshot parts (objects of the archive) that are read at the same time. Each has up to 17 MiB.
const PARALLEL_PARTS: usize = 4;
/// The total of a [`Stage`] whose number of steps is not known.
const UNKNOWN_TOTAL: u64 = 0;

/// A part of the work, for a progress bar.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    ReadingSnapshot,
    InstallingSnapshot,
    ApplyingEntries,
    WritingSnapshot,
}

/// A state in a temporary store, which moves forward through one span. Keeps only a few objects in memory.
#[derive(Debug)]
pub struct Replay<'a> {
    /// Provides the engine for modules and a disk, and shows the progress.
    host: &'a dyn Host,
    /// The temporary store.
    scratch: Scratch,
    /// Index of the last applied entry.
    index: u64,
    /// The last entry at which the state had the cluster's hash. At first, the entry of the snapshot.
    checked: u64,
    log: Log<'a>,
    current: Option<CurrentSegment>,
}

/// The source of the entries.
#[derive(Debug)]
enum Log<'a> {
    Archive(&'a Archive<'a>, LogReader<'a>),
    Nodes(NodeLog<'a>),
}

/// The segment whose entries are being applied.
#[derive(Debug)]
struct CurrentSegment {
    /// `None` if a node has sent the segment.
    name: Option<SegmentName>,
    last: u64,
    /// The hash of the cluster's state after the entry `last`, if the node still knew it.
    hash: Option<[u8; 32]>,
    /// The entries that are not applied yet.
    entries: VecDeque<CommittedEntry>,
}

/// An entry with operations, as an observer of the replay sees it: it has been applied, but its writes are not in the
/// state yet.
#[derive(Debug)]
pub struct Step<'a> {
    pub(crate) scratch: &'a Scratch,
    /// The state before the entry.
    pub before: &'a Arc<dyn StateView>,
    /// The encoded entry.
    pub content: &'a [u8],
    /// The operations that an operator had the cluster skip.
    pub skips: &'a [Skip],
    pub result: &'a EntryResult,
}

/// The state at one entry, as a snapshot.
#[derive(Debug)]
pub struct Export<'a> {
    pub time_us: u64,
    pub hash: [u8; 32],
    /// False if the span ends before the next hash that a node has reported.
    pub is_hash_checked: bool,
    pub module: Option<Manifest>,
    /// The entry that began a migration which is not complete in this state.
    pub migration_began: Option<u64>,
    reader: SnapshotReader,
    /// Owns the file of `reader`.
    _replay: Replay<'a>,
}

impl Export<'_> {
    pub fn chunks(&self) -> u64 {
        self.reader.chunks()
    }

    /// # Errors
    /// If there is no such chunk, or the disk fails.
    pub async fn chunk(&self, number: u64) -> Result<Bytes> {
        let chunk = self.reader.chunk(number).await.map_err(Error::fault)?;
        chunk.ok_or_else(|| Error::fault(format!("the snapshot has no chunk {number}")))
    }
}

impl<'a> Replay<'a> {
    /// Rebuilds the state after the entry at `index`. The calling thread runs modules, so it needs a large stack.
    ///
    /// # Errors
    /// If the archive lacks this state, or if damaged objects prevent rebuilding it.
    pub async fn up_to(archive: &'a Archive<'a>, host: &'a dyn Host, index: u64) -> Result<Self> {
        // Try the newest snapshot first, and fall back to older ones while they are damaged.
        let mut damage = Vec::new();
        for snapshot in archive.snapshots_for(index)? {
            match Self::open(archive, host, snapshot).await {
                Ok(mut replay) => {
                    // Remember the damage, so that the command can report it.
                    archive.pass_over(damage);
                    replay.run_to(index).await?;
                    return Ok(replay);
                }
                Err(error @ Error::Damaged { .. }) => damage.push(error),
                Err(error) => return Err(error),
            }
        }
        // There was at least one snapshot. Report the error of the newest.
        Err(damage.swap_remove(0))
    }

    /// Returns the state after the last applied entry.
    pub fn state(&self) -> Arc<dyn StateView> {
        self.scratch.state.view()
    }

    /// Makes a snapshot of the state. Then continues the replay up to the next hash that a node has reported, which
    /// checks the state in the snapshot.
    ///
    /// # Errors
    /// If this hash differs, or an object on the way to it is damaged.
    pub async fn export(mut self) -> Result<Export<'a>> {
        self.host.show_progress(Stage::WritingSnapshot, 0, UNKNOWN_TOTAL);
        let view = self.scratch.state.view();
        let meta = query::meta(&*view)?;
        let module = query::active_module(&*view)?.map(|active| active.manifest);
        // In its last phase, a migration only cleans up. Commands and timers then run again, so it counts as complete.
        let migration = query::migration(&*view)?.filter(|migration| migration.holds_events());
        drop(view);
        let reader = self.scratch.export().await?;
        let is_hash_checked = self.run_to_next_hash().await?;
        Ok(Export {
            time_us: meta.time_us,
            hash: meta.hash,
            is_hash_checked,
            module,
            migration_began: migration.map(|migration| migration.next.index),
            reader,
            _replay: self,
        })
    }

    /// Installs a snapshot in a new temporary store.
    pub(crate) async fn open(
        archive: &'a Archive<'a>,
        host: &'a dyn Host,
        snapshot: SnapshotName,
    ) -> Result<Self> {
        let scratch = Scratch::new(host, archive.timeline.cluster)?;
        let index = snapshot.upload.index;
        let log = Log::Archive(archive, LogReader::after(archive, index));
        let replay = Self { host, scratch, index, checked: index, log, current: None };
        replay.install(archive, snapshot).await?;
        Ok(replay)
    }

    /// Begins with an empty store. The entry 0 belongs to Raft, and changes no data.
    pub(crate) fn from_first_entry(log: NodeLog<'a>, host: &'a dyn Host) -> Result<Self> {
        let scratch = Scratch::new(host, log.cluster)?;
        Ok(Self { host, scratch, index: 0, checked: 0, log: Log::Nodes(log), current: None })
    }

    /// Feeds the chunks of a snapshot to the store, as if a leader sent them. Then loads the active module.
    async fn install(&self, archive: &Archive<'_>, snapshot: SnapshotName) -> Result<()> {
        let Self { host, scratch, .. } = self;
        // If the store refuses the data of an object, the object is damaged, unless this machine has failed.
        let refused = |name, error| match error {
            ReceiveError::Fault(fault) => Error::Fault(fault),
            error => archive.damaged(name, error),
        };
        let mut receiver = scratch.state.receive().await?;
        let names = (0..snapshot.parts).map(|number| Name::Part(snapshot.upload, number));
        let mut parts = futures::stream::iter(names)
            .map(|name| async move { (name, archive.read(name).await) })
            .buffered(PARALLEL_PARTS);
        let mut parts_done = 0;
        while let Some((name, part)) = parts.next().await {
            host.show_progress(Stage::ReadingSnapshot, parts_done, snapshot.parts);
            for frame in part?.frames {
                let chunk = archive.open(name, &frame)?;
                let accepted = receiver.accept(receiver.next_chunk(), chunk).await;
                accepted.map_err(|error| refused(name, error))?;
            }
            parts_done += 1;
        }
        host.show_progress(Stage::InstallingSnapshot, 0, UNKNOWN_TOTAL);
        let name = Name::Snapshot(snapshot);
        let received = receiver.finish().await.map_err(|error| refused(name, error))?;
        let index = scratch.state.install(received).await?.index;
        if index != self.index {
            return Err(archive.damaged(name, format!("it has the state at entry {index}")));
        }
        query::load_active_module(&*scratch.state.view(), host.engine())?;
        Ok(())
    }

    /// Applies the entries up to `last`, and shows those with operations to `observe`. Compares the hash at the end of
    /// each segment that has one.
    pub(crate) async fn follow_to<E: From<Error>>(
        &mut self,
        last: u64,
        mut observe: impl AsyncFnMut(Step<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let start = self.index;
        while self.index < last {
            if self.current.is_none() {
                self.read_segment().await?;
            }
            let Some(mut current) = self.current.take() else {
                let text = match self.log {
                    Log::Archive(..) => format!("the archive lacks entry {last}"),
                    Log::Nodes(_) => format!("no node has applied entry {last}"),
                };
                return Err(Error::Incomplete(text).into());
            };
            while self.index < last
                && let Some(entry) = current.entries.pop_front()
            {
                self.apply(entry, &mut observe).await?;
                self.host.show_progress(Stage::ApplyingEntries, self.index - start, last - start);
            }
            // If `last` lies inside the segment, keep its other entries for the next call.
            if !current.entries.is_empty() {
                self.current = Some(current);
            } else if let Some(hash) = current.hash {
                self.compare_hash(hash, current.name)?;
            }
        }
        Ok(())
    }

    /// Returns the list of clients in the current state.
    pub(crate) fn access_list(&self) -> Result<AccessList> {
        Ok(query::access_list(&*self.scratch.state.view())?)
    }

    /// Applies the entries up to `last`.
    pub(crate) async fn run_to(&mut self, last: u64) -> Result<()> {
        self.follow_to(last, async |_: Step<'_>| Ok(())).await
    }

    /// Marks the state as checked if it has the cluster's `hash`. Otherwise reports the segment as damaged.
    fn compare_hash(&mut self, hash: [u8; 32], segment: Option<SegmentName>) -> Result<()> {
        if query::meta(&*self.scratch.state.view())?.hash != hash {
            let first = self.checked + 1;
            let last = self.index;
            let problem = format!(
                "the entries {first} to {last} lead to different data than they did in the cluster"
            );
            return Err(match (&self.log, segment) {
                (Log::Archive(archive, _), Some(name)) => {
                    archive.damaged(Name::Segment(name), problem)
                }
                _ => Error::fault(problem),
            });
        }
        self.checked = self.index;
        Ok(())
    }

    /// Makes the next segment the current one. Returns false at the end of the span.
    async fn read_segment(&mut self) -> Result<bool> {
        let next = match &mut self.log {
            Log::Archive(_, log) => log.next().await?.map(|(name, segment)| (Some(name), segment)),
            Log::Nodes(log) => log.segment_after(self.index).await?.map(|segment| (None, segment)),
        };
        self.current = next.map(|(name, segment)| CurrentSegment {
            name,
            last: segment.last(),
            hash: segment.hash,
            entries: segment.entries.into(),
        });
        Ok(self.current.is_some())
    }

    async fn apply<E: From<Error>>(
        &mut self,
        entry: CommittedEntry,
        observe: &mut impl AsyncFnMut(Step<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let index = entry.entry.position.index;
        apply_entry(&self.scratch, self.host.engine(), entry, observe).await?;
        self.index = index;
        Ok(self.scratch.state.wait_for_capacity().await.map_err(Error::Fault)?)
    }

    /// Replays on to the next hash that a node has reported. Returns the last entry with a checked hash.
    pub(crate) async fn finish(mut self) -> Result<u64> {
        self.run_to_next_hash().await?;
        Ok(self.checked)
    }

    /// Replays on until a hash has checked the entry that is the last applied one now. Returns false if the span ends
    /// before such a hash.
    async fn run_to_next_hash(&mut self) -> Result<bool> {
        let index = self.index;
        while self.checked < index {
            if let Some(last) = self.current.as_ref().map(|current| current.last) {
                self.run_to(last).await?;
            } else if !self.read_segment().await? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Applies an entry as a node does. If it has operations, shows it to `observe`.
pub(crate) async fn apply_entry<E: From<Error>>(
    scratch: &Scratch,
    engine: &Engine,
    CommittedEntry { entry, skips }: CommittedEntry,
    observe: &mut impl AsyncFnMut(Step<'_>) -> Result<(), E>,
) -> Result<(), E> {
    let position = entry.position;
    let has_operations = entry.kind == EntryKind::Normal;
    if has_operations {
        let before: Arc<dyn StateView> = scratch.state.view();
        let content = &*entry.content;
        let skips = &*skips;
        // The last argument is a meter for the phases of the entry, which a replay does not need.
        let result = apply_skipping(&before, engine, position.index, content, skips, None);
        let result = result.map_err(Error::Fault)?;
        observe(Step { scratch, before: &before, content, skips, result: &result }).await?;
        // Release the view before the commit. Otherwise the memtable would keep the old values.
        drop(before);
        scratch.state.commit(position, result.writes, None);
    } else {
        // Raft's own entries change no data, but may change the membership.
        let membership = membership_of(entry).map_err(Error::fault)?;
        scratch.state.commit(position, Writes::new(), membership);
    }
    // Yield now and then, so that the caller can handle Ctrl-C during a long segment.
    tokio::task::coop::consume_budget().await;
    Ok(())
}
